//! Finds out whether a campaign's daily cap keeps it from spending its budget by the end of its flight.

use andante_base::calendar;
use andante_campaign::{day::Today, proto::Spec};

/// A daily cap that is too low for the rest of the budget. All amounts are in plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LowCap {
    /// What the rest of the budget pays for.
    pub left: u64,
    /// What the caps of today and of all later days of the flight allow.
    pub allowed: u64,
    /// The lowest cap that would allow all that is left.
    pub needed: u64,
}

impl LowCap {
    /// Returns `None` if the campaign has no cap, if its cap is high enough, or if its flight is over.
    pub fn of(spec: &Spec, settled_micros: u64, today: Today, now_ms: u64) -> Option<Self> {
        if spec.daily_cap_micros == 0 || now_ms >= spec.end_ms {
            return None;
        }
        let last_day = calendar::day_at(&calendar::stored_zone(&spec.time_zone), spec.end_ms - 1);
        let later_days = u64::from(last_day.saturating_sub(today.day.number));
        let price_micros = spec.price_micros.max(1);
        let left = spec.budget_micros.saturating_sub(settled_micros) / price_micros;
        let allowed = (spec.daily_cap_micros / price_micros)
            .saturating_mul(later_days)
            .saturating_add(spec.daily_cap_micros.saturating_sub(today.settled_micros) / price_micros);
        let with_today = (left + today.settled_micros.div_ceil(price_micros)).div_ceil(later_days + 1);
        // After a cut of the cap, today may have spent more than the later days need.
        let needed = if later_days > 0 { with_today.min(left.div_ceil(later_days)) } else { with_today };
        (allowed < left).then_some(Self { left, allowed, needed })
    }
}

#[cfg(test)]
mod tests {
    use andante_campaign::{day::DAY_MS, proto::Day};

    use super::*;

    /// The finding for a budget of 1,000 plays on day 100. The amounts are in plays.
    fn low_cap(cap: u64, end_ms: u64, settled: u64, settled_today: u64) -> Option<LowCap> {
        let spec =
            Spec { budget_micros: 10_000, price_micros: 10, daily_cap_micros: cap * 10, end_ms, ..Spec::default() };
        let day = Day { number: 100, ends_ms: 101 * DAY_MS };
        let starts_ms = 100 * DAY_MS;
        LowCap::of(&spec, settled * 10, Today { day, starts_ms, settled_micros: settled_today * 10 }, starts_ms + 5)
    }

    #[test]
    fn the_needed_cap_is_the_lowest_one_that_reaches_the_budget() {
        for (case, end_ms, settled, settled_today, allowed, needed) in [
            ("ten whole days", 110 * DAY_MS, 0, 0, 200, 100),
            ("a part of a day has a whole cap", 110 * DAY_MS + 1, 0, 0, 220, 91),
            ("a part of today's cap is spent", 110 * DAY_MS, 505, 15, 185, 51),
            ("today has spent more than the cap", 110 * DAY_MS, 550, 400, 180, 50),
            ("the last day", 101 * DAY_MS, 900, 15, 5, 115),
        ] {
            let with_cap = |cap| low_cap(cap, end_ms, settled, settled_today);
            assert_eq!(with_cap(20), Some(LowCap { left: 1_000 - settled, allowed, needed }), "{case}");
            assert!(with_cap(needed - 1).is_some() && with_cap(needed).is_none(), "{case}");
        }
    }

    #[test]
    fn nothing_is_found_without_a_cap_or_after_the_flight() {
        assert_eq!([low_cap(0, 110 * DAY_MS, 0, 0), low_cap(20, 100 * DAY_MS + 5, 0, 0)], [None, None]);
    }
}
