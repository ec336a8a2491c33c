//! Learns how often promoted tracks are usually skipped on each surface, and compares a campaign's tracks with that.
//!
//! These counts and those of the book fade only with time, and they are compared when a quality is read. The result
//! therefore does not depend on the order of the reports.
//!
//! A track is compared only with other tracks. Otherwise a disliked track with much traffic would make its own skips
//! look usual. A node learns from the outcomes that its replicas apply, and stores nothing. After a restart, it goes by the
//! shares with which those outcomes were stamped, until it has seen enough plays itself.

use std::collections::BTreeMap;

use crate::{
    book::{
        Played,
        plays::{Change, MEMORY, PLAY, faded, hour},
    },
    proto::{Outcome, TrackPlays},
};

/// With fewer plays of other tracks, the usual share is not known.
const PLAYS_MIN: f64 = 8.0;
/// A further surface replaces the one with the fewest plays. The cluster has half as many at any time.
const SURFACES_MAX: usize = 2_048;
/// A surface remembers at most this many tracks, and at least half as many of the most played ones. Any other track is too
/// rare to move the usual share.
const TRACKS_MAX: usize = 1_000;
/// The weight that counts keep in an hour, as in the book.
const KEPT_EACH_HOUR: f64 = 63.0 / 64.0;
/// Qualities follow the usual share in steps of this size, so that they do not all change with every play.
const SHARE_STEP: f64 = 0.005;

/// The recent plays on each surface.
#[derive(Clone, Debug, Default)]
pub struct UsualSkips {
    surfaces: BTreeMap<u32, Surface>,
    version: u64,
}

#[derive(Clone, Debug, Default)]
struct Surface {
    all: PlayCounts,
    tracks: BTreeMap<u64, PlayCounts>,
    /// The hour since 1970 up to which the counts have faded.
    hour: u32,
    /// The share of skips when the version last rose for this surface.
    announced_share: f64,
}

#[derive(Clone, Copy, Debug, Default)]
struct PlayCounts {
    plays: f64,
    skips: f64,
}

impl PlayCounts {
    /// One assumed skip and one assumed stream keep a few plays from giving a share of 0 or 1.
    fn share(self) -> f64 {
        (self.skips + 1.0) / (self.plays + 2.0)
    }
}

impl Surface {
    fn fade(&mut self, hour: u32) {
        // The clocks of the shards' leaders differ a little. Only a clock that was far ahead moves the hour back.
        if hour == self.hour || hour.saturating_add(1) == self.hour {
            return;
        }
        let kept = KEPT_EACH_HOUR.powf(hour.saturating_sub(self.hour).into());
        for counts in self.tracks.values_mut().chain([&mut self.all]) {
            counts.plays *= kept;
            counts.skips *= kept;
        }
        self.hour = hour;
    }

    fn add(&mut self, track: u64, counts: PlayCounts) {
        if self.tracks.len() >= TRACKS_MAX {
            let mut plays: Vec<f64> = self.tracks.values().map(|counts| counts.plays).collect();
            let (_, median, _) = plays.select_nth_unstable_by(TRACKS_MAX / 2, f64::total_cmp);
            self.tracks.retain(|_, counts| counts.plays > *median);
        }
        for sum in [&mut self.all, self.tracks.entry(track).or_default()] {
            sum.plays += counts.plays;
            sum.skips = (sum.skips + counts.skips).max(0.0);
        }
    }

    /// How often the other tracks are skipped, in thousandths.
    fn permille_beside(&self, track: u64) -> Option<u32> {
        let own = self.tracks.get(&track).copied().unwrap_or_default();
        let others = PlayCounts { plays: self.all.plays - own.plays, skips: self.all.skips - own.skips };
        let permille = (others.share() / SHARE_STEP).round() * (1_000.0 * SHARE_STEP);
        (others.plays >= PLAYS_MIN).then_some((permille as u32).clamp(1, 999))
    }
}

