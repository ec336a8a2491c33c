//! Directories and buckets change as they do under real writers, and each row is read once.

use std::{
    fs::{self, File},
    io::Write as _,
    os::unix::fs::symlink,
    path::Path,
    sync::Arc,
    time::UNIX_EPOCH,
};

use andante_file_store::{Bucket, Target};
use object_store::{ObjectStore, ObjectStoreExt as _, memory::InMemory};
use parking_lot::Mutex;
use tokio::{
    runtime::{Builder, Runtime},
    sync::mpsc,
};

use super::*;
use crate::{
    Mapping, MappingOptions, Monitor,
    batch::Batch,
    state::{JOURNAL, Record},
};

const HEADER: &str = "token,kind,stream_ms\n";

/// Rows whose lengths are these numbers.
fn rows(lengths: &[u64]) -> String {
    lengths.iter().map(|length| format!("AQID,stream,{length}\n")).collect()
}

pub(super) fn append(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("has a folder")).expect("creates");
    File::options().create(true).append(true).open(path).expect("opens").write_all(text.as_bytes()).expect("writes");
}

#[derive(Debug, Default, PartialEq)]
struct Read {
    lengths: Vec<u64>,
    events: Vec<&'static str>,
    error: Option<String>,
}

fn read(lengths: &[u64], events: &[&'static str]) -> Read {
    Read { lengths: lengths.to_vec(), events: events.to_vec(), error: None }
}

/// Runs once, as a new process would, and saves the journal.
fn scan(target: Target, state: &Path, complete_after: Duration, mapping: &MappingOptions) -> Read {
    let Run { batches, events, error, .. } =
        run(target, state, ScanOptions { complete_after, ..ScanOptions::default() }, mapping);
    let lengths = batches.iter().flat_map(|batch| &batch.ongoing).map(|(_, event)| event.stream_ms).collect();
    batches.into_iter().for_each(|batch| commit(state, batch));
    Read { lengths, events, error }
}

pub(super) fn commit(state: &Path, batch: Batch) {
    match batch.record {
        Some(Record::Replace(bytes)) => fs::write(state.join(JOURNAL), bytes).expect("writes"),
        Some(Record::Append(bytes)) => append(&state.join(JOURNAL), str::from_utf8(&bytes).expect("is text")),
        None => {}
    }
}

pub(super) struct Run {
    pub(super) batches: Vec<Batch>,
    pub(super) events: Vec<&'static str>,
    pub(super) error: Option<String>,
    pub(super) files: FileCounts,
}

pub(super) fn run(target: Target, state: &Path, options: ScanOptions, mapping: &MappingOptions) -> Run {
    let runtime = Builder::new_current_thread().enable_time().build().expect("starts");
    let events = Arc::new(Mutex::new(Vec::new()));
    let (queue, mut batches) = mpsc::channel(1_000);
    let heard = Arc::clone(&events);
    let monitor = Monitor::new(move |notice| heard.lock().push(notice.event));
    let mapping = Mapping::new(mapping).expect("is valid");
    fs::create_dir_all(state).expect("creates");
    let scanner = Scanner {
        state: State::load(state, target.to_string(), mapping.digest).expect("loads"),
        shelf: Shelf {
            target,
            only: None,
            patterns: options.patterns.clone(),
            own: vec![state.to_owned()],
            runtime: runtime.handle().clone(),
        },
        options,
        outage_timeout: Some(Duration::ZERO),
        stop: CancellationToken::new(),
        batcher: Batcher::new(queue, monitor.clone(), Arc::new(mapping)),
        paused: HashMap::new(),
        refused: HashMap::new(),
        foreign: HashMap::new(),
        ask_epoch: None,
    };
    let error = scanner.run().err().map(|error| error.to_string());
    let batches = std::iter::from_fn(|| batches.try_recv().ok()).collect();
    Run { batches, events: events.lock().clone(), error, files: monitor.files().unwrap_or_default() }
}

#[test]
fn a_directory_is_followed_through_appends_rotations_replacements_and_late_files() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    let default = MappingOptions::default();
    let run = |complete_after| scan(Target::Directory(folder.path().into()), &path("state"), complete_after, &default);
    let young = || run(Duration::MAX);
    let old = || run(Duration::ZERO);
    assert_eq!(young(), read(&[], &["no_files"]));

    for hidden in ["_SUCCESS", ".a.csv.x8Zq", "a.csv.tmp", "_temporary/0/a.csv", "a.csv._COPYING_", "state/a.csv"] {
        append(&path(hidden), &format!("{HEADER}{}", rows(&[99])));
    }
    let log = path("date=2/plays.csv");
    append(&log, &format!("{HEADER}{}AQID,stream,3", rows(&[1, 2])));
    assert_eq!([young(), young()], [read(&[1, 2], &["unfinished"]), read(&[], &["unfinished"])]);
    append(&log, "000\nAQID,stream,4");
    assert_eq!([old(), old()], [read(&[3_000, 4], &[]), read(&[], &[])]);
    // The writer was only slow.
    append(&log, "000\n");
    assert_eq!(young(), read(&[4_000], &[]));

    append(&log, &rows(&[5]));
    fs::rename(&log, path("date=2/plays.csv.1")).expect("renames");
    append(&log, &format!("{HEADER}{}", rows(&[6])));
    let mut rotated = young();
    rotated.lengths.sort_unstable();
    assert_eq!(rotated, read(&[5, 6], &[]));

    fs::write(&log, format!("{HEADER}{}", rows(&[7, 8]))).expect("replaces the content in place");
    let late = path("date=1/late.csv");
    append(&late, &format!("{HEADER}{}", rows(&[9])));
    File::open(&late).and_then(|file| file.set_modified(UNIX_EPOCH)).expect("sets");
    assert_eq!([young(), young()], [read(&[9, 7, 8], &[]), read(&[], &[])]);

    append(&path("half.parquet"), "PAR1 and no footer yet");
    assert_eq!([young(), old(), old()], [read(&[], &["unfinished"]), read(&[], &["bad_file"]), read(&[], &[])]);

    // The record has forgotten everything so far, and a folder with an old file is moved in.
    let mut state = State::load(
        &path("state"),
        folder.path().display().to_string(),
        Mapping::new(&default).expect("is valid").digest,
    )
    .expect("loads");
    state.files.clear();
    (state.head.horizon_ms, state.head.old_files) = (u64::MAX, 3);
    let (Record::Replace(bytes) | Record::Append(bytes)) = state.snapshot();
    fs::write(path("state").join(JOURNAL), bytes).expect("writes");
    assert_eq!([young(), young()], [read(&[], &["old_files"]), read(&[], &[])]);
}

