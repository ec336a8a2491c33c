//! What must hold with many campaigns at once, on the cluster's own pacing code.

use andante_tools::{
    backtest::KnownWeek,
    market::{Options, Report, Reports, run},
};

/// A fraction of the default market: enough to tell, and done in seconds.
fn market(options: Options) -> Report {
    let report = run(&Options { campaigns: 100, requests: 20_000, optimum_slates: 0, ..options }).unwrap();
    assert_eq!(report.overspend_micros, 0);
    report
}

/// The figures that hold whatever happens.
fn holds(report: &Report) {
    let [lowest, ..] = report.utilisation;
    assert!(lowest >= 0.95, "{:?}", report.sizes);
    // The smallest ones are not worse off.
    assert!(report.sizes.iter().all(|class| class.utilisation[2] >= 0.98), "{:?}", report.sizes);
    assert!(report.hour_gap <= 0.05, "{}", report.hour_gap);
    assert!(report.equal_share >= 0.48, "{}", report.equal_share);
}

#[test]
fn budgets_of_all_sizes_last_the_day_and_equals_get_equal_shares() {
    holds(&market(Options::default()));
}

#[test]
fn callers_that_ask_for_slots_get_the_same_delivery() {
    holds(&market(Options { slots: true, nodes: 3, ..Options::default() }));
}

#[test]
fn five_nodes_use_the_budgets_as_well_as_one() {
    let [one, five] = [1, 5].map(|nodes| market(Options { nodes, ..Options::default() }));
    holds(&five);
    for (five, one) in five.sizes.iter().zip(&one.sizes) {
        assert!(five.utilisation[2] >= 0.995 * one.utilisation[2], "{five:?} {one:?}");
    }
}

#[test]
fn the_first_campaigns_of_a_cluster_do_nearly_as_well() {
    holds(&market(Options { known_week: KnownWeek::Typical, ..Options::default() }));
}

#[test]
fn a_new_scale_of_relevance_changes_nothing() {
    holds(&market(Options { rescale: 10.0, ..Options::default() }));
}

const MINUTE_MS: u64 = 60_000;

/// A market of 50 campaigns with these budgets and little traffic.
fn small_market(plays: [u64; 2], options: Options) -> Report {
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
}

#[test]
fn the_stranded_money_of_callers_who_never_release_tokens_is_reported_truly() {
    let options = Options { flight_ms: 120 * MINUTE_MS, reports: Reports::NeverReleased, ..Options::default() };
    for at in &small_market([100, 200], options).progress {
        assert!(at.stranded >= 0.1 && (at.stranded_reported - at.stranded).abs() <= 0.05, "{at:?}");
    }
}

#[test]
fn disliked_tracks_get_few_placements_and_the_other_budgets_are_delivered() {
    let report = market(Options { disliked: 0.2, ..Options::default() });
    // Placing all tracks alike gives 23 % skips, and placing only the liked ones would give 10 %.
    assert!(report.skips as f64 <= 0.14 * report.placements as f64, "{} of {}", report.skips, report.placements);
    assert!(report.liked_utilisation[2] >= 0.97, "{:?}", report.liked_utilisation);
}

#[test]
fn odd_input_leaves_the_spend_as_it_was() {
    let [usual, odd] =
        [false, true].map(|odd_input| small_market([100, 300], Options { odd_input, ..Options::default() }));
    for (usual, odd) in usual.progress.iter().zip(&odd.progress) {
        assert!((usual.billed - odd.billed).abs() <= 0.02, "{usual:?} {odd:?}");
    }
}
