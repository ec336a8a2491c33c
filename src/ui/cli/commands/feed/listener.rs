//! `andante feed listener`: looks up the hashes of listeners.

use std::path::PathBuf;

use andante_api::v1::{ListenerHashes, LookUpListenersResponse};
use andante_ui_shared::{
    connect::Common,
    failure::Failure,
    input::read_bounded,
    look::{in_line, table},
    output::Output,
};

/// The largest file. It holds some 100,000 ids.
const FILE_BYTES_MAX: u64 = 4 << 20;

pub(super) const HELP: &str = "\
Examples:
  andante feed listener user-4821337
  andante feed listener --file erasures.txt --json > listeners.json";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The ids of the listeners, exactly as the ranker sends them. Required unless --file is given.
    #[arg(required_unless_present = "file", value_name = "LISTENER")]
    listeners: Vec<String>,
    /// Read the ids from a file with one id on each line. Use `-` for standard input.
    #[arg(long, short, conflicts_with = "listeners")]
    file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) common: Common,
}

pub(super) async fn run(Args { mut listeners, file, common }: Args) -> anyhow::Result<()> {
    if let Some(path) = file {
        let text = read_bounded(&path, FILE_BYTES_MAX)?;
        listeners = text.split(['\r', '\n']).map(str::trim).filter(|id| !id.is_empty()).map(String::from).collect();
        if listeners.is_empty() {
            return Err(Failure::usage(format!("{}: the file contains no ids", path.display())).into());
        }
    }
    let listeners = common.client()?.look_up_listeners(&listeners).await?;
    let output = Output::new(common.json);
    output.make_private();
    output.result(&LookUpListenersResponse { listeners }, |response| {
        let mut table = table(["listener", "hash"]);
        for ListenerHashes { listener_id, hashes } in &response.listeners {
            table.add_rows(hashes.iter().map(|hash| [in_line(listener_id).to_string(), hash.clone()]));
        }
        table.to_string()
    })
}
