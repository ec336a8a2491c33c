//! A campaign's history: its money and outcomes by hour, day, track, surface, market and arm, and its changes.
//!
//! The totals are kept for one dimension at a time. The days, and the rows of each other dimension except the hours,
//! add up to the ledger together with the opening row. That row has the outcomes from before feature level 4.
//!
//! A history consists of these records in the book's archive:
//!
//! | record | content | changes |
//! |---|---|---|
//! | `RecentHistory` | the totals, and the latest hours and days | with every outcome |
//! | `PastHistory` | earlier hours and days, the opening row, and the campaign once it is removed | about once an hour |
//! | `ChangeLog` | who changed what, and the plan before each change | with every change |
//! | `PeriodHistory` | the tracks and the listeners of one month, one week or all time | after some hundred outcomes or hours |
//!
//! This file reads them. `rows` encodes rows, and `recent` adds an outcome. `span` names the periods, `period` fills and
//! reads them, and `sketch` counts their listeners.

pub(crate) mod buckets;
pub(crate) mod period;
pub(crate) mod recent;
pub(crate) mod rows;
pub(crate) mod sketch;
pub(crate) mod span;

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use andante_machine::mutant;

use self::{
    buckets::Buckets,
    recent::Recent,
    rows::{OTHER, RowKey, Rows},
    span::Span,
};
pub use self::{
    period::OwnerPart,
    rows::{Dimension, Tally},
    sketch::Audience,
    span::Spans,
};
use crate::{
    book::keys::{TRACK_MASK, track_key},
    proto::{Campaign, Change, PastHistory, Plan, Spec},
};

/// The day whose row has the sum of an opt-in part's days that are no longer kept one by one.
pub const FOLDED_DAY: u32 = 0;

/// The history of one campaign, which may have been removed.
#[derive(Debug, Clone)]
pub struct SpendHistory {
    /// The campaign with its settings and its ledger. `deleted_ms` is set if it was removed.
    pub campaign: Campaign,
    /// The outcomes from before the history began.
    pub opening: Option<Opening>,
    /// The latest changes, oldest first.
    pub changes: Vec<Change>,
    /// The settings with their tracks, if `campaign` lacks those.
    pub(super) whole_spec: Option<Arc<Spec>>,
    rows: Rows,
    recent: Arc<Recent>,
    former_tracks: Vec<String>,
    /// The encoded `PeriodHistory` records, sorted by span.
    by_span: Vec<(Span, Arc<[u8]>)>,
}

/// The outcomes that a campaign had before its history began. They belong to no day, track, surface, market or arm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opening {
    /// The campaign's owner at that time.
    pub owner: String,
    /// The money and the outcomes.
    pub tally: Tally,
    /// When the history began. It is `None` if that has not happened yet.
    pub until_ms: Option<u64>,
}

/// The outcomes of one owner in one hour or on one day.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period<'a> {
    /// The hour or the date, counted from 1970.
    pub number: u32,
    /// The owner who was billed.
    pub owner: &'a str,
    /// The money and the outcomes.
    pub tally: Tally,
}

/// What a row of totals belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Member {
    /// The track, surface, market or arm with this name.
    Named(String),
    /// Tokens that do not say it, such as those of version 1.
    Unknown,
    /// Everything beyond the dimension's limit of rows.
    Other,
}

impl SpendHistory {
    /// Combines a campaign with its records. A campaign without `recent` has no history yet, so all its outcomes are in
    /// the opening row.
    pub(crate) fn new(
        campaign: Campaign,
        past: PastHistory,
        recent: Option<Arc<Recent>>,
        changes: Vec<Change>,
        by_span: Vec<(Span, Arc<[u8]>)>,
    ) -> Result<Self, String> {
        let opening = match recent {
            Some(_) => {
                let tally = Rows::decode(&past.opening)?.sum(Dimension::Opening);
                Opening { owner: past.opening_owner, tally, until_ms: Some(past.opening_ms) }
            }
            None => Opening {
                owner: campaign.spec.as_ref().map(|spec| spec.owner.clone()).unwrap_or_default(),
                tally: Tally::of(campaign.settled_micros, &campaign.counters.unwrap_or_default()),
                until_ms: None,
            },
        };
        let recent = recent.unwrap_or_default();
        let mut rows = Rows::decode(&past.rows)?;
        rows.merge(&recent.rows);
        let opening = Some(opening).filter(|opening| !opening.tally.is_empty());
        Ok(Self {
            campaign,
            opening,
            changes,
            whole_spec: None,
            rows,
            recent,
            former_tracks: past.former_tracks,
            by_span,
        })
    }

