//! Reports and statements, with their remarks and their CSV form.

use std::iter;

use andante_api::{
    minor_unit,
    v1::{GetReportResponse, ReportDimension, ReportFigures, ReportRow, ReportRowKind, ReportSummary},
};
use andante_campaign::explain::Pace;
use serde::{Serialize, Serializer};

use super::{
    audience,
    campaign::sheet::cell::{self, Dialect, MARK},
    json,
    look::money,
    time,
};

/// A report with what it was grouped by.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The dimensions that the request asked for.
    pub group_by: Vec<ReportDimension>,
    /// The totals, the period and its finality.
    #[serde(flatten)]
    pub summary: ReportSummary,
    /// The amount due of the total.
    due_micros: i64,
    /// What each owner of a statement owes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owners: Option<Vec<AmountDue>>,
    /// One row for each group.
    #[serde(serialize_with = "rows_with_due")]
    pub rows: Vec<ReportRow>,
}

/// The sum of one owner's statement.
#[derive(Debug, Serialize)]
pub struct AmountDue {
    owner: String,
    due_micros: i64,
    /// It is `None` if the currency has no name.
    due_minor_units: Option<i64>,
    /// The same amount as text, such as `12.35`.
    pub amount_due: Option<String>,
}

impl AmountDue {
    /// `rows` are all rows of one owner.
    fn new(rows: &[ReportRow], currency: &str) -> Self {
        let due_micros = due_micros(&statement_figures(rows));
        let decimals = minor_unit::decimals(currency);
        let due_minor_units = decimals.map(|decimals| minor_unit::rounded(due_micros, decimals));
        let amount_due = due_minor_units.zip(decimals).map(|(units, decimals)| {
            let unit = 10_u64.pow(decimals);
            let width = decimals as usize;
            let fraction = |units: u64| if width == 0 { String::new() } else { format!(".{:0width$}", units % unit) };
            signed(units, |units| format!("{}{}", units / unit, fraction(units)))
        });
        Self { owner: rows[0].owner.clone(), due_micros, due_minor_units, amount_due }
    }

    /// The sentence under the owner's statement, if the currency has a name.
    pub fn sentence(&self, currency: &str) -> Option<String> {
        let rounded = self.amount_due.as_ref()?;
        let exact = signed(self.due_micros, money);
        Some(format!("Amount due: {rounded} {currency} (exactly {exact})."))
    }
}

/// What a statement is grouped by.
pub const STATEMENT: [ReportDimension; 2] = [ReportDimension::Owner, ReportDimension::Campaign];

impl Report {
    /// Joins an answer with the dimensions of its request.
    pub fn new(group_by: Vec<ReportDimension>, answer: GetReportResponse) -> Self {
        let summary = answer.summary.unwrap_or_default();
        let due_micros = summary.total.as_ref().map_or(0, due_micros);
        Self { group_by, due_micros, owners: None, summary, rows: answer.rows }
    }

    /// A statement has only the campaigns with money, and its rows add up to its total.
    pub fn into_statement(self) -> Self {
        let Self { group_by, mut summary, mut rows, .. } = self;
        rows.retain(|row| row.figures.is_some_and(|figures| figures.spent_micros > 0 || figures.credited_micros > 0));
        rows.iter_mut().for_each(|row| row.figures = Some(statement_figures([&*row])));
        summary.total = Some(statement_figures(&rows));
        rows.chunk_by_mut(is_same_owner)
            .for_each(|rows| rows.sort_by_key(|row| row.kind() == ReportRowKind::Adjustment));
        let owners = rows.chunk_by(is_same_owner).map(|rows| AmountDue::new(rows, &summary.currency)).collect();
        Self { owners: Some(owners), ..Self::new(group_by, GetReportResponse { summary: Some(summary), rows }) }
    }

    /// The rows and the sum of each owner of a statement.
    pub fn by_owner(&self) -> impl Iterator<Item = (&[ReportRow], &AmountDue)> {
        self.rows.chunk_by(is_same_owner).zip(self.owners.iter().flatten())
    }
}

fn is_same_owner(one: &ReportRow, other: &ReportRow) -> bool {
    one.owner == other.owner
}

