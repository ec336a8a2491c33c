//! `andante outcome`.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use andante_api::{
    json::token_from_text,
    v1::{OutcomeEvent, OutcomeKind, OutcomeStatus},
};
use andante_files::json::{Document, JsonError, Node};
use andante_formats::value;
use andante_ingest::{needs_length, read_outcomes};
use andante_ui_shared::{
    connect::Common,
    failure::{Failure, REFUSED, UNAVAILABLE, UNKNOWN_FATE},
    input::{read_bounded, refused},
    json,
    look::{counted, money},
    output::Output,
    typed,
};
use serde::Serialize;

/// The most that is read from standard input for `-`.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Shorter streams are rare: perhaps their length was told in seconds.
const SHORT_MS: u64 = 1_000;

/// Options of `andante outcome`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante outcome TOKEN --kind stream --length 3m --last
  andante outcome TOKEN --kind skip --length 12s --last
  andante outcome TOKEN --kind not-used
  andante score --file request.json --json | andante outcome - --kind impression
  andante outcome --file events.csv")]
pub(crate) struct Args {
    /// The tokens of the placements, as printed by `andante score`. With `-`, the command reads the --json output of
    /// `andante score` from standard input. Required unless --file is given.
    #[arg(required_unless_present = "file", value_name = "TOKEN")]
    tokens: Vec<String>,
    /// What happened to the placements. Required unless --file is given.
    #[arg(long, value_enum, ignore_case = true, required_unless_present = "file")]
    kind: Option<OutcomeKind>,
    /// How long the track was played, such as 187s or 3m. Required with --kind stream and with --last.
    #[arg(long = "length", value_name = "TIME")]
    #[arg(value_parser = typed::milliseconds, required_if_eq("kind", "stream"))]
    stream_ms: Option<u64>,
    /// Mark this as the last report of the play, with --length as its total length. If the play does not bill, its
    /// money is freed at once.
    #[arg(long)]
    last: bool,
    /// Mark the listener as new to the track's artist. It counts for the audience in reports if the play is a stream.
    #[arg(long, requires = "stream_ms")]
    new_listener: bool,
    /// Read the outcomes from a JSON, CSV or Parquet file with the fields token, kind, stream_ms, last and new_listener.
    /// Use `-` for standard input. One bad row refuses the whole file, so use `andante ingest` for a play log.
    #[arg(long, short, conflicts_with_all = ["tokens", "kind", "stream_ms", "last", "new_listener"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) common: Common,
}

#[derive(Debug, Serialize)]
struct Reported {
    results: Vec<Answer>,
}

#[derive(Debug, Serialize)]
struct Answer {
    status: OutcomeStatus,
    detail: String,
    billed_micros: u64,
    late: bool,
    placement_id: String,
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.common.json);
    let events = args.events()?;
    let short: Vec<Option<u64>> = events.iter().map(short_ms).collect();
    let reported = args.common.client()?.report(events).await?;
    if reported.is_empty() {
        output.note("the file contains no outcomes");
    }
    let exit = reported.iter().map(|result| exit_code(result.status)).max().unwrap_or(0);
    let is_recorded = |status: OutcomeStatus| status == OutcomeStatus::Recorded;
    let doubtful = reported.iter().zip(short).find_map(|(result, short)| short.filter(|_| is_recorded(result.status)));
    let billed_micros = reported.iter().fold(0_u64, |sum, result| sum.saturating_add(result.billed_micros));
    let [billed_late, unfunded] = [OutcomeStatus::Billed, OutcomeStatus::RefusedClosed]
        .map(|status| reported.iter().filter(|result| result.late && result.status == status).count() as u64);
    let results = reported
        .into_iter()
        .map(|r| Answer {
            status: r.status,
            detail: r.detail,
            billed_micros: r.billed_micros,
            late: r.late,
            placement_id: r.placement_id,
        })
        .collect();
    output.result(&Reported { results }, |reported| {
        let line = |result: &Answer| json::status_line(result.status, &result.detail);
        reported.results.iter().map(line).collect::<Vec<_>>().join("\n")
    })?;
    // The amount is a note, because scripts compare standard output with BILLED.
    if billed_micros > 0 {
        output.note(format_args!("billed {}", money(billed_micros)));
    }
    if billed_late > 0 {
        output.note(format_args!("{} billed late, after the hold time", counted(billed_late, "play")));
    }
    if unfunded > 0 {
        let plays = counted(unfunded, "late play");
        output.note(format_args!("{plays} counted as unfunded, because the budget or the daily cap had no money left"));
    }
    if let Some(ms) = doubtful {
        output.note(format_args!(
            "a stream of {ms} milliseconds was too short to be billed. If you meant seconds, report it again with {} ms",
            ms * 1_000
        ));
    }
    Ok(ExitCode::from(exit))
}

