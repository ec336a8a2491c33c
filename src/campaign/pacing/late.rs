//! Estimates the chance that a silent token bills in its late window.
//!
//! A shard learns that chance for each age from all its campaigns. For ages that it has not seen yet, it assumes that the
//! reports are on their way.

use crate::{
    book::{
        Book, CampaignState,
        late::{PERIOD_MS, PERIODS, PLAY},
    },
    day::DAY_MS,
    proto::{Silences, Spec},
};

/// The chance at an age is known once this many silent tokens have passed that age.
const KNOWN_TOKENS: f64 = 20.0;
/// The share of the reported plays that is assumed to bill, unless the owner expects more. An owner cannot lower it.
/// Pacing would then set too little money aside for late plays, and they would go unbilled.
const ASSUMED_BILLABLE_SHARE: f64 = 0.8;
/// The share of all placements that is assumed never to be reported.
const ASSUMED_UNREPORTED_SHARE: f64 = 0.1;
/// Reports that are assumed to be on their way are expected in full up to the age `full_ms`. The expectation then falls
/// linearly to 0 at the age `last_ms`.
struct ReportAges {
    full_ms: f64,
    last_ms: f64,
}

/// The ages that normally apply.
const EXPECTED_AGES: ReportAges = ReportAges { full_ms: 3.0 * DAY_MS as f64, last_ms: 7.0 * DAY_MS as f64 };
/// The ages that apply while late reports are rare.
const UNLIKELY_AGES: ReportAges = ReportAges { full_ms: 2.0 * DAY_MS as f64, last_ms: 3.0 * DAY_MS as f64 };
/// Late reports are rare while less than this share of the silent tokens has ever been reported.
const LATE_SHARE_MIN: f64 = 0.1;
/// The ages apply only once this share of all placements has been reported. Until then, the usual delay is unknown.
const REPORTED_SHARE_MIN: f64 = 0.05;

/// The chances of a campaign's silent tokens at one moment.
pub(super) struct Chances {
    /// For each age in periods of `PERIOD_MS`, the chance to bill that the shard has observed.
    learned: Vec<f64>,
    /// For each age, the chance including the reports that are assumed to be on their way.
    assumed: Vec<f64>,
    /// The share of all placements that bills, as far as it is known without the campaign's own reports.
    pub(super) billable_share: f64,
    now_ms: u64,
}

impl Chances {
    /// The chances if no token bills late.
    pub(super) fn none(spec: &Spec, now_ms: u64) -> Self {
        Self { learned: Vec::new(), assumed: Vec::new(), billable_share: spec.expected_billable_share, now_ms }
    }

    /// Estimates the chances from the late reports that the campaign's shard has seen. Without a late window, they are all
    /// 0.
    pub(super) fn of(book: &Book, campaign: &CampaignState, now_ms: u64) -> Self {
        let window_ms = campaign.spec.late_window_ms.max(campaign.longest_late_window_ms);
        if window_ms == 0 {
            return Self::none(&campaign.spec, now_ms);
        }
        let mut silences = book.silences();
        silences.advance(now_ms);
        Self { now_ms, ..chances(&silences, book.punctual_plays(), &campaign.spec, window_ms) }
    }

    /// The chance that a silent token from this time will bill, including the reports that are only assumed.
    pub(super) fn assumed(&self, issued_ms: u64) -> f64 {
        self.assumed.get(self.age(issued_ms)).copied().unwrap_or(0.0)
    }

    /// The chance that a silent token from this time will bill, judging only by the reports that the shard has seen.
    pub(super) fn learned(&self, issued_ms: u64) -> f64 {
        self.learned.get(self.age(issued_ms)).copied().unwrap_or(0.0)
    }

    /// The age beyond which a token has no chance to bill.
    pub(super) fn age_max_ms(&self) -> u64 {
        self.assumed.iter().rposition(|chance| *chance > 0.0).map_or(0, |last| (last as u64 + 2) * PERIOD_MS)
    }

    /// The age of a token in periods of `PERIOD_MS`.
    fn age(&self, issued_ms: u64) -> usize {
        (self.now_ms / PERIOD_MS).saturating_sub(issued_ms / PERIOD_MS) as usize
    }
}

/// What the shard has seen at one age, in shares of all silent tokens.
struct KnownAge {
    /// The share that is still unreported when it reaches this age.
    reaching: f64,
    /// The share whose plays are reported at this age.
    played: f64,
}

/// What the shard has seen of the late reports of its silent tokens.
struct Observed {
    /// The ages that enough tokens have passed, youngest first.
    ages: Vec<KnownAge>,
    /// The share of the silent tokens that is still unreported after all those ages.
    unreported: f64,
}

