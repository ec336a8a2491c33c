//! Turns the histories of campaigns into the rows of a report. Nothing here reads a node's state.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
};

use andante_api::v1::{GetReportResponse, ReportDimension, ReportFigures, ReportRow, ReportRowKind, ReportSummary};
use andante_campaign::{
    book::{CampaignState, Journal},
    history::{Dimension, History, Member, Tally},
    limits::HISTORY_HOURS,
    proto::{Adjustment, Plan, Spec},
    request::admits,
    statement::{self, Period},
    traffic::{HOUR_MS, Shape},
};
use bytes::Bytes;
use prost::{DecodeError, Message as _};

use crate::{calendar, peer::v1::ReadReport, work::checkpoint};

/// The owner, the campaign, the kind and the key of a row.
type Group = (String, String, ReportRowKind, String);

/// The rows of a report so far.
#[derive(Default)]
pub(super) struct Report {
    rows: BTreeMap<Group, Sum>,
    /// The rows by owner and day, which many campaigns share. They get their keys as text only at the end.
    days: BTreeMap<String, BTreeMap<u32, ReportFigures>>,
    undated_micros: u64,
    /// The time until which tokens of the period may still bill or be reversed, or 0.
    open_until_ms: u64,
    may_be_incomplete: bool,
}

/// A `GetReportResponse` whose rows stay encoded, so that they can be decoded one by one.
#[derive(prost::Message)]
struct EncodedPart {
    #[prost(message, optional, tag = "1")]
    summary: Option<ReportSummary>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    rows: Vec<Bytes>,
}

/// What has been added up for one group.
struct Sum {
    display_name: String,
    /// Whether all campaigns of the row have been deleted.
    deleted: bool,
    figures: ReportFigures,
}

/// Adds the rows of one campaign to a report.
struct Rows<'a> {
    report: &'a mut Report,
    query: &'a ReadReport,
    history: &'a History,
    spec: &'a Spec,
    week: &'a Shape,
}

impl Report {
    pub(super) fn len(&self) -> usize {
        self.rows.len() + self.days.values().map(BTreeMap::len).sum::<usize>()
    }

    /// Adds a campaign. `week` is the expected shape of its traffic.
    pub(super) fn add(&mut self, query: &ReadReport, history: &History, week: &Shape) {
        let Some(spec) = &history.campaign.spec else { return };
        let mut rows = Rows { report: self, query, history, spec, week };
        match detail(query) {
            ReportDimension::Hour => rows.add_hours(),
            ReportDimension::Track => rows.add_totals(Dimension::Track),
            ReportDimension::Surface => rows.add_totals(Dimension::Surface),
            ReportDimension::Market => rows.add_totals(Dimension::Market),
            ReportDimension::Arm => rows.add_totals(Dimension::Arm),
            _ => rows.add_days(),
        }
    }

    /// Notes until when a campaign's money of the period can change. `first_window_end_ms` is the end of the oldest
    /// late window that its shard still has open.
    pub(super) fn add_unsettled(
        &mut self,
        query: &ReadReport,
        state: &CampaignState,
        history: &History,
        first_window_end_ms: Option<u64>,
    ) {
        let Some(days) = query.days else { return };
        let period = Period { owners: &query.owners, first_day: days.first, last_day: days.last, now_ms: query.now_ms };
        self.open_until_ms = self.open_until_ms.max(period.open_until_ms(state, history, first_window_end_ms));
    }

    /// Adds the journal of a shard. An adjustment has an owner and a day, but no campaign, hour, track or surface.
    pub(super) fn add_journal(&mut self, query: &ReadReport, journal: Journal) {
        let days = days(query);
        self.may_be_incomplete |= journal.lost.iter().any(|lost| statement::concerns(lost, &days));
        if !query.campaign.is_empty() || !matches!(detail(query), ReportDimension::Unspecified | ReportDimension::Day) {
            return;
        }
        let is_included = |one: &Adjustment| days.contains(&one.day()) && admits(&query.owners, &one.owner);
        for adjustment in journal.adjustments.into_iter().filter(is_included) {
            let (key, display_name) = match (detail(query), query.by_campaign) {
                (ReportDimension::Day, _) => (calendar::date(adjustment.day()).to_string(), String::new()),
                (_, true) => (adjustment.id, adjustment.reason),
                (_, false) => Default::default(),
            };
            let owner = if query.by_owner { adjustment.owner } else { String::new() };
            let kind = if query.by_campaign { ReportRowKind::Adjustment } else { ReportRowKind::Named };
            let (spent_micros, credited_micros) = (count(adjustment.amount_micros), count(-adjustment.amount_micros));
            let figures = ReportFigures { spent_micros, credited_micros, ..ReportFigures::default() };
            self.add_row((owner, String::new(), kind, key), Sum { display_name, deleted: false, figures });
        }
    }

