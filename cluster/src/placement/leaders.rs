//! The next leadership to hand over, and its new leader.
//!
//! Each shard is to be led by the node that the directory prefers; a node that was away gets its share back. The
//! successor must be a voter that is close and answers. A node hands over one group at a time, with a pause, and
//! neither right after it became leader nor right after the successor has come back: an unstable node does not move
//! leaderships each time. A hand-over needs an election. While those are slow, leaderships stay where they are,
//! except those that an operation moves.

use std::time::Duration;

use super::{fitness::SLOW_SYNC, observed::ProgressOf};
use crate::{GroupId, NodeId};

/// Entries that a successor may miss: it gets them in one message, and only then asks for votes.
pub const SUCCESSOR_LAG: u64 = 200;
/// Time that a node leads a group before it hands it over: what has just failed may fail again, and a node that is
/// stopping gives its groups away and must not get them back.
pub const SETTLED_AFTER: Duration = Duration::from_secs(10);
/// Time that a node must be back before it leads again: it catches up first, and what has just failed may fail again.
pub const BACK_FOR: Duration = Duration::from_secs(5);
/// Time between two hand-overs of a node: each is a few milliseconds without a leader, and work for the new one.
pub const PAUSE: Duration = Duration::from_millis(100);
/// Time for a successor with a quick disk to take over. An election follows a failure.
pub const TAKE_OVER_WITHIN: Duration = Duration::from_secs(2);
/// Time until a failed hand-over is tried again.
pub const RETRY_AFTER: Duration = Duration::from_secs(30);
/// The same if an operation waits for it.
pub const RETRY_ASKED_AFTER: Duration = Duration::from_secs(2);

/// A hand-over that takes longer is slow: it mostly takes a few messages.
pub const SLOW_HAND_OVER: Duration = Duration::from_secs(1);
/// A group that is without a leader for longer has a slow election: disks of 50 ms per sync need 3 s.
pub const SLOW_ELECTION: Duration = Duration::from_secs(5);
/// Time that leaderships stay where they are after a slow or failed hand-over or election.
const CALM_AFTER: Duration = Duration::from_secs(20);

/// How a node's hand-overs and the elections around it went of late.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Recent {
    /// Time since the node's last hand-over ended.
    pub idle_for: Duration,
    /// Time since a hand-over or an election was last slow, or failed; `None`: none was.
    pub slowdown_ago: Option<Duration>,
    /// The time of a sync of the node's log.
    pub sync: Duration,
}

impl Recent {
    fn is_calm(&self) -> bool {
        self.sync < SLOW_SYNC && self.slowdown_ago.is_none_or(|ago| ago >= CALM_AFTER)
    }
}

/// A group that this node leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Led {
    /// The group.
    pub group: GroupId,
    /// The node that the directory prefers as its leader.
    pub preferred: NodeId,
    /// Its voters; `None` while they change.
    pub voters: Option<Vec<NodeId>>,
    /// Last log index of the leader.
    pub last_log: u64,
    /// The replication progress of its members.
    pub progress: ProgressOf,
    /// Time since the preferred node has come back; `None`: it is this one, or was never away.
    pub preferred_up_for: Option<Duration>,
    /// Time since this node leads it.
    pub led_for: Duration,
    /// Time since the latest failed hand-over; `None`: none has failed since this node leads it.
    pub failed_ago: Option<Duration>,
    /// Whether an operation waits for the hand-over.
    pub is_asked: bool,
}

/// The next group to hand over, and its successor.
pub fn next(me: NodeId, led: &[Led], recent: &Recent) -> Option<(GroupId, NodeId)> {
    if recent.idle_for < PAUSE {
        return None;
    }
    let due = led.iter().find(|group| {
        group.preferred != me
            && (group.is_asked || recent.is_calm())
            && (group.is_asked || group.led_for >= SETTLED_AFTER)
            && (group.is_asked || group.preferred_up_for.is_none_or(|back| back >= BACK_FOR))
            && group.failed_ago.is_none_or(|ago| ago >= if group.is_asked { RETRY_ASKED_AFTER } else { RETRY_AFTER })
            && can_take_over(group.preferred, group.voters.as_deref(), group.last_log, &group.progress)
    });
    due.map(|group| (group.group, group.preferred))
}

