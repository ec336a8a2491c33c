//! Invariants 3 and 5: replies are honest. A reply with a slate or with scores names each shard that could not answer.
//! If it names none, no track of a campaign enters the slate without a token. A token that is reported in time settles.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_actor::cell::LEADER_SILENCE_MS;
use andante_api::v1::{self, ClaimStatus, MissingReason};
use andante_cluster::ShardId;

use super::{Found, Oracle, tracks};
use crate::{
    clock::epoch_ms,
    events::{Built, ClientEvent, TokenId},
    markers::Markers,
    plan::Plan,
    workloads::campaigns,
    world::{TICK, World, client::Stage},
};

/// Time until all nodes know the campaigns that were created before.
const KNOWN_MS: u64 = 10_000;

/// Honest replies.
pub(super) struct Replies {
    markers: Arc<Markers>,
    shards: u32,
    /// The margin within which clocks must agree: tokens are billable until their expiry only then.
    margin_ms: u64,
    /// When the clocks of two hosts last differed by more than the margin, or a node did not trust its own.
    clocks_differed_ms: Option<u64>,
    /// When clients requested their tokens, and the expiry times that they received.
    expiries: BTreeMap<TokenId, (u64, u64)>,
    /// Until when a running node could answer for a shard.
    answerable: BTreeMap<ShardId, u64>,
    /// Shards that a reply counts as answered, although no node is known to have led them in time.
    pending: Vec<PendingCheck>,
    /// The campaigns come from a backup that is restored during faults: until the cluster has recovered, some nodes may
    /// not know them.
    is_restoring: bool,
    /// When the first score was requested after that.
    begun_ms: Option<u64>,
}

/// A reply that does not name a shard as missing.
struct PendingCheck {
    shard: ShardId,
    called_ms: u64,
    returned_ms: u64,
}

impl Replies {
    pub(super) fn new(plan: &Plan, markers: Arc<Markers>) -> Self {
        Self {
            markers,
            shards: plan.shards,
            margin_ms: plan.settings.skew_margin_ms,
            clocks_differed_ms: None,
            expiries: BTreeMap::new(),
            answerable: BTreeMap::new(),
            pending: Vec::new(),
            is_restoring: plan.load.restores,
            begun_ms: None,
        }
    }

