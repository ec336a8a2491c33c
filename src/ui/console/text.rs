//! Values and commands as the pages show them.

use andante_base::words::without_micros;
use andante_ui_shared::look;
use jiff::{Timestamp, tz::TimeZone};

use super::OWN_URL;

/// A count with thousands separators, such as `12,345`.
pub(super) fn count(number: u64) -> String {
    look::thousands(number)
}

/// An exact amount with thousands separators and its currency, such as `1,234.50 EUR`.
pub(super) fn money(micros: u64, currency: &str) -> String {
    let units = micros / 1_000_000;
    let amount = look::money(micros).replacen(&units.to_string(), &count(units), 1);
    if currency.is_empty() { amount } else { format!("{amount}\u{a0}{currency}") }
}

/// A time such as `2027-03-14 09:30 CET`. An empty or unknown time zone means UTC.
pub(super) fn time(ms: u64, time_zone: &str) -> String {
    let zone = andante_base::calendar::zone(time_zone).unwrap_or(TimeZone::UTC);
    let at = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX);
    at.to_zoned_datetime(zone).strftime("%Y-%m-%d %H:%M %Z").to_string()
}

/// A message with quotation marks in place of the backticks that a terminal shows, and without the micros that follow an
/// amount for programmers.
pub(super) fn plain(message: &str) -> String {
    without_micros(message).replace('`', "\"")
}

/// A message of the API as a plain sentence, with a capital letter and a full stop.
pub(super) fn sentence(message: &str) -> String {
    let message = plain(message).replace(OWN_URL, "the node");
    let message = message.trim();
    let end = if message.is_empty() || message.ends_with(['.', '?', '!']) { "" } else { "." };
    capitalised(message) + end
}

/// A text with a capital first letter.
pub(super) fn capitalised(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

/// The command line for these arguments of `andante`. A POSIX shell passes each of them on unchanged.
pub(super) fn command(arguments: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:,=%+@".contains(letter);
    arguments.into_iter().fold("andante".to_owned(), |line, argument| match argument.as_ref() {
        plain if !plain.is_empty() && plain.chars().all(is_plain) => format!("{line} {plain}"),
        other => format!("{line} '{}'", other.replace('\'', r"'\''")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_never_rounded() {
        let table =
            [(0, "0.00"), (4_500, "0.0045"), (500_000, "0.50"), (1_005_000, "1.0050"), (1_999_995_000, "1,999.995")];
        for (micros, expected) in table {
            assert_eq!(money(micros, ""), expected);
        }
        assert_eq!(money(1_234_567_000_000, "EUR"), "1,234,567.00\u{a0}EUR");
    }

    #[test]
    fn a_command_quotes_what_a_shell_would_interpret() {
        assert_eq!(command(["a-1", "", "it's $HOME; x"]), r"andante a-1 '' 'it'\''s $HOME; x'");
    }
}
