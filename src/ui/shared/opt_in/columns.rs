//! Which columns of a label's list hold the tracks and their artists.
//!
//! Labels send the same layout every month, so the order of these names must not change. It differs from the register's
//! order, because `ID` and `Song ID` often hold the label's own numbers.

use andante_files::sheet::Choice;
use andante_formats::name::is_same;

use crate::{
    campaign::sheet::{ARTIST_NAMES, ISRC_NAMES, TRACK_ID_NAMES, is_among, which_has_tracks},
    isrcs,
    track_list::{self, ARTIST, ID, ISRC},
};

/// The names of a column of ids that wins over any other column.
const PREFERRED_IDS: &str = "track_id track_ids track_uri uri";
/// The names of a column of ISRCs that wins over one such as `song_id`.
const PREFERRED_ISRCS: &str = "isrc isrc_code track_isrc";
const PREFERRED_ARTISTS: &str = "artist artist_name track_artist main_artist primary_artist artists";
/// A column with one of these names often holds titles. It is read as track ids only if the table has no other id column.
/// If the table has ISRCs, [`isrcs::tracks_are_ids_beside`] must agree too.
pub(super) const TRACKS: &str = "track tracks";

/// How to read a list of tracks.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ListReading {
    /// The sheet of a workbook. Default: the first one with a column of tracks.
    #[arg(long, value_name = "NAME", requires = "file")]
    sheet: Option<String>,
    /// Say which columns hold the tracks and the artists, such as "Code=track_id,Act=artist".
    #[arg(long = "map-column", value_name = "HEADER=COLUMN,...", value_delimiter = ',', requires = "file")]
    #[arg(value_parser = track_list::mapping)]
    mapped: Vec<(String, usize)>,
    /// Whether these options come from the console's form, so that messages name its inputs.
    #[arg(skip)]
    pub(super) is_form: bool,
}

/// The positions of a table's columns.
pub(super) struct Columns {
    /// Each row takes its track from the first of these that it fills.
    pub(super) tracks: Vec<usize>,
    pub(super) isrc: Option<usize>,
    pub(super) artist: Option<usize>,
    /// Whether the tracks' column was taken only for lack of one with a preferred name.
    pub(super) is_last_resort: bool,
    /// A column that could just as well hold the tracks.
    rival: Option<usize>,
}

impl Columns {
    pub(super) fn all(&self) -> Vec<usize> {
        self.tracks.iter().copied().chain(self.artist).collect()
    }
}

impl ListReading {
    /// The options as a form has them. `mapped` has commas between its entries, and only it can be invalid.
    pub fn typed(mapped: &str, sheet: &str) -> Result<Self, String> {
        let entries = mapped.split(',').filter(|entry| !entry.trim().is_empty());
        let mapped = entries.map(track_list::mapping).collect::<Result<_, _>>()?;
        Ok(Self { sheet: Some(sheet.to_owned()).filter(|name| !name.is_empty()), mapped, is_form: true })
    }

    /// Finds the first sheet of a workbook with any column of tracks.
    pub(super) fn any_sheet(&self) -> Choice {
        self.sheet_with(&[TRACK_ID_NAMES, ISRC_NAMES, TRACKS])
    }

    /// Finds the first sheet whose column of tracks is no last resort.
    pub(super) fn preferred_sheet(&self) -> Choice {
        self.sheet_with(&[PREFERRED_IDS, "id", PREFERRED_ISRCS, TRACKS])
    }

    fn sheet_with(&self, names: &[&str]) -> Choice {
        let of_tracks = self.mapped.iter().filter(|(_, field)| [ID, ISRC].contains(field));
        let mut columns = Vec::from_iter(of_tracks.map(|(from, _)| from.clone()));
        if columns.is_empty() {
            columns.extend(names.iter().flat_map(|names| names.split(' ')).map(str::to_owned));
        }
        Choice { name: self.sheet.clone(), key_columns: columns.clone(), other_columns: columns }
    }

    /// The columns of a header, or what the user must do about it.
    pub(super) fn columns(&self, header: &[String]) -> Result<Columns, String> {
        track_list::check_mapped(&self.mapped, header)?;
        let columns = self.find(header).ok_or("the header has no column of tracks")?;
        match columns.rival {
            Some(rival) => Err(which_has_tracks(&header[columns.tracks[0]], &header[rival], self.is_form)),
            None => Ok(columns),
        }
    }

    /// The columns of a line that may be the header, even if it leaves a doubt.
    pub(super) fn find(&self, header: &[String]) -> Option<Columns> {
        let field_of = |at: usize| self.mapped.iter().find(|(from, _)| is_same(from, &header[at])).map(|(_, to)| *to);
        let mapped = |field: usize| (0..header.len()).find(|at| field_of(*at) == Some(field));
        let unmapped = || (0..header.len()).filter(|at| field_of(*at).is_none());
        // Unlike `is_same`, `is_among` also accepts a name with a mark, such as `ID*`.
        let first = |names: &str, fits: fn(&str, &str) -> bool| {
            names.split(' ').find_map(|name| unmapped().find(|at| fits(name, &header[*at])))
        };
        let preferred_isrc = mapped(ISRC).or_else(|| first(PREFERRED_ISRCS, is_same));
        let isrc = preferred_isrc.or_else(|| first(ISRC_NAMES, is_among));
        let mut id = mapped(ID).or_else(|| first(PREFERRED_IDS, is_among)).or_else(|| first("id", is_same));
        let mut rival = None;
        let mut is_last_resort = false;
        if id.is_none() && preferred_isrc.is_none() {
            let tracks = first(TRACKS, is_same);
            is_last_resort = tracks.is_none();
            id = first(TRACK_ID_NAMES, is_among);
            if id.is_some() {
                let other_ids = unmapped().find(|at| Some(*at) != id && is_among(TRACK_ID_NAMES, &header[*at]));
                rival = isrc.or(other_ids).or(tracks);
            } else if isrc.is_none_or(|at| isrcs::tracks_are_ids_beside(&header[at])) {
                id = tracks;
            }
        }
        let tracks = Vec::from_iter(id.into_iter().chain(isrc));
        // A column of ISRCs that is mapped to the ids must still hold ISRCs.
        let isrc = isrc.or(id.filter(|at| is_among(ISRC_NAMES, &header[*at])));
        let artist =
            mapped(ARTIST).or_else(|| first(PREFERRED_ARTISTS, is_same)).or_else(|| first(ARTIST_NAMES, is_among));
        (!tracks.is_empty()).then_some(Columns { tracks, isrc, artist, is_last_resort, rival })
    }
}
