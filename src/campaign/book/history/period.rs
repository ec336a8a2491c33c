//! Fills and reads the records that have a campaign's tracks and listeners for a month, a week or all time.
//!
//! An outcome first goes into [`Pending`], which is a part of the recent history. Some hundred outcomes are then entered
//! in their records together, so that an outcome seldom decodes or rewrites one. Readers add what is still pending.

use std::{
    collections::{BTreeMap, BTreeSet},
    hint::black_box,
    sync::Arc,
};

use prost::Message as _;

use super::{
    Member, SpendHistory,
    rows::{Dimension, OTHER, RowKey, Rows, Tally},
    sketch::{self, Audience, Sketch},
    span::{Span, Spans},
};
use crate::{
    book::{
        limits::{PENDING_MAX, PERIOD_OWNERS_MAX, TRACKS_REMEMBERED},
        record_keys::CHECKED,
    },
    proto::{OwnerPeriod, PendingDay, PeriodHistory},
};

/// The low bits of a [`Listener`], which hold its [`Deed`].
const DEED_BITS: u32 = 2;

/// What a listener did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deed {
    Streamed,
    StreamedAsNew,
    Saved,
}

/// The code of a listener with what the listener did.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Listener(u32);

impl Listener {
    #[inline]
    pub(crate) fn new(hash: u64, deed: Deed) -> Self {
        Self(sketch::code(hash) << DEED_BITS | deed as u32)
    }
}

/// The outcomes that no period has yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Pending {
    days: Vec<Day>,
    /// The numbers of rows and of listeners in all days.
    rows: usize,
    listeners: usize,
}

/// The pending outcomes of one owner's placements of one day.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Day {
    owner: u32,
    day: u32,
    rows: Rows,
    listeners: Vec<u32>,
}

impl Pending {
    pub(crate) fn is_empty(&self) -> bool {
        self.days.is_empty()
    }

    /// About how much memory its days take.
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(&self.days[..]) + self.rows * Rows::ROW_BYTES + self.listeners * size_of::<Listener>()
    }

    /// Whether the caller must now enter it in the periods.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.rows.max(self.listeners) >= PENDING_MAX
    }

    /// Brings what an outcome of this track usually changes into the processor's cache.
    #[inline]
    pub(crate) fn preload(&self, track: u64) {
        if let Some(day) = self.days.last() {
            black_box(day.listeners.last().copied());
            day.rows.preload(RowKey::new(Dimension::Track, track));
        }
    }

    #[inline]
    pub(crate) fn add_tally(&mut self, owner: usize, day: u32, track: u64, tally: &Tally) {
        let rows = &mut self.day(owner as u32, day).rows;
        let before = rows.len();
        rows.add(RowKey::new(Dimension::Track, track), tally);
        let added = rows.len() - before;
        self.rows += added;
    }

    #[inline]
    pub(crate) fn add_listener(&mut self, owner: usize, day: u32, listener: Listener) {
        self.day(owner as u32, day).listeners.push(listener.0);
        self.listeners += 1;
    }

    #[inline]
    fn day(&mut self, owner: u32, day: u32) -> &mut Day {
        let at = self.days.iter().position(|known| (known.owner, known.day) == (owner, day)).unwrap_or_else(|| {
            self.days.reserve_exact(1);
            self.days.push(Day { owner, day, ..Day::default() });
            self.days.len() - 1
        });
        &mut self.days[at]
    }

    /// The days that belong into each record.
    pub(crate) fn by_span(&self) -> BTreeMap<Span, Vec<&Day>> {
        let mut spans = BTreeMap::<_, Vec<_>>::new();
        for day in &self.days {
            Span::around(day.day).into_iter().for_each(|span| spans.entry(span).or_default().push(day));
        }
        spans
    }

    pub(crate) fn to_proto(&self) -> Vec<PendingDay> {
        let record = |Day { owner, day, rows, listeners }: &Day| PendingDay {
            owner: *owner,
            day: *day,
            rows: rows.encode(),
            listeners: listeners.clone(),
        };
        self.days.iter().map(record).collect()
    }

    pub(crate) fn from_proto(records: Vec<PendingDay>) -> Result<Self, String> {
        let mut pending = Self { days: Vec::with_capacity(records.len()), ..Self::default() };
        for PendingDay { owner, day, rows, listeners } in records {
            if !listeners.iter().all(|listener| sketch::is_code(listener >> DEED_BITS)) {
                return Err("the pending listeners of its history are damaged".into());
            }
            let rows = Rows::decode(&rows)?;
            pending.rows += rows.len();
            pending.listeners += listeners.len();
            pending.days.push(Day { owner, day, rows, listeners });
        }
        Ok(pending)
    }
}

impl Day {
    fn add_listeners_to(&self, audience: &mut Audience) {
        let add = |sketch: &mut Sketch, deeds: &[Deed]| {
            let did = |listener: &&u32| deeds.iter().any(|deed| *deed as u32 == **listener % (1 << DEED_BITS));
            sketch.add(self.listeners.iter().filter(did).map(|listener| listener >> DEED_BITS));
        };
        add(&mut audience.streamed, &[Deed::Streamed, Deed::StreamedAsNew]);
        add(&mut audience.new, &[Deed::StreamedAsNew]);
        add(&mut audience.saved, &[Deed::Saved]);
    }
}

