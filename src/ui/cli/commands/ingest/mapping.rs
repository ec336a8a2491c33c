//! The options that map a log's fields and words to reports.

use std::path::PathBuf;

use andante_ingest::{Mapping, MappingOptions, names_milliseconds};
use andante_ui_shared::{failure::Failure, input::read_bounded};

const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Mapping options")]
pub(super) struct MappingArgs {
    /// Read the options of this group from a JSON file. Its keys are their names with underscores, and `kinds` is an
    /// object. Options override the file.
    #[arg(long, value_name = "FILE")]
    mapping: Option<PathBuf>,
    /// The field with the token, by default `token`. In all names of fields, a dot leads into a nested object.
    #[arg(long, value_name = "FIELD")]
    token_field: Option<String>,
    /// The field that says what happened, by default `kind`.
    #[arg(long, value_name = "FIELD")]
    kind_field: Option<String>,
    /// The field with the length of the play, by default `stream_ms`.
    #[arg(long, value_name = "FIELD")]
    length_field: Option<String>,
    /// The unit of the length. Required with --length-field, unless that name says milliseconds.
    #[arg(long, value_name = "UNIT", value_parser = ["ms", "s"])]
    length_unit: Option<String>,
    /// The field that marks a play's last report, by default `last`.
    #[arg(long, value_name = "FIELD")]
    last_field: Option<String>,
    /// The field that marks a listener who is new to the artist, by default `new_listener`.
    #[arg(long, value_name = "FIELD")]
    new_listener_field: Option<String>,
    /// The field with the placement id of a reversal that has no token, by default `placement_id`.
    #[arg(long, value_name = "FIELD")]
    id_field: Option<String>,
    /// What a word in the kind field means: impression, stream, last-stream, skip, last-skip, save, not-used, reversal
    /// or ignore. The word * stands for all words that you have not named. You can give several.
    #[arg(long, value_name = "WORD=KIND", value_parser = word_and_kind)]
    kind: Vec<(String, String)>,
    /// Give every row this kind, whatever its fields say.
    #[arg(long = "as", value_name = "KIND")]
    every_row: Option<String>,
    /// Why plays are reversed, in up to 200 bytes. Without it, no row reverses a play.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

fn word_and_kind(typed: &str) -> Result<(String, String), &'static str> {
    let (word, kind) =
        typed.rsplit_once('=').ok_or("write it like play_ended=last-stream, or use --as for all rows")?;
    Ok((word.to_owned(), kind.to_owned()))
}

impl MappingArgs {
    pub(super) fn mapping(self) -> anyhow::Result<Mapping> {
        let mut file = match &self.mapping {
            Some(path) => serde_json::from_str(&read_bounded(path, FILE_BYTES_MAX)?)
                .map_err(|error| Failure::usage(format!("{} is not a mapping in JSON: {error}", path.display())))?,
            None => MappingOptions::default(),
        };
        if self.every_row.is_some() {
            (file.kind_field, file.kinds) = Default::default();
        }
        // The file's unit belongs to the file's field.
        file.length_unit.take_if(|unit| unit != "ms" && self.length_field.as_deref().is_some_and(names_milliseconds));
        let options = MappingOptions {
            token_field: self.token_field.or(file.token_field),
            kind_field: self.kind_field.or(file.kind_field),
            length_field: self.length_field.or(file.length_field),
            length_unit: self.length_unit.or(file.length_unit),
            last_field: self.last_field.or(file.last_field),
            new_listener_field: self.new_listener_field.or(file.new_listener_field),
            id_field: self.id_field.or(file.id_field),
            kinds: file.kinds.into_iter().chain(self.kind).collect(),
            every_row: self.every_row.or(file.every_row),
            reason: self.reason.or(file.reason),
        };
        Ok(Mapping::new(&options).map_err(Failure::usage)?)
    }
}
