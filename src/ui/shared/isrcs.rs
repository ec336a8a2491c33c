//! Checks the ids in a file against the ISRCs beside them. A label's sheet often has its own numbers under `ID`, which
//! may be the ids of another label's tracks.

use std::collections::BTreeMap;

use andante_api::v1::{GetTracksRequest, Track};
use andante_client::{CallError, Client};
use andante_formats::{name::is_same, value};

/// The names in one lookup. An ISRC can stand for many tracks.
const NAMES_AT_ONCE: usize = 1_000;

/// Whether a column `track` or `tracks` holds ids beside the column of ISRCs with this name. Released programs read
/// opt-ins that way beside `isrcs`. Beside `isrc`, they take the column for titles.
pub(crate) fn tracks_are_ids_beside(isrc_name: &str) -> bool {
    ["isrcs", "isrc_codes"].iter().any(|plural| is_same(plural, isrc_name.trim_end_matches(['*', ':'])))
}

/// An id and an ISRC that a file gives for the same track.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pair {
    /// The line or the position by which the caller knows the row.
    pub(crate) row: u64,
    pub(crate) id: String,
    /// The ISRC without hyphens, as the register stores it.
    pub(crate) isrc: String,
}

/// Returns the rows whose id and ISRC belong to different tracks in the register, each with a message for the user.
pub(crate) async fn conflicts(client: &Client, pairs: &[Pair]) -> Result<Vec<(u64, String)>, CallError> {
    let mut conflicts = Vec::new();
    for pairs in pairs.chunks(NAMES_AT_ONCE) {
        let by_id = look_up(client, pairs.iter().map(|pair| pair.id.clone()).collect()).await?;
        let isrcs: BTreeMap<&str, &str> = by_id.iter().map(|track| (&*track.track_id, &*track.isrc)).collect();
        let isrc_of = |id: &str| isrcs.get(id).copied().unwrap_or_default();
        let doubtful: Vec<&Pair> = pairs.iter().filter(|pair| isrc_of(&pair.id) != pair.isrc).collect();
        let by_isrc = look_up(client, doubtful.iter().map(|pair| pair.isrc.clone()).collect()).await?;
        let ids: BTreeMap<&str, &str> = by_isrc.iter().map(|track| (&*track.isrc, &*track.track_id)).collect();
        for Pair { row, id, isrc } in doubtful {
            let what = match (ids.get(isrc.as_str()), isrc_of(id)) {
                _ if value::isrc(id).as_ref() == Some(isrc) => continue,
                (Some(other), _) => format!("the ISRC {isrc} belongs to the track {other:?} and not to {id:?}"),
                (None, "") => continue,
                (None, other) => format!("the track {id:?} has the ISRC {other} and not {isrc}"),
            };
            let why = format!("in the register, {what}. If the ids are your own numbers, delete their column");
            conflicts.push((*row, why));
        }
    }
    Ok(conflicts)
}

async fn look_up(client: &Client, names: Vec<String>) -> Result<Vec<Track>, CallError> {
    Ok(client.get_tracks(GetTracksRequest { names }).await?.tracks)
}
