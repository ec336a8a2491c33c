//! Changes, reads and lists the tracks of the register.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::{self, TrackFailure};
use andante_base::work::checkpoint;
use andante_campaign::{
    proto::{Caller, Track, TrackChange, TrackResult},
    spec::wrong_track,
};
use andante_macros::boxed;
use andante_rules::register::{self, CHANGES_MAX, NAME_BYTES_MAX, READ_MAX, TrackFilter};
use tokio::time::Instant;
use tonic_types::FieldViolation;

use super::{
    admission::Admission,
    checks::{check_owner, owner_name},
    stopped,
};
use crate::{Management, error::ApiError, owner_names::Spelling};

const PAGE_SIZE_DEFAULT: usize = 100;

/// Removes tracks from the register.
#[boxed]
pub async fn remove(
    management: &Management,
    ids: &[String],
    caller: Caller,
    deadline: Instant,
) -> Result<v1::RemoveTracksResponse, ApiError> {
    check_count("track_ids", ids.len(), CHANGES_MAX)?;
    if let Some((at, why)) = ids.iter().enumerate().find_map(|(at, id)| Some((at, wrong_track(id)?))) {
        return Err(ApiError::invalid(format!("track_ids[{at}]"), why));
    }
    let changes = ids.iter().map(|id| TrackChange { id: id.clone(), removes: true, ..Default::default() });
    let results =
        management.register.change_tracks(changes.collect(), &caller.author.unwrap_or_default().name, deadline).await?;
    let unknown = ids.iter().zip(results).filter(|(_, result)| *result != TrackResult::Removed);
    let unknown: Vec<String> = unknown.map(|(id, _)| id.clone()).collect();
    Ok(v1::RemoveTracksResponse { removed: (ids.len() - unknown.len()) as u64, unknown })
}

/// Finds tracks by their ids or ISRCs.
#[boxed]
pub async fn get(
    management: &Management,
    names: &[String],
    caller: Caller,
    deadline: Instant,
) -> Result<v1::GetTracksResponse, ApiError> {
    check_count("names", names.len(), READ_MAX)?;
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let lookup = management.register.look_up_tracks(&names, deadline).await?;
    let mut tracks = BTreeMap::new();
    let mut unknown = Vec::new();
    for name in names {
        let mut found = lookup.named(name);
        found.retain(|track| register::is_visible(&caller.owners, track.borrowed()));
        unknown.extend(found.is_empty().then(|| name.to_owned()));
        tracks.extend(found.into_iter().map(|track| (&track.id, track)));
    }
    let tracks = tracks.into_values().cloned().map(register::to_wire).collect();
    Ok(v1::GetTracksResponse { tracks, unknown, has_register: lookup.has_register })
}

