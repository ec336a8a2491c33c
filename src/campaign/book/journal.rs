//! Keeps what statements need beside the campaigns: adjustments, and the times that a restore or a recovery has lost.
//!
//! An adjustment changes no ledger. It lives in the shard that its id hashes to, so a repeated one is recognised.

use std::collections::BTreeSet;

use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    book::{
        Book,
        archive::{Archive, Key},
        keys::campaign_key,
        limits::*,
        record_keys::CHECKED,
        refusals::refused,
    },
    proto::{Adjustment, Campaign, Day, FeedEvent, JournalEntry, LostTime, Refusal, Reply, journal_entry::Entry},
};

/// The hash of each entry's owner, with the entry's key. A lost time has the empty name as its owner.
pub(super) type Index = BTreeSet<(u64, u64)>;

/// The journal of a shard.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Journal {
    /// The adjustments, in the order of their keys.
    pub adjustments: Vec<Adjustment>,
    /// The times whose commands may be lost.
    pub lost: Vec<LostTime>,
}

impl Adjustment {
    /// The key that decides its shard.
    pub fn key(&self) -> u64 {
        campaign_key(&self.id)
    }

    /// The day to which it belongs, counted from 1970.
    pub fn day(&self) -> u32 {
        Day::in_utc(self.at_ms).number
    }

    fn is_valid(&self) -> bool {
        let Self { id, owner, amount_micros, reason, author, at_ms, feeds_id: _ } = self;
        [id, owner, reason].into_iter().all(|text| (1..=ADJUSTMENT_TEXT_BYTES_MAX).contains(&text.len()))
            && author.len() <= ADJUSTMENT_TEXT_BYTES_MAX
            && (1..=MICROS_MAX).contains(&amount_micros.unsigned_abs())
            && *at_ms <= TIME_MAX_MS
    }
}

impl JournalEntry {
    /// Whether a book may have it under this key.
    pub(super) fn is_valid(&self, key: u64) -> bool {
        match &self.entry {
            Some(Entry::Adjustment(adjustment)) => adjustment.is_valid() && adjustment.key() == key,
            Some(Entry::Lost(_)) => true,
            Some(Entry::Account(record)) => record.is_valid(key),
            Some(Entry::FormerTrack(former)) => former.is_valid(key),
            None => false,
        }
    }
}

impl Book {
    /// Decodes the whole journal.
    pub fn journal(&self) -> Journal {
        let mut journal = Journal::default();
        for (_, entry) in entries(&self.archive) {
            match entry.entry.expect(CHECKED) {
                Entry::Adjustment(adjustment) => journal.adjustments.push(adjustment),
                Entry::Lost(lost) => journal.lost.push(lost),
                // Only a backup has these entries.
                Entry::Account(_) | Entry::FormerTrack(_) => {}
            }
        }
        journal
    }

    /// Decodes only the lost times and the adjustments of these owners.
    pub fn journal_of(&self, owners: &[String]) -> Journal {
        let mut keys = BTreeSet::new();
        for owner in owners.iter().map(String::as_str).chain([""]).map(campaign_key) {
            keys.extend(self.journal_index.range((owner, 0)..=(owner, u64::MAX)).map(|(_, key)| *key));
        }
        let mut journal = Journal::default();
        for entry in keys.into_iter().filter_map(|key| self.journal_entry(key)) {
            match entry {
                Entry::Adjustment(adjustment) if owners.contains(&adjustment.owner) => {
                    journal.adjustments.push(adjustment)
                }
                Entry::Lost(lost) => journal.lost.push(lost),
                _ => {}
            }
        }
        journal
    }

    pub(super) fn adjust(&mut self, asked: &Adjustment) -> Reply {
        let adjustment = Adjustment { at_ms: self.time(asked.at_ms), ..asked.clone() };
        if !adjustment.is_valid() {
            return refused(Refusal::Invalid, "the adjustment is invalid");
        }
        match self.journal_entry(adjustment.key()) {
            Some(Entry::Adjustment(known))
                if (&known.id, &known.owner, known.amount_micros) == (&asked.id, &asked.owner, asked.amount_micros) =>
            {
                return Reply { repeated: true, adjustment: Some(known), ..Reply::default() };
            }
            Some(_) => {
                let detail = format!("the id {:?} belongs to an adjustment with another owner or amount", asked.id);
                return refused(Refusal::RequestReused, detail);
            }
            None => {}
        }
        let may_be_full = self.journal_index.len() >= ADJUSTMENTS_MAX;
        let adjustments = if may_be_full { self.journal().adjustments } else { Vec::new() };
        if adjustments.len() >= ADJUSTMENTS_MAX {
            // Shard time comes from a trusted clock.
            let oldest = adjustments.iter().min_by_key(|known| known.at_ms);
            let Some(oldest) = oldest.filter(|oldest| oldest.at_ms + HISTORY_KEPT_MS <= self.shard_time_ms) else {
                return refused(
                    Refusal::ShardFull,
                    format!("a shard keeps at most {ADJUSTMENTS_MAX} recent adjustments"),
                );
            };
            self.archive.take(Key::Journal(oldest.key()));
            self.journal_index.remove(&(campaign_key(&oldest.owner), oldest.key()));
        }
        self.write_journal(adjustment.key(), Entry::Adjustment(adjustment.clone()));
        self.feed_adjustment(FeedEvent::Adjusted, &adjustment, adjustment.at_ms);
        Reply { adjustment: Some(adjustment), ..Reply::default() }
    }

