//! Writes the book as records, either all of them or those that have changed. [`record_keys`](super::record_keys) lists
//! the kinds of records.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use andante_machine::{Record, RecordChange};
use prost::Message;
use xxhash_rust::xxh3::Xxh3Default;

use crate::{
    book::{
        Book, CampaignState, StoredCampaign,
        allowance::Allowance,
        cap_plays,
        delete::DeletedCampaign,
        expiring::Expiring as _,
        record_keys::{
            ALLOWANCE, CampaignId, DELETED_ALLOWANCE, FINAL_LEDGER, FORMAT, META, allowance_record_key,
            campaign_record_key, cap_play_record_key, deletion_record_key,
        },
        unsaved::Part,
    },
    proto::{self, ShardMeta},
};

#[cfg(andante_mutants)]
use crate::{book::Due, book::bitmap::Bitmap};

/// What changed of one campaign.
#[derive(Debug, Default)]
pub(super) struct DirtyCampaign {
    settings: bool,
    ledger: bool,
    control: bool,
    allowances: Vec<u32>,
    /// Pages of plays.
    cap_plays: BTreeSet<u16>,
}

impl DirtyCampaign {
    /// Returns the changed records. Forgotten allowances and listeners are skipped, because their keys are listed as
    /// removed.
    fn records(&self, campaign: &StoredCampaign) -> impl Iterator<Item = Record> {
        let parts = [self.settings, self.ledger, self.control].into_iter().zip(Part::ALL);
        let parts = parts.filter(|(is_dirty, _)| *is_dirty).filter_map(|(_, part)| campaign_record(part, campaign));
        let allowances = self.allowances.iter().filter_map(|number| {
            let state = campaign.whole()?;
            let allowance = state.open.get(number).or_else(|| state.closed.get(number))?;
            Some(allowance_record(ALLOWANCE, (state.key, state.incarnation), allowance))
        });
        let cap_plays = |page: &u16| cap_play_record(campaign.whole()?, *page);
        parts.chain(allowances).chain(self.cap_plays.iter().filter_map(cap_plays))
    }
}

impl Book {
    /// Marks a record of a campaign as changed, so that it is written to disk with the next batch.
    pub(super) fn mark_unsaved(&mut self, at: u32, part: Part) {
        let dirty = self.dirty(at);
        match part {
            Part::Settings => dirty.settings = true,
            Part::Ledger => dirty.ledger = true,
            Part::Control => dirty.control = true,
        }
    }

    /// Marks an allowance that was changed, and the ledger with it.
    pub(super) fn mark_allowance(&mut self, at: u32, number: u32) {
        self.change_allowance(at, number, |_| {});
    }

    /// Changes an open or closed allowance, and marks it and the ledger as changed.
    #[inline]
    pub(super) fn change_allowance<T>(&mut self, at: u32, number: u32, change: impl FnOnce(&mut Allowance) -> T) -> T {
        let generation = self.changes.generation;
        let state = self.state_mut(at);
        let allowance = state.open.get_mut(&number).or_else(|| state.closed.get_mut(&number));
        let allowance = Arc::make_mut(allowance.expect("the caller has found it"));
        let result = change(allowance);
        let fresh = mem::replace(&mut allowance.dirty_in, generation) != generation;
        let dirty = self.dirty(at);
        dirty.ledger = true;
        if fresh {
            dirty.allowances.push(number);
        }
        result
    }

    /// Marks a page of a campaign's plays as changed.
    pub(super) fn mark_cap_plays(&mut self, at: u32, page: u16) {
        self.dirty(at).cap_plays.insert(page);
    }

    fn dirty(&mut self, at: u32) -> &mut DirtyCampaign {
        self.slots[at as usize].as_mut().expect("indexes point at campaigns").dirty.get_or_insert_with(|| {
            self.changes.slots.push(at);
            Box::default()
        })
    }

    /// The records that changed since the last call, in key order, with their values now.
    pub fn take_changes(&mut self) -> Vec<RecordChange> {
        self.cut_changes()()
    }

