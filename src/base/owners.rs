//! The records of owners in the directory. `andante-rules` has the rules for their terms and credit.
//!
//! The setting `owners/N` has those of the owners whose hash modulo 48 is N.
//! Only the record with the default terms changes, and an owner's account replaces its record.
//! The old records stay, so that no backup and no reader can miss an owner while it moves.

use std::{borrow::Cow, collections::BTreeMap};

use andante_api::v1::OwnerTerms;
use andante_cluster::{
    directory::{Directory, MAX_SETTING_BYTES},
    host::{Host, SettingError},
};
use prost::Message as _;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    directory_setting,
    records::{OwnerRecord, OwnerRecords},
};

/// The number of settings over which the owners are spread. All of them fit into one gRPC message.
pub const PARTS: usize = 48;
/// The start of the names of those settings.
pub(crate) const SETTING_PREFIX: &str = "owners/";
/// The name of the record with the default terms. No owner can have it.
pub const DEFAULTS: &str = "";
/// The directory has this setting once an account may exist.
const ACCOUNTS_SETTING: &str = "accounts";
/// A record that only has a count can make room when its stamp is this much older than the latest one.
const IDLE_MS: u64 = 86_400_000;

/// Why a record was not changed, or may not have been.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The owner's part of the directory has no room, so nothing changed.
    #[error("the directory has no room for the record of this owner")]
    Full,
    /// The stored records cannot be decoded, so nothing changed.
    #[error("the record of an owner cannot be decoded")]
    Damaged,
    /// The directory did not confirm the write.
    #[error(transparent)]
    Setting(#[from] SettingError),
}

/// The normal form of an owner's name. It is the form that the commands make of what is typed.
pub fn normal(name: &str) -> Cow<'_, str> {
    if name.is_ascii() { name.trim().into() } else { andante_formats::value::clean(name).into() }
}

/// The names that a query for an owner must match, because earlier releases stored a name as it was given.
pub fn spellings(name: &str) -> Vec<String> {
    let normal = Some(normal(name)).filter(|normal| normal != name && !normal.is_empty());
    normal.map(Cow::into_owned).into_iter().chain([name.to_owned()]).collect()
}

/// The record of an owner. It is empty if the directory has none.
pub fn record(directory: &Directory, owner: &str) -> OwnerRecord {
    let name = normal(owner);
    let found = part(directory, part_of(&name)).into_iter().find(|record| record.name == name);
    found.unwrap_or_else(|| OwnerRecord { name: name.into_owned(), ..OwnerRecord::default() })
}

/// All records, in no particular order.
pub fn records(directory: &Directory) -> impl Iterator<Item = OwnerRecord> {
    (0..PARTS).flat_map(|number| part(directory, number))
}

/// All records as a backup keeps them.
pub fn backup_of(directory: &Directory) -> Vec<Vec<u8>> {
    records(directory).map(|record| record.encode_to_vec()).collect()
}

/// Changes the record with the default terms. `change` runs again if another change came first, and nothing is written if it
/// fails.
pub async fn change_defaults<T, E: From<SettingError> + From<RecordError>>(
    host: &Host,
    deadline: Instant,
    change: impl Fn(&mut OwnerRecord) -> Result<T, E>,
) -> Result<T, E> {
    let number = part_of(DEFAULTS);
    let changed = |directory: &Directory| -> Result<_, E> {
        let mut record = record(directory, DEFAULTS);
        let result = change(&mut record)?;
        Ok((part_with(directory, number, &[record])?, result))
    };
    Ok(directory_setting::change(host, &setting(number), deadline, changed).await?.0)
}

/// Whether a shard may have an account. Until then, no call needs to ask the shards.
pub fn has_accounts(directory: &Directory) -> bool {
    directory.settings.contains_key(ACCOUNTS_SETTING)
}

/// Tells all nodes that the shards may have accounts. It must precede the first change of one.
pub async fn announce_accounts(host: &Host, deadline: Instant) -> Result<(), SettingError> {
    if has_accounts(&host.directory().borrow()) {
        return Ok(());
    }
    let empty = |_: &Directory| Ok::<_, SettingError>((Vec::new(), ()));
    directory_setting::change(host, ACCOUNTS_SETTING, deadline, empty).await.map(drop)
}

/// A number that grows with every change of a record.
pub fn revision(directory: &Directory) -> u64 {
    (0..PARTS).filter_map(|number| directory.settings.get(&setting(number))).map(|setting| setting.revision).sum()
}