impl UsualSkips {
    /// Counts a play that a book has recorded.
    pub fn observe(&mut self, played: &Played) {
        let counts = match played.change {
            Change::Streamed => PlayCounts { plays: 1.0, skips: 0.0 },
            Change::Skipped => PlayCounts { plays: 1.0, skips: 1.0 },
            Change::StreamedAfterSkip => PlayCounts { plays: 0.0, skips: -1.0 },
            Change::Saved => return,
        };
        let hour = hour(played.at_ms);
        if self.surfaces.len() >= SURFACES_MAX && !self.surfaces.contains_key(&played.surface) {
            self.surfaces.values_mut().for_each(|surface| surface.fade(hour));
            let rarest = self.surfaces.iter().min_by(|a, b| a.1.all.plays.total_cmp(&b.1.all.plays));
            let number = *rarest.expect("the map is full").0;
            self.surfaces.remove(&number);
        }
        let surface = self.surfaces.entry(played.surface).or_default();
        surface.fade(hour);
        surface.add(played.track, counts);
        if (surface.all.share() - surface.announced_share).abs() > 2.0 * SHARE_STEP {
            surface.announced_share = surface.all.share();
            self.version += 1;
        }
    }

    /// A number that rises when a usual share has changed so much that all qualities should be read again.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Tells each outcome how often the other tracks on its surface are skipped, if that is known.
    pub fn stamp(&self, outcomes: &mut [Outcome]) {
        for outcome in outcomes {
            let surface = self.surfaces.get(&outcome.surface).filter(|_| outcome.track != 0);
            outcome.usual_skips_permille = surface.and_then(|of| of.permille_beside(outcome.track)).unwrap_or(0);
        }
    }

    /// Adds up a campaign's counts on all surfaces, with the skips that are usual for them now. The result has one entry
    /// for each track.
    pub fn compare(&self, plays: &[TrackPlays]) -> Vec<TrackPlays> {
        plays.chunk_by(|one, other| one.track == other.track).map(|surfaces| self.sum(surfaces)).collect()
    }

    fn sum(&self, surfaces: &[TrackPlays]) -> TrackPlays {
        let hour = surfaces.iter().map(|counts| counts.hour).max().unwrap_or(0);
        let mut sums = [0u64; 5];
        for counts in surfaces {
            let TrackPlays { plays, skips, saves, compared, usual_skips, .. } = faded(self.with_usual(*counts), hour);
            for (sum, count) in sums.iter_mut().zip([plays, skips, saves, compared, usual_skips]) {
                *sum += u64::from(count);
            }
        }
        // More plays weigh no more than this, so that a busy track is forgotten as soon as any other.
        let weight = u64::from(MEMORY);
        let [plays, skips, saves, compared, usual_skips] =
            sums.map(|sum| (sum * weight / sums[0].max(weight)).min(weight) as u32);
        TrackPlays { track: surfaces[0].track, surface: None, hour, plays, skips, saves, compared, usual_skips }
    }

