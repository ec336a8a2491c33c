//! The records of a backup that are neither campaigns nor final ledgers, such as accounts, blocks and tails.
//!
//! They travel among a shard's final ledgers, which programs of feature level 4 and later store and send back as they are.
//! Those programs verify each final ledger, so the records follow a placeholder that is a valid one. The manifest of
//! format 1 and the messages of `ReadShard` keep the content of level 4, because such a program would drop a new field.

use andante_campaign::{
    book::{Book, ShardBackup},
    proto::{Campaign, Kind, Spec},
    token::campaign_key,
};
use andante_cluster::directory::Directory;
use anyhow::Context as _;
use prost::{DecodeError, Message as _};

use crate::{
    blocked::{self, blocked_tracks_of},
    feature, listener_keys, owners,
    records::{BackupEnvelope, BackupRecords, SnapshotRecord},
    settings::{ClusterSettings, stored},
    surface_list, token_keys,
};
use andante_api::v1;

/// The feature level whose data a backup's manifest holds.
pub const MANIFEST_LEVEL: u32 = 4;
/// The most blocks or owners in one entry, which then stays far below the limit of a message.
const RECORDS_PER_ENTRY: usize = 100;
/// The most records of tails in one entry. The largest one has about 60 KiB.
const TAILS_PER_ENTRY: usize = 32;
const PLACEHOLDER: &str = "backup-records";

/// Packs records as an entry among the final ledgers.
fn pack(records: &BackupRecords) -> Vec<u8> {
    let spec = Spec {
        name: PLACEHOLDER.to_owned(),
        budget_micros: 1,
        price_micros: 1,
        end_ms: 1,
        hold_ms: 60_000,
        billable: Kind::Stream.into(),
        min_stream_ms: 30_000,
        ..Spec::default()
    };
    let ledger = Campaign { spec: Some(spec), key: campaign_key(PLACEHOLDER), deleted_ms: 1, ..Campaign::default() };
    [ledger.encode_to_vec(), BackupEnvelope { records: Some(records.encode_to_vec()) }.encode_to_vec()].concat()
}

/// The records in an entry, or `None` if it is an ordinary final ledger.
pub fn unpack(entry: &[u8]) -> Result<Option<BackupRecords>, DecodeError> {
    BackupEnvelope::decode(entry)?.records.map(|records| BackupRecords::decode(&records[..])).transpose()
}

/// Whether an entry among the final ledgers holds records instead of a ledger.
pub fn holds_records(entry: &[u8]) -> bool {
    BackupEnvelope::decode(entry).is_ok_and(|envelope| envelope.records.is_some())
}

/// The encoded records of a shard's snapshot. Each is built when the iterator reaches it.
pub fn snapshot_of(book: &Book) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
    book.records_for_backup().map(|record| SnapshotRecord { key: record.key, value: record.value }.encode_to_vec())
}

/// The entries for all that a shard holds beside its campaigns. Each is built when the iterator reaches it.
pub fn entries_of_shard(backup: &ShardBackup) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
    let tracks = backup.register.clone().into_iter().map(|page| {
        let tracks = page.tracks().map(|track| track.to_track().encode_to_vec()).collect();
        pack(&BackupRecords { tracks, ..BackupRecords::default() })
    });
    backup.removed().map(|removed| entry_of(&removed)).chain(tracks)
}

/// The entries for the tails of a shard's campaigns. They must be restored after the campaigns.
pub fn entries_of_tails(backup: &ShardBackup) -> impl Iterator<Item = Vec<u8>> {
    let mut tails = backup.tails().map(|tail| tail.encode_to_vec()).peekable();
    std::iter::from_fn(move || {
        tails.peek()?;
        let tails = tails.by_ref().take(TAILS_PER_ENTRY).collect();
        Some(pack(&BackupRecords { tails, ..BackupRecords::default() }))
    })
}

/// The entry for a final ledger or for a part of a shard's journal.
fn entry_of(removed: &Campaign) -> Vec<u8> {
    let encoded = removed.encode_to_vec();
    if removed.journal.is_none() {
        return encoded;
    }
    pack(&BackupRecords { journal: vec![encoded], ..BackupRecords::default() })
}

