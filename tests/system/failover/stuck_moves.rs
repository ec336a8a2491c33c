//! Moves whose target cannot take the shard, because its disk is full or its process hangs.

use std::time::{Duration, Instant};

use andante_testkit::{
    cluster::{Cluster, Setup, until},
    inject::{Injection, show, strace},
    skip::skip,
};
use serde_json::Value;

use crate::{
    browser::browser_tests,
    common::{Mode, succeed},
};

const NOT_FOUND: i32 = 3;
const REFUSED: i32 = 4;
const CANCELLED: i32 = 12;
const OPERATION_FAILED: i32 = 13;
const FATAL: i32 = 70;

/// Four nodes with one shard, and the move of a follower's replica to the node that has none.
struct Move {
    cluster: Cluster,
    /// The shard's nodes before the move.
    nodes: Vec<u64>,
    /// The id of the target node.
    to: u64,
    /// The position of the target node.
    target: usize,
}

impl Move {
    fn prepare(mode: Mode) -> Self {
        Self::within(Mode { shards: 1, ..mode }.start(4))
    }

    fn within(cluster: Cluster) -> Self {
        let status = cluster.until_balanced();
        let nodes = status.shards[0].target.clone();
        let to = status.nodes.iter().map(|node| node.node_id).find(|node| !nodes.contains(node)).expect("four nodes");
        let target = cluster.position(&status, to);
        Self { cluster, nodes, to, target }
    }

    /// Runs a subcommand of `andante cluster` through a node other than the target. Returns the exit code and
    /// the output.
    fn run(&self, args: &[&str]) -> (i32, String) {
        let output = self.cluster.try_command(usize::from(self.target == 0), &[&["cluster"], args].concat());
        (output.status.code().expect("an exit code"), String::from_utf8(output.stdout).expect("text"))
    }

    /// Runs such a command with `--json`, and checks its exit code.
    #[track_caller]
    fn json(&self, args: &[&str], exit_code: i32) -> Value {
        let (code, printed) = self.run(&[args, &["--json"]].concat());
        assert_eq!(code, exit_code, "{args:?}: {printed}");
        serde_json::from_str(printed.lines().last().unwrap_or_default()).unwrap_or_else(|e| panic!("{e}: {printed}"))
    }

    /// Starts the move and returns the number of its operation, or `None` if the cluster refuses it.
    fn begin(&self, more: &[&str]) -> Option<String> {
        let from = self.nodes[2].to_string();
        let to = self.to.to_string();
        let (code, printed) = self.run(&[&["move", "0", "--from", &from, "--to", &to, "--json"], more].concat());
        (code == 0).then(|| serde_json::from_str::<Value>(&printed).expect("JSON")["operation"].to_string())
    }

    /// Waits until an operation's only step has begun or the operation has ended. Returns whether the step began.
    fn step_begins(&self, operation: &str) -> bool {
        until("the step to begin", || {
            let shown: Value = serde_json::from_str(&self.run(&["ops", "show", operation, "--json"]).1).ok()?;
            // Both times are 0 while the step waits, and they are equal if it failed without beginning.
            let began = shown["steps"][0]["begun_ms"] != shown["steps"][0]["ended_ms"];
            (began || shown["ended_ms"] != 0).then_some(began)
        })
    }

    /// Suspends the target and starts the move. If the cluster notices the silence before the step begins, it does not
    /// try to move anything, and this function starts over.
    fn begin_with_hanging_target(&self, more: &[&str]) -> (String, Instant) {
        let target = &self.cluster.members[self.target];
        until("a move to begin", || {
            self.cluster.until_healthy();
            target.signal("STOP");
            let suspended = Instant::now();
            let operation = self.begin(more).filter(|operation| self.step_begins(operation));
            if operation.is_none() {
                target.signal("CONT");
            }
            Some((operation?, suspended))
        })
    }

    /// Waits until the output of a command blames the target.
    #[track_caller]
    fn until_blamed(&self, args: &[&str]) {
        let blame = format!("node {} does not answer", self.to);
        until(&format!("{args:?} to say that {blame}"), || self.run(args).1.contains(&blame).then_some(()));
    }

    fn nodes_now(&self) -> Vec<u64> {
        serde_json::from_value(self.json(&["shards"], 0)[0]["target"].clone()).expect("node ids")
    }
}

