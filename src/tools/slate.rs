//! How the simulated rankers of the market and the demo build a slate, and what that costs its listener.
//!
//! They use a plain sort and not the nodes' code, so that their figures check what the nodes do.

/// A candidate's position, with the score by which a ranker boosts it.
pub(crate) type Boost = (u32, f64);

/// The positions of the `length` best candidates by relevance × (1 + score), in no order. Of equal candidates, the earlier
/// one is better. An infinite score puts a candidate into the slate whatever its relevance.
pub(crate) fn best(
    relevances: impl Iterator<Item = f64>,
    length: usize,
    boosts: impl IntoIterator<Item = Boost>,
) -> Vec<u32> {
    let mut values: Vec<(f64, u32)> = relevances.zip(0..).collect();
    for (candidate, score) in boosts {
        if let Some((value, _)) = values.get_mut(candidate as usize) {
            *value = if score.is_finite() { *value * (1.0 + score) } else { score };
        }
    }
    if length < values.len() {
        values.select_nth_unstable_by(length, |a, b| b.0.total_cmp(&a.0).then(a.1.cmp(&b.1)));
    }
    values.iter().take(length).map(|(_, position)| *position).collect()
}

/// The positions that are in one slate and not in the other.
pub(crate) fn only_in(one: &[u32], other: &[u32]) -> impl Iterator<Item = u32> {
    one.iter().copied().filter(|position| !other.contains(position))
}

/// The share of the organic slate's summed relevance that a slate gives up.
pub(crate) fn listener_cost(organic: &[u32], slate: &[u32], relevance: impl Fn(u32) -> f64) -> f64 {
    let whole: f64 = organic.iter().copied().map(&relevance).sum();
    let [out, into] = [(organic, slate), (slate, organic)].map(|(a, b)| only_in(a, b).map(&relevance).sum::<f64>());
    if whole > 0.0 { (out - into) / whole } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boost_displaces_the_least_relevant_track_and_costs_the_difference() {
        let relevances = [2.0, 5.0, 3.0, 3.0, 0.0];
        let organic = best(relevances.into_iter(), 2, []);
        for (boost, expected, cost) in
            [((0, 0.4), [1, 2], 0.0), ((0, 0.6), [0, 1], 1.0 / 8.0), ((4, f64::INFINITY), [1, 4], 3.0 / 8.0)]
        {
            let mut slate = best(relevances.into_iter(), 2, [boost]);
            slate.sort_unstable();
            assert_eq!(
                (&slate[..], listener_cost(&organic, &slate, |at| relevances[at as usize])),
                (&expected[..], cost)
            );
        }
    }
}
