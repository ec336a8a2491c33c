//! An owner's months, each with its amount due and its state.

use std::collections::BTreeMap;

use andante_api::v1::{GetReportRequest, JournalEntry};
use andante_base::calendar;
use andante_ui_shared::{report::due_micros, terms};
use askama::Template;
use futures::future::try_join_all;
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
        let recent = days.take(RECENT_MONTHS).map(|day| calendar::date(day).strftime("%Y-%m").to_string());
        let open: Vec<String> = recent.filter(|month| !months.contains_key(month)).collect();
        let read = |month: &String| {
            let request = GetReportRequest { owner: owner.to_owned(), period: month.clone(), ..Default::default() };
            Box::pin(read_report(visit, Vec::new(), request))
        };
        let reports = try_join_all(open.iter().map(read).collect::<Vec<_>>()).await?;
        for (position, (month, report)) in open.into_iter().zip(reports).enumerate() {
            let total = report.summary.total.unwrap_or_default();
            if position == 0 || total.spent_micros > 0 || total.credited_micros > 0 {
                months.insert(month, (due_micros(&total), report.summary.is_final));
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
