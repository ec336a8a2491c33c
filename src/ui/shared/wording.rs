//! Names the fields of a node's errors as the user knows them: by an option, a column or the label of an input.
//!
//! Only the paths of fields and the codes of reasons are interpreted. A node's text is shown as it is. Output for
//! scripts (`--json`) keeps the API's names.

use std::collections::BTreeMap;

use andante_api::{reason, settings::SETTINGS, v1::ImportFailure};
use clap::{ArgMatches, Command, parser::ValueSource};

/// Options whose id differs from the name of the field that they set. The option of a campaign's setting may also have
/// the name of its column.
const FIELDS: [(&str, &str); 11] = [
    ("by", "group_by"),
    ("track", "track_id"),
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
pub type FileNames = Vec<(String, String)>;

/// What the user calls the fields of the API. The default leaves their paths as they are.
#[derive(Debug, Clone, Default)]
pub struct Wording {
    names: BTreeMap<String, Name>,
    /// Whether the user reads a page of the console.
    is_form: bool,
}

#[derive(Debug, Clone)]
struct Name {
    text: String,
    /// Whether the option is on the command line. Then it wins over a file.
    is_typed: bool,
}

impl Wording {
    /// The options of the subcommand that was run.
    pub fn of_command(command: &Command, matches: &ArgMatches) -> Self {
        if let Some((name, matches)) = matches.subcommand()
            && let Some(command) = command.find_subcommand(name)
        {
            return Self::of_command(command, matches);
        }
        let mut wording = Self::default();
        for arg in command.get_arguments() {
            let id = arg.get_id().as_str();
            let mut fields =
                FIELDS.into_iter().chain(SETTINGS.iter().map(|setting| (setting.columns[0], setting.field)));
            let field = fields.find(|(option, _)| *option == id).map_or(id, |(_, field)| field);
            let is_typed = matches.value_source(id) == Some(ValueSource::CommandLine);
            // Of `--budget` and `--budget-micros`, the one that was typed counts, and otherwise the first.
            if is_typed || !wording.names.contains_key(field) {
                let text = arg.get_long().map_or_else(|| field.replace('_', " "), |long| format!("--{long}"));
                wording.names.insert(field.to_owned(), Name { text, is_typed });
            }
        }
        wording
    }

    /// The labels of a form.
    pub fn of_form(labels: &FileNames) -> Self {
        Self { is_form: true, ..Self::default() }.with_file(labels)
    }

    /// Uses a file's names for all fields that no typed option sets.
    pub fn with_file(mut self, names: &FileNames) -> Self {
        for (field, text) in names {
            if !self.names.get(field).is_some_and(|name| name.is_typed) {
                self.names.insert(field.clone(), Name { text: text.clone(), is_typed: false });
            }
        }
        self
    }

    /// An invalid field with the reason, such as `spec.end_ms` and `must be in the future`.
    pub fn violation(&self, path: &str, why: &str) -> String {
        // The settings as a whole have no name.
        if path == "spec" { why.to_owned() } else { format!("{}: {why}", self.name(path).as_deref().unwrap_or(path)) }
    }

    /// Why a record of an import has failed.
    pub fn import_failure(&self, failure: &ImportFailure) -> String {
        let invalid: Vec<String> =
            failure.violations.iter().map(|v| self.violation(&v.field, &v.description)).collect();
        if invalid.is_empty() { self.with_advice(&failure.reason, &failure.code) } else { invalid.join("; ") }
    }

    /// A message, followed by the options that overcome its reason if the user has them.
    pub(crate) fn with_advice(&self, message: &str, reason: &str) -> String {
        let (goal, options) = match reason {
            reason::ALREADY_EXISTS => ("To change the campaign", &["update"][..]),
            reason::STALE_ETAG => ("To apply the file anyway", &["update", "overwrite"][..]),
            _ => return message.to_owned(),
        };
        let names: Vec<String> = options.iter().filter_map(|option| self.name(option)).collect();
        match (&names[..], self.is_form) {
            ([], _) => message.to_owned(),
            (_, true) => format!("{message}. {goal}, tick {}", names.join(" and ")),
            (_, false) => format!("{message}. {goal}, use {}", names.join(" ")),
        }
    }

    /// What stands between the old and the new value of a setting.
    pub(crate) fn arrow(&self) -> &'static str {
        if self.is_form { "→" } else { "->" }
    }

    /// The name for a path such as `spec.markets[1]` or `candidates[0].relevance`. People count entries from 1.
    pub fn name(&self, path: &str) -> Option<String> {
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
}

/// The field of a request that a path begins with, without the message around it.
pub fn field_of(path: &str) -> &str {
    let path = path.strip_prefix("spec.").or_else(|| path.strip_prefix("settings.")).unwrap_or(path);
    path.split(['[', '.']).next().unwrap_or(path)
}
