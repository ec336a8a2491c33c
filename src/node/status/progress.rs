//! Which replicas get what they lack.

use andante_cluster::{
    GroupId,
    report::{FollowerReport, GroupReport, LeaderReport},
};

use super::{FOLLOWS_WITHIN_MS, Reports, Stuck};

/// Voters that answer their leader, but did not get on between two of its reports: they still lack entries that were
/// there at the first one, and no fewer than then. With one set of reports twice: voters that lack anything.
pub fn stuck(before: &Reports, now: &Reports) -> Stuck {
    let mut stuck = Stuck::new();
    for (node, report) in now {
        let (Ok(report), Some(Ok(earlier))) = (report, before.get(node)) else { continue };
        for group in &report.groups {
            // Another leader begins anew.
            let same = |was: &&GroupReport| was.group == group.group && was.term == group.term;
            let Some(was) = earlier.groups.iter().find(same) else { continue };
            let (Some(led), Some(had)) = (&group.leader, &was.leader) else { continue };
            // Others are on their way, and may have to wait for their snapshots.
            let voters = led.followers.iter().filter(|follower| led.voters.contains(&follower.node_id));
            let behind = voters.filter(|follower| is_stuck(follower, group.last_log, had, was.last_log));
            stuck.extend(behind.map(|follower| (GroupId(group.group), follower.node_id)));
        }
    }
    stuck
}

/// Whether a follower is stuck, by what its leader said of it before, and by the ends of the leader's log.
fn is_stuck(follower: &FollowerReport, last_log: u64, before: &LeaderReport, last_log_before: u64) -> bool {
    let earlier = before.followers.iter().find(|earlier| earlier.node_id == follower.node_id);
    let lacks = last_log.saturating_sub(follower.matched);
    follower.last_reply_ms_ago <= FOLLOWS_WITHIN_MS
        // A snapshot arrives as a whole.
        && follower.snapshot_bytes == 0
        && follower.matched < last_log_before
        && earlier.is_some_and(|earlier| lacks >= last_log_before.saturating_sub(earlier.matched))
}

#[cfg(test)]
mod tests {
    use andante_cluster::report::NodeReport;

    use super::*;

    /// What the leader of one group, node 1, says of node 2.
    fn report(term: u64, last_log: u64, matched: u64, last_reply_ms_ago: u64, snapshot_bytes: u64) -> Reports {
        let follower = FollowerReport { node_id: 2, matched, last_reply_ms_ago, snapshot_bytes, ..Default::default() };
        let leader = LeaderReport { voters: vec![1, 2], followers: vec![follower], ..Default::default() };
        let group = GroupReport { group: 1, term, last_log, leader: Some(leader), ..Default::default() };
        [(1, Ok(NodeReport { node_id: 1, groups: vec![group], ..Default::default() }))].into()
    }

    #[test]
    fn a_replica_is_stuck_that_answers_and_does_not_get_what_was_there_before() {
        let before = report(3, 100, 90, 10, 0);
        for (what, now, expected) in [
            ("nothing new, nothing got", report(3, 100, 90, 10, 0), true),
            ("it falls behind", report(3, 160, 90, 10, 0), true),
            ("it falls behind more slowly", report(3, 160, 95, 10, 0), true),
            ("it has what was there", report(3, 160, 100, 10, 0), false),
            ("it catches up", report(3, 101, 95, 10, 0), false),
            ("it does not answer", report(3, 160, 90, 60_000, 0), false),
            ("it gets a snapshot", report(3, 160, 90, 10, 5_000), false),
            ("its leader has a new term", report(4, 160, 90, 10, 0), false),
            ("its leader does not answer", Reports::from([(1, Err("gone".to_owned()))]), false),
        ] {
            assert_eq!(stuck(&before, &now).contains(&(GroupId(1), 2)), expected, "{what}");
        }
        let idle = report(3, 100, 100, 10, 0);
        assert!(stuck(&idle, &idle).is_empty());
        let mut learns = before.clone();
        let Some(Ok(first)) = learns.get_mut(&1) else { panic!("it reports") };
        first.groups[0].leader.as_mut().expect("it leads").voters = vec![1];
        assert!(stuck(&learns, &learns).is_empty(), "no voter yet");
    }
}
