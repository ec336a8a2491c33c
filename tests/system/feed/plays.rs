//! The guide's queries that join a play log with the files, reverse fraud, and find and erase a listener.

use std::{collections::BTreeMap, fs, time::Duration};

use andante_api::{json::token_to_text, placement_id, v1};
use andante_client::event;
use andante_testkit::cluster::until;
use serde_json::{Value, json};

use super::duckdb::{DuckDb, guide_query};
use crate::common::{
    andante,
    plays::{CAMPAIGNS, PRICE_MICROS, Plays},
    succeed,
    workload::{self, request, stream},
};

/// At least this many placements for one listener.
fn place(plays: &Plays, listener: &str, count: usize) -> Vec<v1::Placement> {
    let mut placements = Vec::new();
    let mut arm = 0;
    until("placements", || {
        // Equal offers of the same second would share their id.
        arm += 1;
        let request = v1::BuildSlateRequest { listener_id: listener.into(), arm, ..request(0..CAMPAIGNS) };
        placements.extend(plays.runtime.block_on(workload::place(&plays.client, &request)).ok()?);
        (placements.len() >= count).then_some(())
    });
    placements
}

/// Two columns of text.
fn pairs(rows: &[Value], columns: [&str; 2]) -> BTreeMap<String, String> {
    let pairs = rows.iter().map(|row| columns.map(|column| row[column].as_str().expect("text").to_owned()).into());
    let pairs: BTreeMap<_, _> = pairs.collect();
    assert_eq!(pairs.len(), rows.len(), "a row is repeated");
    pairs
}

