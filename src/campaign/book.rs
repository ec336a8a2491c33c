//! The book of a shard holds all its campaigns and their ledgers. Only commands change it.
//!
//! [`Book::apply`] is deterministic. The same commands in the same order produce the same book, replies and digest on
//! every replica and in every version of the program. Only the wording of a refusal may change. `apply` does not trust
//! the proposer: a command that is not allowed is refused and changes nothing.
//!
//! Nothing in this folder may be tuned, not even a constant. New behaviour needs a new command or a new field in one.
//! The logs in `tests/logs` pin the results.
//!
//! | module | job |
//! |---|---|
//! | `apply` | Dispatches commands. Creates and updates campaigns and sets their state. |
//! | `tick` | Shrinks and grants allowances, and stores pacing checkpoints. |
//! | `billing` | Applies outcomes and reversals. |
//! | `late` | Learns how many plays come late, and keeps money for them. |
//! | `cuts` | Keeps a lower budget or cap from taking the money of late plays. |
//! | `tails` | Remembers the tokens of forgotten allowances during their late window. |
//! | `token_terms` | Remembers the owner and the daily cap under which tokens were issued. |
//! | `journal` | Keeps adjustments, and the times that a restore or a recovery has lost. |
//! | `accounts` | Keeps the state, the entries and the closed months of owners' accounts. |
//! | `opt_in_parts` | Changes and renews the campaigns that carry opt-ins, and logs their tracks. |
//! | `feed` | Keeps the rows that readers have not acknowledged. |
//! | `close` | Closes and forgets allowances, purges campaigns, and moves shard time. |
//! | `histories`, `removed` | Keep the history of each campaign, also after its removal. |
//! | `periods` | Keeps each campaign's tracks and listeners by month and by week. |
//! | `archive` | The map of encoded records that holds histories, tails, the feed, the journal, the register and accounts. |
//! | `register` | Keeps the shard's part of the track register. |
//! | `restrictions` | Records the tracks that a campaign must not promote. |
//! | `by_owner` | Finds the campaigns and the histories of an owner. |
//! | `plays` | Counts the recent plays of each track. |
//! | `cap_plays` | Records plays for frequency caps. |
//! | `delete` | Deletes campaigns, and remembers them so that retries get the right answer. |
//! | `final_ledgers` | Keeps the ledgers of deleted campaigns. |
//! | `rights` | Fences the writes of expired reservations, locks pauses, and spares other owners' final ledgers. |
//! | `expiring` | The bounded map in which deletions and final ledgers expire. |
//! | `backup` | Exports campaigns for a backup and imports them into another cluster. |
//! | `loss` | Lets a book continue after a restore or a recovery that may lack its last commands. |
//! | `records`, `restore` | Write the book as records and read it back. |
//! | `record_keys`, `unsaved` | Name the records, and remember which of them have changed. |
//! | `refusals` | Builds the replies to refused commands. |
//! | `campaign`, `stored` | The state of one campaign, and its packed form in memory. |
//! | `effects` | Tells actors and cells what the latest command changed. |
//! | `check`, `safe`, `limits` | Check the invariants, the settings and the bounds. |
//!
//! # Duties of the caller
//! 1. Propose only settings that have passed [`normalise`](crate::spec::normalise) and either
//!    [`validate_new`](crate::spec::validate_new) or `validate_update`. `apply` checks only what it needs to be safe.
//! 2. Issue only tokens of an allowance that was applied with the caller as its holder. Issue each sequence number
//!    once, before `issue_until_ms`, and within the *current* flight, which an update may have moved.
//! 3. Seal an allowance permanently before proposing to shrink it.
//! 4. Propose `CloseExpired` only with a trusted clock, because this command decides when tokens expire.
//! 5. Restart all holders after [`Effect::TimeSet`].
//!
//! # Shard time
//! A command carries the time of its proposer, which records when something was created or granted. If that time is
//! earlier than shard time, shard time is used instead. Only [`CloseExpired`](crate::proto::CloseExpired) advances
//! shard time.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Bound,
    sync::{Arc, Mutex},
};

