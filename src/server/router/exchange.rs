//! Cells on every node: their owners, the campaigns' actors on the shards' leaders, hear what they saw, and say what to
//! score with and what to hand out.
//!
//! At each tick a node makes at most one call to each other one, for the cells that have something to tell. With traffic it
//! calls every second tick, to hear of owners that failed, and without any once a second, to know that it can reach them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    sync::atomic::{AtomicBool, Ordering},
};

use andante_cluster::{NodeId, ShardId};
use andante_machine::mutant;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::time::{Duration, Instant, MissedTickBehavior, interval};

use super::{Router, listing};
use crate::{
    actor::{
        Cell, Life, Role,
        block::{Block, Granted},
        cell::holding::Decision,
        side::ShardSide,
    },
    feature,
    peer::v1::{self, Owner},
};
use andante_campaign::{
    explain::{Losses, LostReason},
    holder::Current,
    pacing::{SAMPLES, StepInput},
    proto::{Holder, Shrink},
    sharing::Report,
};

/// Cells in one call; the others wait for the next one.
const CELLS_MAX: usize = 4_096;
/// Timeout of a call. Cells hand out for longer without an answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two calls without traffic.
const IDLE_EVERY_MS: u64 = 1_000;
/// The same with traffic, but nothing to tell.
const TICKS_BETWEEN_CALLS: u64 = 2;

/// The allowances that this node holds for owners on other nodes.
#[derive(Default)]
pub(super) struct Holdings {
    /// When each ends, its shard and its campaign.
    ends: Mutex<BTreeSet<(u64, ShardId, u64)>>,
    /// The node stops: it holds nothing new.
    closed: AtomicBool,
}

impl Holdings {
    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// The campaigns whose allowances have ended by now.
    fn ended(&self, now_ms: u64) -> Vec<(ShardId, u64)> {
        let mut ends = self.ends.lock();
        let later = ends.split_off(&(now_ms, ShardId(0), 0));
        std::mem::replace(&mut *ends, later).into_iter().map(|(_, shard, campaign)| (shard, campaign)).collect()
    }
}

/// What a cell tells, and gives back.
struct Sent {
    cell: Arc<Cell>,
    report: Report,
    shrinks: Vec<Shrink>,
}

/// Exchanges reports and decisions with all other nodes, for ever.
pub(super) async fn run(router: Arc<Router>) {
    let mut ticks = interval(Duration::from_millis(router.settings.tick_ms));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut calls = FuturesUnordered::new();
    let mut called_ms: BTreeMap<NodeId, u64> = BTreeMap::new();
    let mut busy: BTreeSet<NodeId> = BTreeSet::new();
    loop {
        tokio::select! {
            biased;
            Some(node) = calls.next() => { busy.remove(&node); }
            _ = ticks.tick() => {
                let directory = router.host.directory().borrow().clone();
                let level = feature::level(&directory);
                router.keep_handed_out(directory.nodes.len() < 2);
                router.shards.set_has_holders(level >= feature::HOLDERS);
                if level < feature::HOLDERS || router.holdings.is_closed() {
                    continue;
                }
                router.touch_ended();
                router.follow_logs();
                let now_ms = router.clock.monotonic_ms();
                for (node, shards) in router.owners() {
                    if busy.contains(&node) {
                        continue;
                    }
                    let reports = router.reports(&shards);
                    let has_news = !reports.is_empty() || shards.iter().any(|shard| router.side(*shard).has_handed_out());
                    let has_traffic = shards.iter().any(|shard| router.side(*shard).has_traffic());
                    let pause_ms = if has_traffic { TICKS_BETWEEN_CALLS * router.settings.tick_ms } else { IDLE_EVERY_MS };
                    let is_due = called_ms.get(&node).is_none_or(|called_ms| now_ms >= called_ms + pause_ms);
                    if is_due || has_news {
                        called_ms.insert(node, now_ms);
                        busy.insert(node);
                        calls.push(router.exchange(node, shards, reports));
                    }
                }
            }
        }
    }
}

