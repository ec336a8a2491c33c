//! What must hold with many campaigns at once, on the cluster's own pacing code.

use andante_tools::{
    backtest::KnownWeek,
    market::{Options, Report, run},
};

/// A fraction of the default market: enough to tell, and done in seconds.
fn market(options: Options) -> Report {
    let report = run(&Options { campaigns: 100, requests: 20_000, ..options });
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
