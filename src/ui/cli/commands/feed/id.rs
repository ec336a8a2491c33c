//! `andante feed id`: derives placement ids from tokens.

use std::io::{self, BufRead as _, Read as _};

use andante_api::{json::token_from_text, placement_id};
use andante_ui_shared::{failure::Failure, output::Output};
use serde_json::json;

/// The longest line of input. A token has 86 characters.
const LINE_BYTES_MAX: u64 = 1_024;

pub(super) const HELP: &str = "\
Examples:
  andante feed id TOKEN
  andante feed id < tokens.txt > ids.txt";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The tokens. Without any, the command reads one token from each line of standard input. An empty line gives an
    /// empty id.
    #[arg(value_name = "TOKEN")]
    tokens: Vec<String>,
    /// Print a line of JSON for each token.
    #[arg(long)]
    pub(super) json: bool,
}

pub(super) fn run(Args { tokens, json }: Args) -> anyhow::Result<()> {
    // Returns whether the output is still open.
    let print = |id: String| Output::line(&if json { json!({"placement_id": id}).to_string() } else { id });
    if !tokens.is_empty() {
        let ids: Result<Vec<_>, _> = tokens.iter().map(|token| id_of(token)).collect();
        return ids.map_err(Failure::usage)?.into_iter().try_for_each(|id| print(id).map(drop));
    }
    let mut input = io::stdin().lock();
    let mut line = Vec::new();
    for number in 1_u64.. {
        line.clear();
        if input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
            break;
        }
        let text = String::from_utf8_lossy(&line);
        let id = if text.trim().is_empty() { Ok(String::new()) } else { id_of(&text) };
        if !print(id.map_err(|why| Failure::usage(format!("line {number}: {why}")))?)? {
            break;
        }
    }
    Ok(())
}

/// Ignores a byte order mark, and the quotation marks that `jq` prints.
fn id_of(text: &str) -> Result<String, String> {
    let text = text.trim_start_matches('\u{feff}').trim().trim_matches('"');
    let id = token_from_text(text).ok().and_then(|token| placement_id::of_token(&token));
    id.ok_or_else(|| format!("{text:?} is not a token. Give each whole token by itself, as UTF-8 text"))
}