mod accounts;
pub mod allowance;
mod apply;
mod archive;
mod backup;
mod billable;
mod billing;
mod bitmap;
mod by_owner;
mod campaign;
pub(crate) mod cap_plays;
mod check;
mod close;
mod cuts;
pub mod day;
mod delete;
mod effects;
mod expiring;
mod feed;
mod final_ledgers;
mod former_tracks;
mod histories;
pub mod history;
mod journal;
pub mod key_hash;
pub(crate) mod keys;
pub(crate) mod late;
pub mod ledger;
pub(crate) mod limits;
mod loss;
pub mod opt_in_parts;
mod periods;
pub(crate) mod plan;
pub mod plays;
mod record_keys;
mod records;
mod refusals;
mod register;
mod removed;
pub mod request;
mod restore;
mod restrictions;
mod rights;
pub(crate) mod safe;
mod silences;
mod stored;
mod tails;
mod tick;
mod token_terms;
mod unsaved;
pub mod version;

pub(crate) use self::silences::ClosedTokens;
pub use backup::{EntryForm, ShardBackup, is_final_ledger};
pub use campaign::CampaignState;
pub use effects::{Effect, Effects, OutcomeDelta, Played, Reported};
pub use feed::{Backlog, FeedPage, feed_rows_in};
pub use histories::StoredHistory;
pub use journal::Journal;
pub use late::LateReserve;
pub use loss::{KEPT_OPEN_MS, Loss};
pub use register::{RegisterPage, TrackRef};
pub use restore::RestoreError;
pub use stored::StoredCampaign;

use andante_machine::mutant;

use crate::{
    book::{
        allowance::Allowance,
        key_hash::KeyState,
        ledger::{Ledger, Totals},
        limits::TIME_MAX_MS,
    },
    proto::{Deletion, LateCounts, OptInFence, Restoration},
};
use stored::Slot;

/// All campaigns of a shard.
#[derive(Debug)]
pub struct Book {
    // ---- persisted
    shard_time_ms: u64,
    next_incarnation: u32,
    /// Writes with a stamp up to this one are refused.
    fence: u64,
    /// The highest fences of the owners' opt-ins, sorted by stamp.
    opt_in_fences: Vec<OptInFence>,
    /// Whether the histories of removed campaigns keep their labels.
    keeps_labels: bool,
    /// The backup from which the book is being restored, or was restored.
    restoration: Option<Restoration>,
    /// The campaigns. A campaign keeps its position, and a freed position is reused.
    slots: Vec<Option<Slot>>,
    /// What is remembered of deleted campaigns.
    deletions: delete::Deletions,
    /// The ledgers of deleted campaigns.
    final_ledgers: final_ledgers::FinalLedgers,
    /// The histories of existing and removed campaigns, the tails, and the older rows of the feed.
    archive: archive::Archive,
    feed: feed::Feed,
    /// How many plays come late.
    late: LateCounts,
    /// It is present if the shard follows late reports.
    silences: Option<crate::proto::Silences>,
    register: register::Register,

    // ---- derived from it
    free_slots: Vec<u32>,
    /// The position of each campaign by key. It is never iterated, because its order is not deterministic.
    by_key: HashMap<u64, u32, KeyState>,
    /// The position of each campaign by name, in the order in which campaigns are listed.
    by_name: BTreeMap<Arc<str>, u32>,
    by_owner: by_owner::ByOwner,
    /// The key of each barred track with the key of its campaign.
    barred: BTreeSet<(u64, u64)>,
    /// Open allowances by the time at which their last token expires.
    closings: BTreeSet<Due>,
    /// Closed allowances by the time from which their retry window counts.
    closed_expiries: BTreeSet<Due>,
    /// Campaigns by the time at which they end.
    purges: BTreeSet<(u64, u64)>,
    /// Deleted campaigns that await late plays, by the end of their last late window.
    removals: BTreeSet<(u64, u64)>,
    /// Opt-in parts by the time at which they are renewed, or deleted for lack of tracks.
    opt_in_parts_due: BTreeSet<(u64, u64)>,
    /// Campaigns with recorded plays, by the time at which they next forget some.
    listener_expiries: BTreeSet<(u64, u64)>,
    removed: removed::RemovedHistories,
    tails: tails::Tails,
    /// The longest late window of the campaigns that the book has had since it was opened.
    longest_late_window_ms: u64,
    totals: Totals,
    account_stamps: accounts::Stamps,
    journal_index: journal::Index,
    former_tracks: former_tracks::Months,

