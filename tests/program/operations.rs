//! A dry run of an operation predicts the operation's result. A campaign is explained even if its shard has no leader.
//! Clusters of few nodes: a second node makes the first one no worse, nodes can be removed down to the last one, and
//! the directory outlives as many nodes as the shards.

use std::{
    process::{Command, Output, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use andante_api::v1::{self, OperationKind, explain_request::Subject};
use andante_cluster::{ShardId, directory::OperationState, host::Leadership};
use andante_testkit::cluster::{Cluster, Setup, until};
use andante_testkit::{campaign::spec, trio::Trio};
use serde_json::Value;

fn of(kind: OperationKind, node_id: u64) -> v1::OperationSpec {
    v1::OperationSpec { kind: kind.into(), node_id, ..Default::default() }
}

/// The predicted result of an operation, which must equal the actual one. `None`: the operation is refused.
async fn tried(trio: &Trio, spec: v1::OperationSpec, plan: Option<v1::OperationPlan>) -> Option<String> {
    let node = trio.node(0);
    let spec = Some(spec);
    let asked = v1::PlanOperationRequest { spec: spec.clone(), plan: plan.clone() };
    let would = node.plan_operation(asked, trio.deadline()).await;
    let request = v1::StartOperationRequest { spec, plan, ..Default::default() };
    let begun = node.start_operation(request, "a test".into(), trio.deadline()).await;
    match (would, begun) {
        (Err(would), Err(refused)) => {
            assert_eq!(would, refused);
            None
        }
        (Ok(would), Ok(begun)) => {
            let steps = would.plan.map_or(0, |plan| plan.steps.len());
            assert_eq!(steps == 0 && would.result.is_empty(), begun.is_none(), "{begun:?}");
            assert_eq!(steps, begun.map_or(0, |begun| begun.steps.len()));
            Some(would.result)
        }
        (would, begun) => panic!("would be {would:?}, and is {begun:?}"),
    }
}

async fn until_levelled(trio: &Trio, newest: u64) {
    trio.until("replicas and leaders to be level", |trio| {
        let directory = trio.node(0).host().directory().borrow().clone();
        directory.cluster.as_ref().is_some_and(|cluster| cluster.balanced_node_id == newest)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_answers_what_the_operation_does() {
    use OperationKind::{Cordon, Decommission, Drain, Rebalance, Replace, Transfer, Uncordon};
    let mut trio = Trio::start(2).await;
    until_levelled(&trio, 3).await;
    trio.until("shard 0 to be led as it is to be", |trio| trio.lasting_leader(ShardId(0)).is_some()).await;
    let leader = trio.node(trio.lasting_leader(ShardId(0)).expect("it leads")).info().node_id;
    let next = 1 + leader % 3;
    let planned = v1::PlanOperationRequest { spec: Some(of(Transfer, next)), plan: None };
    let planned = trio.node(0).plan_operation(planned, trio.deadline()).await.expect("plans").plan;
    let empty = Some(v1::OperationPlan::default());
    assert_eq!(tried(&trio, of(Rebalance, 0), empty).await.as_deref(), Some(""), "a plan without steps");
    for (spec, result) in [
        (of(Transfer, leader), Some("")),
        (of(Rebalance, 0), Some("")),
        (v1::OperationSpec { bytes_per_second: 1_000, ..of(Cordon, 3) }, None),
        (of(Drain, 3), None),
        (of(Decommission, 9), None),
        (of(Replace, 3), None),
        (of(Cordon, 9), None),
        (of(Cordon, 3), Some("node 3 would accept no new replicas until it is uncordoned")),
        (of(Uncordon, 3), Some("node 3 would accept new replicas again")),
    ] {
        assert_eq!(tried(&trio, spec.clone(), None).await.as_deref(), result, "{spec:?}");
    }
    assert_eq!(tried(&trio, of(Transfer, next), planned).await, None, "a cordon makes plans stale");

    trio.add().await;
    until_levelled(&trio, 4).await;
    assert!(tried(&trio, of(Drain, 4), None).await.is_some());
    trio.until("node 4 to be empty", |trio| {
        let directory = trio.node(0).host().directory().borrow().clone();
        directory.operations.values().next_back().is_some_and(|last| last.state() == OperationState::Done)
    })
    .await;
    let forgotten = Some("node 4 would be removed from the cluster and would stop".to_owned());
    assert_eq!(tried(&trio, of(Decommission, 4), None).await, forgotten, "an empty node can go, too");
}

#[tokio::test(start_paused = true)]
async fn a_campaign_that_can_t_be_read_is_explained_by_its_shard() {
    let mut trio = Trio::start(1).await;
    until_levelled(&trio, 3).await;
    trio.node(0).campaigns().create("create", spec("c1"), trio.deadline()).await.expect("creates");
    trio.crash(1).await;
    trio.crash(2).await;
    let leaderless = Leadership::Follower { leader: None };
    trio.until("no leader", |trio| *trio.node(0).host().leadership(ShardId(0)).borrow() == leaderless).await;
    let subject = Subject::Campaign("c1".into());
    let said = trio.node(0).explain(&subject, trio.deadline()).await.expect("it may be there").join("; ");
    assert!(said.starts_with("the campaign can't be read now: "), "{said}");
    assert!(said.contains("the shard has no leader: nodes [2, 3] do not answer"), "{said}");
}

/// The cluster's status, as the node at this position says.
fn status(cluster: &Cluster, asked: usize) -> Option<Value> {
    serde_json::from_slice(&cluster.try_command(asked, &["cluster", "status", "--json"]).stdout).ok()
}

/// A group's nodes that vote, or that only copy.
fn replicas(group: &Value, voter: bool) -> Vec<u64> {
    let replicas = group["replicas"].as_array().into_iter().flatten();
    let these = replicas.filter(|replica| replica["voter"] == voter && replica["follows"] == true);
    these.filter_map(|replica| replica["node"].as_u64()).collect()
}

/// Whether every shard and the directory have so many voters and standbys that follow.
fn are_spread(status: &Value, voters: usize, standbys: usize) -> bool {
    let shards = status["shards"].as_array().into_iter().flatten();
    let mut groups = shards.chain([&status["directory"]]);
    groups.all(|group| (replicas(group, true).len(), replicas(group, false).len()) == (voters, standbys))
}

fn create(cluster: &Cluster, name: &str) -> Output {
    let campaign = ["campaign", "create", name, "--owner", "o", "--track", "t", "--end", "+2h"];
    let money = ["--budget-micros", "5000000", "--price-micros", "2000"];
    cluster.try_command(0, &[&campaign[..], &money].concat())
}

#[test]
fn a_cluster_of_two_goes_on_without_the_second_node_and_can_do_without_it() {
    let mut cluster = Cluster::start(Setup::new(env!("CARGO_BIN_EXE_andante"), 2, 2));
    until("the second node to have a copy of everything", || {
        status(&cluster, 0).filter(|status| are_spread(status, 1, 1))
    });
    assert!(cluster.members[1].logged().contains("node 2 is only a standby and can't take over by itself"));
    assert!(create(&cluster, "before").status.success());
    cluster.kill(1);
    let after = create(&cluster, "after");
    assert!(after.status.success(), "{}", String::from_utf8_lossy(&after.stderr));
    cluster.command(0, &["campaign", "get", "before"]);
    cluster.command(0, &["cluster", "settings", "--set", "heal_after_ms=0"]);

    // It may take a moment until the node is missed.
    let replaced = until("node 2 to be removed", || {
        let replaced = cluster.try_command(0, &["cluster", "replace", "2", "--wait", "--json"]);
        replaced.status.success().then(|| serde_json::from_slice::<Value>(&replaced.stdout).expect("JSON"))
    });
    let result = replaced["result"].as_str().expect("a result");
    assert!(result.ends_with("if node 1 is lost, all data that is not in a backup is lost too"), "{result}");
    assert_eq!(status(&cluster, 0).expect("a status")["nodes"].as_array().map(Vec::len), Some(1));
}

#[test]
fn a_third_node_at_the_address_of_a_lost_second_one_takes_its_place() {
    let mut cluster = Cluster::start(Setup::new(env!("CARGO_BIN_EXE_andante"), 2, 2));
    until("the second node to have a copy of everything", || {
        status(&cluster, 0).filter(|status| are_spread(status, 1, 1))
    });
    // A move to a node that has died is given up only after minutes.
    until("its operation to end", || {
        let listed = cluster.json(0, &["cluster", "ops", "list"]);
        let operations = listed.as_array().filter(|operations| !operations.is_empty())?;
        operations.iter().all(|operation| operation["state"] == "done").then_some(())
    });
    cluster.kill(1);
    let empty = cluster.dir().join("empty");
    cluster.members[1].data_dir = empty;
    cluster.run(1);
    until("node 3 to have a copy of everything", || {
        let is_pair = |status: &Value| status["nodes"].as_array().map(Vec::len) == Some(2) && are_spread(status, 1, 1);
        status(&cluster, 0).filter(is_pair)
    });
}

#[test]
fn three_nodes_become_one_under_load_and_nothing_acknowledged_is_lost() {
    let cluster = Cluster::start(Setup::new(env!("CARGO_BIN_EXE_andante"), 3, 4));
    until("three replicas", || status(&cluster, 0).filter(|status| are_spread(status, 3, 0)));
    let is_over = AtomicBool::new(false);
    let unconfirmed = cluster.try_command(0, &["cluster", "decommission", "3"]);
    let said = String::from_utf8_lossy(&unconfirmed.stderr);
    assert!(unconfirmed.status.code() == Some(4) && said.contains("only one node votes"), "{said}");
    let (created, removed) = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let names = (0..).map(|at| format!("campaign-{at}")).take_while(|_| !is_over.load(Ordering::Relaxed));
            names.filter(|name| create(&cluster, name).status.success()).collect::<Vec<_>>()
        });
        // Checked only when the writer has ended.
        let remove = |node| cluster.try_command(0, &["cluster", "decommission", node, "--wait", "--yes"]);
        let removed = ["3", "2"].map(remove);
        is_over.store(true, Ordering::Relaxed);
        (writer.join().expect("it ends"), removed)
    });
    for removed in removed {
        assert!(removed.status.success(), "{}", String::from_utf8_lossy(&removed.stderr));
    }
    until("node 1 to be alone", || {
        let is_alone = |status: &Value| status["nodes"].as_array().map(Vec::len) == Some(1) && are_spread(status, 1, 0);
        status(&cluster, 0).filter(is_alone)
    });
    assert!(!created.is_empty(), "the cluster was under load");
    for name in created {
        cluster.command(0, &["campaign", "get", &name]);
    }
}

#[test]
fn a_campaign_is_watched_on_while_all_nodes_restart() {
    let mut cluster = Cluster::start(Setup::new(env!("CARGO_BIN_EXE_andante"), 3, 2));
    cluster.until_healthy();
    until("a campaign", || create(&cluster, "watched").status.success().then_some(()));
    let mut watch = Command::new(env!("CARGO_BIN_EXE_andante"));
    watch.args(["campaign", "watch", "watched", "--every", "100ms", "--addr", &cluster.addresses().join(",")]);
    let mut watching = watch.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("starts");
    for i in 0..3 {
        assert!(cluster.terminate(i).success());
        cluster.run(i);
        cluster.until_ready(i);
        cluster.until_healthy();
    }
    let ended = watching.try_wait().expect("it is our child");
    // Both fail when it has ended already.
    let _ = watching.kill();
    let _ = watching.wait();
    assert_eq!(ended, None);
}

#[test]
fn after_healing_the_directory_and_the_shards_outlive_another_node() {
    let mut cluster = Cluster::start(Setup::new(env!("CARGO_BIN_EXE_andante"), 4, 4));
    // Three of four nodes vote for the directory, and the fourth copies it.
    let directory = until("the directory to be spread", || {
        let directory = status(&cluster, 0)?["directory"].clone();
        (replicas(&directory, true).len() == 3 && replicas(&directory, false).len() == 1).then_some(directory)
    });
    cluster.until_healthy();
    let voters = replicas(&directory, true);
    let standby = replicas(&directory, false)[0];
    let [from, to] = [voters[1], standby].map(|node| node.to_string());
    cluster.command(0, &["cluster", "move", "directory", "--from", &from, "--to", &to, "--wait"]);
    // As the status prints it, and as `move` calls it.
    cluster.command(0, &["cluster", "explain", "shard", "directory"]);
    let explained = cluster.command(0, &["cluster", "explain", "directory"]);
    let explained = String::from_utf8_lossy(&explained.stdout);
    let voters = [voters[0], voters[2], standby];
    assert!(voters.iter().all(|node| explained.lines().next().is_some_and(|line| line.contains(&node.to_string()))));
    cluster.command(0, &["cluster", "settings", "--set", "heal_after_ms=5000"]);
    let position = |cluster: &Cluster, node: u64| {
        let status = status(cluster, 0).expect("a status");
        let nodes = status["nodes"].as_array().expect("nodes");
        let address = &nodes.iter().find(|known| known["node"] == node).expect("it is known")["address"];
        cluster.members.iter().position(|member| *address == *member.peer.to_string()).expect("one of ours")
    };
    let first = position(&cluster, voters[1]);
    let second = position(&cluster, voters[2]);
    cluster.kill(first);
    until("the others to have everything", || status(&cluster, 0).filter(|status| are_spread(status, 3, 0)));
    cluster.kill(second);
    until("a campaign", || create(&cluster, "after").status.success().then_some(()));
    until("the directory", || {
        let set = cluster.try_command(0, &["cluster", "settings", "--set", "heal_after_ms=0"]);
        set.status.success().then_some(())
    });
}
