//! The part of a request that other nodes answer. It gets the tokens of winners whose campaigns have none here, with one
//! call to each node in a round.
//!
//! Before that, nodes are asked for the bids of shards that this node cannot score. Those are the shards without a known
//! leader, and all foreign shards while the cluster has nodes of feature level 2. No token is asked for twice. A token whose
//! reply is lost stays on hold until it expires.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    future::Future,
    iter::repeat,
};

use andante_actor::cell::PricedScore;
use andante_api::v1::{ClaimStatus, MissingReason};
use andante_base::work::Counted;
use andante_campaign::{explain::LostReason, guardrails::History, key_hash::KeyState, merge::Bid, score::Intent};
use andante_cluster::{NodeId, ShardId};
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::time::{Duration, Instant};

use super::{
    local::Found,
    measure::Reply,
    scoring::{Scoring, to_bid},
    winners::Placing,
};
use crate::{
    exchange::Carried,
    peer::{CallError, v1 as peer},
    router::Router,
    tokens::{Token, history_for_peer},
    topology::{Entry, Route, ShardSet, TrackEntries},
};

/// The time left divided by this is reserved for merging.
const RESERVE_PART: u32 = 8;
const RESERVE_MIN: Duration = Duration::from_micros(200);
const RESERVE_MAX: Duration = Duration::from_millis(5);
/// The time left divided by this is reserved for taking tokens, if any are requested. Containers with a CPU limit, and
/// machines that share their CPUs, may pause for a tenth of a second: of the default deadline, bids get more than
/// that.
const TAKES_PART: u32 = 4;

/// The part of a request for one node.
#[derive(Default)]
struct NodePart {
    shards: ShardSet,
    request: peer::ScoreRequest,
    /// Positions in the whole request.
    candidates: Vec<u32>,
}

/// The reply of a node.
struct NodeReply {
    node: NodeId,
    part: NodePart,
    result: Result<peer::ScoreResponse, CallError>,
}

/// The shards to request from each node.
type NodeShards = BTreeMap<NodeId, ShardSet>;

/// A request in progress.
struct FanOut<'a> {
    router: &'a Router,
    scoring: Scoring<'a, TrackEntries>,
    bids: Vec<Bid>,
    /// Where each shard was scored; a shard without a route was scored on this node.
    routes: BTreeMap<ShardId, Route>,
    /// Shards that were requested twice.
    retried: ShardSet,
}

impl Router {
    /// Requests the rest from other nodes and makes the reply. A finished slate gives up its `permit` once it has all bids.
    pub(super) async fn score_remotely<'a, R: Reply>(
        &'a self,
        scoring: Scoring<'a, TrackEntries>,
        found: Found,
        permit: Option<Counted<'_>>,
        deadline: Instant,
    ) -> R {
        let has_slots = scoring.query.intent == Intent::Slots;
        let (bids, routes, retried) = Default::default();
        let mut fan_out = FanOut { router: self, scoring, bids, routes, retried };
        let now = Instant::now();
        let left = deadline.saturating_duration_since(now);
        let until = deadline - (left / RESERVE_PART).clamp(RESERVE_MIN, RESERVE_MAX).min(left);
        let mut placing = match found {
            Found::Winners(placing) => *placing,
            Found::Bids(bids) => {
                let for_takes =
                    if has_slots { until.saturating_duration_since(now) / TAKES_PART } else { Duration::ZERO };
                fan_out.bids = bids;
                fan_out.collect_bids(until - for_takes).await;
                Placing::new(&fan_out.scoring, std::mem::take(&mut fan_out.bids))
            }
        };
        drop(permit);
        if has_slots {
            fan_out.fill_slots(&mut placing, until).await;
        } else {
            fan_out.claim_winners(&mut placing, deadline).await;
        }
        let FanOut { scoring, routes, .. } = fan_out;
        self.finish(scoring, placing, |entry| route(&routes, entry) != Route::Local)
    }
}

impl<'a> FanOut<'a> {
    /// Calls every node once. Shards whose route was stale are requested once more.
    async fn collect_bids(&mut self, until: Instant) {
        let mut next = NodeShards::new();
        let remote = *self.scoring.coverage.remote();
        for shard in remote.iter() {
            self.request_shard(shard, self.router.route(shard, self.scoring.query.monotonic_ms), &mut next);
        }
        let mut calls = FuturesUnordered::new();
        loop {
            for (node, shards) in std::mem::take(&mut next) {
                calls.push(self.call(node, shards, until));
            }
            let Some(reply) = calls.next().await else { break };
            self.take_reply(reply, &mut next);
        }
    }