    // ---- bookkeeping for the caller
    effects: Effects,
    /// The positions of unpacked campaigns that the next [`Book::pack`] examines.
    pack_candidates: Mutex<BTreeSet<u32>>,
    changes: unsaved::Changes,
}

/// An entry in an index of allowances by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    at_ms: u64,
    campaign: u64,
    number: u32,
}

impl Default for Book {
    fn default() -> Self {
        Self::new()
    }
}

impl Book {
    /// An empty book.
    pub fn new() -> Self {
        Self {
            shard_time_ms: 0,
            next_incarnation: 1,
            fence: 0,
            opt_in_fences: Vec::new(),
            keeps_labels: false,
            restoration: None,
            slots: Vec::new(),
            deletions: delete::Deletions::default(),
            final_ledgers: final_ledgers::FinalLedgers::default(),
            archive: archive::Archive::default(),
            feed: feed::Feed::default(),
            late: LateCounts::default(),
            silences: None,
            register: register::Register::default(),
            barred: BTreeSet::new(),
            tails: tails::Tails::default(),
            longest_late_window_ms: 0,
            removed: removed::RemovedHistories::default(),
            free_slots: Vec::new(),
            by_key: HashMap::default(),
            by_name: BTreeMap::new(),
            by_owner: by_owner::ByOwner::default(),
            closings: BTreeSet::new(),
            closed_expiries: BTreeSet::new(),
            purges: BTreeSet::new(),
            removals: BTreeSet::new(),
            opt_in_parts_due: BTreeSet::new(),
            listener_expiries: BTreeSet::new(),
            totals: Totals::default(),
            account_stamps: accounts::Stamps::new(),
            journal_index: journal::Index::new(),
            former_tracks: former_tracks::Months::new(),
            effects: Effects::default(),
            pack_candidates: Mutex::default(),
            changes: unsaved::Changes::new(),
        }
    }

    /// The campaign with this key. It stays unpacked until the next [`Book::pack`].
    pub fn campaign(&self, key: u64) -> Option<&CampaignState> {
        let at = *self.by_key.get(&key)?;
        Some(self.state(at))
    }

    /// Returns the campaign with this key without unpacking it.
    pub fn stored(&self, key: u64) -> Option<StoredCampaign> {
        Some(self.slot(*self.by_key.get(&key)?).stored())
    }

    /// The campaign of this name.
    pub fn campaign_by_name(&self, name: &str) -> Option<&CampaignState> {
        let at = *self.by_name.get(name)?;
        Some(self.state(at))
    }

