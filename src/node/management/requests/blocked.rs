//! `BlockTrack`, `UnblockTrack` and `ListBlockedTracks`.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::{self, BlockedTrack};
use andante_base::{
    blocked::{BlockError, SUSPENSION, blocked_tracks_of, owner_blocks_of},
    owners,
    work::checkpoint,
};
use andante_campaign::proto::{RightsNotice, command::Kind};
use andante_campaign::{proto::Caller, spec::wrong_track, token::track_key};
use andante_cluster::ShardId;
use andante_macros::boxed;
use andante_rules::register::is_visible;
use tokio::time::Instant;

use super::checks::{check_owner, check_reason, owner_name, read_directory};
use crate::{ListFilter, ListQuery, Management, OPTIONAL_WAIT, WriteError, error::ApiError, shard_client::part_of};

/// The most blocks that an owner's tokens can make, so that one owner cannot use up the room of all.
const OWNER_BLOCKS_MAX: usize = 200;

/// Blocks a track for all owners or for one.
#[boxed]
pub async fn block(
    management: &Management,
    v1::BlockTrackRequest { track_id, reason, owner, force }: v1::BlockTrackRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::BlockTrackResponse, ApiError> {
    let owners = check(&track_id, &owner, &caller)?;
    check_reason("reason", &reason)?;
    for owner in &owners {
        management.check_spelling(owner, deadline).await?;
    }
    let insists = force && caller.owners.is_empty();
    if !insists && Box::pin(is_unknown(management, &track_id, &caller, deadline)).await {
        return Err(ApiError::NoSuchSubject(format!(
            "track with the id {track_id:?} in the register or in a campaign"
        )));
    }
    if !caller.owners.is_empty() {
        let others: Vec<BlockedTrack> = owner_blocks_of(&management.host().directory().borrow().clone()).collect();
        let count = |owner: &String| {
            others.iter().filter(|one| one.owner == *owner && one.track_id != track_id && !one.locked).count()
        };
        if let Some(owner) = owners.iter().find(|owner| count(owner) >= OWNER_BLOCKS_MAX) {
            let why = format!("the owner {owner:?} has blocked {OWNER_BLOCKS_MAX} tracks, which is the limit");
            return Err(ApiError::TooMany(format!("{why}. Unblock tracks that no campaign has")));
        }
    }
    let author = caller.author.unwrap_or_default().name;
    let locked = caller.owners.is_empty() && !owner.is_empty();
    let track = BlockedTrack { track_id, reason, author, blocked_ms: management.agreed_ms(), owner, locked };
    let blocks: Vec<_> = owners.iter().map(|owner| BlockedTrack { owner: owner.clone(), ..track.clone() }).collect();
    management.blocked.block(&blocks, deadline).await.map_err(|error| refusal(error, &track.track_id))?;
    tracing::info!(track = track.track_id, ?owners, reason = track.reason, by = track.author, "track blocked");
    for block in &blocks {
        tell_feed(management, "blocked", block, deadline).await;
    }
    Ok(v1::BlockTrackResponse { track: blocks.into_iter().next() })
}

/// Whether the cluster has a register, and the caller finds this id neither there nor in a campaign or an opt-in. A block may
/// be urgent, so an id counts as known if the shards do not answer soon.
async fn is_unknown(management: &Management, track_id: &str, caller: &Caller, deadline: Instant) -> bool {
    let until = part_of(deadline).min(Instant::now() + OPTIONAL_WAIT);
    let Ok(lookup) = management.register.look_up_ids(&[track_id], until).await else { return false };
    let is_registered = lookup.track(track_id).is_some_and(|track| is_visible(&caller.owners, track.borrowed()));
    if is_registered || !lookup.has_register {
        return false;
    }
    let track = Some(track_id.to_owned());
    let filter = ListFilter { track, owners: caller.owners.clone(), with_opt_ins: true, ..ListFilter::default() };
    let query = ListQuery { filter, limit: 1, ..ListQuery::default() };
    let listed = management.campaigns.list(&query, until).await;
    listed.is_ok_and(|page| page.views.is_empty() && page.next.is_none())
}

/// Removes the block of a track.
#[boxed]
pub async fn unblock(
    management: &Management,
    v1::UnblockTrackRequest { track_id, owner }: v1::UnblockTrackRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::UnblockTrackResponse, ApiError> {
    let owners = check(&track_id, &owner, &caller)?;
    read_directory(management, deadline).await?;
    let by = caller.author.unwrap_or_default().name;
    let mut first = None;
    for owner in &owners {
        match management.blocked.unblock(owner, &track_id, caller.owners.is_empty(), deadline).await {
            Ok(track) => {
                let lifted = BlockedTrack { author: by.clone(), reason: String::new(), ..track.clone() };
                tell_feed(management, "unblocked", &lifted, deadline).await;
                first = first.or(Some(track));
            }
            Err(BlockError::NotBlocked) => {}
            Err(error) => return Err(refusal(error, &track_id)),
        }
    }
    let track = first.ok_or_else(|| refusal(BlockError::NotBlocked, &track_id))?;
    tracing::info!(track = track_id, ?owners, by, "track unblocked");
    Ok(v1::UnblockTrackResponse { track: Some(track) })
}

/// Lists the blocks that the caller may see.
#[boxed]
pub async fn list(
    management: &Management,
    request: v1::ListBlockedTracksRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::ListBlockedTracksResponse, ApiError> {
    read_directory(management, deadline).await?;
    let mut tracks = blocked_tracks_of(&management.host().directory().borrow().clone());
    if caller.owners.is_empty() {
        tracks.retain(|track| request.with_owners || track.owner.is_empty());
    } else {
        let of_operator = Box::pin(global_blocks_of_own_tracks(management, &tracks, &caller, deadline)).await;
        tracks.retain(|track| caller.covers(&track.owner) && track.track_id != SUSPENSION);
        tracks.extend(of_operator);
        tracks.sort_by(|one, other| one.track_id.cmp(&other.track_id));
        for track in tracks.iter_mut().filter(|track| track.locked) {
            (track.reason, track.author) = Default::default();
        }
    }
    Ok(v1::ListBlockedTracksResponse { tracks })
}

/// The blocks for all campaigns that stop a caller's own tracks. Each is returned as a locked block of the track's owner.
///
/// The register says who owns a track. A track without an owner there belongs to those whose campaigns have it. The result is
/// empty if the register does not answer soon, so that an owner can still manage its own blocks.
async fn global_blocks_of_own_tracks(
    management: &Management,
    blocks: &[BlockedTrack],
    caller: &Caller,
    deadline: Instant,
) -> Vec<BlockedTrack> {
    let global = Vec::from_iter(blocks.iter().filter(|block| block.owner.is_empty()));
    if global.is_empty() {
        return Vec::new();
    }
    let ids = Vec::from_iter(global.iter().map(|block| block.track_id.as_str()));
    let until = part_of(deadline).min(Instant::now() + OPTIONAL_WAIT);
    let Ok(lookup) = management.register.look_up_ids(&ids, until).await else { return Vec::new() };

    let mut own = BTreeMap::new();
    let mut unowned = BTreeMap::new();
    for block in global {
        match lookup.track(&block.track_id) {
            Some(track) if is_visible(&caller.owners, track.borrowed()) => {
                own.insert((block.track_id.as_str(), track.owner.clone()), block);
            }
            Some(track) if !track.owner.is_empty() => {}
            _ => {
                unowned.insert(track_key(&block.track_id), block);
            }
        }
    }
    if !unowned.is_empty() {
        for shard in (0..management.shards.shard_count()).map(ShardId) {
            checkpoint().await;
            for settings in management.topology.catalog.settings(shard) {
                if !caller.covers(&settings.owner) {
                    continue;
                }
                for block in settings.tracks.iter().filter_map(|key| unowned.get(key)) {
                    own.insert((block.track_id.as_str(), owners::normal(&settings.owner).into_owned()), *block);
                }
            }
        }
    }
    own.into_iter().map(|((_, owner), block)| BlockedTrack { owner, locked: true, ..block.clone() }).collect()
}

/// Gives a changed block its row in the feed. A block may be urgent, so it holds even if that shard does not answer.
async fn tell_feed(management: &Management, what: &str, block: &BlockedTrack, deadline: Instant) {
    let BlockedTrack { track_id, owner, author, reason, .. } = block.clone();
    let shard = management.register.shard_of_track(&track_id);
    let notice =
        RightsNotice { track_id, owner, what: what.to_owned(), author, reason, now_ms: management.agreed_ms() };
    let until = part_of(deadline).min(Instant::now() + OPTIONAL_WAIT);
    if let Err(error) = Box::pin(management.shards.write(shard, Kind::Notice(notice), "", until)).await {
        tracing::warn!(track = block.track_id, what, %error, "the feed may lack the row of a block");
    }
}

/// Checks a request, and returns the owners that it concerns. An empty name stands for all campaigns.
fn check(track_id: &str, owner: &str, caller: &Caller) -> Result<BTreeSet<String>, ApiError> {
    if let Some(why) = wrong_track(track_id) {
        return Err(ApiError::invalid("track_id", why));
    }
    if owner.is_empty() && caller.owners.is_empty() {
        return Ok([String::new()].into());
    }
    if owner.is_empty() {
        let names = caller.owners.iter().map(|owner| owners::normal(owner).into_owned());
        return Ok(names.filter(|name| !name.is_empty()).collect());
    }
    let name = owner_name(owner)?;
    check_owner("owner", &name, caller).map(|()| [name].into())
}

pub(super) fn refusal(error: BlockError, track_id: &str) -> ApiError {
    match error {
        BlockError::Full => ApiError::TooMany(error.to_string()),
        BlockError::NotBlocked => ApiError::NoSuchSubject(format!("blocked track {track_id:?}")),
        BlockError::Locked => WriteError::Limited { reason: error.to_string() }.into(),
        BlockError::Setting(error) => error.into(),
    }
}
