//! Scores and outcomes. Any node answers any client, and calls other nodes only for what it cannot do itself.
//!
//! The handlers have validated the requests. Replies name what is missing or unknown.
//!
//! - `score` collects the bids of this node's cells, and `place` takes tokens for the winners.
//! - `fanout` asks other nodes for what is not here, and `for_peers` answers their calls.
//! - `outcome` checks the tokens of outcomes, and `settle` sends them to the leader of their shard.
//! - `demand` counts requests by market, and `sources` learns the scale of their relevance.

mod demand;
mod fanout;
mod for_peers;
mod outcome;
mod place;
mod score;
mod settle;
mod sources;

use std::sync::Arc;

use andante_cluster::ShardId;
use arc_swap::ArcSwap;
use tokio::{task::JoinHandle, time::Instant};

use self::{demand::Demand, score::LocalScore, sources::Sources};
use crate::{settings::Settings, shard::Proposer, topology::Topology};
use andante_api::v1;
use andante_campaign::token::TokenKeys;

/// Answers the score requests and the outcome reports of one node.
pub struct Router {
    topology: Arc<Topology>,
    keys: ArcSwap<TokenKeys>,
    settings: Arc<Settings>,
    demand: Demand,
    sources: Sources,
    /// The proposer of each shard's outcomes, with its task.
    proposers: Vec<(Proposer, JoinHandle<()>)>,
}

impl Router {
    /// Starts the proposers of all shards. `keys` are the keys of delivery tokens.
    pub(crate) fn start(topology: Arc<Topology>, keys: TokenKeys, settings: Arc<Settings>) -> Arc<Self> {
        let Topology { host, shards, clock, metrics, .. } = &*topology;
        let start = |shard| Proposer::start(host.clone(), shard, clock.clone(), metrics.clone());
        let proposers = shards.iter().map(|shard| start(shard.id)).collect();
        let (demand, sources) = Default::default();
        let router =
            Arc::new(Self { topology, keys: ArcSwap::from_pointee(keys), settings, demand, sources, proposers });
        router.topology.host.set_answerer(settle::PeerAnswerer(Arc::downgrade(&router)));
        router
    }

    fn proposer(&self, shard: ShardId) -> Option<&Proposer> {
        self.proposers.get(shard.0 as usize).map(|(proposer, _)| proposer)
    }

    /// The requests for placements that clients sent to this node.
    pub(crate) fn demand(&self) -> &Demand {
        &self.demand
    }

    /// The cluster's incarnation in the delivery tokens that this node mints.
    pub fn incarnation(&self) -> u32 {
        self.keys.load().cluster_incarnation()
    }

    /// Mints and opens delivery tokens with these keys from now on.
    pub(crate) fn set_token_keys(&self, keys: TokenKeys) {
        self.keys.store(Arc::new(keys));
    }

    /// Scores the candidates of a valid request and takes tokens for at most `slots` winners before `deadline`.
    /// Always replies. The coverage names missing shards: all of them, if the deadline has passed already.
    pub async fn score(&self, request: &v1::ScoreRequest, deadline: Instant) -> v1::ScoreResponse {
        if request.slots > 0 {
            self.demand.count(&request.market);
        }
        match self.score_locally(request, deadline) {
            LocalScore::Complete(response) => response,
            // Boxed, so that requests without a remote part have small futures.
            LocalScore::Partial(part) => Box::pin(self.score_remotely(request, *part, deadline)).await,
        }
    }

    /// Stops settling. The results of outcomes in flight may stay unknown.
    pub(crate) fn stop(&self) {
        self.proposers.iter().for_each(|(_, task)| task.abort());
    }
}