    /// Returns the campaigns in the order of their names, starting after the name `after`.
    pub fn campaigns_after<'a>(
        &'a self,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a Arc<str>, StoredCampaign)> + use<'a> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_name.range::<str, _>((from, Bound::Unbounded)).map(|(name, at)| (name, self.slot(*at).stored()))
    }

    /// All campaigns in the order of their names, unpacked.
    pub fn campaigns(&self) -> impl Iterator<Item = &CampaignState> {
        self.by_name.values().map(|at| &**self.state(*at))
    }

    /// What is remembered of deleted campaigns, in the order of their keys and incarnations.
    pub fn deletions(&self) -> impl Iterator<Item = &Deletion> {
        self.deletions.iter().map(|deleted| &deleted.deletion)
    }

    /// The money of all its campaigns. Campaigns that count plays have none.
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// Number of campaigns.
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Whether there are no campaigns.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Returns shard time, which is the time of the latest `CloseExpired` or the time that an operator set.
    pub fn shard_time_ms(&self) -> u64 {
        self.shard_time_ms
    }

    /// The first shard time at which a `CloseExpired` with this margin closes something; `None` if nothing is open.
    pub fn next_close_due_ms(&self, skew_margin_ms: u64) -> Option<u64> {
        self.closings.first().map(|due| due.closes_ms(skew_margin_ms))
    }

    /// The first shard time at which a `CloseExpired` with these settings closes, forgets or purges something. `None`
    /// if there is nothing to do, and during a restore.
    pub fn next_maintenance_due_ms(
        &self,
        skew_margin_ms: u64,
        retry_window_ms: u64,
        purge_after_ms: u64,
    ) -> Option<u64> {
        if self.is_restoring() {
            return None;
        }
        let keep_ms = skew_margin_ms.saturating_add(retry_window_ms);
        let forget = self.closed_expiries.first().map(|due| due.at_ms.saturating_add(keep_ms));
        let purge = self.purges.first().map(|(since_ms, _)| since_ms.saturating_add(purge_after_ms));
        let deletion = self.deletions.oldest_ms().map(|at_ms| at_ms.saturating_add(keep_ms));
        let final_ledger = self.final_ledgers.oldest_ms().map(|at_ms| at_ms.saturating_add(purge_after_ms));
        let lapse = self.listener_expiries.first().map(|(at_ms, _)| *at_ms);
        let close = self.next_close_due_ms(skew_margin_ms);
        let history = self.removed.due_ms(purge_after_ms);
        let tail = self.tails.due_ms().map(|until_ms| until_ms.saturating_add(skew_margin_ms));
        let removal = self.removals.first().map(|(until_ms, _)| until_ms.saturating_add(skew_margin_ms));
        let opt_in_part = self.opt_in_parts_due.first().map(|(due_ms, _)| *due_ms);
        [close, forget, purge, deletion, final_ledger, lapse, history, tail, removal, opt_in_part]
            .into_iter()
            .flatten()
            .min()
    }

    /// The longest late window of its campaigns. The keys of their tokens are needed for that long.
    pub fn longest_late_window_ms(&self) -> u64 {
        self.longest_late_window_ms
    }

    /// When the first late window ends that is still open, among those of forgotten allowances.
    pub fn first_late_window_end_ms(&self) -> Option<u64> {
        self.tails.due_ms()
    }

    /// What the latest command changed.
    pub fn last_effects(&self) -> &Effects {
        &self.effects
    }

    fn slot(&self, at: u32) -> &Slot {
        self.slots[at as usize].as_ref().expect("indexes point at campaigns")
    }

    fn slot_mut(&mut self, at: u32) -> &mut Slot {
        self.slots[at as usize].as_mut().expect("indexes point at campaigns")
    }

    /// Returns the time of a command. It is the proposer's time, raised to shard time and capped so that sums cannot
    /// overflow.
    fn time(&self, proposed_ms: u64) -> u64 {
        proposed_ms.min(TIME_MAX_MS).max(self.shard_time_ms)
    }

    /// Changes a campaign's ledger and keeps the book's totals up to date.
    fn change_ledger<T>(&mut self, at: u32, change: impl FnOnce(&mut Ledger) -> T) -> T {
        self.change_money(at, |state| change(&mut state.ledger))
    }

    /// Works like [`Book::change_ledger`], but the change gets the whole campaign.
    #[inline]
    fn change_money<T>(&mut self, at: u32, change: impl FnOnce(&mut CampaignState) -> T) -> T {
        let state = self.state_mut(at);
        let before = state.money();
        let result = change(state);
        let after = state.money();
        self.totals.remove(before);
        self.totals.add(after);
        result
    }

    /// Adds a campaign and its index entries.
    fn insert(&mut self, state: CampaignState) -> u32 {
        let key = state.key;
        let name: Arc<str> = state.spec.name.as_str().into();
        for allowance in state.open.values() {
            self.closings.insert(Due::closing(key, allowance));
        }
        for allowance in state.closed.values() {
            self.closed_expiries.insert(Due::forgetting(key, allowance));
        }
        let payers = state.token_terms.iter().map(|terms| terms.owner.as_str());
        self.by_owner.add(&name, payers.chain([state.spec.owner.as_str()]));
        self.totals.add(state.money());
        self.list_restrictions(&state);
        self.longest_late_window_ms = self.longest_late_window_ms.max(state.longest_late_window_ms);
        let slot = Some(Slot::new(Arc::new(state)));
        let at = match self.free_slots.pop() {
            Some(at) => {
                self.slots[at as usize] = slot;
                at
            }
            None => {
                self.slots.push(slot);
                (self.slots.len() - 1) as u32
            }
        };
        let fresh = self.by_key.insert(key, at).is_none() && self.by_name.insert(name, at).is_none();
        assert!(fresh, "keys and names are unique");
        self.index(at);
        self.queue_for_packing(at);
        at
    }

    /// Enters a campaign in the indexes by time.
    fn index(&mut self, at: u32) {
        let state = self.state(at);
        let key = state.key;
        let over_since_ms = state.over_since_ms();
        let forgets_ms = state.forgets_listeners_ms();
        let removal = state.removal();
        let opt_in_part_due = state.opt_in_part_due();
        self.removals.extend(removal);
        self.opt_in_parts_due.extend(opt_in_part_due);
        self.purges.insert((over_since_ms, key));
        self.listener_expiries.extend(forgets_ms.map(|at_ms| (at_ms, key)));
    }

    /// Removes a campaign from the indexes by time. Call it before changing a value on which they depend.
    fn unindex(&mut self, at: u32) {
        let state = self.state(at);
        let key = state.key;
        let over_since_ms = state.over_since_ms();
        let forgets_ms = state.forgets_listeners_ms();
        let removal = state.removal();
        let opt_in_part_due = state.opt_in_part_due();
        if let Some(removal) = removal {
            self.removals.remove(&removal);
        }
        if let Some(due) = opt_in_part_due {
            self.opt_in_parts_due.remove(&due);
        }
        self.purges.remove(&(over_since_ms, key));
        if let Some(at_ms) = forgets_ms {
            self.listener_expiries.remove(&(at_ms, key));
        }
    }

    /// Removes a campaign without open allowances, with its closed ones and its index entries.
    fn remove(&mut self, at: u32) {
        self.unindex(at);
        let state = &self.state(at).clone();
        self.slots[at as usize] = None;
        self.totals.remove(state.money());
        self.unlist_restrictions(state);
        assert!(state.open.is_empty() && state.ledger.open_micros() == 0, "a removed campaign has no reserved money");
        for allowance in state.closed.values() {
            self.closed_expiries.remove(&Due::forgetting(state.key, allowance));
        }
        self.by_key.remove(&state.key);
        self.by_name.remove(state.spec.name.as_str());
        self.free_slots.push(at);
        self.changes.remove_campaign(state);
        self.deletions.campaign_removed(state, self.shard_time_ms, &mut self.changes);
        self.final_ledgers.campaign_removed(state, self.shard_time_ms, &mut self.changes);
        self.record_removal(state);
        self.unlist_unused([state.spec.name.as_str().into()]);
        self.tails.remove(state.id(), &mut self.archive);
        let key = state.key;
        let incarnation = state.incarnation;
        let spec = state.spec.clone();
        self.effects.events.push(Effect::Removed { key, incarnation, spec });
    }
}

impl Due {
    fn closing(campaign: u64, allowance: &Allowance) -> Self {
        let at_ms = if mutant!(CloseIgnoresHold) { allowance.issue_until_ms } else { allowance.open_until_ms() };
        Self { at_ms: allowance.lapse_due_ms().unwrap_or(at_ms), campaign, number: allowance.number }
    }

    /// The first shard time at which an open allowance may be closed.
    fn closes_ms(self, skew_margin_ms: u64) -> u64 {
        if mutant!(CloseIgnoresHold) { self.at_ms } else { self.at_ms.saturating_add(skew_margin_ms) }
    }

    fn forgetting(campaign: u64, allowance: &Allowance) -> Self {
        Self { at_ms: allowance.kept_until_ms(), campaign, number: allowance.number }
    }
}
