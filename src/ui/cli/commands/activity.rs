//! `andante cluster activity`.

use std::process::ExitCode;

use andante_api::v1::{ClusterPeriod, GetActivityResponse, PeriodCalls};
use andante_ui_shared::{
    activity::{NODE_COLUMNS, gaps, node},
    connect::Common,
    look::{align_right, in_line, table},
    output::Output,
    time,
};

/// The time that one row of the table of calls covers.
const ROW_MS: u64 = 300_000;
/// The events that the text shows. JSON has all of them.
const EVENTS_SHOWN: usize = 20;

pub(super) async fn run(common: &Common) -> anyhow::Result<ExitCode> {
    let activity = common.client()?.activity().await?;
    Output::new(common.json).result(&activity, describe)?;
    Ok(ExitCode::SUCCESS)
}

fn describe(activity: &GetActivityResponse) -> String {
    let mut calls = table(["from", "scores", "reports", "failed", "slowest p99 of scores", "figures"]);
    calls.add_rows(activity.periods.chunk_by(|a, b| a.start_ms / ROW_MS == b.start_ms / ROW_MS).map(calls_row));
    align_right(&mut calls, 1..5);

    let mut nodes = table(["node"].into_iter().chain(NODE_COLUMNS).collect::<Vec<_>>());
    for own in activity.nodes.iter().filter(|own| own.error.is_empty()) {
        nodes.add_row([own.node_id.to_string()].into_iter().chain(node(own)).collect::<Vec<_>>());
    }
    align_right(&mut nodes, 2..7);

    let events = &activity.events[activity.events.len().saturating_sub(EVENTS_SHOWN)..];
    let mut lines = vec![calls.to_string(), nodes.to_string()];
    lines.extend(
        events.iter().map(|event| format!("{}  {}", time::show(event.at_ms / 1_000 * 1_000), in_line(&event.text))),
    );
    let errors = activity.nodes.iter().map(|own| own.error.clone()).filter(|error| !error.is_empty());
    lines.extend(errors.chain(gaps(activity)).map(|note| format!("note: {note}")));
    lines.join("\n")
}

/// `periods` is not empty.
fn calls_row(periods: &[ClusterPeriod]) -> [String; 6] {
    let all = || periods.iter().flat_map(|period| &period.calls);
    let of = |method: &'static str| all().filter(move |calls: &&PeriodCalls| calls.method == method);
    let count = |method| of(method).map(|calls| calls.count).sum::<u64>().to_string();
    let slowest_micros = of("Score").map(|calls| calls.p99_micros).max().unwrap_or(0);
    [
        time::show(periods[0].start_ms),
        count("Score"),
        count("Report"),
        all().map(|calls| calls.failed).sum::<u64>().to_string(),
        if slowest_micros == 0 { "–".to_owned() } else { format!("{} ms", slowest_micros as f64 / 1e3) },
        if periods.iter().all(|period| period.complete) { "complete" } else { "partial" }.to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_adds_up_its_periods_and_keeps_the_slowest() {
        let period = |complete, count, p99_micros| {
            let calls = PeriodCalls { method: "Score".into(), count, failed: 1, p50_micros: 50, p99_micros };
            ClusterPeriod { start_ms: 0, covered_ms: 30_000, complete, calls: vec![calls] }
        };
        let row = calls_row(&[period(true, 10, 5_000), period(false, 5, 200)]);
        assert_eq!(row, ["1970-01-01T00:00:00Z", "15", "0", "2", "5 ms", "partial"]);
    }
}
