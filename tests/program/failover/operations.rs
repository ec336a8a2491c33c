//! Operators move shards, and drain, decommission and replace nodes of five under load: clients notice nothing.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;
use serde_json::Value;

use crate::failover::{
    SHARDS, SLOW_PART, alone,
    asker::Asker,
    cluster::{Cluster, Setup, until},
    inject::{Injection, skip, strace},
    probe::{Probes, ShardTimes, Times},
    program, slow, tell, workers,
    workload::{Record, Workload, audit, spec},
};

/// Moves of single replicas, with an optimised program and with a slow one.
const MOVES: [u32; 2] = [16, 3];
/// Leaderships transferred; `OPERATIONS_TRANSFERS` overrides this.
const TRANSFERS: u32 = 6;
/// With `OPERATIONS_LOAD=half`: the number of listeners, and the interval of each one's requests. That is about half of
/// what two cores can serve. It shows what moves add where requests do not wait for each other anyway. Otherwise the
/// load is as high as the cluster can serve.
const LISTENERS: usize = 16;
const ASKED_EVERY: Duration = Duration::from_millis(100);
/// Phases of undisturbed load alternate with moves. Each takes about as long as a move's command, so that other work of
/// the machine affects both alike. The test runs the command in these phases too, without a change: the start of a
/// program costs more than a move.
const UNDISTURBED: Duration = Duration::from_millis(550);
/// Time until the shards of a killed node have new leaders: the kill causes the failures in it.
const FAILOVER: Duration = Duration::from_secs(5);
const CAMPAIGNS: usize = 96;
/// While shards move, the 99th percentile of score times grows at most by this factor.
const P99_GROWTH: f64 = 1.5;
/// Bound of the 99th percentile of a shard's pause while its leadership is transferred.
const PAUSE_P99: Duration = Duration::from_millis(100);
/// Selects one kind of a shard's probes.
type TimesOf = fn(&ShardTimes) -> &Times;

/// The JSON output of a command, which must succeed.
fn json(cluster: &Cluster, asked: usize, args: &[&str]) -> Value {
    let output = cluster.command(asked, &[args, &["--json"]].concat());
    serde_json::from_slice(&output.stdout).expect("JSON")
}

/// The id of the node at a position.
fn id(cluster: &Cluster, member: usize) -> String {
    let address = Value::from(cluster.members[member].peer.to_string());
    let nodes = json(cluster, 0, &["cluster", "nodes"]);
    let node = nodes.as_array().expect("nodes").iter().find(|node| node["address"] == address);
    node.expect("it is listed")["node"].to_string()
}

/// Runs an operation to its verified end.
fn run(cluster: &Cluster, args: &[&str]) -> Value {
    let begun = Instant::now();
    let done = json(cluster, 0, &[&["cluster"], args, &["--wait", "--reason", "a test"]].concat());
    assert_eq!(done["state"], "done", "{done}");
    tell(format!("{args:?} took {:?}: {}", begun.elapsed(), done["result"]));
    done
}

/// Moves of single replicas, leaders among them, each to the node that has the fewest by then: shard, from and to.
fn moves(cluster: &Cluster, count: u32) -> Vec<[String; 3]> {
    let ids =
        |value: &Value| -> Vec<u64> { value.as_array().expect("a list").iter().filter_map(Value::as_u64).collect() };
    let shards = json(cluster, 0, &["cluster", "shards"]);
    let mut targets: Vec<Vec<u64>> =
        shards.as_array().expect("shards").iter().map(|shard| ids(&shard["target"])).collect();
    let nodes = json(cluster, 0, &["cluster", "nodes"]);
    let nodes: Vec<u64> = nodes.as_array().expect("nodes").iter().filter_map(|node| node["node"].as_u64()).collect();
    let next = |at: u32| {
        let shard = (at % SHARDS) as usize;
        let holds = |node: &u64| targets.iter().filter(|here| here.contains(node)).count();
        let free = nodes.iter().copied().filter(|node| !targets[shard].contains(node));
        let to = free.min_by_key(holds).expect("five nodes");
        let place = shard % targets[shard].len();
        let from = std::mem::replace(&mut targets[shard][place], to);
        [shard as u64, from, to].map(|number| number.to_string())
    };
    (0..count).map(next).collect()
}

/// Results of the load, summed over several periods.
#[derive(Default)]
struct Stretch {
    billed: u64,
    lasted: Duration,
    score_micros: Option<Histogram<u64>>,
}