    /// Notes a lost time. `cause` identifies the restore or the recovery.
    pub(super) fn note_lost(&mut self, cause: &[u8], lost: LostTime) {
        self.merge_lost(xxh3_64(cause), lost);
    }

    /// Lets a lost time cover this late window too, if it has been noted.
    pub(super) fn widen_lost(&mut self, cause: &[u8], late_window_ms: u64) {
        if let Some(Entry::Lost(known)) = self.journal_entry(xxh3_64(cause)) {
            self.note_lost(cause, LostTime { late_window_ms, ..known });
        }
    }

    /// Each shard notes the same loss, and a later restore brings those entries together.
    fn merge_lost(&mut self, key: u64, mut lost: LostTime) {
        match self.journal_entry(key) {
            Some(Entry::Lost(known)) => {
                lost.from_ms = lost.from_ms.min(known.from_ms);
                lost.until_ms = lost.until_ms.max(known.until_ms);
                lost.late_window_ms = lost.late_window_ms.max(known.late_window_ms);
            }
            Some(_) => return,
            None => {}
        }
        self.write_journal(key, Entry::Lost(lost));
    }

    /// Adds a valid entry of a backup, unless an earlier attempt has added it.
    pub(super) fn restore_journal_entry(&mut self, key: u64, entry: &JournalEntry, at_ms: u64, feeds_accounts: bool) {
        match entry.entry.clone().expect(CHECKED) {
            Entry::Lost(lost) => self.merge_lost(key, lost),
            Entry::Adjustment(adjustment) if self.journal_entry(key).is_none() => {
                self.feed_adjustment(FeedEvent::Restored, &adjustment, at_ms);
                self.write_journal(key, Entry::Adjustment(adjustment));
            }
            Entry::Adjustment(_) => {}
            Entry::Account(record) => self.restore_account_record(key, record, at_ms, feeds_accounts),
            Entry::FormerTrack(former) => self.write_former_track(former.month, &former.track.expect(CHECKED)),
        }
    }

    pub(super) fn check_journal(&self) -> Result<(), String> {
        let is_valid = |(key, bytes): (u64, &[u8])| JournalEntry::decode(bytes).is_ok_and(|entry| entry.is_valid(key));
        if records(&self.archive).all(is_valid) && index(&self.archive) == self.journal_index {
            Ok(())
        } else {
            Err("the journal is damaged".into())
        }
    }

    fn journal_entry(&self, key: u64) -> Option<Entry> {
        let (_, bytes) = self.archive.range(Key::Journal(key)..=Key::Journal(key)).next()?;
        JournalEntry::decode(&**bytes).expect(CHECKED).entry
    }

    fn write_journal(&mut self, key: u64, entry: Entry) {
        self.journal_index.insert((owner_hash(&entry), key));
        self.archive.write(Key::Journal(key), &JournalEntry { entry: Some(entry) }.encode_to_vec());
    }
}

/// Builds the index. It leaves out damaged entries, which the book's check reports.
pub(super) fn index(archive: &Archive) -> Index {
    let indexed = |(key, bytes): (u64, &[u8])| Some((owner_hash(&JournalEntry::decode(bytes).ok()?.entry?), key));
    records(archive).filter_map(indexed).collect()
}

fn owner_hash(entry: &Entry) -> u64 {
    campaign_key(if let Entry::Adjustment(adjustment) = entry { &adjustment.owner } else { "" })
}

/// The entries as a backup has them.
pub(super) fn to_backup(archive: &Archive) -> Vec<Campaign> {
    entries(archive).map(|(key, entry)| Campaign { key, journal: Some(entry), ..Campaign::default() }).collect()
}

fn entries(archive: &Archive) -> impl Iterator<Item = (u64, JournalEntry)> {
    records(archive).map(|(key, bytes)| (key, JournalEntry::decode(bytes).expect(CHECKED)))
}

fn records(archive: &Archive) -> impl Iterator<Item = (u64, &[u8])> {
    let records = archive.range(Key::Journal(0)..=Key::Journal(u64::MAX));
    records.filter_map(|(key, bytes)| if let Key::Journal(key) = key { Some((key, &**bytes)) } else { None })
}
