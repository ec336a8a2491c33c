use std::{collections::BTreeMap, sync::Arc};

use andante_api::v1;
use andante_base::{
    metrics::{CallCounts, Metrics, Space},
    rpc::Method,
    settings::{ClusterSettings, VersionedSettings},
};
use andante_cluster::directory::{Directory, NodeInfo, Operation, OperationKind, OperationState, OperationStep};
use prost::Message as _;
use tonic::Code;

use super::*;

/// The start of a period.
const ORIGIN_MS: u64 = 60_000_000 * PERIOD_MS;
const HOUR_MS: u64 = PERIODS * PERIOD_MS;

/// A node that is sampled once a second and uses a quarter of a core.
struct Member {
    recording: Recording,
    metrics: Metrics,
    view: View,
    now_ms: u64,
}

fn directory(members: u64) -> Arc<Directory> {
    let node = |id| (id, NodeInfo { address: format!("n{id}:7402"), ..NodeInfo::default() });
    Arc::new(Directory { nodes: (1..=members).map(node).collect(), ..Directory::default() })
}

impl Member {
    fn new(node_id: u64, members: u64) -> Self {
        Self::start(Activity { node_id, boot_id: 1, started_ms: ORIGIN_MS, ..Activity::default() }, None, members)
    }

    fn start(own: Activity, stored: Option<Activity>, members: u64) -> Self {
        let view = View {
            directory: directory(members),
            settings: VersionedSettings { settings: ClusterSettings::default(), revision: 1 },
            away_ms: BTreeMap::new(),
            terms: BTreeMap::new(),
            disk_low: false,
            clock_untrusted: false,
            actor_failures: 0,
        };
        let now_ms = own.started_ms;
        Self { recording: Recording::begin(own, stored, now_ms * 250), metrics: Metrics::new(), view, now_ms }
    }

    fn score(&self, calls: u64, code: Code, micros: u64) {
        (0..calls).for_each(|_| self.metrics.rpc.begin(Method::BuildSlate).finish(code, micros));
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now_ms += 1_000;
            self.view.away_ms.values_mut().for_each(|away_ms| *away_ms += 1_000);
            self.recording.add(Sample {
                now_ms: self.now_ms,
                calls: CallCounts::read(&self.metrics.rpc),
                cpu_micros: self.now_ms * 250,
                space: Space { memory: 7, disk_used: 8, disk_free: 9 },
                view: self.view.clone(),
            });
        }
    }

    fn read(&self) -> Activity {
        self.recording.read(self.now_ms, self.now_ms)
    }
}

/// The activity as the first of these nodes merges it. The other members of its cluster do not answer.
fn merged(answering: &[&Member]) -> v1::GetActivityResponse {
    let directory = &answering[0].view.directory;
    let now_ms = answering[0].now_ms;
    let mut nodes: BTreeMap<_, _> = directory.nodes.keys().map(|node| (*node, Err("silent".to_owned()))).collect();
    nodes.extend(answering.iter().map(|node| on_clock(node.read(), now_ms)).map(|read| (read.node_id, Ok(read))));
    merge(directory, &nodes, now_ms)
}

/// Whether each period is complete, with its scores, their failures and their 99th percentile.
fn scores(activity: &v1::GetActivityResponse) -> Vec<(bool, u64, u64, u64)> {
    let row = |v1::ClusterPeriod { complete, calls, .. }: &_| {
        (*complete, calls[0].count, calls[0].failed, calls[0].p99_micros)
    };
    activity.periods.iter().map(row).collect()
}

fn texts(activity: &v1::GetActivityResponse) -> Vec<&str> {
    let events = activity.events.iter().filter(|event| event.at_ms != ORIGIN_MS);
    events.map(|event| event.text.as_str()).collect()
}

