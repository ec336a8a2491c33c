//! One node's record of its last hour and of its events.

use andante_base::{
    metrics::{CallCounts, Space},
    records::{Event, Period},
};

use super::{
    Activity, EVENTS_KEPT_MS, EVENTS_MAX, Kind, event,
    events::{View, Watcher},
    hour_start_ms, period_start_ms,
};

/// The digits of a commit that an event shows.
const COMMIT_DIGITS: usize = 12;

/// The shards of a lost node elect their leaders within about this time.
const LEADERS_TOGETHER_MS: u64 = 3_000;

/// One look at the node.
pub struct Sample {
    /// The time of the sample.
    pub now_ms: u64,
    /// The calls since the node's start.
    pub calls: CallCounts,
    /// The CPU time since the start of the process.
    pub cpu_micros: u64,
    /// The memory and the disk at that time.
    pub space: Space,
    /// The state from whose changes events are made.
    pub view: View,
}

/// The record of a running node.
pub struct Recording {
    activity: Activity,
    /// The time and the counters of the latest sample.
    sampled_ms: u64,
    calls: CallCounts,
    cpu_micros: u64,
    watcher: Watcher,
}

impl Recording {
    /// Begins the record of the start that `own` describes. It continues the `stored` one if that is the same node's.
    pub fn begin(own: Activity, stored: Option<Activity>, cpu_micros: u64) -> Self {
        let now_ms = own.started_ms;
        let stored = stored.filter(|stored| stored.node_id == own.node_id);
        let started = started(&own, stored.as_ref());
        let mut activity = own;
        if let Some(stored) = stored {
            let wall_ms = stored.wall_ms;
            let Activity { periods, events, .. } = super::on_clock(stored, wall_ms);
            // The clock may have been set back while the node was down.
            activity.periods = periods.into_iter().filter(|period| period.start_ms <= now_ms).collect();
            activity.events = events.into_iter().filter(|event| event.at_ms <= now_ms).collect();
        }
        activity.events.push(started);
        let calls = CallCounts::default();
        let watcher = Watcher::default();
        let mut recording = Self { activity, sampled_ms: now_ms, calls, cpu_micros, watcher };
        recording.trim(now_ms);
        recording
    }

    /// Adds what has happened since the previous sample to the current period.
    pub fn add(&mut self, Sample { now_ms, calls, cpu_micros, space, view }: Sample) {
        let start_ms = period_start_ms(now_ms);
        let members = view.directory.members().count() as u32;
        let activity = &mut self.activity;
        let current = activity.periods.pop_if(|latest| latest.start_ms == start_ms);
        let newest_node_id = view.directory.members().map(|(node, _)| *node).max().unwrap_or(0);
        let current = current.unwrap_or(Period { members, newest_node_id, ..Period::default() });
        activity.periods.push(Period {
            start_ms,
            covered_ms: current.covered_ms.saturating_add(now_ms.saturating_sub(self.sampled_ms)),
            members: current.members.min(members),
            newest_node_id: current.newest_node_id,
            cpu_micros: current.cpu_micros.saturating_add(cpu_micros.saturating_sub(self.cpu_micros)),
            memory_bytes: current.memory_bytes.max(space.memory),
            disk_used_bytes: current.disk_used_bytes.max(space.disk_used),
            calls: CallCounts::from_record(&current.calls).and(&calls.since(&self.calls)).to_record(),
        });
        (activity.memory_bytes, activity.disk_used_bytes) = (space.memory, space.disk_used);
        activity.disk_free_bytes = space.disk_free;
        (self.sampled_ms, self.calls, self.cpu_micros) = (now_ms, calls, cpu_micros);
        for event in self.watcher.look(activity.node_id, now_ms, view) {
            note(&mut activity.events, event);
        }
        self.trim(now_ms);
    }

    /// Notes that the node stops in an orderly way.
    pub fn stop(&mut self, now_ms: u64) {
        let node = self.activity.node_id;
        self.activity.events.push(event(now_ms, Kind::Stopped, node, format!("node {node} stopped")));
        self.trim(now_ms);
    }

    /// A copy of the record, for another node or for the file.
    pub fn read(&self, now_ms: u64, wall_ms: u64) -> Activity {
        Activity { now_ms, wall_ms, ..self.activity.clone() }
    }

    fn trim(&mut self, now_ms: u64) {
        let Activity { periods, events, .. } = &mut self.activity;
        periods.retain(|period| period.start_ms >= hour_start_ms(now_ms));
        events.retain(|event| now_ms.saturating_sub(event.at_ms) < EVENTS_KEPT_MS);
        events.drain(..events.len().saturating_sub(EVENTS_MAX));
    }
}

/// Adds an event. Shards that the node takes over shortly after each other share one, unless a shard would repeat.
fn note(events: &mut Vec<Event>, new: Event) {
    let is_continued = |latest: &&mut Event| {
        !new.shards.is_empty()
            && !latest.shards.is_empty()
            && new.at_ms.abs_diff(latest.at_ms) < LEADERS_TOGETHER_MS
            && new.shards.iter().all(|shard| !latest.shards.contains(shard))
    };
    match events.last_mut().filter(is_continued) {
        Some(latest) => latest.shards.extend(new.shards),
        None => events.push(new),
    }
}

fn started(own: &Activity, stored: Option<&Activity>) -> Event {
    let node = own.node_id;
    let version = program(own);
    // The record says nothing about a later start that left none, such as that of an older program.
    let Some(previous) = stored.filter(|stored| stored.boot_id.checked_add(1) == Some(own.boot_id)) else {
        return event(own.started_ms, Kind::Started, node, format!("node {node} started with version {version}"));
    };
    let is_stop = |event: &&Event| event.kind == i32::from(Kind::Stopped);
    let has_stopped = previous.events.iter().rfind(is_stop).is_some_and(|stop| stop.at_ms >= previous.started_ms);
    let (kind, how) = if has_stopped { (Kind::Started, "") } else { (Kind::StartedAfterCrash, " after a crash") };
    let change = match program(previous) {
        former if former == version => String::new(),
        former => format!(", with version {version} instead of {former}"),
    };
    event(own.started_ms, kind, node, format!("node {node} restarted{how}{change}"))
}

fn program(Activity { version, commit, .. }: &Activity) -> String {
    if commit.is_empty() { version.clone() } else { format!("{version} ({commit:.COMMIT_DIGITS$})") }
}
