//! Finds what blocks a running campaign.
//!
//! Pacing makes up for losses by lowering its threshold. A loss therefore blocks only if the candidates that remain
//! cannot pay for the plan any more.

use super::{Funnel, LostReason, pace::ON_PLAN_SHARE, projection::Unreported};
use crate::{day::DAY_MS, limits::USUAL_TRACK_MS, proto::Counters};

/// If too few candidates remain, every stage that loses this share blocks.
const LOSS_SEVERE: f64 = 0.9;
/// The stage that loses most blocks from this share on, if there would be enough candidates without losses.
const LOSS_LARGE: f64 = 0.5;
/// Pacing does not make up for a higher share of lost contests.
const CONTESTS_LOST_MAX: f64 = 0.95;
/// Pacing does not make up for missing tokens. They block from this share of the accepted opportunities on.
const TOKENS_MISSING_MAX: f64 = 0.25;
/// It takes this many placements to show that they are not reported or do not bill.
const PLACEMENTS_MIN: u64 = 20;
/// The first daily log of plays arrives within this time.
const FIRST_LOG_MS: u64 = 5 * DAY_MS / 2;

/// The reasons that can block a running campaign, in the order in which a candidate meets them.
const ORDER: [LostReason; 19] = {
    use LostReason::*;
    [
        NoTraffic,
        RelevanceFloor,
        HeldBack,
        ListenerCost,
        PaidFirst,
        Organic,
        BoostCap,
        FrequencyCap,
        ListenerLimit,
        SharedTrack,
        PromotedShare,
        SlateFull,
        NotClaimed,
        NotReported,
        ReportedLate,
        NotBilled,
        NothingFree,
        NoAllowance,
        LittleTraffic,
    ]
};

/// Where a campaign's money stands. Amounts are in plays.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Money {
    pub(crate) budget: f64,
    pub(crate) planned: f64,
    pub(crate) billed: f64,
    /// The issued tokens that are neither billed nor released, and those of them that are expected to bill.
    pub(crate) pending: f64,
    pub(crate) expected: f64,
    /// The plays that pacing assumes while their reports are missing, and which can no longer bill.
    pub(crate) missing: f64,
    pub(crate) unreported: Unreported,
    pub(crate) billable_share: f64,
    /// The time since the flight began or the campaign was last changed.
    pub(crate) running_ms: u64,
    pub(crate) has_late_window: bool,
}

impl Money {
    /// Whether the billed plays and the expected ones are clearly short of the plan.
    fn is_behind(&self) -> bool {
        // Nobody can deliver a part of a play.
        self.billed + self.expected < ON_PLAN_SHARE * self.planned && self.planned - self.billed >= 2.0
    }
}

/// What blocks a running campaign.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Diagnosis {
    /// Its recent traffic.
    pub funnel: Funnel,
    /// Why the campaign is behind its plan. It is `None` if the campaign is on plan.
    pub explanation: Option<LostReason>,
    /// The billed plays, and the placements that wait for their outcomes and are expected to bill.
    pub delivered_plays: f64,
    /// The plays that pacing assumes although their reports may never come.
    pub unreported: Unreported,
    /// One bit for each reason that blocks.
    blocking: u32,
}

impl Diagnosis {
    pub(crate) fn new(funnel: Funnel, money: &Money, counters: &Counters, now_ms: u64) -> Self {
        let mut diagnosis = Self { funnel, delivered_plays: money.billed, ..Self::default() };
        match funnel.silence(now_ms) {
            Some(reason) => diagnosis.block(reason),
            None => diagnosis.judge_traffic(money, main_unbilled(counters)),
        }
        let unbilled = without_billings(money, counters);
        let awaits_log =
            unbilled == Some(LostReason::NotReported) && money.has_late_window && money.running_ms < FIRST_LOG_MS;
        if let Some(reason) = unbilled.filter(|_| !awaits_log) {
            diagnosis.block(reason);
            diagnosis.explanation = diagnosis.first();
            return diagnosis;
        }
        if money.missing >= 1.0 && money.is_behind() {
            diagnosis.block(LostReason::NotReported);
        }
        let stranded = money.pending - money.expected;
        if money.budget - money.billed - money.pending < 1.0 && stranded >= 0.5 {
            diagnosis.block(LostReason::NothingFree);
        }
        diagnosis.delivered_plays += money.expected;
        diagnosis.unreported = money.unreported;
        diagnosis.explanation = diagnosis.explain(money);
        if awaits_log && !diagnosis.explanation.is_some_and(|reason| diagnosis.blocks(reason)) {
            diagnosis.explanation = Some(LostReason::AwaitsFirstReport);
        }
        diagnosis
    }

