//! The outcomes of a placement, compressed into a second.

use rand::{Rng, RngExt};

use crate::{
    demo::{profile, traffic::SHARE_NOT_USED},
    verify::{Event, MIN_STREAM_MS},
};
use andante_api::v1::OutcomeKind;

/// The longest play, in real time and in the demo's time.
const LONGEST_MS: (u64, u64) = (360_000, 700);
/// Time from a placement to its impression: shortest and longest.
const START_MS: (u64, u64) = (20, 80);
/// Share of billable streams with a save.
const SHARE_SAVED: f64 = 0.03;
/// Share of plays whose impression arrives after their last report.
const SHARE_OUT_OF_ORDER: f64 = 0.05;

/// An event, and the time since the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) after_ms: u64,
    pub(super) event: Event,
}

/// The events of one placement, in the order in which they are reported. One of them settles or releases the token.
pub(super) fn of_placement(rng: &mut impl Rng) -> Vec<Step> {
    let is_played = rng.random::<f64>() >= SHARE_NOT_USED;
    of_track(is_played, rng)
}

/// Like [`of_placement`], if the caller knows whether the listener gets to the track.
pub(super) fn of_track(is_played: bool, rng: &mut impl Rng) -> Vec<Step> {
    let step = |after_ms, event| Step { after_ms, event };
    if !is_played {
        return vec![step(rng.random_range(100..500), Event::of(OutcomeKind::NotUsed))];
    }
    let mut steps = vec![step(rng.random_range(START_MS.0..START_MS.1), Event::of(OutcomeKind::Impression))];
    let played_ms = profile::played_ms(rng);
    let (longest, compressed) = LONGEST_MS;
    let play_ms = played_ms.min(longest) * compressed / longest;
    if played_ms >= MIN_STREAM_MS && rng.random::<f64>() < SHARE_SAVED {
        steps.push(step(play_ms / 2, Event::of(OutcomeKind::Save)));
    }
    steps.push(step(play_ms, Event::end_of_play(played_ms)));
    if rng.random::<f64>() < SHARE_OUT_OF_ORDER {
        steps.rotate_left(1);
    }
    steps
}

#[cfg(test)]
mod tests {
    use rand::{SeedableRng, rngs::StdRng};

    use super::*;
    use crate::demo::traffic::billable_share;
    use andante_api::v1::OutcomeStatus;

    #[test]
    fn each_placement_is_settled_or_released_within_a_second() {
        let mut rng = StdRng::seed_from_u64(3);
        let mut billed = 0;
        for _ in 0..10_000 {
            let steps = of_placement(&mut rng);
            let took: u64 = steps.iter().map(|s| s.after_ms).sum();
            assert!(took < 1_200, "{steps:?}");
            let statuses = steps.iter().map(|step| step.event.expected());
            let ends: Vec<_> = statuses.filter(|status| *status != OutcomeStatus::Recorded).collect();
            assert_eq!(ends.len(), 1, "{steps:?}");
            billed += u32::from(ends[0] == OutcomeStatus::Billed);
        }
        assert!((f64::from(billed) / 10_000.0 - billable_share()).abs() < 0.02, "{billed}");
    }
}
