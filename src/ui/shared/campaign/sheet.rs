//! Campaigns as a table: a form that spreadsheets open, and whose cells they save as they were.
//!
//! An empty cell says nothing: the default in a new campaign, no change in one that exists. `all` stands for every
//! market or surface, `none` for no labels.
//!
//! `write` makes the rows of an export, and `read` reads the tables of people and programs. `column` knows the headers,
//! and `cell`, `amount`, `date` and `list` know the values. `shown` applies a workbook's formats, `filler` finds the rows
//! that are not campaigns, and `tracks` joins the rows of one campaign.

mod amount;
pub mod cell;
mod column;
mod date;
mod filler;
mod list;
mod read;
mod shown;
#[cfg(test)]
mod tests;
mod tracks;
mod write;

use std::collections::BTreeMap;

pub(crate) use self::column::{
    ARTIST_NAMES, ISRC_NAMES, TITLE_NAMES, TRACK_ID_NAMES, how_to_map, is_among, which_has_tracks,
};
pub use self::{
    amount::may_be_same,
    column::mapping,
    read::{id_of, names, read_setting, read_time},
    write::{header, row, setting_text},
};
pub(crate) use self::{
    column::TITLES,
    read::{campaigns, is_header_of_names},
};
use crate::{isrcs, typed, wording::FileNames};

/// How to read a file of campaigns.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Reading {
    /// The time zone of the dates and times in a table that name none, such as Europe/Stockholm. New campaigns also get
    /// it as their time zone. A column `time_zone` overrides it.
    #[arg(long, value_name = "ZONE", value_parser = typed::time_zone)]
    pub time_zone: Option<String>,
    /// Columns of a table to leave out. Columns for notes and comments are left out anyway.
    #[arg(long = "ignore-column", value_name = "NAME,...", value_delimiter = ',')]
    pub ignored: Vec<String>,
    /// Say which settings the columns with other names hold, such as "Spend=budget,Label=owner".
    #[arg(long = "map-column", value_name = "HEADER=COLUMN,...", value_delimiter = ',', value_parser = mapping)]
    pub mapped: Vec<(String, String)>,
    /// The mapped headers that another file has had, so that this one may lack them.
    #[arg(skip)]
    pub mapped_elsewhere: Vec<String>,
    /// The sheet of a workbook to read. Default: the first one. Charts and cover sheets are skipped.
    #[arg(long, value_name = "NAME")]
    pub sheet: Option<String>,
    /// Whether these options come from the console's form, so that errors name its inputs.
    #[arg(skip)]
    pub is_form: bool,
}

/// What was found out about a file beside its campaigns.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// What the file calls the settings.
    pub file_names: FileNames,
    /// The sign or code of the currency that the file names.
    pub currency: Option<String>,
    /// The ids that have an ISRC beside them, each with its line.
    pub(crate) isrcs: Vec<isrcs::Pair>,
    /// For each kind of thing that was skipped or interpreted, the first case and the number of further ones.
    notes: BTreeMap<&'static str, (u64, String, u64)>,
}

impl Findings {
    /// Records that something was skipped or interpreted on a line, or in the whole file if `line` is 0.
    pub fn note(&mut self, kind: &'static str, line: u64, what: impl FnOnce() -> String) {
        self.notes.entry(kind).and_modify(|(.., more)| *more += 1).or_insert_with(|| (line, what(), 0));
    }

    /// What was skipped or interpreted, as sentences in the order of the file.
    pub fn notes(&self) -> Vec<String> {
        let mut notes: Vec<&(u64, String, u64)> = self.notes.values().collect();
        notes.sort();
        let sentence = |(line, what, more): &(u64, String, u64)| {
            let place = if *line == 0 { String::new() } else { format!("line {line}: ") };
            let more = if *more == 0 { String::new() } else { format!(" (and {more} more like it)") };
            crate::look::shortened(&format!("{place}{what}{more}")).into_owned()
        };
        notes.into_iter().map(sentence).collect()
    }
}
