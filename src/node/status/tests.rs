use andante_cluster::{
    directory::{Cluster, Cordon, NodeInfo, Operation, OperationState, Replicas},
    report::FollowerReport,
};

use super::*;

pub(crate) fn directory(nodes: u64) -> Directory {
    let all: Vec<NodeId> = (1..=nodes).collect();
    let info = |id: &NodeId| {
        (*id, NodeInfo { address: format!("n{id}:1"), feature_level: feature::PREVIOUS_RELEASE, ..Default::default() })
    };
    let replicas = Replicas { nodes: all.clone(), target: all.clone(), ..Default::default() };
    Directory {
        cluster: Some(Cluster {
            id: [1; 16],
            incarnation: 1,
            shards: 2,
            feature_level: feature::PREVIOUS_RELEASE,
            last_node_id: nodes,
            placement_generation: 0,
            last_operation_id: 0,
            balanced_node_id: nodes,
            replication_factor: 0,
        }),
        nodes: all.iter().map(info).collect(),
        replicas: [(ShardId(0), replicas.clone()), (ShardId(1), replicas)].into(),
        ..Default::default()
    }
}

/// Node 1 leads everything. Followers: id, missing entries, time since their last answer.
fn reports(nodes: u64, followers: &[(NodeId, u64, u64)]) -> Reports {
    let groups = |leads: bool| {
        let group = |group: u32| GroupReport {
            group,
            term: 3,
            applied: 100_000,
            last_log: 100_000,
            leader: leads.then(|| LeaderReport {
                probe_micros: 400,
                probe_error: String::new(),
                voters: (1..=nodes).collect(),
                learners: Vec::new(),
                load: None,
                followers: followers
                    .iter()
                    .map(|&(node_id, lag, last_reply_ms_ago)| FollowerReport {
                        node_id,
                        matched: 100_000 - lag,
                        last_reply_ms_ago,
                        ..Default::default()
                    })
                    .collect(),
            }),
        };
        (0..3).map(group).collect()
    };
    let report = |id: NodeId| (id, Ok(NodeReport { node_id: id, groups: groups(id == 1), ..Default::default() }));
    (1..=nodes).map(report).collect()
}

/// All that can be seen, changed by a test.
struct View {
    directory: Directory,
    is_current: bool,
    reports: Reports,
    stuck: Stuck,
    catalogs: BTreeMap<NodeId, CatalogLag>,
    conditions: BTreeMap<NodeId, Condition>,
    overdue_backups: Vec<Remark>,
    now_ms: u64,
}

impl View {
    /// Nodes that are all well.
    fn of(nodes: u64) -> Self {
        let followers: Vec<_> = (2..=nodes).map(|node| (node, 0, 10)).collect();
        Self::with(nodes, &followers)
    }

    fn with(nodes: u64, followers: &[(NodeId, u64, u64)]) -> Self {
        Self {
            directory: directory(nodes),
            is_current: true,
            reports: reports(nodes, followers),
            stuck: Stuck::new(),
            catalogs: BTreeMap::new(),
            conditions: BTreeMap::new(),
            overdue_backups: Vec::new(),
            now_ms: 0,
        }
    }

    fn judged(&self) -> GetClusterStatusResponse {
        judge(&Seen {
            directory: &self.directory,
            is_current: self.is_current,
            replication_factor: (self.directory.nodes.len() as u32).min(3),
            reports: &self.reports,
            stuck: &self.stuck,
            catalogs: &self.catalogs,
            conditions: &self.conditions,
            overdue_backups: &self.overdue_backups,
            now_ms: self.now_ms,
            unverified_hours: 0,
        })
    }

    fn said(&self) -> (ClusterHealth, u32, String) {
        let status = self.judged();
        (status.health(), status.survives, status.verdict)
    }

    fn report(&mut self, node: NodeId) -> &mut NodeReport {
        self.reports.get_mut(&node).and_then(|report| report.as_mut().ok()).expect("it has answered")
    }

    fn condition(&mut self, node: NodeId) -> &mut Condition {
        self.conditions.entry(node).or_default()
    }
}

#[test]
fn a_whole_cluster_is_healthy_and_says_what_it_survives() {
    for (nodes, survives, text) in [
        (1, 0, "all 2 shards answer; survives no further failure"),
        (2, 0, "all 2 shards answer; survives no further failure"),
        (3, 1, "all 2 shards answer; survives 1 more failure"),
        (5, 2, "all 2 shards answer; survives 2 more failures"),
    ] {
        let view = View::of(nodes);
        assert_eq!(view.said(), (ClusterHealth::Healthy, survives, text.to_owned()), "{nodes} nodes");
        assert_eq!(view.judged().troubles, [], "{nodes} nodes");
    }
}