    /// Adds a shard to the next calls, or scores it here.
    fn request_shard(&mut self, shard: ShardId, route: Route, next: &mut NodeShards) {
        self.routes.insert(shard, route);
        match route {
            Route::Remote(node) => next.entry(node).or_default().put(shard),
            Route::Local => self.score_locally(shard),
            Route::NoLeader => self.scoring.coverage.set_missing(shard, MissingReason::NoLeader),
        }
    }

    fn call(&self, node: NodeId, shards: ShardSet, until: Instant) -> impl Future<Output = NodeReply> + Send + use<'a> {
        let mut part = self.part(shards);
        let router = self.router;
        async move {
            let request = std::mem::take(&mut part.request);
            let result = router.topology.links.score(node, request, until).await;
            NodeReply { node, part, result }
        }
    }

    /// The part of the request for the node that leads these shards.
    fn part(&self, shards: ShardSet) -> NodePart {
        let context = self.scoring.context;
        let mut part = NodePart {
            shards,
            request: peer::ScoreRequest {
                listener: self.scoring.query.listener,
                surface: self.scoring.query.surface,
                market: self.scoring.query.market.to_vec(),
                placing: self.scoring.query.intent != Intent::Preview,
                offers: self.scoring.query.intent == Intent::Offers,
                typical_relevance: self.scoring.query.typical_relevance,
                seed: self.scoring.query.seed,
                cutoff: context.has_slate.then_some(context.cutoff),
                slot_cutoff: context.cutoff,
                has_choice: context.has_choice,
                has_history: self.scoring.query.history.is_some(),
                ceiling: context.ceiling.boost,
                usual_price_micros: context.ceiling.usual_micros,
                opt_in: self.scoring.query.opt_ins.terms().ok().map(|terms| peer::OptInTerms {
                    ceiling: terms.ceiling,
                    floor_share: terms.floor_share,
                    crowded_out: terms.is_crowded_out,
                }),
                shards: shards.iter().map(|shard| shard.0).collect(),
                ..Default::default()
            },
            candidates: Vec::new(),
        };
        let candidates = &self.scoring.candidates;
        for i in (0..candidates.len()).filter(|i| self.scoring.why_excluded(*i).is_none()) {
            if self.scoring.entries(i).iter().any(|entry| shards.has(entry.shard())) {
                part.candidates.push(i as u32);
                part.request.tracks.push(candidates.tracks[i]);
                part.request.relevances.push(candidates.relevances[i]);
            }
        }
        part
    }

    fn take_reply(&mut self, reply: NodeReply, next: &mut NodeShards) {
        let NodeReply { node, part, result } = reply;
        match result {
            Ok(response) => {
                for unanswered in &response.silent {
                    let shard = ShardId(unanswered.shard);
                    if part.shards.has(shard) {
                        self.router.topology.metrics.stale_routes.inc();
                        let leader = (unanswered.leader != 0).then_some(unanswered.leader);
                        self.retry(shard, node, leader, MissingReason::NoLeader, next);
                    }
                }
                self.take_bids(node, &part, &response);
            }
            Err(error) => {
                for shard in part.shards.iter() {
                    // If the node can't be reached, another one may lead by now. Retries after a deadline or an
                    // overload would only add load.
                    if error == CallError::Unreachable {
                        let leads = self.router.topology.shards.leader(shard).is_some();
                        let reason = if leads { MissingReason::Unreachable } else { MissingReason::NoLeader };
                        self.retry(shard, node, None, reason, next);
                    } else {
                        self.scoring.coverage.set_missing(shard, missing(error));
                    }
                }
            }
        }
    }

    /// Requests a shard once more: from its leader as known here by now, or from the `leader` that the `called` node
    /// named.
    fn retry(
        &mut self,
        shard: ShardId,
        called: NodeId,
        leader: Option<NodeId>,
        reason: MissingReason,
        next: &mut NodeShards,
    ) {
        let me = self.router.topology.me;
        let route = next_route(self.router.route(shard, self.router.topology.clock.monotonic_ms()), called, leader, me);
        if self.retried.has(shard) || route == Route::NoLeader {
            return self.scoring.coverage.set_missing(shard, reason);
        }
        self.retried.put(shard);
        self.request_shard(shard, route, next);
    }

    /// Takes a node's bids, if they are valid: of shards requested there, of campaigns in the catalog.
    fn take_bids(&mut self, node: NodeId, part: &NodePart, response: &peer::ScoreResponse) {
        let bids = response.candidates.iter().zip(&response.campaigns).zip(&response.scores);
        // Older nodes don't send them.
        let prices = response.prices_micros.iter().copied().chain(repeat(0));
        for (((candidate, campaign), score), price_micros) in bids.zip(prices) {
            let Some(candidate) = part.candidates.get(*candidate as usize) else { continue };
            let entries = self.scoring.entries(*candidate as usize);
            let Ok(position) = entries.binary_search_by_key(campaign, Entry::key) else { continue };
            let cell = entries[position].cell.clone();
            let priced = PricedScore { score: *score, price_micros };
            let query = &self.scoring.query;
            let bid = to_bid(query, (*candidate, position as u32), *campaign, priced);
            // The other node has not seen the history.
            let room =
                query.history.map(|history| history.room(*campaign, cell.view().settings.frequency, query.now_ms));
            let cap_room = room.filter(|_| cell.view().settings.frequency.is_set()).unwrap_or(u32::MAX);
            let is_asked = self.routes.get(&cell.shard.id) == Some(&Route::Remote(node));
            if score.is_finite() && *score > 0.0 && is_asked && cap_room > 0 {
                match &mut self.scoring.auction {
                    Some(auction) => auction.add_remote(bid, &cell, cap_room),
                    None => self.bids.push(bid),
                }
            }
        }
    }

    /// Scores a shard that moved to this node meanwhile.
    fn score_locally(&mut self, shard: ShardId) {
        self.scoring.collect_bids(&mut self.bids, |_, other| other == shard);
    }

    /// Claims the winners of a finished slate, contest by contest.
    async fn claim_winners(&mut self, placing: &mut Placing, deadline: Instant) {
        loop {
            self.take_here(placing);
            if !placing.waits_for_leaders() {
                return;
            }
            self.router.claim_at_leaders(&self.scoring, placing, deadline).await;
        }
    }

    fn take_here(&mut self, placing: &mut Placing) {
        let is_remote = |entry: &Entry| matches!(route(&self.routes, entry), Route::Remote(_));
        self.router.take_here(&mut self.scoring, placing, is_remote);
    }

    /// Takes a token for each slot, each round in parallel. A refused take falls to the next best bid. A node that did
    /// not reply is not called again.
    async fn fill_slots(&mut self, placing: &mut Placing, until: Instant) {
        let mut unresponsive: BTreeSet<NodeId> = BTreeSet::new();
        loop {
            self.take_here(placing);
            if !placing.waits_for_leaders() {
                break;
            }
            let mut calls: BTreeMap<NodeId, Vec<Bid>> = BTreeMap::new();
            for bid in std::mem::take(&mut placing.at_leaders) {
                match self.issuer(&bid).filter(|node| !unresponsive.contains(node)) {
                    Some(node) => calls.entry(node).or_default().push(bid),
                    None => placing.refuse(bid, ClaimStatus::Unavailable),
                }
            }
            let history = placing.claim.history.as_ref();
            let calls = calls.into_iter().map(|(node, bids)| self.take_remotely(node, bids, history, until));
            let answers = join_all(calls).await;
            for (node, bids, result) in answers {
                match result {
                    Ok(taken) => self.take_tokens(bids, taken, placing),
                    Err(error) => {
                        unresponsive.insert(node);
                        bids.into_iter().for_each(|bid| placing.refuse(bid, ClaimStatus::Unavailable));
                        // Shards that it has scored are missing: their bids can't be placed.
                        self.set_all_missing(node, missing(error));
                    }
                }
            }
        }
        self.report_losses(placing);
    }

    /// The node to ask for the token of a winner for which this node has none.
    fn issuer(&self, bid: &Bid) -> Option<NodeId> {
        let entry = self.scoring.entry(bid);
        match route(&self.routes, entry) {
            Route::Remote(node) => Some(node),
            Route::Local => self.router.topology.remote_leader(entry.shard()),
            Route::NoLeader => None,
        }
    }

    async fn take_remotely(
        &self,
        node: NodeId,
        bids: Vec<Bid>,
        history: Option<&History>,
        until: Instant,
    ) -> (NodeId, Vec<Bid>, Result<peer::TakeResponse, CallError>) {
        let mut request = peer::TakeRequest {
            listener: self.scoring.query.listener,
            surface: self.scoring.query.surface,
            market: self.scoring.query.market.to_vec(),
            hold_ms: self.scoring.request.hold_ms,
            campaigns: bids.iter().map(|bid| bid.campaign).collect(),
            tracks: bids.iter().map(|bid| self.scoring.candidates.tracks[bid.candidate as usize]).collect(),
            surface_number: self.scoring.surface.number.into(),
            arm: self.scoring.request.arm,
            history: history.map(|history| history_for_peer(history, bids.iter().map(|bid| bid.campaign))),
            ..peer::TakeRequest::default()
        };
        let cells = bids.iter().map(|bid| self.scoring.entry(bid).cell.clone());
        let carried = Carried::add(&self.router.topology, cells, &mut request);
        let mut result = self
            .router
            .shared_calls
            .take(&self.router.topology, self.router.feature_level(), node, request, until)
            .await;
        carried.apply(result.as_mut().ok());
        (node, bids, result)
    }

    fn take_tokens(&self, bids: Vec<Bid>, response: peer::TakeResponse, placing: &mut Placing) {
        let mut taken = response.taken.into_iter();
        for bid in bids {
            match taken.next().and_then(Token::from_peer) {
                Some(token) => {
                    self.router.count_for_cap(&self.scoring.entry(&bid).cell, &token);
                    placing.fill_slot(bid, token, self.scoring.query.now_ms);
                }
                None => {
                    // The leader has counted the lost placement.
                    self.router.topology.metrics.takes_refused.inc();
                    placing.refuse(bid, ClaimStatus::Unavailable);
                }
            }
        }
    }

    /// Tells other nodes which of their campaigns' bids for slots were lost. Pacing and explanations need it.
    fn report_losses(&self, placing: &Placing) {
        let mut remote: BTreeMap<(NodeId, bool), HashMap<u64, u32, KeyState>> = BTreeMap::new();
        for bid in placing.selection.losers() {
            if let Route::Remote(node) = route(&self.routes, self.scoring.entry(bid)) {
                let is_shared = placing.why_lost(bid) == LostReason::SharedTrack;
                *remote.entry((node, is_shared)).or_default().entry(bid.campaign).or_default() += 1;
            }
        }
        for ((node, is_shared), campaigns) in remote {
            let lost = if is_shared { LostReason::SharedTrack } else { placing.lost };
            self.router.topology.links.lost(node, lost, campaigns);
        }
    }

    fn set_all_missing(&mut self, node: NodeId, reason: MissingReason) {
        for (shard, _) in self.routes.iter().filter(|(_, route)| **route == Route::Remote(node)) {
            self.scoring.coverage.set_missing(*shard, reason);
        }
    }
}

