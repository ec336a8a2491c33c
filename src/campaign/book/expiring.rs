//! A bounded map whose entries expire, oldest first. The book keeps its deletions and its final ledgers in such maps.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    mem,
    ops::RangeInclusive,
    sync::Arc,
};

use crate::book::{limits::PURGES_PER_COMMAND_MAX, unsaved::Changes};

/// An entry of an [`ExpiringMap`]. Only its time changes after it is added.
pub(super) trait Expiring: Clone {
    /// The default value must be the smallest key.
    type Key: Copy + Debug + Default + Ord;

    /// What an entry is called in error messages.
    const NAME: &str;
    /// The oldest entries are removed when there are more than this many.
    const ENTRIES_MAX: usize;
    /// The oldest entries are also removed when the weights add up to more than this.
    const WEIGHT_MAX: usize = 0;

    fn key(&self) -> Self::Key;

    /// The time from which the age of the entry counts.
    fn time_ms(&self) -> u64;

    fn set_time_ms(&mut self, time_ms: u64);

    /// The share of [`Expiring::WEIGHT_MAX`] that the entry uses, if entries differ in size.
    fn weight(&self) -> usize {
        0
    }

    /// Marks the stored records of the entry as removed.
    fn remove_records(&self, changes: &mut Changes);

    /// Returns whether the entry's own invariants hold.
    fn is_valid(&self) -> bool;
}

/// Entries by key, with an index by age and a list of the entries that must be written to disk.
#[derive(Debug)]
pub(super) struct ExpiringMap<T: Expiring> {
    entries: BTreeMap<T::Key, Arc<T>>,
    by_age: BTreeSet<(u64, T::Key)>,
    /// The sum of the weights of all entries.
    weight: usize,
    /// The entries that were added or changed since the last [`ExpiringMap::take_changes`].
    changed: BTreeSet<T::Key>,
}

impl<T: Expiring> Default for ExpiringMap<T> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), by_age: BTreeSet::new(), weight: 0, changed: BTreeSet::new() }
    }
}

impl<T: Expiring> ExpiringMap<T> {
    pub(super) fn get(&self, key: T::Key) -> Option<&Arc<T>> {
        self.entries.get(&key)
    }

    /// Returns all entries in key order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.entries.values()
    }

    /// Returns the entries with these keys, in key order.
    pub(super) fn range(&self, keys: RangeInclusive<T::Key>) -> impl Iterator<Item = &Arc<T>> {
        self.entries.range(keys).map(|(_, entry)| entry)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the entry that is removed first.
    pub(super) fn oldest(&self) -> Option<&T> {
        self.by_age.first().and_then(|(_, key)| self.entries.get(key)).map(|entry| &**entry)
    }

    /// Returns the time of the oldest entry.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.by_age.first().map(|(time_ms, _)| *time_ms)
    }

    /// Adds or replaces an entry, and removes the oldest entries until the map is within its limits.
    pub(super) fn add(&mut self, entry: T, changes: &mut Changes) {
        self.changed.insert(entry.key());
        self.load(entry);
        while self.is_over_limit() {
            self.remove_oldest(changes);
        }
    }

    /// Adds or replaces an entry that is already on disk.
    pub(super) fn load(&mut self, entry: T) {
        let key = entry.key();
        let time_ms = entry.time_ms();
        self.weight += entry.weight();
        if let Some(replaced) = self.entries.insert(key, Arc::new(entry)) {
            self.by_age.remove(&(replaced.time_ms(), key));
            self.weight -= replaced.weight();
        }
        self.by_age.insert((time_ms, key));
    }

    /// Removes the entries that are at least `keep_ms` old, up to the limit for one command.
    pub(super) fn expire(&mut self, now_ms: u64, keep_ms: u64, changes: &mut Changes) {
        for _ in 0..PURGES_PER_COMMAND_MAX {
            if self.oldest_ms().is_none_or(|time_ms| time_ms.saturating_add(keep_ms) > now_ms) {
                break;
            }
            self.remove_oldest(changes);
        }
    }

    /// Sets all times after `now_ms` to `now_ms`. Such times came from a clock that was ahead.
    pub(super) fn move_back(&mut self, now_ms: u64) {
        for (_, key) in self.by_age.split_off(&(now_ms.saturating_add(1), T::Key::default())) {
            if let Some(entry) = self.entries.get_mut(&key) {
                Arc::make_mut(entry).set_time_ms(now_ms);
            }
            self.by_age.insert((now_ms, key));
            self.changed.insert(key);
        }
    }

    /// Returns the entries that were added or changed since the last call and still exist.
    pub(super) fn take_changes(&mut self) -> Vec<Arc<T>> {
        mem::take(&mut self.changed).iter().filter_map(|key| self.entries.get(key).cloned()).collect()
    }

    /// Checks the invariants of the map and of all its entries.
    pub(super) fn check(&self) -> Result<(), String> {
        let name = T::NAME;
        for (key, entry) in &self.entries {
            let is_indexed = *key == entry.key() && self.by_age.contains(&(entry.time_ms(), *key));
            if !is_indexed || !entry.is_valid() {
                return Err(format!("the {name} with the key {key:x?} is invalid"));
            }
        }
        let count = self.entries.len();
        let weight = self.iter().map(|entry| entry.weight()).sum();
        if (count, weight) != (self.by_age.len(), self.weight) {
            return Err(format!("the index of the {name}s does not match them"));
        }
        if self.is_over_limit() {
            return Err(format!("the {count} {name}s with a weight of {weight} exceed the limits"));
        }
        Ok(())
    }

    fn is_over_limit(&self) -> bool {
        self.entries.len() > T::ENTRIES_MAX || self.weight > T::WEIGHT_MAX
    }

    fn remove_oldest(&mut self, changes: &mut Changes) {
        if let Some(entry) = self.by_age.pop_first().and_then(|(_, key)| self.entries.remove(&key)) {
            self.weight -= entry.weight();
            entry.remove_records(changes);
        }
    }
}
