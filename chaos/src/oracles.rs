//! Oracles find broken promises. Each has its own file; a new oracle is a file and a line in `all`.

mod backups;
mod balancer;
mod calls;
mod caps;
mod credit;
mod days;
mod deadlines;
mod digests;
mod endings;
mod feed;
mod grace;
mod histories;
mod holders;
mod identities;
mod late;
mod linearizable;
mod listed_caps;
mod listener_cost;
mod operations;
mod opt_ins;
mod organic;
mod overspend;
mod placements;
mod plays;
mod positions;
mod promises;
mod proposals;
mod raft;
mod replies;
mod reservations;
mod restores;
mod reversals;
mod runners_up;
mod situations;
mod slates;
mod statements;
mod told;
mod upgrades;
mod windows;

use std::sync::Arc;

use andante_api::v1;
use andante_campaign::{book::Book, proto};
use andante_cluster::ShardId;
use parking_lot::Mutex;

pub use self::endings::watch_panics;
use crate::{
    events::{Applied, ClientEvent, Event, Measured, NodeEvent, Stored},
    ledger::Ledger,
    markers::Markers,
    monitor::{Monitor, Verdict},
    plan::Plan,
    world::World,
};

/// What an oracle found: nothing wrong, or what is broken.
pub type Found = Result<(), String>;

/// The tracks of a request's candidates, in whichever form the request has them.
fn tracks<'a>(candidates: &'a [v1::Candidate], track_ids: &'a [String]) -> impl Iterator<Item = &'a str> {
    let listed = candidates.iter().map(|candidate| &candidate.track_id);
    listed.chain(track_ids).map(String::as_str)
}

/// Whether an event states a play that is long enough to bill. All campaigns pay for streams, and clients report only
/// lengths that are long enough for every campaign or for none.
fn is_long_play(event: &v1::OutcomeEvent) -> bool {
    let has_length = event.kind() == v1::OutcomeKind::Stream || event.last && event.kind() != v1::OutcomeKind::NotUsed;
    has_length && event.stream_ms >= 30_000
}

/// What clients see of an amount in a campaign's ledger. The ledger of an opt-in counts plays, which cost nothing.
fn money(spec: &proto::Spec, amount: u64) -> u64 {
    if spec.counts_plays { 0 } else { amount }
}

/// Whether an outcome with this status has billed, on time or late.
fn bills(status: proto::OutcomeStatus) -> bool {
    matches!(status, proto::OutcomeStatus::Billed | proto::OutcomeStatus::BilledLate)
}

/// Finds one kind of broken promise. Every oracle receives all events; most use few of them.
pub trait Oracle: Send {
    /// Its name: the class of what it finds.
    fn name(&self) -> &'static str;
    /// A node has applied a command.
    fn applied(&mut self, _applied: &Applied<'_>) -> Found {
        Ok(())
    }
    /// A node's book of a shard was replaced as a whole.
    fn restored(&mut self, _node: usize, _shard: ShardId, _book: &Book) -> Found {
        Ok(())
    }
    /// Something became durable.
    fn stored(&mut self, _stored: &Stored<'_>) -> Found {
        Ok(())
    }
    /// A client has received a reply, or is about to send a request.
    fn client_event(&mut self, _event: &ClientEvent<'_>) -> Found {
        Ok(())
    }
    /// A node's process starts or ends, or its data is lost.
    fn node_event(&mut self, _node: usize, _event: &NodeEvent) -> Found {
        Ok(())
    }
    /// A node's meter of listener cost was read.
    fn measured(&mut self, _measured: &Measured) -> Found {
        Ok(())
    }
    /// Most nodes are lost for good, and one is to go on without them: what they had acknowledged may be lost. Returns
    /// whether the promise holds nevertheless.
    fn majority_lost(&mut self) -> bool {
        true
    }
    /// The simulation has advanced by one tick.
    fn tick(&mut self, _world: &World) -> Found {
        Ok(())
    }
    /// Clients have received all their replies and send no more requests.
    fn clients_finished(&mut self) -> Found {
        Ok(())
    }
    /// All work has ended, and replicas no longer change.
    fn audit(&mut self, _world: &World) -> Found {
        Ok(())
    }
}

/// The oracles of a run.
pub struct Oracles(Mutex<Vec<Box<dyn Oracle>>>);

impl Oracles {
    /// All oracles, for a plan.
    pub fn new(plan: &Plan, markers: &Arc<Markers>, ledger: &Arc<Mutex<Ledger>>) -> Self {
        Self(Mutex::new(all(plan, markers, ledger)))
    }

