//! The services for other nodes' routers (`andante.peer.v1`).

use std::{
    future::Future,
    iter::repeat,
    pin::Pin,
    sync::{Arc, OnceLock, Weak},
};

use andante_cluster::{ShardId, peer::grpc_timeout};
use futures::{Stream, stream};
use tokio::{
    sync::{Semaphore, mpsc},
    time::{Duration, Instant, Interval, MissedTickBehavior, interval},
};
use tonic::{Code, Request, Response, Status, metadata::MetadataMap, service::Routes};

use super::{Router, backup::ShardParts, reads::Read, shards::ShardSet};
use crate::{
    actor::ScoreQuery,
    metrics::PeerCall,
    peer::v1::{
        self,
        router_service_server::{RouterService, RouterServiceServer},
    },
    telemetry::{CallSpan, Received},
};
use andante_campaign::explain::LostReason;

/// Candidates of a request: the API's limit.
const CANDIDATES_MAX: usize = 500;
/// Campaigns with lost offers in a request.
const LOSSES_MAX: usize = 4_096;
/// Reads in flight; each waits for a quorum.
const READS_IN_FLIGHT: usize = 1_024;
/// Timeout of a read whose caller sends none.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// A watch sends a message at least this often.
pub(super) const WATCH_HEARTBEAT: Duration = Duration::from_secs(1);

/// Where the handlers find the router, once it is started.
pub type RouterSlot = Arc<OnceLock<Weak<Router>>>;

/// The services for other nodes. They answer UNAVAILABLE until the slot is filled.
pub fn routes(slot: RouterSlot) -> Routes {
    Routes::new(RouterServiceServer::new(Handler { slot, reads: Semaphore::new(READS_IN_FLIGHT) }))
}

struct Handler {
    slot: RouterSlot,
    reads: Semaphore,
}

impl Handler {
    fn router(&self) -> Result<Arc<Router>, Status> {
        let router = self.slot.get().and_then(Weak::upgrade);
        router.ok_or_else(|| Status::unavailable("the node is starting or stopping"))
    }
}

/// Answers a call as a part of the caller's trace.
async fn traced<T>(
    call: PeerCall,
    metadata: &MetadataMap,
    answer: impl Future<Output = Result<T, Status>>,
) -> Result<Response<T>, Status> {
    let span = CallSpan::of_node(call.rpc(), &Received(metadata));
    let result = span.around(answer).await;
    match &result {
        Ok(_) => span.finish(Code::Ok, ""),
        Err(status) => span.finish(status.code(), status.message()),
    }
    result.map(Response::new)
}

#[tonic::async_trait]
impl RouterService for Handler {
    type WatchCatalogStream = Pin<Box<dyn Stream<Item = Result<v1::WatchCatalogResponse, Status>> + Send>>;
    type BackUpShardStream = ShardParts;

    async fn score(&self, request: Request<v1::ScoreRequest>) -> Result<Response<v1::ScoreResponse>, Status> {
        let answer = async { self.router()?.offers_for_peer(request.get_ref()) };
        traced(PeerCall::Score, request.metadata(), answer).await
    }

    async fn take(&self, request: Request<v1::TakeRequest>) -> Result<Response<v1::TakeResponse>, Status> {
        let answer = async { self.router()?.take_for_peer(request.get_ref()) };
        traced(PeerCall::Take, request.metadata(), answer).await
    }

