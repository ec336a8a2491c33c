//! Estimates what a campaign's silent tokens mean for its plan.
//!
//! A token is *silent* if its hold time has ended without a report of its play. Its money is free again, but pacing must
//! not spend it twice. The [`watermark`](super::watermark) divides the silent tokens into two kinds.
//!
//! - If the usual share of the tokens around it was reported, the token counts with its chance to bill [`late`](super::late).
//! - A *gap* is a period whose reports are missing. A token in a gap counts at the billable share of the tokens outside the
//!   gaps, and the pacer does not learn from it. That holds even if it can no longer bill, because replacing it would only
//!   give away further plays until the reports resume.

use super::{
    billable::{KnownShare, SHARE_MEMORY, SHARE_PRIOR},
    late::Chances,
    watermark::{Watermark, join},
};
use crate::{
    book::{Book, CampaignState, ClosedTokens},
    day::DAY_MS,
    goal::Goal,
    proto::{Cohort, Counters, PastTokens},
};

/// A *reading* goes through a campaign's closed allowances in the book. A flight has about this many readings.
const READINGS: u64 = 1_000;
/// The lower limit of the regular interval between two readings.
const READING_INTERVAL_MIN_MS: u64 = 1_000;
/// The upper limit of the regular interval between two readings.
const READING_INTERVAL_MAX_MS: u64 = 600_000;
/// A reading comes early once this many tokens have expired since the last one. They would otherwise move the billable share.
const EXPIRED_UNREAD_MAX: u64 = 100;
/// With a late window of at least this length, the book keeps closed allowances so long that no reading has a deadline.
const LONG_WINDOW_MS: u64 = DAY_MS;
/// A long late window is costly to read, so the interval is this many times as long while the campaign is calm.
const CALM_INTERVALS: u64 = 6;
/// A campaign is *calm* while at most one in this many of its budget's plays has expired or come late since the last reading.
const CALM_PART: u64 = 100;
/// With a short late window, an allowance is read at most this long after its hold time. By default, the book forgets it
/// after twice as long.
const READ_WITHIN_MS: u64 = 300_000;
/// The most cohorts in a checkpoint. A cohort is a group of consecutive tokens.
const PAST_COHORTS_MAX: usize = 12;
/// The older allowances in the book are grouped into at most this many cohorts.
const COHORTS: usize = 48;
/// This many of the latest allowances each form a cohort of their own.
const LATEST_ALLOWANCES: usize = 12;
/// The usual share of reported tokens is learned with a memory of this length.
const USUAL_MEMORY_MS: u64 = 3 * DAY_MS / 2;
/// That memory is at most the flight's length divided by this.
const USUAL_MEMORY_PART: u64 = 5;
/// When reports have resumed after a gap, the gap's own reports are still expected for this long after its end.
const BACKLOG_WAIT_MS: u64 = 2 * DAY_MS;
/// That wait is at most the rest of the flight divided by this.
const BACKLOG_WAIT_PART: u64 = 3;
/// If reports are missing for this long, the delay of daily play logs cannot explain it.
pub(super) const LONG_STALL_MS: u64 = 5 * DAY_MS / 2;
/// The report of a token that is older than this no longer counts as missing.
pub(super) const MISSING_MAX_MS: u64 = 8 * DAY_MS;
/// If most plays are reported late, days of spend depend on the estimated billable share. The shard's share then serves as
/// a prior that weighs as much as this many tokens.
const LATE_SHARE_PRIOR: f64 = 300.0;
/// If this share of the tokens outlives its hold time, the punctual reports say too little about the billable share.
const OFTEN_SILENT: f64 = 0.1;

/// What a campaign's silent tokens mean for its plan.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Silence {
    /// The money that they are expected to bill late.
    pub late_micros: u64,
    /// The part of it that belongs to the current day.
    pub late_today_micros: u64,
    /// The price of the plays whose reports are missing, and which can no longer bill.
    pub missing_micros: u64,
    /// The part of `late_micros` that is only assumed, because the shard has not seen reports come so late.
    pub assumed_micros: u64,
    /// The highest share of a gap's expected plays that is only assumed, among the gaps beyond the watermark.
    pub assumed_share: f32,
    /// The chance that a token which has just become silent will still bill.
    pub late_chance: f64,
    /// The billable share, if the pacer must not learn it from the latest outcomes.
    pub share: Option<KnownShare>,
    /// The actor must step by this time, so that it reads each allowance before the book forgets it.
    pub due_ms: Option<u64>,
}

