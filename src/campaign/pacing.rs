//! Paces a campaign's spend over its flight.
//!
//! An opportunity has a value `v` and a price `z`, both relative to their running means. The campaign bids if
//! `v > mu * z`. Each step plans the multiplier `mu` anew:
//!
//! 1. The [`plan`] computes `rho`, the money that may be spent per opportunity. That is the rest of the budget, divided by
//!    the opportunities that are expected until the end. The rest excludes what open holds and tokens in [`silence`] are
//!    expected to bill. Billings, closings and outages therefore correct the plan by themselves.
//! 2. A histogram of the latest opportunities ([`ratios`]) shows the value per price above which they cost `rho` on
//!    average. That threshold gives `mu`. It allows for lost contests, for bids that get no token ([`claims`]), and for
//!    placements that do not bill. For example, a campaign that wins every second contest bids twice as often.
//! 3. A throttle stops the bids of a campaign that is ahead of its plan.
//!
//! In a request with a slate, `v` is inversely proportional to the boost that the candidate needs, so the threshold is
//! also the campaign's boost (see [`Weights::boost`]).
//!
//! A campaign with a daily cap has a second plan, which spreads the cap over the day. The slower plan decides,
//! unless the budget needs every remaining day's whole cap.
//!
//! An [opt-in](crate::opt_in) has no plan and no threshold. Its pacer only sets the floor factor and sizes allowances.
//!
//! A campaign has one billable share for all its opportunities, so that share cancels out of the normalised price. It
//! affects `rho` and the size of allowances.

use std::sync::Arc;

use super::{
    book::{self, Book, CampaignState},
    explain::{Diagnosis, Funnel, Hindrances, Money, projection::Unreported},
    opt_in::Uptake,
    protection::Protection,
    proto::{Campaign, Control, Counters, Spec},
    score::Weights,
    traffic::{Ratio, Shape, Traffic},
};
use crate::goal::Goal;

mod billable;
mod claims;
mod estimates;
mod input;
mod late;
mod life;
mod plan;
mod ratios;
mod silence;
mod stall;
mod surge;
mod watermark;

pub use billable::KnownShare;
pub use life::allowance_life_ms;
pub use plan::uses_of_credit;
pub use silence::Silence;
pub use stall::{Orphans, Stall};

use billable::{BillableShare, PeakShare};
use claims::ClaimedShare;
pub use input::{DaySpend, Holds, StepInput};
use ratios::Ratios;
use silence::SilenceWatch;
use surge::Surge;

/// After this many contests, the older ones have a third of their weight in the share of contests won.
const CONTESTS_MEMORY: f64 = 50.0;

/// Contests that count as won before the first one.
const CONTESTS_PRIOR: f64 = 2.0;

/// The lowest share of won contests that the plan makes up for. With a lower one, a campaign would overspend when its
/// rivals leave and it suddenly wins again.
const LEAST_WON: f64 = 0.05;

/// The `mu` of a new campaign. It lets the opportunities pass that are better than average.
const START_MU: f64 = 1.0;

/// The bounds of `mu`. Real values and prices stay far within them, and they keep odd input from making `mu` extreme.
const MU_BOUNDS: (f64, f64) = (1e-4, 1e4);

/// Memory of the running means, in opportunities.
const MEANS_MEMORY: f64 = 200_000.0;

/// The usual time between opportunities is a mean over about this many steps with traffic.
const GAPS_MEMORY: f64 = 10.0;

/// A step learns the values of at most this many opportunities. The others are only counted.
pub const SAMPLES: usize = 16;

/// Tracks that are held back keep at most this share of their candidates. Together they get at most as many placements
/// as this share of the budget pays for.
const PROBE_SHARE: f64 = 0.05;

