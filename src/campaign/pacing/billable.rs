//! Learns the share of a campaign's placements that bill.

/// The prior of the billable share weighs as much as this number of placements.
pub(super) const SHARE_PRIOR: f64 = 20.0;

/// Older placements fade beyond this number, so that the share follows a change.
pub(super) const SHARE_MEMORY: f64 = 5_000.0;

/// The lower limit of the billable share. With a lower share, the plan would issue so many tokens for each billed play
/// that they would reserve the whole budget.
const MIN_BILLABLE_SHARE: f64 = 0.001;

/// A billable share that was measured on other tokens. It replaces the share that the pacer learns from the latest outcomes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct KnownShare {
    pub(super) share: f64,
    /// The number of tokens on which the share was measured.
    pub(super) tokens: f64,
}

/// Learned probability that a placement becomes billable.
///
/// Counts placements whose outcome is known. A placement without any report is known only when its allowance closes,
/// so the share is too high until then.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct BillableShare {
    /// The share that is assumed before any outcome is known.
    prior: f64,
    /// The placements that have billed (decayed).
    billed: f64,
    /// The placements whose outcome is known (decayed).
    known: f64,
}

impl BillableShare {
    /// Starts from the owner's estimate of the share, clamped to a plausible range.
    pub(super) fn new(prior: f64) -> Self {
        let prior = if prior.is_finite() { prior.clamp(MIN_BILLABLE_SHARE, 1.0) } else { 1.0 };
        BillableShare { prior, billed: 0.0, known: 0.0 }
    }

    /// Continues from stored counts. Implausible counts are ignored, so that the share starts from `prior` again.
    pub(super) fn restore(prior: f64, billed: f64, known: f64) -> Self {
        let mut share = BillableShare::new(prior);
        if billed.is_finite() && known.is_finite() && billed >= 0.0 && known >= billed {
            share.billed = billed;
            share.known = known;
        }
        share
    }

    /// Counts new outcomes. `unbilled` is the number of placements that were skipped, released or never reported.
    pub(super) fn observe(&mut self, billed: u64, unbilled: u64) {
        self.billed += billed as f64;
        self.known += (billed + unbilled) as f64;
        if self.known > SHARE_MEMORY {
            let keep = SHARE_MEMORY / self.known;
            self.billed *= keep;
            self.known *= keep;
        }
    }

    /// Counts some of the unbilled placements as billed, because their plays are expected to be reported late.
    pub(super) fn expect(&mut self, plays: f64) {
        if plays > 0.0 {
            self.billed = (self.billed + plays).min(self.known);
        }
    }

    /// Forgets what it has learned, and continues from this share. The owner's guess no longer counts.
    pub(super) fn replace(&mut self, KnownShare { share, tokens }: KnownShare) {
        let known = tokens.min(SHARE_MEMORY);
        *self = Self::restore(share, share * known, known);
    }

    /// The estimated billable share, from [`MIN_BILLABLE_SHARE`] to 1. The prior counts as [`SHARE_PRIOR`] placements.
    pub(super) fn mean(&self) -> f64 {
        ((SHARE_PRIOR * self.prior + self.billed) / (SHARE_PRIOR + self.known)).clamp(MIN_BILLABLE_SHARE, 1.0)
    }

    /// Counts to store: billed, known.
    pub(super) fn counts(&self) -> (f64, f64) {
        (self.billed, self.known)
    }
}

/// The highest billable share of the last one or two hold times.
///
/// Skips are reported sooner than streams. When placements surge, the learned share therefore falls until their streams
/// arrive, which takes at most a hold time. This peak outlasts that dip.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PeakShare {
    /// The peaks of the previous period and of the current one. A period lasts one hold time.
    peaks: [f64; 2],
    /// When the current period began.
    since_ms: u64,
}

impl PeakShare {
    /// Raises the current period's peak to `share`. It first begins a new period if a hold time has passed.
    pub(super) fn observe(&mut self, share: f64, now_ms: u64, hold_ms: u64) {
        if now_ms.abs_diff(self.since_ms) >= hold_ms {
            *self = Self { peaks: [self.peaks[1], 0.0], since_ms: now_ms };
        }
        self.peaks[1] = self.peaks[1].max(share);
    }

    /// The peak, or the `current` share if that is higher.
    pub(super) fn at_least(self, current: f64) -> f64 {
        self.peaks.into_iter().fold(current, f64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_moves_from_the_prior_to_what_happens_and_follows_a_change() {
        let mut share = BillableShare::new(0.5);
        assert_eq!(share.mean(), 0.5);
        share.observe(100, 900);
        assert!((share.mean() - 0.1).abs() < 0.01, "{}", share.mean());
        for _ in 0..30 {
            share.observe(800, 200);
        }
        assert!((share.mean() - 0.8).abs() < 0.01, "{}", share.mean());
    }

    #[test]
    fn a_peak_is_remembered_for_at_least_one_hold_time_and_at_most_two() {
        let mut peak = PeakShare::default();
        for (now_ms, share, expected) in
            [(100, 0.2, 0.2), (199, 0.7, 0.7), (200, 0.1, 0.7), (299, 0.3, 0.7), (300, 0.1, 0.3)]
        {
            peak.observe(share, now_ms, 100);
            assert_eq!(peak.at_least(0.0), expected, "at {now_ms}");
        }
    }

    #[test]
    fn nonsense_priors_and_counts_are_not_believed() {
        assert_eq!(BillableShare::new(f64::NAN).mean(), 1.0);
        assert_eq!(BillableShare::new(0.0).mean(), MIN_BILLABLE_SHARE);
        assert_eq!(BillableShare::restore(0.5, 5.0, 3.0), BillableShare::new(0.5));
        assert_eq!(BillableShare::restore(0.5, f64::INFINITY, f64::INFINITY), BillableShare::new(0.5));
    }
}
