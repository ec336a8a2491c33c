//! Several programs of Andante beside each other, such as a released one and a new one, or two build profiles.
//!
//! Each program runs one node. The nodes take turns, so all of them see the same rate and their campaigns stay active.

use std::{path::Path, sync::Arc, time::Duration};

use andante_api::v1::{
    BuildSlateRequest, BuildSlateResponse, ClaimRequest, ClaimResponse, ScoreRequest, ScoreResponse,
};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::{bench::Mix, load::Flow};
use anyhow::ensure;
use futures::future::try_join_all;
use prost::{Message as _, bytes::Bytes};
use tonic::transport::Channel;

use super::{
    Args,
    cluster::Cluster,
    encoded::{BUILD_SLATE, CLAIM, SCORE, call, quotes},
    feed::Reader,
    figures::{Figure, Row},
    scores::{HOUR_MS, Scored, mix},
    turns,
};

/// The number of campaigns on a node that has many.
const MANY_CAMPAIGNS: usize = 100_000;
/// The length of a round of warm-up. Such rounds repeat until the campaigns are active and have allowances.
const WARM_UP: Duration = Duration::from_secs(5);
const WARM_UPS_MAX: usize = 12;
/// The requests whose replies are checked after each round.
const SAMPLE: u64 = 32;
/// A node must give this share of the offers and placements that the requests could get. A node that gives fewer would
/// look fast.
const SERVED_SHARE_MIN: f64 = 0.95;

/// All programs answer the same requests for offers.
pub(crate) async fn offers(args: &Args) -> anyhow::Result<Vec<Row>> {
    let large = Mix { candidates: 500, placements: 0, ..mix(Flow::Offers) };
    let mut rows = Vec::new();
    for (what, mix) in [("500 candidates, offers", large), ("50 candidates, offers and five claims", mix(Flow::Offers))]
    {
        let mut sides = Vec::new();
        for program in &args.programs {
            sides.push(Side::start(program, mix.clone()).await?);
        }
        rows.extend(measure(args, &sides, |side| format!("{what}: {}", args.programs[side].display())).await?);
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
    let mut sides = Vec::new();
    for program in &args.programs {
        sides.push(Side::start(program, mix(Flow::Slate)).await?);
    }
    measure(args, &sides, |side| format!("50 candidates, a finished slate: {}", args.programs[side].display())).await
}

/// A node that records 1 % of its decisions beside one that does not.
pub(crate) async fn logged(args: &Args, program: &Path) -> anyhow::Result<Vec<Row>> {
    let sides = [Side::start(program, mix(Flow::Offers)).await?, Side::start(program, mix(Flow::Offers)).await?];
    let reader = Reader::start(&sides[1].node).await?;
    let rows = measure(args, &sides, |_| "50 candidates, offers and five claims".into()).await?;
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
    mix: Mix,
    pids: Vec<u32>,
    node: Cluster,
}

/// The averages of some replies.
#[derive(Default)]
struct Sample {
    offers: f64,
    placements: f64,
}

impl Side {
    async fn start(program: &Path, mix: Mix) -> anyhow::Result<Self> {
        let node = turns::node(program);
        let end_ms = SystemClock::default().now_ms() + HOUR_MS;
        let Scored { mut channels, pids, .. } = Scored::with_specs(&node, mix.specs(end_ms)).await?;
        let method = if mix.flow == Flow::Slate { BUILD_SLATE } else { SCORE };
        let encode = |request: ScoreRequest| match method {
            BUILD_SLATE => BuildSlateRequest::like(request).encode_to_vec(),
            _ => request.encode_to_vec(),
        };
        // The requests repeat. Each campaign is a candidate in about twenty of them.
        let requests = (0..mix.campaigns as u64).map(|number| encode(mix.request(number)).into()).collect();
        let claims = if mix.flow == Flow::Offers { mix.placements as usize } else { 0 };
        let caller = Arc::new(Caller { channel: channels.swap_remove(0), method, requests, claims });
        Ok(Self { caller, mix, pids, node })
    }

    async fn sample(&self) -> anyhow::Result<Sample> {
        let mut sample = Sample::default();
        let share = |count: usize| count as f64 / SAMPLE as f64;
        for number in 0..SAMPLE {
            let [scored, claimed] = self.caller.request(number).await?;
            if self.mix.flow == Flow::Slate {
                sample.placements += share(BuildSlateResponse::decode(scored)?.placements().count());
                continue;
            }
            let scored = ScoreResponse::decode(scored)?;
            let claimed = ClaimResponse::decode(claimed)?;
            let claimed = claimed.results.iter().filter(|result| result.placement.is_some());
            sample.offers += share(scored.offers.len());
            sample.placements += share(claimed.count());
        }
        Ok(sample)
    }

    /// Checks that the node does the work that is measured.
    async fn check(&self) -> anyhow::Result<()> {
        let Sample { offers, placements } = self.sample().await?;
        let Mix { flow, slate_length, .. } = self.mix;
        // At least half of a slate's tracks must get an offer.
        let offers_due = f64::from(slate_length) / 2.0;
        let all_offers = if flow == Flow::Offers { offers_due } else { 0.0 };
        let all_placements = f64::from(self.mix.placements);
        ensure!(
            offers >= SERVED_SHARE_MIN * all_offers && placements >= SERVED_SHARE_MIN * all_placements,
            "{} gave only {offers:.1} of {all_offers} offers and {placements:.1} of {all_placements} placements",
            self.node.members[0].binary.display()
        );
        Ok(())
    }
}

struct Caller {
    channel: Channel,
    method: &'static str,
    requests: Vec<Bytes>,
    /// The number of offers that each request claims.
    claims: usize,
}

impl Caller {
    /// Sends one request and claims its first offers. Returns both replies. The second one is empty without a claim.
    async fn request(&self, number: u64) -> anyhow::Result<[Bytes; 2]> {
        let scored =
            call(&self.channel, self.method, self.requests[number as usize % self.requests.len()].clone()).await?;
        let quotes = if self.claims > 0 { quotes(scored.clone(), self.claims)? } else { Vec::new() };
        if quotes.is_empty() {
            return Ok([scored, Bytes::new()]);
        }
        let claim = ClaimRequest { quotes, ..ClaimRequest::default() };
        Ok([scored, call(&self.channel, CLAIM, claim.encode_to_vec().into()).await?])
    }
}
