//! No few requests can upset pacing. A campaign that gets odd requests spends like its undisturbed twin afterwards.

use proptest::prelude::*;

use super::*;
use crate::{
    goal::Goal,
    merge::chance,
    score::{need, scattered, value_of_need},
};

const START_MS: u64 = 1_704_067_200_000;
const PRICE_MICROS: u64 = 1_000;
const REQUESTS_PER_S: u64 = 50;
const CANDIDATES: u64 = 9;

/// A run of odd requests.
#[derive(Clone, Copy, Debug)]
struct Odd {
    /// The number of the first one, and how many there are.
    first: u64,
    count: u64,
    /// The distance from one odd request to the next.
    every: u64,
    /// An odd request multiplies the relevance of the promoted track, and of the other candidates, by these factors.
    own_factor: f64,
    others_factor: f64,
}

impl Odd {
    fn end(&self) -> u64 {
        self.first + self.count * self.every
    }

    fn factors(&self, request: u64) -> (f64, f64) {
        let is_odd = (self.first..self.end()).contains(&request) && (request - self.first).is_multiple_of(self.every);
        if is_odd { (self.own_factor, self.others_factor) } else { (1.0, 1.0) }
    }
}

/// The placements in the minute that begins 30 seconds after the odd requests. Every placement bills at once.
fn placements_after(odd: Odd, planned_per_s: u64) -> u64 {
    let settings = Settings { goal: Goal::Money(86_400 * planned_per_s * PRICE_MICROS), ..tests::settings() };
    let mut pacer = Pacer::new(settings, Arc::new(Shape::flat()));
    let measured = odd.end() + 30 * REQUESTS_PER_S..odd.end() + 90 * REQUESTS_PER_S;
    let mut input = StepInput::default();
    let mut placements = 0;
    for request in 0..measured.end {
        let random = |salt: u64| chance(request, salt) as f64 / 2f64.powi(64);
        let (own_factor, others_factor) = odd.factors(request);
        let relevances: Vec<f64> =
            (0..CANDIDATES).map(|i| random(i) * if i == 0 { own_factor } else { others_factor }).collect();
        let cutoff = relevances[1..].iter().copied().fold(0.0, f64::max);
        let value = scattered(value_of_need(need(relevances[0], cutoff)), random(CANDIDATES));
        input.ratios[input.opportunities as usize] = (value / PRICE_MICROS as f64) as f32;
        input.opportunities += 1;
        input.value_sum += value;
        input.price_sum_micros += PRICE_MICROS as f64;
        if value > pacer.weights().value_needed(PRICE_MICROS) {
            (input.takes, input.billed) = (input.takes + 1, input.billed + 1);
            input.taken_micros += PRICE_MICROS;
            input.settled_micros += PRICE_MICROS;
            placements += u64::from(measured.contains(&request));
        }
        if request == 0 || input.opportunities == SAMPLES as u64 {
            pacer.step(&StepInput { now_ms: START_MS + request * 1_000 / REQUESTS_PER_S, ..input });
            input = StepInput { settled_micros: input.settled_micros, ..StepInput::default() };
        }
    }
    placements
}

fn odd() -> impl Strategy<Value = Odd> {
    let factor = || prop_oneof![Just(0.0), (-6.0..6.0f64).prop_map(|exponent| 10f64.powf(exponent))];
    let factors =
        prop_oneof![factor().prop_map(|own| (own, 1.0)), factor().prop_map(|all| (all, all)), (factor(), factor())];
    (prop_oneof![Just(0), 0..6_000u64], 1..=100u64, 1..=3u64, factors).prop_map(
        |(first, count, every, (own_factor, others_factor))| Odd { first, count, every, own_factor, others_factor },
    )
}

proptest! {
    #[test]
    fn up_to_a_hundred_odd_requests_change_the_later_spend_by_at_most_a_quarter(
        odd in odd(),
        planned_per_s in prop::sample::select(vec![3, 5, 10, 25]),
    ) {
        let twin = placements_after(Odd { own_factor: 1.0, others_factor: 1.0, ..odd }, planned_per_s);
        let disturbed = placements_after(odd, planned_per_s);
        prop_assert!(twin.abs_diff(60 * planned_per_s) <= 15 * planned_per_s, "the twin placed {twin}");
        prop_assert!(4 * disturbed.abs_diff(twin) <= twin, "{disturbed} against {twin}");
    }
}
