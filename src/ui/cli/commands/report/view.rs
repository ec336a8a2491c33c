//! Reports and statements as tables for people.

use andante_api::v1::{Audience, ReportDimension, ReportFigures, ReportRow, ReportRowKind, ReportSummary};
use andante_ui_shared::{
    audience, json,
    look::{self, in_line},
    report::{
        Report, adjustment_title, due_micros, group, opt_in_title, pace, played_micros, remarks, signed,
        statement_figures,
    },
    time,
};

/// The length of the bar of the row with the most deliveries.
const BAR_CHARS: u64 = 20;

/// A column of figures.
struct Column {
    title: &'static str,
    /// Whether a report with this total needs the column.
    is_needed: fn(&ReportFigures) -> bool,
    /// The cell for some figures. The second argument is the number of decimals of amounts.
    cell: fn(&ReportFigures, usize) -> String,
}

const SPENT: Column = Column {
    title: "spent",
    is_needed: |_| true,
    cell: |f, decimals| look::money_in_column(played_micros(f), decimals),
};
const CHARGED: Column = Column {
    title: "charged",
    is_needed: |f| f.charged_micros > 0,
    cell: |f, decimals| look::money_in_column(f.charged_micros, decimals),
};
/// A statement has a line for each charge, so plays and charges share a column.
const AMOUNT: Column = Column {
    title: "amount",
    is_needed: |_| true,
    cell: |f, decimals| look::money_in_column(f.spent_micros, decimals),
};
const CREDITED: Column = Column {
    title: "credited",
    is_needed: |f| f.credited_micros > 0,
    cell: |f, decimals| look::money_in_column(f.credited_micros, decimals),
};
const DUE: Column = Column {
    title: "due",
    is_needed: |f| f.credited_micros > 0 || f.charged_micros > 0,
    cell: |f, decimals| signed(due_micros(f), |due| look::money_in_column(due, decimals)),
};
const BILLED: Column = Column { title: "billed", is_needed: |_| true, cell: |f, _| f.billed.to_string() };
const REVERSED: Column =
    Column { title: "reversed", is_needed: |f| f.reversed > 0, cell: |f, _| f.reversed.to_string() };
const UNFUNDED: Column =
    Column { title: "unfunded", is_needed: |f| f.unfunded > 0, cell: |f, _| f.unfunded.to_string() };

const STATEMENT_COLUMNS: [Column; 6] = [BILLED, REVERSED, UNFUNDED, AMOUNT, CREDITED, DUE];

const COLUMNS: [Column; 17] = [
    SPENT,
    CHARGED,
    CREDITED,
    DUE,
    Column {
        title: "planned",
        is_needed: |f| f.planned_micros > 0,
        cell: |f, decimals| look::money_in_column(f.planned_micros, decimals),
    },
    Column {
        title: "of plan",
        is_needed: |f| f.planned_micros > 0,
        cell: |f, _| look::against_plan(played_micros(f), f.planned_micros, pace(f)),
    },
    BILLED,
    REVERSED,
    UNFUNDED,
    Column {
        title: "goal plays",
        is_needed: |f| f.goal_plays + f.planned_plays > 0,
        cell: |f, _| f.goal_plays.to_string(),
    },
    Column { title: "planned plays", is_needed: |f| f.planned_plays > 0, cell: |f, _| f.planned_plays.to_string() },
    Column { title: "impressions", is_needed: |f| f.impressions > 0, cell: |f, _| f.impressions.to_string() },
    Column { title: "streams", is_needed: |_| true, cell: |f, _| f.streams.to_string() },
    Column { title: "skips", is_needed: |_| true, cell: |f, _| f.skips.to_string() },
    Column { title: "saves", is_needed: |_| true, cell: |f, _| f.saves.to_string() },
    Column { title: "held out", is_needed: |f| f.held_out > 0, cell: |f, _| f.held_out.to_string() },
    Column { title: "displaced", is_needed: |f| f.displaced > 0, cell: |f, _| f.displaced.to_string() },
];

