//! Estimates what a frequency cap costs, from sketches that identify no listener.
//!
//! A sketch estimates how many pairs of its items are equal (Charikar, Chen and Farach-Colton, "Finding frequent items in
//! data streams", 2002). The sketches of several nodes can be added.

use crate::{audience, history::sketch::Sketch, merge::chance, proto::RepeatSketch};

/// The sums of a sketch. Its estimate then has an error of 2 %. It must be that small, because the listeners' loyalty is a
/// quotient of two estimates, and its error shifts the forecasts of all capped campaigns in the same direction.
const SUMS: usize = 4_096;
/// Fewer equal pairs for each item cannot be told from that error.
const PAIRS_MIN: f64 = 0.25;
/// The highest standard deviation of the logarithm of the listeners' activity.
const DEVIATION_MAX: f64 = 2.0;
/// The levels of activity that stand for all listeners. They reach from -4 to 6 standard deviations.
const LEVELS: usize = 21;

impl RepeatSketch {
    pub(super) fn empty() -> Self {
        Self { sums: vec![0.0; SUMS], ..Self::default() }
    }

    #[inline]
    pub(super) fn add(&mut self, one: u64, other: u64) {
        let hash = chance(one, other);
        if let Some(sum) = self.sums.get_mut(hash as usize % SUMS) {
            *sum += if hash >> 63 == 0 { 1.0 } else { -1.0 };
        }
        self.items += 1.0;
        self.squares += 1.0;
    }

    pub(super) fn fade(&mut self, decay: f64) {
        self.sums.iter_mut().for_each(|sum| *sum *= decay as f32);
        self.items *= decay;
        self.squares *= decay * decay;
    }

    pub(super) fn pool(&mut self, other: &Self) {
        self.sums.iter_mut().zip(&other.sums).for_each(|(sum, other)| *sum += other);
        self.items += other.items;
        self.squares += other.squares;
    }

    fn equal_pairs(&self) -> f64 {
        (self.sums.iter().map(|sum| f64::from(*sum).powi(2)).sum::<f64>() - self.squares).max(0.0)
    }
}

/// The sketches of all nodes.
pub(super) struct Sketches {
    /// Those of the requests' listeners, of their listeners with their candidates, and of the candidates alone.
    pub(super) listeners: RepeatSketch,
    pub(super) candidates: RepeatSketch,
    pub(super) tracks: RepeatSketch,
    pub(super) distinct: Sketch,
}

/// The listeners behind the requests. Their activity has a log-normal distribution.
pub(super) struct Listeners {
    /// It is infinite if hardly any listener has returned.
    count: f64,
    /// The share of the listeners at each level, with their activity as a multiple of the mean.
    levels: [(f64, f64); LEVELS],
    /// The probability that a listener's next request has a candidate again because of that listener's taste.
    loyalty: f64,
}

fn levels(deviation: f64) -> [(f64, f64); LEVELS] {
    let levels: [(f64, f64); LEVELS] = std::array::from_fn(|at| {
        let z = at as f64 / 2.0 - 4.0;
        ((-z * z / 2.0).exp(), (deviation * z).exp())
    });
    let all: f64 = levels.iter().map(|(share, _)| share).sum();
    let mean: f64 = levels.iter().map(|(share, activity)| share / all * activity).sum();
    levels.map(|(share, activity)| (share / all, activity / mean))
}