    /// Adds a result of [`Report::into_part`], and returns the number of rows.
    pub(super) async fn merge(&mut self, part: Bytes) -> Result<usize, DecodeError> {
        let part = EncodedPart::decode(part)?;
        let summary = part.summary.unwrap_or_default();
        self.undated_micros = self.undated_micros.saturating_add(summary.undated_micros);
        self.open_until_ms = self.open_until_ms.max(summary.final_from_ms);
        self.may_be_incomplete |= summary.may_be_incomplete;
        for row in part.rows {
            checkpoint().await;
            let row = ReportRow::decode(row)?;
            let kind = row.kind();
            let ReportRow { owner, campaign, display_name, deleted, key, figures, .. } = row;
            self.add_row(
                (owner, campaign, kind, key),
                Sum { display_name, deleted, figures: figures.unwrap_or_default() },
            );
        }
        Ok(self.len())
    }

    fn add_row(&mut self, group: Group, added: Sum) {
        let empty = || Sum { display_name: String::new(), deleted: true, figures: ReportFigures::default() };
        let sum = self.rows.entry(group).or_insert_with(empty);
        sum.display_name = added.display_name;
        sum.deleted &= added.deleted;
        add_figures(&mut sum.figures, &added.figures);
    }

    /// The summary, and the rows in the order of their groups.
    async fn into_rows(mut self) -> (ReportSummary, impl ExactSizeIterator<Item = ReportRow>) {
        for (owner, days) in std::mem::take(&mut self.days) {
            for (day, figures) in days {
                checkpoint().await;
                let group = (owner.clone(), String::new(), ReportRowKind::Named, calendar::date(day).to_string());
                self.add_row(group, Sum { display_name: String::new(), deleted: false, figures });
            }
        }
        let row = |((owner, campaign, kind, key), Sum { display_name, deleted, figures }): (Group, Sum)| ReportRow {
            owner,
            campaign,
            display_name,
            deleted,
            kind: kind.into(),
            key,
            figures: Some(figures),
        };
        let summary = ReportSummary {
            undated_micros: self.undated_micros,
            final_from_ms: self.open_until_ms,
            may_be_incomplete: self.may_be_incomplete,
            ..Default::default()
        };
        (summary, self.rows.into_iter().map(row))
    }

    /// The encoded rows, as [`ReportPart`](crate::peer::v1::ReportPart) has them.
    pub(super) async fn into_part(self) -> Vec<u8> {
        let (summary, rows) = self.into_rows().await;
        let mut part = GetReportResponse { summary: Some(summary), rows: Vec::new() }.encode_to_vec();
        for row in rows {
            checkpoint().await;
            // Two encoded messages in a row are one message with the fields of both.
            GetReportResponse { summary: None, rows: vec![row] }.encode(&mut part).expect("a vector grows");
        }
        part
    }

    /// The rows in their final order, with their total.
    pub(super) async fn finish(self, query: &ReadReport) -> GetReportResponse {
        let is_ranked =
            !matches!(detail(query), ReportDimension::Unspecified | ReportDimension::Day | ReportDimension::Hour);
        let (summary, unranked) = self.into_rows().await;
        let (mut rows, mut total) = (Vec::with_capacity(unranked.len()), ReportFigures::default());
        // The rows of one owner and campaign. Unlike a sort, filling a map can be interrupted.
        let mut ranked = BTreeMap::new();
        let mut unranked = unranked.peekable();
        while let Some(row) = unranked.next() {
            checkpoint().await;
            let figures = row.figures.unwrap_or_default();
            add_figures(&mut total, &figures);
            let ends_group = !is_ranked
                || unranked.peek().is_none_or(|next| (&next.owner, &next.campaign) != (&row.owner, &row.campaign));
            let rank = (row.kind() != ReportRowKind::Named, Reverse(figures.billed + figures.goal_plays));
            ranked.insert((rank, ranked.len()), row);
            while ends_group && let Some((_, row)) = ranked.pop_first() {
                rows.push(row);
                checkpoint().await;
            }
        }
        GetReportResponse { summary: Some(ReportSummary { total: Some(total), ..summary }), rows }
    }
}

