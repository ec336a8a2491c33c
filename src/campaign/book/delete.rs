//! Deletes a campaign so that retries still get the right answer: its write requests and the outcomes of its tokens are
//! remembered for a retry window, even if a new campaign of the same name exists by then.
//!
//! `SetState` to DELETING, the way of feature level 1, forgets both together with the campaign.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use super::{
    super::{
        allowance::Allowance,
        limits::*,
        proto::{Content, Delete, Deletion, Operation, Reply, State},
        request::{Asked, Known},
        version::Version,
    },
    Book, CampaignState,
    records::{Changes, Part},
};

/// A campaign's key and the incarnation that was deleted.
pub(super) type DeletionKey = (u64, u32);

/// What is remembered of a deleted campaign. It never changes, except for its time.
#[derive(Debug, Clone)]
pub(super) struct Remains {
    pub(super) deletion: Deletion,
    /// The closed allowances that were still kept when it was removed, by number.
    pub(super) closed: BTreeMap<u32, Arc<Allowance>>,
}

/// The deletions that are remembered.
#[derive(Debug, Default)]
pub(super) struct Deletions {
    kept: BTreeMap<DeletionKey, Arc<Remains>>,
    /// Closed allowances of all that are kept.
    allowances: usize,
    /// By the time from which their retry window counts.
    by_age: BTreeSet<(u64, DeletionKey)>,
    /// Kept, and changed since the last [`Deletions::take_changes`].
    changed: BTreeSet<DeletionKey>,
}

impl Book {
    /// `leaves_ledger`: the final ledger is kept when the campaign is gone.
    pub(super) fn delete(&mut self, delete: &Delete, content: Option<Content>, leaves_ledger: bool) -> Reply {
        let Delete { request_id, name, expected_revision, expected_incarnation, now_ms } = delete;
        let asked = Asked { id: request_id, content };
        // A retry of a request that was first applied as a SetState, before the feature level was raised.
        let had_begun = |state: &CampaignState| state.knows(asked, Operation::Delete) == Known::Applied;
        let had_begun = self.campaign_by_name(name).is_some_and(had_begun);
        let expected = Version { incarnation: *expected_incarnation, revision: *expected_revision };
        let expected = if had_begun { Version::ANY } else { expected };
        self.owner_command(name, asked, Operation::DeleteOnce, expected, |book, at| {
            let now_ms = book.time(*now_ms);
            if book.state(at).state != State::Deleting {
                book.change_owned(at, |state| {
                    state.state = State::Deleting;
                    state.deleted_once = true;
                    state.leaves_ledger |= leaves_ledger;
                    state.changed(asked, Operation::DeleteOnce, now_ms);
                });
            } else {
                let state = book.state_mut(at);
                state.deleted_once = true;
                state.leaves_ledger |= leaves_ledger;
                state.updated_ms = now_ms;
                state.remember(asked, Operation::DeleteOnce);
                book.mark(at, Part::Ledger);
            }
            Ok(())
        })
    }
}

impl Deletions {
    /// Whether this request was applied to a deleted campaign of this key.
    pub(super) fn knows(&self, campaign: u64, asked: Asked<'_>, operation: Operation) -> Known<'_> {
        let incarnations = self.kept.range((campaign, 0)..=(campaign, u32::MAX));
        let applied = incarnations.flat_map(|(_, remains)| &remains.deletion.requests);
        // A delete that was first applied as a SetState is the same request.
        let is_delete = operation == Operation::DeleteOnce;
        asked.among(applied, |applied| applied == operation || is_delete && applied == Operation::Delete)
    }

    /// What is remembered of this incarnation.
    pub(super) fn get(&self, key: DeletionKey) -> Option<&Remains> {
        self.kept.get(&key).map(|remains| &**remains)
    }

    /// Remembers the requests of a campaign that is being removed, and the outcomes of its tokens.
    pub(super) fn campaign_removed(&mut self, state: &CampaignState, shard_time_ms: u64, changes: &mut Changes) {
        if !state.deleted_once || state.requests.is_empty() && state.closed.is_empty() {
            return;
        }
        // Shard time does not advance while nothing is due. So the request may be later, or the end of an allowance's
        // last promise, until which outcomes may have come.
        let promised_ms = state.closed.values().map(|allowance| allowance.kept_until_ms()).max();
        let at_ms = state.updated_ms.max(shard_time_ms).max(promised_ms.unwrap_or(0)).min(TIME_MAX_MS);
        let key = (state.key, state.incarnation);
        let deletion = Deletion {
            campaign: state.key,
            incarnation: state.incarnation,
            requests: state.requests.to_vec(),
            at_ms,
            next_allowance: state.next_allowance,
            billable: state.spec.billable,
            min_stream_ms: state.spec.min_stream_ms,
        };
        self.insert(Remains { deletion, closed: state.closed.clone() });
        self.changed.insert(key);
        while self.kept.len() > DELETIONS_REMEMBERED || self.allowances > DELETED_ALLOWANCES_REMEMBERED {
            self.forget_oldest(changes);
        }
    }

    /// The time of the oldest deletion.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.by_age.first().map(|(at_ms, _)| *at_ms)
    }

