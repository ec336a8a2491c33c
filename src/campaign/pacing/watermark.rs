//! Distinguishes the tokens that normally go unreported from those whose reports are missing, as in an outage.
//!
//! A *cohort* is a run of tokens whose hold times have ended. Neighbouring cohorts are joined unless their shares of
//! reported tokens clearly differ. The *usual* share is that of the better reported cohorts, because a stalled pipeline can
//! only lower it. A cohort that is far below the usual share is a *gap*. The *watermark* is the end of the latest cohort
//! that is no gap.
//!
//! A cohort weighs as much as its recent reports. A gap without reports therefore never becomes usual, and one with a few
//! stragglers does so only after many days. If a third of the reports stop for good, it takes about two and a half days.

use crate::{day::HOUR_MS, proto::Cohort};

/// Two cohorts clearly differ if their log-likelihood ratio reaches this value. If 95 % of the tokens are usually
/// reported, four silent ones in a row reach it.
const EVIDENCE_MIN: f64 = 7.0;
/// The usual share is a weighted quantile. The best reported cohorts that hold this part of all weight reach or exceed it.
const BETTER_PART: f64 = 0.25;
/// A gap has less than this part of the usual share.
const GAP_BELOW: f64 = 0.85;
/// Reports have stopped altogether below this part of the usual share.
const STOPPED_BELOW: f64 = 0.1;
/// A gap of this length has lasted longer than any daily rhythm.
const LASTING_MS: u64 = 30 * HOUR_MS;
/// A cohort of at least this many tokens can be a gap even before a new campaign has a usual share.
const FIRST_TOKENS_MIN: u64 = 10;
/// Such a cohort is a gap if at most this share of it was reported. The limit decays as the campaign gets older.
const FIRST_SHARE_MIN: f64 = 0.05;

impl Cohort {
    /// Appends a later cohort.
    pub(super) fn append(&mut self, later: &Self) {
        self.until_ms = self.until_ms.max(later.until_ms);
        self.tokens += later.tokens;
        self.silent += later.silent;
        self.billed += later.billed;
    }

    /// Whether a stored cohort is plausible.
    pub(super) fn is_sound(&self) -> bool {
        const TOKENS_MAX: u64 = 1 << 48;
        (1..TOKENS_MAX).contains(&self.tokens)
            && self.silent.max(self.billed) <= self.tokens
            && self.from_ms <= self.until_ms
    }

    pub(super) fn reported_share(&self) -> f64 {
        1.0 - self.silent as f64 / self.tokens as f64
    }

    /// Whether the cohort spans more time than a daily pause of the reports could explain.
    pub(super) fn is_lasting(&self) -> bool {
        self.until_ms - self.from_ms >= LASTING_MS
    }

    /// The log-likelihood of the cohort's reports, if each of its tokens had the same chance of being reported.
    fn likelihood(&self) -> f64 {
        let of = |count: u64| if count > 0 { count as f64 * (count as f64 / self.tokens as f64).ln() } else { 0.0 };
        of(self.silent) + of(self.tokens - self.silent)
    }

    /// The number of the cohort's reports, each decayed by the age of its token.
    fn weight(&self, now_ms: u64, memory_ms: f64) -> f64 {
        let length = (self.until_ms - self.from_ms).max(1) as f64 / memory_ms;
        // This is the mean decay relative to the cohort's end, if its tokens are spread evenly over its length.
        let mean_within = -(-length).exp_m1() / length;
        (self.tokens - self.silent) as f64 * faded(self.until_ms, now_ms, memory_ms) * mean_within
    }
}

/// The factor by which something that happened at `at_ms` has decayed by now.
fn faded(at_ms: u64, now_ms: u64, memory_ms: f64) -> f64 {
    // The lower bound keeps the last reports before a long silence from losing all weight.
    (-(now_ms.saturating_sub(at_ms) as f64) / memory_ms).exp().max(1e-100)
}

/// Repeatedly joins the two most similar neighbours. It stops when at most `count_max` cohorts are left, and the
/// log-likelihood ratio of every two neighbours is at least `evidence`.
pub(super) fn join(cohorts: &mut Vec<Cohort>, count_max: usize, evidence: f64) {
    let difference = |pair: &[Cohort]| {
        let mut both = pair[0];
        both.append(&pair[1]);
        pair[0].likelihood() + pair[1].likelihood() - both.likelihood()
    };
    let mut differences: Vec<f64> = cohorts.windows(2).map(difference).collect();
    while let Some(at) = (0..differences.len()).min_by(|a, b| differences[*a].total_cmp(&differences[*b]))
        && (cohorts.len() > count_max || differences[at] < evidence)
    {
        let later = cohorts.remove(at + 1);
        cohorts[at].append(&later);
        differences.remove(at);
        // Only the differences between the joined cohort and its two neighbours have changed.
        for changed in at.saturating_sub(1)..differences.len().min(at + 1) {
            differences[changed] = difference(&cohorts[changed..]);
        }
    }
}

/// Where a campaign's reports are missing.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Watermark {
    /// Tokens up to this time were reported in their usual numbers, apart from the gaps. It is 0 if none were.
    pub(super) at_ms: u64,
    /// The gaps, oldest first.
    pub(super) gaps: Vec<Cohort>,
    /// The usual share of reported tokens.
    pub(super) usual: f64,
}