    /// An opt-in has no plan to fall behind, so a stage blocks only if it lets almost nothing pass. The limit on listener
    /// cost is meant to stop most of its bids. It blocks only if paid campaigns use it up.
    pub(crate) fn of_opt_in(funnel: Funnel, money: &Money, counters: &Counters, now_ms: u64) -> Self {
        let mut diagnosis = Self { funnel, ..Self::default() };
        let is_severe = |reason: &LostReason| match reason {
            LostReason::ListenerCost => false,
            LostReason::PaidFirst => funnel.is_crowded_out(),
            LostReason::NoAllowance => funnel.lost_share(*reason) > TOKENS_MISSING_MAX,
            LostReason::HeldBack => funnel.lost_share(*reason) > LOSS_LARGE,
            _ => funnel.lost_share(*reason) > CONTESTS_LOST_MAX,
        };
        match funnel.silence(now_ms) {
            Some(reason) => diagnosis.block(reason),
            None => ORDER.into_iter().filter(is_severe).for_each(|reason| diagnosis.block(reason)),
        }
        without_billings(money, counters).into_iter().for_each(|reason| diagnosis.block(reason));
        Self { explanation: diagnosis.first(), ..diagnosis }
    }

    /// Finds the stages that block.
    fn judge_traffic(&mut self, money: &Money, unbilled: LostReason) {
        let funnel = self.funnel;
        let candidates = funnel.candidates();
        let needed = funnel.needed();
        let placeable = candidates * funnel.placeable_share(money.is_behind());
        let reach = if needed > 0.0 { placeable * money.billable_share / needed } else { 1.0 };
        let lost_share =
            |reason| if reason == unbilled { 1.0 - money.billable_share } else { funnel.lost_share(reason) };
        let is_of_tokens = |reason: &LostReason| matches!(reason, LostReason::NothingFree | LostReason::NoAllowance);
        let stages = || ORDER.into_iter().filter(|reason| !is_of_tokens(reason));
        if reach < 1.0 {
            let worst = stages().map(lost_share).fold(0.0, f64::max);
            let limit = if candidates >= needed { worst.clamp(LOSS_LARGE, LOSS_SEVERE) } else { LOSS_SEVERE };
            // The assumed billable share of a new campaign is 0.5, which says nothing about its placements.
            stages().filter(|reason| lost_share(*reason) >= limit && worst > LOSS_LARGE).for_each(|r| self.block(r));
            // The owner cannot see the limit anywhere else, so it is named whenever it makes the difference.
            let limited = lost_share(LostReason::ListenerCost);
            if limited >= LOSS_LARGE || reach >= 1.0 - limited {
                self.block(LostReason::ListenerCost);
            }
            if candidates < needed || self.blocking == 0 {
                self.block(LostReason::LittleTraffic);
            }
        }
        for reason in ORDER {
            let is_contest = LostReason::CONTESTS.contains(&reason);
            let max = if is_of_tokens(&reason) { TOKENS_MISSING_MAX } else { CONTESTS_LOST_MAX };
            if (is_contest || is_of_tokens(&reason)) && funnel.lost_share(reason) > max {
                self.block(reason);
            }
        }
    }

    fn explain(&self, money: &Money) -> Option<LostReason> {
        let due = ON_PLAN_SHARE * money.planned;
        let delivered = money.billed + money.expected;
        let unreported = f64::from(money.unreported.plays);
        let is_doubtful = unreported >= 1.0 && delivered - unreported < due;
        match self.first() {
            // The owner must hear of these even before the campaign falls behind.
            first @ Some(LostReason::NoTraffic | LostReason::HeldBack) => first,
            first @ Some(_) if delivered < due => first,
            _ if money.is_behind() => Some(self.funnel.recovery()),
            _ if money.billed >= due || money.planned - money.billed < 2.0 => None,
            first @ Some(_) => first,
            None if is_doubtful => Some(LostReason::AwaitsMissingReports),
            None => Some(LostReason::AwaitsOutcomes),
        }
    }