/// Keeps a campaign's [`Silence`] up to date. Between two readings of the book, it follows the campaign's counters.
#[derive(Clone, Debug, Default)]
pub(super) struct SilenceWatch {
    /// The tokens that can no longer bill, which the book forgets.
    past: PastTokens,
    /// The estimate of the latest reading.
    read: Silence,
    /// The time of that reading.
    at_ms: u64,
    /// The campaign's day at that reading.
    day: Option<u32>,
    /// The campaign's counters at that reading.
    counters: Counters,
}

impl SilenceWatch {
    /// Continues from stored tokens, unless they are damaged.
    pub(super) fn restore(past: PastTokens) -> Self {
        let is_sound = past.cohorts.len() <= PAST_COHORTS_MAX && past.cohorts.iter().all(Cohort::is_sound);
        if is_sound { Self { past, ..Self::default() } } else { Self::default() }
    }

    /// The tokens to store.
    pub(super) fn past(&self) -> &PastTokens {
        &self.past
    }

    /// The estimate of the latest reading.
    pub(super) fn latest(&self) -> &Silence {
        &self.read
    }

    /// Returns the current estimate of the campaign's silent tokens. It reads the book if a reading is due or the day has
    /// changed, and otherwise adjusts the latest reading. `day` is the current day, if the campaign has days of its own.
    pub(super) fn update(&mut self, book: &Book, campaign: &CampaignState, day: Option<u32>, now_ms: u64) -> Silence {
        let spec = &campaign.spec;
        if day != self.day || self.is_due(campaign, now_ms) {
            self.at_ms = now_ms;
            self.day = day;
            self.counters = campaign.counters;
            self.read = self.read_book(book, campaign);
        }
        // Correct the reading for the tokens that have expired or were reported late since then.
        let expired = self.since_reading(campaign, Counters::ever_expired);
        let reported = self.since_reading(campaign, Counters::late_plays);
        let added_micros = (expired as f64 * self.read.late_chance * spec.price_micros as f64) as u64;
        let reported_micros = reported.saturating_mul(spec.price_micros);
        Silence {
            late_micros: self.read.late_micros.saturating_add(added_micros).saturating_sub(reported_micros),
            late_today_micros: self.read.late_today_micros.saturating_add(added_micros),
            ..self.read
        }
    }

    /// Whether to read the book again. A reading is due after the regular interval, after the campaign's first expired
    /// token, after many expired tokens, and before the book forgets an allowance that has not been read.
    fn is_due(&self, campaign: &CampaignState, now_ms: u64) -> bool {
        let spec = &campaign.spec;
        let flight_ms = spec.end_ms.saturating_sub(spec.start_ms);
        let mut interval_ms = (flight_ms / READINGS).clamp(READING_INTERVAL_MIN_MS, READING_INTERVAL_MAX_MS);
        let expired = self.since_reading(campaign, Counters::ever_expired);
        let changes = expired + self.since_reading(campaign, Counters::late_plays);
        if spec.late_window_ms >= LONG_WINDOW_MS && changes <= spec.budget_micros / spec.price_micros / CALM_PART {
            interval_ms *= CALM_INTERVALS;
        }
        let is_first_expiry = expired > 0 && self.counters.ever_expired() == 0;
        now_ms.abs_diff(self.at_ms) >= interval_ms
            || expired >= EXPIRED_UNREAD_MAX
            || is_first_expiry
            || self.read.due_ms.is_some_and(|due_ms| now_ms >= due_ms)
    }

    /// How much one of the campaign's counters has grown since the latest reading.
    fn since_reading(&self, campaign: &CampaignState, count: fn(&Counters) -> u64) -> u64 {
        count(&campaign.counters).saturating_sub(count(&self.counters))
    }

