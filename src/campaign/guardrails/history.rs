//! Counts a listener's promotions in the list that came with a request.

use andante_machine::mutant;

use super::FrequencyLimit;

/// The recent promotions of one listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerHistory {
    promotions: Vec<(u64, u64)>,
    /// Whether the ranker keeps the unused placements that count for lift, as it keeps the hold-outs.
    pub keeps_measured: bool,
}

impl ListenerHistory {
    /// Each promotion is the key of its campaign and its time.
    pub fn new(promotions: impl IntoIterator<Item = (u64, u64)>, keeps_measured: bool) -> Self {
        let mut promotions = Vec::from_iter(promotions);
        promotions.sort_unstable();
        Self { promotions, keeps_measured }
    }

    /// The promotions of one campaign, the oldest first.
    pub fn of(&self, campaign: u64) -> &[(u64, u64)] {
        let from = &self.promotions[self.promotions.partition_point(|(key, _)| *key < campaign)..];
        &from[..from.partition_point(|(key, _)| *key == campaign)]
    }

    /// How many more placements of a campaign with this limit the listener may get.
    pub fn room(&self, campaign: u64, limit: FrequencyLimit, now_ms: u64) -> u32 {
        let all = if mutant!(HistoryIgnored) { &[] } else { self.of(campaign) };
        let recent = all.len() - all.partition_point(|(_, at_ms)| !limit.covers(*at_ms, now_ms));
        (limit.cap as usize).saturating_sub(recent) as u32
    }

    /// Adds a placement, so that the further tokens of the same request count it.
    pub fn add(&mut self, campaign: u64, at_ms: u64) {
        self.promotions
            .insert(self.promotions.partition_point(|earlier| *earlier < (campaign, at_ms)), (campaign, at_ms));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_room_is_the_cap_less_the_promotions_in_the_window_or_after_it(
            promotions in prop::collection::vec((0..4u64, 0..200u64), 0..30),
            added in (0..4u64, 0..200u64),
            (cap, window_ms, now_ms) in (1..8u32, 1..100u64, 0..200u64),
        ) {
            let mut history = ListenerHistory::new(promotions.iter().copied(), true);
            history.add(added.0, added.1);
            let counts = |(campaign, at_ms): &&(u64, u64)| *campaign == 2 && at_ms + window_ms > now_ms;
            let count = promotions.iter().chain([&added]).filter(counts).count() as u32;
            prop_assert_eq!(history.room(2, FrequencyLimit { cap, window_ms }, now_ms), cap.saturating_sub(count));
        }
    }
}
