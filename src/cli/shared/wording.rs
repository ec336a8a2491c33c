//! Translates a node's messages into the names and units that the user typed.
//!
//! A node knows only the API. Its messages put a field's name in backticks, write money as `20000 micros` and a length
//! of time as `35000 ms`, and put text from the user in double quotes. A person who typed `--price 0.02` reads
//! `--price` and `0.02` instead. Output for scripts (`--json`) keeps the API's names and units.

use std::collections::BTreeMap;

use clap::{ArgMatches, Command, parser::ValueSource};

use super::{look::money, time};

/// Options whose id differs from the name of the field that they set.
const FIELDS: [(&str, &str); 17] = [
    ("budget", "budget_micros"),
    ("price", "price_micros"),
    ("daily_cap", "daily_cap_micros"),
    ("by", "group_by"),
    ("track", "track_id"),
    ("tracks", "track_ids"),
    ("start", "start_ms"),
    ("end", "end_ms"),
    ("listener", "listener_id"),
    ("names", "name"),
    ("ttl", "ttl_ms"),
    ("until", "until_ms"),
    ("step_timeout", "step_timeout_ms"),
    ("node", "node_id"),
    ("from", "from_node_id"),
    ("to", "to_node_id"),
    ("role", "roles"),
];

/// What a file calls the fields of the API: pairs of a field and its column or key.
pub(crate) type FileNames = Vec<(String, String)>;

/// What the user calls the fields of the API. The default leaves messages as they are.
#[derive(Debug, Clone, Default)]
pub(crate) struct Wording {
    names: BTreeMap<String, Name>,
    /// Whether the user typed a length of time with a unit, such as `45m`.
    has_time_units: bool,
}

#[derive(Debug, Clone)]
struct Name {
    text: String,
    /// Whether the option is on the command line. Then it wins over a file.
    is_typed: bool,
}

impl Wording {
    /// The options of the subcommand that was run.
    pub(crate) fn of_command(command: &Command, matches: &ArgMatches) -> Self {
        if let Some((name, matches)) = matches.subcommand()
            && let Some(command) = command.find_subcommand(name)
        {
            return Self::of_command(command, matches);
        }
        let mut wording = Self::default();
        for arg in command.get_arguments() {
            let id = arg.get_id().as_str();
            let field = FIELDS.iter().find(|(option, _)| *option == id).map_or(id, |(_, field)| field);
            let is_typed = matches.value_source(id) == Some(ValueSource::CommandLine);
            // Of `--budget` and `--budget-micros`, the one that was typed counts, and otherwise the first.
            if is_typed || !wording.names.contains_key(field) {
                let text = arg.get_long().map_or_else(|| field.replace('_', " "), |long| format!("--{long}"));
                wording.names.insert(field.to_owned(), Name { text, is_typed });
            }
            if is_typed && field.ends_with("_ms") {
                let mut values = matches.get_raw(id).into_iter().flatten().filter_map(|value| value.to_str());
                // An offset such as `+2h` is a moment, not a length.
                wording.has_time_units |= values.any(|v| !v.starts_with(['+', '-']) && time::duration(v).is_ok());
            }
        }
        wording
    }

    /// The labels of a form, in which lengths of time have units.
    pub(crate) fn of_form(labels: &FileNames) -> Self {
        Self { has_time_units: true, ..Self::default() }.with_file(labels)
    }

    /// Uses a file's names for all fields that no typed option sets.
    pub(crate) fn with_file(mut self, names: &FileNames) -> Self {
        for (field, text) in names {
            if !self.names.get(field).is_some_and(|name| name.is_typed) {
                self.names.insert(field.clone(), Name { text: text.clone(), is_typed: false });
            }
        }
        self
    }

    /// An invalid field with the reason, such as `spec.price_micros` and `must be at least 1 micros`.
    pub(crate) fn violation(&self, path: &str, why: &str) -> String {
        let name = self.name(path).unwrap_or_else(|| path.to_owned());
        format!("{name}: {}", self.translate(why, field_of(path)))
    }

    /// A message of a node.
    pub(crate) fn text(&self, message: &str) -> String {
        self.translate(message, "budget_micros")
    }

    /// The name for a path such as `spec.markets[1]` or `candidates[0].relevance`. People count entries from 1.
    fn name(&self, path: &str) -> Option<String> {
        let name = &self.names.get(field_of(path))?.text;
        let Some((position, inner)) = path.split_once('[').and_then(|(_, rest)| rest.split_once(']')) else {
            return Some(name.clone());
        };
        let entry = position.parse::<u64>().ok()?.saturating_add(1);
        Some(match inner.strip_prefix('.') {
            Some(inner) => format!("{name}, {} of entry {entry}", inner.replace('_', " ")),
            None => format!("{name}, entry {entry}"),
        })
    }

