//! The archive: an ordered map of small encoded records beside the campaigns. It holds their histories.
//!
//! The records stay outside [`CampaignState`](super::CampaignState), so that an idle campaign remains small and a
//! history can outlive its campaign. The recent history of the campaigns with the latest outcomes is also kept decoded.
//! No reply, record or digest depends on which ones those are.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    mem,
    sync::Arc,
};

use andante_machine::{Record, RecordChange};
use prost::Message;

use super::{
    super::{
        history::recent::Recent,
        key_hash::KeyState,
        proto::{ArchiveRecord, RecentHistory},
    },
    records::ARCHIVE,
};

/// The recent histories that a book keeps decoded. Each takes about 1.5 KB.
const DECODED_MAX: usize = 1_024;
/// Every record is checked when it enters the book from a disk or a backup.
pub(super) const CHECKED: &str = "the archive holds only valid records";

/// A campaign's key and its incarnation.
pub(super) type CampaignId = (u64, u32);

/// The records that the archive has for a campaign. See [`history`](crate::history).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    Past = 1,
    Recent = 2,
    Changes = 3,
}

impl Section {
    const ALL: [Self; 3] = [Self::Past, Self::Recent, Self::Changes];

    pub(super) fn from_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|section| *section as u32 == number)
    }
}

type Key = (u64, u32, Section);

/// The value of a record. Cloning it copies only a reference.
#[derive(Debug, Clone)]
enum Value {
    Encoded(Arc<[u8]>),
    Decoded(Arc<Recent>),
}

impl Value {
    fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Encoded(bytes) => bytes.to_vec(),
            Self::Decoded(recent) => recent.to_proto().encode_to_vec(),
        }
    }
}

/// The records of one campaign at one moment.
#[derive(Debug, Clone, Default)]
pub(super) struct Records([Option<Value>; Section::ALL.len()]);

impl Records {
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(Option::is_none)
    }

    pub(super) fn has(&self, section: Section) -> bool {
        self.0[section as usize - 1].is_some()
    }

    /// Decodes a record. A missing record is an empty message.
    pub(super) fn decode<M: Message + Default>(&self, section: Section) -> Result<M, String> {
        let decoded = match &self.0[section as usize - 1] {
            Some(Value::Encoded(bytes)) => M::decode(&**bytes),
            Some(decoded) => M::decode(&decoded.to_bytes()[..]),
            None => Ok(M::default()),
        };
        decoded.map_err(|error| format!("its history can't be decoded: {error}"))
    }

    pub(super) fn recent(&self) -> Result<Option<Arc<Recent>>, String> {
        match &self.0[Section::Recent as usize - 1] {
            Some(Value::Decoded(recent)) => Ok(Some(recent.clone())),
            Some(_) => Ok(Some(Arc::new(Recent::from_proto(self.decode::<RecentHistory>(Section::Recent)?)?))),
            None => Ok(None),
        }
    }

    pub(super) fn to_backup(&self) -> Vec<ArchiveRecord> {
        let record = |(value, section): (&Option<Value>, Section)| {
            Some(ArchiveRecord { part: section as u32, value: value.as_ref()?.to_bytes() })
        };
        self.0.iter().zip(Section::ALL).filter_map(record).collect()
    }

    pub(super) fn from_backup(backup: &[ArchiveRecord]) -> Result<Self, String> {
        let mut records = Self::default();
        for ArchiveRecord { part, value } in backup {
            let section = Section::from_number(*part).ok_or("its history has an unknown part")?;
            if records.0[section as usize - 1].replace(Value::Encoded(value[..].into())).is_some() {
                return Err("its history has a part twice".into());
            }
        }
        Ok(records)
    }
}

/// A recent history that is newer than its encoded record.
#[derive(Debug, Clone)]
struct Decoded {
    incarnation: u32,
    recent: Arc<Recent>,
    /// Whether its key is in [`Archive::changed`]. This saves a search for each outcome.
    is_marked: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Archive {
    encoded: BTreeMap<Key, Arc<[u8]>>,
    /// By the campaign's key. It is never iterated, because its order is not deterministic.
    decoded: HashMap<u64, Decoded, KeyState>,
    /// The keys of `decoded`, oldest first.
    decoded_order: VecDeque<u64>,
    /// The records that were written or removed since the last [`Archive::cut_changes`].
    changed: BTreeSet<Key>,
}

impl Archive {
    pub(super) fn records(&self, (campaign, incarnation): CampaignId) -> Records {
        let mut records = Records::default();
        let keys = (campaign, incarnation, Section::Past)..=(campaign, incarnation, Section::Changes);
        for (key, bytes) in self.encoded.range(keys) {
            records.0[key.2 as usize - 1] = Some(self.value(*key, bytes));
        }
        records
    }

    /// The campaigns that have records, in the order of their keys.
    pub(super) fn campaigns(&self) -> Vec<CampaignId> {
        let mut campaigns: Vec<CampaignId> = self.encoded.keys().map(|key| (key.0, key.1)).collect();
        campaigns.dedup();
        campaigns
    }