impl Router {
    /// Gives back all tokens that this node holds for owners on other nodes: it stops.
    pub(crate) async fn give_back(&self) {
        self.holdings.closed.store(true, Ordering::Release);
        for (shard, campaign) in self.holdings.ended(u64::MAX) {
            self.catalog.cell(shard, campaign).iter().for_each(|cell| cell.touch_now());
        }
        let calls = self.owners().into_iter().map(|(node, shards)| {
            let reports = self.reports(&shards);
            self.exchange(node, shards, reports)
        });
        join_all(calls).await;
    }

    pub(super) fn side(&self, shard: ShardId) -> &ShardSide {
        &self.shards.get(shard).expect("all shards are there").side
    }

    /// Cells whose allowances have ended give back what is left of them.
    fn touch_ended(&self) {
        for (shard, campaign) in self.holdings.ended(self.clock.now_ms()) {
            self.catalog.cell(shard, campaign).iter().for_each(|cell| cell.touch_now());
        }
    }

    /// Cells whose campaigns' owners answered go on handing out once they follow the log as far as the owners did.
    fn follow_logs(&self) {
        self.shards.iter().filter(|shard| shard.side.awaits_log()).for_each(|shard| self.follow_log(shard.id));
    }

    fn follow_log(&self, shard: ShardId) {
        let applied_index = self.position(shard).map_or_else(|| self.catalog.index(shard), |(applied, _)| applied);
        self.side(shard).follow_log(applied_index);
    }

    /// The other nodes that lead shards, with these.
    fn owners(&self) -> BTreeMap<NodeId, Vec<ShardId>> {
        let mut owners: BTreeMap<NodeId, Vec<ShardId>> = BTreeMap::new();
        for shard in self.shards.iter().filter(|shard| !shard.side.has_owners()) {
            if let Some(leader) = self.shards.leader(shard.id).filter(|leader| *leader != self.me) {
                owners.entry(leader).or_default().push(shard.id);
            }
        }
        owners
    }

    /// What the cells of these shards have to tell now.
    fn reports(&self, shards: &[ShardId]) -> Vec<Sent> {
        let (now_ms, monotonic_ms) = (self.clock.now_ms(), self.clock.monotonic_ms());
        let mut reports = Vec::new();
        for shard in shards.iter().filter_map(|shard| self.shards.get(*shard)) {
            for (campaign, turn) in shard.side.take_turns(monotonic_ms) {
                let Some(cell) = self.catalog.cell(shard.id, campaign) else { continue };
                let closed = self.holdings.is_closed();
                let is_due = cell.take_turn(turn, now_ms, monotonic_ms) || closed;
                if is_due && reports.len() >= CELLS_MAX {
                    cell.touch_now();
                    continue;
                }
                if !is_due {
                    continue;
                }
                let next_epoch = (!closed).then_some(|| shard.next_epoch());
                let (report, shrinks) = cell.report(self.as_holder(0), (now_ms, monotonic_ms), next_epoch);
                reports.push(Sent { cell, report, shrinks });
            }
        }
        reports
    }

    /// This node as the holder of a cell's allowances.
    fn as_holder(&self, cell_epoch: u64) -> Holder {
        let identity = self.host.identity();
        Holder { node_id: identity.node_id, boot_id: identity.boot_id, cell_epoch }
    }

    /// Calls the node that leads these shards. Returns it.
    async fn exchange(&self, node: NodeId, shards: Vec<ShardId>, sent: Vec<Sent>) -> NodeId {
        let Holder { node_id, boot_id, .. } = self.as_holder(0);
        let (handed_out, position) = (self.take_handed_out(&shards), self.listeners.known(node));
        let cells = sent.iter().map(to_wire).collect();
        let request = v1::ExchangeRequest { node_id, boot_id, cells, handed_out: handed_out.clone(), position };
        let called_ms = self.clock.monotonic_ms();
        match self.links.exchange(node, request, Instant::now() + TIMEOUT).await {
            Ok(answer) => {
                // Before it may hand out for longer, it knows what others did.
                self.learn_listeners(node, answer.handed_out, position..answer.position);
                for v1::LedShard { shard, applied_index } in answer.leads {
                    if let Some(shard) = shards.iter().copied().find(|asked| asked.0 == shard) {
                        self.side(shard).heard(called_ms, applied_index);
                        self.follow_log(shard);
                    }
                }
                sent.into_iter().zip(answer.cells).for_each(|(sent, answer)| self.follow_owner(sent, answer));
                for campaign in answer.quarantined {
                    let cell = self.catalog.cell(self.host.shard_of(campaign), campaign);
                    cell.iter().for_each(|cell| cell.lose_owner(Life::Quarantined));
                }
            }
            // Shrinks may be proposed twice. What the cells saw is lost: it only influences pacing.
            Err(_) => {
                sent.into_iter().for_each(|Sent { cell, shrinks, .. }| cell.add_shrinks(shrinks));
                self.put_back_handed_out(handed_out);
            }
        }
        node
    }

