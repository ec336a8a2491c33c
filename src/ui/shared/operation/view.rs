//! Operations and their events, as they are shown.

use andante_api::v1::{self, OperationState, OperationStep, StepState};
use andante_status::operation::{because, title};
use serde::Serialize;

use super::shard_name;
use crate::{
    json,
    look::{counted, mb, table},
    time,
};

/// Something that has happened.
#[derive(Debug, Serialize)]
pub struct Event {
    /// When it happened.
    pub at_ms: u64,
    /// The operation's id.
    pub operation: u64,
    /// What happened, for people.
    pub what: String,
}

/// An operation as it is printed. Unlike the API's message, it describes the request and later changes in words.
#[derive(Debug, Serialize)]
pub struct OperationView {
    /// The operation's id.
    pub operation: u64,
    /// What it does, in a few words.
    pub title: String,
    /// Whether it runs, or how it has ended.
    pub state: OperationState,
    /// Who has started it.
    pub owner: String,
    /// The reason that this person gave.
    pub reason: String,
    /// When it began.
    pub begun_ms: u64,
    /// When it ended, or 0 while it is open.
    pub ended_ms: u64,
    /// The steps that are done, cancelled or failed.
    pub steps_ended: u32,
    /// The estimated time until its end.
    pub left_ms: u64,
    /// How it has ended, for people.
    pub result: String,
    /// The bytes that were copied so far.
    pub bytes_done: u64,
    /// The bytes that all steps are expected to copy.
    pub bytes_total: u64,
    /// The most steps that may run at the same time.
    pub moves_at_once: u32,
    /// Limit for each node; 0: the default rate.
    pub bytes_per_second: u64,
    pub(crate) copied_per_second: u64,
    etag: String,
    /// What operators have changed since it began.
    pub changes: Vec<ChangeView>,
    /// The steps, in the order of the plan.
    pub steps: Vec<OperationStep>,
}

/// A change of an operation under way.
#[derive(Debug, Serialize)]
pub struct ChangeView {
    /// When the operator made the change.
    pub changed_ms: u64,
    owner: String,
    reason: String,
    /// The change, for people.
    pub what: String,
}

impl From<v1::Operation> for OperationView {
    fn from(operation: v1::Operation) -> Self {
        let spec = operation.spec.clone().unwrap_or_default();
        Self {
            operation: operation.operation_id,
            title: title(&spec),
            state: operation.state(),
            owner: operation.owner,
            reason: spec.reason,
            begun_ms: operation.begun_ms,
            ended_ms: operation.ended_ms,
            steps_ended: operation.steps_ended,
            left_ms: operation.left_ms,
            result: operation.result,
            bytes_done: operation.bytes_done,
            bytes_total: operation.bytes_total,
            moves_at_once: spec.moves_at_once,
            bytes_per_second: spec.bytes_per_second,
            copied_per_second: operation.bytes_per_second,
            etag: operation.etag,
            changes: operation.changes.into_iter().map(ChangeView::from).collect(),
            steps: operation.steps,
        }
    }
}

impl From<v1::OperationChange> for ChangeView {
    fn from(change: v1::OperationChange) -> Self {
        let v1::OperationChange { owner, changed_ms, request } = change;
        let request = request.unwrap_or_default();
        let state = match request.state() {
            OperationState::Paused => Some("paused".to_owned()),
            OperationState::Running => Some("resumed".to_owned()),
            OperationState::Cancelling => Some("cancelled".to_owned()),
            _ => None,
        };
        let shard = request.cancel_shard.map(|shard| format!("shard {shard} cancelled"));
        let moves = request.moves_at_once.map(|moves| format!("{} at once", counted(u64::from(moves), "shard")));
        let bytes = request.bytes_per_second.map(|bytes| match bytes {
            0 => "the default rate".to_owned(),
            bytes => format!("{bytes} bytes per second"),
        });
        let limits: Vec<String> = moves.into_iter().chain(bytes).collect();
        let throttled = (!limits.is_empty()).then(|| format!("throttled to {}", limits.join(" and ")));
        let what = [state, shard, throttled].into_iter().flatten().collect::<Vec<_>>().join(", ");
        Self { changed_ms, owner, reason: request.reason, what }
    }
}

/// A shard or the directory, in a sentence.
fn name_of(shard: u32) -> String {
    andante_cluster::directory::OperationStep::name_of(shard)
}

/// Who asked for something, and the reason, if one was given.
fn by(owner: &str, reason: &str) -> String {
    format!("by {owner}{}", because(reason))
}

/// Whether a step has begun and not ended.
pub fn is_under_way(step: &OperationStep) -> bool {
    matches!(step.state(), StepState::Moving | StepState::Cancelling | StepState::Failing)
}

