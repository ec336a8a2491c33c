//! A history without campaigns, which leaves the frequency caps to the cluster. Nothing here calls a node or reads a clock.

use std::{collections::BTreeMap, iter};

use super::{Slate, candidates::is_track_id};

/// A history keeps the latest promotions and the latest skips, up to this many of each. A request takes no more skips.
const ENTRIES_MAX: usize = 500;

/// One listener's recent promoted tracks and skips, up to the latest 500 of each. Store its two fields with the
/// listener, and pass it to [`RankRequest::with_history`](super::RankRequest::with_history). All times are UTC milliseconds.
///
/// It has no campaigns, so the cluster counts for the frequency caps. New programs should use [`History`](super::History).
///
/// ```
/// use andante_client::{ListenerHistory, RankRequest};
///
/// let (now_ms, day_ms) = (1_800_000_000_000, 86_400_000);
/// let mut history = ListenerHistory::default();
/// history.record_skip("nl-01", now_ms);
/// history.forget(now_ms - day_ms, now_ms - 30 * day_ms);
/// let request = RankRequest::new("anna", "radio", "SE", [("nl-01", 0.9)]).with_history(&history);
/// assert_eq!(request.skipped_track_ids, ["nl-01"]);
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListenerHistory {
    /// The time of each promoted track or hold-out.
    pub promoted_ms: Vec<u64>,
    /// The time of the latest skip of each track.
    pub skipped_ms: BTreeMap<String, u64>,
}

impl ListenerHistory {
    /// The number of promoted tracks and hold-outs that have not been forgotten.
    pub fn promoted_recently(&self) -> u32 {
        u32::try_from(self.promoted_ms.len()).unwrap_or(u32::MAX)
    }

    /// The skipped tracks that have not been forgotten.
    pub fn skipped_track_ids(&self) -> Vec<String> {
        self.skipped_ms.keys().cloned().collect()
    }

    /// Counts the promoted tracks of a slate. Hold-outs count too, so that both groups reach the cap alike.
    pub fn record(&mut self, slate: &Slate, now_ms: u64) {
        self.promoted_ms.extend(iter::repeat_n(now_ms, slate.placements().count() + slate.held_out.len()));
        self.promoted_ms.sort_unstable();
        self.promoted_ms.drain(..self.promoted_ms.len().saturating_sub(ENTRIES_MAX));
    }

    /// Notes that the listener skipped a track, whether or not it was promoted. An invalid id is ignored.
    pub fn record_skip(&mut self, track_id: &str, now_ms: u64) {
        note_skip(&mut self.skipped_ms, track_id, now_ms);
    }

    /// Forgets the promotions and the skips that happened before these times.
    pub fn forget(&mut self, promotions_before_ms: u64, skips_before_ms: u64) {
        self.promoted_ms.retain(|time_ms| *time_ms >= promotions_before_ms);
        self.skipped_ms.retain(|_, time_ms| *time_ms >= skips_before_ms);
    }
}

/// Keeps the latest time of each of the latest skipped tracks. An invalid id is ignored.
pub(super) fn note_skip(skipped_ms: &mut BTreeMap<String, u64>, track_id: &str, now_ms: u64) {
    if is_track_id(track_id) {
        let latest_ms = skipped_ms.entry(track_id.to_owned()).or_default();
        *latest_ms = now_ms.max(*latest_ms);
    }
    while skipped_ms.len() > ENTRIES_MAX
        && let Some((oldest, _)) = skipped_ms.iter().min_by_key(|(_, time_ms)| **time_ms)
    {
        let oldest = oldest.clone();
        skipped_ms.remove(&oldest);
    }
}