    /// Keeps only the oracles that need neither the clients' calls nor a steady time.
    pub fn begin_accounting(&self) {
        const KEPT: [&str; 5] = ["overspend", "digests", "raft", "endings", "identities"];
        self.0.lock().retain(|oracle| KEPT.contains(&oracle.name()));
    }

    /// Forgets everything about the former cluster, after the accountant has lost it.
    pub fn begin_new_cluster(&self, plan: &Plan, monitor: &Monitor) {
        *self.0.lock() = all(plan, &monitor.markers, &monitor.ledger);
        self.begin_accounting();
    }

    /// Does the same after a disaster, but the ledger goes on judging what clients are told.
    pub fn outlive_cluster(&self, plan: &Plan, monitor: &Monitor) {
        self.begin_new_cluster(plan, monitor);
        self.0.lock().push(Box::new(told::Told::new(plan, monitor.ledger.clone())));
    }

    /// Shows an event to each oracle.
    pub fn judge(&self, event: Event<'_>) -> Verdict {
        match event {
            Event::Applied(applied) => self.each(|oracle| oracle.applied(applied)),
            Event::Restored(node, shard, book) => self.each(|oracle| oracle.restored(node, shard, book)),
            Event::Stored(stored) => self.each(|oracle| oracle.stored(stored)),
            Event::Client(event) => self.each(|oracle| oracle.client_event(event)),
            Event::Node(node, event) => self.each(|oracle| oracle.node_event(node, event)),
            Event::Measured(measured) => self.each(|oracle| oracle.measured(measured)),
            Event::MajorityLost => {
                self.0.lock().retain_mut(|oracle| oracle.majority_lost());
                Ok(())
            }
        }
    }

    /// Lets each oracle make a check between two ticks, and records a broken promise.
    pub fn inspect(&self, world: &World, check: impl Fn(&mut dyn Oracle, &World) -> Found) {
        if let Err((oracle, what)) = self.each(|oracle| check(oracle, world)) {
            world.monitor.broken(oracle, what, world.now_ms());
        }
    }

    /// Every oracle makes the check even after a finding, because the run continues until the end of the tick.
    fn each(&self, check: impl Fn(&mut dyn Oracle) -> Found) -> Verdict {
        let mut verdict = Ok(());
        for oracle in self.0.lock().iter_mut() {
            let found = check(&mut **oracle).map_err(|what| (oracle.name(), what));
            verdict = verdict.and(found);
        }
        verdict
    }
}

fn all(plan: &Plan, markers: &Arc<Markers>, ledger: &Arc<Mutex<Ledger>>) -> Vec<Box<dyn Oracle>> {
    vec![
        Box::new(overspend::Overspend),
        Box::new(days::Days::new(markers.clone())),
        Box::new(credit::Credit::default()),
        Box::new(opt_ins::OptIns::new(plan, markers.clone())),
        Box::new(proposals::Proposals::new(markers.clone())),
        Box::new(plays::Plays::new(markers.clone())),
        Box::new(promises::Promises::new(markers.clone())),
        Box::new(late::Late::new(markers.clone())),
        Box::new(reversals::Reversals::new(markers.clone())),
        Box::new(feed::Feed::new(plan, markers.clone())),
        Box::new(slates::Slates::new(plan, markers.clone())),
        Box::new(upgrades::Upgrades::new(plan, markers.clone())),
        Box::new(told::Told::new(plan, ledger.clone())),
        Box::new(replies::Replies::new(plan, markers.clone())),
        Box::new(placements::Placements::new(plan)),
        Box::new(holders::Holders::new(plan, markers.clone())),
        Box::new(calls::Calls::new(markers.clone())),
        Box::new(caps::Caps::new(plan, markers.clone())),
        Box::new(listed_caps::ListedCaps::new(markers.clone())),
        Box::new(runners_up::RunnersUp::new(markers.clone())),
        Box::new(positions::Positions::new(markers.clone())),
        Box::new(listener_cost::ListenerCost::new(markers.clone())),
        Box::new(reservations::Reservations::new(markers.clone())),
        Box::new(deadlines::Deadlines::new(plan)),
        Box::new(operations::Operations::new(markers.clone())),
        Box::new(balancer::Balancer::new(plan, markers.clone())),
        Box::new(backups::Backups::new(markers.clone())),
        Box::new(restores::Restores::new(plan, markers.clone())),
        Box::new(digests::Digests::default()),
        Box::new(histories::Histories),
        Box::new(statements::Statements::new(markers.clone())),
        Box::new(endings::Endings),
        Box::new(identities::Identities::default()),
        Box::new(grace::Grace::new(plan)),
        Box::new(raft::Raft::default()),
        Box::new(situations::Situations::new(markers.clone())),
        Box::new(linearizable::Linearizable::new(markers.clone())),
    ]
}
