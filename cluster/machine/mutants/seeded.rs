//! The table of seeded bugs, and the active one.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// No mutant has this id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no mutant {0}")]
pub struct UnknownMutant(pub String);

macro_rules! mutants {
    ($($name:ident: $what:literal,)*) => {
        /// A seeded bug.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Mutant {
            $(#[doc = $what] $name,)*
        }

        impl Mutant {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Its name.
            pub fn id(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// What is wrong.
            pub fn what(self) -> &'static str {
                match self {
                    $(Self::$name => $what,)*
                }
            }
        }
    };
}

mutants! {
    AckBeforeFlush: "appended entries are reported as durable before they are",
    VoteNotPersisted: "a vote is reported as durable without being written",
    BitmapNotInSnapshot: "a snapshot contains how many tokens of an allowance were settled, but not which",
    CloseIgnoresHold: "an allowance closes when its last token may be issued, instead of when that token expires",
    GrantBeforeApplied: "a cell issues tokens of an allowance that was only proposed",
    ResumeOldSequence: "an actor that starts takes over open allowances of its node, and counts from 0 again",
    GrantNotReserved: "the budget does not count reserved money",
    DedupSkippedAfterRestore: "the first duplicate for an allowance that was restored bills again",
    ReadWithoutReadIndex: "a campaign is read from the local replica without asking a quorum",
    ClockInApply: "ticks and closings are applied at the replica's own time, not the command's",
    OrphanServes: "a campaign's cell still issues tokens after its actor has died",
    SealIgnored: "a sealed allowance stays in its cell, and its tokens are still issued",
    RpcWithoutDeadline: "calls to other nodes have no deadline",
    SnapshotMerged: "a snapshot is merged into the previous state instead of replacing it",
    UnknownSaidFailed: "a write with an unknown outcome is answered as not applied",
    CoverageSaysAll: "a reply does not name the shards that did not answer",
    ReleasedSettles: "a released token bills",
    BudgetCutAccepted: "a budget is cut below what is billed and reserved",
    IncarnationIgnored: "a token of a deleted campaign bills its successor of the same name",
    GraceSkipped: "a new leader closes allowances at once",
    RequestForgotten: "a write that is repeated with its request id is not recognised",
    CatalogGapHidden: "a reply does not name shards for which the catalog is stale",
    ShardFormedAnew: "a shard that moves to a node is formed there as a new group, and has two leaders",
    StalePlanAccepted: "a plan is accepted although the directory has changed since it was made",
    DoneBeforeVerified: "a step of an operation is done as soon as it has begun",
    MoveNotFinalised: "the directory never drops the former nodes of a shard, so that no move ends",
    LearnerLeftBehind: "a learner that is no longer needed stays a member",
    CordonLeftBehind: "a cancelled drain leaves its node cordoned",
    StaleBackup: "a shard is backed up from any replica without asking a quorum",
    DeliversTooEarly: "campaigns of a backup deliver before all of it was read back",
    CloneAdmitted: "a second process with a node's data is admitted although the first one runs",
    OldCopyAdmitted: "a node is admitted with an old copy of its data",
    StandbyVotes: "the newer of two replicas of a shard votes, so that both are needed",
    SilenceIgnored: "a node keeps issuing tokens although it no longer hears the leader",
    GrantedToAnybody: "the leader sends a node allowances that were granted to other nodes",
    CapPerNode: "for frequency caps a node counts only its own placements",
    HistoryIgnored: "frequency caps do not count the promotions in a request's history",
    OwnTrackBills: "a track that both the own slate and the proposal have can get a token",
    PinMoved: "a pinned track of an own slate can be displaced",
    LostNumbersReused: "a restore or a recovery does not skip the numbers that lost commands may have used",
    RestoreForgetsLateWindows: "a restore leaves out the closed allowances and the tails",
    ArchiveSkipsEntry: "a node leaves a command out of the log that it gives to the archive",
    ResumeSkipsRecount: "a cluster resumes without recounting the owners' credit",
    JoinSettingIgnored: "a node that restarts does not look for its peers at the addresses of its `join` setting",
    NoRelay: "two nodes whose link is cut do not connect through a third one",
    PurgeTrustsClock: "a node purges campaigns by a clock that jumped while it was down",
    PastHistoryOverwritten: "the hours and days that leave a campaign's recent history replace the earlier ones",
    CapForgetsBillings: "a daily cap counts only reserved money, and not the day's billings",
    LateBillForgotten: "a late billing is not marked in the archive, so that a repeated outcome bills again",
    LateIgnoresCap: "a late outcome bills although the daily cap of its day is used up",
    VoidBillsLate: "a token that was released or unfunded can bill late once its allowance is in the archive",
    ReversedTwice: "a reversal is credited again when it is repeated",
    PresentOwnerPays: "a play is billed to the campaign's present owner instead of the one at the time of its placement",
    FinalIgnoresFormerOwner: "a former owner's statement does not wait for that owner's tokens",
    FeedSkipsLate: "the feed has no row for a late billing",
    FeedDropsUnread: "the feed drops the rows that one reader has acknowledged, although another has not",
    HoldOutBills: "the token of a hold-out bills",
    RaiseNotReserved: "a higher budget is checked against the owner's credit, but not reserved",
    PaymentDoubled: "a payment that is recorded again counts again",
    MonthClosesEarly: "a month is final although its late windows are still open",
    TermsLost: "a change of one term removes the owner's other terms",
    PatientReportLost: "a batch of patient reports is answered as recorded without being written",
    FinishedPlayForgotten: "a play whose last report does not bill no longer counts for the frequency cap",
}

