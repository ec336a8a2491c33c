//! Learns how often promoted tracks are usually skipped on each surface.
//!
//! A track is compared only with other tracks. Otherwise a disliked track with much traffic would make its own skips
//! look usual. A node learns from the outcomes that its replicas apply, and stores nothing.

use std::collections::{BTreeMap, HashMap, VecDeque};

use crate::{
    book::{Played, key_hash::KeyState, plays::Change},
    proto::Outcome,
};

/// The latest outcomes of a surface that count.
const WINDOW: usize = 1_000;
/// With fewer plays of other tracks, the usual share is not known.
const PLAYS_MIN: i32 = 8;
/// A further surface replaces the one whose last play is the oldest. The cluster has half as many at any time.
const SURFACES_MAX: usize = 2_048;

/// The latest plays on each surface.
#[derive(Clone, Debug, Default)]
pub struct UsualSkips {
    surfaces: BTreeMap<u32, Surface>,
    /// The number of plays so far.
    observed: u64,
}

#[derive(Clone, Debug, Default)]
struct Surface {
    /// The track and the counts of each outcome, oldest first.
    latest: VecDeque<(u64, Counts)>,
    all: Counts,
    /// It is never iterated, because its order is not deterministic.
    tracks: HashMap<u64, Counts, KeyState>,
    /// When this surface was last played, as a count of the plays on all surfaces.
    last_play: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Counts {
    plays: i32,
    skips: i32,
}

impl Surface {
    /// Adds counts, or removes them if `sign` is -1.
    fn add(&mut self, track: u64, counts: Counts, sign: i32) {
        let own = self.tracks.entry(track).or_default();
        for sum in [&mut self.all, &mut *own] {
            sum.plays += sign * counts.plays;
            sum.skips += sign * counts.skips;
        }
        if *own == Counts::default() {
            self.tracks.remove(&track);
        }
    }
}

impl UsualSkips {
    /// Counts a play that a book has recorded.
    pub fn observe(&mut self, played: &Played) {
        let counts = match played.change {
            Change::Streamed => Counts { plays: 1, skips: 0 },
            Change::Skipped => Counts { plays: 1, skips: 1 },
            Change::StreamedAfterSkip => Counts { plays: 0, skips: -1 },
            Change::Saved => return,
        };
        if self.surfaces.len() >= SURFACES_MAX
            && !self.surfaces.contains_key(&played.surface)
            && let Some((&unused, _)) = self.surfaces.iter().min_by_key(|(_, surface)| surface.last_play)
        {
            self.surfaces.remove(&unused);
        }
        let surface = self.surfaces.entry(played.surface).or_default();
        self.observed += 1;
        surface.last_play = self.observed;
        if surface.latest.len() == WINDOW
            && let Some((track, oldest)) = surface.latest.pop_front()
        {
            surface.add(track, oldest, -1);
        }
        surface.latest.push_back((played.track, counts));
        surface.add(played.track, counts, 1);
    }

    /// Tells each outcome how often the other tracks on its surface are skipped, if that is known.
    pub fn stamp(&self, outcomes: &mut [Outcome]) {
        for outcome in outcomes {
            outcome.usual_skips_permille = self.permille(outcome.surface, outcome.track).unwrap_or(0);
        }
    }

    fn permille(&self, surface: u32, track: u64) -> Option<u32> {
        let surface = self.surfaces.get(&surface).filter(|_| track != 0)?;
        let own = surface.tracks.get(&track).copied().unwrap_or_default();
        let plays = surface.all.plays - own.plays;
        let skips = surface.all.skips - own.skips;
        // One assumed skip and one assumed stream keep a few plays from giving a share of 0 or 1.
        (plays >= PLAYS_MIN).then(|| (1_000 * (skips + 1) / (plays + 2)).clamp(1, 999) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observe(usual: &mut UsualSkips, count: usize, surface: u32, track: u64, change: Change) {
        (0..count).for_each(|_| usual.observe(&Played { surface, track, change }));
    }

    fn permille(usual: &UsualSkips, surface: u32, track: u64) -> u32 {
        let mut outcomes = [Outcome { surface, track, ..Outcome::default() }];
        usual.stamp(&mut outcomes);
        outcomes[0].usual_skips_permille
    }

    #[test]
    fn unused_surfaces_make_room() {
        let mut usual = UsualSkips::default();
        for surface in 1..=2 * SURFACES_MAX as u32 {
            observe(&mut usual, 1, 0, 1, Change::Skipped);
            observe(&mut usual, 1, surface, 1, Change::Skipped);
        }
        assert_eq!((usual.surfaces.len(), usual.surfaces[&0].latest.len()), (SURFACES_MAX, WINDOW));
    }

    #[test]
    fn a_track_is_compared_with_the_other_tracks_on_its_surface() {
        let mut usual = UsualSkips::default();
        observe(&mut usual, 500, 1, 7, Change::Skipped);
        observe(&mut usual, 7, 1, 8, Change::Streamed);
        assert_eq!(permille(&usual, 1, 7), 0, "seven plays are too few");
        observe(&mut usual, 1, 1, 8, Change::Skipped);
        observe(&mut usual, 1, 1, 8, Change::StreamedAfterSkip);
        assert_eq!([7, 8, 0].map(|track| permille(&usual, 1, track)), [100, 998, 0]);
        assert_eq!(permille(&usual, 2, 7), 0, "another surface has its own share");
    }

    #[test]
    fn only_the_latest_plays_count_and_take_memory() {
        let mut usual = UsualSkips::default();
        (1..5_000).for_each(|track| observe(&mut usual, 1, 1, track, Change::Skipped));
        observe(&mut usual, WINDOW, 1, 1, Change::Streamed);
        assert_eq!((permille(&usual, 1, 2), usual.surfaces[&1].tracks.len()), (1, 1));
    }
}