/// What pacing needs of a campaign's settings.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Settings {
    /// Start of the flight, UTC milliseconds.
    pub start_ms: u64,
    /// End of the flight, exclusive.
    pub end_ms: u64,
    /// What the plan must deliver.
    pub goal: Goal,
    /// The daily cap in micros, or 0.
    pub daily_cap_micros: u64,
    /// Price of a delivery in micros.
    pub price_micros: u64,
    /// Hold time of a token.
    pub hold_ms: u64,
    /// Whether a token can still bill after that time.
    pub has_late_window: bool,
    /// Candidates with a lower relevance are not promoted.
    pub relevance_floor: f64,
    /// Highest score.
    pub boost_cap: f64,
    /// Owner's guess of the billable share.
    pub expected_billable_share: f64,
    /// The time of the latest change that restarted the plan. 0 means the start of the flight.
    pub plan_from_ms: u64,
    /// Money settled at that moment.
    pub plan_from_micros: u64,
}

impl From<&Spec> for Settings {
    fn from(spec: &Spec) -> Self {
        Settings {
            start_ms: spec.start_ms,
            end_ms: spec.end_ms,
            goal: spec.goal(),
            daily_cap_micros: spec.daily_cap_micros,
            price_micros: spec.price_micros,
            hold_ms: spec.hold_ms,
            has_late_window: spec.late_window_ms > 0,
            relevance_floor: spec.relevance_floor,
            boost_cap: spec.boost_cap,
            expected_billable_share: spec.expected_billable_share,
            plan_from_ms: 0,
            plan_from_micros: 0,
        }
    }
}

impl From<&CampaignState> for Settings {
    fn from(campaign: &CampaignState) -> Self {
        let CampaignState { plan_from_ms, plan_from_micros, .. } = *campaign;
        Settings { plan_from_ms, plan_from_micros, ..Settings::from(&*campaign.spec) }
    }
}

impl Settings {
    /// The settings in a campaign's record, if it has any.
    pub fn of(campaign: &Campaign) -> Option<Self> {
        let Campaign { plan_from_ms, plan_from_micros, .. } = *campaign;
        Some(Settings { plan_from_ms, plan_from_micros, ..Settings::from(campaign.spec.as_ref()?) })
    }

    /// The time from which the plan runs.
    pub fn plan_starts_ms(&self) -> u64 {
        book::plan::starts_ms(self.plan_from_ms, self.start_ms, self.end_ms)
    }

    /// The money that the plan spends from its start. It is the rest of the budget, unless the daily cap allows less.
    pub fn plan_micros(&self) -> u64 {
        let rest_micros = self.goal.amount().saturating_sub(self.plan_from_micros);
        book::plan::micros(rest_micros, self.daily_cap_micros, self.end_ms - self.plan_starts_ms())
    }

    /// What should be billed by `now_ms`. That is the money settled when the plan started, plus a part of the plan's money.
    /// The part is the share of the expected traffic, from the plan's start to the flight's end, that has passed. It is 0
    /// for an opt-in.
    pub fn planned_micros(&self, shape: &Shape, now_ms: u64) -> u64 {
        if self.goal == Goal::OptIn {
            return 0;
        }
        let from_ms = self.plan_starts_ms();
        let whole = shape.mass(from_ms, self.end_ms);
        let planned_micros = match self.plan_micros() {
            all_micros if now_ms >= self.end_ms => all_micros,
            all_micros if whole > 0.0 => (all_micros as f64 * (shape.mass(from_ms, now_ms) / whole).min(1.0)) as u64,
            _ => 0,
        };
        self.plan_from_micros.saturating_add(planned_micros)
    }

    fn flight_ms(&self) -> u64 {
        self.end_ms.saturating_sub(self.start_ms).max(1)
    }

    /// The part of the flight that lies after `now_ms`.
    fn flight_left_ms(&self, now_ms: u64) -> u64 {
        self.end_ms.saturating_sub(now_ms.max(self.start_ms))
    }

    /// How long the money of an unreported token stays reserved on average: half of its allowance's life, plus the hold
    /// time. The skew margin is left out.
    fn escrow_ms(&self, life_ms: u64) -> u64 {
        life_ms / 2 + self.hold_ms
    }
}

/// Running means of the opportunities.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Means {
    count: f64,
    value_sum: f64,
    price_sum_micros: f64,
}

