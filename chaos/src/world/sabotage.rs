//! Actions inside the nodes' processes: actors die, and an operator confirms clocks, takes nodes out of the cluster
//! and asks for its status.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use andante_api::v1::{self, OperationKind};
use andante_campaign::{proto::Holder, token::campaign_key};
use andante_cluster::{NodeId, directory::Operation, host::Leadership};
use andante_server::node::Node;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::clock::{true_elapsed, true_now_ms};

const POLL_EVERY: Duration = Duration::from_millis(100);
/// Time for an operation to begin.
const DEADLINE: Duration = Duration::from_secs(3);
/// The default timeout of `andante cluster status`, and the pause between two of them.
const STATUS_WITHIN: Duration = Duration::from_secs(10);
const STATUS_PAUSE: Duration = Duration::from_millis(500);

/// Actions to carry out, and those that were. One for all nodes.
#[derive(Debug, Default)]
pub struct Sabotage {
    /// Campaigns whose actors die: `true`: again and again.
    pub campaigns: Mutex<BTreeMap<String, bool>>,
    /// When actors were killed, by campaign and by the holder that each was: node, boot and epoch.
    killed: Mutex<BTreeMap<(u64, [u64; 3]), u64>>,
    /// An operator confirms the clocks of nodes that don't trust theirs.
    pub confirms_clocks: AtomicBool,
    /// Nodes that an operator takes out of the cluster, one after the other.
    pub leaving: Mutex<VecDeque<NodeId>>,
    inquiry: Mutex<Inquiry>,
}

/// An operator who asks one node for the status again and again.
#[derive(Debug, Default)]
struct Inquiry {
    /// It tells this inquiry from earlier ones.
    number: u64,
    /// The node's position.
    node: Option<usize>,
    latest: Option<v1::GetClusterStatusResponse>,
}

fn parts(holder: &Holder) -> [u64; 3] {
    [holder.node_id, holder.boot_id, holder.cell_epoch]
}

impl Sabotage {
    /// How many actors were killed.
    pub fn kills(&self) -> usize {
        self.killed.lock().len()
    }

    /// The campaigns whose actors were killed.
    pub fn campaigns_hit(&self) -> BTreeSet<u64> {
        self.killed.lock().keys().map(|(campaign, _)| *campaign).collect()
    }

    /// When the actor of a campaign that was this holder was killed, simulated milliseconds.
    pub fn killed_ms(&self, campaign: u64, holder: &Holder) -> Option<u64> {
        self.killed.lock().get(&(campaign, parts(holder))).copied()
    }

    /// Forgets the latest status, and asks the node at this position from now on.
    pub fn ask_for_status(&self, node: Option<usize>) {
        let mut inquiry = self.inquiry.lock();
        *inquiry = Inquiry { number: inquiry.number + 1, node, latest: None };
    }

    /// The latest answer to that.
    pub fn latest_status(&self) -> Option<v1::GetClusterStatusResponse> {
        self.inquiry.lock().latest.clone()
    }

    /// Answers the operator on the node at this position, as long as it runs.
    pub async fn report_status(&self, position: usize, node: &Node) {
        loop {
            tokio::time::sleep(STATUS_PAUSE).await;
            let asked = Some(self.inquiry.lock()).filter(|inquiry| inquiry.node == Some(position)).map(|it| it.number);
            let Some(number) = asked else { continue };
            let status = node.cluster_status(Instant::now() + STATUS_WITHIN).await;
            let mut inquiry = self.inquiry.lock();
            if inquiry.number == number {
                inquiry.latest = Some(status);
            }
        }
    }

    /// Carries the actions out on a node, as long as it runs.
    pub async fn apply_to(&self, node: &Node) {
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            let campaigns = self.campaigns.lock().clone();
            for (campaign, again) in campaigns {
                if let Some(holder) = node.crash_actor(&campaign).await {
                    let at_ms = true_elapsed().as_millis() as u64;
                    self.killed.lock().entry((campaign_key(&campaign), parts(&holder))).or_insert(at_ms);
                    if !again {
                        self.campaigns.lock().remove(&campaign);
                    }
                }
            }
            if self.confirms_clocks.load(Ordering::Relaxed) && !node.clock_trusted() {
                // If the node can't confirm now, the next round repeats it.
                let _ = node.confirm_clock(true_now_ms()).await;
            }
            let leaving = self.leaving.lock().front().copied();
            let executes = matches!(*node.host().directory_leadership().borrow(), Leadership::Leader { .. });
            if let Some(leaving) = leaving.filter(|_| executes) {
                self.take_out(node, leaving).await;
            }
        }
    }

    /// Begins to decommission a node, or to replace it if it does not answer, unless that is under way or done.
    async fn take_out(&self, node: &Node, leaving: NodeId) {
        let directory = node.host().directory().borrow().clone();
        if !directory.nodes.contains_key(&leaving) {
            return self.leaving.lock().retain(|other| *other != leaving);
        }
        let takes_out = |operation: &Operation| operation.forgets_node() && operation.node_id == leaving;
        if directory.open_operations().any(|operation| takes_out(operation)) {
            return;
        }
        let kind = match node.host().away(leaving) {
            None => OperationKind::Decommission,
            Some(_) => OperationKind::Replace,
        };
        let spec = v1::OperationSpec { kind: kind.into(), node_id: leaving, moves_at_once: 8, ..Default::default() };
        let request = v1::StartOperationRequest { spec: Some(spec), ..Default::default() };
        // If the cluster can't do without the node now, the next round asks again.
        let _ = node.start_operation(request, "operator".to_owned(), Instant::now() + DEADLINE).await;
    }
}
