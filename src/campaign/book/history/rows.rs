//! The rows of a history: their keys, their counts and their encoding.

use std::{
    hint::black_box,
    ops::{AddAssign, Range, Sub},
};

use crate::proto::Counters;

/// The bits of a key below its dimension.
const ID_BITS: u32 = 44;
/// The bits of an id that hold an hour or a day. The position of the owner is above them.
const PERIOD_BITS: u32 = 28;
/// The id of the row that collects everything beyond a dimension's limit.
pub(crate) const OTHER: u64 = (1 << ID_BITS) - 1;
/// The owners that the rows of one history can tell apart.
pub(crate) const OWNERS_MAX: usize = 1 << (ID_BITS - PERIOD_BITS);
const COUNTS: usize = 13;

/// What the rows of a history are grouped by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dimension {
    /// The one row of the outcomes from before the history.
    Opening,
    /// The hour in UTC in which the token was issued.
    Hour,
    /// The day in the campaign's time zone on which the token was issued.
    Day,
    /// The promoted track.
    Track,
    /// The surface of the request.
    Surface,
    /// The market of the request.
    Market,
    /// The arm of the caller's experiment.
    Arm,
}

impl Dimension {
    /// The dimensions whose rows are never dropped, so that each adds up to the ledger.
    pub const COMPLETE: [Self; 5] = [Self::Day, Self::Track, Self::Surface, Self::Market, Self::Arm];
}