impl Means {
    /// Adds opportunities to the sums. Beyond [`MEANS_MEMORY`] opportunities, it scales all sums down so that old ones fade.
    fn observe(&mut self, count: f64, value_sum: f64, price_sum_micros: f64) {
        let total = self.count + count;
        let keep = if total > MEANS_MEMORY { MEANS_MEMORY / total } else { 1.0 };
        self.count = total * keep;
        self.value_sum = (self.value_sum + value_sum) * keep;
        self.price_sum_micros = (self.price_sum_micros + price_sum_micros) * keep;
    }
}

/// Decayed counts of accepted opportunities.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Contests {
    /// The opportunities that have won.
    won: f64,
    /// The opportunities that have won, plus those lost to rivals and guardrails.
    accepted: f64,
}

impl Contests {
    /// Adds won and lost contests, and lets the earlier ones fade by their number.
    fn observe(&mut self, won: u64, lost: u64) {
        let keep = (-((won + lost) as f64) / CONTESTS_MEMORY).exp();
        self.won = self.won * keep + won as f64;
        self.accepted = self.accepted * keep + (won + lost) as f64;
    }

    /// The share of the contests that the campaign wins. It starts at 1, and never falls below [`LEAST_WON`].
    fn share(self) -> f64 {
        ((self.won + CONTESTS_PRIOR) / (self.accepted + CONTESTS_PRIOR)).max(LEAST_WON)
    }
}

/// Paces one campaign. It reads no clock and does no IO, so the caller says what happened and what time it is.
#[derive(Clone, Debug)]
pub struct Pacer {
    settings: Settings,
    mu: f64,
    protection: Protection,
    /// The nodes that bid for the campaign.
    nodes: usize,
    means: Means,
    ratios: Ratios,
    contests: Contests,
    claims: ClaimedShare,
    share: BillableShare,
    peak_share: PeakShare,
    silence: SilenceWatch,
    traffic: Traffic,
    surge: Surge,
    /// The money of issued tokens per millisecond. Its memory is about as long as that money stays reserved.
    flow: Ratio,
    /// The number of gaps between opportunities, and the sum of their logarithms. One long night hardly moves that mean.
    gaps: Ratio,
    funnel: Funnel,
    hindrances: Hindrances,
    /// Only an opt-in uses it.
    uptake: Uptake,
    /// The time of the latest step with opportunities, or 0.
    last_seen_ms: u64,
    last: LastStep,
}

/// What still counts of the last step's [`StepInput`].
#[derive(Clone, Copy, Debug, Default)]
struct LastStep {
    now_ms: u64,
    settled_micros: u64,
    open_micros: u64,
    holds: Holds,
    day: Option<DaySpend>,
}

impl Pacer {
    /// A campaign without history. `shape` is what is known of its markets' week; see [`Shape::flat`].
    pub fn new(settings: Settings, shape: Arc<Shape>) -> Self {
        Pacer {
            mu: START_MU,
            protection: Protection::default(),
            nodes: 1,
            means: Means::default(),
            ratios: Ratios::default(),
            contests: Contests::default(),
            claims: ClaimedShare::default(),
            share: BillableShare::new(settings.expected_billable_share),
            peak_share: PeakShare::default(),
            silence: SilenceWatch::default(),
            traffic: Traffic::new(shape, settings.flight_ms()),
            surge: Surge::default(),
            flow: Ratio::default(),
            gaps: Ratio::default(),
            funnel: Funnel::default(),
            hindrances: Hindrances::default(),
            uptake: Uptake::default(),
            last_seen_ms: 0,
            last: LastStep::default(),
            settings,
        }
    }

    /// Applies new settings. The pacer keeps what it has learned, adjusted to the new price and flight, but restarts its
    /// funnel.
    pub fn set(&mut self, settings: Settings) {
        if settings.expected_billable_share != self.settings.expected_billable_share {
            let (billed, known) = self.share.counts();
            self.share = BillableShare::restore(settings.expected_billable_share, billed, known);
        }
        if settings.price_micros != self.settings.price_micros {
            self.ratios.reprice(settings.price_micros.max(1) as f64 / self.settings.price_micros.max(1) as f64);
        }
        self.traffic.set_flight(settings.flight_ms());
        self.funnel.restart();
        self.settings = settings;
    }

