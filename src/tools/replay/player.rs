//! Plays the rows of a trace and tallies the answers.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{OutcomeKind, Placement};
use andante_cluster::env::{Clock, SystemClock};
use anyhow::{Context, bail};
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::Instant};

use crate::{
    load::{Scores, closed_loop, latency_histogram},
    replay::{
        Options, Play, Progress,
        campaigns::{Planned, request},
        record::Writer,
    },
    verify::{Event, EventResult, Findings, MIN_STREAM_MS, MeteredClient, Tally},
};

/// The rows are assigned to this many listeners in turn.
const LISTENERS: usize = 10_000;
/// One acknowledged stream in this many is reported again at once, to check that it does not bill twice.
const REPEAT_EVERY: usize = 100;
/// How far the clocks of node and client may differ when the replay checks a token's expiry.
const EXPIRY_MARGIN_MS: u64 = 1_000;

/// The request source of a replay.
pub(super) struct Player {
    pub(super) options: Options,
    pub(super) campaigns: Vec<Planned>,
    pub(super) plays: Vec<Play>,
    pub(super) progress: Arc<Progress>,
    pub(super) writer: Option<Writer>,
    pub(super) results: Mutex<Results>,
}

/// What a replay has counted so far.
pub(super) struct Results {
    pub(super) scores: Scores,
    /// One tally per campaign.
    pub(super) tallies: Vec<Tally>,
    /// Tokens with an acknowledged billable stream.
    pub(super) billed_tokens: Vec<Vec<u8>>,
    pub(super) repeated: u64,
    pub(super) retries: u64,
    pub(super) longest_outage: Duration,
    pub(super) report_micros: Histogram<u64>,
    pub(super) findings: Findings,
}

impl Results {
    pub(super) fn new(campaigns: &[Planned]) -> Self {
        Self {
            scores: Scores::default(),
            tallies: campaigns.iter().map(|campaign| Tally::new(&campaign.name, campaign.price_micros)).collect(),
            billed_tokens: Vec::new(),
            repeated: 0,
            retries: 0,
            longest_outage: Duration::ZERO,
            report_micros: latency_histogram(),
            findings: Findings::default(),
        }
    }
}

impl Player {
    /// Plays all rows, or fewer if the replay is stopped. Each connection has a thread and a runtime of its own, so
    /// that its tasks never wake another thread.
    pub(super) async fn play_all(self: &Arc<Self>) -> anyhow::Result<()> {
        let connections = self.options.connections.clamp(1, self.options.in_flight.max(1));
        let start = |connection: usize| {
            let player = self.clone();
            let options = self.options.clone();
            let rows = (connection..self.plays.len()).step_by(connections).len() as u64;
            let playing = async move {
                let client = MeteredClient::new(options.client, options.timeouts)?;
                let row = move |number: u64| connection + number as usize * connections;
                let source = move |_, number| player.clone().play(client.clone(), row(number));
                closed_loop((options.in_flight / connections).max(1), rows, options.stop, source).await
            };
            spawn_blocking(|| tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(playing))
        };
        for thread in (0..connections).map(start).collect::<Vec<_>>() {
            thread.await.context("a thread of the replay panicked")??;
        }
        Ok(())
    }

    /// Scores one row and reports the outcomes of its placement.
    async fn play(self: Arc<Self>, mut client: MeteredClient, row: usize) -> anyhow::Result<()> {
        let mut second_client = client.clone();
        let mut is_billed = false;
        if let Some((campaign, placement)) = self.score(&mut client, row).await? {
            let stream = Event::stream(MIN_STREAM_MS);
            let (_, result) = tokio::try_join!(
                self.report(&mut client, campaign, &placement, Event::of(OutcomeKind::Impression)),
                self.report(&mut second_client, campaign, &placement, stream),
            )?;
            if self.plays[row].click {
                self.report(&mut client, campaign, &placement, Event::of(OutcomeKind::Save)).await?;
            }
            is_billed = result == EventResult::Counted;
            if is_billed && self.add_billed(&placement).is_multiple_of(REPEAT_EVERY) {
                self.repeat(&mut client, &placement, stream).await;
            }
        }
        let mut results = self.results.lock();
        results.retries += client.retries + second_client.retries;
        results.longest_outage = results.longest_outage.max(client.longest_outage).max(second_client.longest_outage);
        self.progress.row_done(is_billed);
        Ok(())
    }

