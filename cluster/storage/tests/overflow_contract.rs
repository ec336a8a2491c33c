//! The store of dropped rows, on real files and on their in-memory twin.

use std::{ops::Range, path::Path, sync::Arc};

use andante_machine::{Chunk, GroupId, Overflow};
use andante_storage::{
    OverflowFolder,
    memory::{MemoryOverflowDisk, MemoryStores},
    overflow::{FILE_BYTES, OverflowFiles, OverflowStore},
};

const GROUP: GroupId = GroupId(1);
const OTHER: GroupId = GroupId(2);
/// The rows of one chunk.
const ROWS: u64 = 10;
/// Four chunks fill a file.
const CHUNK_BYTES: usize = FILE_BYTES / 4;

/// The chunks with these numbers. Each was dropped at the time of its number.
fn chunks(numbers: Range<u64>) -> Vec<Chunk> {
    let chunk = |number: u64| Chunk {
        positions: number * ROWS..(number + 1) * ROWS,
        made_ms: number,
        dropped_ms: number,
        rows: vec![number as u8; CHUNK_BYTES].into(),
    };
    numbers.map(chunk).collect()
}

/// A machine drops these chunks, and all its rows are needed.
fn drop_chunks(store: &OverflowStore, group: GroupId, numbers: Range<u64>) {
    store.follow(group, Overflow { needed: 0..numbers.end * ROWS, dropped: chunks(numbers) });
}

fn need(store: &OverflowStore, needed: Range<u64>) {
    store.follow(GROUP, Overflow { needed, dropped: Vec::new() });
}

/// Reads all that the store has of a group, checks the content, and returns the numbers of the chunks.
fn stored(store: &OverflowStore, group: GroupId) -> Vec<u64> {
    let mut numbers = Vec::new();
    for number in 0..40 {
        let found = store.read(group, number * ROWS + 3, 1).unwrap();
        if !found.is_empty() {
            assert!(found == chunks(number..number + 1), "chunk {number} has other rows");
            numbers.push(number);
        }
    }
    numbers
}

fn open(folder: Arc<dyn OverflowFolder>) -> OverflowStore {
    OverflowStore::open(folder, 0).unwrap()
}

fn files(dir: &Path) -> Arc<dyn OverflowFolder> {
    Arc::new(OverflowFiles::open(&dir.join("overflow")).unwrap())
}

/// Runs a test on both kinds of folder. The test gets a function that opens the folder again.
fn on_both(test: impl Fn(&dyn Fn() -> Arc<dyn OverflowFolder>)) {
    let dir = tempfile::tempdir().unwrap();
    test(&|| files(dir.path()));
    let disk = MemoryOverflowDisk::default();
    test(&|| disk.open());
}

#[test]
fn saved_rows_survive_a_restart_and_entries_can_be_applied_again() {
    on_both(|folder| {
        let store = open(folder());
        for number in 0..6 {
            drop_chunks(&store, GROUP, number..number + 1);
            store.save();
        }
        drop_chunks(&store, GROUP, 6..7);
        assert_eq!(stored(&store, GROUP), Vec::from_iter(0..7));

        let store = open(folder());
        assert_eq!(stored(&store, GROUP), Vec::from_iter(0..6));
        drop_chunks(&store, GROUP, 3..12);
        store.save();
        assert_eq!(stored(&store, GROUP), Vec::from_iter(0..12));
        assert_eq!(store.usage().bytes / CHUNK_BYTES as u64, 12);
        assert_eq!(folder().list().unwrap().len(), 5, "a small file was filled up");
    });
}

#[test]
fn a_damaged_torn_or_misplaced_file_is_never_read_and_its_rows_can_be_copied_again() {
    type Damage = fn(&mut Vec<u8>, Vec<u8>);
    let damages: [Damage; 4] = [
        |content, _| content[1_000] ^= 1,
        |content, _| content.truncate(CHUNK_BYTES),
        |content, _| content.clear(),
        |content, other| *content = other,
    ];
    for damage in damages {
        on_both(|folder| {
            let store = open(folder());
            drop_chunks(&store, GROUP, 0..8);
            store.save();
            let raw = folder();
            let mut content = raw.read("g1-0-40-0-3.rows").unwrap();
            damage(&mut content, raw.read("g1-40-80-4-7.rows").unwrap());
            raw.publish("g1-0-40-0-3.rows", &content).unwrap();

            let store = open(folder());
            need(&store, 0..80);
            assert_eq!(stored(&store, GROUP), [4, 5, 6, 7]);
            assert_eq!(store.holdings(GROUP).lacking.first(), Some(&(0..40)));
            store.add_copies(GROUP, chunks(0..6)).unwrap();
            assert_eq!(stored(&open(folder()), GROUP), Vec::from_iter(0..8));
        });
    }
}

