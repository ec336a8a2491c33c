//! Keeps a copy of every account's record on this node, so that checking terms sends no message.

use std::{collections::BTreeMap, ops::Bound};

use andante_base::{
    owners::{self, DEFAULTS},
    records::OwnerRecord,
};
use andante_campaign::proto::Account;
use andante_cluster::ShardId;
use andante_router::peer::v1::{AccountsPart, ReadAccounts, read_accounts::Query};
use futures::StreamExt as _;
use tokio::time::{Duration, Instant};

use super::{Accounts, record_of};
use crate::{ReadError, SHARDS_AT_ONCE, shard_client::ShardClient};

/// How long a call waits for a shard if this node has an earlier copy of its accounts.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);

/// This node's copy of the accounts.
#[derive(Default)]
pub(super) struct Known {
    /// For each owner, the stamp of its account's latest known change, and its record. The record leaves out what the
    /// owner has booked.
    pub(super) records: BTreeMap<String, (u64, OwnerRecord)>,
    /// For each shard that has answered, the stamp up to which its accounts are known.
    pub(super) stamps: BTreeMap<ShardId, u64>,
    /// It grows whenever the terms of some account change.
    terms_changes: u64,
    /// Whether each owner that has ever been suspended still is.
    pub(super) suspensions: BTreeMap<String, bool>,
}

impl Known {
    pub(super) fn learn(&mut self, account: &Account) {
        let old = self.records.get(&account.owner);
        if account.owner == DEFAULTS || old.is_some_and(|(stamp, _)| *stamp > account.stamp) {
            return;
        }
        let record = OwnerRecord { count: None, ..record_of(account) };
        self.terms_changes += u64::from(old.and_then(|(_, old)| old.terms.as_ref()) != record.terms.as_ref());
        if let Some(suspension) = &record.suspension {
            self.suspensions.insert(account.owner.clone(), suspension.is_suspended);
        }
        self.records.insert(account.owner.clone(), (account.stamp, record));
    }
}

impl Accounts {
    /// This node's copy of an owner's terms and credit, without what it has booked. An unknown owner has an empty record.
    pub(crate) fn record(&self, owner: &str) -> OwnerRecord {
        let known = self.known.read().records.get(&*owners::normal(owner)).map(|(_, record)| record.clone());
        known.unwrap_or_else(|| owners::record(&self.directory(), owner))
    }

    /// Visits all records that this node knows, including that of the default terms, in no particular order.
    pub(crate) fn for_each_record(&self, mut visit: impl FnMut(&OwnerRecord)) {
        let old: Vec<OwnerRecord> = owners::records(&self.directory()).collect();
        let known = self.known.read();
        old.iter().filter(|record| !known.records.contains_key(&record.name)).for_each(&mut visit);
        known.records.values().for_each(|(_, record)| visit(record));
    }

    /// The first records after this name that pass a filter, in the order of their names.
    pub(crate) fn page(&self, after: &str, limit: usize, passes: impl Fn(&OwnerRecord) -> bool) -> Vec<OwnerRecord> {
        let mut page: Vec<OwnerRecord> = owners::records(&self.directory()).collect();
        let known = self.known.read();
        page.retain(|record| *record.name > *after && !known.records.contains_key(&record.name) && passes(record));
        let later = known.records.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        page.extend(later.map(|(_, (_, record))| record).filter(|record| passes(record)).take(limit).cloned());
        page.sort_by(|one, other| one.name.cmp(&other.name));
        page.truncate(limit);
        page
    }

    /// A number that grows whenever this node learns of changed terms.
    pub(crate) fn terms_version(&self) -> u64 {
        owners::revision(&self.directory()) + self.known.read().terms_changes
    }

    /// Brings this node's copy of a shard's accounts up to date. If the shard does not answer soon, an earlier copy will do.
    pub(crate) async fn catch_up(&self, shard: ShardId, deadline: Instant) -> Result<(), ReadError> {
        if !self.known.read().stamps.contains_key(&shard) {
            return self.read_changes(shard, deadline).await;
        }
        let wait = CATCH_UP_WAIT.min(deadline.saturating_duration_since(Instant::now()) / 4);
        if let Err(error) = self.read_changes(shard, Instant::now() + wait).await {
            tracing::debug!(%shard, %error, "an earlier copy of the accounts is used");
        }
        Ok(())
    }

    /// Does the same for all shards.
    pub(crate) async fn catch_up_all(&self, deadline: Instant) -> Result<(), ReadError> {
        let shards = (0..self.shards.shard_count()).map(ShardId);
        let caught_up = ShardClient::fan_out(shards, SHARDS_AT_ONCE, |shard| self.catch_up(shard, deadline));
        caught_up.collect::<Vec<_>>().await.into_iter().collect()
    }

    /// Brings this node's copy of all accounts up to date, and fails unless every shard answers.
    pub(crate) async fn read_all(&self, deadline: Instant) -> Result<(), ReadError> {
        let shards = (0..self.shards.shard_count()).map(ShardId);
        let read = ShardClient::fan_out(shards, SHARDS_AT_ONCE, |shard| self.read_changes(shard, deadline));
        read.collect::<Vec<_>>().await.into_iter().collect()
    }

    pub(super) async fn read_changes(&self, shard: ShardId, deadline: Instant) -> Result<(), ReadError> {
        let mut next = self.are_used().then(|| self.changes_query(shard));
        while let Some(query) = next {
            let part = self.read(query, deadline).await?;
            self.learn_changes(shard, &part);
            next = part.next;
        }
        Ok(())
    }

    pub(super) fn changes_query(&self, shard: ShardId) -> ReadAccounts {
        let stamp = self.known.read().stamps.get(&shard).copied().unwrap_or(0);
        ReadAccounts { shard: shard.0, query: Some(Query::ChangedSince(stamp)) }
    }

    pub(super) fn learn_changes(&self, shard: ShardId, part: &AccountsPart) {
        let mut known = self.known.write();
        part.accounts.iter().for_each(|account| known.learn(account));
        // The first copy of a shard counts only when it is whole.
        if part.next.is_none() || known.stamps.contains_key(&shard) {
            let stamp = known.stamps.entry(shard).or_default();
            *stamp = part.accounts.last().map_or(0, |last| last.stamp).max(*stamp);
        }
    }
}