    /// Takes over the threshold of published `weights`, which may be newer than the checkpoint that the pacer was restored
    /// from. The pacer's next plan replaces that threshold.
    pub fn go_on_from(&mut self, weights: &Weights) {
        let threshold = weights.mu * weights.price_scale / weights.value_scale;
        if threshold.is_finite() {
            self.set_threshold(threshold);
        }
    }

    /// Sets the plays that were billed and not reversed. They earn protection.
    pub fn set_paid_plays(&mut self, plays: u64) {
        self.protection.paid_plays = plays;
    }

    /// Finds the tokens whose hold time has ended without a report, and estimates what they will still bill. `day` is the number
    /// of the current day, if the campaign has a daily cap or a time zone.
    pub(crate) fn watch_silence(
        &mut self,
        book: &Book,
        campaign: &CampaignState,
        day: Option<u32>,
        now_ms: u64,
    ) -> Silence {
        self.silence.update(book, campaign, day, now_ms)
    }

    /// The pacer has learned from all allowances whose hold times have ended by this time.
    pub(crate) fn read_until_ms(&self) -> u64 {
        self.silence.past().until_ms
    }

    /// Notes that the campaign was changed at this time. It may have been paused or exhausted before, so the time up to
    /// then does not count as a lack of traffic.
    pub(crate) fn was_changed(&mut self, at_ms: u64) {
        self.traffic.skip_until(at_ms);
    }

    /// The money that late plays are expected to bill.
    pub(crate) fn late_micros(&self) -> u64 {
        self.last.holds.late_micros
    }

    /// The money that late plays are expected to bill against the current day's cap.
    pub(crate) fn late_today_micros(&self) -> u64 {
        self.last.day.map_or(0, |day| day.holds.late_micros)
    }

    /// Sets how many nodes bid for the campaign. They share the credit of the throttle.
    pub fn set_nodes(&mut self, nodes: usize) {
        self.nodes = nodes;
    }

    /// Learns from what has happened since the previous step, and plans the multiplier. Returns the weights to score with
    /// until the next step.
    pub fn step(&mut self, input: &StepInput) -> Weights {
        self.peak_share.observe(self.share.mean(), input.now_ms, self.settings.hold_ms);
        self.share.observe(input.billed, input.unbilled);
        self.share.expect(input.awaited);
        if let Some(known) = input.share {
            self.share.replace(known);
        }
        self.protection.spared += input.spared;
        self.protection.placements = self.protection.placements.saturating_add(input.takes);
        if self.settings.goal != Goal::OptIn {
            self.learn_rates(input);
        }
        let StepInput { now_ms, settled_micros, open_micros, holds, day, .. } = *input;
        let elapsed_ms = now_ms.saturating_sub(self.last.now_ms);
        // Count throttled claims as if they had got tokens. The pacer would otherwise make up for them with even more bids.
        self.claims.observe(input.wins(), input.takes + input.throttled, elapsed_ms, self.settings.flight_ms());
        // Detect late billings from the ledger, because `input.billed` omits them. The first step has no earlier ledger.
        let has_settled_more = self.last.now_ms > 0 && settled_micros > self.last.settled_micros;
        if input.billed > 0 || has_settled_more {
            self.funnel.observe_billing(now_ms);
        }
        self.last = LastStep { now_ms, settled_micros, open_micros, holds, day };
        if self.settings.goal == Goal::OptIn {
            self.uptake.observe(now_ms, input.floor_due, input.wins(), input.takes);
            self.learn_gap(input);
        } else if input.opportunities > 0 {
            self.learn(input);
            if let Some(rho_micros) = self.rho_micros(input.now_ms) {
                self.aim(rho_micros);
            }
        }
        self.funnel.observe(input, self.needed_plays_per_ms());
        self.weights()
    }