#[test]
fn a_start_removes_what_a_crash_has_left_of_a_write() {
    let dir = tempfile::tempdir().unwrap();
    let folder = files(dir.path());
    let store = open(folder.clone());
    drop_chunks(&store, GROUP, 0..1);
    store.save();
    let shorter = folder.read("g1-0-10-0-0.rows").unwrap();
    drop_chunks(&store, GROUP, 1..2);
    store.save();
    folder.publish("g1-0-10-0-0.rows", &shorter).unwrap();
    folder.publish("torn.new", &shorter[..100]).unwrap();
    assert_eq!(stored(&open(files(dir.path())), GROUP), [0, 1]);
    assert_eq!(folder.list().unwrap().len(), 1);
}

#[test]
fn files_go_when_they_are_acknowledged_expired_void_or_of_a_removed_replica() {
    on_both(|folder| {
        let store = open(folder());
        drop_chunks(&store, GROUP, 0..20);
        drop_chunks(&store, OTHER, 20..21);
        store.save();

        need(&store, 45..200);
        store.tidy(0).unwrap();
        assert_eq!(stored(&store, GROUP), Vec::from_iter(4..20));

        store.expire(11);
        store.tidy(0).unwrap();
        store.add_copies(GROUP, chunks(4..8)).unwrap();
        assert_eq!(stored(&store, GROUP), Vec::from_iter(8..20));
        assert_eq!(store.holdings(GROUP).lacking, []);

        store.discard(GROUP, &(140..u64::MAX));
        let store = open(folder());
        assert_eq!(stored(&store, GROUP), Vec::from_iter(8..14));

        store.remove_groups(|group| group == GROUP);
        store.add_copies(GROUP, chunks(8..9)).unwrap();
        let store = open(folder());
        assert_eq!((stored(&store, GROUP), stored(&store, OTHER)), (vec![], vec![20]));
    });
}

#[test]
fn the_oldest_files_of_any_group_go_beyond_half_of_the_spare_space() {
    let reserve_bytes = 100 << 20;
    let disk = MemoryOverflowDisk::default();
    disk.set_room_bytes(reserve_bytes + 7 * FILE_BYTES as u64);
    let store = OverflowStore::open(disk.open(), reserve_bytes).unwrap();
    drop_chunks(&store, OTHER, 0..4);
    store.save();
    drop_chunks(&store, GROUP, 4..20);
    store.save();
    assert_eq!((stored(&store, OTHER), stored(&store, GROUP)), (vec![], Vec::from_iter(8..20)));

    // Other data has grown.
    disk.set_room_bytes(reserve_bytes + 2 * FILE_BYTES as u64 + 1_000);
    store.tidy(reserve_bytes).unwrap();
    assert_eq!(stored(&store, GROUP), Vec::from_iter(16..20));
    assert!(!store.holdings(GROUP).has_room);
}

#[test]
fn rows_wait_in_memory_while_the_disk_is_full() {
    let stores = MemoryStores::default();
    let store = open(stores.overflow.open());
    stores.set_full(true);
    drop_chunks(&store, GROUP, 0..2);
    store.save();
    assert!(store.usage().is_failing && stores.overflow.names().is_empty());
    assert_eq!(stored(&store, GROUP), [0, 1]);

    stores.set_full(false);
    store.save();
    assert!(!store.usage().is_failing);
    assert_eq!(stored(&open(stores.overflow.open()), GROUP), [0, 1]);
}

#[test]
fn the_rows_that_wait_in_memory_are_bounded() {
    let store = open(MemoryOverflowDisk::default().open());
    let rows: Arc<[u8]> = vec![0; FILE_BYTES].into();
    for first in 0..300 {
        let chunk = Chunk { positions: first..first + 1, made_ms: 0, dropped_ms: 0, rows: rows.clone() };
        store.follow(GROUP, Overflow { needed: 0..first + 1, dropped: vec![chunk] });
    }
    assert_eq!(store.holdings(GROUP).held.first(), Some(&(44..300)));
}