    /// Forgets deletions that are due, up to the limit of one command.
    pub(super) fn forget(&mut self, changes: &mut Changes, is_due: impl Fn(u64) -> bool) {
        for _ in 0..PURGES_PER_COMMAND_MAX {
            if !self.oldest_ms().is_some_and(&is_due) {
                break;
            }
            self.forget_oldest(changes);
        }
    }

    fn forget_oldest(&mut self, changes: &mut Changes) {
        let oldest = self.by_age.pop_first().and_then(|(_, key)| self.kept.remove(&key));
        if let Some(remains) = oldest {
            self.allowances -= remains.closed.len();
            changes.remove_deletion(&remains);
        }
    }

    /// Moves later times, which came from a clock that was ahead, back to `now_ms`.
    pub(super) fn move_back(&mut self, now_ms: u64) {
        for (_, key) in self.by_age.split_off(&(now_ms.saturating_add(1), (0, 0))) {
            if let Some(remains) = self.kept.get_mut(&key) {
                Arc::make_mut(remains).deletion.at_ms = now_ms;
            }
            self.by_age.insert((now_ms, key));
            self.changed.insert(key);
        }
    }

    /// In the order of their keys.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Remains>> {
        self.kept.values()
    }

    /// The kept deletions that are new or changed since the last call.
    pub(super) fn take_changes(&mut self) -> Vec<Arc<Remains>> {
        mem::take(&mut self.changed).iter().filter_map(|key| self.kept.get(key).cloned()).collect()
    }

    /// Adds a deletion, without marking it as a change to store.
    pub(super) fn insert(&mut self, remains: Remains) {
        let key = remains.key();
        self.by_age.insert((remains.deletion.at_ms, key));
        self.allowances += remains.closed.len();
        self.kept.insert(key, Arc::new(remains));
    }

    pub(super) fn check(&self) -> Result<(), String> {
        for (key, remains) in &self.kept {
            let (campaign, incarnation) = *key;
            let is_indexed = *key == remains.key() && self.by_age.contains(&(remains.deletion.at_ms, *key));
            if !is_indexed || !remains.holds() {
                return Err(format!("campaign {campaign:016x}: the deletion of incarnation {incarnation} is broken"));
            }
        }
        let (kept, indexed) = (self.kept.len(), self.by_age.len());
        if kept != indexed || kept > DELETIONS_REMEMBERED {
            return Err(format!("{kept} deletions are kept, {indexed} of them by age, at most {DELETIONS_REMEMBERED}"));
        }
        let counted: usize = self.kept.values().map(|remains| remains.closed.len()).sum();
        let allowances = self.allowances;
        if allowances != counted || allowances > DELETED_ALLOWANCES_REMEMBERED {
            return Err(format!(
                "{counted} allowances of deleted campaigns are kept, {allowances} were counted, at most \
                 {DELETED_ALLOWANCES_REMEMBERED}"
            ));
        }
        Ok(())
    }
}

impl Remains {
    pub(super) fn key(&self) -> DeletionKey {
        (self.deletion.campaign, self.deletion.incarnation)
    }

    /// Its own invariants.
    fn holds(&self) -> bool {
        let Deletion { requests, at_ms, next_allowance, .. } = &self.deletion;
        requests.len() <= REQUESTS_REMEMBERED
            && requests.iter().all(|request| (1..=REQUEST_ID_BYTES_MAX).contains(&request.id.len()))
            && *at_ms <= TIME_MAX_MS
            && self.closed.len() <= CLOSED_ALLOWANCES_MAX + OPEN_ALLOWANCES_MAX
            && self.closed.iter().all(|(number, allowance)| {
                *number == allowance.number
                    && number < next_allowance
                    && !allowance.is_open()
                    && allowance.check().is_ok()
            })
    }
}
