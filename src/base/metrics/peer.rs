//! Calls to the routers of other nodes.

use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};
use tokio::time::Instant;

use super::{
    DurationHistogram,
    registrar::{GaugeBy, Label, Registrar},
};

/// What a call to another node requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerCall {
    /// Bids for candidates.
    Score,
    /// Tokens.
    Take,
    /// Campaigns.
    Read,
    /// The catalog of a shard.
    Watch,
    /// The state of its catalog.
    Vitals,
    /// The campaigns of a shard, for a backup.
    Backup,
    /// A part of a shard's log, for the archive.
    Log,
    /// Allowances and weights for this node's cells.
    Exchange,
}

impl PeerCall {
    /// All calls, in the order of their numbers.
    pub const ALL: [PeerCall; 8] = [
        PeerCall::Score,
        PeerCall::Take,
        PeerCall::Read,
        PeerCall::Watch,
        PeerCall::Vitals,
        PeerCall::Backup,
        PeerCall::Log,
        PeerCall::Exchange,
    ];

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            PeerCall::Score => "score",
            PeerCall::Take => "take",
            PeerCall::Read => "read",
            PeerCall::Watch => "watch",
            PeerCall::Vitals => "vitals",
            PeerCall::Backup => "backup",
            PeerCall::Log => "log",
            PeerCall::Exchange => "exchange",
        }
    }

    /// Its gRPC method: service `/` name.
    pub fn rpc(self) -> &'static str {
        match self {
            PeerCall::Score => "andante.peer.v1.RouterService/Score",
            PeerCall::Take => "andante.peer.v1.RouterService/Take",
            PeerCall::Read => "andante.peer.v1.RouterService/ReadCampaigns",
            PeerCall::Watch => "andante.peer.v1.RouterService/WatchCatalog",
            PeerCall::Vitals => "andante.peer.v1.RouterService/ReadVitals",
            PeerCall::Backup => "andante.peer.v1.RouterService/BackUpShard",
            PeerCall::Log => "andante.peer.v1.RouterService/ReadShardLog",
            PeerCall::Exchange => "andante.peer.v1.RouterService/Exchange",
        }
    }
}

/// How a call ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerOutcome {
    /// Answered.
    Answered,
    /// No answer before the deadline.
    Deadline,
    /// No such node, no connection, or a broken one.
    Unreachable,
    /// Too much in flight.
    Overloaded,
    /// The other node can't do it, or not now.
    Refused,
    /// The caller no longer waits.
    Cancelled,
}

const OUTCOMES: [PeerOutcome; 6] = [
    PeerOutcome::Answered,
    PeerOutcome::Deadline,
    PeerOutcome::Unreachable,
    PeerOutcome::Overloaded,
    PeerOutcome::Refused,
    PeerOutcome::Cancelled,
];

impl PeerOutcome {
    fn name(self) -> &'static str {
        match self {
            PeerOutcome::Answered => "answered",
            PeerOutcome::Deadline => "deadline",
            PeerOutcome::Unreachable => "unreachable",
            PeerOutcome::Overloaded => "overloaded",
            PeerOutcome::Refused => "refused",
            PeerOutcome::Cancelled => "cancelled",
        }
    }
}

/// Counts calls to other nodes.
#[derive(Debug)]
pub struct PeerMetrics {
    calls: [PerCall; PeerCall::ALL.len()],
    in_flight: GaugeBy<u64>,
}

#[derive(Debug)]
struct PerCall {
    duration: DurationHistogram,
    outcomes: [Counter; OUTCOMES.len()],
}

impl PeerMetrics {
    pub(super) fn register(registrar: &mut Registrar) -> Self {
        let calls: Family<[(&'static str, &'static str); 2], Counter> =
            registrar.add("peer", "calls", "Calls to other nodes, excluding Raft, by kind of call and result");
        let duration: Family<Label<&'static str>, DurationHistogram> = registrar.add(
            "peer_duration",
            "seconds",
            "Duration of calls to other nodes, excluding Raft, by kind of call",
        );
        let in_flight =
            registrar.add("peer_in_flight", "calls", "Unanswered calls to other nodes, excluding Raft, by node");
        let calls = PeerCall::ALL.map(|call| PerCall {
            duration: duration.get_or_create(&[("call", call.name())]).clone(),
            outcomes: OUTCOMES
                .map(|outcome| calls.get_or_create(&[("call", call.name()), ("outcome", outcome.name())]).clone()),
        });
        Self { calls, in_flight }
    }

    /// The calls of this kind that have ended, whatever their outcome.
    pub fn count(&self, call: PeerCall) -> u64 {
        self.calls[call as usize].outcomes.iter().map(Counter::get).sum()
    }

    /// Calls to a node that are not answered yet.
    pub fn in_flight(&self, node: u64) -> Gauge {
        self.in_flight.get_or_create(&[("node", node)]).clone()
    }

    /// Removes the series of a node that has left the cluster.
    pub fn forget(&self, node: u64) {
        self.in_flight.remove(&[("node", node)]);
    }

    /// A call begins. It ends with [`PeerGuard::finish`]; a guard that is dropped counts as cancelled.
    pub fn begin<'a>(&'a self, in_flight: &'a Gauge, call: PeerCall) -> PeerGuard<'a> {
        in_flight.inc();
        PeerGuard { call: &self.calls[call as usize], in_flight, begun: Instant::now(), ended: None }
    }
}

/// A call in flight.
#[derive(Debug)]
#[must_use = "dropping it counts the call as cancelled"]
pub struct PeerGuard<'a> {
    call: &'a PerCall,
    in_flight: &'a Gauge,
    begun: Instant,
    /// The outcome, and the time that it took.
    ended: Option<(PeerOutcome, u64)>,
}

impl PeerGuard<'_> {
    /// Counts the outcome and the time that it took.
    pub fn finish(mut self, outcome: PeerOutcome, micros: u64) {
        self.ended = Some((outcome, micros));
    }
}

impl Drop for PeerGuard<'_> {
    fn drop(&mut self) {
        let (outcome, micros) =
            self.ended.unwrap_or_else(|| (PeerOutcome::Cancelled, self.begun.elapsed().as_micros() as u64));
        self.in_flight.dec();
        self.call.duration.observe_micros(micros);
        self.call.outcomes[outcome as usize].inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_outcomes_are_listed_by_number() {
        assert!(PeerCall::ALL.iter().enumerate().all(|(i, call)| *call as usize == i));
        assert!(OUTCOMES.iter().enumerate().all(|(i, outcome)| *outcome as usize == i));
    }
}
