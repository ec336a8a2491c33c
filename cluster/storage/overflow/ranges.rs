//! Sets of positions, written as sorted ranges that neither overlap nor touch.

use std::ops::Range;

/// Whether two ranges have a position in common.
pub fn overlap(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start.max(other.start) < one.end.min(other.end)
}

/// The positions of all these ranges, which may come in any order.
pub fn union(ranges: impl IntoIterator<Item = Range<u64>>) -> Vec<Range<u64>> {
    let mut sorted = Vec::from_iter(ranges);
    sorted.retain(|range| !range.is_empty());
    sorted.sort_by_key(|range| range.start);
    let mut joined: Vec<Range<u64>> = Vec::new();
    for range in sorted {
        match joined.last_mut() {
            Some(last) if range.start <= last.end => last.end = last.end.max(range.end),
            _ => joined.push(range),
        }
    }
    joined
}

/// The positions of a range that are not in a set.
pub fn without(range: Range<u64>, set: &[Range<u64>]) -> Vec<Range<u64>> {
    let mut left = Vec::new();
    let mut from = range.start;
    for taken in set {
        let until = taken.start.min(range.end);
        if from < until {
            left.push(from..until);
        }
        from = from.max(taken.end);
    }
    if from < range.end {
        left.push(from..range.end);
    }
    left
}

/// The first position of a range that is also in a set.
pub fn first_common(range: &Range<u64>, set: &[Range<u64>]) -> Option<u64> {
    let found = set.iter().find(|other| overlap(range, other))?;
    Some(found.start.max(range.start))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_range() -> impl Strategy<Value = Range<u64>> {
        (0..30_u64, 0..30_u64).prop_map(|(start, end)| start..end)
    }

    proptest! {
        #[test]
        fn the_operations_agree_with_those_on_single_positions(
            range in any_range(),
            others in prop::collection::vec(any_range(), 0..5),
        ) {
            let is_taken = |position: &u64| others.iter().any(|other| other.contains(position));
            let set = union(others.clone());
            prop_assert!(set.is_sorted_by(|one, next| one.end < next.start));
            prop_assert!(set.iter().cloned().flatten().eq((0..30).filter(is_taken)));
            let left = without(range.clone(), &set).into_iter().flatten();
            prop_assert!(left.eq(range.clone().filter(|position| !is_taken(position))));
            prop_assert_eq!(first_common(&range, &set), range.clone().find(is_taken));
        }
    }
}
