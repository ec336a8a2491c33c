//! The exporter writes each row once, whatever is killed.

use std::{fs, os::unix::fs::symlink};

use andante_api::v1;
use andante_testkit::cluster::until;
use serde_json::{Value, json};

use super::duckdb::DuckDb;
use crate::common::plays::{CAMPAIGNS, PRICE_MICROS, Plays};

const EXPORT: &str = "feed run export --every 1s";

#[test]
fn the_files_equal_the_ledgers_after_kills_of_nodes_and_exporters_and_a_shard_move() {
    let test = "the_files_equal_the_ledgers_after_kills_of_nodes_and_exporters_and_a_shard_move";
    let Some(duckdb) = DuckDb::install(test) else { return };
    let mut plays = Plays::start(3, 4);
    let mut paid = 0;
    let mut play = |plays: &Plays| {
        let tokens = plays.bill(40);
        plays.reverse(&tokens[..5]);
        paid += tokens.len() as u64 - 5;
    };
    play(&plays);
    // Both find an empty target and no reader.
    let mut exporters = [plays.spawn(EXPORT), plays.spawn(EXPORT)];
    for node in 0..2 {
        exporters.iter_mut().for_each(|exporter| exporter.until_it_prints("Exporting to", 1));
        // A line about a file comes just before its acknowledgement, and while other shards are at other steps.
        let files = || exporters.each_ref().map(|exporter| exporter.printed().matches("wrote").count());
        let before = files();
        let writer = until("a new file", || {
            (0..2).find(|i| files()[*i] > before[*i]).or_else(|| {
                play(&plays);
                None
            })
        });
        exporters[writer] = plays.spawn(EXPORT);
        exporters[writer].until_it_prints("Exporting to", 1);
        plays.cluster.kill(node);
        play(&plays);
        plays.cluster.restart(node);
    }

    // Each of three nodes has every shard. When a fourth one joins, the cluster moves some of them there.
    let new = plays.cluster.add();
    plays.cluster.restart(new);
    play(&plays);
    plays.cluster.until_status("a shard to move", |status| {
        let has_moved = |shard: &v1::ShardStatus| {
            let holders: Vec<_> = shard.replicas.iter().map(|replica| replica.node_id).collect();
            holders.len() == 3 && holders.contains(&plays.cluster.node_id(status, new))
        };
        status.nodes.len() == 4 && status.health() == v1::ClusterHealth::Healthy && status.shards.iter().any(has_moved)
    });
    play(&plays);

    let [mut stopped, killed] = exporters;
    drop(killed);
    stopped.terminate();
    assert_eq!(duckdb.reconcile(&plays), [paid * PRICE_MICROS, 0]);
}

/// The batch that is reserved for the exporter in the only shard.
fn reserved(plays: &Plays) -> v1::ReserveFeedBatchResponse {
    let from = plays.reader("parquet").cursors.remove(0);
    let reader = "parquet".to_owned();
    let until_position = from.position + 1;
    let request = v1::ReserveFeedBatchRequest { reader, until_position, from: Some(from), name: "probe".into() };
    plays.runtime.block_on(plays.client.reserve_feed_batch(&request)).expect("the call is answered")
}

/// Runs an exporter that cannot write, and kills it once it has reserved a batch. Returns the path of the batch's file.
fn leave_a_reserved_batch(plays: &Plays) -> String {
    let feed = plays.path("export/feed");
    let aside = plays.path("aside");
    fs::rename(&feed, &aside).expect("renames");
    symlink("not-mounted", &feed).expect("links");
    plays.spawn(EXPORT).until_it_prints("will be retried", 1);
    fs::remove_file(&feed).and_then(|()| fs::rename(&aside, &feed)).expect("renames");
    reserved(plays).name
}

#[test]
fn a_reserved_batch_is_finished_by_the_next_exporter_even_after_its_rows_were_dropped() {
    let test = "a_reserved_batch_is_finished_by_the_next_exporter_even_after_its_rows_were_dropped";
    let Some(duckdb) = DuckDb::install(test) else { return };
    let mut plays = Plays::start(1, 1);
    let bill = |plays: &Plays| plays.bill(2 * CAMPAIGNS).len() as u64;
    // Returns the events about files and gaps.
    let export = |plays: &Plays, code| {
        let (printed, _) = plays.exits(code, "feed run export --once --json");
        let events = printed.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        events.filter(|event| event["event"] == "wrote" || event["event"] == "gap").collect::<Vec<_>>()
    };
    let mut billed = bill(&plays);
    export(&plays, 0);

    // The next exporter keeps the bounds and the name, although there are more rows now.
    let in_batch = bill(&plays);
    let path = leave_a_reserved_batch(&plays);
    billed += in_batch + bill(&plays);
    let events = export(&plays, 0);
    assert_eq!((events.len(), &events[0]["path"], &events[0]["rows"]), (2, &json!(path), &json!(in_batch)));

    // The rows of a reserved batch are dropped. Its file gets a gap that ends with the batch.
    plays.exits(0, "feed limit 16KiB");
    let in_batch = bill(&plays);
    let path = leave_a_reserved_batch(&plays);
    billed += in_batch + plays.lose_rows();
    let events = export(&plays, 9);
    let length = |gap: &Value| Some(gap["until_position"].as_u64()? - gap["position"].as_u64()?);
    assert_eq!((&events[0]["path"], length(&events[1])), (&json!(path), Some(in_batch)), "{events:?}");
    let lost: u64 = events.iter().filter_map(length).sum();
    assert_eq!(duckdb.reconcile(&plays), [(billed - lost) * PRICE_MICROS, lost * PRICE_MICROS]);

    // An exporter has stored the file but not acknowledged it, and then its rows are dropped. The file stays, and its
    // rows are no gap.
    let in_batch = bill(&plays);
    let path = leave_a_reserved_batch(&plays);
    let file = plays.path("export").join(&path);
    let content = plays.path("rows.parquet");
    let from = reserved(&plays).from_position;
    duckdb.query(
        plays.cluster.dir(),
        &format!("COPY (SELECT 0::BIGINT AS shard, {from}::BIGINT AS position) TO 'rows.parquet'; SELECT 1"),
    );
    fs::create_dir_all(file.parent().expect("a folder")).and_then(|()| fs::copy(&content, &file)).expect("copies");
    plays.lose_rows();
    let first_gap = export(&plays, 9).iter().find_map(|event| event["position"].as_u64());
    assert_eq!((first_gap, plays.reader("parquet").lag_rows), (Some(from + in_batch), 0));
    assert_eq!(fs::read(&file).expect("reads"), fs::read(&content).expect("reads"));

    // The batch of another program is never written or acknowledged.
    bill(&plays);
    assert_eq!(reserved(&plays).name, "probe");
    plays.fails(4, "feed run export --once", "another program has reserved the batch");
}