    fn coverage<'a>(
        &mut self,
        tracks: impl Iterator<Item = &'a str>,
        coverage: Option<&v1::Coverage>,
        called_ms: u64,
        returned_ms: u64,
    ) -> Found {
        let coverage = coverage.cloned().unwrap_or_default();
        if !coverage.missing.is_empty() {
            self.markers.hit("shard-missing-told");
        }
        if coverage.missing.iter().any(|missing| missing.reason() == MissingReason::Overloaded) {
            self.markers.hit("full-queue-told");
        }
        if coverage.shards_answered as usize + coverage.missing.len() != coverage.shards_asked as usize {
            return Err(format!("a reply's coverage does not add up: {coverage:?}"));
        }
        let concerned = self.concerned(tracks, &coverage, called_ms);
        if (coverage.shards_asked as usize) < concerned.len() {
            return Err(format!("a reply must cover the shards {concerned:?}, but its coverage is {coverage:?}"));
        }
        // A concerned shard that is not named as missing has answered.
        let missing: BTreeSet<u32> = coverage.missing.iter().map(|missing| missing.shard).collect();
        for shard in concerned.difference(&missing).copied().map(ShardId) {
            if self.answerable_ms(shard) < called_ms {
                self.pending.push(PendingCheck { shard, called_ms, returned_ms });
            }
        }
        Ok(())
    }

    /// The shards that a request must have reached: those of campaigns that all nodes know, or all shards if the
    /// router queried all.
    fn concerned<'a>(
        &mut self,
        tracks: impl Iterator<Item = &'a str>,
        coverage: &v1::Coverage,
        called_ms: u64,
    ) -> BTreeSet<u32> {
        if !self.is_restoring {
            self.begun_ms.get_or_insert(called_ms);
        }
        if coverage.shards_asked == self.shards {
            return (0..self.shards).collect();
        }
        if !self.knows_campaigns(called_ms) {
            return BTreeSet::new();
        }
        let campaigns = tracks.filter_map(campaigns::of_track).filter(|name| campaigns::is_permanent(name));
        campaigns.map(|name| campaigns::shard_of(name, self.shards)).collect()
    }

    /// Whether all nodes know the permanent campaigns at this time.
    fn knows_campaigns(&self, at_ms: u64) -> bool {
        self.begun_ms.is_some_and(|begun_ms| at_ms >= begun_ms + KNOWN_MS)
    }

    fn built(&mut self, built: &Built<'_>) -> Found {
        let Built { request, reply, called_ms, returned_ms, .. } = *built;
        let tracks = tracks(&request.candidates, &request.track_ids);
        self.coverage(tracks, reply.coverage.as_ref(), called_ms, returned_ms)?;
        for refused in &reply.refused {
            if matches!(refused.status(), ClaimStatus::Unspecified | ClaimStatus::Placed | ClaimStatus::InvalidQuote) {
                return Err(format!("the reason of a refusal cannot be true: {refused:?}"));
            }
        }
        // A node lets a proposal add a track for free if it knows no campaign that has the track.
        let is_complete = reply.coverage.as_ref().is_none_or(|coverage| coverage.missing.is_empty());
        if !is_complete || !self.knows_campaigns(called_ms) {
            return Ok(());
        }
        let added = built.added();
        for v1::SlateTrack { track_id, placement, .. } in &reply.tracks {
            let has_campaign = campaigns::of_track(track_id).is_some_and(campaigns::is_permanent);
            if has_campaign && placement.is_none() && added.contains(&track_id.as_str()) {
                return Err(format!(
                    "{track_id} has a campaign, but entered without a token: {request:?} got {reply:?}"
                ));
            }
        }
        Ok(())
    }

    /// Until when a running node could answer for a shard.
    fn answerable_ms(&self, shard: ShardId) -> u64 {
        self.answerable.get(&shard).copied().unwrap_or_default()
    }

    /// Checks the pending shards once the leaders up to the reply are known: a node must have been able to answer for
    /// each.
    fn resolve_pending(&mut self) -> Found {
        for PendingCheck { shard, called_ms, returned_ms } in std::mem::take(&mut self.pending) {
            let last_ms = self.answerable_ms(shard);
            if last_ms < called_ms {
                return Err(format!(
                    "a reply to a request of {called_ms} ms, received at {returned_ms} ms, says that {shard} answered, \
                     but no node could answer for it since {last_ms} ms"
                ));
            }
        }
        Ok(())
    }

    fn in_time(&self, event: &v1::OutcomeEvent, result: Option<&v1::OutcomeResult>, returned_ms: u64) -> Found {
        use v1::OutcomeStatus as Status;
        let status = result.map_or(Status::Unknown, v1::OutcomeResult::status);
        let Some(token) = TokenId::read(&event.token) else { return Ok(()) };
        let Some((called_ms, expires_ms)) = self.expiries.get(&token) else { return Ok(()) };
        let clocks_agreed = self.clocks_differed_ms.is_none_or(|differed_ms| differed_ms < *called_ms);
        let late = epoch_ms() + returned_ms >= *expires_ms;
        if matches!(status, Status::RefusedClosed | Status::ClosedUnknown) && !late && clocks_agreed {
            let early_ms = expires_ms - epoch_ms() - returned_ms;
            return Err(format!("{token:?} was answered {}, {early_ms} ms before its expiry", status.as_str_name()));
        }
        Ok(())
    }
}

impl Oracle for Replies {
    fn name(&self) -> &'static str {
        "replies"
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match *event {
            ClientEvent::Scored { request, reply, called_ms, returned_ms } => {
                let tracks = tracks(&request.candidates, &request.track_ids);
                self.coverage(tracks, reply.coverage.as_ref(), called_ms, returned_ms)
            }
            ClientEvent::Built(ref built) => self.built(built),
            ClientEvent::Placed(ref placed) => {
                let expiry = (placed.called_ms, placed.placement.expires_ms);
                self.expiries.extend(placed.token().map(|token| (token, expiry)));
                Ok(())
            }
            ClientEvent::Reported { event, result, returned_ms, .. } => self.in_time(event, result, returned_ms),
            _ => Ok(()),
        }
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn tick(&mut self, world: &World) -> Found {
        let now_ms = world.now_ms();
        // A node that can answer now may be able to until the next check. Others go on for a while without it.
        let until_ms = now_ms + TICK.as_millis() as u64 + LEADER_SILENCE_MS;
        self.is_restoring &= world.stage.now() < Stage::Recovered;
        for node in world.alive() {
            for shard in node.shards().filter(|shard| shard.hosts_actors()) {
                self.answerable.insert(shard.id, until_ms);
            }
        }
        // The margin is for the difference of any two clocks, and a bit of it is spent on the way.
        let is_untrusted = world.serving().any(|(_, node)| !node.clock_trusted());
        if is_untrusted {
            self.markers.hit("clock-not-trusted");
        }
        if is_untrusted || world.clocks_differ_ms() > self.margin_ms / 2 {
            self.clocks_differed_ms = Some(now_ms);
        }
        self.resolve_pending()
    }
}
