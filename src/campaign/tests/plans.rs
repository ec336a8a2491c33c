//! How closely a campaign's spend follows its plan when traffic surges, and how a daily cap is spread over its day.
//!
//! The real pacer meets simulated nodes and listeners. `--nocapture` prints the figures.
#![allow(clippy::print_stdout, reason = "the manual quotes the figures")]

use std::{collections::VecDeque, sync::Arc};

use andante_campaign::{
    day::DAY_MS,
    goal::Goal,
    pacing::{DaySpend, Holds, Pacer, Settings, StepInput},
    score::{Throttle, Weights},
    traffic::{HOUR_MS, Shape},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

const START_MS: u64 = 20_900 * DAY_MS;
const PRICE_MICROS: u64 = 1_000;
/// The ranker claims this share of the offers, and this share of the placements bills. The owner expects half.
const CLAIMED_SHARE: f64 = 0.5;
const BILLED_SHARE: f64 = 0.7;
/// A skip is reported after the first of these times, and a stream after the second.
const SKIP_MS: u64 = 20_000;
const STREAM_MS: u64 = 180_000;
/// An allowance closes after this time.
const HOLD_MS: u64 = 300_000;

/// One campaign and its traffic.
#[derive(Clone, Copy, Debug)]
struct Case {
    plays: u64,
    daily_cap_plays: u64,
    flight_ms: u64,
    step_ms: u64,
    nodes: usize,
    /// The usual traffic would deliver this many plays in the flight, if the campaign bid for all of it.
    supply_plays: u64,
    /// From this time of the flight on, the traffic is a hundred times as large.
    surge_ms: u64,
    seed: u64,
}

/// A node's cell. A follower hears of a step one step later than the leader, and the leader hears of its traffic late too.
#[derive(Clone)]
struct Node {
    weights: Weights,
    wins: u64,
    unreported: StepInput,
}

/// The placements of one step.
struct Placed {
    at_ms: u64,
    streams: u64,
    skips: u64,
}

struct Flight {
    case: Case,
    rng: StdRng,
    pacer: Pacer,
    nodes: Vec<Node>,
    /// The placements whose allowances are still open.
    placed: VecDeque<Placed>,
    /// The plays that are billed, by the day of their placement.
    billed: Vec<u64>,
    /// The tokens that the budget and the daily cap still allow.
    free: u64,
    /// The tokens that were issued since the pacer's latest step.
    issued: u64,
}

impl Flight {
    /// Plays the flight. Returns the plays that are billed after each step.
    fn play(case: Case) -> Vec<u64> {
        let settings = Settings {
            has_late_window: false,
            start_ms: START_MS,
            end_ms: START_MS + case.flight_ms,
            goal: Goal::Money(case.plays * PRICE_MICROS),
            daily_cap_micros: case.daily_cap_plays * PRICE_MICROS,
            price_micros: PRICE_MICROS,
            hold_ms: HOLD_MS,
            relevance_floor: 0.0,
            boost_cap: 1.0,
            expected_billable_share: 0.5,
            plan_from_ms: 0,
            plan_from_micros: 0,
        };
        let mut pacer = Pacer::new(settings, Arc::new(Shape::flat()));
        pacer.set_nodes(case.nodes);
        let nodes = vec![Node { weights: pacer.weights(), wins: 0, unreported: StepInput::default() }; case.nodes];
        let rng = StdRng::seed_from_u64(case.seed);
        let billed = vec![0; (case.flight_ms / DAY_MS + 2) as usize];
        let mut flight = Flight { case, rng, pacer, nodes, placed: VecDeque::new(), billed, free: 0, issued: 0 };
        (0..=(case.flight_ms + STREAM_MS) / case.step_ms).map(|step| flight.step(step * case.step_ms)).collect()
    }

    /// Serves the requests of the step that ends at this time of the flight, and steps the pacer.
    fn step(&mut self, at_ms: u64) -> u64 {
        let mut input = StepInput::default();
        self.issued = 0;
        let published = self.nodes[0].weights;
        for at in 0..self.nodes.len() {
            let seen =
                if at_ms > 0 && at_ms <= self.case.flight_ms { self.serve(at, at_ms) } else { StepInput::default() };
            if at == 0 {
                input.add(&seen);
            } else {
                input.add(&std::mem::replace(&mut self.nodes[at].unreported, seen));
                self.nodes[at].publish(published);
            }
        }
        let takes = self.issued;
        let streams = self.binomial(takes, BILLED_SHARE);
        if takes > 0 {
            self.placed.push_back(Placed { at_ms: at_ms - 1, streams, skips: takes - streams });
        }
        let input = self.with_ledger(input, at_ms);
        let weights = self.pacer.step(&input);
        self.nodes[0].publish(weights);
        self.billed.iter().sum()
    }

    /// The traffic of one node in a step. Values are evenly distributed from 0 to 2.
    fn serve(&mut self, node: usize, at_ms: u64) -> StepInput {
        let Case { supply_plays, flight_ms, step_ms, nodes, surge_ms, .. } = self.case;
        let usual = (supply_plays * step_ms) as f64 / flight_ms as f64 / CLAIMED_SHARE / BILLED_SHARE / nodes as f64;
        let mean = if at_ms > surge_ms { 100.0 * usual } else { usual };
        let opportunities = (mean + self.rng.random::<f64>()) as u64;
        let Node { weights, wins, .. } = self.nodes[node];
        let needed = Weights { mu: weights.offer_mu, ..weights }.value_needed(PRICE_MICROS);
        // A cell makes no offers once its tokens are gone.
        let passed = self.binomial(opportunities, 1.0 - needed / 2.0).min((self.free as f64 / CLAIMED_SHARE) as u64);
        let offered =
            (0..passed).take_while(|more| weights.throttle.allows(wins + more, START_MS + at_ms)).count() as u64;
        self.nodes[node].wins += offered;
        let claims = self.binomial(offered, CLAIMED_SHARE).min(self.free);
        // A follower has tokens of its own if the budget is divisible. Otherwise it asks the leader for each one.
        let asks_leader = node > 0 && !self.pacer.is_divisible(nodes);
        let limit = if asks_leader { self.pacer.token_throttle() } else { Throttle::OPEN };
        let takes = (0..claims).take_while(|more| limit.allows(self.issued + more, START_MS + at_ms)).count() as u64;
        self.free -= takes;
        self.issued += takes;
        StepInput {
            opportunities,
            value_sum: opportunities as f64,
            price_sum_micros: (opportunities * PRICE_MICROS) as f64,
            ratios: std::array::from_fn(|_| 2.0 * self.rng.random::<f32>() / PRICE_MICROS as f32),
            offered,
            claimed: takes,
            takes,
            taken_micros: takes * PRICE_MICROS,
            ..StepInput::default()
        }
    }

    /// Reports the outcomes that are due, and adds the campaign's money to a step's input.
    fn with_ledger(&mut self, mut input: StepInput, at_ms: u64) -> StepInput {
        let day = at_ms / DAY_MS;
        let [mut holds, mut holds_today] = [Holds::default(); 2];
        for placed in &self.placed {
            let age_ms = at_ms - placed.at_ms;
            let is_new = |delay_ms: u64| (delay_ms..delay_ms + self.case.step_ms).contains(&age_ms);
            if is_new(STREAM_MS) {
                input.billed += placed.streams;
                self.billed[(placed.at_ms / DAY_MS) as usize] += placed.streams;
            }
            input.unbilled += if is_new(SKIP_MS) { placed.skips } else { 0 };
            for holds in std::iter::once(&mut holds).chain((placed.at_ms / DAY_MS == day).then_some(&mut holds_today)) {
                holds.issued_micros += (placed.streams + placed.skips) * PRICE_MICROS;
                holds.settled_micros += if age_ms >= STREAM_MS { placed.streams * PRICE_MICROS } else { 0 };
                holds.released_micros += if age_ms >= SKIP_MS { placed.skips * PRICE_MICROS } else { 0 };
            }
        }
        while self.placed.pop_front_if(|placed| placed.at_ms + HOLD_MS <= at_ms).is_some() {}
        let free = |limit: u64, billed: u64, holds: Holds| {
            limit - billed - (holds.issued_micros - holds.settled_micros - holds.released_micros) / PRICE_MICROS
        };
        self.free = free(self.case.plays, self.billed.iter().sum(), holds);
        if self.case.daily_cap_plays > 0 {
            self.free = self.free.min(free(self.case.daily_cap_plays, self.billed[day as usize], holds_today));
        }
        let today = DaySpend {
            starts_ms: START_MS + day * DAY_MS,
            ends_ms: START_MS + (day + 1) * DAY_MS,
            settled_micros: self.billed[day as usize] * PRICE_MICROS,
            holds: holds_today,
        };
        StepInput {
            now_ms: START_MS + at_ms,
            settled_micros: self.billed.iter().sum::<u64>() * PRICE_MICROS,
            holds,
            day: (self.case.daily_cap_plays > 0).then_some(today),
            ..input
        }
    }

    /// How many of `tries` succeed. It draws the gaps between the successes, so many tries with few successes are quick.
    fn binomial(&mut self, tries: u64, chance: f64) -> u64 {
        if chance <= 0.0 || chance >= 1.0 {
            return if chance <= 0.0 { 0 } else { tries };
        }
        let mean = tries as f64 * chance;
        let deviation = (tries as f64 * chance * (1.0 - chance)).sqrt();
        if deviation > 10.0 {
            let normal = (0..12).map(|_| self.rng.random::<f64>()).sum::<f64>() - 6.0;
            return (mean + deviation * normal).round() as u64;
        }
        if chance > 0.5 {
            return tries - self.binomial(tries, 1.0 - chance);
        }
        let mut tried = 0.0;
        let next = || {
            tried += ((1.0 - self.rng.random::<f64>()).ln() / (-chance).ln_1p()).floor() + 1.0;
            (tried <= tries as f64).then_some(())
        };
        std::iter::from_fn(next).count() as u64
    }
}

impl Node {
    fn publish(&mut self, weights: Weights) {
        if weights.throttle != self.weights.throttle {
            self.wins = 0;
        }
        self.weights = weights;
    }
}

/// The most plays by which these billings were ahead of, and behind, an even plan for `plays`.
fn lead_and_lag(billed: &[u64], plays: u64, steps: u64) -> (f64, f64) {
    let leads =
        (0..).zip(billed).map(|(step, sum)| (sum - billed[0]) as f64 - (plays * steps.min(step)) as f64 / steps as f64);
    leads.fold((0.0, 0.0), |(lead, lag), now| (now.max(lead), (-now).max(lag)))
}

/// The limit on the lead: five points of the budget, or two plays.
fn lead_max(plays: u64) -> f64 {
    (0.05 * plays as f64).max(2.0)
}

/// The limit under steady traffic. A small budget aims to finish a tenth of its time early, and may lead that course too.
fn steady_lead_max(plays: u64) -> f64 {
    if plays < 10_000 { (0.15 * plays as f64).max(3.0) } else { lead_max(plays) }
}

#[test]
fn a_hundredfold_surge_does_not_outrun_the_plan_of_any_budget() {
    let mut faults = Vec::new();
    // In the short flight, the pacer steps once a second, as it does on a busy node.
    for (flight_ms, step_ms, nodes) in [(HOUR_MS, 1_000, 1), (HOUR_MS, 1_000, 5), (2 * DAY_MS, 60_000, 1)] {
        for plays in [3, 10, 40, 100, 1_000, 10_000, 1_000_000] {
            let mut lead = 0.0f64;
            let mut steady_lead = 0.0f64;
            let mut is_outrun = false;
            let mut delivered = 0.0;
            let seeds = 6;
            for seed in 0..seeds {
                // A campaign that lacks traffic bids for everything, and one with ample traffic has a high threshold.
                let supply_plays = if seed % 2 == 0 { 10 * plays } else { plays };
                let surge_ms = flight_ms * (1 + seed / 2 % 3 * 3) / 10;
                let case = Case { plays, daily_cap_plays: 0, flight_ms, step_ms, nodes, supply_plays, surge_ms, seed };
                let billed = Flight::play(case);
                // A small budget aims to finish early, so it may be further ahead before the surge begins.
                let before_surge = &billed[..=((surge_ms + STREAM_MS) / step_ms) as usize];
                let [before, ever] =
                    [before_surge, &billed].map(|billed| lead_and_lag(billed, plays, flight_ms / step_ms).0);
                steady_lead = steady_lead.max(before);
                lead = lead.max(if ever > before { ever } else { 0.0 });
                // A campaign cannot win a part of a play, so it may exceed a small credit. All followers together add one
                // more play, because the leader checks their takes.
                let rounding = if plays < 1_000 { nodes.min(2) as f64 } else { 0.0 };
                is_outrun |= ever > before.max(lead_max(plays) + rounding) || before > steady_lead_max(plays);
                delivered += billed[billed.len() - 1] as f64 / (plays * seeds) as f64;
            }
            let hours = flight_ms / HOUR_MS;
            let points = 100.0 * lead / plays as f64;
            let figures = format!(
                "{hours} h, {nodes} nodes, {plays} plays: lead {lead:.1} plays or {points:.1} points, {steady_lead:.1} plays before the surge, delivered {delivered:.3}"
            );
            println!("{figures}");
            let least = if plays < 100 { 0.9 } else { 0.99 };
            faults.extend((is_outrun || delivered < least).then_some(figures));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn a_daily_cap_is_spread_over_each_day_even_if_traffic_surges() {
    const DAYS: u64 = 3;
    let step_ms = 60_000;
    let steps = DAY_MS / step_ms;
    let mut faults = Vec::new();
    for cap in [5, 40, 250, 20_000] {
        // The budget is far beyond the reach of the cap, or just within it.
        for (plays, surge_ms) in [
            (100 * cap, u64::MAX),
            (100 * cap, DAY_MS + 6 * HOUR_MS),
            (DAYS * cap, u64::MAX),
            (DAYS * cap, DAY_MS + 6 * HOUR_MS),
        ] {
            let flight_ms = DAYS * DAY_MS;
            let supply_plays = 10 * DAYS * cap;
            let case =
                Case { plays, daily_cap_plays: cap, flight_ms, step_ms, nodes: 1, supply_plays, surge_ms, seed: cap };
            let billed = Flight::play(case);
            for day in 0..DAYS {
                // A play bills three steps after its placement, and counts for the day of the placement.
                let of_day = &billed[(day * steps + STREAM_MS / step_ms) as usize..][..=steps as usize];
                let (lead, lag) = lead_and_lag(of_day, cap, steps);
                let spent = of_day[steps as usize] - of_day[0];
                let figures = format!(
                    "cap {cap} of {plays}, surge {}, day {day}: lead {lead:.1}, lag {lag:.1}, spent {spent}",
                    surge_ms < flight_ms
                );
                println!("{figures}");
                // On the day after the surge, the pacer expects its first quarter to be quiet again.
                let lag_max = if day == 2 && surge_ms < flight_ms { 0.3 * cap as f64 } else { 0.0 };
                let is_even = lead <= steady_lead_max(cap) && lag <= lag_max.max(2.0 * lead_max(cap));
                faults.extend((!is_even || cap.abs_diff(spent) > (cap / 100).max(1)).then_some(figures));
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
