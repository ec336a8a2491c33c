//! Runs the cluster's pacing code on a recorded trace, offline.
//!
//! The campaign's budget is a fraction of the trace's total price, times the billable share. Rows without times of their own
//! come as listeners do, less by night: of the future the policy knows only the end of the flight. Money goes through [`escrow::Escrow`], which follows the
//! ledger's rules.

use std::{path::Path, sync::Arc};

use andante_campaign::{
    explain::{Losses, LostReason},
    goal::Goal,
    markets::typical_shape,
    pacing::Settings,
};
use serde::Serialize;

use crate::trace::{Format, Row, TraceError, read_all};

mod bidder;
mod clock;
pub mod costs;
pub mod escrow;
mod optimum;
pub mod plot;
pub mod policy;
mod rivals;

use bidder::Bidder;
use clock::Clock;
pub use policy::PolicyName;

/// Time between two positions of a trace that has times of its own, or of one that is played evenly. Longer than a tick,
/// because the cluster grants allowances within one.
pub const ROW_MS: u64 = 1_000;

/// Start of the flight: a Monday, 00:00 UTC.
pub const START_MS: u64 = 1_704_067_200_000;

/// When the rows of a trace without times of its own come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Times {
    /// As listeners do, on this number of days.
    Days(u64),
    /// One a second.
    Even,
}

/// What the cluster knows of the market's week before the flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum KnownWeek {
    /// Expect a typical week, as a cluster's first campaign does.
    Typical,
    /// Expect the trace's own hourly traffic, as if earlier campaigns had seen it.
    Learned,
}

/// The longest flight.
const DAYS_MAX: u64 = 366;

/// Slices of `avg_err_96`: a quarter of an hour each, if the trace were a day.
pub const SLICES: usize = 96;

/// The options of a backtest.
#[derive(Clone, Debug)]
pub struct Options {
    /// The policy that decides.
    pub policy: PolicyName,
    /// Budget as a share of the total price of all rows, times the billable share.
    pub budget_fraction: f64,
    /// Delay of the outcomes as a share of the flight. Also the hold time.
    pub delay: f64,
    /// Share of the placements that become billable.
    pub billable_share: f64,
    /// The owner's estimate of it, with which the pacer starts; `None`: the true value.
    pub expected_billable_share: Option<f64>,
    /// Competing campaigns with the same pacing code. Their budgets together pay for half of the rows.
    pub rivals: usize,
    /// Drops every second row of the second half. The other rows keep their index.
    pub drop_half: bool,
    /// The pacer starts with a traffic forecast, wrong by this factor; `None`: without a forecast.
    pub forecast_factor: Option<f64>,
    /// When rows without times of their own come.
    pub times: Times,
    /// What the pacer knows of the market's week at the start.
    pub known_week: KnownWeek,
    /// Seed of billable outcomes and of the rivals' relevance.
    pub seed: u64,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            policy: PolicyName::Andante,
            budget_fraction: 0.125,
            delay: 0.0,
            billable_share: 1.0,
            expected_billable_share: None,
            rivals: 0,
            drop_half: false,
            forecast_factor: None,
            times: Times::Days(1),
            known_week: KnownWeek::Typical,
            seed: 1,
        }
    }
}

/// Why a backtest can't run.
#[derive(Debug, thiserror::Error)]
pub enum BacktestError {
    /// The trace is unreadable.
    #[error(transparent)]
    Trace(#[from] TraceError),
    /// An option is out of range.
    #[error("the {option} must {limit}")]
    Option {
        /// Its name.
        option: &'static str,
        /// Its range.
        limit: &'static str,
    },
    /// The trace is too small.
    #[error(
        "the trace has {rows} rows with a total price of {price_micros} micros; a backtest needs at least {SLICES} rows \
             and a budget of at least one micro"
    )]
    TooSmall {
        /// Its rows.
        rows: usize,
        /// Their total price.
        price_micros: u64,
    },
    /// No choice is better than another one.
    #[error("no row of the trace has a pctr above 0, so no row is worth buying")]
    NoValue,
}

