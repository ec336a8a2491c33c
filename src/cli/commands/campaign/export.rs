//! `andante campaign export`.

use std::{
    fs::File,
    io::{self, BufWriter, Seek as _, Write},
    path::{Path, PathBuf},
};

use anyhow::Context as _;

use crate::shared::{
    campaign::{
        list::{Filter, Pages},
        sheet::{
            self,
            cell::{Dialect, MARK},
        },
    },
    connect::Common,
    look::{bar, counted},
    output::Output,
};
use andante_api::v1::Campaign;

/// Campaigns read per page.
const PAGE_SIZE: usize = 500;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    filter: Filter,
    /// The file format. Default: csv, or json if --json is given.
    #[arg(long, value_enum, ignore_case = true)]
    format: Option<Format>,
    /// The file to write. Default: standard output.
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    /// CSV with commas between cells and amounts like 5.00.
    Csv,
    /// CSV with semicolons between cells and amounts like 5,00, which spreadsheets expect in many countries.
    CsvSemicolon,
    /// A JSON array with one campaign per line, including its ledger.
    Json,
}

impl Format {
    /// `None`: it is no table.
    fn dialect(self) -> Option<Dialect> {
        match self {
            Self::Csv => Some(Dialect::COMMAS),
            Self::CsvSemicolon => Some(Dialect::SEMICOLONS),
            Self::Json => None,
        }
    }
}

/// Runs it. A file is only written once everything has been read: what is there survives a failure.
pub(super) async fn run(args: Args, output: Output) -> anyhow::Result<()> {
    let format = args.format.unwrap_or(if args.common.json { Format::Json } else { Format::Csv });
    let client = args.common.client()?;
    let mut pages = Pages::new(&client, args.filter);
    let mut exported = BufWriter::new(tempfile::tempfile().context("a temporary file can't be created")?);
    let bar = bar(args.common.json, None, "{spinner} {pos} campaigns {per_sec}");
    let mut count = 0_u64;
    write_start(&mut exported, format)?;
    while let Some(page) = pages.next(PAGE_SIZE).await? {
        bar.inc(page.len() as u64);
        for campaign in page {
            // The plan advances all the time, and two exports of an unchanged campaign should be equal.
            let campaign = Campaign { planned_micros: None, planned_plays: 0, ..campaign };
            write_one(&mut exported, format, &campaign, count == 0)?;
            count += 1;
        }
    }
    bar.finish_and_clear();
    if format == Format::Json {
        exported.write_all(b"\n]\n")?;
    }
    let mut exported = exported.into_inner().map_err(io::IntoInnerError::into_error)?;
    exported.rewind()?;
    match args.output.as_deref().filter(|path| *path != Path::new("-")) {
        Some(path) => {
            let unwritten = || format!("{} can't be written", path.display());
            let mut file = File::create(path).with_context(unwritten)?;
            io::copy(&mut exported, &mut file).with_context(unwritten)?;
            output.note(format_args!("exported {} to {}", counted(count, "campaign"), path.display()));
            Ok(())
        }
        None => Output::copy(&mut exported),
    }
}

fn write_start(to: &mut impl Write, format: Format) -> io::Result<()> {
    match format.dialect() {
        Some(dialect) => writeln!(to, "{}{}", MARK, sheet::header(dialect)),
        None => write!(to, "["),
    }
}

fn write_one(to: &mut impl Write, format: Format, campaign: &Campaign, is_first: bool) -> anyhow::Result<()> {
    match format.dialect() {
        Some(dialect) => writeln!(to, "{}", sheet::row(campaign, dialect))?,
        None => {
            write!(to, "{}", if is_first { "\n" } else { ",\n" })?;
            serde_json::to_writer(to, campaign)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{commands::campaign::tests::campaign, shared::json::tests::read_campaigns};

    fn written(format: Format, campaigns: &[Campaign]) -> String {
        let mut written = Vec::new();
        write_start(&mut written, format).expect("writes");
        for (i, campaign) in campaigns.iter().enumerate() {
            write_one(&mut written, format, campaign, i == 0).expect("writes");
        }
        if format == Format::Json {
            written.extend(b"\n]\n");
        }
        String::from_utf8(written).expect("text")
    }

    #[test]
    fn json_is_one_array_with_a_campaign_per_line() {
        assert_eq!(written(Format::Json, &[]), "[\n]\n");
        let text = written(Format::Json, &[campaign(), campaign()]);
        assert_eq!(text.lines().count(), 4, "{text}");
        let read = read_campaigns(&text).expect("an import reads it");
        assert_eq!(read.iter().map(|given| given.spec.budget_micros).collect::<Vec<_>>(), [50_000_000; 2]);
    }

    #[test]
    fn a_table_begins_with_the_mark_that_excel_needs() {
        let text = written(Format::CsvSemicolon, &[campaign()]);
        assert!(text.starts_with("\u{feff}name;owner;") && text.contains(";50,00;0,02;"), "{text}");
        assert_eq!(text.lines().count(), 2);
    }
}
