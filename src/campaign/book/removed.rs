//! Indexes the histories of removed campaigns by name and by age, and forgets old ones.
//!
//! A history with billings is needed for statements, so only its age ends it. A history without billings has only a
//! change log. It is kept for as long as a final ledger, and in the same number.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use crate::{
    book::{
        archive::Archive,
        keys::campaign_key,
        limits::{FINAL_LEDGERS_KEPT, HISTORY_KEPT_MS, PURGES_PER_COMMAND_MAX},
        record_keys::CampaignId,
    },
    proto::Campaign,
};

/// The time of a campaign's removal, its name and its incarnation.
type Aged = (u64, Arc<str>, u32);

#[derive(Debug, Default)]
pub(super) struct RemovedHistories {
    /// The incarnations of each name.
    by_name: BTreeMap<Arc<str>, BTreeSet<u32>>,
    billed: BTreeSet<Aged>,
    unbilled: BTreeSet<Aged>,
}

impl RemovedHistories {
    /// Adds a removed campaign. To stay within the limit, it may forget an older one, whose name it returns.
    pub(super) fn add(&mut self, removed: &Campaign, archive: &mut Archive) -> Option<Arc<str>> {
        let is_full = !is_billed(removed) && self.unbilled.len() >= FINAL_LEDGERS_KEPT;
        let forgotten = if is_full { self.forget_oldest(false, archive) } else { None };
        self.load(removed);
        forgotten
    }

    /// Adds a removed campaign that is already on disk.
    pub(super) fn load(&mut self, removed: &Campaign) {
        let name: Arc<str> = removed.spec.as_ref().map_or("", |spec| &spec.name).into();
        self.by_name.entry(name.clone()).or_default().insert(removed.incarnation);
        let by_age = if is_billed(removed) { &mut self.billed } else { &mut self.unbilled };
        by_age.insert((removed.deleted_ms, name, removed.incarnation));
    }

    pub(super) fn len(&self) -> usize {
        self.billed.len() + self.unbilled.len()
    }

    /// The removed campaigns with a name from `from` up to and including `until`, sorted by name and incarnation.
    pub(super) fn within<'a>(
        &'a self,
        from: Bound<&str>,
        until: Option<&str>,
    ) -> impl Iterator<Item = (&'a Arc<str>, CampaignId)> + use<'a> {
        let names = self.by_name.range::<str, _>((from, until.map_or(Bound::Unbounded, Bound::Included)));
        names.flat_map(|(name, incarnations)| incarnations.iter().map(move |at| (name, (campaign_key(name), *at))))
    }

    /// The first shard time at which [`RemovedHistories::expire`] forgets something.
    pub(super) fn due_ms(&self, purge_after_ms: u64) -> Option<u64> {
        [false, true].into_iter().filter_map(|is_billed| self.oldest_due_ms(is_billed, purge_after_ms)).min()
    }

    /// Forgets the histories that are old enough, up to the limit for one command. Returns their names.
    pub(super) fn expire(&mut self, now_ms: u64, purge_after_ms: u64, archive: &mut Archive) -> Vec<Arc<str>> {
        let mut forgotten = Vec::new();
        for is_billed in [false, true] {
            for _ in 0..PURGES_PER_COMMAND_MAX {
                if self.oldest_due_ms(is_billed, purge_after_ms).is_none_or(|due_ms| due_ms > now_ms) {
                    break;
                }
                forgotten.extend(self.forget_oldest(is_billed, archive));
            }
        }
        forgotten
    }

    fn oldest_due_ms(&self, is_billed: bool, purge_after_ms: u64) -> Option<u64> {
        let (by_age, longer_ms) = if is_billed { (&self.billed, HISTORY_KEPT_MS) } else { (&self.unbilled, 0) };
        by_age.first().map(|(removed_ms, ..)| removed_ms.saturating_add(purge_after_ms).saturating_add(longer_ms))
    }

    fn forget_oldest(&mut self, is_billed: bool, archive: &mut Archive) -> Option<Arc<str>> {
        let by_age = if is_billed { &mut self.billed } else { &mut self.unbilled };
        let (_, name, incarnation) = by_age.pop_first()?;
        archive.remove((campaign_key(&name), incarnation));
        let incarnations = self.by_name.get_mut(&name).expect("both indexes have the same campaigns");
        incarnations.remove(&incarnation);
        if incarnations.is_empty() {
            self.by_name.remove(&name);
        }
        Some(name)
    }
}

/// An opt-in part counts as billed, because a royalty system needs its log.
fn is_billed(removed: &Campaign) -> bool {
    removed.settled_micros > 0 || removed.spec.as_ref().is_some_and(|spec| spec.opt_in.is_some())
}