impl Rows<'_> {
    fn covers(&self, owner: &str) -> bool {
        admits(&self.query.owners, owner)
    }

    /// Adds outcomes and planned spend to the row of this owner and key.
    fn add(&mut self, owner: &str, (kind, key): (ReportRowKind, String), tally: Tally, planned: u64) {
        if !self.covers(owner) || tally.is_empty() && planned == 0 {
            return;
        }
        let (ReadReport { by_owner, by_campaign, .. }, spec) = (self.query, self.spec);
        let text = |is_shown: bool, text: &str| if is_shown { text.to_owned() } else { String::new() };
        let group = (text(*by_owner, owner), text(*by_campaign, &spec.name), kind, key);
        // A former owner keeps its own rows, but does not see what has become of the campaign.
        let is_described = *by_campaign && self.covers(&spec.owner);
        let deleted = is_described && self.history.campaign.deleted_ms > 0;
        let figures = figures(tally, planned, spec.counts_plays);
        self.report.add_row(group, Sum { display_name: text(is_described, &spec.display_name), deleted, figures });
    }

    /// Like [`Rows::add`], for the row of a day, or for that of the whole period if the report has no days.
    fn add_day(&mut self, owner: &str, day: u32, tally: Tally, planned: u64) {
        let is_by_day = detail(self.query) == ReportDimension::Day;
        if !is_by_day || self.query.by_campaign {
            let key = if is_by_day { calendar::date(day).to_string() } else { String::new() };
            self.add(owner, (ReportRowKind::Named, key), tally, planned);
        } else if self.covers(owner) && (!tally.is_empty() || planned > 0) {
            let (owner, days) = (if self.query.by_owner { owner } else { "" }, &mut self.report.days);
            let days = match days.get_mut(owner) {
                Some(days) => days,
                None => days.entry(owner.to_owned()).or_default(),
            };
            add_figures(days.entry(day).or_default(), &figures(tally, planned, self.spec.counts_plays));
        }
    }

    fn add_opening(&mut self) {
        let Some(opening) = &self.history.opening else { return };
        let has_key = detail(self.query) != ReportDimension::Unspecified;
        let kind = if has_key { ReportRowKind::Opening } else { ReportRowKind::Named };
        self.add(&opening.owner, (kind, String::new()), opening.tally, 0);
    }

    fn add_totals(&mut self, dimension: Dimension) {
        if !self.covers(&self.spec.owner) {
            return;
        }
        for (member, tally) in self.history.totals(dimension) {
            let key = match member {
                Member::Named(name) => (ReportRowKind::Named, name),
                Member::Other => (ReportRowKind::Other, String::new()),
                Member::Unknown => (ReportRowKind::Unknown, String::new()),
            };
            self.add(&self.spec.owner, key, tally, 0);
        }
        let opening = self.history.opening.as_ref().map(|opening| opening.tally).unwrap_or_default();
        self.add(&self.spec.owner, (ReportRowKind::Opening, String::new()), opening, 0);
    }

    fn add_hours(&mut self) {
        let last = self.query.now_ms / HOUR_MS;
        let hours = last.saturating_sub(HISTORY_HOURS - 1)..=last;
        let key = |hour: u64| {
            let starts = prost_types::Timestamp { seconds: (hour * 3_600).cast_signed(), nanos: 0 };
            (ReportRowKind::Named, starts.to_string())
        };
        for row in self.history.periods(Dimension::Hour).filter(|row| hours.contains(&row.number.into())) {
            self.add(row.owner, key(row.number.into()), row.tally, 0);
        }
        for (plan, Range { start: from_ms, end: until_ms }) in self.plans() {
            for hour in (from_ms / HOUR_MS).max(*hours.start())..=until_ms / HOUR_MS {
                let planned = self.planned(&plan, from_ms.max(hour * HOUR_MS), until_ms.min((hour + 1) * HOUR_MS));
                self.add(&plan.owner, key(hour), Tally::default(), planned);
            }
        }
    }

    /// Adds the days of the period, each in its own row or all in one.
    fn add_days(&mut self) {
        let days = days(self.query);
        let (zone, is_by_day) =
            (calendar::stored_zone(&self.spec.time_zone), detail(self.query) == ReportDimension::Day);
        let rows: Vec<_> = self.history.periods(Dimension::Day).filter(|row| days.contains(&row.number)).collect();
        for rows in rows.chunk_by(|one, other| !is_by_day && one.owner == other.owner) {
            let mut tally = Tally::default();
            rows.iter().for_each(|row| tally += row.tally);
            self.add_day(rows[0].owner, rows[0].number, tally, 0);
        }
        for (plan, Range { start: from_ms, end: until_ms }) in self.plans() {
            let first = calendar::day_at(&zone, from_ms).max(*days.start());
            let last = calendar::day_at(&zone, until_ms).min(*days.end());
            let step = if is_by_day { 1 } else { last.saturating_sub(first) + 1 };
            let mut starts_ms = calendar::start_ms(&zone, first);
            for day in (first..=last).step_by(step as usize) {
                let ends_ms = calendar::start_ms(&zone, day + step);
                let planned = self.planned(&plan, starts_ms.max(from_ms), ends_ms.min(until_ms));
                self.add_day(&plan.owner, day, Tally::default(), planned);
                starts_ms = ends_ms;
            }
        }
        let Some(opening) = self.history.opening.as_ref().filter(|opening| self.covers(&opening.owner)) else { return };
        let campaign = &self.history.campaign;
        let ran_until_ms = opening.until_ms.unwrap_or(self.query.now_ms).min(self.spec.end_ms);
        let ran = calendar::day_at(&zone, campaign.created_ms)..=calendar::day_at(&zone, ran_until_ms);
        if self.query.days.is_none() {
            self.add_opening();
        } else if ran.start() <= days.end() && days.start() <= ran.end() {
            self.report.undated_micros = self.report.undated_micros.saturating_add(count(opening.tally.micros));
        }
    }

    /// The plans that have begun, each with the times for which it counts so far.
    fn plans(&self) -> Vec<(Plan, Range<u64>)> {
        let until = |(plan, times_ms): (Plan, Range<u64>)| {
            let times_ms = times_ms.start..times_ms.end.min(plan.end_ms).min(self.query.now_ms);
            (!times_ms.is_empty()).then_some((plan, times_ms))
        };
        self.history.plans().into_iter().filter_map(until).collect()
    }

    /// What a plan spends between two times. The amounts of adjoining times add up exactly.
    fn planned(&self, plan: &Plan, from_ms: u64, until_ms: u64) -> u64 {
        let whole = self.week.mass(plan.from_ms, plan.end_ms);
        let due = |at_ms: u64| (plan.micros as f64 * (self.week.mass(plan.from_ms, at_ms) / whole).min(1.0)) as u64;
        if whole > 0.0 { due(until_ms).saturating_sub(due(from_ms)) } else { 0 }
    }
}

