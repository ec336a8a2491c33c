//! Finds the campaigns and opt-ins in which a change of the register bars tracks.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::StoppedPromotion;
use andante_base::work::checkpoint;
use andante_campaign::{
    goal::GoalKind,
    proto::{RestrictionCause, State, Track, TrackChange},
    token::track_key,
};
use andante_macros::boxed;
use tokio::time::{Duration, Instant};

use super::admission::allowed_tracks;
use crate::{Management, ReadError};

const LISTED_MAX: usize = 1_000;
const EXAMPLES_MAX: usize = 3;

/// How long a change waits for the shards' lists of coming opt-ins. A lost shard must not delay it further.
const COMING_WAIT: Duration = Duration::from_secs(2);

/// A campaign or an opt-in with a track.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Promoter {
    owner: String,
    /// It is empty for an opt-in.
    campaign: String,
    /// The index does not tell a paused campaign from an ended one.
    may_have_ended: bool,
}

/// What a change of the register stops.
#[derive(Default)]
pub(super) struct Stopped {
    pub(super) list: Vec<StoppedPromotion>,
    /// A shard did not answer, or the list was too long.
    pub(super) is_incomplete: bool,
}

/// The opt-ins that begin only with the next month. A node's index does not have their tracks yet.
#[derive(Default)]
struct Coming {
    /// By the hash of the track.
    owners: BTreeMap<u64, Vec<String>>,
    lacks_shard: bool,
}

async fn read_coming(management: &Management, changes: &[TrackChange], deadline: Instant) -> Coming {
    let tracks = Vec::from_iter(changes.iter().map(|change| track_key(&change.id)));
    let now = Instant::now();
    let wait = COMING_WAIT.min(deadline.saturating_duration_since(now) / 2);
    let mut coming = Coming::default();
    for answer in management.opt_in_parts.coming(&tracks, now + wait).await {
        coming.lacks_shard |= answer.is_err();
        for one in answer.unwrap_or_default() {
            coming.owners.entry(one.track).or_default().push(one.owner);
        }
    }
    coming
}

/// Call it before the change, because a node's index has only the tracks that are not barred.
#[boxed]
pub(super) async fn find(
    management: &Management,
    changes: &[TrackChange],
    deadline: Instant,
) -> Result<Stopped, ReadError> {
    if changes.is_empty() {
        return Ok(Stopped::default());
    }
    let mut coming = read_coming(management, changes, deadline).await;
    let opt_in = |owner: String| Promoter { owner, campaign: String::new(), may_have_ended: false };
    let now_ms = management.agreed_ms();
    let mut promoted = Vec::new();
    for change in changes {
        checkpoint().await;
        let track = track_key(&change.id);
        let mut promoters = BTreeSet::from_iter(coming.owners.remove(&track).into_iter().flatten().map(opt_in));
        let catalog = management.topology.catalog.pin();
        let entries = catalog.entries(track).map_or(&[][..], AsRef::as_ref);
        let campaigns = entries.iter().map(|entry| entry.cell.view().settings.clone());
        for campaign in campaigns.filter(|campaign| now_ms < campaign.end_ms) {
            let owner = campaign.owner.to_string();
            promoters.insert(if campaign.goal == GoalKind::OptIn {
                opt_in(owner)
            } else {
                Promoter { owner, campaign: campaign.name.to_string(), may_have_ended: !campaign.active }
            });
        }
        promoted.extend(promoters.into_iter().map(|promoter| (change, promoter)));
    }
    if promoted.is_empty() {
        return Ok(Stopped { list: Vec::new(), is_incomplete: coming.lacks_shard });
    }
    let mut ids: Vec<&str> = promoted.iter().map(|(change, _)| change.id.as_str()).collect();
    ids.dedup();
    let lookup = management.register.look_up_ids(&ids, deadline).await?;
    let mut allowed = BTreeMap::new();
    let mut stopped: BTreeMap<(&str, &str, String), StoppedPromotion> = BTreeMap::new();
    let mut have_ended = BTreeMap::new();
    for (change, promoter) in &promoted {
        checkpoint().await;
        let owner = promoter.owner.as_str();
        let name = promoter.campaign.as_str();
        let is_opt_in = name.is_empty();
        let rule = allowed.entry((owner, is_opt_in)).or_insert_with(|| allowed_tracks(management, owner, is_opt_in));
        let after = change.applied_to(lookup.track(&change.id).map(Track::borrowed)).map(|track| track.to_track());
        let Some(restriction) = rule.forbids(owner, &change.id, after.as_ref()) else { continue };
        if promoter.may_have_ended && !have_ended.contains_key(name) && have_ended.len() < LISTED_MAX {
            let view = management.campaigns.campaign(name, deadline).await;
            let has_ended = view.is_ok_and(|view| {
                view.is_none_or(|view| !matches!(view.campaign.state(), State::Active | State::Paused))
            });
            have_ended.insert(name, has_ended);
        }
        if have_ended.get(name) == Some(&true) {
            continue;
        }
        let reason = match after {
            Some(track) if restriction.cause() == RestrictionCause::OtherOwner => {
                format!("the register names the owner {:?}", track.owner)
            }
            _ => restriction.why().to_string(),
        };
        let one = stopped.entry((owner, name, reason.clone())).or_insert_with(|| StoppedPromotion {
            owner: owner.to_owned(),
            campaign: name.to_owned(),
            reason,
            ..Default::default()
        });
        one.tracks += 1;
        if one.examples.len() < EXAMPLES_MAX {
            one.examples.push(restriction.track);
        }
    }
    let is_incomplete = coming.lacks_shard || stopped.len() > LISTED_MAX;
    Ok(Stopped { list: stopped.into_values().take(LISTED_MAX).collect(), is_incomplete })
}
