//! The record of one campaign, and its comparison with the ledger.

use crate::verify::{Event, EventResult, Findings};
use andante_api::v1::{Campaign, OutcomeKind, OutcomeStatus};

/// Events of one kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    /// Acknowledged.
    pub acked: u64,
    /// Sent without a conclusive answer, so they may or may not have been applied.
    pub unknown: u64,
}

impl Count {
    fn add(&mut self, result: EventResult) {
        match result {
            EventResult::Counted | EventResult::RecordedLate => self.acked += 1,
            EventResult::Unknown => self.unknown += 1,
            EventResult::TooLate | EventResult::NotApplied | EventResult::Wrong(_) => {}
        }
    }
}

/// The events of one campaign.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// The campaign's name.
    pub name: String,
    /// The campaign's price, which must not change while the record is kept.
    pub price_micros: u64,
    /// Placements received.
    pub placed: u64,
    /// Billable outcomes.
    pub billed: Count,
    /// Impressions.
    pub impressions: Count,
    /// Streams too short to bill.
    pub short_streams: Count,
    /// Skips.
    pub skips: Count,
    /// Saves.
    pub saves: Count,
    /// Releases, by NOT_USED or by the last report of a play that did not bill.
    pub released: Count,
    /// Events that came too late.
    pub too_late: u64,
}

impl Tally {
    /// An empty tally.
    pub fn new(name: &str, price_micros: u64) -> Self {
        Tally { name: name.to_owned(), price_micros, ..Tally::default() }
    }

    /// Adds an event's result.
    pub fn add(&mut self, event: Event, result: EventResult) {
        if matches!(result, EventResult::TooLate | EventResult::RecordedLate) {
            self.too_late += 1;
        }
        // Beside the skip, such a report states the length of the play and releases the token.
        if event.ends_unbilled() && event.stream_ms > 0 {
            self.short_streams.add(result);
        }
        if event.ends_unbilled() && result != EventResult::RecordedLate {
            self.released.add(result);
        }
        match event.kind {
            OutcomeKind::Stream if event.expected() == OutcomeStatus::Billed => self.billed.add(result),
            OutcomeKind::Stream => self.short_streams.add(result),
            OutcomeKind::Impression => self.impressions.add(result),
            OutcomeKind::Skip => self.skips.add(result),
            OutcomeKind::Save => self.saves.add(result),
            OutcomeKind::NotUsed => self.released.add(result),
            OutcomeKind::Unspecified => {}
        }
    }

    /// Compares the campaign's ledger with this record. The ledger must have each acknowledged event once and no event
    /// that was never sent. Each billing must cost the price, and settled plus reserved money must fit the budget.
    pub fn compare(&self, campaign: &Campaign) -> Findings {
        let mut findings = Findings::default();
        let (Some(ledger), Some(spec)) = (&campaign.ledger, &campaign.spec) else {
            findings.wrong_answer(format!("{}: the answer has no ledger", self.name));
            return findings;
        };
        let counts = [
            ("billings", self.billed, ledger.billed),
            ("impressions", self.impressions, ledger.impressions),
            ("short streams", self.short_streams, ledger.short_streams),
            ("skips", self.skips, ledger.skips),
            ("saves", self.saves, ledger.saves),
            ("releases", self.released, ledger.released),
        ];
        for (what, count, in_ledger) in counts {
            let name = &self.name;
            let acked = count.acked;
            let most = count.acked + count.unknown;
            if in_ledger < count.acked {
                findings.lost_outcomes += count.acked - in_ledger;
                findings.note(format!("{name}: {acked} {what} were acknowledged, but the ledger has {in_ledger}"));
            } else if in_ledger > most {
                findings.double_billed += in_ledger - most;
                findings.note(format!("{name}: at most {most} {what} were sent, but the ledger has {in_ledger}"));
            }
        }
        let exact = ledger.billed.saturating_mul(self.price_micros);
        if ledger.settled_micros != exact {
            findings.wrong_answer(format!(
                "{}: {} billings at {} micros make {exact} micros, but the ledger has settled {}",
                self.name, ledger.billed, self.price_micros, ledger.settled_micros
            ));
        }
        let used = ledger.settled_micros.saturating_add(ledger.open_micros);
        if used > spec.budget_micros {
            findings.overspend_micros += used - spec.budget_micros;
            findings.note(format!(
                "{}: {} settled and {} reserved micros exceed the budget of {}",
                self.name, ledger.settled_micros, ledger.open_micros, spec.budget_micros
            ));
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::{CampaignSpec, Ledger};

    fn campaign(billed: u64, settled_micros: u64, open_micros: u64) -> Campaign {
        Campaign {
            spec: Some(CampaignSpec { budget_micros: 1_000, ..CampaignSpec::default() }),
            ledger: Some(Ledger { billed, settled_micros, open_micros, ..Ledger::default() }),
            ..Campaign::default()
        }
    }

    fn tally(acked: u64, unknown: u64) -> Tally {
        Tally { billed: Count { acked, unknown }, ..Tally::new("c", 10) }
    }

    #[test]
    fn the_ledger_must_have_acknowledged_events_and_may_have_unknown_ones() {
        for billed in 7..=9 {
            assert!(tally(7, 2).compare(&campaign(billed, billed * 10, 0)).clean());
        }
        assert_eq!(tally(7, 2).compare(&campaign(5, 50, 0)).lost_outcomes, 2);
        assert_eq!(tally(7, 2).compare(&campaign(12, 120, 0)).double_billed, 3);
    }

    #[test]
    fn a_wrong_price_and_an_exceeded_budget_are_found() {
        assert_eq!(tally(7, 0).compare(&campaign(7, 71, 0)).wrong_answers, 1);
        assert!(tally(7, 0).compare(&campaign(7, 70, 930)).clean());
        assert_eq!(tally(7, 0).compare(&campaign(7, 70, 931)).overspend_micros, 1);
    }

    #[test]
    fn the_last_report_of_a_short_play_is_a_skip_a_short_stream_and_a_release() {
        let mut t = Tally::new("c", 10);
        t.add(Event::end_of_play(40_000), EventResult::Counted);
        for result in [EventResult::Counted, EventResult::Unknown, EventResult::RecordedLate] {
            t.add(Event::end_of_play(4_000), result);
        }
        assert_eq!(t.billed, Count { acked: 1, unknown: 0 });
        assert_eq!([t.skips, t.short_streams], [Count { acked: 2, unknown: 1 }; 2]);
        assert_eq!((t.released, t.too_late), (Count { acked: 1, unknown: 1 }, 1));
    }

    #[test]
    fn each_kind_of_event_has_its_own_count() {
        let mut t = Tally::new("c", 10);
        t.add(Event::stream(40_000), EventResult::Counted);
        t.add(Event::stream(4_000), EventResult::Counted);
        t.add(Event::of(OutcomeKind::NotUsed), EventResult::Unknown);
        t.add(Event::of(OutcomeKind::Save), EventResult::TooLate);
        assert_eq!(t.billed, Count { acked: 1, unknown: 0 });
        assert_eq!(t.short_streams, Count { acked: 1, unknown: 0 });
        assert_eq!(t.released, Count { acked: 0, unknown: 1 });
        assert_eq!((t.saves, t.too_late), (Count::default(), 1));
    }
}
