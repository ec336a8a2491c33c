//! What a change would do to an operation: the difference between the operation now and the cluster's answer to a dry
//! run.

use andante_api::v1::StepState;
use andante_ui_shared::{json, look::counted, operation::view::OperationView};
use serde::Serialize;

/// An operation, and what would change.
#[derive(Debug, Serialize)]
pub(super) struct Trial {
    #[serde(flatten)]
    now: OperationView,
    would: String,
}

impl Trial {
    pub(super) fn new(now: OperationView, then: &OperationView) -> Self {
        let mut would = Vec::new();
        if now.state != then.state {
            would.push(format!("its status would become \"{}\"", json::name(then.state)));
        }
        let becomes = |state: StepState| {
            let steps = now.steps.iter().zip(&then.steps);
            steps.filter(|(now, then)| now.state != then.state && then.state() == state).count()
        };
        let back = becomes(StepState::Cancelling);
        let dropped = becomes(StepState::Cancelled);
        if back + dropped > 0 {
            would.push(format!("{} would be undone and {dropped} would not start", counted(back as u64, "step")));
        }
        if now.moves_at_once != then.moves_at_once {
            let now = now.moves_at_once;
            let then = counted(u64::from(then.moves_at_once), "shard");
            would.push(format!("at most {then} would move at once instead of {now}"));
        }
        if now.bytes_per_second != then.bytes_per_second {
            let rate = |bytes: u64| match bytes {
                0 => "the default rate".to_owned(),
                bytes => format!("{bytes} bytes per second"),
            };
            let now = rate(now.bytes_per_second);
            let then = rate(then.bytes_per_second);
            would.push(format!("each node would send snapshots at {then} instead of {now}"));
        }
        let would = if would.is_empty() { "nothing would change".to_owned() } else { would.join("; ") };
        Self { now, would }
    }

    pub(super) fn describe(&self) -> String {
        format!("{}\n{}", self.now.headline(), self.would)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::{self, OperationState};

    #[test]
    fn a_dry_run_says_what_would_be_different() {
        let shown = |state: OperationState, steps: [StepState; 2], moves_at_once, bytes_per_second| {
            let step = |state: StepState| v1::OperationStep { state: state.into(), ..Default::default() };
            let spec = Some(v1::OperationSpec { moves_at_once, bytes_per_second, ..Default::default() });
            let steps = steps.map(step).to_vec();
            OperationView::from(v1::Operation { spec, state: state.into(), steps, ..Default::default() })
        };
        let now = [StepState::Moving, StepState::Waiting];
        for (then, expected) in [
            (shown(OperationState::Running, now, 4, 0), "nothing would change"),
            (shown(OperationState::Paused, now, 4, 0), "its status would become \"paused\""),
            (
                shown(OperationState::Cancelling, [StepState::Cancelling, StepState::Cancelled], 4, 0),
                "its status would become \"cancelling\"; 1 step would be undone and 1 would not start",
            ),
            (
                shown(OperationState::Running, now, 1, 70_000),
                "at most 1 shard would move at once instead of 4; each node would send snapshots at 70000 bytes per \
                 second instead of the default rate",
            ),
        ] {
            assert_eq!(Trial::new(shown(OperationState::Running, now, 4, 0), &then).would, expected);
        }
    }
}
