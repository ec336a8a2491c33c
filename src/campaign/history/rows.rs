//! The rows of a history: their keys, their counts and their encoding.

use std::ops::{AddAssign, Range, Sub};

use crate::proto::Counters;

/// The bits of a key below its dimension.
const ID_BITS: u32 = 44;
/// The bits of an id that hold an hour or a day. The position of the owner is above them.
const PERIOD_BITS: u32 = 28;
/// The id of the row that collects everything beyond a dimension's limit.
pub(crate) const OTHER: u64 = (1 << ID_BITS) - 1;
/// The owners that the rows of one history can tell apart.
pub(crate) const OWNERS_MAX: usize = 1 << (ID_BITS - PERIOD_BITS);
const COUNTS: usize = 9;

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

/// Money and outcomes. A single row can have a negative count, because a skip is taken back when its play becomes a
/// stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// The money that was billed. In a campaign that counts plays, it equals `billed`.
    pub micros: i64,
    /// The tokens that were billed.
    pub billed: i64,
    /// Streams that are long enough.
    pub streams: i64,
    /// Shorter streams.
    pub short_streams: i64,
    /// Skips.
    pub skips: i64,
    /// Impressions.
    pub impressions: i64,
    /// Saves.
    pub saves: i64,
    /// Hold-out tokens.
    pub held_out: i64,
    /// Streams of hold-out tokens.
    pub held_out_streams: i64,
}

impl Tally {
    /// The tally of this money and these counters.
    pub fn of(micros: u64, counters: &Counters) -> Self {
        let Counters { billed, streams, short_streams, skips, impressions, saves, held_out, held_out_streams, .. } =
            *counters;
        let counts = [micros, billed, streams, short_streams, skips, impressions, saves, held_out, held_out_streams];
        Self::from_counts(counts.map(u64::cast_signed))
    }

    /// Whether every count is 0.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The counts in the order of their encoding. The frequent ones come first, so that most masks have one byte.
    pub fn counts(self) -> [i64; COUNTS] {
        let Self { micros, billed, streams, short_streams, skips, impressions, saves, held_out, held_out_streams } =
            self;
        [micros, billed, streams, short_streams, skips, impressions, saves, held_out, held_out_streams]
    }

    /// The reverse of [`Tally::counts`].
    pub fn from_counts(counts: [i64; COUNTS]) -> Self {
        let [micros, billed, streams, short_streams, skips, impressions, saves, held_out, held_out_streams] = counts;
        Self { micros, billed, streams, short_streams, skips, impressions, saves, held_out, held_out_streams }
    }

    #[inline]
    fn combine(self, other: Self, operation: fn(i64, i64) -> i64) -> Self {
        let (mut counts, other) = (self.counts(), other.counts());
        for at in 0..COUNTS {
            counts[at] = operation(counts[at], other[at]);
        }
        Self::from_counts(counts)
    }
}

/// Real counts are far below the limit. The sum saturates so that a damaged record is refused instead of causing a
/// panic.
impl AddAssign for Tally {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        *self = self.combine(other, i64::saturating_add);
    }
}

impl Sub for Tally {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, i64::saturating_sub)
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

/// Rows in the order of their keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Rows(Vec<(RowKey, Tally)>);

impl Rows {
    /// Adds to a row if it exists, and returns whether it does.
    #[inline]
    pub(crate) fn add_to_existing(&mut self, key: RowKey, tally: Tally) -> bool {
        self.0.binary_search_by_key(&key, |(key, _)| *key).map(|at| self.0[at].1 += tally).is_ok()
    }

    /// Adds to a row, which is created if necessary.
    pub(crate) fn add(&mut self, key: RowKey, tally: Tally) {
        if !self.add_to_existing(key, tally) {
            self.0.reserve_exact(1);
            self.0.insert(self.0.partition_point(|(other, _)| *other < key), (key, tally));
        }
    }

    /// Adds all rows of `other`.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.0.extend(&other.0);
        self.0.sort_by_key(|(key, _)| *key);
        self.0.dedup_by(|later, earlier| {
            let is_same = later.0 == earlier.0;
            if is_same {
                earlier.1 += later.1;
            }
            is_same
        });
    }

    /// Removes and returns the rows whose key passes the test.
    pub(crate) fn extract(&mut self, test: impl Fn(RowKey) -> bool) -> Self {
        Self(self.0.extract_if(.., |(key, _)| test(*key)).collect())
    }

    /// The rows of one dimension.
    pub(crate) fn of(&self, dimension: Dimension) -> &[(RowKey, Tally)] {
        &self.0[self.range(dimension)]
    }

    pub(crate) fn contains(&self, key: RowKey) -> bool {
        self.0.binary_search_by_key(&key, |(key, _)| *key).is_ok()
    }

    pub(crate) fn sum(&self, dimension: Dimension) -> Tally {
        let mut sum = Tally::default();
        self.of(dimension).iter().for_each(|(_, tally)| sum += *tally);
        sum
    }

    /// The money of one day, over all owners.
    pub(crate) fn micros_on(&self, day: u32) -> u64 {
        let rows = self.of(Dimension::Day).iter().filter(|(key, _)| key.period() == day);
        rows.fold(0, |sum: u64, (_, tally)| sum.saturating_add(tally.micros.unsigned_abs()))
    }

    fn range(&self, dimension: Dimension) -> Range<usize> {
        let first = |dimension: u64| self.0.partition_point(|(key, _)| key.0 >> ID_BITS < dimension);
        first(dimension as u64)..first(dimension as u64 + 1)
    }

    /// The field `rows` of a record.
    pub(crate) fn encode(&self) -> Vec<u64> {
        let (mut numbers, mut previous) = (Vec::with_capacity(self.0.len() * 8), 0);
        for (key, tally) in &self.0 {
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
        let (mut rows, mut numbers, mut key) = (Vec::new(), numbers.iter().copied(), 0_u64);
        while let Some(step) = numbers.next() {
            key = key.checked_add(step).filter(|_| step > 0 || rows.is_empty()).ok_or_else(damaged)?;
            let mask = numbers.next().filter(|mask| mask >> COUNTS == 0).ok_or_else(damaged)?;
            let mut counts = [0; COUNTS];
            for (_, count) in counts.iter_mut().enumerate().filter(|(bit, _)| mask >> bit & 1 == 1) {
                let zigzag = numbers.next().ok_or_else(damaged)?;
                *count = (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
            }
            rows.push((RowKey(key), Tally::from_counts(counts)));
        }
        rows.shrink_to_fit();
        Ok(Self(rows))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn rows_survive_their_encoding(
            added in prop::collection::vec((0..5_usize, any::<u64>(), prop::array::uniform9(-3..300_i64)), 0..40),
        ) {
            let mut rows = Rows::default();
            for (dimension, id, counts) in added {
                rows.add(RowKey::new(Dimension::COMPLETE[dimension], id >> (id % 64)), Tally::from_counts(counts));
            }
            prop_assert_eq!(Rows::decode(&rows.encode()), Ok(rows));
        }

        #[test]
        fn whatever_decodes_is_sorted_and_can_be_encoded_again(
            numbers in prop::collection::vec(prop_oneof![0..4_u64, any::<u64>()], 0..30),
        ) {
            if let Ok(rows) = Rows::decode(&numbers) {
                prop_assert!(rows.0.is_sorted_by(|one, other| one.0 < other.0));
                prop_assert_eq!(Rows::decode(&rows.encode()), Ok(rows));
            }
        }
    }
}
