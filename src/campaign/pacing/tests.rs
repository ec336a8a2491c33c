//! The pacer, step by step.

use proptest::prelude::*;

use super::*;
use crate::{
    explain::{Losses, LostReason},
    goal::Goal,
    traffic::HOUR_MS,
};

const START_MS: u64 = 1_704_067_200_000;

pub(super) fn settings() -> Settings {
    Settings {
        start_ms: START_MS,
        end_ms: START_MS + 24 * HOUR_MS,
        goal: Goal::Money(86_400_000),
        price_micros: 1_000,
        has_late_window: false,
        hold_ms: 300_000,
        relevance_floor: 0.0,
        boost_cap: 1.0,
        expected_billable_share: 1.0,
        plan_from_ms: 0,
        plan_from_micros: 0,
        daily_cap_micros: 0,
    }
}

fn pacer() -> Pacer {
    Pacer::new(settings(), Arc::new(Shape::flat()))
}

/// Values from 0.5 to 1.5 of some opportunities, per micro.
fn ratios(opportunities: u64) -> [f32; SAMPLES] {
    let known = opportunities.clamp(1, SAMPLES as u64) as f32;
    std::array::from_fn(|i| (0.5 + (i as f32 + 0.5) / known) / 1_000.0)
}

/// The share of such values that the campaign promotes now.
fn passing(pacer: &Pacer) -> f64 {
    let weights = Weights { offer_mu: pacer.weights().mu, ..pacer.weights() };
    let promoted =
        (0..1_000).map(|i| 0.5 + f64::from(i) / 1_000.0).filter(|value| *value > weights.value_needed(1_000));
    promoted.count() as f64 / 1_000.0
}

/// A step with traffic of a mean value of 1, none of it taken.
fn idle(second: u64, opportunities: u64) -> StepInput {
    StepInput {
        now_ms: START_MS + second * 1000,
        opportunities,
        value_sum: opportunities as f64,
        price_sum_micros: opportunities as f64 * 1_000.0,
        ratios: ratios(opportunities),
        ..StepInput::default()
    }
}

fn taking(second: u64, opportunities: u64, takes: u64) -> StepInput {
    StepInput { takes, taken_micros: takes * 1_000, ..idle(second, opportunities) }
}

/// A pacer after a minute of ten opportunities a second, one of them taken, as planned.
fn warm() -> Pacer {
    let mut pacer = pacer();
    for second in 0..60 {
        pacer.step(&taking(second, 10, 1));
    }
    pacer
}

/// A pacer after ten minutes of a hundred opportunities a second: the plan needs one of a hundred.
fn busy(lost: Losses, takes: u64) -> Pacer {
    let mut pacer = pacer();
    for second in 0..600 {
        pacer.step(&StepInput { lost, ..taking(second, 100, takes) });
    }
    pacer
}

#[test]
fn as_many_opportunities_pass_as_the_plan_needs_and_the_best_ones() {
    // One in ten.
    assert!((passing(&warm()) - 0.1).abs() < 0.06, "{}", passing(&warm()));
    assert!(passing(&busy(Losses::default(), 1)) < 0.05);
}

#[test]
fn who_wins_one_of_four_contests_bids_for_four_times_as_many() {
    let mut pacer = pacer();
    for second in 0..600 {
        pacer.step(&StepInput { lost: lost(LostReason::PromotedShare, 3), ..taking(second, 10, 1) });
    }
    assert!((passing(&pacer) - 0.4).abs() < 0.08, "{}", passing(&pacer));
}

#[test]
fn a_campaign_whose_plan_needs_all_opportunities_takes_all() {
    let mut pacer = pacer();
    // One in two seconds, but the plan needs one a second.
    for second in 0..600 {
        pacer.step(&taking(2 * second, 1, 1));
    }
    assert_eq!(passing(&pacer), 1.0);
}

#[test]
fn a_new_owner_lets_as_many_pass_as_the_one_before() {
    let before = warm();
    let mut next = pacer();
    assert!(passing(&next) > 0.4);
    next.go_on_from(&before.weights());
    next.step(&idle(60, 0));
    assert_eq!(passing(&next), passing(&before));
}

