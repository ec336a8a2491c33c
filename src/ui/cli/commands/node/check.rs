//! `andante node --check`: the configuration, explained, and what would keep a node from starting with it.

use std::io;

use andante_base::{
    access::SignOn,
    config::{Config, ConfigError, Explained, Loaded},
};
use andante_formats::FileError;
use andante_ui_shared::look;
use comfy_table::{ColumnConstraint, Table};
use serde::Serialize;

use super::{certificate_source, membership::join};

/// A configuration, checked and explained.
#[derive(Debug, Serialize)]
pub(super) struct Checked {
    valid: bool,
    /// A file that it names and that is not here.
    missing: Option<String>,
    problem: Option<String>,
    values: Vec<Explained>,
}

impl Checked {
    pub(super) fn new(loaded: &Loaded) -> (Self, Result<(), ConfigError>) {
        let mut missing = None;
        let mut files = || match check_files(&loaded.config) {
            // A configuration may be checked before it comes to its machine.
            Err(error) if is_missing(&error) => {
                missing = Some(format!("{error:#}"));
                Ok(())
            }
            checked => checked.map_err(|error| ConfigError::Unreadable(format!("{error:#}"))),
        };
        let verdict = loaded.validate().and_then(|()| files());
        let problem = verdict.as_ref().err().map(ToString::to_string);
        (Self { valid: verdict.is_ok(), missing, problem, values: loaded.explain() }, verdict)
    }
}

/// Reads the files that the configuration names. Later the node would have formed or joined a cluster already.
pub(super) fn check_files(config: &Config) -> anyhow::Result<()> {
    if config.tls_on() {
        certificate_source(config).check()?;
    }
    config.sign_on().map(SignOn::open).transpose()?;
    join(config).map(drop)
}

/// Whether a file is not there.
fn is_missing(error: &anyhow::Error) -> bool {
    let kind = |cause: &(dyn std::error::Error + 'static)| match cause.downcast_ref() {
        Some(FileError::Unreadable { cause, .. }) => Some(cause.kind()),
        _ => cause.downcast_ref().map(io::Error::kind),
    };
    error.chain().any(|cause| kind(cause) == Some(io::ErrorKind::NotFound))
}

pub(super) fn describe(checked: &Checked) -> String {
    let table = table(&checked.values);
    let verdict = match (&checked.problem, &checked.missing) {
        (None, None) => "the configuration is valid".to_owned(),
        (None, Some(missing)) => {
            format!("the configuration is valid, but a file that it names is missing on this machine: {missing}")
        }
        (Some(problem), _) => format!("the configuration is NOT valid: {problem}"),
    };
    format!("{table}\n{verdict}")
}

fn table(values: &[Explained]) -> Table {
    let mut table = look::table(["setting", "value", "origin", "meaning"]);
    for Explained { key, value, origin, meaning } in values {
        let value = match value {
            serde_json::Value::Null => "unset".to_owned(),
            serde_json::Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        table.add_row([(*key).to_owned(), value, origin.clone(), (*meaning).to_owned()]);
    }
    // Keys are copied from here: they stay whole however narrow the terminal is.
    if let Some(keys) = table.column_mut(0) {
        keys.set_constraint(ColumnConstraint::ContentWidth);
    }
    table
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use andante_base::config;

    use super::*;

    #[test]
    fn the_check_fits_a_terminal_and_keeps_keys_whole() {
        let loaded = config::load(None, HashMap::new(), &[]).unwrap();
        let text = table(&loaded.explain()).set_width(100).to_string();
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
        assert!(text.contains(" settings.allowance_life_max_ms "), "{text}");
    }

    #[test]
    fn the_check_prints_every_value_and_the_verdict() {
        let flag =
            |key: &str, value: &str| config::Flag { key: key.into(), value: value.into(), flag: format!("--{key}") };
        let flags = [flag("grpc", "0.0.0.0:7400"), flag("tls", "off")];
        let loaded = config::load(None, HashMap::new(), &flags).unwrap();
        let text = describe(&Checked::new(&loaded).0);
        assert!(text.contains("flag --grpc") && text.contains("settings.tick_ms"), "{text}");
        assert!(
            text.lines().last().unwrap().starts_with("the configuration is NOT valid: tls: must not be off"),
            "{text}"
        );
    }
}