fn can_take_over(node: NodeId, voters: Option<&[NodeId]>, last_log: u64, progress: &ProgressOf) -> bool {
    voters.is_some_and(|voters| voters.contains(&node))
        && progress.get(&node).is_some_and(|progress| progress.is_close(last_log, SUCCESSOR_LAG))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::Progress;

    const LONG: Duration = Duration::from_secs(3_600);
    const CALM: Recent = Recent { idle_for: LONG, slowdown_ago: None, sync: Duration::from_millis(2) };

    fn progress(nodes: &[(NodeId, u64, u64)]) -> ProgressOf {
        let one = |(node, matched, ago_ms): &(NodeId, u64, u64)| {
            (*node, Progress { matched: Some(*matched), last_reply_ago: Some(Duration::from_millis(*ago_ms)) })
        };
        nodes.iter().map(one).collect()
    }

    /// A group that node 1 leads and node 2 is preferred for.
    fn led() -> Led {
        Led {
            group: GroupId(3),
            preferred: 2,
            voters: Some(vec![1, 2, 3]),
            last_log: 1_000,
            progress: progress(&[(1, 1_000, 0), (2, 990, 50), (3, 1_000, 50)]),
            preferred_up_for: None,
            led_for: LONG,
            failed_ago: None,
            is_asked: false,
        }
    }

    #[test]
    fn a_leadership_goes_to_the_preferred_node_when_that_can_take_over() {
        let away = progress(&[(2, 1_000, 5_000)]);
        let far = progress(&[(2, 500, 50)]);
        let soon = Duration::from_secs(1);
        let recent = Some(Duration::from_secs(10));
        let at_once = Led { led_for: Duration::ZERO, preferred_up_for: Some(soon), is_asked: true, ..led() };
        let table: [(&str, Led, Option<NodeId>); 13] = [
            ("close", led(), Some(2)),
            ("it leads already", Led { preferred: 1, ..led() }, None),
            ("voters change", Led { voters: None, ..led() }, None),
            ("no voter", Led { voters: Some(vec![1, 3]), ..led() }, None),
            ("does not answer", Led { progress: away, ..led() }, None),
            ("far behind", Led { progress: far, ..led() }, None),
            ("led for a moment only", Led { led_for: soon, ..led() }, None),
            ("back for a moment only", Led { preferred_up_for: Some(soon), ..led() }, None),
            ("back for long", Led { preferred_up_for: Some(LONG), ..led() }, Some(2)),
            ("failed lately", Led { failed_ago: recent, ..led() }, None),
            ("an operation waits", at_once.clone(), Some(2)),
            ("an operation waits, it has just failed", Led { failed_ago: Some(soon), ..at_once }, None),
            ("failed long ago", Led { failed_ago: Some(LONG), ..led() }, Some(2)),
        ];
        for (name, led, expected) in table {
            assert_eq!(next(1, &[led], &CALM), expected.map(|node| (GroupId(3), node)), "{name}");
        }
    }

    #[test]
    fn hand_overs_come_one_by_one_with_a_pause() {
        let groups = [Led { voters: None, ..led() }, Led { group: GroupId(4), ..led() }];
        assert_eq!(next(1, &groups, &Recent { idle_for: PAUSE, ..CALM }), Some((GroupId(4), 2)));
        assert_eq!(next(1, &groups, &Recent { idle_for: PAUSE / 2, ..CALM }), None);
    }

    #[test]
    fn leaderships_stay_while_elections_are_slow_except_those_that_an_operation_moves() {
        let slowdown = |seconds| Recent { slowdown_ago: Some(Duration::from_secs(seconds)), ..CALM };
        let table = [
            ("calm", CALM, true),
            ("an election is slow", slowdown(0), false),
            ("one was slow a moment ago", slowdown(19), false),
            ("one was slow", slowdown(20), true),
            ("the disk is slow", Recent { sync: SLOW_SYNC, ..CALM }, false),
        ];
        for (name, recent, is_handed_over) in table {
            assert_eq!(next(1, &[led()], &recent).is_some(), is_handed_over, "{name}");
            assert!(next(1, &[Led { is_asked: true, ..led() }], &recent).is_some(), "{name}");
        }
    }
}
