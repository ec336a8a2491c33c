//! `andante report`.

mod view;

use std::{io::Cursor, process::ExitCode};

use andante_api::v1::{GetReportRequest, ReportDimension, ReportRow};
use andante_client::Client;
use andante_ui_shared::{
    audience,
    blocks::Blocks,
    campaign::sheet::cell::Dialect,
    connect::Common,
    look::bar,
    output::Output,
    report::{Report, STATEMENT, csv, remarks},
    time, typed,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante report yesterday
  andante report 2027-03 --statement --owner northlight --format csv
  andante report this-month --by day --campaign spring-ep
  andante report last-week --by track --owner northlight
  andante report last-month --by artist --owner northlight
  andante report --by campaign --audience --tag album=spring")]
pub(crate) struct Args {
    /// The days to include: today, yesterday, this-week, last-week, this-month, last-month, a day such as 2027-03-14,
    /// a week such as 2027-W11, a month such as 2027-03, a year, or a range such as 2027-03-01..2027-03-15. Default: all
    /// time.
    #[arg(value_parser = typed::filter)]
    period: Option<String>,
    /// What to group by. You can combine owner and campaign with each other and with one other dimension.
    #[arg(long, value_enum, value_delimiter = ',', ignore_case = true, default_value = "owner")]
    by: Vec<ReportDimension>,
    /// Print a statement of the period. It lists each owner's billed campaigns with their credits and the amount due,
    /// and says whether it is final.
    #[arg(long, requires = "period", conflicts_with_all = ["by", "campaign", "label", "audience"])]
    statement: bool,
    /// Include only the spend of this owner.
    #[arg(long, value_parser = typed::filter)]
    owner: Option<String>,
    /// Include only the campaign with this name.
    #[arg(long, value_name = "NAME", value_parser = typed::filter)]
    campaign: Option<String>,
    /// Include only campaigns with this tag, written as `key` or `key=value`.
    #[arg(long = "tag", value_name = "TAG", value_parser = typed::label_filter)]
    label: Option<String>,
    /// Also estimate the listeners, the new ones and those who saved. A report by artist always does. The period must
    /// consist of whole months, or of whole weeks among the last six.
    #[arg(long)]
    audience: bool,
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

impl Args {
    pub(crate) fn json(&self) -> bool {
        self.common.json || self.format == Format::Json
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.json());
    let mut group_by = if args.statement { STATEMENT.into() } else { args.by };
    group_by.sort();
    group_by.dedup();
    let has_filter = args.owner.is_some() || args.campaign.is_some() || args.label.is_some();
    let own_zone = || typed::time_zone(jiff::tz::TimeZone::try_system().ok()?.iana_name()?).ok();
    let request = GetReportRequest {
        group_by: group_by.iter().map(|dimension| i32::from(*dimension)).collect(),
        period: args.period.unwrap_or_default(),
        time_zone: args.time_zone.or_else(own_zone).unwrap_or_default(),
        owner: args.owner.unwrap_or_default(),
        campaign: args.campaign.unwrap_or_default(),
        label: args.label.unwrap_or_default(),
        audience: args.audience || group_by.contains(&ReportDimension::Artist),
    };
    let waiting = bar(output.is_json(), None, "{spinner} reading the campaigns {elapsed}");
    waiting.enable_steady_tick(std::time::Duration::from_millis(200));
    let client = args.common.client()?;
    let owner = request.owner.clone();
    let answer = client.get_report(request).await;
    waiting.finish_and_clear();
    let report = Report::new(group_by, answer?);
    if has_filter && report.rows.is_empty() {
        output
            .note("warning: no campaign with spend or a plan matches. Check the spelling of the owner, the campaign or the tag");
    }
    let mut report = if args.statement { report.into_statement() } else { report };
    if args.format == Format::Table && !output.is_json() && report.group_by.contains(&ReportDimension::Track) {
        mark_blocked(&client, owner, &mut report.rows).await;
    }
    let text = match args.format {
        Format::Csv if !output.is_json() => csv(&report, Dialect::COMMAS, args.statement),
        Format::CsvSemicolon if !output.is_json() => csv(&report, Dialect::SEMICOLONS, args.statement),
        _ => {
            return output
                .result(&report, if args.statement { view::statement } else { view::table })
                .map(|()| ExitCode::SUCCESS);
        }
    };
    Output::copy(&mut Cursor::new(text))?;
    let of_audience = audience::remarks(&report.group_by, &report.summary, &report.rows);
    of_audience.into_iter().chain(remarks(&report.summary, time::show)).for_each(|remark| output.note(remark));
    Ok(ExitCode::SUCCESS)
}

/// Marks the rows of blocked tracks. The block of one owner counts only in a row that is known to be this owner's.
async fn mark_blocked(client: &Client, mut owner: String, rows: &mut [ReportRow]) {
    if owner.is_empty()
        && let Ok(info) = client.server_info().await
        && let [only] = &info.owners[..]
    {
        owner.clone_from(only);
    }
    let blocks = Blocks::read(client).await;
    for row in rows {
        let owner = if row.owner.is_empty() { &owner } else { &row.owner };
        let mark = blocks.mark(owner, &row.key);
        row.key.push_str(mark);
    }
}
