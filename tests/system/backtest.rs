//! The pacing code over real auction logs, offline: one parameter set reaches all of its goals.
//!
//! The logs lie beside the checkout (`../shared/data`) and are no part of the project.

use andante_testkit::{shared_file, skip::or_skip};
use andante_tools::{
    backtest::{KnownWeek, Options, PolicyName, Report, Times, replay},
    trace::{Format, Row, read_all},
};

/// The rows of a log. Returns `None` if the test must be skipped.
fn rows(name: &str) -> Option<Vec<Row>> {
    let path = or_skip("the backtests on real auction logs", shared_file(&format!("data/{name}")))?;
    Some(read_all(&path, Format::Ipinyou).expect("the log can be read"))
}

fn run(rows: &[Row], options: &Options) -> Report {
    let (report, _) = replay(rows, options).expect("the options are valid");
    assert_eq!(report.overspend_micros, 0);
    report
}

/// Even traffic, as the cluster expects it.
fn at(budget_fraction: f64) -> Options {
    Options { budget_fraction, times: Times::Even, known_week: KnownWeek::Learned, ..Options::default() }
}

/// Real days.
fn on(days: u64, known_week: KnownWeek) -> Options {
    Options { times: Times::Days(days), known_week, ..Options::default() }
}

/// Share of a Monday's traffic that has come by noon in the week that the backtest plays.
const BEFORE_NOON: f64 = 0.29;

/// The share of the budget that is spent by noon of the first day.
fn spent_by_noon(rows: &[Row], options: &Options) -> f64 {
    let (report, placements) = replay(rows, options).expect("the options are valid");
    let noon = (rows.len() as f64 * BEFORE_NOON) as u64;
    let early = placements.iter().filter(|placement| placement.billed && placement.index < noon);
    early.map(|placement| rows[placement.index as usize].price_micros).sum::<u64>() as f64 / report.budget_micros as f64
}

#[test]
fn budgets_last_the_day_whether_or_not_the_week_is_known() {
    let goals = [
        // days, known week, lowest value ratio
        (1, KnownWeek::Typical, 0.96),
        (1, KnownWeek::Learned, 0.985),
        (3, KnownWeek::Learned, 0.99),
        (14, KnownWeek::Learned, 0.995),
    ];
    let Some(rows) = rows("ipinyou_1458_test.txt.gz") else { return };
    for (days, known_week, value_ratio) in goals {
        let options = on(days, known_week);
        let report = run(&rows, &options);
        assert!(report.value_ratio >= value_ratio, "{days} {known_week:?}: {}", report.value_ratio);
        assert!(report.utilisation >= 0.99, "{days} {known_week:?}: {}", report.utilisation);
        if days == 1 {
            let spent = spent_by_noon(&rows, &options);
            assert!((spent - BEFORE_NOON).abs() <= 0.05, "{known_week:?}: {spent} spent by noon");
        }
    }
}

/// Both test logs with a name for messages.
fn logs() -> impl Iterator<Item = (&'static str, Vec<Row>)> {
    ["ipinyou_2997_test.txt.gz", "ipinyou_1458_test.txt.gz"].into_iter().filter_map(|name| Some((name, rows(name)?)))
}

#[test]
fn value_comes_close_to_the_best_choice_in_hindsight_and_the_budget_is_spent_evenly() {
    let goals = [
        // log, budget fraction, lowest value ratio, highest avg_err_96
        ("ipinyou_2997_test.txt.gz", 0.125, 0.985, 0.09),
        ("ipinyou_2997_test.txt.gz", 0.03125, 0.955, 1.0),
        ("ipinyou_2997_test.txt.gz", 0.5, 0.985, 0.09),
        ("ipinyou_1458_test.txt.gz", 0.125, 0.985, 0.09),
        ("ipinyou_1458_test.txt.gz", 0.03125, 0.955, 1.0),
    ];
    for (name, fraction, value_ratio, avg_err_96) in goals {
        let Some(rows) = rows(name) else { return };
        let report = run(&rows, &at(fraction));
        let figures =
            format!("{name} at {fraction}: {} {} {}", report.value_ratio, report.utilisation, report.avg_err_96);
        assert!(report.value_ratio >= value_ratio, "{figures}");
        assert!(report.utilisation >= 0.99, "{figures}");
        assert!(report.avg_err_96 <= avg_err_96, "{figures}");
    }
}

#[test]
fn the_budget_is_spent_when_half_of_the_traffic_stays_away_in_the_second_half() {
    for (name, rows) in logs() {
        let report = run(&rows, &Options { drop_half: true, ..at(0.125) });
        assert!(report.utilisation >= 0.98, "{name}: {}", report.utilisation);
        assert!(report.value_ratio >= 0.97, "{name}: {}", report.value_ratio);
    }
}

#[test]
fn a_forecast_wrong_by_two_costs_little() {
    let Some(rows) = rows("ipinyou_1458_test.txt.gz") else { return };
    let truth = run(&rows, &Options { forecast_factor: Some(1.0), ..at(0.125) });
    for factor in [0.5, 2.0] {
        let report = run(&rows, &Options { forecast_factor: Some(factor), ..at(0.125) });
        assert!(report.value_ratio >= truth.value_ratio - 0.02, "{factor}: {}", report.value_ratio);
        assert!(report.utilisation >= 0.99, "{factor}: {}", report.utilisation);
    }
}

#[test]
fn late_outcomes_few_of_them_billable_and_rivals_leave_the_budget_spent_without_swings() {
    for (name, rows) in logs() {
        let options = Options { delay: 0.01, billable_share: 0.1, rivals: 50, ..at(0.125) };
        let report = run(&rows, &options);
        assert!(report.utilisation >= 0.95, "{name}: {}", report.utilisation);
        assert!(report.max_slice <= 3.0, "{name}: {}", report.max_slice);
    }
}

#[test]
fn pacing_by_value_beats_throttling_and_greed() {
    let Some(rows) = rows("ipinyou_1458_test.txt.gz") else { return };
    let andante = run(&rows, &at(0.125));
    for policy in [PolicyName::Linkedin, PolicyName::Greedy] {
        let other = run(&rows, &Options { policy, ..at(0.125) });
        assert!(other.value_ratio < 0.5 * andante.value_ratio, "{policy}: {}", other.value_ratio);
    }
}
