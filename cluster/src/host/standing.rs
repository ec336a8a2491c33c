//! Whether a node is linked to a majority of its cluster, so that clients and load balancers should use it.

use std::{collections::BTreeSet, time::Duration};

use tokio::{
    sync::{Notify, watch},
    time::sleep,
};

use crate::NodeId;

/// The time between two checks. The standing can change while all links stay as they are, for example when the voters
/// change.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Whether a node can reach a majority of its cluster, and if not, whether that majority may be working without it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Standing {
    /// The node is linked to a majority of the directory's voters.
    #[default]
    WithMajority,
    /// The node is not linked to a majority, and the voters that it cannot reach may be working without it.
    CutOff,
    /// The node is not linked to a majority, and too many voters are known to be down for one to exist elsewhere.
    MajorityLost,
}

impl Standing {
    /// `out_of_reach` are the nodes without a link that may still be running.
    pub(super) fn of(
        voters: &BTreeSet<NodeId>,
        is_linked: impl Fn(NodeId) -> bool,
        out_of_reach: &BTreeSet<NodeId>,
    ) -> Self {
        let are_most = |count: usize| 2 * count > voters.len();
        if voters.is_empty() || are_most(voters.iter().filter(|voter| is_linked(**voter)).count()) {
            Self::WithMajority
        } else if are_most(voters.intersection(out_of_reach).count()) {
            Self::CutOff
        } else {
            Self::MajorityLost
        }
    }
}

/// The latest standing. Requests read it, so it is computed in advance.
#[derive(Default)]
pub(super) struct StandingCell {
    latest: watch::Sender<Standing>,
    outdated: Notify,
}

impl StandingCell {
    pub(super) fn get(&self) -> Standing {
        *self.latest.borrow()
    }

    /// Requests a new check, because a link has changed.
    pub(super) fn check_again(&self) {
        self.outdated.notify_one();
    }

    /// Keeps the standing current until the task is dropped.
    pub(super) async fn follow(&self, now: impl Fn() -> Standing) {
        loop {
            self.latest.send_replace(now());
            tokio::select! {
                () = self.outdated.notified() => {}
                () = sleep(CHECK_EVERY) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_cut_off_only_if_the_voters_out_of_its_reach_are_a_majority() {
        type Nodes = &'static [NodeId];
        let cases: [(Nodes, Nodes, Nodes, Standing); 7] = [
            (&[1], &[1], &[2], Standing::WithMajority),
            (&[1, 2, 3], &[1, 2], &[3], Standing::WithMajority),
            (&[1, 2, 3], &[1], &[2, 3], Standing::CutOff),
            (&[1, 2, 3], &[1], &[2], Standing::MajorityLost),
            (&[1, 2, 3], &[1], &[], Standing::MajorityLost),
            (&[1, 2, 3, 4, 5], &[1, 2], &[3, 4, 5], Standing::CutOff),
            (&[1, 2, 3], &[1, 4], &[2, 3], Standing::CutOff),
        ];
        for (voters, linked, out_of_reach, expected) in cases {
            let [voters, out_of_reach] = [voters, out_of_reach].map(|nodes| nodes.iter().copied().collect());
            assert_eq!(Standing::of(&voters, |node| linked.contains(&node), &out_of_reach), expected, "{linked:?}");
        }
    }
}
