//! Says which fields of a log hold the parts of a report, and what the log's words for kinds mean.

use std::{collections::BTreeMap, str::FromStr, sync::Arc};

use andante_api::{REVERSAL_REASON_BYTES_MAX, v1::OutcomeKind};
use andante_formats::{name::is_same, value::clean};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};

use crate::monitor::Words;

/// What data lakes write into a folder's name for a missing value.
const NO_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";
/// The word that stands for all words without a meaning of their own.
const ANY_WORD: &str = "*";
/// Other names of fields in a log that has only reversals.
const ALIASES: [(Part, &str); 4] = [
    (Part::Token, "tokens"),
    (Part::Token, "delivery_token"),
    (Part::Token, "placement_token"),
    (Part::Id, "placement_ids"),
];

/// A mapping as users write it, in options or in a JSON file. The Kafka consumer reads the same file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MappingOptions {
    /// The field with the token. In all names of fields, a dot leads into a nested object.
    pub token_field: Option<String>,
    /// The field that says what happened.
    pub kind_field: Option<String>,
    /// The field with the length of the play.
    pub length_field: Option<String>,
    /// `ms` or `s`.
    pub length_unit: Option<String>,
    /// The field that marks a play's last report.
    pub last_field: Option<String>,
    /// The field that marks a listener who is new to the artist.
    pub new_listener_field: Option<String>,
    /// The field with the placement id, which a reversal may have in place of the token.
    pub id_field: Option<String>,
    /// The meanings of the log's own words in the kind field.
    pub kinds: BTreeMap<String, String>,
    /// The meaning of every row, whatever its kind field says.
    #[serde(rename = "as")]
    pub every_row: Option<String>,
    /// The reason of the reversals.
    pub reason: Option<String>,
}

/// What a row asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// The flag makes it a last report, whatever the row's own flag says.
    Report(OutcomeKind, bool),
    Reverse,
    Ignore,
}

/// The first five are the API's kinds, in the order of their numbers.
const ACTIONS: [(&str, Action); 9] = [
    ("impression", Action::Report(OutcomeKind::Impression, false)),
    ("stream", Action::Report(OutcomeKind::Stream, false)),
    ("skip", Action::Report(OutcomeKind::Skip, false)),
    ("save", Action::Report(OutcomeKind::Save, false)),
    ("not-used", Action::Report(OutcomeKind::NotUsed, false)),
    ("last-stream", Action::Report(OutcomeKind::Stream, true)),
    ("last-skip", Action::Report(OutcomeKind::Skip, true)),
    ("reversal", Action::Reverse),
    ("ignore", Action::Ignore),
];
const API_KINDS: usize = 5;

impl FromStr for Action {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = ACTIONS.iter().find(|(name, _)| is_same(name, text.trim())).map(|(_, action)| *action);
        found
            .ok_or_else(|| format!("{text:?} is not a kind. Write one of {}", ACTIONS.map(|(name, _)| name).join(", ")))
    }
}

/// A part of a report. Its number is its place among the cells of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Token,
    Kind,
    Length,
    Last,
    NewListener,
    Id,
}

pub(crate) const PARTS: usize = 6;

/// A field of the log that holds a part.
#[derive(Debug, Clone)]
pub(crate) struct Field {
    pub(crate) part: Part,
    pub(crate) path: String,
    /// Whether a table without this column cannot be read.
    is_required: bool,
}

/// If `name` is the path or begins it, returns the rest of the path. For `context.token` and `Context`, that is `token`.
pub(crate) fn below<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    // Most names of a row are not wanted, and their first letter shows it.
    if let (Some(one), Some(other)) = (path.as_bytes().first(), name.as_bytes().first())
        && one.is_ascii_alphanumeric()
        && other.is_ascii_alphanumeric()
        && !one.eq_ignore_ascii_case(other)
    {
        return None;
    }
    // A wanted name is usually spelled exactly as in the mapping.
    if let Some(rest) = path.strip_prefix(name).and_then(|rest| rest.strip_prefix('.')) {
        return Some(rest);
    }
    if path == name || is_same(path, name) {
        return Some("");
    }
    path.match_indices('.').find(|(at, _)| is_same(&path[..*at], name)).map(|(at, _)| &path[at + 1..])
}

/// A column of a table that holds a part.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Column<'a> {
    pub(crate) part: Part,
    pub(crate) index: usize,
    /// The path inside the column's JSON text. It is empty if the column is the field itself.
    pub(crate) inner: &'a str,
}

