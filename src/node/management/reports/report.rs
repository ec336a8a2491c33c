//! Turns the histories of campaigns into the rows of a report. Nothing here reads a node's state.
//!
//! `tracks` makes the rows by track and by artist, and `audiences` gathers the listeners of rows.

mod audiences;
mod key_text;
mod tracks;

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
};

use andante_api::v1::{
    Audience, GetReportResponse, ReportDimension, ReportFigures, ReportRow, ReportRowKind, ReportSummary,
};
use andante_base::{calendar, work::checkpoint};
use andante_campaign::{
    book::{CampaignState, Journal},
    goal::Goal,
    history::{Dimension, FOLDED_DAY, Member, Opening, OwnerPart, Spans, SpendHistory, Tally},
    limits::HISTORY_HOURS,
    proto::{Adjustment, Day, Exposure, Plan, Spec},
    request::admits,
    statement::{self, Period},
    traffic::{HOUR_MS, Shape},
};
use andante_router::peer::v1::{ReadReport, ReportPart};
use bytes::Bytes;
use prost::Message as _;

use self::{
    audiences::{Audiences, Listeners},
    key_text::KeyText,
    tracks::Tracks,
};

/// Stands for the names of all campaigns that carry an owner's opt-in. No campaign can have this name.
const OPT_IN: &str = "(opt-in)";

/// The owner, the campaign, the kind and the key of a row.
type Group = (String, String, ReportRowKind, String);
/// A [`Group`] as the key of a map.
type GroupKey = (KeyText, KeyText, ReportRowKind, KeyText);

/// The rows of a report so far.
#[derive(Default)]
pub struct Report {
    /// A map moves its values when it grows, so these large ones are boxed.
    rows: BTreeMap<GroupKey, Box<Sum>>,
    /// The rows by owner and day, which many campaigns share. They get their keys as text only at the end.
    days: BTreeMap<String, BTreeMap<u32, ReportFigures>>,
    /// The totals by track that wait for the register.
    tracks: Vec<Tracks>,
    audiences: Audiences,
    lacks_titles: bool,
    undated_micros: u64,
    /// The time until which tokens of the period may still bill or be reversed, or 0.
    open_until_ms: u64,
    may_be_incomplete: bool,
    /// What the query's owners may still be billed in campaigns that now belong to others.
    pub former_open_micros: u64,
    /// The exposures of their present campaigns by name, if the query asks for them.
    pub exposures: BTreeMap<String, Exposure>,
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
#[derive(Default)]
struct Sum {
    display_name: String,
    /// Whether all campaigns of the row have been deleted.
    deleted: bool,
    figures: ReportFigures,
    title: String,
    artist: String,
    audience: Option<Audience>,
}

/// What the rows of one campaign and one owner have in common.
struct Heading {
    owner: String,
    campaign: String,
    display_name: String,
    deleted: bool,
    counts_plays: bool,
}

/// Adds the rows of one campaign to a report.
struct Rows<'a> {
    report: &'a mut Report,
    query: &'a ReadReport,
    history: &'a SpendHistory,
    spec: &'a Spec,
    week: &'a Shape,
}

impl Report {
    /// The number of rows. Listeners count as the rows that take as much memory.
    pub fn weight(&self) -> usize {
        let waiting: usize = self.tracks.iter().map(Tracks::weight).sum();
        self.rows.len() + self.days.values().map(BTreeMap::len).sum::<usize>() + waiting + self.audiences.weight()
    }

    /// Adds a campaign. `week` is the expected shape of its traffic.
    pub fn add(&mut self, query: &ReadReport, history: &SpendHistory, week: &Shape) {
        let Some(spec) = &history.campaign.spec else { return };
        let mut rows = Rows { report: self, query, history, spec, week };
        let has_tracks = matches!(detail(query), ReportDimension::Track | ReportDimension::Artist);
        let spans = query.days.map_or(Some(Spans::ALL_TIME), |days| Spans::of_days(days.first..=days.last));
        let spans = spans.filter(|_| query.audience || has_tracks && query.days.is_some());
        let parts = spans.as_ref().map_or_else(Vec::new, |spans| history.parts(spans));
        if let Some(spans) = spans.filter(|_| query.audience) {
            rows.add_listeners(&spans, &parts);
        }
        match detail(query) {
            ReportDimension::Hour => rows.add_hours(),
            ReportDimension::Track | ReportDimension::Artist => rows.add_tracks(&parts),
            ReportDimension::Surface => rows.add_totals(Dimension::Surface),
            ReportDimension::Market => rows.add_totals(Dimension::Market),
            ReportDimension::Arm => rows.add_totals(Dimension::Arm),
            _ => rows.add_days(),
        }
    }

