//! One page of a catalogue's artists, or of one artist's tracks.
//!
//! The register lists tracks only in the order of their ids. A page therefore reads one *part* of at most 6,000 matching
//! tracks, and sorts that part by artist. A larger catalogue has several parts, in each of which an artist can appear.

use std::collections::BTreeMap;

use andante_api::v1::{
    ListSelectedArtistsRequest, ListSelectedTracksRequest, ListTracksRequest, SelectedArtist, SelectedTrack, Selection,
    Track,
};
use andante_formats::value::fold;
use andante_rules::register::READ_MAX;
use andante_ui_shared::{blocks::Blocks, look::first_of};
use serde_json::{Value, json};

use super::view::{Subject, View};
use crate::{
    editing::{
        tracks::{BLOCKED, doubt},
        words::counted,
    },
    fields::link,
    problem::Problem,
    text,
    visit::Visit,
};

/// The calls that read one part of the register.
const PART_CALLS: usize = 3;
/// A selection is read in pages. These limits allow enough pages of the largest size for the largest selection.
const SELECTED_PAGE: u32 = 5_000;
const SELECTED_CALLS: usize = 40;
const ROWS_MAX: usize = 50;
/// The titles that an artist's row shows.
const TITLES_SHOWN: usize = 3;

/// What the visitor may do.
#[derive(Debug, Clone, Copy)]
pub(super) struct Offers {
    pub(super) may_change: bool,
    pub(super) may_add: bool,
}

#[derive(Debug, Default)]
pub(super) struct Listing {
    /// The artist whose tracks the rows are. It is empty if the rows are artists.
    pub(super) artist: String,
    /// The title and the link of each button for all tracks of that artist.
    pub(super) actions: Vec<(&'static str, String)>,
    pub(super) rows: Vec<Row>,
    /// Whether the register has tracks for this view.
    pub(super) has_register: bool,
    /// Whether the catalogue has other parts than this one.
    pub(super) is_partial: bool,
    /// The links to the pages around this one. They are empty if there is none.
    pub(super) previous: String,
    pub(super) next: String,
}

/// An artist or a track.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) title: String,
    /// The link to an artist's tracks. It is empty for a track.
    pub(super) link: String,
    pub(super) detail: String,
    /// What is not eligible or not promoted, and why.
    pub(super) doubt: String,
    /// What is opted in now and next month. A text is empty if nothing is.
    pub(super) months: [String; 2],
    pub(super) actions: Vec<(&'static str, String)>,
}

/// An artist's tracks in one part, and its numbers of opted-in tracks in both months.
#[derive(Default)]
struct Artist {
    name: String,
    tracks: Vec<Track>,
    selected: [u64; 2],
}

impl Row {
    pub(super) fn now(&self) -> &str {
        &self.months[0]
    }