/// Computes the chance that a token which is still silent will bill, for each age within the late window. Ages are counted in
/// periods of six hours.
///
/// The result has two series. `learned` uses only the ages that enough of the shard's tokens have passed. `assumed` also expects
/// reports at the older ages, about which the shard knows nothing yet. `punctual` counts the plays that were reported in time,
/// in the same unit as `silences`, which is thousandths of a play.
fn chances(silences: &Silences, punctual: f64, spec: &Spec, window_ms: u64) -> Chances {
    let ages = ((spec.hold_ms + window_ms).div_ceil(PERIOD_MS) as usize + 1).min(PERIODS);
    let all_silent: f64 = silences.silent.iter().map(|count| *count as f64).sum();
    let observed = observe_ages(silences, all_silent, ages);

    let assumed_billable_share = spec.expected_billable_share.max(ASSUMED_BILLABLE_SHARE);
    // The placements are the silent tokens, plus those that were reported in time.
    let placements_per_silent_token = 1.0 + punctual / assumed_billable_share / all_silent.max(PLAY as f64);
    let mut assumed = assume_chances(ages, observed.unreported, assumed_billable_share, placements_per_silent_token);

    // Go from the oldest known age to the youngest. The chance at an age is the share that bills at that age or later,
    // divided by the share that reaches the age.
    let after_known_ages = assumed.get(observed.ages.len()).map_or(0.0, |chance| chance * observed.unreported);
    let mut learned = vec![0.0; observed.ages.len()];
    let mut from_this_age = 0.0;
    for (age, KnownAge { reaching, played }) in observed.ages.into_iter().enumerate().rev() {
        let chance = |billing: f64| if reaching > 0.0 { (billing / reaching).min(1.0) } else { 0.0 };
        from_this_age += played;
        learned[age] = chance(from_this_age);
        assumed[age] = chance(from_this_age + after_known_ages);
    }

    let punctual_plays_per_silent_token = assumed_billable_share * (placements_per_silent_token - 1.0);
    let billable_share = (assumed[0] + punctual_plays_per_silent_token) / placements_per_silent_token;
    Chances { learned, assumed, billable_share, now_ms: 0 }
}

/// Measures which share of the silent tokens is reported at each of the first `ages` ages. It stops at the first age that
/// too few tokens have passed. `all_silent` is the weight of the silent tokens of all ages.
fn observe_ages(silences: &Silences, all_silent: f64, ages: usize) -> Observed {
    let mut known = Vec::new();
    let mut older = all_silent;
    let mut unreported = 1.0f64;
    for age in 0..ages {
        older -= silences.silent[age] as f64;
        if older < KNOWN_TOKENS * PLAY as f64 {
            break;
        }
        // Count the tokens of exactly this age by half, because they are halfway through the period on average.
        let exposed = older + silences.silent[age] as f64 / 2.0;
        let played = (silences.played[age] as f64 / exposed).min(unreported);
        known.push(KnownAge { reaching: unreported, played });
        unreported = (unreported - played - silences.dropped[age] as f64 / exposed).max(0.0);
    }
    Observed { ages: known, unreported }
}

/// Returns a silent token's chance to bill for each of the first `ages` ages, assuming that its report is on its way.
/// `unreported` is the share of the silent tokens that has no report after all known ages. Once the usual delay of reports
/// is known, the chance falls with the age as [`ReportAges`] describes.
fn assume_chances(ages: usize, unreported: f64, billable_share: f64, placements_per_silent_token: f64) -> Vec<f64> {
    // Some placements are never reported. Only the rest of the unreported tokens is still awaited.
    let never_reported = ASSUMED_UNREPORTED_SHARE * placements_per_silent_token;
    let awaited = (unreported - never_reported).max(0.0) / unreported.max(f64::MIN_POSITIVE);
    let knows_delay = 1.0 - unreported / placements_per_silent_token >= REPORTED_SHARE_MIN;
    let ReportAges { full_ms, last_ms } = if 1.0 - unreported < LATE_SHARE_MIN { UNLIKELY_AGES } else { EXPECTED_AGES };
    let mut chances = Vec::with_capacity(ages);
    for age in 0..ages {
        let age_ms = (age as u64 * PERIOD_MS) as f64;
        let age_factor = if knows_delay { ((last_ms - age_ms) / (last_ms - full_ms)).clamp(0.0, 1.0) } else { 1.0 };
        chances.push(billable_share * awaited * age_factor);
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
            ("the first day of punctual reports without unplayed tracks", after(1, 0, 0), 4.0, 0.32, 0.0),
            ("ten days of them", after(10, 0, 0), 4.0, 0.0, 0.0),
        ] {
            let punctual = punctual_each * silences.silent.iter().sum::<u64>() as f64;
            let chances = chances(&silences, punctual, &Spec::default(), WINDOW_MS).assumed;
            let found = [chances[0], chances[15]];
            assert!((found[0] - young).abs() < 0.011 && (found[1] - old).abs() < 0.011, "{case}: {found:?}");
        }
    }

    #[test]
    fn an_owner_can_only_raise_the_assumed_chance() {
        let first = |expected_billable_share| {
            chances(&after(0, 0, 0), 0.0, &Spec { expected_billable_share, ..Spec::default() }, WINDOW_MS).assumed[0]
        };
        assert_eq!(first(0.001), first(ASSUMED_BILLABLE_SHARE));
        assert_eq!(first(1.0), 1.0 - ASSUMED_UNREPORTED_SHARE);
    }
}
