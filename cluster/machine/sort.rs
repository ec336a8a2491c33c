//! Sorting with one copy of the algorithm, for code that no score and no outcome runs.
//!
//! The standard library compiles its stable sort again for every comparison closure, and for every iterator that is
//! collected into a `BTreeMap`. Each copy is about 13 KB of unoptimised code. These traits give the same results.

use std::{cmp::Ordering, collections::BTreeMap};

/// Stable sorts that share their code.
pub trait SharedSort<T> {
    /// Sorts like [`slice::sort_by`].
    fn shared_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// Sorts like [`slice::sort_by_key`].
    fn shared_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.shared_sort_by(|one, other| key(one).cmp(&key(other)));
    }
}

impl<T> SharedSort<T> for [T] {
    fn shared_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let order = sorted_positions(self.len(), &|one, other| compare(&self[one], &self[other]));
        rearrange(order, &mut |one, other| self.swap(one, other));
    }
}

fn sorted_positions(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..count).collect();
    positions.sort_by(|one, other| compare(*one, *other));
    positions
}

/// Brings the item at `sources[at]` to each position `at`, by following the cycles of that permutation.
fn rearrange(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut at = start;
        loop {
            let source = std::mem::replace(&mut sources[at], at);
            if source == start {
                break;
            }
            swap(at, source);
            at = source;
        }
    }
}

/// Builds a map without a sort.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Collects like [`Iterator::collect`], so the last value of a repeated key stays.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn the_results_are_those_of_the_standard_library(mut items in vec((0..20u8, any::<u8>()), 0..100)) {
            prop_assert_eq!(items.iter().copied().collect_map(), BTreeMap::from_iter(items.clone()));
            let mut expected = items.clone();
            expected.sort_by_key(|item| item.0);
            items.shared_sort_by_key(|item| item.0);
            prop_assert_eq!(items, expected);
        }
    }
}
