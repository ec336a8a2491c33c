//! Frequency caps hold across nodes. No node hands a campaign out to a listener more often than the cap allows. In what the
//! others handed out it counts all that is a few seconds old, while there are no faults and the shard keeps its leader.
//! A token that was played counts for the whole window, even if it is a hold-out or its last report freed its money.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_api::v1;
use andante_campaign::{book::Effect, proto};
use andante_cluster::{NodeId, ShardId};

use super::{Found, Oracle};
use crate::{
    events::{Applied, Claimed, ClientEvent, Placed, QuoteId, TokenId},
    markers::Markers,
    plan::Plan,
    workloads::campaigns,
    world::{World, client::Stage},
};

/// Clocks and messages may shift a window's ends by this.
const SLACK_MS: u64 = 5_000;
/// By then every node has heard of a token: two calls, at most a second apart, and some ticks.
const KNOWN_AFTER_MS: u64 = 3_000;

/// A process of a node.
type Process = (NodeId, u64);

/// A placement that a listener got.
struct Counted {
    token: TokenId,
    holder: Process,
    called_ms: u64,
    returned_ms: u64,
}

/// Counts placements per listener.
pub(super) struct Caps {
    markers: Arc<Markers>,
    shards: u32,
    is_recommended: bool,
    /// Clocks may step: windows can't be told.
    clocks_are_wrong: bool,
    /// Who hands out each allowance.
    holders: BTreeMap<(u64, u32, u32), Process>,
    /// By campaign, incarnation and listener.
    placed: BTreeMap<(u64, u32, String), Vec<Counted>>,
    /// Tokens whose first outcome was a play or came from a hold-out, while their allowance was open.
    played: BTreeSet<TokenId>,
    /// Those of them whose money was freed, and whether they are hold-outs.
    finished: BTreeMap<TokenId, bool>,
    /// Tokens that count no longer unless they were played: they were not used, or their allowances have closed.
    released: BTreeSet<TokenId>,
    closed: BTreeSet<(u64, u32, u32)>,
    /// Since when each process has counted the listeners of a shard without a gap.
    counts_since_ms: BTreeMap<(Process, ShardId), u64>,
    /// Since when a process has led each shard.
    led: BTreeMap<ShardId, (Process, u64)>,
    /// Since when there have been no faults.
    calm_since_ms: Option<u64>,
}

impl Caps {
    pub(super) fn new(plan: &Plan, markers: Arc<Markers>) -> Self {
        let clocks_are_wrong = plan.has_wrong_clocks();
        let (holders, placed, played, finished, released, closed) = Default::default();
        let (counts_since_ms, led, calm_since_ms) = Default::default();
        let shards = plan.shards;
        Self {
            markers,
            shards,
            is_recommended: plan.load.recommended,
            clocks_are_wrong,
            holders,
            placed,
            played,
            finished,
            released,
            closed,
            counts_since_ms,
            led,
            calm_since_ms,
        }
    }

    fn placed(&mut self, placed: &Placed<'_>) -> Found {
        let Placed { listener_id, placement, called_ms, returned_ms, .. } = *placed;
        let Some((cap, window_ms)) = campaigns::frequency_cap(self.is_recommended, &placement.campaign) else {
            return Ok(());
        };
        let Some(token) = placed.token() else { return Ok(()) };
        let Some(holder) = self.holders.get(&token.allowance()).copied() else {
            return Ok(());
        };
        let shard = ShardId(campaigns::shard_of(&placement.campaign, self.shards));
        let Some(counts_since_ms) = self.counts_since_ms.get(&(holder, shard)).copied() else { return Ok(()) };
        let led_since_ms = self.led.get(&shard).map_or(u64::MAX, |(_, since_ms)| *since_ms);
        let shared_since_ms = self.calm_since_ms.unwrap_or(u64::MAX).max(led_since_ms).max(counts_since_ms);
        let earlier = self.placed.entry((token.campaign, token.incarnation, listener_id.to_owned())).or_default();
        let counts = |placed: &&Counted| {
            let is_known = if placed.holder == holder {
                placed.called_ms > counts_since_ms && placed.returned_ms < called_ms
            } else {
                placed.called_ms > shared_since_ms && placed.returned_ms + KNOWN_AFTER_MS < called_ms
            };
            let is_pending = !self.released.contains(&placed.token) && !self.closed.contains(&placed.token.allowance());
            is_known
                && returned_ms < placed.called_ms + window_ms - SLACK_MS
                && (is_pending || self.played.contains(&placed.token))
        };
        let count = earlier.iter().filter(counts).count();
        earlier.push(Counted { token, holder, called_ms, returned_ms });
        if count >= cap as usize {
            return Err(format!(
                "{} got {} more than {cap} times within {window_ms} ms: again at {called_ms} ms, with {token:?}",
                listener_id, placement.campaign
            ));
        }
        Ok(())
    }