impl Stretch {
    /// Adds the period that `what` takes.
    fn add(&mut self, record: &Record, what: impl FnOnce()) {
        let billed = || record.billed.load(Ordering::Relaxed);
        record.take_score_micros();
        let (before, since) = (billed(), Instant::now());
        what();
        self.billed += billed() - before;
        self.lasted += since.elapsed();
        let scored = record.take_score_micros();
        match &mut self.score_micros {
            Some(all) => all.add(scored).expect("the same bounds"),
            none => *none = Some(scored),
        }
    }

    fn billed_per_second(&self) -> f64 {
        self.billed as f64 / self.lasted.as_secs_f64()
    }

    fn p99_ms(&self) -> f64 {
        self.score_micros.as_ref().expect("it was added to").value_at_quantile(0.99) as f64 / 1e3
    }
}

impl std::fmt::Display for Stretch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let slowest_ms = self.score_micros.as_ref().map_or(0.0, |all| all.max() as f64 / 1e3);
        write!(
            f,
            "{:.0} billed/s, score p99 {:.1} ms, slowest {slowest_ms:.0} ms",
            self.billed_per_second(),
            self.p99_ms()
        )
    }
}

#[test]
fn shards_and_nodes_come_and_go_and_no_request_fails() {
    let _alone = alone();
    let mut cluster = Cluster::start(Setup::new(program(), 5, SHARDS));
    cluster.until_healthy();
    // Until then the cluster transfers leaderships to the nodes that have joined, independently of operators.
    until("the preferred nodes to lead", || {
        let shards = json(&cluster, 0, &["cluster", "shards"]);
        let is_preferred = |shard: &Value| shard["leader"] == shard["target"][0];
        shards.as_array().expect("shards").iter().all(is_preferred).then_some(())
    });
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let asker = runtime.block_on(async { Asker::new(cluster.addresses()) });
    let is_half = std::env::var("OPERATIONS_LOAD").is_ok_and(|load| load == "half");
    let (workers, every) = if is_half { (LISTENERS, ASKED_EVERY) } else { (workers(), Duration::ZERO) };
    let load = runtime.block_on(Workload::paced(&asker, CAMPAIGNS, workers, every));
    until("the load to be billed", || (load.record.billed.load(Ordering::Relaxed) > 0).then_some(()));

    let moves = moves(&cluster, MOVES[usize::from(slow())]);
    let (mut undisturbed, mut moving) = (Stretch::default(), Stretch::default());
    for [shard, from, to] in &moves {
        let args = ["move", shard, "--from", from, "--to", to];
        undisturbed.add(&load.record, || {
            let since = Instant::now();
            json(&cluster, 0, &[&["cluster"], &args[..], &["--dry-run"]].concat());
            std::thread::park_timeout(UNDISTURBED.saturating_sub(since.elapsed()));
        });
        moving.add(&load.record, || drop(run(&cluster, &args)));
    }

    let mut emptying = Stretch::default();
    emptying.add(&load.record, || {
        run(&cluster, &["drain", &id(&cluster, 4)]);
        run(&cluster, &["uncordon", &id(&cluster, 4)]);
        run(&cluster, &["apply"]);
        run(&cluster, &["decommission", &id(&cluster, 3)]);
        until("the forgotten node to stop", || {
            cluster.members[3].logged().contains("taken out of the cluster").then_some(())
        });
    });
    let (planned, mut told) = load.record.take_failures();

    let (victim, killed) = (id(&cluster, 2), Instant::now());
    cluster.kill(2);
    std::thread::park_timeout(FAILOVER.saturating_sub(killed.elapsed()));
    load.record.take_failures();
    let mut replacing = Stretch::default();
    replacing.add(&load.record, || {
        run(&cluster, &["replace", &victim]);
        cluster.until_healthy();
    });
    let (after_kill, told_then) = load.record.take_failures();
    told.extend(told_then);
    let scores = load.record.scores.load(Ordering::Relaxed);
    let record = runtime.block_on(load.stop());
    tell(format!(
        "{scores} scores; failed: {planned} while shards moved, {after_kill} while a killed node was replaced\nundisturbed: \
         {undisturbed}\nwhile moving: {moving}\nwhile emptying nodes: {emptying}\n\
         while replacing one: {replacing}"
    ));
    let excused = if slow() { scores / SLOW_PART } else { 0 };
    assert!(planned + after_kill <= excused, "{planned} and {after_kill} requests failed: {told:#?}");
    runtime.block_on(audit(&asker, &record, CAMPAIGNS));
    for stretch in [&moving, &emptying, &replacing] {
        assert!(slow() || stretch.billed_per_second() >= undisturbed.billed_per_second() / 2.0, "{stretch}");
    }
    assert!(slow() || is_half || moving.p99_ms() <= P99_GROWTH * undisturbed.p99_ms());
}

