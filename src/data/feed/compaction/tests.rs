//! Each request to the bucket takes one second of paused time, so a test can stop a compaction after any of them.

use std::sync::Arc;

use andante_api::v1::{ClaimRecord, FeedRow, FeedRowKind};
use andante_file_store::Bucket;
use bytes::Bytes;
use jiff::civil::date;
use object_store::{
    memory::InMemory,
    throttle::{ThrottleConfig, ThrottledStore},
};
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use tokio::time::timeout;

use super::*;
use crate::{layout, table::Table};

const ID: &str = "5f3a";
const DAY: Date = date(2027, 3, 14);
const FOLDER: &str = "feed/v1/date=2027-03-14";
const STEP: Duration = Duration::from_secs(1);
const SMALL: Limits =
    Limits { group: Size { sources: 9, ..Limits::DEFAULT.group }, file: Size { sources: 18, ..Limits::DEFAULT.file } };
/// A table with only the first columns, like that of an older exporter. Few columns also keep these tests quick.
static NARROW: Table<FeedRow> = Table { name: "feed", columns: FEED.columns.split_at(2).0 };

/// The same bucket with and without delays.
fn buckets() -> [Target; 2] {
    let memory = InMemory::new();
    let slow = ThrottleConfig {
        wait_delete_per_call: STEP,
        wait_get_per_call: STEP,
        wait_list_per_call: STEP,
        wait_list_with_delimiter_per_call: STEP,
        wait_put_per_call: STEP,
        ..ThrottleConfig::default()
    };
    [slow, ThrottleConfig::default()].map(|delays| {
        let store = Arc::new(ThrottledStore::new(memory.clone(), delays));
        Target::Bucket(Bucket {
            store,
            prefix: "export".into(),
            url: "s3://music/export".into(),
            endpoint: None,
            odd_keys: Default::default(),
        })
    })
}

async fn put(target: &Target, path: &str, content: impl Into<Bytes>) {
    target.create_file(ID_FILE, ID.into()).await.expect("stores");
    target.create_file(path, content.into()).await.expect("stores");
}

/// Writes the file with the positions `2 * number` and the next one.
async fn export(target: &Target, table: &Table<FeedRow>, number: u64, currency: &str) -> String {
    let positions = 2 * number..2 * number + 2;
    let kind = FeedRowKind::Billing.into();
    let row = |position| FeedRow {
        position,
        kind,
        amount_micros: 7,
        track_id: format!("t-{position}"),
        ..FeedRow::default()
    };
    let rows: Vec<_> = positions.clone().map(row).collect();
    let path = layout::feed_path(DAY, ID, 0, &positions);
    put(target, &path, table.encode(&rows, &[("currency", currency.to_owned())]).expect("encodes")).await;
    path
}

async fn export_many(target: &Target, files: u64) -> Vec<String> {
    for number in 0..files {
        export(target, &NARROW, number, "").await;
    }
    rows(target, FOLDER).await
}

/// The rows of all files in a folder as sorted text, each with the metadata that an exporter has given its file.
async fn rows(target: &Target, folder: &str) -> Vec<String> {
    let mut rows = Vec::new();
    for name in names(target, folder).await {
        let file = SerializedFileReader::new(read_whole(target, &format!("{folder}/{name}")).await.expect("reads"));
        let file = file.expect("decodes");
        let mut metadata = file.metadata().file_metadata().key_value_metadata().expect("has metadata").clone();
        metadata.retain(|entry| entry.key != crate::merge::SOURCES_KEY);
        rows.extend(
            file.get_row_iter(None).expect("decodes").map(|row| format!("{} {metadata:?}", row.expect("a row"))),
        );
    }
    rows.sort();
    rows
}

async fn names(target: &Target, folder: &str) -> Vec<String> {
    target.file_names(folder, "").await.expect("lists")
}

async fn run(target: &Target) -> Result<(), ExportError> {
    Compaction::new(target, SMALL, &|_| {}).await?.all_days(date(2027, 3, 15)).await
}

#[tokio::test(start_paused = true)]
async fn a_kill_after_any_request_loses_no_row_and_the_next_run_leaves_each_row_once() {
    let mut partly_removed = 0;
    for steps in 0.. {
        let [slow, fast] = buckets();
        let expected = export_many(&fast, 21).await;
        let finished = timeout(STEP * steps + STEP / 2, run(&slow)).await;
        let mut left = rows(&fast, FOLDER).await;
        partly_removed += u32::from(left.len() == expected.len() + 4);
        left.dedup();
        assert_eq!(left, expected, "after {steps} steps");
        run(&fast).await.expect("compacts");
        assert_eq!(rows(&fast, FOLDER).await, expected, "after {steps} steps");
        assert_eq!(names(&fast, FOLDER).await, [1, 2].map(|number| merged_name(ID, number)));
        if let Ok(result) = finished {
            result.expect("compacts");
            break;
        }
    }
    assert!(partly_removed > 0, "a kill came between the removals of one file's sources");
}

