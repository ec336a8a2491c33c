//! `andante claim`.

use std::{
    io::{IsTerminal as _, stdin},
    path::{Path, PathBuf},
    process::ExitCode,
};

use andante_api::{
    json::token_from_text,
    v1::{ClaimRequest, ClaimResponse, ClaimResult, ClaimStatus},
};
use andante_files::{
    json::{Document, Node},
    value,
};
use andante_ui_shared::{
    connect::{Common, new_request_id},
    failure::{Failure, REFUSED, UNAVAILABLE},
    input::read_bounded,
    json,
    look::in_line,
    output::Output,
    typed,
};

use super::score::view;

/// The largest input. It leaves room for the decisions of `andante score --explain`.
pub(super) const FILE_BYTES_MAX: u64 = 16 << 20;

const NO_QUOTES: &str = "no quote was given. Pass the quotes as arguments, or pipe in `andante score --offers --json`";

/// Options of `andante claim`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante claim QUOTE
  andante score --listener anna --market SE --candidate nl-01:0.9 --offers --json | andante claim
  andante claim --file offers.json --hold-out")]
pub(crate) struct Args {
    /// Up to 500 quotes, as printed by `andante score --offers`. Default: the quotes on standard input.
    #[arg(value_name = "QUOTE")]
    quotes: Vec<String>,
    /// Read the quotes from this file, or from standard input for `-`. It contains the output of `andante score
    /// --offers --json`, or one quote on each line.
    #[arg(long, short, conflicts_with = "quotes")]
    file: Option<PathBuf>,
    /// Claim for a hold-out group, whose listeners do not get the promotion. The tokens never bill.
    #[arg(long)]
    hold_out: bool,
    /// Count the placements for `andante lift`. Use it only if you hold out a share of all listeners, and this listener
    /// could have been one of them. --hold-out implies it.
    #[arg(long)]
    measures_lift: bool,
    /// The share of listeners that you hold out, such as 0.1. Give it for both groups, so that `andante lift` stays right
    /// with repeated hold-outs and after a change of the share. It implies --measures-lift.
    #[arg(long, value_name = "SHARE")]
    hold_out_share: Option<f64>,
    /// Shorten the time in which the placements can be billed, such as to 5m. They then have no late window, so a later
    /// play is free. Default: each campaign's hold time.
    #[arg(long = "hold", value_name = "TIME", value_parser = typed::milliseconds)]
    hold_ms: Option<u64>,
    /// The number of tracks in the slate. At most the cluster's promoted share of them is placed. Default: no limit.
    #[arg(long, value_name = "N", value_parser = typed::count)]
    slate_size: Option<u32>,
    /// The promoted tracks that the listener has had recently. They count toward the cluster's listener_cap.
    #[arg(long, value_name = "N", value_parser = typed::count)]
    promoted_recently: Option<u32>,
    #[command(flatten)]
    pub(crate) common: Common,
}

/// A quote, with the id of its track if the input has one.
#[derive(Debug, Clone, PartialEq)]
struct Quoted {
    quote: Vec<u8>,
    track_id: Option<String>,
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.common.json);
    let quoted = args.quoted()?;
    if quoted.is_empty() {
        output.result(&ClaimResponse::default(), |_| "there are no offers, so nothing was claimed".to_owned())?;
        return Ok(ExitCode::SUCCESS);
    }
    let request = ClaimRequest {
        history: None,
        quotes: quoted.iter().map(|quoted| quoted.quote.clone()).collect(),
        hold_out: args.hold_out,
        measures_lift: args.measures_lift,
        hold_out_share: args.hold_out_share.unwrap_or(0.0),
        hold_ms: args.hold_ms.unwrap_or(0),
        slate_size: args.slate_size.unwrap_or(0),
        promoted_recently: args.promoted_recently.unwrap_or(0),
        request_id: new_request_id(),
    };
    let response = args.common.client()?.claim(request).await?;
    output.result(&response, |response| describe(&quoted, &response.results))?;
    Ok(ExitCode::from(response.results.iter().map(|result| exit_code(result.status())).max().unwrap_or(0)))
}

impl Args {
    fn quoted(&self) -> anyhow::Result<Vec<Quoted>> {
        let read = match &self.file {
            Some(path) => {
                read_quotes(&read_bounded(path, FILE_BYTES_MAX)?).map_err(|why| format!("{}: {why}", path.display()))
            }
            None if !self.quotes.is_empty() => read_list(&self.quotes.join("\n")),
            None if stdin().is_terminal() => Err(NO_QUOTES.to_owned()),
            None => read_quotes(&read_bounded(Path::new("-"), FILE_BYTES_MAX)?),
        };
        read.map_err(|why| Failure::usage(why).into())
    }
}

/// Reads replies of Score or single offers as JSON, or a list of quotes.
fn read_quotes(text: &str) -> Result<Vec<Quoted>, String> {
    if !text.trim_start().starts_with(['{', '[']) {
        return read_list(text);
    }
    let document = Document::new(text);
    let mut quoted = Vec::new();
    for node in document.values()? {
        let offers = member(node, "offers")?.map_or_else(|| Ok(vec![node]), Node::items)?;
        for offer in offers {
            // An offer that protects a track has nothing to claim.
            if !member(offer, "protects")?.is_some_and(Node::is_true) {
                quoted.push(read_offer(offer)?);
            }
        }
    }
    Ok(quoted)
}