impl Options {
    fn validate(&self) -> Result<(), BacktestError> {
        let check = |ok: bool, option, limit| if ok { Ok(()) } else { Err(BacktestError::Option { option, limit }) };
        let share = |v: f64| v > 0.0 && v <= 1.0;
        let in_share = "be above 0 and at most 1";
        check(share(self.budget_fraction), "budget fraction", in_share)?;
        check(self.delay >= 0.0 && self.delay <= 0.5, "delay", "be 0 to 0.5")?;
        check(share(self.billable_share), "billable share", in_share)?;
        check(share(self.expected_billable_share.unwrap_or(1.0)), "expected billable share", in_share)?;
        check(self.rivals <= 1_000, "number of rivals", "be at most 1,000")?;
        check(matches!(self.times, Times::Even | Times::Days(1..=DAYS_MAX)), "number of days", "be 1 to 366")?;
        let forecast = self.forecast_factor.unwrap_or(1.0);
        check((0.01..=100.0).contains(&forecast), "forecast factor", "be 0.01 to 100")
    }
}

/// The result of a backtest.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The policy that decided.
    pub policy: PolicyName,
    /// Rows of the trace.
    pub rows: usize,
    /// The budget.
    pub budget_micros: u64,
    /// Money billed.
    pub spent_micros: u64,
    /// Most money billed and reserved beyond the budget at any time: must be 0.
    pub overspend_micros: u64,
    /// Billed over budget.
    pub utilisation: f64,
    /// Predicted value of the billed rows.
    pub value: f64,
    /// Predicted value of the best choice in hindsight (a fractional knapsack at market prices), times the billable share.
    /// It ignores rivals and escrow.
    pub optimum: f64,
    /// `value / optimum`.
    pub value_ratio: f64,
    /// Average of |spend - plan| / plan over 96 equal slices of the trace. Spend counts in the placement's slice.
    pub avg_err_96: f64,
    /// Highest ratio of a slice's spend to its plan.
    pub max_slice: f64,
    /// Placements made.
    pub placements: u64,
    /// Of these, billed.
    pub billed: u64,
    /// Clicks on billed placements.
    pub clicks: u64,
    /// Opportunities that the policy bid for without a placement.
    pub refused: Refused,
    /// The multiplier at the end; `None`: the policy has none.
    pub final_mu: Option<f64>,
    /// Money billed per slice.
    pub slices_micros: Vec<u64>,
}

/// Opportunities that the policy bid for without a placement, by reason.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Refused {
    /// A rival had a higher score.
    pub lost_slot: u64,
    /// All unbilled money was reserved.
    pub nothing_free: u64,
    /// The limit of open allowances was reached.
    pub allowance_cap: u64,
}

impl Refused {
    fn add(&mut self, lost: &Losses) {
        self.lost_slot += lost[LostReason::NoSlot];
        self.nothing_free += lost[LostReason::NothingFree];
        self.allowance_cap += lost[LostReason::NoAllowance];
    }
}

/// A placement, for tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    /// Index of the row.
    pub index: u64,
    /// Whether it was billed.
    pub billed: bool,
}

/// Reads a trace and runs the backtest.
///
/// # Errors
/// See [`BacktestError`].
pub fn run(trace: &Path, format: Format, options: &Options) -> Result<Report, BacktestError> {
    replay(&read_all(trace, format)?, options).map(|(report, _)| report)
}

/// Runs the backtest on rows. Also returns the placements.
///
/// # Errors
/// See [`BacktestError`].
pub fn replay(rows: &[Row], options: &Options) -> Result<(Report, Vec<Placement>), BacktestError> {
    options.validate()?;
    let price_micros: u64 = rows.iter().map(|r| r.price_micros).sum();
    let budget_micros = (price_micros as f64 * options.budget_fraction * options.billable_share).floor() as u64;
    let (Some(last), true) = (rows.last(), rows.len() >= SLICES && budget_micros > 0) else {
        return Err(BacktestError::TooSmall { rows: rows.len(), price_micros });
    };
    let span = last.index + 1;
    let kept: Vec<Row> =
        rows.iter().filter(|r| !(options.drop_half && r.index >= span / 2 && r.index % 2 == 1)).copied().collect();
    if kept.iter().all(|row| row.pctr == 0.0) {
        return Err(BacktestError::NoValue);
    }
    let clock = Clock::new(options.times, rows, span);
    Ok(Replay::new(options, rows, kept, clock, budget_micros).run())
}

