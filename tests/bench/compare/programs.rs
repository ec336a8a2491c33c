//! Several programs of Andante beside each other, such as a released one and a new one, or two build profiles.
//!
//! Each program runs one node. The nodes take turns, so all of them see the same rate and their campaigns stay active.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use andante_api::v1::{
    BuildSlateRequest, BuildSlateResponse, FinishSlateResponse, GetScoresRequest, GetScoresResponse,
};
use andante_tools::{
    bench::Mix,
    load::{CancellationToken, Flow, closed_loop, finish_request, own_slate_request},
};
use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use prost::{Message as _, bytes::Bytes};
use tonic::transport::Channel;

use super::{
    Args,
    cluster::Cluster,
    encoded::{BUILD_SLATE, call},
    feed::Reader,
    figures::{Figure, Row},
    scores::{PLACEMENTS_MIN, SAMPLE, Scored, mix, requests},
    turns,
};

/// The number of campaigns on a node that has many.
const MANY_CAMPAIGNS: usize = 100_000;
/// The callers that wake these campaigns up.
const WAKING_CALLERS: usize = 512;
/// The length of a round of warm-up. Such rounds repeat until the campaigns are active and have allowances.
const WARM_UP: Duration = Duration::from_secs(5);
const WARM_UPS_MAX: usize = 12;
/// The sides must agree on the number of placements within this share.
const PLACEMENTS_APART_MAX: f64 = 0.2;

/// The candidates of a short request and of a long one. Two fifths of them have a campaign.
const CANDIDATES: [usize; 2] = [50, 200];
const GET_SCORES: &str = "/andante.v1.SlateService/GetScores";
const FINISH_SLATE: &str = "/andante.v1.SlateService/FinishSlate";

/// On the last program, GetScores and FinishSlate together beside one BuildSlate.
pub(crate) async fn scores(args: &Args) -> anyhow::Result<Vec<Row>> {
    let program = args.programs.last().context("this comparison needs --programs")?;
    let mut rows = Vec::new();
    for candidates in CANDIDATES {
        let mut sides = Vec::new();
        for flow in [Flow::Slate, Flow::Scores] {
            sides.push(Side::start(program, Mix { candidates, promoted: candidates * 2 / 5, ..mix(flow) }).await?);
        }
        let name = |_| format!("{candidates} candidates, scores and a proposal beside one call: {}", program.display());
        rows.extend(measure(args, &sides, name).await?);
    }
    Ok(rows)
}

/// On each program, a node with many live campaigns beside one with the usual number.
pub(crate) async fn many(args: &Args) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for program in &args.programs {
        let many = Mix { campaigns: MANY_CAMPAIGNS, ..mix(Flow::Slate) };
        let sides = [Side::start(program, mix(Flow::Slate)).await?, Side::start(program, many).await?];
        for side in &sides {
            side.wake_campaigns().await?;
        }
        let name = |_| format!("a finished slate with 100,000 campaigns, beside 2,000: {}", program.display());
        rows.extend(measure(args, &sides, name).await?);
    }
    Ok(rows)
}

/// All programs answer the same requests for finished slates.
pub(crate) async fn slates(args: &Args) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for candidates in CANDIDATES {
        let mut sides = Vec::new();
        for program in &args.programs {
            sides.push(
                Side::start(program, Mix { candidates, promoted: candidates * 2 / 5, ..mix(Flow::Slate) }).await?,
            );
        }
        let name =
            |side: usize| format!("{candidates} candidates, a finished slate: {}", args.programs[side].display());
        rows.extend(measure(args, &sides, name).await?);
    }
    Ok(rows)
}

/// A node that records 1 % of its decisions beside one that does not.
pub(crate) async fn logged(args: &Args, program: &Path) -> anyhow::Result<Vec<Row>> {
    let sides = [Side::start(program, mix(Flow::Slate)).await?, Side::start(program, mix(Flow::Slate)).await?];
    let reader = Reader::start(&sides[1].node).await?;
    let rows = measure(args, &sides, |_| "50 candidates, a finished slate".into()).await?;
    ensure!(reader.stop().await?.decisions > 0, "no decision was logged");
    Ok(rows)
}

/// Returns one row for each side except the first, which is the baseline. `name` gets the position of the side.
async fn measure(args: &Args, sides: &[Side], name: impl Fn(usize) -> String) -> anyhow::Result<Vec<Row>> {
    let mut rows: Vec<Row> = (1..sides.len()).map(|side| Row::new(name(side))).collect();
    for _ in 0..WARM_UPS_MAX {
        round(sides, args.clients, WARM_UP).await?;
        if check(sides).await.is_ok() {
            break;
        }
    }
    for _ in 0..args.rounds {
        let figures = round(sides, args.clients, Duration::from_secs(args.seconds.into())).await?;
        check(sides).await?;
        rows.iter_mut().zip(&figures[1..]).for_each(|(row, figure)| row.add(*figure, figures[0]));
    }
    Ok(rows)
}