/// The position of the active one plus 1; 0: none.
static CHOSEN: AtomicUsize = AtomicUsize::new(0);
static HITS: AtomicU64 = AtomicU64::new(0);

/// Activates one bug, for the whole process.
///
/// # Errors
/// There is none with this id; nothing changes.
pub fn choose(id: &str) -> Result<(), UnknownMutant> {
    let at = Mutant::ALL.iter().position(|mutant| mutant.id() == id).ok_or_else(|| UnknownMutant(id.to_owned()))?;
    HITS.store(0, Ordering::Relaxed);
    CHOSEN.store(at + 1, Ordering::Relaxed);
    Ok(())
}

/// How often the wrong line has run since the activation.
pub fn hits() -> u64 {
    HITS.load(Ordering::Relaxed)
}

/// Whether a mutant is active; counts a hit if so. For [`mutant!`](crate::mutant).
#[doc(hidden)]
pub fn is_chosen(mutant: Mutant) -> bool {
    let chosen = CHOSEN.load(Ordering::Relaxed) == mutant as usize + 1;
    if chosen {
        HITS.fetch_add(1, Ordering::Relaxed);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs, path::Path};

    use super::*;

    fn read(folder: &Path, sources: &mut String) {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                read(&path, sources);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                sources.push_str(&fs::read_to_string(&path).unwrap());
            }
        }
    }

    #[test]
    fn each_has_an_id_of_its_own_and_a_line_that_it_breaks() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
        let mut sources = String::new();
        for folder in ["cluster", "src"] {
            read(&root.join(folder), &mut sources);
        }
        for mutant in Mutant::ALL {
            assert!(sources.contains(&format!("mutant!({})", mutant.id())), "{mutant:?} is nowhere");
        }
        let ids: BTreeSet<_> = Mutant::ALL.iter().map(|mutant| mutant.id()).collect();
        assert!(ids.len() == Mutant::ALL.len() && ids.len() >= 12);
    }

    #[test]
    fn one_is_chosen_by_its_id() {
        assert_eq!(choose("Nonsense"), Err(UnknownMutant("Nonsense".into())));
        assert_eq!(choose("ClockInApply"), Ok(()));
        assert!(!crate::mutant!(SealIgnored));
        assert_eq!(hits(), 0);
        assert!(crate::mutant!(ClockInApply));
        assert_eq!(hits(), 1);
    }
}
