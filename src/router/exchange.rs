//! The exchange between cells and the leaders of their shards.
//!
//! A cell on a follower reports its traffic to the leader. The leader queues the report for the campaign's actor, and
//! answers with the current weights and with any allowance that was granted to that cell.
//!
//! A node calls each leader once a second, because its cells may issue tokens only while the leader answers. That
//! *regular call* has the reports that ask for nothing. Its answer also has the leader's clock, and the heartbeats of the
//! catalog's watches. A report that asks for an allowance causes a further call at the next tick.
//!
//! Some reports are [`Carried`] by the router's calls for tokens instead.

mod answer;
mod carried;
mod listeners;
mod takes;
mod wire;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use andante_actor::{
    cell::{Cell, HolderState},
    shard::Role,
};
use andante_campaign::{
    controller::{schedule::CALL_EVERY_MS, sharing::TrafficUpdate},
    proto::{Holder, Shrink},
};
use andante_cluster::{NodeId, ShardId};
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::time::{Duration, Instant, MissedTickBehavior, interval_at};

use self::listeners::Listeners;
pub(crate) use self::{
    carried::Carried,
    listeners::count_listeners,
    takes::{SHARED_REQUESTS_MAX, SharedCalls},
};
use crate::{peer::v1, topology::Topology};

/// The most reports in one call. Further cells wait for the next call.
const CELLS_MAX: usize = 4_096;
/// The timeout of a call. It is well below the time for which cells issue tokens without an answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A stopping node begins no further call after this time. Closings return the money that it could not.
const GIVE_BACK_FOR: Duration = Duration::from_secs(3);
/// While nodes issue tokens that other replicas must count for frequency caps, those replicas call at this interval.
const TICKS_BETWEEN_CALLS: u64 = 2;

/// One node's part in the exchange, both as a follower and as a leader.
pub struct Exchange {
    topology: Arc<Topology>,
    tick_ms: u64,
    /// The expiry, the shard and the campaign of each allowance that this node holds as a follower.
    expiries: Mutex<BTreeSet<(u64, ShardId, u64)>>,
    /// The node is stopping, and accepts no new allowance.
    stopping: AtomicBool,
    listeners: Listeners,
}

/// What a call to one node is about.
#[derive(Clone, Default)]
struct Subjects {
    /// The shards that the node leads.
    led: Vec<ShardId>,
    /// The shards that this node watches there.
    watched: Vec<u32>,
}

/// The timing of the calls to one node, in monotonic milliseconds.
struct Timing {
    called_ms: u64,
    /// The next regular call. Further calls do not move it, because the timers of cells are set to it.
    regular_ms: u64,
    /// A call is waiting for its answer.
    is_busy: bool,
}

/// A report that waits for the leader's answer.
struct Sent {
    cell: Arc<Cell>,
    report: TrafficUpdate,
    shrinks: Vec<Shrink>,
}

impl Exchange {
    /// Creates an exchange that calls each leader at most once in a tick.
    pub fn new(topology: Arc<Topology>, tick_ms: u64) -> Arc<Self> {
        let listeners = Listeners::new(topology.host.identity().boot_id);
        Arc::new(Self { topology, tick_ms, expiries: Mutex::default(), stopping: AtomicBool::new(false), listeners })
    }

    /// Calls the leaders at each tick, until the task is aborted.
    pub async fn run(self: Arc<Self>) {
        // The ticks of all nodes begin together.
        let first = Instant::now() + Duration::from_millis(self.tick_ms - self.topology.clock.now_ms() % self.tick_ms);
        let mut ticks = interval_at(first, Duration::from_millis(self.tick_ms));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut calls = FuturesUnordered::new();
        let mut timings: BTreeMap<NodeId, Timing> = BTreeMap::new();
        loop {
            tokio::select! {
                biased;
                Some(node) = calls.next() => {
                    timings.entry(node).and_modify(|timing| timing.is_busy = false);
                }
                _ = ticks.tick() => {
                    if !self.begin_tick() {
                        continue;
                    }
                    let now_ms = self.topology.clock.monotonic_ms();
                    let peers = self.peers();
                    timings.retain(|node, timing| timing.is_busy || peers.contains_key(node));
                    for (node, subjects) in peers {
                        let new = Timing { called_ms: 0, regular_ms: now_ms, is_busy: false };
                        if let Some(reports) = self.due_call(node, &subjects, timings.entry(node).or_insert(new), now_ms) {
                            calls.push(self.call(node, subjects, reports));
                        }
                    }
                }
            }
        }
    }