/// What a step waits for, or why it was reverted.
pub fn remark(step: &OperationStep) -> String {
    if step.waits_for.is_empty() {
        return step.note.clone();
    }
    let left = step.bytes_total.saturating_sub(step.bytes_done);
    let done = mb(step.bytes_done);
    let total = mb(step.bytes_total);
    let copied = match (step.bytes_total, step.bytes_per_second) {
        (0, _) => String::new(),
        (_, 0) => format!(" ({done} of {total} MB)"),
        (_, rate) => format!(" ({done} of {total} MB, {} MB/s, {} s left)", mb(rate), left.div_ceil(rate)),
    };
    format!("{}{copied}", step.waits_for)
}

impl OperationView {
    /// Whether it has not ended yet.
    pub fn is_open(&self) -> bool {
        self.ended_ms == 0
    }

    fn steps_done(&self) -> usize {
        self.steps.iter().filter(|step| step.state() == StepState::Done).count()
    }

    /// The operation in one line.
    pub fn headline(&self) -> String {
        let Self { operation, title, state, steps_ended, steps, .. } = self;
        let result = match self.result.as_str() {
            "" if steps.is_empty() => String::new(),
            "" if *state == OperationState::Cancelling && *steps_ended > 0 => {
                let done = self.steps_done();
                format!(": {done} of {} steps were done, and stay so. A rebalance evens out the nodes", steps.len())
            }
            "" => format!(": {steps_ended} of {} steps finished", steps.len()),
            "cancelled" => String::new(),
            result => format!(": {}", result.trim_start_matches("cancelled: ")),
        };
        format!("operation {operation}, {title}, is {}{result}", json::name(state))
    }

    /// How much is copied, and how long everything will still take; `None`: nothing is copied, or it is not known any
    /// more.
    fn copied(&self) -> Option<String> {
        let copies = |step: &OperationStep| step.to_node_ids.iter().any(|node| !step.from_node_ids.contains(node));
        (self.bytes_total > 0 || self.is_open() && self.steps.iter().any(copies)).then(|| {
            let copied = match self.bytes_total {
                0 => "copied: not known yet".to_owned(),
                total => format!("copied: {} of {} MB", mb(self.bytes_done), mb(total)),
            };
            let rate = match self.copied_per_second {
                0 => String::new(),
                rate => format!(", {} MB/s", mb(rate)),
            };
            format!("{copied}{rate}{}", self.left().map_or_else(String::new, |left| format!("; {left}")))
        })
    }

    fn left(&self) -> Option<String> {
        (self.left_ms > 0).then(|| format!("about {} s left", self.left_ms.div_ceil(1_000)))
    }

    /// What happens now, and how long it will take.
    pub fn now(&self) -> String {
        let left = self.left().map_or_else(String::new, |left| format!("{left}; "));
        format!("{left}{}", self.current_step())
    }

    /// What the first step that is under way or held up waits for. It is empty if there is no such step.
    pub fn current_step(&self) -> String {
        let waits = |step: &&OperationStep| !step.waits_for.is_empty();
        let step = self.steps.iter().find(|step| is_under_way(step)).or_else(|| self.steps.iter().find(waits));
        step.map_or_else(String::new, |step| format!("{}: {}", name_of(step.shard), remark(step)))
    }

    /// The operation with its steps, as text for a terminal.
    pub fn describe(&self) -> String {
        let by = by(&self.owner, &self.reason);
        let mut text = format!("{}\nstarted {} {by}", self.headline(), time::show(self.begun_ms));
        for change in &self.changes {
            text = format!("{text}\n{} {} {}", change.what, time::show(change.changed_ms), change.by());
        }
        text.extend(self.copied().map(|copied| format!("\n{copied}")));
        if !self.steps.is_empty() {
            let mut table = table(["shard", "from nodes", "to nodes", "status", "reason", "remarks"]);
            for step in &self.steps {
                let from = nodes(&step.from_node_ids);
                let to = nodes(&step.to_node_ids);
                let state = json::name(step.state());
                table.add_row([shard_name(step.shard), from, to, state, step.reason.clone(), remark(step)]);
            }
            text = format!("{text}\n{table}");
        }
        text
    }

    /// What has happened so far, for those who follow it.
    pub fn events(&self) -> Vec<Event> {
        let Self { operation, title, .. } = self;
        let event = |at_ms: u64, what: String| Event { at_ms, operation: *operation, what };
        let by = by(&self.owner, &self.reason);
        let mut events = vec![event(self.begun_ms, format!("operation {operation}, {title}, started {by}"))];
        for step in self.steps.iter().filter(|step| step.ended_ms != 0 && step.begun_ms != 0) {
            let note = if step.note.is_empty() { String::new() } else { format!(" ({})", step.note) };
            let shard = name_of(step.shard);
            let to = nodes(&step.to_node_ids);
            let state = json::name(step.state());
            events.push(event(
                step.ended_ms,
                format!("operation {operation}: moving {shard} to nodes {to}: {state}{note}"),
            ));
        }
        events.extend(
            self.changes.iter().map(|change| {
                event(change.changed_ms, format!("operation {operation}: {} {}", change.what, change.by()))
            }),
        );
        // A cordon ends as soon as it starts, without a result.
        if !self.is_open() && !self.result.is_empty() {
            events.push(event(self.ended_ms, self.headline()));
        }
        events
    }
}