    /// Notes until when a campaign's money of the period can change. `first_window_end_ms` is the end of the oldest
    /// late window that its shard still has open.
    pub fn add_unsettled(
        &mut self,
        query: &ReadReport,
        state: &CampaignState,
        history: &SpendHistory,
        first_window_end_ms: Option<u64>,
    ) {
        let Some(days) = query.days else { return };
        let period = Period { owners: &query.owners, first_day: days.first, last_day: days.last, now_ms: query.now_ms };
        self.open_until_ms = self.open_until_ms.max(period.open_until_ms(state, history, first_window_end_ms));
    }

    /// Notes what the allowances of the campaign with these settings mean for the query's owners.
    pub fn add_exposure(&mut self, query: &ReadReport, spec: &Spec, exposure: Exposure) {
        if !admits(&query.owners, &spec.owner) {
            self.former_open_micros = self.former_open_micros.saturating_add(exposure.billable_micros);
        } else if exposure != Exposure::default() {
            self.exposures.insert(spec.name.clone(), exposure);
        }
    }

    /// Adds the journal of a shard. An adjustment has an owner and a day, but no campaign, label, hour or surface.
    /// A period by track or by artist has one row for them, so that it adds up to its statement.
    pub fn add_journal(&mut self, query: &ReadReport, journal: Journal) {
        let days = days(query);
        self.may_be_incomplete |= journal.lost.iter().any(|lost| statement::concerns(lost, &days));
        let has_tracks =
            query.days.is_some() && matches!(detail(query), ReportDimension::Track | ReportDimension::Artist);
        let has_rows = has_tracks || matches!(detail(query), ReportDimension::Unspecified | ReportDimension::Day);
        if !has_rows || !query.campaign.is_empty() || !query.label.is_empty() {
            return;
        }
        let is_included = |one: &Adjustment| days.contains(&one.day()) && admits(&query.owners, &one.owner);
        for adjustment in journal.adjustments.into_iter().filter(is_included) {
            let (key, display_name) = match (detail(query), query.by_campaign) {
                (ReportDimension::Day, _) => (calendar::date(adjustment.day()).to_string(), String::new()),
                (ReportDimension::Unspecified, true) => (adjustment.id, adjustment.reason),
                _ => Default::default(),
            };
            let owner = if query.by_owner { adjustment.owner } else { String::new() };
            let kind = if query.by_campaign || has_tracks { ReportRowKind::Adjustment } else { ReportRowKind::Named };
            let spent_micros = count(adjustment.amount_micros);
            let credited_micros = count(-adjustment.amount_micros);
            let figures = ReportFigures {
                spent_micros,
                charged_micros: spent_micros,
                credited_micros,
                ..ReportFigures::default()
            };
            self.add_row((owner, String::new(), kind, key), Sum { display_name, figures, ..Sum::default() });
        }
    }

    /// Notes that totals over all time reach back to a month whose histories may have expired. Statements never expire, so
    /// the first one shows how old the owners' money is.
    pub fn add_first_statement(&mut self, query: &ReadReport, day: Option<u32>) {
        if query.days.is_none() && query.campaign.is_empty() && detail(query) != ReportDimension::Hour {
            self.may_be_incomplete |= day.is_some_and(|day| statement::may_have_expired(day, query.now_ms));
        }
    }

    /// Adds a result of [`Report::into_part`], and returns the number of rows.
    pub async fn merge(&mut self, part: ReportPart) -> Result<usize, String> {
        self.former_open_micros = self.former_open_micros.saturating_add(part.former_open_micros);
        self.exposures.extend(part.exposures);
        self.audiences.merge(part.audience, part.audiences).await?;
        let part = EncodedPart::decode(Bytes::from(part.report)).map_err(|error| error.to_string())?;
        let summary = part.summary.unwrap_or_default();
        self.undated_micros = self.undated_micros.saturating_add(summary.undated_micros);
        self.open_until_ms = self.open_until_ms.max(summary.final_from_ms);
        self.may_be_incomplete |= summary.may_be_incomplete;
        self.lacks_titles |= summary.lacks_titles;
        for row in part.rows {
            checkpoint().await;
            let row = ReportRow::decode(row).map_err(|error| error.to_string())?;
            let kind = row.kind();
            let ReportRow { owner, campaign, display_name, deleted, key, figures, title, artist, audience, .. } = row;
            self.add_row(
                (owner, campaign, kind, key),
                Sum { display_name, deleted, figures: figures.unwrap_or_default(), title, artist, audience },
            );
        }
        Ok(self.weight())
    }