    pub(super) fn later(&self) -> &str {
        &self.months[1]
    }
}

impl Listing {
    pub(super) fn to_json(&self) -> Value {
        let row =
            |row: &Row| json!({"title": row.title, "now": row.now(), "next_month": row.later(), "note": row.doubt});
        self.rows.iter().map(row).collect()
    }
}

pub(super) async fn read(
    visit: &Visit,
    view: &View,
    selection: &Selection,
    offers: Offers,
    blocks: &Blocks,
) -> Result<Listing, Problem> {
    let months = [&selection.this_month, &selection.next_month];
    let selected_count: u64 = months.into_iter().flatten().map(|month| month.tracks).sum();
    let (part, selected) =
        tokio::join!(Box::pin(read_part(visit, view)), Box::pin(selected_artists(visit, view, selected_count)));
    let (tracks, next_part) = part?;
    let has_register = !tracks.is_empty();
    let is_partial = !view.after.is_empty() || !next_part.is_empty();
    let mut artists = by_artist(view, tracks, selected?, is_partial);
    let mut listing = Listing { has_register, is_partial, ..Listing::default() };
    let is_exact = !is_partial && view.search.is_empty();
    let is_one = view.artist.is_some() || (artists.len() == 1 && !view.search.is_empty() && !is_partial);
    let rows: Vec<Row> = if is_one {
        let unknown = || Artist { name: view.artist.clone().unwrap_or_default(), ..Artist::default() };
        let artist = artists.pop().unwrap_or_else(unknown);
        let selected = Box::pin(selected_tracks(visit, view, &artist, selected_count)).await?;
        (listing.artist, listing.actions) = (title(&artist.name), artist_actions(view, &artist, offers, is_exact));
        if offers.may_change && has_register && !artist.name.is_empty() {
            let fields =
                [("owner", view.owner.as_str()), ("find", artist.name.as_str()), ("title", artist.name.as_str())];
            listing.actions.push(("Book a campaign", link("/campaigns/new", &fields)));
        }
        track_rows(view, &artist, selected, offers, is_partial, blocks)
    } else {
        artists.iter().map(|artist| artist_row(view, artist, offers, is_exact, blocks)).collect()
    };
    let skip = view.skip;
    let end = view.skip.saturating_add(ROWS_MAX);
    if skip > 0 {
        listing.previous = View { skip: skip.saturating_sub(ROWS_MAX), ..view.clone() }.link();
    }
    if end < rows.len() {
        listing.next = View { skip: end, ..view.clone() }.link();
    } else if !next_part.is_empty() {
        listing.next = View { after: next_part, skip: 0, ..view.clone() }.link();
    }
    listing.rows = rows.into_iter().skip(skip).take(ROWS_MAX).collect();
    Ok(listing)
}

/// The tracks of the view's part, and the token of the next part.
async fn read_part(visit: &Visit, view: &View) -> Result<(Vec<Track>, String), Problem> {
    let mut tracks = Vec::new();
    let mut page_token = view.after.clone();
    for _ in 0..PART_CALLS {
        let owner = view.owner.clone();
        let search = view.search.clone();
        let artist = view.artist.clone().unwrap_or_default();
        let request =
            ListTracksRequest { page_size: READ_MAX as u32, page_token, owner, artist, search, eligible: None };
        let page = visit.client.list_tracks(request).await?;
        tracks.extend(page.tracks);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    Ok((tracks, page_token))
}

/// An empty selection needs no call.
fn calls_max(selected_count: u64) -> usize {
    if selected_count == 0 { 0 } else { SELECTED_CALLS }
}

async fn selected_artists(visit: &Visit, view: &View, selected_count: u64) -> Result<Vec<SelectedArtist>, Problem> {
    let mut artists = Vec::new();
    let mut page_token = String::new();
    for _ in 0..calls_max(selected_count) {
        let request = ListSelectedArtistsRequest { owner: view.owner.clone(), page_size: SELECTED_PAGE, page_token };
        let page = visit.client.list_selected_artists(request).await?;
        artists.extend(page.artists);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    Ok(artists)
}

/// The opted-in tracks of an artist. A small selection is read whole, because a track keeps its artist there when the
/// register gives it another one.
async fn selected_tracks(
    visit: &Visit,
    view: &View,
    artist: &Artist,
    selected_count: u64,
) -> Result<Vec<SelectedTrack>, Problem> {
    let name = if selected_count <= u64::from(SELECTED_PAGE) { "" } else { artist.name.as_str() };
    let mut tracks = Vec::new();
    let mut page_token = String::new();
    for _ in 0..calls_max(selected_count) {
        let owner = view.owner.clone();
        let artist = name.to_owned();
        let request = ListSelectedTracksRequest { owner, page_size: SELECTED_PAGE, page_token, artist };
        let page = visit.client.list_selected_tracks(request).await?;
        tracks.extend(page.tracks);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    Ok(tracks)
}

fn matches(search: &str, text: &str) -> bool {
    let text = fold(text);
    fold(search).split_whitespace().all(|word| text.contains(word))
}

/// The artists of the view, sorted by name. An artist that only the selection has is listed if the part is the only one.
fn by_artist(view: &View, tracks: Vec<Track>, selected: Vec<SelectedArtist>, is_partial: bool) -> Vec<Artist> {
    let mut artists: BTreeMap<(String, String), Artist> = BTreeMap::new();
    let key = |name: &str| (fold(name), name.to_owned());
    for track in tracks {
        let new = || Artist { name: track.artist.clone(), ..Artist::default() };
        let artist = artists.entry(key(&track.artist)).or_insert_with(new);
        artist.tracks.push(track);
    }
    for SelectedArtist { artist: name, this_month, next_month, .. } in selected {
        let key = key(&name);
        if artists.contains_key(&key) || (!is_partial && matches(&view.search, &name)) {
            let artist = artists.entry(key).or_insert_with(|| Artist { name, ..Artist::default() });
            artist.selected = [artist.selected[0] + this_month, artist.selected[1] + next_month];
        }
    }
    match &view.artist {
        Some(wanted) => {
            let wanted = key(wanted);
            let alike = Vec::from_iter(artists.keys().filter(|(folded, _)| *folded == wanted.0).cloned());
            let only = <[_; 1]>::try_from(alike).map_or(wanted, |[only]| only);
            artists.remove(&only).into_iter().collect()
        }
        None => {
            let unnamed = artists.remove(&key(""));
            artists.into_values().chain(unnamed).collect()
        }
    }
}

fn title(artist: &str) -> String {
    if artist.is_empty() { "Tracks without an artist".to_owned() } else { artist.to_owned() }
}

fn eligible(artist: &Artist) -> u64 {
    artist.tracks.iter().filter(|track| track.eligible).count() as u64
}

/// `is_exact` says whether the artist has all its tracks, and not only those of a search or of one part.
fn artist_actions(view: &View, artist: &Artist, offers: Offers, is_exact: bool) -> Vec<(&'static str, String)> {
    let subject = Subject::Artist(&artist.name);
    let eligible = eligible(artist);
    let mut actions = Vec::new();
    if artist.name.is_empty() {
        return actions;
    }
    if offers.may_add && eligible > 0 && (!is_exact || artist.selected.iter().any(|count| *count < eligible)) {
        actions.push(("Opt in the artist", view.change_link(true, subject)));
    }
    if offers.may_change && artist.selected != [0, 0] {
        actions.push(("Withdraw the artist", view.change_link(false, subject)));
    }
    actions
}

fn artist_row(view: &View, artist: &Artist, offers: Offers, is_exact: bool, blocks: &Blocks) -> Row {
    let count = artist.tracks.len() as u64;
    let name = |track: &Track| if track.title.is_empty() { track.track_id.clone() } else { track.title.clone() };
    let titles: Vec<String> = artist.tracks.iter().map(name).collect();
    let month = |selected: u64| match selected {
        0 => String::new(),
        _ if is_exact && selected <= count => format!("{} of {}", text::count(selected), text::count(count)),
        _ => counted(selected, "track"),
    };
    let blocked_count = artist.tracks.iter().filter(|track| blocks.has(&view.owner, &track.track_id)).count() as u64;
    let mut doubts = Vec::new();
    for (what, tracks) in [("Not eligible", count - eligible(artist)), ("Blocked", blocked_count)] {
        if tracks > 0 {
            doubts.push(format!("{what}: {}", counted(tracks, "track")));
        }
    }
    Row {
        title: title(&artist.name),
        link: view.artist_link(&artist.name),
        detail: first_of(&titles, TITLES_SHOWN),
        doubt: doubts.join(". "),
        months: artist.selected.map(month),
        actions: artist_actions(view, artist, offers, is_exact),
    }
}

/// The artist's tracks in the register, and those that only the selection has, sorted by title.
fn track_rows(
    view: &View,
    artist: &Artist,
    selected: Vec<SelectedTrack>,
    offers: Offers,
    is_partial: bool,
    blocks: &Blocks,
) -> Vec<Row> {
    let mut selected: BTreeMap<String, SelectedTrack> =
        selected.into_iter().map(|track| (track.track_id.clone(), track)).collect();
    let mut rows = Vec::new();
    for track in &artist.tracks {
        rows.push(track_row(view, track, &selected.remove(&track.track_id).unwrap_or_default(), offers, blocks));
    }
    for state in selected.values().filter(|state| !is_partial && state.artist == artist.name) {
        let SelectedTrack { track_id, title, isrc, artist, .. } = state.clone();
        if matches(&view.search, &format!("{track_id} {title} {artist} {isrc}")) {
            let track = Track { track_id, title, isrc, eligible: true, ..Track::default() };
            rows.push(track_row(view, &track, state, offers, blocks));
        }
    }
    rows.sort_by_cached_key(|row| fold(&row.title));
    rows
}

fn track_row(view: &View, track: &Track, state: &SelectedTrack, offers: Offers, blocks: &Blocks) -> Row {
    let id = track.track_id.as_str();
    let is_blocked = blocks.has(&view.owner, id);
    let months = [state.this_month, state.next_month];
    let title = if track.title.is_empty() { id } else { track.title.as_str() };
    let mut actions = Vec::new();
    if offers.may_add && track.eligible && !is_blocked && months != [true, true] {
        actions.push(("Opt in", view.change_link(true, Subject::Track(id))));
    }
    if offers.may_change && months != [false, false] {
        actions.push(("Withdraw", view.change_link(false, Subject::Track(id))));
    }
    if offers.may_change && track.eligible && !is_blocked {
        actions.push(("Book a campaign", view.booking_link(id, title)));
    }
    let codes: Vec<&str> = [track.isrc.as_str(), id].into_iter().filter(|code| !["", title].contains(code)).collect();
    Row {
        title: title.to_owned(),
        link: String::new(),
        detail: codes.join(" · "),
        doubt: match state.stopped.as_str() {
            "" if is_blocked => BLOCKED.to_owned(),
            stopped if stopped.is_empty() || !track.eligible => doubt(track),
            stopped => format!("Not promoted: {stopped}"),
        },
        months: months.map(|is_in| if is_in { "Yes".to_owned() } else { String::new() }),
        actions,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_artist_is_offered_what_would_change_something() {
        let track = |artist: &str, eligible| Track { artist: artist.into(), eligible, ..Track::default() };
        let selected = |artist: &str, this_month, next_month| SelectedArtist {
            artist: artist.into(),
            this_month,
            next_month,
            campaigns: Vec::new(),
        };
        let tracks = [("Älv", true), ("Älv", false), ("alv", true), ("Bo", true), ("Cy", false), ("", true)];
        let tracks = tracks.map(|(artist, eligible)| track(artist, eligible)).into();
        let view = View::default();
        let offers = Offers { may_change: true, may_add: true };
        let selection = vec![selected("Älv", 1, 1), selected("Bo", 0, 1), selected("Unlisted", 2, 2)];
        let shown = |artist: &Artist| {
            let row = artist_row(&view, artist, offers, true, &Blocks::default());
            let verbs: Vec<&str> = row.actions.iter().filter_map(|action| action.0.split(' ').next()).collect();
            format!("{}|{}|{}", row.title, row.months.join("|"), verbs.join(" "))
        };
        let expected = [
            "alv|||Opt",
            "Älv|1 of 2|1 of 2|Withdraw",
            "Bo||1 of 1|Opt Withdraw",
            "Cy|||",
            "Unlisted|2 tracks|2 tracks|Withdraw",
            "Tracks without an artist|||",
        ];
        assert_eq!(by_artist(&view, tracks, selection, false).iter().map(shown).collect::<Vec<_>>(), expected);
    }
}