impl Listeners {
    /// Finds the distribution that explains both how many listeners were seen and how often two requests had the same one.
    /// The pairs alone would count too few, because the heaviest listeners dominate them.
    pub(super) fn fit(sketches: &Sketches) -> Self {
        let requests = sketches.listeners.items;
        let pairs = sketches.listeners.equal_pairs();
        if pairs <= PAIRS_MIN * sketches.listeners.squares {
            return Self { count: f64::INFINITY, levels: levels(0.0), loyalty: 0.0 };
        }
        let candidates_each = sketches.candidates.items.max(1.0) / requests;
        let again = sketches.candidates.equal_pairs() / (pairs * candidates_each);
        let by_popularity = (sketches.tracks.equal_pairs() / (requests * requests * candidates_each)).min(0.99);
        let loyalty = ((again - by_popularity) / (1.0 - by_popularity)).clamp(0.0, 1.0);
        let with = |deviation: f64| {
            let levels = levels(deviation);
            let squares: f64 = levels.iter().map(|(share, activity)| share * activity * activity).sum();
            Self { count: requests * requests / pairs * squares, levels, loyalty }
        };
        let seen = audience::count(&sketches.distinct) as f64;
        let mut low = 0.0;
        let mut high = DEVIATION_MAX;
        for _ in 0..12 {
            let middle = f64::midpoint(low, high);
            if with(middle).seen_in(requests) < seen {
                low = middle;
            } else {
                high = middle;
            }
        }
        with(low)
    }

    /// The different listeners of this many requests.
    fn seen_in(&self, requests: f64) -> f64 {
        let unseen = self.levels.iter().map(|(share, activity)| share * (-requests / self.count * activity).exp());
        self.count * (1.0 - unseen.sum::<f64>())
    }

    /// The share of a campaign's placements that a cap allows. Without the cap, it would get these `placements` in the
    /// `requests` of one window.
    pub(super) fn within_cap(&self, cap: u32, placements: f64, requests: f64) -> f64 {
        let share = (placements / requests.max(1.0)).clamp(f64::MIN_POSITIVE, 1.0);
        let fans = (self.count * share / (share + (1.0 - share) * self.loyalty)).max(1.0);
        let allowed =
            |(part, activity): &(f64, f64)| part * activity * allowed_share(cap, placements / fans * activity);
        self.levels.iter().map(allowed).sum::<f64>().min(1.0)
    }
}

/// The share of placements that a cap allows, if a listener would otherwise get `mean` of them in one window. It
/// approximates a Poisson distribution. For example, a cap of 1 allows 63 % at a mean of 1.
fn allowed_share(cap: u32, mean: f64) -> f64 {
    if mean <= 0.0 {
        return 1.0;
    }
    let cap = f64::from(cap);
    let sharpness = 1.5 * cap.sqrt();
    let low = mean.min(cap);
    let high = mean.max(cap);
    low / mean / (1.0 + (low / high).powf(sharpness)).powf(1.0 / sharpness)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;
    use crate::history::sketch::code;

    /// Each request has one of four tracks. A listener always has its favourite with the chance `taste`.
    #[test]
    fn a_cap_of_one_allows_as_many_placements_as_the_track_has_listeners() {
        for (deviation, taste) in [(0.0, 0.0), (1.0, 0.0), (1.5, 0.0), (0.0, 1.0), (1.0, 1.0)] {
            let mut rng = StdRng::seed_from_u64(1);
            let mut sum = 0.0;
            let mut sums = Vec::new();
            for _ in 0..2_000 {
                let normal = (0..12).map(|_| rng.random::<f64>()).sum::<f64>() - 6.0;
                sum += f64::exp(deviation * normal);
                sums.push(sum);
            }
            let [listeners, candidates, tracks] = [(); 3].map(|()| RepeatSketch::empty());
            let mut sketches = Sketches { listeners, candidates, tracks, distinct: Sketch::default() };
            let mut placements = 0.0;
            let mut reached = BTreeSet::new();
            for _ in 0..16_000 {
                let drawn = rng.random::<f64>() * sum;
                let listener = sums.partition_point(|sum| *sum < drawn) as u64;
                let track = if rng.random_bool(taste) { listener % 4 } else { rng.random_range(0..4) };
                sketches.listeners.add(listener, 0);
                sketches.candidates.add(listener, track);
                sketches.tracks.add(track, 0);
                sketches.distinct.add([code(listener)].into_iter());
                if track == 0 {
                    placements += 1.0;
                    reached.insert(listener);
                }
            }
            let expected = placements * Listeners::fit(&sketches).within_cap(1, placements, 16_000.0);
            let ratio = expected / reached.len() as f64;
            assert!((0.9..1.11).contains(&ratio), "{ratio} at a deviation of {deviation} and a taste of {taste}");
        }
    }
}
