//! How well listeners like a campaign's tracks.
//!
//! 1. The book counts the recent [`plays`] of each track on each surface.
//! 2. Each node learns how often tracks are [`usual`]ly skipped on each surface, and compares those counts with that.
//! 3. A cell reads the resulting [`Qualities`]. It prefers a campaign's better tracks, and holds back a track whose
//!    excess of skips is above the cluster's margin.
//! 4. A campaign with few plays of a track goes by what other campaigns have made [`known`] about it.
//! 5. Other nodes get the [`changes`] from the campaign's leader.

pub mod changes;
pub mod known;
pub mod plays;
pub(crate) mod refresh;
pub mod usual;

use std::sync::Arc;

use crate::{merge::chance, proto::TrackPlays, token::TRACK_MASK};
use plays::Recent;

/// A track's factor is estimated as if the track also had this many plays with the usual share of skips.
const FACTOR_PRIOR: f64 = 20.0;
/// The same for its excess of skips. A track that is always skipped where a tenth is usual is held back after four plays.
const EXCESS_PRIOR: f64 = 8.0;
/// The bounds of a factor.
const FACTOR_BOUNDS: (f64, f64) = (0.1, 2.0);

/// What a cell knows about one track.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Quality {
    /// The factor on the value of the track's opportunities. At 1, listeners like the track as much as is usual.
    pub factor: f32,
    /// By how much its share of skips is above the usual one, from 0 to 1.
    pub excess_skips: f32,
    /// Whether it comes from the plays of another campaign.
    pub is_inherited: bool,
}

impl Quality {
    /// The quality of a track without plays.
    pub const NEUTRAL: Self = Self { factor: 1.0, excess_skips: 0.0, is_inherited: false };

    /// Estimates the quality from a track's plays.
    pub fn of(recent: &Recent) -> Self {
        let Some(usual) = recent.usual_skip_share else { return Self::NEUTRAL };
        let excess = recent.skips - usual * recent.plays;
        // A difference within one standard deviation is left out. Noise would otherwise replace relevant candidates
        // with less relevant ones.
        let noise = (recent.plays * usual * (1.0 - usual)).sqrt();
        let surplus = recent.saves - excess;
        let surplus = (surplus.abs() - noise).max(0.0).copysign(surplus);
        let factor = 1.0 + surplus / ((recent.plays + FACTOR_PRIOR) * (1.0 - usual).max(FACTOR_BOUNDS.0));
        Self {
            factor: factor.clamp(FACTOR_BOUNDS.0, FACTOR_BOUNDS.1) as f32,
            excess_skips: if excess > noise { (excess / (recent.plays + EXCESS_PRIOR)) as f32 } else { 0.0 },
            is_inherited: false,
        }
    }

    /// Whether a cluster with this margin holds the track back.
    #[inline]
    pub fn is_held_back(self, skip_margin: f64) -> bool {
        f64::from(self.excess_skips) > skip_margin
    }
}

/// The tracks of a campaign whose quality is not neutral. Clones share the list.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Qualities(Option<Arc<Listed>>);

#[derive(Debug, PartialEq)]
struct Listed {
    digest: u64,
    tracks: Box<[(u64, Quality)]>,
}

impl Qualities {
    /// The qualities that these plays show at `now_ms`.
    pub fn of(tracks: &[TrackPlays], now_ms: u64) -> Self {
        tracks.iter().map(|plays| (plays.track, Quality::of(&Recent::of(plays, now_ms)))).collect()
    }

    /// The quality of the track with this hash.
    #[inline]
    pub fn get(&self, track: u64) -> Quality {
        let tracks = self.tracks();
        let found = tracks.binary_search_by_key(&(track & TRACK_MASK), |(track, _)| *track);
        found.map_or(Quality::NEUTRAL, |at| tracks[at].1)
    }

    /// The tracks in the order of their hashes, of which they have the bits in [`TRACK_MASK`].
    #[inline]
    pub fn tracks(&self) -> &[(u64, Quality)] {
        self.0.as_ref().map_or(&[], |listed| &listed.tracks)
    }

