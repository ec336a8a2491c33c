//! The files of `andante feed run` are what the guide says.

use std::{collections::BTreeMap, fs};

use andante_api::v1;
use andante_testkit::cluster::until;
use serde_json::{Value, json};

use super::duckdb::{DuckDb, FILES, SCHEMA, guide_query};
use crate::common::{
    plays::{PRICE_MICROS, Plays},
    workload::{request, stream},
};

/// The name and the type of each column that the guide's schema gives for a table.
fn documented(table: &str) -> Vec<Value> {
    let (_, columns) = SCHEMA.split_once(&format!("CREATE TABLE {table} (\n")).expect("the schema has the table");
    let words = |line: &str| line.split_whitespace().take(2).map(|word| word.trim_end_matches(',')).collect();
    columns.lines().take_while(|line| *line != ");").map(words).collect()
}

/// Gets a placement of the first campaign for a listener, and reports a stream.
pub(super) fn stream_a_placement(plays: &Plays, listener: &str, hold_out: bool) {
    let hold_out_share = if hold_out { 0.5 } else { 0.0 };
    let named = v1::BuildSlateRequest { listener_id: listener.into(), arm: 2, ..request([0]) };
    let request = v1::BuildSlateRequest { hold_out: Some(hold_out), hold_out_share, ..named };
    let token = until("a placement", || {
        let slate = plays.runtime.block_on(plays.client.request_slate(&request)).ok()?;
        Some(slate.placements().chain(&slate.held_out).next()?.token.clone())
    });
    plays.runtime.block_on(plays.client.report(vec![stream(token)])).expect("the report is answered");
}