    /// Writes a record. A recent history that exists must be changed with [`Archive::recent_mut`] instead.
    pub(super) fn put(&mut self, (campaign, incarnation): CampaignId, section: Section, value: &impl Message) {
        self.encoded.insert((campaign, incarnation, section), value.encode_to_vec().into());
        self.changed.insert((campaign, incarnation, section));
    }

    /// Writes all records of a campaign that has none yet.
    pub(super) fn put_all(&mut self, (campaign, incarnation): CampaignId, records: &Records) {
        for (value, section) in records.0.iter().zip(Section::ALL) {
            if let Some(value) = value {
                self.encoded.insert((campaign, incarnation, section), value.to_bytes().into());
                self.changed.insert((campaign, incarnation, section));
            }
        }
    }

    /// Removes all records of a campaign.
    pub(super) fn remove(&mut self, (campaign, incarnation): CampaignId) {
        if self.decoded.get(&campaign).is_some_and(|decoded| decoded.incarnation == incarnation) {
            self.decoded.remove(&campaign);
        }
        for key in Section::ALL.map(|section| (campaign, incarnation, section)) {
            if self.encoded.remove(&key).is_some() {
                self.changed.insert(key);
            }
        }
    }

    /// Returns a campaign's recent history for a change, or `None` if it has none.
    #[inline]
    pub(super) fn recent_mut(&mut self, (campaign, incarnation): CampaignId) -> Option<&mut Recent> {
        if self.decoded.get(&campaign).is_none_or(|decoded| decoded.incarnation != incarnation) {
            self.decode((campaign, incarnation))?;
        }
        let decoded = self.decoded.get_mut(&campaign)?;
        if !mem::replace(&mut decoded.is_marked, true) {
            self.changed.insert((campaign, incarnation, Section::Recent));
        }
        Some(Arc::make_mut(&mut decoded.recent))
    }

    fn decode(&mut self, (campaign, incarnation): CampaignId) -> Option<()> {
        let bytes = self.encoded.get(&(campaign, incarnation, Section::Recent))?;
        let recent = Recent::from_proto(RecentHistory::decode(&**bytes).expect(CHECKED)).expect(CHECKED);
        // The entry may belong to an earlier campaign of the same name.
        self.encode(campaign);
        if self.decoded_order.len() >= DECODED_MAX
            && let Some(oldest) = self.decoded_order.pop_front()
        {
            self.encode(oldest);
        }
        self.decoded.insert(campaign, Decoded { incarnation, recent: Arc::new(recent), is_marked: false });
        self.decoded_order.push_back(campaign);
        Some(())
    }

    fn encode(&mut self, campaign: u64) {
        if let Some(Decoded { incarnation, recent, .. }) = self.decoded.remove(&campaign) {
            self.encoded.insert((campaign, incarnation, Section::Recent), recent.to_proto().encode_to_vec().into());
        }
    }

    fn value(&self, (campaign, incarnation, section): Key, bytes: &Arc<[u8]>) -> Value {
        let decoded = (section == Section::Recent).then(|| self.decoded.get(&campaign)).flatten();
        match decoded.filter(|decoded| decoded.incarnation == incarnation) {
            Some(decoded) => Value::Decoded(decoded.recent.clone()),
            None => Value::Encoded(bytes.clone()),
        }
    }

    /// Returns the records that changed since the last call. They are encoded when the iterator is read.
    pub(super) fn cut_changes(&mut self) -> impl Iterator<Item = RecordChange> + Send + use<> {
        let changed = mem::take(&mut self.changed).into_iter().map(|key| {
            self.decoded.entry(key.0).and_modify(|decoded| decoded.is_marked = false);
            (key, self.encoded.get(&key).map(|bytes| self.value(key, bytes)))
        });
        let changed: Vec<(Key, Option<Value>)> = changed.collect();
        changed
            .into_iter()
            .map(|(key, value)| RecordChange { key: record_key(key), value: value.map(|v| v.to_bytes()) })
    }

    /// Returns all records in key order. It costs one reference for each.
    pub(super) fn snapshot(&self) -> impl Iterator<Item = Record> + Send + use<> {
        let records: Vec<(Key, Value)> =
            self.encoded.iter().map(|(key, bytes)| (*key, self.value(*key, bytes))).collect();
        records.into_iter().map(|(key, value)| Record { key: record_key(key), value: value.to_bytes() })
    }

    /// Builds the archive from records that are already on disk, as [`stored`] returns them.
    pub(super) fn load(records: Vec<(Key, Arc<[u8]>)>) -> Self {
        Self { encoded: records.into_iter().collect(), ..Self::default() }
    }
}

/// A record of the archive that was read from a disk.
pub(super) type Stored = (Key, Arc<[u8]>);

/// Reads a record. `id` is its key without the first byte.
pub(super) fn stored(id: &[u8], value: &[u8]) -> Option<Stored> {
    let (campaign, rest) = id.split_first_chunk()?;
    let (incarnation, &[section]) = rest.split_first_chunk()? else { return None };
    let key = (u64::from_be_bytes(*campaign), u32::from_be_bytes(*incarnation), Section::from_number(section.into())?);
    Some((key, value.into()))
}

fn record_key((campaign, incarnation, section): Key) -> Vec<u8> {
    [&[ARCHIVE], &campaign.to_be_bytes()[..], &incarnation.to_be_bytes(), &[section as u8]].concat()
}