    /// Turns a statement by owner and campaign into one with the groups of this query.
    pub async fn regrouped(statement: GetReportResponse, query: &ReadReport) -> GetReportResponse {
        let ReportSummary { undated_micros, final_from_ms, may_be_incomplete, .. } =
            statement.summary.unwrap_or_default();
        let mut report = Self { undated_micros, open_until_ms: final_from_ms, may_be_incomplete, ..Self::default() };
        for mut row in statement.rows {
            checkpoint().await;
            // A statement of an earlier release does not store its charges apart.
            if row.kind() == ReportRowKind::Adjustment
                && let Some(figures) = &mut row.figures
            {
                figures.charged_micros = figures.spent_micros;
            }
            if !query.by_campaign {
                row = ReportRow {
                    owner: row.owner,
                    kind: ReportRowKind::Named.into(),
                    figures: row.figures,
                    ..ReportRow::default()
                };
            }
            let kind = row.kind();
            let ReportRow { owner, campaign, display_name, deleted, key, figures, opt_in, .. } = row;
            let owner = if query.by_owner || opt_in { owner } else { String::new() };
            let sum = Sum { display_name, deleted, figures: figures.unwrap_or_default(), ..Sum::default() };
            report.add_row((owner, campaign, kind, key), sum);
        }
        report.finish(query).await
    }

    fn add_row(&mut self, (owner, campaign, kind, key): Group, added: Sum) {
        let group: GroupKey = (owner.into(), campaign.into(), kind, key.into());
        let sum = self.rows.entry(group).or_insert_with(|| Box::new(Sum { deleted: true, ..Sum::default() }));
        sum.display_name = added.display_name;
        sum.deleted &= added.deleted;
        // Only some campaigns may know the artist, and the order of the parts must not matter.
        for (known, added) in [(&mut sum.title, added.title), (&mut sum.artist, added.artist)] {
            if !added.is_empty() && (known.is_empty() || added > *known) {
                *known = added;
            }
        }
        sum.audience = added.audience;
        add_figures(&mut sum.figures, &added.figures);
    }

    /// The summary, and the rows in the order of their groups.
    async fn into_rows(mut self) -> (ReportSummary, impl ExactSizeIterator<Item = ReportRow>) {
        for (owner, days) in std::mem::take(&mut self.days) {
            for (day, figures) in days {
                checkpoint().await;
                let group = (owner.clone(), String::new(), ReportRowKind::Named, calendar::date(day).to_string());
                self.add_row(group, Sum { figures, ..Sum::default() });
            }
        }
        let row = |((owner, campaign, kind, key), sum): (GroupKey, Box<Sum>)| {
            let campaign = String::from(campaign);
            ReportRow {
                opt_in: campaign == OPT_IN,
                owner: owner.into(),
                campaign,
                display_name: sum.display_name,
                deleted: sum.deleted,
                kind: kind.into(),
                key: key.into(),
                figures: Some(sum.figures),
                title: sum.title,
                artist: sum.artist,
                audience: sum.audience,
            }
        };
        let summary = ReportSummary {
            undated_micros: self.undated_micros,
            final_from_ms: self.open_until_ms,
            may_be_incomplete: self.may_be_incomplete,
            lacks_titles: self.lacks_titles,
            ..Default::default()
        };
        (summary, self.rows.into_iter().map(row))
    }

