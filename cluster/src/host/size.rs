//! Estimates the size of each replica's state from a sample of its records.
//!
//! The estimate follows the records that a machine restores and changes, so it needs neither a snapshot nor a regular
//! scan. The method is threshold sampling (Duffield, Lund and Thorup). A record is in the sample with a probability of
//! its size divided by a threshold, and then counts as at least the threshold. The hash of its key stands in for the
//! random number, so a change needs only the record's new size.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::{GroupId, Machine, MachineError, Overflow, Record, RecordChange};

/// The threshold doubles when the sample has more records than this. The standard error is then 3 to 4.5 %.
const SAMPLED_MAX: usize = 1_024;
/// If the state shrinks until fewer records are in the sample, it is drawn again. The standard error is at most 6 %.
const SAMPLED_MIN: usize = 256;
/// The bytes of lengths and tags around a small record in a snapshot.
const FRAMING_BYTES: usize = 8;

/// A sample of one machine's records.
struct Sample {
    /// The size of each sampled record, by the hash of its key.
    sizes: BTreeMap<u64, u64>,
    /// All records of at least this size are in the sample.
    threshold_bytes: u64,
}

impl Default for Sample {
    fn default() -> Self {
        Self { sizes: BTreeMap::new(), threshold_bytes: 1 }
    }
}

fn is_sampled(hash: u64, bytes: u64, threshold_bytes: u64) -> bool {
    u128::from(bytes) << u64::BITS > u128::from(hash) * u128::from(threshold_bytes)
}

impl Sample {
    /// Records the new value of a record. `None` means that it was deleted.
    fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        let hash = xxh3_64(key);
        let bytes = value.map_or(0, |value| (key.len() + value.len() + FRAMING_BYTES) as u64);
        if is_sampled(hash, bytes, self.threshold_bytes) {
            self.sizes.insert(hash, bytes);
        } else {
            self.sizes.remove(&hash);
        }
        while self.sizes.len() > SAMPLED_MAX {
            self.threshold_bytes *= 2;
            self.sizes.retain(|hash, bytes| is_sampled(*hash, *bytes, self.threshold_bytes));
        }
    }

    fn change(&mut self, changes: &[RecordChange]) {
        for RecordChange { key, value } in changes {
            self.set(key, value.as_deref());
        }
    }

    fn is_too_thin(&self) -> bool {
        self.threshold_bytes > 1 && self.sizes.len() < SAMPLED_MIN
    }

    fn bytes(&self) -> u64 {
        self.sizes.values().map(|bytes| self.threshold_bytes.max(*bytes)).sum()
    }
}

/// The sizes of the replicas on this node.
#[derive(Default)]
pub(super) struct Sizes(Mutex<BTreeMap<GroupId, Arc<Mutex<Sample>>>>);

impl Sizes {
    /// Returns a machine that behaves like this one, and whose size counts as that of the group from now on.
    pub(super) fn measure(&self, group: GroupId, machine: Box<dyn Machine>) -> Box<dyn Machine> {
        let sample: Arc<Mutex<Sample>> = Arc::default();
        self.0.lock().insert(group, sample.clone());
        Box::new(Measured { machine, sample })
    }

    /// The size of a snapshot of the group, as of the last time that its changed records were written.
    pub(super) fn bytes(&self, group: GroupId) -> u64 {
        let sample = self.0.lock().get(&group).cloned();
        sample.map_or(0, |sample| sample.lock().bytes())
    }
}

/// A machine that keeps a sample of its records.
struct Measured {
    machine: Box<dyn Machine>,
    sample: Arc<Mutex<Sample>>,
}

impl Machine for Measured {
    fn apply(&mut self, index: u64, command: &Bytes) -> Bytes {
        self.machine.apply(index, command)
    }

    fn take_changes(&mut self) -> Vec<RecordChange> {
        self.cut_changes()()
    }

    fn cut_changes(&mut self) -> Box<dyn FnOnce() -> Vec<RecordChange> + Send + Sync> {
        let changes = self.machine.cut_changes();
        let sample = self.sample.clone();
        let is_too_thin = sample.lock().is_too_thin();
        // The lock only makes the iterator `Sync`.
        let all = is_too_thin.then(|| Mutex::new(self.machine.snapshot()));
        Box::new(move || {
            let changes = changes();
            if let Some(all) = all {
                let mut drawn = Sample::default();
                all.into_inner().for_each(|record| drawn.set(&record.key, Some(&record.value)));
                *sample.lock() = drawn;
            } else {
                // Reports read the size on async threads, which must not wait for a large batch.
                changes.chunks(SAMPLED_MAX).for_each(|some| sample.lock().change(some));
            }
            changes
        })
    }