#[test]
fn a_shard_lacks_a_replica_that_does_not_follow_its_leader() {
    let behind = |followers, stuck: &[(u32, NodeId)]| {
        let stuck = stuck.iter().map(|(group, node)| (GroupId(*group), *node)).collect();
        let status = View { stuck, ..View::with(3, followers) }.judged();
        status.shards.iter().chain(&status.directory).filter(|group| group.under_replicated).count()
    };
    assert_eq!(behind(&[(2, 0, 10), (3, 5, 10)], &[]), 0);
    assert_eq!(behind(&[(2, 0, 10), (3, 0, 60_000)], &[]), 3, "it does not answer, nor for the directory");
    assert_eq!(behind(&[(2, 0, 10), (3, 50_000, 10)], &[]), 3, "it is far behind");
    assert_eq!(behind(&[(2, 0, 10), (3, 5, 10)], &[(2, 3)]), 1, "it does not get on");
    assert_eq!(behind(&[(2, 0, 10), (3, 5, 10)], &[(0, 3)]), 1, "it does not get on with the directory");
}

#[test]
fn the_verdict_names_what_is_wrong() {
    type Change = fn(&mut View);
    let table: [(&str, Change); 15] = [
        ("nodes 2, 3 do not answer, 2 shards and the directory are under-replicated", |view| {
            view.reports.extend([2, 3].map(|node| (node, Err("gone".into()))))
        }),
        ("the directory is under-replicated", |view| view.stuck = [(GroupId::DIRECTORY, 3)].into()),
        ("node 3 does not answer, 2 shards and the directory are under-replicated", |view| {
            drop(view.reports.insert(3, Err("gone".into())))
        }),
        ("this node's copy of the directory may be out of date", |view| view.is_current = false),
        ("1 shard is moving", |view| {
            let moving = Replicas { nodes: vec![1], target: vec![1, 2, 3], ..Default::default() };
            view.directory.replicas.insert(ShardId(1), moving);
        }),
        ("the catalog of 1 node is behind", |view| {
            view.catalogs.insert(2, CatalogLag { shards_behind: 1, entries: 9 });
        }),
        ("the disk of node 2 is nearly full", |view| {
            view.report(2).disk_low = true;
        }),
        ("the disk of node 2 is full", |view| {
            view.report(2).disk_low = true;
            view.condition(2).disk_full = true;
        }),
        ("the disk of nodes 1, 3 is slow", |view| {
            view.condition(1).sync_micros = 150_000;
            view.condition(2).sync_micros = 20_000;
            view.condition(3).sync_micros = 150_000;
        }),
        ("the state store of node 2 hangs", |view| view.condition(2).records_wait_ms = 32_000),
        ("the clock of node 2 is not trusted", |view| view.condition(2).clock_untrusted = true),
        ("a node that was started from copied data was refused", |view| {
            view.condition(2).refused_copies = vec!["a copy".into()];
        }),
        ("the campaigns are being restored", |view| view.condition(1).restoring = true),
        ("a backup is overdue", |view| view.overdue_backups.push(Remark::default())),
        ("1 shard is under-replicated", |view| view.stuck = [(GroupId(1), 3)].into()),
    ];
    for (flaw, change) in table {
        let mut view = View::of(3);
        change(&mut view);
        let survives = if flaw.contains("under-replicated") || flaw.ends_with("is full") {
            "no further failure"
        } else {
            "1 more failure"
        };
        let text = format!("every shard answers, but {flaw}; survives {survives}");
        let status = view.judged();
        assert_eq!((status.health(), status.verdict), (ClusterHealth::Degraded, text));
        assert!(!status.troubles.is_empty(), "{flaw}: and it is explained");
    }
}

