//! An owner's months, each with its amount due and its state.

use std::collections::BTreeMap;

use andante_api::v1::{GetReportRequest, JournalEntry, ReportDimension};
use andante_base::calendar;
use andante_ui_shared::{
    report::{due_micros, statement_figures},
    terms,
};
use askama::Template;
use jiff::tz::TimeZone;

use super::{dates, read_report};
use crate::{amounts::Amounts, fields::link, problem::Problem, visit::Visit};

/// The latest months, which the longest late window can keep open. The journal has all earlier ones.
const RECENT_MONTHS: usize = 3;

#[derive(Template)]
#[template(path = "campaigns/months.html")]
pub(super) struct Months {
    rows: Vec<Row>,
}

struct Row {
    title: String,
    link: String,
    due: String,
    is_final: bool,
    file_link: String,
}

/// The amount due of each closed month, by its name such as `2027-03`.
fn closed(entries: &[JournalEntry]) -> BTreeMap<String, (i64, bool)> {
    let mut months = BTreeMap::new();
    for entry in entries.iter().filter(|entry| entry.event.starts_with("month_")) {
        let due = entry.changes.iter().find(|change| change.field == "due_micros").and_then(|it| it.after.parse().ok());
        match due {
            Some(due_micros) => months.insert(entry.id.clone(), (due_micros, true)),
            None => months.remove(&entry.id),
        };
    }
    months
}

impl Months {
    /// The current month, and the earlier ones with money. The latest comes first.
    pub(super) async fn read(visit: &Visit, owner: &str) -> Result<Self, Problem> {
        let mut months = closed(&terms::journal(&visit.client, owner).await?.entries);
        let today = calendar::day_at(&TimeZone::UTC, visit.info.now_ms);
        let days = std::iter::successors(Some(today), |day| calendar::month(*day).start().checked_sub(1));
        let recent: Vec<String> =
            days.take(RECENT_MONTHS).map(|day| calendar::date(day).strftime("%Y-%m").to_string()).collect();
        let current = &recent[0];
        let request = |period: String| GetReportRequest { owner: owner.to_owned(), period, ..Default::default() };

        // Every report reads all of the owner's campaigns, so one report by day finds the months that need their own.
        let oldest_open = recent.iter().rfind(|month| !months.contains_key(*month)).unwrap_or(current);
        let by_day = request(format!("{oldest_open}..{current}"));
        let by_day = Box::pin(read_report(visit, vec![ReportDimension::Day], by_day)).await?;
        for month in &recent {
            if months.contains_key(month) {
                continue;
            }
            let total = statement_figures(by_day.rows.iter().filter(|row| row.key.starts_with(month)));
            if month == current {
                months.insert(month.clone(), (due_micros(&total), false));
            } else if total.spent_micros > 0 || total.credited_micros > 0 {
                let report = Box::pin(read_report(visit, Vec::new(), request(month.clone()))).await?;
                let total = report.summary.total.unwrap_or_default();
                months.insert(month.clone(), (due_micros(&total), report.summary.is_final));
            }
        }
        let amounts = Amounts::new(&visit.info.currency, months.values().map(|(micros, _)| micros.unsigned_abs()));
        let row = |(month, &(due_micros, is_final)): (&String, &(i64, bool))| {
            let [link, file_link] =
                ["/owner/statements", "/owner/statement"].map(|path| link(path, &[("name", owner), ("period", month)]));
            Row { title: dates::month(month), link, due: amounts.show(due_micros), is_final, file_link }
        };
        Ok(Self { rows: months.iter().rev().map(row).collect() })
    }
}
