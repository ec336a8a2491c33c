//! Finds the campaigns and opt-ins in which a change of the register bars tracks.

use std::collections::BTreeMap;

use andante_api::v1::StoppedPromotion;
use andante_base::work::checkpoint;
use andante_campaign::{
    goal::GoalKind,
    proto::{BarCause, State, Track, TrackChange},
    token::track_key,
};
use andante_macros::boxed;
use tokio::time::Instant;

use super::admission::allowed_tracks;
use crate::{Management, ReadError};

const LISTED_MAX: usize = 1_000;
const EXAMPLES_MAX: usize = 3;

/// Call it before the change, because a node's index has only the tracks that are not barred.
#[boxed]
pub(super) async fn find(
    management: &Management,
    changes: &[TrackChange],
    deadline: Instant,
) -> Result<Vec<StoppedPromotion>, ReadError> {
    let now_ms = management.agreed_ms();
    let mut promoted = Vec::new();
    for change in changes {
        checkpoint().await;
        let catalog = management.topology.catalog.pin();
        let entries = catalog.entries(track_key(&change.id)).map_or(&[][..], AsRef::as_ref);
        let campaigns = entries.iter().map(|entry| entry.cell.view().settings.clone());
        promoted.extend(campaigns.filter(|campaign| now_ms < campaign.end_ms).map(|campaign| (change, campaign)));
    }
    if promoted.is_empty() {
        return Ok(Vec::new());
    }
    let mut ids: Vec<&str> = promoted.iter().map(|(change, _)| change.id.as_str()).collect();
    ids.dedup();
    let lookup = management.register.look_up_ids(&ids, deadline).await?;
    let mut allowed = BTreeMap::new();
    let mut stopped: BTreeMap<(&str, &str, String), StoppedPromotion> = BTreeMap::new();
    let mut have_ended = BTreeMap::new();
    for (change, campaign) in &promoted {
        checkpoint().await;
        let owner = &*campaign.owner;
        let is_opt_in = campaign.goal == GoalKind::OptIn;
        let rule = allowed.entry((owner, is_opt_in)).or_insert_with(|| allowed_tracks(management, owner, is_opt_in));
        let after = change.applied_to(lookup.track(&change.id).map(Track::borrowed)).map(|track| track.to_track());
        let Some(bar) = rule.forbids(owner, &change.id, after.as_ref()) else { continue };
        let name = if is_opt_in { "" } else { &*campaign.name };
        // The index does not tell a paused campaign from an ended one.
        if !campaign.active && !have_ended.contains_key(&campaign.name) && have_ended.len() < LISTED_MAX {
            let view = management.campaigns.campaign(&campaign.name, deadline).await;
            let has_ended = view.is_ok_and(|view| {
                view.is_none_or(|view| !matches!(view.campaign.state(), State::Active | State::Paused))
            });
            have_ended.insert(&campaign.name, has_ended);
        }
        if have_ended.get(&campaign.name) == Some(&true) {
            continue;
        }
        let reason = match after {
            Some(track) if bar.cause() == BarCause::OtherOwner => {
                format!("the register names the owner {:?}", track.owner)
            }
            _ => bar.why().to_string(),
        };
        let one = stopped.entry((owner, name, reason.clone())).or_insert_with(|| StoppedPromotion {
            owner: owner.to_owned(),
            campaign: name.to_owned(),
            reason,
            ..Default::default()
        });
        one.tracks += 1;
        if one.examples.len() < EXAMPLES_MAX {
            one.examples.push(bar.track);
        }
    }
    Ok(stopped.into_values().take(LISTED_MAX).collect())
}
