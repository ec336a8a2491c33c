//! Finds the header of a rotated table that has none, by the names of the files that were read.
//!
//! A rotation adds numbers to a log's name, as in `web1.csv.2.gz` or `web1-20270301.csv`. Other logs in the folder, such as
//! `web2.csv`, may have other columns.

use std::{collections::HashMap, sync::Arc};

/// The logs that the known files may belong to, by the results of [`log_names`].
#[derive(Debug, Default)]
pub(crate) struct Logs(HashMap<String, Log>);

#[derive(Debug, Default)]
struct Log {
    /// Whether a file has had exactly the log's name.
    has_own_file: bool,
    /// The header of the file that was modified last, and the time of that.
    newest: Option<(Arc<str>, u64)>,
}

impl Logs {
    /// Notes that a file has had this name.
    pub(crate) fn add_file(&mut self, name: &str) {
        if let Some(own) = log_names(name).pop() {
            self.0.entry(own).or_default().has_own_file = true;
        }
    }

    pub(crate) fn add_header(&mut self, name: &str, header: &str, modified_ms: u64) {
        let header: Arc<str> = header.into();
        for name in log_names(name) {
            let log = self.0.entry(name).or_default();
            if log.newest.as_ref().is_none_or(|(_, newest_ms)| *newest_ms <= modified_ms) {
                log.newest = Some((Arc::clone(&header), modified_ms));
            }
        }
    }

    /// The newest header of the log to which a file belongs.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let names = log_names(name);
        let with_own_file = names.iter().filter_map(|name| self.0.get(name)).find(|log| log.has_own_file);
        let log = with_own_file.or_else(|| self.0.get(names.last()?))?;
        log.newest.as_ref().map(|(header, _)| &**header)
    }
}

/// A name without the compression, and without the numbers after its extension.
pub(crate) fn unrotated(name: &str) -> &str {
    let name = [".gz", ".zst"].iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name);
    let trimmed = name.trim_end_matches(|c: char| c.is_ascii_digit() || ".-_:".contains(c));
    let has_extension = trimmed.rsplit('/').next().is_some_and(|own| own.contains('.'));
    if has_extension { trimmed } else { name }
}

/// The logs of which a file may be a rotation, ending with the file itself. Each has one more of the name's numbers, so
/// `web-1.2.csv` gives `/webcsv`, `/webcsv.1` and `/webcsv.1.2`.
fn log_names(name: &str) -> Vec<String> {
    let name = unrotated(name);
    let (folder, own) = name.rsplit_once('/').unwrap_or(("", name));
    let parts = own.split(|c: char| !c.is_alphanumeric()).filter(|part| !part.is_empty());
    let (words, numbers): (Vec<_>, Vec<_>) = parts.partition(|part| part.contains(char::is_alphabetic));
    let mut log = format!("{folder}/{}", words.concat());
    let mut logs = vec![log.clone()];
    for number in numbers {
        log.extend([".", number]);
        logs.push(log.clone());
    }
    logs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_shares_a_header_only_with_its_rotations() {
        for (log, newer, is_rotation) in [
            ("web1.csv", "web1.csv.2.gz", true),
            ("web1.csv", "web1.csv-20270301", true),
            ("web-1.csv", "web-1.2.csv", true),
            ("plays", "plays.1", true),
            ("web1.csv", "web2.csv", false),
            ("web.csv", "web2.csv", false),
            ("web-1.csv", "web-2.csv.1", false),
            ("web-1", "web-2", false),
            ("10.0.0.1.csv", "10.0.0.2.csv", false),
            ("1/web.csv", "2/web.csv", false),
        ] {
            let mut logs = Logs::default();
            logs.add_file(log);
            logs.add_header(log, "old", 1);
            assert_eq!(logs.header(newer), is_rotation.then_some("old"), "{newer}");
            logs.add_file(newer);
            logs.add_header(newer, "new", 2);
            assert_eq!(logs.header(log), Some(if is_rotation { "new" } else { "old" }), "{newer}");
        }
    }
}