    fn with_usual(&self, counts: TrackPlays) -> TrackPlays {
        let Some(surface) = counts.surface.and_then(|number| self.surfaces.get(&number)) else { return counts };
        let knows_enough = surface.all.plays >= f64::from(counts.plays.min(MEMORY) / PLAY);
        let Some(permille) = surface.permille_beside(counts.track).filter(|_| knows_enough) else { return counts };
        let usual_skips = (u64::from(counts.plays) * u64::from(permille) / 1_000) as u32;
        TrackPlays { compared: counts.plays, usual_skips, ..counts }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{book::plays::record_on, day::DAY_MS, quality::Qualities};

    fn observe(usual: &mut UsualSkips, count: usize, surface: u32, track: u64, change: Change) {
        (0..count).for_each(|_| usual.observe(&Played { surface, track, change, at_ms: 0 }));
    }

    fn permille(usual: &UsualSkips, surface: u32, track: u64) -> u32 {
        let mut outcomes = [Outcome { surface, track, ..Outcome::default() }];
        usual.stamp(&mut outcomes);
        outcomes[0].usual_skips_permille
    }

    /// A node and a campaign's counts after these reports. Each says whether a track was skipped on a surface.
    fn after(reports: &[(bool, u64, u32)]) -> (UsualSkips, Vec<TrackPlays>) {
        let mut usual = UsualSkips::default();
        let mut plays = Vec::new();
        for &(is_skipped, track, surface) in reports {
            let change = if is_skipped { Change::Skipped } else { Change::Streamed };
            record_on(&mut plays, (track, Some(surface)), change, permille(&usual, surface, track), 0);
            observe(&mut usual, 1, surface, track, change);
        }
        (usual, plays)
    }

    /// Track 1 is skipped nine times in ten, and the others three times. Surface 1 has tracks of its own, and all of them
    /// are skipped nine times.
    fn log() -> Vec<(bool, u64, u32)> {
        let report = |play: u64, track: u64| {
            (play % 10 < if track == 1 || track > 6 { 9 } else { 3 }, track, (track > 6).into())
        };
        (0..500).flat_map(|play| (1..=8).map(move |track| report(play, track))).collect()
    }

    fn held_back(usual: &UsualSkips, plays: &[TrackPlays]) -> Vec<u64> {
        let qualities = Qualities::of(&usual.compare(plays), 0);
        (1..=8).filter(|track| qualities.get(*track).is_held_back(0.3)).collect()
    }

    #[test]
    fn unused_surfaces_make_room() {
        let mut usual = UsualSkips::default();
        for surface in 1..=SURFACES_MAX as u32 + 100 {
            observe(&mut usual, 1, 0, 1, Change::Skipped);
            observe(&mut usual, 1, surface, 1, Change::Skipped);
        }
        assert_eq!((usual.surfaces.len(), usual.surfaces[&0].all.plays as usize), (SURFACES_MAX, SURFACES_MAX + 100));
    }

    #[test]
    fn a_track_is_compared_with_the_other_tracks_on_its_surface() {
        let mut usual = UsualSkips::default();
        observe(&mut usual, 500, 1, 7, Change::Skipped);
        observe(&mut usual, 7, 1, 8, Change::Streamed);
        assert_eq!(permille(&usual, 1, 7), 0, "seven plays are too few");
        observe(&mut usual, 1, 1, 8, Change::Skipped);
        observe(&mut usual, 1, 1, 8, Change::StreamedAfterSkip);
        assert_eq!([7, 8, 0].map(|track| permille(&usual, 1, track)), [100, 999, 0]);
        assert_eq!(permille(&usual, 2, 7), 0, "another surface has its own share");
    }

    #[test]
    fn plays_fade_with_time_and_only_the_most_played_tracks_take_memory() {
        let mut usual = UsualSkips::default();
        observe(&mut usual, 5_000, 1, 1, Change::Streamed);
        (2..5_000).for_each(|track| observe(&mut usual, 1, 1, track, Change::Skipped));
        assert!(usual.surfaces[&1].tracks.len() <= TRACKS_MAX);
        assert_eq!([1, 2].map(|track| permille(&usual, 1, track)), [999, 500]);
        (0..1_000).for_each(|_| {
            usual.observe(&Played { surface: 1, track: 1, change: Change::Streamed, at_ms: 30 * DAY_MS })
        });
        assert_eq!(permille(&usual, 1, 2), 1);
    }

    #[test]
    fn a_restarted_node_goes_by_the_stamps_until_it_has_seen_enough() {
        let (_, plays) = after(&log());
        let mut restarted = UsualSkips::default();
        observe(&mut restarted, 20, 0, 2, Change::Skipped);
        assert_eq!(held_back(&restarted, &plays), [1]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(8))]

        #[test]
        fn qualities_do_not_depend_on_the_order_of_the_reports(shuffled in Just(log()).prop_shuffle()) {
            let mut by_kind = log();
            by_kind.sort_unstable();
            let skips_first: Vec<_> = by_kind.iter().rev().copied().collect();
            let (usual, plays) = after(&log());
            prop_assert_eq!(held_back(&usual, &plays), [1]);
            for reports in [shuffled, by_kind, skips_first] {
                let (other_usual, other_plays) = after(&reports);
                prop_assert_eq!(other_usual.compare(&other_plays), usual.compare(&plays));
            }
        }
    }
}
