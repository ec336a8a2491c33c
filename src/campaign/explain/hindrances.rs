//! How long each reason has blocked a campaign. Checkpoints keep this, so a finished campaign can say why it fell short.

use prost::Message as _;

use super::{Diagnosis, LostReason, NO_TRAFFIC_MS};
use crate::proto::{Control, PacingEstimates};

/// The reasons that are kept. A new one replaces the one with the shortest time.
const KEPT: usize = 4;

/// A silence of at most this share of the flight is a pause. The candidates of a small campaign often come minutes
/// apart, so a pause does not show that it lacks traffic.
const PAUSE_SHARE: f64 = 0.02;

/// A checkpoint names a reason by its position here, so new reasons go to the end. A reason that is repeated stands in
/// for one that only older checkpoints have.
const STORED: [LostReason; 20] = {
    use LostReason::*;
    [
        NoTraffic,
        NoTraffic,
        RelevanceFloor,
        HeldBack,
        ListenerCost,
        Organic,
        BoostCap,
        FrequencyCap,
        ListenerLimit,
        SharedTrack,
        SharedTrack,
        PromotedShare,
        SlateFull,
        NotClaimed,
        NotReported,
        ReportedLate,
        NotBilled,
        NothingFree,
        NoAllowance,
        LittleTraffic,
    ]
};

/// The reasons that have kept a campaign behind its plan for the longest time.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Hindrances {
    /// Positions in [`STORED`]. An entry without time is free.
    reasons: [u8; KEPT],
    blocked_ms: [f32; KEPT],
    /// The time up to which they were counted, or 0.
    until_ms: u64,
}

impl Hindrances {
    /// Whether a time without candidates is a pause. A pause lasts at least a minute, and at most a fiftieth of the
    /// flight.
    pub(crate) fn is_pause(silent_ms: u64, flight_ms: u64) -> bool {
        silent_ms >= NO_TRAFFIC_MS && silent_ms as f64 <= PAUSE_SHARE * flight_ms as f64
    }

    /// Adds the time since the previous diagnosis to the reason that blocks the campaign, and returns that time. Time
    /// before `from_ms` is left out.
    pub(crate) fn count(&mut self, diagnosis: &Diagnosis, from_ms: u64, now_ms: u64) -> u64 {
        let elapsed_ms = now_ms.saturating_sub(self.until_ms.max(from_ms));
        self.until_ms = now_ms;
        if let Some(reason) = diagnosis.explanation.filter(|reason| diagnosis.blocks(*reason)) {
            self.add(reason, elapsed_ms as f32);
        }
        elapsed_ms
    }

    /// Calls [`Self::count`], and also finds a reason for a silence that has just ended. The diagnosis cannot name
    /// one, because it has seen too few candidates since then.
    pub(crate) fn observe(&mut self, diagnosis: &Diagnosis, from_ms: u64, now_ms: u64, flight_ms: u64) {
        let elapsed_ms = self.count(diagnosis, from_ms, now_ms);
        if diagnosis.explanation == Some(diagnosis.funnel.recovery()) && elapsed_ms > NO_TRAFFIC_MS {
            // A campaign without opportunities loses its actor in each pause. The new actor knows only the latest
            // candidates, so the pause counts for the reason that has removed them.
            let loss = diagnosis.funnel.loss_of_all().filter(|_| Self::is_pause(elapsed_ms, flight_ms));
            self.add(loss.unwrap_or(LostReason::NoTraffic), elapsed_ms as f32);
        }
    }

    fn add(&mut self, reason: LostReason, ms: f32) {
        let Some(number) = STORED.iter().position(|stored| *stored == reason).filter(|_| ms > 0.0) else { return };
        let known = (0..KEPT).find(|at| usize::from(self.reasons[*at]) == number && self.blocked_ms[*at] > 0.0);
        let shortest = || (0..KEPT).min_by(|one, other| self.blocked_ms[*one].total_cmp(&self.blocked_ms[*other]));
        let at = known.or_else(shortest).unwrap_or(0);
        self.blocked_ms[at] = if known.is_some() { self.blocked_ms[at] + ms } else { ms };
        self.reasons[at] = number as u8;
    }

    /// The reason that has blocked longest. The time from the last diagnosis, or else from `from_ms`, up to `now_ms`
    /// counts as time without traffic.
    pub fn main(mut self, from_ms: u64, now_ms: u64) -> Option<LostReason> {
        let silent_ms = now_ms.saturating_sub(self.until_ms.max(from_ms));
        if silent_ms > NO_TRAFFIC_MS.min(self.until_ms.saturating_sub(from_ms)) {
            self.add(LostReason::NoTraffic, silent_ms as f32);
        }
        let longest = self.reasons.into_iter().zip(self.blocked_ms).max_by(|one, other| one.1.total_cmp(&other.1));
        longest.filter(|(_, ms)| *ms > 0.0).map(|(number, _)| STORED[usize::from(number)])
    }

