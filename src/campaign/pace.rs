//! How often a campaign's pacing steps. A step costs the same whatever it learns, so that campaigns with little traffic step
//! seldom: many of them cost no more than the traffic that they have.

use crate::pacing::SAMPLES;

/// Steps of pacing in a flight, at least, if there is traffic in all of it.
const STEPS: u64 = 1_000;
/// Longest time between two steps with [`many`] opportunities or more in between.
pub const BUSY_MAX_MS: u64 = 1_000;
/// The same with fewer, at first; it grows as [`many`] does.
const QUIET_MAX_MS: u64 = 30_000;
/// So many opportunities are worth a step at first: pacing learns the values of so many.
pub const MANY: u64 = SAMPLES as u64;

/// Opportunities that are worth a step after so many were seen: the more is known, the less a few of them change.
pub fn many(seen: u64) -> u64 {
    (2 * seen).clamp(MANY, 4 * MANY)
}

/// What is known when a step begins.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    /// The pause before it; 0: it is the first one.
    pub pause_ms: u64,
    /// Time since the last step.
    pub since_ms: u64,
    /// Opportunities in this time.
    pub opportunities: u64,
    /// Opportunities that pacing has learned from, with these.
    pub seen: u64,
}

/// The time until a campaign's next step, at the latest, milliseconds: until there will be [`many`] opportunities again.
pub fn pause_ms(step: Step, tick_ms: u64, flight_ms: u64) -> u64 {
    let Step { pause_ms, since_ms, opportunities, seen } = step;
    let many = many(seen);
    let quiet_max_ms = QUIET_MAX_MS * many / MANY;
    let pause_ms = match opportunities {
        // How much traffic there is will be known with the next step.
        _ if pause_ms == 0 => tick_ms,
        // Steps come at every tick at first, and then ever less often.
        _ if opportunities >= many => (2 * pause_ms).min(BUSY_MAX_MS),
        0 => quiet_max_ms,
        few => (since_ms.saturating_mul(many) / few).clamp(pause_ms.min(quiet_max_ms), quiet_max_ms),
    };
    pause_ms.max(tick_ms).min(flight_ms / STEPS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    /// The first pauses with as many opportunities a second.
    fn pauses(a_second: f64, flight_ms: u64) -> [u64; 6] {
        let mut pause = 0;
        [(); 6].map(|()| {
            // A step without opportunities does not come.
            let since_ms = pause.max((1_000.0 / a_second) as u64);
            let opportunities = (a_second * since_ms as f64 / 1_000.0).round() as u64;
            pause = pause_ms(Step { pause_ms: pause, since_ms, opportunities, seen: 0 }, 100, flight_ms);
            pause
        })
    }

    #[test]
    fn a_campaign_that_has_seen_much_waits_for_more() {
        let pause = |opportunities, seen| {
            pause_ms(Step { pause_ms: 100, since_ms: 8_000, opportunities, seen }, 100, 7 * DAY_MS)
        };
        assert_eq!([8, 16, 32, 1_000].map(|seen| pause(8, seen)), [16_000, 32_000, 64_000, 64_000]);
        assert_eq!([1, 64].map(|opportunities| pause(opportunities, 1_000)), [120_000, 200]);
    }

    #[test]
    fn steps_come_seldom_with_little_traffic_and_often_with_much_of_it_or_in_a_short_flight() {
        assert_eq!(pauses(0.2, DAY_MS), [100, 30_000, 30_000, 30_000, 30_000, 30_000]);
        assert_eq!(pauses(10.0, DAY_MS), [100, 1_600, 1_000, 1_600, 1_000, 1_600]);
        assert_eq!(pauses(1_000.0, DAY_MS), [100, 200, 400, 800, 1_000, 1_000]);
        assert_eq!(pauses(0.2, 600_000), [100, 600, 600, 600, 600, 600]);
        assert_eq!(pauses(1_000.0, 20_000), [20; 6], "a flight of seconds: every tick");
    }
}