/// The entries for the directory's data that a manifest lacks. There are none if the manifest is enough.
pub fn entries_of(directory: &Directory, settings: ClusterSettings) -> Vec<Vec<u8>> {
    let defaults = ClusterSettings::default();
    let mut later = ClusterSettings::TABLE.iter().filter(|setting| setting.level > MANIFEST_LEVEL);
    let is_changed = later.any(|setting| setting.get(&settings) != setting.get(&defaults));
    let settings = is_changed.then(|| BackupRecords {
        settings: Some(v1::ClusterSettings::from(settings).encode_to_vec()),
        ..BackupRecords::default()
    });
    let blocks = blocked_tracks_of(directory).into_iter().filter(|block| !block.owner.is_empty());
    let blocks = blocks.map(|block| block.encode_to_vec()).collect::<Vec<_>>();
    let owners = owners::backup_of(directory);
    let blocks = blocks
        .chunks(RECORDS_PER_ENTRY)
        .map(|part| BackupRecords { blocks: part.to_vec(), ..BackupRecords::default() });
    let owners = owners
        .chunks(RECORDS_PER_ENTRY)
        .map(|part| BackupRecords { owners: part.to_vec(), ..BackupRecords::default() });
    let keys = Some(listener_keys::all(directory).concat())
        .filter(|keys| !keys.is_empty() && feature::level(directory) > MANIFEST_LEVEL)
        .map(|listener_keys| BackupRecords { listener_keys, ..BackupRecords::default() });
    settings.into_iter().chain(keys).chain(blocks).chain(owners).map(|records| pack(&records)).collect()
}

/// Whether a backup has the directory's setting of this name.
fn is_backed_up(name: &str) -> bool {
    let single =
        [stored::SETTING, surface_list::SETTING, token_keys::SETTING, listener_keys::CURRENT, listener_keys::RESTORED];
    single.contains(&name) || name.starts_with(blocked::SETTING_PREFIX) || name.starts_with(owners::SETTING_PREFIX)
}

/// What a backup holds of a directory. The records are left out unless they are newer than `known_revision`. The caller
/// sets `complete_ms`.
pub fn cluster_records(directory: &Directory, known_revision: u64) -> anyhow::Result<v1::ReadClusterRecordsResponse> {
    let cluster = directory.cluster.as_ref().context("the node has not received the cluster's metadata yet")?;
    // The records are made from only those settings that count for the revision, so that no change can be missed.
    let mut directory = directory.clone();
    directory.settings.retain(|name, _| is_backed_up(name));
    let revision = directory.settings.values().map(|setting| setting.revision).max().unwrap_or(0).max(1);
    let mut response = v1::ReadClusterRecordsResponse {
        records: None,
        revision,
        complete_ms: 0,
        feature_level: cluster.feature_level,
        cluster_id: cluster_id_text(&cluster.id),
        incarnation: cluster.incarnation,
    };
    if revision <= known_revision {
        return Ok(response);
    }
    let settings = stored::cluster_settings_of(&directory)?;
    let keys = token_keys::backup_of(&directory)?;
    let mut records = entries_of(&directory, settings.clone());
    if let Some(surfaces) = directory.settings.get(surface_list::SETTING) {
        records.push(pack(&BackupRecords { surfaces: Some(surfaces.value.to_vec()), ..BackupRecords::default() }));
    }
    response.records = Some(v1::ClusterRecords {
        former_cluster_ids: keys.clusters.iter().skip(1).map(|former| cluster_id_text(&former.cluster_id)).collect(),
        settings: Some(settings.into()),
        blocked_tracks: blocked_tracks_of(&directory).into_iter().filter(|block| block.owner.is_empty()).collect(),
        records,
        token_keys: keys.encode_to_vec(),
    });
    Ok(response)
}

/// Formats the id of a cluster as the API does.
pub fn cluster_id_text(id: &[u8]) -> String {
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use andante_campaign::{
        book::is_final_ledger,
        proto::{JournalEntry, LostTime, journal_entry::Entry},
    };

    use super::*;

    #[test]
    fn records_pass_for_a_final_ledger_and_come_out_as_they_went_in() {
        let journal = Some(JournalEntry { entry: Some(Entry::Lost(LostTime::default())) });
        let lost = Campaign { key: 7, journal, ..Campaign::default() };
        let entry = entry_of(&lost);
        let as_ledger = Campaign::decode(&entry[..]).expect("decodes");
        assert!(as_ledger.journal.is_none() && is_final_ledger(&as_ledger) && holds_records(&entry));
        assert_eq!(unpack(&entry).expect("decodes").expect("has records").journal, [lost.encode_to_vec()]);
        // A real campaign may have the placeholder's name.
        assert_eq!(unpack(&entry_of(&as_ledger)), Ok(None));
    }

    #[test]
    fn only_a_setting_that_the_manifest_lacks_needs_a_record() {
        let entries = |settings| entries_of(&Directory::default(), settings).len();
        assert_eq!(entries(ClusterSettings { promoted_share: 0.2, ..ClusterSettings::default() }), 0);
        assert_eq!(entries(ClusterSettings { listener_cap: 3, ..ClusterSettings::default() }), 1);
    }

    /// New data belongs in `BackupRecords`, because released programs would drop a new field of these messages.
    #[test]
    fn the_messages_of_a_backup_keep_the_fields_of_level_4() {
        let files = prost_types::FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).expect("decodes");
        for (name, fields) in [("DescribeClusterResponse", 6), ("ReadShardResponse", 3), ("ShardSummary", 4)] {
            let mut messages = files.file.iter().flat_map(|file| &file.message_type);
            assert_eq!(messages.find(|message| message.name() == name).expect("exists").field.len(), fields, "{name}");
        }
    }
}