    /// The reports of the call to this node that is due now. It is `None` if no call is due.
    fn due_call(&self, node: NodeId, subjects: &Subjects, timing: &mut Timing, now_ms: u64) -> Option<Vec<Sent>> {
        if timing.is_busy {
            return None;
        }
        let reports = self.reports(&subjects.led, timing.regular_ms);
        let is_regular = now_ms >= timing.regular_ms;
        let has_issued = subjects.led.iter().any(|shard| self.topology.local(*shard).has_issued());
        let expects_issued = now_ms >= timing.called_ms + TICKS_BETWEEN_CALLS * self.tick_ms
            && self.listeners.expects_more(node, now_ms);
        if !is_regular && reports.is_empty() && !has_issued && !expects_issued {
            return None;
        }
        // If some reports did not fit, the next call is a regular one too.
        if is_regular && reports.len() < CELLS_MAX {
            timing.regular_ms = now_ms + until_regular_ms(node, self.topology.clock.now_ms(), self.tick_ms);
        }
        timing.called_ms = now_ms;
        timing.is_busy = true;
        Some(reports)
    }

    /// Returns all tokens that this node holds as a follower, because the node is stopping.
    pub async fn give_back(&self) {
        self.stopping.store(true, Ordering::Release);
        self.wake_expired(u64::MAX);
        let deadline = Instant::now() + GIVE_BACK_FOR;
        let calls = self.peers().into_iter().map(|(node, subjects)| async move {
            loop {
                let reports = self.reports(&subjects.led, 0);
                let is_last = reports.len() < CELLS_MAX;
                self.call(node, subjects.clone(), reports).await;
                if is_last || Instant::now() >= deadline {
                    return;
                }
            }
        });
        join_all(calls).await;
    }

    /// Answers another node's call, for the shards that this node leads.
    pub fn answer(&self, request: v1::ExchangeRequest) -> v1::ExchangeResponse {
        let node = Holder { node_id: request.node_id, boot_id: request.boot_id, cell_epoch: 0 };
        let monotonic_ms = self.topology.clock.monotonic_ms();
        let mut leads = Vec::new();
        let mut quarantined = Vec::new();
        for shard in self.topology.shards.iter().filter(|shard| shard.role() == Role::Leading) {
            let Some((applied_index, _)) = self.topology.position(shard.id) else { continue };
            if request.is_cap_memory_full && !request.uncounted_shards.contains(&shard.id.0) {
                shard.local.note_cap_memory_full(monotonic_ms);
            }
            let is_cap_memory_full = shard.local.is_cap_memory_full(monotonic_ms);
            leads.push(v1::LedShard { shard: shard.id.0, applied_index, is_cap_memory_full });
            quarantined.extend(shard.local.quarantined());
        }
        let cells = request.cells.into_iter().map(|report| answer::answer(&self.topology, node, report)).collect();
        let (handed_out, position) =
            self.share_listeners(request.node_id, request.handed_out, request.position, &request.uncounted_shards);
        v1::ExchangeResponse {
            leads,
            cells,
            quarantined,
            handed_out,
            position,
            heartbeats: self.topology.heartbeats(request.node_id, &request.watched_shards),
            wall_ms: self.topology.clock.wall_ms(),
            verified_ms: self.topology.clock.verified_ms().unwrap_or(0),
        }
    }

    /// Does the local work of a tick. Returns whether the node should call the leaders.
    fn begin_tick(&self) -> bool {
        let directory = self.topology.host.directory().borrow().clone();
        self.keep_issued(directory.nodes.len() < 2);
        if self.stopping.load(Ordering::Acquire) {
            return false;
        }
        self.wake_expired(self.topology.clock.now_ms());
        self.topology
            .shards
            .iter()
            .filter(|shard| shard.local.awaits_log())
            .for_each(|shard| self.follow_log(shard.id));
        true
    }