/// Where a campaign was scored.
fn route(routes: &BTreeMap<ShardId, Route>, entry: &Entry) -> Route {
    routes.get(&entry.shard()).copied().unwrap_or(Route::Local)
}

/// Where to request a shard after the `called` node did not score it: from its leader as known here `now`, or from the
/// `leader` that the node named.
fn next_route(now: Route, called: NodeId, leader: Option<NodeId>, me: NodeId) -> Route {
    match (now, leader) {
        (Route::Local, _) => Route::Local,
        (Route::Remote(node), _) if node != called => Route::Remote(node),
        (_, Some(node)) if node != me && node != called => Route::Remote(node),
        _ => Route::NoLeader,
    }
}

/// Why a shard is missing after this error.
fn missing(error: CallError) -> MissingReason {
    match error {
        CallError::Deadline => MissingReason::Deadline,
        CallError::Overloaded => MissingReason::Overloaded,
        CallError::Unreachable | CallError::Refused => MissingReason::Unreachable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_route_leads_to_where_the_shard_is_now_and_never_back() {
        let me = 1;
        let called = 2;
        for (now, leader, expected) in [
            (Route::Remote(2), Some(3), Route::Remote(3)),
            (Route::Remote(3), Some(4), Route::Remote(3)),
            (Route::Remote(3), None, Route::Remote(3)),
            (Route::Local, Some(3), Route::Local),
            (Route::NoLeader, Some(3), Route::Remote(3)),
            (Route::Remote(2), None, Route::NoLeader),
            (Route::Remote(2), Some(2), Route::NoLeader),
            // It names this node, which has not become leader yet.
            (Route::Remote(2), Some(1), Route::NoLeader),
        ] {
            assert_eq!(next_route(now, called, leader, me), expected, "{now:?} {leader:?}");
        }
    }
}