#[test]
fn periods_add_up_the_calls_of_all_nodes_whatever_their_clocks_say() {
    for ahead_ms in [0, 400, 3 * HOUR_MS + 400] {
        let mut one = Member::new(1, 2);
        let own = Activity { node_id: 2, started_ms: ORIGIN_MS + ahead_ms, ..Activity::default() };
        let mut two = Member::start(own, None, 2);
        one.score(990, Code::Ok, 150);
        two.score(10, Code::Unavailable, 40_000);
        [&mut one, &mut two].into_iter().for_each(|node| node.run(40));
        two.score(3, Code::Ok, 900);
        [&mut one, &mut two].into_iter().for_each(|node| node.run(10));

        let activity = merged(&[&one, &two]);
        assert_eq!(scores(&activity), [(true, 1_000, 10, 200), (true, 3, 0, 1_000)], "{ahead_ms}");
        assert!(activity.events.iter().all(|event| event.at_ms.abs_diff(ORIGIN_MS) < 1_000), "{activity:?}");
        let node = &activity.nodes[1];
        assert_eq!((node.uptime_ms, node.memory_bytes, node.disk_used_bytes, node.disk_free_bytes), (50_000, 7, 8, 9));
        assert_eq!((node.periods[1].covered_ms, node.periods[1].cpu_micros), (21_000, 5_250_000));

        let alone = merged(&[&one]);
        assert_eq!(scores(&alone), [(false, 990, 0, 200), (false, 0, 0, 0)]);
        assert_eq!(alone.nodes[1], v1::NodeActivity { node_id: 2, error: "silent".into(), ..Default::default() });
    }
}

#[test]
fn the_time_before_a_join_is_complete_without_the_new_node() {
    let mut one = Member::new(1, 1);
    one.run(45);
    one.view.directory = directory(2);
    let mut two = Member::start(Activity { node_id: 2, started_ms: one.now_ms, ..Activity::default() }, None, 2);
    [&mut one, &mut two].into_iter().for_each(|node| node.run(40));
    let complete = |nodes: &[&Member]| scores(&merged(nodes)).into_iter().map(|row| row.0).collect::<Vec<_>>();
    assert_eq!(complete(&[&one, &two]), [true; 3]);
    assert_eq!(complete(&[&two]), [false; 2], "the first node does not answer");
    one.view.directory = directory(1);
    one.run(30);
    assert_eq!(complete(&[&one]), [true; 4], "the second node was a member throughout no period");
    one.view.directory = directory(2);
    one.run(40);
    one.view.directory = directory(1);
    assert_eq!(complete(&[&one])[4..], [false, false], "the second node has taken its figures with it");
}

#[test]
fn a_restart_keeps_the_earlier_periods_and_leaves_a_gap() {
    let mut first = Member::new(1, 1);
    first.score(5, Code::Ok, 150);
    first.run(20);
    let own = Activity { node_id: 1, boot_id: 2, started_ms: ORIGIN_MS + 3 * PERIOD_MS, ..Activity::default() };
    let mut second = Member::start(own.clone(), Some(first.read()), 1);
    second.score(2, Code::Ok, 150);
    second.run(10);
    let activity = merged(&[&second]);
    assert_eq!(scores(&activity), [(true, 5, 0, 200), (true, 2, 0, 200)]);
    assert_eq!(activity.periods[1].start_ms - activity.periods[0].start_ms, 3 * PERIOD_MS);
    assert_eq!(activity.nodes[0].uptime_ms, 10_000);

    let periods = |own| Member::start(own, Some(first.read()), 1).read().periods.len();
    assert_eq!(periods(Activity { node_id: 2, ..own.clone() }), 0, "the record is another node's");
    assert_eq!(periods(Activity { started_ms: ORIGIN_MS - HOUR_MS, ..own.clone() }), 0, "the clock was set back");
    assert_eq!(periods(Activity { started_ms: ORIGIN_MS + HOUR_MS, ..own }), 0, "they are too old");
}

