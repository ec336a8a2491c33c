//! A campaign that a listener has used up does not keep the next best one out of the slate, on any node.
//!
//! One reply cannot show that, because pacing or a fault may hold the runner-up back. Clients therefore ask for pairs of
//! slates, with and without the album's tracks. Their order is random, so any other cause hits both kinds equally often.

use std::{collections::BTreeSet, sync::Arc};

use andante_api::v1::{self, ClaimStatus};
use andante_cluster::ShardId;

use super::{Found, Oracle};
use crate::{
    events::{ClientEvent, Compared},
    markers::Markers,
    workloads::campaigns::{self, ALBUM, RUNNER_UP},
    world::World,
};

/// The runner-up may lose this many places, and `LOST_PER_GAINED` more for each place that it gains. Few pairs of a run
/// differ by chance. Even with 20 such pairs, only about one run in 500 would exceed that bound.
const LOST_MAX: u32 = 9;
const LOST_PER_GAINED: u32 = 3;
const CHECK_EVERY_MS: u64 = 500;

pub(super) struct RunnersUp {
    markers: Arc<Markers>,
    /// The pairs in which the runner-up had a place in both slates, only without the album, and only with it.
    kept: u32,
    lost: u32,
    gained: u32,
    /// The positions of the nodes without a replica of the album's shard.
    without_replica: BTreeSet<usize>,
}

impl RunnersUp {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self { markers, kept: 0, lost: 0, gained: 0, without_replica: BTreeSet::new() }
    }

    fn compared(&mut self, compared: &Compared<'_>) -> Found {
        let Compared { node, with_album, without_album } = *compared;
        if has(with_album, ALBUM) || !is_decided(with_album) || !is_decided(without_album) {
            return Ok(());
        }
        match (has(with_album, RUNNER_UP), has(without_album, RUNNER_UP)) {
            (true, true) => {
                self.kept += 1;
                if self.without_replica.contains(&node) {
                    self.markers.hit("runner-up-placed-without-replica");
                }
            }
            (false, true) => self.lost += 1,
            (true, false) => self.gained += 1,
            (false, false) => {}
        }
        let Self { kept, lost, gained, .. } = *self;
        if lost > LOST_MAX + LOST_PER_GAINED * gained {
            return Err(format!(
                "in slates without a placement of {ALBUM}, its tracks have cost {RUNNER_UP} {lost} places, the latest on \
                 node-{}. It kept {kept} and gained {gained}",
                node + 1
            ));
        }
        Ok(())
    }
}

fn has(reply: &v1::BuildSlateResponse, campaign: &str) -> bool {
    reply.placements().chain(&reply.held_out).any(|placement| placement.campaign == campaign)
}

/// Whether every shard has answered, and every winner has got a token or a final refusal.
fn is_decided(reply: &v1::BuildSlateResponse) -> bool {
    reply.coverage.as_ref().is_none_or(|coverage| coverage.missing.is_empty())
        && reply.refused.iter().all(|refused| refused.status() != ClaimStatus::Unavailable)
}

impl Oracle for RunnersUp {
    fn name(&self) -> &'static str {
        "places"
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        let ClientEvent::Compared(compared) = event else { return Ok(()) };
        self.compared(compared)
    }

    fn tick(&mut self, world: &World) -> Found {
        if world.now_ms().is_multiple_of(CHECK_EVERY_MS) {
            let shard = ShardId(campaigns::shard_of(ALBUM, world.plan.shards));
            let lacking = world.serving().filter(|(_, node)| !node.host().has_replica(shard));
            self.without_replica = lacking.map(|(position, _)| position).collect();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(placed: Option<&str>, status: ClaimStatus) -> v1::BuildSlateResponse {
        let placement = placed.map(|campaign| v1::Placement { campaign: campaign.into(), ..Default::default() });
        v1::BuildSlateResponse {
            tracks: vec![v1::SlateTrack { placement, ..Default::default() }],
            refused: vec![v1::RefusedOffer { status: status.into(), ..Default::default() }],
            ..Default::default()
        }
    }

    #[test]
    fn the_runner_up_must_not_lose_its_place_far_more_often_than_it_gains_one() {
        let placed = reply(Some(RUNNER_UP), ClaimStatus::FrequencyCap);
        let empty = reply(None, ClaimStatus::FrequencyCap);
        let mut oracle = RunnersUp::new(Arc::default());
        let mut holds = |times, with_album: &_, without_album: &_| {
            (0..times).all(|_| oracle.compared(&Compared { node: 0, with_album, without_album }).is_ok())
        };
        assert!(holds(100, &placed, &placed) && holds(100, &empty, &empty));
        assert!(holds(100, &reply(Some(ALBUM), ClaimStatus::FrequencyCap), &placed), "the album has won");
        assert!(holds(100, &reply(None, ClaimStatus::Unavailable), &placed), "the album's leader did not answer");
        assert!(holds(1, &placed, &empty) && holds(LOST_MAX + LOST_PER_GAINED, &empty, &placed));
        assert!(!holds(1, &empty, &placed));
    }
}