/// What the owner owes: the billed money minus the credits. Only an adjustment can make it negative.
pub fn due_micros(figures: &ReportFigures) -> i64 {
    i64::try_from(figures.spent_micros).unwrap_or(i64::MAX).saturating_sub_unsigned(figures.credited_micros)
}

/// An amount with its sign. `show` writes the amount without it.
pub fn signed(amount: i64, show: impl FnOnce(u64) -> String) -> String {
    format!("{}{}", if amount < 0 { "-" } else { "" }, show(amount.unsigned_abs()))
}

/// The title of a row of adjustments.
pub fn adjustment_title(row: &ReportRow) -> String {
    if row.display_name.is_empty() {
        "(adjustment)".into()
    } else {
        format!("adjustment {} ({})", row.key, row.display_name)
    }
}

/// The title of an opt-in's row, for a report that has no column for its owner.
pub fn opt_in_title(row: &ReportRow) -> String {
    format!("(opt-in of {})", row.owner)
}

/// The money of the plays, without the charges of adjustments.
pub fn played_micros(figures: &ReportFigures) -> u64 {
    figures.spent_micros.saturating_sub(figures.charged_micros)
}

/// How the spend on plays compares with the plan, if there is one. A report has no prices, so the mean price stands in. Its
/// plan stands in for the budgets.
pub fn pace(figures: &ReportFigures) -> Option<Pace> {
    let ReportFigures { planned_micros, billed, .. } = *figures;
    let spent_micros = played_micros(figures);
    (planned_micros > 0).then(|| Pace::of(spent_micros, planned_micros, spent_micros / billed.max(1), planned_micros))
}

fn rows_with_due<S: Serializer>(rows: &[ReportRow], serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Row<'a> {
        #[serde(flatten)]
        row: &'a ReportRow,
        due_micros: i64,
    }
    serializer.collect_seq(rows.iter().map(|row| Row { row, due_micros: row.figures.as_ref().map_or(0, due_micros) }))
}

