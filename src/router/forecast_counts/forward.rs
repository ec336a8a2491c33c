//! A serve-only node may leave at any time, so it counts nothing itself. It sends its samples to the nodes that stay, which
//! count them like their own. Those nodes take turns, so that each sees a steady share of the traffic.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use andante_campaign::{
    forecast::Request,
    slate::{Organic, SlateRule},
};
use andante_cluster::{
    NodeId,
    directory::{Directory, OperationKind},
    host::Host,
};
use prost::Message as _;
use tokio::time::{Duration, Instant, sleep};

use super::Counters;
use crate::peer::v1::{CountRequest, CountResponse, Question, SampledRequest, SurfaceFates, question};

/// A node that is killed loses the traffic of this time.
pub(super) const SEND_EVERY: Duration = Duration::from_millis(250);
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
/// No further request is sampled while this many candidates wait. The receiver counts them in a few milliseconds.
const CANDIDATES_MAX: usize = 16_000;

/// The samples that were not sent yet.
#[derive(Default)]
pub(super) struct Unsent {
    samples: Vec<SampledRequest>,
    candidates: usize,
}

impl Unsent {
    pub(super) fn has_room(&self) -> bool {
        self.candidates < CANDIDATES_MAX
    }

    pub(super) fn add(&mut self, request: &Request, weight: f32, requests: u64) {
        let SlateRule { length, organic_depth, is_own } = request.organic.rule();
        self.candidates += 1 + request.tracks.len() + request.skipped.len();
        self.samples.push(SampledRequest {
            weight,
            requests,
            seed: request.seed,
            listener: request.listener,
            surface: request.surface.to_owned(),
            slot: request.slot,
            market: u16::from_be_bytes(request.market).into(),
            has_offers: true,
            tracks: request.tracks.to_vec(),
            relevances: request.relevances.to_vec(),
            typical_relevance: request.typical_relevance,
            slate_length: length as u32,

            organic_depth: organic_depth as u32,
            skipped: request.skipped.to_vec(),
            room: request.room as u32,
            own_slate: is_own,
            pinned: request.organic.pinned().to_vec(),
        });
    }
}

pub(super) fn is_decommissioned(directory: &Directory, node: NodeId) -> bool {
    directory.open_operations().any(|open| open.kind() == OperationKind::Decommission && open.nodes().contains(&node))
}

impl Counters {
    /// Counts what another node has sent.
    pub(crate) async fn count_forwarded(self: &Arc<Self>, request: CountRequest) -> CountResponse {
        let CountRequest { samples, fates, handed } = request;
        if let Some(handed) = handed {
            return CountResponse { is_accepted: Box::pin(self.take_over(handed)).await.is_some(), thinning: 0.0 };
        }
        let is_whole = |sample: &&SampledRequest| self.rows_max > 0 && sample.tracks.len() == sample.relevances.len();
        for sample in samples.iter().filter(is_whole).filter(|sample| sample.has_offers && sample.slate_length > 0) {
            let length = sample.slate_length as usize;
            let organic_depth = sample.organic_depth as usize;
            let rule = SlateRule { length, organic_depth, is_own: sample.own_slate };
            let organic = Organic::with_pins(rule, &sample.relevances, sample.pinned.clone());
            let request = Request {
                now_ms: self.clock.now_ms(),
                seed: sample.seed,
                listener: sample.listener,
                surface: &sample.surface,
                slot: sample.slot,
                market: (sample.market as u16).to_be_bytes(),
                tracks: &sample.tracks,
                relevances: &sample.relevances,
                typical_relevance: sample.typical_relevance,
                organic: &organic,
                skipped: &sample.skipped,
                room: sample.room as usize,
            };
            self.add(&mut self.counts.lock(), &request, sample.weight, sample.requests);
        }
        for SurfaceFates { slot, counts } in fates {
            for (own, count) in self.fates.get(slot as usize).into_iter().flatten().zip(counts) {
                own.fetch_add(count, Relaxed);
            }
        }
        CountResponse { thinning: f32::from_bits(self.thinning.load(Relaxed)), is_accepted: false }
    }

    /// Sends the samples of a serve-only node, until the task is aborted.
    pub async fn keep_forwarding(self: Arc<Self>, host: Arc<Host>) {
        self.forwards.store(true, Relaxed);
        loop {
            self.forward(&host).await;
            sleep(SEND_EVERY).await;
        }
    }

    /// Sends what has been sampled since the last time. It is lost if the node that gets it does not answer.
    pub async fn forward(&self, host: &Host) {
        let receivers = receivers(host);
        if !self.forwards.load(Relaxed) || receivers.is_empty() {
            return;
        }
        let samples = std::mem::take(&mut *self.unsent.lock()).samples;
        let fates: Vec<_> =
            self.take_fates().map(|(slot, counts)| SurfaceFates { slot, counts: counts.into() }).collect();
        if samples.is_empty() && fates.is_empty() {
            return;
        }
        let receiver = receivers[self.turn.fetch_add(1, Relaxed) % receivers.len()];
        let request = CountRequest { samples, fates, handed: None };
        if let Some(CountResponse { thinning, .. }) = ask(host, receiver, request, Instant::now() + SEND_TIMEOUT).await
        {
            self.thinning.store(thinning.max(1.0).to_bits(), Relaxed);
        }
    }
}

/// The nodes that answer and will stay.
pub(super) fn receivers(host: &Host) -> Vec<NodeId> {
    let directory = host.directory().borrow().clone();
    let stays = |node: &NodeId| host.away(*node).is_none() && !is_decommissioned(&directory, *node);
    directory.nodes.keys().copied().filter(stays).collect()
}

pub(super) async fn ask(
    host: &Host,
    receiver: NodeId,
    request: CountRequest,
    deadline: Instant,
) -> Option<CountResponse> {
    let question = Question { question: Some(question::Question::Count(request)) };
    CountResponse::decode(host.ask(receiver, question.encode_to_vec().into(), deadline).await.ok()?).ok()
}
