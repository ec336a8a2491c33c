//! Keeps the recent histories of busy campaigns decoded, because decoding one costs as much as several outcomes.
//!
//! The histories form a ring, and a hand moves over it as in the clock algorithm. It evicts a history that has been idle
//! for a long time. While the histories take too much memory, it evicts each one that was not used since its last visit.
//! No reply, record or digest depends on which histories are decoded.

use std::{
    collections::{HashMap, VecDeque},
    mem,
    sync::Arc,
};

use super::CampaignId;
use crate::book::{history::recent::Recent, key_hash::KeyState};

/// The most memory that one shard's decoded histories may take. A campaign's history takes 2 KB with five tracks, and 20 KB
/// with 50 tracks and 30 markets.
const BYTES_MAX: usize = 128 << 20;
/// A history is idle after this time without an outcome.
const IDLE_MS: u64 = 600_000;
/// The histories that the hand visits for each new one, so that it keeps up with a growing ring.
const VISITS_PER_INSERT: usize = 2;
/// The histories that it visits at each closing of allowances.
const VISITS_PER_SWEEP: usize = 64;

/// Evicted histories. The caller must encode them.
type Evicted = Vec<(CampaignId, Arc<Recent>)>;

#[derive(Debug, Clone)]
struct Decoded {
    incarnation: u32,
    recent: Arc<Recent>,
    /// Whether the archive has it among its changed records. This saves a search for each outcome.
    is_marked: bool,
    /// Whether it was used since the hand's last visit.
    is_used: bool,
    /// The time of the last visit that found it used.
    used_ms: u64,
    /// Its memory at the last visit.
    bytes: usize,
}

#[derive(Debug, Clone)]
pub(super) struct DecodedHistories {
    /// By the campaign's key. It is never iterated, because its order is not deterministic.
    histories: HashMap<u64, Decoded, KeyState>,
    /// The hand is at the front. The ring may also name histories that were removed.
    ring: VecDeque<CampaignId>,
    bytes: usize,
    bytes_max: usize,
    /// The shard time of the latest sweep.
    now_ms: u64,
}

impl Default for DecodedHistories {
    fn default() -> Self {
        Self { histories: HashMap::default(), ring: VecDeque::new(), bytes: 0, bytes_max: BYTES_MAX, now_ms: 0 }
    }
}

impl DecodedHistories {
    #[inline]
    pub(super) fn contains(&self, id: CampaignId) -> bool {
        self.get(id).is_some()
    }

    #[inline]
    pub(super) fn get(&self, (campaign, incarnation): CampaignId) -> Option<&Arc<Recent>> {
        let decoded = self.histories.get(&campaign).filter(|decoded| decoded.incarnation == incarnation)?;
        Some(&decoded.recent)
    }

    #[inline]
    fn entry(&mut self, (campaign, incarnation): CampaignId) -> Option<&mut Decoded> {
        self.histories.get_mut(&campaign).filter(|decoded| decoded.incarnation == incarnation)
    }

    /// Marks a history as changed. Returns it, and whether it was marked already.
    #[inline]
    pub(super) fn change(&mut self, id: CampaignId) -> Option<(&mut Recent, bool)> {
        let decoded = self.entry(id)?;
        decoded.is_used = true;
        let was_marked = mem::replace(&mut decoded.is_marked, true);
        Some((Arc::make_mut(&mut decoded.recent), was_marked))
    }

    pub(super) fn unmark(&mut self, id: CampaignId) {
        if let Some(decoded) = self.entry(id) {
            decoded.is_marked = false;
        }
    }

    /// Adds a history that is not decoded yet, and makes room for it.
    pub(super) fn insert(&mut self, id: CampaignId, recent: Recent) -> Evicted {
        let (campaign, incarnation) = id;
        let bytes = recent.memory_bytes();
        let mut evicted = Evicted::new();
        // An earlier campaign of the same name may have the place.
        if let Some(earlier) = self.histories.get(&campaign).map(|decoded| (campaign, decoded.incarnation)) {
            evicted.extend(self.remove(earlier).map(|recent| (earlier, recent)));
        }
        self.bytes += bytes;
        self.visit(VISITS_PER_INSERT, &mut evicted);
        let recent = Arc::new(recent);
        let decoded = Decoded { incarnation, recent, is_marked: false, is_used: true, used_ms: self.now_ms, bytes };
        self.histories.insert(campaign, decoded);
        self.ring.push_back(id);
        evicted
    }