    /// The name of the campaign.
    pub(crate) fn name(&self) -> &str {
        self.campaign.spec.as_ref().map_or("", |spec| &spec.name)
    }

    /// Every owner that a report can find in it. An owner may come several times.
    pub(crate) fn owners(&self) -> impl Iterator<Item = &str> {
        let present = self.campaign.spec.iter().map(|spec| &spec.owner);
        let payers = self.campaign.token_terms.iter().map(|terms| &terms.owner);
        let billed = self.recent.owners.iter().chain(self.opening.iter().map(|opening| &opening.owner));
        let planned = self.changes.iter().flat_map(|change| &change.plan).map(|plan| &plan.owner);
        present.chain(payers).chain(billed).chain(planned).map(String::as_str)
    }

    /// The rows of [`Dimension::Hour`] or [`Dimension::Day`].
    pub fn periods(&self, dimension: Dimension) -> impl Iterator<Item = Period<'_>> {
        self.rows.of(dimension).map(|(key, &tally)| {
            let owner = self.recent.owners.get(key.owner()).map_or("", String::as_str);
            Period { number: key.period(), owner, tally }
        })
    }

    /// The totals by track, surface, market or arm.
    pub fn totals(&self, dimension: Dimension) -> Vec<(Member, Tally)> {
        let has_tracks = dimension == Dimension::Track && self.rows.of(dimension).next().is_some();
        let tracks = if has_tracks { self.tracks() } else { BTreeMap::new() };
        let member = |key: RowKey| {
            let name = match (dimension, key.id()) {
                (_, OTHER) => return Member::Other,
                (Dimension::Arm, arm) => Some(arm.to_string()),
                (_, 0) => None,
                (Dimension::Track, track) => tracks.get(&track).map(ToString::to_string),
                (Dimension::Surface, position) => self.recent.surfaces.get(position as usize - 1).cloned(),
                (_, market) => String::from_utf8((market as u16).to_be_bytes().into()).ok(),
            };
            name.map_or(Member::Unknown, Member::Named)
        };
        self.rows.of(dimension).map(|(key, &tally)| (member(key), tally)).collect()
    }

    /// The ids of its present and former tracks, by the bits of their hashes that tokens have.
    pub fn tracks(&self) -> BTreeMap<u64, &str> {
        let spec = self.whole_spec.as_deref().or(self.campaign.spec.as_ref());
        let tracks = spec.into_iter().flat_map(|spec| &spec.tracks).chain(&self.former_tracks);
        tracks.map(|track| (track_key(track) & TRACK_MASK, track.as_str())).collect()
    }

    /// The counts for lift.
    pub(crate) fn buckets(&self) -> &Buckets {
        &self.recent.buckets
    }

    /// The spending plans that are still known, each with the times for which it counts.
    ///
    /// A plan that outlasts a change is listed once before the change and once after it. If it outlasts a pause, the
    /// second entry includes the pause.
    pub fn plans(&self) -> Vec<(Plan, Range<u64>)> {
        let earlier = self.changes.iter().filter_map(|change| Some((change.plan.clone()?, change.at_ms)));
        let mut counted_ms = 0;
        let with_times = |(plan, ended_ms): (Plan, u64)| {
            let from_ms = plan.from_ms.max(std::mem::replace(&mut counted_ms, ended_ms));
            (plan, from_ms..ended_ms)
        };
        earlier.chain(Plan::of(&self.campaign).map(|plan| (plan, u64::MAX))).map(with_times).collect()
    }

    /// Checks that the history adds up to the ledger (invariant 8).
    ///
    /// # Errors
    /// The dimension that does not.
    pub fn check(&self) -> Result<(), String> {
        let ledger = Tally::of(self.campaign.settled_micros, &self.campaign.counters.unwrap_or_default());
        let money = |tally: Tally| (tally.micros, tally.billed, tally.credited_micros, tally.reversed);
        for dimension in Dimension::COMPLETE {
            let mut sum = self.rows.sum(dimension);
            sum += self.opening.as_ref().map_or(Tally::default(), |opening| opening.tally);
            if money(sum) != money(ledger) && !mutant!(PastHistoryOverwritten) {
                return Err(format!("its history by {dimension:?} has {sum:?}, but its ledger has {ledger:?}"));
            }
        }
        self.by_span.iter().try_for_each(|(_, bytes)| period::check(bytes))
    }
}
