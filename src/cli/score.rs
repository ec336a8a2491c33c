//! `andante score`.

use std::{path::PathBuf, process::ExitCode};

use super::{
    connect::{Common, new_request_id},
    failure::Failure,
    json, look,
    output::Output,
    spec_args::read_bounded,
    time, typed,
};
use andante_api::{
    json::token_to_text,
    v1::{Candidate, MissingReason, ScoreRequest, ScoreResponse},
};
use andante_files::{json::Document, value};

/// Largest request file.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Where tracks appear if neither an option nor the file says it.
const SURFACE: &str = "radio";

/// Options of `andante score`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante score --listener anna --market SE --candidate nl-01:0.9,other-7:1.4 --slots 1
  andante score --file request.json --json")]
pub(super) struct Args {
    /// A stable, pseudonymous id of the listener. Required unless --file is given.
    #[arg(long, required_unless_present = "file")]
    listener: Option<String>,
    /// Where the tracks will appear, such as radio, autoplay or mix. Default: radio.
    #[arg(long)]
    surface: Option<String>,
    /// The listener's country, as a two-letter code such as SE. Required unless --file is given.
    #[arg(long, required_unless_present = "file")]
    market: Option<String>,
    /// The candidate tracks, each with its relevance for this listener, such as t1:0.8,t2:0.3. Required unless --file
    /// is given.
    #[arg(
        long = "candidate",
        value_name = "TRACK:RELEVANCE,...",
        value_parser = candidates,
        required_unless_present = "file"
    )]
    candidates: Vec<Candidates>,
    /// The most placements that you want. Each placement has a token for `andante outcome`. Default: 0, which returns
    /// only scores and bills nothing.
    #[arg(long)]
    slots: Option<u32>,
    /// Shorten the time in which the placements can be billed, in milliseconds or with a unit such as 5m. Default: each
    /// campaign's hold time.
    #[arg(long, value_parser = typed::milliseconds)]
    hold_ms: Option<u64>,
    /// The name of the model that computed the relevances. Default: none.
    #[arg(long)]
    model: Option<String>,
    /// Read a ScoreRequest from this JSON file, or from standard input for `-`. Options override the file.
    #[arg(long, short)]
    file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) common: Common,
}

/// The candidates of one option.
#[derive(Debug, Clone, PartialEq)]
struct Candidates(Vec<Candidate>);

fn candidates(text: &str) -> Result<Candidates, String> {
    let candidates: Vec<Candidate> =
        value::list(text).iter().map(|entry| candidate(entry)).collect::<Result<_, _>>()?;
    if candidates.is_empty() { Err("expected TRACK:RELEVANCE, like t1:0.8".into()) } else { Ok(Candidates(candidates)) }
}

fn candidate(text: &str) -> Result<Candidate, String> {
    // The last colon: ids like spotify:track:x contain colons.
    let (track_id, relevance) =
        text.rsplit_once(':').ok_or_else(|| format!("{text:?} is not in the form TRACK:RELEVANCE, like t1:0.8"))?;
    Ok(Candidate { track_id: value::clean(track_id), relevance: value::decimal(relevance)? })
}

pub(super) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.common.json);
    let message = args.request()?;
    let answer = args.common.client()?.score(message).await?;
    output.result(&answer, describe)?;
    Ok(ExitCode::SUCCESS)
}

impl Args {
    fn request(&self) -> anyhow::Result<ScoreRequest> {
        let mut request = match &self.file {
            Some(path) => read_request(&read_bounded(path, FILE_BYTES_MAX)?)
                .map_err(|why| Failure::usage(format!("{}: {why}", path.display())))?,
            None => ScoreRequest::default(),
        };
        for (field, given) in [
            (&mut request.listener_id, &self.listener),
            (&mut request.surface, &self.surface),
            (&mut request.market, &self.market),
            (&mut request.model, &self.model),
        ] {
            if let Some(given) = given {
                *field = value::clean(given);
            }
        }
        if !self.candidates.is_empty() {
            request.candidates = self.candidates.iter().flat_map(|Candidates(list)| list.clone()).collect();
        }
        request.slots = self.slots.unwrap_or(request.slots);
        request.hold_ms = self.hold_ms.unwrap_or(request.hold_ms);
        if request.surface.is_empty() {
            request.surface = SURFACE.to_owned();
        }
        if request.request_id.is_empty() {
            request.request_id = new_request_id();
        }
        // Surfaces are written small, markets in capitals, whoever types them.
        request.surface = request.surface.to_lowercase();
        request.market = request.market.to_uppercase();
        Ok(request)
    }
}

