//! `andante reverse`. This file sends the reversals and shows their results, and `tokens` reads the input.

mod tokens;

use std::{mem::discriminant, path::PathBuf, process::ExitCode};

use andante_api::{EVENTS_MAX, REVERSAL_REASON_BYTES_MAX, v1::ReversalStatus};
use andante_client::{Client, Reversed};
use andante_formats::value;
use andante_ingest::Play;
use andante_ui_shared::{
    connect::Common,
    exit_code::{self, PARTLY_DONE},
    failure::{Failure, REFUSED, UNAVAILABLE, UNKNOWN_FATE},
    json,
    look::{self, bar, counted, in_line, money},
    output::Output,
};
use serde::Serialize;

use self::tokens::Token;

/// How many line numbers or token numbers a row of the table lists. `--json` has the result of every token.
const PLACES_SHOWN: usize = 5;

/// Options of `andante reverse`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante reverse TOKEN --reason \"streaming farm\"
  andante reverse --file fraud.csv --reason \"streaming farm\"")]
pub(crate) struct Args {
    /// The tokens or the placement ids of the plays, as printed by `andante score`. Required unless --file is given.
    #[arg(required_unless_present = "file", value_name = "TOKEN")]
    tokens: Vec<String>,
    /// Why the plays are reversed, in up to 200 bytes. The feed shows it. Required.
    #[arg(long, value_name = "TEXT", value_parser = reason)]
    reason: String,
    /// Read the plays from a file with one token or placement id on each line, or from a CSV, JSON or Parquet file with
    /// the field token or placement_id. Other fields are ignored. Use `-` for standard input.
    #[arg(long, short, conflicts_with = "tokens")]
    file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) common: Common,
}

fn reason(typed: &str) -> Result<String, String> {
    let reason = value::clean(typed);
    match reason.len() {
        1..=REVERSAL_REASON_BYTES_MAX => Ok(reason),
        bytes => Err(format!("must have 1 to {REVERSAL_REASON_BYTES_MAX} bytes, but has {bytes}")),
    }
}

#[derive(Debug, Serialize)]
struct Results {
    /// The number of plays that this command reversed, and their money.
    reversed: u64,
    credited_micros: u64,
    /// One result for each token, in the order of the input.
    results: Vec<Answer>,
}

#[derive(Debug, Serialize)]
struct Answer {
    status: ReversalStatus,
    detail: String,
    credited_micros: u64,
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.common.json);
    let tokens = match &args.file {
        Some(path) => tokens::of_file(path, &args.reason)?,
        None => tokens::typed(&args.tokens).map_err(Failure::usage)?,
    };
    let answers = send(&args.common.client()?, &tokens, &args.reason, output).await?;
    let exit = exit_code(&answers);
    let results = Results {
        reversed: answers.iter().filter(|answer| answer.status == ReversalStatus::Reversed).count() as u64,
        credited_micros: answers.iter().map(|answer| answer.credited_micros).fold(0, u64::saturating_add),
        results: answers
            .into_iter()
            .map(|Reversed { status, detail, credited_micros, .. }| Answer { status, detail, credited_micros })
            .collect(),
    };
    let place = if args.file.is_some() { "line" } else { "token" };
    output.result(&results, |results| describe(results, &tokens, place))?;
    Ok(ExitCode::from(exit))
}

/// Sends the tokens in batches. If no token of a batch gets a final result, the remaining batches are not sent,
/// because each would wait for the same timeout.
async fn send(client: &Client, tokens: &[Token], reason: &str, output: Output) -> Result<Vec<Reversed>, Failure> {
    let bar = bar(output.is_json(), Some(tokens.len() as u64), "{bar:40} {pos}/{len} tokens {per_sec} {eta}");
    let bar = bar.with_finish(indicatif::ProgressFinish::AndClear);
    let mut answers: Vec<Reversed> = Vec::with_capacity(tokens.len());
    // A call has either tokens or placement ids.
    let runs = tokens.chunk_by(|a, b| discriminant(&a.play) == discriminant(&b.play));
    for batch in runs.flat_map(|run| run.chunks(EVENTS_MAX)) {
        let mut bytes = Vec::new();
        let mut ids = Vec::new();
        for token in batch {
            match &token.play {
                Play::Token(token) => bytes.push(token.clone()),
                Play::Id(id) => ids.push(id.clone()),
            }
        }
        let sent =
            if ids.is_empty() { client.reverse(bytes, reason).await } else { client.reverse_by_id(ids, reason).await };
        let answered = sent.map_err(|error| match Failure::from(error) {
            failure if answers.iter().any(may_have_changed) => {
                let done = counted(answers.len() as u64, "token");
                Failure::new(PARTLY_DONE, format!("the command stopped after the first {done}: {failure}"))
            }
            failure => failure,
        })?;
        let is_silent = answered.iter().all(Reversed::open);
        answers.extend(answered);
        bar.inc(batch.len() as u64);
        if is_silent {
            break;
        }
    }
    let detail = "not attempted because the cluster does not answer".to_owned();
    let unsent = Reversed { status: ReversalStatus::Unavailable, detail, maybe_applied: false, credited_micros: 0 };
    answers.resize(tokens.len(), unsent);
    Ok(answers)
}

