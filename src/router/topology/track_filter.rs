//! Tells quickly that a track is in no campaign, as most candidates of a request are.
//!
//! A large index does not fit into a processor's caches. Each lookup in it then waits for memory, because its next step
//! depends on what it has read. This counting Bloom filter answers without a branch, so the processor waits for the
//! answers of many candidates at once.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The filter takes 4 MiB. It lets 6 % of the other tracks pass beside a million tracks, and half beside five million.
const WORDS: usize = 1 << 19;
/// A word has 16 counters. One that has reached this value stays there, because it has lost count.
const COUNTER_MAX: u64 = 15;

/// A set of track keys that may seem to contain further ones.
pub(super) struct TrackFilter(Box<[AtomicU64]>);

impl Default for TrackFilter {
    fn default() -> Self {
        Self((0..WORDS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl TrackFilter {
    /// The word of a track, and the first bits of its two counters. A key is a hash, so any of its bits will do.
    #[inline]
    fn counters(&self, track: u64) -> (&AtomicU64, [u64; 2]) {
        (&self.0[(track >> 8) as usize % WORDS], [track % 16 * 4, track / 16 % 16 * 4])
    }

    #[inline]
    pub(super) fn may_contain(&self, track: u64) -> bool {
        let (word, [first, second]) = self.counters(track);
        let word = word.load(Relaxed);
        ((word >> first) & COUNTER_MAX) * ((word >> second) & COUNTER_MAX) != 0
    }

    /// Adds a track that is not in the set.
    pub(super) fn add(&self, track: u64) {
        self.count(track, |word, one| word + one);
    }

    /// Removes a track that is in the set.
    pub(super) fn remove(&self, track: u64) {
        self.count(track, |word, one| word - one);
    }

    fn count(&self, track: u64, change: fn(u64, u64) -> u64) {
        let (word, counters) = self.counters(track);
        for bit in counters {
            let changed = |word: u64| ((word >> bit) & COUNTER_MAX < COUNTER_MAX).then(|| change(word, 1 << bit));
            let _is_stuck = word.try_update(Relaxed, Relaxed, changed).is_err();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use andante_campaign::merge::chance;

    use super::*;

    #[test]
    fn no_track_is_ever_missed_although_counters_overflow() {
        let filter = TrackFilter::default();
        let mut tracks = BTreeSet::new();
        for step in 0..2_000 {
            // All these tracks share two words.
            let track = chance(step, 1) % 512;
            if tracks.insert(track) {
                filter.add(track);
            } else {
                tracks.remove(&track);
                filter.remove(track);
            }
            assert!(tracks.iter().all(|track| filter.may_contain(*track)), "step {step}");
        }
    }

    #[test]
    fn few_other_tracks_pass_and_removed_ones_leave_nothing_behind() {
        let filter = TrackFilter::default();
        // A thousandth of the words gets a thousandth of a million tracks.
        let tracks = |seed, count| (0..count).map(move |number| chance(number, seed) % (WORDS as u64 / 1_000 * 256));
        let passing = || tracks(2, 10_000).filter(|track| filter.may_contain(*track)).count();
        tracks(1, 1_000).for_each(|track| filter.add(track));
        assert!((400..800).contains(&passing()), "{}", passing());
        tracks(1, 1_000).for_each(|track| filter.remove(track));
        assert_eq!(passing(), 0);
    }
}