    /// The encoded rows with their listeners.
    pub async fn into_part(mut self, query: &ReadReport) -> ReportPart {
        let mut audiences = std::mem::take(&mut self.audiences);
        let former_open_micros = self.former_open_micros;
        let exposures = std::mem::take(&mut self.exposures).into_iter().collect();
        let (summary, rows) = self.into_rows().await;
        let mut part = GetReportResponse { summary: Some(summary), rows: Vec::new() }.encode_to_vec();
        for mut row in rows {
            checkpoint().await;
            // No other part has rows of the same campaign, so their sketches need not travel.
            if has_audience(query, &row) && is_one_campaign(&row) {
                row.audience = audiences.take(&row);
            }
            // Two encoded messages in a row are one message with the fields of both.
            GetReportResponse { summary: None, rows: vec![row] }.encode(&mut part).expect("a vector grows");
        }
        let (audience, audiences) = audiences.into_part().await;
        ReportPart {
            report: part,
            audience: query.audience.then_some(audience),
            audiences,
            former_open_micros,
            exposures,
            ..ReportPart::default()
        }
    }

    /// The rows in their final order, with their total.
    pub async fn finish(mut self, query: &ReadReport) -> GetReportResponse {
        let is_ranked =
            !matches!(detail(query), ReportDimension::Unspecified | ReportDimension::Day | ReportDimension::Hour);
        let mut audiences = std::mem::take(&mut self.audiences);
        let (summary, unranked) = self.into_rows().await;
        let mut rows = Vec::with_capacity(unranked.len());
        let mut total = ReportFigures::default();
        // The rows of one owner and campaign. Unlike a sort, filling a map can be interrupted.
        let mut ranked = BTreeMap::new();
        let mut unranked = unranked.peekable();
        while let Some(mut row) = unranked.next() {
            checkpoint().await;
            if has_audience(query, &row) && !is_one_campaign(&row) {
                row.audience = audiences.take(&row);
            }
            let figures = row.figures.unwrap_or_default();
            add_figures(&mut total, &figures);
            let ends_group = !is_ranked
                || unranked.peek().is_none_or(|next| (&next.owner, &next.campaign) != (&row.owner, &row.campaign));
            let rank = (row.kind() != ReportRowKind::Named, Reverse(figures.billed + figures.goal_plays));
            ranked.insert((rank, ranked.len()), Box::new(row));
            while ends_group && let Some((_, row)) = ranked.pop_first() {
                rows.push(*row);
                checkpoint().await;
            }
        }
        let audience = query.audience.then(|| audiences.total());
        GetReportResponse { summary: Some(ReportSummary { total: Some(total), audience, ..summary }), rows }
    }
}

impl Heading {
    fn row(&self, (kind, key): (ReportRowKind, String), tally: Tally, planned: u64) -> (Group, Sum) {
        let display_name = self.display_name.clone();
        let figures = figures(tally, planned, self.counts_plays);
        let sum = Sum { display_name, deleted: self.deleted, figures, ..Sum::default() };
        ((self.owner.clone(), self.campaign.clone(), kind, key), sum)
    }
}

impl<'a> Rows<'a> {
    fn covers(&self, owner: &str) -> bool {
        admits(&self.query.owners, owner)
    }

    /// Adds outcomes and planned spend to the row of this owner and key.
    fn add(&mut self, owner: &str, key: (ReportRowKind, String), tally: Tally, planned: u64) {
        if !self.covers(owner) || tally.is_empty() && planned == 0 {
            return;
        }
        let (group, sum) = self.heading(owner).row(key, tally, planned);
        self.report.add_row(group, sum);
    }

    fn heading(&self, owner: &str) -> Heading {
        let ReadReport { by_owner, by_campaign, campaign, .. } = self.query;
        let spec = self.spec;
        let text = |is_shown: bool, text: &str| if is_shown { text.to_owned() } else { String::new() };
        let is_opt_in = *by_campaign && spec.goal() == Goal::OptIn && campaign.is_empty();
        // A former owner keeps its own rows, but does not see what has become of the campaign.
        let is_described = *by_campaign && !is_opt_in && self.covers(&spec.owner);
        Heading {
            owner: text(*by_owner || is_opt_in, owner),
            campaign: text(*by_campaign, if is_opt_in { OPT_IN } else { &spec.name }),
            display_name: text(is_described, &spec.display_name),
            deleted: is_described && self.history.campaign.deleted_ms > 0,
            counts_plays: spec.counts_plays,
        }
    }