#[test]
fn mu_stays_where_it_is_without_traffic() {
    let mut pacer = warm();
    let mu = pacer.mu();
    for second in 60..10_000 {
        pacer.step(&idle(second, 0));
    }
    assert_eq!(pacer.mu(), mu);
}

fn lost(reason: LostReason, count: u64) -> Losses {
    let mut lost = Losses::default();
    lost[reason] = count;
    lost
}

#[test]
fn after_an_outage_the_plan_makes_up_for_it() {
    let rho = |pacer: &Pacer, second: u64| pacer.rho_micros(START_MS + second * 1000).unwrap();
    let pacer = warm();
    let before = rho(&pacer, 60);
    let after = rho(&pacer, 43_200);
    assert!((after / before - 2.0).abs() < 0.02, "half of the flight is gone, nothing of the money: {before} {after}");
}

#[test]
fn what_open_holds_are_expected_to_bill_is_not_planned_again() {
    let mut pacer = warm();
    let before = pacer.flight().left_micros();
    let holds =
        Holds { issued_micros: 10_000_000, settled_micros: 4_000_000, released_micros: 1_000_000, ..Holds::default() };
    pacer.step(&StepInput { settled_micros: 4_000_000, holds, ..idle(60, 10) });
    assert!(
        (before - pacer.flight().left_micros() - 9_000_000.0).abs() < 1.0,
        "{before} {}",
        pacer.flight().left_micros()
    );
}

#[test]
fn a_low_billable_share_is_learned_and_more_tokens_are_planned_for_it() {
    let mut pacer = pacer();
    pacer.step(&idle(0, 10));
    let tokens = pacer.pace_share_tokens(60_000);
    pacer.step(&StepInput { billed: 100, unbilled: 900, ..idle(1, 10) });
    assert!((pacer.billable_share() - 0.118).abs() < 0.001, "{}", pacer.billable_share());
    assert!(pacer.pace_share_tokens(60_000) > 8 * tokens);
}

#[test]
fn early_outcomes_leave_the_whole_flight_to_the_plan_despite_a_long_hold_time() {
    // The hold time is half of the flight, but money is out for two seconds.
    let flight_ms = 40_000;
    let settings =
        Settings { end_ms: START_MS + flight_ms, hold_ms: flight_ms / 2, expected_billable_share: 0.5, ..settings() };
    let mut pacer = Pacer::new(settings, Arc::new(Shape::flat()));
    for tenth in 0..100u64 {
        let holds = Holds { issued_micros: 1_000 * tenth.min(20), ..Holds::default() };
        let now_ms = START_MS + tenth * 100;
        pacer.step(&StepInput { now_ms, holds, billed: 1, unbilled: 1, ..taking(0, 10, 1) });
    }
    let turn_ms = pacer.turn_ms();
    assert!((turn_ms - 2_000.0).abs() < 100.0, "{turn_ms}");
    assert!(pacer.flight().horizon_ms(START_MS + 10_000) >= START_MS + flight_ms - 2_000);
}

/// The weights without the throttle, which comes from the ledger and not from a checkpoint.
fn learned_weights(pacer: &Pacer) -> Weights {
    Weights { throttle: crate::score::Throttle::OPEN, ..pacer.weights() }
}

#[test]
fn a_successor_goes_on_from_a_checkpoint() {
    let mut pacer = warm();
    pacer.step(&StepInput { billed: 3, unbilled: 30, ..taking(60, 10, 4) });
    let mut successor = Pacer::restore(settings(), Arc::new(Shape::flat()), &pacer.checkpoint());
    assert_eq!(learned_weights(&successor), learned_weights(&pacer));
    assert_eq!(successor.billable_share(), pacer.billable_share());
    assert_eq!(successor.checkpoint(), pacer.checkpoint());
    let step = taking(61, 10, 2);
    let ours = pacer.step(&step).mu;
    let theirs = successor.step(&step).mu;
    assert!((ours / theirs - 1.0).abs() < 0.01, "{ours} {theirs}");
}

