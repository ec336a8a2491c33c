//! sled's files stay in proportion to the records, however often these change.

use andante_machine::RecordChange;
use andante_storage::StateStore;

use super::{
    G1, G2, Records, bytes, delete,
    disks::{Disk, SledDisk},
    load, records_iter, set, state,
};

/// Rewrites 40 long records. It also adds a short record that never changes again, and deletes one of two of those later.
fn changes(round: u32) -> Vec<RecordChange> {
    let lasting = |round: u32| [[round as u8].as_slice(), &round.to_be_bytes()].concat();
    let mut changes: Vec<_> = (0..40).map(|key| set(&[key * 6], bytes(3_000, round as u8))).collect();
    changes.extend((0..8).map(|at| set(&[b"new".as_slice(), &round.to_be_bytes(), &[at]].concat(), "lasts")));
    changes.push(set(&lasting(round), "may last"));
    changes.extend(round.checked_sub(3).filter(|old| old % 2 == 0).map(|old| delete(&lasting(old))));
    changes
}

fn write(store: &dyn StateStore, round: u32, expected: &mut Records) {
    store.write(G1, &changes(round), &round.to_be_bytes()).unwrap();
    store.sync().unwrap();
    for RecordChange { key, value } in changes(round) {
        match value {
            Some(value) => expected.insert(key, value),
            None => expected.remove(&key),
        };
    }
}

/// The rounds write 48 MB, and their records never have more than 0.5 MB.
#[test]
fn records_that_never_change_do_not_keep_the_file_growing() {
    let disk = SledDisk::default();
    let mut expected = Records::new();
    let mut store = disk.open();
    for round in 0..400 {
        write(&*store, round, &mut expected);
        assert!(store.size_bytes() < 12 << 20, "{} bytes in round {round}", store.size_bytes());
        if round % 200 == 199 {
            store.close().unwrap();
            store = disk.open();
            assert_eq!(load(&*store, G1).unwrap(), expected);
        }
    }
}

#[test]
fn a_compaction_in_several_steps_keeps_all_changes_and_survives_a_crash_after_each() {
    let disk = SledDisk::default();
    let mut expected = Records::new();
    let other: Records = (0..9).map(|key| (vec![key], bytes(1 << 20, key))).collect();
    let store = disk.open();
    store.replace(G2, &mut records_iter(&other), b"other").unwrap();
    // The reopened store has an index of its file, which must not outlive that file.
    store.close().unwrap();
    let store = disk.open();
    assert_eq!(load(&*store, G2).unwrap(), other);

    let copy = disk.dir().join("compacting/db");
    let mut steps = 0;
    for round in 0..2_000 {
        let before_bytes = store.size_bytes();
        write(&*store, round, &mut expected);
        steps += usize::from(copy.exists());
        if steps > 0 {
            let crashed = disk.image();
            let crashed = crashed.open();
            assert_eq!(state(&*crashed, G1), (Some(round.to_be_bytes().to_vec()), expected.clone()));
            assert_eq!(load(&*crashed, G2).unwrap(), other);
            if !copy.exists() {
                assert!(steps >= 2 && store.size_bytes() < before_bytes * 3 / 4, "{steps} steps");
                return assert_eq!(load(&*store, G1).unwrap(), expected);
            }
        }
    }
    panic!("no compaction ended, and the file has {} bytes", store.size_bytes());
}
