//! The book of a shard: all its campaigns with their ledgers, changed by commands alone.
//!
//! [`Book::apply`] is deterministic: equal commands in equal order give equal books, replies and digests on every
//! replica and in every version (only the wording of a refusal may change). It does not rely on the proposer: a command
//! that is not allowed changes nothing and is refused.
//!
//! - `apply`: create, update, set state. `delete`: delete, and remember it. `final_ledgers`: what deleted campaigns
//!   leave for their owners. `tick`: shrinks, grants, checkpoints. `settle`: outcomes. `heard`: who heard campaigns
//!   with a frequency cap. `close`: closing, forgetting, purging, shard time. `backup`: backup and restore of
//!   campaigns.
//! - `records`: what is persisted. `restore`: a book from it. `stored`: campaigns in memory. `check`: the invariants.
//!   `effects`: what the latest command changed, for actors.
//!
//! # Duties of the caller
//! 1. Propose only settings that [`normalise`](super::spec::normalise) and [`validate_new`](super::spec::validate_new)
//!    or `validate_update` passed: `apply` checks no more than it needs to be safe.
//! 2. Hand out only tokens of an allowance that was applied with the caller as its holder, each sequence number once,
//!    before `issue_until`, and within the flight as it is *now*: an update may have moved it.
//! 3. Seal an allowance for good before proposing its shrink.
//! 4. Propose `CloseExpired` only with a clock that is trusted: it decides when promises end.
//! 5. After [`Effect::TimeSet`] start all holders anew.
//!
//! # Shard time
//! Commands carry their proposer's time. It says when something was created or granted, but counts as shard time if it
//! is earlier. Only [`CloseExpired`](super::proto::CloseExpired) advances shard time.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Bound,
    sync::{Arc, Mutex},
};

mod apply;
mod backup;
mod campaign;
mod check;
mod close;
mod delete;
mod effects;
mod final_ledgers;
mod heard;
mod records;
mod restore;
mod settle;
mod stored;
mod tick;

pub use backup::ShardBackup;
pub use campaign::CampaignState;
pub use effects::{Effect, Effects, OutcomeDelta, Reported};
pub use restore::RestoreError;
pub use stored::StoredCampaign;

use andante_machine::mutant;

use super::{
    allowance::Allowance,
    key_hash::KeyState,
    ledger::{Ledger, Totals},
    limits::TIME_MAX_MS,
    proto::{Deletion, Restoration},
};
use stored::Slot;

/// All campaigns of a shard.
#[derive(Debug)]
pub struct Book {
    // ---- persisted
    shard_time_ms: u64,
    next_incarnation: u32,
    /// The backup that it was restored from, finished or not.
    restoration: Option<Restoration>,
    /// The campaigns. A campaign keeps its position; a freed one is reused.
    slots: Vec<Option<Slot>>,
    /// What is remembered of deleted campaigns.
    deletions: delete::Deletions,
    /// What deleted campaigns leave for their owners.
    final_ledgers: final_ledgers::FinalLedgers,

    // ---- derived from it
    free_slots: Vec<u32>,
    /// Position by key. Only looked up, never walked.
    by_key: HashMap<u64, u32, KeyState>,
    /// Position by name, in the order of lists.
    by_name: BTreeMap<Arc<str>, u32>,
    /// Open allowances by the end of their last promise.
    closings: BTreeSet<Due>,
    /// Closed allowances by the time from which their retry window counts.
    forgettings: BTreeSet<Due>,
    /// Campaigns by the time since which they are over.
    purges: BTreeSet<(u64, u64)>,
    /// Campaigns whose listeners are remembered, by the time from which none of them counts.
    lapses: BTreeSet<(u64, u64)>,
    totals: Totals,

    // ---- bookkeeping for the caller
    effects: Effects,
    /// Positions of campaigns that are not packed, and may be at rest.
    to_pack: Mutex<BTreeSet<u32>>,
    changes: records::Changes,
}

