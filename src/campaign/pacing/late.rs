//! Estimates how much a campaign's silent tokens will still bill.
//!
//! A token is *silent* if its hold time has ended without a report of its play, and its late window is open. Its money is
//! free again, but pacing must not spend it twice. Each silent token therefore counts with the chance that it will still
//! bill. The shard learns that chance for each age from all its campaigns. For ages that it has not seen yet, it assumes
//! that the reports are on their way.

use crate::{
    book::{
        Book, CampaignState,
        late::{PERIOD_MS, PERIODS, PLAY},
    },
    day::DAY_MS,
    proto::{Counters, Silences, Spec},
};

/// The chance at an age is known once this many silent tokens have passed that age.
const KNOWN_TOKENS: f64 = 20.0;
/// The share of the reported plays that is assumed to bill, unless the owner expects more. An owner cannot lower it,
/// because that would buy free plays.
const ASSUMED_BILLABLE_SHARE: f64 = 0.8;
/// The share of all placements that is assumed never to be reported.
const ASSUMED_UNREPORTED_SHARE: f64 = 0.1;
/// Further reports are expected in full up to the first age, and no longer from the second.
const EXPECTED_AGE_MS: (f64, f64) = (3.0 * DAY_MS as f64, 7.0 * DAY_MS as f64);
/// That holds only once this share of all placements has been reported. Otherwise the usual delay is still unknown.
const REPORTED_SHARE_MIN: f64 = 0.2;
/// A campaign's tokens are read this many times in its flight, within these bounds on the interval.
const READINGS: u64 = 1_000;
const READING_INTERVAL_MS: (u64, u64) = (1_000, 600_000);

/// What a campaign's silent tokens are expected to bill.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LatePlays {
    /// The money of all of them.
    pub micros: u64,
    /// The part of it that belongs to the current day.
    pub today_micros: u64,
    /// The chance that a token bills which has just become silent.
    pub share: f64,
}

/// Keeps a campaign's [`LatePlays`] up to date. Between two readings of the book, it follows the campaign's counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct LateWatch {
    read: LatePlays,
    /// The time, the day and the counters of that reading.
    at_ms: u64,
    day: Option<u32>,
    counters: Counters,
}

impl LateWatch {
    /// The estimate for a campaign of this book. `day` is the current one, if the campaign has days of its own.
    pub fn update(&mut self, book: &Book, campaign: &CampaignState, day: Option<u32>, now_ms: u64) -> LatePlays {
        let spec = &campaign.spec;
        if campaign.longest_late_window_ms == 0 && spec.late_window_ms == 0 {
            return LatePlays::default();
        }
        let flight_ms = spec.end_ms.saturating_sub(spec.start_ms);
        let interval_ms = (flight_ms / READINGS).clamp(READING_INTERVAL_MS.0, READING_INTERVAL_MS.1);
        if now_ms.abs_diff(self.at_ms) >= interval_ms || day != self.day {
            *self = Self { read: read(book, campaign, day, now_ms), at_ms: now_ms, day, counters: campaign.counters };
        }
        let since = |count: fn(&Counters) -> u64| count(&campaign.counters).saturating_sub(count(&self.counters));
        let expired = since(|counters| counters.expired + counters.billed_late);
        let reported = since(|counters| counters.billed_late + counters.unfunded);
        let added_micros = (expired as f64 * self.read.share * spec.price_micros as f64) as u64;
        let reported_micros = reported.saturating_mul(spec.price_micros);
        LatePlays {
            micros: self.read.micros.saturating_add(added_micros).saturating_sub(reported_micros),
            today_micros: self.read.today_micros.saturating_add(added_micros),
            share: self.read.share,
        }
    }
}

fn read(book: &Book, campaign: &CampaignState, day: Option<u32>, now_ms: u64) -> LatePlays {
    let mut silences = book.silences();
    silences.advance(now_ms);
    let window_ms = campaign.spec.late_window_ms.max(campaign.longest_late_window_ms);
    let chances = chances(&silences, book.punctual_plays(), &campaign.spec, window_ms);
    let ages = chances.iter().rposition(|chance| *chance > 0.0).map_or(0, |last| last + 1);
    let mut all_micros = 0.0;
    let mut today_micros = 0.0;
    for tokens in book.silent_tokens(campaign) {
        let age = (now_ms / PERIOD_MS).saturating_sub(tokens.issued_ms / PERIOD_MS) as usize;
        // Allowances close almost in the order of their numbers.
        if age > ages {
            break;
        }
        let micros = tokens.micros as f64 * chances.get(age).copied().unwrap_or(0.0);
        all_micros += micros;
        if Some(tokens.day) == day {
            today_micros += micros;
        }
    }
    let share = if campaign.spec.late_window_ms > 0 { chances[0] } else { 0.0 };
    LatePlays { micros: all_micros as u64, today_micros: today_micros as u64, share }
}