    async fn read_campaigns(
        &self,
        request: Request<v1::ReadCampaignsRequest>,
    ) -> Result<Response<v1::ReadCampaignsResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let answer = async {
            let permit = self.reads.try_acquire();
            let _permit = permit.map_err(|_| Status::resource_exhausted("too many reads in flight"))?;
            let timeout = grpc_timeout(&metadata).ok().flatten().unwrap_or(READ_TIMEOUT);
            let read = Read::from_wire(request).ok_or_else(|| Status::invalid_argument("read: missing"))?;
            Ok::<_, Status>(self.router()?.read_for_peer(&read, Instant::now() + timeout).await)
        };
        traced(PeerCall::Read, &metadata, answer).await
    }

    async fn watch_catalog(
        &self,
        request: Request<v1::WatchCatalogRequest>,
    ) -> Result<Response<Self::WatchCatalogStream>, Status> {
        let router = self.router()?;
        let shard = ShardId(request.get_ref().shard);
        if shard.0 >= router.shards.count() as u32
            || !router.host.has_replica(shard)
            || !router.catalog.is_local_in_sync(shard)
        {
            return Err(Status::unavailable("this node has no replica of the shard, or it is not in sync yet"));
        }
        let watched = router.catalog.watch(shard);
        let mut ticks = interval(WATCH_HEARTBEAT);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let router = Arc::downgrade(&router);
        let (snapshot, changes) = (watched.snapshot, watched.changes);
        let watch = Watch { router, shard, snapshot, changes, index: 0, ticks };
        let stream = stream::unfold(watch, |mut watch| async move { Some((Ok(watch.next().await?), watch)) });
        Ok(Response::new(Box::pin(stream)))
    }

    async fn back_up_shard(
        &self,
        request: Request<v1::BackUpShardRequest>,
    ) -> Result<Response<Self::BackUpShardStream>, Status> {
        let v1::BackUpShardRequest { shard, summary_only } = *request.get_ref();
        let answer = async {
            let parts = self.router()?.back_up_here(ShardId(shard), summary_only, Instant::now() + READ_TIMEOUT).await;
            parts.map_err(|error| Status::unavailable(error.to_string()))
        };
        traced(PeerCall::Backup, request.metadata(), answer).await
    }

    async fn exchange(&self, request: Request<v1::ExchangeRequest>) -> Result<Response<v1::ExchangeResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let answer = async { Ok::<_, Status>(self.router()?.exchange_for_peer(request)) };
        traced(PeerCall::Exchange, &metadata, answer).await
    }

    async fn read_vitals(
        &self,
        request: Request<v1::ReadVitalsRequest>,
    ) -> Result<Response<v1::ReadVitalsResponse>, Status> {
        let answer = async {
            let router = self.router()?;
            let lag = router.own_lag();
            Ok::<_, Status>(v1::ReadVitalsResponse {
                wall_ms: router.clock.wall_ms(),
                catalog_shards_behind: lag.shards_behind,
                catalog_lag_entries: lag.entries,
                cluster_incarnation: router.keys.load().cluster_incarnation(),
            })
        };
        traced(PeerCall::Vitals, request.metadata(), answer).await
    }
}

/// A follower's stream.
struct Watch {
    router: Weak<Router>,
    shard: ShardId,
    snapshot: super::catalog::Parts,
    changes: mpsc::Receiver<v1::WatchCatalogResponse>,
    index: u64,
    ticks: Interval,
}

impl Watch {
    /// The next message; `None`: the follower must start again.
    async fn next(&mut self) -> Option<v1::WatchCatalogResponse> {
        let mut message = match self.snapshot.next() {
            Some(part) => part,
            None => tokio::select! {
                biased;
                change = self.changes.recv() => change?,
                _ = self.ticks.tick() => v1::WatchCatalogResponse::default(),
            },
        };
        let (applied, last) = self.router.upgrade()?.position(self.shard)?;
        if message.listed.is_empty() && message.removed.is_empty() {
            // There is no change up to here, or it is in the queue.
            message.index = applied;
        }
        message.index = message.index.max(self.index);
        message.previous_index = std::mem::replace(&mut self.index, message.index);
        message.last_index = last;
        Some(message)
    }
}

