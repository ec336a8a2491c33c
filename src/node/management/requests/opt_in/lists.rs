//! Shows a selection: its summary, and pages of its artists and its tracks. A page token is the last name of the page.

use std::{collections::BTreeMap, ops::Bound};

use andante_api::v1::{self, SelectedArtist, SelectedTrack};
use andante_base::work::checkpoint;
use andante_campaign::{limits::OPT_IN_TRACKS_MAX, proto::Caller, token::track_key};
use andante_formats::value::{clean, fold};
use andante_macros::boxed;
use prost::Message as _;
use tokio::time::Instant;

use super::paged::Listing;
use crate::{
    Management,
    error::ApiError,
    requests::admission,
    selection::{NEXT_MONTH, OptInPart, Selection, THIS_MONTH},
};

const PAGE_SIZE_DEFAULT: u32 = 1_000;
const PAGE_SIZE_MAX: u32 = 5_000;
/// The bytes of a page. gRPC clients refuse answers above 4 MiB by default.
pub(super) const PAGE_BYTES: usize = 3 << 20;
/// What a page token begins with, because the artist of a page's last entry can be empty.
const AFTER: &str = "after:";

pub(super) const NO_LIMIT: &str = "opt-ins need a limit on listener cost, and none is set";

/// The most tracks that a caller may opt in for an owner. Terms limit only the tokens that are bound to owners.
pub(super) fn max_tracks(management: &Management, caller: &Caller, owner: &str) -> u64 {
    let terms =
        admission::terms_of(management, &admission::record(management, owner)).filter(|_| !caller.owners.is_empty());
    terms.map_or(OPT_IN_TRACKS_MAX, |terms| terms.max_opt_in_tracks())
}

/// Whether any surface has a limit on its listener cost.
pub(super) fn has_cost_limit(management: &Management) -> bool {
    let settings = management.cluster_settings();
    settings.listener_cost_limit > 0.0 || !settings.surface_cost_limits.is_empty()
}

/// Sums up an owner's selection.
#[boxed]
pub async fn summary(management: &Management, caller: &Caller, selection: &Selection) -> v1::Selection {
    let owner = &selection.owner;
    let mut stopped_tracks = 0;
    for opt_in_part in &selection.opt_in_parts {
        checkpoint().await;
        let tracks = opt_in_part.months[THIS_MONTH].tracks.iter();
        stopped_tracks +=
            tracks.filter(|track| why_stopped(management, owner, opt_in_part, track).is_some()).count() as u64;
    }
    let stopped = match (management.blocked.is_suspended(owner), has_cost_limit(management)) {
        _ if let Some(paused) = management.blocked.why_paused(owner) => paused.reason(),
        (true, _) => "the owner is suspended",
        (false, false) => NO_LIMIT,
        (false, true) => "",
    };
    let max_tracks = max_tracks(management, caller, owner);
    v1::Selection { max_tracks, stopped_tracks, stopped: stopped.to_owned(), ..selection.summary().await }
}

fn why_stopped(management: &Management, owner: &str, opt_in_part: &OptInPart, track: &str) -> Option<String> {
    let blocked = &management.blocked;
    match opt_in_part.restrictions.binary_search_by(|restriction| restriction.track.as_str().cmp(track)) {
        Ok(at) => Some(opt_in_part.restrictions[at].why()),
        Err(_) if opt_in_part.is_paused => Some("paused by the operator".to_owned()),
        Err(_) => {
            (blocked.stops(owner, track_key(track)) && !blocked.is_suspended(owner)).then(|| "blocked".to_owned())
        }
    }
}

/// The size of a page, and the name after which it begins.
fn page(size: u32, token: &str) -> Result<(usize, Bound<&str>), ApiError> {
    if size > PAGE_SIZE_MAX {
        return Err(ApiError::invalid("page_size", format!("must be at most {PAGE_SIZE_MAX}")));
    }
    let after = match token.strip_prefix(AFTER) {
        Some(name) => Bound::Excluded(name),
        None if token.is_empty() => Bound::Unbounded,
        None => return Err(wrong_token()),
    };
    Ok((if size == 0 { PAGE_SIZE_DEFAULT } else { size } as usize, after))
}