macro_rules! tally {
    ($($(#[$doc:meta])+ $count:ident,)+) => {
        /// Money and outcomes. A single row can have a negative count, because a skip is taken back when its play
        /// becomes a stream.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct Tally {
            /// The money that was billed. In a campaign that counts plays, it equals `billed`.
            pub micros: i64,
            $($(#[$doc])+ pub $count: i64,)+
        }

        impl Tally {
            /// The tally of this money and these counters.
            #[inline]
            pub fn of(micros: u64, counters: &Counters) -> Self {
                Self { micros: micros.cast_signed(), $($count: counters.$count.cast_signed(),)+ }
            }

            /// The counts in the order of their encoding.
            #[inline]
            pub fn counts(self) -> [i64; COUNTS] {
                [self.micros, $(self.$count,)+]
            }

            /// The reverse of [`Tally::counts`].
            #[inline]
            pub fn from_counts([micros, $($count,)+]: [i64; COUNTS]) -> Self {
                Self { micros, $($count,)+ }
            }
        }

        /// Real counts are far below the limit. The sum wraps so that a damaged record is refused instead of causing a
        /// panic.
        impl AddAssign for Tally {
            #[inline]
            fn add_assign(&mut self, other: Self) {
                self.micros = self.micros.wrapping_add(other.micros);
                $(self.$count = self.$count.wrapping_add(other.$count);)+
            }
        }

        impl Sub for Tally {
            type Output = Self;

            #[inline]
            fn sub(self, other: Self) -> Self {
                Self { micros: self.micros.wrapping_sub(other.micros), $($count: self.$count.wrapping_sub(other.$count),)+ }
            }
        }
    };
}

// The frequent counts come first, so that most masks have one byte.
tally! {
    /// The tokens that were billed.
    billed,
    /// Streams that are long enough.
    streams,
    /// Shorter streams.
    short_streams,
    /// Skips.
    skips,
    /// Impressions.
    impressions,
    /// Saves.
    saves,
    /// Hold-out tokens.
    held_out,
    /// Streams of hold-out tokens.
    held_out_streams,
    /// Late plays for which no money was free.
    unfunded,
    /// Billed tokens that were reversed.
    reversed,
    /// The money of the reversed tokens.
    credited_micros,
    /// Opted-in tracks that paid campaigns have displaced.
    displaced,
}

impl Tally {
    /// Whether every count is 0.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.counts().into_iter().fold(0, |any, count| any | count) == 0
    }
}

/// A dimension and an id within it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RowKey(u64);

impl RowKey {
    pub(crate) fn new(dimension: Dimension, id: u64) -> Self {
        Self((dimension as u64) << ID_BITS | id.min(OTHER))
    }

    /// The key of an hour or a day. `owner` is a position below [`OWNERS_MAX`].
    pub(crate) fn of_period(dimension: Dimension, owner: usize, period: u32) -> Self {
        Self::new(dimension, (owner as u64) << PERIOD_BITS | u64::from(period).min((1 << PERIOD_BITS) - 1))
    }

    pub(crate) fn is(self, dimension: Dimension) -> bool {
        self.0 >> ID_BITS == dimension as u64
    }

    pub(crate) fn id(self) -> u64 {
        self.0 & OTHER
    }

    pub(crate) fn owner(self) -> usize {
        (self.id() >> PERIOD_BITS) as usize
    }

    pub(crate) fn period(self) -> u32 {
        (self.0 & ((1 << PERIOD_BITS) - 1)) as u32
    }
}

/// Rows in the order of their keys. The keys have their own list, so that a search reads little memory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Rows {
    keys: Vec<RowKey>,
    tallies: Vec<Tally>,
}

impl Rows {
    /// The memory of one row.
    pub(crate) const ROW_BYTES: usize = size_of::<RowKey>() + size_of::<Tally>();

    /// Brings the last row up to this key into the processor's cache.
    #[inline]
    pub(crate) fn preload(&self, key: RowKey) {
        let at = self.keys.partition_point(|other| *other <= key).saturating_sub(1);
        black_box(self.tallies.get(at).map(|tally| tally.micros ^ tally.saves ^ tally.displaced));
    }

    /// Adds to a row if it exists, and returns whether it does.
    #[inline]
    pub(crate) fn add_to_existing(&mut self, key: RowKey, tally: &Tally) -> bool {
        self.keys.binary_search(&key).map(|at| self.tallies[at] += *tally).is_ok()
    }

    /// Adds to a row, which is created if necessary.
    #[inline]
    pub(crate) fn add(&mut self, key: RowKey, tally: &Tally) {
        if !self.add_to_existing(key, tally) {
            self.insert(key, *tally);
        }
    }

    fn insert(&mut self, key: RowKey, tally: Tally) {
        let at = self.keys.partition_point(|other| *other < key);
        self.tallies.reserve_exact(1);
        self.keys.insert(at, key);
        self.tallies.insert(at, tally);
    }

    fn push(&mut self, key: RowKey, tally: Tally) {
        self.keys.push(key);
        self.tallies.push(tally);
    }

    /// Adds all rows of `other`.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.tallies.reserve(other.keys.len());
        other.rows(0..other.keys.len()).for_each(|(key, tally)| self.add(key, tally));
    }

    /// Removes and returns the rows whose key passes the test.
    pub(crate) fn extract(&mut self, test: impl Fn(RowKey) -> bool) -> Self {
        let all = std::mem::take(self);
        let mut extracted = Self::default();
        for (key, tally) in all.keys.into_iter().zip(all.tallies) {
            if test(key) { &mut extracted } else { &mut *self }.push(key, tally);
        }
        extracted
    }

    /// The rows of one dimension.
    pub(crate) fn of(&self, dimension: Dimension) -> impl ExactSizeIterator<Item = (RowKey, &Tally)> {
        let first = |dimension: u64| self.keys.partition_point(|key| key.0 >> ID_BITS < dimension);
        self.rows(first(dimension as u64)..first(dimension as u64 + 1))
    }

    fn rows(&self, range: Range<usize>) -> impl ExactSizeIterator<Item = (RowKey, &Tally)> {
        self.keys[range.clone()].iter().copied().zip(&self.tallies[range])
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn contains(&self, key: RowKey) -> bool {
        self.keys.binary_search(&key).is_ok()
    }

    pub(crate) fn sum(&self, dimension: Dimension) -> Tally {
        let mut sum = Tally::default();
        self.of(dimension).for_each(|(_, tally)| sum += *tally);
        sum
    }

    /// The money of one day, over all owners.
    pub(crate) fn micros_on(&self, day: u32) -> u64 {
        let rows = self.of(Dimension::Day).filter(|(key, _)| key.period() == day);
        rows.fold(0, |sum: u64, (_, tally)| sum.saturating_add(tally.micros.unsigned_abs()))
    }

    /// The field `rows` of a record.
    pub(crate) fn encode(&self) -> Vec<u64> {
        let mut numbers = Vec::with_capacity(self.keys.len() * 8);
        let mut previous = 0;
        for (key, tally) in self.rows(0..self.keys.len()) {
            let mask_at = numbers.len() + 1;
            numbers.extend([key.0 - previous, 0]);
            previous = key.0;
            for (bit, count) in tally.counts().into_iter().enumerate().filter(|(_, count)| *count != 0) {
                numbers[mask_at] |= 1 << bit;
                numbers.push((count << 1 ^ count >> 63).cast_unsigned());
            }
        }
        numbers
    }

    /// The reverse of [`Rows::encode`].
    pub(crate) fn decode(numbers: &[u64]) -> Result<Self, String> {
        let damaged = || "the rows of its history are damaged".to_owned();
        // A usual row has a key, a mask and four or more counts.
        let usual = numbers.len() / 6;
        let mut rows = Self { keys: Vec::with_capacity(usual), tallies: Vec::with_capacity(usual) };
        let mut numbers = numbers.iter().copied();
        let mut key = 0_u64;
        while let Some(step) = numbers.next() {
            key = key.checked_add(step).filter(|_| step > 0 || rows.keys.is_empty()).ok_or_else(damaged)?;
            let mut mask = numbers.next().filter(|mask| mask >> COUNTS == 0).ok_or_else(damaged)?;
            let mut counts = [0; COUNTS];
            while mask != 0 {
                let zigzag = numbers.next().ok_or_else(damaged)?;
                counts[mask.trailing_zeros() as usize] = (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
                mask &= mask - 1;
            }
            rows.push(RowKey(key), Tally::from_counts(counts));
        }
        Ok(rows)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn rows_survive_their_encoding(
            added in prop::collection::vec((0..5_usize, any::<u64>(), prop::array::uniform13(-3..300_i64)), 0..40),
        ) {
            let mut rows = Rows::default();
            for (dimension, id, counts) in added {
                rows.add(RowKey::new(Dimension::COMPLETE[dimension], id >> (id % 64)), &Tally::from_counts(counts));
            }
            prop_assert_eq!(Rows::decode(&rows.encode()), Ok(rows));
        }

        #[test]
        fn whatever_decodes_is_sorted_and_can_be_encoded_again(
            numbers in prop::collection::vec(prop_oneof![0..4_u64, any::<u64>()], 0..30),
        ) {
            if let Ok(rows) = Rows::decode(&numbers) {
                prop_assert!(rows.keys.is_sorted_by(|one, other| one < other));
                prop_assert_eq!(Rows::decode(&rows.encode()), Ok(rows));
            }
        }
    }
}