#[test]
fn a_certificate_is_noted_before_it_expires_and_degrades_the_cluster_afterwards() {
    use andante_base::records::{CertificateLife, CertificateUse};
    let life = |used_for: CertificateUse| CertificateLife {
        used_for: used_for.into(),
        not_before_ms: 0,
        not_after_ms: 100_000,
    };
    let mut view = View::of(3);
    (1..=3).for_each(|node| view.condition(node).certificates.push(life(CertificateUse::Authority)));
    view.condition(2).certificates.push(life(CertificateUse::File));
    let subjects = |remarks: &[Remark]| -> Vec<String> {
        let about = remarks.iter().filter_map(|remark| remark.text.split_once(" at 1970-01-01T00:01:40Z. "));
        about.map(|(subject, _)| subject.to_owned()).collect()
    };
    assert!(subjects(&view.judged().notes).is_empty());
    view.now_ms = 90_000;
    let soon = view.judged();
    assert_eq!(soon.health(), ClusterHealth::Healthy);
    assert_eq!(
        subjects(&soon.notes),
        ["the cluster's certificate authority expires", "a certificate in `tls_cert` of node 2 expires"]
    );
    view.now_ms = 100_001;
    let past = view.judged();
    assert!(past.health() == ClusterHealth::Degraded && past.verdict.contains("2 certificates have expired"));
    assert_eq!(
        subjects(&past.troubles),
        ["the cluster's certificate authority expired", "a certificate in `tls_cert` of node 2 expired"]
    );
}

#[test]
fn a_node_that_is_down_degrades() {
    let mut view = View::with(3, &[(2, 0, 10), (3, 50_000, 60_000)]);
    view.reports.insert(3, Err("connection refused".into()));
    let text = "every shard answers, but node 3 does not answer, 2 shards and the directory are under-replicated; \
                survives no further failure";
    assert_eq!(view.said(), (ClusterHealth::Degraded, 0, text.to_owned()));
}

#[test]
fn a_failed_probe_or_a_missing_leader_is_unavailable() {
    let mut failed = View::of(3);
    let Some(Ok(first)) = failed.reports.get_mut(&1) else { panic!("it answered") };
    first.groups[2].leader.as_mut().expect("it leads").probe_error = "no quorum".into();
    let text = "1 of 2 shards do not answer (shard 1: no quorum)";
    assert_eq!(failed.said(), (ClusterHealth::Unavailable, 1, text.to_owned()));

    let mut gone = View::with(3, &[]);
    gone.reports.insert(1, Err("gone".into()));
    let text = "2 of 2 shards do not answer (shard 0: no leader is known)";
    assert_eq!(gone.said(), (ClusterHealth::Unavailable, 0, text.to_owned()));
}

#[test]
fn of_two_that_say_they_lead_the_one_with_the_higher_term_does() {
    let mut view = View::of(3);
    let Some(Ok(first)) = view.reports.get(&1).cloned() else { panic!("it answered") };
    let mut groups = first.groups;
    groups.iter_mut().for_each(|group| group.term = 4);
    view.reports.insert(2, Ok(NodeReport { node_id: 2, groups, ..Default::default() }));
    assert!(view.judged().shards.iter().all(|shard| shard.leader == 2));
}

