//! Measures how many outcomes a cluster settles.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{
    BuildSlateRequest, CampaignSpec, ImportCampaignsRequest, OutcomeEvent, OutcomeKind, OutcomeResult, OutcomeStatus,
    PromotionHistory, ReportRequest, campaign_service_client::CampaignServiceClient,
    outcome_service_client::OutcomeServiceClient, slate_service_client::SlateServiceClient,
};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_tools::load::{CancellationToken, closed_loop};
use anyhow::{Context as _, ensure};
use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use tokio::time::timeout;
use tonic::{Request, transport::Channel};

use super::{
    Args,
    cluster::Cluster,
    figures::{Figure, Row},
    scores::{DEADLINE, FREQUENCY_CAP, connect, load},
    turns::{self, TURN},
};

/// The campaigns in a request. Each gives one token.
const CANDIDATES: usize = 200;
/// The length of a slate, which they all just miss.
const SLATE_LENGTH: usize = 300;
const MARKETS: [&str; 30] = [
    "DE", "US", "GB", "BR", "SE", "FR", "ES", "IT", "NL", "MX", "CA", "AU", "JP", "IN", "ID", "PL", "TR", "AR", "CL",
    "CO", "NO", "DK", "FI", "PH", "BE", "AT", "CH", "IE", "NZ", "PT",
];
const HOUR_MS: u64 = 3_600_000;

/// The outcomes in one call, each with more outcomes a second than a node settles in such calls.
const BATCHES: [(usize, usize); 2] = [(1, 100_000), (100, 1_500_000)];

/// One node of each of two programs. They take turns.
pub(crate) async fn compare(args: &Args) -> anyhow::Result<Vec<Row>> {
    let nodes = [1, 0].map(|program| turns::node(&args.programs[program]));
    beside(args, "settles", &[Settled::new(&nodes[0]).await?, Settled::new(&nodes[1]).await?]).await
}

/// One shard of each of two programs, with wide campaigns. The round of warm-up fills their histories.
pub(crate) async fn histories(args: &Args) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for campaigns in [800, 2_400] {
        let nodes = [1, 0].map(|program| turns::cluster(&args.programs[program], 1, 1));
        let shape = Shape { campaigns, tracks: 50, markets: MARKETS.len() };
        let sides = [Settled::with(&nodes[0], shape).await?, Settled::with(&nodes[1], shape).await?];
        rows.extend(in_batches(args, &format!("{campaigns} wide campaigns"), &sides, &BATCHES[1..]).await?);
    }
    Ok(rows)
}

/// The first cluster beside the second one. `what` begins the name of each row.
pub(crate) async fn beside(args: &Args, what: &str, sides: &[Settled; 2]) -> anyhow::Result<Vec<Row>> {
    in_batches(args, what, sides, &BATCHES).await
}

async fn in_batches(
    args: &Args,
    what: &str,
    sides: &[Settled; 2],
    batches: &[(usize, usize)],
) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    let length = Duration::from_secs(args.seconds.into());
    for &(batch, per_s_max) in batches {
        let mut row = Row::new(format!("{what}, {batch} in each call"));
        // A side is busy for half of a round, and for one more turn at its end.
        let tokens = per_s_max * args.seconds as usize / 2 + TURN as usize * batch;
        for round in 0..=args.rounds {
            let mut senders = Vec::new();
            // Tokens that were just issued leave a node some work, so the order changes with each round.
            for side in [round % 2, 1 - round % 2] {
                senders.push((&sides[side].pids[..], sides[side].sender(batch, tokens).await?));
            }
            let figures = turns::round(&senders, args.clients, length).await?;
            // The first round only warms up.
            if round > 0 {
                row.add(figures[round % 2].times(batch), figures[1 - round % 2].times(batch));
            }
        }
        rows.push(row);
    }
    Ok(rows)
}

/// How many campaigns there are, and over how many tracks and markets the plays of each are spread.
#[derive(Clone, Copy)]
struct Shape {
    campaigns: usize,
    tracks: usize,
    markets: usize,
}

/// A cluster with campaigns whose pacing never binds.
pub(crate) struct Settled {
    shape: Shape,
    channels: Vec<Channel>,
    pids: Vec<u32>,
}

impl Settled {
    pub(crate) async fn new(cluster: &Cluster) -> anyhow::Result<Self> {
        Self::with(cluster, Shape { campaigns: CANDIDATES, tracks: 1, markets: 1 }).await
    }

