//! The files of `andante feed run` are what the guide says.

use std::{collections::BTreeMap, fs};

use andante_api::v1;
use andante_client::ClaimOptions;
use andante_testkit::cluster::until;
use serde_json::{Value, json};

use super::{
    duckdb::{DuckDb, GUIDE, guide_query},
    plays::{CAMPAIGNS, PRICE_MICROS, Plays},
};
use crate::failover::workload::{request, stream};

/// The first two cells of each line of the guide's table with this header, after this heading.
fn documented(heading: &str, header: &str) -> Vec<Value> {
    let (_, section) = GUIDE.split_once(&format!("# {heading}\n")).expect("the guide has the heading");
    let lines = section.lines().skip_while(|line| !line.starts_with(header)).skip(2);
    let cells = |line: &str| line.split('|').skip(1).take(2).map(|cell| cell.trim().trim_matches('`')).collect();
    lines.take_while(|line| line.starts_with('|')).map(cells).collect()
}

/// Claims the offer of the first campaign for a listener, and reports a stream. Returns how many claims that took.
fn stream_an_offer(plays: &Plays, listener: &str, hold_out: bool) -> u64 {
    let mut claims = 0;
    let token = until("a placed offer", || {
        let mut request = v1::ScoreRequest { listener_id: listener.into(), offers: true, arm: 2, ..request([0], 0) };
        request.candidates.push(v1::Candidate { track_id: "unpromoted".into(), relevance: 0.25 });
        let offers = plays.runtime.block_on(plays.client.score(request)).ok()?.offers;
        claims += offers.len() as u64;
        let claim = plays.client.claim_offers(&offers, ClaimOptions { hold_out, ..ClaimOptions::default() });
        Some(plays.runtime.block_on(claim).ok()?.pop()?.placement?.token)
    });
    plays.runtime.block_on(plays.client.report(vec![stream(token)])).expect("the report is answered");
    claims
}

