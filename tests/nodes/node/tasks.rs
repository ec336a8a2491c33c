//! The failure of a background task never goes unnoticed.

use andante_testkit::served::TIMEOUT;

use super::fixture::Fixture;

const ADVISORY: [&str; 15] = [
    "account_migration",
    "attention",
    "auto_balance",
    "bars",
    "compute_digests",
    "forget_placements",
    "keep_overflow",
    "measure_tables",
    "month_closing",
    "opt_in_terms",
    "record_weeks",
    "shard_load",
    "store_activity",
    "store_counts",
    "watch_status",
];

#[tokio::test(start_paused = true)]
async fn the_end_of_any_vital_task_stops_the_node_and_is_named() {
    let names = Fixture::start().await.node.host().tasks().names();
    for name in ["access_tokens", "blocked_tracks", "collect_outcomes", "flush_records", "propose_outcomes", "ticks"] {
        assert!(names.contains(&name), "{name} is not supervised");
    }
    for name in names.into_iter().filter(|name| !ADVISORY.contains(name)) {
        let fixture = Fixture::start().await;
        fixture.node.host().tasks().crash(name);
        let reason = tokio::time::timeout(TIMEOUT, fixture.node.fatal()).await.expect(name).to_string();
        assert!(reason.starts_with(&format!("the task {name:?} ended")), "{reason}");
        assert_eq!(fixture.node.ready(), Err(reason));
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_an_advisory_task_is_counted_and_the_node_goes_on() {
    let fixture = Fixture::start().await;
    ADVISORY.iter().for_each(|name| fixture.node.host().tasks().crash(name));
    for name in ADVISORY {
        fixture.until(name, |node| node.metrics().task_restarts.get_or_create(&[("task", name)]).get() == 1).await;
    }
    fixture.node.shutdown().await.expect("stops cleanly");
}
