//! Remembers the tokens of forgotten allowances until their late windows end.
//!
//! A campaign's tail consists of small records in the archive. Each holds the allowances from the number in its key up
//! to that of the next record, so an allowance is found with one search.

pub(super) mod remembered;

use std::{collections::BTreeSet, ops::RangeInclusive};

use prost::Message as _;

use crate::{
    book::{
        allowance::{Fate, Note},
        archive::{Archive, Key},
        limits::CLOSINGS_PER_COMMAND_MAX,
        record_keys::{CHECKED, CampaignId},
        tails::remembered::Remembered,
    },
    proto::{Tail, TailBackup},
};

/// A larger record is split, unless it has a single allowance. Each late outcome rewrites one record.
const RECORD_BYTES: usize = 512;

/// The records by the time, in seconds, at which their first window ends.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Tails(BTreeSet<(u64, Key)>);

/// The record that contains an allowance.
pub(super) struct Found {
    key: Key,
    allowances: Vec<Remembered>,
    position: usize,
}

impl Found {
    pub(super) fn allowance(&self) -> &Remembered {
        &self.allowances[self.position]
    }

    pub(super) fn set_fate(&mut self, sequence: u32, fate: Fate, archive: &mut Archive) {
        assert!(fate.follows(self.allowance().fate(sequence)), "a token settles once and is reversed once");
        self.allowances[self.position].set_fate(sequence, fate);
        self.write(archive);
    }

    pub(super) fn note(&mut self, note: Note, sequence: u32, archive: &mut Archive) {
        assert!(self.allowances[self.position].note(note, sequence), "a kind is noted once");
        self.write(archive);
    }

    /// Counts a token's stream for lift. Returns false if it has been counted before.
    pub(super) fn measure_stream(&mut self, sequence: u32, archive: &mut Archive) -> bool {
        let is_new = self.allowances[self.position].measured_streams.set(sequence);
        if is_new {
            self.write(archive);
        }
        is_new
    }

    fn write(&self, archive: &mut Archive) {
        archive.write(self.key, &Tail::of(&self.allowances).encode_to_vec());
    }
}

/// Finds an allowance in a campaign's tail.
pub(super) fn find(id: CampaignId, number: u32, archive: &Archive) -> Option<Found> {
    let (key, allowances) = record_for(id, number, archive)?;
    let position = allowances.binary_search_by_key(&number, |allowance| allowance.number).ok()?;
    Some(Found { key, allowances, position })
}

/// All allowances of a campaign's tail. Each record is decoded when the iterator reaches it.
pub(super) fn all(id: CampaignId, archive: &Archive) -> impl Iterator<Item = Remembered> {
    archive.range(keys_of(id)).flat_map(|(_, bytes)| decode(bytes).expect(CHECKED))
}

/// The same in the opposite order.
pub(super) fn latest_first(id: CampaignId, archive: &Archive) -> impl Iterator<Item = Remembered> {
    archive.range(keys_of(id)).rev().flat_map(|(_, bytes)| decode(bytes).expect(CHECKED).into_iter().rev())
}

/// The records of all tails, as a restore needs them. Each is copied when the iterator reaches it.
pub(super) fn to_backup(archive: &Archive) -> impl Iterator<Item = TailBackup> {
    archive.range(Key::Tail(0, 0, 0)..Key::Feed(0)).filter_map(|(key, bytes)| {
        let Key::Tail(campaign, incarnation, from_allowance) = key else { return None };
        Some(TailBackup { campaign, incarnation, from_allowance, tail: bytes.to_vec() })
    })
}

/// The lowest allowance number in a campaign's tail, or `u32::MAX` if it is empty.
pub(super) fn first_number(id: CampaignId, archive: &Archive) -> u32 {
    all(id, archive).next().map_or(u32::MAX, |first| first.number)
}

fn keys_of((campaign, incarnation): CampaignId) -> RangeInclusive<Key> {
    Key::Tail(campaign, incarnation, 0)..=Key::Tail(campaign, incarnation, u32::MAX)
}

fn record_for((campaign, incarnation): CampaignId, number: u32, archive: &Archive) -> Option<(Key, Vec<Remembered>)> {
    let keys = Key::Tail(campaign, incarnation, 0)..=Key::Tail(campaign, incarnation, number);
    archive.range(keys).next_back().map(|(key, bytes)| (key, decode(bytes).expect(CHECKED)))
}

fn decode(bytes: &[u8]) -> Option<Vec<Remembered>> {
    Tail::decode(bytes).ok()?.allowances()
}

fn first_end_s(allowances: &[Remembered]) -> u64 {
    allowances.iter().map(|allowance| allowance.until_s).min().unwrap_or(0)
}

impl Tails {
    /// Checks the tails in an archive and indexes them.
    pub(super) fn load(archive: &Archive) -> Result<Self, String> {
        let mut index = Vec::new();
        let mut previous = None;
        for (key, bytes) in archive.range(Key::Tail(0, 0, 0)..Key::Feed(0)) {
            let Key::Tail(campaign, incarnation, first) = key else { continue };
            let is_in_order = |allowances: &Vec<Remembered>| allowances[0].number >= first && previous < Some(key);
            let allowances = decode(bytes).filter(is_in_order);
            let allowances = allowances.ok_or_else(|| format!("the tail of campaign {campaign:016x} is damaged"))?;
            previous = allowances.last().map(|last| Key::Tail(campaign, incarnation, last.number));
            index.push((first_end_s(&allowances), key));
        }
        Ok(Self(index.into_iter().collect()))
    }