/// Time within which the cluster must name the target of a hanging move.
const NAMED: Duration = Duration::from_secs(5);

/// The nodes of the only shard, and the position of the one node of four that has no replica.
fn spare(cluster: &Cluster) -> (Vec<Value>, usize) {
    let shard = json(cluster, 0, &["cluster", "shards"])[0]["target"].as_array().expect("nodes").clone();
    let lacks = |i: &usize| !shard.iter().any(|node| id(cluster, *i) == node.to_string().as_str());
    let spare = (0..4).find(lacks).expect("four nodes");
    (shard, spare)
}

#[test]
fn a_move_whose_target_has_no_room_left_says_so_and_ends_by_its_timeout() {
    if let Err(why) = strace() {
        return skip("the test of a move to a full disk", &why);
    }
    let _alone = alone();
    let mut cluster = Cluster::start(Setup::new(program(), 4, 1));
    cluster.until_healthy();
    let (shard, spare) = spare(&cluster);
    let asked = usize::from(spare == 0);
    let (to, from) = (id(&cluster, spare), shard[2].to_string());
    let full = Injection::attach(cluster.members[spare].pid().expect("it runs"), "pwrite64,fallocate:error=ENOSPC");
    let args = ["cluster", "move", "0", "--from", &from, "--to", &to, "--step-timeout", "8s"];
    let (begun, number) = (Instant::now(), json(&cluster, asked, &args)["operation"].to_string());
    let says = |args: &[&str]| {
        let output = cluster.try_command(asked, &[&["cluster"], args].concat());
        String::from_utf8(output.stdout).expect("text")
    };
    let silent = format!("node {to} does not answer");
    until("the target to be named", || says(&["ops", "show", &number]).contains(&silent).then_some(()));
    assert!(slow() || begun.elapsed() <= NAMED, "after {:?}", begun.elapsed());
    assert!(says(&["explain", "node", &to]).contains(&silent));
    let ended = until("the operation to end", || {
        let shown = json(&cluster, asked, &["cluster", "ops", "show", &number]);
        (shown["ended_ms"] != 0).then_some(shown)
    });
    assert_eq!(ended["state"], "failed", "{ended}");
    assert_eq!(json(&cluster, asked, &["cluster", "shards"])[0]["target"], Value::from(shard));
    assert!(!cluster.until_ended(spare).success());
    let logged = cluster.members[spare].logged();
    // The log engine has a message of its own for a full disk.
    assert!(["No space left on device", "nospace"].iter().any(|why| logged.contains(why)), "{logged}");

    drop(full);
    cluster.run(spare);
    let args = ["cluster", "move", "0", "--from", &from, "--to", &to, "--wait"];
    until("the move to be made, now that there is room", || {
        cluster.try_command(asked, &args).status.success().then_some(())
    });
    let target = &json(&cluster, asked, &["cluster", "shards"])[0]["target"];
    let to = Value::from(to.parse::<u64>().expect("a node"));
    assert!(target.as_array().is_some_and(|nodes| nodes.contains(&to)), "{target}");
}