/// Each trouble alone, in a cluster of this many nodes: what is said, and the command under it.
#[test]
fn each_trouble_has_its_sentence_and_its_command() {
    type Change = fn(&mut View);
    let down: Change = |view| drop(view.reports.insert(3, Err("gone".into())));
    let full: Change = |view| view.report(2).disk_low = true;
    let slow: Change = |view| {
        view.condition(2).sync_micros = 150_000;
        view.report(2).unfit = "its disk is slow".into();
    };
    let differs: Change = |view| {
        for (node, digest) in [(1, 7), (2, 8), (3, 7)] {
            view.condition(node).digests = vec![andante_base::records::BookDigest { shard: 1, index: 40, digest }];
        }
    };
    let table: [(u64, Change, &str, &str); 22] = [
        (3, differs, "shard 1 has other data on node 2 (n2:1) than on ", "andante access join-token"),
        (4, differs, "shard 1 has other data on node 2 (n2:1) than on ", "andante cluster drain 2"),
        (
            3,
            |view| view.condition(2).sync_micros = 2_500_000,
            "the disk of node 2 (n2:1) is slow: a sync takes 2500 ms",
            "",
        ),
        (3, |view| view.condition(2).failing_link = true, "the link of node 2 (n2:1) keeps failing", ""),
        (
            3,
            |view| view.condition(2).memory_short = true,
            "the memory of node 2 (n2:1) is nearly full, so new campaigns are refused",
            "",
        ),
        (
            3,
            down,
            "node 3 (n3:1) does not answer. Check its process, its disk space and its network. Only if it is \
             permanently lost, add a new node",
            "andante cluster explain node 3",
        ),
        (
            4,
            down,
            "node 3 (n3:1) does not answer. Check its process, its disk space and its network. Only if it is \
             permanently lost, replace it",
            "andante cluster replace 3",
        ),
        (3, full, "the disk of node 2 (n2:1) is nearly full. ", ""),
        (4, full, "the disk of node 2 (n2:1) is nearly full. ", "andante cluster drain 2"),
        (
            3,
            |view| view.condition(1).disk_full = true,
            "the disk of node 1 (n1:1) is full. It gives up its leaderships if it can",
            "",
        ),
        (
            3,
            |view| view.condition(2).tentative = true,
            "the new address of node 2 (n2:1) is not confirmed, so it does not vote",
            "",
        ),
        (3, slow, "the disk of node 2 (n2:1) is slow: a sync takes 150 ms", "andante access join-token"),
        (4, slow, "the disk of node 2 (n2:1) is slow: a sync takes 150 ms", "andante cluster drain 2"),
        (
            3,
            |view| *view.condition(2) = Condition { clock_untrusted: true, client_port: 7400, ..Default::default() },
            "the clock of node 2 (n2:1) is not trusted, so unused money stays reserved",
            "andante server confirm-clock --addr n2:7400",
        ),
        (
            3,
            |view| view.condition(2).records_wait_ms = 32_000,
            "the state store of node 2 (n2:1) hangs: changes have waited 32 s to be written. Restart the node",
            "",
        ),
        (
            3,
            |view| view.condition(1).refused_copies = vec!["node 3 runs twice".into()],
            "node 3 runs twice",
            "andante access join-token",
        ),
        (
            3,
            |view| {
                for (node, digest) in [(1, 7), (2, 8)] {
                    view.condition(node).digests =
                        vec![andante_base::records::BookDigest { shard: 1, index: 40, digest }];
                }
            },
            "shard 1 has different data on node 1 (n1:1) and node 2 (n2:1) after log entry 40, and no majority shows",
            "andante cluster explain shard 1",
        ),
        (
            3,
            |view| view.condition(1).restoring = true,
            "the campaigns are being restored from a backup. Until the restore is complete, no campaign delivers",
            "andante backup restore DIR",
        ),
        (
            3,
            |view| {
                let text = "no new backup in /backups".into();
                let command = "andante backup run /backups --once".into();
                view.overdue_backups.push(Remark { text, command, ..Default::default() });
            },
            "no new backup in /backups",
            "andante backup run /backups --once",
        ),
        (
            3,
            |view| {
                view.reports = reports(3, &[(2, 0, 10), (3, 1_666, 10)]);
                view.stuck = [(GroupId(1), 3), (GroupId(2), 3)].into();
            },
            "node 3 (n3:1) is 1666 log entries behind on shard 0 and is not catching up. Choose another leader for \
             the shard (and 1 more with the same problem)",
            "andante cluster transfer 0 --to 2",
        ),
        (
            3,
            |view| view.reports = reports(3, &[(2, 0, 10), (3, 50_000, 10)]),
            "node 3 (n3:1) is catching up and is still 50000 log entries behind on shard 0 (and 2 more with the same \
             problem)",
            "andante cluster explain shard 0",
        ),
        (
            3,
            |view| view.reports = reports(3, &[(2, 0, 10), (3, 0, 60_000)]),
            "node 3 (n3:1) does not answer node 1 (n1:1), which leads shard 0. Check the network between them",
            "andante cluster explain shard 0",
        ),
    ];
    for (nodes, change, text, command) in table {
        let mut view = View::of(nodes);
        change(&mut view);
        let troubles = view.judged().troubles;
        let [trouble] = troubles.as_slice() else { panic!("{text}: {troubles:?}") };
        assert!(trouble.text.starts_with(text), "{text}: {}", trouble.text);
        assert_eq!(trouble.command, command, "{text}");
    }
}

#[test]
fn without_a_majority_nodes_are_to_be_started_and_recovery_is_the_last_resort() {
    let mut view = View::with(3, &[]);
    for node in [1, 3] {
        view.reports.insert(node, Err("gone".into()));
    }
    // It has no command: nobody can make a join token now.
    view.condition(2).refused_copies = vec!["node 3 has an old copy".into()];
    let troubles = view.judged().troubles;
    let said: Vec<(&str, &str)> =
        troubles.iter().map(|trouble| (trouble.text.as_str(), trouble.command.as_str())).collect();
    assert_eq!(
        said,
        [
            (
                "node 1 (n1:1) does not answer. Check its process, its disk space and its network, because shards need it for a majority",
                ""
            ),
            (
                "node 3 (n3:1) does not answer. Check its process, its disk space and its network, because shards need it for a majority",
                ""
            ),
            (
                "these nodes may be working, and only the node that answered may be cut off, so ask them directly with \
                 --addr. Only if their disks are permanently lost, recover the cluster from a remaining node",
                "andante cluster recover --help"
            ),
            ("node 3 has an old copy", ""),
        ]
    );
}