    /// The campaign of each record.
    pub(super) fn campaigns(&self) -> impl Iterator<Item = CampaignId> {
        self.0.iter().filter_map(|(_, key)| {
            if let Key::Tail(key, incarnation, _) = *key { Some((key, incarnation)) } else { None }
        })
    }

    /// When the first window ends.
    pub(super) fn due_ms(&self) -> Option<u64> {
        self.0.first().map(|(until_s, _)| until_s.saturating_mul(1_000))
    }

    /// Adds an allowance that has just been forgotten.
    pub(super) fn add(&mut self, id: CampaignId, added: Remembered, archive: &mut Archive) {
        #[cfg(andante_mutants)]
        let added = revived(added);
        let key_of = |allowance: &Remembered| Key::Tail(id.0, id.1, allowance.number);
        let (key, mut allowances) = record_for(id, added.number, archive).unwrap_or((key_of(&added), Vec::new()));
        self.0.remove(&(first_end_s(&allowances), key));
        allowances.insert(allowances.partition_point(|allowance| allowance.number < added.number), added);
        while allowances.len() > 1 && Tail::of(&allowances).encoded_len() > RECORD_BYTES {
            let last = allowances.split_off(allowances.len() - 1);
            self.write(key_of(&last[0]), &last, archive);
        }
        self.write(key, &allowances, archive);
    }

    /// Adds a record of a backup, unless an earlier attempt has added it. Returns false, and adds nothing, if the record
    /// is damaged, overlaps another one, or has a number from `next_allowance` on.
    pub(super) fn restore(&mut self, backup: &TailBackup, next_allowance: u32, archive: &mut Archive) -> bool {
        let id = (backup.campaign, backup.incarnation);
        let key = Key::Tail(id.0, id.1, backup.from_allowance);
        if let Some(existing) = archive.get(key) {
            return **existing == *backup.tail;
        }
        let Some(allowances) = decode(&backup.tail) else { return false };
        let first = allowances[0].number;
        let last = allowances[allowances.len() - 1].number;
        if first < backup.from_allowance || last >= next_allowance {
            return false;
        }
        // This is the last record that begins before the new one ends. It must end before the new one begins.
        if let Some((_, earlier)) = record_for(id, last, archive)
            && earlier.iter().any(|allowance| allowance.number >= backup.from_allowance)
        {
            return false;
        }
        self.0.insert((first_end_s(&allowances), key));
        archive.write(key, &backup.tail);
        true
    }

    /// Drops the allowances whose windows have ended by this time, up to the limit for one command. Returns those
    /// that had unused tokens, each with the key of its campaign.
    pub(super) fn expire(&mut self, now_ms: u64, archive: &mut Archive) -> Vec<(u64, Remembered)> {
        let mut expired = Vec::new();
        for _ in 0..CLOSINGS_PER_COMMAND_MAX / 4 {
            let due = self.0.first().copied().filter(|(until_s, _)| *until_s <= now_ms / 1_000);
            let Some((until_s, key @ Key::Tail(campaign, ..))) = due else { break };
            self.0.remove(&(until_s, key));
            let mut allowances = archive.take(key).and_then(|bytes| decode(&bytes)).expect(CHECKED);
            let ended = allowances.extract_if(.., |allowance| allowance.until_s <= now_ms / 1_000);
            expired.extend(ended.filter(|allowance| allowance.unused() > 0).map(|allowance| (campaign, allowance)));
            if !allowances.is_empty() {
                self.write(key, &allowances, archive);
            }
        }
        expired
    }

    /// Drops the tail of a campaign that is being removed.
    pub(super) fn remove(&mut self, id: CampaignId, archive: &mut Archive) {
        while let Some((key, allowances)) = record_for(id, u32::MAX, archive) {
            self.0.remove(&(first_end_s(&allowances), key));
            archive.take(key);
        }
    }

    fn write(&mut self, key: Key, allowances: &[Remembered], archive: &mut Archive) {
        self.0.insert((first_end_s(allowances), key));
        archive.write(key, &Tail::of(allowances).encode_to_vec());
    }
}

/// For a mutant: makes the void tokens unused.
#[cfg(andante_mutants)]
fn revived(mut allowance: Remembered) -> Remembered {
    for sequence in 0..allowance.n {
        if allowance.fate(sequence) == Fate::Void && andante_machine::mutant!(VoidBillsLate) {
            allowance.set_fate(sequence, Fate::Unused);
        }
    }
    allowance
}

#[cfg(test)]
mod tests {
    /// No recorded log has a record of exactly this size.
    #[test]
    fn the_size_of_a_record_keeps_its_released_value() {
        assert_eq!(super::RECORD_BYTES, 512);
    }
}