#[test]
fn a_checkpoint_is_short_and_programs_of_the_level_before_read_the_same_from_it() {
    let mut pacer = warm();
    for second in (60..3 * 3_600).step_by(60) {
        pacer.step(&idle(second, 5));
    }
    let short = pacer.checkpoint();
    let spelled_out = Control { estimates: estimates::spell_out(&short.estimates), ..short.clone() };
    assert!(short.estimates.len() < 600 && spelled_out.estimates.len() > 2_000, "{}", short.estimates.len());
    let [a, b] = [&short, &spelled_out].map(|control| {
        let restored = Pacer::restore(settings(), Arc::new(Shape::flat()), control);
        assert_eq!(learned_weights(&restored), learned_weights(&pacer));
        restored.checkpoint()
    });
    assert_eq!(a, b);
}

#[test]
fn a_damaged_or_foreign_checkpoint_is_learned_anew() {
    let flat = || Arc::new(Shape::flat());
    for mu in [f64::NAN, f64::INFINITY, -1.0, 0.0] {
        let control = Control { mu, estimates: vec![0xff; 40], learned: None };
        assert_eq!(Pacer::restore(settings(), flat(), &control).weights(), pacer().weights());
    }
    let control = Control { mu: 1e300, estimates: Vec::new(), learned: None };
    assert_eq!(Pacer::restore(settings(), flat(), &control).mu(), MU_BOUNDS.1);
}

#[test]
fn the_plan_runs_from_nothing_at_the_start_to_all_at_the_end() {
    let pacer = pacer();
    assert_eq!(pacer.planned_micros(0), 0);
    assert_eq!(pacer.planned_micros(START_MS), 0);
    assert_eq!(pacer.planned_micros(START_MS + 12 * HOUR_MS), 43_200_000);
    assert_eq!(pacer.planned_micros(START_MS + 24 * HOUR_MS), 86_400_000);
    assert_eq!(pacer.planned_micros(u64::MAX), 86_400_000);
}

#[test]
fn an_allowance_outlives_the_time_between_two_candidates() {
    // The budget pays for one a second, but there is one in 45 s. A successor knows that from the second one on.
    let mut pacer = pacer();
    pacer.step(&taking(0, 1, 1));
    let mut pacer = Pacer::restore(settings(), Arc::new(Shape::flat()), &pacer.checkpoint());
    for i in 1..20 {
        pacer.step(&taking(45 * i, 1, 1));
        assert!((400_000..=500_000).contains(&pacer.life_ms()), "{i}: {}", pacer.life_ms());
    }
}

#[test]
fn the_plan_goes_on_from_what_was_spent_at_the_latest_change() {
    let change_ms = START_MS + 12 * HOUR_MS;
    let changed = Settings { plan_from_ms: change_ms, plan_from_micros: 30_000_000, ..settings() };
    let pacer = Pacer::new(Settings { goal: Goal::Money(90_000_000), ..changed }, Arc::new(Shape::flat()));
    for (hours, planned_micros) in [(12, 30_000_000), (18, 60_000_000), (24, 90_000_000)] {
        assert_eq!(pacer.planned_micros(START_MS + hours * HOUR_MS), planned_micros, "after {hours} h");
    }
    let before_start = Settings { plan_from_ms: START_MS - HOUR_MS, ..settings() };
    let pacer = Pacer::new(before_start, Arc::new(Shape::flat()));
    assert_eq!(pacer.planned_micros(START_MS + 12 * HOUR_MS), 43_200_000);
}

#[test]
fn a_campaign_on_plan_needs_no_explanation() {
    let mut pacer = warm();
    let mut explanation = |second: u64, settled_micros| {
        pacer.step(&StepInput { settled_micros, ..taking(second, 10, 1) });
        pacer.diagnose(&Counters { billed: settled_micros / 1_000, ..Counters::default() }).explanation
    };
    assert_eq!(explanation(60, 60_000), None);
    assert_eq!(explanation(61, 20_000), Some(LostReason::CatchingUp));
}

/// A pacer with a budget of ten plays, after a step at this hour with these plays billed.
fn small(hour: u64, billed: u64) -> Pacer {
    let mut pacer = Pacer::new(Settings { goal: Goal::Money(10_000), ..settings() }, Arc::new(Shape::flat()));
    for second in [0, 1] {
        pacer.step(&StepInput { settled_micros: billed * 1_000, ..idle(hour * 3_600 + second, 10) });
    }
    pacer
}