    /// Works like [`Book::take_changes`], but returns a function that encodes the records later. It costs one reference
    /// for each changed campaign, because later commands copy a campaign before they change it.
    pub fn cut_changes(&mut self) -> impl FnOnce() -> Vec<RecordChange> + Send + use<> {
        let mut changes: BTreeMap<Vec<u8>, Option<Vec<u8>>> =
            mem::take(&mut self.changes.removed).into_iter().map(|key| (key, None)).collect();
        if mem::take(&mut self.changes.meta) {
            changes.insert(vec![META], Some(self.meta().encode_to_vec()));
        }
        self.changes.generation += 1;
        let changed = mem::take(&mut self.changes.slots).into_iter().filter_map(|at| {
            // The campaign may have been removed. If another one has taken its position, that one is listed again.
            let slot = self.slots[at as usize].as_mut()?;
            Some((slot.dirty.take()?, slot.stored()))
        });
        let changed: Vec<_> = changed.collect();
        for deleted in self.deletions.take_changes() {
            let records = std::iter::once(deletion_record(&deleted)).chain(deleted_allowance_records(deleted));
            changes.extend(records.map(|record| (record.key, Some(record.value))));
        }
        let final_ledgers = self.final_ledgers.take_changes();
        let records = final_ledgers.iter().map(|campaign| final_ledger_record(campaign));
        changes.extend(records.map(|record| (record.key, Some(record.value))));
        let archived = self.archive.cut_changes();
        move || {
            for (dirty, campaign) in changed {
                changes.extend(dirty.records(&campaign).map(|record| (record.key, Some(record.value))));
            }
            changes.into_iter().map(|(key, value)| RecordChange { key, value }).chain(archived).collect()
        }
    }

    /// Returns all current records in key order. It costs one reference for each campaign, because later commands copy
    /// a campaign before they change it.
    pub fn snapshot(&self) -> impl Iterator<Item = Record> + Send + use<> {
        let meta = Record { key: vec![META], value: self.meta().encode_to_vec() };
        let campaigns: Vec<StoredCampaign> = self.slots.iter().flatten().map(|slot| slot.stored()).collect();
        let capped: Vec<_> =
            self.listener_expiries.iter().map(|(_, key)| self.state(self.by_key[key]).clone()).collect();
        let deleted: Vec<Arc<DeletedCampaign>> = self.deletions.iter().cloned().collect();
        let deletions = deleted.clone().into_iter().map(|deleted| deletion_record(&deleted));
        let deleted_allowances = deleted.into_iter().flat_map(deleted_allowance_records);
        // Sorted on first use, on the reader's thread.
        let records = std::iter::once(campaigns).flat_map(|mut campaigns| {
            campaigns.sort_by_cached_key(StoredCampaign::key);
            let campaigns: Arc<[StoredCampaign]> = campaigns.into();
            let parts = Part::ALL.into_iter().flat_map({
                let campaigns = campaigns.clone();
                move |part| {
                    let campaigns = campaigns.clone();
                    (0..campaigns.len()).filter_map(move |i| campaign_record(part, &campaigns[i]))
                }
            });
            let whole = (0..campaigns.len()).filter_map(move |i| campaigns[i].whole().cloned());
            let allowances = whole.flat_map(|state| {
                let numbers: BTreeSet<u32> = state.open.keys().chain(state.closed.keys()).copied().collect();
                numbers.into_iter().map(move |number| {
                    let allowance = state.open.get(&number).or_else(|| state.closed.get(&number));
                    let allowance = allowance.expect("the number came from one of these maps");
                    allowance_record(ALLOWANCE, (state.key, state.incarnation), allowance)
                })
            });
            parts.chain(allowances)
        });
        let cap_plays = std::iter::once(capped).flat_map(|mut campaigns| {
            campaigns.sort_unstable_by_key(|state| state.key);
            campaigns.into_iter().flat_map(cap_play_records)
        });
        let final_ledgers: Vec<Arc<proto::Campaign>> = self.final_ledgers.iter().cloned().collect();
        let final_ledgers = final_ledgers.into_iter().map(|campaign| final_ledger_record(&campaign));
        std::iter::once(meta)
            .chain(records)
            .chain(deletions)
            .chain(deleted_allowances)
            .chain(cap_plays)
            .chain(final_ledgers)
            .chain(self.archive.snapshot())
    }

    /// Returns a hash of all records. It costs as much as reading a snapshot.
    pub fn digest(&self) -> u64 {
        self.digest_later()()
    }

