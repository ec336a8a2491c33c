//! `andante score`.

mod request_file;
mod slate_view;
mod view;

use std::{path::PathBuf, process::ExitCode};

use andante_api::v1::{BuildSlateRequest, FinishSlateRequest, GetScoresRequest};
use andante_client::CallError;
use andante_formats::value;
use andante_ui_shared::{
    connect::Common,
    failure::Failure,
    input::read_bounded,
    output::Output,
    score::{Candidates, candidates, completed},
    typed,
    wording::Wording,
};

use self::{request_file::read_request, slate_view::Shown};

/// Largest request file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Options of `andante score`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante score --listener anna --market SE --candidate nl-01:0.9,other-7:1.1 --slate-length 1
  andante score --listener anna --market SE --candidate seed:2,b:1,nl-01:0.9 --slate-length 2 --own-slate --pinned seed
  andante score --listener anna --market SE --candidate nl-01:0.9,other-7:1.4 --slate-length 1 --scores
  andante score --listener anna --market SE --candidate other-7:1.1,nl-01:0.9 --slate-length 1 --proposal nl-01
  andante score --listener anna --market SE --candidate nl-01:0.9,other-7:1.4 --slate-length 1 --explain
  andante score --file request.json --json")]
#[command(group = clap::ArgGroup::new("own").multiple(true))]
pub(crate) struct Args {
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
    /// Get the finished slate of --slate-length tracks, as a ranker does. Each promoted track has a token for `andante
    /// outcome`, and its price is reserved. This is the default.
    #[arg(long, conflicts_with_all = ["scores", "explain", "proposal"])]
    build_slate: bool,
    /// Treat the first --slate-length candidates as your slate, which keeps its order.
    #[arg(long, group = "own")]
    own_slate: bool,
    /// The tracks of your own slate that promotion must not displace.
    #[arg(long = "pinned", value_name = "TRACK,...", value_delimiter = ',', requires = "own")]
    pinned_track_ids: Vec<String>,
    /// Show each candidate's score instead of a slate. A score of 0.25 asks your model to treat the track as 25 % more
    /// relevant. A protected track must stay if your own slate has it. This changes nothing in the cluster.
    #[arg(long)]
    scores: bool,
    /// Also show what each campaign decides about its tracks, and why. It implies --scores.
    #[arg(long)]
    explain: bool,
    /// Finish the slate that your model has built with the scores. Only a track that it adds to your own slate can get a
    /// token. It implies --own-slate.
    #[arg(long, value_name = "TRACK,...", value_delimiter = ',', group = "own")]
    #[arg(conflicts_with_all = ["scores", "explain"])]
    proposal: Vec<String>,
    /// The listener's group in your experiment, from 0 to 65535. Default: 0, which means no experiment.
    #[arg(long)]
    arm: Option<u16>,
    /// The number of tracks that you will play. Campaigns bid only to move tracks into that slate. Required unless
    /// the file has it.
    #[arg(long, value_name = "N", value_parser = typed::count)]
    slate_length: Option<u32>,
    /// Do not promote the candidates down to this rank, because the listener would soon hear them anyway.
    #[arg(long, value_name = "RANK", value_parser = typed::count)]
    organic_depth: Option<u32>,
    /// The promoted tracks that the listener has had recently. They count toward the cluster's listener_cap.
    #[arg(long, value_name = "N", value_parser = typed::count)]
    promoted_recently: Option<u32>,
    /// Tracks that the listener has skipped. They are not promoted.
    #[arg(long = "skipped", value_name = "TRACK,...", value_delimiter = ',')]
    skipped_track_ids: Vec<String>,
    /// The name of the model that computed the relevances. Default: none.
    #[arg(long)]
    model: Option<String>,
    /// Read a BuildSlateRequest from this JSON file, or from standard input for `-`. Options override the file. Its
    /// `history` has the listener's promotions for the frequency caps, as the lists `campaigns` and `times_ms`.
    #[arg(long, short)]
    file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) common: Common,
}

pub(crate) async fn run(args: Args, wording: Wording) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.common.json);
    let request = args.request()?;
    if request.slate_length == 0 {
        return Err(Failure::usage("the number of tracks that you will play is missing. Add --slate-length").into());
    }
    let failure = |error: CallError| Failure::from(error).worded(&wording);
    let slate = match args.call(request)? {
        Call::Scores(request) => {
            let response = args.common.client()?.get_scores(&request).await.map_err(failure)?;
            output.result(&response, |_| view::describe(&request, &response))?;
            return Ok(ExitCode::SUCCESS);
        }
        Call::Build(request) => args.common.client()?.request_slate(&request).await.map_err(failure)?,
        Call::Finish(request) => {
            args.common.client()?.finish_slate(&request).await.map_err(failure)?.slate.unwrap_or_default()
        }
    };
    output.result(&Shown::of(&slate), Shown::describe)?;
    Ok(ExitCode::SUCCESS)
}