#[test]
fn a_move_to_a_full_disk_names_its_target_fails_by_its_timeout_and_can_be_repeated() {
    if let Err(why) = strace() {
        return skip("the test of a move to a full disk", &why);
    }
    let mut moving = Move::prepare(Mode::counted());
    let target = moving.target;
    let pid = moving.cluster.members[target].pid().expect("the node runs");
    // The target stops at its first failed write, so it stays suspended until the move has begun.
    let (operation, _) = moving.begin_with_hanging_target(&["--step-timeout", "6s"]);
    let full = Injection::attach(pid, "pwrite64,fallocate:error=ENOSPC");
    moving.cluster.members[target].signal("CONT");
    assert_eq!(moving.cluster.until_ended(target).code(), Some(FATAL));
    drop(full);
    let logged = moving.cluster.members[target].logged();
    // The log engine has a message of its own for a full disk.
    assert!(["No space left on device", "nospace"].iter().any(|why| logged.contains(why)), "{logged}");
    moving.until_blamed(&["ops", "show", &operation]);
    moving.until_blamed(&["explain", "node", &moving.to.to_string()]);
    assert_eq!(moving.json(&["ops", "watch", &operation], OPERATION_FAILED)["state"], "failed");
    assert_eq!(moving.nodes_now(), moving.nodes);

    moving.cluster.restart(target);
    let operation = until("the move to begin again", || moving.begin(&[]));
    assert_eq!(moving.json(&["ops", "watch", &operation], 0)["state"], "done");
    assert!(moving.nodes_now().contains(&moving.to));
}

#[test]
fn a_move_whose_target_hangs_names_it_and_can_be_paused_and_cancelled() {
    let moving = Move::prepare(Mode::counted());
    let (operation, _) = moving.begin_with_hanging_target(&[]);
    moving.until_blamed(&["ops", "show", &operation]);
    moving.until_blamed(&["explain", "shard", "0"]);
    let throttle = ["throttle", &operation, "--moves-at-once", "1", "--bytes-per-second", "1000000"];
    for (change, state) in [
        (&["pause", &operation][..], "paused"),
        (&["resume", &operation], "running"),
        (&throttle, "running"),
        (&["cancel", &operation], "cancelling"),
    ] {
        assert_eq!(moving.json(&[&["ops"], change].concat(), 0)["state"], state, "{change:?}");
    }
    assert_eq!(moving.json(&["ops", "watch", &operation], CANCELLED)["state"], "cancelled");
    moving.cluster.members[moving.target].signal("CONT");
    assert_eq!(moving.nodes_now(), moving.nodes);
    assert_eq!(moving.run(&["ops", "pause", &operation]).0, REFUSED, "the operation is over");
    assert_eq!(moving.run(&["ops", "show", "99"]).0, NOT_FOUND);

    // If no operator cancels the move, it fails by its timeout.
    let (operation, _) = moving.begin_with_hanging_target(&["--step-timeout", "4s"]);
    assert_eq!(moving.json(&["ops", "watch", &operation], OPERATION_FAILED)["state"], "failed");
    moving.until_blamed(&["events"]);
    assert_eq!(moving.nodes_now(), moving.nodes);
}

#[test]
fn the_console_follows_a_stuck_move_and_shows_a_lost_majority() {
    let test = "the_console_follows_a_stuck_move_and_shows_a_lost_majority";
    let Some(mut tests) = browser_tests(test, "outages") else { return };
    // The browser needs much processor time.
    let cluster = Cluster::start(Setup { alone: true, ..Mode { shards: 1, ..Mode::counted() }.setup(4) });
    cluster.until_healthy();
    let moving = Move::within(cluster);
    let status = moving.cluster.until_healthy();
    let member = |node: u64| &moving.cluster.members[moving.cluster.position(&status, node)];
    let pids = [1, 2].map(|i| member(moving.nodes[i]).pid().expect("the node runs").to_string());
    let (operation, _) = moving.begin_with_hanging_target(&["--step-timeout", "1h"]);
    tests.envs([
        ("CONSOLE_NODES", member(moving.nodes[0]).grpc.to_string()),
        ("CONSOLE_OTHER_PIDS", pids.join(",")),
        ("CONSOLE_OPERATION", operation),
        ("CONSOLE_TARGET", moving.to.to_string()),
    ]);
    succeed(&mut tests).unwrap_or_else(|problems| panic!("{problems}"));
}

#[test]
#[ignore = "judges durations: needs ANDANTE_PROGRAM and a quiet machine"]
fn timed_a_move_names_a_hanging_target_within_five_seconds() {
    let moving = Move::prepare(Mode::timed());
    let (operation, suspended) = moving.begin_with_hanging_target(&[]);
    moving.until_blamed(&["ops", "show", &operation]);
    let took = suspended.elapsed();
    show(format!("the hanging target of a move was named after {took:.1?}"));
    assert!(took <= Duration::from_secs(5));
}