impl ChangeView {
    /// Who made the change, for people.
    pub fn by(&self) -> String {
        by(&self.owner, &self.reason)
    }
}

/// The operations as a table for a terminal.
pub fn describe_list(listed: &[OperationView]) -> String {
    if listed.is_empty() {
        return "there are no operations".to_owned();
    }
    let mut table = table(["operation", "what", "status", "steps", "started", "by", "result"]);
    for operation in listed {
        table.add_row([
            operation.operation.to_string(),
            operation.title.clone(),
            json::name(operation.state),
            format!("{}/{}", operation.steps_done(), operation.steps.len()),
            time::show(operation.begun_ms),
            format!("{}{}", operation.owner, because(&operation.reason)),
            operation.result.clone(),
        ]);
    }
    table.to_string()
}

/// The ids as text.
pub fn nodes(nodes: &[u64]) -> String {
    nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::OperationKind;

    fn moving() -> OperationView {
        let step = |state: StepState, shard, waits_for: &str| OperationStep {
            shard,
            from_node_ids: vec![1, 2, 3],
            to_node_ids: vec![1, 2, 4],
            reason: "node 3 is to have nothing".into(),
            state: state.into(),
            waits_for: waits_for.into(),
            bytes_done: 12_000_000,
            bytes_total: 80_000_000,
            bytes_per_second: 8_000_000,
            begun_ms: 2_000,
            ended_ms: if state == StepState::Done { 3_000 } else { 0 },
            ..Default::default()
        };
        let throttle = v1::UpdateOperationRequest {
            state: OperationState::Running.into(),
            moves_at_once: Some(1),
            bytes_per_second: Some(70_000),
            reason: "a busy evening".into(),
            ..Default::default()
        };
        let operation = v1::Operation {
            operation_id: 7,
            spec: Some(v1::OperationSpec {
                kind: OperationKind::Drain.into(),
                node_id: 3,
                reason: "new disks".into(),
                ..Default::default()
            }),
            owner: "anna".into(),
            state: OperationState::Running.into(),
            steps: vec![step(StepState::Done, 4, ""), step(StepState::Moving, 5, "node 4 gets a snapshot")],
            begun_ms: 1_000,
            steps_ended: 1,
            left_ms: 3_100,
            bytes_done: 92_000_000,
            bytes_total: 160_000_000,
            bytes_per_second: 8_000_000,
            changes: vec![v1::OperationChange { owner: "ben".into(), changed_ms: 2_500, request: Some(throttle) }],
            ..Default::default()
        };
        operation.into()
    }

    #[test]
    fn a_cancelled_step_does_not_count_as_done() {
        let mut shown = OperationView { steps_ended: 2, ..moving() };
        shown.steps[1].set_state(StepState::Cancelled);
        assert!(describe_list(&[shown]).contains("1/2"));
    }

    #[test]
    fn an_operation_under_way_says_what_it_waits_for_and_how_long() {
        let shown = moving();
        assert_eq!(shown.headline(), "operation 7, drain node 3, is running: 1 of 2 steps finished");
        assert_eq!(
            shown.now(),
            "about 4 s left; shard 5: node 4 gets a snapshot (12.0 of 80.0 MB, 8.0 MB/s, 9 s left)"
        );
        let text = shown.describe();
        for part in [
            "by anna: new disks",
            "copied: 92.0 of 160.0 MB, 8.0 MB/s; about 4 s left",
            "resumed, throttled to 1 shard at once and 70000 bytes per second 1970-01-01T00:00:02.5",
            " by ben: a busy evening",
            "1 2 3",
            "1 2 4",
            "moving",
            "node 4 gets a snapshot (12.0 of 80.0 MB, 8.0 MB/s, 9 s left)",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
        let events: Vec<String> = shown.events().into_iter().map(|event| event.what).collect();
        assert_eq!(
            events,
            [
                "operation 7, drain node 3, started by anna: new disks",
                "operation 7: moving shard 4 to nodes 1 2 4: done",
                "operation 7: resumed, throttled to 1 shard at once and 70000 bytes per second by ben: a busy \
                 evening"
            ]
        );
    }

    #[test]
    fn the_list_says_who_started_an_operation_and_why() {
        assert!(describe_list(&[moving()]).contains("anna: new disks"));
    }

    #[test]
    fn an_empty_list_says_so() {
        assert_eq!(describe_list(&[]), "there are no operations");
    }
}