    /// An amount gets the unit of the money field that the message named last, or that of `subject` before any.
    fn translate<'a>(&self, message: &'a str, mut subject: &'a str) -> String {
        let (mut translated, mut rest) = (String::new(), message);
        while !rest.is_empty() {
            let (piece, after) = rest.split_at(piece_len(rest));
            rest = after;
            if let Some(path) = piece.strip_prefix('`').and_then(|piece| piece.strip_suffix('`'))
                && let Some(name) = self.name(path)
            {
                if path.ends_with("_micros") {
                    subject = field_of(path);
                }
                translated += &name;
            } else if let Ok(number) = piece.parse()
                && let Some((quantity, after)) = self.quantity(number, rest, subject)
            {
                translated += &quantity;
                rest = after;
            } else {
                translated += piece;
            }
        }
        translated
    }

    /// A number in the user's unit, and the text after its own unit. `None` if it stays as it is.
    fn quantity<'a>(&self, number: u64, after: &'a str, subject: &str) -> Option<(String, &'a str)> {
        let unit = |unit: &str| after.strip_prefix(unit).filter(|rest| !rest.starts_with(char::is_alphanumeric));
        if let Some(rest) = unit(" micros").or_else(|| unit(" micro")) {
            let in_micros = self.names.get(subject).is_none_or(|name| name.text.ends_with("micros"));
            return (!in_micros).then(|| (money(number), rest));
        }
        unit(" ms").filter(|_| self.has_time_units).map(|rest| (time::length(number), rest))
    }
}

/// The field of a request that a path begins with, without the message around it.
pub(crate) fn field_of(path: &str) -> &str {
    let path = path.strip_prefix("spec.").or_else(|| path.strip_prefix("settings.")).unwrap_or(path);
    path.split(['[', '.']).next().unwrap_or(path)
}

/// The bytes of the first piece of a text: a quotation, a name in backticks, a word or number, or one character.
fn piece_len(text: &str) -> usize {
    let mut chars = text.char_indices();
    match chars.next() {
        Some((_, quote @ ('"' | '`'))) => {
            while let Some((at, c)) = chars.next() {
                if c == quote {
                    return at + 1;
                }
                if c == '\\' {
                    chars.next();
                }
            }
            text.len()
        }
        Some((_, c)) if c.is_alphanumeric() => text.find(|c: char| !c.is_alphanumeric()).unwrap_or(text.len()),
        Some((_, c)) => c.len_utf8(),
        None => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(line: &str) -> Wording {
        crate::parse(line.split(' ').map(Into::into)).expect("is a valid command").1
    }

    #[test]
    fn an_invalid_field_gets_the_option_and_the_unit_that_were_typed() {
        let (price, hold) = ("must be at least 1 micro", "must be from 10000 ms to 3600000 ms");
        let score = "score --listener l --market SE --candidate t:1";
        for (line, path, why, expected) in [
            ("campaign create c --price 0", "spec.price_micros", price, "--price: must be at least 0.000001"),
            ("campaign create c", "spec.price_micros", price, "--price: must be at least 0.000001"),
            (
                "campaign create --price-micros 0",
                "spec.price_micros",
                price,
                "--price-micros: must be at least 1 micro",
            ),
            ("campaign update c --hold-ms 2h", "spec.hold_ms", hold, "--hold-ms: must be from 10 seconds to 1 hour"),
            ("campaign update c --hold-ms 5 --end +1d", "spec.hold_ms", hold, &*format!("--hold-ms: {hold}")),
            ("campaign create c", "spec.markets[1]", "is wrong", "--market, entry 2: is wrong"),
            ("campaign pause C", "name", "is wrong", "name: is wrong"),
            (score, "candidates[0].track_id", "is wrong", "--candidate, track id of entry 1: is wrong"),
            (score, "listener_id", "is wrong", "--listener: is wrong"),
            (score, "new_field", "is wrong", "new_field: is wrong"),
        ] {
            assert_eq!(of(&format!("andante {line}")).violation(path, why), expected, "{line}");
        }
    }

    #[test]
    fn every_setting_of_a_campaign_has_an_option() {
        let wording = of("andante campaign create");
        for (field, _) in crate::shared::json::setting_names().iter().filter(|(field, _)| field != "name") {
            let name = wording.name(&format!("spec.{field}"));
            assert!(name.as_ref().is_some_and(|name| name.starts_with("--")), "{field}: {name:?}");
        }
    }

    #[test]
    fn each_amount_has_the_unit_of_its_own_field() {
        let message = "`budget_micros` is 5000000 micros and `price_micros` is 20 micros.";
        let mixed = of("andante campaign create c --budget 5 --price-micros 20");
        assert_eq!(mixed.text(message), "--budget is 5.00 and --price-micros is 20 micros.");
        let columns = [("budget_micros", "budget_micros"), ("price_micros", "price")];
        let columns = columns.map(|(field, column)| (field.to_owned(), column.to_owned())).to_vec();
        let file = of("andante campaign import plan.csv").with_file(&columns);
        assert_eq!(file.text(message), "budget_micros is 5000000 micros and price is 0.00002.");
        assert_eq!(mixed.with_file(&columns).text(message), "--budget is 5.00 and --price-micros is 20 micros.");
    }

    #[test]
    fn quoted_text_and_commands_stay_as_they_are() {
        let wording = of("andante campaign create c --budget 5 --hold-ms 1m");
        for text in
            [r#""5 micros \" `owner` 7 ms" is wrong"#, "run `andante campaign get c`", "t5 ms, 5 msec, é \"open"]
        {
            assert_eq!(wording.text(text), text);
        }
    }
}
