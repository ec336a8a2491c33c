//! Hides everything in a JSON value that looks like a secret.

use serde_json::Value;

const HIDDEN: &str = "(hidden)";
/// The id of an access token has this many hexadecimal digits. Names of metrics have the same prefix, but no id.
const ID_DIGITS: usize = 16;

/// Hides access tokens, join tokens, PEM blocks, and the passwords and queries of URLs.
pub(super) fn redact(value: &mut Value) {
    match value {
        Value::String(text) => *text = redacted(text),
        Value::Array(values) => values.iter_mut().for_each(redact),
        Value::Object(fields) => fields.values_mut().for_each(redact),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn redacted(text: &str) -> String {
    let text = replaced(text, "-----BEGIN ", |rest| (rest.len(), HIDDEN.to_owned()));
    let token_end = |rest: &str| end_of(rest, |letter| !letter.is_ascii_alphanumeric() && !"_-".contains(letter));
    let text = replaced(&text, "andante-join-", |rest| (token_end(rest), HIDDEN.to_owned()));
    let text = replaced(&text, "andante_", |rest| {
        let id = rest.split('_').nth(1).unwrap_or_default();
        let is_token = id.len() == ID_DIGITS && id.bytes().all(|digit| digit.is_ascii_hexdigit());
        if is_token { (token_end(rest), HIDDEN.to_owned()) } else { ("andante_".len(), "andante_".to_owned()) }
    });
    replaced(&text, "://", |rest| {
        let end = end_of(rest, |letter| letter.is_whitespace() || letter == '"');
        let url = &rest["://".len()..end];
        // A password may contain a slash or a question mark, and a query may contain an at sign.
        let shown = match (url.rsplit_once('@'), url.split_once('?')) {
            (Some(_), Some(_)) => HIDDEN.to_owned(),
            (Some((_, place)), None) => format!("{HIDDEN}@{place}"),
            (None, Some((place, _))) => format!("{place}?{HIDDEN}"),
            (None, None) => url.to_owned(),
        };
        (end, format!("://{shown}"))
    })
}

fn end_of(text: &str, is_beyond: impl Fn(char) -> bool) -> usize {
    text.find(is_beyond).unwrap_or(text.len())
}

/// `replace` gets the text from each `start` on. It returns how many bytes to replace, at least `start`, and with what.
fn replaced(mut text: &str, start: &str, replace: impl Fn(&str) -> (usize, String)) -> String {
    let mut result = String::new();
    while let Some(at) = text.find(start) {
        let (bytes, replacement) = replace(&text[at..]);
        result.extend([&text[..at], &replacement]);
        text = &text[at + bytes..];
    }
    result + text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_and_the_text_around_them_stays() {
        for (text, expected) in [
            ("by andante_0123456789abcdef_Ab-c_9, twice andante_0123456789abcdef_x", "by (hidden), twice (hidden)"),
            ("\"andante-join-1-Ab-c_9\" (flag)", "\"(hidden)\" (flag)"),
            ("key -----BEGIN PRIVATE KEY-----\nMIGH\n-----END PRIVATE KEY-----", "key (hidden)"),
            ("to s3://AKIA:a/b+c@music/andante now", "to s3://(hidden)@music/andante now"),
            ("\"https://host:4317/v1?key=k\" (file)", "\"https://host:4317/v1?(hidden)\" (file)"),
            ("https://host?user=a@b&key=k", "https://(hidden)"),
        ] {
            assert_eq!(redacted(text), expected);
        }
        for harmless in ["andante_rpc_requests_total{code=\"OK\"} 1", "andante_", "é http://é:1/ ://", ""] {
            assert_eq!(redacted(harmless), harmless);
        }
    }
}