#[tokio::test(start_paused = true)]
async fn two_compactions_that_see_different_files_leave_each_row_once() {
    for steps in 0..25 {
        let [slow, fast] = buckets();
        let [_, reference] = buckets();
        let expected = export_many(&reference, 6).await;
        for number in 2..6 {
            export(&fast, &NARROW, number, "").await;
        }
        let second = async {
            sleep(STEP * steps + STEP / 2).await;
            for late in 0..2 {
                export(&fast, &NARROW, late, "").await;
            }
            run(if steps % 2 == 0 { &fast } else { &slow }).await
        };
        let (first, second) = tokio::join!(run(&slow), second);
        first.and(second).expect("both compact");
        assert_eq!(rows(&fast, FOLDER).await, expected, "the second began after {steps} steps");
        assert!(names(&fast, FOLDER).await.iter().all(|name| name.starts_with("merged_")));
    }
}

#[tokio::test(start_paused = true)]
async fn every_row_keeps_its_columns_and_metadata_and_other_files_stay() {
    let dir = tempfile::tempdir().expect("a folder");
    let [_, bucket] = buckets();
    let directory = Target::Directory(dir.path().to_owned());
    for target in [&bucket, &directory] {
        for number in 0..24 {
            let (table, currency) = [(&FEED, "EUR"), (&NARROW, "EUR"), (&FEED, "EUR"), (&FEED, "")][number % 4];
            export(target, table, number as u64, currency).await;
        }
        let unfinished = export(target, &FEED, 24, "EUR").await;
        put(target, &records::path(ID, 0, 48), "").await;
        let claims = || CLAIMS.encode(&[ClaimRecord::default(), ClaimRecord::default()], &[]).expect("encodes");
        for (day, stem) in [(14, "1_a"), (14, "2_b"), (14, "their_copy"), (15, "3_c"), (15, "4_d")] {
            put(target, &layout::path(CLAIMS.name, date(2027, 3, day), stem), claims()).await;
        }
        let claims = "claims/v1/date=2027-03-14";
        let expected = [rows(target, FOLDER).await, rows(target, claims).await];

        run(target).await.expect("compacts");
        assert_eq!([rows(target, FOLDER).await, rows(target, claims).await], expected);
        let left = names(target, FOLDER).await;
        assert!(left.len() == 4 && unfinished.ends_with(&left[0]), "{left:?}");
        assert_eq!(names(target, claims).await, [merged_name(ID, 1), "their_copy.parquet".to_owned()]);
        assert_eq!(names(target, "claims/v1/date=2027-03-15").await.len(), 2);
        let first = read_whole(target, &format!("{FOLDER}/{}", left[1])).await.expect("reads");
        let first = SerializedFileReader::new(first).expect("decodes");
        assert_eq!(Vec::from_iter(first.metadata().row_groups().iter().map(|group| group.num_rows())), [18, 6]);

        // An exporter that had stalled writes a merged batch again.
        export(target, &FEED, 0, "EUR").await;
        run(target).await.expect("compacts");
        assert_eq!(names(target, FOLDER).await, left);
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_file_is_named_and_stops_only_its_own_day() {
    let whole = NARROW.encode(&[FeedRow::default()], &[]).expect("encodes");
    let without_pages = [&whole[..4], &[0xff; 20], &whole[24..]].concat();
    for content in [Vec::new(), whole[..whole.len() / 2].to_vec(), without_pages] {
        let [_, target] = buckets();
        export_many(&target, 2).await;
        let paths = [0..1, 1..2].map(|positions| layout::feed_path(date(2027, 3, 13), ID, 1, &positions));
        put(&target, &paths[0], whole.clone()).await;
        put(&target, &paths[1], content).await;
        let result = run(&target).await;
        assert!(matches!(&result, Err(ExportError::Damaged { path, .. }) if *path == paths[1]), "{result:?}");
        assert_eq!(names(&target, "feed/v1/date=2027-03-13").await.len(), 2);
        assert_eq!(names(&target, FOLDER).await, [merged_name(ID, 1)]);
    }
}
