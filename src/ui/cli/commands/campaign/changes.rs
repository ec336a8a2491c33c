//! `andante campaign changes`.

use andante_api::v1::{ListCampaignChangesRequest, ListCampaignChangesResponse};
use andante_ui_shared::{
    campaign::changes::what,
    connect::Common,
    look::{self, counted},
    output::Output,
    time, typed,
    wording::Wording,
};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The name of the campaign.
    #[arg(value_parser = typed::text)]
    name: String,
    #[command(flatten)]
    pub(super) common: Common,
}

pub(super) async fn run(args: Args, output: Output) -> anyhow::Result<()> {
    let log = args.common.client()?.list_campaign_changes(ListCampaignChangesRequest { name: args.name }).await?;
    output.result(&log, table)
}

fn table(log: &ListCampaignChangesResponse) -> String {
    let mut table = look::table(["time", "who", "change"]);
    for change in &log.changes {
        let who = if change.author.is_empty() {
            "(no token)".to_owned()
        } else if change.token_id.is_empty() {
            change.author.clone()
        } else {
            format!("{} ({})", change.author, change.token_id)
        };
        let how = if change.imported { " by import" } else { "" };
        table.add_row([
            time::show(change.at_ms / 1_000 * 1_000),
            format!("{who}{how}"),
            what(change, &Wording::default()).join("\n"),
        ]);
    }
    match log.omitted {
        0 => table.to_string(),
        omitted => format!("{table}\nThe log lacks {} that came before the listed ones.", counted(omitted, "change")),
    }
}