/// The length of a stream that is doubtfully short.
fn short_ms(event: &OutcomeEvent) -> Option<u64> {
    (event.kind() == OutcomeKind::Stream && (1..SHORT_MS).contains(&event.stream_ms)).then_some(event.stream_ms)
}

impl Args {
    fn events(&self) -> anyhow::Result<Vec<OutcomeEvent>> {
        let events: Result<Vec<_>, String> = match (&self.file, self.kind) {
            (Some(path), _) => return read_outcomes(path).map_err(refused),
            (None, Some(kind)) if self.stream_ms.is_none() && needs_length(kind, self.last) => {
                Err("--last needs the play's total length. Add --length".to_owned())
            }
            (None, Some(kind)) => {
                let kind = kind.into();
                let stream_ms = self.stream_ms.unwrap_or(0);
                let event =
                    |token| OutcomeEvent { token, kind, stream_ms, last: self.last, new_listener: self.new_listener };
                let tokens = match &self.tokens[..] {
                    [dash] if dash == "-" => slate_tokens(&read_bounded(Path::new("-"), FILE_BYTES_MAX)?),
                    typed => typed_tokens(typed),
                };
                let tokens = tokens.map_err(Failure::usage)?;
                tokens.iter().map(|token| token_from_text(token).map(event)).collect()
            }
            (None, None) => Err("--kind is missing".to_owned()),
        };
        events.map_err(|e| Failure::usage(e).into())
    }
}

/// Tokens of the command line: `jq` leaves the quotes of JSON, and a variable that is not set leaves nothing.
fn typed_tokens(typed: &[String]) -> Result<Vec<String>, String> {
    let tokens = typed.iter().flat_map(|tokens| value::list(tokens));
    let tokens: Vec<String> = tokens.map(|token| token.trim_matches('"').to_owned()).collect();
    if tokens.iter().all(String::is_empty) {
        return Err("the token is empty, so nothing was reported".to_owned());
    }
    Ok(tokens)
}

/// The tokens of the promoted tracks in the output of `andante score --json`.
fn slate_tokens(text: &str) -> Result<Vec<String>, String> {
    let document = Document::new(text);
    let read = || -> Result<Vec<String>, JsonError> {
        let mut tokens = Vec::new();
        for reply in document.values()? {
            let [tracks] = reply.fields(["tracks"])?;
            for track in tracks.map(Node::items).transpose()?.unwrap_or_default() {
                if let [Some(placement)] = track.fields(["placement"])?
                    && let Ok([Some(token)]) = placement.fields(["token"])
                {
                    tokens.push(token.text()?);
                }
            }
        }
        Ok(tokens)
    };
    let tokens = read().ok().filter(|tokens| !tokens.is_empty());
    tokens.ok_or_else(|| "standard input has no placement. Pipe in the output of `andante score --json`".to_owned())
}

