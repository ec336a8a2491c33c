//! How `--version` and `server info` name a program.

/// The digits of a commit that text output shows.
const COMMIT_DIGITS: usize = 12;

/// Returns a text such as `0.5.0 (feature level 5, commit 0123456789ab)`. Scripts read its first word. A level of 0 and
/// an empty commit are unknown, and are left out.
pub fn describe(version: &str, feature_level: u32, commit: &str) -> String {
    match (feature_level, commit) {
        (0, _) => version.to_owned(),
        (level, "") => format!("{version} (feature level {level})"),
        (level, commit) => format!("{version} (feature level {level}, commit {commit:.COMMIT_DIGITS$})"),
    }
}

/// Returns a text for a table, such as `0.5.0 (0123456789ab)`.
pub(crate) fn short(version: &str, commit: &str) -> String {
    if commit.is_empty() { version.to_owned() } else { format!("{version} ({commit:.COMMIT_DIGITS$})") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_known_is_shown() {
        assert_eq!(describe("0.1.0", 0, ""), "0.1.0");
        assert_eq!(describe("0.5.0", 5, ""), "0.5.0 (feature level 5)");
        assert_eq!(describe("0.5.0", 5, "0123456789abcdef"), "0.5.0 (feature level 5, commit 0123456789ab)");
    }
}