#[test]
fn a_small_budget_wins_once_at_its_start_and_then_waits_for_its_plan() {
    let new =
        Pacer::new(Settings { goal: Goal::Money(10_000), ..settings() }, Arc::new(Shape::flat())).weights().throttle;
    assert!(new.allows(0, START_MS) && !new.allows(1, START_MS));
    let ahead = small(0, 1).weights().throttle;
    assert!(!ahead.allows(0, START_MS + HOUR_MS / 2) && ahead.allows(0, START_MS + 3 * HOUR_MS));
}

#[test]
fn the_nodes_share_the_lead_that_a_large_budget_may_have() {
    // The budget pays for 86,400 plays, of which 59 are due.
    let mut pacer = warm();
    let alone = pacer.weights().throttle;
    assert!((3_500.0..3_530.0).contains(&alone.credit), "{alone:?}");
    pacer.set_nodes(5);
    assert_eq!(pacer.weights().throttle.credit, alone.credit / 10.0);
}

#[test]
fn a_small_budget_that_is_behind_catches_up_soon_but_not_at_once() {
    let haste = |billed: u64| {
        let pacer = small(12, billed);
        let now_ms = START_MS + 12 * HOUR_MS;
        let even_micros =
            (10 - billed) as f64 * 1_000.0 / pacer.traffic.expected(now_ms, now_ms + 12 * HOUR_MS).unwrap();
        pacer.rho_micros(now_ms).unwrap() / even_micros
    };
    assert!((haste(5) - 1.0).abs() < 0.01 && haste(6) < 0.8, "{} {}", haste(5), haste(6));
    assert!(haste(4) > 1.2 && haste(0) <= 3.01, "{} {}", haste(4), haste(0));
}

#[test]
fn a_small_budget_spreads_a_large_backlog_over_the_rest_of_its_flight() {
    let mut pacer = Pacer::new(Settings { goal: Goal::Money(50_000), ..settings() }, Arc::new(Shape::flat()));
    for second in [0, 1] {
        pacer.step(&idle(12 * 3_600 + second, 10));
    }
    let now_ms = START_MS + 12 * HOUR_MS;
    let even_micros = 50_000.0 / pacer.traffic.expected(now_ms, now_ms + 12 * HOUR_MS).unwrap();
    let haste = pacer.rho_micros(now_ms).unwrap() / even_micros;
    assert!((1.0..1.3).contains(&haste), "{haste}");
}

#[test]
fn tracks_that_are_held_back_get_a_twentieth_of_the_planned_placements() {
    let mut pacer = pacer();
    // The plan has one play a second, and one of a hundred candidates is a probe.
    let mut ratios = [0.0; SAMPLES];
    for second in 0..600 {
        ratios[0] = if second % 6 == 0 { 0.001 } else { 0.0 };
        pacer.step(&StepInput { lost: lost(LostReason::HeldBack, 99), ratios, ..idle(second, 100) });
    }
    let probes_per_s = 100.0 * pacer.weights().probe_chance;
    assert!((0.045..0.06).contains(&probes_per_s), "{probes_per_s}");
}

#[test]
fn opportunities_out_of_reach_lead_to_the_threshold_that_samples_without_value_would() {
    let threshold = |is_sampled: bool| {
        let mut pacer = pacer();
        for second in 0..600 {
            let value = |at: usize| (1 + (second as usize + at) % 4) as f32 / 1_000.0;
            let ratios = std::array::from_fn(|at| if is_sampled && at >= SAMPLES / 4 { 0.0 } else { value(at) });
            pacer.step(&StepInput { ratios, out_of_reach: if is_sampled { 0 } else { 300 }, ..idle(second, 400) });
        }
        pacer.mu()
    };
    let sampled = threshold(true);
    let counted = threshold(false);
    assert!((counted / sampled - 1.0).abs() < 0.01 && counted > MU_BOUNDS.0, "{sampled} {counted}");
}

