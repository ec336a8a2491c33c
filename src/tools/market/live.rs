//! Plays a market on a real cluster, in real time. It creates the campaigns and deletes them afterwards.

use std::collections::{BTreeMap, HashMap};

use andante_api::v1::{self, OutcomeKind};
use andante_base::feature;
use andante_campaign::{explain::Losses, proto::Kind, relevance::SourceScale};
use andante_client::{ClaimOptions, Client, RankRequest};
use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::{Duration, Instant, sleep, sleep_until};

use super::{
    Options, Report, SLOTS,
    record::{Balance, Placement, Record},
    visit::{Request, Slate, Visit},
    world::{Milestone, World},
};

/// The time for creating the campaigns before the flight begins.
const LEAD_MS: u64 = 3_000;
/// The most calls of one kind that are in flight.
const CALLS_MAX: usize = 64;
/// The time between two batches of outcomes.
const REPORT_EVERY: Duration = Duration::from_millis(100);

/// Plays a market on the client's cluster. It takes as long as the flight and the delay of its last outcome.
///
/// # Errors
/// A call has failed. The figures would then not describe the pacing.
pub async fn run_live(options: &Options, client: &Client) -> anyhow::Result<Report> {
    ensure!(options.recording.is_none(), "a recording can only be played offline");
    ensure!(options.shocks.is_none(), "shocks can only be played offline");
    let v1::GetServerInfoResponse { now_ms, feature_level, .. } = client.server_info().await?;
    ensure!(
        feature_level >= feature::ALLOCATION || options.slate_length.is_none() || options.withholds_length,
        "a slate length needs feature level {}, but the cluster has level {feature_level}",
        feature::ALLOCATION
    );
    let began = Instant::now();
    let world = World::new(options, now_ms + LEAD_MS)?;
    // The names and the tracks of each run are its own, so that it disturbs no other campaign.
    let prefix = format!("market-{now_ms}-");
    let names: Vec<_> = world.campaigns.iter().map(|plan| format!("{prefix}{}", plan.spec.name)).collect();
    let positions = names.iter().cloned().zip(0..).collect();
    let state = Mutex::new(State { record: Record::new(&world), sources: BTreeMap::new(), outcomes: Vec::new() });
    let market = Live { options, world: &world, client, began: (began, now_ms), prefix, names, positions, state };
    let played = Box::pin(market.play()).await;
    let delete = |name| client.delete_campaign(v1::DeleteCampaignRequest { name, ..Default::default() });
    let deleted: Vec<_> = stream::iter(market.names.clone()).map(delete).buffered(CALLS_MAX).collect().await;
    let balances = played?;
    deleted.into_iter().try_for_each(|deleted| deleted.map(drop)).context("the campaigns could not be deleted")?;
    Ok(Report::new(&market.state.lock().record, &balances, &Losses::default()))
}

struct Live<'a> {
    options: &'a Options,
    world: &'a World,
    client: &'a Client,
    /// One moment on this machine's clock and on the cluster's.
    began: (Instant, u64),
    prefix: String,
    names: Vec<String>,
    positions: HashMap<String, usize>,
    state: Mutex<State<'a>>,
}

struct State<'a> {
    record: Record<'a>,
    /// The scale of each surface's relevance, for the values in the report.
    sources: BTreeMap<usize, SourceScale>,
    /// The outcomes that are not reported yet, each with its time.
    outcomes: Vec<(u64, v1::OutcomeEvent)>,
}