    /// Remembers a billed token for the audit. Returns how many there are now.
    fn add_billed(&self, placement: &Placement) -> usize {
        let tokens = &mut self.results.lock().billed_tokens;
        tokens.push(placement.token.clone());
        tokens.len()
    }

    /// Requests one placement and returns it with the index of its campaign.
    ///
    /// # Errors
    /// No node answered within the timeout. This ends the replay.
    async fn score(&self, client: &mut MeteredClient, row: usize) -> anyhow::Result<Option<(usize, Placement)>> {
        let mut candidates = (row..row + self.options.candidates).map(|i| i % self.campaigns.len());
        let campaigns = candidates.clone().map(|i| &self.campaigns[i]);
        let request = request(format!("listener-{}", row % LISTENERS), campaigns, self.plays[row].relevance);
        let answer = client.score_with_retries(request).await;
        let mut results = self.results.lock();
        let (mut reply, latency) = match answer {
            Ok(answer) => answer,
            Err(error) if error.transient() => {
                let waited_ms = self.options.timeouts.outage.as_millis();
                bail!("no node answered within the {waited_ms} ms that --wait-restart-ms allows: {error}")
            }
            Err(error) => {
                results.scores.add_failure(&error);
                results.findings.wrong_answer(format!("row {row}: the node refused the score request: {error}"));
                return Ok(None);
            }
        };
        results.scores.add_reply(&reply, latency);
        let Some(placement) = reply.placements.pop() else { return Ok(None) };
        let Some(campaign) = candidates.find(|i| self.campaigns[*i].name == placement.campaign) else {
            let name = placement.campaign;
            results.findings.wrong_answer(format!("row {row}: `{name}` got a placement without having a candidate"));
            return Ok(None);
        };
        results.tallies[campaign].placed += 1;
        Ok(Some((campaign, placement)))
    }

    /// Reports one event until it has a final result. The event is written to the record before it is tallied.
    pub(super) async fn report(
        &self,
        client: &mut MeteredClient,
        campaign: usize,
        placement: &Placement,
        event: Event,
    ) -> anyhow::Result<EventResult> {
        if let Some(writer) = &self.writer {
            writer.sent(campaign, event.kind, &placement.token)?;
        }
        let started = Instant::now();
        let retries = client.retries;
        let result = client.report(&placement.token, event).await;
        if let Some(writer) = &self.writer {
            writer.done(campaign, event.kind, result, &placement.token)?;
        }
        let Results { tallies, report_micros, findings, .. } = &mut *self.results.lock();
        if client.retries == retries {
            *report_micros += started.elapsed().as_micros() as u64;
        }
        tallies[campaign].add(event, result);
        findings.check_result(&placement.campaign, event, result);
        let is_valid = || SystemClock::default().now_ms() + EXPIRY_MARGIN_MS < placement.expires_ms;
        if result == EventResult::TooLate && is_valid() {
            findings.wrong_answer(format!("{}: {event} was refused before its token expired", placement.campaign));
        }
        Ok(result)
    }

    /// Reports an acknowledged event again, which the node must recognise as a duplicate. If the answer is
    /// inconclusive, the audit at the end checks the token.
    async fn repeat(&self, client: &mut MeteredClient, placement: &Placement, event: Event) {
        let Ok(reported) = client.report_all(&[&placement.token], event).await else { return };
        let mut results = self.results.lock();
        results.repeated += 1;
        for answer in reported.iter().filter(|answer| !answer.open()) {
            results.findings.repeated(answer);
        }
    }
}
