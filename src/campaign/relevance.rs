//! What relevance means at its source.
//!
//! Rankers give relevance on scales of their own: probabilities here, points there, and another scale after the next
//! training. A campaign compares candidates of all surfaces, so their relevance is divided by what is typical for its
//! source: a surface, and a model if the caller names one.

use std::collections::VecDeque;

/// Candidates of a request that are looked at: the median of more hardly differs.
const SAMPLES: usize = 32;

/// Requests after which older ones have a third of their weight: a day's ups and downs are not a new scale.
const MEMORY: f64 = 20_000.0;

/// A change of scale is detected among this many of the latest requests.
const LATEST: usize = 16;

/// A change of scale is at least this factor, and this many standard deviations of the requests' levels. That is five
/// standard errors of the latest requests' median.
const CHANGE: f64 = 1.5;
const CHANGE_DEVIATIONS: f64 = 1.6;

/// A request is an outlier if its level differs from the typical one by this factor and by this many standard deviations.
const OUTLIER: f64 = 3.0;
const OUTLIER_DEVIATIONS: f64 = 4.0;

/// Levels that deviate more than this come from several scales.
const DEVIATION_MAX: f64 = 1.0;

/// The level of a request with fewer relevant candidates says more about its tracks than about its scale.
const OWN_SCALE_CANDIDATES: usize = 5;

/// The standard deviation of a normal distribution, in median absolute deviations.
const MAD_TO_DEVIATION: f64 = 1.4826;

/// The typical relevance of one source. A request's *level* is the logarithm of its median relevance.
///
/// Outliers teach it nothing. A request far below the typical level is a weak one, such as for a listener whom the model
/// hardly knows. A request far above it is judged on its own scale, because it would otherwise win every campaign.
#[derive(Clone, Debug, Default)]
pub struct SourceScale {
    /// Requests (decayed). It is 0 until `latest` is full.
    count: f64,
    /// The mean level, and the sum of its squared deviations.
    mean: f64,
    squares: f64,
    /// The levels of the latest requests on the current scale, oldest first.
    latest: VecDeque<f64>,
}

/// The median relevance of a request.
#[derive(Clone, Copy, Debug)]
pub struct RequestLevel {
    median: f64,
    /// The logarithm of the median.
    level: f64,
    samples: usize,
}

impl RequestLevel {
    /// The level of a request with these relevances. It is `None` if no candidate is relevant at all.
    pub fn of(relevances: impl ExactSizeIterator<Item = f64>) -> Option<Self> {
        let step = relevances.len().div_ceil(SAMPLES).max(1);
        let relevant = relevances.step_by(step).filter(|relevance| relevance.is_finite() && *relevance > 0.0);
        median(relevant).map(|(median, samples)| Self { median, level: median.ln(), samples })
    }
}

/// The typical relevance by which those of a request are divided, given the [`SourceScale::summary`] of its source.
pub fn typical(request: Option<RequestLevel>, [mean, reach]: [f64; 2]) -> f64 {
    let own = request.filter(|request| request.samples >= OWN_SCALE_CANDIDATES && request.level - mean > reach);
    own.map_or_else(|| mean.exp(), |request| request.median)
}

impl SourceScale {
    /// Learns from a request's candidates, and returns the typical relevance that theirs is to be divided by. It is 1
    /// while no candidate was relevant at all.
    pub fn learn(&mut self, relevances: impl ExactSizeIterator<Item = f64>) -> f64 {
        let request = RequestLevel::of(relevances);
        typical(request, self.learn_level(request))
    }

    /// Learns from a request's level, and returns the new [`SourceScale::summary`].
    pub fn learn_level(&mut self, request: Option<RequestLevel>) -> [f64; 2] {
        if let Some(request) = request {
            self.observe(request.level);
        }
        self.summary()
    }

    /// The mean level, and how far above it a request is still judged on this scale.
    pub fn summary(&self) -> [f64; 2] {
        [self.mean, self.reach()]
    }

    fn observe(&mut self, level: f64) {
        if self.latest.len() == LATEST {
            self.latest.pop_front();
        }
        self.latest.push_back(level);
        if self.count > 0.0 && self.has_changed() {
            // The older half may still be on the old scale.
            self.latest.drain(..LATEST / 2);
            (self.count, self.squares) = (0.0, 0.0);
        }
        if self.count == 0.0 {
            self.estimate_from_latest();
        } else if (level - self.mean).abs() <= self.reach() {
            self.add(level);
        }
    }