fn days(query: &ReadReport) -> RangeInclusive<u32> {
    query.days.map_or(0..=u32::MAX - 1, |days| days.first..=days.last)
}

fn detail(query: &ReadReport) -> ReportDimension {
    ReportDimension::try_from(query.detail).unwrap_or_default()
}

/// A count of a row. A skip that was counted before the history began and taken back afterwards can make it negative.
fn count(signed: i64) -> u64 {
    u64::try_from(signed).unwrap_or(0)
}

fn figures(tally: Tally, planned: u64, counts_plays: bool) -> ReportFigures {
    let outcomes = ReportFigures {
        impressions: count(tally.impressions),
        streams: count(tally.streams),
        short_streams: count(tally.short_streams),
        skips: count(tally.skips),
        saves: count(tally.saves),
        held_out: count(tally.held_out),
        held_out_streams: count(tally.held_out_streams),
        reversed: count(tally.reversed),
        unfunded: count(tally.unfunded),
        ..ReportFigures::default()
    };
    if counts_plays {
        ReportFigures { goal_plays: count(tally.billed), planned_plays: planned, ..outcomes }
    } else {
        ReportFigures {
            spent_micros: count(tally.micros),
            credited_micros: count(tally.credited_micros),
            billed: count(tally.billed),
            planned_micros: planned,
            ..outcomes
        }
    }
}

fn add_figures(sum: &mut ReportFigures, added: &ReportFigures) {
    macro_rules! add {
        ($($field:ident)+) => {
            *sum = ReportFigures { $($field: sum.$field.saturating_add(added.$field)),+ }
        };
    }
    add!(
        spent_micros planned_micros billed goal_plays planned_plays impressions streams short_streams skips saves held_out
        held_out_streams credited_micros reversed unfunded
    );
}