#[test]
fn the_cluster_survives_one_failure_less_with_an_unfit_node() {
    let mut view = View::of(3);
    view.report(2).unfit = "its disk is slow".into();
    assert_eq!(view.judged().survives, 0);
}

#[test]
fn a_node_that_has_just_died_or_is_stopping_or_starting_counts_for_no_majority() {
    type Change = fn(&mut View);
    let changes: [(&str, Change); 4] = [
        ("died", |view| drop(view.reports.insert(3, Err("connection refused".into())))),
        ("was not asked", |view| drop(view.reports.remove(&3))),
        ("is stopping", |view| view.report(3).stopping = true),
        ("has not opened its last shard", |view| drop(view.report(3).groups.pop())),
    ];
    for (name, change) in changes {
        // The leader heard from node 3 only ten milliseconds ago.
        let mut view = View::of(3);
        change(&mut view);
        let status = view.judged();
        let answers = [Some(1), Some(2), Some(3), None].map(|node| why_not_stop(&status, node).is_none());
        assert_eq!((answers, status.survives), ([false, false, true, false], 0), "node 3 {name}");
    }
}

#[test]
fn a_slow_disk_forbids_no_stop_but_a_stalled_one_does() {
    for (syncs_ms, allowed) in [
        ([500, 500, 500], [true; 4]),
        ([1, 500, 500], [true; 4]),
        ([1, 1, 500], [true; 4]),
        ([1, 3_000, 1], [false, true, false, false]),
    ] {
        let mut view = View::of(3);
        for (node, sync_ms) in (1..).zip(syncs_ms) {
            view.condition(node).sync_micros = sync_ms * 1_000;
            if sync_ms > syncs_ms[0] {
                view.report(node).unfit = "its disk is slow".into();
            }
        }
        let status = view.judged();
        let answers = [Some(1), Some(2), Some(3), None].map(|node| why_not_stop(&status, node).is_none());
        assert_eq!(answers, allowed, "{syncs_ms:?}");
    }
}

#[test]
fn an_empty_node_a_node_that_leads_everything_and_a_waiting_balancer_are_noted() {
    let notes = |view: &View| view.judged().notes.into_iter().map(|note| note.text).collect::<Vec<_>>();
    let place = |view: &mut View, targets: [[NodeId; 3]; 2]| {
        let replicas =
            targets.map(|nodes| Replicas { nodes: nodes.into(), target: nodes.into(), ..Default::default() });
        view.directory.replicas = [ShardId(0), ShardId(1)].into_iter().zip(replicas).collect();
    };
    let mut view = View::of(4);
    assert_eq!(notes(&view), ["node 1 (n1:1) leads all 2 shards"]);
    place(&mut view, [[1, 2, 3], [2, 1, 3]]);
    assert_eq!(notes(&view), ["node 4 (n4:1) holds no replica"]);
    place(&mut view, [[1, 2, 3], [2, 1, 4]]);
    view.report(3).balancer_waits = "node 2 is in maintenance".into();
    assert_eq!(notes(&view), ["automatic balancing waits, because node 2 is in maintenance"]);
}

#[test]
fn a_paused_decommission_is_named_in_place_of_its_cordon_and_a_failed_one_for_an_hour() {
    let mut view = View::of(3);
    let cordon = Cordon { operation_id: 7, ..Default::default() };
    view.directory.nodes.get_mut(&3).expect("is there").cordon = Some(cordon);
    let mut noted = |state: OperationState, ended_ms: u64| {
        let kind = v1::OperationKind::Decommission.into();
        let mut operation =
            Operation { operation_id: 7, kind, node_id: 3, owner: "anna".into(), ended_ms, ..Default::default() };
        operation.set_state(state);
        view.directory.operations.insert(7, operation.into());
        view.now_ms = 2 * operation::FAILED_MS;
        Vec::from_iter(view.judged().notes.into_iter().map(|note| format!("{}: {}", note.text, note.command)))
    };
    let title = "operation 7 (decommission node 3, by anna)";
    assert_eq!(noted(OperationState::Paused, 0), [format!("{title} is paused: andante cluster ops show 7")]);
    let failure = format!("{title} has failed: andante cluster ops show 7");
    assert!(noted(OperationState::Failed, operation::FAILED_MS + 1).contains(&failure));
    assert!(!noted(OperationState::Failed, operation::FAILED_MS).contains(&failure));
}

