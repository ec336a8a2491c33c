//! Records and snapshots of a real node on failing disks, compared with their twins: the calls end the same way, and
//! the remaining data is what a twin could leave.

use std::{
    fs::File,
    io::{self, ErrorKind, Write},
    iter,
    ops::RangeInclusive,
    path::Path,
};

use andante_machine::{Record, RecordChange};
use andante_storage::{
    SledState, SnapshotFiles, SnapshotStore, StateStore,
    memory::{MemoryStores, Store, Unsynced},
};

use crate::{
    common::{
        changes::{G1, G2, OUTCOMES, kind, publish, published, write, written},
        snapshots::a_full_disk_refuses_snapshots_and_keeps_the_older_one,
    },
    probe::{is_alone, on_small_disk, probe, trace},
};

/// The results of calls, in order.
type Seen = Vec<Option<ErrorKind>>;
/// The results of changes to snapshots, and the snapshot after each.
type SnapshotsSeen = Vec<(Option<ErrorKind>, Option<Vec<u8>>)>;

/// The records after [`write`] with a number.
fn records(number: u8) -> impl Iterator<Item = Record> {
    let record = |key: String, value: String| Record { key: key.into(), value: value.into() };
    let numbers = (1..=number).map(move |n| record(n.to_string(), String::new()));
    numbers.chain(iter::once(record("last".to_owned(), number.to_string())))
}

/// Makes all kinds of changes. `moment` is called before each sync of a twin, with its number.
fn change_records(state: &dyn StateStore, moment: &dyn Fn(usize)) -> Seen {
    let mut seen = Seen::new();
    for (number, sync) in [(1, 0), (2, 1)] {
        seen.push(kind(write(state, number)));
        moment(sync);
        seen.push(kind(state.sync()));
    }
    moment(2);
    seen.push(kind(state.replace(G1, &mut records(3).inspect(|_| moment(3)), &[3])));
    seen.push(kind(state.load(G1, &mut |_| ())));
    moment(4);
    seen.push(kind(state.remove_group(G1)));
    seen.push(kind(state.applied(G1)));
    moment(5);
    seen.push(kind(state.close()));
    seen
}

/// The same with snapshots.
fn change_snapshots(snapshots: &dyn SnapshotStore, moment: &dyn Fn(usize)) -> SnapshotsSeen {
    let peer = MemoryStores::default().snapshots.open();
    publish(&peer, b"peer's").unwrap();
    let received = peer.open_reader(G1).unwrap().unwrap().read_chunk(0, usize::MAX).unwrap();
    let mut seen = Vec::new();
    let mut see = |changed: io::Result<()>| seen.push((kind(changed), published(snapshots)));
    moment(0);
    see(publish(snapshots, b"first").map(drop));
    moment(1);
    see(publish(snapshots, b"second").map(drop));
    let mut install = snapshots.begin_install(G1).unwrap();
    install.write_chunk(&received).unwrap();
    moment(2);
    see(install.publish().map(drop));
    moment(3);
    see(snapshots.remove_group(G1));
    seen
}

/// The results of a history on a twin with one failed sync, for each sync and each outcome for unsynced data.
fn on_twins<T>(store: Store, syncs: usize, history: impl Fn(&MemoryStores, &dyn Fn(usize)) -> T) -> Vec<T> {
    let fail = |failing: usize, unsynced: Unsynced| {
        let stores = MemoryStores::default();
        history(&stores, &|sync| {
            if is_alone() && sync == failing {
                stores.fail_next_sync(store, unsynced);
            }
        })
    };
    (0..syncs).flat_map(|failing| OUTCOMES.map(|(_, unsynced)| fail(failing, unsynced))).collect()
}

#[test]
fn probe_records() {
    probe(|dir| {
        let open = || SledState::open(&dir.join("state")).unwrap();
        let seen = change_records(&open(), &|_| ());
        let real = (seen, written(&open()));
        let twins = on_twins(Store::State, 6, |stores, moment| {
            let seen = change_records(&stores.state.open(), moment);
            (seen, written(&stores.state.open()))
        });
        assert!(twins.contains(&real), "{real:?} is none of {twins:#?}");
    });
}