/// Checks that all sides do the work that is measured.
async fn check(sides: &[Side]) -> anyhow::Result<()> {
    let means = try_join_all(sides.iter().map(Side::placements)).await?;
    for mean in &means {
        let is_alike = (mean / means[0] - 1.0).abs() <= PLACEMENTS_APART_MAX;
        ensure!(*mean >= PLACEMENTS_MIN && is_alike, "the slates of the sides have {means:.2?} placements");
    }
    Ok(())
}

async fn round(sides: &[Side], clients: usize, length: Duration) -> anyhow::Result<Vec<Figure>> {
    let senders = sides.iter().map(|side| {
        let caller = side.caller.clone();
        let send = move |_, _| {
            let caller = caller.clone();
            async move { caller.request().await.map(drop) }
        };
        (&side.pids[..], send)
    });
    turns::round(&senders.collect::<Vec<_>>(), clients, length).await
}

/// One node with its campaigns, and the requests that it gets.
struct Side {
    caller: Arc<Caller>,
    pids: Vec<u32>,
    node: Cluster,
}

impl Side {
    async fn start(program: &Path, mix: Mix) -> anyhow::Result<Self> {
        let node = turns::node(program);
        let Scored { mut channels, pids, .. } = Scored::with_campaigns(&node, &mix).await?;
        // The requests repeat. Each campaign is a candidate in about twenty of them.
        let requests = requests(&mix, mix.campaigns as u64).iter().map(|it| Prepared::new(mix.flow, it)).collect();
        let caller = Arc::new(Caller { channel: channels.swap_remove(0), flow: mix.flow, requests, sent: 0.into() });
        Ok(Self { caller, pids, node })
    }

    /// Sends enough requests to give each of many campaigns an actor and an allowance. A slate waits for the first allowance of
    /// its winners, so this would take many minutes with the usual number of callers.
    async fn wake_campaigns(&self) -> anyhow::Result<()> {
        let caller = self.caller.clone();
        let send = move |_, _| {
            let caller = caller.clone();
            async move { caller.request().await.map(drop) }
        };
        closed_loop(WAKING_CALLERS, 2 * MANY_CAMPAIGNS as u64, CancellationToken::new(), send).await
    }

    /// The average placements of a slate.
    async fn placements(&self) -> anyhow::Result<f64> {
        let mut placements = 0;
        for _ in 0..SAMPLE {
            let reply = self.caller.request().await?;
            let slate = match self.caller.flow {
                Flow::Slate => BuildSlateResponse::decode(reply)?,
                Flow::Scores => FinishSlateResponse::decode(reply)?.slate.unwrap_or_default(),
            };
            placements += slate.placements().count();
        }
        Ok(placements as f64 / SAMPLE as f64)
    }
}

/// A request that lacks only its listener.
enum Prepared {
    Slate(Vec<u8>),
    Scores(Box<BuildSlateRequest>),
}

impl Prepared {
    fn new(flow: Flow, request: &BuildSlateRequest) -> Self {
        let request = BuildSlateRequest { listener_id: String::new(), ..request.clone() };
        match flow {
            Flow::Slate => Self::Slate(request.encode_to_vec()),
            Flow::Scores => Self::Scores(Box::new(own_slate_request(&request))),
        }
    }
}

struct Caller {
    channel: Channel,
    flow: Flow,
    requests: Vec<Prepared>,
    sent: AtomicUsize,
}

impl Caller {
    /// Gets the slate of a new listener, and returns the encoded reply of its last call.
    async fn request(&self) -> anyhow::Result<Bytes> {
        let number = self.sent.fetch_add(1, Ordering::Relaxed);
        let listener_id = format!("listener-{number}");
        match &self.requests[number % self.requests.len()] {
            Prepared::Slate(rest) => {
                // Two encoded messages in a row are read as one.
                let mut request = BuildSlateRequest { listener_id, ..Default::default() }.encode_to_vec();
                request.extend_from_slice(rest);
                call(&self.channel, BUILD_SLATE, request.into()).await
            }
            Prepared::Scores(own) => {
                let own = BuildSlateRequest { listener_id, ..(**own).clone() };
                let asked = GetScoresRequest { slate: Some(own.clone()), explain: false }.encode_to_vec();
                let scores = GetScoresResponse::decode(call(&self.channel, GET_SCORES, asked.into()).await?)?;
                call(&self.channel, FINISH_SLATE, finish_request(own, &scores).encode_to_vec().into()).await
            }
        }
    }
}
