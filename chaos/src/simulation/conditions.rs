//! The conditions that a run waits for.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_actor::{
    cell::HolderState,
    shard::{Role, Shard},
};
use andante_campaign::book::CampaignState;
use andante_cluster::{
    ShardId,
    directory::OperationState,
    placement::{REPLICATION, automatic::AFTER_CANCEL},
};
use andante_server::node::Node;

use crate::{
    clock::epoch_ms,
    plan::{ZONE_OUTAGE, ZONES},
    workloads::{campaigns, feed},
    world::World,
};

/// With a longer healing delay, a run ends before the cluster heals.
const HEALS_WITHIN_RUN_MS: u64 = 10_000;

/// How much a workload has done, on all clients.
pub(super) fn done(world: &World, workload: &str) -> u64 {
    world.clients.iter().filter_map(|client| client.done.lock().get(workload).copied()).sum()
}

/// Whether each reader has read and acknowledged all its rows.
pub(super) fn is_feed_read(world: &World) -> bool {
    world.plan.load.feed_limit_bytes == 0 || done(world, "feed") == feed::READERS.len() as u64
}

/// Whether the books were compared with the play log, if the cluster has lost writes.
pub(super) fn is_play_log_audited(world: &World) -> bool {
    !world.is_majority_lost() || done(world, "play log") == 1
}

/// Whether every node runs and is ready, and every shard has one leader. If not, what is missing.
pub(super) fn recovered(world: &World) -> Result<(), String> {
    let mut leaders: BTreeMap<ShardId, usize> = BTreeMap::new();
    for slot in world.slots() {
        let Some(node) = slot.running().filter(|_| !slot.is_stopping()) else {
            return Err(format!("{} is not running", slot.name));
        };
        node.ready().map_err(|why| format!("{} is not ready: {why}", slot.name))?;
    }
    for (_, shard) in world.replicas() {
        *leaders.entry(shard.id).or_default() += usize::from(shard.role() == Role::Leading);
    }
    let count = leaders.values().filter(|leaders| **leaders == 1).count();
    if count == world.shards() as usize { Ok(()) } else { Err(format!("leaders by shard: {leaders:?}")) }
}

/// By shard, campaigns with the number of the next allowance of each.
type NextAllowances = BTreeMap<ShardId, BTreeMap<u64, u32>>;

/// The permanent campaigns that can deliver, according to the leaders of their shards.
pub(super) fn deliverable(world: &World) -> NextAllowances {
    let mut deliverable = NextAllowances::new();
    for shard in leading(world) {
        for campaign in shard.book().campaigns() {
            if campaigns::is_permanent(&campaign.spec.name) && can_deliver(&shard, campaign) {
                deliverable.entry(shard.id).or_default().insert(campaign.key, campaign.next_allowance);
            }
        }
    }
    deliverable
}

/// Whether each of these shards has a leader, and one of these campaigns has received an allowance since. A shard whose
/// campaigns can't deliver any more needs no new allowance.
pub(super) fn granted_since(world: &World, before: &NextAllowances) -> bool {
    let leading = leading(world);
    before.iter().all(|(id, campaigns)| {
        let Some(shard) = leading.iter().find(|shard| shard.id == *id) else { return false };
        let book = shard.book();
        let now = || campaigns.iter().filter_map(|(key, next)| Some((book.campaign(*key)?, *next)));
        now().any(|(campaign, next)| campaign.next_allowance > next)
            || !now().any(|(campaign, _)| can_deliver(shard, campaign))
    })
}

/// The replicas that lead their shards.
fn leading(world: &World) -> Vec<Arc<Shard>> {
    let replicas = world.replicas().into_iter().map(|(_, shard)| shard);
    replicas.filter(|shard| shard.role() == Role::Leading).collect()
}

/// Whether a campaign has money for a delivery and is not quarantined. A pause does not count: the client that paused
/// the campaign resumes it within moments. A campaign with a daily cap may have to wait for the next day. The reserve
/// for late plays is not available for deliveries.
fn can_deliver(shard: &Shard, campaign: &CampaignState) -> bool {
    campaign.free_micros() >= campaign.spec.price_micros
        && campaign.spec.daily_cap_micros == 0
        && shard.cell(campaign.key).is_none_or(|cell| cell.state() != HolderState::Quarantined)
}

/// The open allowances on the first replica that has any, for error messages.
pub(super) fn describe_open(world: &World) -> String {
    let now_ms = epoch_ms() + world.now_ms();
    let describe = |shard: &Shard| {
        let book = shard.book();
        let described: Vec<_> = book
            .campaigns()
            .flat_map(|campaign| campaign.open.values().map(move |allowance| (campaign, allowance)))
            .take(5)
            .map(|(campaign, allowance)| {
                let name = &campaign.spec.name;
                let number = allowance.number;
                let granted_ms = now_ms as i64 - allowance.granted_ms as i64;
                let until_ms = allowance.issue_until_ms as i64 - now_ms as i64;
                let left = allowance.outstanding();
                let n = allowance.n;
                format!(
                    "{name}/{number} {left} of {n}, granted {granted_ms} ms ago, to be handed out for {until_ms} ms"
                )
            })
            .collect();
        (!described.is_empty()).then(|| format!("; open: {}", described.join("; ")))
    };
    world.replicas().iter().find_map(|(_, shard)| describe(shard)).unwrap_or_default()
}

