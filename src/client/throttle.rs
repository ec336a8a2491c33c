//! Limits the slates that a client sends to an overloaded node. The Python and Java clients use the same rules.
//!
//! A refusal costs a node a good part of a slate, so only its clients can keep it at its full rate. There is no limit at
//! first. A refusal or a late reply halves the calls in flight, and the limit then doubles every half second. A limit below
//! one is the share of the calls that are sent, which also slows down a fleet of small processes. A refusal cuts that share to
//! a quarter, because each small process gets too few refusals to slow down in time otherwise.

use tokio::time::{Duration, Instant};

/// The time in which the limit doubles. A client that has sent a tenth of its calls sends all again within two seconds.
const DOUBLING: Duration = Duration::from_millis(500);
/// The lowest limit.
const SHARE_MIN: f64 = 1.0 / 64.0;

/// The slate calls of one client to one node.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    in_flight: u32,
    /// When the limit was last cut, and to what.
    cut: Option<(Instant, f64)>,
    /// Below a limit of one, each call adds the limit to this. The call that completes a whole one is sent.
    credit: f64,
    /// When the node last sent a slate or a refusal.
    answered: Option<Instant>,
    /// How long the node took for its latest slate.
    latency: Duration,
}

impl Throttle {
    fn limit(&self, now: Instant) -> f64 {
        self.cut.map_or(f64::INFINITY, |(at, limit)| limit * (now - at).div_duration_f64(DOUBLING).exp2())
    }

    /// Whether another call may be sent.
    pub(super) fn has_room(&mut self, now: Instant) -> bool {
        let limit = self.limit(now);
        if limit >= 1.0 || self.in_flight > 0 {
            return f64::from(self.in_flight + 1) <= limit;
        }
        self.credit += limit;
        let has_room = self.credit >= 1.0;
        self.credit = self.credit.fract();
        has_room
    }

    pub(super) fn begin(&mut self) {
        self.in_flight += 1;
    }

    /// Ends a call, after its result has been noted.
    pub(super) fn end(&mut self) {
        self.in_flight -= 1;
    }

    pub(super) fn note_answer(&mut self, begun: Instant, now: Instant) {
        self.answered = Some(now);
        self.latency = now - begun;
    }

    pub(super) fn note_overloaded(&mut self, begun: Instant, now: Instant) {
        self.answered = Some(now);
        self.cut_limit(begun, now, SHARE_MIN);
    }

    /// Notes a call without an answer in time. A node that is silent altogether is not limited, because its listeners
    /// should move to another node instead of losing their promotion.
    pub(super) fn note_timeout(&mut self, begun: Instant, now: Instant) {
        self.latency = Duration::ZERO;
        if self.answered > Some(begun) {
            self.cut_limit(begun, now, 1.0);
        }
    }

    /// Whether the node has been silent since a call began, although its latest slate took less time.
    pub(super) fn may_be_frozen(&self, begun: Instant, now: Instant) -> bool {
        self.answered <= Some(begun) && self.latency < now - begun
    }

    fn cut_limit(&mut self, begun: Instant, now: Instant, lowest: f64) {
        // A call that was sent before the latest cut says nothing about the new limit.
        if self.cut.is_none_or(|(at, _)| at <= begun) {
            let used = self.limit(now).min(self.in_flight.into());
            let divisor = if used < 2.0 { 4.0 } else { 2.0 };
            self.cut = Some((now, (used / divisor).max(lowest)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Begins calls until there is no room, and returns the number in flight.
    fn fill(throttle: &mut Throttle, now: Instant) -> u32 {
        while throttle.in_flight < 10_000 && throttle.has_room(now) {
            throttle.begin();
        }
        throttle.in_flight
    }

    #[test]
    fn a_burst_of_refusals_halves_the_calls_in_flight_once_and_the_limit_then_doubles() {
        let start = Instant::now();
        let mut throttle = Throttle::default();
        for _ in 0..fill(&mut throttle, start) {
            throttle.note_overloaded(start, start + MS);
            throttle.end();
        }
        assert_eq!(fill(&mut throttle, start + MS), 5_000);
        assert_eq!(fill(&mut throttle, start + MS + DOUBLING), 10_000);
    }

    #[test]
    fn a_small_process_skips_a_share_of_its_calls_and_sends_all_again_within_two_seconds() {
        let mut now = Instant::now();
        let mut throttle = Throttle::default();
        for _ in 0..2 {
            throttle.begin();
            throttle.note_overloaded(now, now);
            throttle.end();
        }
        assert_eq!((0..80).filter(|_| throttle.has_room(now)).count(), 5);
        now += 4 * DOUBLING;
        assert!((0..80).all(|_| throttle.has_room(now)));
    }

    #[test]
    fn timeouts_limit_a_slow_node_but_not_a_silent_one() {
        let start = Instant::now();
        for (has_answered, expected) in [(true, 4), (false, 10_000)] {
            let mut throttle = Throttle::default();
            (0..8).for_each(|_| throttle.begin());
            if has_answered {
                throttle.note_answer(start, start + MS);
            }
            assert_eq!(throttle.may_be_frozen(start, start + 9 * MS), !has_answered);
            throttle.note_timeout(start, start + 9 * MS);
            (0..8).for_each(|_| throttle.end());
            assert_eq!(fill(&mut throttle, start + 9 * MS), expected);
        }
    }
}
