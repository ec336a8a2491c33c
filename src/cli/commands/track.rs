//! `andante track`.

use std::process::ExitCode;

use andante_api::v1::{self, BlockedTrack};
use andante_client::{CallError, Client};
use andante_server::feature::{FINISH_UPGRADE, OWNER_TERMS};
use clap::Subcommand;

use crate::shared::{
    connect::Common,
    failure::{Failure, REFUSED},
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
    /// still be billed. An access token that is bound to owners blocks the track only in their campaigns.
    #[command(after_help = "Examples:
  andante track block nl-02 --reason \"rights dispute\"")]
    Block {
        /// The id of the track.
        #[arg(value_name = "ID", value_parser = typed::text)]
        track: String,
        /// Why the track is blocked. An owner can read only the reasons of its own blocks. Required.
        #[arg(long, value_parser = typed::text)]
        reason: String,
        /// Block the track only in this owner's campaigns. By default, it is blocked for all owners of the access token.
        #[arg(long, value_parser = typed::filter)]
        owner: Option<String>,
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
        /// Lift the block of this owner. By default, the command lifts what `track block` sets without this option.
        #[arg(long, value_parser = typed::filter)]
        owner: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// List the blocked tracks.
    #[command(after_help = "Examples:
  andante track blocked")]
    Blocked {
        /// Also list the blocks and the suspensions of single owners.
        #[arg(long)]
        with_owners: bool,
        #[command(flatten)]
        common: Common,
    },
}

impl Args {
    pub(crate) fn common(&self) -> &Common {
        match &self.command {
            Command::Block { common, .. } | Command::Unblock { common, .. } | Command::Blocked { common, .. } => common,
        }
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (client, output) = (args.common().client()?, Output::new(args.common().json));
    match args.command {
        Command::Block { track, reason, owner, .. } => {
            let owner = of_owner(&client, owner).await?;
            if track.contains([',', ';']) && campaigns_with(&client, &track, &owner).await?.campaigns.is_empty() {
                return Err(
                    Failure::usage(format!("{track:?} looks like several tracks. Block each one by itself")).into()
                );
            }
            let blocked = client
                .block_track(v1::BlockTrackRequest { track_id: track.clone(), reason, owner: owner.clone() })
                .await?;
            let whose = match blocked.track.as_ref().is_some_and(|block| !block.owner.is_empty()) {
                false => "all campaigns".to_owned(),
                true if owner.is_empty() => "all your campaigns".to_owned(),
                true => format!("all campaigns of {}", in_line(&owner)),
            };
            output.result(&blocked, |_| format!("{} is blocked in {whose}", in_line(&track)))?;
            // The count shows a mistyped id. The block stands even if the count fails.
            match campaigns_with(&client, &track, &owner).await {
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
        Command::Unblock { track, owner, .. } => {
            let owner = of_owner(&client, owner).await?;
            let unblocked = client.unblock_track(v1::UnblockTrackRequest { track_id: track.clone(), owner }).await?;
            output.result(&unblocked, |_| format!("{} can be promoted again", in_line(&track)))?;
        }
        Command::Blocked { with_owners, .. } => {
            let listed = client.list_blocked_tracks(v1::ListBlockedTracksRequest { with_owners }).await?;
            output.result(&listed, |listed| table(&listed.tracks))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The owner for a request. An older node would ignore it, and apply the request to all campaigns.
async fn of_owner(client: &Client, owner: Option<String>) -> anyhow::Result<String> {
    if owner.is_some() && client.server_info().await?.feature_level < OWNER_TERMS {
        let why = format!("--owner needs feature level {OWNER_TERMS}. {FINISH_UPGRADE}");
        return Err(Failure::new(REFUSED, why).into());
    }
    Ok(owner.unwrap_or_default())
}

async fn campaigns_with(client: &Client, track: &str, owner: &str) -> Result<v1::ListCampaignsResponse, CallError> {
    let request = v1::ListCampaignsRequest {
        track_id: track.to_owned(),
        owner: owner.to_owned(),
        page_size: COUNTED_MAX,
        with_opt_ins: true,
        ..Default::default()
    };
    client.list_campaigns(request).await
}

fn table(tracks: &[BlockedTrack]) -> String {
    let columns = if tracks.iter().any(|track| !track.owner.is_empty()) { 5 } else { 4 };
    let mut table = look::table(["track", "blocked", "by", "reason", "owner"].into_iter().take(columns));
    for BlockedTrack { track_id, reason, author, blocked_ms, owner } in tracks {
        let [track, owner] = [track_id, owner].map(|name| if name.is_empty() { "all".into() } else { in_line(name) });
        let (at, reason) = (time::show(blocked_ms / 1_000 * 1_000), in_line(reason));
        table.add_row([&*track, &at, author, &reason, &owner].into_iter().take(columns));
    }
    table.to_string()
}