/// Whether no running node knows of an open operation, no node is still to be taken out, and each shard has settled on
/// its target nodes, with as many replicas as the cluster allows.
pub(super) fn no_operations(world: &World) -> bool {
    let most = REPLICATION.min(world.nodes.len());
    let is_over = |(_, node): (usize, Arc<Node>)| {
        let directory = node.host().directory().borrow().clone();
        let mut shards = directory.replicas.values();
        directory.open_operations().next().is_none() && shards.all(|here| here.settled() && here.nodes.len() >= most)
    };
    world.sabotage.leaving.lock().is_empty() && world.running().all(is_over)
}

/// The pause that the cluster makes before it spreads replicas, if an operator has cancelled its latest rebalance.
pub(super) fn rebalance_pause_ms(world: &World) -> u64 {
    let Some((_, node)) = world.running().next() else { return 0 };
    let directory = node.host().directory().borrow().clone();
    let latest = directory.operations.values().rev().find(|operation| operation.is_automatic_rebalance());
    if latest.is_some_and(|operation| operation.state() == OperationState::Cancelled) {
        AFTER_CANCEL.as_millis() as u64
    } else {
        0
    }
}

/// Whether healing has spread each shard over all zones, if it can do so within a run.
pub(super) fn is_spread_again(world: &World) -> bool {
    let Some((_, node)) = world.running().next() else { return false };
    let directory = node.host().directory().borrow().clone();
    let zones: BTreeSet<_> = directory.nodes.values().map(|node| &node.zone).collect();
    let can_heal = (1..=HEALS_WITHIN_RUN_MS).contains(&world.plan.settings.heal_after_ms)
        && zones.len() == ZONES as usize
        && directory.nodes.iter().all(|(id, info)| info.cordon.is_none() && node.host().away(*id).is_none());
    let is_spread = world.is_spread_over_zones();
    if can_heal && is_spread && world.plan.has(ZONE_OUTAGE) {
        world.monitor.markers.hit("zones-spread-again");
    }
    is_spread || !can_heal
}

/// Whether no money is set aside on any replica. Allowances granted by a clock that was ahead do not count: a node
/// can't know at its start that its clock is ahead. Such an allowance stays valid until the clocks reach its time,
/// which may be an hour later. Nor do those from before the loss of a majority, which stay open for a day.
pub(super) fn nothing_open(world: &World) -> bool {
    let now_ms = epoch_ms() + world.now_ms();
    let may_stay = |granted_ms: u64| granted_ms > now_ms || is_before_loss(world, granted_ms);
    let is_returned = |campaign: &CampaignState| {
        campaign.ledger.open_micros() == 0 || campaign.open.values().all(|allowance| may_stay(allowance.granted_ms))
    };
    world.replicas().iter().all(|(_, shard)| shard.book().campaigns().all(is_returned))
}

/// Whether an allowance was granted before most nodes were lost. The clock of its leader may have been ahead.
fn is_before_loss(world: &World, granted_ms: u64) -> bool {
    let ahead_ms = world.plan.skews_ms.iter().copied().max().unwrap_or(0).max(0).unsigned_abs();
    world.majority_lost_ms().is_some_and(|lost_ms| granted_ms <= lost_ms + ahead_ms)
}

/// Whether all that is still open is unused, and was granted after the traffic had ended at this time.
pub(super) fn only_standbys_open(world: &World, traffic_ms: u64) -> bool {
    let has_only_standbys = |campaign: &CampaignState| {
        let mut new = campaign.open.values().filter(|open| !is_before_loss(world, open.granted_ms));
        new.all(|open| open.granted_ms > epoch_ms() + traffic_ms && open.outstanding() == open.n)
    };
    nothing_open(world) || world.replicas().iter().all(|(_, shard)| shard.book().campaigns().all(has_only_standbys))
}

/// Whether all replicas of each shard have applied the same commands. Replicas expire old state by commands, also
/// without load. The directory is small enough to be compared as a whole.
pub(super) fn are_in_sync(world: &World) -> bool {
    let mut applied: BTreeMap<ShardId, Option<u64>> = BTreeMap::new();
    let directories: Vec<_> = world.running().map(|(_, node)| node.host().directory().borrow().clone()).collect();
    directories.windows(2).all(|pair| pair[0] == pair[1])
        && world.running().all(|(_, node)| {
            world.replicas_on(&node).iter().all(|shard| {
                let index = node.host().status(shard.id).applied;
                *applied.entry(shard.id).or_insert(index) == index
            })
        })
}
