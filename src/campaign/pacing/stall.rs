//! Decides when missing reports are worth an alarm. Pacing reacts to every gap, but a daily log leaves one each day.

use super::{
    Pacer,
    silence::{LONG_STALL_MS, MISSING_MAX_MS},
    watermark::Watermark,
};
use crate::{
    book::{Book, CampaignState},
    proto::Cohort,
};

/// The fewest silent tokens of a stall. A campaign that has never had reports needs twice as many.
const SILENT_MIN: u64 = 10;
/// A lasting loss of some reports is worth an alarm below this part of their usual share.
const REDUCED_BELOW: f64 = 0.7;
/// A campaign's reports are punctual if it has billed this many plays in time, and as many for each late one.
const PUNCTUAL_PLAYS: u64 = 10;

/// Placements whose reports are overdue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stall {
    /// When the first of them was made.
    pub since_ms: u64,
    /// Their number.
    pub placements: u64,
}

/// The unreported tokens of a node's process that has ended. After a crash, nobody knows whether it had issued them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Orphans {
    /// When the last of them could have been issued.
    pub issued_ms: u64,
    /// Their number.
    pub tokens: u64,
}

impl Pacer {
    /// Finds a campaign's overdue reports, apart from those of the `orphans`. Also returns the number of allowances that it
    /// had to read.
    pub fn stall(
        &self,
        book: &Book,
        campaign: &CampaignState,
        orphans: &[Orphans],
        now_ms: u64,
    ) -> (Option<Stall>, usize) {
        let (watermark, read) = self.silence.clone().watermark_at(book, campaign, now_ms);
        let open_gaps = watermark.gaps.iter().filter(|gap| !watermark.has_passed(gap));
        let mut gaps = open_gaps.map(|gap| without(*gap, orphans)).filter(|gap| gap.silent > 0);
        let overdue = gaps.clone().any(|gap| is_overdue(&gap, &watermark, campaign, now_ms));
        let placements = gaps.clone().map(|gap| gap.silent).sum();
        (gaps.next().filter(|_| overdue).map(|first| Stall { since_ms: first.from_ms, placements }), read)
    }
}

fn without(gap: Cohort, orphans: &[Orphans]) -> Cohort {
    // A tail rounds the time of its tokens to seconds.
    let times_ms = gap.from_ms.saturating_sub(1_000)..=gap.until_ms + 1_000;
    let within = orphans.iter().filter(|orphans| times_ms.contains(&orphans.issued_ms));
    let tokens = within.map(|orphans| orphans.tokens).sum::<u64>().min(gap.silent);
    Cohort { tokens: gap.tokens - tokens, silent: gap.silent - tokens, ..gap }
}

fn is_overdue(gap: &Cohort, watermark: &Watermark, campaign: &CampaignState, now_ms: u64) -> bool {
    let CampaignState { spec, counters, .. } = campaign;
    let silent_min = if watermark.at_ms == 0 { 2 * SILENT_MIN } else { SILENT_MIN };
    if gap.silent < silent_min || gap.until_ms + MISSING_MAX_MS < now_ms {
        return false;
    }
    let is_punctual =
        spec.late_window_ms == 0 || counters.billed_in_time() >= PUNCTUAL_PLAYS * counters.billed_late.max(1);
    if watermark.is_partial(gap) {
        return is_punctual && gap.is_lasting() && gap.reported_share() < REDUCED_BELOW * watermark.usual;
    }
    // The watermark moves only a hold time after the reports have resumed.
    let mut later =
        campaign.open.values().chain(campaign.closed.values()).filter(|it| it.issue_until_ms > gap.until_ms);
    let has_resumed = later.any(|allowance| allowance.settled_count > 0);
    let wait_ms = if is_punctual { spec.hold_ms } else { LONG_STALL_MS };
    !has_resumed && now_ms >= gap.from_ms + spec.hold_ms + wait_ms.min(spec.late_window_ms)
}