    fn follow_owner(&self, sent: Sent, answer: v1::CellAnswer) {
        let Sent { cell, report, shrinks } = sent;
        let owner = match answer.owner() {
            // It is somewhere else by now, or the campaign is gone.
            Owner::Unspecified => return cell.add_shrinks(shrinks),
            Owner::Alive => Life::Live,
            Owner::Failed => Life::Failed,
            Owner::Quarantined => Life::Quarantined,
        };
        let granted = answer.granted.into_iter().map(|granted| {
            let v1::GrantedAllowance { number, n, price_micros, hold_ms, issue_until_ms } = granted;
            self.holdings.ends.lock().insert((issue_until_ms, cell.side.id, cell.key));
            Block::granted(report.holder, Granted { number, n, price_micros, hold_ms, issue_until_ms })
        });
        let decision = Decision {
            owner,
            weights: listing::from_wire(answer.weights.unwrap_or_default()),
            has_tokens: answer.has_tokens,
            granted: granted.collect(),
        };
        cell.follow_owner(&report, decision, self.clock.monotonic_ms());
    }

    /// For another node: hears its cells' reports, and decides.
    pub(super) fn exchange_for_peer(&self, request: v1::ExchangeRequest) -> v1::ExchangeResponse {
        let node = Holder { node_id: request.node_id, boot_id: request.boot_id, cell_epoch: 0 };
        let (mut leads, mut quarantined) = (Vec::new(), Vec::new());
        for shard in self.shards.iter().filter(|shard| shard.role() == Role::Leading) {
            let Some((applied_index, _)) = self.position(shard.id) else { continue };
            leads.push(v1::LedShard { shard: shard.id.0, applied_index });
            quarantined.extend(shard.side.quarantined());
        }
        let cells = request.cells.into_iter().map(|report| self.decide(node, report).unwrap_or_default()).collect();
        let (handed_out, position) = self.share_listeners(request.node_id, request.handed_out, request.position);
        v1::ExchangeResponse { leads, cells, quarantined, handed_out, position }
    }

    /// `None`: the campaign has no owner on this node.
    fn decide(&self, node: Holder, mut report: v1::CellReport) -> Option<v1::CellAnswer> {
        let shard = self.shards.get(self.host.shard_of(report.campaign))?;
        let cell = shard.cell(report.campaign).filter(|cell| cell.incarnation == report.incarnation)?;
        if shard.role() != Role::Leading {
            return None;
        }
        let shrinks = std::mem::take(&mut report.shrinks);
        let report = from_wire(node, report);
        let Report { holder, newest, .. } = report;
        cell.hear(report, shrinks);
        let now_ms = self.clock.monotonic_ms();
        let known = if newest.0 == holder.cell_epoch { newest.1 } else { 0 };
        let book = shard.book();
        let granted = book.campaign(cell.key).into_iter().flat_map(|campaign| campaign.open.range(known + 1..));
        let granted = granted.filter(|(_, allowance)| allowance.holder == holder || mutant!(GrantedToAnybody)).map(
            |(_, allowance)| v1::GrantedAllowance {
                number: allowance.number,
                n: allowance.n,
                price_micros: allowance.price_micros,
                hold_ms: allowance.hold_ms,
                issue_until_ms: allowance.issue_until_ms,
            },
        );
        let owner = match cell.owner_life(now_ms) {
            Life::Live | Life::Dormant => Owner::Alive,
            Life::Failed => Owner::Failed,
            Life::Quarantined => Owner::Quarantined,
        };
        Some(v1::CellAnswer {
            owner: owner.into(),
            weights: Some(listing::to_wire(&cell.view().weights)),
            has_tokens: cell.has_tokens(now_ms),
            granted: granted.collect(),
        })
    }
}