#[test]
fn links_and_partitions_are_read_and_every_other_file_is_counted() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    append(&path("disk/a.log"), &format!("{HEADER}{}", rows(&[1])));
    for kind in ["stream", "save"] {
        append(&path(&format!("log/_day=1/kind={kind}/a.log")), "token,stream_ms\nAQID,2\n");
    }
    ["log/_SUCCESS", "log/notes.txt"].iter().for_each(|name| append(&path(name), "x"));
    for (target, link) in [("../disk", "host"), ("../disk", "again"), ("..", "up"), (".", "same"), ("../gone", "lost")]
    {
        symlink(target, path("log").join(link)).expect("links");
    }
    let options = ScanOptions { patterns: vec!["*.log".into()], ..ScanOptions::default() };
    let ran = run(Target::Directory(path("log")), &path("state"), options, &MappingOptions::default());
    let reports = ran.batches.iter().flat_map(|batch| &batch.ongoing);
    let mut reports: Vec<_> = reports.map(|(_, event)| (event.stream_ms, event.kind().as_str_name())).collect();
    reports.sort_unstable();
    assert_eq!(reports, [(1, "OUTCOME_KIND_STREAM"), (2, "OUTCOME_KIND_SAVE"), (2, "OUTCOME_KIND_STREAM")]);
    let expected = FileCounts { read: 3, rejected: 1, temporary: 1, other_name: 1, ..FileCounts::default() };
    assert_eq!((ran.files, ran.events, ran.error), (expected, vec!["bad_file"], None));
}

#[test]
fn the_progress_of_version_0_5_carries_over_into_a_rotation() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    let default = MappingOptions::default();
    let run = || scan(Target::Directory(path("log")), &path("state"), Duration::ZERO, &default).lengths;
    append(&path("log/plays.csv"), &format!("{HEADER}{}", rows(&[1, 2])));
    assert_eq!(run(), [1, 2]);
    let journal = fs::read_to_string(path("state").join(JOURNAL)).expect("reads");
    let new_keys = ["hash", "opening", "headers", "repeated_lines", "epoch"];
    let released =
        new_keys.iter().fold(journal, |journal, key| journal.replace(&format!("\"{key}\":"), "\"unknown\":"));
    fs::write(path("state").join(JOURNAL), released).expect("writes");
    append(&path("log/plays.csv"), &rows(&[3]));
    assert_eq!(run(), [3]);
    fs::copy(path("log/plays.csv"), path("log/plays.csv.1")).expect("copies");
    fs::write(path("log/plays.csv"), format!("{HEADER}{}", rows(&[4]))).expect("truncates");
    assert_eq!(run(), [4]);
}

#[test]
fn a_damaged_file_is_only_rejected_even_if_it_is_the_only_one() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    fs::create_dir(path("log")).expect("creates");
    // A gzip file that ends after its header.
    fs::write(path("log/cut.gz"), [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3]).expect("writes");
    let ran = scan(Target::Directory(path("log")), &path("state"), Duration::ZERO, &MappingOptions::default());
    assert_eq!(ran, read(&[], &["bad_file"]));
}

