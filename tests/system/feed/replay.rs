//! A team exports its requests from a warehouse, and replays them.

use std::{fs, process::Command};

use serde_json::Value;

use super::duckdb::DuckDb;
use crate::common::{ANDANTE, succeed};

const EXPORTS: &str = "
CREATE TABLE requests AS
SELECT TIMESTAMP '2027-03-14' + to_minutes(request) AS time, 'u' || request % 300 AS listener,
    't' || track AS track_id, round(0.5 + hash(request, track) % 1000 / 2000, 4) AS relevance
FROM range(600) a(request), range(30) b(track) ORDER BY ALL;
CREATE VIEW lists AS SELECT time, listener, list(track_id ORDER BY track_id) AS track_ids, list(relevance ORDER BY track_id) AS relevances
FROM requests GROUP BY ALL ORDER BY time;
COPY requests TO 'rows.csv';
COPY requests TO 'rows.parquet';
COPY lists TO 'lists.csv.gz';
COPY (SELECT * REPLACE (time::TIMESTAMP_NS AS time) FROM lists) TO 'lists.parquet' (COMPRESSION zstd);
COPY (SELECT epoch_ms(time) AS at_ms, * EXCLUDE time FROM lists) TO 'lists.json';
COPY requests TO 'rows.json';
COPY (SELECT time, listener, list({'track_id': track_id, 'relevance': relevance} ORDER BY track_id) AS candidates
    FROM requests GROUP BY ALL ORDER BY time) TO 'objects.json';
COPY (FROM 'objects.json') TO 'objects.parquet';
COPY (SELECT *, hour(time) AS hour FROM requests) TO 'parts' (FORMAT parquet, PARTITION_BY hour);
COPY (SELECT time, listener AS user_id, track_id, relevance AS score FROM requests) TO 'renamed.csv';
COPY (SELECT time, listener, track_id AS item, relevance FROM requests) TO 'item.parquet';
COPY (SELECT time, listener, list(track_id ORDER BY track_id) AS item, list(relevance ORDER BY track_id) AS relevances
    FROM requests GROUP BY ALL) TO 'items.parquet';
COPY (SELECT *, listener[-1] AS bucket FROM requests) TO 'buckets' (FORMAT parquet, PARTITION_BY bucket);
COPY (SELECT * REPLACE (md5(track_id)::UUID AS track_id), 'SE' AS country FROM requests)
    TO 'uuids' (FORMAT parquet, PARTITION_BY country);
COPY (SELECT 'spring-ep' AS name, 'label' AS owner, md5('t1')::UUID AS tracks, 'SE' AS country, 20 AS budget, 0.02 AS price, '+1d' AS end)
    TO 'uuid-plan.csv';
SELECT 1";

#[test]
fn every_export_of_the_same_requests_gives_the_same_report() {
    let Some(duckdb) = DuckDb::install("every_export_of_the_same_requests_gives_the_same_report") else { return };
    let dir = tempfile::tempdir().expect("a temporary folder");
    duckdb.run(dir.path(), EXPORTS);
    fs::write(
        dir.path().join("plan.csv"),
        "name,owner,tracks,budget,price,end\nspring-ep,label,t1;t2;t3,48,0.02,+1d\n",
    )
    .expect("writes");
    let limits = |file: &str| {
        let words = format!("simulate --replay {file} --campaign-file plan.csv --report replay.html --json");
        let printed = succeed(Command::new(ANDANTE).args(words.split(' ')).current_dir(&dir)).expect(file);
        serde_json::from_str::<Value>(&printed).expect("JSON")["limits"].take()
    };
    let expected = limits("lists.json");
    let renamed = "renamed.csv --map-column user_id=listener,score=relevance";
    for file in [
        "rows.csv",
        "rows.parquet",
        "rows.json",
        "lists.csv.gz",
        "lists.parquet",
        "objects.json",
        "objects.parquet",
        "parts",
        "buckets",
        "item.parquet --map-column item=track_id",
        "items.parquet --map-column item=track_ids",
        renamed,
    ] {
        assert_eq!(limits(file), expected, "{file}");
    }
    let [fewest, most] = [0, 4].map(|at| expected[at]["billed"].as_u64().expect("a count"));
    assert!(0 < fewest && fewest < most && expected[4]["revenue_micros"] == 20_000 * most, "{expected}");
    let page = fs::read_to_string(dir.path().join("replay.html")).expect("reads");
    assert!(page.matches("<svg").count() == 1 && page.contains("spring-ep") && page.contains("A slate has 10 tracks"));
    limits("rows.parquet");
    assert!(fs::read_to_string(dir.path().join("replay.html")).expect("reads").contains("read as UTC"));

    let words =
        "simulate --replay uuids --campaign-file uuid-plan.csv --map-column country=market --slate-length 10 --json";
    let printed = succeed(Command::new(ANDANTE).args(words.split(' ')).current_dir(&dir)).expect("replays");
    let printed: Value = serde_json::from_str(&printed).expect("JSON");
    assert!(
        printed["billed"].as_u64() > Some(0) && printed["read"]["ignored_columns"] == Value::Array(vec![]),
        "{printed}"
    );
}

#[test]
fn a_sheet_is_refused_as_in_an_import_and_its_stopped_campaigns_are_named() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let plan = "name,owner,tracks,budget,price,end\nspring-ep,label,a,0.20,0.02,+1d\nspring-ep,label,b,0.60,0.02,+1d\n";
    fs::write(dir.path().join("plan.csv"), plan).expect("writes");
    fs::write(dir.path().join("log.csv"), "at_ms,listener,track_ids,relevances\n1,u,a;b,2;1\n99999,u,a;b,2;1")
        .expect("writes");
    let words = "simulate --replay log.csv --campaign-file plan.csv".split(' ');
    let output = Command::new(ANDANTE).args(words.clone()).current_dir(&dir).output().expect("runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && errors.contains("spring-ep") && errors.contains("differs"), "{errors}");

    let plan = "name,owner,tracks,budget,price,end,state\nspring-ep,label,b,2000,0.02,+1d,paused\n";
    fs::write(dir.path().join("plan.csv"), plan).expect("writes");
    let output = Command::new(ANDANTE).args(words).current_dir(&dir).output().expect("runs");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && printed.contains("such as spring-ep on line 2, run with"), "{printed}");
}
