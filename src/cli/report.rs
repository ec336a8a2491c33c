//! `andante report`. This file asks for a report and writes it for programs, and `view` shows it to people.

mod view;

use std::{io::Cursor, process::ExitCode};

use andante_api::v1::{
    GetReportRequest, GetReportResponse, ReportDimension, ReportFigures, ReportRow, ReportRowKind, ReportSummary,
};
use serde::{Serialize, Serializer};

pub(crate) use self::view::remarks;
use super::{
    campaign::sheet::cell::{self, Dialect, MARK},
    connect::Common,
    json,
    look::{bar, money},
    output::Output,
    time, typed,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante report yesterday
  andante report 2027-03 --statement --owner northlight --format csv
  andante report this-month --by day --campaign spring-ep
  andante report --by track --owner northlight")]
pub(super) struct Args {
    /// The days to include: today, yesterday, this-month, last-month, a day such as 2027-03-14, a month such as
    /// 2027-03, a year, or a range such as 2027-03-01..2027-03-15. Default: all time.
    #[arg(value_parser = typed::filter)]
    period: Option<String>,
    /// What to group by. You can combine owner and campaign with each other and with one other dimension.
    #[arg(long, value_enum, value_delimiter = ',', ignore_case = true, default_value = "owner")]
    by: Vec<ReportDimension>,
    /// Print a statement of the period. It lists each owner's billed campaigns with their credits and the amount due,
    /// and says whether it is final.
    #[arg(long, requires = "period", conflicts_with_all = ["by", "campaign"])]
    statement: bool,
    /// Include only the spend of this owner.
    #[arg(long, value_parser = typed::filter)]
    owner: Option<String>,
    /// Include only the campaign with this name.
    #[arg(long, value_name = "NAME", value_parser = typed::filter)]
    campaign: Option<String>,
    /// The time zone that decides which date `today` and `yesterday` are. Default: this machine's.
    #[arg(long, value_name = "ZONE", value_parser = typed::time_zone)]
    time_zone: Option<String>,
    /// The format of the output.
    #[arg(long, value_enum, ignore_case = true, default_value = "table")]
    format: Format,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    /// A table for people.
    Table,
    /// CSV with commas between cells and amounts like 5.00.
    Csv,
    /// CSV with semicolons between cells and amounts like 5,00, which spreadsheets expect in many countries.
    CsvSemicolon,
    /// JSON with amounts in micros, as with --json.
    Json,
}

/// A report with what it was grouped by.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    group_by: Vec<ReportDimension>,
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
fn statement_figures<'a>(rows: impl IntoIterator<Item = &'a ReportRow>) -> ReportFigures {
    rows.into_iter().flat_map(|row| row.figures).fold(ReportFigures::default(), |sum, figures| ReportFigures {
        spent_micros: sum.spent_micros.saturating_add(figures.spent_micros),
        credited_micros: sum.credited_micros.saturating_add(figures.credited_micros),
        billed: sum.billed.saturating_add(figures.billed),
        reversed: sum.reversed.saturating_add(figures.reversed),
        unfunded: sum.unfunded.saturating_add(figures.unfunded),
        ..sum
    })
}

impl Args {
    pub(super) fn json(&self) -> bool {
        self.common.json || self.format == Format::Json
    }
}

pub(super) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.json());
    let mut group_by = if args.statement { STATEMENT.into() } else { args.by };
    group_by.sort();
    group_by.dedup();
    let has_filter = args.owner.is_some() || args.campaign.is_some();
    let own_zone = || typed::time_zone(jiff::tz::TimeZone::try_system().ok()?.iana_name()?).ok();
    let request = GetReportRequest {
        group_by: group_by.iter().map(|dimension| i32::from(*dimension)).collect(),
        period: args.period.unwrap_or_default(),
        time_zone: args.time_zone.or_else(own_zone).unwrap_or_default(),
        owner: args.owner.unwrap_or_default(),
        campaign: args.campaign.unwrap_or_default(),
    };
    let waiting = bar(output.is_json(), None, "{spinner} reading the campaigns {elapsed}");
    waiting.enable_steady_tick(std::time::Duration::from_millis(200));
    let answer = args.common.client()?.get_report(request).await;
    waiting.finish_and_clear();
    let report = Report::new(group_by, answer?);
    if has_filter && report.rows.is_empty() {
        output
            .note("warning: no campaign with spend or a plan matches. Check the spelling of the owner or the campaign");
    }
    let report = if args.statement { report.into_statement() } else { report };
    let dialect = match args.format {
        Format::Csv if !output.is_json() => Dialect::COMMAS,
        Format::CsvSemicolon if !output.is_json() => Dialect::SEMICOLONS,
        _ => {
            return output
                .result(&report, if args.statement { view::statement } else { view::table })
                .map(|()| ExitCode::SUCCESS);
        }
    };
    Output::copy(&mut Cursor::new(csv(&report, dialect, args.statement)))?;
    remarks(&report.summary, time::show).into_iter().for_each(|remark| output.note(remark));
    Ok(ExitCode::SUCCESS)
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
