//! Runs the [balancer](crate::placement::balancer) while this node leads the directory.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    Host, Leadership,
    config::Balancing,
    operations::note_sizes,
    report::{load_of, reports},
    shared::Shared,
};
use crate::{
    GroupId,
    placement::{
        balancer::{Balancer, Decision, Look, look_every},
        load::Loads,
        membership::VOTER_LAG,
    },
    proto::{directory_command::Command, directory_reply::Reply},
    report::{GroupReport, NodeReport},
};

/// The timeout for the nodes' reports, and for the command that begins an operation.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A replica that has not answered its leader for longer is not working.
const REPLY_WITHIN_MS: u64 = 3_000;

impl Host {
    /// Sets how the cluster is balanced. Every node needs the same value, because each can plan or lead the directory.
    pub fn set_balancing(&self, balancing: Balancing) {
        self.shared.balancing.send_if_modified(|now| std::mem::replace(now, balancing) != *now);
    }
}

/// Runs for ever. A new setting or a new leader of the directory begins with a new period.
pub(super) async fn auto_balance(shared: Arc<Shared>) {
    let Some(mut leadership) = shared.leaders.watch(GroupId::DIRECTORY) else { return };
    let mut balancing = shared.balancing.subscribe();
    loop {
        let leads = matches!(*leadership.borrow_and_update(), Leadership::Leader { .. });
        let period = balancing.borrow_and_update().after.filter(|_| leads);
        shared.balancer_waits.lock().clear();
        let alive = tokio::select! {
            changed = leadership.changed() => changed.is_ok(),
            changed = balancing.changed() => changed.is_ok(),
            () = watch_loads(&shared, period.unwrap_or_default()), if period.is_some() => false,
        };
        if !alive {
            return;
        }
    }
}

/// Looks at the cluster regularly, until the node stops.
async fn watch_loads(shared: &Arc<Shared>, period: Duration) {
    let begun = Instant::now();
    let mut balancer = Balancer::default();
    while !shared.gate.is_stopping() {
        sleep(look_every(period)).await;
        let reports = reports(shared, false, Instant::now() + TIMEOUT).await;
        let directory = shared.directory.borrow().clone();
        let mut seen = shared.seen(&directory);
        seen.away.extend(reports.iter().filter(|(_, report)| report.is_err()).map(|(node, _)| (*node, TIMEOUT)));
        let reports: Vec<NodeReport> = reports.into_values().flatten().collect();
        let supported_level = reports.iter().map(|report| report.supported_level).max().unwrap_or(0);
        let at = begun.elapsed();
        let loads = loads_of_working_shards(&reports);
        // A plan for many shards takes too long for an async thread.
        let looked = shared.env.blocking.call_in_background(move || {
            let look = Look { at, period, directory: &directory, seen: &seen, loads: &loads, supported_level };
            (balancer.look(&look), balancer, loads)
        });
        let Some((decision, next, loads)) = looked.await else {
            return tracing::error!("the balancer has panicked, so this node does not rebalance the cluster");
        };
        balancer = next;
        match decision {
            Decision::Stay => shared.balancer_waits.lock().clear(),
            Decision::Wait(why) => {
                if std::mem::replace(&mut *shared.balancer_waits.lock(), why.clone()) != why {
                    tracing::info!(why, "automatic balancing waits");
                }
            }
            Decision::Begin(mut command) => {
                let Some(operation) = &mut command.operation else { continue };
                note_sizes(&mut operation.steps, &loads);
                let why = operation.reason.clone();
                match shared.tell_directory(Command::BeginOperation(*command), Instant::now() + TIMEOUT).await {
                    Ok(Reply::Done(done)) => tracing::info!(operation = done.operation_id, why, "rebalancing"),
                    other => tracing::info!(?other, why, "a rebalance did not begin"),
                }
            }
        }
    }
}

/// The loads of the shards whose replicas all keep up with their leaders.
fn loads_of_working_shards(reports: &[NodeReport]) -> Loads {
    let load = |group: &GroupReport| {
        let led = group.leader.as_ref()?;
        let mut followers = led.followers.iter();
        let works = followers.all(|follower| {
            follower.last_reply_ms_ago <= REPLY_WITHIN_MS && follower.matched + VOTER_LAG >= group.last_log
        });
        Some((GroupId(group.group).shard()?, load_of(led.load.filter(|_| works)?)))
    };
    reports.iter().flat_map(|report| &report.groups).filter_map(load).collect()
}