    /// Updates the forecast of the traffic, the detection of surges, and the rate at which tokens reserve money.
    fn learn_rates(&mut self, input: &StepInput) {
        if input.opportunities > 0
            && self.traffic.batches().is_none()
            && let Some(expected) = self.traffic.expected(self.last_seen_ms, input.now_ms)
        {
            // Cap the opportunities that no boost could win at the expected number. Their count comes from samples that
            // each stand for many candidates, so a single sample could look like a surge.
            let counted = input.within_reach() + input.out_of_reach.min(expected as u64);
            self.surge.observe(counted, expected);
        }
        self.traffic.observe(input.now_ms, input.opportunities);
        if self.last.now_ms > 0 {
            let elapsed_ms = input.now_ms.saturating_sub(self.last.now_ms) as f64;
            let keep = (-elapsed_ms / self.settings.escrow_ms(self.life_ms()).max(1) as f64).exp();
            self.flow.add(keep, input.taken_micros as f64, elapsed_ms);
        }
    }

    /// Learns the values and prices of a step's opportunities, and how many of their contests were won.
    fn learn(&mut self, input: &StepInput) {
        let count = input.opportunities as f64;
        // Give the histogram only the money of the opportunities that a boost could win, because no others are ever bought.
        let sampled_micros = input.price_sum_micros * (input.within_reach() as f64 / count);
        let was_outdated = self.ratios.observe(input.samples(), count, sampled_micros / count);
        if was_outdated {
            self.means = Means::default();
        }
        self.means.observe(count, input.value_sum, input.price_sum_micros);
        self.contests.observe(input.wins(), input.lost.contests());
        self.learn_gap(input);
    }

    /// Learns the usual time between opportunities. It averages logarithms, so that one long night hardly moves the result.
    fn learn_gap(&mut self, input: &StepInput) {
        if input.opportunities == 0 {
            return;
        }
        if self.last_seen_ms > 0 {
            let gap_ms = input.now_ms.saturating_sub(self.last_seen_ms) as f64 / input.opportunities as f64;
            self.gaps.add((-1.0 / GAPS_MEMORY).exp(), 1.0, gap_ms.max(1.0).ln());
        }
        self.last_seen_ms = input.now_ms;
    }

    /// Sets `mu` so that the issued tokens cost `rho_micros` per opportunity on average.
    fn aim(&mut self, rho_micros: f64) {
        if let Some(ratio) = self.ratios.threshold(rho_micros / self.placed_share()) {
            self.set_threshold(ratio);
        }
    }

    /// The share of the accepted opportunities that become placements.
    fn placed_share(&self) -> f64 {
        self.contests.share() * self.claims.mean()
    }

    /// Sets `mu` so that an opportunity passes if its value per micro exceeds `ratio`.
    fn set_threshold(&mut self, ratio: f64) {
        let Weights { value_scale, price_scale, .. } = self.weights();
        self.mu = (ratio * value_scale / price_scale).clamp(MU_BOUNDS.0, MU_BOUNDS.1);
    }

    /// The weights with which the cells should score now.
    pub fn weights(&self) -> Weights {
        // Without history an opportunity of value 1 at the campaign's price counts as average.
        let mut value = 1.0;
        let mut price = self.settings.price_micros.max(1) as f64;
        if self.means.count > 0.0 {
            value = positive(self.means.value_sum / self.means.count);
            price = positive(self.means.price_sum_micros / self.means.count);
        }
        // Use no threshold until the traffic is known. That is safe, because a bid reserves no money.
        let offer_mu = if self.traffic.is_known() { self.mu } else { 0.0 };
        Weights {
            mu: self.mu,
            offer_mu,
            value_scale: 1.0 / value,
            price_scale: 1.0 / price,
            boost_cap: self.settings.boost_cap,
            relevance_floor: self.settings.relevance_floor,
            probe_chance: self.probe_chance(),
            throttle: self.throttle(),
            floor_factor: self.uptake.floor_factor(),
            protection_credit: self.protection_credit() / self.uses_of_credit(),
        }
    }

    /// The probability that a track which is held back for its skips competes for a candidate anyway, so that it can
    /// recover.
    ///
    /// It is [`PROBE_SHARE`], or less if such tracks would then get more placements than that share of the budget pays for.
    /// A campaign without other tracks lowers its threshold, and would otherwise spend its budget on tracks that are held
    /// back.
    fn probe_chance(&self) -> f64 {
        let held_per_ms = match self.funnel.held_back_per_ms() {
            Some(rate) if rate > 0.0 && self.settings.goal != Goal::OptIn => rate,
            _ => return PROBE_SHARE,
        };
        let plays_per_ms = self.plays(self.settings.goal.amount() as f64) / self.settings.flight_ms() as f64;
        let placed_per_ms = held_per_ms * self.ratios.passing_share() * self.placed_share();
        PROBE_SHARE * (plays_per_ms / placed_per_ms).min(1.0)
    }

