//! Frequency caps hold across nodes. No node hands a campaign out to a listener more often than the cap allows. In what the
//! others handed out it counts all that is a few seconds old, while there are no faults and the shard keeps its leader.
//! A token that was played counts for the whole window, even if it is a hold-out or its last report freed its money.
//! So do an unreported token of a campaign with a late window, and every token that counts for lift.
//! The oracle `listed-caps` judges requests with a history.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_api::v1;
use andante_campaign::{book::Effect, proto, token::campaign_key};
use andante_cluster::{NodeId, ShardId};

use super::{Found, Oracle};
use crate::{
    events::{AllowanceId, Applied, Built, ClientEvent, Placed, TokenId, has_history},
    markers::Markers,
    plan::Plan,
    workloads::campaigns::{self, ALBUM, ALBUM_CAP},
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
    call: u64,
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
    /// The allowances whose measured tokens count from their claims on.
    capping_claims: BTreeSet<AllowanceId>,
    /// The allowances of campaigns with a late window.
    late: BTreeSet<AllowanceId>,
    /// Their tokens that can bill late, and that nobody has reversed. They still count after the allowance has closed.
    lasting: BTreeSet<TokenId>,
    /// The processes of the serve-only node.
    serve_only: BTreeSet<Process>,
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
            capping_claims: BTreeSet::new(),
            late: BTreeSet::new(),
            lasting: BTreeSet::new(),
            serve_only: BTreeSet::new(),
            counts_since_ms,
            led,
            calm_since_ms,
        }
    }

    fn placed(&mut self, placed: &Placed<'_>) -> Found {
        let Placed { listener_id, call, placement, called_ms, returned_ms } = *placed;
        let Some((cap, window_ms)) = campaigns::frequency_cap(self.is_recommended, &placement.campaign) else {
            return Ok(());
        };
        let Some(token) = placed.token() else { return Ok(()) };
        let Some(holder) = self.holders.get(&token.allowance()).copied() else {
            return Ok(());
        };
        if has_history(&placement.token) {
            if self.serve_only.contains(&holder) {
                self.markers.hit("capped-token-without-replica");
            }
            return Ok(());
        }
        if self.serve_only.contains(&holder) {
            return Err(format!("a serve-only node issued {token:?} without a history, although it cannot count"));
        }
        if self.late.contains(&token.allowance()) && !placement.hold_out {
            self.lasting.insert(token);
        }
        let shard = ShardId(campaigns::shard_of(&placement.campaign, self.shards));
        let Some(counts_since_ms) = self.counts_since_ms.get(&(holder, shard)).copied() else { return Ok(()) };
        let led_since_ms = self.led.get(&shard).map_or(u64::MAX, |(_, since_ms)| *since_ms);
        let shared_since_ms = self.calm_since_ms.unwrap_or(u64::MAX).max(led_since_ms).max(counts_since_ms);
        let earlier = self.placed.entry((token.campaign, token.incarnation, listener_id.to_owned())).or_default();
        let counts = |placed: &&Counted| {
            let is_known = if placed.holder == holder {
                placed.called_ms > counts_since_ms && (placed.returned_ms < called_ms || placed.call == call)
            } else {
                placed.called_ms > shared_since_ms && placed.returned_ms + KNOWN_AFTER_MS < called_ms
            };
            let can_bill = !self.closed.contains(&placed.token.allowance()) || self.lasting.contains(&placed.token);
            let is_pending = can_bill && !self.released.contains(&placed.token);
            is_known
                && returned_ms < placed.called_ms + window_ms - SLACK_MS
                && (is_pending || self.played.contains(&placed.token))
        };
        let count = earlier.iter().filter(counts).count();
        earlier.push(Counted { token, holder, call, called_ms, returned_ms });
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
        // Before feature level 9, the node's own count of a placement for lift is no play.
        if outcome.kind() == proto::Kind::Claimed {
            if status == Recorded && self.capping_claims.contains(&token.allowance()) {
                self.played.insert(token);
            }
            return;
        }
        if outcome.kind() == proto::Kind::NotUsed && !outcome.hold_out {
            self.released.insert(token);
        } else if !self.released.contains(&token) && !self.closed.contains(&token.allowance()) {
            self.played.extend(matches!(status, Billed | Recorded | Released).then_some(token));
            self.finished.extend((status == Released).then_some((token, outcome.hold_out)));
        }
    }

    /// Marks a promoted slate without the album, if the album's cap is filled by unreported tokens of closed allowances.
    fn mark_silent(&self, built: &Built<'_>) {
        let is_of_album = |track: &v1::Candidate| campaigns::of_track(&track.track_id) == Some(ALBUM);
        let has_others = built.placements().next().is_some();
        let has_album = built.placements().any(|placement| placement.campaign == ALBUM);
        if built.reply.used_history || has_album || !has_others || !built.request.candidates.iter().any(is_of_album) {
            return;
        }
        let is_silent = |placed: &&Counted| {
            let token = &placed.token;
            self.closed.contains(&token.allowance()) && !self.played.contains(token) && !self.released.contains(token)
        };
        let key = campaign_key(ALBUM);
        let of_album = self.placed.range((key, 0, String::new())..(key, u32::MAX, String::new()));
        for (_, earlier) in of_album.filter(|((.., listener), _)| *listener == built.request.listener_id) {
            if earlier.iter().filter(is_silent).count() >= ALBUM_CAP.0 as usize {
                self.markers.hit("silent-placement-counted-for-cap");
            }
        }
    }

    /// Marks a proposed track without a token, if its strict cap is filled by a token that no longer reserves any money.
    fn mark_finished(&self, built: &Built<'_>) {
        for track_id in built.added() {
            let Some(campaign) = campaigns::of_track(track_id) else { continue };
            let Some((1, window_ms)) = campaigns::frequency_cap(self.is_recommended, campaign) else { continue };
            if built.placements().any(|placement| placement.campaign == campaign) {
                continue;
            }
            let key = campaign_key(campaign);
            for ((.., listener), earlier) in self.placed.range((key, 0, String::new())..(key, u32::MAX, String::new()))
            {
                let Some(latest) = earlier.last() else { continue };
                if *listener != built.request.listener_id || latest.called_ms + window_ms < built.returned_ms {
                    continue;
                }
                match self.finished.get(&latest.token) {
                    Some(true) => self.markers.hit("hold-out-counted-for-cap"),
                    Some(false) => self.markers.hit("finished-play-counted-for-cap"),
                    None => {}
                }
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
                    if campaign.is_some_and(|campaign| campaign.spec.late_window_ms > 0) {
                        self.late.insert((*key, *incarnation, *number));
                    }
                    if let Some(allowance) = campaign.and_then(|campaign| campaign.open.get(number)) {
                        let holder = (allowance.holder.node_id, allowance.holder.boot_id);
                        self.holders.insert((*key, *incarnation, *number), holder);
                        self.capping_claims.extend(allowance.caps_claims.then_some((*key, *incarnation, *number)));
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
            ClientEvent::Built(built) => {
                self.mark_silent(built);
                self.mark_finished(built);
            }
            ClientEvent::Reversing(token) => {
                if let Some(token) = TokenId::read(token) {
                    self.lasting.remove(&token);
                }
            }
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
        for slot in world.slots() {
            let Some(node) = slot.running() else { continue };
            let process = (node.info().node_id, node.info().boot_id);
            if slot.is_serve_only {
                self.serve_only.insert(process);
            }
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

#[cfg(test)]
mod tests {
    use andante_campaign::token::TOKEN_V2_BYTES;

    use super::*;

    const HOLDER: Process = (1, 1);
    const ALLOWANCE: AllowanceId = (0, 0, 0);

    fn oracle() -> Caps {
        let mut oracle = Caps::new(&Plan { shards: 1, ..Plan::default() }, Arc::default());
        oracle.holders.insert(ALLOWANCE, HOLDER);
        oracle.counts_since_ms.insert((HOLDER, ShardId(0)), 0);
        oracle
    }

    /// Gives one listener a token of the album, in a call that is made at this second.
    fn place(oracle: &mut Caps, sequence: u8, second: u64, has_history: bool) -> bool {
        let mut token = vec![0; TOKEN_V2_BYTES];
        token[0] = 3;
        token[2] = u8::from(has_history) << 7;
        token[23] = sequence;
        let placement = &v1::Placement { campaign: ALBUM.to_owned(), token, ..Default::default() };
        let called_ms = second * 1_000;
        let returned_ms = called_ms + 10;
        let placed = Placed { listener_id: "anna", call: second, placement, called_ms, returned_ms };
        oracle.placed(&placed).is_ok()
    }

    #[test]
    fn a_silent_token_outlasts_its_allowance_only_with_a_late_window_and_until_it_is_released() {
        for (has_late_window, is_released, holds) in [(false, false, true), (true, false, false), (true, true, true)] {
            let mut oracle = oracle();
            oracle.late.extend(has_late_window.then_some(ALLOWANCE));
            assert!(place(&mut oracle, 0, 1, false) && place(&mut oracle, 1, 2, false));
            oracle.closed.insert(ALLOWANCE);
            if is_released {
                let outcome = proto::Outcome { kind: proto::Kind::NotUsed.into(), ..Default::default() };
                oracle.settled(&outcome, proto::OutcomeStatus::Released);
            }
            assert_eq!(place(&mut oracle, 2, 60, false), holds);
        }
    }

    #[test]
    fn the_tokens_of_one_call_count_and_those_with_a_history_do_not() {
        let mut oracle = oracle();
        assert!((0..3).all(|sequence| place(&mut oracle, sequence, 1, true)));
        assert!(place(&mut oracle, 3, 2, false) && place(&mut oracle, 4, 2, false));
        assert!(!place(&mut oracle, 5, 2, false));
    }

    #[test]
    fn a_serve_only_node_issues_capped_tokens_only_with_a_history() {
        let mut oracle = oracle();
        oracle.serve_only.insert(HOLDER);
        assert!(place(&mut oracle, 0, 1, true) && !place(&mut oracle, 1, 2, false));
    }
}
