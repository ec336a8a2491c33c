//! Remembers which tracks listeners skip, beyond the campaign that has found it out.
//!
//! A node learns from the qualities in all its cells, so it knows every campaign that it scores or has a replica of. It
//! stores nothing. A finding applies to the campaigns of the same owner, and to those with the same targeting. A label
//! therefore cannot harm a rival by promoting the rival's track to the wrong listeners.

use std::collections::BTreeMap;

use super::{Qualities, Quality, plays::Recent};
use crate::{book::plays::PLAY, day::DAY_MS, proto::TrackPlays, token::TRACK_MASK};

/// A smaller excess of skips is not worth remembering.
const EXCESS_MIN: f32 = 0.1;
/// A track is remembered for about as long as its campaign's own counts would hold it back.
const REMEMBERED_MS: u64 = 4 * DAY_MS;
/// With this many recent plays of a track, a campaign no longer needs those of others.
const OWN_PLAYS: f64 = 20.0;
/// Counts with fewer plays are forgotten.
const PLAYS_MIN: f64 = 0.5;
/// The most campaigns whose plays of one track are added up.
const POOLED_MAX: usize = 64;
/// The most findings, and the most counts. Together they take about 15 MB.
const ENTRIES_MAX: usize = 100_000;

/// A campaign, as hashes.
#[derive(Clone, Copy, Debug)]
pub struct Booking {
    /// It differs from that of a deleted campaign with the same name.
    pub campaign: u64,
    /// Its owner.
    pub owner: u64,
    /// Its markets and surfaces.
    pub targeting: u64,
}

impl Booking {
    fn scopes(self) -> [u64; 2] {
        [self.owner, self.targeting]
    }
}

#[derive(Clone, Copy, Debug)]
struct Finding {
    /// The campaign whose plays show it, or `None` if it comes from the sum of several.
    campaign: Option<u64>,
    quality: Quality,
    until_ms: u64,
}

/// The worst recent quality of each track that is skipped too often.
#[derive(Debug, Default)]
pub struct KnownSkips {
    /// The key is a track with an owner or a targeting.
    findings: BTreeMap<(u64, u64), Finding>,
    /// The counts of campaigns that have played a track too rarely to judge it. The key is track, owner and campaign.
    few_plays: BTreeMap<(u64, u64, u64), TrackPlays>,
    /// When the expired entries were last removed.
    swept_ms: u64,
}

impl KnownSkips {
    /// Learns that a campaign's qualities have changed.
    pub fn observe(&mut self, booking: Booking, before: &Qualities, after: &Qualities, now_ms: u64) {
        if now_ms >= self.swept_ms + DAY_MS {
            self.findings.retain(|_, known| known.until_ms > now_ms);
            self.few_plays.retain(|_, counts| Recent::of(counts, now_ms).plays >= PLAYS_MIN);
            self.swept_ms = now_ms;
        }
        for scope in booking.scopes() {
            for (track, _) in before.tracks().iter().filter(|(_, quality)| is_evidence(*quality)) {
                self.withdraw((*track, scope), Some(booking.campaign));
            }
            for &(track, quality) in after.tracks() {
                self.remember((track, scope), Some(booking.campaign), quality, now_ms);
            }
        }
    }

    /// Adds a campaign's plays to those of its owner's other campaigns. Splitting or rebooking a campaign would otherwise
    /// keep each count too small to show anything.
    pub fn pool(&mut self, booking: Booking, plays: &[TrackPlays], now_ms: u64) {
        for counts in plays.iter().filter(|counts| counts.plays < OWN_PLAYS as u32 * PLAY) {
            let track = counts.track;
            let owner = booking.owner;
            let key = (track, owner, booking.campaign);
            let is_new = match self.few_plays.get(&key) {
                Some(known) => known != counts,
                None => self.few_plays.len() < ENTRIES_MAX && Recent::of(counts, now_ms).plays >= PLAYS_MIN,
            };
            if !is_new {
                continue;
            }
            self.few_plays.insert(key, *counts);
            let pooled = self.few_plays.range((track, owner, 0)..=(track, owner, u64::MAX)).take(POOLED_MAX);
            if pooled.clone().nth(1).is_some() {
                let quality = Quality::of(&Recent::sum(pooled.map(|(_, counts)| Recent::of(counts, now_ms))));
                self.withdraw((track, owner), None);
                self.remember((track, owner), None, quality, now_ms);
            }
        }
    }

    fn withdraw(&mut self, key: (u64, u64), campaign: Option<u64>) {
        if self.findings.get(&key).is_some_and(|known| known.campaign == campaign) {
            self.findings.remove(&key);
        }
    }

    fn remember(&mut self, key: (u64, u64), campaign: Option<u64>, quality: Quality, now_ms: u64) {
        let has_place = || match self.findings.get(&key) {
            Some(known) => known.until_ms <= now_ms || known.quality.excess_skips <= quality.excess_skips,
            None => self.findings.len() < ENTRIES_MAX,
        };
        if is_evidence(quality) && has_place() {
            self.findings.insert(key, Finding { campaign, quality, until_ms: now_ms + REMEMBERED_MS });
        }
    }

