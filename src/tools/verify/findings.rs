//! Broken promises.

use std::fmt;

use serde::Serialize;

use crate::verify::{Event, EventResult};
use andante_api::v1::OutcomeStatus;
use andante_client::Reported;

/// Maximum number of notes. The first ones usually show the cause.
const MAX_NOTES: usize = 20;

/// Broken promises: counts, and notes about the first ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Findings {
    /// Acknowledged events missing in the ledgers.
    pub lost_outcomes: u64,
    /// Events in the ledgers that were counted twice or never sent.
    pub double_billed: u64,
    /// Money settled or reserved beyond budgets, in micros.
    pub overspend_micros: u64,
    /// Answers that break the contract.
    pub wrong_answers: u64,
    /// Descriptions of the first ones.
    pub notes: Vec<String>,
}

impl Findings {
    /// Whether every promise was kept.
    pub fn clean(&self) -> bool {
        self.lost_outcomes == 0 && self.double_billed == 0 && self.overspend_micros == 0 && self.wrong_answers == 0
    }

    /// Adds a note, up to the limit.
    pub fn note(&mut self, note: String) {
        if self.notes.len() < MAX_NOTES {
            self.notes.push(note);
        }
    }

    /// Counts an answer that breaks the contract.
    pub fn wrong_answer(&mut self, note: String) {
        self.wrong_answers += 1;
        self.note(note);
    }

    /// Counts the result of a campaign's event if it breaks the contract.
    pub fn check_result(&mut self, campaign: &str, event: Event, result: EventResult) {
        if let EventResult::Wrong(status) = result {
            let status = status.as_str_name();
            let expected = event.expected().as_str_name();
            self.wrong_answer(format!("{campaign}: {event} was answered with {status} instead of {expected}"));
        }
    }

    /// Checks the amount in an answer of a cluster that uses feature level 4 or later. It must be the campaign's price
    /// if the event billed, and 0 otherwise.
    pub fn check_amount(&mut self, campaign: &str, price_micros: u64, reported: &Reported) {
        let expected = if reported.status == OutcomeStatus::Billed { price_micros } else { 0 };
        if reported.billed_micros != expected {
            let status = reported.status.as_str_name();
            let micros = reported.billed_micros;
            self.wrong_answer(format!("{campaign}: {status} came with {micros} billed micros instead of {expected}"));
        }
    }

    /// Checks the answer to an acknowledged billing that was reported again. Only DUPLICATE proves that the ledger has
    /// it. Returns `false` if the answer is inconclusive, because the allowance closed too long ago.
    pub fn repeated(&mut self, reported: &Reported) -> bool {
        let Reported { status, billed_micros, .. } = *reported;
        let note = || format!("an acknowledged billing was reported again and answered with {}", status.as_str_name());
        match status {
            OutcomeStatus::Duplicate if billed_micros == 0 => {}
            OutcomeStatus::Duplicate => self.wrong_answer(format!("{} and {billed_micros} billed micros", note())),
            OutcomeStatus::ClosedUnknown => return false,
            OutcomeStatus::Billed => {
                self.double_billed += 1;
                self.note(note());
            }
            // The event did not bill and can't any more.
            OutcomeStatus::RefusedClosed | OutcomeStatus::Released => {
                self.lost_outcomes += 1;
                self.note(note());
            }
            _ => self.wrong_answer(note()),
        }
        true
    }

    /// Checks the answer to a billable stream of a token whose release was acknowledged. Only RELEASED proves that the
    /// ledger has the release. Returns `false` if the allowance closed too long ago for a conclusive answer.
    pub fn after_release(&mut self, status: OutcomeStatus) -> bool {
        let note = || format!("a stream of a released token was answered with {}", status.as_str_name());
        match status {
            OutcomeStatus::Released => {}
            OutcomeStatus::ClosedUnknown => return false,
            OutcomeStatus::Billed | OutcomeStatus::Duplicate | OutcomeStatus::RefusedClosed => {
                self.lost_outcomes += 1;
                self.note(note());
            }
            _ => self.wrong_answer(note()),
        }
        true
    }

    /// Adds other findings.
    pub fn add(&mut self, other: Findings) {
        self.lost_outcomes += other.lost_outcomes;
        self.double_billed += other.double_billed;
        self.overspend_micros += other.overspend_micros;
        self.wrong_answers += other.wrong_answers;
        for note in other.notes {
            self.note(note);
        }
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lost_outcomes: lost, double_billed: twice, overspend_micros: over, wrong_answers: wrong, .. } = self;
        write!(f, "{lost} outcomes lost, {twice} billed twice, {over} micros overspent, {wrong} wrong answers")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(status: OutcomeStatus, billed_micros: u64) -> Reported {
        Reported {
            status,
            billed_micros,
            detail: String::new(),
            maybe_applied: false,
            late: false,
            lost: false,
            placement_id: String::new(),
            tries: 1,
        }
    }

    #[test]
    fn only_a_billing_has_an_amount_and_it_is_the_price() {
        use OutcomeStatus::{Billed, Duplicate, Released};
        for (status, micros, is_right) in
            [(Billed, 7, true), (Billed, 0, false), (Released, 0, true), (Released, 7, false)]
        {
            let mut findings = Findings::default();
            findings.check_amount("c", 7, &answer(status, micros));
            assert_eq!(findings.clean(), is_right, "{status:?} with {micros} micros");
        }
        let mut findings = Findings::default();
        findings.repeated(&answer(Duplicate, 7));
        assert_eq!(findings.wrong_answers, 1);
    }

    #[test]
    fn only_released_proves_that_the_ledger_has_an_acknowledged_release() {
        let mut findings = Findings::default();
        assert!(findings.after_release(OutcomeStatus::Released));
        assert!(!findings.after_release(OutcomeStatus::ClosedUnknown));
        assert!(findings.clean());
        for status in [OutcomeStatus::Billed, OutcomeStatus::RefusedClosed, OutcomeStatus::Recorded] {
            assert!(findings.after_release(status));
        }
        assert_eq!((findings.lost_outcomes, findings.wrong_answers), (2, 1));
    }

    #[test]
    fn only_duplicate_proves_that_the_ledger_has_an_acknowledged_billing() {
        let mut findings = Findings::default();
        assert!(findings.repeated(&answer(OutcomeStatus::Duplicate, 0)));
        assert!(!findings.repeated(&answer(OutcomeStatus::ClosedUnknown, 0)));
        assert!(findings.clean());
        for status in [OutcomeStatus::Billed, OutcomeStatus::RefusedClosed, OutcomeStatus::InvalidToken] {
            assert!(findings.repeated(&answer(status, 0)));
        }
        assert_eq!((findings.double_billed, findings.lost_outcomes, findings.wrong_answers), (1, 1, 1));
    }
}