#[test]
fn two_nodes_and_cordons_are_noted() {
    let notes = |view: &View| {
        let status = view.judged();
        assert_eq!((status.health(), status.troubles), (ClusterHealth::Healthy, vec![]));
        status.notes
    };
    let found = notes(&View::of(2));
    let [pair] = found.as_slice() else { panic!("{found:?}") };
    assert!(pair.text.starts_with("with only two nodes, the shards stop if either node stops"), "{}", pair.text);
    assert_eq!(pair.command, "andante access join-token");

    // The second node only copies.
    let mut view = View::of(2);
    let Some(Ok(first)) = view.reports.get_mut(&1) else { panic!("it answered") };
    for led in first.groups.iter_mut().filter_map(|group| group.leader.as_mut()) {
        (led.voters, led.learners) = (vec![1], vec![2]);
    }
    let found = notes(&view);
    let [pair] = found.as_slice() else { panic!("{found:?}") };
    assert!(
        pair.text.starts_with("node 2 (n2:1) is a standby that copies all data but cannot run the cluster alone"),
        "{}",
        pair.text
    );
    view.reports.insert(2, Err("gone".into()));
    let troubles = view.judged().troubles;
    assert_eq!(troubles[0].command, "andante cluster replace 2", "it held nothing alone: {troubles:?}");

    let mut view = View::of(3);
    let info = view.directory.nodes.get_mut(&3).expect("a node");
    let owner = "anybody: authentication is off".to_owned();
    info.cordon = Some(Cordon { owner, reason: "new disks".into(), ..Default::default() });
    let found = notes(&view);
    let [cordon] = found.as_slice() else { panic!("{found:?}") };
    let text =
        "node 3 (n3:1) receives no new replicas because it was cordoned by somebody (authentication is off): new disks";
    assert_eq!((cordon.text.as_str(), cordon.command.as_str()), (text, "andante cluster uncordon 3"));
}

#[test]
fn the_status_says_what_the_loss_of_each_zone_would_stop() {
    let in_zones = |mut view: View, zones: [&str; 3]| {
        view.directory.nodes.values_mut().zip(zones).for_each(|(node, zone)| node.zone = zone.into());
        // With one intended leader for both shards there would be a note about that, too.
        view.directory.replicas.get_mut(&ShardId(1)).unwrap().target.rotate_left(1);
        let notes: Vec<String> = view.judged().notes.into_iter().map(|note| note.text).collect();
        (notes.join("; "), critical_zones(&view.judged().zones))
    };
    assert_eq!(in_zones(View::of(3), ["", "", ""]), (String::new(), 0));
    assert_eq!(in_zones(View::of(3), ["a", "b", "c"]), ("the cluster survives the loss of zone a or b or c".into(), 0));
    assert_eq!(in_zones(View::of(3), ["a", "a", "a"]).1, 0);
    let two = "the cluster survives the loss of zone b; the loss of zone a would stop 2 shards and the directory. Only a \
               cluster in three zones survives the loss of any one";
    assert_eq!(in_zones(View::of(3), ["a", "a", "b"]), (two.into(), 1));
    let (notes, critical) = in_zones(View::with(3, &[(2, 0, 10), (3, 0, 60_000)]), ["a", "b", "c"]);
    assert!(
        critical == 2 && notes.starts_with("the cluster survives the loss of zone c; the loss of zone a"),
        "{notes}"
    );
}

#[test]
fn serve_only_nodes_are_listed_but_never_count() {
    for nodes in 1..=3 {
        let mut view = View::of(nodes);
        let without = view.judged();
        view.directory.serve_only = (7..=12).map(|node| (node, NodeInfo::default())).collect();
        view.condition(7).clock_untrusted = true;
        view.catalogs.insert(7, CatalogLag { shards_behind: 2, entries: 9 });
        let mut status = view.judged();
        assert_eq!(why_not_stop(&status, None), why_not_stop(&without, None));
        assert_eq!(why_not_stop(&status, Some(7)), None);
        let listed = status.nodes.split_off(nodes as usize);
        assert_eq!(status, without);
        assert!(listed.len() == 6 && listed.iter().all(|node| node.serve_only));
        assert_eq!(
            (&*listed[0].error, &*listed[0].flaws[0], &*listed[1].error),
            ("", "clock not trusted", "no answer")
        );
    }
}
