//! All machines of one of three zones stop, and come back together.

use std::{collections::BTreeSet, sync::atomic::Ordering};

use andante_actor::shard::Role;
use andante_cluster::host::Leadership;

use super::{Dice, End, Fault, Injection, Plan, Shape, World, any_node};
use crate::plan::{ZONE_OUTAGE, ZONES};

/// The time in which the other zones must take over.
const TAKE_OVER_MS: u64 = 8_000;

pub(super) struct ZoneOutage;

impl Fault for ZoneOutage {
    fn name(&self) -> &'static str {
        ZONE_OUTAGE
    }

    fn draw(&self, plan: &Plan, dice: &Dice) -> Option<Shape> {
        let zone = any_node(plan, dice) % ZONES;
        let on = (0..plan.nodes).filter(|node| node % ZONES == zone).collect();
        (plan.nodes >= ZONES).then(|| Shape { for_ms: dice.within(TAKE_OVER_MS..=25_000), on, amount: 0 })
    }

    fn begin(&self, world: &mut World, injection: &Injection) -> Option<End> {
        let must_serve = is_alone(&world.plan, injection) && world.is_whole() && world.is_spread_over_zones();
        let nodes = injection.on.iter().map(|node| *node as usize);
        let stopped: Vec<usize> = nodes.filter(|node| !world.is_down(*node)).collect();
        if stopped.is_empty() {
            return None;
        }
        stopped.iter().for_each(|node| world.crash(*node));
        let settles_before = world.monitor.settles.load(Ordering::Relaxed);
        Some(Box::new(move |world| {
            if must_serve {
                match serves(world, settles_before) {
                    Ok(()) => world.monitor.markers.hit("zone-outage-survived"),
                    Err(what) => world.monitor.broken("zones", format!("without one zone, {what}"), world.now_ms()),
                }
            }
            stopped.iter().for_each(|node| world.start(*node));
            true
        }))
    }
}

/// Whether the outage is long enough for the other zones to take over, and nothing else can keep them from it.
fn is_alone(plan: &Plan, outage: &Injection) -> bool {
    let is_near = |other: &Injection| {
        other.at_ms <= outage.at_ms + outage.for_ms && outage.at_ms <= other.at_ms + other.for_ms + TAKE_OVER_MS
    };
    let others_are_near = plan.schedule.iter().any(|other| other != outage && is_near(other));
    outage.for_ms >= TAKE_OVER_MS && !(others_are_near || plan.load.operations || plan.load.restores || plan.beyond)
}

fn serves(world: &World, settles_before: u64) -> Result<(), String> {
    let replicas = world.replicas().into_iter().map(|(_, shard)| shard);
    let led: BTreeSet<_> = replicas.filter(|shard| shard.role() == Role::Leading).map(|shard| shard.id).collect();
    if led.len() < world.plan.shards as usize {
        return Err(format!("only the shards {led:?} have a leader"));
    }
    let mut leaderships = world.running().map(|(_, node)| *node.host().directory_leadership().borrow());
    if !leaderships.any(|leadership| matches!(leadership, Leadership::Leader { .. })) {
        return Err("the directory has no leader".into());
    }
    if world.monitor.settles.load(Ordering::Relaxed) == settles_before {
        return Err("nothing was billed".into());
    }
    Ok(())
}