    /// How many more tracks the campaign may keep from being displaced, on all nodes together. The plays that open tokens
    /// and late reports are expected to bill are taken into account.
    fn protection_credit(&self) -> f32 {
        let open_micros = self.last.holds.expected_micros(self.share.mean());
        let late_micros = self.last.holds.late_micros;
        self.protection.protection_credit(self.plays(open_micros), self.plays(late_micros as f64))
    }

    /// What the placements without a final report are expected to bill.
    fn expected_micros(&self) -> f64 {
        self.last.holds.expected_micros(self.share.mean()) + self.last.holds.late_micros as f64
    }

    /// The plays that this money pays for.
    fn plays(&self, micros: f64) -> f64 {
        micros / self.settings.price_micros.max(1) as f64
    }

    /// Price of a delivery, micros.
    pub fn price_micros(&self) -> u64 {
        self.settings.price_micros
    }

    /// The multiplier. It is 0 for an opt-in.
    pub fn mu(&self) -> f64 {
        match self.settings.goal {
            Goal::Money(_) | Goal::Plays(_) => self.mu,
            Goal::OptIn => 0.0,
        }
    }

    /// Learned probability that a placement becomes billable.
    pub fn billable_share(&self) -> f64 {
        self.share.mean()
    }

    /// The learned ratio of placements to winning bids.
    pub fn claimed_share(&self) -> f64 {
        self.claims.mean()
    }

    /// How many tokens the slower plan issues within `life_ms`, at the present price. An opt-in has no plan, so its number
    /// is estimated from its recent takes.
    pub fn pace_share_tokens(&self, life_ms: u64) -> u64 {
        if self.settings.goal == Goal::OptIn {
            return self.uptake.takes_within(life_ms);
        }
        self.plans().map(|plan| plan.tokens_within(life_ms)).fold(u64::MAX, u64::min)
    }

    /// The mean time between two issued tokens from now on. It follows the plan, unless the campaign wins opportunities
    /// more seldom than that.
    pub fn mean_ms_between_takes(&self) -> f64 {
        if self.settings.goal == Goal::OptIn {
            return self.uptake.ms_between_takes();
        }
        let planned_ms = self.plans().map(|plan| plan.ms_between_takes()).fold(0.0, f64::max);
        planned_ms.max(self.usual_ms_between_opportunities().unwrap_or(0.0) / self.placed_share())
    }

    /// The usual time between two opportunities, as a geometric mean. It is `None` until two steps have had opportunities.
    pub fn usual_ms_between_opportunities(&self) -> Option<f64> {
        (self.gaps.count > 0.0).then(|| (self.gaps.mass / self.gaps.count).exp())
    }

    /// How long the next allowance should hand out tokens.
    pub fn life_ms(&self) -> u64 {
        self.life_ms_for(1.0, self.last.now_ms)
    }

    /// How long an allowance should issue tokens, if it is granted at `now_ms` to a holder with this `share` of the takes.
    /// The time is limited while a batch of requests is running.
    pub fn life_ms_for(&self, share: f64, now_ms: u64) -> u64 {
        let between_takes_ms = self.mean_ms_between_takes() / share.max(f64::MIN_POSITIVE);
        let life_ms =
            allowance_life_ms(self.settings.hold_ms, between_takes_ms as u64, self.settings.flight_left_ms(now_ms));
        self.traffic.running_batch(now_ms).map_or(life_ms, |batches| life_ms.min(life::in_batch_ms(batches)))
    }

    /// Money reserved in open allowances that is not expected to be billed, micros. An opt-in reserves no money.
    pub fn stranded_micros(&self) -> u64 {
        if self.settings.goal == Goal::OptIn {
            return 0;
        }
        let expected = self.last.holds.expected_micros(self.share.mean());
        (self.last.open_micros as f64 - expected).max(0.0) as u64
    }