/// The highest code of a report's results is the command's.
fn exit_code(status: OutcomeStatus) -> u8 {
    match status {
        OutcomeStatus::Billed | OutcomeStatus::Recorded | OutcomeStatus::Duplicate | OutcomeStatus::Released => 0,
        OutcomeStatus::RefusedClosed
        | OutcomeStatus::ClosedUnknown
        | OutcomeStatus::InvalidToken
        | OutcomeStatus::UnknownCampaign
        | OutcomeStatus::InvalidEvent => REFUSED,
        OutcomeStatus::Unavailable => UNAVAILABLE,
        OutcomeStatus::Unknown | OutcomeStatus::Unspecified => UNKNOWN_FATE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = r#"{"token": "-_8AAQ", "kind": "STREAM", "stream_ms": 187000}"#;
    const TABLE: &str = "token,kind,stream_ms\n-_8AAQ,STREAM,187000\n";

    fn event(kind: OutcomeKind, stream_ms: u64) -> OutcomeEvent {
        OutcomeEvent { token: vec![0xfb, 0xff, 0, 1], kind: kind.into(), stream_ms, last: false, new_listener: false }
    }

    fn read(bytes: &[u8]) -> Result<Vec<OutcomeEvent>, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, bytes).expect("writes");
        read_outcomes(file.path())
            .map_err(|error| error.to_string().replace(&format!("{}: ", file.path().display()), ""))
    }

    #[test]
    fn an_event_is_the_same_however_it_is_saved() {
        let mut variants = andante_testkit::texts::saved(PLAIN);
        let texts = [
            ("request", format!("{{\"events\": [{PLAIN}]}}")),
            ("camelCase", PLAIN.replace("stream_ms", "streamMs")),
            ("name of the contract", PLAIN.replace("\"STREAM\"", "\"OUTCOME_KIND_STREAM\"")),
            ("name of the flag", PLAIN.replace("\"STREAM\"", "\"stream\"")),
            ("standard base64", PLAIN.replace("-_8AAQ", "+/8AAQ==")),
            ("length as text", PLAIN.replace("187000", "\"187000\"")),
            ("length of pandas", PLAIN.replace("187000", "187000.0")),
            ("table", TABLE.to_owned()),
            ("table of Windows", format!("\u{feff}{}", TABLE.replace('\n', "\r\n"))),
            ("table with semicolons", TABLE.replace(',', ";")),
            ("table with tabs", TABLE.replace(',', "\t")),
            ("table with quotes", "\"token\",\"kind\",\"stream_ms\"\n\"-_8AAQ\",\"STREAM\",\"187000\"".to_owned()),
            ("table in another order", "Stream ms,Kind,Token\n187000,stream,-_8AAQ\n".to_owned()),
            ("table with empty rows", format!("{TABLE},,\n\n,,\n")),
            ("further field", PLAIN.replace('{', "{\"user\": \"anna\", ")),
            ("table with a title", format!("Plays of March\n\n{TABLE}")),
            ("table of pandas", ",token,kind,stream_ms\n0,-_8AAQ,STREAM,187000.0\n".to_owned()),
        ];
        variants.extend(texts.map(|(variant, text)| (variant, text.into_bytes())));
        assert!(variants.len() >= 25);
        for (variant, bytes) in variants {
            assert_eq!(read(&bytes), Ok(vec![event(OutcomeKind::Stream, 187_000)]), "{variant}");
        }
    }

    #[test]
    fn tokens_are_taken_from_the_placements_of_slates() {
        let slate = r#"{"tracks": [{"placement": null}, {"placement": {"token": "-_8AAQ"}}], "displaced": []}"#;
        assert_eq!(slate_tokens(slate), Ok(vec!["-_8AAQ".to_owned()]));
        assert_eq!(slate_tokens(&format!("{slate}\n{slate}")), Ok(vec!["-_8AAQ".to_owned(); 2]));
        for other in ["", "placement of a", r#"{"tracks": [{"placement": null}]}"#] {
            assert!(slate_tokens(other).is_err_and(|why| why.contains("andante score --json")), "{other}");
        }
    }

    #[test]
    fn many_events_keep_their_order() {
        let not_used = r#"{"token": "-_8AAQ", "kind": "not-used"}"#;
        for text in
            [format!("{PLAIN}\n\n{not_used}\n"), format!("[{PLAIN}, {not_used}]"), format!("{TABLE}-_8AAQ,Not used,\n")]
        {
            let expected = vec![event(OutcomeKind::Stream, 187_000), event(OutcomeKind::NotUsed, 0)];
            assert_eq!(read(text.as_bytes()), Ok(expected), "{text}");
        }
        assert_eq!(read(b"\n"), Ok(vec![]));
    }

    #[test]
    fn a_last_report_is_read_from_json_and_from_tables() {
        let table = |cell: &str| format!("token,kind,stream_ms,Last\n-_8AAQ,STREAM,187000,{cell}\n");
        for (text, last) in [
            (PLAIN.replace('}', ", \"last\": true}"), true),
            (PLAIN.replace('}', ", \"last\": null}"), false),
            (table("TRUE"), true),
            (table("1"), true),
            (table("False"), false),
            (table("0"), false),
            (table(""), false),
        ] {
            let expected = OutcomeEvent { last, ..event(OutcomeKind::Stream, 187_000) };
            assert_eq!(read(text.as_bytes()), Ok(vec![expected]), "{text}");
        }
    }

    #[test]
    fn a_new_listener_is_read_in_any_spelling() {
        let table = |column: &str| format!("token,kind,stream_ms,{column}\n-_8AAQ,STREAM,187000,yes\n");
        let json = PLAIN.replace('}', ", \"new_listener\": true}");
        for text in [json, table("new_listener"), table("New listener"), table("newListener")] {
            let expected = OutcomeEvent { new_listener: true, ..event(OutcomeKind::Stream, 187_000) };
            assert_eq!(read(text.as_bytes()), Ok(vec![expected]), "{text}");
        }
    }

    #[test]
    fn a_wrong_event_is_refused_with_line_and_field() {
        let without_length = PLAIN.replace(", \"stream_ms\": 187000", "");
        for (text, expected) in [
            (
                format!("{PLAIN}\n{without_length}"),
                "line 2, stream_ms: the value is missing. Write the stream's length",
            ),
            (format!("{TABLE}-_8AAQ,STREAM,\n"), "line 3, stream_ms: the value is missing"),
            ("token,kind,last\nAQID,SKIP,true\n".to_owned(), "line 2, stream_ms: the value is missing"),
            ("token,kind,last\nAQID,SKIP,maybe\n".to_owned(), "line 2, last: \"maybe\" has the wrong type"),
            (format!("{TABLE}-_8AAQ,BOUGHT,\n"), "line 3, kind: \"BOUGHT\" is unknown. Write one of IMPRESSION, "),
            (format!("{TABLE}-_8AAQ,SKIP\n"), "line 3: expected 3 fields as in the header, got 2"),
            (format!("{TABLE},SKIP,\n"), "line 3, token: the value is missing"),
            ("token,kind,seconds\nAQID,STREAM,187\n".to_owned(), "line 2, stream_ms: the value is missing"),
            (r#"{"token": "AQID"}"#.to_owned(), "line 1, kind: the value is missing. Write one of"),
            (
                r#"{"token": "AQID", "kind": "UNSPECIFIED"}"#.to_owned(),
                "line 1, kind: the value is missing. Write one of",
            ),
            (r#"{"token": "!", "kind": "SKIP"}"#.to_owned(), "line 1: \"!\" is not a token"),
            (PLAIN.replace("187000", "\"3:07\""), "line 1, stream_ms: \"3:07\" is not a whole number"),
            (PLAIN.replace("187000", "187.5"), "line 1, stream_ms: 187.5 is not a whole number"),
        ] {
            let error = read(text.as_bytes()).expect_err(&text);
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }

    #[test]
    fn typed_tokens_lose_their_quotes_and_are_never_nothing() {
        let typed = |text: &str| typed_tokens(&[text.to_owned()]);
        assert_eq!(typed("\"-_8AAQ\", AQID"), Ok(vec!["-_8AAQ".to_owned(), "AQID".to_owned()]));
        for empty in ["", " ", "\"\""] {
            assert!(typed(empty).is_err(), "{empty:?}");
        }
    }

    #[test]
    fn lengths_that_may_be_seconds_are_noticed() {
        assert_eq!(short_ms(&event(OutcomeKind::Stream, 187)), Some(187));
        for (kind, ms) in [(OutcomeKind::Stream, 187_000), (OutcomeKind::Stream, 0), (OutcomeKind::Skip, 187)] {
            assert_eq!(short_ms(&event(kind, ms)), None, "{kind:?} {ms}");
        }
    }

    #[test]
    fn the_exit_code_says_whether_to_repeat() {
        assert_eq!(exit_code(OutcomeStatus::Billed), 0);
        assert_eq!(exit_code(OutcomeStatus::Duplicate), 0);
        assert_eq!(exit_code(OutcomeStatus::InvalidToken), REFUSED);
        assert_eq!(exit_code(OutcomeStatus::Unavailable), UNAVAILABLE);
        assert_eq!(exit_code(OutcomeStatus::Unknown), UNKNOWN_FATE);
    }
}