/// A checked mapping.
#[derive(Debug, Clone)]
pub struct Mapping {
    /// A part can have several fields. The first one that a row has counts.
    pub(crate) fields: Vec<Field>,
    words: Vec<(String, Action)>,
    other_words: Option<Action>,
    /// The words that have got that meaning since they were last taken. Clones share them.
    pub(crate) caught: Arc<Mutex<Words>>,
    /// The values that a file's path gives to the rows that lack a part.
    pub(crate) partitions: [Option<String>; PARTS],
    pub(crate) every_row: Option<Action>,
    /// The milliseconds in one unit of the length, if the user has named the unit.
    pub(crate) unit_ms: Option<u64>,
    pub(crate) reason: Option<String>,
    /// Whether the file is accepted or refused as a whole. Readers then need not find the next row after a broken one.
    pub(crate) is_whole_file: bool,
    /// Differs between mappings that differ.
    pub(crate) digest: u64,
}

impl Mapping {
    /// Checks the options.
    ///
    /// # Errors
    /// An option is invalid or missing. The message names it.
    pub fn new(options: &MappingOptions) -> Result<Self, String> {
        let every_row = options.every_row.as_deref().map(Action::from_str).transpose();
        let every_row = every_row.map_err(|why| format!("--as: {why}"))?;
        if every_row.is_some() && (options.kind_field.is_some() || !options.kinds.is_empty()) {
            return Err("--as gives every row the same kind, so it cannot be used with --kind or --kind-field".into());
        }
        let mut words = Vec::new();
        let mut other_words = None;
        for (word, kind) in &options.kinds {
            let action = kind.parse().map_err(|why| format!("--kind {word}: {why}"))?;
            match word.trim() {
                ANY_WORD => other_words = Some(action),
                word => words.push((clean(word), action)),
            }
        }
        let reason = options.reason.as_deref().map(clean);
        let mut actions = words.iter().map(|(_, action)| *action).chain(other_words).chain(every_row);
        match reason.as_ref().map(String::len) {
            None if actions.any(|action| action == Action::Reverse) => return Err("reversals need --reason".into()),
            None | Some(1..=REVERSAL_REASON_BYTES_MAX) => {}
            Some(bytes) => {
                return Err(format!("--reason: must have 1 to {REVERSAL_REASON_BYTES_MAX} bytes, but has {bytes}"));
            }
        }
        // A log's own numbers mean something else than the API's, and `*` takes all that the user has not named.
        if other_words.is_none() {
            let known = ACTIONS.iter().filter(|(_, action)| *action != Action::Ignore);
            words.extend(known.map(|&(name, action)| (name.into(), action)));
            for ((name, action), number) in ACTIONS[..API_KINDS].iter().zip(1..) {
                words.push((format!("outcome-kind-{name}"), *action));
                words.extend(options.kinds.is_empty().then(|| (format!("{number}"), *action)));
            }
        }
        let digest = xxhash_rust::xxh3::xxh3_64(&serde_json::to_vec(options).expect("the options are JSON"));
        let fields = fields(options, every_row)?;
        let unit_ms = unit_ms(options)?;
        let (caught, partitions, is_whole_file) = Default::default();
        Ok(Self { fields, words, other_words, caught, partitions, every_row, unit_ms, reason, is_whole_file, digest })
    }

    /// The mapping for one file. Each folder with a name like `kind=STREAM` gives its rows a field.
    pub(crate) fn for_path(&self, path: &str) -> Self {
        let mut mapping = self.clone();
        let folders = path.rsplit_once('/').map_or("", |(folders, _)| folders).split('/');
        for (name, value) in
            folders.filter_map(|folder| folder.split_once('=')).filter(|(_, value)| *value != NO_PARTITION)
        {
            for field in self.fields.iter().filter(|field| is_same(&field.path, name)) {
                mapping.partitions[field.part as usize] =
                    Some(percent_decode_str(value).decode_utf8_lossy().into_owned());
            }
        }
        mapping
    }

    /// The name of a part's field, for messages.
    pub(crate) fn name(&self, part: Part) -> &str {
        self.fields.iter().find(|field| field.part == part).map_or("", |field| &field.path)
    }

    /// Whether every row is a reversal. Such a log may also be a bare list.
    pub(crate) fn only_reverses(&self) -> bool {
        self.every_row == Some(Action::Reverse)
    }

