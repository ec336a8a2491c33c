//! Keeps the accounts of the owners whose names hash to this shard.
//!
//! An account has a state, a journal that only grows, and the lines of its closed months. The proposer computes the new
//! state from the version that it has read, and the book refuses the change if another one came first.

use std::{collections::BTreeMap, sync::Arc};

use prost::Message;

use crate::{
    book::{
        Book,
        archive::{Archive, Key},
        keys::campaign_key,
        limits::{ACCOUNT_ENTRIES_MAX, ACCOUNTS_PER_SHARD_MAX},
        record_keys::CHECKED,
        refusals::refused,
    },
    proto::{
        Account, AccountChange, AccountEntry, AccountRecord, Campaign, FeedEvent, JournalEntry, Refusal, Reply,
        StatementPart, account_record::Record, journal_entry::Entry,
    },
};

/// The place of an account's state. Its entries follow.
const STATE: u32 = 0;

/// The key of each account by its stamp.
pub(super) type Stamps = BTreeMap<u64, u64>;

impl Book {
    /// The account of an owner.
    pub fn account(&self, owner: &str) -> Option<Account> {
        self.account_at(campaign_key(owner)).filter(|account| account.owner == owner)
    }

    /// The number of accounts.
    pub fn account_count(&self) -> usize {
        self.account_stamps.len()
    }

    /// The highest stamp of an account, or 0 if there is none.
    pub fn accounts_stamp(&self) -> u64 {
        self.account_stamps.last_key_value().map_or(0, |(stamp, _)| *stamp)
    }

    /// The accounts with a stamp above this one, in the order of their stamps.
    pub fn accounts_since(&self, stamp: u64) -> impl Iterator<Item = Account> {
        self.account_stamps.range(stamp.saturating_add(1)..).filter_map(|(_, key)| self.account_at(*key))
    }

    /// The encoded entries of an account after the first `after` ones.
    pub fn account_entries(&self, account: &Account, after: u32) -> impl Iterator<Item = Arc<[u8]>> {
        let key = campaign_key(&account.owner);
        let numbers = after.saturating_add(1)..=account.entries;
        numbers.filter_map(move |number| self.archive.get(Key::Account(key, number)).cloned())
    }

    /// The lines of the closed month that begins on this day, from this owner's key and this part on. Each comes with its
    /// owner's key and its number.
    pub fn closed_lines(&self, day: u32, from: (u64, u32)) -> impl Iterator<Item = (u64, u32, Arc<[u8]>)> {
        let records = self.archive.range(Key::Statement(day, from.0, from.1)..=Key::Statement(day, u64::MAX, u32::MAX));
        records.filter_map(move |(key, lines)| {
            let Key::Statement(_, owner, number) = key else { return None };
            (self.account_at(owner)?.closed_until_day > day).then(|| (owner, number, lines.clone()))
        })
    }

    /// The first day of the earliest month for which one of these owners has a statement. An empty list means all owners.
    pub fn first_statement_day(&self, owners: &[String]) -> Option<u32> {
        let mut from_day = 0;
        loop {
            let (Key::Statement(day, ..), _) = self.archive.range(Key::Statement(from_day, 0, 0)..).next()? else {
                return None;
            };
            let has_lines = |owner: &String| self.archive.get(Key::Statement(day, campaign_key(owner), 0)).is_some();
            if owners.is_empty() || owners.iter().any(has_lines) {
                return Some(day);
            }
            from_day = day.checked_add(1)?;
        }
    }

    pub(super) fn change_account(&mut self, change: &AccountChange) -> Reply {
        let key = campaign_key(&change.owner);
        let old = self.account_at(key).unwrap_or_else(|| Account { owner: change.owner.clone(), ..Account::default() });
        if old.owner != change.owner {
            return refused(Refusal::NameCollision, "another owner's name has the same hash. Choose a different name");
        }
        if old.version > 0 && old.change_id == change.id {
            return Reply { repeated: true, account: Some(old), ..Reply::default() };
        }
        if old.version != change.version {
            return refused(Refusal::StaleRevision, "the account has changed since it was read");
        }
        if old.version == 0 && self.account_count() >= ACCOUNTS_PER_SHARD_MAX {
            return refused(Refusal::ShardFull, format!("a shard holds at most {ACCOUNTS_PER_SHARD_MAX} accounts"));
        }
        if old.entries as usize + change.entries.len() > ACCOUNT_ENTRIES_MAX {
            return refused(
                Refusal::ShardFull,
                format!("an owner's journal holds at most {ACCOUNT_ENTRIES_MAX} entries"),
            );
        }
        if change.statement.as_ref().is_some_and(|part| part.day < old.closed_until_day) {
            return refused(Refusal::WrongState, "the month is closed");
        }

        let at_ms = self.time(change.now_ms);
        if change.closed_until_day < old.closed_until_day {
            self.remove_lines(key, change.closed_until_day);
        }
        if let Some(part) = &change.statement {
            self.archive.write(Key::Statement(part.day, key, part.number), &part.lines);
        }
        for (number, entry) in (old.entries + 1..).zip(&change.entries) {
            self.archive.write(Key::Account(key, number), &entry.encode_to_vec());
            self.feed_account_entry(FeedEvent::Account, &change.owner, entry, at_ms);
        }
        let is_news = old.version == 0 || !change.entries.is_empty() || change.closed_until_day != old.closed_until_day;
        let account = Account {
            version: old.version + 1,
            state: change.state.clone(),
            entries: old.entries + change.entries.len() as u32,
            closed_until_day: change.closed_until_day,
            stamp: if is_news { self.renew_stamp(key, at_ms) } else { old.stamp },
            change_id: change.id,
            owner: old.owner,
        };
        self.archive.write(Key::Account(key, STATE), &account.encode_to_vec());
        Reply { account: Some(account), ..Reply::default() }
    }