#[test]
fn a_table_without_a_header_is_rejected_unless_its_progress_has_one() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    let default = MappingOptions::default();
    let run = || scan(Target::Directory(path("log")), &path("state"), Duration::ZERO, &default);
    append(&path("log/plays.csv"), &format!("{HEADER}{}", rows(&[1])));
    assert_eq!(run(), read(&[1], &[]));
    fs::write(path("log/plays.csv"), rows(&[2])).expect("truncates");
    assert_eq!(run(), read(&[], &["bad_file"]));

    // Version 0.8 has read that row with the header of the former content, and has stored that header.
    let digest = Mapping::new(&default).expect("is valid").digest;
    let mut state = State::load(&path("state"), path("log").display().to_string(), digest).expect("loads");
    let progress = state.files.get_mut("plays.csv").expect("is known");
    progress.position.offset = rows(&[2]).len() as u64;
    progress.position.lines = 1;
    progress.headers = serde_json::from_str(r#"{"latest": "token,kind,stream_ms", "first": "kind"}"#).expect("opens");
    let (Record::Replace(bytes) | Record::Append(bytes)) = state.snapshot();
    fs::write(path("state").join(JOURNAL), bytes).expect("writes");
    append(&path("log/plays.csv"), &rows(&[3]));
    assert_eq!(run(), read(&[3], &[]));
}

#[test]
fn a_log_without_a_readable_row_fails_with_the_cause_of_its_first_row() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    fs::create_dir(path("log")).expect("creates");
    fs::write(path("log/plays.csv"), b"token,kind,title\nAQID,save,Caf\xe9\n").expect("writes");
    let read = scan(Target::Directory(path("log")), &path("state"), Duration::ZERO, &MappingOptions::default());
    let error = read.error.expect("fails");
    assert!(error.contains("plays.csv, line 2: the text is not UTF-8"), "{error}");
}

#[test]
fn a_compressed_file_that_is_cut_off_is_rejected_and_read_once_it_is_whole() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    let default = MappingOptions::default();
    let run = |complete_after| scan(Target::Directory(path("log")), &path("state"), complete_after, &default);
    let frame = |text: &str| zstd::encode_all(text.as_bytes(), 1).expect("compresses");
    let first = frame(&format!("{HEADER}{}", rows(&[1])));
    let both = [first.clone(), frame(&rows(&[2, 3]))].concat();
    fs::create_dir(path("log")).expect("creates");
    let write = |bytes: &[u8]| fs::write(path("log/plays.csv.zst"), bytes).expect("writes");

    write(&first);
    assert_eq!(run(Duration::MAX), read(&[1], &[]));
    write(&both[..both.len() - 2]);
    assert_eq!(run(Duration::MAX), read(&[], &["unfinished"]));
    assert_eq!(run(Duration::ZERO), read(&[], &["bad_file"]));
    write(&both);
    assert_eq!(run(Duration::ZERO), read(&[2, 3], &[]));
}

#[test]
fn a_bucket_is_read_again_after_a_wrong_mapping_and_where_an_object_was_replaced() {
    let folder = tempfile::tempdir().expect("a folder");
    let runtime = Runtime::new().expect("starts");
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let put = |key: &str, length: u64| {
        let row = format!("{{\"promo\": \"AQID\", \"kind\": \"stream\", \"stream_ms\": {length}}}");
        runtime.block_on(store.put(&key.into(), row.into())).expect("stores");
    };
    let run = |prefix: &str, token_field: &str| {
        let bucket = Bucket {
            store: Arc::clone(&store),
            prefix: prefix.into(),
            url: "s3://music".into(),
            endpoint: None,
            odd_keys: Default::default(),
        };
        let mapping = MappingOptions { token_field: Some(token_field.to_owned()), ..MappingOptions::default() };
        scan(Target::Bucket(bucket), &folder.path().join(prefix), Duration::MAX, &mapping)
    };
    for (key, length) in [("plays/2/a", 1), ("plays/2/b", 2), ("plays/2/_SUCCESS", 99), ("plays-old/a", 3)] {
        put(key, length);
    }
    for _ in 0..2 {
        assert!(run("plays", "token").error.is_some_and(|why| why.contains("no row has a token in the field `token`")));
    }
    assert_eq!([run("plays", "promo"), run("plays", "promo")], [read(&[1, 2], &[]), read(&[], &[])]);
    put("plays/1/a", 4);
    put("plays/2/b", 5);
    assert_eq!([run("plays", "promo"), run("plays-old/a", "promo")], [read(&[4, 5], &[]), read(&[3], &[])]);
}
