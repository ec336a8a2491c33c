//! The counts from which [`crate::lift`] is estimated. Listeners are counted in buckets, so that no listener is stored.

use crate::proto::Outcome;

/// The buckets of listeners.
pub(crate) const BUCKETS: usize = 20;
/// The counts of one bucket in [`Buckets::plain`].
pub(crate) const PLAIN_COUNTS: usize = 5;
/// The counts of one bucket in [`Buckets::weighted`].
pub(crate) const WEIGHTED_COUNTS: usize = 7;
/// Shares and weights are counted in millionths.
pub(crate) const MILLION: u32 = 1_000_000;

/// One of the counts of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Count {
    Placements,
    Streams,
    HeldOut,
    HeldOutStreams,
    Micros,
    /// The sum of the hold-outs' weights.
    HeldOutWeight,
    /// The sum of the weights of their streams.
    HeldOutStreamsWeight,
}

/// The counts of one campaign. Each list is empty until it has counted a placement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Buckets {
    /// The claims that did not state a hold-out share. They have no weights.
    pub(crate) plain: Vec<u64>,
    /// The claims that stated one.
    pub(crate) weighted: Vec<u64>,
    /// Whether both groups have used up the caps alike, with every placement that was counted.
    pub(crate) caps_alike: bool,
}

impl Buckets {
    /// Whether nothing has been counted.
    pub(crate) fn is_empty(&self) -> bool {
        self.plain.is_empty() && self.weighted.is_empty()
    }

    /// Notes how the caps treat a placement, before it is counted.
    pub(crate) fn note_counting(&mut self, caps_alike: bool) {
        self.caps_alike = caps_alike && (self.caps_alike || self.is_empty());
    }

    /// Raises a count in the bucket of the outcome's listener.
    pub(crate) fn add(&mut self, outcome: &Outcome, count: Count, amount: u64) {
        let share_ppm = u64::from(outcome.hold_out_ppm.min(MILLION));
        let (counts, width) =
            if share_ppm == 0 { (&mut self.plain, PLAIN_COUNTS) } else { (&mut self.weighted, WEIGHTED_COUNTS) };
        counts.resize(BUCKETS * width, 0);
        let bucket = &mut counts[(outcome.listener % BUCKETS as u64) as usize * width..];
        let mut raise = |count: Count, amount| bucket[count as usize] = bucket[count as usize].saturating_add(amount);
        raise(count, amount);
        // A hold-out weighs as much as the promoted listeners that it stands for, which is 9 at a share of 10 %.
        let weight = ((u64::from(MILLION) - share_ppm) * u64::from(MILLION)).checked_div(share_ppm);
        match (count, weight) {
            (Count::HeldOut, Some(weight)) => raise(Count::HeldOutWeight, weight),
            (Count::HeldOutStreams, Some(weight)) => raise(Count::HeldOutStreamsWeight, weight),
            _ => {}
        }
    }
}