/// For each age within the window, the chance that a token which is still silent will bill. `punctual` is the weight of the
/// plays that were reported in time.
fn chances(silences: &Silences, punctual: f64, spec: &Spec, window_ms: u64) -> Vec<f64> {
    let ages = ((spec.hold_ms + window_ms).div_ceil(PERIOD_MS) as usize + 1).min(PERIODS);
    let all: f64 = silences.silent.iter().map(|count| *count as f64).sum();

    // For each known age, the share of the silent tokens that reach it in silence, and the share that bill at it.
    let mut known: Vec<(f64, f64)> = Vec::new();
    let mut older = all;
    let mut left = 1.0f64;
    for age in 0..ages {
        older -= silences.silent[age] as f64;
        if older < KNOWN_TOKENS * PLAY as f64 {
            break;
        }
        // The tokens of exactly this age have had about half of their reports with this delay.
        let exposed = older + silences.silent[age] as f64 / 2.0;
        let played = (silences.played[age] as f64 / exposed).min(left);
        known.push((left, played));
        left = (left - played - silences.dropped[age] as f64 / exposed).max(0.0);
    }

    let billable_share = spec.expected_billable_share.max(ASSUMED_BILLABLE_SHARE);
    let placements_each = 1.0 + punctual / billable_share / all.max(PLAY as f64);
    let awaited = (left - ASSUMED_UNREPORTED_SHARE * placements_each).max(0.0) / left.max(f64::MIN_POSITIVE);
    let knows_delay = 1.0 - left / placements_each >= REPORTED_SHARE_MIN;
    let assumed = |age: usize| {
        let in_time = (EXPECTED_AGE_MS.1 - (age as u64 * PERIOD_MS) as f64) / (EXPECTED_AGE_MS.1 - EXPECTED_AGE_MS.0);
        billable_share * awaited * if knows_delay { in_time.clamp(0.0, 1.0) } else { 1.0 }
    };
    let mut chances: Vec<f64> = (0..ages).map(assumed).collect();
    let mut later = chances.get(known.len()).map_or(0.0, |chance| chance * left);
    for (age, (reaching, played)) in known.into_iter().enumerate().rev() {
        later += played;
        chances[age] = if reaching > 0.0 { (later / reaching).min(1.0) } else { 0.0 };
    }
    chances
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW_MS: u64 = 14 * DAY_MS;
    const DELAY: usize = 8;

    /// A shard after some days with 100 silent tokens in each period. Some of them are reported two days later.
    fn after(days: usize, played: u64, dropped: u64) -> Silences {
        let mut silences = Silences::default();
        silences.advance(0);
        silences.silent[..4 * days].fill(100 * PLAY);
        let reported = (4 * days).saturating_sub(DELAY) as u64;
        silences.played[DELAY] = reported * played * PLAY;
        silences.dropped[DELAY] = reported * dropped * PLAY;
        silences
    }

    #[test]
    fn the_chance_is_cautious_until_the_shard_has_seen_how_late_its_reports_are() {
        for (case, silences, punctual_each, young, old) in [
            ("the first campaign", after(0, 0, 0), 0.0, 0.72, 0.72),
            ("a day before the first log", after(1, 0, 0), 0.0, 0.72, 0.72),
            ("no report in ten days", after(10, 0, 0), 0.0, 0.72, 0.72),
            ("complete logs", after(10, 60, 40), 0.0, 0.61, 0.0),
            ("logs without unplayed tracks", after(10, 30, 20), 0.0, 0.3, 0.0),
            ("the first day of punctual reports without unplayed tracks", after(1, 0, 0), 4.0, 0.32, 0.26),
            ("ten days of them", after(10, 0, 0), 4.0, 0.0, 0.0),
        ] {
            let punctual = punctual_each * silences.silent.iter().sum::<u64>() as f64;
            let chances = chances(&silences, punctual, &Spec::default(), WINDOW_MS);
            let found = [chances[0], chances[15]];
            assert!((found[0] - young).abs() < 0.011 && (found[1] - old).abs() < 0.011, "{case}: {found:?}");
        }
    }

    #[test]
    fn an_owner_can_only_raise_the_assumed_chance() {
        let first = |expected_billable_share| {
            chances(&after(0, 0, 0), 0.0, &Spec { expected_billable_share, ..Spec::default() }, WINDOW_MS)[0]
        };
        assert_eq!(first(0.001), first(ASSUMED_BILLABLE_SHARE));
        assert_eq!(first(1.0), 1.0 - ASSUMED_UNREPORTED_SHARE);
    }
}
