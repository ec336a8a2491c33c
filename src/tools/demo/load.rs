//! Plays the requests of a day, and reports the outcomes of the placements.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use andante_api::v1::{CampaignSpec, OutcomeStatus, Placement};
use andante_client::{BatcherConfig, CallError, OutcomeBatcher, Reported};
use andante_cluster::env::{Clock as _, SystemClock};
use futures::future::try_join_all;
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng, rngs::StdRng};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::{
    demo::{
        Flight, Progress,
        outcomes::{self, Step},
        traffic::{Change, Day, billable_share},
    },
    load::{Flow, Slates, open_loop},
    verify::{Event, EventResult, Findings, MeteredClient, Tally},
};

/// Maximum number of concurrent requests for slates. Each of them may wait for an allowance.
const SLATES_IN_FLIGHT_MAX: usize = 240;
/// One request in this many gets the scores and proposes a slate, as a ranker with a model of its own does.
const SCORES_ONE_IN: u64 = 4;
/// Maximum number of requests that wait for their turn, for a reply or for the outcomes of their placements.
const REQUESTS_IN_FLIGHT_MAX: usize = 20_000;
/// A request that cannot be sent within this time after it was due is dropped, so a slow machine does not make the day
/// longer. The requests that fall into the short restart of a single node are still sent.
const LATE_MAX: Duration = Duration::from_secs(1);
/// Outcomes are collected for this long. A batch costs each shard a log entry and each replica a sync, however few
/// events it holds. With the client's default of 10 ms, these entries would keep a small machine busy.
const BATCH_PERIOD: Duration = Duration::from_millis(100);
/// Enough batches to keep reporting to the other shards while some shards elect a new leader.
const BATCHES_IN_FLIGHT: usize = 32;
/// The batcher never gives up, but the demo must end if its cluster does not come back.
const REPORTED_WITHIN: Duration = Duration::from_secs(120);
/// One billed token in this many is reported again during the day, to check that it does not bill twice.
const REPEAT_EVERY: usize = 50;
/// How far the clocks of node and client may differ when the demo checks an expiry.
const EXPIRY_MARGIN_MS: u64 = 1_000;
/// The spend is recorded for each quarter of an hour of the day.
pub(super) const SLICES: usize = 96;

/// The latency of one request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    /// When the request was due, as a share of the day.
    pub(super) at: f64,
    pub(super) latency: Duration,
}

/// What a day has counted so far.
#[derive(Default)]
pub(super) struct Played {
    pub(super) slates: Slates,
    /// The placements of the slates that the ranker has proposed with the scores.
    pub(super) proposed_placements: u64,
    /// Requests that had to be retried.
    pub(super) retried: u64,
    pub(super) samples: Vec<Sample>,
    /// One tally per campaign.
    pub(super) tallies: Vec<Tally>,
    /// Tokens with an acknowledged billable stream.
    pub(super) billed_tokens: Vec<Vec<u8>>,
    /// Tokens with an acknowledged release.
    pub(super) released_tokens: Vec<Vec<u8>>,
    /// The money billed for the placements of each of the [`SLICES`].
    pub(super) spend_micros: Vec<u64>,
    /// The summed listener cost of all slates.
    pub(super) listener_cost: f64,
    /// The billed plays of tracks that a boost has moved into their slate, and the plays that campaigns' tracks have lost
    /// by being displaced.
    pub(super) plays_gained: u64,
    pub(super) plays_lost: u64,
    /// Acknowledged events.
    pub(super) events: u64,
    /// Retries of events that had no conclusive answer.
    pub(super) event_retries: u64,
    /// Acknowledged streams that were reported again as a check.
    pub(super) repeated: u64,
    pub(super) findings: Findings,
}

impl Played {
    fn add_failure(&mut self, number: u64, error: &CallError) {
        self.slates.add_failure(error);
        self.findings.note(format!("request {number} failed: {error}"));
    }

