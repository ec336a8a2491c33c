//! The inputs of a form, each with its label, hint and error.

use andante_base::words;
use andante_ui_shared::{failure::Failure, look::shortened};
use askama::Template;

use crate::{fields::Fields, text::sentence};

/// How a value is entered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Input {
    #[default]
    Line,
    Lines,
    Day,
    Time,
    /// The options, each with its value and its title.
    Choice(Vec<(String, String)>),
    /// A choice among a few options, which are shown side by side.
    Switch(Vec<(String, String)>),
    /// A line, and a check box with this title for the value `none`. The box has the input's name with `-none`.
    LineOrNone(&'static str),
}

/// One input. Its name is also its id in the page.
#[derive(Debug, Clone, Default, Template)]
#[template(path = "editing/control.html")]
pub(crate) struct Control {
    pub(crate) name: &'static str,
    pub(crate) label: String,
    pub(crate) hint: &'static str,
    /// What follows the hint for this visitor, such as a limit in the owner's terms.
    pub(crate) note: String,
    pub(crate) input: Input,
    pub(crate) is_required: bool,
    pub(crate) value: String,
    /// It is empty if the value is fine.
    pub(crate) error: String,
}

impl Control {
    /// An input with what the visitor has typed into it, and its error.
    pub(crate) fn of(name: &'static str, [label, hint]: [&'static str; 2], typed: &Fields, errors: &Errors) -> Self {
        let label = label.to_owned();
        let value = typed.get(name).to_owned();
        Self { name, label, hint, value, error: errors.of(name), ..Self::default() }
    }

    /// The same input with these options, of which the first is chosen by default.
    pub(crate) fn choosing(mut self, input: fn(Vec<(String, String)>) -> Input, options: &[(&str, &str)]) -> Self {
        if options.iter().all(|(value, _)| *value != self.value) {
            self.value = options.first().map_or("", |(value, _)| value).to_owned();
        }
        self.input = input(options.iter().map(|(value, title)| ((*value).to_owned(), (*title).to_owned())).collect());
        self
    }

    fn is_switch(&self) -> bool {
        matches!(self.input, Input::Switch(_))
    }

    /// The title of the check box for `none`, and whether it is ticked.
    fn none(&self) -> Option<(&'static str, bool)> {
        let Input::LineOrNone(title) = self.input else { return None };
        Some((title, self.value == "none"))
    }

    fn text(&self) -> &str {
        if matches!(self.none(), Some((_, true))) { "" } else { &self.value }
    }

    fn kind(&self) -> &'static str {
        match self.input {
            Input::Day => "date",
            Input::Time => "time",
            _ => "text",
        }
    }

    /// The value and the title of each option, and whether it is chosen.
    fn options(&self) -> Vec<(&str, &str, bool)> {
        let (Input::Choice(options) | Input::Switch(options)) = &self.input else { return Vec::new() };
        options.iter().map(|(value, title)| (value.as_str(), title.as_str(), *value == self.value)).collect()
    }
}

/// A message of the API or of a command's code. All lines after the first are folded away.
#[derive(Debug, Clone, Default, PartialEq, Eq, Template)]
#[template(path = "editing/message.html")]
pub(crate) struct Message {
    /// The input that the message links to, if it has one.
    input: &'static str,
    plain: String,
    technical: String,
}

impl Message {
    pub(crate) fn new(message: &str) -> Self {
        let (plain, technical) = words::split_remedy(message);
        Self { input: "", plain: sentence(plain), technical: sentence(technical) }
    }

    pub(crate) fn all(messages: &[String]) -> Vec<Self> {
        messages.iter().map(|message| Self::new(message)).collect()
    }
}

/// The list of errors above a form. It gets the focus, and links to the inputs.
#[derive(Debug, Clone, Default, Template)]
#[template(path = "editing/errors.html")]
pub(crate) struct Errors {
    /// The name of an input with its error. The name is empty for an error of the whole form.
    pub(crate) entries: Vec<(&'static str, String)>,
}

impl Errors {
    /// Adds an error, unless the input has one already.
    pub(crate) fn add(&mut self, name: &'static str, error: &str) {
        if name.is_empty() || self.of(name).is_empty() {
            self.entries.push((name, sentence(&shortened(error))));
        }
    }

    /// The error of an input, without its technical lines.
    pub(crate) fn of(&self, name: &str) -> String {
        let entry = self.entries.iter().find(|(other, _)| *other == name);
        entry.map(|(_, error)| Message::new(error).plain).unwrap_or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn messages(&self) -> Vec<Message> {
        self.entries.iter().map(|entry| Message { input: entry.0, ..Message::new(&entry.1) }).collect()
    }

    /// The errors for a script that asked for JSON.
    pub(crate) fn into_failure(self) -> Failure {
        Failure::invalid(self.entries.into_iter().map(|(name, why)| (name.to_owned(), why)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_is_folded_away_and_the_first_line_never_is() {
        for (message, plain, technical) in [
            (
                "there is no limit.\nRun `andante cluster settings`",
                "There is no limit.",
                "Run \"andante cluster settings\".",
            ),
            ("at most 0.10 (100000 micros) here (in micros)", "At most 0.10 here (in micros).", ""),
            ("run `andante status`", "Run \"andante status\".", ""),
            ("write `all`. It costs 0.02", "Write \"all\". It costs 0.02.", ""),
        ] {
            assert_eq!(Message::new(message), Message { input: "", plain: plain.into(), technical: technical.into() });
        }
    }
}
