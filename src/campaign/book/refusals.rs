//! The replies to commands that change nothing, and the reasons that several commands share.

use crate::proto::{Refusal, Reply};

pub(super) const FENCED: &str = "the reservation of the owner's credit has expired";
pub(super) const PAUSE_LOCKED: &str =
    "the operator has paused this campaign, so only the operator can resume or delete it";
/// Why an ordinary command does not change an opt-in part.
pub const NOT_ONE_BY_ONE: &str =
    "this campaign carries a part of an opt-in. Change the selection with `andante opt-in`";

/// Why a command of an owner changed nothing.
pub(super) struct Refused {
    refusal: Refusal,
    detail: String,
    lowest_budget_micros: u64,
    loss_micros: u64,
}

impl Refused {
    pub(super) fn new(refusal: Refusal, detail: impl Into<String>) -> Self {
        Self { refusal, detail: detail.into(), lowest_budget_micros: 0, loss_micros: 0 }
    }

    pub(super) fn budget_too_low(lowest_budget_micros: u64) -> Self {
        let detail = format!("{lowest_budget_micros} micros is the lowest budget possible now");
        Self { lowest_budget_micros, ..Self::new(Refusal::BudgetTooLow, detail) }
    }

    /// Refuses a forced change that loses more than its caller has accepted.
    pub(super) fn unless_accepted(loss_micros: u64, accepted_micros: u64) -> Result<(), Self> {
        if loss_micros <= accepted_micros {
            return Ok(());
        }
        Err(Self { loss_micros, ..Self::new(Refusal::LossNotAccepted, "late plays would be lost") })
    }

    pub(super) fn into_reply(self) -> Reply {
        let Self { refusal, detail, lowest_budget_micros, loss_micros } = self;
        Reply { lowest_budget_micros, loss_micros, ..refused(refusal, detail) }
    }
}

/// Builds the reply for a refused command.
pub(super) fn refused(refusal: Refusal, detail: impl Into<String>) -> Reply {
    Reply { refusal: refusal as i32, detail: detail.into(), ..Reply::default() }
}
