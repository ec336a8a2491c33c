//! Counts the messages that a campaign's actor has not handled yet, so that its cell can detect a hang.

use std::sync::atomic::{AtomicU64, Ordering};

/// The low bits of the word hold the time, and the high bits hold the count.
const TIME_BITS: u32 = 48;
/// An actor with this many pending messages gets no more, which bounds its queue.
const PENDING_MAX: u64 = 16;

/// The number of pending messages, and the monotonic time since which the oldest one has been waiting.
#[derive(Debug, Default)]
pub(super) struct PendingMessages(AtomicU64);

impl PendingMessages {
    /// Returns 0 if no message is pending.
    pub(super) fn since_ms(&self) -> u64 {
        time_ms(self.0.load(Ordering::Relaxed))
    }

    /// Counts a message before it is sent. Returns `false` if too many are pending.
    pub(super) fn admit(&self, monotonic_ms: u64) -> bool {
        let one_more = |word| match count(word) {
            0 => Some(pack(1, monotonic_ms)),
            PENDING_MAX.. => None,
            before => Some(pack(before + 1, time_ms(word))),
        };
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok()
    }

    /// Records that a message was handled. The next one waits from now on. Returns the previous time.
    pub(super) fn handled(&self, monotonic_ms: u64) -> u64 {
        let one_less = |word| Some(if count(word) > 1 { pack(count(word) - 1, monotonic_ms) } else { 0 });
        let (Ok(before) | Err(before)) = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
        time_ms(before)
    }

    /// Resets the count for a new actor.
    pub(super) fn clear(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

fn pack(count: u64, since_ms: u64) -> u64 {
    count << TIME_BITS | since_ms.max(1)
}

fn count(word: u64) -> u64 {
    word >> TIME_BITS
}

fn time_ms(word: u64) -> u64 {
    word & ((1 << TIME_BITS) - 1)
}