    /// Makes a new estimate from the campaign's closed allowances, as of `self.at_ms`. It also moves the tokens that can no
    /// longer bill into `self.past`, and computes the deadline of the next reading.
    fn read_book(&mut self, book: &Book, campaign: &CampaignState) -> Silence {
        let now_ms = self.at_ms;
        let spec = &campaign.spec;
        let has_silence = campaign.counters.ever_expired() > 0;
        let chances = if has_silence { Chances::of(book, campaign, now_ms) } else { Chances::none(spec, now_ms) };
        // Read only up to the earliest open allowance. Fully reported allowances close early, and would bias the shares.
        let open_until_ms = campaign.open.values().filter_map(|open| open.bills_until_ms()).min().unwrap_or(u64::MAX);
        let closed_until_ms = now_ms.min(open_until_ms - 1);
        // An opt-in has no plan that missing reports could mislead.
        let has_plan = spec.goal() != Goal::OptIn;
        let age_max_ms = chances.age_max_ms().max(if has_silence && has_plan { MISSING_MAX_MS } else { 0 });
        let from_ms = now_ms.saturating_sub(age_max_ms);
        let billable = self.remember(book.closed_tokens(campaign, from_ms, closed_until_ms), campaign, closed_until_ms);

        // The next reading is due soon after the next hold time ends.
        let held = campaign.closed.values().filter(|closed| closed.n > 0).map(|closed| closed.promised_until_ms());
        let next_ms = held.filter(|ms| *ms > closed_until_ms).fold(open_until_ms, u64::min);
        let due_ms = next_ms.clamp(now_ms, now_ms + spec.hold_ms) + READ_WITHIN_MS;
        let due_ms = (has_plan && spec.late_window_ms < LONG_WINDOW_MS).then_some(due_ms);
        if !has_silence {
            return Silence { due_ms, ..Silence::default() };
        }
        let watermark = self.watermark(&billable, campaign);
        let reading = Reading { campaign, past: &self.past, billable, chances, watermark, now_ms };
        Silence { due_ms, ..reading.estimate(self.day) }
    }

    /// Finds the gaps among the past tokens and these `billable` ones, whose late windows are still open.
    fn watermark(&self, billable: &[ClosedTokens], CampaignState { spec, .. }: &CampaignState) -> Watermark {
        let memory_ms = USUAL_MEMORY_MS.min(spec.end_ms.saturating_sub(spec.start_ms) / USUAL_MEMORY_PART).max(1);
        Watermark::of(self.cohorts(billable), self.at_ms, memory_ms as f64)
    }

    /// The watermark as a reading at this time would find it, and the number of allowances that it has read.
    pub(super) fn watermark_at(mut self, book: &Book, campaign: &CampaignState, now_ms: u64) -> (Watermark, usize) {
        self.at_ms = now_ms;
        let until_ms = campaign.open.values().filter_map(|open| open.bills_until_ms()).fold(now_ms + 1, u64::min) - 1;
        let closed = book.closed_tokens(campaign, now_ms.saturating_sub(MISSING_MAX_MS), until_ms);
        let billable = self.remember(closed, campaign, until_ms);
        (self.watermark(&billable, campaign), billable.len())
    }

    /// Moves the tokens that can no longer bill from `closed` into `self.past`, unless an earlier reading has counted them.
    /// Returns the tokens that can still bill.
    fn remember(
        &mut self,
        mut closed: Vec<ClosedTokens>,
        campaign: &CampaignState,
        until_ms: u64,
    ) -> Vec<ClosedTokens> {
        // Treat tokens as final a little before their late window ends, because the book drops their allowance at that end.
        let early_ms = READING_INTERVAL_MAX_MS.min(campaign.spec.late_window_ms / 8);
        let final_ms = |of: &ClosedTokens| of.bills_until_ms.saturating_sub(if of.has_window { early_ms } else { 0 });
        let past = &mut self.past;
        if past.until_ms > self.at_ms + READ_WITHIN_MS {
            // An earlier reading was made with a clock that was ahead, so its result is discarded.
            *past = PastTokens::default();
        }
        for tokens in closed.extract_if(.., |tokens| final_ms(tokens) <= until_ms) {
            if final_ms(&tokens) > past.until_ms {
                past.cohorts.push(cohort(&tokens));
                join(&mut past.cohorts, PAST_COHORTS_MAX, f64::EPSILON);
            }
        }
        past.until_ms = past.until_ms.max(until_ms);
        closed
    }

    /// Groups the past tokens and these `billable` ones into a bounded number of cohorts, oldest first.
    fn cohorts(&self, billable: &[ClosedTokens]) -> Vec<Cohort> {
        let (older, latest) = billable.split_at(billable.len().saturating_sub(LATEST_ALLOWANCES));
        let mut cohorts = self.past.cohorts.clone();
        for run in older.chunks(older.len() / COHORTS + 1).chain(latest.chunks(1)) {
            let mut sum = cohort(&run[0]);
            for tokens in &run[1..] {
                sum.append(&cohort(tokens));
            }
            cohorts.push(sum);
        }
        cohorts.sort_by_key(|cohort| cohort.from_ms);
        cohorts
    }
}

impl Counters {
    /// The tokens whose hold time has ended without a play, including those that have billed late since.
    pub(crate) fn ever_expired(&self) -> u64 {
        self.expired + self.billed_late
    }

