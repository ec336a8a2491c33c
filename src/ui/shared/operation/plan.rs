//! Plans, as they are shown and kept in files.

use andante_api::v1;
use andante_status::preview;
use serde::{Deserialize, Serialize};

use super::{risk::Risk, shard_name, view::nodes};
use crate::look::{counted, mb, table};

/// A plan. Not the message itself: files with plans outlive the program that wrote them, and a planned step has fewer
/// fields than one under way.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanView {
    generation: u64,
    /// The steps, in the order in which they begin.
    pub steps: Vec<PlannedStep>,
    /// The outcome for the operation's node, in words.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub result: String,
    /// What the cluster survives before and after the plan, if its status was known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub safety: Option<Risk>,
}

/// The change of one shard's nodes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedStep {
    /// The shard's number.
    pub shard: u32,
    /// Its nodes before the step.
    pub from: Vec<u64>,
    /// Its nodes afterwards, with the preferred leader first.
    pub to: Vec<u64>,
    /// The planner's reason.
    pub why: String,
    /// 0: none, or not known yet.
    #[serde(default)]
    pub copy_bytes: u64,
}

impl PlannedStep {
    fn copies(&self) -> usize {
        self.to.iter().filter(|node| !self.from.contains(node)).count()
    }

    /// The shard's preferred leader, and the new one if the step changes it.
    fn leader(&self) -> String {
        match (self.from.first(), self.to.first()) {
            (Some(before), Some(after)) if before != after => format!("{before} → {after}"),
            (before, after) => after.or(before).map(u64::to_string).unwrap_or_default(),
        }
    }

    /// The number and the size of the replicas that the step copies. It is empty if there are none.
    pub fn copied(&self) -> String {
        match (self.copies(), self.copy_bytes) {
            (0, _) => String::new(),
            (copies, 0) => copies.to_string(),
            (copies, bytes) => format!("{copies} ({} MB)", mb(bytes)),
        }
    }
}

impl From<v1::PlanOperationResponse> for PlanView {
    fn from(planned: v1::PlanOperationResponse) -> Self {
        let plan = planned.plan.unwrap_or_default();
        let step = |step: v1::OperationStep| PlannedStep {
            shard: step.shard,
            from: step.from_node_ids,
            to: step.to_node_ids,
            why: step.reason,
            copy_bytes: step.bytes_total,
        };
        let steps = plan.steps.into_iter().map(step).collect();
        Self { generation: plan.generation, steps, result: planned.result, safety: None }
    }
}

impl From<PlanView> for v1::OperationPlan {
    fn from(plan: PlanView) -> Self {
        let step = |step: PlannedStep| v1::OperationStep {
            shard: step.shard,
            from_node_ids: step.from,
            to_node_ids: step.to,
            reason: step.why,
            ..Default::default()
        };
        Self { generation: plan.generation, steps: plan.steps.into_iter().map(step).collect() }
    }
}

impl PlanView {
    /// The plan as text for a terminal.
    pub fn describe(&self) -> String {
        if self.steps.is_empty() {
            return if self.result.is_empty() { "nothing to do".to_owned() } else { self.result.clone() };
        }
        let mut table = table(["shard", "from nodes", "to nodes", "leader", "copies", "reason"]);
        for step in &self.steps {
            let copies = step.copied();
            table.add_row([
                shard_name(step.shard),
                nodes(&step.from),
                nodes(&step.to),
                step.leader(),
                copies,
                step.why.clone(),
            ]);
        }
        let result = if self.result.is_empty() { String::new() } else { format!("\n{}", self.result) };
        format!("{table}\n{}{result}", self.summary())
    }

    /// What all steps cost together.
    pub fn summary(&self) -> String {
        let copied: usize = self.steps.iter().map(PlannedStep::copies).sum();
        let bytes: u64 = self.steps.iter().map(|step| step.copy_bytes).sum();
        let bytes = if bytes == 0 { String::new() } else { format!(" ({} MB)", mb(bytes)) };
        let led = self.steps.iter().filter(|step| step.from.first() != step.to.first()).count();
        let led = match led {
            0 => String::new(),
            // tests/system/failover/transfer.rs measures it.
            led => format!(", {} (each pauses its shard for less than 0.1 s)", counted(led as u64, "leader change")),
        };
        let steps = counted(self.steps.len() as u64, "step");
        let copied = counted(copied as u64, "replica");
        format!("{steps}, {copied} to copy{bytes}{led}")
    }
}

/// The status after these steps.
pub fn status_after(
    status: &v1::GetClusterStatusResponse,
    spec: &v1::OperationSpec,
    steps: &[PlannedStep],
) -> v1::GetClusterStatusResponse {
    preview::after(status, spec, &Vec::from_iter(steps.iter().map(|step| (step.shard, &step.to[..]))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_comes_back_from_its_file_as_it_was() {
        let why = "nodes lead equally many shards".into();
        let step = PlannedStep { shard: 3, from: vec![1, 2], to: vec![2, 1], why, copy_bytes: 0 };
        let plan = PlanView { generation: 9, safety: None, steps: vec![step], result: String::new() };
        let back: PlanView = serde_json::from_str(&serde_json::to_string(&plan).expect("writes")).expect("reads");
        assert_eq!(v1::OperationPlan::from(back), v1::OperationPlan::from(plan));
        assert_eq!(PlanView::from(v1::PlanOperationResponse::default()).describe(), "nothing to do");
    }

    #[test]
    fn a_plan_says_what_it_costs() {
        let step = |to: Vec<u64>, copy_bytes| PlannedStep {
            shard: 3,
            from: vec![1, 2, 3],
            to,
            why: "node 3 is drained".into(),
            copy_bytes,
        };
        let steps = vec![step(vec![1, 2, 4], 12_300_000), step(vec![2, 1, 3], 0), step(vec![1, 5, 4], 0)];
        let text = PlanView { generation: 9, safety: None, steps, result: "node 3 would be removed".into() }.describe();
        let lines: Vec<&str> = text.lines().collect();
        let [.., copied, led, unknown, _, sum, result] = lines[..] else { panic!("{text}") };
        assert!(
            copied.contains(" 1 2 4      1        1 (12.3 MB)   node 3") && unknown.contains(" 1 5 4      1        2 "),
            "{text}"
        );
        assert!(led.contains(" 2 1 3      1 → 2                  node 3"), "{text}");
        assert_eq!(
            sum,
            "3 steps, 3 replicas to copy (12.3 MB), 1 leader change (each pauses its shard for less than 0.1 s)"
        );
        assert_eq!(result, "node 3 would be removed");
    }
}