    /// Writes a valid record of a backup. It replaces what the new cluster had for that owner.
    pub(super) fn restore_account_record(&mut self, key: u64, record: AccountRecord, at_ms: u64, feeds: bool) {
        match record.record.expect(CHECKED) {
            Record::Account(account) => {
                let account = Account { stamp: self.renew_stamp(key, at_ms), ..account };
                self.archive.write(Key::Account(key, STATE), &account.encode_to_vec());
            }
            Record::Entry(entry) => {
                let place = Key::Account(key, record.number);
                let bytes = entry.encode_to_vec();
                let is_new = self.archive.get(place).is_none_or(|known| **known != *bytes);
                self.archive.write(place, &bytes);
                // A backup has each account before its entries.
                if feeds
                    && is_new
                    && let Some(account) = self.account_at(key)
                {
                    self.feed_earlier_entry(FeedEvent::Restored, &account.owner, entry, at_ms);
                }
            }
            Record::Statement(part) => self.archive.write(Key::Statement(part.day, key, part.number), &part.lines),
        }
    }

    /// Appends the opening rows of all accounts.
    pub(super) fn feed_accounts(&mut self, at_ms: u64) {
        for account in Vec::from_iter(self.accounts_since(0)) {
            for bytes in Vec::from_iter(self.account_entries(&account, 0)) {
                let entry = AccountEntry::decode(&*bytes).expect(CHECKED);
                self.feed_earlier_entry(FeedEvent::Opening, &account.owner, entry, at_ms);
            }
        }
    }

    pub(super) fn check_accounts(&self) -> Result<(), String> {
        if load(&self.archive)? == self.account_stamps {
            Ok(())
        } else {
            Err("the accounts do not match their index".into())
        }
    }

    fn account_at(&self, key: u64) -> Option<Account> {
        self.archive.get(Key::Account(key, STATE)).map(|bytes| Account::decode(&**bytes).expect(CHECKED))
    }

    /// Gives an account the highest stamp. Stamps follow the clock, so that they also rise across a forced recovery.
    fn renew_stamp(&mut self, key: u64, at_ms: u64) -> u64 {
        let stamp = at_ms.max(self.accounts_stamp() + 1);
        if let Some(old) = self.account_at(key) {
            self.account_stamps.remove(&old.stamp);
        }
        self.account_stamps.insert(stamp, key);
        stamp
    }

    /// Removes an owner's lines of the months from this day on.
    fn remove_lines(&mut self, owner: u64, from_day: u32) {
        let later = self.archive.range(Key::Statement(from_day, 0, 0)..Key::FormerTrack(0, 0)).map(|(key, _)| key);
        let keys: Vec<Key> = later.filter(|key| matches!(key, Key::Statement(_, of, _) if *of == owner)).collect();
        for key in keys {
            self.archive.take(key);
        }
    }
}

impl AccountRecord {
    /// Whether a book may have it under this key.
    pub(super) fn is_valid(&self, key: u64) -> bool {
        match &self.record {
            Some(Record::Account(account)) => {
                campaign_key(&account.owner) == key
                    && (1..u64::MAX / 2).contains(&account.version)
                    && account.entries as usize <= ACCOUNT_ENTRIES_MAX
            }
            Some(Record::Entry(_)) => self.number != STATE,
            Some(Record::Statement(_)) => true,
            None => false,
        }
    }
}

/// Checks that every stored account can be decoded, and returns the accounts' keys by their stamps.
pub(super) fn load(archive: &Archive) -> Result<Stamps, String> {
    let mut stamps = Stamps::new();
    for (key, bytes) in archive.range(Key::Account(0, 0)..=Key::Account(u64::MAX, u32::MAX)) {
        let is_valid = match key {
            Key::Account(key, STATE) => Account::decode(&**bytes).is_ok_and(|account| {
                campaign_key(&account.owner) == key && stamps.insert(account.stamp, key).is_none()
            }),
            _ => AccountEntry::decode(&**bytes).is_ok(),
        };
        if !is_valid {
            return Err("an account is damaged".into());
        }
    }
    Ok(stamps)
}

/// The records as a backup has them. Each is built when the iterator reaches it.
pub(super) fn to_backup(archive: &Archive) -> impl Iterator<Item = Campaign> + Send + use<> {
    let records = archive.range(Key::Account(0, 0)..Key::FormerTrack(0, 0)).map(|(key, bytes)| (key, bytes.clone()));
    let records: Vec<(Key, Arc<[u8]>)> = records.collect();
    records.into_iter().filter_map(|(key, bytes)| {
        let (key, number, record) = match key {
            Key::Account(key, STATE) => {
                (key, STATE, Record::Account(Account { stamp: 0, ..Account::decode(&*bytes).expect(CHECKED) }))
            }
            Key::Account(key, number) => (key, number, Record::Entry(AccountEntry::decode(&*bytes).expect(CHECKED))),
            Key::Statement(day, key, number) => {
                (key, 0, Record::Statement(StatementPart { day, number, lines: bytes.to_vec() }))
            }
            _ => return None,
        };
        let entry = Entry::Account(AccountRecord { number, record: Some(record) });
        Some(Campaign { key, journal: Some(JournalEntry { entry: Some(entry) }), ..Campaign::default() })
    })
}