    /// Checks and counts the answer to an event. Returns whether it acknowledges a billing.
    fn add_answer(&mut self, campaign: usize, placement: &Placement, event: Event, answer: &Reported) -> bool {
        let tally = &mut self.tallies[campaign];
        let result = event.result(answer);
        tally.add(event, result);
        self.findings.check_result(&tally.name, event, result);
        self.findings.check_amount(&tally.name, tally.price_micros, answer);
        if matches!(result, EventResult::TooLate | EventResult::RecordedLate) && !may_have_passed(placement.expires_ms)
        {
            self.findings.wrong_answer(format!("{}: {event} counted as late before its token expired", tally.name));
        }
        if result != EventResult::Counted {
            return false;
        }
        self.events += 1;
        match event.expected() {
            OutcomeStatus::Billed => self.billed_tokens.push(placement.token.clone()),
            OutcomeStatus::Released => self.released_tokens.push(placement.token.clone()),
            _ => {}
        }
        event.expected() == OutcomeStatus::Billed
    }
}

/// Whether a node may already have reached this time, in UTC milliseconds.
fn may_have_passed(time_ms: u64) -> bool {
    SystemClock::default().now_ms() + EXPIRY_MARGIN_MS >= time_ms
}

/// The request source of a day.
pub(super) struct Load {
    day: Arc<Day>,
    campaigns: HashMap<String, usize>,
    flight: Flight,
    client: MeteredClient,
    outcomes: OutcomeBatcher,
    building: Semaphore,
    progress: Arc<Progress>,
    pub(super) played: Mutex<Played>,
}

impl Load {
    pub(super) fn new(day: Arc<Day>, flight: Flight, client: MeteredClient, progress: Arc<Progress>) -> Arc<Self> {
        let batches =
            BatcherConfig { max_age: BATCH_PERIOD, batches_in_flight: BATCHES_IN_FLIGHT, ..BatcherConfig::default() };
        Arc::new(Self {
            campaigns: day.positions(),
            outcomes: OutcomeBatcher::new(client.inner().clone(), batches),
            building: Semaphore::new(SLATES_IN_FLIGHT_MAX),
            played: Mutex::new(Played { tallies: day.tallies(), spend_micros: vec![0; SLICES], ..Played::default() }),
            day,
            flight,
            client,
            progress,
        })
    }

    /// Sends the day's requests at the times of `schedule`, and waits for their outcomes. If the schedule is longer
    /// than the day, the requests repeat.
    pub(super) async fn play(
        self: Arc<Self>,
        schedule: impl Iterator<Item = Instant> + Send + 'static,
    ) -> anyhow::Result<()> {
        let source = move |number, due| self.clone().send(number, due);
        open_loop(schedule, REQUESTS_IN_FLIGHT_MAX, CancellationToken::new(), source).await.map(drop)
    }

    async fn send(self: Arc<Self>, number: u64, due: Instant) -> anyhow::Result<()> {
        let promoted = self.build_slate(number, due).await;
        self.progress.requests.fetch_max(number + 1, Ordering::Relaxed);
        let Some((placements, change)) = promoted else { return Ok(()) };
        // The outcomes depend only on the seed and the request, so that a seed repeats them.
        let mut rng = StdRng::seed_from_u64(self.day.seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        {
            let mut played = self.played.lock();
            played.listener_cost += change.listener_cost;
            played.plays_lost += (0..change.displaced).filter(|_| rng.random_bool(billable_share())).count() as u64;
        }
        let listen = |placement: Placement| {
            let is_gain = change.entered.contains(&placement.track_id);
            self.listen((placement, is_gain), self.flight.share_at(due), outcomes::of_placement(&mut rng))
        };
        try_join_all(placements.into_iter().map(listen)).await.map(drop)
    }

    /// Waits for a request's turn. Returns `None` if it is too late for the request.
    async fn turn(&self, due: Instant) -> Option<SemaphorePermit<'_>> {
        // No campaign delivers after the end of its flight.
        let latest = (due + LATE_MAX).min(self.flight.at(1.0));
        timeout_at(latest, self.building.acquire()).await.ok()?.ok().filter(|_| Instant::now() <= latest)
    }

