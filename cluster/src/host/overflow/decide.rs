//! Decides from the holdings of a shard's replicas where rows are, which are lost, and whether a replica may go.

use std::{collections::BTreeMap, ops::Range};

use crate::{
    NodeId,
    storage::overflow::{Holdings, ranges},
};

/// The holdings of each replica. `None` means that its node did not answer.
pub(super) type Survey = BTreeMap<NodeId, Option<Holdings>>;

/// Where the row at a position is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Location {
    /// These nodes have it.
    At(Vec<NodeId>),
    /// No replica has it, or any later row before this position.
    LostUntil(u64),
    /// This node may have it, but is silent or has not applied enough of the log.
    Unknown(NodeId),
    /// A replica has already learned that nobody needs it.
    Unneeded,
}

/// Finds the first of these positions.
pub(super) fn locate(survey: &Survey, positions: &Range<u64>) -> Location {
    let mut holders = Vec::new();
    for (node, holdings) in answers(survey) {
        if ranges::first_common(positions, &holdings.held) == Some(positions.start) {
            holders.push(node);
        }
    }
    if !holders.is_empty() {
        return Location::At(holders);
    }
    let mut until = positions.end;
    for (node, holdings) in survey {
        let Some(holdings) = holdings else { return Location::Unknown(*node) };
        if holdings.needed.start > positions.start {
            return Location::Unneeded;
        }
        // A replica that is behind has the later rows in its machine or its log, and will store them.
        if holdings.needed.end <= positions.start {
            return Location::Unknown(*node);
        }
        until = until.min(holdings.needed.end);
        until = until.min(ranges::first_common(positions, &holdings.held).unwrap_or(until));
    }
    Location::LostUntil(until)
}

/// The needed positions that no replica has. The result is `None` if a node did not answer.
pub(super) fn lost(survey: &Survey, needed: &Range<u64>) -> Option<Vec<Range<u64>>> {
    let mut judged = needed.clone();
    let mut held = Vec::new();
    for holdings in survey.values() {
        let holdings = holdings.as_ref()?;
        judged.start = judged.start.max(holdings.needed.start);
        judged.end = judged.end.min(holdings.needed.end);
        held.extend(holdings.held.iter().cloned());
    }
    Some(ranges::without(judged, &ranges::union(held)))
}

/// The first position that `taker` lacks and `giver` has, unless the taker has no room.
pub(super) fn next_copy(taker: &Holdings, giver: &Holdings) -> Option<u64> {
    if !taker.has_room {
        return None;
    }
    taker.lacking.iter().find_map(|lacking| ranges::first_common(lacking, &giver.held))
}

/// A node that must be waited for before the replicas that are not `staying` may go.
pub(super) fn awaited(survey: &Survey, staying: &[NodeId]) -> Option<NodeId> {
    for (node, holdings) in survey {
        let Some(taker) = holdings else { return Some(*node) };
        if !staying.contains(node) {
            continue;
        }
        for (other, giver) in answers(survey) {
            if !staying.contains(&other) && next_copy(taker, giver).is_some() {
                return Some(*node);
            }
        }
    }
    None
}

/// The nodes that have answered.
pub(super) fn answers(survey: &Survey) -> impl Iterator<Item = (NodeId, &Holdings)> {
    survey.iter().filter_map(|(node, holdings)| Some((*node, holdings.as_ref()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A replica that needs these positions, and has one range of them.
    fn replica(needed: Range<u64>, held: Range<u64>) -> Option<Holdings> {
        let held = ranges::union([held]);
        Some(Holdings { lacking: ranges::without(needed.clone(), &held), needed, held, has_room: true })
    }

    fn survey(first: Option<Holdings>, second: Option<Holdings>) -> Survey {
        Survey::from([(1, first), (2, second)])
    }

    #[test]
    fn rows_are_lost_only_if_every_replica_says_that_it_will_never_have_them() {
        for (other, location, lost_until) in [
            (replica(0..90, 0..90), Location::At(vec![2]), Some(0)),
            (replica(0..90, 30..90), Location::LostUntil(30), Some(30)),
            (replica(0..90, 0..0), Location::LostUntil(50), Some(50)),
            (replica(0..20, 0..0), Location::LostUntil(20), Some(20)),
            (replica(0..0, 0..0), Location::Unknown(2), Some(0)),
            (replica(60..90, 60..90), Location::Unneeded, Some(0)),
            (None, Location::Unknown(2), None),
        ] {
            let survey = survey(replica(0..90, 50..90), other);
            assert_eq!(locate(&survey, &(0..90)), location, "{survey:?}");
            let lost_positions = lost_until.map(|until| ranges::union(std::iter::once(0..until)));
            assert_eq!(lost(&survey, &(0..90)), lost_positions, "{survey:?}");
        }
    }

    #[test]
    fn a_replica_goes_once_the_others_have_copied_what_they_have_room_for() {
        let full = Holdings { has_room: false, ..replica(0..90, 50..90).expect("answers") };
        for (staying, leaving, expected) in [
            (replica(0..90, 50..90), replica(0..90, 0..90), Some(1)),
            (replica(0..90, 0..90), replica(0..90, 50..90), None),
            (replica(0..90, 50..90), replica(0..90, 50..90), None),
            (Some(full), replica(0..90, 0..90), None),
            (None, replica(0..90, 0..90), Some(1)),
            (replica(0..90, 50..90), None, Some(2)),
        ] {
            let survey = survey(staying, leaving);
            assert_eq!(awaited(&survey, &[1]), expected, "{survey:?}");
        }
    }
}