    /// A hash by which two nodes can tell that they have the same qualities. It is 0 if all are neutral.
    pub fn digest(&self) -> u64 {
        self.0.as_ref().map_or(0, |listed| listed.digest)
    }
}

impl FromIterator<(u64, Quality)> for Qualities {
    fn from_iter<I: IntoIterator<Item = (u64, Quality)>>(tracks: I) -> Self {
        let mut tracks: Vec<_> = tracks.into_iter().filter(|(_, quality)| *quality != Quality::NEUTRAL).collect();
        tracks.sort_unstable_by_key(|(track, _)| *track);
        let digest = tracks.iter().fold(1, |digest, (track, Quality { factor, excess_skips, .. })| {
            chance(chance(digest, *track), u64::from(factor.to_bits()) << 32 | u64::from(excess_skips.to_bits()))
        });
        Self((!tracks.is_empty()).then(|| Arc::new(Listed { digest, tracks: tracks.into() })))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        book::plays::{Change, record},
        traffic::HOUR_MS,
    };

    const MARGIN: f64 = 0.3;

    /// Adds plays of track 1 at time 0, of which `skips_of_ten` in ten are skipped.
    fn played(mut tracks: Vec<TrackPlays>, plays: u32, skips_of_ten: u32, usual_permille: u32) -> Vec<TrackPlays> {
        for play in 0..plays {
            let change = if play % 10 < skips_of_ten { Change::Skipped } else { Change::Streamed };
            record(&mut tracks, 1, change, usual_permille, 0);
        }
        tracks
    }

    fn quality(tracks: &[TrackPlays], now_ms: u64) -> Quality {
        Qualities::of(tracks, now_ms).get(1)
    }

    #[test]
    fn a_track_is_judged_against_what_is_usual_on_its_surface() {
        for (plays, skips_of_ten, usual_permille, factor, is_held_back) in [
            (100, 9, 100, 0.29, true),
            (10, 9, 100, 0.74, true),
            (3, 9, 100, 0.89, false),
            (100, 9, 900, 1.0, false),
            (100, 9, 0, 1.0, false),
            (100, 5, 300, 0.82, false),
            (100, 3, 320, 1.0, false),
            (100, 1, 500, 1.58, false),
        ] {
            let quality = quality(&played(Vec::new(), plays, skips_of_ten, usual_permille), 0);
            let case = format!("{plays} plays, {skips_of_ten} of ten skipped, {usual_permille} usual: {quality:?}");
            assert!((quality.factor - factor).abs() < 0.01, "{case}");
            assert_eq!(quality.is_held_back(MARGIN), is_held_back, "{case}");
        }
    }

    #[test]
    fn a_track_that_is_held_back_recovers_with_time_or_with_better_plays() {
        let disliked = played(Vec::new(), 10_000, 9, 100);
        assert!(quality(&disliked, 24 * HOUR_MS).is_held_back(MARGIN));
        assert!(!quality(&disliked, 14 * 24 * HOUR_MS).is_held_back(MARGIN));
        assert_eq!(Qualities::of(&disliked, u64::MAX), Qualities::default());
        assert!(!quality(&played(disliked, 250, 1, 100), 0).is_held_back(MARGIN));
    }

    proptest! {
        #[test]
        fn any_reports_give_a_bounded_quality(
            reports in prop::collection::vec((0..4usize, 0..2_000u32, 0..1_000 * HOUR_MS), 0..500),
            now_ms: u64,
        ) {
            let mut tracks = Vec::new();
            for (change, usual_permille, at_ms) in reports {
                let change = [Change::Streamed, Change::Skipped, Change::StreamedAfterSkip, Change::Saved][change];
                record(&mut tracks, 1, change, usual_permille, at_ms);
            }
            for now_ms in [0, now_ms] {
                let Quality { factor, excess_skips, .. } = quality(&tracks, now_ms);
                prop_assert!((0.1..=2.0).contains(&factor) && (0.0..1.0).contains(&excess_skips));
            }
        }
    }
}
