//! Reports the state of this node's groups, and collects the reports of all nodes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use openraft::{Instant as _, async_runtime::watch::WatchReceiver};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Request;

use super::{Leadership, group::Group, shared::Shared};
use crate::{
    GroupId, NodeId, ShardId,
    placement::load::{Load, Loads},
    proto::ReportRequest,
    report::{FollowerReport, GroupReport, LeaderReport, LoadReport, NodeReport},
};

/// A new leader has measured its load within this time, which takes two samples.
const MEASURED_WITHIN: Duration = Duration::from_secs(4);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// The state of this node's groups, on request with a recent probe of those that it leads.
pub(super) async fn report(shared: &Arc<Shared>, probes: bool, deadline: Instant) -> NodeReport {
    let groups = shared.groups.all();
    let groups = join_all(groups.iter().map(|group| report_group(shared, group, probes, deadline))).await;
    NodeReport {
        node_id: shared.node_id,
        groups,
        disk_low: shared.disk.is_low(),
        links: shared.peers.link_reports(),
        supported_level: shared.feature_level,
        unfit: shared.unfit(shared.node_id).map(|why| why.to_string()).unwrap_or_default(),
        balancer_waits: shared.balancer_waits.lock().clone(),
        stopping: shared.leaders.is_leaving(shared.node_id),
    }
}

async fn report_group(shared: &Shared, group: &Group, probes: bool, deadline: Instant) -> GroupReport {
    let leads = matches!(*group.leadership.borrow(), Leadership::Leader { .. });
    let leader = if leads { Some(report_leader(shared, group, probes, deadline).await) } else { None };
    let term = group.raft.server_metrics().borrow_watched().vote.leader_id.term;
    let applied = group.replica.applied_index().unwrap_or(0);
    GroupReport { group: group.id().0, term, applied, last_log: group.log.last().map_or(0, |id| id.index), leader }
}

async fn report_leader(shared: &Shared, group: &Group, probes: bool, deadline: Instant) -> LeaderReport {
    let probe =
        if probes { Some(group.probe(&shared.env.clock, shared.write_allowance(), deadline).await) } else { None };
    let metrics = group.raft.metrics().borrow_watched().clone();
    let last_replies = metrics.heartbeat.unwrap_or_default();
    // The copy of the directory on a serve-only node is not a replica that anything relies on.
    let directory = shared.directory.borrow().clone();
    let counts = |node: &NodeId| *node != shared.node_id && !directory.serve_only.contains_key(node);
    let followers = metrics.replication.unwrap_or_default().into_iter().filter(|(id, _)| counts(id));
    let members = &metrics.membership_config;
    let load = shared.meter.load(group.id()).map(|load| LoadReport { bytes: shared.sizes.bytes(group.id()), ..load });
    LeaderReport {
        probe_micros: probe.as_ref().map_or(0, |probe| probe.micros),
        probe_error: probe.map(|probe| probe.error).unwrap_or_default(),
        voters: members.voter_ids().collect(),
        learners: members
            .membership()
            .non_write_voter_ids()
            .filter(|id| !directory.serve_only.contains_key(id))
            .collect(),
        load,
        followers: followers
            .map(|(node_id, matched)| {
                let transfer = shared.peers.transfer(group.id(), node_id);
                FollowerReport {
                    node_id,
                    matched: matched.map_or(0, |id| id.index),
                    last_reply_ms_ago: match last_replies.get(&node_id) {
                        Some(Some(at)) => at.elapsed().as_millis() as u64,
                        _ => u64::MAX,
                    },
                    snapshot_bytes_sent: transfer.map_or(0, |transfer| transfer.sent_bytes),
                    snapshot_bytes: transfer.map_or(0, |transfer| transfer.size_bytes),
                    snapshot_ms: transfer.map_or(0, |transfer| transfer.begun.elapsed().as_millis() as u64),
                }
            })
            .collect(),
    }
}

/// The report of every node that can hold shards, or why there is none.
pub(super) async fn reports(
    shared: &Arc<Shared>,
    probes: bool,
    deadline: Instant,
) -> BTreeMap<NodeId, Result<NodeReport, String>> {
    let nodes: Vec<NodeId> = shared.directory.borrow().nodes.keys().copied().collect();
    let asked = nodes.into_iter().map(|node| async move {
        let answer = match node == shared.node_id {
            true => Ok(report(shared, probes, deadline).await),
            false => report_at(shared, node, probes, deadline).await,
        };
        // A node before level 8 tells its peers that it is stopping, but leaves that out of its report.
        let is_leaving = shared.leaders.is_leaving(node);
        (node, answer.map(|report| NodeReport { stopping: report.stopping || is_leaving, ..report }))
    });
    join_all(asked).await.into_iter().collect()
}

/// The loads of all shards, reported by their leaders. The load of a shard whose leader does not answer in time is
/// unknown.
pub(super) async fn survey(shared: &Arc<Shared>, deadline: Instant) -> Loads {
    measured(leaders_say(shared, deadline).await)
}

/// The same, but new leaders get the time to measure first: otherwise the cluster would seem to be idle.
pub(super) async fn survey_measured(shared: &Arc<Shared>, limit: Duration, deadline: Instant) -> Loads {
    // The caller needs the other half of its time to act.
    let half = deadline.saturating_duration_since(Instant::now()) / 2;
    let deadline = Instant::now() + half.min(MEASURED_WITHIN);
    loop {
        let said = leaders_say(shared, deadline.min(Instant::now() + limit)).await;
        if said.values().all(Option::is_some) || Instant::now() + ASK_AGAIN_AFTER >= deadline {
            return measured(said);
        }
        sleep(ASK_AGAIN_AFTER).await;
    }
}

/// What plans need of a leader's report.
pub(super) fn load_of(report: LoadReport) -> Load {
    Load { work_per_s: report.work_per_s(), bytes: report.bytes }
}

fn measured(said: BTreeMap<ShardId, Option<Load>>) -> Loads {
    said.into_iter().filter_map(|(shard, load)| Some((shard, load?))).collect()
}

/// The loads of the shards whose leaders answer; `None`: not measured yet.
async fn leaders_say(shared: &Arc<Shared>, deadline: Instant) -> BTreeMap<ShardId, Option<Load>> {
    let reports = reports(shared, false, deadline).await.into_values().flatten();
    let mut led: Vec<GroupReport> = reports.flat_map(|report| report.groups).collect();
    // The leader of the latest term counts.
    led.sort_by_key(|group| group.term);
    let says = |group: GroupReport| Some((GroupId(group.group).shard()?, group.leader?.load.map(load_of)));
    led.into_iter().filter_map(says).collect()
}

async fn report_at(shared: &Shared, node: NodeId, probes: bool, deadline: Instant) -> Result<NodeReport, String> {
    let mut client = shared.client(node).ok_or("the node's address is not known")?;
    let mut request = Request::new(ReportRequest { without_probe: !probes });
    request.set_timeout(deadline.saturating_duration_since(Instant::now()));
    match timeout_at(deadline, client.report(request)).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        // These are the texts of the HTTP library.
        Ok(Err(status)) if ["http2 error", "transport error", "operation was canceled"].contains(&status.message()) => {
            Err("the connection broke".to_owned())
        }
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err("no answer in time".to_owned()),
    }
}
