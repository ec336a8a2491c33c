//! Why a campaign's placements are lost: counted by reason, and explained to its owner.

use std::ops::{Index, IndexMut};

use super::pacing::StepInput;

/// One entry per reason: its variant and what operators read about it.
macro_rules! reasons {
    ($($(#[doc = $doc:literal])+ $reason:ident: $text:literal,)+) => {
        /// Why a campaign gets no placement for a candidate.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum LostReason {
            $($(#[doc = $doc])+ $reason,)+
        }

        impl LostReason {
            /// All reasons, in the order of their discriminants.
            pub const ALL: [Self; Self::COUNT] = [$(Self::$reason,)+];

            /// How many reasons there are.
            pub const COUNT: usize = [$($text,)+].len();

            /// What operators read.
            pub const fn text(self) -> &'static str {
                match self {
                    $(Self::$reason => $text,)+
                }
            }
        }
    };
}

reasons! {
    // Counted by the score path.
    /// Another campaign's score was higher, or the reply had no slot left.
    NoSlot: "other campaigns win the slots with higher scores",
    /// Another campaign promotes the same track at the same price or a higher one.
    SharedTrack: "other campaigns promote the same tracks at an equal or higher price",
    /// The reply had its share of promoted tracks.
    PromotedShare: "replies already contain the maximum share of promoted tracks",
    /// The listener has reached the campaign's frequency cap.
    FrequencyCap: "listeners have reached the frequency cap",
    /// No token, because all of the unbilled budget is reserved.
    NothingFree: "the remaining budget is reserved for placements whose outcomes have not been reported yet",
    /// No token: the limit of open allowances is reached, the next one is not applied yet, or no actor is running.
    NoAllowance: "the campaign is waiting for its next allowance (a block of reserved budget)",
    /// The candidate's relevance is below the campaign's floor. That is no opportunity: no multiplier changes it.
    RelevanceFloor: "most candidates are below the relevance floor",

    // Derived by pacing.
    /// The candidate's value per price is below the multiplier.
    Pacing: "pacing skips most candidates because they are not relevant enough for the price",
    /// The caller did not claim the offer.
    NotClaimed: "the ranker claims too few of the campaign's offers",
    /// The plan needs more placements than there are opportunities.
    LittleTraffic: "there is too little traffic to spend the budget",

    // True of the whole campaign, never counted.
    /// The flight has not begun.
    NotStarted: "the flight has not started",
    /// The flight is over.
    Ended: "the flight has ended",
    /// The budget is billed.
    BudgetExhausted: "the budget is exhausted",
    /// No candidate matched the campaign's tracks and targeting recently.
    NoTraffic: "no matching candidates in the last minute",
    /// Only previews matched them.
    OnlyPreviews: "its tracks are scored only in previews, which cannot be billed; the caller should request offers",
}

/// Lost placements by reason; each loss is counted once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Losses([u64; LostReason::COUNT]);

impl Losses {
    /// From one count per reason, in the order of [`LostReason::ALL`].
    pub fn new(counts: [u64; LostReason::COUNT]) -> Self {
        Self(counts)
    }

    /// Adds others.
    pub fn add(&mut self, others: &Losses) {
        self.0.iter_mut().zip(others.0).for_each(|(count, more)| *count += more);
    }

    /// Opportunities that pacing accepted, and that rivals or guardrails took.
    pub fn contests(&self) -> u64 {
        use LostReason::{FrequencyCap, NoSlot, PromotedShare, SharedTrack};
        [NoSlot, SharedTrack, PromotedShare, FrequencyCap].into_iter().map(|reason| self[reason]).sum()
    }

    /// Opportunities that pacing accepted and something else lost.
    fn after_pacing(&self) -> u64 {
        self.contests() + self[LostReason::NothingFree] + self[LostReason::NoAllowance]
    }
}

impl Index<LostReason> for Losses {
    type Output = u64;

    fn index(&self, reason: LostReason) -> &u64 {
        &self.0[reason as usize]
    }
}

impl IndexMut<LostReason> for Losses {
    fn index_mut(&mut self, reason: LostReason) -> &mut u64 {
        &mut self.0[reason as usize]
    }
}

/// Decay of the counts per step with traffic: the last 50 of them (5 s) weigh most.
const KEEP: f64 = 0.98;

/// A campaign without opportunities for this long has no traffic.
pub(super) const NO_TRAFFIC_MS: u64 = 60_000;

/// What is lost to other reasons than pacing counts from this share of what pacing refuses.
const NEGLIGIBLE: f64 = 0.01;

/// Decayed counts of losses.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentLosses {
    counts: [f64; LostReason::COUNT],
    last_traffic_ms: u64,
    last_preview_ms: u64,
}

impl RecentLosses {
    /// `wanted`: the placements that the plan needed.
    pub(super) fn observe(&mut self, step: &StepInput, wanted: f64) {
        if step.previews > 0 {
            self.last_preview_ms = step.now_ms;
        }
        if step.opportunities + step.claimed + step.lost[LostReason::RelevanceFloor] == 0 {
            return;
        }
        self.last_traffic_ms = step.now_ms;
        let refused = step.opportunities.saturating_sub(step.lost.after_pacing() + step.wins());
        for (reason, count) in LostReason::ALL.into_iter().zip(&mut self.counts) {
            let lost = match reason {
                LostReason::Pacing => refused as f64,
                // A claim may arrive a step later than its offer.
                LostReason::NotClaimed => step.offered as f64 - step.claimed as f64,
                // More traffic would not help while no offer is claimed.
                LostReason::LittleTraffic if step.offered > 0 && step.claimed == 0 => 0.0,
                LostReason::LittleTraffic => (wanted - step.opportunities as f64).max(0.0),
                counted => step.lost[counted] as f64,
            };
            *count = (*count * KEEP + lost).max(0.0);
        }
        if step.takes > 0 && step.lost[LostReason::NoAllowance] == 0 {
            // The allowance that the campaign was waiting for has arrived.
            self.counts[LostReason::NoAllowance as usize] = 0.0;
        }
    }

    /// The reason that costs most; `None` if nothing was lost. Pacing refuses by plan: it is the reason only where
    /// there is no other.
    pub(super) fn main(&self, now_ms: u64) -> Option<LostReason> {
        if now_ms.saturating_sub(self.last_traffic_ms) >= NO_TRAFFIC_MS {
            let has_previews = self.last_preview_ms > 0 && now_ms < self.last_preview_ms + NO_TRAFFIC_MS;
            return Some(if has_previews { LostReason::OnlyPreviews } else { LostReason::NoTraffic });
        }
        let lost = |reason: LostReason| self.counts[reason as usize];
        let others = LostReason::ALL.into_iter().filter(|reason| *reason != LostReason::Pacing);
        let most = others.max_by(|a, b| lost(*a).total_cmp(&lost(*b)))?;
        if lost(most) > NEGLIGIBLE * lost(LostReason::Pacing) {
            Some(most)
        } else {
            (lost(LostReason::Pacing) > 0.0).then_some(LostReason::Pacing)
        }
    }
}