#[test]
fn a_move_whose_target_hangs_says_so_and_can_be_taken_back() {
    let _alone = alone();
    let cluster = Cluster::start(Setup::new(program(), 4, 1));
    cluster.until_healthy();
    let (shard, spare) = spare(&cluster);
    let asked = usize::from(spare == 0);
    let (to, from) = (id(&cluster, spare), shard[2].to_string());
    let signal = |name: &str| {
        let pid = cluster.members[spare].pid().expect("it runs").to_string();
        let sent = std::process::Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).status();
        assert!(sent.expect("a shell").success());
    };
    signal("STOP");
    let begun = Instant::now();
    let began = json(&cluster, asked, &["cluster", "move", "0", "--from", &from, "--to", &to]);
    let number = began["operation"].to_string();
    let says = |args: &[&str]| {
        let output = cluster.try_command(asked, &[&["cluster"], args].concat());
        (output.status.code().expect("it ends"), String::from_utf8(output.stdout).expect("text"))
    };
    let silent = format!("node {to} does not answer");
    until("the target to be named", || says(&["ops", "show", &number]).1.contains(&silent).then_some(()));
    assert!(slow() || begun.elapsed() <= NAMED, "after {:?}", begun.elapsed());
    assert!(says(&["explain", "shard", "0"]).1.contains(&silent));

    let headline = format!("operation {number}, move shard 0 from node {from} to node {to}, is");
    assert_eq!(says(&["ops", "pause", &number]), (0, format!("{headline} paused: 0 of 1 steps finished\n")));
    assert_eq!(says(&["ops", "resume", &number]), (0, format!("{headline} running: 0 of 1 steps finished\n")));
    let throttled = says(&["ops", "throttle", &number, "--moves-at-once", "1", "--bytes-per-second", "1000000"]);
    assert_eq!(throttled, (0, format!("{headline} running: 0 of 1 steps finished\n")));
    assert_eq!(says(&["ops", "cancel", &number]), (0, format!("{headline} cancelling: 0 of 1 steps finished\n")));
    let (code, said) = says(&["ops", "watch", &number]);
    assert_eq!((code, said), (12, format!("{headline} cancelled: cancelled: 0 of 1 steps are done\n")));
    signal("CONT");
    let back = || json(&cluster, asked, &["cluster", "shards"])[0]["target"].clone();
    assert_eq!(back(), Value::from(shard.clone()));
    cluster.until_healthy();

    // The same move again, but no operator cancels it. The target receives nothing if the cluster detects its silence
    // before the step begins.
    until("a move to run into its timeout", || {
        cluster.until_healthy();
        signal("STOP");
        let (code, said) = says(&["move", "0", "--from", &from, "--to", &to, "--step-timeout", "6s", "--wait"]);
        signal("CONT");
        (code == 13 && said.contains(&format!("{silent} within 6 s"))).then_some(())
    });
    assert_eq!(back(), Value::from(shard));
    assert_eq!(says(&["ops", "pause", &number]).0, 4, "it is over");
    assert_eq!(says(&["ops", "show", "99"]).0, 3, "there is none");
    assert!(says(&["events"]).1.lines().last().is_some_and(|line| line.ends_with("within 6 s")));
}

#[test]
fn a_leadership_that_is_handed_over_costs_its_shard_a_moment() {
    let _alone = alone();
    let transfers = std::env::var("OPERATIONS_TRANSFERS").ok().map_or(TRANSFERS, |n| n.parse().expect("a number"));
    let cluster = Cluster::start(Setup::new(program(), 3, SHARDS));
    cluster.until_healthy();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let asker = runtime.block_on(async { Asker::new(cluster.addresses()) });
    let probed = Asker::campaign_of_each_shard(0..CAMPAIGNS);
    runtime.block_on(asker.import(probed.iter().map(|i| spec(*i)).collect()));
    let probes = runtime.block_on(async { Probes::start(&asker, &probed) });
    runtime.block_on(asker.until_placing(&probed));
    let mut moments = Vec::new();
    for at in 0..transfers {
        let shard = at % SHARDS;
        let shards = json(&cluster, 0, &["cluster", "shards"]);
        let to = shards[shard as usize]["target"][1].to_string();
        let begun = Instant::now();
        run(&cluster, &["transfer", &shard.to_string(), "--to", &to]);
        moments.push((shard as usize, begun, Instant::now()));
    }
    let shards = runtime.block_on(probes.stop());
    // The shard half way round keeps its leader, for comparison: the machine causes its gaps.
    let gaps = |further: usize, of: TimesOf| {
        let gap = |(shard, from, to): &(usize, Instant, Instant)| {
            of(&shards[(shard + further) % shards.len()].lock()).gap(*from, *to)
        };
        let mut gaps: Vec<Duration> = moments.iter().map(gap).collect();
        gaps.sort_unstable();
        (gaps[gaps.len() / 2], gaps[(gaps.len() * 99 / 100).min(gaps.len() - 1)])
    };
    tell(format!("{transfers} leaderships were handed over"));
    let kinds: [(&str, TimesOf); 3] = [
        ("score", |shard| &shard.scores),
        ("placement", |shard| &shard.placements),
        ("report", |shard| &shard.reports),
    ];
    for (kind, of) in kinds {
        let ((median, p99), (median_beside, p99_beside)) = (gaps(0, of), gaps(shards.len() / 2, of));
        tell(format!(
            "without a {kind} for {median:?} (median), {p99:?} (p99); shards that stayed meanwhile for {median_beside:?} and \
             {p99_beside:?}"
        ));
        assert!(slow() || p99 <= PAUSE_P99, "{kind}");
    }
}