/// A decoded [`OwnerPeriod`].
struct Part {
    owner: u32,
    rows: Rows,
    audience: Audience,
}

fn decode(record: &[u8]) -> Result<Vec<Part>, String> {
    let record = PeriodHistory::decode(record).map_err(|error| format!("its history can't be decoded: {error}"))?;
    let part = |OwnerPeriod { owner, rows, audience }| -> Result<Part, String> {
        Ok(Part { owner, rows: Rows::decode(&rows)?, audience: Audience::from_proto(&audience.unwrap_or_default())? })
    };
    record.owners.into_iter().map(part).collect()
}

/// Checks that a record can be read.
pub(crate) fn check(record: &[u8]) -> Result<(), String> {
    decode(record).map(drop)
}

/// Returns the record of a span with these days added. A new record is empty.
pub(crate) fn enter(record: &[u8], span: Span, days: &[&Day]) -> PeriodHistory {
    let mut parts = decode(record).expect(CHECKED);
    let tracks = if span == Span::AllTime { 0 } else { TRACKS_REMEMBERED };
    let mut room = tracks.saturating_sub(parts.iter().map(|part| part.rows.len()).sum());
    for day in days {
        if parts.iter().all(|part| part.owner != day.owner) && parts.len() < PERIOD_OWNERS_MAX {
            parts.push(Part { owner: day.owner, rows: Rows::default(), audience: Audience::default() });
        }
        let Some(part) = parts.iter_mut().find(|part| part.owner == day.owner) else { continue };
        for (key, tally) in day.rows.of(Dimension::Track) {
            if !part.rows.add_to_existing(key, tally) {
                part.rows.add(if room > 0 { key } else { RowKey::new(Dimension::Track, OTHER) }, tally);
                room = room.saturating_sub(1);
            }
        }
        day.add_listeners_to(&mut part.audience);
    }
    let encoded = |Part { owner, rows, audience }| OwnerPeriod {
        owner,
        rows: rows.encode(),
        audience: Some(audience.to_proto()),
    };
    PeriodHistory { owners: parts.into_iter().map(encoded).collect() }
}

/// The ids of all rows in these records and in the pending days.
pub(crate) fn track_ids(records: &[(Span, Arc<[u8]>)], pending: &Pending) -> BTreeSet<u64> {
    let parts: Vec<Part> = records.iter().flat_map(|(_, record)| decode(record).expect(CHECKED)).collect();
    let rows = parts.iter().map(|part| &part.rows).chain(pending.days.iter().map(|day| &day.rows));
    rows.flat_map(|rows| rows.of(Dimension::Track)).map(|(key, _)| key.id()).collect()
}

/// What a campaign has done for one owner in some months, in some weeks or in all time.
#[derive(Debug, Clone, Default)]
pub struct OwnerPart<'a> {
    /// The owner for whom the placements were made.
    pub owner: &'a str,
    /// The listeners.
    pub audience: Audience,
    /// What the owner's days have beyond the tracks. It is from before feature level 5, or its month is no longer kept.
    pub unrecorded: Tally,
    tracks: BTreeMap<u64, Tally>,
}

impl OwnerPart<'_> {
    fn add_rows(&mut self, rows: &Rows) {
        for (key, tally) in rows.of(Dimension::Track) {
            *self.tracks.entry(key.id()).or_default() += *tally;
            self.unrecorded = self.unrecorded - *tally;
        }
    }
}

impl SpendHistory {
    /// The part of each owner in a period. Its tracks and its unrecorded tally add up to the owner's days. For all time,
    /// that tally also has the opening row.
    pub fn parts(&self, period: &Spans) -> Vec<OwnerPart<'_>> {
        let mut parts = BTreeMap::<&str, OwnerPart<'_>>::new();
        let name = |owner: u32| self.recent.owners.get(owner as usize).map_or("", String::as_str);
        for (_, record) in self.by_span.iter().filter(|(span, _)| period.spans.contains(span)) {
            for Part { owner, rows, audience } in decode(record).expect(CHECKED) {
                let part = parts.entry(name(owner)).or_default();
                part.add_rows(&rows);
                part.audience.merge(&audience);
            }
        }
        for day in self.recent.pending.days.iter().filter(|day| period.days.contains(&day.day)) {
            let part = parts.entry(name(day.owner)).or_default();
            part.add_rows(&day.rows);
            day.add_listeners_to(&mut part.audience);
        }
        for day in self.periods(Dimension::Day).filter(|day| period.days.contains(&day.number)) {
            parts.entry(day.owner).or_default().unrecorded += day.tally;
        }
        if let Some(opening) = self.opening.as_ref().filter(|_| *period == Spans::ALL_TIME) {
            parts.entry(&opening.owner).or_default().unrecorded += opening.tally;
        }
        parts.into_iter().map(|(owner, part)| OwnerPart { owner, ..part }).collect()
    }

    /// The totals by track of a part of some months or weeks.
    pub fn tracks_in(&self, part: &OwnerPart<'_>) -> Vec<(Member, Tally)> {
        let names = if part.tracks.is_empty() { BTreeMap::new() } else { self.tracks() };
        let member = |id: u64| match names.get(&id) {
            Some(name) => Member::Named((*name).to_owned()),
            None if id == OTHER => Member::Other,
            None => Member::Unknown,
        };
        part.tracks.iter().map(|(id, tally)| (member(*id), *tally)).collect()
    }
}