pub(super) fn table(report: &Report) -> String {
    let Report { group_by, summary, rows, .. } = report;
    let total = summary.total.unwrap_or_default();
    let columns: Vec<&Column> = COLUMNS.iter().filter(|column| (column.is_needed)(&total)).collect();
    let described: &[&str] = if rows.iter().any(is_described) { &["title", "artist"] } else { &[] };
    let estimated = if summary.audience.is_some() { &audience::COLUMNS[..] } else { &[] };
    let titles = described.iter().chain(columns.iter().map(|column| &column.title)).chain(estimated);
    let titles = group_by.iter().map(json::name).chain(titles.map(|title| (*title).to_owned()));
    let texts = group_by.len() + described.len();
    let numbers = columns.len() + estimated.len();
    let mut table = look::table(titles.chain([String::new()]).collect::<Vec<_>>());
    let decimals = decimals(rows);
    // The bars compare spend, unless the report has none.
    let size =
        |figures: &ReportFigures| if played_micros(&total) > 0 { played_micros(figures) } else { figures.goal_plays };
    let largest = rows.iter().flat_map(|row| &row.figures).map(size).max().unwrap_or(0).max(1);
    let cells = |figures: ReportFigures, audience: Option<Audience>| {
        let estimates = audience.as_ref().map(audience::cells).unwrap_or_default().into_iter().take(estimated.len());
        columns.iter().map(move |column| (column.cell)(&figures, decimals)).chain(estimates)
    };
    for row in rows {
        let figures = row.figures.unwrap_or_default();
        let groups = group_by.iter().map(|dimension| match dimension {
            ReportDimension::Campaign if row.opt_in && !group_by.contains(&ReportDimension::Owner) => {
                in_line(&opt_in_title(row)).into_owned()
            }
            ReportDimension::Campaign => campaign(row),
            other => in_line(group(row, *other)).into_owned(),
        });
        let description = [&row.title, &row.artist].map(|text| in_line(text).into_owned());
        let groups = groups.chain(description.into_iter().take(described.len()));
        let bar = "█".repeat((u128::from(size(&figures)) * u128::from(BAR_CHARS)).div_ceil(largest.into()) as usize);
        table.add_row(groups.chain(cells(figures, row.audience)).chain([bar]).collect::<Vec<_>>());
    }
    if rows.len() != 1 || rows[0].audience != summary.audience {
        let label = (0..texts).map(|position| if position == 0 { "total".to_owned() } else { String::new() });
        table.add_row(label.chain(cells(total, summary.audience)).collect::<Vec<_>>());
    }
    look::align_right(&mut table, texts..texts + numbers);
    let all_time = if group_by.contains(&ReportDimension::Hour) { "in the last 48 hours" } else { "so far" };
    let mut lines = vec![format!("Spend {}", heading(summary, all_time)), table.to_string()];
    if rows.iter().any(|row| row.kind() == ReportRowKind::Opening) {
        lines.push("The row (opening) has what was billed before the cluster began to keep a history.".into());
    }
    if rows.iter().any(|row| row.kind() == ReportRowKind::Unrecorded) {
        lines.push(
            "The row (not recorded) has plays from before the cluster began to keep tracks by month, or from a month that \
             is no longer kept."
                .into(),
        );
    }
    lines.extend(audience::remarks(group_by, summary, rows));
    lines.extend(remarks(summary, time::show));
    lines.join("\n")
}

fn is_described(row: &ReportRow) -> bool {
    !row.title.is_empty() || !row.artist.is_empty()
}

pub(super) fn statement(report: &Report) -> String {
    let summary = &report.summary;
    let mut parts = Vec::new();
    for (rows, due) in report.by_owner() {
        let total = statement_figures(rows);
        let decimals = decimals(rows);
        let columns: Vec<&Column> = STATEMENT_COLUMNS.iter().filter(|column| (column.is_needed)(&total)).collect();
        let mut table =
            look::table(["campaign"].into_iter().chain(columns.iter().map(|column| column.title)).collect::<Vec<_>>());
        let named = rows.iter().map(|row| (campaign(row), row.figures.unwrap_or_default()));
        for (name, figures) in named.chain([("total".to_owned(), total)]) {
            let cells = columns.iter().map(|column| (column.cell)(&figures, decimals));
            table.add_row([name].into_iter().chain(cells).collect::<Vec<_>>());
        }
        look::align_right(&mut table, 1..=columns.len());
        let due = due.sentence(&summary.currency).map_or(String::new(), |sentence| sentence + "\n");
        parts.push(format!("Statement for {} {}\n{table}\n{due}", in_line(&rows[0].owner), heading(summary, "")));
    }
    if parts.is_empty() {
        parts.push(format!("Nothing was billed {}.", heading(summary, "")));
    }
    parts.extend(remarks(summary, time::show));
    parts.join("\n")
}

/// The decimals that show the billed, the charged and the credited money of all rows exactly.
fn decimals(rows: &[ReportRow]) -> usize {
    look::decimals(
        rows.iter().flat_map(|row| row.figures).flat_map(|f| [f.spent_micros, f.charged_micros, f.credited_micros]),
    )
}

/// The period and the currency, such as `on 2027-03-14, in EUR`. `all_time` stands in if there is no period.
fn heading(ReportSummary { currency, first_day, last_day, .. }: &ReportSummary, all_time: &str) -> String {
    let period = match first_day.as_str() {
        "" => all_time.to_owned(),
        day if day == last_day => format!("on {day}"),
        _ => format!("from {first_day} to {last_day}"),
    };
    if currency.is_empty() { period } else { format!("{period}, in {currency}") }
}

fn campaign(row: &ReportRow) -> String {
    if row.kind() == ReportRowKind::Adjustment {
        return in_line(&adjustment_title(row)).into_owned();
    }
    let title = if row.display_name.is_empty() { String::new() } else { format!(" ({})", in_line(&row.display_name)) };
    format!("{}{title}{}", row.campaign, if row.deleted { ", deleted" } else { "" })
}