/// A running backtest.
struct Replay<'a> {
    options: &'a Options,
    rows: Vec<Row>,
    clock: Clock,
    budget_micros: u64,
    own: Bidder,
    rivals: rivals::Rivals,
}

impl<'a> Replay<'a> {
    fn new(options: &'a Options, all: &[Row], rows: Vec<Row>, clock: Clock, budget_micros: u64) -> Self {
        let end_ms = clock.end_ms;
        let flight_ms = end_ms - START_MS;
        let delay_ms = (options.delay * flight_ms as f64) as u64;
        // The first row's price is the campaign's price: an average of all rows would use the future.
        let price_micros = all.first().map_or(1, |row| row.price_micros.max(1));
        let settings = Settings {
            has_late_window: false,
            plan_from_ms: 0,
            plan_from_micros: 0,
            start_ms: START_MS,
            end_ms,
            goal: Goal::Money(budget_micros),
            price_micros,
            hold_ms: delay_ms,
            relevance_floor: 0.0,
            boost_cap: 1.0,
            expected_billable_share: options.expected_billable_share.unwrap_or(options.billable_share),
            daily_cap_micros: 0,
        };
        let level = options.forecast_factor.map(|f| f * all.len() as f64 / flight_ms as f64);
        let week = Arc::new(match options.known_week {
            KnownWeek::Typical => typical_shape(&["GB"]),
            KnownWeek::Learned => clock.week(all),
        });
        let policy = policy::Policy::new(options.policy, settings, level, &week, options.seed);
        let own = Bidder::new(policy, settings, options.billable_share, options.seed);
        let rivals = rivals::Rivals::new(options, &rows, settings, &week);
        Replay { options, rows, clock, budget_micros, own, rivals }
    }

    fn run(mut self) -> (Report, Vec<Placement>) {
        for row in std::mem::take(&mut self.rows).iter() {
            self.turn(row);
            self.rows.push(*row);
        }
        // Outcomes of the last placements arrive after the flight.
        self.own.finish();
        self.report()
    }

    /// Plays one opportunity: due outcomes, offers, the winner's token, pacing steps.
    fn turn(&mut self, row: &Row) {
        let now_ms = self.clock.at_ms(row.index);
        self.own.advance(now_ms);
        self.rivals.advance(now_ms);
        let offer = self.own.offer(now_ms, row.pctr, row.price_micros);
        // Rivals with higher offers go first. If a bidder has no token, the next best offer wins.
        let lost = self.rivals.compete(now_ms, row, offer.unwrap_or(0.0));
        let own = !lost && offer.is_some() && self.own.take(now_ms, row.index, row.price_micros, row.pctr, row.click);
        let used = lost || own || self.rivals.fall_back(now_ms, row);
        self.own.note(row.pctr, row.price_micros, lost && offer.is_some());
        self.rivals.note(used);
        self.own.step(now_ms);
        self.rivals.step(now_ms);
    }

    fn report(self) -> (Report, Vec<Placement>) {
        let Replay { options, rows, clock, budget_micros, own, .. } = self;
        let mut slices_micros = vec![0u64; SLICES];
        for (index, price_micros) in &own.billed_rows {
            slices_micros[(*index as u128 * SLICES as u128 / clock.span as u128) as usize] += price_micros;
        }
        let plan = budget_micros as f64 / SLICES as f64;
        let share = options.billable_share;
        let optimum = share * optimum::value(&rows, budget_micros as f64 / share);
        let spent_micros = own.escrow.settled_micros();
        let report = Report {
            policy: options.policy,
            rows: rows.len(),
            budget_micros,
            spent_micros,
            overspend_micros: own.escrow.overspend_micros(),
            utilisation: spent_micros as f64 / budget_micros as f64,
            value: own.value,
            optimum,
            value_ratio: own.value / optimum,
            avg_err_96: slices_micros.iter().map(|s| (*s as f64 - plan).abs() / plan).sum::<f64>() / SLICES as f64,
            max_slice: slices_micros.iter().map(|s| *s as f64 / plan).fold(0.0, f64::max),
            placements: own.placements.len() as u64,
            billed: own.billed_rows.len() as u64,
            clicks: own.clicks,
            refused: own.refused,
            final_mu: own.policy.mu(),
            slices_micros,
        };
        let mut placements = own.placements;
        placements.sort_unstable_by_key(|p| p.index);
        (report, placements)
    }
}
