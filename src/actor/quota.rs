//! How many actors a shard's supervisor gives work at one tick.
//!
//! A cell suspends itself when its actor or supervisor is two ticks late. A node that started more work than fits into
//! a tick would therefore issue no tokens at all. The supervisor measures the work of each tick and postpones the
//! excess. The cells of postponed actors keep their weights and tokens.

/// Actors per tick, however slow the node is.
const ACTORS_MIN: usize = 32;
/// Actors per tick before anything is measured.
const ACTORS_AT_FIRST: usize = 128;
/// Actors per tick, however quick it is: their grants fit into one entry.
const ACTORS_MAX: usize = 4_096;

/// The number of actors that get work at one tick. It falls quickly while their work takes more than half a tick, and
/// rises slowly while actors have to wait.
pub(super) struct Quota {
    actors: usize,
    tick_ms: u64,
    /// The tick whose actors have not all answered.
    open: Option<Work>,
}

struct Work {
    /// Monotonic time.
    begun_ms: u64,
    /// Other actors had to wait.
    was_limited: bool,
}

impl Quota {
    pub(super) fn new(tick_ms: u64) -> Self {
        Self { actors: ACTORS_AT_FIRST, tick_ms, open: None }
    }

    /// A tick begins: how many actors may get work.
    pub(super) fn begin(&mut self) -> usize {
        if self.open.take().is_some() {
            self.shrink();
        }
        self.actors
    }

    /// Records that the tick that began at this time has sent its messages.
    pub(super) fn given(&mut self, begun_ms: u64, was_limited: bool) {
        self.open = Some(Work { begun_ms, was_limited });
    }

    /// Records that all actors of the tick have answered.
    pub(super) fn done(&mut self, monotonic_ms: u64) {
        match self.open.take() {
            Some(work) if monotonic_ms > work.begun_ms + self.tick_ms / 2 => self.shrink(),
            Some(work) if work.was_limited => self.actors = (self.actors + self.actors / 8).min(ACTORS_MAX),
            _ => {}
        }
    }

    fn shrink(&mut self) {
        self.actors = (self.actors * 2 / 3).max(ACTORS_MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK_MS: u64 = 100;

    /// The longest and the shortest work of 100 ticks with more to do than fits, after 100 such ticks.
    fn work_ms(quota: &mut Quota, actors_per_ms: usize) -> (u64, u64) {
        let mut tick = || {
            let took_ms = (quota.begin() / actors_per_ms) as u64;
            quota.given(0, true);
            if took_ms < TICK_MS {
                quota.done(took_ms);
            }
            took_ms
        };
        let took: Vec<u64> = (0..200).map(|_| tick()).collect();
        took[100..].iter().fold((0, u64::MAX), |(most, least), ms| (most.max(*ms), least.min(*ms)))
    }

    #[test]
    fn work_takes_about_half_a_tick_whatever_the_machine_can_do() {
        let mut quota = Quota::new(TICK_MS);
        for actors_per_ms in [50, 1, 10] {
            let (most_ms, least_ms) = work_ms(&mut quota, actors_per_ms);
            assert!(most_ms <= 60 && least_ms >= 30, "{actors_per_ms}: {least_ms} to {most_ms} ms");
        }
    }

    #[test]
    fn calm_times_are_no_reason_to_take_on_more() {
        let mut quota = Quota::new(TICK_MS);
        for _ in 0..100 {
            assert_eq!(quota.begin(), ACTORS_AT_FIRST);
            quota.given(0, false);
            quota.done(1);
        }
    }
}