impl Router {
    /// Offers for another node's request, from the shards that are scored here.
    fn offers_for_peer(&self, request: &v1::ScoreRequest) -> Result<v1::ScoreResponse, Status> {
        let count = request.tracks.len();
        if count > CANDIDATES_MAX || request.relevances.len() != count {
            return Err(Status::invalid_argument(format!(
                "tracks: at most {CANDIDATES_MAX}, with a relevance each; are {count} and {}",
                request.relevances.len()
            )));
        }
        self.count_losses(request)?;
        let mut response = v1::ScoreResponse::default();
        let mut served = ShardSet::default();
        for shard in request.shards.iter().copied().map(ShardId) {
            if self.shards.scores(shard, self.clock.monotonic_ms()) {
                served.put(shard);
            } else {
                response.silent.push(self.unanswered(shard, String::new()));
            }
        }
        let surface = request.surface as u16;
        let typical_relevance = if request.typical_relevance > 0.0 {
            request.typical_relevance
        } else {
            self.sources.typical(surface, "", request.relevances.iter().copied())
        };
        let query = self.score_query(request.listener, surface, &request.market, request.placing);
        let query = ScoreQuery { typical_relevance, seed: request.seed, ..query };
        let catalog = self.catalog.pin();
        for (i, (track, relevance)) in request.tracks.iter().zip(&request.relevances).enumerate() {
            let entries = catalog.entries(*track).map_or(&[][..], AsRef::as_ref);
            for entry in entries.iter().filter(|entry| served.has(entry.shard())) {
                let cell = &entry.cell;
                if let Some(bid) = cell.offer(&query, *track, *relevance) {
                    response.candidates.push(i as u32);
                    response.campaigns.push(cell.key);
                    response.scores.push(bid.score);
                    response.prices_micros.push(bid.price_micros);
                }
            }
        }
        Ok(response)
    }

    fn count_losses(&self, request: &v1::ScoreRequest) -> Result<(), Status> {
        let count = request.lost_campaigns.len();
        if count > LOSSES_MAX || request.lost_slots.len() != count || request.lost_shares.len() != count {
            return Err(Status::invalid_argument("lost_campaigns: too many, or without their counts"));
        }
        // Older nodes don't tell them apart.
        let tracks = request.lost_tracks.iter().copied().chain(repeat(0));
        let counts = request.lost_slots.iter().zip(&request.lost_shares).zip(tracks);
        for (campaign, ((slots, shares), tracks)) in request.lost_campaigns.iter().zip(counts) {
            if let Some(cell) = self.shards.get(self.host.shard_of(*campaign)).and_then(|shard| shard.cell(*campaign)) {
                cell.traffic().lost_many(LostReason::NoSlot, *slots);
                cell.traffic().lost_many(LostReason::PromotedShare, *shares);
                cell.traffic().lost_many(LostReason::SharedTrack, tracks);
            }
        }
        Ok(())
    }

    /// Tokens for another node's winners.
    fn take_for_peer(&self, request: &v1::TakeRequest) -> Result<v1::TakeResponse, Status> {
        let count = request.campaigns.len();
        if count > CANDIDATES_MAX {
            return Err(Status::invalid_argument(format!("campaigns: at most {CANDIDATES_MAX}, are {count}")));
        }
        let query = self.score_query(request.listener, request.surface as u16, &request.market, true);
        let take = |campaign: &u64| {
            let shard = self.host.shard_of(*campaign);
            let shard = self.shards.get(shard).filter(|shard| shard.scores());
            let token = shard
                .and_then(|shard| shard.cell(*campaign))
                .and_then(|cell| self.take_token(&query, &cell, request.hold_ms).ok());
            match token {
                Some(token) => v1::Taken { token: token.bytes.to_vec(), expires_ms: token.expires_ms },
                None => v1::Taken::default(),
            }
        };
        Ok(v1::TakeResponse { taken: request.campaigns.iter().map(take).collect() })
    }

    /// A shard that this node does not answer for, with its leader.
    pub(super) fn unanswered(&self, shard: ShardId, reason: String) -> v1::SilentShard {
        let leader = self.shards.leader(shard).filter(|leader| *leader != self.me).unwrap_or(0);
        v1::SilentShard { shard: shard.0, leader, reason }
    }
}