    /// Completes the `own` qualities of a campaign with these tracks and these plays.
    pub fn inherit(
        &self,
        booking: Booking,
        own: Qualities,
        tracks: &[u64],
        plays: &[TrackPlays],
        now_ms: u64,
    ) -> Qualities {
        let mut inherited = BTreeMap::new();
        for track in tracks.iter().take_while(|_| !self.findings.is_empty()).map(|track| track & TRACK_MASK) {
            let found = booking.scopes().into_iter().filter_map(|scope| self.findings.get(&(track, scope)));
            let of_others = found.filter(|known| known.until_ms > now_ms && known.campaign != Some(booking.campaign));
            let qualities = of_others.map(|known| known.quality);
            let Some(worst) = qualities.max_by(|one, other| one.excess_skips.total_cmp(&other.excess_skips)) else {
                continue;
            };
            let counts = plays.binary_search_by_key(&track, |counts| counts.track).ok().map(|at| &plays[at]);
            let own_plays = counts.map_or(0.0, |counts| Recent::of(counts, now_ms).plays);
            if own_plays < OWN_PLAYS && worst.excess_skips > own.get(track).excess_skips {
                inherited.insert(track, Quality { is_inherited: true, ..worst });
            }
        }
        if inherited.is_empty() {
            return own;
        }
        own.tracks().iter().for_each(|&(track, quality)| _ = inherited.entry(track).or_insert(quality));
        inherited.into_iter().collect()
    }
}

fn is_evidence(quality: Quality) -> bool {
    !quality.is_inherited && quality.excess_skips >= EXCESS_MIN
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::book::plays::{Change, record};

    const TRACK: u64 = 7;
    const NEW: Booking = booking(0);

    const fn booking(campaign: u64) -> Booking {
        Booking { campaign, owner: 100, targeting: 200 }
    }

    fn played(plays: u32, change: Change) -> Vec<TrackPlays> {
        let mut tracks = Vec::new();
        (0..plays).for_each(|_| record(&mut tracks, TRACK, change, 200, 0));
        tracks
    }

    fn is_held_back(known: &KnownSkips, plays: &[TrackPlays], now_ms: u64) -> bool {
        known.inherit(NEW, Qualities::of(plays, now_ms), &[TRACK], plays, now_ms).get(TRACK).is_held_back(0.3)
    }

    #[test]
    fn another_campaign_holds_a_skipped_track_back_until_it_knows_better_or_the_finding_is_old() {
        let mut known = KnownSkips::default();
        let skipped = Qualities::of(&played(30, Change::Skipped), 0);
        known.observe(booking(1), &Qualities::default(), &skipped, 0);
        assert!(is_held_back(&known, &[], 0) && is_held_back(&known, &played(19, Change::Streamed), 0));
        assert!(!is_held_back(&known, &played(20, Change::Streamed), 0));
        assert!(!is_held_back(&known, &[], REMEMBERED_MS));
        known.observe(booking(1), &skipped, &Qualities::default(), 0);
        assert!(!is_held_back(&known, &[], 0), "the first campaign has seen the track recover");
    }

    #[test]
    fn neither_an_inherited_nor_a_milder_quality_replaces_a_finding() {
        let mut known = KnownSkips::default();
        let none = Qualities::default();
        known.observe(booking(1), &none, &Qualities::of(&played(30, Change::Skipped), 0), 0);
        known.observe(booking(3), &none, &Qualities::of(&played(2, Change::Skipped), 0), 0);
        assert!(is_held_back(&known, &[], 0));
        let inherited = known.inherit(NEW, none.clone(), &[TRACK], &[], 0);
        known.observe(NEW, &none, &inherited, REMEMBERED_MS - 1);
        assert!(!is_held_back(&known, &[], REMEMBERED_MS));
    }

    #[test]
    fn the_skips_that_a_rival_gets_from_other_listeners_do_not_count() {
        for (owner, targeting, counts) in [(100, 201, true), (101, 200, true), (101, 201, false)] {
            let mut known = KnownSkips::default();
            let skipped = Qualities::of(&played(30, Change::Skipped), 0);
            known.observe(Booking { campaign: 1, owner, targeting }, &Qualities::default(), &skipped, 0);
            assert_eq!(is_held_back(&known, &[], 0), counts, "{owner} {targeting}");
        }
    }

    #[test]
    fn the_few_plays_of_an_owners_campaigns_add_up_and_count_once() {
        let mut known = KnownSkips::default();
        (0..10).for_each(|_| known.pool(booking(1), &played(1, Change::Skipped), 0));
        (2..10).for_each(|at| known.pool(Booking { owner: at, ..booking(at) }, &played(1, Change::Skipped), 0));
        assert!(!is_held_back(&known, &[], 0));
        (10..16).for_each(|at| known.pool(booking(at), &played(1, Change::Skipped), 0));
        assert!(is_held_back(&known, &[], 0));
        (20..30).for_each(|at| known.pool(booking(at), &played(1, Change::Streamed), 0));
        assert!(!is_held_back(&known, &[], 0));
    }
}