/// Crash points of a move. Its executor dies at each of them (`env::enable_crash_points` in the cluster library).
const MOMENTS: [&str; 10] = [
    "before-step-begins",
    "after-step-begins",
    "after-learners-are-added",
    "before-leader-hands-over",
    "after-leader-hands-over",
    "after-voters-change",
    "before-step-is-done",
    "after-step-is-done",
    "before-operation-ends",
    "after-operation-ends",
];

#[test]
fn a_move_ends_at_whatever_step_its_executor_dies() {
    let _alone = alone();
    let told = tempfile::tempdir().expect("a temporary folder");
    let mut setup = Setup::new(program(), 5, 1);
    setup.args = ["--crash-points", told.path().to_str().expect("text")].map(str::to_owned).into();
    let mut cluster = Cluster::start(setup);
    let mut asked = 0;
    for moment in MOMENTS {
        let status = || -> Value {
            until("the cluster to be healthy", || {
                // The test does not query the node that has just started: it may not know the shard's new nodes yet.
                let output = cluster.try_command(asked, &["cluster", "status", "--json"]);
                output.status.success().then(|| serde_json::from_slice(&output.stdout).expect("JSON"))
            })
        };
        let here = |status: &Value| status["shards"][0]["target"].as_array().expect("nodes").clone();
        let run = |args: &[&str]| {
            let args = [&["cluster"], args, &["--wait"]].concat();
            until(&format!("{args:?}"), || cluster.try_command(asked, &args).status.success().then_some(()));
        };
        // The directory's leader carries operations out. Here it also leads the shard, and so changes its members.
        let now = status();
        let executor = now["directory"]["leader"].clone();
        if !here(&now).contains(&executor) {
            run(&["move", "0", "--from", &here(&now)[2].to_string(), "--to", &executor.to_string()]);
        }
        // A temporary leader would transfer its leadership first, and another node would reach the crash point.
        let shard = status()["shards"][0].clone();
        if shard["leader"] != executor || shard["target"][0] != executor {
            run(&["transfer", "0", "--to", &executor.to_string()]);
        }
        let now = status();
        assert_eq!(now["directory"]["leader"], executor, "nobody has died meanwhile");
        let (nodes, here) = (now["nodes"].as_array().expect("nodes"), here(&now));
        let leaves = moment.ends_with("leader-hands-over");
        let from = here.iter().find(|node| (**node == executor) == leaves).expect("three nodes").clone();
        let to = nodes.iter().map(|node| node["node"].clone()).find(|node| !here.contains(node)).expect("five nodes");
        let position = |node: &Value| {
            let address = &nodes.iter().find(|known| known["node"] == *node).expect("it is known")["address"];
            cluster.members.iter().position(|member| *address == *member.peer.to_string()).expect("one of ours")
        };
        let killed = position(&executor);
        asked = position(&to);

        std::fs::write(told.path().join(moment), "").expect("the folder can be written");
        // The executor may die before it answers.
        let args = ["cluster", "move", "0", "--from", &from.to_string(), "--to", &to.to_string(), "--reason", moment];
        cluster.try_command(asked, &args);
        assert!(!cluster.until_ended(killed).success());
        let ended = until("the operation to end", || {
            let output = cluster.try_command(asked, &["cluster", "ops", "list", "--json"]);
            let operations: Vec<Value> = serde_json::from_slice(&output.stdout).ok()?;
            operations.into_iter().find(|shown| shown["reason"] == moment && shown["ended_ms"] != 0)
        });
        assert_eq!(ended["state"], "done", "the executor died at {moment:?}: {ended}");
        let now = &json(&cluster, asked, &["cluster", "shards"])[0]["target"];
        let now = now.as_array().expect("nodes");
        assert!(now.contains(&to) && !now.contains(&from) && now.len() == 3, "it died at {moment:?}: {now:?}");
        cluster.run(killed);
    }
    assert_eq!(told.path().read_dir().expect("it is there").count(), 0, "each moment came");
}