/// The call that the options select.
#[derive(Debug, PartialEq)]
pub(crate) enum Call {
    Build(BuildSlateRequest),
    Scores(GetScoresRequest),
    Finish(FinishSlateRequest),
}

impl Args {
    pub(crate) fn call(&self, request: BuildSlateRequest) -> Result<Call, Failure> {
        if self.scores || self.explain {
            return Ok(Call::Scores(GetScoresRequest { slate: Some(request), explain: self.explain }));
        }
        if self.proposal.is_empty() {
            return Ok(Call::Build(request));
        }
        let candidates = view::candidates(&request);
        let mut proposal = Vec::new();
        for track in &self.proposal {
            let track = value::clean(track);
            let Some(position) = candidates.iter().position(|(track_id, _)| **track_id == track) else {
                return Err(Failure::usage(format!("--proposal has the track {track:?}, which is not a candidate")));
            };
            proposal.push(position as u32);
        }
        Ok(Call::Finish(FinishSlateRequest { slate: Some(request), proposal, seed: 0 }))
    }

    pub(crate) fn request(&self) -> anyhow::Result<BuildSlateRequest> {
        let mut request = match &self.file {
            Some(path) => read_request(&read_bounded(path, FILE_BYTES_MAX)?)
                .map_err(|why| Failure::usage(format!("{}: {why}", path.display())))?,
            None => BuildSlateRequest::default(),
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
            (request.track_ids, request.relevances) = (Vec::new(), Vec::new());
        }
        request.arm = self.arm.map_or(request.arm, u32::from);
        request.slate_length = self.slate_length.unwrap_or(request.slate_length);
        request.organic_depth = self.organic_depth.unwrap_or(request.organic_depth);
        request.promoted_recently = self.promoted_recently.unwrap_or(request.promoted_recently);
        if !self.skipped_track_ids.is_empty() {
            request.skipped_track_ids = self.skipped_track_ids.iter().map(|track| value::clean(track)).collect();
        }
        if !self.pinned_track_ids.is_empty() {
            request.pinned_track_ids = self.pinned_track_ids.iter().map(|track| value::clean(track)).collect();
        }
        request.own_slate |= self.own_slate || !self.proposal.is_empty();
        Ok(completed(request))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use andante_api::v1::Candidate;
    use andante_formats::text;

    const PLAIN: &str = concat!(
        r#"{"listener_id": "anna", "surface": "mix", "market": "SE", "slate_length": 1, "arm": 60000, "#,
        r#""model": "tower-3", "candidates": [{"track_id": "t-1", "relevance": 0.9}, "#,
        r#"{"track_id": "t-2", "relevance": 4}]}"#,
    );

    fn plain() -> BuildSlateRequest {
        let of = |track: &str, relevance| Candidate { track_id: track.into(), relevance };
        BuildSlateRequest {
            listener_id: "anna".into(),
            surface: "mix".into(),
            market: "SE".into(),
            candidates: vec![of("t-1", 0.9), of("t-2", 4.0)],
            slate_length: 1,
            arm: 60_000,
            model: "tower-3".into(),
            ..Default::default()
        }
    }

    fn with(old: &str, new: &str) -> Vec<u8> {
        assert!(PLAIN.contains(old), "{old}");
        PLAIN.replace(old, new).into_bytes()
    }

    #[test]
    fn a_request_is_the_same_however_it_is_saved() {
        let mut variants = andante_testkit::texts::saved(PLAIN);
        variants.extend([
            ("camelCase", with("listener_id", "listenerId")),
            ("camelCase of candidates", with("track_id", "trackId")),
            ("numbers as text", with("60000", "\"60000\"")),
            ("numbers of pandas", with("60000", "60000.0")),
            ("length of pandas", with("\"slate_length\": 1", "\"slate_length\": 1.0")),
            ("exponent", with("60000", "6e4")),
            ("null", with("\"slate_length\"", "\"request_id\": null, \"slate_length\"")),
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
            (with("60000", "-1"), "line 1, arm: -1 is below 0"),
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

    fn request(args: &[&str]) -> BuildSlateRequest {
        let cli = Cli::try_parse_from([&["cli"][..], args].concat()).expect("is right");
        let request = cli.args.request().expect("is right");
        assert!(request.request_id.starts_with("cli-"), "{request:?}");
        BuildSlateRequest { request_id: String::new(), ..request }
    }

    #[test]
    fn options_win_over_the_file() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, PLAIN).expect("writes");
        let path = file.path().to_str().expect("is text");
        let changed = |args: &[&str]| request(&[&["--file", path][..], args].concat());
        assert_eq!(changed(&[]), plain());
        assert_eq!(changed(&["--slate-length", "2"]), BuildSlateRequest { slate_length: 2, ..plain() });
        assert_eq!(changed(&["--surface", "radio"]), BuildSlateRequest { surface: "radio".into(), ..plain() });
        assert_eq!(changed(&["--market", "no"]), BuildSlateRequest { market: "NO".into(), ..plain() });
        assert_eq!(changed(&["--listener", "ben"]), BuildSlateRequest { listener_id: "ben".into(), ..plain() });
        assert_eq!(changed(&["--model", ""]), BuildSlateRequest { model: String::new(), ..plain() });
        let candidates = vec![Candidate { track_id: "x".into(), relevance: 1.0 }];
        assert_eq!(changed(&["--candidate", "x:1"]), BuildSlateRequest { candidates, ..plain() });
    }

    #[test]
    fn options_alone_have_their_defaults() {
        let scored = request(&["--listener", "anna", "--market", "SE", "--candidate", "t-1:0.9, t-2:4"]);
        let expected =
            BuildSlateRequest { surface: "radio".into(), slate_length: 0, arm: 0, model: String::new(), ..plain() };
        assert_eq!(scored, expected);
        assert!(Cli::try_parse_from(["cli", "--listener", "anna", "--market", "SE"]).is_err(), "without candidates");
    }

    fn call(options: &str) -> Result<Call, String> {
        let line = format!("cli --listener anna --market SE --candidate a:1,b:0.9,c:-0.003 --slate-length 2 {options}");
        let args = Cli::try_parse_from(line.split_whitespace()).map_err(|error| error.to_string())?.args;
        args.call(args.request().expect("is right")).map_err(|failure| failure.to_string())
    }

    #[test]
    fn the_options_select_one_call() {
        assert!(matches!(call(""), Ok(Call::Build(request)) if !request.own_slate));
        assert!(
            matches!(call("--own-slate --pinned a"), Ok(Call::Build(request)) if request.pinned_track_ids == ["a"])
        );
        assert!(matches!(call("--scores --own-slate"), Ok(Call::Scores(request)) if !request.explain));
        assert!(matches!(call("--explain"), Ok(Call::Scores(request)) if request.explain));
        let Ok(Call::Finish(request)) = call("--proposal c,a --pinned a") else { panic!("finishes the slate") };
        assert_eq!((request.proposal, request.slate.expect("is set").own_slate), (vec![2, 0], true));
        for (options, expected) in [
            ("--proposal a,x", "\"x\", which is not a candidate"),
            ("--proposal a,c --explain", "cannot be used with"),
            ("--build-slate --scores", "cannot be used with"),
            ("--pinned a", "--own-slate"),
            ("--arm 65536", "65536"),
        ] {
            let error = call(options).expect_err(options);
            assert!(error.contains(expected), "{options}: {error}");
        }
    }

    #[test]
    fn a_file_may_have_a_history_but_no_field_of_another_call() {
        let request = read_request(r#"{"history": {"campaigns": ["c"], "times_ms": [1]}}"#).expect("is right");
        assert_eq!(request.history.expect("is kept").campaigns, ["c"]);
        for field in ["slots", "offers", "dry_run", "cutoff"] {
            let error = read_request(&format!("{{\"{field}\": 1}}")).expect_err(field);
            assert!(error.contains(&format!("unknown field `{field}`")), "{error}");
        }
    }

    #[test]
    fn typed_candidates_replace_the_packed_lists_of_a_file() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, r#"{"trackIds": ["t"], "relevances": [0.5], "ownSlate": true, "arm": 2}"#)
            .expect("writes");
        let path = file.path().to_str().expect("is text");
        assert_eq!(request(&["--file", path]).track_ids, ["t"]);
        let asked = request(&["--file", path, "--candidate", "x:1"]);
        assert_eq!((asked.own_slate, asked.arm, asked.track_ids, asked.relevances), (true, 2, vec![], vec![]));
        assert_eq!(asked.candidates, [Candidate { track_id: "x".into(), relevance: 1.0 }]);
    }
}
