//! Reports and statements, with their remarks and their CSV form.

use andante_api::v1::{GetReportResponse, ReportDimension, ReportFigures, ReportRow, ReportRowKind, ReportSummary};
use andante_campaign::explain::Pace;
use serde::{Serialize, Serializer};

use super::{
    campaign::sheet::cell::{self, Dialect, MARK},
    json,
    look::money,
    time,
};

/// A report with what it was grouped by.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) group_by: Vec<ReportDimension>,
    #[serde(flatten)]
    pub(crate) summary: ReportSummary,
    /// The amount due of the total.
    due_micros: u64,
    #[serde(serialize_with = "rows_with_due")]
    pub(crate) rows: Vec<ReportRow>,
}

/// What a statement is grouped by.
pub(crate) const STATEMENT: [ReportDimension; 2] = [ReportDimension::Owner, ReportDimension::Campaign];

impl Report {
    pub(crate) fn new(group_by: Vec<ReportDimension>, answer: GetReportResponse) -> Self {
        let summary = answer.summary.unwrap_or_default();
        Self { group_by, due_micros: summary.total.as_ref().map_or(0, due_micros), summary, rows: answer.rows }
    }

    /// A statement has only the campaigns with money, and its rows add up to its total.
    pub(crate) fn into_statement(self) -> Self {
        let Self { group_by, mut summary, mut rows, .. } = self;
        rows.retain(|row| row.figures.is_some_and(|figures| figures.spent_micros > 0 || figures.credited_micros > 0));
        rows.iter_mut().for_each(|row| row.figures = Some(statement_figures([&*row])));
        summary.total = Some(statement_figures(&rows));
        Self::new(group_by, GetReportResponse { summary: Some(summary), rows })
    }
}

/// What the owner owes: the billed money minus the credits.
pub(crate) fn due_micros(figures: &ReportFigures) -> u64 {
    figures.spent_micros.saturating_sub(figures.credited_micros)
}

/// How the spend compares with the plan, if there is one. A report has no prices, so the mean price stands in.
pub(crate) fn pace(figures: &ReportFigures) -> Option<Pace> {
    let ReportFigures { spent_micros, planned_micros, billed, .. } = *figures;
    (planned_micros > 0).then(|| Pace::of(spent_micros, planned_micros, spent_micros / billed.max(1)))
}

fn rows_with_due<S: Serializer>(rows: &[ReportRow], serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Row<'a> {
        #[serde(flatten)]
        row: &'a ReportRow,
        due_micros: u64,
    }
    serializer.collect_seq(rows.iter().map(|row| Row { row, due_micros: row.figures.as_ref().map_or(0, due_micros) }))
}

/// The sum of the figures that a statement shows. All other figures are 0.
pub(crate) fn statement_figures<'a>(rows: impl IntoIterator<Item = &'a ReportRow>) -> ReportFigures {
    rows.into_iter().flat_map(|row| row.figures).fold(ReportFigures::default(), |sum, figures| ReportFigures {
        spent_micros: sum.spent_micros.saturating_add(figures.spent_micros),
        credited_micros: sum.credited_micros.saturating_add(figures.credited_micros),
        billed: sum.billed.saturating_add(figures.billed),
        reversed: sum.reversed.saturating_add(figures.reversed),
        unfunded: sum.unfunded.saturating_add(figures.unfunded),
        ..sum
    })
}

/// The cell of a row for one of the dimensions that the report is grouped by.
pub(crate) fn group(row: &ReportRow, dimension: ReportDimension) -> &str {
    match (dimension, row.kind()) {
        (ReportDimension::Owner, _) => &row.owner,
        (ReportDimension::Campaign, _) => &row.campaign,
        (_, ReportRowKind::Opening) => "(opening)",
        (_, ReportRowKind::Other) => "(other)",
        (_, ReportRowKind::Unknown) => "(unknown)",
        (_, ReportRowKind::Named | ReportRowKind::Unspecified) => &row.key,
    }
}

