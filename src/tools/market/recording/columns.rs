//! Finds the columns of requests among those of a file.

use andante_formats::name::is_same;

/// The names of each column. A name in the plural is that of a list.
pub const COLUMN_NAMES: [&[&str]; 9] = [
    &["relevance", "relevances"],
    &["track_id", "track_ids"],
    &["at_ms", "time", "timestamp"],
    &["listener", "listener_id"],
    &["stream_chance", "stream_chances"],
    &["surface"],
    &["market"],
    &["request_id"],
    &["position", "positions"],
];
/// The first columns are required.
const REQUIRED: usize = 4;
/// The decision log has these names. Beside one of them, another name for the same column is ignored.
const PREFERRED: [&str; 5] = ["relevances", "track_ids", "at_ms", "listener", "stream_chances"];
pub(super) const ONLY_LISTENS: &str = "A replay needs all candidates of each request, with their relevances. A file of listens \
                                       cannot be replayed, because it lacks the tracks that were not played";

/// What the user has said about a file's columns.
#[derive(Clone, Debug, Default)]
pub struct Naming {
    /// Headers, each with the one of the [`COLUMN_NAMES`] that it stands for.
    pub mapped: Vec<(String, String)>,
    /// The headers to leave out.
    pub ignored: Vec<String>,
}

/// A column that a file has.
#[derive(Clone, Debug)]
pub(super) struct Column {
    pub(super) position: usize,
    /// The file's own name for it, and the one of the [`COLUMN_NAMES`] that it stands for.
    pub(super) header: String,
    pub(super) name: &'static str,
}

/// The columns of one file, in the order of the [`COLUMN_NAMES`].
#[derive(Clone, Debug)]
pub struct Columns(pub(super) [Option<Column>; 9]);

impl Columns {
    /// The error names all columns that are missing, or one that is there twice.
    pub(super) fn find(header: &[String], naming: &Naming) -> Result<Self, String> {
        let mut columns = Self(Default::default());
        for (column, names) in columns.0.iter_mut().zip(COLUMN_NAMES) {
            *column = naming.choose(header, names)?;
        }
        let missing = Vec::from_iter((0..REQUIRED).filter(|at| columns.0[*at].is_none()).map(|at| COLUMN_NAMES[at][0]));
        let Some(first) = missing.first() else { return Ok(columns) };
        let found = header[..header.len().min(20)].join(", ");
        let mut why = format!("there is no column {}, only {found:.400}. ", missing.join(" and no column "));
        if header.iter().filter(|name| !name.is_empty()).count() <= 1 {
            return Err(why + "The first line must name the columns, so remove any title above them");
        }
        let mappings = Vec::from_iter(missing.iter().map(|name| format!("HEADER={name}")));
        why = format!("{why}If they have other names, add --map-column {}", mappings.join(","));
        Err(if *first == "relevance" { format!("{why}. {ONLY_LISTENS}") } else { why })
    }

    /// The positions of the columns that a reader takes, in that order.
    pub fn wanted(&self) -> Vec<usize> {
        self.0.iter().flatten().map(|column| column.position).collect()
    }
}

impl Naming {
    /// The column that has one of these names. A mapped header goes before all others.
    fn choose(&self, header: &[String], names: &[&'static str]) -> Result<Option<Column>, String> {
        let mut found = Vec::new();
        for (position, written) in header.iter().enumerate() {
            let mapped = self.mapped.iter().find(|(from, _)| is_same(from, written)).map(|(_, to)| to);
            let is_ignored = self.ignored.iter().any(|ignored| is_same(ignored, written));
            if let Some(name) = names.iter().find(|name| !is_ignored && is_same(name, mapped.unwrap_or(written))) {
                let rank = (mapped.is_some(), PREFERRED.contains(name));
                found.push((rank, Column { position, header: written.clone(), name }));
            }
        }
        let highest = found.iter().map(|(rank, _)| *rank).max();
        found.retain(|(rank, _)| Some(*rank) == highest);
        if let [(_, one), (_, other), ..] = &found[..] {
            let both = format!("the columns {} and {} mean the same", one.header, other.header);
            return Err(format!("{both}. Keep only one, or leave the other out with --ignore-column"));
        }
        Ok(found.pop().map(|(_, column)| column))
    }
}
