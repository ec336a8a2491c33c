//! The counts from which [`crate::lift`] is estimated. Listeners are counted in buckets, so that no listener is stored.

/// The buckets of listeners.
pub(crate) const BUCKETS: usize = 20;
/// The counts of one bucket.
pub(crate) const COUNTS: usize = 5;

/// One of the counts of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Count {
    Placements,
    Streams,
    HeldOut,
    HeldOutStreams,
    Micros,
}

impl Count {
    /// Its position among the counts of all buckets.
    pub(crate) fn position(self, listener: u64) -> usize {
        (listener % BUCKETS as u64) as usize * COUNTS + self as usize
    }
}