    /// Wakes the cells whose allowances expired before this time, so that they return their unissued tokens.
    fn wake_expired(&self, now_ms: u64) {
        let mut expiries = self.expiries.lock();
        let later = expiries.split_off(&(now_ms, ShardId(0), 0));
        let expired = std::mem::replace(&mut *expiries, later);
        drop(expiries);
        for (_, shard, campaign) in expired {
            self.topology.catalog.cell(shard, campaign).iter().for_each(|cell| cell.schedule().wake_now());
        }
    }

    /// Tells a shard's cells how far this node has followed the log, through its replica or through its catalog.
    fn follow_log(&self, shard: ShardId) {
        let applied_index = self.topology.position(shard).map(|(applied, _)| applied);
        if let Some(index) = applied_index.or_else(|| self.topology.catalog.followed_index(shard)) {
            self.topology.local(shard).follow_log(index);
        }
    }

    /// The other nodes that lead shards, or at which this node watches some.
    fn peers(&self) -> BTreeMap<NodeId, Subjects> {
        let mut peers: BTreeMap<NodeId, Subjects> = BTreeMap::new();
        for shard in self.topology.shards.iter().filter(|shard| !shard.local.hosts_actors()) {
            if let Some(leader) = self.topology.remote_leader(shard.id) {
                peers.entry(leader).or_default().led.push(shard.id);
            }
            if let Some(node) = self.topology.watching.node(shard.id) {
                peers.entry(node).or_default().watched.push(shard.id.0);
            }
        }
        peers
    }

    /// The reports of the cells of these shards that are due now, if the next regular call is at this monotonic time.
    fn reports(&self, shards: &[ShardId], regular_ms: u64) -> Vec<Sent> {
        let node = this_node(&self.topology);
        let at = self.topology.clock.moment();
        let mut reports = Vec::new();
        for shard in shards.iter().filter_map(|shard| self.topology.shards.get(*shard)) {
            for (campaign, reason) in shard.local.take_woken(at.monotonic_ms) {
                let Some(cell) = self.topology.catalog.cell(shard.id, campaign) else { continue };
                let stopping = self.stopping.load(Ordering::Acquire);
                if !cell.schedule().poll_report(reason, at, regular_ms) && !stopping {
                    continue;
                }
                if reports.len() >= CELLS_MAX {
                    cell.schedule().wake_now();
                    continue;
                }
                let (report, shrinks) = if stopping {
                    cell.follower().final_report(node, at)
                } else {
                    cell.follower().report(node, at, || shard.next_epoch())
                };
                // A former leader holds an allowance that no answer has brought.
                self.wake_at_expiry(&cell);
                reports.push(Sent { cell, report, shrinks });
            }
        }
        reports
    }

