//! The tracks of a campaign's form, and their search in the track register.
//!
//! The form keeps its tracks in one text area. The buttons that add and remove tracks only edit that text, so pasted ids
//! and a cluster without a register need nothing else.

use std::time::Duration;

use andante_api::v1::{GetTracksRequest, ListTracksRequest, Track};
use andante_campaign::limits::TRACKS_MAX;
use andante_formats::value;
use andante_ui_shared::blocks::Blocks;
use askama::Template;

use super::{control::Control, words::counted};
use crate::{missing::within, problem::Problem, visit::Visit};

/// The longest waits for known tracks and for a search, which reads the whole register.
const READ_WAIT: Duration = Duration::from_secs(3);
const SEARCH_WAIT: Duration = Duration::from_secs(10);
/// The results of one search.
const FOUND_MAX: u32 = 50;
/// What a list says about a blocked track.
pub(super) const BLOCKED: &str = "Blocked, so it is not promoted";

/// The search and the chosen tracks.
#[derive(Debug, Default, Template)]
#[template(path = "editing/tracks.html")]
pub(super) struct Picker {
    /// The text area.
    list: Control,
    has_register: bool,
    search: String,
    /// What the search has found, or why it has not.
    status: String,
    found: Vec<Entry>,
    /// The ids that the button for all results adds, one on each line. It is empty if there is no such button.
    all_found: String,
    chosen: Vec<Entry>,
    summary: String,
}

/// A track as a list shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Entry {
    id: String,
    pub(super) title: String,
    /// The artist, and the ISRC or the id.
    detail: String,
    /// Why promoting it may not work.
    doubt: String,
    is_chosen: bool,
}

impl Entry {
    fn of(id: &str, track: &Track) -> Self {
        let title = if track.title.is_empty() { &track.track_id } else { &track.title };
        let code = if track.isrc.is_empty() { &track.track_id } else { &track.isrc };
        let parts = [track.artist.as_str(), code.as_str()];
        let detail: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty() && *part != title.as_str()).collect();
        Self { id: id.into(), title: title.clone(), detail: detail.join(" · "), doubt: doubt(track), is_chosen: false }
    }
}

/// Why a track is not eligible. It is empty for an eligible one.
pub(super) fn doubt(track: &Track) -> String {
    match (track.eligible, track.ineligible_reason.as_str()) {
        (true, _) => String::new(),
        (false, "") => "Not eligible".to_owned(),
        (false, reason) => format!("Not eligible: {reason}"),
    }
}

/// A track as `Midnight Sun by Asta Lind`.
pub(super) fn named(id: &str, title: &str, artist: &str) -> String {
    let title = if title.is_empty() { id } else { title };
    if artist.is_empty() { title.to_owned() } else { format!("{title} by {artist}") }
}

/// The tracks that the visitor may read for these ids or ISRCs. It is `None` without a register that answers.
pub(super) async fn read(visit: &Visit, names: &[String]) -> Option<Vec<Track>> {
    let answer = within(READ_WAIT, visit.client.get_tracks(GetTracksRequest { names: names.to_vec() })).await.ok()?;
    answer.has_register.then_some(answer.tracks)
}

/// An entry for each id or ISRC. `known` is the result of [`read`].
pub(super) fn entries(names: &[String], known: Option<&[Track]>) -> Vec<Entry> {
    let entry = |name: &String| {
        let tracks = known.unwrap_or_default();
        let isrc = value::isrc(name);
        let by_isrc = || tracks.iter().find(|track| isrc.as_ref() == Some(&track.isrc));
        match tracks.iter().find(|track| track.track_id == *name).or_else(by_isrc) {
            Some(track) => Entry::of(name, track),
            None => {
                let doubt = if known.is_some() { "Not in the catalogue. Check the spelling" } else { "" };
                Entry { id: name.clone(), title: name.clone(), doubt: doubt.to_owned(), ..Entry::default() }
            }
        }
    };
    names.iter().map(entry).collect()
}