    fn settled(&mut self, outcome: &proto::Outcome, status: proto::OutcomeStatus) {
        use proto::OutcomeStatus::{Billed, Recorded, Released};
        let token = TokenId::from(outcome);
        // The node's own count of a placement for lift is no play.
        if outcome.kind() == proto::Kind::Claimed {
            return;
        }
        if outcome.kind() == proto::Kind::NotUsed && !outcome.hold_out {
            self.released.insert(token);
        } else if !self.released.contains(&token) && !self.closed.contains(&token.allowance()) {
            self.played.extend(matches!(status, Billed | Recorded | Released).then_some(token));
            self.finished.extend((status == Released).then_some((token, outcome.hold_out)));
        }
    }

    /// Marks the claims that were refused because of a token that no longer reserves any money.
    fn mark_refusals(&self, claimed: &Claimed<'_>) {
        let refused = claimed.results().filter(|(_, result)| result.status() == v1::ClaimStatus::FrequencyCap);
        for QuoteId { campaign, version, .. } in refused.filter_map(|(quote, _)| QuoteId::read(quote)) {
            let earlier = self.placed.get(&(campaign, version.incarnation, claimed.listener_id.to_owned()));
            match earlier.and_then(|earlier| self.finished.get(&earlier.last()?.token)) {
                Some(true) => self.markers.hit("hold-out-counted-for-cap"),
                Some(false) => self.markers.hit("finished-play-counted-for-cap"),
                None => {}
            }
        }
    }
}

impl Oracle for Caps {
    fn name(&self) -> &'static str {
        "caps"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        if let Some(proto::command::Kind::Settle(settle)) = &applied.command.kind {
            for (outcome, status) in settle.outcomes.iter().zip(applied.reply.outcomes()) {
                self.settled(outcome, status);
            }
        }
        for effect in &applied.book.last_effects().events {
            match effect {
                Effect::Granted { key, incarnation, number } => {
                    let campaign = applied.book.campaign(*key);
                    if let Some(allowance) = campaign.and_then(|campaign| campaign.open.get(number)) {
                        let holder = (allowance.holder.node_id, allowance.holder.boot_id);
                        self.holders.insert((*key, *incarnation, *number), holder);
                    }
                }
                Effect::Closed { key, incarnation, number, .. } => {
                    self.closed.insert((*key, *incarnation, *number));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            _ if self.clocks_are_wrong => {}
            ClientEvent::Placed(placed) => self.placed(placed)?,
            ClientEvent::Claimed(claimed) => self.mark_refusals(claimed),
            _ => {}
        }
        Ok(())
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn tick(&mut self, world: &World) -> Found {
        let now_ms = world.now_ms();
        if world.stage.now() == Stage::Recovered {
            self.calm_since_ms.get_or_insert(now_ms);
        }
        for (_, node) in world.serving() {
            let process = (node.info().node_id, node.info().boot_id);
            for shard in node.shards() {
                if shard.hosts_actors() || shard.local.knows_listeners() {
                    self.counts_since_ms.entry((process, shard.id)).or_insert(now_ms);
                } else {
                    self.counts_since_ms.remove(&(process, shard.id));
                }
                if shard.hosts_actors() && self.led.get(&shard.id).is_none_or(|(leader, _)| *leader != process) {
                    self.led.insert(shard.id, (process, now_ms));
                }
            }
        }
        Ok(())
    }
}