fn step() -> impl Strategy<Value = StepInput> {
    let counts = (0..1_000_000u64, 0..2_000u64, 0.0..1e6f64, 0..1u64 << 53, 0..2_000u64, 0..1u64 << 53);
    let money = (0..1u64 << 53, 0..1u64 << 53, 0..1u64 << 53, 0..1u64 << 53, 0..1u64 << 53);
    let rest = (0..2_000u64, 0..2_000u64, 0..500u64, 0..500u64, 0..500u64);
    (counts, money, rest).prop_map(|(c, m, r)| StepInput {
        offered: r.0,
        claimed: r.3,
        throttled: r.3,
        now_ms: START_MS + c.0 * 100,
        opportunities: c.1,
        out_of_reach: r.4.min(c.1),
        value_sum: c.2,
        price_sum_micros: c.3 as f64,
        takes: c.4,
        taken_micros: c.5,
        floor_due: 0.0,
        lost: Losses::new(std::array::from_fn(|reason| [r.2, 0, r.3, 0, r.4].get(reason).copied().unwrap_or(0))),
        billed: r.0,
        unbilled: r.1,
        awaited: r.2 as f64,
        share: (r.3 < 50).then(|| KnownShare { share: r.3 as f64 / 49.0, tokens: r.0 as f64 }),
        spared: r.4,
        displaced: 0,
        settled_micros: m.0,
        open_micros: m.1,
        holds: Holds {
            issued_micros: m.2,
            settled_micros: m.3,
            released_micros: m.4,
            skipped_micros: m.1,
            late_micros: m.4,
            missing_micros: m.3,
        },
        ratios: std::array::from_fn(|i| (c.2 * i as f64) as f32),
        day: None,
    })
}

proptest! {
    /// Whatever is claimed to have happened, in whatever order of times: no panic, nothing infinite, all bounds hold,
    /// and a checkpoint gives the same weights.
    #[test]
    fn any_steps_leave_sane_weights(steps in prop::collection::vec(step(), 1..20), budget in 1u64..1 << 53) {
        let settings = Settings { goal: Goal::Money(budget), ..settings() };
        let mut pacer = Pacer::new(settings, Arc::new(Shape::flat()));
        for step in steps {
            let weights = pacer.step(&step);
            prop_assert!((MU_BOUNDS.0..=MU_BOUNDS.1).contains(&weights.mu), "{weights:?}");
            prop_assert!(weights.value_scale.is_finite() && weights.value_scale > 0.0, "{weights:?}");
            prop_assert!(weights.price_scale.is_finite() && weights.price_scale > 0.0, "{weights:?}");
            prop_assert!(pacer.planned_micros(step.now_ms) <= budget);
            prop_assert!(pacer.stranded_micros() <= step.open_micros);
            prop_assert!(pacer.mean_ms_between_takes() >= 0.0);
            pacer.pace_share_tokens(pacer.life_ms());
            let successor = Pacer::restore(settings, Arc::new(Shape::flat()), &pacer.checkpoint());
            // The throttle and the spares follow from the ledger, which is not part of a checkpoint.
            prop_assert_eq!(Weights { throttle: weights.throttle, protection_credit: weights.protection_credit, ..successor.weights() }, weights);
            prop_assert_eq!(successor.protection.spared, pacer.protection.spared);
        }
    }
}

#[test]
fn what_two_nodes_saw_adds_up_with_samples_of_both() {
    let saw = |opportunities: u64, ratio: f32| StepInput {
        opportunities,
        value_sum: opportunities as f64,
        ratios: std::array::from_fn(|at| if at < opportunities as usize { ratio } else { 0.0 }),
        takes: 1,
        ..StepInput::default()
    };
    for (mine, theirs, samples) in
        [(2, 3, (2, 3)), (0, 3, (0, 3)), (16, 0, (16, 0)), (30, 10, (12, 4)), (1, 1_000, (0, 16)), (4, 14, (3, 13))]
    {
        let mut all = saw(mine, 1.0);
        all.add(&saw(theirs, 2.0));
        assert_eq!((all.opportunities, all.value_sum, all.takes), (mine + theirs, (mine + theirs) as f64, 2));
        let count = |ratio: f32| all.ratios.iter().filter(|other| **other == ratio).count();
        assert_eq!((count(1.0), count(2.0)), samples, "{mine} and {theirs}");
    }
}