    /// Adds each owner's listeners to the total, and to its row if the report has no other dimension.
    fn add_listeners(&mut self, spans: &Spans, parts: &[OwnerPart<'_>]) {
        let undated = self.undated().filter(|opening| has_listeners(&opening.tally));
        // An opt-in part drops its old days together with their months, so no tally shows what is missing.
        let history = self.history;
        let utc_day = |at_ms| Day::in_utc(at_ms).number;
        let is_forgotten = self.spec.goal() == Goal::OptIn
            && !spans.is_kept_on(utc_day(self.query.now_ms))
            && utc_day(history.campaign.created_ms) <= *days(self.query).end();
        let folded =
            history.periods(Dimension::Day).take(usize::from(is_forgotten)).filter(|day| day.number == FOLDED_DAY);
        let missed = undated.map(|opening| opening.owner.as_str()).into_iter().chain(folded.map(|day| day.owner));
        let missed = missed.map(|owner| (owner, Listeners::missed()));
        for (owner, listeners) in parts.iter().map(|part| (part.owner, Listeners::of(part))).chain(missed) {
            if self.covers(owner) {
                self.report.audiences.add_to_total(&listeners);
                if detail(self.query) == ReportDimension::Unspecified {
                    let heading = self.heading(owner);
                    self.report.audiences.add(&heading, String::new(), &listeners);
                }
            }
        }
    }

    /// Like [`Rows::add`], for the row of a day, or for that of the whole period if the report has no days.
    fn add_day(&mut self, owner: &str, day: u32, tally: Tally, planned: u64) {
        let is_by_day = detail(self.query) == ReportDimension::Day;
        if is_by_day && day == FOLDED_DAY && self.spec.goal() == Goal::OptIn {
            self.add(owner, key_of(Member::Other), tally, planned);
        } else if !is_by_day || self.query.by_campaign {
            let key = if is_by_day { calendar::date(day).to_string() } else { String::new() };
            self.add(owner, (ReportRowKind::Named, key), tally, planned);
        } else if self.covers(owner) && (!tally.is_empty() || planned > 0) {
            let owner = if self.query.by_owner { owner } else { "" };
            let days = &mut self.report.days;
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
            self.add(&self.spec.owner, key_of(member), of_placements(tally), 0);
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
        let zone = calendar::stored_zone(&self.spec.time_zone);
        let is_by_day = detail(self.query) == ReportDimension::Day;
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
        if self.query.days.is_none() {
            self.add_opening();
        }
        self.add_undated();
    }

    fn add_undated(&mut self) {
        let micros = self.undated().map_or(0, |opening| count(opening.tally.micros));
        self.report.undated_micros = self.report.undated_micros.saturating_add(micros);
    }

    /// The opening row, if the report has a period to which some of it may belong.
    fn undated(&self) -> Option<&'a Opening> {
        let (days, opening) = self.query.days.zip(self.history.opening.as_ref())?;
        let zone = calendar::stored_zone(&self.spec.time_zone);
        let ran_until_ms = opening.until_ms.unwrap_or(self.query.now_ms).min(self.spec.end_ms);
        let [first, last] = [self.history.campaign.created_ms, ran_until_ms].map(|ms| calendar::day_at(&zone, ms));
        (self.covers(&opening.owner) && first <= days.last && days.first <= last).then_some(opening)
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

fn key_of(member: Member) -> (ReportRowKind, String) {
    match member {
        Member::Named(name) => (ReportRowKind::Named, name),
        Member::Other => (ReportRowKind::Other, String::new()),
        Member::Unknown => (ReportRowKind::Unknown, String::new()),
    }
}

/// Whether the listeners of such a row can be known, and were asked for.
fn has_audience(query: &ReadReport, row: &ReportRow) -> bool {
    query.audience
        && matches!(detail(query), ReportDimension::Unspecified | ReportDimension::Artist)
        && matches!(row.kind(), ReportRowKind::Named | ReportRowKind::Unknown)
}

fn is_one_campaign(row: &ReportRow) -> bool {
    !row.campaign.is_empty() && !row.opt_in
}

/// The counts that are known by track, surface, market and arm.
fn of_placements(tally: Tally) -> Tally {
    Tally { displaced: 0, ..tally }
}

/// Whether these outcomes add to an audience.
fn has_listeners(tally: &Tally) -> bool {
    tally.streams > 0 || tally.saves > 0 || tally.unfunded > 0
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
        displaced: count(tally.displaced),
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
        held_out_streams credited_micros reversed unfunded displaced charged_micros
    );
}
