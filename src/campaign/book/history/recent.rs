//! Adds outcomes to the recent part of a history, and moves its older hours and days to the past part.

use andante_machine::mutant;

use crate::{
    book::{
        history::{
            FOLDED_DAY,
            buckets::Buckets,
            period::{Listener, Pending},
            rows::{Dimension, OTHER, OWNERS_MAX, RowKey, Rows, Tally},
        },
        keys::TRACK_MASK,
        limits::{
            HISTORY_HOURS, HISTORY_MARKETS_MAX, HISTORY_SURFACE_BYTES_MAX, HISTORY_SURFACES_MAX, TRACKS_REMEMBERED,
        },
    },
    proto::{PastHistory, RecentHistory},
};

/// The rows of hours that the recent part holds. Outcomes come up to an hour after their tokens, so two are in use.
const RECENT_HOURS: usize = 3;

/// One outcome, as a history counts it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub(crate) hour: u32,
    pub(crate) day: u32,
    /// The bits of the track's hash that tokens have, or 0.
    pub(crate) track: u64,
    /// The name of the surface. It is empty if it is not known.
    pub(crate) surface: &'a str,
    /// The two letters of the market, or 0.
    pub(crate) market: u16,
    pub(crate) arm: u16,
    pub(crate) tally: Tally,
    /// The current hour, if this is a late outcome or a reversal.
    pub(crate) late_in_hour: Option<u32>,
    /// Whether it also counts for its month and its week.
    pub(crate) by_period: bool,
}

/// A decoded [`RecentHistory`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Recent {
    pub(crate) rows: Rows,
    pub(crate) owners: Vec<String>,
    pub(crate) surfaces: Vec<String>,
    pub(crate) past_until_day: u32,
    /// The counts for lift.
    pub(crate) buckets: Buckets,
    pub(crate) pending: Pending,
}

impl Recent {
    /// Counts an outcome for an owner. If its hour is new and there is no room for it, the result has the rows that the
    /// caller must pass to [`add_to_past`].
    pub(crate) fn add(&mut self, owner: &str, entry: &Entry<'_>) -> Option<Rows> {
        let Entry { hour, day, ref tally, late_in_hour, .. } = *entry;
        let owner = self.owner(owner);
        if entry.by_period {
            self.pending.add_tally(owner, day, entry.track & TRACK_MASK, tally);
        }
        let is_too_old = late_in_hour.is_some_and(|now| u64::from(now.saturating_sub(hour)) > HISTORY_HOURS);
        let hour = RowKey::of_period(Dimension::Hour, owner, hour);
        let mut older = None;
        if !self.rows.add_to_existing(hour, tally) && !is_too_old {
            // Only a punctual outcome shows which hours and days are the latest ones.
            let is_full = late_in_hour.is_none() && self.rows.of(Dimension::Hour).len() >= RECENT_HOURS;
            older = is_full.then(|| self.take_older(day));
            self.rows.add(hour, tally);
        }
        self.rows.add(RowKey::of_period(Dimension::Day, owner, day), tally);
        let surface = match entry.surface {
            name if name.is_empty() || name.len() > HISTORY_SURFACE_BYTES_MAX => 0,
            name => position(&mut self.surfaces, name, HISTORY_SURFACES_MAX).map_or(OTHER, |at| at as u64 + 1),
        };
        self.rows.add(RowKey::new(Dimension::Surface, surface), tally);
        self.add_total(Dimension::Track, entry.track & TRACK_MASK, TRACKS_REMEMBERED, tally);
        self.add_total(Dimension::Market, entry.market.into(), HISTORY_MARKETS_MAX, tally);
        self.add_total(Dimension::Arm, entry.arm.into(), HISTORY_SURFACES_MAX, tally);
        older
    }

    /// Counts a listener of a placement that was made for this owner on this day.
    #[inline]
    pub(crate) fn add_listener(&mut self, owner: &str, day: u32, listener: Listener) {
        let owner = self.owner(owner);
        self.pending.add_listener(owner, day, listener);
    }