/// The first tracks that have all words of a text, and whether more may follow.
pub(crate) async fn find(visit: &Visit, owner: &str, words: &str) -> Result<(Vec<Track>, bool), Problem> {
    // An operator may promote anybody's tracks.
    let owner = if visit.info.owners.is_empty() { String::new() } else { owner.to_owned() };
    let request = ListTracksRequest { page_size: FOUND_MAX, owner, search: words.to_owned(), ..Default::default() };
    let mut page = within(SEARCH_WAIT, visit.client.list_tracks(request)).await?;
    page.tracks.sort_by_cached_key(|track| (value::fold(&track.artist), value::fold(&track.title)));
    Ok((page.tracks, !page.next_page_token.is_empty()))
}

fn mark_blocked(entries: &mut [Entry], blocks: &Blocks, owner: &str) {
    for entry in entries {
        if blocks.has(owner, &entry.id) {
            BLOCKED.clone_into(&mut entry.doubt);
        }
    }
}

impl Picker {
    /// `chosen` has the tracks of the text area.
    pub(super) async fn new(visit: &Visit, owner: &str, list: Control, chosen: Vec<String>, search: &str) -> Self {
        let mut picker = Self { list, search: search.to_owned(), ..Self::default() };
        let Some(known) = read(visit, &chosen).await else { return picker };
        picker.has_register = true;
        picker.chosen = entries(&chosen, Some(known.as_slice()));
        let blocks = Box::pin(Blocks::read(&visit.client)).await;
        mark_blocked(&mut picker.chosen, &blocks, owner);
        picker.summary = match chosen.len() {
            0 => "No track is chosen yet.".to_owned(),
            TRACKS_MAX => format!("{TRACKS_MAX} tracks are chosen, and a campaign cannot have more."),
            count => format!("Chosen: {}", counted(count as u64, "track")),
        };
        if !search.is_empty() {
            match find(visit, owner, search).await {
                Ok((found, has_more)) => picker.show_found(&found, has_more, &chosen, &blocks, owner),
                Err(problem) => picker.status = format!("The search did not work. {}", problem.text()),
            }
        }
        picker
    }

    fn show_found(&mut self, found: &[Track], has_more: bool, chosen: &[String], blocks: &Blocks, owner: &str) {
        self.status = match (found.len() as u64, has_more) {
            (0, false) => "No track has all these words in its title, artist or ISRC.".to_owned(),
            (count, false) => format!("Found: {}", counted(count, "track")),
            (count, true) => format!("Found so far: {}. Add a word to narrow the search.", counted(count, "track")),
        };
        let entry =
            |track: &Track| Entry { is_chosen: chosen.contains(&track.track_id), ..Entry::of(&track.track_id, track) };
        self.found = found.iter().map(entry).collect();
        mark_blocked(&mut self.found, blocks, owner);
        let addable = self.found.iter().filter(|entry| !entry.is_chosen && entry.doubt.is_empty());
        let ids: Vec<&str> = addable.map(|entry| entry.id.as_str()).collect();
        self.all_found = if ids.len() > 1 { ids.join("\n") } else { String::new() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chosen_track_is_found_by_id_or_isrc_and_a_mistake_is_named() {
        let track = Track {
            track_id: "fj-1".into(),
            title: "Mörk Älv".into(),
            artist: "Asta".into(),
            isrc: "SEFJ12600001".into(),
            ineligible_reason: "a sample".into(),
            ..Track::default()
        };
        let names = ["fj-1", "se-fj1-26-00001", "fj-l"].map(String::from);
        let shown = |known: Option<&[Track]>| -> Vec<String> {
            entries(&names, known).iter().map(|one| format!("{}|{}|{}", one.title, one.detail, one.doubt)).collect()
        };
        let known = "Mörk Älv|Asta · SEFJ12600001|Not eligible: a sample";
        assert_eq!(shown(Some(&[track])), [known, known, "fj-l||Not in the catalogue. Check the spelling"]);
        assert_eq!(shown(None)[2], "fj-l||");
    }
}
