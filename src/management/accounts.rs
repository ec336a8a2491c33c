//! The accounts of owners. Each lives in the shard of its owner's name.
//!
//! This file reads them, and keeps a copy of every account's record on this node, so that checking terms sends no message.
//! `change` writes them, `months` closes their months, and `upkeep` does what no caller waits for.

mod change;
mod months;
mod upkeep;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use andante_base::{
    owners::{self, DEFAULTS},
    records::OwnerRecord,
    work::checkpoint,
};
use andante_campaign::{
    proto::{Account, AccountEntry},
    request::admits,
};
use andante_cluster::{ShardId, directory::Directory};
use andante_router::{
    peer::v1::{AccountsPart, ReadAccounts, ReadCampaignsResponse, ReadEntries, ReadJournal, read_accounts::Query},
    topology::Topology,
};
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::RwLock;
use prost::Message as _;
use tokio::time::{Duration, Instant};

pub(crate) use self::change::Target;
use super::{
    Read, ReadError, SHARDS_AT_ONCE,
    shard_client::{ShardClient, unavailable},
};

/// The accounts, the entries and the parts of statements in one answer. Each kind then stays below a megabyte or two.
const PART_ACCOUNTS: usize = 500;
const PART_ENTRIES: usize = 1_000;
const PART_STATEMENT_BYTES: usize = 1 << 20;
/// How long a call waits for a shard if this node has an earlier copy of its accounts.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);

/// Reads the accounts of owners.
pub(crate) struct Accounts {
    topology: Arc<Topology>,
    shards: ShardClient,
    known: RwLock<Known>,
}

/// This node's copy of the accounts.
#[derive(Default)]
struct Known {
    /// The record of each account without its count, and the account's stamp.
    records: BTreeMap<String, (u64, OwnerRecord)>,
    /// For each shard that has answered, the stamp up to which its accounts are known.
    stamps: BTreeMap<ShardId, u64>,
    /// It grows whenever the terms of some account change.
    terms_changes: u64,
    /// Whether each owner that has ever been suspended still is.
    suspensions: BTreeMap<String, bool>,
}