    /// The position of an owner. Beyond the limit, a row without a known owner keeps the sums right.
    #[inline]
    fn owner(&mut self, owner: &str) -> usize {
        position(&mut self.owners, owner, OWNERS_MAX - 1).unwrap_or(OWNERS_MAX - 1)
    }

    #[inline]
    fn add_total(&mut self, dimension: Dimension, id: u64, rows_max: usize, tally: &Tally) {
        if !self.rows.add_to_existing(RowKey::new(dimension, id), tally) {
            let has_room = self.rows.of(dimension).len() < rows_max;
            self.rows.add(RowKey::new(dimension, if has_room { id } else { OTHER }), tally);
        }
    }

    /// Removes all hours, and all days except `today` and the day before it.
    fn take_older(&mut self, today: u32) -> Rows {
        let is_older_day =
            |key: RowKey| key.is(Dimension::Day) && !(today.saturating_sub(1)..=today).contains(&key.period());
        let older = self.rows.extract(|key| key.is(Dimension::Hour) || is_older_day(key));
        let days = older.of(Dimension::Day).map(|(key, _)| key.period());
        self.past_until_day = days.fold(self.past_until_day, u32::max);
        older
    }

    /// About how much memory it takes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let Self { rows, owners, surfaces, buckets, pending, .. } = self;
        let names: usize = owners.iter().chain(surfaces).map(|name| size_of::<String>() + name.len()).sum();
        let buckets = size_of_val(&buckets.plain[..]) + size_of_val(&buckets.weighted[..]);
        size_of::<Self>() + rows.len() * Rows::ROW_BYTES + names + buckets + pending.memory_bytes()
    }

    pub(crate) fn to_proto(&self) -> RecentHistory {
        let Self { rows, owners, surfaces, past_until_day, buckets, pending } = self;
        RecentHistory {
            rows: rows.encode(),
            owners: owners.clone(),
            surfaces: surfaces.clone(),
            past_until_day: *past_until_day,
            buckets: buckets.plain.clone(),
            weighted_buckets: buckets.weighted.clone(),
            caps_alike: buckets.caps_alike,
            pending: pending.to_proto(),
        }
    }

    pub(crate) fn from_proto(record: RecentHistory) -> Result<Self, String> {
        let RecentHistory { rows, owners, surfaces, past_until_day, buckets, weighted_buckets, pending, caps_alike } =
            record;
        let pending = Pending::from_proto(pending)?;
        let buckets = Buckets { plain: buckets, weighted: weighted_buckets, caps_alike };
        Ok(Self { rows: Rows::decode(&rows)?, owners, surfaces, past_until_day, buckets, pending })
    }
}

/// Adds the rows that [`Recent::add`] returned for an outcome of this `hour`, and drops the hours that are far from it.
pub(crate) fn add_to_past(past: &mut PastHistory, older: &Rows, hour: u32) -> Result<(), String> {
    let mut rows = if mutant!(PastHistoryOverwritten) { Rows::default() } else { Rows::decode(&past.rows)? };
    rows.merge(older);
    rows.extract(|key| key.is(Dimension::Hour) && u64::from(key.period().abs_diff(hour)) > HISTORY_HOURS);
    past.rows = rows.encode();
    Ok(())
}

/// Adds up all days before `first_kept` in each owner's row of [`FOLDED_DAY`].
pub(crate) fn fold_days(past: &mut PastHistory, first_kept: u32) -> Result<(), String> {
    let mut rows = Rows::decode(&past.rows)?;
    let old = rows.extract(|key| key.is(Dimension::Day) && key.period() < first_kept);
    for (key, tally) in old.of(Dimension::Day) {
        rows.add(RowKey::of_period(Dimension::Day, key.owner(), FOLDED_DAY), tally);
    }
    past.rows = rows.encode();
    Ok(())
}

/// The position of a name in a list. A new name is appended if the list has fewer than `max` entries.
fn position(names: &mut Vec<String>, name: &str, max: usize) -> Option<usize> {
    names.iter().rposition(|known| known == name).or_else(|| {
        (names.len() < max).then(|| {
            names.reserve_exact(1);
            names.push(name.to_owned());
            names.len() - 1
        })
    })
}