    fn spec_of(&self, campaign: &str) -> Option<&CampaignSpec> {
        self.campaigns.get(campaign).map(|at| &self.day.campaigns[*at].spec)
    }

    async fn build_slate(&self, number: u64, due: Instant) -> Option<(Vec<Placement>, Change)> {
        let _permit = self.turn(due).await?;
        let mut client = self.client.clone();
        let request = self.day.slate_request(number);
        let flow = if number.is_multiple_of(SCORES_ONE_IN) { Flow::Scores } else { Flow::Slate };
        let answer = client.slate_with_retries(flow, &request).await;
        let mut played = self.played.lock();
        played.retried += u64::from(client.retries > self.client.retries);
        let (reply, latency) = answer.inspect_err(|error| played.add_failure(number, error)).ok()?;
        played.slates.add_reply(&reply, latency);
        if flow == Flow::Scores {
            played.proposed_placements += reply.placements().count() as u64;
        }
        played.samples.push(Sample { at: self.flight.share_at(due), latency });
        played.findings.check_slate(&request, &reply, |name| self.spec_of(name));
        let positions: Vec<u32> = reply.tracks.iter().map(|track| track.candidate).collect();
        Some((reply.placements().cloned().collect(), self.day.change_to(number, &positions)))
    }

    /// Reports the events of a placement that was made at the share `at` of the day. Each event is sent only after the
    /// previous one has a final result. A placement is a gain if its track would not have been in the slate without it.
    async fn listen(&self, (placement, is_gain): (Placement, bool), at: f64, steps: Vec<Step>) -> anyhow::Result<()> {
        // The check of the slate has already counted an unknown campaign as a wrong answer.
        let Some(&campaign) = self.campaigns.get(&placement.campaign) else { return Ok(()) };
        self.played.lock().tallies[campaign].placed += 1;
        for Step { after_ms, event } in steps {
            sleep(Duration::from_millis(after_ms)).await;
            let Some(answer) = self.report(&placement.token, event).await? else { break };
            let is_repeated = {
                let mut played = self.played.lock();
                if !played.add_answer(campaign, &placement, event, &answer) {
                    continue;
                }
                played.plays_gained += u64::from(is_gain);
                let price_micros = played.tallies[campaign].price_micros;
                played.spend_micros[((at * SLICES as f64) as usize).min(SLICES - 1)] += price_micros;
                self.progress.billed_micros.fetch_add(price_micros, Ordering::Relaxed);
                played.billed_tokens.len().is_multiple_of(REPEAT_EVERY)
            };
            // If the answer is inconclusive, the audit at the end checks the token.
            if is_repeated
                && let Some(answer) = self.report(&placement.token, event).await?.filter(|answer| !answer.open())
            {
                let mut played = self.played.lock();
                played.repeated += 1;
                played.findings.repeated(&answer);
            }
        }
        Ok(())
    }

    /// Reports one event with the next batch. Returns `None` if the node refused the whole batch.
    async fn report(&self, token: &[u8], event: Event) -> anyhow::Result<Option<Reported>> {
        let reported = async { anyhow::Ok(self.outcomes.send_waiting(event.for_token(token)).await?.await) };
        let Ok(answer) = tokio::time::timeout(REPORTED_WITHIN, reported).await else {
            anyhow::bail!("a play got no final status within {} seconds", REPORTED_WITHIN.as_secs());
        };
        let answer = answer?;
        let mut played = self.played.lock();
        match &answer {
            Ok(answer) => played.event_retries += u64::from(answer.tries.saturating_sub(1)),
            Err(error) => played.findings.wrong_answer(format!("a node refused a report of outcomes: {error}")),
        }
        Ok(answer.ok())
    }
}
