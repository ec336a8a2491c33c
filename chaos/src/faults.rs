//! Faults. Each has its own file and a line in one of the lists: [`ALL`], [`OF_OPERATIONS`] if it needs operations,
//! [`OCCASIONAL`] if it comes only once or twice in a run, [`LASTING`] if the cluster must work before it ends, or
//! [`MISTAKES`] if it is an operator's mistake.

mod actor_panics;
mod bad_disk;
mod clock_drift;
mod clock_jump;
mod clock_wrong_at_start;
mod cloned_node;
mod crash;
mod disk_full;
mod disk_lost;
mod executor_crash;
mod held_messages;
mod lasting;
mod latency;
mod link_cut;
mod lost_messages;
mod lost_volume;
mod majority_lost;
mod new_addresses;
mod old_copy;
mod one_way_partition;
mod partition;
mod power_loss;
mod rolling_repair;
mod second_node_off;
mod serve_only_stop;
mod shrinking;
mod slow_disk;
mod snapshot_crash;
mod stop_after_crash;
mod stop_check;
mod sync_error;
mod upgrade;
mod zone_outage;

use turmoil::Sim;

use crate::{
    dice::Dice,
    plan::{Injection, Plan},
    world::{End, Link, World},
};

/// The shape of a fault: its duration, the hosts that it affects, and its strength.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shape {
    /// Milliseconds.
    pub for_ms: u64,
    /// Positions of hosts, nodes first.
    pub on: Vec<u32>,
    /// Its strength; each fault defines the unit.
    pub amount: i64,
}

/// What the positions in a fault's `on` may name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Targets {
    /// Only nodes.
    Nodes,
    /// Nodes, clients and the serve-only node.
    Hosts,
    /// The fault finds its target by itself, and ignores `on`.
    OwnChoice,
}

/// One kind of fault.
pub trait Fault: Sync {
    /// Its name in plans and reports.
    fn name(&self) -> &'static str;
    /// How often it comes, relative to the others, in a plan that has it.
    fn weight(&self) -> u64 {
        10
    }
    /// Whether messages between the affected hosts and the others are late or lost while it lasts.
    fn disturbs_network(&self) -> bool {
        false
    }
    /// What it can affect.
    fn targets(&self) -> Targets {
        Targets::Nodes
    }

    /// Draws one; `None`: the plan's cluster can't have it.
    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape>;
    /// Begins it; `None`: there is nothing to affect now.
    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End>;
}

/// Faults of all clusters.
pub const ALL: &[&dyn Fault] = &[
    &partition::Partition,
    &one_way_partition::OneWayPartition,
    &held_messages::HeldMessages,
    &lost_messages::LostMessages,
    &latency::Latency,
    &crash::Crash,
    &power_loss::PowerLoss,
    &snapshot_crash::SnapshotCrash,
    &actor_panics::ActorPanics,
    &sync_error::SyncError,
    &disk_full::DiskFull,
    &slow_disk::SlowDisk,
    &disk_lost::DiskLost,
    &clock_jump::ClockJump,
    &clock_drift::ClockDrift,
];

/// Faults of clusters whose shards are moved.
pub const OF_OPERATIONS: &[&dyn Fault] = &[&executor_crash::ExecutorCrash];

/// The fault that each plan with a serve-only node has once.
pub const OF_SERVE_ONLY: &dyn Fault = &serve_only_stop::ServeOnlyStop;

/// Faults that come only once or twice in a run, in addition to the others.
pub const OCCASIONAL: &[&dyn Fault] = &[&new_addresses::NewAddresses, &link_cut::LinkCut, &zone_outage::ZoneOutage];

/// Mistakes of operators, and how they are mended. A plan has one at most, and no other fault comes with it or after
/// it: what must become of it is certain then.
pub const MISTAKES: &[&dyn Fault] = &[
    &cloned_node::ClonedNode,
    &old_copy::OldCopy,
    &lost_volume::LostVolume,
    &second_node_off::SecondNodeOff,
    &shrinking::Shrinking,
    &majority_lost::MajorityLost,
    &clock_wrong_at_start::ClockWrongAtStart,
];

/// Faults that do not heal before progress is checked. A plan has one at most, after all its other faults.
pub const LASTING: &[&dyn Fault] = &[
    &lasting::SlowDisks,
    &lasting::SlowLinks,
    &bad_disk::BadDisk,
    &rolling_repair::RollingRepair,
    &stop_after_crash::StopAfterCrash,
];

/// Every kind of fault, including the mistakes.
pub fn kinds() -> impl Iterator<Item = &'static dyn Fault> {
    ALL.iter()
        .chain(OF_OPERATIONS)
        .chain(OCCASIONAL)
        .chain(LASTING)
        .chain(MISTAKES)
        .copied()
        .chain([OF_SERVE_ONLY, &upgrade::Upgrade])
}

/// The fault of this name.
pub fn by_name(name: &str) -> Option<&'static dyn Fault> {
    kinds().find(|fault| fault.name() == name)
}

/// A position among the nodes.
fn any_node(plan: &Plan, dice: &Dice) -> u32 {
    dice.below(plan.nodes as usize) as u32
}

/// The links from a group of hosts to the others.
fn across(world: &World, group: &[u32]) -> Vec<Link> {
    let hosts = world.hosts();
    let inside = |position: &usize| group.contains(&(*position as u32));
    let mut links = Vec::new();
    let positions = 0..hosts.len();
    for one in positions.clone().filter(inside) {
        for other in positions.clone().filter(|other| !inside(other)) {
            links.push((hosts[one].clone(), hosts[other].clone()));
        }
    }
    links
}

/// Applies a change to links, and undoes it in the end. `had_effect` decides by the number of messages sent over these
/// links meanwhile.
fn disturb(
    world: &mut World,
    links: Vec<Link>,
    change: impl Fn(&mut Sim<'_>, &str, &str) + 'static,
    undo: impl Fn(&mut Sim<'_>, &str, &str) + 'static,
    had_effect: impl Fn(u64) -> bool + 'static,
) -> End {
    let before = sent(world, &links);
    let changed = links.clone();
    let change = world.change_links(Box::new(move |sim| {
        changed.iter().for_each(|(from, to)| change(sim, from, to));
    }));
    Box::new(move |world| {
        world.restore_links(change, |sim| links.iter().for_each(|(from, to)| undo(sim, from, to)));
        had_effect(sent(world, &links) - before)
    })
}

/// How many messages were sent over links so far.
fn sent(world: &World, links: &[Link]) -> u64 {
    links.iter().map(|(from, to)| world.traffic.count(from, to)).sum()
}

/// Some hosts, at least one node among them and not all of them: one side of a partition. Clients are on either side.
fn one_side(plan: &Plan, dice: &Dice) -> Vec<u32> {
    let hosts: Vec<u32> = (0..plan.hosts()).collect();
    let node = any_node(plan, dice);
    let others: Vec<u32> = hosts.iter().copied().filter(|host| *host != node).collect();
    let further = dice.within(0..=others.len() as u64 / 2) as usize;
    let mut side = dice.several(&others, further);
    side.push(node);
    side.sort_unstable();
    side
}
