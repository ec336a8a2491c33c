//! `andante track get`, `list` and `export`.

use std::{
    io::{BufWriter, Write as _},
    path::PathBuf,
    process::ExitCode,
};

use andante_api::v1::{GetTracksRequest, ListTracksRequest, Track};
use andante_client::Client;
use andante_rules::register::READ_MAX;
use andante_ui_shared::{
    blocks::Blocks,
    campaign::sheet::cell::{self, MARK},
    connect::Common,
    export::{self, Format},
    failure::{Failure, NOT_FOUND},
    look::{self, bar, counted, first_of, in_line},
    output::Output,
    track_list::COLUMNS,
    typed,
};
use anyhow::Context as _;
use serde::Serialize;

const UNKNOWN_SHOWN: usize = 10;

#[derive(Debug, clap::Args)]
pub(super) struct Get {
    /// The ids or ISRCs.
    #[arg(value_name = "ID_OR_ISRC", value_parser = typed::text, required = true)]
    names: Vec<String>,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, clap::Args)]
struct Filter {
    /// Only the tracks of this rights owner.
    #[arg(long, value_parser = not_empty)]
    owner: Option<String>,
    /// Only the tracks of this artist. Case and accents do not matter.
    #[arg(long, value_parser = not_empty)]
    artist: Option<String>,
    /// Only the tracks that have each of these words in their id, title, artist or ISRC.
    #[arg(long, value_name = "TEXT", value_parser = not_empty)]
    search: Option<String>,
    /// Only the eligible tracks.
    #[arg(long, conflicts_with = "ineligible")]
    eligible: bool,
    /// Only the tracks that are not eligible.
    #[arg(long)]
    ineligible: bool,
}

fn not_empty(text: &str) -> Result<String, &'static str> {
    typed::filter(text).map_err(|_| "must not be empty, because that would select every track")
}

#[derive(Debug, clap::Args)]
pub(super) struct List {
    #[command(flatten)]
    filter: Filter,
    /// The most tracks to list.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, clap::Args)]
pub(super) struct Export {
    #[command(flatten)]
    filter: Filter,
    /// The file format. Default: csv, or json if --json is given.
    #[arg(long, value_enum, ignore_case = true, hide_possible_values = true, value_name = "csv|csv-semicolon|json")]
    format: Option<Format>,
    /// The file to write. Default: standard output.
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    pub(super) common: Common,
}

impl Filter {
    fn request(self) -> ListTracksRequest {
        let [owner, artist, search] = [self.owner, self.artist, self.search].map(Option::unwrap_or_default);
        let eligible = (self.eligible || self.ineligible).then_some(self.eligible);
        ListTracksRequest { page_size: READ_MAX as u32, page_token: String::new(), owner, artist, eligible, search }
    }
}

pub(super) async fn get(Get { names, .. }: Get, client: &Client, output: Output) -> anyhow::Result<ExitCode> {
    let found = client.get_tracks(GetTracksRequest { names }).await?;
    if !found.has_register {
        return Err(
            Failure::new(NOT_FOUND, "the cluster has no track register. `andante track import` creates it").into()
        );
    }
    let unknown = format!("no track was found for {}", in_line(&first_of(&found.unknown, UNKNOWN_SHOWN)));
    if found.tracks.is_empty() {
        return Err(Failure::new(NOT_FOUND, unknown).into());
    }
    let blocks = Blocks::read(client).await;
    output.result(&found, |found| table(&found.tracks, &blocks))?;
    if found.unknown.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    output.note(unknown);
    Ok(NOT_FOUND.into())
}

#[derive(Default, Serialize)]
struct Listed {
    tracks: Vec<Track>,
    /// Whether the list has stopped at its limit.
    more: bool,
    registered: u64,
    capacity: u64,
}

pub(super) async fn list(
    List { filter, limit, .. }: List,
    client: &Client,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let mut request = filter.request();
    let mut listed = Listed::default();
    loop {
        // One more track shows whether the limit cuts the list.
        request.page_size = (limit + 1 - listed.tracks.len() as u32).min(READ_MAX as u32);
        let page = client.list_tracks(request.clone()).await?;
        listed.tracks.extend(page.tracks);
        (listed.registered, listed.capacity, request.page_token) =
            (page.registered, page.capacity, page.next_page_token);
        listed.more = listed.tracks.len() > limit as usize;
        if listed.more || request.page_token.is_empty() {
            break;
        }
    }
    listed.tracks.truncate(limit as usize);
    let blocks = Blocks::read(client).await;
    output.result(&listed, |Listed { tracks, more, registered, capacity }| {
        let mut lines = vec![if tracks.is_empty() { "no tracks".to_owned() } else { table(tracks, &blocks) }];
        lines
            .extend(more.then(|| format!("these are the first {limit}. Raise --limit, or use `andante track export`")));
        let fill = || format!("the register has {}, and room for about {capacity}", counted(*registered, "track"));
        lines.extend((*registered > 0).then(fill));
        lines.join("\n")
    })?;
    Ok(ExitCode::SUCCESS)
}

fn table(tracks: &[Track], blocks: &Blocks) -> String {
    let mut table = look::table(["track", "title", "artist", "ISRC", "owner", "eligible"]);
    for Track { track_id, title, artist, isrc, owner, eligible, ineligible_reason } in tracks {
        let eligible = match (eligible, ineligible_reason.as_str()) {
            (true, _) => "yes".to_owned(),
            (false, "") => "no".to_owned(),
            (false, reason) => format!("no: {reason}"),
        };
        let eligible = eligible + blocks.mark(owner, track_id);
        table.add_row([track_id, title, artist, isrc, owner, &eligible].map(|text| in_line(text)));
    }
    table.to_string()
}

pub(super) async fn export(args: Export, client: &Client, output: Output) -> anyhow::Result<ExitCode> {
    let dialect = args.format.unwrap_or(if args.common.json { Format::Json } else { Format::Csv }).dialect();
    let mut exported = BufWriter::new(tempfile::tempfile().context("a temporary file can't be created")?);
    let mut request = args.filter.request();
    let mut count = 0;
    let bar = bar(args.common.json, None, "{spinner} {pos} tracks {per_sec}");
    if let Some(dialect) = dialect {
        writeln!(exported, "{MARK}{}", cell::line(COLUMNS.map(|(field, _)| field.to_owned()).into(), dialect))?;
    }
    loop {
        let page = client.list_tracks(request.clone()).await?;
        count += page.tracks.len() as u64;
        bar.set_position(count);
        for track in &page.tracks {
            let line =
                dialect.map_or_else(|| serde_json::to_string(track), |dialect| Ok(cell::line(cells(track), dialect)));
            writeln!(exported, "{}", line?)?;
        }
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    bar.finish_and_clear();
    export::deliver(exported, args.output.as_deref(), &counted(count, "track"), output)?;
    Ok(ExitCode::SUCCESS)
}

fn cells(Track { track_id, title, artist, isrc, owner, eligible, ineligible_reason }: &Track) -> Vec<String> {
    let eligible = if *eligible { "yes" } else { "no" };
    [track_id, title, artist, isrc, owner, eligible, ineligible_reason].map(cell::write).into()
}