#[test]
fn probe_snapshots() {
    probe(|dir| {
        let open = || SnapshotFiles::open(&dir.join("snapshots")).unwrap();
        let seen = change_snapshots(&open(), &|_| ());
        let real = (seen, published(&open()));
        let twins = on_twins(Store::Snapshots, 4, |stores, moment| {
            let seen = change_snapshots(&stores.snapshots.open(), moment);
            (seen, published(&stores.snapshots.open()))
        });
        assert!(twins.contains(&real), "{real:?} is none of {twins:#?}");
    });
}

/// Runs a probe once for each of its syncs, which fails then.
fn fail_each(probe: &str, call: &str, syncs: RangeInclusive<u32>) {
    for sync in syncs {
        let Some(calls) = trace(probe, &["-e", &format!("inject={call}:error=EIO:when={sync}")]) else { return };
        assert!(calls.contains("(INJECTED)"), "{call} {sync} is none of {calls}");
    }
}

#[test]
fn whichever_sync_of_the_state_store_fails_it_fails_like_its_twin() {
    fail_each("real_disks::probe_records", "fdatasync", 1..=8);
}

#[test]
fn whichever_sync_of_a_snapshot_fails_it_fails_like_its_twin() {
    // The earlier ones belong to the opening.
    fail_each("real_disks::probe_snapshots", "fsync", 3..=9);
}

/// Fills a directory's disk, or frees the space again.
fn fill(dir: &Path, full: bool) {
    let mut filler = File::create(dir.join("filler")).unwrap();
    while full && filler.write_all(&[0; 4_096]).is_ok() {}
}

/// Writes records to a full disk, and again after it has free space.
fn fill_with_records(state: &dyn StateStore, set_full: &dyn Fn(bool)) -> Seen {
    let mut seen = vec![kind(write(state, 1)), kind(state.sync())];
    set_full(true);
    // The real store has some free space in its file.
    let long = |n: u8| [RecordChange { key: vec![n], value: Some(vec![n; 256 << 10]) }];
    seen.push((0..8).find_map(|n| kind(state.write(G2, &long(n), &[n]).and_then(|()| state.sync()))));
    set_full(false);
    seen.extend([kind(write(state, 2)), kind(state.sync()), kind(state.applied(G1)), kind(state.close())]);
    seen
}

/// The same with snapshots, of which one is removed while the disk is full.
fn fill_with_snapshots(snapshots: &dyn SnapshotStore, set_full: &dyn Fn(bool)) -> SnapshotsSeen {
    let mut seen = Vec::new();
    let mut see = |changed: io::Result<()>| seen.push((kind(changed), published(snapshots)));
    see(publish(snapshots, b"old").map(drop));
    set_full(true);
    see(publish(snapshots, b"new").map(drop));
    see(snapshots.begin_install(G1).and_then(|mut install| install.write_chunk(b"chunk")));
    see(snapshots.remove_group(G1));
    set_full(false);
    see(publish(snapshots, b"new").map(drop));
    seen
}

#[test]
fn probe_full_disk() {
    probe(|dir| {
        let stores = MemoryStores::default();
        let fills = is_alone();
        let real = |full| fill(dir, fills && full);
        let twin = |full| stores.set_full(fills && full);

        let open = || SledState::open(&dir.join("state")).unwrap();
        let seen = fill_with_records(&open(), &real);
        assert_eq!(seen, fill_with_records(&stores.state.open(), &twin));
        assert_eq!(written(&open()), written(&stores.state.open()));

        let open = || SnapshotFiles::open(&dir.join("snapshots")).unwrap();
        let seen = fill_with_snapshots(&open(), &real);
        assert_eq!(seen, fill_with_snapshots(&stores.snapshots.open(), &twin));
        assert_eq!(published(&open()), published(&stores.snapshots.open()));
    });
}

#[test]
fn on_a_full_disk_records_and_snapshots_fail_like_their_twins() {
    on_small_disk("real_disks::probe_full_disk");
}

#[test]
fn probe_snapshots_on_a_full_disk() {
    probe(|dir| {
        // Only a small disk of its own is filled.
        if is_alone() {
            let store = SnapshotFiles::open(&dir.join("snapshots")).unwrap();
            a_full_disk_refuses_snapshots_and_keeps_the_older_one(&store, &|full| fill(dir, full));
        }
    });
}

#[test]
fn a_full_disk_refuses_snapshot_files() {
    on_small_disk("real_disks::probe_snapshots_on_a_full_disk");
}