/// Says what a campaign of an owner would make of these tracks.
#[boxed]
pub async fn check(
    management: &Management,
    request: v1::CheckTracksRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::CheckTracksResponse, ApiError> {
    let v1::CheckTracksRequest { owner, track_ids, kept_track_ids: kept } = request;
    check_count("track_ids", track_ids.len(), READ_MAX)?;
    let owner = owner_name(&owner)?;
    check_owner("owner", &owner, &caller)?;
    let admission = Admission::new(management, &caller);
    let tracks = admission.tracks(&owner, &track_ids, &kept, deadline).await?;
    let track_ids = tracks.resolve(&track_ids);
    let violations = tracks.violations(&track_ids).into_iter();
    let violations = violations.map(|one| v1::InvalidField { field: one.field, description: one.description });
    let violations = violations.collect();
    let warnings = Vec::from_iter(tracks.warning(&track_ids));
    Ok(v1::CheckTracksResponse { track_ids, warnings, violations })
}

fn check_count(field: &str, count: usize, max: usize) -> Result<(), ApiError> {
    if count <= max {
        return Ok(());
    }
    Err(ApiError::invalid(field, format!("must have at most {max} entries, but has {count}")))
}

/// Adds tracks to the register, or changes them.
#[boxed]
pub async fn put(
    management: &Management,
    request: v1::PutTracksRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::PutTracksResponse, ApiError> {
    check_count("tracks", request.tracks.len(), CHANGES_MAX)?;
    let mut response = v1::PutTracksResponse::default();
    let spelling = Spelling::of_known_owners();
    let mut checked_owners = BTreeSet::new();
    let mut indexes = Vec::new();
    let mut changes = Vec::new();
    for (index, update) in (0..).zip(request.tracks) {
        checkpoint().await;
        let change = match register::change(update) {
            Ok(change) => change,
            Err(failure) => {
                response.failures.push(TrackFailure { index, ..failure });
                continue;
            }
        };
        // A label would otherwise be barred from its own track.
        if let Some(owner) = change.owner.as_ref().filter(|owner| !checked_owners.contains(*owner)) {
            if let Err(ApiError::Invalid(wrong)) = Box::pin(spelling.check(management, "owner", owner, deadline)).await
            {
                let failure =
                    |one: FieldViolation| TrackFailure { index, field: one.field, description: one.description };
                response.failures.extend(wrong.into_iter().map(failure));
                continue;
            }
            checked_owners.insert(owner.clone());
        }
        indexes.push(index);
        changes.push(change);
    }
    let stopped = stopped::find(management, &changes, deadline).await?;
    response.stopped = stopped.list;
    response.stopped_is_incomplete = stopped.is_incomplete;
    let results = if request.dry_run {
        foresee(management, &changes, deadline).await?
    } else {
        management.register.change_tracks(changes, &caller.author.unwrap_or_default().name, deadline).await?
    };
    for (index, result) in indexes.into_iter().zip(results) {
        match result {
            TrackResult::Created => response.created += 1,
            TrackResult::Updated => response.updated += 1,
            TrackResult::Unchanged => response.unchanged += 1,
            TrackResult::Full => {
                let capacity = register::tracks_max(management.topology.shards.count());
                let is_full = || format!("the register is full. It holds about {capacity} tracks");
                let description = management.host().shortage().map_or_else(is_full, |shortage| shortage.to_string());
                response.failures.push(TrackFailure { index, field: String::new(), description });
            }
            TrackResult::Invalid | TrackResult::Removed | TrackResult::Unspecified => return Err(ApiError::Internal),
        }
    }
    response.failures.sort_by_key(|failure| failure.index);
    Ok(response)
}

/// The results that these changes would have in a register with room.
async fn foresee(
    management: &Management,
    changes: &[TrackChange],
    deadline: Instant,
) -> Result<Vec<TrackResult>, ApiError> {
    let ids: Vec<&str> = changes.iter().map(|change| change.id.as_str()).collect();
    let lookup = management.register.look_up_ids(&ids, deadline).await?;
    let mut changed = BTreeMap::new();
    let mut results = Vec::new();
    for change in changes {
        checkpoint().await;
        let track = changed.entry(&change.id).or_insert_with(|| lookup.track(&change.id).map(Track::borrowed));
        let after = change.applied_to(*track);
        results.push(TrackResult::of(std::mem::replace(track, after), after));
    }
    Ok(results)
}

/// Reads a page of the register.
#[boxed]
pub async fn list(
    management: &Management,
    v1::ListTracksRequest { page_size, page_token, owner, artist, eligible, search }: v1::ListTracksRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::ListTracksResponse, ApiError> {
    if page_size as usize > READ_MAX {
        return Err(ApiError::invalid("page_size", format!("must be at most {READ_MAX}")));
    }
    for (field, text) in [("artist", &artist), ("search", &search), ("page_token", &page_token)] {
        if text.len() > NAME_BYTES_MAX {
            return Err(ApiError::invalid(field, format!("must have at most {NAME_BYTES_MAX} bytes")));
        }
    }
    let is_bound = !caller.owners.is_empty();
    let owners = if owner.is_empty() {
        caller.owners
    } else {
        let owner = owner_name(&owner)?;
        check_owner("owner", &owner, &caller).map(|()| vec![owner])?
    };
    let filter = TrackFilter { owners, artist, eligible, search };
    let limit = if page_size == 0 { PAGE_SIZE_DEFAULT } else { page_size as usize };
    let mut page = management.register.list_tracks(&filter, &page_token, limit, deadline).await?;
    // A short page may end at the id of another owner's track, which the token must not reveal.
    while is_bound && let Some(after) = page.next.take() {
        if let Some(last) = page.tracks.last() {
            page.next = Some(last.id.clone());
            break;
        }
        page = management.register.list_tracks(&filter, &after, limit, deadline).await?;
    }
    Ok(v1::ListTracksResponse {
        tracks: page.tracks.into_iter().map(register::to_wire).collect(),
        next_page_token: page.next.unwrap_or_default(),
        registered: if is_bound { 0 } else { page.registered },
        capacity: register::tracks_max(management.topology.shards.count()),
    })
}
