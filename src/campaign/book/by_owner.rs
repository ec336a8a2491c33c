//! Finds the campaigns of an owner without reading those of others.
//!
//! A former owner keeps its rows in reports, so a name stays listed for every owner that it has had. The name leaves the
//! index when it has neither a campaign nor a history any more. Readers must still check the owner of what they find.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use xxhash_rust::xxh3::xxh3_64;

use crate::book::{Book, StoredCampaign, history::SpendHistory, keys::campaign_key};

/// Owners appear as the hashes of their names.
#[derive(Debug, Default)]
pub(super) struct ByOwner {
    /// Each owner with each of its campaigns' names.
    names: BTreeSet<(u64, Arc<str>)>,
    /// The same pairs, as the campaign's key and the owner.
    owners: BTreeSet<(u64, u64)>,
    /// The names of the owners that may have another normal form.
    unusual: BTreeMap<u64, String>,
}

impl ByOwner {
    pub(super) fn add<'a>(&mut self, name: &Arc<str>, owners: impl IntoIterator<Item = &'a str>) {
        let key = campaign_key(name);
        for text in owners {
            let owner = xxh3_64(text.as_bytes());
            if self.owners.insert((key, owner)) {
                self.names.insert((owner, name.clone()));
            }
            if !text.is_ascii() || text.trim() != text {
                self.unusual.entry(owner).or_insert_with(|| text.to_owned());
            }
        }
    }

    fn remove(&mut self, name: &Arc<str>) {
        let key = campaign_key(name);
        for (_, owner) in self.owners.extract_if((key, 0)..=(key, u64::MAX), |_| true) {
            self.names.remove(&(owner, name.clone()));
            if self.names.range((owner, Arc::from(""))..).next().is_none_or(|(next, _)| *next != owner) {
                self.unusual.remove(&owner);
            }
        }
    }

    /// The first `limit` names of these owners after `after`.
    fn after(&self, owners: &[String], after: &str, limit: usize) -> Vec<&Arc<str>> {
        let after: Arc<str> = after.into();
        let mut names: Vec<_> = Vec::new();
        for owner in owners.iter().map(|owner| xxh3_64(owner.as_bytes())) {
            let later = self.names.range((Bound::Excluded((owner, after.clone())), Bound::Unbounded));
            names.extend(later.take_while(|(of, _)| *of == owner).take(limit).map(|(_, name)| name));
        }
        names.sort_unstable();
        names.dedup();
        names.truncate(limit);
        names
    }

    /// A B-tree that is built at once has full nodes and needs less memory.
    pub(super) fn compact(&mut self) {
        let Self { names, owners, unusual } = std::mem::take(self);
        *self = Self { names: names.into_iter().collect(), owners: owners.into_iter().collect(), unusual };
    }
}

impl Book {
    /// The first `limit` names after `after` that these owners have or had, each with its campaign if one exists now. An
    /// empty list of owners selects all existing campaigns.
    pub fn campaigns_of(
        &self,
        owners: &[String],
        after: &str,
        limit: usize,
    ) -> Vec<(Arc<str>, Option<StoredCampaign>)> {
        if owners.is_empty() {
            let all = self.campaigns_after(Some(after)).take(limit);
            return all.map(|(name, campaign)| (name.clone(), Some(campaign))).collect();
        }
        let with_campaign = |name: &Arc<str>| (name.clone(), self.stored(campaign_key(name)));
        self.by_owner.after(owners, after, limit).into_iter().map(with_campaign).collect()
    }

    /// The owners whose names have surrounding spaces or other letters than ASCII. Earlier releases stored names as they
    /// were given, so these may be other spellings of an owner.
    pub fn unusual_owners(&self) -> impl Iterator<Item = &str> {
        self.by_owner.unusual.values().map(String::as_str)
    }

    /// Lists a campaign for these owners too.
    pub(super) fn list_owners<'a>(&mut self, name: &str, owners: impl IntoIterator<Item = &'a str>) {
        let shared = self.by_name.get_key_value(name).map(|(name, _)| name.clone());
        self.by_owner.add(&shared.unwrap_or_else(|| name.into()), owners);
    }

    /// Lists a campaign for all owners in its history.
    pub(super) fn list_history(&mut self, history: &SpendHistory) {
        self.list_owners(history.name(), history.owners());
    }

    /// Removes those names from the index that have neither a campaign nor a history.
    pub(super) fn unlist_unused(&mut self, names: impl IntoIterator<Item = Arc<str>>) {
        for name in names {
            if !self.is_name_used(&name) {
                self.by_owner.remove(&name);
            }
        }
    }

    fn is_name_used(&self, name: &str) -> bool {
        self.by_name.contains_key(name) || self.removed.within(Bound::Included(name), Some(name)).next().is_some()
    }

    /// Checks that the index has no unused name.
    pub(super) fn check_owners(&self) -> Result<(), String> {
        let ByOwner { names, owners, .. } = &self.by_owner;
        let is_sound =
            |(owner, name): &(u64, Arc<str>)| self.is_name_used(name) && owners.contains(&(campaign_key(name), *owner));
        let is_sound = names.len() == owners.len() && names.iter().all(is_sound);
        if is_sound { Ok(()) } else { Err("the index of owners has an entry without a campaign".into()) }
    }

    /// Checks that the campaign with this key is listed for these owners.
    pub(super) fn check_listed<'a>(&self, key: u64, mut owners: impl Iterator<Item = &'a str>) -> Result<(), String> {
        let missing = owners.find(|owner| !self.by_owner.owners.contains(&(key, xxh3_64(owner.as_bytes()))));
        missing.map_or(Ok(()), |owner| Err(format!("campaign {key:016x} is not listed for its owner {owner}")))
    }
}