    /// What blocks the campaign, as of the latest step. `counters` are its outcomes.
    pub fn diagnose(&self, counters: &Counters) -> Diagnosis {
        self.diagnose_with_silence_until(counters, self.last.now_ms)
    }

    /// Finds what blocks the campaign, from its funnel and its money converted to plays. The time without traffic is
    /// measured up to `until_ms`.
    fn diagnose_with_silence_until(&self, counters: &Counters, until_ms: u64) -> Diagnosis {
        let LastStep { now_ms, settled_micros, holds, .. } = self.last;
        let Settings { goal, start_ms, plan_from_ms, .. } = self.settings;
        let budget_micros = goal.amount();
        let Silence { assumed_micros, assumed_share, .. } = *self.silence.latest();
        let unreported_micros = assumed_micros.min(holds.late_micros).saturating_add(holds.missing_micros);
        let money = Money {
            budget: self.plays(budget_micros as f64).floor(),
            planned: self.plays(self.planned_micros(now_ms) as f64),
            billed: self.plays(settled_micros as f64),
            pending: self.plays(holds.pending_micros()),
            expected: self.plays(self.expected_micros()),
            missing: self.plays(holds.missing_micros as f64),
            unreported: Unreported { plays: self.plays(unreported_micros as f64) as f32, share: assumed_share },
            billable_share: self.share.mean(),
            running_ms: now_ms.saturating_sub(start_ms.max(plan_from_ms)),
            has_late_window: self.settings.has_late_window,
        };
        let diagnose = match goal {
            Goal::Money(_) | Goal::Plays(_) => Diagnosis::new,
            Goal::OptIn => Diagnosis::of_opt_in,
        };
        diagnose(self.funnel, &money, counters, until_ms)
    }

    /// Adds a long time without candidates to the hindrance that blocked the campaign when its traffic stopped. Call this
    /// before the step, because the step lets the counts of the earlier candidates fade.
    pub(crate) fn count_pause(&mut self, now_ms: u64, counters: &Counters, updated_ms: u64) {
        if let Some(since_ms) = self.funnel.last_traffic_ms()
            && Hindrances::is_pause(now_ms.saturating_sub(since_ms), self.settings.flight_ms())
            && self.settings.goal != Goal::OptIn
        {
            let before = self.diagnose_with_silence_until(counters, since_ms);
            self.hindrances.count(&before, self.settings.start_ms.max(updated_ms), now_ms.min(self.settings.end_ms));
        }
    }

    /// Adds the time since the previous diagnosis to the hindrance that `diagnosis` names, and returns the totals so far.
    /// Time outside the flight, or before the campaign's latest change at `updated_ms`, is left out.
    pub fn count_hindrance(&mut self, diagnosis: &Diagnosis, updated_ms: u64) -> Hindrances {
        if self.settings.goal != Goal::OptIn && self.last.now_ms >= self.settings.start_ms {
            let from_ms = self.settings.start_ms.max(updated_ms);
            let now_ms = self.last.now_ms.min(self.settings.end_ms);
            self.hindrances.observe(diagnosis, from_ms, now_ms, self.settings.flight_ms());
        }
        self.hindrances
    }

    /// The state from which the campaign's next actor continues.
    pub fn checkpoint(&self) -> Control {
        Control { mu: self.mu, estimates: estimates::encode(self), learned: None }
    }

    /// Continues from a checkpoint. Estimates that can't be read are learned anew.
    pub fn restore(settings: Settings, shape: Arc<Shape>, control: &Control) -> Self {
        let mut pacer = Pacer::new(settings, shape);
        if control.mu.is_finite() && control.mu > 0.0 {
            pacer.mu = control.mu.clamp(MU_BOUNDS.0, MU_BOUNDS.1);
        }
        estimates::decode(&mut pacer, &control.estimates);
        pacer
    }
}

/// Returns the mean if one can divide by it, and otherwise 1.
fn positive(mean: f64) -> f64 {
    if mean > 0.0 && mean.is_finite() { mean } else { 1.0 }
}

#[cfg(test)]
mod odd_input;
#[cfg(test)]
mod tests;
