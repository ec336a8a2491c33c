//! `andante opt-in export`.

use std::io::Cursor;

use andante_api::v1::{ExportOptInsRequest, OptInRecord};
use andante_ui_shared::{
    campaign::sheet::cell::{self, Dialect},
    connect::Common,
    look::{bar, counted},
    opt_in::listed,
    output::Output,
    time, typed,
};
use serde::Serialize;

const COLUMNS: [&str; 10] =
    ["track_id", "isrc", "title", "artist", "owner", "author", "markets", "surfaces", "from", "until"];

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The days to include, in UTC: this-month, last-month, a month such as 2027-03, a day, or a range such as
    /// 2027-03-01..2027-03-15. Required.
    #[arg(value_parser = typed::filter)]
    period: String,
    /// Include only this owner. Default: all owners that the access token may see.
    #[arg(long, value_parser = typed::filter)]
    owner: Option<String>,
    /// The format of the output.
    #[arg(long, value_enum, ignore_case = true, default_value = "csv")]
    format: Format,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    /// CSV with commas between cells. Text that a spreadsheet would run as a formula begins with an apostrophe.
    Csv,
    /// The same with semicolons, which spreadsheets expect in many countries.
    CsvSemicolon,
    /// JSON with all text as it is and times in milliseconds, as with --json.
    Json,
}

impl Args {
    pub(super) fn json(&self) -> bool {
        self.common.json || self.format == Format::Json
    }
}

#[derive(Default, Serialize)]
struct Export {
    from_ms: u64,
    until_ms: u64,
    is_final: bool,
    may_be_incomplete: bool,
    records: Vec<OptInRecord>,
}

/// Prints nothing unless all pages have arrived, so that no file has only a part of the records.
pub(super) async fn run(args: Args, output: Output) -> anyhow::Result<()> {
    let client = args.common.client()?;
    let mut export = Export::default();
    let mut request =
        ExportOptInsRequest { period: args.period, owner: args.owner.unwrap_or_default(), page_token: String::new() };
    let read = bar(output.is_json(), None, "{spinner} {pos} records read");
    loop {
        let page = client.export_opt_ins(request.clone()).await.inspect_err(|_| read.finish_and_clear())?;
        read.inc(page.records.len() as u64);
        export.records.extend(page.records);
        (export.from_ms, export.until_ms, export.is_final) = (page.from_ms, page.until_ms, page.is_final);
        export.may_be_incomplete |= page.may_be_incomplete;
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    read.finish_and_clear();
    export.records.sort_by(|a, b| (&a.owner, &a.track_id, a.from_ms).cmp(&(&b.owner, &b.track_id, b.from_ms)));
    if output.is_json() {
        return output.result(&export, |_| String::new());
    }
    let dialect = if args.format == Format::CsvSemicolon { Dialect::SEMICOLONS } else { Dialect::COMMAS };
    let mut csv = format!("{}{}\n", cell::MARK, cell::line(COLUMNS.map(str::to_owned).into(), dialect));
    for OptInRecord { track_id, isrc, title, artist, owner, author, markets, surfaces, from_ms, until_ms } in
        &export.records
    {
        let texts = [track_id, isrc, title, artist, owner, author, &listed(markets), &listed(surfaces)]
            .map(|text| cell::write_for_programs(text));
        csv += &cell::line(texts.into_iter().chain([*from_ms, *until_ms].map(time::show)).collect(), dialect);
        csv.push('\n');
    }
    Output::copy(&mut Cursor::new(csv))?;
    let state = if export.is_final { "final" } else { "not final yet" };
    let [from, until] = [export.from_ms, export.until_ms].map(time::show);
    output.note(format_args!(
        "{} from {from} until {until}. The period is {state}",
        counted(export.records.len() as u64, "record")
    ));
    if export.may_be_incomplete {
        output.note(
            "warning: changes or former ISRCs may be missing, because the period is too old or a restore or a recovery has \
             lost a part of it",
);
    }
    Ok(())
}