#[test]
fn a_start_says_how_the_previous_one_ended_and_whether_the_program_has_changed() {
    for (has_stopped, boot_id, version, expected) in [
        (true, 2, "0.5.0", "node 1 restarted"),
        (false, 2, "0.5.0", "node 1 restarted after a crash"),
        (true, 2, "0.6.0", "node 1 restarted, with version 0.6.0 instead of 0.5.0"),
        (false, 3, "0.5.0", "node 1 started with version 0.5.0"),
    ] {
        let own =
            |boot_id, version: &str| Activity { node_id: 1, boot_id, version: version.into(), ..Activity::default() };
        let mut first = Member::start(own(1, "0.5.0"), None, 1);
        if has_stopped {
            first.recording.stop(0);
        }
        let second = Member::start(own(boot_id, version), Some(first.read()), 1);
        assert_eq!(texts(&merged(&[&second])).last(), Some(&expected));
    }
}

#[test]
fn what_several_nodes_see_is_one_event_and_what_happens_twice_is_two() {
    let mut one = Member::new(1, 3);
    let mut two = Member::new(2, 3);
    for (node, late_s) in [(&mut one, 0), (&mut two, 1)] {
        node.run(1 + late_s);
        for away_s in [3, 1, 3] {
            node.view.away_ms.insert(3, 0);
            node.run(away_s);
            node.view.away_ms.clear();
            node.run(1);
        }
        node.run(100 * late_s);
        node.view.directory = directory(4);
        node.view.away_ms.insert(4, 0);
        node.view.settings.settings.skew_margin_ms = 700;
        node.view.settings.revision = 9;
        node.run(201 - 101 * late_s);
    }
    let lost = "nodes 1 and 2 lost contact with node 3";
    let back = "nodes 1 and 2 reached node 3 again";
    let joined = "node 4 joined the cluster at n4:7402";
    let changed = "the setting skew_margin_ms changed from 5000 to 700";
    assert_eq!(texts(&merged(&[&one, &two])), [lost, back, lost, back, joined, changed]);
}

#[test]
fn a_node_reports_its_new_leaderships_and_its_troubles() {
    let mut node = Member::new(1, 1);
    for (shard, term) in [(4, 1), (OperationStep::DIRECTORY, 1), (2, 1), (4, 2)] {
        node.view.terms.insert(shard, term);
        node.run(1);
    }
    for disk_low in [true, false] {
        node.view.disk_low = disk_low;
        node.run(2);
    }
    node.view.terms = (0..20).map(|shard| (shard, 3)).collect();
    node.run(1);
    let expected = [
        "node 1 became the leader of the directory and of shards 2 and 4",
        "node 1 became the leader of shard 4",
        "node 1 has a nearly full disk",
        "node 1 has enough disk space again",
        "node 1 became the leader of 20 shards",
    ];
    assert_eq!(texts(&merged(&[&node])), expected);
}

#[test]
fn operations_of_the_last_day_are_events() {
    let failed = |operation_id, ended_ms: u64| {
        let operation = Operation {
            operation_id,
            kind: OperationKind::Drain.into(),
            state: OperationState::Failed.into(),
            node_id: 3,
            owner: "admin".into(),
            result: "no room".into(),
            begun_ms: ended_ms - 5,
            ended_ms,
            ..Operation::default()
        };
        (operation_id, Arc::new(operation))
    };
    let operations = [failed(1, ORIGIN_MS - EVENTS_KEPT_MS), failed(2, ORIGIN_MS - 1)].into();
    let activity = merge(&Directory { operations, ..Directory::default() }, &BTreeMap::new(), ORIGIN_MS);
    let expected = ["operation 2 (drain node 3) was started by admin", "operation 2 (drain node 3) failed: no room"];
    assert_eq!(texts(&activity), expected);
}

#[test]
fn the_record_of_a_restless_node_stays_bounded() {
    let mut node = Member::new(1, 1);
    for term in 0..2 * HOUR_MS / 10_000 {
        node.view.terms = (0..256).map(|shard| (shard, term)).collect();
        node.score(1, Code::Ok, 150);
        node.run(10);
    }
    let record = node.read();
    assert_eq!((record.periods.len() as u64, record.events.len()), (PERIODS, EVENTS_MAX));
    assert!(record.encoded_len() < 100_000, "{}", record.encoded_len());
}
