//! The guide's views give the same rows before, during and after a compaction.

use std::process::Command;

use andante_testkit::cluster::{copy_dir, until};
use serde_json::json;

use super::duckdb::{DuckDb, FILES, guide_query};
use crate::common::{
    plays::{CAMPAIGNS, PRICE_MICROS, Plays},
    succeed,
};

const COMPACT: &str = "feed compact export --before 9999-01-01";

#[test]
fn no_view_changes_when_compactions_are_killed_or_run_beside_each_other_and_an_exporter() {
    let test = "no_view_changes_when_compactions_are_killed_or_run_beside_each_other_and_an_exporter";
    let Some(duckdb) = DuckDb::install(test) else { return };
    let plays = Plays::start(1, 2);
    let mut billed = 0;
    for round in 0..2 {
        let mut exporter = plays.spawn("feed run export --decisions 100% --every 1s");
        exporter.until_it_prints("recording", 1);
        billed += plays.bill(2 * CAMPAIGNS).len() as u64;
        super::export::stream_a_placement(&plays, &format!("listener-{round}"), true);
        exporter.until_it_prints("wrote claims", 1);
        exporter.terminate();
    }
    let views = guide_query("The decision log.");
    let rows = |view| format!("(SELECT [count(*), sum(hash(v))]::VARCHAR FROM {view} v) AS {view}");
    let sql = format!("{views}; SELECT {}", ["feed", "decisions", "claims"].map(rows).join(", "));
    let viewed = || duckdb.query(plays.cluster.dir(), &sql);
    let expected = viewed();
    copy_dir(&plays.path("export"), &plays.path("before"));

    // Each command dies between storing a merged file and removing its sources, unless this machine is very slow.
    for table in ["feed", "decisions", "claims"] {
        let mut compaction = plays.spawn(COMPACT);
        until("a merged file", || {
            let has_ended = compaction.has_ended();
            (has_ended || compaction.printed().contains(&format!("into {table}/"))).then_some(())
        });
    }
    // With all sources back, each row is certainly in two files.
    succeed(Command::new("cp").args(["-a", "before/.", "export"]).current_dir(plays.cluster.dir())).expect("copies");
    let sum = format!("SELECT sum(amount_micros)::BIGINT AS micros FROM {FILES}");
    assert_eq!(duckdb.query(plays.cluster.dir(), &sum), [json!({"micros": 2 * billed * PRICE_MICROS})]);
    assert_eq!(viewed(), expected);
    plays.exits(0, COMPACT);
    assert_eq!(viewed(), expected);

    let mut exporter = plays.spawn("feed run export --every 1s");
    for _ in 0..2 {
        billed += plays.bill(2 * CAMPAIGNS).len() as u64;
        until("the export", || (plays.reader("parquet").lag_rows == 0).then_some(()));
        let compactions = [plays.spawn(COMPACT), plays.spawn(COMPACT)];
        billed += plays.bill(2 * CAMPAIGNS).len() as u64;
        for mut compaction in compactions {
            assert!(compaction.until_ended().success(), "{}", compaction.printed());
        }
    }
    exporter.terminate();
    assert_eq!(duckdb.reconcile_files(&plays), [billed * PRICE_MICROS, 0]);
}