#[test]
fn the_files_have_the_documented_columns_and_answer_the_queries_of_the_guide() {
    let test = "the_files_have_the_documented_columns_and_answer_the_queries_of_the_guide";
    let Some(duckdb) = DuckDb::install(test) else { return };
    let plays = Plays::start(1, 2);
    let earlier = plays.bill(10).len();
    let mut exporter = plays.spawn("feed run export --all-outcomes --decisions 100% --every 1s --json");
    exporter.until_it_prints("recording", 1);
    let tokens = plays.bill(10);
    plays.reverse(&tokens[..2]);
    let claims = stream_an_offer(&plays, "anna", false) + stream_an_offer(&plays, "ben", true);
    plays.exits(0, "campaign pause load-1");
    // The claims are the node's last records.
    until("the files of the claims", || {
        let printed = exporter.printed();
        let files = printed.lines().filter(|line| line.contains("\"claims/"));
        let rows = files.filter_map(|line| serde_json::from_str::<Value>(line).ok()?["rows"].as_u64());
        (rows.sum::<u64>() == claims).then_some(())
    });
    exporter.terminate();

    let query = |sql: &str| duckdb.query(plays.cluster.dir(), sql);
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
        assert_eq!(columns[table], json!(documented(&format!("The table `{table}`"), "| column")), "{table}");
    }

    let facts = [
        ("SELECT bool_and(date = recorded_at::DATE AND amount * 1000000 = amount_micros) FROM feed", json!(true)),
        ("SELECT bool_and(day = issued_at::DATE AND market = 'DE') FROM feed WHERE kind = 'billing'", json!(true)),
        ("SELECT count(listener) + count(price_micros) + count(day) FROM feed WHERE kind = 'opening'", json!(0)),
        ("SELECT list(reason) FROM feed WHERE kind = 'reversal'", json!(["fraud", "fraud"])),
        (
            "SELECT list([campaign, changes->>'$[0].field']) FROM feed WHERE kind = 'change'",
            json!([["load-1", "state"]]),
        ),
        (
            "SELECT DISTINCT {'track_id': track_id, 'relevance': relevance, 'arm': arm, 'score': score}
             FROM 'export/decisions/v1/*/*.parquet' WHERE campaign IS NULL",
            json!({"track_id": "unpromoted", "relevance": 0.25, "arm": 2, "score": null}),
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

    // Count the placements by whether they were held out and streamed, and by their cost.
    let mut placements = BTreeMap::new();
    let sql = format!("{};\n{}", guide_query("The claims."), guide_query("A training table."));
    for row in query(&sql).iter().filter(|row| row["placed"] == true) {
        let key = (row["hold_out"] == true, row["streamed"] == true, row["cost_micros"].as_u64().expect("an amount"));
        *placements.entry(key).or_insert(0) += 1;
    }
    assert_eq!(placements, [((false, false, 0), 2), ((false, true, PRICE_MICROS), paid), ((true, true, 0), 1)].into());

    // Without the files of claims, the guide's substitute still finds the placements of slots.
    fs::remove_dir_all(plays.path("export/claims")).expect("removes");
    let sql = format!("{};\n{}", guide_query("No claims."), guide_query("A training table."));
    assert_eq!(query(&sql).iter().filter(|row| row["placed"] == true).count(), tokens.len());
}

#[test]
fn a_target_belongs_to_one_reader_and_a_reader_to_one_target() {
    let plays = Plays::start(1, 1);
    plays.bill(CAMPAIGNS);
    fs::write(plays.path("file"), "").expect("writes");
    plays.fails(1, "feed run file/export --once", "file/export");
    plays.fails(2, "feed run az://music/feed --once", "s3://BUCKET/PREFIX");
    plays.fails(2, "feed run s3:/music/feed --once", "needs two slashes");
    plays.fails(2, "feed run music/feed --once --region eu-north-1", "the target is a directory");
    plays.fails(2, "feed run export --once --decisions 1%", "cannot be used with");
    plays.fails(2, "feed run export --every 0s", "from 1s to 1d");
    assert_eq!(plays.lines("feed status --json")[0]["readers"], json!([]), "a failed start leaves no reader");

    let events = plays.lines("feed run export --once --json");
    assert_eq!(events.iter().map(|event| &event["event"]).collect::<Vec<_>>(), ["created", "wrote"]);
    assert_eq!(plays.lines("feed run export --once --json"), [(); 0].map(Value::from));
    plays.fails(4, "feed run export --once --reader other", "belongs to the reader \"parquet\"");
    plays.fails(4, "feed run export --once --all-outcomes", "created without --all-outcomes");
    plays.fails(4, "feed run elsewhere --once", "pass --adopt");
    plays.exits(0, "feed run elsewhere --once --adopt");

    // The opening rows of another reader take positions, but make no file.
    plays.exits(0, "feed read other");
    assert!(plays.reader("parquet").lag_rows > 0);
    assert_eq!(plays.exits(0, "feed run export --once").0, "");
    assert_eq!(plays.reader("parquet").lag_rows, 0);

    // With this interval, only SIGTERM writes the rows that come after the start.
    let mut exporter = plays.spawn("feed run export --every 1d");
    exporter.until_it_prints("Exporting to", 1);
    plays.bill(CAMPAIGNS);
    exporter.terminate();
    assert_eq!(plays.reader("parquet").lag_rows, 0);

    // The files identify their reader too.
    fs::remove_dir_all(plays.path("export/_reader")).expect("removes");
    plays.fails(4, "feed run export --once --reader other --adopt", "would count twice");
    plays.exits(0, "feed run export --once");
    plays.exits(0, "feed delete parquet --yes");
    plays.fails(4, "feed run export --once", "would count twice");
    plays.fails(4, "feed run elsewhere --once", "would count twice");
}

#[test]
fn feed_read_takes_no_rows_from_an_exporters_reader() {
    let plays = Plays::start(1, 2);
    // The exporter creates `warehouse` and writes no row. `adopted` is created by `feed read` and then taken over.
    plays.exits(0, "feed run first --once --reader warehouse");
    plays.exits(0, "feed read adopted");
    plays.exits(0, "feed run second --once --reader adopted --adopt");
    let billed = plays.bill(CAMPAIGNS).len();
    for name in ["warehouse", "adopted"] {
        plays.fails(4, &format!("feed read {name}"), "belongs to `andante feed run`");
        let rows = plays.lines(&format!("feed read {name} --peek"));
        assert_eq!(rows.iter().filter(|row| row["kind"] == "billing").count(), billed, "{name}: {rows:?}");
    }
}
