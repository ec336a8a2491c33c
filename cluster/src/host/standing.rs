//! Whether a node is linked to a majority of its cluster, so that clients and load balancers should use it.

use std::{collections::BTreeSet, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep},
};

use crate::NodeId;

/// The time between two checks. The standing can change while all links stay as they are, for example when the voters
/// change.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// For how long a node must be back before it serves again, after it was cut off once, twice, and so on.
/// The shortest wait equals the time in which another break of the link counts as flapping.
const PROBATIONS: [Duration; 4] =
    [Duration::ZERO, Duration::from_secs(30), Duration::from_secs(60), Duration::from_secs(90)];
/// After this time with a majority, earlier failures no longer count.
const FORGIVEN_AFTER: Duration = Duration::from_secs(600);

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

/// How often the node has lost a majority that it had reached.
#[derive(Debug, Default)]
struct Relapses {
    count: usize,
    /// Since when it has not been cut off. It is `None` while it is, and until it first reaches a majority.
    back_since: Option<Instant>,
}

impl Relapses {
    fn note(&mut self, standing: Standing, now: Instant) {
        match (standing, self.back_since) {
            (Standing::WithMajority, None) => self.back_since = Some(now),
            (Standing::CutOff, Some(since)) => {
                self.count = if now - since < FORGIVEN_AFTER { self.count + 1 } else { 1 };
                self.back_since = None;
            }
            _ => {}
        }
    }

    fn is_failing(&self, now: Instant) -> bool {
        let probation = PROBATIONS[self.count.saturating_sub(1).min(PROBATIONS.len() - 1)];
        !probation.is_zero() && self.back_since.is_none_or(|since| now - since < probation)
    }
}

/// The latest standing. Requests read it, so it is computed in advance.
#[derive(Default)]
pub(super) struct StandingCell {
    latest: watch::Sender<Standing>,
    relapses: Mutex<Relapses>,
    outdated: Notify,
}

impl StandingCell {
    pub(super) fn get(&self) -> Standing {
        *self.latest.borrow()
    }

    /// Whether the node was cut off repeatedly, and has not been back for long enough.
    pub(super) fn is_failing(&self) -> bool {
        self.relapses.lock().is_failing(Instant::now())
    }

    /// Requests a new check, because a link has changed.
    pub(super) fn check_again(&self) {
        self.outdated.notify_one();
    }

    /// Keeps the standing current until the task is dropped.
    pub(super) async fn follow(&self, now: impl Fn() -> Standing) {
        loop {
            let standing = now();
            self.relapses.lock().note(standing, Instant::now());
            self.latest.send_replace(standing);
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
    fn a_link_that_keeps_failing_changes_the_service_only_three_times() {
        let mut relapses = Relapses::default();
        let start = Instant::now();
        let mut serves = |second: u64, is_linked: bool| {
            let now = start + Duration::from_secs(second);
            relapses.note(if is_linked { Standing::WithMajority } else { Standing::CutOff }, now);
            is_linked && !relapses.is_failing(now)
        };
        assert!(!serves(0, false) && serves(1, true), "the start is no failure");
        let flapping: Vec<bool> = (2..72).map(|second| serves(second, second % 5 < 3)).collect();
        assert_eq!(flapping.windows(2).filter(|pair| pair[0] != pair[1]).count(), 3);
        assert!(!serves(159, true) && serves(160, true), "the link has been up since second 70");
        assert!(!serves(700, false) && serves(701, true), "the earlier failures are forgiven");
        assert!((725..800).all(|second| !serves(second, second % 25 != 0)), "the link fails every 25 seconds");
    }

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