    /// Whether a time without candidates has kept the campaign behind its plan.
    pub fn has_silence(&self) -> bool {
        (0..KEPT).any(|at| STORED[usize::from(self.reasons[at])] == LostReason::NoTraffic && self.blocked_ms[at] > 0.0)
    }

    /// These, or those of the checkpoint if it is newer. It is `None` if the checkpoint is from a release that did not
    /// count them.
    pub fn or_newer(self, control: Option<&Control>) -> Option<Self> {
        let stored = control.and_then(|control| PacingEstimates::decode(control.estimates.as_slice()).ok());
        let newest =
            stored.as_ref().map(Self::restore).filter(|stored| stored.until_ms > self.until_ms).unwrap_or(self);
        (newest.until_ms > 0 || stored.is_none()).then_some(newest)
    }

    /// Adds them to a checkpoint's estimates.
    pub(crate) fn store(&self, estimates: PacingEstimates) -> PacingEstimates {
        let (hindrances, hindered_ms) =
            self.reasons.into_iter().zip(self.blocked_ms).filter(|(_, ms)| *ms > 0.0).unzip();
        PacingEstimates { hindrances, hindered_ms, hindered_until_ms: self.until_ms, ..estimates }
    }

    /// Reads them from a checkpoint's estimates, without the reasons of later releases.
    pub(crate) fn restore(estimates: &PacingEstimates) -> Self {
        let mut restored = Self { until_ms: estimates.hindered_until_ms, ..Self::default() };
        for (number, ms) in estimates.hindrances.iter().zip(&estimates.hindered_ms).filter(|(_, ms)| ms.is_finite()) {
            if let Some(reason) = STORED.get(usize::from(*number)) {
                restored.add(*reason, *ms);
            }
        }
        restored
    }
}

#[cfg(test)]
mod tests {
    use super::{LostReason::*, *};

    const HOUR_MS: u64 = 3_600_000;

    fn hindered(hours: &[(LostReason, u64)]) -> Hindrances {
        let mut hindrances = Hindrances::default();
        for (reason, count) in hours {
            hindrances.add(*reason, (count * HOUR_MS) as f32);
            hindrances.until_ms += count * HOUR_MS;
        }
        hindrances
    }

    #[test]
    fn the_longest_reason_is_the_main_one_and_silence_counts_as_no_traffic() {
        let many = [(PromotedShare, 3), (HeldBack, 1), (Organic, 2), (BoostCap, 2), (NotBilled, 2), (PromotedShare, 3)];
        for (hours, end, expected) in [(&[][..], 5, NoTraffic), (&many, 13, PromotedShare), (&many, 20, NoTraffic)] {
            assert_eq!(hindered(hours).main(0, end * HOUR_MS), Some(expected), "{hours:?}");
        }
        assert_eq!(Hindrances { until_ms: HOUR_MS, ..Hindrances::default() }.main(0, HOUR_MS), None);
    }

    #[test]
    fn a_silence_is_known_even_if_another_reason_has_lasted_longer() {
        assert!(hindered(&[(NoTraffic, 1), (LittleTraffic, 2)]).has_silence());
        assert!(!hindered(&[(LittleTraffic, 2)]).has_silence());
    }

    #[test]
    fn a_checkpoint_keeps_them_and_one_of_an_earlier_release_claims_nothing() {
        let control =
            |estimates: PacingEstimates| Control { estimates: estimates.encode_to_vec(), ..Control::default() };
        let older = hindered(&[(PromotedShare, 1)]);
        let newer = hindered(&[(PromotedShare, 1), (SharedTrack, 2)]);
        let stored = |hindrances: Hindrances| control(hindrances.store(PacingEstimates::default()));
        assert_eq!([older.or_newer(Some(&stored(newer))), newer.or_newer(Some(&stored(older)))], [Some(newer); 2]);
        let none = Hindrances::default();
        assert_eq!([none.or_newer(None), none.or_newer(Some(&stored(none)))], [Some(none), None]);
        let odd = PacingEstimates { hindrances: vec![200, 2], hindered_ms: vec![1.0, f32::NAN], ..Default::default() };
        assert_eq!(Hindrances::restore(&odd), none);
    }
}
