//! `andante campaign export`.

use std::{
    io::{self, BufWriter, Write},
    path::PathBuf,
};

use andante_api::v1::Campaign;
use andante_ui_shared::{
    campaign::{
        exported as lines,
        list::{Filter, Pages},
    },
    connect::Common,
    export::{self, Format},
    look::{bar, counted},
    output::Output,
    titles::{self, Titles},
};
use anyhow::Context as _;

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

/// Runs it. A file is only written once everything has been read: what is there survives a failure.
pub(super) async fn run(args: Args, output: Output) -> anyhow::Result<()> {
    let format = args.format.unwrap_or(if args.common.json { Format::Json } else { Format::Csv });
    let client = args.common.client()?;
    let mut pages = Pages::new(&client, args.filter);
    let mut exported = BufWriter::new(tempfile::tempfile().context("a temporary file can't be created")?);
    let bar = bar(args.common.json, None, "{spinner} {pos} campaigns {per_sec}");
    let mut count = 0_u64;
    let has_titles = format != Format::Json && titles::has_register(&client).await;
    write_start(&mut exported, format, has_titles)?;
    while let Some(page) = pages.next(PAGE_SIZE).await? {
        bar.inc(page.len() as u64);
        let titles = if has_titles { Some(lines::titles(&client, &page).await) } else { None };
        for campaign in page {
            // The plan advances all the time, and two exports of an unchanged campaign should be equal.
            let campaign = Campaign { planned_micros: None, planned_plays: 0, ..campaign };
            write_one(&mut exported, format, &campaign, count == 0, titles.as_ref())?;
            count += 1;
        }
    }
    bar.finish_and_clear();
    if format == Format::Json {
        exported.write_all(b"\n]\n")?;
    }
    export::deliver(exported, args.output.as_deref(), &counted(count, "campaign"), output)
}

fn write_start(to: &mut impl Write, format: Format, has_titles: bool) -> io::Result<()> {
    match format.dialect() {
        Some(dialect) => to.write_all(lines::header(dialect, has_titles).as_bytes()),
        None => write!(to, "["),
    }
}

fn write_one(
    to: &mut impl Write,
    format: Format,
    campaign: &Campaign,
    is_first: bool,
    titles: Option<&Titles>,
) -> anyhow::Result<()> {
    match format.dialect() {
        Some(dialect) => to.write_all(lines::row(campaign, dialect, titles).as_bytes())?,
        None => {
            write!(to, "{}", if is_first { "\n" } else { ",\n" })?;
            serde_json::to_writer(to, campaign)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use andante_files::json::Document;
    use andante_ui_shared::{json, time};

    use super::*;
    use crate::commands::campaign::tests::campaign;

    fn written(format: Format, campaigns: &[Campaign]) -> String {
        let mut written = Vec::new();
        write_start(&mut written, format, false).expect("writes");
        for (i, campaign) in campaigns.iter().enumerate() {
            write_one(&mut written, format, campaign, i == 0, None).expect("writes");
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
        let document = Document::new(&text);
        let read = json::campaigns(&document, |_, _, text| time::parse_at(text, 0))
            .and_then(json::all)
            .expect("an import reads it");
        assert_eq!(read.iter().map(|given| given.spec.budget_micros).collect::<Vec<_>>(), [50_000_000; 2]);
    }

    #[test]
    fn a_table_begins_with_the_mark_that_excel_needs() {
        let text = written(Format::CsvSemicolon, &[campaign()]);
        assert!(text.starts_with("\u{feff}name;owner;") && text.contains(";50,00;0,02;"), "{text}");
        assert_eq!(text.lines().count(), 2);
    }
}
