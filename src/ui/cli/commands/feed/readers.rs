//! `andante feed status`, `delete` and `limit`.

use andante_api::v1::{FeedReader, GetFeedStatusResponse};
use andante_client::CallError;
use andante_ui_shared::{
    connect::Common,
    failure::{Failure, NOT_FOUND, REFUSED},
    look::{align_right, counted, table},
    output::Output,
    time,
};
use serde_json::json;
use tonic::Code;

use super::values::{self, size};

pub(super) const STATUS_HELP: &str = "\
Examples:
  andante feed status
  andante feed status --json";

pub(super) const DELETE_HELP: &str = "\
Examples:
  andante feed delete kafka
  andante feed delete kafka --yes

Exit codes:
  0  The reader was deleted.
  3  There is no such reader.
  4  The deletion was not confirmed.";

pub(super) const LIMIT_HELP: &str = "\
Examples:
  andante feed limit 256MiB";

#[derive(Debug, clap::Args)]
pub(super) struct Delete {
    /// The name of the reader (required).
    #[arg(value_parser = values::name)]
    reader: String,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, clap::Args)]
pub(super) struct Limit {
    /// The limit for each shard, from 16KiB to 4GiB (required).
    #[arg(value_name = "SIZE", value_parser = values::limit_bytes)]
    limit_bytes: u64,
    #[command(flatten)]
    pub(super) common: Common,
}

pub(super) async fn status(common: &Common) -> anyhow::Result<()> {
    Output::new(common.json).result(&common.client()?.feed_status().await?, describe)
}

fn describe(status: &GetFeedStatusResponse) -> String {
    let limit = size(status.limit_bytes);
    if status.readers.is_empty() {
        return format!(
            "The feed has no readers, so it keeps no rows. `andante feed run` and `andante feed read` create one.\n\
             The limit of each shard's backlog is {limit}."
        );
    }
    let mut table = table(["reader", "outcomes", "listeners", "rows behind", "lag", "rows dropped", "created"]);
    for reader in &status.readers {
        table.add_row([
            reader.name.clone(),
            if reader.all_outcomes { "all" } else { "billable" }.to_owned(),
            if reader.omits_listeners { "omitted" } else { "hashed" }.to_owned(),
            reader.lag_rows.to_string(),
            if reader.lag_rows == 0 { String::new() } else { time::roughly(reader.lag_ms) },
            reader.dropped_rows.to_string(),
            time::show(reader.created_ms / 1_000 * 1_000),
        ]);
    }
    align_right(&mut table, 3..6);
    let largest = size(status.backlog_bytes);
    format!("{table}\nThe largest backlog of a shard is {largest}, and the limit is {limit}. Older rows wait on disk.")
}

pub(super) async fn delete(Delete { reader: name, yes, common }: Delete) -> anyhow::Result<()> {
    let client = common.client()?;
    let output = Output::new(common.json);
    let readers = client.feed_status().await?.readers;
    let reader = readers.iter().find(|reader| reader.name == name);
    if !yes {
        let loss = loss(reader.ok_or_else(|| unknown(&name, &readers))?);
        match output.confirm(format!("The reader {loss}.\nDelete it?")).await? {
            Some(true) => {}
            Some(false) => return Err(Failure::new(REFUSED, "nothing was changed").into()),
            None => return Err(Failure::new(REFUSED, format!("the reader {loss}. To delete it, pass --yes")).into()),
        }
    }
    // With --yes, the call is made even for a reader that the status does not list.
    match client.delete_feed_reader(&name).await {
        Err(CallError::Refused(status)) if status.code() == Code::NotFound => {
            // If the status listed the reader, an earlier attempt of this call deleted it and its answer was lost.
            reader.ok_or_else(|| unknown(&name, &readers))?;
        }
        deleted => deleted?,
    }
    let lost_rows = reader.map_or(0, |reader| reader.lag_rows);
    output.result(&json!({"deleted": name, "lost_rows": lost_rows}), |_| {
        format!("Deleted the reader {name:?}, which had not acknowledged {}.", counted(lost_rows, "row"))
    })
}

/// What a deletion costs, as the end of a sentence that begins with "the reader".
fn loss(reader: &FeedReader) -> String {
    let rows = match reader.lag_rows {
        0 => "has acknowledged all its rows".to_owned(),
        rows => format!("would lose up to {} that it has not acknowledged", counted(rows, "row")),
    };
    format!("{:?} {rows}. A new reader starts again with opening rows, so an export needs a new target", reader.name)
}

fn unknown(name: &str, readers: &[FeedReader]) -> Failure {
    let names: Vec<&str> = readers.iter().map(|reader| reader.name.as_str()).collect();
    let others = if names.is_empty() { String::new() } else { format!(". Its readers are: {}", names.join(", ")) };
    Failure::new(NOT_FOUND, format!("the feed has no reader {name:?}{others}"))
}

pub(super) async fn limit(Limit { limit_bytes, common }: Limit) -> anyhow::Result<()> {
    common.client()?.set_feed_limit(limit_bytes).await?;
    Output::new(common.json).result(&json!({"limit_bytes": limit_bytes}), |_| {
        format!("The limit of each shard's backlog is now {}.", size(limit_bytes))
    })
}