fn read_offer(offer: Node<'_>) -> Result<Quoted, String> {
    let line = offer.line();
    let Some(quote) = member(offer, "quote")? else {
        return Err(format!("line {line}: expected an offer or the output of `andante score --offers --json`"));
    };
    let quote = decode(&quote.text()?).map_err(|why| format!("line {line}: {why}"))?;
    Ok(Quoted { quote, track_id: member(offer, "track_id")?.map(Node::text).transpose()? })
}

fn member<'a>(object: Node<'a>, name: &str) -> Result<Option<Node<'a>>, String> {
    Ok(object.members()?.into_iter().find(|(key, _)| key == name).map(|(_, member)| member))
}

/// An empty list is an error, because it comes from an unset variable or from a command that has failed.
fn read_list(text: &str) -> Result<Vec<Quoted>, String> {
    let entries = value::list(text);
    // `jq` prints strings in quotation marks.
    let quotes = entries.iter().map(|entry| entry.trim_matches('"')).filter(|entry| !entry.is_empty());
    let quoted: Result<Vec<_>, String> =
        quotes.map(|text| Ok(Quoted { quote: decode(text)?, track_id: None })).collect();
    match quoted {
        Ok(quoted) if quoted.is_empty() => Err(NO_QUOTES.to_owned()),
        Ok(quoted) => Ok(quoted),
        Err(why) => Err(format!("{why}, or pipe in `andante score --offers --json`")),
    }
}

fn decode(text: &str) -> Result<Vec<u8>, String> {
    token_from_text(text).map_err(|_| format!("{text:?} is not a quote. Copy the whole quote from the offer"))
}

fn describe(quoted: &[Quoted], results: &[ClaimResult]) -> String {
    let lines = quoted.iter().zip(results).zip(1..).map(|((quoted, result), number): (_, usize)| {
        if let Some(placement) = &result.placement {
            return view::placement(placement);
        }
        let subject = quoted.track_id.clone().unwrap_or_else(|| format!("quote {number}"));
        format!("{}: {}", in_line(&subject), json::status_line(result.status(), &result.detail))
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// The command exits with the highest code of its results.
fn exit_code(status: ClaimStatus) -> u8 {
    match status {
        ClaimStatus::Placed => 0,
        ClaimStatus::Unavailable => UNAVAILABLE,
        // Every other status is a refusal, including those that are newer than this program.
        _ => REFUSED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::{Offer, Placement, ScoreResponse};

    fn quoted(quote: &[u8], track_id: Option<&str>) -> Quoted {
        Quoted { quote: quote.to_vec(), track_id: track_id.map(str::to_owned) }
    }

    #[test]
    fn quotes_are_read_from_replies_offers_and_lists() {
        let offer = |track: &str, quote| Offer { track_id: track.into(), quote, ..Default::default() };
        let reply = |offers: &[Offer]| {
            serde_json::to_string_pretty(&ScoreResponse { offers: offers.to_vec(), ..Default::default() }).unwrap()
        };
        let offers = [offer("a", vec![1, 2, 3]), offer("b", vec![0xfb, 0xff, 0, 1])];
        let two_replies = format!("{}\n{}", reply(&offers[..1]), reply(&offers[1..]));
        for text in [reply(&offers), two_replies, serde_json::to_string(&offers).unwrap()] {
            let expected = vec![quoted(&offers[0].quote, Some("a")), quoted(&offers[1].quote, Some("b"))];
            assert_eq!(read_quotes(&text), Ok(expected), "{text}");
        }
        for text in ["AQID\n-_8AAQ\n", "\"AQID\"\r\n\"-_8AAQ\"", "AQID, +/8AAQ=="] {
            let expected = vec![quoted(&offers[0].quote, None), quoted(&offers[1].quote, None)];
            assert_eq!(read_quotes(text), Ok(expected), "{text}");
        }
        assert_eq!(read_quotes(&reply(&[])), Ok(vec![]));
    }

    #[test]
    fn other_input_is_refused_with_what_to_do() {
        for (text, expected) in [
            ("\n", "no quote was given"),
            ("\"\"", "no quote was given"),
            ("┌───┐\n│ track", "or pipe in `andante score --offers --json`"),
            ("{\"results\": []}", "line 1: expected an offer or the output of `andante score --offers --json`"),
            ("{\"offers\": [\n{\"quote\": \"!\"}]}", "line 2: \"!\" is not a quote"),
            ("{\"offers\": true}", "line 1: expected a list"),
        ] {
            let error = read_quotes(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn each_result_names_its_track_or_its_quote_and_has_an_exit_code() {
        let placement = Placement {
            track_id: "a".into(),
            campaign: "c".into(),
            token: vec![1, 2, 3],
            price_micros: 20_000,
            placement_id: "p1".into(),
            ..Default::default()
        };
        let results = [
            ClaimResult { status: ClaimStatus::Placed.into(), placement: Some(placement), detail: String::new() },
            ClaimResult { status: ClaimStatus::Expired.into(), placement: None, detail: "score again".into() },
            ClaimResult { status: ClaimStatus::Unavailable.into(), ..Default::default() },
        ];
        let input = [quoted(&[], None), quoted(&[], Some("b")), quoted(&[], None)];
        insta::assert_snapshot!(describe(&input, &results), @"
        placement of a for campaign c at 0.02, billable until 1970-01-01T00:00:00Z
          token AQID
          id p1
        b: EXPIRED: score again
        quote 3: UNAVAILABLE
        ");
        assert_eq!(results.map(|result| exit_code(result.status())), [0, REFUSED, UNAVAILABLE]);
    }
}
