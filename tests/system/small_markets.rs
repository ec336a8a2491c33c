//! Markets with small budgets and little traffic, on the cluster's own pacing code.

use andante_tools::market::{DAY_MS, Options, Report, Reports, run};

const MINUTE_MS: u64 = 60_000;

/// A market of 50 campaigns with these budgets and little traffic.
fn small_market(plays: [u64; 2], options: Options) -> Report {
    let options = Options { all_sizes: true, slate_length: 30, ..options };
    let report =
        run(&Options { campaigns: 50, requests: 4_000, plays: Some(plays), optimum_slates: 0, ..options }).unwrap();
    assert_eq!(report.overspend_micros, 0);
    report
}

#[test]
fn small_budgets_stay_on_plan_for_two_hours_and_buy_good_opportunities() {
    let report = small_market([10, 100], Options { flight_ms: 120 * MINUTE_MS, ..Options::default() });
    for at in &report.progress {
        assert!((at.billed - at.planned).abs() <= 0.05 && at.on_plan >= 0.9, "{at:?}");
    }
    let value = report.sizes.iter().map(|class| class.value_ratio).sum::<f64>() / report.sizes.len() as f64;
    assert!(value >= 0.65, "{:?}", report.sizes);
}

#[test]
fn small_budgets_are_delivered_in_a_day_that_is_played_in_ten_minutes() {
    let report = small_market([10, 30], Options { flight_ms: 10 * MINUTE_MS, speed: 144, ..Options::default() });
    assert!(report.utilisation[2] >= 0.95, "{:?}", report.utilisation);
}

#[test]
fn ten_minutes_are_enough_if_every_placement_is_finished_and_edits_take_effect_at_once() {
    let short = Options { flight_ms: 10 * MINUTE_MS, nodes: 3, edits: true, ..Options::default() };
    let report = small_market([30, 200], Options { reports: Reports::Complete, ..short });
    assert!(report.utilisation[0] >= 0.97, "{:?}", report.utilisation);
    assert_eq!(report.at_old_price, 0);
    assert!(report.exchange.refused_claims <= report.placements / 50, "{:?}", report.exchange);
}

#[test]
fn the_stranded_money_of_callers_who_never_release_tokens_is_reported_truly() {
    let options = Options { flight_ms: 120 * MINUTE_MS, reports: Reports::NeverReleased, ..Options::default() };
    for at in &small_market([100, 200], options).progress {
        assert!(at.stranded >= 0.1 && (at.stranded_reported - at.stranded).abs() <= 0.05, "{at:?}");
    }
}

#[test]
fn odd_input_leaves_the_spend_as_it_was() {
    let [usual, odd] =
        [false, true].map(|odd_input| small_market([100, 300], Options { odd_input, ..Options::default() }));
    for (usual, odd) in usual.progress.iter().zip(&odd.progress) {
        assert!((usual.billed - odd.billed).abs() <= 0.02, "{usual:?} {odd:?}");
    }
}

#[test]
fn small_budgets_are_delivered_on_fifty_nodes_that_seldom_see_them() {
    let report = small_market([10, 100], Options { nodes: 50, ..Options::default() });
    assert!(report.utilisation[2] >= 0.97, "{:?}", report.utilisation);
    // Small budgets aim to finish a tenth of the flight early.
    assert!(report.progress.iter().all(|at| (at.billed - at.planned).abs() <= 0.15), "{:?}", report.progress);
}

#[test]
fn daily_caps_are_kept_and_the_budgets_are_still_delivered() {
    let options = Options { flight_ms: 3 * DAY_MS, daily_cap: Some(1.1), requests: 2_000, ..Options::default() };
    let options = Options { all_sizes: true, slate_length: 30, ..options };
    let report = run(&Options { campaigns: 20, plays: Some([60, 120]), optimum_slates: 0, ..options }).unwrap();
    // The Tuesday has more than the 37 % of the traffic that its cap allows of the budget.
    assert!(report.daily_cap_used.is_some_and(|used| (0.95..=1.0).contains(&used)), "{:?}", report.daily_cap_used);
    assert!(report.utilisation[2] >= 0.97 && report.overspend_micros == 0, "{:?}", report.utilisation);
}

#[test]
fn a_label_gains_what_it_pays_for_although_an_oversold_market_lowers_the_net_gain() {
    let options =
        Options { campaigns: 600, requests: 1_500, slate_length: 10, cost_limit: Some(0.01), ..Options::default() };
    let allocation = run(&Options { reports: Reports::Complete, ..options }).unwrap().allocation;
    let booking_gain_share = allocation.booking_gain_share.expect("its visits have one slate");
    assert!(
        allocation.net_gain_share < 0.8 && booking_gain_share >= 0.95,
        "{} {booking_gain_share}",
        allocation.net_gain_share
    );
}
