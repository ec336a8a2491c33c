//! Decides when a campaign's qualities are computed again.

use super::usual::UsualSkips;
use crate::{
    book::CampaignState,
    day::HOUR_MS,
    proto::{Counters, TrackPlays},
};

/// The work grows with a campaign's counts of plays. One new outcome for so many of them may wait, but only for this long.
const COUNTS_PER_OUTCOME: u64 = 16;
const COMPARE_WITHIN_MS: u64 = 600_000;

/// Remembers what a campaign's qualities were computed from.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Refresh {
    compared: Option<Compared>,
}

#[derive(Clone, Copy, Debug)]
struct Compared {
    at_ms: u64,
    outcomes: u64,
    /// The version of the usual skips.
    version: u64,
}

impl Refresh {
    /// The campaign's plays beside the usual skips, if it is time to look at them again.
    pub(crate) fn compare(
        &mut self,
        now_ms: u64,
        campaign: &CampaignState,
        usual: &UsualSkips,
    ) -> Option<Vec<TrackPlays>> {
        let Counters { streams, short_streams, skips, saves, unfunded, .. } = campaign.counters;
        // A stream counts twice, because it can take back a skip.
        let outcomes = 2 * (streams + unfunded) + short_streams + skips + saves;
        let is_due = self.compared.is_none_or(|last| {
            let is_recent = now_ms.abs_diff(last.at_ms) < COMPARE_WITHIN_MS;
            let waiting_max = if is_recent { campaign.tracks.len() as u64 / COUNTS_PER_OUTCOME } else { 0 };
            outcomes.abs_diff(last.outcomes) > waiting_max
                || last.version != usual.version()
                || last.at_ms / HOUR_MS != now_ms / HOUR_MS
        });
        is_due.then(|| {
            self.compared = Some(Compared { at_ms: now_ms, outcomes, version: usual.version() });
            usual.compare(&campaign.tracks)
        })
    }
}