    fn snapshot(&self) -> Box<dyn Iterator<Item = Record> + Send> {
        self.machine.snapshot()
    }

    fn restore(&mut self, records: &mut dyn Iterator<Item = Record>) -> Result<(), MachineError> {
        let mut drawn = Sample::default();
        let restored = self.machine.restore(&mut records.inspect(|record| drawn.set(&record.key, Some(&record.value))));
        *self.sample.lock() = drawn;
        restored
    }

    fn overflow(&self) -> Overflow {
        self.machine.overflow()
    }

    fn void_positions(&self) -> Vec<Range<u64>> {
        self.machine.void_positions()
    }

    fn digest(&self) -> u64 {
        self.machine.digest()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const GROUP: GroupId = GroupId(1);

    /// Records of zeros. A command has a record's key and the length of its value, which is 0 for a deletion.
    #[derive(Default)]
    struct Blobs {
        lengths: BTreeMap<Vec<u8>, usize>,
        changed: BTreeSet<Vec<u8>>,
    }

    impl Machine for Blobs {
        fn apply(&mut self, _index: u64, command: &Bytes) -> Bytes {
            let (key, length) = command.split_last_chunk().expect("has a length");
            match usize::from_le_bytes(*length) {
                0 => self.lengths.remove(key),
                length => self.lengths.insert(key.to_vec(), length),
            };
            self.changed.insert(key.to_vec());
            Bytes::new()
        }

        fn take_changes(&mut self) -> Vec<RecordChange> {
            let changed = std::mem::take(&mut self.changed).into_iter();
            changed.map(|key| RecordChange { value: self.lengths.get(&key).map(|n| vec![0; *n]), key }).collect()
        }

        fn snapshot(&self) -> Box<dyn Iterator<Item = Record> + Send> {
            Box::new(self.lengths.clone().into_iter().map(|(key, length)| Record { key, value: vec![0; length] }))
        }

        fn restore(&mut self, records: &mut dyn Iterator<Item = Record>) -> Result<(), MachineError> {
            self.lengths = records.map(|record| (record.key, record.value.len())).collect();
            Ok(())
        }

        fn digest(&self) -> u64 {
            self.lengths.len() as u64
        }
    }

    fn put(machine: &mut dyn Machine, keys: Range<u64>, length: impl Fn(u64) -> usize) {
        for key in keys {
            machine.apply(1, &[&key.to_be_bytes()[..], &length(key).to_le_bytes()].concat().into());
        }
        drop(machine.take_changes());
    }

    /// The estimate divided by the true size.
    fn accuracy(sizes: &Sizes, machine: &dyn Machine) -> f64 {
        let bytes: usize = machine.snapshot().map(|record| record.key.len() + record.value.len() + FRAMING_BYTES).sum();
        sizes.bytes(GROUP) as f64 / bytes as f64
    }

    #[test]
    fn the_estimate_follows_growth_changes_deletions_and_a_restore() {
        let sizes = Sizes::default();
        let mut machine = sizes.measure(GROUP, Box::<Blobs>::default());
        let is_close = |what: &str, machine: &dyn Machine| {
            let accuracy = accuracy(&sizes, machine);
            assert!((0.85..1.15).contains(&accuracy), "{what}: {accuracy}");
            assert!(sizes.0.lock()[&GROUP].lock().sizes.len() <= SAMPLED_MAX, "{what}");
        };
        put(&mut *machine, 0..10, |_| 84);
        assert_eq!(sizes.bytes(GROUP), 1_000, "a small state is counted exactly");
        put(&mut *machine, 0..20_000, |key| 20 + key as usize % 200);
        is_close("many small records", &*machine);
        put(&mut *machine, 0..5, |_| 1 << 20);
        is_close("a few large ones among them", &*machine);
        put(&mut *machine, 0..20_000, |_| 10);
        put(&mut *machine, 0..1, |_| 10);
        is_close("all have shrunk", &*machine);

        let mut restored = sizes.measure(GROUP, Box::<Blobs>::default());
        restored.restore(&mut machine.snapshot()).expect("restores");
        is_close("restored", &*restored);
        put(&mut *restored, 3..20_000, |_| 0);
        put(&mut *restored, 0..1, |_| 10);
        assert_eq!(sizes.bytes(GROUP), 3 * 26, "nearly all were deleted");
    }
}