pub(super) fn wrong_token() -> ApiError {
    ApiError::invalid("page_token", "must be the `next_page_token` of the previous page")
}

/// Reads a page of the selected artists.
#[boxed]
pub async fn artists(
    selection: &Selection,
    asked: &v1::ListSelectedArtistsRequest,
) -> Result<v1::ListSelectedArtistsResponse, ApiError> {
    let (size, after) = page(asked.page_size, &asked.page_token)?;
    let mut all = BTreeMap::new();
    for OptInPart { name, artist, months: [this, next], .. } in &selection.opt_in_parts {
        checkpoint().await;
        if this.tracks.len() + next.tracks.len() > 0 {
            let new = || SelectedArtist { artist: artist.clone(), ..SelectedArtist::default() };
            let entry = all.entry(artist.as_str()).or_insert_with(new);
            entry.this_month += this.tracks.len() as u64;
            entry.next_month += next.tracks.len() as u64;
            entry.campaigns.push(name.clone());
        }
    }
    let mut rest = all.range::<str, _>((after, Bound::Unbounded)).map(|(_, artist)| artist);
    let artists: Vec<SelectedArtist> = rest.by_ref().take(size).cloned().collect();
    let last = artists.last().filter(|_| rest.next().is_some());
    let next_page_token = last.map(|last| format!("{AFTER}{}", last.artist)).unwrap_or_default();
    Ok(v1::ListSelectedArtistsResponse { artists, next_page_token })
}

/// Reads a page of the selected tracks.
#[boxed]
pub async fn tracks(
    management: &Management,
    caller: &Caller,
    listing: &Listing,
    asked: &v1::ListSelectedTracksRequest,
    deadline: Instant,
) -> Result<v1::ListSelectedTracksResponse, ApiError> {
    let selection = &listing.selection;
    let (size, after) = page(asked.page_size, &asked.page_token)?;
    let wanted = clean(&asked.artist);
    let folded = fold(&wanted);
    let is_exact = !wanted.is_empty() && selection.opt_in_parts.iter().any(|opt_in_part| opt_in_part.artist == wanted);
    let mut tracks = Vec::new();
    let mut has_more = false;
    for (track, homes) in listing.tracks_after(after).await {
        checkpoint().await;
        let homes = homes.map(|home| home.map(|at| &selection.opt_in_parts[at]));
        let is_wanted = |opt_in_part: &&OptInPart| {
            wanted.is_empty()
                || if is_exact { opt_in_part.artist == wanted } else { fold(&opt_in_part.artist) == folded }
        };
        let Some(opt_in_part) = homes.iter().copied().flatten().find(is_wanted) else { continue };
        has_more = tracks.len() == size;
        if has_more {
            break;
        }
        tracks.push(SelectedTrack {
            track_id: track.to_string(),
            artist: opt_in_part.artist.clone(),
            this_month: homes[THIS_MONTH].is_some(),
            next_month: homes[NEXT_MONTH].is_some(),
            campaign: opt_in_part.name.clone(),
            stopped: why_stopped(management, &selection.owner, opt_in_part, track).unwrap_or_default(),
            ..SelectedTrack::default()
        });
    }
    let ids: Vec<&str> = tracks.iter().map(|track| track.track_id.as_str()).collect();
    let mut known = management.register.titles(&ids, &caller.owners, deadline).await;
    let mut bytes = 0;
    let count = tracks.len();
    tracks.retain_mut(|track| {
        if let Some(known) = known.remove(&track.track_id) {
            (track.isrc, track.title) = (known.isrc, known.title);
        }
        bytes += track.encoded_len();
        bytes <= PAGE_BYTES
    });
    let last = tracks.last().filter(|_| has_more || tracks.len() < count);
    let next_page_token = last.map(|last| format!("{AFTER}{}", last.track_id)).unwrap_or_default();
    Ok(v1::ListSelectedTracksResponse { tracks, next_page_token })
}
