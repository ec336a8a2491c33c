//! The backtest on invented auction logs. The repository's `tests/system/backtest.rs` runs it on real ones.

use andante_tools::{
    backtest::{KnownWeek, Options, Times, replay},
    trace::Row,
};

/// Even traffic, as the cluster expects it.
fn even() -> Options {
    Options { budget_fraction: 0.125, times: Times::Even, known_week: KnownWeek::Learned, ..Options::default() }
}

#[test]
fn a_trace_without_any_value_is_refused() {
    let rows: Vec<Row> =
        (0..200).map(|index| Row { index, click: false, price_micros: 100, pctr: 0.0, hour: None }).collect();
    let error = replay(&rows, &even()).expect_err("there is nothing to choose").to_string();
    assert!(error.contains("pctr above 0"), "{error}");
}

#[test]
fn decisions_depend_on_nothing_that_lies_ahead() {
    let rows: Vec<Row> = (0..6_000)
        .map(|index| Row {
            index,
            click: false,
            price_micros: 100 + index * 7919 % 400,
            pctr: (index * 104_729 % 1_000) as f64 / 1e6,
            hour: None,
        })
        .collect();
    let t = 3_000;
    let mut changed = rows.clone();
    // Another order of the prices: what all rows cost together, which the budget is a share of, stays the same.
    changed[t..].reverse();
    for (row, old) in changed[t..].iter_mut().zip(&rows[t..]) {
        row.index = old.index;
        row.pctr = 1.0 - old.pctr;
    }
    let one_day = Options { times: Times::Days(1), known_week: KnownWeek::Typical, ..Options::default() };
    for options in [even(), one_day, Options { delay: 0.01, billable_share: 0.3, ..even() }] {
        let placed = |rows: &[Row]| {
            let (_, mut placements) = replay(rows, &options).expect("the options are valid");
            placements.retain(|p| p.index < t as u64);
            placements
        };
        let placements = placed(&rows);
        assert!(placements.len() > 100);
        assert_eq!(placements, placed(&changed));
    }
}
