//! The keys for a proxy in front of the console.

use http::{HeaderName, Uri};

use super::{Config, ConfigError, invalid, without_secrets};
use crate::access::SignOnConfig;

impl Config {
    /// The configuration of sign-on, if it is on and valid.
    pub fn sign_on(&self) -> Option<SignOnConfig> {
        Some(SignOnConfig {
            secret_file: self.sign_on_secret_file.clone()?,
            groups_file: self.sign_on_groups_file.clone()?,
            user_header: self.sign_on_user_header.parse().ok()?,
            groups_header: self.sign_on_groups_header.parse().ok()?,
            groups_separator: self.groups_separator()?,
        })
    }

    fn groups_separator(&self) -> Option<u8> {
        match self.sign_on_groups_separator.as_bytes() {
            &[separator] if separator.is_ascii_punctuation() || separator == b' ' => Some(separator),
            _ => None,
        }
    }

    pub(super) fn validate_console(&self) -> Result<(), ConfigError> {
        if let Some(url) = self.console_url.as_deref().filter(|url| !is_plain_url(url)) {
            let rule = "Its path may have only letters, digits and the characters - . _ ~ between the slashes";
            let url = without_secrets(url);
            return invalid(
                "console_url",
                format!("{url:?} is not a URL such as https://tools.example/andante. {rule}"),
            );
        }
        for (field, name) in
            [("sign_on_user_header", &self.sign_on_user_header), ("sign_on_groups_header", &self.sign_on_groups_header)]
        {
            if name.parse::<HeaderName>().is_err() {
                return invalid(field, format!("{name:?} is not the name of a header"));
            }
        }
        if self.groups_separator().is_none() {
            return invalid("sign_on_groups_separator", "must be one punctuation mark of ASCII or a space, such as |");
        }
        match (&self.sign_on_secret_file, &self.sign_on_groups_file) {
            (Some(_), None) => invalid("sign_on_groups_file", "must be set together with sign_on_secret_file"),
            (None, Some(_)) => invalid("sign_on_secret_file", "must be set together with sign_on_groups_file"),
            (Some(_), Some(_)) if !self.auth_on() => invalid(
                "sign_on_secret_file",
                "needs `auth = \"on\"` (--auth on), because everybody may do everything without authentication",
            ),
            _ => Ok(()),
        }
    }
}

/// Whether a text is a web address whose path needs no escaping in a URL, a page or a cookie.
fn is_plain_url(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~".contains(c);
    let is_segment = |segment: &str| !matches!(segment, "" | "." | "..") && segment.chars().all(is_plain);
    let is_usable = |url: Uri| {
        matches!(url.scheme_str(), Some("http" | "https"))
            && url.host().is_some_and(|host| !host.is_empty())
            && url.path().split_terminator('/').skip(1).all(is_segment)
    };
    !text.contains(['@', '?', '#']) && text.parse::<Uri>().is_ok_and(is_usable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Switch;

    #[test]
    fn the_path_of_the_console_needs_no_escaping() {
        for url in ["https://h", "http://h:8080/", "https://[::1]/a", "https://h/a.b/c-d/"] {
            assert!(is_plain_url(url), "{url}");
        }
        for rest in ["h//a", "h/a/../b", "h/a\"b", "h/a;b", "h/%2e", "h/a?b", "h/a#b", "u:p@h", "/a"] {
            assert!(!is_plain_url(&format!("https://{rest}")), "{rest}");
        }
        assert!(!is_plain_url("/andante") && !is_plain_url("ftp://h"));
    }

    #[test]
    fn sign_on_is_off_by_default_and_needs_both_files_and_authentication() {
        assert!(Config::default().sign_on().is_none());
        let sign_on_secret_file = Some("s".into());
        let sign_on_groups_file = Some("g".into());
        let on = Config { auth: Switch::On, sign_on_secret_file, sign_on_groups_file, ..Config::default() };
        assert!(on.validate().is_ok() && on.sign_on().is_some());
        for (config, expected) in [
            (Config { auth: Switch::Auto, ..on.clone() }, "sign_on_secret_file: needs `auth"),
            (Config { sign_on_secret_file: None, ..on.clone() }, "sign_on_secret_file: must be set"),
            (Config { sign_on_groups_file: None, ..on.clone() }, "sign_on_groups_file: must be set"),
            (Config { sign_on_user_header: "X User".into(), ..on.clone() }, "sign_on_user_header: "),
            (Config { sign_on_groups_separator: "||".into(), ..on.clone() }, "sign_on_groups_separator: "),
        ] {
            assert!(config.validate().unwrap_err().to_string().starts_with(expected), "{expected}");
        }
    }
}