impl Watermark {
    /// Finds the gaps among these cohorts, which must be oldest first. Reports lose two thirds of their weight in `memory_ms`.
    pub(super) fn of(mut cohorts: Vec<Cohort>, now_ms: u64, memory_ms: f64) -> Self {
        join(&mut cohorts, usize::MAX, EVIDENCE_MIN);
        let Some(first) = cohorts.first() else { return Self::default() };
        let least = FIRST_SHARE_MIN * faded(first.from_ms, now_ms, memory_ms);
        let usual = usual_share(&cohorts, now_ms, memory_ms);
        let mut watermark = Self { usual, ..Self::default() };
        for cohort in cohorts {
            let share = cohort.reported_share();
            let is_below_usual = share < GAP_BELOW * usual;
            let is_almost_unreported = share <= least && cohort.tokens >= FIRST_TOKENS_MIN;
            if is_below_usual || is_almost_unreported {
                watermark.gaps.push(cohort);
            } else {
                watermark.at_ms = cohort.until_ms;
            }
        }
        watermark
    }

    /// The gap of the tokens that were issued at this time.
    pub(super) fn gap_at(&self, issued_ms: u64) -> Option<&Cohort> {
        self.gaps.iter().rfind(|gap| (gap.from_ms..=gap.until_ms).contains(&issued_ms))
    }

    /// Whether later tokens than those of this gap were reported in their usual numbers.
    pub(super) fn has_passed(&self, gap: &Cohort) -> bool {
        self.at_ms > gap.until_ms
    }

    /// Whether more than a few stragglers of this gap were reported.
    pub(super) fn is_partial(&self, gap: &Cohort) -> bool {
        gap.reported_share() > STOPPED_BELOW * self.usual
    }

    /// Whether the reports of the latest tokens are missing.
    pub(super) fn is_stalled(&self) -> bool {
        self.gaps.last().is_some_and(|gap| !self.has_passed(gap))
    }
}

/// Returns the usual share of reported tokens. It goes through the cohorts from the best reported one downwards, and takes
/// the share of the cohort at which [`BETTER_PART`] of all weight is reached.
fn usual_share(cohorts: &[Cohort], now_ms: u64, memory_ms: f64) -> f64 {
    let mut shares: Vec<(f64, f64)> =
        cohorts.iter().map(|cohort| (cohort.reported_share(), cohort.weight(now_ms, memory_ms))).collect();
    shares.sort_unstable_by(|a, b| b.0.total_cmp(&a.0));
    let mut wanted = BETTER_PART * shares.iter().map(|(_, weight)| weight).sum::<f64>();
    for (share, weight) in shares {
        wanted -= weight;
        if wanted <= 0.0 {
            return share;
        }
    }
    0.0
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MEMORY: f64 = 36.0;

    /// One cohort of 100 tokens for each hour. A run has a number of hours, and the reports of each.
    fn hourly(runs: &[(usize, u64)]) -> Vec<Cohort> {
        let hours = runs.iter().flat_map(|(hours, reported)| std::iter::repeat_n(*reported, *hours));
        let cohort =
            |(at, reported)| Cohort { from_ms: at, until_ms: at, tokens: 100, silent: 100 - reported, billed: 0 };
        (1..).zip(hours).map(cohort).collect()
    }

    #[test]
    fn the_watermark_moves_only_with_the_usual_number_of_reports() {
        for (case, runs, at, gaps) in [
            ("complete reports", &[(48, 100)][..], 48, 0),
            ("no reports of unplayed tracks", &[(48, 20)], 48, 0),
            ("a little more silence", &[(24, 95), (24, 88)], 48, 0),
            ("a stall", &[(24, 95), (24, 0)], 24, 1),
            ("a stall of a month", &[(24, 95), (720, 0)], 24, 1),
            ("stragglers", &[(24, 95), (96, 2)], 24, 1),
            ("one of three surfaces", &[(24, 95), (24, 63)], 24, 1),
            ("a stall from the start", &[(24, 1)], 0, 1),
            ("reports that have resumed", &[(24, 95), (24, 0), (1, 95)], 49, 1),
            ("a lasting change", &[(48, 95), (72, 63)], 120, 0),
            ("a service that plays few placements", &[(48, 2)], 48, 0),
        ] {
            let cohorts = hourly(runs);
            let found = Watermark::of(cohorts.clone(), cohorts.len() as u64, MEMORY);
            assert_eq!((found.at_ms, found.gaps.len()), (at, gaps), "{case}");
            assert_eq!(found.is_stalled(), at < cohorts.len() as u64, "{case}");
        }
    }

    proptest! {
        #[test]
        fn joining_keeps_every_token_in_order(runs in prop::collection::vec((1..9usize, 0..=100u64), 1..20), most in 1..9usize) {
            let sums = |cohorts: &[Cohort]| cohorts.iter().fold((0, 0), |sum, of| (sum.0 + of.tokens, sum.1 + of.silent));
            let mut cohorts = hourly(&runs);
            let before = sums(&cohorts);
            join(&mut cohorts, most, 0.0);
            prop_assert_eq!(sums(&cohorts), before);
            prop_assert!(cohorts.len() <= most && cohorts.is_sorted_by(|a, b| a.until_ms + 1 == b.from_ms));
        }
    }
}