#[test]
fn a_play_log_joined_with_the_feed_shows_exactly_the_unbilled_plays_and_fraud_is_reversed_from_the_files() {
    let test = "a_play_log_joined_with_the_feed_shows_exactly_the_unbilled_plays_and_fraud_is_reversed_from_the_files";
    let Some(duckdb) = DuckDb::install(test) else { return };
    let plays = Plays::start(1, 2);
    let query = |sql: &str| duckdb.query(plays.cluster.dir(), sql);
    let mut exporter = plays.spawn("feed run export --all-outcomes --decisions 100% --every 1s --json");
    exporter.until_it_prints("recording", 1);

    // All plays are for the same few tracks and one listener, so only the id tells them apart.
    plays.exits(0, "campaign update --for-owner label --frequency-cap none");
    let honest = place(&plays, "anna", 120);
    let farmed = place(&plays, "farm", 210);
    let mut log = String::from("token,stream_ms,hold_out\n");
    let mut events = Vec::new();
    let mut unbilled = BTreeMap::new();
    let mut labels = BTreeMap::new();
    for (number, v1::Placement { token, placement_id, .. }) in honest.iter().enumerate() {
        let [long, short] = [187, 4].map(Duration::from_secs);
        let (played, report, cause, label) = match number % 7 {
            0 => (Some(long), None, Some("no report in time"), "unreported"),
            1 => (Some(long), Some(event::not_used(token)), Some("released"), "not_played"),
            2 => (Some(short), Some(event::skipped(token, short)), None, "skipped"),
            3 => (Some(short), Some(event::played(token, short)), None, "skipped"),
            4 => (None, Some(event::not_used(token)), None, "not_played"),
            _ => (Some(long), Some(event::played(token, long)), None, "streamed"),
        };
        let line = played.map(|length| format!("{},{},false\n", token_to_text(token), length.as_millis()));
        // Logs repeat lines.
        log += &line.unwrap_or_default().repeat(1 + number % 2);
        events.extend(report);
        unbilled.extend(cause.map(|cause| (placement_id.clone(), cause.to_owned())));
        labels.insert(placement_id.clone(), label.to_owned());
    }
    log += ",187000,false\n";
    fs::write(plays.path("plays.csv"), log).expect("writes");
    events.extend(farmed.iter().map(|placement| stream(&placement.token)));
    plays.runtime.block_on(plays.client.report(events)).expect("the report is answered");
    exporter.terminate();

    let with_macro = |sql: &str| query(&format!("{};\n{sql}", guide_query("The id of a token.")));
    let found = with_macro(guide_query("Played but not billed."));
    assert_eq!(pairs(&found, ["placement_id", "cause"]), unbilled);
    for (version, length) in [(1, 58), (2, 64), (3, 64)] {
        let token: Vec<u8> = [version].into_iter().chain((0..=255).rev()).take(length).collect();
        let text = token_to_text(&token);
        let id = placement_id::of_token(&token).expect("an id");
        assert_eq!(with_macro(&format!("SELECT placement_id_of('{text}') AS id")), [json!({"id": id})]);
        assert_eq!(succeed(&mut andante(&plays.cluster, &["feed", "id", &text])).expect("runs").trim(), id);
    }

    query(&format!("{};\nSELECT 1", guide_query("The plays of streaming farms.")));
    let reversed = plays.lines("reverse --file fraud.parquet --reason farm --json").remove(0);
    assert_eq!(reversed["credited_micros"], farmed.len() as u64 * PRICE_MICROS);
    plays.exits(0, "feed run export --once");
    labels.extend(farmed.iter().map(|placement| (placement.placement_id.clone(), "reversed".to_owned())));
    let table = format!("FROM ({}) WHERE placed", guide_query("A training table."));
    let table = query(&format!("{};\n{table}", guide_query("The decision log.")));
    assert_eq!(pairs(&table, ["placement_id", "outcome"]), labels);
    assert!(table.iter().all(|row| row["probability"].as_f64().is_none_or(|p| p > 0.0 && p <= 1.0)));

    fs::write(plays.path("listeners.json"), plays.exits(0, "feed listener anna --json").0).expect("writes");
    let (hashes, files) = guide_query("The files of some listeners.").split_once(";\n").expect("two statements");
    let of_anna = "SELECT count(DISTINCT placement_id) AS plays FROM feed WHERE listener IN (FROM hashes)";
    let reported = labels.values().filter(|label| !["unreported", "reversed"].contains(&label.as_str())).count();
    assert_eq!(query(&format!("{hashes};\n{of_anna}")), [json!({"plays": reported})]);
    let totals = duckdb.reconcile(&plays);
    for row in query(&format!("{hashes};\n{files}")) {
        let file = row["filename"].as_str().expect("a path");
        query(&format!("{hashes};\n{};\nSELECT 1", guide_query("Erase them from one file.").replace("FILE", file)));
        fs::rename(plays.path("erased.parquet"), plays.path(file)).expect("replaces the file");
    }
    assert_eq!((query(&format!("{hashes};\n{files}")), duckdb.reconcile(&plays)), (vec![], totals));
    let decisions = "SELECT unnest([any_value(h), 'other']) AS listener, 'request' AS request_id FROM hashes t(h)";
    let erase = guide_query("Erase them from one file.").replace("FILE", "two.parquet");
    let erased = query(&format!("{hashes};\nCOPY ({decisions}) TO 'two.parquet';\n{erase};\nFROM 'erased.parquet'"));
    assert_eq!(
        erased,
        [json!({"listener": null, "request_id": null}), json!({"listener": "other", "request_id": "request"})]
    );

    let mut anonymous = plays.spawn("feed run anonymous --reader other --omit-listeners --decisions 100% --json");
    anonymous.until_it_prints("recording", 1);
    plays.bill(5);
    anonymous.terminate();
    let tables = "read_parquet('anonymous/*/v1/*/*.parquet', union_by_name = true)";
    let counted =
        format!("count(listener) AS listeners, count(decision_id) > 0 AND sum(plays) > 0 AS rows FROM {tables}");
    assert_eq!(query(&format!("SELECT {counted}")), [json!({"listeners": 0, "rows": true})]);
}