/// NOT_BILLED counts as a change, because the token may have been billable until now.
fn may_have_changed(answer: &Reversed) -> bool {
    answer.maybe_applied || matches!(answer.status, ReversalStatus::Reversed | ReversalStatus::NotBilled)
}

fn exit_code(answers: &[Reversed]) -> u8 {
    let code = |answer: &Reversed| match answer.status {
        ReversalStatus::Reversed | ReversalStatus::Duplicate | ReversalStatus::NotBilled => 0,
        ReversalStatus::Forgotten | ReversalStatus::InvalidToken | ReversalStatus::UnknownCampaign => REFUSED,
        ReversalStatus::Unavailable => UNAVAILABLE,
        ReversalStatus::Unknown | ReversalStatus::Unspecified => UNKNOWN_FATE,
    };
    exit_code::of_many(answers.iter().map(code).max().unwrap_or(0), answers.iter().any(may_have_changed))
}

fn meaning(status: ReversalStatus) -> &'static str {
    match status {
        ReversalStatus::Reversed => "credited now",
        ReversalStatus::Duplicate => "already credited",
        ReversalStatus::NotBilled => "not billed, and never will be",
        ReversalStatus::Forgotten => "too old to be reversed",
        ReversalStatus::InvalidToken => "damaged, from another cluster, or its key was dropped",
        ReversalStatus::UnknownCampaign => "its campaign was deleted",
        ReversalStatus::Unavailable => "not applied, so repeat the command",
        ReversalStatus::Unknown | ReversalStatus::Unspecified => "perhaps applied, so repeat the command",
    }
}

/// A row for each status. `place` is the word for a token's position in the input.
fn describe(Results { reversed, credited_micros, results }: &Results, tokens: &[Token], place: &str) -> String {
    if results.is_empty() {
        return "The file contains no tokens, so nothing was reversed.".to_owned();
    }
    let mut statuses: Vec<ReversalStatus> = results.iter().map(|answer| answer.status).collect();
    statuses.sort();
    statuses.dedup();
    let mut table = look::table(["result", "plays", "meaning", place]);
    for status in statuses {
        let found: Vec<&Token> =
            tokens.iter().zip(results).filter(|(_, answer)| answer.status == status).map(|(token, _)| token).collect();
        let places: Vec<String> = found.iter().take(PLACES_SHOWN).map(|token| token.place.to_string()).collect();
        let more = if found.len() > PLACES_SHOWN { ", …" } else { "" };
        table.add_row([json::name(status), found.len().to_string(), meaning(status).into(), places.join(", ") + more]);
    }
    look::align_right(&mut table, [1]);
    let mut lines = vec![table.to_string()];
    lines.push(match (reversed, credited_micros) {
        (0, _) if results.iter().any(|answer| answer.status == ReversalStatus::Unknown) => {
            "No reversal was confirmed.".to_owned()
        }
        (0, _) => "No play was reversed.".to_owned(),
        (_, 0) => format!("Reversed {}.", counted(*reversed, "play")),
        _ => format!("Reversed {} and credited {}.", counted(*reversed, "play"), money(*credited_micros)),
    });
    let invalid = results.iter().find(|answer| answer.status == ReversalStatus::InvalidToken);
    lines.extend(invalid.map(|answer| format!("The first invalid entry: {}", in_line(&answer.detail))));
    let is_open = |answer: &&Answer| matches!(answer.status, ReversalStatus::Unavailable | ReversalStatus::Unknown);
    let cause = results.iter().filter(is_open).find(|answer| !answer.detail.is_empty());
    lines.extend(cause.map(|answer| format!("The cluster did not answer: {}", in_line(&answer.detail))));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_code_says_whether_something_changed_and_whether_to_repeat() {
        use ReversalStatus::{Duplicate, Forgotten, InvalidToken, NotBilled, Unavailable, Unknown};
        const CREDITED: ReversalStatus = ReversalStatus::Reversed;
        let table: [(&[ReversalStatus], u8); 7] = [
            (&[], 0),
            (&[CREDITED, Duplicate, NotBilled], 0),
            (&[Duplicate, InvalidToken], REFUSED),
            (&[Forgotten, Unavailable], UNAVAILABLE),
            (&[CREDITED, Forgotten], PARTLY_DONE),
            (&[NotBilled, Unavailable], PARTLY_DONE),
            (&[CREDITED, Unknown], UNKNOWN_FATE),
        ];
        for (statuses, expected) in table {
            let answer = |&status| Reversed { status, detail: String::new(), maybe_applied: false, credited_micros: 0 };
            assert_eq!(exit_code(&statuses.iter().map(answer).collect::<Vec<_>>()), expected, "{statuses:?}");
        }
    }
}