/// The sum of the figures that a statement shows. All other figures are 0.
pub fn statement_figures<'a>(rows: impl IntoIterator<Item = &'a ReportRow>) -> ReportFigures {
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
pub fn group(row: &ReportRow, dimension: ReportDimension) -> &str {
    match (dimension, row.kind()) {
        (ReportDimension::Owner, _) => &row.owner,
        (ReportDimension::Campaign, ReportRowKind::Adjustment) => "(adjustment)",
        (ReportDimension::Campaign, _) => &row.campaign,
        (ReportDimension::Track | ReportDimension::Artist, ReportRowKind::Adjustment) => "(adjustment)",
        (_, ReportRowKind::Unrecorded) => "(not recorded)",
        (_, ReportRowKind::Opening) => "(opening)",
        (_, ReportRowKind::Other) => "(other)",
        (_, ReportRowKind::Unknown) => "(unknown)",
        (_, ReportRowKind::Named | ReportRowKind::Adjustment | ReportRowKind::Unspecified) => &row.key,
    }
}

/// The rows without a total, so that a spreadsheet can sum them. Each row of a statement also has the period, its
/// finality, and the rounded sum of its owner.
///
/// With commas, owners and the ids of adjustments stay as they are, so that a program can join on them.
pub fn csv(report: &Report, dialect: Dialect, is_statement: bool) -> String {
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
    let write_key = if dialect == Dialect::COMMAS { cell::write_for_programs } else { cell::write };
    let Report { group_by, summary, rows, .. } = report;
    let has_campaigns = group_by.contains(&ReportDimension::Campaign);
    let mut header: Vec<String> = group_by.iter().map(json::name).collect();
    header.extend(["display_name", "deleted"].into_iter().filter(|_| has_campaigns).map(str::to_owned));
    header.extend(["currency", "spent", "credited", "due"].map(str::to_owned));
    let figures = ["planned"].into_iter().chain(COUNTS);
    let of_statement = [
        "billed",
        "reversed",
        "unfunded",
        "first_day",
        "last_day",
        "is_final",
        "final_from",
        "may_be_incomplete",
        "adjustment_id",
        "owner_amount_due",
    ];
    header.extend(
        if is_statement { of_statement.into() } else { Vec::from_iter(figures) }.into_iter().map(str::to_owned),
    );
    let has_tracks = group_by.contains(&ReportDimension::Track);
    let has_audience = summary.audience.is_some();
    header.extend(["title", "artist"].into_iter().filter(|_| has_tracks).map(str::to_owned));
    header.extend(audience::CSV_COLUMNS.into_iter().filter(|_| has_audience).map(str::to_owned));
    let has_displaced = summary.total.is_some_and(|total| total.displaced > 0);
    header.extend(has_displaced.then(|| "displaced".to_owned()));
    let mut text = format!("{MARK}{}\n", cell::line(header, dialect));
    let dues = report.by_owner().flat_map(|(rows, due)| iter::repeat_n(due.amount_due.as_deref(), rows.len()));
    for (row, amount_due) in rows.iter().zip(dues.chain(iter::repeat(None))) {
        let f = row.figures.unwrap_or_default();
        let cell_of = |dimension: &ReportDimension| match dimension {
            // These cells hold no user's text, and a spreadsheet should read them as dates and numbers.
            ReportDimension::Day | ReportDimension::Hour | ReportDimension::Arm => group(row, *dimension).to_owned(),
            ReportDimension::Campaign if row.opt_in && !group_by.contains(&ReportDimension::Owner) => {
                cell::write(&opt_in_title(row))
            }
            ReportDimension::Owner => write_key(&row.owner),
            _ => cell::write(group(row, *dimension)),
        };
        let mut cells: Vec<String> = group_by.iter().map(cell_of).collect();
        cells.extend([cell::write(&row.display_name), row.deleted.to_string()].into_iter().filter(|_| has_campaigns));
        cells.push(summary.currency.clone());
        let amount = |micros| money(micros).replace('.', &dialect.decimal.to_string());
        cells.extend([amount(f.spent_micros), amount(f.credited_micros), signed(due_micros(&f), amount)]);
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
            let amount_due = amount_due.unwrap_or_default().replace('.', &dialect.decimal.to_string());
            cells.extend([summary.may_be_incomplete.to_string(), write_key(&row.key), amount_due]);
        } else {
            cells.push(amount(f.planned_micros));
            cells.extend(counts.map(|count| count.to_string()));
        }
        cells.extend([&row.title, &row.artist].into_iter().filter(|_| has_tracks).map(|text| cell::write(text)));
        if has_audience {
            cells.extend(row.audience.map(|audience| audience::csv_cells(&audience, dialect)).unwrap_or_default());
        }
        cells.extend(has_displaced.then(|| f.displaced.to_string()));
        text += &cell::line(cells, dialect);
        text.push('\n');
    }
    text
}

/// What a reader must know before relying on the figures.
pub fn remarks(summary: &ReportSummary, show_time: fn(u64) -> String) -> Vec<String> {
    let mut remarks = Vec::new();
    if summary.is_final {
        remarks.push("The amounts are final.".to_owned());
    } else if summary.final_from_ms > 0 {
        remarks.push(format!(
            "The amounts can still change. They are final from {} on, unless a further placement, {} delays that.",
            show_time(summary.final_from_ms),
            if summary.currency.is_empty() {
                "an outage or the missing currency"
            } else {
                "an outage or an unconfirmed clock"
            }
        ));
    }
    if summary.may_be_incomplete && summary.first_day.is_empty() {
        remarks.push(
            "These totals may be too low. Campaigns that were deleted over 400 days ago may have expired, or a restore \
             or a recovery has lost billings. The statements of closed months are kept for ever."
                .to_owned(),
        );
    } else if summary.may_be_incomplete {
        remarks.push(
            "A restore or a recovery may have lost some billings or credits of this period, or they are over 400 days \
             old and may have expired."
                .to_owned(),
        );
    }
    if summary.total.is_some_and(|total| total.unfunded > 0) {
        remarks.push("Unfunded plays were reported late, when no money was left. They cost nothing.".to_owned());
    }
    if summary.lacks_titles {
        remarks.push("Some titles and artists are missing, because the track register did not answer.".to_owned());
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
            "The currency has no name yet. An operator sets it with `andante cluster setup --currency EUR`.".into(),
        );
    }
    remarks
}