/// An allowance and a time.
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
            restoration: None,
            slots: Vec::new(),
            deletions: delete::Deletions::default(),
            final_ledgers: final_ledgers::FinalLedgers::default(),
            free_slots: Vec::new(),
            by_key: HashMap::default(),
            by_name: BTreeMap::new(),
            closings: BTreeSet::new(),
            forgettings: BTreeSet::new(),
            purges: BTreeSet::new(),
            lapses: BTreeSet::new(),
            totals: Totals::default(),
            effects: Effects::default(),
            to_pack: Mutex::default(),
            changes: records::Changes::new(),
        }
    }

    /// The campaign with this key. It stays unpacked until the next [`Book::pack`].
    pub fn campaign(&self, key: u64) -> Option<&CampaignState> {
        let at = *self.by_key.get(&key)?;
        Some(self.state(at))
    }

    /// The same, as it is stored.
    pub fn stored(&self, key: u64) -> Option<StoredCampaign> {
        Some(self.slot(*self.by_key.get(&key)?).stored())
    }

    /// The campaign of this name.
    pub fn campaign_by_name(&self, name: &str) -> Option<&CampaignState> {
        let at = *self.by_name.get(name)?;
        Some(self.state(at))
    }

    /// Campaigns with their names, in the order of these, after `after` (all if `None`).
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
        self.deletions.iter().map(|remains| &remains.deletion)
    }

    /// The money of all its campaigns.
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

    /// Shard time: the latest that was applied, or what an operator set.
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
        let forget = self.forgettings.first().map(|due| due.at_ms.saturating_add(keep_ms));
        let purge = self.purges.first().map(|(since_ms, _)| since_ms.saturating_add(purge_after_ms));
        let deletion = self.deletions.oldest_ms().map(|at_ms| at_ms.saturating_add(keep_ms));
        let final_ledger = self.final_ledgers.oldest_ms().map(|at_ms| at_ms.saturating_add(purge_after_ms));
        let lapse = self.lapses.first().map(|(at_ms, _)| *at_ms);
        let close = self.next_close_due_ms(skew_margin_ms);
        [close, forget, purge, deletion, final_ledger, lapse].into_iter().flatten().min()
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

    /// The time of a command: the proposer's, but not before shard time, and not so late that sums could overflow.
    fn time(&self, proposed_ms: u64) -> u64 {
        proposed_ms.min(TIME_MAX_MS).max(self.shard_time_ms)
    }

    /// Moves money of a campaign.
    fn change_ledger<T>(&mut self, at: u32, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let ledger = &mut self.state_mut(at).ledger;
        let (before, result, after) = (*ledger, change(ledger), *ledger);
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
            self.forgettings.insert(Due::forgetting(key, allowance));
        }
        self.totals.add(state.ledger);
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
        self.may_rest(at);
        at
    }

    /// Enters a campaign in the indexes by time.
    fn index(&mut self, at: u32) {
        let state = self.state(at);
        let (key, over_since_ms, forgets_ms) = (state.key, state.over_since_ms(), state.forgets_listeners_ms());
        self.purges.insert((over_since_ms, key));
        self.lapses.extend(forgets_ms.map(|at_ms| (at_ms, key)));
    }

    /// Takes a campaign out of them, before something changes that they depend on.
    fn unindex(&mut self, at: u32) {
        let state = self.state(at);
        let (key, over_since_ms, forgets_ms) = (state.key, state.over_since_ms(), state.forgets_listeners_ms());
        self.purges.remove(&(over_since_ms, key));
        if let Some(at_ms) = forgets_ms {
            self.lapses.remove(&(at_ms, key));
        }
    }

    /// Removes a campaign without open allowances, with its closed ones and its index entries.
    fn remove(&mut self, at: u32) {
        self.unindex(at);
        let state = &self.state(at).clone();
        self.slots[at as usize] = None;
        self.totals.remove(state.ledger);
        assert!(state.open.is_empty() && state.ledger.open_micros() == 0, "money that is set aside is not forgotten");
        for allowance in state.closed.values() {
            self.forgettings.remove(&Due::forgetting(state.key, allowance));
        }
        self.by_key.remove(&state.key);
        self.by_name.remove(state.spec.name.as_str());
        self.free_slots.push(at);
        self.changes.remove_campaign(state);
        self.deletions.campaign_removed(state, self.shard_time_ms, &mut self.changes);
        self.final_ledgers.campaign_removed(state, self.shard_time_ms, &mut self.changes);
        let (key, incarnation, spec) = (state.key, state.incarnation, state.spec.clone());
        self.effects.events.push(Effect::Removed { key, incarnation, spec });
    }
}

impl Due {
    fn closing(campaign: u64, allowance: &Allowance) -> Self {
        let at_ms = if mutant!(CloseIgnoresHold) { allowance.issue_until_ms } else { allowance.promised_until_ms() };
        Self { at_ms, campaign, number: allowance.number }
    }

    /// The first shard time at which an open allowance may be closed.
    fn closes_ms(self, skew_margin_ms: u64) -> u64 {
        if mutant!(CloseIgnoresHold) { self.at_ms } else { self.at_ms.saturating_add(skew_margin_ms) }
    }

    fn forgetting(campaign: u64, allowance: &Allowance) -> Self {
        Self { at_ms: allowance.kept_until_ms(), campaign, number: allowance.number }
    }
}
