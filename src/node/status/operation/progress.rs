//! The progress of an operation: bytes copied, and the time left.

use andante_cluster::{
    NodeId,
    directory::{OperationStep, StepState},
    report::FollowerReport,
};

use super::{
    Reports,
    explain::{group_of, leader},
};
use andante_api::v1;

/// Bytes copied, bytes to copy, and the rate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Copied {
    pub(super) done: u64,
    pub(super) total: u64,
    pub(super) per_second: u64,
}

impl Copied {
    pub(super) fn of(step: &v1::OperationStep) -> Self {
        Self { done: step.bytes_done, total: step.bytes_total, per_second: step.bytes_per_second }
    }

    pub(super) fn and(self, other: Self) -> Self {
        Self {
            done: self.done + other.done,
            total: self.total + other.total,
            per_second: self.per_second + other.per_second,
        }
    }

    /// `None`: nothing is being copied.
    fn left_ms(self) -> Option<u64> {
        self.total.saturating_sub(self.done).saturating_mul(1_000).checked_div(self.per_second)
    }
}

/// The time left; 0: unknown. Estimated from the steps that have ended, and at least the time that the remaining bytes
/// take.
pub(super) fn left_ms(steps: &[v1::OperationStep], ended: u64, copied: Copied, taken_ms: u64) -> u64 {
    let by_steps = taken_ms.saturating_mul(steps.len() as u64 - ended).checked_div(ended).unwrap_or_default();
    let copied = steps.iter().map(Copied::of).chain([copied]);
    copied.filter_map(Copied::left_ms).fold(by_steps, u64::max)
}

/// What a step that is under way copies: snapshots being sent, and the shares of its other new nodes.
pub(super) fn copied(step: &OperationStep, reports: &Reports) -> Copied {
    let led = leader(group_of(step.shard), reports);
    let followers = led.map(|(.., led)| led.followers.as_slice()).unwrap_or_default();
    let (streaming, others): (Vec<&FollowerReport>, Vec<&FollowerReport>) =
        followers.iter().partition(|follower| follower.snapshot_bytes > 0);
    let streamed = streaming.iter().map(|follower| Copied {
        done: follower.snapshot_bytes_sent,
        total: follower.snapshot_bytes,
        per_second: follower.snapshot_bytes_sent.saturating_mul(1_000) / follower.snapshot_ms.max(1),
    });
    // A step that is taken back copies nothing new.
    let is_new = |node: &&NodeId| step.state() == StepState::Moving && !step.from_ids.contains(node);
    let added: Vec<NodeId> = step.to_ids.iter().filter(is_new).copied().collect();
    let share = step.copy_bytes / added.len().max(1) as u64;
    let idle = added.iter().filter(|node| !streaming.iter().any(|follower| follower.node_id == **node));
    let rest = idle.map(|node| {
        let has_it = others.iter().any(|follower| follower.node_id == *node && follower.matched > 0);
        Copied { done: if has_it { share } else { 0 }, total: share, per_second: 0 }
    });
    streamed.chain(rest).fold(Copied::default(), Copied::and)
}