    async fn with(cluster: &Cluster, shape: Shape) -> anyhow::Result<Self> {
        let channels = connect(&cluster.addresses())?;
        let now_ms = SystemClock::default().now_ms();
        let spec = move |i: usize| CampaignSpec {
            name: format!("compare-{i}"),
            owner: "compare".into(),
            track_ids: (0..shape.tracks).map(|number| track(i, number)).collect(),
            start_ms: now_ms - HOUR_MS,
            end_ms: now_ms + 24 * HOUR_MS,
            budget_micros: (1 << 53) - 1,
            price_micros: 1,
            hold_ms: 600_000,
            // These are the defaults. An earlier release gets them only if they are named.
            frequency_cap: Some(FREQUENCY_CAP),
            late_window_ms: Some(7 * 24 * HOUR_MS),
            ..CampaignSpec::default()
        };
        let campaigns =
            (0..shape.campaigns).map(move |i| ImportCampaignsRequest { spec: Some(spec(i)), ..Default::default() });
        let mut client = CampaignServiceClient::new(channels[0].clone());
        let imported = client.import_campaigns(tokio_stream::iter(campaigns)).await?.into_inner();
        ensure!(imported.failed == 0, "{:?}", imported.failures.first());
        Ok(Self { shape, channels, pids: cluster.members.iter().filter_map(|member| member.pid()).collect() })
    }

    /// Measures settles per second, with `batch` events in each call.
    pub(crate) async fn measure(
        &self,
        batch: usize,
        tokens: usize,
        clients: usize,
        length: Duration,
    ) -> anyhow::Result<Figure> {
        Ok(load(clients, length, &self.pids, self.sender(batch, tokens).await?).await?.times(batch))
    }

    /// Collects tokens, and returns a function that settles `batch` of them in one call. Every event must be billed.
    async fn sender(
        &self,
        batch: usize,
        tokens: usize,
    ) -> anyhow::Result<impl Fn(usize, u64) -> BoxFuture<'static, anyhow::Result<()>> + Clone + use<>> {
        let tokens = Arc::new(Mutex::new(self.fetch(tokens).await?));
        let channels = self.channels.clone();
        Ok(move |client: usize, _| {
            let mut client = OutcomeServiceClient::new(channels[client % channels.len()].clone());
            let tokens = tokens.clone();
            async move {
                let own = {
                    let mut tokens = tokens.lock();
                    let left = tokens.len().checked_sub(batch).context("the tokens ran out; lower --seconds")?;
                    tokens.split_off(left)
                };
                let kind = OutcomeKind::Stream.into();
                let events = own.into_iter().map(|token| OutcomeEvent {
                    token,
                    kind,
                    stream_ms: 60_000,
                    last: false,
                    new_listener: false,
                });
                let mut request = Request::new(ReportRequest { events: events.collect(), ..Default::default() });
                request.set_timeout(DEADLINE);
                let results = client.report(request).await?.into_inner().results;
                // A duplicate was billed by the first try of a call that the node had to repeat.
                let is_billed = |result: &OutcomeResult| match result.status() {
                    OutcomeStatus::Billed => true,
                    OutcomeStatus::Duplicate => result.retried,
                    _ => false,
                };
                let bad = results.iter().find(|result| !is_billed(result));
                ensure!(bad.is_none(), "not billed: {bad:?}");
                Ok(())
            }
            .boxed()
        })
    }

    /// Collects at least `count` tokens.
    async fn fetch(&self, count: usize) -> anyhow::Result<Vec<Vec<u8>>> {
        let tokens = Arc::new(Mutex::new(Vec::new()));
        let enough = CancellationToken::new();
        let channels = self.channels.clone();
        let shared = (tokens.clone(), enough.clone());
        let Shape { campaigns, tracks, markets } = self.shape;
        let fetching = closed_loop(channels.len(), u64::MAX, enough, move |client, number| {
            let mut client = SlateServiceClient::new(channels[client].clone());
            let (tokens, enough) = shared.clone();
            let turn = number as usize * CANDIDATES / campaigns;
            let first = number as usize * CANDIDATES % campaigns;
            let organic = (0..SLATE_LENGTH).map(|rank| format!("organic-{rank}"));
            let promoted = (first..first + CANDIDATES).map(|campaign| track(campaign, turn % tracks));
            let mut request = Request::new(BuildSlateRequest {
                listener_id: format!("listener-{number}"),
                surface: "radio".into(),
                market: MARKETS[turn % markets].into(),
                track_ids: organic.chain(promoted).collect(),
                relevances: [vec![1.0; SLATE_LENGTH], vec![0.999; CANDIDATES]].concat(),
                slate_length: SLATE_LENGTH as u32,
                history: Some(PromotionHistory::default()),
                ..BuildSlateRequest::default()
            });
            request.set_timeout(DEADLINE);
            async move {
                let slate = client.build_slate(request).await?.into_inner();
                let mut tokens = tokens.lock();
                tokens.extend(slate.placements().map(|placement| placement.token.clone()));
                if tokens.len() >= count {
                    enough.cancel();
                }
                Ok(())
            }
        });
        timeout(10 * DEADLINE, fetching).await.context("the cluster issued too few tokens")??;
        Ok(std::mem::take(&mut tokens.lock()))
    }
}

fn track(campaign: usize, number: usize) -> String {
    format!("track-{campaign}-{number}")
}
