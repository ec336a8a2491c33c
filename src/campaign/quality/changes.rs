//! Lets a leader send another node only the qualities that have changed. A play changes one track, and a campaign can
//! have hundreds.
//!
//! The other node names its qualities by their digest. If it applies changes to other qualities than it has named, its
//! next digest is unknown, and it gets the whole list.

use std::collections::{BTreeMap, VecDeque};

use super::{Qualities, Quality};

/// With fewer tracks, the whole list is so short that no changes are remembered.
const TRACKS_MIN: usize = 8;
/// The most changes that are remembered, and never more than half of the tracks.
const CHANGES_MAX: usize = 128;

/// The latest changes of one campaign's qualities.
#[derive(Clone, Debug, Default)]
pub struct QualityLog {
    /// The digest after the last change.
    digest: u64,
    /// Each changed track, after the digest from before its change. The oldest one comes first.
    changes: VecDeque<(u64, u64)>,
}

impl QualityLog {
    /// Records that the qualities have changed.
    pub fn record(&mut self, before: &Qualities, after: &Qualities) {
        let is_continued = std::mem::replace(&mut self.digest, after.digest()) == before.digest();
        if !is_continued {
            self.changes.clear();
        }
        if after.tracks().len() < TRACKS_MIN {
            self.changes = VecDeque::new();
            return;
        }
        let changes_max = CHANGES_MAX.min(after.tracks().len() / 2);
        let changed = after.tracks().iter().filter(|(track, quality)| before.get(*track) != *quality);
        let dropped = before.tracks().iter().filter(|(track, _)| after.get(*track) == Quality::NEUTRAL);
        self.changes.extend(changed.chain(dropped).take(changes_max + 1).map(|(track, _)| (before.digest(), *track)));
        while self.changes.len() > changes_max
            && let Some((oldest, _)) = self.changes.pop_front()
        {
            // The changes since a digest must be complete.
            while self.changes.pop_front_if(|(digest, _)| *digest == oldest).is_some() {}
        }
    }

    /// The tracks in which the `current` qualities may differ from those with this digest. It is `None` if the log does not
    /// reach from the one to the other.
    pub fn since(&self, digest: u64, current: &Qualities) -> Option<Vec<(u64, Quality)>> {
        let first = self.changes.iter().position(|(before, _)| *before == digest)?;
        let mut tracks: Vec<u64> = self.changes.range(first..).map(|(_, track)| *track).collect();
        tracks.sort_unstable();
        tracks.dedup();
        (self.digest == current.digest()).then(|| tracks.into_iter().map(|track| (track, current.get(track))).collect())
    }
}

impl Qualities {
    /// These qualities with the result of [`QualityLog::since`].
    pub fn changed(&self, changes: impl Iterator<Item = (u64, Quality)>) -> Self {
        let mut tracks: BTreeMap<u64, Quality> = self.tracks().iter().copied().collect();
        tracks.extend(changes);
        tracks.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The factor 4 is neutral.
    fn quality(quarters: u8) -> Quality {
        Quality { factor: f32::from(quarters) / 4.0, ..Quality::NEUTRAL }
    }

    #[test]
    fn one_play_of_a_wide_campaign_sends_one_track() {
        let before: Qualities = (0..300).map(|track| (track, quality(3))).collect();
        let after = before.changed([(7, quality(2))].into_iter());
        let mut log = QualityLog::default();
        log.record(&before, &after);
        assert_eq!(log.since(before.digest(), &after), Some(vec![(7, quality(2))]));
        assert_eq!((log.since(1, &after), log.since(before.digest(), &before)), (None, None));
    }

    proptest! {
        #[test]
        fn the_changes_since_any_earlier_state_lead_to_the_present_one(
            steps in prop::collection::vec(prop::collection::vec((0..24u64, 2..6u8), 0..16), 1..20),
        ) {
            let mut log = QualityLog::default();
            let mut states = vec![Qualities::default()];
            for step in steps {
                let before = states.last().unwrap();
                let after = before.changed(step.into_iter().map(|(track, quarters)| (track, quality(quarters))));
                log.record(before, &after);
                prop_assert!(log.changes.len() <= 12);
                for earlier in &states {
                    if let Some(changes) = log.since(earlier.digest(), &after) {
                        prop_assert_eq!(&earlier.changed(changes.into_iter()), &after);
                    }
                }
                states.push(after);
            }
        }
    }
}
