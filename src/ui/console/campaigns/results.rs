//! A report by campaign, track, artist, surface or market as a table with bars, and the pages of a long table.

use std::{cmp::Reverse, ops::Range};

use andante_api::v1::{ReportDimension, ReportRow, ReportRowKind};
use andante_ui_shared::{blocks::Blocks, report::group};
use askama::Template;

use super::spend::amounts;
use crate::{
    amounts::Amounts,
    chart::{Meter, Unit},
    editing::{campaign_link, places::country},
    fields::Fields,
    text::count,
};

/// The rows that a campaign's page shows unfolded.
pub(super) const BEST_SHOWN: usize = 10;
const PAGE_ROWS: usize = 100;

/// The rows of a report, with the most streams first.
pub(super) struct Results<'a> {
    by: ReportDimension,
    unit: Unit<'a>,
    /// It is set if the unit is money.
    money: Option<Amounts<'a>>,
    ranked: Vec<&'a ReportRow>,
}

#[derive(Template)]
#[template(path = "campaigns/results.html")]
pub(super) struct Table {
    /// What the rows are, such as `Track`.
    pub(super) subject: &'static str,
    /// The table's name for screen readers.
    label: String,
    verb: &'static str,
    has_listeners: bool,
    pub(super) rows: Vec<Outcomes>,
}

pub(super) struct Outcomes {
    /// The id of a track, or the name of what else the row stands for.
    pub(super) key: String,
    is_track: bool,
    name: String,
    /// It is empty unless the row has a page of its own.
    pub(super) link: String,
    artist: String,
    /// A warning about the row, or nothing.
    pub(super) note: &'static str,
    meter: Meter,
    streams: String,
    listeners: String,
    saves: String,
    skips: String,
    delivered: String,
}

impl<'a> Results<'a> {
    pub(super) fn new(by: ReportDimension, rows: &'a [ReportRow], unit: Unit<'a>) -> Self {
        let mut ranked: Vec<&ReportRow> = rows.iter().filter(|row| row.kind() != ReportRowKind::Adjustment).collect();
        ranked.sort_by_key(|row| {
            let figures = row.figures.unwrap_or_default();
            (row.kind() != ReportRowKind::Named, Reverse((figures.streams, figures.saves, amounts(&figures, unit).0)))
        });
        let spent = ranked.iter().flat_map(|row| row.figures).map(|figures| figures.spent_micros);
        let money = if let Unit::Money(currency) = unit { Some(Amounts::new(currency, spent)) } else { None };
        Self { by, unit, money, ranked }
    }

    pub(super) fn count(&self) -> usize {
        self.ranked.len()
    }

    /// The rows at these ranks, as far as they exist.
    pub(super) fn table(&self, ranks: Range<usize>) -> Table {
        let largest = self.ranked.iter().filter_map(|row| row.figures).map(|figures| figures.streams).max();
        let rows = self.ranked.iter().take(ranks.end).skip(ranks.start);
        let subject = match self.by {
            ReportDimension::Campaign => "Campaign",
            ReportDimension::Artist => "Artist",
            ReportDimension::Surface => "Surface",
            ReportDimension::Market => "Market",
            _ => "Track",
        };
        Table {
            subject,
            label: format!("Table of results by {}, from rank {}", subject.to_lowercase(), ranks.start + 1),
            verb: self.unit.verb(),
            has_listeners: self.ranked.iter().any(|row| row.audience.is_some()),
            rows: rows.map(|row| self.outcomes(row, largest.unwrap_or(0))).collect(),
        }
    }

