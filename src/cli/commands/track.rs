//! `andante track`.

use std::process::ExitCode;

use andante_api::v1::{self, BlockedTrack};
use andante_client::{CallError, Client};
use clap::Subcommand;

use crate::shared::{
    connect::Common,
    failure::Failure,
    look::{self, counted, in_line},
    output::Output,
    time, typed,
};

/// The campaigns that are counted after a block.
const COUNTED_MAX: u32 = 100;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Stop the promotion of a track in all present and future campaigns.
    ///
    /// The campaigns keep the track and go on with their other tracks. Placements that were already handed out can
    /// still be billed.
    #[command(after_help = "Examples:
  andante track block nl-02 --reason \"rights dispute\"")]
    Block {
        /// The id of the track.
        #[arg(value_name = "ID", value_parser = typed::text)]
        track: String,
        /// Why the track is blocked. The owners of campaigns with this track can read it. Required.
        #[arg(long, value_parser = typed::text)]
        reason: String,
        #[command(flatten)]
        common: Common,
    },
    /// Let campaigns promote a blocked track again.
    #[command(after_help = "Examples:
  andante track unblock nl-02")]
    Unblock {
        /// The id of the track.
        #[arg(value_name = "ID", value_parser = typed::text)]
        track: String,
        #[command(flatten)]
        common: Common,
    },
    /// List the blocked tracks.
    #[command(after_help = "Examples:
  andante track blocked")]
    Blocked {
        #[command(flatten)]
        common: Common,
    },
}

impl Args {
    pub(crate) fn common(&self) -> &Common {
        match &self.command {
            Command::Block { common, .. } | Command::Unblock { common, .. } | Command::Blocked { common } => common,
        }
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (client, output) = (args.common().client()?, Output::new(args.common().json));
    match args.command {
        Command::Block { track, reason, .. } => {
            if track.contains([',', ';']) && campaigns_with(&client, &track).await?.campaigns.is_empty() {
                return Err(
                    Failure::usage(format!("{track:?} looks like several tracks. Block each one by itself")).into()
                );
            }
            let blocked = client.block_track(v1::BlockTrackRequest { track_id: track.clone(), reason }).await?;
            output.result(&blocked, |_| format!("{} is blocked in all campaigns", in_line(&track)))?;
            // The count shows a mistyped id. The block stands even if the count fails.
            match campaigns_with(&client, &track).await {
                Ok(page) if page.campaigns.is_empty() => {
                    output.note("warning: no campaign contains this track. Check its id")
                }
                Ok(page) => {
                    let at_least = if page.next_page_token.is_empty() { "" } else { "at least " };
                    output
                        .note(format_args!("it is in {at_least}{}", counted(page.campaigns.len() as u64, "campaign")));
                }
                Err(_) => {}
            }
        }
        Command::Unblock { track, .. } => {
            let unblocked = client.unblock_track(v1::UnblockTrackRequest { track_id: track.clone() }).await?;
            output.result(&unblocked, |_| format!("{} can be promoted again", in_line(&track)))?;
        }
        Command::Blocked { .. } => {
            let listed = client.list_blocked_tracks(v1::ListBlockedTracksRequest {}).await?;
            output.result(&listed, |listed| table(&listed.tracks))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn campaigns_with(client: &Client, track: &str) -> Result<v1::ListCampaignsResponse, CallError> {
    let request = v1::ListCampaignsRequest { track_id: track.to_owned(), page_size: COUNTED_MAX, ..Default::default() };
    client.list_campaigns(request).await
}

fn table(tracks: &[BlockedTrack]) -> String {
    let mut table = look::table(["track", "blocked", "by", "reason"]);
    for BlockedTrack { track_id, reason, author, blocked_ms } in tracks {
        table.add_row([&*in_line(track_id), &time::show(blocked_ms / 1_000 * 1_000), author, &in_line(reason)]);
    }
    table.to_string()
}