fn read_request(text: &str) -> Result<ScoreRequest, String> {
    let document = Document::new(text);
    let requests = document.values()?;
    match requests[..] {
        [request] => json::record("ScoreRequest", request).map(|(request, _)| request),
        [] => Err("the file contains no request".to_owned()),
        [_, second, ..] => {
            Err(format!("line {}: a second request starts here, but the file may have only one", second.line()))
        }
    }
}

fn describe(response: &ScoreResponse) -> String {
    let mut table = look::table(["track", "score", "campaign"]);
    for score in &response.scores {
        table.add_row([score.track_id.clone(), format!("{:.4}", score.score), score.campaign.clone()]);
    }
    let mut lines = vec![table.to_string()];
    for p in &response.placements {
        lines.push(format!(
            "placement of {} for campaign {}, billable until {}\n  token {}",
            p.track_id,
            p.campaign,
            time::show(p.expires_ms),
            token_to_text(&p.token)
        ));
    }
    let coverage = response.coverage.clone().unwrap_or_default();
    lines.push(format!("{} of {} shards answered", coverage.shards_answered, coverage.shards_asked));
    lines.extend(coverage.missing.iter().map(|m| format!("  shard {}: {}", m.shard, why_missing(m.reason()))));
    lines.join("\n")
}

fn why_missing(reason: MissingReason) -> &'static str {
    match reason {
        MissingReason::Deadline => "no answer before the deadline",
        MissingReason::NoLeader => "no leader is known",
        MissingReason::Catalog => "this node has not caught up with the shard's campaigns yet",
        MissingReason::Unreachable => "the leader can't be reached",
        MissingReason::Overloaded => "the leader is overloaded",
        MissingReason::Unspecified => "the reason is unknown",
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use andante_api::v1;
    use andante_files::text;

    const PLAIN: &str = concat!(
        r#"{"listener_id": "anna", "surface": "mix", "market": "SE", "slots": 1, "hold_ms": 60000, "#,
        r#""model": "tower-3", "candidates": [{"track_id": "t-1", "relevance": 0.9}, "#,
        r#"{"track_id": "t-2", "relevance": 4}]}"#,
    );

    fn plain() -> ScoreRequest {
        let of = |track: &str, relevance| Candidate { track_id: track.into(), relevance };
        ScoreRequest {
            request_id: String::new(),
            listener_id: "anna".into(),
            surface: "mix".into(),
            market: "SE".into(),
            candidates: vec![of("t-1", 0.9), of("t-2", 4.0)],
            slots: 1,
            hold_ms: 60_000,
            model: "tower-3".into(),
        }
    }

    fn with(old: &str, new: &str) -> Vec<u8> {
        assert!(PLAIN.contains(old), "{old}");
        PLAIN.replace(old, new).into_bytes()
    }

    #[test]
    fn a_request_is_the_same_however_it_is_saved() {
        let mut variants = json::tests::saved(PLAIN);
        variants.extend([
            ("camelCase", with("listener_id", "listenerId")),
            ("camelCase of candidates", with("track_id", "trackId")),
            ("numbers as text", with("60000", "\"60000\"")),
            ("numbers of pandas", with("60000", "60000.0")),
            ("slots of pandas", with("\"slots\": 1", "\"slots\": 1.0")),
            ("exponent", with("60000", "6e4")),
            ("null", with("\"slots\"", "\"request_id\": null, \"slots\"")),
            ("relevance as text", with("0.9", "\"0.9\"")),
            ("decimal comma", with("0.9", "\"0,9\"")),
            ("relevance of pandas", with("4}", "4.0}")),
            ("relevance of Java", with("0.9", "9.0E-1")),
            ("spaces", with("\"t-1\"", "\" t-1 \"")),
            ("no-break space", with("\"SE\"", "\"SE\u{a0}\"")),
            ("escapes", with("anna", "\\u0061nna")),
        ]);
        assert!(variants.len() >= 25);
        for (variant, bytes) in variants {
            let read = text::decode(&bytes).and_then(|text| read_request(&text));
            assert_eq!(read, Ok(plain()), "{variant}");
        }
    }

    #[test]
    fn a_wrong_request_is_refused_with_line_and_field() {
        let cases = [
            (with("\"relevance\": 4", "\"score\": 4"), "line 1, candidates[1]: unknown field `score`"),
            (with(", \"relevance\": 4", ""), "line 1, candidates[1].relevance: the value is missing. Write a number"),
            (with("0.9", "\"high\""), "line 1, candidates[0].relevance: \"high\" is not a number like 0.5"),
            (with("60000", "-1"), "line 1, hold_ms: -1 is below 0"),
            (format!("{PLAIN}\n{PLAIN}").into_bytes(), "line 2: a second request"),
            (b"\n".to_vec(), "the file contains no request"),
            (b"track_id,relevance\n".to_vec(), "line 1: this is not valid JSON"),
        ];
        for (bytes, expected) in cases {
            let text = String::from_utf8(bytes).expect("is text");
            let error = read_request(&text).expect_err(&text);
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }

    #[derive(Debug, clap::Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    fn request(args: &[&str]) -> ScoreRequest {
        let cli = Cli::try_parse_from([&["cli"][..], args].concat()).expect("is right");
        let request = cli.args.request().expect("is right");
        assert!(request.request_id.starts_with("cli-"), "{request:?}");
        ScoreRequest { request_id: String::new(), ..request }
    }

    #[test]
    fn options_win_over_the_file() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, PLAIN).expect("writes");
        let path = file.path().to_str().expect("is text");
        let changed = |args: &[&str]| request(&[&["--file", path][..], args].concat());
        assert_eq!(changed(&[]), plain());
        assert_eq!(changed(&["--slots", "0"]), ScoreRequest { slots: 0, ..plain() });
        assert_eq!(changed(&["--surface", "radio"]), ScoreRequest { surface: "radio".into(), ..plain() });
        assert_eq!(changed(&["--hold-ms", "0"]), ScoreRequest { hold_ms: 0, ..plain() });
        assert_eq!(changed(&["--hold-ms", "5m"]), ScoreRequest { hold_ms: 300_000, ..plain() });
        assert_eq!(changed(&["--market", "no"]), ScoreRequest { market: "NO".into(), ..plain() });
        assert_eq!(changed(&["--listener", "ben"]), ScoreRequest { listener_id: "ben".into(), ..plain() });
        assert_eq!(changed(&["--model", ""]), ScoreRequest { model: String::new(), ..plain() });
        let candidates = vec![Candidate { track_id: "x".into(), relevance: 1.0 }];
        assert_eq!(changed(&["--candidate", "x:1"]), ScoreRequest { candidates, ..plain() });
    }

    #[test]
    fn options_alone_have_their_defaults() {
        let scored = request(&["--listener", "anna", "--market", "SE", "--candidate", "t-1:0.9, t-2:4"]);
        let expected = ScoreRequest { surface: "radio".into(), slots: 0, hold_ms: 0, model: String::new(), ..plain() };
        assert_eq!(scored, expected);
        assert!(Cli::try_parse_from(["cli", "--listener", "anna", "--market", "SE"]).is_err(), "without candidates");
    }

    #[test]
    fn candidates_are_tracks_with_their_relevance() {
        let of = |track: &str, relevance| Candidate { track_id: track.into(), relevance };
        for (text, expected) in [
            ("t1:0.5", vec![of("t1", 0.5)]),
            ("spotify:track:x:2", vec![of("spotify:track:x", 2.0)]),
            ("t1:0.9,t2:0.4", vec![of("t1", 0.9), of("t2", 0.4)]),
            (" t1 : 0.9 ; t2:1e-1,", vec![of("t1", 0.9), of("t2", 0.1)]),
        ] {
            assert_eq!(candidates(text), Ok(Candidates(expected)), "{text}");
        }
        for (text, cause) in [
            ("t1", "\"t1\" is not in the form TRACK:RELEVANCE, like t1:0.8"),
            ("t1:high", "\"high\" is not a number"),
            ("t1:0,9", "\"9\" is not in the form TRACK:RELEVANCE"),
            ("t1:NaN", "\"NaN\" is not a number"),
            (",", "expected TRACK:RELEVANCE"),
        ] {
            let error = candidates(text).expect_err(text);
            assert!(error.starts_with(cause), "{text}: {error}");
        }
    }

    #[test]
    fn an_answer_is_described_with_its_coverage() {
        let answer = ScoreResponse {
            scores: vec![v1::CandidateScore { track_id: "t1".into(), score: 0.25, campaign: "c".into() }],
            placements: vec![v1::Placement {
                track_id: "t1".into(),
                campaign: "c".into(),
                score: 0.25,
                token: vec![1, 2, 3],
                expires_ms: 0,
            }],
            coverage: Some(v1::Coverage {
                shards_asked: 2,
                shards_answered: 1,
                missing: vec![v1::MissingShard { shard: 4, reason: MissingReason::Deadline as i32 }],
            }),
        };
        insta::assert_snapshot!(describe(&answer), @"
        ┌───────────────────────────┐
        │ track   score    campaign │
        ╞═══════════════════════════╡
        │ t1      0.2500   c        │
        └───────────────────────────┘
        placement of t1 for campaign c, billable until 1970-01-01T00:00:00Z
          token AQID
        1 of 2 shards answered
          shard 4: no answer before the deadline
        ");
    }
}