#[test]
fn the_files_have_the_documented_columns_and_answer_the_queries_of_the_guide() {
    let test = "the_files_have_the_documented_columns_and_answer_the_queries_of_the_guide";
    let Some(duckdb) = DuckDb::install(test) else { return };
    let plays = Plays::start(1, 2);
    let earlier = plays.bill(10).len();
    // The first order reaches the files in an opening row, and the second one in a change.
    plays.exits(0, "campaign update load-0 --tag order=PO-7 --display-name Spring");
    let mut exporter = plays.spawn("feed run export --all-outcomes --decisions 100% --every 1s --json");
    exporter.until_it_prints("recording", 1);
    let tokens = plays.bill(10);
    plays.reverse(&tokens[..2]);
    stream_a_placement(&plays, "anna", false);
    stream_a_placement(&plays, "ben", true);
    plays.exits(0, "campaign pause load-1");
    plays.exits(0, "campaign update load-2 --tag order=PO-8");
    let query = |sql: &str| duckdb.query(plays.cluster.dir(), sql);
    // The claim of the hold-out is the node's last record.
    until("the file of the last claim", || {
        let has_files = ["\"feed/", "\"claims/"].iter().all(|table| exporter.printed().contains(table));
        let held_out = "SELECT status FROM 'export/claims/v1/*/*.parquet' WHERE hold_out AND status = 'PLACED'";
        (has_files && !query(held_out).is_empty()).then_some(())
    });
    exporter.terminate();

    // Two of the slates' plays were reversed, and the first offer has billed.
    let paid = tokens.len() - 2 + 1;
    assert_eq!(duckdb.reconcile(&plays), [(earlier + paid) as u64 * PRICE_MICROS, 0]);

    let described = |table| {
        let files = format!("read_parquet('export/{table}/v1/*/*.parquet', hive_partitioning = false)");
        let name = "replace(column_type, 'TIMESTAMP WITH TIME ZONE', 'TIMESTAMPTZ')";
        format!("(SELECT list([column_name, {name}]) FROM (DESCRIBE FROM {files})) AS {table}")
    };
    let tables = ["feed", "decisions", "claims"];
    let columns = query(&format!("SELECT {}", tables.map(described).join(", "))).remove(0);
    for table in tables {
        assert_eq!(columns[table], json!(documented(table)), "{table}");
    }

    let facts = [
        ("SELECT bool_and(date = recorded_at::DATE AND amount * 1000000 = amount_micros) FROM feed", json!(true)),
        ("SELECT bool_and(day = issued_at::DATE AND market = 'DE') FROM feed WHERE kind = 'billing'", json!(true)),
        ("SELECT count(listener) + count(price_micros) + count(day) FROM feed WHERE kind = 'opening'", json!(0)),
        ("SELECT list(reason) FROM feed WHERE kind = 'reversal'", json!(["fraud", "fraud"])),
        (
            "SELECT list([campaign, changes->>'$[0].field'] ORDER BY campaign) FROM feed WHERE kind = 'change'",
            json!([["load-1", "state"], ["load-2", "labels"]]),
        ),
        (
            "SELECT DISTINCT {'track_id': track_id, 'relevance': relevance, 'arm': arm, 'score': score}
             FROM 'export/decisions/v1/*/*.parquet' WHERE campaign IS NULL AND arm = 2 AND track_id LIKE '%-0'",
            json!({"track_id": "unpromoted-0", "relevance": 1.0, "arm": 2, "score": null}),
        ),
        (
            "SELECT list(DISTINCT decode(value)) FROM parquet_kv_metadata('export/*/*/*/*.parquet')
             WHERE decode(key) = 'andante.schema_version'",
            json!(["1"]),
        ),
    ];
    let all: Vec<String> = facts.iter().enumerate().map(|(i, (sql, _))| format!("({sql}) AS fact_{i}")).collect();
    let found = query(&format!("SELECT {}", all.join(", "))).remove(0);
    for (i, (sql, expected)) in facts.iter().enumerate() {
        assert_eq!(found[format!("fact_{i}")], *expected, "{sql}");
    }

    let spend = query(guide_query("Spend by track and day."));
    assert!(spend.iter().all(|row| row["track_id"].as_str().is_some_and(|id| id.starts_with("load-"))), "{spend:?}");
    let micros = |row: &Value| (row["spend"].as_f64().expect("an amount") * 1e6).round() as u64;
    assert_eq!(spend.iter().map(micros).sum::<u64>(), paid as u64 * PRICE_MICROS);

    let orders = query(guide_query("Spend by order."));
    let described = |row: &Value| json!([row["order_number"], row["display_name"], row["time_zone"]]);
    let expected = [json!(["PO-7", "Spring", "UTC"]), json!(["PO-8", null, "UTC"])];
    assert_eq!(orders.iter().take(2).map(described).collect::<Vec<_>>(), expected);
    assert_eq!(orders.iter().map(micros).sum::<u64>(), (earlier + paid) as u64 * PRICE_MICROS);

    // An order that has not had a play yet has spent zero.
    let only_changes = format!("CREATE OR REPLACE VIEW feed AS FROM {FILES} WHERE kind = 'change'");
    let orders = query(&format!("{only_changes};\n{}", guide_query("Spend by order.")));
    assert_eq!(orders.iter().find(|row| row["order_number"] == "PO-8").map(micros), Some(0), "{orders:?}");

    // A cluster without campaigns has nothing to reconcile.
    let (ledgers, _) = plays.exits(0, "campaign list --owner nobody --json");
    fs::write(plays.path("ledgers.json"), ledgers).expect("writes");
    assert_eq!(query(guide_query("Reconcile with the ledger.")), Vec::<Value>::new());

    // Count the placements by whether they were held out and streamed, and by their cost.
    let mut placements = BTreeMap::new();
    let sql = format!("{};\n{}", guide_query("The decision log."), guide_query("A training table."));
    for row in query(&sql).iter().filter(|row| row["placed"] == true) {
        let key = (row["hold_out"] == true, row["streamed"] == true, row["cost_micros"].as_u64().expect("an amount"));
        *placements.entry(key).or_insert(0) += 1;
    }
    assert_eq!(placements, [((false, false, 0), 2), ((false, true, PRICE_MICROS), paid), ((true, true, 0), 1)].into());
}
