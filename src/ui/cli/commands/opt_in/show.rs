//! `andante opt-in show`.

use andante_api::v1::{self, SelectedArtist, SelectedTrack, Selection};
use andante_client::{CallError, Client};
use andante_ui_shared::{
    blocks::Blocks,
    connect::Common,
    look::{self, in_line},
    opt_in::{self, Row},
    output::Output,
    typed,
};
use serde::Serialize;

const PAGE_SIZE: u32 = 5_000;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The owner. Required unless the access token is bound to only one.
    #[arg(long, value_parser = typed::filter)]
    owner: Option<String>,
    /// Also list the artists or the tracks. Default: only the summary.
    #[arg(long, value_enum, ignore_case = true)]
    by: Option<By>,
    /// List only the tracks of this artist.
    #[arg(long, value_parser = typed::filter)]
    artist: Option<String>,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum By {
    /// Each artist with the number of its tracks.
    Artist,
    /// Each track.
    Track,
}

#[derive(Default, Serialize)]
struct Shown {
    selection: Selection,
    #[serde(skip_serializing_if = "Option::is_none")]
    artists: Option<Vec<SelectedArtist>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tracks: Option<Vec<SelectedTrack>>,
}

pub(super) async fn run(args: Args, output: Output) -> anyhow::Result<()> {
    let client = args.common.client()?;
    let owner = args.owner.unwrap_or_default();
    let selection = client.get_selection(v1::GetSelectionRequest { owner: owner.clone() }).await?.selection;
    let mut shown = Shown { selection: selection.unwrap_or_default(), ..Shown::default() };
    if args.by == Some(By::Artist) {
        shown.artists = Some(artists(&client, owner.clone()).await?);
    }
    let mut blocks = Blocks::default();
    if args.by == Some(By::Track) || args.artist.is_some() {
        shown.tracks = Some(tracks(&client, owner, args.artist.unwrap_or_default()).await?);
        blocks = Blocks::read(&client).await;
    }
    output.result(&shown, |shown| describe(shown, &blocks))
}

async fn artists(client: &Client, owner: String) -> Result<Vec<SelectedArtist>, CallError> {
    let mut request = v1::ListSelectedArtistsRequest { owner, page_size: PAGE_SIZE, ..Default::default() };
    let mut all = Vec::new();
    loop {
        let page = client.list_selected_artists(request.clone()).await?;
        all.extend(page.artists);
        if page.next_page_token.is_empty() {
            return Ok(all);
        }
        request.page_token = page.next_page_token;
    }
}

async fn tracks(client: &Client, owner: String, artist: String) -> Result<Vec<SelectedTrack>, CallError> {
    let mut request = v1::ListSelectedTracksRequest { owner, artist, page_size: PAGE_SIZE, ..Default::default() };
    let mut all = Vec::new();
    loop {
        let page = client.list_selected_tracks(request.clone()).await?;
        all.extend(page.tracks);
        if page.next_page_token.is_empty() {
            return Ok(all);
        }
        request.page_token = page.next_page_token;
    }
}

/// A table with a column for each month.
pub(super) fn months_table(selection: &Selection, rows: Vec<Row>) -> String {
    let [this, next] = opt_in::months(selection);
    let mut table = look::table([&*in_line(&selection.owner), &this, &next]);
    for (title, [this, next]) in &rows {
        table.add_row([*title, this, next]);
    }
    table.to_string()
}

fn describe(Shown { selection, artists, tracks }: &Shown, blocks: &Blocks) -> String {
    let mut lines = vec![months_table(selection, opt_in::facts(selection))];
    let [this, next] = opt_in::months(selection);
    if let Some(artists) = artists {
        let mut table = look::table(["artist", &this, &next, "campaigns"]);
        for SelectedArtist { artist, this_month, next_month, campaigns } in artists {
            let artist = if artist.is_empty() { "(unknown)".into() } else { in_line(artist) };
            table.add_row([&*artist, &this_month.to_string(), &next_month.to_string(), &look::first_of(campaigns, 1)]);
        }
        look::align_right(&mut table, [1, 2]);
        lines.push(table.to_string());
    }
    if let Some(tracks) = tracks {
        let mut table = look::table(["track", "title", "artist", &this, &next]);
        for track in tracks {
            let word = |is_selected: bool| if is_selected { "yes" } else { "no" };
            let stopped = Some(in_line(&track.stopped)).filter(|why| !why.is_empty());
            let id = track.track_id.clone() + blocks.mark(&selection.owner, &track.track_id);
            let [id, title, artist] = [&id, &track.title, &track.artist].map(|text| in_line(text));
            table.add_row([
                &*id,
                &title,
                &artist,
                stopped.as_deref().filter(|_| track.this_month).unwrap_or(word(track.this_month)),
                stopped.as_deref().filter(|_| !track.this_month).unwrap_or(word(track.next_month)),
            ]);
        }
        lines.push(table.to_string());
    }
    lines.extend(opt_in::obstacles(selection).iter().map(|obstacle| format!("warning: {obstacle}")));
    lines.join("\n")
}
