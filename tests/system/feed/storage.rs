//! The exporter with a bucket. The program `moto` plays the storage service, on this machine only.

use std::{fs, process::Command};

use andante_testkit::skip::or_skip;

use super::duckdb::DuckDb;
use crate::{
    common::{
        plays::{CAMPAIGNS, PRICE_MICROS, Plays},
        repository, succeed,
    },
    storage::{Storage, install},
};

#[test]
fn the_feed_goes_to_s3_and_google_cloud_storage() {
    let test = "the_feed_goes_to_s3_and_google_cloud_storage";
    let (Some(program), Some(duckdb)) = (or_skip(test, install()), DuckDb::install(test)) else { return };
    let plays = Plays::start(1, 2);
    let storage = Storage::start(&program, plays.cluster.dir());
    let endpoint = format!("http://{}", storage.address);
    let run = |target: &str| format!("feed run {target} --endpoint {endpoint} --once");
    plays.fails(4, &run("s3://nowhere/s3"), "NoSuchBucket");

    let mut billed = 0;
    for _ in 0..2 {
        billed += plays.bill(2 * CAMPAIGNS).len() as u64;
        plays.exits(0, &run("s3://music/s3"));
        plays.exits(0, &run("gs://music/gs --reader google"));
    }
    for target in ["s3://music/s3", "gs://music/gs"] {
        let merged = plays.lines(&format!("feed compact {target} --endpoint {endpoint} --before 9999-01-01 --json"));
        assert!(merged.iter().any(|event| event["files"].as_u64() >= Some(2)), "{merged:?}");
    }
    plays.fails(4, &run("s3://music/gs"), "belongs to the reader \"google\"");
    let mut download = Command::new(program.with_file_name("python"));
    download.arg(repository("tests/feed/download.py")).arg(&endpoint).current_dir(plays.cluster.dir());
    succeed(&mut download).unwrap_or_else(|why| panic!("{why}"));
    for prefix in ["s3", "gs"] {
        fs::rename(plays.path(prefix), plays.path("export")).expect("renames");
        assert_eq!(duckdb.reconcile(&plays), [billed * PRICE_MICROS, 0], "{prefix}");
        fs::remove_dir_all(plays.path("export")).expect("removes");
    }
}
