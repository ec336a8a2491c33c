//! The table of nodes. A row has all that the status and the activity know about its node.

use andante_api::v1::{GetClusterStatusResponse, NodeStatus};
use andante_ui_shared::{
    look::mb,
    status::{self, Reach},
};
use askama::Template;

use super::{Badge, activity::Resources, traffic};
use crate::{
    chart::Meter,
    text::{count, sentence},
};

#[derive(Template)]
#[template(path = "cluster/nodes.html")]
pub(super) struct Nodes<'a> {
    rows: Vec<Row<'a>>,
    /// Only an operator may read the resources.
    has_resources: bool,
}

struct Row<'a> {
    node: &'a NodeStatus,
    states: Vec<Badge>,
    /// What is wrong with it, and who has cordoned it.
    details: Vec<String>,
    /// Its share of the cluster's leaders.
    meter: Meter,
    /// The work of its leaders and the size of its replicas.
    load: Option<[String; 2]>,
    requests: Vec<String>,
    resources: Option<Resources>,
}

impl<'a> Nodes<'a> {
    pub(super) fn new(status: &'a GetClusterStatusResponse, mut resources: Vec<Resources>) -> Self {
        let has_resources = !resources.is_empty();
        let row = |node: &'a NodeStatus| Row {
            node,
            states: states(node, status),
            details: details(node, status).iter().map(|detail| sentence(detail)).collect(),
            meter: Meter::share(node.leads.into(), status.shards.len() as u64),
            load: node
                .load
                .filter(|_| node.error.is_empty())
                .map(|it| [count(it.leader_work_per_second), mb(it.bytes)]),
            requests: traffic::of_node(node),
            resources: resources.iter().position(|own| own.node_id == node.node_id).map(|at| resources.swap_remove(at)),
        };
        Self { rows: status.nodes.iter().map(row).collect(), has_resources }
    }
}

fn is_unfit(node: &NodeStatus, status: &GetClusterStatusResponse) -> bool {
    let mut replicas = status.shards.iter().chain(&status.directory).flat_map(|shard| &shard.replicas);
    replicas.any(|replica| replica.node_id == node.node_id && replica.unfit)
}

fn states(node: &NodeStatus, status: &GetClusterStatusResponse) -> Vec<Badge> {
    let mut states = vec![if node.error.is_empty() { Badge::new("ok", "up") } else { Badge::new("bad", "no answer") }];
    states.extend(node.serve_only.then(|| Badge::new("info", "serve-only")));
    states.extend(is_unfit(node, status).then(|| Badge::new("bad", "unfit to lead")));
    states.extend(node.flaws.iter().map(|flaw| Badge::new("warn", flaw)));
    let cordon = node.cordon.as_ref();
    states.extend(cordon.map(|cordon| Badge::new("info", if cordon.maintenance { "maintenance" } else { "cordoned" })));
    states
}

fn details(node: &NodeStatus, status: &GetClusterStatusResponse) -> Vec<String> {
    let mut details = Vec::from_iter(Some(node.error.clone()).filter(|error| !error.is_empty()));
    details.extend(node.cordon.as_ref().map(status::cordoned));
    details.extend(status::directory_duty(node, status).map(|duty| format!("it {duty}")));
    if node.error.is_empty() && node.catalog_shards_behind > 0 {
        details.push(format!("its list of campaigns is {}", status::catalog(node)));
    }
    details.extend(status::with_shards(&status.nodes).filter_map(|other| match Reach::of(node, other) {
        Reach::Broken => Some(format!("it does not reach node {}", other.node_id)),
        Reach::Through(relay) => Some(format!("it reaches node {} only through node {relay}", other.node_id)),
        Reach::Itself | Reach::Unknown | Reach::Direct => None,
    }));
    details
}

#[cfg(test)]
mod tests {
    use andante_api::v1::{Link, ReplicaStatus, ShardStatus};

    use super::*;

    #[test]
    fn a_row_says_that_its_node_is_unfit_and_whom_it_does_not_reach() {
        let links = vec![Link { node_id: 2, up: false, via_node_id: 0 }];
        let slow = NodeStatus { node_id: 1, flaws: vec!["disk slow".into()], links, ..Default::default() };
        let replicas =
            [1, 2].map(|node_id| ReplicaStatus { node_id, unfit: node_id == 1, ..Default::default() }).into();
        let status = GetClusterStatusResponse {
            nodes: vec![slow, NodeStatus { node_id: 2, ..Default::default() }],
            shards: vec![ShardStatus { replicas, ..Default::default() }],
            ..Default::default()
        };
        let table = Nodes::new(&status, Vec::new()).to_string();
        let (first, second) = table.split_once("Node 2").unwrap();
        for said in ["unfit to lead", "disk slow", "It does not reach node 2."] {
            assert!(first.contains(said) && !second.contains(said), "{said}: {table}");
        }
    }
}