    /// Estimates a new scale with medians, which a few odd requests cannot move.
    fn estimate_from_latest(&mut self) {
        let median_of = |of: &dyn Fn(&f64) -> f64| median(self.latest.iter().map(of)).map_or(0.0, |(median, _)| median);
        let mean = median_of(&|level| *level);
        let deviation = MAD_TO_DEVIATION * median_of(&|level| (level - mean).abs());
        self.mean = mean;
        if self.latest.len() == LATEST {
            (self.count, self.squares) = (LATEST as f64, LATEST as f64 * deviation * deviation);
        }
    }

    fn add(&mut self, level: f64) {
        // The count grows by only a half, so that the first requests soon lose their weight.
        let kept = (self.count - 0.5).min(MEMORY);
        self.squares *= kept / self.count;
        self.count = kept + 1.0;
        let off = level - self.mean;
        self.mean += off / self.count;
        self.squares += off * (level - self.mean);
    }

    fn deviation(&self) -> f64 {
        (self.squares / self.count.max(1.0)).sqrt().min(DEVIATION_MAX)
    }

    /// How far a level may be from the mean without being an outlier.
    fn reach(&self) -> f64 {
        OUTLIER.ln().max(OUTLIER_DEVIATIONS * self.deviation())
    }

    /// Whether more than half of the latest requests are on a higher scale, or on a lower one.
    fn has_changed(&self) -> bool {
        let change = CHANGE.ln().max(CHANGE_DEVIATIONS * self.deviation());
        let beyond = |sign: f64| self.latest.iter().filter(|level| sign * (**level - self.mean) > change).count();
        beyond(1.0).max(beyond(-1.0)) > LATEST / 2
    }
}

/// The lower median of at most [`SAMPLES`] numbers, and how many there are. It is `None` if there are none.
fn median(numbers: impl Iterator<Item = f64>) -> Option<(f64, usize)> {
    let mut samples = [0.0; SAMPLES];
    let len = samples.iter_mut().zip(numbers).map(|(sample, number)| *sample = number).count();
    let (_, median, _) = samples[..len].select_nth_unstable_by(len.checked_sub(1)? / 2, f64::total_cmp);
    Some((*median, len))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fifty candidates on this scale; some requests are more relevant than others.
    fn request(scale: f64, i: u64) -> impl ExactSizeIterator<Item = f64> {
        let listener = 0.5 + (i * 7919 % 100) as f64 / 100.0;
        (0..50u32).map(move |candidate| scale * listener * f64::from(candidate * 31 % 50 + 1) / 50.0)
    }

    #[test]
    fn sources_on_any_scale_look_alike() {
        let mut typical = [1e-6, 1.0, 1e6].map(|scale| {
            let mut source = SourceScale::default();
            (0..500).map(|i| source.learn(request(scale, i)) / scale).last().expect("there were some")
        });
        typical.sort_by(f64::total_cmp);
        assert!(typical[2] / typical[0] < 1.0 + 1e-9 && (0.4..0.6).contains(&typical[0]), "{typical:?}");
    }

    #[test]
    fn a_new_scale_is_noticed_within_some_requests_whatever_came_before() {
        for factor in [10.0, 0.1, 3.0] {
            let mut source = SourceScale::default();
            let before = (0..5_000).map(|i| source.learn(request(1.0, i))).last().expect("there were some");
            let after = (0..20).map(|i| source.learn(request(factor, i))).last().expect("there were some");
            assert!((after / before / factor).ln().abs() < 0.3, "{factor}: {before} {after}");
        }
    }

    #[test]
    fn the_ups_and_downs_of_requests_are_not_a_new_scale() {
        let mut source = SourceScale::default();
        let mut last = source.learn(request(1.0, 0));
        for i in 1..20_000 {
            let scale = source.learn(request(1.0, i));
            assert!(i < 100 || (scale / last).ln().abs() < 0.02, "request {i}: {last} {scale}");
            last = scale;
        }
    }

    #[test]
    fn a_few_weak_requests_stay_weak_and_a_few_strong_ones_get_their_own_scale() {
        for factor in [1e-6, 0.1, 10.0, 1e6] {
            let mut source = SourceScale::default();
            let before = (0..5_000).map(|i| source.learn(request(1.0, i))).last().expect("there were some");
            for i in 0..4 {
                let off = source.learn(request(factor, 50 + 100 * i)) / (before * f64::max(factor, 1.0));
                assert!((0.9..1.1).contains(&off), "{factor}: {off}");
            }
            assert!((source.learn(request(1.0, 0)) / before - 1.0).abs() < 1e-3, "{factor}");
        }
    }

    #[test]
    fn requests_without_relevance_teach_nothing() {
        let mut source = SourceScale::default();
        assert_eq!(source.learn([0.0, f64::NAN].into_iter()), 1.0);
        assert_eq!(source.learn([].into_iter()), 1.0);
        assert_eq!(source.learn([0.0, 4.0].into_iter()), 4.0);
    }
}