    fn block(&mut self, reason: LostReason) {
        self.blocking |= 1 << reason as u32;
    }

    /// Whether this reason keeps the campaign from delivering its budget.
    pub fn blocks(&self, reason: LostReason) -> bool {
        self.blocking & (1 << reason as u32) != 0
    }

    /// The first reason that blocks.
    pub fn first(&self) -> Option<LostReason> {
        ORDER.into_iter().find(|reason| self.blocks(*reason))
    }
}

/// Why none of many placements has billed, if that is so.
fn without_billings(money: &Money, counters: &Counters) -> Option<LostReason> {
    let plays_known = counters.released + counters.expired + counters.skips.max(counters.short_streams);
    let has_no_outcome = plays_known + counters.billed + counters.streams + counters.impressions == 0;
    if has_no_outcome && money.pending >= PLACEMENTS_MIN as f64 && money.running_ms > USUAL_TRACK_MS {
        return Some(LostReason::NotReported);
    }
    (counters.billed == 0 && plays_known + counters.streams >= PLACEMENTS_MIN).then(|| main_unbilled(counters))
}

/// The main reason why placements did not bill.
fn main_unbilled(counters: &Counters) -> LostReason {
    let skipped = counters.skips.max(counters.short_streams);
    // A skipped play is released if its report was the last one, and expires otherwise.
    let unreported =
        counters.expired.saturating_sub(counters.refused_closed + skipped.saturating_sub(counters.released));
    // A stream does not bill a campaign that pays for impressions.
    let reported = counters.released.max(skipped).max(counters.streams.saturating_sub(counters.billed));
    if counters.refused_closed > unreported.max(reported) {
        LostReason::ReportedLate
    } else if unreported > reported {
        LostReason::NotReported
    } else {
        LostReason::NotBilled
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{LostReason::*, *};
    use crate::{explain::Losses, pacing::StepInput};

    const NOW_MS: u64 = 100_000;

    /// Half of the flight is over and a tenth of the budget is billed.
    const BEHIND: Money = Money {
        budget: 10_000.0,
        planned: 5_000.0,
        billed: 1_000.0,
        pending: 0.0,
        expected: 0.0,
        missing: 0.0,
        unreported: Unreported { plays: 0.0, share: 0.0 },
        billable_share: 0.8,
        running_ms: 3_600_000,
        has_late_window: false,
    };

    /// The same traffic each second, of which the plan needs ten plays.
    fn funnel(opportunities: u64, offered: u64, claimed: u64, lost: &[(LostReason, u64)]) -> Funnel {
        funnel_needing(0.01, [opportunities, offered, claimed], lost)
    }

    fn funnel_needing(per_ms: f64, [opportunities, offered, claimed]: [u64; 3], lost: &[(LostReason, u64)]) -> Funnel {
        let mut step = StepInput { opportunities, offered, claimed, takes: claimed, ..StepInput::default() };
        lost.iter().for_each(|(reason, count)| step.lost[*reason] = *count);
        let mut funnel = Funnel::default();
        while step.now_ms < NOW_MS {
            step.now_ms += 1_000;
            funnel.observe(&step, per_ms);
        }
        funnel.observe_billing(NOW_MS);
        funnel
    }

    fn diagnose(funnel: Funnel, money: Money) -> Diagnosis {
        Diagnosis::new(funnel, &money, &Counters { billed: money.billed as u64, ..Counters::default() }, NOW_MS)
    }

    #[test]
    fn a_campaign_whose_reports_have_stopped_is_not_said_to_catch_up() {
        for (missing, expected) in [(0.0, CatchingUp), (4_000.0, NotReported)] {
            assert_eq!(diagnose(funnel(1_000, 250, 13, &[]), Money { missing, ..BEHIND }).explanation, Some(expected));
        }
    }

    #[test]
    fn a_campaign_is_said_to_catch_up_only_while_it_places_and_bills() {
        let mut stopped_billing = funnel(1_000, 250, 13, &[]);
        let mut step = StepInput { opportunities: 1_000, offered: 250, claimed: 13, takes: 13, ..StepInput::default() };
        for second in 1..=1_000 {
            step.now_ms = NOW_MS + second * 1_000;
            stopped_billing.observe(&step, 0.01);
        }
        assert_eq!(diagnose(stopped_billing, BEHIND).explanation, Some(NoBillings));

        let mut barely_asked = Funnel::default();
        let mut step = StepInput { now_ms: NOW_MS, ..StepInput::default() };
        step.lost[RelevanceFloor] = 6;
        barely_asked.observe(&step, SMALL_PER_MS);
        assert_eq!(diagnose(barely_asked, BEHIND).explanation, Some(NoPlacements));
    }

    #[test]
    fn the_first_days_without_reports_block_only_a_campaign_without_a_late_window() {
        let money = Money { billed: 0.0, pending: 100.0, expected: 4_900.0, ..BEHIND };
        for (has_late_window, running_ms, expected, delivered_plays) in [
            (true, DAY_MS, AwaitsFirstReport, 4_900.0),
            (true, 3 * DAY_MS, NotReported, 0.0),
            (false, DAY_MS, NotReported, 0.0),
        ] {
            let money = Money { has_late_window, running_ms, ..money };
            let counters = Counters { expired: 9_000, ..Counters::default() };
            let diagnosis = Diagnosis::new(funnel(100, 13, 13, &[]), &money, &counters, NOW_MS);
            assert_eq!((diagnosis.explanation, diagnosis.delivered_plays), (Some(expected), delivered_plays));
            assert_eq!(diagnosis.first().is_some(), expected == NotReported);
        }
    }

    #[test]
    fn a_campaign_is_not_said_to_be_on_plan_if_that_rests_on_missing_reports() {
        for (plays, expected) in [(0.0, AwaitsOutcomes), (200.0, AwaitsOutcomes), (300.0, AwaitsMissingReports)] {
            let money = Money { expected: 4_000.0, unreported: Unreported { plays, share: 0.5 }, ..BEHIND };
            assert_eq!(diagnose(funnel(1_000, 250, 13, &[]), money).explanation, Some(expected));
        }
    }

    #[test]
    fn a_loss_is_named_only_if_pacing_cannot_make_up_for_it() {
        for (funnel, expected) in [
            (Funnel::default(), NoTraffic),
            (funnel(5, 5, 5, &[]), LittleTraffic),
            (funnel(11, 11, 11, &[]), LittleTraffic),
            (funnel(5, 5, 0, &[]), NotClaimed),
            (funnel(100, 100, 5, &[]), NotClaimed),
            (funnel(1_000, 250, 13, &[]), CatchingUp),
            (funnel(5, 5, 5, &[(RelevanceFloor, 20)]), RelevanceFloor),
            (funnel(100, 13, 13, &[(RelevanceFloor, 9_000)]), CatchingUp),
            (funnel(100, 1, 1, &[(HeldBack, 99)]), HeldBack),
            (funnel(100, 13, 13, &[(HeldBack, 50)]), CatchingUp),
            (funnel(100, 100, 5, &[(SlateFull, 90)]), SlateFull),
            (funnel(100, 13, 13, &[(PromotedShare, 40)]), CatchingUp),
            (funnel(100, 5, 5, &[(PromotedShare, 15), (SharedTrack, 80)]), SharedTrack),
            (funnel(100_000, 1, 1, &[(FrequencyCap, 250)]), FrequencyCap),
            (funnel(5, 5, 5, &[(Organic, 50)]), Organic),
            (funnel(100, 5, 5, &[(BoostCap, 95)]), BoostCap),
            (funnel(100, 13, 13, &[(BoostCap, 60)]), CatchingUp),
            (funnel(100, 10, 10, &[(BoostCap, 85), (ListenerCost, 5)]), ListenerCost),
            (funnel(100, 0, 0, &[(ListenerLimit, 100)]), ListenerLimit),
            (funnel(100, 0, 0, &[(NoAllowance, 13)]), NoAllowance),
        ] {
            assert_eq!(diagnose(funnel, BEHIND).explanation, Some(expected), "{funnel:?}");
        }
    }

    /// The rate of a campaign that buys a thousand plays in a week.
    const SMALL_PER_MS: f64 = 6.0 / 3_600_000.0;
    const ON_PLAN: Money = Money { planned: BEHIND.billed, ..BEHIND };

    #[test]
    fn a_stage_that_passes_nothing_blocks_even_a_small_campaign() {
        for (counts, lost, expected) in [
            ([0, 0, 0], &[(RelevanceFloor, 5)][..], RelevanceFloor),
            ([5, 0, 0], &[(HeldBack, 5)], HeldBack),
            ([5, 5, 0], &[], NotClaimed),
            ([5, 5, 0], &[(SlateFull, 5)], SlateFull),
            ([5, 0, 0], &[(PromotedShare, 5)], PromotedShare),
        ] {
            for money in [BEHIND, ON_PLAN] {
                let diagnosis = diagnose(funnel_needing(SMALL_PER_MS, counts, lost), money);
                assert_eq!(diagnosis.first(), Some(expected));
            }
        }
    }

    #[test]
    fn rare_passes_block_a_small_campaign_only_if_it_is_behind_and_they_have_stopped() {
        for (seconds_ago, money, expected) in
            [(30, BEHIND, None), (300, ON_PLAN, None), (300, BEHIND, Some(RelevanceFloor))]
        {
            let mut funnel = Funnel::default();
            let mut step = StepInput::default();
            step.lost[RelevanceFloor] = 5;
            for second in (0..400).rev() {
                (step.now_ms, step.opportunities) = (step.now_ms + 1_000, u64::from(second == seconds_ago));
                funnel.observe(&step, SMALL_PER_MS);
            }
            assert_eq!(diagnose(funnel, money).first(), expected, "{seconds_ago} s ago, {money:?}");
        }
    }

    #[test]
    fn placements_that_never_bill_are_explained_by_their_outcomes() {
        let none = Counters::default();
        let money = Money { billed: 0.0, pending: 9_000.0, expected: 4_900.0, ..BEHIND };
        for (counters, running_ms, expected) in [
            (none, 60_000, AwaitsOutcomes),
            (none, 600_000, NotReported),
            (Counters { expired: 50, ..none }, 60_000, NotReported),
            (Counters { expired: 50, refused_closed: 40, ..none }, 60_000, ReportedLate),
            (Counters { expired: 50, short_streams: 60, ..none }, 60_000, NotBilled),
            (Counters { released: 50, ..none }, 60_000, NotBilled),
            (Counters { streams: 50, ..none }, 60_000, NotBilled),
        ] {
            let diagnosis = Diagnosis::new(funnel(100, 13, 13, &[]), &Money { running_ms, ..money }, &counters, NOW_MS);
            assert_eq!(diagnosis.explanation, Some(expected), "{counters:?}");
        }
    }

    #[test]
    fn awaited_plays_count_as_delivered_and_stranded_money_blocks() {
        let ample = funnel(100, 13, 13, &[]);
        assert_eq!(diagnose(ample, Money { pending: 500.0, expected: 400.0, ..BEHIND }).delivered_plays, 1_400.0);
        let diagnosis = diagnose(ample, Money { pending: 9_000.0, billable_share: 0.5, ..BEHIND });
        assert_eq!((diagnosis.explanation, diagnosis.delivered_plays), (Some(NothingFree), 1_000.0));
    }

    #[test]
    fn a_campaign_that_issues_tokens_again_no_longer_waits_for_an_allowance() {
        let mut funnel = funnel(100, 0, 0, &[(NoAllowance, 13)]);
        funnel.observe(&StepInput { now_ms: NOW_MS, opportunities: 100, takes: 13, ..StepInput::default() }, 0.01);
        assert_eq!(diagnose(funnel, BEHIND).explanation, Some(CatchingUp));
    }

    proptest! {
        #[test]
        fn a_campaign_that_is_behind_always_has_an_explanation(
            (opportunities, offered, claimed) in (0..200u64, 0..50u64, 0..50u64),
            lost in prop::array::uniform13(prop_oneof![3 => Just(0), 1 => 0..100u64]),
            (billed, pending, expected_share) in (1.0..4_700.0f64, 0.0..5_000.0f64, 0.0..1.0f64),
        ) {
            let lost: Vec<_> = Losses::new(lost).each().collect();
            let money = Money { billed, pending, expected: pending * expected_share, ..BEHIND };
            let diagnosis = diagnose(funnel(opportunities, offered, claimed, &lost), money);
            prop_assert!(diagnosis.explanation.is_some());
            prop_assert!(diagnosis.first().is_none_or(|first| diagnosis.explanation == Some(first)));
            prop_assert!((billed..=money.budget + 1e-6).contains(&diagnosis.delivered_plays));
        }
    }
}
