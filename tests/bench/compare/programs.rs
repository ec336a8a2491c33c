//! Several programs of Andante beside each other, such as a released one and a new one, or two build profiles.
//!
//! Each program runs one node. The nodes take turns, so all of them see the same rate and their campaigns stay active.

use std::{path::Path, sync::Arc, time::Duration};

use andante_api::v1::{
    BuildSlateRequest, BuildSlateResponse, CampaignSpec, FinishSlateResponse, GetScoresRequest, GetScoresResponse,
};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::{
    bench::Mix,
    load::{Flow, finish_request, own_slate_request},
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
    scores::{HOUR_MS, PLACEMENTS, Scored, mix},
    turns,
};

/// The number of campaigns on a node that has many.
const MANY_CAMPAIGNS: usize = 100_000;
/// The length of a round of warm-up. Such rounds repeat until the campaigns are active and have allowances.
const WARM_UP: Duration = Duration::from_secs(5);
const WARM_UPS_MAX: usize = 12;
/// The requests whose replies are checked after each round.
const SAMPLE: u64 = 32;
/// A node must give this share of the placements that the requests could get. A node that gives fewer would
/// look fast.
const SERVED_SHARE_MIN: f64 = 0.95;

/// The candidates of the usual request, and of the largest one.
const CANDIDATES: [usize; 2] = [50, 500];
const GET_SCORES: &str = "/andante.v1.SlateService/GetScores";
const FINISH_SLATE: &str = "/andante.v1.SlateService/FinishSlate";

/// On the last program, GetScores and FinishSlate together beside one BuildSlate.
pub(crate) async fn scores(args: &Args) -> anyhow::Result<Vec<Row>> {
    let program = args.programs.last().context("this comparison needs --programs")?;
    let mut rows = Vec::new();
    for candidates in CANDIDATES {
        let mut sides = Vec::new();
        for flow in [Flow::Slate, Flow::Scores] {
            sides.push(Side::start(program, Mix { candidates, ..mix(flow) }).await?);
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
            sides.push(Side::start(program, Mix { candidates, ..mix(Flow::Slate) }).await?);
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
        if try_join_all(sides.iter().map(Side::check)).await.is_ok() {
            break;
        }
    }
    for _ in 0..args.rounds {
        let figures = round(sides, args.clients, Duration::from_secs(args.seconds.into())).await?;
        try_join_all(sides.iter().map(Side::check)).await?;
        rows.iter_mut().zip(&figures[1..]).for_each(|(row, figure)| row.add(*figure, figures[0]));
    }
    Ok(rows)
}

async fn round(sides: &[Side], clients: usize, length: Duration) -> anyhow::Result<Vec<Figure>> {
    let senders = sides.iter().map(|side| {
        let caller = side.caller.clone();
        let send = move |_, number| {
            let caller = caller.clone();
            async move { caller.request(number).await.map(drop) }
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
        let end_ms = SystemClock::default().now_ms() + HOUR_MS;
        // The default limits would leave few placements, because the same listeners return again and again.
        node.command(0, &["cluster", "settings", "--set=listener_cost_limit=0"]);
        let specs = mix.specs(end_ms).into_iter().map(|spec| CampaignSpec { frequency_cap: Some(0), ..spec });
        let Scored { mut channels, pids, .. } = Scored::with_specs(&node, specs.collect()).await?;
        // The requests repeat. Each campaign is a candidate in about twenty of them.
        let requests = (0..mix.campaigns as u64).map(|number| Prepared::new(mix.flow, &mix.request(number))).collect();
        let caller = Arc::new(Caller { channel: channels.swap_remove(0), flow: mix.flow, requests });
        Ok(Self { caller, pids, node })
    }

    /// Checks that the node does the work that is measured.
    async fn check(&self) -> anyhow::Result<()> {
        let mut placements = 0;
        for number in 0..SAMPLE {
            let reply = self.caller.request(number).await?;
            let slate = match self.caller.flow {
                Flow::Slate => BuildSlateResponse::decode(reply)?,
                Flow::Scores => FinishSlateResponse::decode(reply)?.slate.unwrap_or_default(),
            };
            placements += slate.placements().count();
        }
        let mean = placements as f64 / SAMPLE as f64;
        ensure!(
            mean >= SERVED_SHARE_MIN * PLACEMENTS as f64,
            "{} gave only {mean:.1} of {PLACEMENTS} placements",
            self.node.members[0].binary.display()
        );
        Ok(())
    }
}

/// A request whose first message is encoded.
enum Prepared {
    Slate(Bytes),
    Scores { asked: Bytes, own: Box<BuildSlateRequest> },
}

impl Prepared {
    fn new(flow: Flow, request: &BuildSlateRequest) -> Self {
        if flow == Flow::Slate {
            return Self::Slate(request.encode_to_vec().into());
        }
        let own = own_slate_request(request);
        let asked = GetScoresRequest { slate: Some(own.clone()), explain: false };
        Self::Scores { asked: asked.encode_to_vec().into(), own: Box::new(own) }
    }
}

struct Caller {
    channel: Channel,
    flow: Flow,
    requests: Vec<Prepared>,
}

impl Caller {
    /// Gets one slate, and returns the encoded reply of its last call.
    async fn request(&self, number: u64) -> anyhow::Result<Bytes> {
        match &self.requests[number as usize % self.requests.len()] {
            Prepared::Slate(request) => call(&self.channel, BUILD_SLATE, request.clone()).await,
            Prepared::Scores { asked, own } => {
                let scores = GetScoresResponse::decode(call(&self.channel, GET_SCORES, asked.clone()).await?)?;
                let finish = finish_request((**own).clone(), &scores);
                call(&self.channel, FINISH_SLATE, finish.encode_to_vec().into()).await
            }
        }
    }
}
