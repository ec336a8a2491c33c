//! What all cells of a node share, so that a new campaign does not start afresh.

use std::sync::atomic::{AtomicU32, Ordering};

use andante_base::owners;
use andante_campaign::{
    day::DAY_MS,
    protection::FREE_CREDITS_PER_DAY,
    quality::{known::KnownSkips, usual::UsualSkips},
};
use parking_lot::Mutex;

use super::CapMemory;

/// Owners whose names have the same hash share their free protection credits.
const OWNER_SLOTS: usize = 4_096;
/// A slot has the day above these bits, and the credits that were used on it in them.
const USED_BITS: u32 = 8;

/// The knowledge that outlasts a campaign.
#[derive(Debug)]
pub struct NodeMemory {
    pub(super) skips: Mutex<KnownSkips>,
    pub(super) usual_skips: Mutex<UsualSkips>,
    free_credits: Box<[AtomicU32]>,
    pub(super) caps: CapMemory,
}

impl Default for NodeMemory {
    fn default() -> Self {
        Self {
            skips: Mutex::default(),
            usual_skips: Mutex::default(),
            free_credits: (0..OWNER_SLOTS).map(|_| AtomicU32::new(0)).collect(),
            caps: CapMemory::default(),
        }
    }
}

impl NodeMemory {
    /// Whether an owner has a free protection credit left today.
    pub(super) fn has_free_credit(&self, owner: &str, now_ms: u64) -> bool {
        u64::from(used_today(self.slot(owner).load(Ordering::Relaxed), now_ms)) < FREE_CREDITS_PER_DAY
    }

    pub(super) fn use_free_credit(&self, owner: &str, now_ms: u64) {
        let used = |slot: u32| day(now_ms) | (used_today(slot, now_ms) + 1).min(FREE_CREDITS_PER_DAY as u32);
        // The update always returns a value, so it cannot fail.
        let _ = self.slot(owner).try_update(Ordering::Relaxed, Ordering::Relaxed, |slot| Some(used(slot)));
    }

    fn slot(&self, owner: &str) -> &AtomicU32 {
        &self.free_credits[super::track_key(&*owners::normal(owner)) as usize % OWNER_SLOTS]
    }
}

fn day(now_ms: u64) -> u32 {
    ((now_ms / DAY_MS) as u32) << USED_BITS
}

fn used_today(slot: u32, now_ms: u64) -> u32 {
    if slot >> USED_BITS << USED_BITS == day(now_ms) { slot & ((1 << USED_BITS) - 1) } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_owner_has_its_free_credits_once_a_day() {
        let memory = NodeMemory::default();
        for now_ms in [0, 20_000 * DAY_MS] {
            for _ in 0..FREE_CREDITS_PER_DAY {
                assert!(memory.has_free_credit("thrifty", now_ms));
                memory.use_free_credit("thrifty", now_ms);
            }
            (0..1_000).for_each(|_| memory.use_free_credit("thrifty", now_ms));
            assert!(
                !memory.has_free_credit(" thrifty", now_ms + DAY_MS - 1) && memory.has_free_credit("other", now_ms)
            );
        }
    }
}