/// Removes the default terms, so that those of a new cluster do not outlive the restore of a backup without any.
pub async fn clear_defaults(host: &Host, deadline: Instant) -> Result<(), RecordError> {
    let clear = |record: &mut OwnerRecord| {
        *record = OwnerRecord::default();
        Ok(())
    };
    change_defaults(host, deadline, clear).await
}

/// Writes the records of a backup. They are not from the same moment as its campaigns, so their counts expire.
pub async fn restore(host: &Host, backup: &[Vec<u8>], deadline: Instant) -> Result<(), RecordError> {
    let mut parts: BTreeMap<usize, Vec<OwnerRecord>> = BTreeMap::new();
    for bytes in backup {
        let mut record = OwnerRecord::decode(&bytes[..]).map_err(|_| RecordError::Damaged)?;
        record.count.iter_mut().for_each(|count| count.at_ms = 0);
        parts.entry(part_of(&record.name)).or_default().push(record);
    }
    for (number, records) in parts {
        let changed = |directory: &Directory| part_with(directory, number, &records).map(|value| (value, ()));
        directory_setting::change(host, &setting(number), deadline, changed).await?;
    }
    Ok(())
}

impl OwnerRecord {
    /// The terms that were set for this owner alone.
    pub fn own_terms(&self) -> Option<OwnerTerms> {
        let terms = OwnerTerms::decode(&self.terms.as_ref()?[..]).unwrap_or_default();
        Some(OwnerTerms { credit_limit_micros: self.limit_micros, ..terms })
    }

    /// Whether an operator has given the owner terms or credit.
    pub fn is_set_up(&self) -> bool {
        self.terms.is_some()
            || self.credit_limit_micros.is_some()
            || self.limit_micros.is_some()
            || self.paid_micros != 0
    }
}

/// The number of the setting with the record of this name.
pub fn part_of(name: &str) -> usize {
    (xxh3_64(name.as_bytes()) % PARTS as u64) as usize
}

fn setting(number: usize) -> String {
    format!("{SETTING_PREFIX}{number}")
}

fn part(directory: &Directory, number: usize) -> Vec<OwnerRecord> {
    let stored = directory.settings.get(&setting(number)).map(|setting| OwnerRecords::decode(&*setting.value));
    stored.and_then(Result::ok).unwrap_or_default().records
}

/// The value of a setting in which these records replace those with their names.
fn part_with(directory: &Directory, number: usize, changed: &[OwnerRecord]) -> Result<Vec<u8>, RecordError> {
    let mut records = part(directory, number);
    records.retain(|record| changed.iter().all(|new| new.name != record.name));
    let is_empty = |record: &OwnerRecord| *record == OwnerRecord { name: record.name.clone(), ..Default::default() };
    records.extend(changed.iter().filter(|record| !is_empty(record)).cloned());
    records.sort_by(|one, other| one.name.cmp(&other.name));
    let mut part = OwnerRecords { records };
    if part.encoded_len() > MAX_SETTING_BYTES {
        part.records = needed(part.records);
    }
    Some(part.encode_to_vec()).filter(|value| value.len() <= MAX_SETTING_BYTES).ok_or(RecordError::Full)
}

/// Drops the records that only have an old count of an owner's campaigns. The owner's next booking counts them again.
fn needed(mut records: Vec<OwnerRecord>) -> Vec<OwnerRecord> {
    let latest = records.iter().map(|record| record.stamp).max().unwrap_or(0);
    records.retain(|record| record.is_set_up() || latest - record.stamp < IDLE_MS);
    records
}

#[cfg(test)]
mod tests {
    use andante_cluster::directory::Setting;

    use super::*;

    #[test]
    fn owners_without_terms_or_credit_make_room_a_day_after_their_last_booking() {
        let record = |number: usize, stamp| OwnerRecord { name: format!("{number:060}"), stamp, ..Default::default() };
        let mut old: Vec<_> = (0..2_000).map(|number| record(number, 1)).collect();
        (old[0].terms, old[1].credit_limit_micros) = (Some(Vec::new()), Some(0));
        let value = OwnerRecords { records: old.clone() }.encode_to_vec().into();
        let directory =
            Directory { settings: [(setting(0), Setting { value, revision: 1 })].into(), ..Default::default() };
        assert!(matches!(part_with(&directory, 0, &[record(2_000, IDLE_MS)]), Err(RecordError::Full)));
        let new = record(2_000, IDLE_MS + 1);
        let kept = OwnerRecords::decode(&*part_with(&directory, 0, std::slice::from_ref(&new)).unwrap()).unwrap();
        assert_eq!(kept.records, [old[0].clone(), old[1].clone(), new]);
    }
}