/// The rows without a total, so that a spreadsheet can sum them. Each row of a statement also has the period and its
/// finality.
pub(crate) fn csv(report: &Report, dialect: Dialect, is_statement: bool) -> String {
    const COUNTS: [&str; 12] = [
        "billed",
        "goal_plays",
        "planned_plays",
        "impressions",
        "streams",
        "short_streams",
        "skips",
        "saves",
        "held_out",
        "held_out_streams",
        "reversed",
        "unfunded",
    ];
    let Report { group_by, summary, rows, .. } = report;
    let has_campaigns = group_by.contains(&ReportDimension::Campaign);
    let mut header: Vec<String> = group_by.iter().map(json::name).collect();
    header.extend(["display_name", "deleted"].into_iter().filter(|_| has_campaigns).map(str::to_owned));
    header.extend(["currency", "spent", "credited", "due"].map(str::to_owned));
    let figures = ["planned"].into_iter().chain(COUNTS);
    let of_statement = ["billed", "reversed", "unfunded", "first_day", "last_day", "is_final", "final_from"];
    header.extend(
        if is_statement { of_statement.into() } else { Vec::from_iter(figures) }.into_iter().map(str::to_owned),
    );
    let mut text = format!("{MARK}{}\n", cell::line(header, dialect));
    for row in rows {
        let f = row.figures.unwrap_or_default();
        let cell_of = |dimension: &ReportDimension| match dimension {
            // These cells hold no user's text, and a spreadsheet should read them as dates and numbers.
            ReportDimension::Day | ReportDimension::Hour | ReportDimension::Arm => group(row, *dimension).to_owned(),
            _ => cell::write(group(row, *dimension)),
        };
        let mut cells: Vec<String> = group_by.iter().map(cell_of).collect();
        cells.extend([cell::write(&row.display_name), row.deleted.to_string()].into_iter().filter(|_| has_campaigns));
        cells.push(summary.currency.clone());
        let amount = |micros| money(micros).replace('.', &dialect.decimal.to_string());
        cells.extend([f.spent_micros, f.credited_micros, due_micros(&f)].map(amount));
        let counts: [u64; COUNTS.len()] = [
            f.billed,
            f.goal_plays,
            f.planned_plays,
            f.impressions,
            f.streams,
            f.short_streams,
            f.skips,
            f.saves,
            f.held_out,
            f.held_out_streams,
            f.reversed,
            f.unfunded,
        ];
        if is_statement {
            let ReportSummary { first_day, last_day, is_final, final_from_ms, .. } = summary;
            cells.extend([f.billed, f.reversed, f.unfunded].map(|count| count.to_string()));
            cells.extend([first_day.clone(), last_day.clone()]);
            cells.extend([is_final.to_string(), time::show(*final_from_ms)]);
        } else {
            cells.push(amount(f.planned_micros));
            cells.extend(counts.map(|count| count.to_string()));
        }
        text += &cell::line(cells, dialect);
        text.push('\n');
    }
    text
}

/// What a reader must know before relying on the figures.
pub(crate) fn remarks(summary: &ReportSummary, show_time: fn(u64) -> String) -> Vec<String> {
    let mut remarks = Vec::new();
    if summary.is_final {
        remarks.push("The amounts are final.".to_owned());
    } else if summary.final_from_ms > 0 {
        remarks.push(format!(
            "The amounts can still change. They are final from {} on.",
            show_time(summary.final_from_ms)
        ));
    }
    if summary.total.is_some_and(|total| total.unfunded > 0) {
        remarks.push("Unfunded plays were reported late, when no money was left. They cost nothing.".to_owned());
    }
    if summary.undated_micros > 0 {
        remarks.push(format!(
            "Campaigns of this period also billed {} before the cluster began to keep a history. That money belongs to no day, \
             so it is not included.",
            money(summary.undated_micros)
        ));
    }
    if summary.currency.is_empty() {
        remarks.push(
            "The currency has no name yet. An operator sets it with `andante cluster settings --set currency=EUR`."
                .into(),
        );
    }
    remarks
}
