//! Messages that a campaign's actor has not answered: by them its cell sees that it hangs.

use std::sync::atomic::{AtomicU64, Ordering};

/// Bits of the moment; the number of messages is above them.
const MOMENT_BITS: u32 = 48;
/// An actor that owes so many answers hangs: it gets no more messages, so its queue is bounded.
const OWED_MAX: u64 = 16;

/// How many answers an actor owes, and since when it has had the oldest of these messages, monotonic time.
#[derive(Debug, Default)]
pub(super) struct Asked(AtomicU64);

impl Asked {
    /// The moment of an actor that owes nothing is 0.
    pub(super) fn since_ms(&self) -> u64 {
        moment(self.0.load(Ordering::Relaxed))
    }

    /// Counts a message before it is sent. Returns `false` if the actor owes too many answers to get it.
    pub(super) fn ask(&self, monotonic_ms: u64) -> bool {
        let one_more = |asked| match owed(asked) {
            0 => Some(pack(1, monotonic_ms)),
            OWED_MAX.. => None,
            before => Some(pack(before + 1, moment(asked))),
        };
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok()
    }

    /// A message was handled; the next one counts from now. Returns the moment until now.
    pub(super) fn answer(&self, monotonic_ms: u64) -> u64 {
        let one_less = |asked| Some(if owed(asked) > 1 { pack(owed(asked) - 1, monotonic_ms) } else { 0 });
        let (Ok(before) | Err(before)) = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
        moment(before)
    }

    /// Another actor begins.
    pub(super) fn clear(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

fn pack(owed: u64, since_ms: u64) -> u64 {
    owed << MOMENT_BITS | since_ms.max(1)
}

fn owed(asked: u64) -> u64 {
    asked >> MOMENT_BITS
}

fn moment(asked: u64) -> u64 {
    asked & ((1 << MOMENT_BITS) - 1)
}