    /// Calls a node and applies its answer. Returns that node.
    async fn call(&self, leader: NodeId, subjects: Subjects, sent: Vec<Sent>) -> NodeId {
        let Subjects { led: shards, watched: watched_shards } = subjects;
        let Holder { node_id, boot_id, .. } = this_node(&self.topology);
        let issued = self.take_issued(&shards);
        let position = self.listeners.known(leader);
        let now_ms = self.topology.clock.now_ms();
        let cells =
            sent.iter().map(|sent| wire::cell_to_wire(&sent.cell, &sent.report, &sent.shrinks, now_ms)).collect();
        let uncounted = self.uncounted(&shards);
        let handed_out = issued.clone();
        let uncounted_shards = uncounted.clone();
        let is_cap_memory_full = self.topology.cap_memory().is_full();
        let request = v1::ExchangeRequest {
            node_id,
            boot_id,
            cells,
            handed_out,
            position,
            uncounted_shards,
            is_cap_memory_full,
            watched_shards,
        };
        self.topology.metrics.reports_sent.inc_by(sent.len() as u64);
        let called_ms = self.topology.clock.monotonic_ms();
        let Ok(answer) = self.topology.links.exchange(leader, request, Instant::now() + TIMEOUT).await else {
            // Shrinks are idempotent and are sent again. The traffic counts are dropped, since only pacing uses them.
            sent.into_iter().for_each(|Sent { cell, shrinks, .. }| cell.tokens().add_shrinks(shrinks));
            self.put_back_issued(issued);
            return leader;
        };
        if answer.wall_ms != 0 {
            self.topology.note_clock(leader, answer.wall_ms, answer.verified_ms, called_ms);
        }
        answer.heartbeats.into_iter().for_each(|heartbeat| self.topology.watching.deliver(leader, heartbeat));
        if !issued.is_empty() || !answer.handed_out.is_empty() {
            self.listeners.note_shared(leader, called_ms);
        }
        // The cells must count other nodes' tokens before the answer lets them issue for longer.
        // If a replica has arrived during the call, the next call reads the same positions again, with its tokens.
        let read_until = if self.uncounted(&shards) == uncounted { answer.position } else { position };
        self.learn_listeners(leader, answer.handed_out, position..read_until);
        for v1::LedShard { shard, applied_index, is_cap_memory_full } in answer.leads {
            if let Some(shard) = shards.iter().copied().find(|asked| asked.0 == shard) {
                if is_cap_memory_full {
                    self.topology.local(shard).note_cap_memory_full(called_ms);
                }
                self.topology.local(shard).leader_answered(called_ms, applied_index);
                self.follow_log(shard);
            }
        }
        sent.into_iter().zip(answer.cells).for_each(|(sent, answer)| self.apply(sent, answer));
        for campaign in answer.quarantined {
            let cell = self.topology.catalog.cell(self.topology.host.shard_of(campaign), campaign);
            cell.iter().for_each(|cell| cell.follower().actor_failed(HolderState::Quarantined));
        }
        leader
    }

    fn apply(&self, Sent { cell, report, shrinks }: Sent, answer: v1::CellAnswer) {
        let answer = wire::answer_from_wire(answer, &cell.view().qualities);
        let Some(answer) = answer else { return cell.tokens().add_shrinks(shrinks) };
        cell.follower().apply(&report, answer);
        self.wake_at_expiry(&cell);
    }

    /// Has a cell return its unissued tokens when its current allowance expires, even if it gets no more traffic.
    fn wake_at_expiry(&self, cell: &Cell) {
        if let Some(block) = cell.tokens().block() {
            self.expiries.lock().insert((block.issue_until_ms, cell.shard.id, cell.key));
        }
    }
}

/// The time from a regular call to this node until the next one is due.
///
/// All nodes call a leader at the same moment of each second, so that their requests for allowances share a log entry. The
/// moments of the leaders differ, which spreads a node's reports over the second.
fn until_regular_ms(leader: NodeId, now_ms: u64, tick_ms: u64) -> u64 {
    let moment_ms = leader % (CALL_EVERY_MS / tick_ms) * tick_ms;
    // A tick that comes a little early still counts.
    let since_ms = (now_ms + CALL_EVERY_MS + tick_ms / 2 - moment_ms) % CALL_EVERY_MS;
    CALL_EVERY_MS - since_ms
}

/// This node as a holder, without a cell's epoch.
fn this_node(topology: &Topology) -> Holder {
    let identity = topology.host.identity();
    Holder { node_id: identity.node_id, boot_id: identity.boot_id, cell_epoch: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_callers_of_a_leader_meet_at_its_moment_and_then_call_once_a_second() {
        for now_ms in [7_000, 7_249, 7_250, 7_299, 7_300, 7_301, 7_999] {
            let due_ms = now_ms + until_regular_ms(13, now_ms, 100);
            assert_eq!(due_ms, if now_ms < 7_250 { 7_250 } else { 8_250 }, "{now_ms}");
        }
        assert_eq!([10, 30, 700, 1_000].map(|tick_ms| until_regular_ms(0, 5_000, tick_ms)), [995, 985, 650, 500]);
    }
}
