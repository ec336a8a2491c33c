//! The archive: an ordered map of small encoded records beside the campaigns. It holds their histories, their tails,
//! the older rows of the feed, the journal, the track register, and the accounts of owners.
//!
//! The records stay outside [`CampaignState`](super::CampaignState), so that an idle campaign remains small and a
//! history can outlive its campaign. The recent history of each campaign that gets outcomes is also kept [`decoded`].

mod decoded;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::RangeBounds,
    sync::Arc,
};

use andante_machine::{Record, RecordChange};
use prost::Message;

use self::decoded::DecodedHistories;
use crate::{
    book::{
        history::{recent::Recent, span::Span},
        record_keys::{ACCOUNT, CHECKED, CampaignId, FEED, FORMER_TRACK, HISTORY, JOURNAL, REGISTER, STATEMENT, TAIL},
    },
    proto::{ArchiveRecord, Campaign, RecentHistory},
};

/// The records that the archive has for a campaign. See [`history`](crate::history).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    Past,
    Recent,
    Changes,
    Period(Span),
}

impl Section {
    /// The sections of which a campaign has one.
    const SINGLE: [Self; 3] = [Self::Past, Self::Recent, Self::Changes];
    const LAST: Self = Self::Period(Span::LAST);
    const PERIOD: u8 = 4;

    fn number(self) -> u8 {
        match self {
            Self::Past => 1,
            Self::Recent => 2,
            Self::Changes => 3,
            Self::Period(_) => Self::PERIOD,
        }
    }

    fn single(number: u32) -> Option<Self> {
        Self::SINGLE.into_iter().find(|section| u32::from(section.number()) == number)
    }
}

/// The key of a record. Keys sort like their encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    /// A campaign, its incarnation and a part of its history.
    History(u64, u32, Section),
    /// A part of a campaign's tail. The fields are the campaign's key, its incarnation, and the allowance number at which
    /// this part begins.
    Tail(u64, u32, u32),
    /// A part of the feed. The field is the position of its first row.
    Feed(u64),
    /// An entry of the journal.
    Journal(u64),
    /// A page of the track register.
    Register(u32),
    /// The hash of an owner, and the number of an entry of its account. The account's state has the number 0.
    Account(u64, u32),
    /// The first day of a month, the hash of an owner, and the number of a part of its statement.
    Statement(u32, u64, u32),
    /// The hash of a track, and the first day of a month in which it changed.
    FormerTrack(u64, u32),
}

impl Key {
    fn period(self) -> Option<(Span, CampaignId)> {
        match self {
            Self::History(campaign, incarnation, Section::Period(span)) => Some((span, (campaign, incarnation))),
            _ => None,
        }
    }
}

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
pub(super) struct Records {
    single: [Option<Value>; Section::SINGLE.len()],
    /// The encoded `PeriodHistory` records, sorted by span.
    pub(super) periods: Vec<(Span, Arc<[u8]>)>,
}

impl Records {
    pub(super) fn is_empty(&self) -> bool {
        self.single.iter().all(Option::is_none)
    }

    pub(super) fn has(&self, section: Section) -> bool {
        self.get(section).is_some()
    }

    /// The record of a section that is not a period.
    fn get(&self, section: Section) -> Option<&Value> {
        self.single[usize::from(section.number()) - 1].as_ref()
    }

    /// Decodes a record. A missing record is an empty message.
    pub(super) fn decode<M: Message + Default>(&self, section: Section) -> Result<M, String> {
        let decoded = match self.get(section) {
            Some(Value::Encoded(bytes)) => M::decode(&**bytes),
            Some(decoded) => M::decode(&decoded.to_bytes()[..]),
            None => Ok(M::default()),
        };
        decoded.map_err(|error| format!("its history can't be decoded: {error}"))
    }

    pub(super) fn recent(&self) -> Result<Option<Arc<Recent>>, String> {
        match self.get(Section::Recent) {
            Some(Value::Decoded(recent)) => Ok(Some(recent.clone())),
            Some(_) => Ok(Some(Arc::new(Recent::from_proto(self.decode::<RecentHistory>(Section::Recent)?)?))),
            None => Ok(None),
        }
    }

    /// Adds the records to a campaign's entry in a backup.
    pub(super) fn to_backup(&self, entry: Campaign) -> Campaign {
        let record = |section: Section| {
            Some(ArchiveRecord { part: section.number().into(), value: self.get(section)?.to_bytes() })
        };
        let period = |(span, bytes): &(Span, Arc<[u8]>)| ArchiveRecord { part: span.number(), value: bytes.to_vec() };
        Campaign {
            archive: Section::SINGLE.into_iter().filter_map(record).collect(),
            periods: self.periods.iter().map(period).collect(),
            ..entry
        }
    }

