//! A report by track, surface, market or owner as a table with bars.

use std::cmp::Reverse;

use andante_api::v1::{ReportDimension, ReportRow};

use super::spend::amounts;
use crate::{
    console::{
        chart::{Meter, Unit},
        text::count,
    },
    shared::report::group,
};

pub(super) struct Results {
    /// What the rows are, such as `Track`.
    pub(super) subject: &'static str,
    pub(super) verb: &'static str,
    pub(super) rows: Vec<Outcomes>,
    /// How many further rows the report has.
    pub(super) omitted: usize,
}

pub(super) struct Outcomes {
    pub(super) name: String,
    /// A track's artist and id, as far as `name` does not show them.
    pub(super) detail: String,
    pub(super) meter: Meter,
    pub(super) delivered: String,
    /// Streams, skips and saves.
    pub(super) counts: [String; 3],
}

impl Results {
    /// The `limit` rows with the most spend or plays.
    pub(super) fn new(
        subject: &'static str,
        by: ReportDimension,
        rows: &[ReportRow],
        unit: Unit,
        limit: usize,
    ) -> Self {
        let delivered = |row: &ReportRow| amounts(&row.figures.unwrap_or_default(), unit).0;
        let mut rows: Vec<&ReportRow> = rows.iter().collect();
        rows.sort_by_key(|row| Reverse(delivered(row)));
        let largest = rows.first().map_or(0, |row| delivered(row));
        let outcomes = |row: &&ReportRow| {
            let figures = row.figures.unwrap_or_default();
            let (name, id) = if row.title.is_empty() { (group(row, by), "") } else { (&*row.title, &*row.key) };
            let detail: Vec<&str> = [&row.artist, id].into_iter().filter(|text| !text.is_empty()).collect();
            Outcomes {
                name: name.to_owned(),
                detail: detail.join(" · "),
                meter: Meter::share(delivered(row), largest),
                delivered: unit.show(delivered(row)),
                counts: [figures.streams, figures.skips, figures.saves].map(count),
            }
        };
        let omitted = rows.len().saturating_sub(limit);
        Self { subject, verb: unit.verb(), rows: rows.iter().take(limit).map(outcomes).collect(), omitted }
    }
}
