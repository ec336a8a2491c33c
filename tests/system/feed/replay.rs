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
SELECT 1";

#[test]
fn every_export_of_the_same_requests_gives_the_same_report() {
    let Some(duckdb) = DuckDb::install("every_export_of_the_same_requests_gives_the_same_report") else { return };
    let dir = tempfile::tempdir().expect("a temporary folder");
    duckdb.run(dir.path(), EXPORTS);
    fs::write(
        dir.path().join("plan.csv"),
        "name,owner,tracks,budget,price,end\nspring-ep,label,t1;t2;t3,20,0.02,+1d\n",
    )
    .expect("writes");
    let limits = |file: &str| {
        let words = format!("simulate --replay {file} --campaign-file plan.csv --report replay.html --json");
        let printed = succeed(Command::new(ANDANTE).args(words.split(' ')).current_dir(&dir)).expect(file);
        serde_json::from_str::<Value>(&printed).expect("JSON")["limits"].take()
    };
    let expected = limits("lists.json");
    for file in ["rows.csv", "rows.parquet", "lists.csv.gz", "lists.parquet"] {
        assert_eq!(limits(file), expected, "{file}");
    }
    let [fewest, most] = [0, 4].map(|at| expected[at]["billed"].as_u64().expect("a count"));
    assert!(0 < fewest && fewest < most && expected[4]["revenue_micros"] == 20_000 * most, "{expected}");
    let page = fs::read_to_string(dir.path().join("replay.html")).expect("reads");
    assert!(page.matches("<svg").count() == 4 && page.contains("spring-ep") && page.contains("A slate has 10 tracks"));
}
