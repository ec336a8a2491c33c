//! `andante track`.

mod import;
mod list;

use std::process::ExitCode;

use andante_api::v1::{self, BlockedTrack};
use andante_base::owners;
use andante_client::{CallError, Client};
use andante_ui_shared::{
    connect::Common,
    failure::{Failure, NOT_FOUND},
    look::{self, counted, in_line},
    output::Output,
    time,
    titles::{self, Titles},
    typed,
};
use clap::Subcommand;

/// The campaigns that are counted after a block.
const COUNTED_MAX: u32 = 100;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Add tracks to the register or change them, from a CSV, Excel or JSON file.
    ///
    /// The columns are track_id, title, artist, isrc, owner, eligible and ineligible_reason, and only the first is
    /// required. A column that the file lacks leaves its field as it is, and an empty cell clears a text. Bad rows are
    /// named, and all others are imported. The exit code is then 8 if tracks were changed, and otherwise 4.
    #[command(after_help = "Examples:
  andante track import tracks.csv --dry-run
  andante track import tracks.xlsx --map-column Imprint=owner")]
    Import(import::Import),
    /// Show tracks of the register by id or by ISRC.
    #[command(after_help = "Examples:
  andante track get nl-01 SE-ABC-27-00002")]
    Get(list::Get),
    /// List the tracks of the register, sorted by id.
    #[command(after_help = "Examples:
  andante track list --owner northlight --ineligible
  andante track list --search \"midnight sun\"")]
    List(list::List),
    /// Export the register as CSV or as JSON lines. `import` reads both formats.
    #[command(after_help = "Examples:
  andante track export --owner northlight --output tracks.csv")]
    Export(list::Export),
    /// Remove tracks from the register.
    ///
    /// Campaigns keep these tracks, but an owner with the term own-tracks-only no longer promotes them.
    #[command(after_help = "Examples:
  andante track remove nl-01 nl-02
  andante track remove --file withdrawn.csv --yes")]
    Remove(import::Remove),
    /// Stop the promotion of a track in all present and future campaigns.
    ///
    /// The campaigns keep the track and go on with their other tracks. Placements that were already handed out can
    /// still be billed. An access token that is bound to owners blocks the track only in their campaigns. If the
    /// cluster has a track register, the track must be in it or in a campaign.
    #[command(after_help = "Examples:
  andante track block nl-02 --reason \"rights dispute\"")]
    Block {
        /// The id of the track, or an ISRC for all its tracks.
        #[arg(value_name = "ID", value_parser = typed::text)]
        track: String,
        /// Why the track is blocked. An owner can read only the reasons of its own blocks. Required.
        #[arg(long, value_parser = typed::text)]
        reason: String,
        /// Block the track only in this owner's campaigns. By default, it is blocked for all owners of the access token.
        #[arg(long, value_parser = typed::filter)]
        owner: Option<String>,
        /// Also block an id that the register does not have yet. An access token that is bound to owners cannot do that.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Let campaigns promote a blocked track again.
    #[command(after_help = "Examples:
  andante track unblock nl-02")]
    Unblock {
        /// The id of the track, or an ISRC for all its tracks.
        #[arg(value_name = "ID", value_parser = typed::text)]
        track: String,
        /// Remove the block of this owner. By default, the command removes what `track block` sets without this option.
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
            Command::Import(args) => &args.common,
            Command::Get(args) => &args.common,
            Command::List(args) => &args.common,
            Command::Export(args) => &args.common,
            Command::Remove(args) => &args.common,
            Command::Block { common, .. } | Command::Unblock { common, .. } | Command::Blocked { common, .. } => common,
        }
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let client = args.common().client()?;
    let output = Output::new(args.common().json);
    match args.command {
        Command::Import(args) => return import::import(args, &client, output).await,
        Command::Get(args) => return list::get(args, &client, output).await,
        Command::List(args) => return list::list(args, &client, output).await,
        Command::Export(args) => return list::export(args, &client, output).await,
        Command::Remove(args) => return import::remove(args, &client, output).await,
        Command::Block { track, reason, owner, force, .. } => {
            let owner = owner.unwrap_or_default();
            let mut ids = titles::ids_of_isrc(&client, &track).await;
            let is_promoted =
                async || campaigns_with(&client, &track, &owner).await.map(|page| !page.campaigns.is_empty());
            if track.contains([',', ';']) && !is_promoted().await? {
                return Err(
                    Failure::usage(format!("{track:?} looks like several tracks. Block each one by itself")).into()
                );
            }
            // A campaign from before the register may have the ISRC as an id.
            if ids.is_empty() || is_promoted().await? {
                ids.push(track.clone());
            }
            for track_id in ids {
                let request = v1::BlockTrackRequest { track_id, reason: reason.clone(), owner: owner.clone(), force };
                block(&client, request, output).await?;
            }
        }
        Command::Unblock { track, owner, .. } => {
            let owner = owner.unwrap_or_default();
            let ids = titles::ids_of_isrc(&client, &track).await;
            let mut not_blocked = None;
            let mut has_unblocked = false;
            for id in ids.into_iter().chain([track]) {
                let request = v1::UnblockTrackRequest { track_id: id.clone(), owner: owner.clone() };
                match client.unblock_track(request).await.map_err(Failure::from) {
                    Ok(unblocked) => {
                        has_unblocked = true;
                        output.result(&unblocked, |_| format!("the block of {} is lifted", in_line(&id)))?;
                    }
                    Err(failure) if failure.exit == NOT_FOUND => not_blocked = Some(failure),
                    Err(failure) => return Err(failure.into()),
                }
            }
            not_blocked.filter(|_| !has_unblocked).map_or(Ok(()), Err)?;
        }
        Command::Blocked { with_owners, .. } => {
            let listed = client.list_blocked_tracks(v1::ListBlockedTracksRequest { with_owners }).await?;
            let ids = listed.tracks.iter().filter(|_| !output.is_json()).map(|track| track.track_id.clone());
            let titles = Titles::read(&client, ids.collect()).await;
            output.result(&listed, |listed| table(&listed.tracks, &titles))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn block(client: &Client, request: v1::BlockTrackRequest, output: Output) -> anyhow::Result<()> {
    let v1::BlockTrackRequest { track_id: track, owner, .. } = &request;
    let blocked = match client.block_track(request.clone()).await.map_err(Failure::from) {
        Err(failure) if failure.exit == NOT_FOUND => {
            let remedy = "Find its id with `andante track list --search`. An operator can also add --force";
            return Err(Failure::usage(format!("{}, so nothing was blocked. {remedy}", failure.message())).into());
        }
        blocked => blocked?,
    };
    let whose = match blocked.track.as_ref().is_some_and(|block| !block.owner.is_empty()) {
        false => "all campaigns".to_owned(),
        true if owner.is_empty() => "all your campaigns".to_owned(),
        true => format!("all campaigns of {}", in_line(owner)),
    };
    output.result(&blocked, |_| format!("{} is blocked in {whose}", in_line(track)))?;
    // The count shows a mistyped id. The block stands even if the count fails.
    match campaigns_with(client, track, owner).await {
        Ok(page) if page.campaigns.is_empty() => {
            if !owner.is_empty() && matches!(is_known_owner(client, owner).await, Ok(false)) {
                output.note(format_args!("warning: the owner {owner:?} is unknown. Check its spelling"));
            } else if Titles::read(client, vec![track.clone()]).await.has(track) {
                output.note("it is in no campaign");
            } else {
                output.note("warning: no campaign contains this track. Check its id");
            }
        }
        Ok(page) => {
            let at_least = if page.next_page_token.is_empty() { "" } else { "at least " };
            output.note(format_args!("it is in {at_least}{}", counted(page.campaigns.len() as u64, "campaign")));
        }
        Err(_) => {}
    }
    Ok(())
}

/// Whether the cluster knows this owner, if only as the owner of a registered track.
async fn is_known_owner(client: &Client, owner: &str) -> Result<bool, CallError> {
    let name = owners::normal(owner).into_owned();
    let request = v1::ListOwnersRequest { all_known: true, search: name.clone(), ..Default::default() };
    if client.list_owners(request).await?.owners.iter().any(|known| known.name == name) {
        return Ok(true);
    }
    let page = client.list_tracks(v1::ListTracksRequest { owner: name, page_size: 1, ..Default::default() }).await?;
    Ok(!page.tracks.is_empty() || !page.next_page_token.is_empty())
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

fn table(tracks: &[BlockedTrack], titles: &Titles) -> String {
    let columns = if tracks.iter().any(|track| !track.owner.is_empty()) { 5 } else { 4 };
    let mut table = look::table(["track", "blocked", "by", "reason", "owner"].into_iter().take(columns));
    for BlockedTrack { track_id, reason, author, blocked_ms, owner, .. } in tracks {
        let titled = titles.show(track_id);
        let [track, owner] = [&titled, owner].map(|name| if name.is_empty() { "all".into() } else { in_line(name) });
        let at = time::show(blocked_ms / 1_000 * 1_000);
        let reason = in_line(reason);
        table.add_row([&*track, &at, author, &reason, &owner].into_iter().take(columns));
    }
    table.to_string()
}