    /// The plays that were billed within their hold time.
    pub(crate) fn billed_in_time(&self) -> u64 {
        self.billed.saturating_sub(self.billed_late)
    }

    /// The plays that were reported after their hold time, whether or not money was left for them.
    fn late_plays(&self) -> u64 {
        self.billed_late + self.unfunded
    }
}

/// Converts the tokens of one closed allowance into a cohort.
fn cohort(of: &ClosedTokens) -> Cohort {
    let [tokens, silent, billed] = [of.tokens, of.silent, of.billed].map(u64::from);
    Cohort { from_ms: of.issued_ms, until_ms: of.issued_ms, tokens, silent, billed }
}

/// A campaign's closed tokens at one moment.
struct Reading<'a> {
    campaign: &'a CampaignState,
    past: &'a PastTokens,
    /// The tokens whose late windows are open, oldest first.
    billable: Vec<ClosedTokens>,
    chances: Chances,
    watermark: Watermark,
    now_ms: u64,
}

impl Reading<'_> {
    /// Adds up what the silent tokens are expected to bill late, in total and for this `day`, and the price of the plays
    /// whose reports are missing. If reports have stalled or often come late, the result also has the billable share that
    /// the pacer must use.
    fn estimate(&self, day: Option<u32>) -> Silence {
        let CampaignState { spec, counters, .. } = self.campaign;
        let share = self.share_outside_gaps();
        let mut late_micros = 0.0;
        let mut late_today_micros = 0.0;
        let mut learned_micros = 0.0;
        for tokens in self.billable.iter().filter(|tokens| tokens.silent > 0) {
            // A gap's tokens count with all its missing plays while its reports are awaited, and then only with the chance
            // that the shard has observed. Other tokens count with the usual chance for their age.
            let chance = match self.watermark.gap_at(tokens.issued_ms) {
                Some(gap) if self.awaits_backlog(gap, tokens.issued_ms) => self.chance_in(gap, share),
                Some(_) => self.chances.learned(tokens.issued_ms),
                None => self.chances.assumed(tokens.issued_ms),
            };
            let micros = f64::from(tokens.silent) * tokens.price_micros as f64 * chance;
            late_micros += micros;
            learned_micros += self.learned_plays(tokens) * tokens.price_micros as f64;
            if Some(tokens.day) == day {
                late_today_micros += micros;
            }
        }
        let missing = self.missing_plays(share);
        let closed = counters.billed + counters.released + counters.expired;
        let has_window = spec.late_window_ms > 0;
        let is_often_silent = has_window && counters.ever_expired() as f64 >= OFTEN_SILENT * closed as f64;
        let open_gaps = self.watermark.gaps.iter().filter(|gap| !self.watermark.has_passed(gap));
        let late_chance = if !has_window {
            0.0
        } else if let Some(gap) = self.current_gap() {
            self.chance_in(gap, share)
        } else {
            self.chances.assumed(self.now_ms)
        };
        Silence {
            late_micros: late_micros as u64,
            late_today_micros: late_today_micros as u64,
            missing_micros: (missing * spec.price_micros as f64) as u64,
            assumed_micros: (late_micros - learned_micros).max(0.0) as u64,
            assumed_share: open_gaps.map(|gap| self.assumed_share(gap, share)).fold(0.0, f64::max) as f32,
            late_chance,
            share: (self.watermark.is_stalled() || is_often_silent).then_some(share),
            due_ms: None,
        }
    }

    /// The gap of the latest tokens, if reports are missing now.
    fn current_gap(&self) -> Option<&Cohort> {
        if self.watermark.is_stalled() { self.watermark.gaps.last() } else { None }
    }

    /// Estimates the reported plays of a group of tokens from its `billed` plays, by adding a share of unfunded plays. For
    /// example, if the campaign has 10 unfunded plays for 100 billed ones, 20 billed plays give 22. The book records only
    /// the campaign's total of unfunded plays, and not their tokens.
    fn plays(&self, billed: u64) -> f64 {
        let counters = &self.campaign.counters;
        billed as f64 * (1.0 + counters.unfunded as f64 / counters.billed.max(1) as f64)
    }

    /// Estimates the billable share from the latest tokens that are in no gap, including their expected late plays. The
    /// shard's billable share serves as the prior.
    fn share_outside_gaps(&self) -> KnownShare {
        let billable = self.billable.iter().map(|tokens| (cohort(tokens), self.chances.assumed(tokens.issued_ms)));
        let all = self.past.cohorts.iter().map(|cohort| (*cohort, 0.0)).chain(billable);
        let mut tokens = 0.0;
        let mut plays = 0.0;
        for (cohort, chance) in all.rev().filter(|(cohort, _)| self.watermark.gap_at(cohort.until_ms).is_none()) {
            tokens += cohort.tokens as f64;
            plays += self.plays(cohort.billed) + cohort.silent as f64 * chance;
            if tokens >= SHARE_MEMORY {
                break;
            }
        }
        let counters = &self.campaign.counters;
        let prior = if 2 * counters.billed_late > counters.billed { LATE_SHARE_PRIOR } else { SHARE_PRIOR };
        let blended = |prior: f64| (plays + prior * self.chances.billable_share) / (tokens + prior);
        // After a long outage, use the lighter prior if that gives a higher share. The outage lowers the shard's share too.
        let is_long = self.current_gap().is_some_and(|gap| self.now_ms.saturating_sub(gap.from_ms) >= LONG_STALL_MS);
        let share = if is_long { blended(prior).max(blended(SHARE_PRIOR)) } else { blended(prior) };
        KnownShare { share: share.min(1.0), tokens }
    }

    /// The chance that a silent token of a gap was played. If 100 tokens should give 80 plays, of which 20 are reported, and
    /// 75 tokens are silent, the chance is 60 / 75. The result does not depend on which reports have come first.
    fn chance_in(&self, gap: &Cohort, known: KnownShare) -> f64 {
        ((gap.tokens as f64 * known.share - self.plays(gap.billed)) / gap.silent as f64).clamp(0.0, 1.0)
    }

    /// How many of these tokens will be reported late as plays, judging by the delays that the shard has seen.
    ///
    /// The result is 0 if only some of the reports have arrived for 30 hours or more. Delayed reports would be missing as a
    /// whole, so it is more likely that listeners now play fewer placements.
    fn learned_plays(&self, tokens: &ClosedTokens) -> f64 {
        let gap = self.watermark.gap_at(tokens.issued_ms);
        if gap.is_some_and(|gap| gap.is_lasting() && self.watermark.is_partial(gap)) {
            return 0.0;
        }
        f64::from(tokens.silent) * self.chances.learned(tokens.issued_ms)
    }

    /// The share of a gap's expected plays for which there is no evidence: `(unreported - learned) / expected`.
    ///
    /// For example, a gap should have 80 plays, and 20 are reported. If the delays that the shard has seen predict 40 of
    /// the other 60, the share is 20 / 80.
    fn assumed_share(&self, gap: &Cohort, known: KnownShare) -> f64 {
        let within = self.billable.iter().filter(|tokens| (gap.from_ms..=gap.until_ms).contains(&tokens.issued_ms));
        let learned: f64 = within.map(|tokens| self.learned_plays(tokens)).sum();
        let unreported = gap.silent as f64 * self.chance_in(gap, known);
        let expected = gap.tokens as f64 * known.share;
        ((unreported - learned) / expected.max(1.0)).clamp(0.0, 1.0)
    }

    /// Whether reports are still expected for the gap's tokens that were issued at `issued_ms`. The wait ends when the
    /// tokens are too old, or when later tokens are reported normally and the gap ended long enough ago.
    fn awaits_backlog(&self, gap: &Cohort, issued_ms: u64) -> bool {
        let wait_ms = BACKLOG_WAIT_MS.min(self.campaign.spec.end_ms.saturating_sub(gap.until_ms) / BACKLOG_WAIT_PART);
        let is_overdue = self.watermark.has_passed(gap) && self.now_ms.saturating_sub(gap.until_ms) >= wait_ms;
        !is_overdue && self.now_ms.saturating_sub(issued_ms) < MISSING_MAX_MS
    }

    /// The estimated number of unreported plays among the tokens that can no longer bill and are newer than the watermark.
    fn missing_plays(&self, known: KnownShare) -> f64 {
        let from_ms = self.now_ms.saturating_sub(MISSING_MAX_MS);
        let mut plays = 0.0;
        for cohort in self.past.cohorts.iter().filter(|cohort| cohort.until_ms > self.watermark.at_ms.max(from_ms)) {
            // Count only the part of the cohort that is younger than `MISSING_MAX_MS`.
            let recent_part = (cohort.until_ms - from_ms) as f64 / (cohort.until_ms - cohort.from_ms).max(1) as f64;
            let chance = self.watermark.gap_at(cohort.until_ms).map_or(0.0, |gap| self.chance_in(gap, known));
            plays += cohort.silent as f64 * chance * recent_part.min(1.0);
        }
        plays
    }
}