impl Known {
    fn learn(&mut self, account: &Account) {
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

fn record_of(account: &Account) -> OwnerRecord {
    OwnerRecord { name: account.owner.clone(), ..OwnerRecord::decode(&account.state[..]).unwrap_or_default() }
}

impl Accounts {
    pub(crate) fn new(topology: Arc<Topology>, shards: ShardClient) -> Self {
        Self { topology, shards, known: RwLock::default() }
    }

    fn directory(&self) -> Arc<Directory> {
        self.topology.host.directory().borrow().clone()
    }

    /// Whether a shard may have an account.
    pub(crate) fn are_used(&self) -> bool {
        owners::has_accounts(&self.directory())
    }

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

    pub(crate) fn shard_of(&self, owner: &str) -> ShardId {
        self.shards.shard_of(&owners::normal(owner))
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

    async fn read_changes(&self, shard: ShardId, deadline: Instant) -> Result<(), ReadError> {
        let mut next = self.are_used().then(|| self.changes_query(shard));
        while let Some(query) = next {
            let part = self.read(query, deadline).await?;
            self.learn_changes(shard, &part);
            next = part.next;
        }
        Ok(())
    }

    fn changes_query(&self, shard: ShardId) -> ReadAccounts {
        let stamp = self.known.read().stamps.get(&shard).copied().unwrap_or(0);
        ReadAccounts { shard: shard.0, query: Some(Query::ChangedSince(stamp)) }
    }

    fn learn_changes(&self, shard: ShardId, part: &AccountsPart) {
        let mut known = self.known.write();
        part.accounts.iter().for_each(|account| known.learn(account));
        // The first copy of a shard counts only when it is whole.
        if part.next.is_none() || known.stamps.contains_key(&shard) {
            let stamp = known.stamps.entry(shard).or_default();
            *stamp = part.accounts.last().map_or(0, |last| last.stamp).max(*stamp);
        }
    }

    /// An owner's account as of now, and its entries with this key. The key 0 reads all entries.
    pub(crate) async fn account(
        &self,
        owner: &str,
        key: Option<u64>,
        deadline: Instant,
    ) -> Result<(Option<Account>, Vec<AccountEntry>), ReadError> {
        let query = Query::Entries(ReadEntries { owner: owner.to_owned(), key, after: 0 });
        let mut part = self.read_whole(self.shard_of(owner), query, deadline).await?;
        let account = part.accounts.pop();
        account.iter().for_each(|account| self.known.write().learn(account));
        Ok((account, part.entries))
    }

    /// The adjustments of the owners with these names, and the times that some shard has lost.
    pub(crate) async fn journal(&self, names: Vec<String>, deadline: Instant) -> Result<AccountsPart, ReadError> {
        let shards = (0..self.shards.shard_count()).map(ShardId).collect();
        self.read_shards(shards, Query::Journal(ReadJournal { owners: names }), deadline).await
    }

    async fn read_shards(
        &self,
        shards: BTreeSet<ShardId>,
        query: Query,
        deadline: Instant,
    ) -> Result<AccountsPart, ReadError> {
        let parts =
            ShardClient::fan_out(shards, SHARDS_AT_ONCE, |shard| self.read_whole(shard, query.clone(), deadline));
        let parts: Vec<AccountsPart> = parts.try_collect().await?;
        Ok(parts.into_iter().fold(AccountsPart::default(), joined))
    }

    async fn read_whole(&self, shard: ShardId, query: Query, deadline: Instant) -> Result<AccountsPart, ReadError> {
        let mut whole =
            AccountsPart { next: Some(ReadAccounts { shard: shard.0, query: Some(query) }), ..Default::default() };
        while let Some(query) = whole.next.take() {
            whole = joined(whole, self.read(query, deadline).await?);
        }
        Ok(whole)
    }

    async fn read(&self, query: ReadAccounts, deadline: Instant) -> Result<AccountsPart, ReadError> {
        let (shard, read) = (ShardId(query.shard), Read::Accounts(query.clone()));
        let remote = |response: ReadCampaignsResponse| Some(response.accounts);
        // Without a reply from another node, the local replica has been confirmed.
        let part = match Box::pin(self.shards.read_one(shard, &read, deadline, || None, remote)).await? {
            Some(remote) => remote,
            None => self.accounts_here(&query).await,
        };
        part.ok_or_else(|| unavailable(format!("shard {shard} was moved during the read")))
    }

    /// Answers a read from the local replica. It is `None` if the node has no replica.
    pub(crate) async fn accounts_here(&self, query: &ReadAccounts) -> Option<AccountsPart> {
        checkpoint().await;
        let shard = self.topology.shards.get(ShardId(query.shard))?;
        let book = shard.book();
        let mut part = AccountsPart::default();
        let mut next = None;
        match query.query.clone()? {
            Query::ChangedSince(stamp) => {
                part.accounts = book.accounts_since(stamp).take(PART_ACCOUNTS).collect();
                next = part.accounts.get(PART_ACCOUNTS - 1).map(|last| Query::ChangedSince(last.stamp));
            }
            Query::Entries(asked) => {
                part.accounts.extend(book.account(&asked.owner));
                if let Some((account, key)) = part.accounts.first().zip(asked.key) {
                    let entries = book.account_entries(account, asked.after).take(PART_ENTRIES);
                    let entries = entries.filter_map(|bytes| AccountEntry::decode(&*bytes).ok());
                    part.entries = entries.filter(|entry| key == 0 || entry.key == key).collect();
                    let after = asked.after.saturating_add(PART_ENTRIES as u32);
                    next = (after < account.entries).then_some(Query::Entries(ReadEntries { after, ..asked }));
                }
            }
            Query::Statements(mut asked) => {
                let mut bytes = 0;
                for (owner, number, lines) in book.closed_lines(asked.day, (asked.from_owner, asked.from_number)) {
                    if owner > asked.last_owner {
                        break;
                    }
                    if bytes >= PART_STATEMENT_BYTES {
                        (asked.from_owner, asked.from_number) = (owner, number);
                        next = Some(Query::Statements(asked));
                        break;
                    }
                    bytes += lines.len();
                    part.statements.push(lines.to_vec());
                }
            }
            Query::Journal(ReadJournal { owners }) => {
                let journal = book.journal();
                let is_asked = |owner: &str| !owners.is_empty() && admits(&owners, owner);
                part.adjustments = journal.adjustments.into_iter().filter(|one| is_asked(&one.owner)).collect();
                part.lost = journal.lost;
            }
        }
        drop(book);
        part.next = next.map(|next| ReadAccounts { shard: query.shard, query: Some(next) });
        self.topology.host.has_replica(shard.id).then_some(part)
    }
}

fn joined(mut whole: AccountsPart, part: AccountsPart) -> AccountsPart {
    whole.accounts.extend(part.accounts);
    whole.entries.extend(part.entries);
    whole.statements.extend(part.statements);
    whole.adjustments.extend(part.adjustments);
    whole.lost.extend(part.lost);
    AccountsPart { next: part.next, ..whole }
}