    pub(crate) fn action(&self, word: &str) -> Option<Action> {
        let own = self.words.iter().find(|(known, _)| below(known, word) == Some(""));
        own.map(|(_, action)| *action).or_else(|| self.other_words.inspect(|_| self.caught.lock().add(word, 1)))
    }

    /// Whether this word could be the start of a longer one with another meaning.
    pub(crate) fn may_be_cut(&self, word: &str) -> bool {
        let is_longer =
            |known: &str| known.len() > word.len() && known.get(..word.len()).is_some_and(|start| is_same(start, word));
        self.words.iter().any(|(known, _)| is_longer(known))
            || self.other_words.is_some() && word.bytes().all(|byte| byte.is_ascii_digit())
    }

    /// Finds the parts among the columns of a table.
    ///
    /// # Errors
    /// The field whose column is missing.
    pub(crate) fn columns(&self, names: &[String]) -> Result<Vec<Column<'_>>, &Field> {
        let mut columns: Vec<Column<'_>> = Vec::new();
        for field in &self.fields {
            let column = |(index, name): (usize, &String)| {
                Some(Column { part: field.part, index, inner: below(&field.path, name)? })
            };
            let nearest = names.iter().enumerate().filter_map(column).min_by_key(|column| column.inner.len());
            if columns.iter().all(|column| column.part != field.part) {
                columns.extend(nearest);
            }
        }
        let has = |part: Part| columns.iter().any(|column| column.part == part);
        let is_missing = |field: &&Field| match field.part {
            Part::Token => !has(Part::Token) && !has(Part::Id),
            part => field.is_required && !self.is_whole_file && !has(part) && self.partitions[part as usize].is_none(),
        };
        self.fields.iter().find(is_missing).map_or(Ok(columns), Err)
    }
}

fn fields(options: &MappingOptions, every_row: Option<Action>) -> Result<Vec<Field>, String> {
    let mut fields = Vec::new();
    for (part, option, named, default, is_required) in [
        (Part::Token, "--token-field", &options.token_field, "token", true),
        (Part::Kind, "--kind-field", &options.kind_field, "kind", true),
        (Part::Length, "--length-field", &options.length_field, "stream_ms", false),
        (Part::Last, "--last-field", &options.last_field, "last", false),
        (Part::NewListener, "--new-listener-field", &options.new_listener_field, "new_listener", false),
        (Part::Id, "--id-field", &options.id_field, "placement_id", false),
    ] {
        let path = clean(named.as_deref().unwrap_or(default));
        if path.split('.').any(str::is_empty) {
            return Err(format!("{option}: {path:?} is not the name of a field. Write it like context.{default}"));
        }
        let is_used = match part {
            Part::Kind => every_row.is_none(),
            Part::Id => options.reason.is_some(),
            _ => true,
        };
        if is_used {
            fields.push(Field { part, path, is_required: is_required || named.is_some() });
        }
    }
    if every_row == Some(Action::Reverse) && options.token_field.is_none() {
        fields.extend(ALIASES.map(|(part, name)| Field { part, path: name.into(), is_required: false }));
    }
    Ok(fields)
}

/// Whether the name of a field says that it has milliseconds.
pub fn names_milliseconds(path: &str) -> bool {
    let name = path.rsplit('.').next().unwrap_or(path);
    let lower = name.to_lowercase();
    let begins_with_it = name.strip_prefix("ms").is_some_and(|rest| rest.starts_with(char::is_uppercase));
    begins_with_it
        || lower.contains("milli")
        || name.ends_with("Ms")
        || lower.split(['_', '-', ' ']).any(|word| word == "ms")
}

/// The unit is never guessed, because a last report with seconds read as milliseconds releases its token for good.
fn unit_ms(options: &MappingOptions) -> Result<Option<u64>, String> {
    match (options.length_unit.as_deref(), options.length_field.as_deref()) {
        (Some("ms"), _) => Ok(Some(1)),
        (Some("s"), _) => Ok(Some(1_000)),
        (Some(other), _) => Err(format!("--length-unit: {other:?} is not a unit. Write ms or s")),
        (None, Some(path)) if !names_milliseconds(path) => {
            Err(format!("the name {path:?} does not show its unit. Add --length-unit ms or --length-unit s"))
        }
        (None, _) => Ok(None),
    }
}
