//! Why a campaign does not deliver as planned.
//!
//! Cells count the [`Losses`] of their candidates. The pacer keeps the recent ones in a [`Funnel`], and compares what
//! passes it with what the plan needs. The result is a [`Diagnosis`]. The [`Hindrances`] add up how long each reason has
//! blocked. A [`projection`] says where the delivery will end, and [`attention`] whether somebody should look at it.

pub mod attention;
mod diagnosis;
mod funnel;
mod hindrances;
mod pace;
pub mod projection;

use std::ops::{Index, IndexMut};

pub use diagnosis::Diagnosis;
pub(crate) use diagnosis::Money;
pub use funnel::Funnel;
pub use hindrances::Hindrances;
pub(crate) use pace::LEAD_MAX;
pub use pace::Pace;

/// A campaign without candidates for this long has no traffic.
pub const NO_TRAFFIC_MS: u64 = 60_000;

/// One entry per reason: its variant and what operators read about it.
macro_rules! reasons {
    ($($(#[doc = $doc:literal])+ $reason:ident: $text:literal,)+) => {
        /// Why a campaign gets no placement for a candidate, or is behind its plan.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum LostReason {
            $($(#[doc = $doc])+ $reason,)+
        }

        impl LostReason {
            /// All reasons, in the order of their discriminants.
            pub const ALL: [Self; [$($text,)+].len()] = [$(Self::$reason,)+];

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
    // Cells count these.
    /// The candidate's relevance is below the campaign's floor. That is no opportunity: no multiplier changes it.
    RelevanceFloor: "most candidates are below the relevance floor",
    /// The candidate is in the slate or within the organic depth anyway. That is no opportunity either.
    Organic: "listeners hear its tracks without promotion",
    /// Even the boost cap would not move the candidate into the slate.
    BoostCap: "the boost cap is too low to move enough candidates into their slates",
    /// The campaign's boost would have been enough without the ceiling.
    ListenerCost: "the limit on listener cost lowers its boost",
    /// An opt-in's boost was too low while paid campaigns used nearly the whole limit.
    PaidFirst: "paid campaigns use nearly the whole limit on listener cost, and they go before opt-ins",
    /// The track is skipped far more often than is usual.
    HeldBack: "its tracks are held back, because listeners skip them far more often than other tracks",
    /// The listener has reached the campaign's frequency cap.
    FrequencyCap: "listeners have reached the frequency cap",
    /// The frequency cap cannot count another listener.
    ListenerLimit: "the frequency cap cannot count any more listeners",
    /// Another campaign promotes the same track at the same price or a higher one.
    SharedTrack: "other campaigns promote the same tracks at an equal or higher price",
    /// The reply had its share of promoted tracks.
    PromotedShare: "replies already contain the maximum share of promoted tracks",
    /// A claim came after its slate was full. Only nodes before version 0.9.0 count this.
    SlateFull: "slates already contain the maximum share of promoted tracks",
    /// No token, because all of the unbilled budget is reserved.
    NothingFree: "the remaining budget is reserved for placements whose outcomes have not been reported yet",
    /// No token: the limit of open allowances is reached, the next one is not applied yet, or no actor is running.
    NoAllowance: "the campaign is waiting for its next allowance (a block of reserved budget)",

    // A diagnosis derives these.
    /// The ranker's own model did not add the track, although its relevance and its score would have.
    NotClaimed: "the ranker's model seldom follows the campaign's scores",
    /// Placements get no outcome.
    NotReported: "the ranker reports no outcomes for most placements",
    /// Outcomes arrive after their allowance has closed.
    ReportedLate: "outcomes are reported after the hold time",
    /// Placements get outcomes that do not bill.
    NotBilled: "too few placements end in an outcome that bills",
    /// The plan needs more placements than there are opportunities.
    LittleTraffic: "there is too little traffic to spend the budget",
    /// The placements are on plan, but the billings are not yet.
    AwaitsOutcomes: "its placements are on plan and are waiting for their outcomes",
    /// Nothing blocks the campaign any more, and it places and bills.
    CatchingUp: "nothing blocks the campaign now, and it is catching up with its plan",
    /// The flight has not begun.
    NotStarted: "the flight has not started",
    /// The flight is over.
    Ended: "the flight has ended",
    /// The budget is billed.
    BudgetExhausted: "the budget is exhausted",
    /// No candidate matched the campaign's tracks and targeting recently.
    NoTraffic: "no matching candidates in the last minute",
    /// The placements are on plan only if reports come that may never come.
    AwaitsMissingReports: "it is behind its plan, and is keeping money for plays whose reports are missing",
    /// No stage is known to block, but the campaign has had no placement lately.
    NoPlacements: "it is behind its plan, and has placed nothing lately",
    /// The campaign places, but has had no billed play lately.
    NoBillings: "it is behind its plan, and none of its recent placements has billed",
    /// A new campaign with a late window has had no report yet.
    AwaitsFirstReport: "its placements have had no report yet, which is normal only if plays come in a daily log",
}

impl LostReason {
    /// How many reasons cells count. They come first in [`LostReason::ALL`].
    pub const COUNTED: usize = Self::NoAllowance as usize + 1;

    /// The reasons for which rivals or guardrails take an opportunity that pacing has accepted.
    const CONTESTS: [Self; 5] =
        [Self::ListenerCost, Self::FrequencyCap, Self::ListenerLimit, Self::SharedTrack, Self::PromotedShare];
}

/// Lost placements, by the reasons that cells count. Each loss is counted once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Losses([u64; LostReason::COUNTED]);

impl Losses {
    /// From one count per reason, in the order of [`LostReason::ALL`].
    pub fn new(counts: [u64; LostReason::COUNTED]) -> Self {
        Self(counts)
    }

    /// Each reason with its count.
    pub fn each(self) -> impl Iterator<Item = (LostReason, u64)> {
        LostReason::ALL.into_iter().zip(self.0)
    }

    /// Adds others.
    pub fn add(&mut self, others: &Losses) {
        self.0.iter_mut().zip(others.0).for_each(|(count, more)| *count += more);
    }

    /// Opportunities that pacing accepted, and that rivals or guardrails took.
    pub fn contests(&self) -> u64 {
        LostReason::CONTESTS.into_iter().map(|reason| self[reason]).sum()
    }

    /// Whether nothing was lost.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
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