    pub(super) fn remove(&mut self, id: CampaignId) -> Option<Arc<Recent>> {
        self.get(id)?;
        let decoded = self.histories.remove(&id.0)?;
        self.bytes -= decoded.bytes;
        Some(decoded.recent)
    }

    /// Moves the hand on at this shard time.
    pub(super) fn sweep(&mut self, now_ms: u64) -> Evicted {
        let mut evicted = Evicted::new();
        self.now_ms = now_ms;
        self.visit(VISITS_PER_SWEEP, &mut evicted);
        evicted
    }

    /// Visits this many histories, and then further ones until the memory is within its limit. That takes at most two
    /// rounds, because a visit clears the mark of use.
    fn visit(&mut self, visits: usize, evicted: &mut Evicted) {
        let mut left = visits.min(self.ring.len());
        while (left > 0 || self.bytes > self.bytes_max)
            && let Some(id) = self.ring.pop_front()
        {
            left = left.saturating_sub(1);
            let is_full = self.bytes > self.bytes_max;
            let now_ms = self.now_ms;
            let Some(decoded) = self.entry(id) else { continue };
            if mem::take(&mut decoded.is_used) {
                decoded.used_ms = now_ms;
                let bytes = decoded.recent.memory_bytes();
                let before = mem::replace(&mut decoded.bytes, bytes);
                self.bytes = self.bytes - before + bytes;
            } else if is_full || now_ms.abs_diff(decoded.used_ms) >= IDLE_MS {
                evicted.extend(self.remove(id).map(|recent| (id, recent)));
                continue;
            }
            self.ring.push_back(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives a campaign an outcome. Returns whether its history had to be decoded.
    fn misses(histories: &mut DecodedHistories, campaign: u64) -> bool {
        let is_missing = !histories.contains((campaign, 1));
        if is_missing {
            histories.insert((campaign, 1), Recent::default());
        }
        histories.change((campaign, 1)).unwrap();
        is_missing
    }

    #[test]
    fn all_campaigns_of_a_full_shard_stay_decoded_while_they_get_outcomes() {
        let mut histories = DecodedHistories::default();
        for round in 0..3 {
            let missed = (0..60_000).filter(|campaign| misses(&mut histories, *campaign)).count();
            assert_eq!(missed, if round == 0 { 60_000 } else { 0 });
            assert_eq!(histories.sweep(round * IDLE_MS), []);
        }
    }

    #[test]
    fn beyond_the_limit_a_busy_campaign_stays_and_rare_ones_leave() {
        let bytes_max = 100 * Recent::default().memory_bytes();
        let mut histories = DecodedHistories { bytes_max, ..DecodedHistories::default() };
        let mut missed = 0;
        for rare in 1..1_000 {
            missed += usize::from(misses(&mut histories, 0));
            assert!(misses(&mut histories, rare));
            assert!(histories.bytes <= bytes_max && histories.ring.len() <= 100);
        }
        assert_eq!(missed, 1);
    }

    #[test]
    fn an_idle_history_and_that_of_an_earlier_incarnation_are_evicted() {
        let mut histories = DecodedHistories::default();
        let ids = |evicted: Evicted| evicted.into_iter().map(|(id, _)| id).collect::<Vec<_>>();
        assert!(misses(&mut histories, 1) && misses(&mut histories, 2));
        assert_eq!(ids(histories.sweep(1)), []);
        assert!(!misses(&mut histories, 2));
        assert_eq!(ids(histories.sweep(1 + IDLE_MS)), [(1, 1)]);
        assert_eq!(ids(histories.insert((2, 2), Recent::default())), [(2, 1)]);
        assert_eq!((histories.ring.len(), histories.bytes), (1, Recent::default().memory_bytes()));
    }
}