impl Live<'_> {
    fn now_ms(&self) -> u64 {
        self.began.1 + self.began.0.elapsed().as_millis() as u64
    }

    async fn until(&self, at_ms: u64) {
        sleep_until(self.began.0 + Duration::from_millis(at_ms.saturating_sub(self.began.1))).await;
    }

    /// Returns the final balances.
    async fn play(&self) -> anyhow::Result<Vec<Balance>> {
        let specs = (0..self.names.len()).map(|campaign| self.spec(campaign)).collect();
        let imported = self.client.import_campaigns(specs, |_| {}).await?;
        ensure!(imported.failed == 0, "the cluster refused the campaigns: {:?}", imported.failures.first());
        let due = stream::iter(0..self.world.visits).then(|number| async move {
            self.until(self.world.visit_ms(number)).await;
            Ok(self.world.visit(number))
        });
        let requests = due.try_for_each_concurrent(CALLS_MAX, |visit| Box::pin(self.visit(visit)));
        let flight = async { futures::try_join!(requests, Box::pin(self.pass_milestones())) };
        let mut flight = Box::pin(flight);
        // The flight goes on while a batch of outcomes is being reported.
        loop {
            let mut batch = Box::pin(self.report_due());
            tokio::select! {
                reported = &mut batch => reported?,
                flown = &mut flight => break flown.and(batch.await)?,
            }
        }
        while !self.state.lock().outcomes.is_empty() {
            self.report_due().await?;
        }
        self.balances().await
    }

    fn spec(&self, campaign: usize) -> v1::CampaignSpec {
        let spec = &self.world.campaigns[campaign].spec;
        v1::CampaignSpec {
            name: self.names[campaign].clone(),
            owner: spec.owner.clone(),
            track_ids: spec.tracks.iter().map(|track| format!("{}{track}", self.prefix)).collect(),
            start_ms: spec.start_ms,
            end_ms: spec.end_ms,
            budget_micros: spec.budget_micros,
            price_micros: spec.price_micros,
            hold_ms: spec.hold_ms,
            late_window_ms: Some(spec.late_window_ms).filter(|window_ms| *window_ms > 0),
            daily_cap_micros: spec.daily_cap_micros,
            ..Default::default()
        }
    }

    /// Plays the slates of a visit, one after the other.
    async fn visit(&self, mut visit: Visit) -> anyhow::Result<()> {
        loop {
            let slate = self.serve(&visit.request).await?;
            let Some(next) = self.state.lock().record.hearing.slate(visit, &slate) else { return Ok(()) };
            visit = next;
        }
    }

    /// Scores a request, and records its opportunities and placements.
    async fn serve(&self, request: &Request) -> anyhow::Result<Slate> {
        let world = self.world;
        let rule = self.world.slate_rule();
        let length = self.world.slate_length();
        let track_id = |track: u32| format!("{}{}", self.prefix, world.track_ids[track as usize]);
        let track_ids: Vec<String> = request.candidates.iter().map(|candidate| track_id(candidate.track)).collect();
        let candidates = track_ids.iter().cloned().zip(request.relevances());
        let ranked =
            RankRequest::new(request.listener.to_string(), world.surfaces[request.surface].clone(), "GB", candidates);
        let asked = v1::ScoreRequest {
            offers: !self.options.slots,
            slots: if self.options.slots { SLOTS.min(length as u32) } else { 0 },
            slate_length: rule.length as u32,
            organic_depth: rule.organic_depth as u32,
            ..(&ranked).into()
        };
        let v1::ScoreResponse { offers, mut placements, slate: finished, .. } = self.client.score(asked).await?;
        let (protections, mut offers): (Vec<_>, Vec<_>) = offers.into_iter().partition(|offer| offer.protects);
        if rule.length == 0 {
            offers = request.to_claim(world.claiming(), offers, |offer| (offer.candidate, offer.score));
        }
        if !self.options.slots {
            let results = self.client.claim_offers(&offers, ClaimOptions::default()).await?;
            placements = results.into_iter().filter_map(|result| result.placement).collect();
        }
        let position = |track_id: &String| {
            track_ids.iter().position(|id| id == track_id).map(|at| at as u32).context("a reply has a foreign track")
        };
        let mut boosts: Vec<_> = protections.iter().map(|offer| (offer.candidate, offer.score)).collect();
        let mut slate = Slate { tracks: finished.iter().map(position).collect::<Result<_, _>>()?, paid: Vec::new() };

        let now_ms = self.now_ms();
        let mut state = self.state.lock();
        let typical = state.sources.entry(request.surface).or_default().learn(request.relevances());
        let unit = state.record.unit(request, typical);
        state.record.request(request.now_ms);
        state.record.opportunities(request, unit);
        for v1::Placement { track_id, campaign, token, price_micros, .. } in placements {
            let position = position(&track_id)?;
            let campaign = *self.positions.get(&campaign).context("a placement is foreign")?;
            // The caller plays a slot's track whatever its score.
            let offer = offers.iter().find(|offer| offer.candidate == position);
            boosts.push((position, offer.map_or(f64::INFINITY, |offer| offer.score)));
            slate.paid.push((position, campaign));
            let candidate = request.candidates[position as usize];
            let value = candidate.relevance / unit;
            let fate = world.fate(request.number, candidate);
            state.record.placement(campaign, Placement { at_ms: now_ms, value, price_micros, fate });
            if let Some(fate) = fate {
                let kind = match fate.kind {
                    Kind::Stream => OutcomeKind::Stream,
                    Kind::Skip => OutcomeKind::Skip,
                    _ => OutcomeKind::NotUsed,
                };
                let event = v1::OutcomeEvent {
                    token,
                    kind: kind.into(),
                    stream_ms: fate.stream_ms,
                    last: fate.last,
                    new_listener: false,
                };
                state.outcomes.push((now_ms + fate.delay_ms, event));
            }
        }
        if slate.tracks.is_empty() {
            slate.tracks = request.slate(length, boosts);
        }
        Ok(slate)
    }

    /// Waits for the next batch, and reports the outcomes whose time has come.
    async fn report_due(&self) -> anyhow::Result<()> {
        sleep(REPORT_EVERY).await;
        let now_ms = self.now_ms();
        let due: Vec<_> = self
            .state
            .lock()
            .outcomes
            .extract_if(.., |(due_ms, _)| *due_ms <= now_ms)
            .map(|(_, event)| event)
            .collect();
        if !due.is_empty() {
            let reported = self.client.report(due).await?;
            ensure!(!reported.iter().any(|reported| reported.open()), "the cluster did not accept outcomes in time");
        }
        Ok(())
    }

    async fn pass_milestones(&self) -> anyhow::Result<()> {
        for (at_ms, milestone) in self.world.milestones() {
            self.until(at_ms).await;
            match milestone {
                Milestone::Sample => {
                    let balances = self.balances().await?;
                    self.state.lock().record.sample(at_ms, balances);
                }
                Milestone::LongerWindow | Milestone::Crash | Milestone::Projection => {
                    unreachable!("a live market has no shocks")
                }
                Milestone::Edit => {
                    let edits: Vec<_> = self.world.edits().map(Ok).collect();
                    stream::iter(edits).try_for_each_concurrent(CALLS_MAX, |edit| self.edit(edit)).await?;
                }
            }
        }
        Ok(())
    }

    async fn edit(&self, (campaign, price_micros): (usize, u64)) -> anyhow::Result<()> {
        let spec = v1::CampaignSpec { name: self.names[campaign].clone(), price_micros, ..Default::default() };
        let mut request = v1::UpdateCampaignRequest { spec: Some(spec), ..Default::default() };
        request.update_mask.get_or_insert_default().paths.push("price_micros".into());
        self.client.update_campaign(request).await?;
        self.state.lock().record.edit(campaign, self.now_ms());
        Ok(())
    }

    async fn balances(&self) -> anyhow::Result<Vec<Balance>> {
        let balance = |name: String| async move {
            let billed = self.client.get_campaign(&name).await?.ledger.unwrap_or_default().billed;
            let mut watch = self.client.watch_pacing(v1::WatchPacingRequest { name, interval_ms: 0 }).await?;
            let pacing = watch.message().await?.context("a campaign of the market was deleted")?;
            let v1::WatchPacingResponse { budget_micros, settled_micros, open_micros, stranded_micros, .. } = pacing;
            Ok(Balance { budget_micros, settled_micros, open_micros, stranded_micros, billed, ..Balance::default() })
        };
        stream::iter(self.names.clone()).map(balance).buffered(CALLS_MAX).try_collect().await
    }
}
