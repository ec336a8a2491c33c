//! The steps from a request to a billed play. The router counts them for each surface, and the status judges the counts.

use std::ops::{AddAssign, Index, IndexMut};

/// The time that the counts of a funnel cover.
pub const WINDOW_MS: u64 = 600_000;
/// The name for traffic whose surface is invalid or not known. No valid surface has parentheses.
pub const UNKNOWN_SURFACE: &str = "(unknown)";

/// One step. `andante.v1.Funnel` says what each one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// All requests.
    Requests,
    /// The valid ones among them.
    Valid,
    /// Their candidates that have a campaign.
    Candidates,
    /// The placements that these candidates got.
    Placements,
    /// The reports of these placements.
    Reports,
    /// Those of them that are neither skips nor unused placements. The status's table leaves this step out.
    Played,
    /// The billed ones among them.
    Billed,
    /// The full plays and the skips. This step and the next one branch off from the reports.
    Heard,
    /// Those of them that did not bill.
    Unbilled,
}

/// The number of steps.
pub const STEPS: usize = Step::Unbilled as usize + 1;

/// One count for each step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StepCounts(pub [u64; STEPS]);

impl StepCounts {
    /// These counts for some steps, and 0 for the others.
    pub fn of<const N: usize>(steps: [(Step, u64); N]) -> Self {
        let mut counts = Self::default();
        for (step, count) in steps {
            counts[step] = count;
        }
        counts
    }

    /// Reads the list that another node has sent. A missing entry counts as 0.
    pub fn from_list(list: &[u64]) -> Self {
        Self(std::array::from_fn(|step| list.get(step).copied().unwrap_or(0)))
    }

    /// Whether nothing was counted.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl AddAssign for StepCounts {
    fn add_assign(&mut self, more: Self) {
        for (count, more) in self.0.iter_mut().zip(more.0) {
            *count = count.saturating_add(more);
        }
    }
}

impl Index<Step> for StepCounts {
    type Output = u64;

    fn index(&self, step: Step) -> &u64 {
        &self.0[step as usize]
    }
}

impl IndexMut<Step> for StepCounts {
    fn index_mut(&mut self, step: Step) -> &mut u64 {
        &mut self.0[step as usize]
    }
}
