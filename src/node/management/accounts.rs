//! The accounts of owners. Each lives in the shard of its owner's name.
//!
//! This file reads them from the shards, and `copy` keeps this node's copy of them. `change` writes them, `months` closes
//! their months, and `closing` and `upkeep` do what no caller waits for.

mod change;
mod closing;
mod copy;
mod free_plays;
mod months;
mod upkeep;

use std::{collections::BTreeSet, sync::Arc};

use andante_base::{owners, records::OwnerRecord, work::checkpoint};
use andante_campaign::proto::{Account, AccountEntry, Adjustment};
use andante_cluster::{ShardId, directory::Directory};
use andante_router::{
    peer::v1::{AccountsPart, ReadAccounts, ReadEntries, ReadJournal, read_accounts::Query},
    topology::Topology,
};
use futures::TryStreamExt as _;
use parking_lot::RwLock;
use prost::Message as _;
use tokio::time::Instant;

use self::copy::Known;
pub(crate) use self::{
    change::Target,
    closing::Closing,
    upkeep::{WAIT_MAX, follow_shards, repair},
};
use super::{Read, ReadError, SHARDS_AT_ONCE, shard_client::ShardClient};

/// The accounts, the entries and the parts of statements in one answer. Each kind then stays below a megabyte or two.
const PART_ACCOUNTS: usize = 500;
const PART_ENTRIES: usize = 1_000;
const PART_STATEMENT_BYTES: usize = 1 << 20;

/// Reads the accounts of owners.
pub(crate) struct Accounts {
    topology: Arc<Topology>,
    shards: ShardClient,
    known: RwLock<Known>,
}

fn record_of(account: &Account) -> OwnerRecord {
    OwnerRecord { name: account.owner.clone(), ..OwnerRecord::decode(&account.state[..]).unwrap_or_default() }
}

impl Accounts {
    pub(crate) fn new(topology: Arc<Topology>, shards: ShardClient) -> Self {
        Self { topology, shards, known: RwLock::default() }
    }

    pub(crate) fn directory(&self) -> Arc<Directory> {
        self.topology.host.directory().borrow().clone()
    }

    /// Whether a shard may have an account.
    pub(crate) fn are_used(&self) -> bool {
        owners::has_accounts(&self.directory())
    }

    pub(crate) fn shard_of(&self, owner: &str) -> ShardId {
        self.shards.shard_of(&owners::normal(owner))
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
        self.read_shards(shards, Query::Journal(ReadJournal { owners: names, only_owners: false }), deadline).await
    }

    /// The owners that have an adjustment, some of them more than once.
    pub(crate) async fn adjusted_owners(&self, deadline: Instant) -> Result<Vec<String>, ReadError> {
        let shards = (0..self.shards.shard_count()).map(ShardId).collect();
        let query = Query::Journal(ReadJournal { owners: Vec::new(), only_owners: true });
        let part = self.read_shards(shards, query, deadline).await?;
        Ok(part.adjustments.into_iter().map(|one| one.owner).collect())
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
        let read = Read::Accounts(query.clone());
        let here = Box::pin(self.accounts_here(&query));
        self.shards.read_part(query.shard, read, here, |response| response.accounts, deadline).await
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
            Query::Journal(ReadJournal { only_owners: true, .. }) => {
                let names = BTreeSet::from_iter(book.journal().adjustments.into_iter().map(|one| one.owner));
                part.adjustments =
                    names.into_iter().map(|owner| Adjustment { owner, ..Adjustment::default() }).collect();
            }
            Query::Journal(ReadJournal { owners, .. }) => {
                let journal = book.journal_of(&owners);
                part.adjustments = journal.adjustments;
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
