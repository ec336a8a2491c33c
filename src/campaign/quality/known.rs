//! Remembers which tracks listeners skip, beyond the campaign that has found it out.
//!
//! A node learns from the qualities in all its cells, so it knows every campaign that it scores or has a replica of. It
//! stores nothing. A campaign's own plays soon take over, so that a rival cannot harm it by promoting its track to the
//! wrong listeners.

use std::collections::BTreeMap;

use super::{Qualities, Quality, plays::Recent};
use crate::{day::DAY_MS, proto::TrackPlays, token::TRACK_MASK};

/// A smaller excess of skips is not worth remembering.
const EXCESS_MIN: f32 = 0.1;
/// A track is remembered for about as long as its campaign's own counts would hold it back.
const REMEMBERED_MS: u64 = 4 * DAY_MS;
/// With this many recent plays of a track, a campaign no longer needs those of others.
const OWN_PLAYS: f64 = 20.0;
/// The most tracks. They take about 6 MB.
const TRACKS_MAX: usize = 100_000;

#[derive(Clone, Copy, Debug)]
struct Finding {
    campaign: u64,
    quality: Quality,
    until_ms: u64,
}

/// The worst recent quality of each track that is skipped too often.
#[derive(Debug, Default)]
pub struct KnownSkips {
    tracks: BTreeMap<u64, Finding>,
    /// When the expired tracks were last removed.
    swept_ms: u64,
}

impl KnownSkips {
    /// Learns that a campaign's qualities have changed.
    pub fn observe(&mut self, campaign: u64, before: &Qualities, after: &Qualities, now_ms: u64) {
        let is_evidence = |quality: &Quality| !quality.is_inherited && quality.excess_skips >= EXCESS_MIN;
        for (track, _) in before.tracks().iter().filter(|(_, quality)| is_evidence(quality)) {
            if self.tracks.get(track).is_some_and(|known| known.campaign == campaign) {
                self.tracks.remove(track);
            }
        }
        if now_ms >= self.swept_ms + DAY_MS {
            self.tracks.retain(|_, known| known.until_ms > now_ms);
            self.swept_ms = now_ms;
        }
        for &(track, quality) in after.tracks().iter().filter(|(_, quality)| is_evidence(quality)) {
            let has_place = match self.tracks.get(&track) {
                Some(known) => known.until_ms <= now_ms || known.quality.excess_skips <= quality.excess_skips,
                None => self.tracks.len() < TRACKS_MAX,
            };
            if has_place {
                self.tracks.insert(track, Finding { campaign, quality, until_ms: now_ms + REMEMBERED_MS });
            }
        }
    }

    /// Completes the `own` qualities of a campaign with these tracks and these plays.
    pub fn inherit(
        &self,
        campaign: u64,
        own: Qualities,
        tracks: &[u64],
        plays: &[TrackPlays],
        now_ms: u64,
    ) -> Qualities {
        let mut inherited = BTreeMap::new();
        for track in tracks.iter().take_while(|_| !self.tracks.is_empty()).map(|track| track & TRACK_MASK) {
            let Some(known) = self.tracks.get(&track).filter(|known| known.until_ms > now_ms) else { continue };
            let counts = plays.binary_search_by_key(&track, |counts| counts.track).ok().map(|at| &plays[at]);
            let own_plays = counts.map_or(0.0, |counts| Recent::of(counts, now_ms).plays);
            // A campaign can have the key of a deleted one, whose plays it lacks.
            let is_own = known.campaign == campaign && counts.is_some();
            if !is_own && own_plays < OWN_PLAYS && known.quality.excess_skips > own.get(track).excess_skips {
                inherited.insert(track, Quality { is_inherited: true, ..known.quality });
            }
        }
        if inherited.is_empty() {
            return own;
        }
        own.tracks().iter().for_each(|&(track, quality)| _ = inherited.entry(track).or_insert(quality));
        inherited.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::book::plays::{Change, record};

    const TRACK: u64 = 7;

    fn played(plays: u32, change: Change) -> Vec<TrackPlays> {
        let mut tracks = Vec::new();
        (0..plays).for_each(|_| record(&mut tracks, TRACK, change, 200, 0));
        tracks
    }

    fn is_held_back(known: &KnownSkips, plays: &[TrackPlays], now_ms: u64) -> bool {
        known.inherit(2, Qualities::of(plays, now_ms), &[TRACK], plays, now_ms).get(TRACK).is_held_back(0.3)
    }

    #[test]
    fn another_campaign_holds_a_skipped_track_back_until_it_knows_better_or_the_finding_is_old() {
        let mut known = KnownSkips::default();
        let skipped = Qualities::of(&played(30, Change::Skipped), 0);
        known.observe(1, &Qualities::default(), &skipped, 0);
        assert!(is_held_back(&known, &[], 0) && is_held_back(&known, &played(19, Change::Streamed), 0));
        assert!(!is_held_back(&known, &played(20, Change::Streamed), 0));
        assert!(!is_held_back(&known, &[], REMEMBERED_MS));
        known.observe(1, &skipped, &Qualities::default(), 0);
        assert!(!is_held_back(&known, &[], 0), "the first campaign has seen the track recover");
    }

    #[test]
    fn neither_an_inherited_nor_a_milder_quality_replaces_a_finding() {
        let mut known = KnownSkips::default();
        let none = Qualities::default();
        known.observe(1, &none, &Qualities::of(&played(30, Change::Skipped), 0), 0);
        known.observe(3, &none, &Qualities::of(&played(2, Change::Skipped), 0), 0);
        assert!(is_held_back(&known, &[], 0));
        let inherited = known.inherit(2, none.clone(), &[TRACK], &[], 0);
        known.observe(2, &none, &inherited, REMEMBERED_MS - 1);
        assert!(!is_held_back(&known, &[], REMEMBERED_MS));
    }
}
