//! The inputs of a form, each with its label, hint and error.

use askama::Template;

use crate::{
    console::text::sentence,
    shared::{failure::Failure, look::shortened},
};

/// How a value is entered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Input {
    #[default]
    Line,
    Lines,
    /// The options, each with its value and its title.
    Choice(&'static [(&'static str, &'static str)]),
}

/// One input. Its name is also its id in the page.
#[derive(Debug, Clone, Default, Template)]
#[template(path = "editing/control.html")]
pub(crate) struct Control {
    pub(crate) name: &'static str,
    pub(crate) label: String,
    pub(crate) hint: &'static str,
    pub(crate) input: Input,
    pub(crate) is_required: bool,
    pub(crate) value: String,
    /// It is empty if the value is fine.
    pub(crate) error: String,
}

impl Control {
    fn is_chosen(&self, option: &str) -> bool {
        self.value == option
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

    pub(crate) fn of(&self, name: &str) -> String {
        self.entries.iter().find(|(other, _)| *other == name).map(|(_, error)| error.clone()).unwrap_or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The errors for a script that asked for JSON.
    pub(crate) fn into_failure(self) -> Failure {
        Failure::invalid(self.entries.into_iter().map(|(name, why)| (name.to_owned(), why)).collect())
    }
}