    pub(super) fn from_backup(entry: &Campaign) -> Result<Self, String> {
        let mut records = Self::default();
        for ArchiveRecord { part, value } in &entry.archive {
            let section = Section::single(*part).ok_or("its history has an unknown part")?;
            if records.single[usize::from(section.number()) - 1].replace(Value::Encoded(value[..].into())).is_some() {
                return Err("its history has a part twice".into());
            }
        }
        for ArchiveRecord { part, value } in &entry.periods {
            let span = Span::from_number(*part).ok_or("its history has an unknown period")?;
            if records.periods.last().is_some_and(|(last, _)| *last >= span) || !records.has(Section::Recent) {
                return Err("a period of its history is out of place".into());
            }
            records.periods.push((span, value[..].into()));
        }
        Ok(records)
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Archive {
    encoded: BTreeMap<Key, Arc<[u8]>>,
    /// The recent histories that are newer than their encoded records.
    decoded: DecodedHistories,
    /// The records of periods, so that the oldest months and weeks are found at once.
    periods: BTreeSet<(Span, CampaignId)>,
    /// The records that were written or removed since the last [`Archive::cut_changes`].
    changed: BTreeSet<Key>,
}

impl Archive {
    /// The records with these keys, which must not be those of recent histories.
    pub(super) fn range(&self, keys: impl RangeBounds<Key>) -> impl DoubleEndedIterator<Item = (Key, &Arc<[u8]>)> {
        self.encoded.range(keys).map(|(key, bytes)| (*key, bytes))
    }

    /// The record with this key, which must not be that of a recent history.
    pub(super) fn get(&self, key: Key) -> Option<&Arc<[u8]>> {
        self.encoded.get(&key)
    }

    /// Writes a record. A recent history that exists must be changed with [`Archive::recent_mut`] instead.
    pub(super) fn write(&mut self, key: Key, bytes: &[u8]) {
        if self.encoded.insert(key, bytes.into()).is_none() {
            self.periods.extend(key.period());
        }
        self.changed.insert(key);
    }

    /// Removes a record and returns it.
    pub(super) fn take(&mut self, key: Key) -> Option<Arc<[u8]>> {
        let bytes = self.encoded.remove(&key)?;
        if let Some(period) = key.period() {
            self.periods.remove(&period);
        }
        self.changed.insert(key);
        Some(bytes)
    }

    /// The history of a campaign.
    pub(super) fn records(&self, (campaign, incarnation): CampaignId) -> Records {
        let mut records = Records::default();
        let key = |section| Key::History(campaign, incarnation, section);
        for (key, bytes) in self.range(key(Section::Past)..=key(Section::LAST)) {
            match key {
                Key::History(.., Section::Period(span)) => records.periods.push((span, bytes.clone())),
                Key::History(.., section) => {
                    records.single[usize::from(section.number()) - 1] = Some(self.value(key, bytes));
                }
                _ => {}
            }
        }
        records
    }

    /// The campaigns that have a history, in the order of their keys.
    pub(super) fn campaigns(&self) -> Vec<CampaignId> {
        let id = |key: &Key| if let Key::History(key, incarnation, _) = *key { Some((key, incarnation)) } else { None };
        let mut campaigns: Vec<CampaignId> = self.encoded.keys().map_while(id).collect();
        campaigns.dedup();
        campaigns
    }

    /// Writes a part of a history.
    pub(super) fn put(&mut self, (campaign, incarnation): CampaignId, section: Section, value: &impl Message) {
        self.write(Key::History(campaign, incarnation, section), &value.encode_to_vec());
    }

    /// Writes the history of a campaign that has none yet.
    pub(super) fn put_all(&mut self, (campaign, incarnation): CampaignId, records: &Records) {
        for (value, section) in records.single.iter().zip(Section::SINGLE) {
            if let Some(value) = value {
                self.write(Key::History(campaign, incarnation, section), &value.to_bytes());
            }
        }
        for (span, bytes) in &records.periods {
            self.write(Key::History(campaign, incarnation, Section::Period(*span)), bytes);
        }
    }

    /// Removes the history of a campaign.
    pub(super) fn remove(&mut self, (campaign, incarnation): CampaignId) {
        self.decoded.remove((campaign, incarnation));
        let key = |section| Key::History(campaign, incarnation, section);
        let keys: Vec<Key> = self.range(key(Section::Past)..=key(Section::LAST)).map(|(key, _)| key).collect();
        for key in keys {
            self.take(key);
        }
    }

    /// The first record of a period whose span is not before this one.
    pub(super) fn first_period(&self, from: Span) -> Option<(Span, CampaignId)> {
        self.periods.range((from, (0, 0))..).next().copied()
    }

    /// A campaign's recent history, unless reading it would have to decode it.
    #[inline]
    pub(super) fn decoded_recent(&self, id: CampaignId) -> Option<&Recent> {
        self.decoded.get(id).map(|recent| &**recent)
    }

    /// Returns a campaign's recent history for a change, or `None` if it has none.
    #[inline]
    pub(super) fn recent_mut(&mut self, id: CampaignId) -> Option<&mut Recent> {
        if !self.decoded.contains(id) {
            self.decode(id)?;
        }
        let (recent, was_marked) = self.decoded.change(id)?;
        if !was_marked {
            self.changed.insert(recent_key(id));
        }
        Some(recent)
    }

    fn decode(&mut self, id: CampaignId) -> Option<()> {
        let bytes = self.encoded.get(&recent_key(id))?;
        let recent = Recent::from_proto(RecentHistory::decode(&**bytes).expect(CHECKED)).expect(CHECKED);
        let evicted = self.decoded.insert(id, recent);
        self.encode(evicted);
        Some(())
    }

    /// Frees the memory of some decoded histories whose campaigns no longer get outcomes.
    pub(super) fn encode_idle(&mut self, now_ms: u64) {
        let evicted = self.decoded.sweep(now_ms);
        self.encode(evicted);
    }

    fn encode(&mut self, histories: Vec<(CampaignId, Arc<Recent>)>) {
        for (id, recent) in histories {
            self.encoded.insert(recent_key(id), recent.to_proto().encode_to_vec().into());
        }
    }

    fn value(&self, key: Key, bytes: &Arc<[u8]>) -> Value {
        if let Key::History(campaign, incarnation, Section::Recent) = key
            && let Some(recent) = self.decoded.get((campaign, incarnation))
        {
            return Value::Decoded(recent.clone());
        }
        Value::Encoded(bytes.clone())
    }

    /// Returns the records that changed since the last call. They are encoded when the iterator is read.
    pub(super) fn cut_changes(&mut self) -> impl Iterator<Item = RecordChange> + Send + use<> {
        let changed = mem::take(&mut self.changed).into_iter().map(|key| {
            if let Key::History(campaign, incarnation, Section::Recent) = key {
                self.decoded.unmark((campaign, incarnation));
            }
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
        let periods = records.iter().filter_map(|(key, _)| key.period()).collect();
        Self { encoded: records.into_iter().collect(), periods, ..Self::default() }
    }
}

fn recent_key((campaign, incarnation): CampaignId) -> Key {
    Key::History(campaign, incarnation, Section::Recent)
}

/// A record of the archive that was read from a disk.
pub(super) type Stored = (Key, Arc<[u8]>);

/// Reads a record. It is `None` if its key is invalid.
pub(super) fn stored(record: &Record) -> Option<Stored> {
    let (kind, id) = record.key.split_first()?;
    let (first, rest) = id.split_first_chunk()?;
    let first = u64::from_be_bytes(*first);
    let key = match (*kind, rest.split_first_chunk().map(|(bytes, rest)| (u32::from_be_bytes(*bytes), rest))) {
        (HISTORY, Some((incarnation, &[part]))) => Key::History(first, incarnation, Section::single(part.into())?),
        (HISTORY, Some((incarnation, [Section::PERIOD, span @ ..]))) => Key::History(
            first,
            incarnation,
            Section::Period(Span::from_number(u32::from_be_bytes(span.try_into().ok()?))?),
        ),
        (TAIL, Some((incarnation, number))) => {
            Key::Tail(first, incarnation, u32::from_be_bytes(number.try_into().ok()?))
        }
        (FEED, _) if rest.is_empty() => Key::Feed(first),
        (JOURNAL, _) if rest.is_empty() => Key::Journal(first),
        (REGISTER, _) if rest.is_empty() => Key::Register(first.try_into().ok()?),
        (ACCOUNT, Some((number, []))) => Key::Account(first, number),
        (FORMER_TRACK, Some((month, []))) => Key::FormerTrack(first, month),
        (STATEMENT, _) => {
            let (owner, number) = rest.split_first_chunk()?;
            let number = u32::from_be_bytes(number.try_into().ok()?);
            Key::Statement(first.try_into().ok()?, u64::from_be_bytes(*owner), number)
        }
        _ => return None,
    };
    Some((key, record.value[..].into()))
}

fn record_key(key: Key) -> Vec<u8> {
    match key {
        Key::History(campaign, incarnation, section) => {
            let mut key =
                [&[HISTORY], &campaign.to_be_bytes()[..], &incarnation.to_be_bytes(), &[section.number()]].concat();
            if let Section::Period(span) = section {
                key.extend(span.number().to_be_bytes());
            }
            key
        }
        Key::Tail(campaign, incarnation, number) => {
            [&[TAIL], &campaign.to_be_bytes()[..], &incarnation.to_be_bytes(), &number.to_be_bytes()].concat()
        }
        Key::Feed(position) => [&[FEED], &position.to_be_bytes()[..]].concat(),
        Key::Journal(hash) => [&[JOURNAL], &hash.to_be_bytes()[..]].concat(),
        Key::Register(page) => [&[REGISTER], &u64::from(page).to_be_bytes()[..]].concat(),
        Key::Account(owner, number) => [&[ACCOUNT], &owner.to_be_bytes()[..], &number.to_be_bytes()].concat(),
        Key::FormerTrack(track, month) => [&[FORMER_TRACK], &track.to_be_bytes()[..], &month.to_be_bytes()].concat(),
        Key::Statement(day, owner, number) => {
            [&[STATEMENT], &u64::from(day).to_be_bytes()[..], &owner.to_be_bytes(), &number.to_be_bytes()].concat()
        }
    }
}