    /// Works like [`Book::digest`], but returns a function that reads the records later, while commands continue.
    pub fn digest_later(&self) -> impl FnOnce() -> u64 + Send + use<> {
        let records = self.snapshot();
        move || {
            let mut hash = Xxh3Default::new();
            for part in records.flat_map(|record| [record.key, record.value]) {
                hash.update(&(part.len() as u64).to_le_bytes());
                hash.update(&part);
            }
            hash.digest()
        }
    }

    /// For a mutant: changes an allowance's record so that its first tokens are settled instead of the real ones.
    #[cfg(andante_mutants)]
    pub fn forget_which_settled(record: Record) -> Record {
        let Ok(mut allowance) = proto::Allowance::decode(&record.value[..]) else { return record };
        if record.key[0] != ALLOWANCE {
            return record;
        }
        let [settled, released] = [allowance.settled, allowance.released.clone()].map(Bitmap::from_bytes);
        let mut first = Bitmap::default();
        for i in (0..).filter(|i| !released.get(*i)).take(settled.count() as usize) {
            first.set(i);
        }
        allowance.settled = first.as_bytes().to_vec();
        Record { value: allowance.encode_to_vec(), ..record }
    }

    /// For a mutant: adds the campaigns and closed allowances that only the other book has.
    #[cfg(andante_mutants)]
    pub fn merged_with(mut self, other: &Self) -> Self {
        for state in other.campaigns() {
            let Some(at) = self.by_key.get(&state.key).copied() else {
                self.insert(state.clone());
                continue;
            };
            let key = state.key;
            let mut closed_expiries = Vec::new();
            let own = self.state_mut(at);
            for (number, allowance) in state.closed.iter().filter(|_| own.incarnation == state.incarnation) {
                if !own.open.contains_key(number) && !own.closed.contains_key(number) {
                    own.closed.insert(*number, allowance.clone());
                    closed_expiries.push(Due::forgetting(key, allowance));
                }
            }
            self.closed_expiries.extend(closed_expiries);
        }
        self
    }

    fn meta(&self) -> ShardMeta {
        ShardMeta {
            shard_time_ms: self.shard_time_ms,
            next_incarnation: self.next_incarnation,
            fence: self.fence,
            opt_in_fences: self.opt_in_fences.clone(),
            keeps_labels: self.keeps_labels,
            rights_stamp: self.register.stamp,
            format: FORMAT,
            restoration: self.restoration.clone(),
            feed: Some(self.feed.state()).filter(|feed| **feed != Default::default()).cloned(),
            late: Some(&self.late).filter(|late| late.period > 0 || !late.late.is_empty()).cloned(),
            silences: self.silences.clone(),
        }
    }
}

/// A record of a campaign; `None` if it has none of that kind.
fn campaign_record(part: Part, campaign: &StoredCampaign) -> Option<Record> {
    Some(Record { value: campaign.value(part)?, key: campaign_record_key(part as u8, campaign.key()) })
}

/// The record of an allowance, of an existing or a deleted campaign.
fn allowance_record(kind: u8, (campaign, incarnation): CampaignId, allowance: &Allowance) -> Record {
    Record {
        key: allowance_record_key(kind, (campaign, incarnation), allowance.number),
        value: allowance.to_proto(campaign, incarnation).encode_to_vec(),
    }
}

fn deletion_record(deleted: &DeletedCampaign) -> Record {
    Record { key: deletion_record_key(deleted.key()), value: deleted.deletion.encode_to_vec() }
}

fn deleted_allowance_records(deleted: Arc<DeletedCampaign>) -> impl Iterator<Item = Record> + Send {
    let numbers: Vec<u32> = deleted.closed.keys().copied().collect();
    numbers.into_iter().map(move |number| allowance_record(DELETED_ALLOWANCE, deleted.key(), &deleted.closed[&number]))
}

fn final_ledger_record(campaign: &proto::Campaign) -> Record {
    Record { key: campaign_record_key(FINAL_LEDGER, campaign.key), value: campaign.encode_to_vec() }
}

fn cap_play_record(state: &CampaignState, page: u16) -> Option<Record> {
    let value = cap_plays::to_proto(state.cap_plays.page(page)?, state.cap_plays.page_bits()).encode_to_vec();
    Some(Record { key: cap_play_record_key(state.key, page), value })
}

fn cap_play_records(state: Arc<CampaignState>) -> impl Iterator<Item = Record> + Send {
    let pages: Vec<u16> = state.cap_plays.pages().map(|(page, _)| page).collect();
    pages.into_iter().filter_map(move |page| cap_play_record(&state, page))
}