    fn outcomes(&self, row: &ReportRow, most_streams: u64) -> Outcomes {
        let figures = row.figures.unwrap_or_default();
        let key = group(row, self.by);
        let name = match row.kind() {
            _ if row.opt_in => "Opt-in",
            _ if !row.display_name.is_empty() && self.by == ReportDimension::Campaign => &row.display_name,
            ReportRowKind::Other => "All others",
            ReportRowKind::Unknown => "Not known",
            ReportRowKind::Opening | ReportRowKind::Unrecorded => "Earlier plays without details",
            _ if row.title.is_empty() => key,
            _ => row.title.as_str(),
        };
        let has_page = self.by == ReportDimension::Campaign && !row.deleted && !row.opt_in;
        let delivered = amounts(&figures, self.unit).0;
        Outcomes {
            key: key.to_owned(),
            is_track: self.by == ReportDimension::Track && row.kind() == ReportRowKind::Named,
            name: if self.by == ReportDimension::Market { country(name) } else { name.to_owned() },
            link: if has_page { campaign_link(&row.campaign) } else { String::new() },
            artist: row.artist.clone(),
            note: "",
            meter: Meter::share(figures.streams, most_streams),
            streams: count(figures.streams),
            listeners: row.audience.map_or("Not known".to_owned(), |audience| count(audience.estimated_listeners)),
            saves: count(figures.saves),
            skips: count(figures.skips),
            delivered: self.money.map_or_else(|| self.unit.show(delivered), |money| money.show(delivered)),
        }
    }
}

impl Table {
    /// Marks the rows of the tracks that this owner may not promote. A table of anything else stays as it is.
    pub(super) fn with_blocks(mut self, blocks: &Blocks, owner: &str) -> Self {
        for row in &mut self.rows {
            if row.is_track && blocks.has(owner, &row.key) {
                row.note = "Blocked";
            }
        }
        self
    }
}

/// The part of a long table that the query's field `page` names, with links to its neighbours.
#[derive(Template)]
#[template(path = "campaigns/paging.html")]
pub(crate) struct Paging {
    pub(crate) rows: Range<usize>,
    place: String,
    previous: Option<String>,
    next: Option<String>,
}

impl Paging {
    pub(crate) fn new(path: &str, query: &Fields, total: usize) -> Self {
        let last = total.div_ceil(PAGE_ROWS).max(1);
        let page = query.get("page").parse::<usize>().unwrap_or(1).clamp(1, last);
        let link = |page: usize| query.with("page", &page.to_string()).link(path);
        Self {
            rows: (page - 1) * PAGE_ROWS..total.min(page * PAGE_ROWS),
            place: format!("Page {page} of {last}"),
            previous: (page > 1).then(|| link(page - 1)),
            next: (page < last).then(|| link(page + 1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::ReportFigures;

    use super::*;

    #[test]
    fn the_best_track_has_the_most_streams_and_is_never_a_sum_of_others() {
        let row = |kind: ReportRowKind, title: &str, streams, spent_micros| ReportRow {
            kind: kind.into(),
            key: "id".into(),
            title: title.into(),
            figures: Some(ReportFigures { streams, spent_micros, ..Default::default() }),
            ..Default::default()
        };
        let rows = [
            row(ReportRowKind::Other, "", 900, 900),
            row(ReportRowKind::Adjustment, "", 0, 5_000),
            row(ReportRowKind::Named, "", 10, 500),
            row(ReportRowKind::Named, "Opted In", 30, 0),
        ];
        let table = Results::new(ReportDimension::Track, &rows, Unit::Money("")).table(0..BEST_SHOWN);
        assert_eq!(table.rows.iter().map(|row| &*row.name).collect::<Vec<_>>(), ["Opted In", "id", "All others"]);
    }

    #[test]
    fn every_row_is_on_one_page_whatever_page_is_asked_for() {
        for (page, total, rows, links) in [
            ("", 0, 0..0, (false, false)),
            ("x", 250, 0..100, (false, true)),
            ("2", 250, 100..200, (true, true)),
            ("99", 250, 200..250, (true, false)),
            ("0", 100, 0..100, (false, false)),
        ] {
            let paging = Paging::new("/owners", &Fields::default().with("page", page), total);
            assert_eq!((paging.rows, (paging.previous.is_some(), paging.next.is_some())), (rows, links), "{page}");
        }
    }
}