/// Lost placements that cells count, with their fields.
fn losses(seen: &mut v1::Seen) -> [(LostReason, &mut u64); 6] {
    [
        (LostReason::NoSlot, &mut seen.lost_slots),
        (LostReason::SharedTrack, &mut seen.lost_tracks),
        (LostReason::PromotedShare, &mut seen.lost_shares),
        (LostReason::FrequencyCap, &mut seen.lost_listeners),
        (LostReason::NoAllowance, &mut seen.lost_allowances),
        (LostReason::RelevanceFloor, &mut seen.lost_relevances),
    ]
}

fn to_wire(sent: &Sent) -> v1::CellReport {
    let Sent { cell, report, shrinks } = sent;
    let Report { holder, current, newest, runs_out, seen } = report;
    let mut counts = v1::Seen {
        opportunities: seen.opportunities,
        value_sum: seen.value_sum,
        price_sum_micros: seen.price_sum_micros,
        ratios: seen.ratios[..seen.opportunities.min(SAMPLES as u64) as usize].to_vec(),
        takes: seen.takes,
        taken_micros: seen.taken_micros,
        ..Default::default()
    };
    losses(&mut counts).into_iter().for_each(|(reason, count)| *count = seen.lost[reason]);
    v1::CellReport {
        campaign: cell.key,
        incarnation: cell.incarnation,
        cell_epoch: holder.cell_epoch,
        number: current.map_or(0, |current| current.number),
        issued: current.map_or(0, |current| current.issued),
        newest_epoch: newest.0,
        newest_number: newest.1,
        seen: (counts != v1::Seen::default()).then_some(counts),
        shrinks: shrinks.clone(),
        runs_out: *runs_out,
    }
}

fn from_wire(node: Holder, report: v1::CellReport) -> Report {
    let v1::CellReport { cell_epoch, number, issued, newest_epoch, newest_number, .. } = report;
    let mut counts = report.seen.unwrap_or_default();
    let mut ratios = [0.0; SAMPLES];
    ratios.iter_mut().zip(&counts.ratios).for_each(|(to, from)| *to = *from);
    let mut lost = Losses::default();
    losses(&mut counts).into_iter().for_each(|(reason, count)| lost[reason] = *count);
    let number_or = |value: f64| if value.is_finite() { value.max(0.0) } else { 0.0 };
    Report {
        holder: Holder { cell_epoch, ..node },
        current: (number > 0).then_some(Current { number, issued }),
        newest: (newest_epoch, newest_number),
        runs_out: report.runs_out,
        seen: StepInput {
            opportunities: counts.opportunities,
            value_sum: number_or(counts.value_sum),
            price_sum_micros: number_or(counts.price_sum_micros),
            ratios,
            takes: counts.takes,
            taken_micros: counts.taken_micros,
            lost,
            ..StepInput::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_arrives_as_it_was_sent() {
        let mut lost = Losses::default();
        for (at, reason) in
            [LostReason::NoSlot, LostReason::FrequencyCap, LostReason::RelevanceFloor].iter().enumerate()
        {
            lost[*reason] = at as u64 + 1;
        }
        let mut ratios = [0.0; SAMPLES];
        ratios[..2].copy_from_slice(&[0.5, 0.25]);
        let report = Report {
            holder: Holder { node_id: 2, boot_id: 3, cell_epoch: 4 },
            current: Some(Current { number: 7, issued: 9 }),
            newest: (4, 7),
            runs_out: true,
            seen: StepInput {
                opportunities: 2,
                value_sum: 1.5,
                price_sum_micros: 8.0,
                ratios,
                takes: 1,
                taken_micros: 4,
                lost,
                ..StepInput::default()
            },
        };
        let side = ShardSide::new(ShardId(0), 100);
        let cell = Arc::new(Cell::listed(side, (5, 1), listing::view(Default::default())));
        let wire = to_wire(&Sent { cell, report, shrinks: Vec::new() });
        assert_eq!((wire.campaign, wire.incarnation), (5, 1));
        assert_eq!(from_wire(Holder { cell_epoch: 0, ..report.holder }, wire), report);
    }
}
