//! The part of a score request that other nodes answer: tokens for winners whose campaigns have none here, one call per
//! node, round by round, under the deadline.
//!
//! Before that, nodes are asked for offers whose shards this node can't score: those of a cluster that still has nodes
//! of feature level 2, and those without a known leader. No token is given back or taken twice: a token whose reply is
//! lost stays on hold until it expires.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    future::Future,
    iter::repeat,
};

use andante_actor::cell::PricedScore;
use andante_api::v1::MissingReason;
use andante_campaign::{explain::LostReason, goal::GoalKind, key_hash::KeyState, merge::Bid, score::Intent};
use andante_cluster::{NodeId, ShardId};
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::time::{Duration, Instant};

use super::{
    local::Found,
    reply::Scored,
    scoring::{Scoring, offer},
    winners::Placing,
};
use crate::{
    exchange::Carried,
    peer::{CallError, v1 as peer},
    router::Router,
    tokens::Token,
    topology::{Entry, Route, ShardSet, TrackEntries},
};

/// The time left divided by this is reserved for merging.
const RESERVE_PART: u32 = 8;
const RESERVE_MIN: Duration = Duration::from_micros(200);
const RESERVE_MAX: Duration = Duration::from_millis(5);
/// The time left divided by this is reserved for taking tokens, if any are requested. Containers with a CPU limit, and
/// machines that share their CPUs, may pause for a tenth of a second: of the default deadline, offers get more than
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
    offers: Vec<Bid>,
    /// Where each shard was scored; a shard without a route was scored on this node.
    routes: BTreeMap<ShardId, Route>,
    /// Shards that were requested twice.
    retried: ShardSet,
}

impl Router {
    /// Requests the rest from other nodes and makes the reply.
    pub(super) async fn score_remotely<'a>(
        &'a self,
        scoring: Scoring<'a, TrackEntries>,
        found: Found,
        deadline: Instant,
    ) -> Scored<'a> {
        let has_slots = scoring.query.intent == Intent::Slots;
        let (offers, routes, retried) = Default::default();
        let mut fan_out = FanOut { router: self, scoring, offers, routes, retried };
        let now = Instant::now();
        let left = deadline.saturating_duration_since(now);
        let until = deadline - (left / RESERVE_PART).clamp(RESERVE_MIN, RESERVE_MAX).min(left);
        let mut placing = match found {
            Found::Winners(placing) => *placing,
            Found::Offers(offers) => {
                let for_takes =
                    if has_slots { until.saturating_duration_since(now) / TAKES_PART } else { Duration::ZERO };
                fan_out.offers = offers;
                fan_out.collect_offers(until - for_takes).await;
                Placing::new(&fan_out.scoring, std::mem::take(&mut fan_out.offers))
            }
        };
        fan_out.place(&mut placing, until).await;
        self.scored(fan_out.scoring, placing)
    }
}

impl<'a> FanOut<'a> {
    /// Calls every node once. Shards whose route was stale are requested once more.
    async fn collect_offers(&mut self, until: Instant) {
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
                self.take_offers(node, &part, &response);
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

    /// Takes a node's offers, if they are valid: of shards requested there, of campaigns in the catalog.
    fn take_offers(&mut self, node: NodeId, part: &NodePart, response: &peer::ScoreResponse) {
        let offers = response.candidates.iter().zip(&response.campaigns).zip(&response.scores);
        // Older nodes don't send them.
        let prices = response.prices_micros.iter().copied().chain(repeat(0));
        for (((candidate, campaign), score), price_micros) in offers.zip(prices) {
            let Some(candidate) = part.candidates.get(*candidate as usize) else { continue };
            let entries = self.scoring.entries(*candidate as usize);
            let Ok(position) = entries.binary_search_by_key(campaign, Entry::key) else { continue };
            let bid = PricedScore { score: *score, price_micros };
            let offer = offer(&self.scoring.query, (*candidate, position as u32), *campaign, bid);
            let route = self.routes.get(&entries[position].shard());
            if score.is_finite() && *score > 0.0 && route == Some(&Route::Remote(node)) {
                let is_opt_in = entries[position].cell.view().settings.goal == GoalKind::OptIn;
                match self.scoring.auction.as_mut().filter(|_| is_opt_in) {
                    Some(auction) => auction.opt_in_offers.push(offer),
                    None => self.offers.push(offer),
                }
            }
        }
    }

    /// Scores a shard that moved to this node meanwhile.
    fn score_locally(&mut self, shard: ShardId) {
        self.scoring.collect_bids(&mut self.offers, |_, other| other == shard);
    }

    /// Takes tokens for the best offers, one per candidate, each round in parallel. A refused take falls to the next
    /// best offer. A node that did not reply is not called again.
    async fn place(&mut self, placing: &mut Placing, until: Instant) {
        let mut unresponsive: BTreeSet<NodeId> = BTreeSet::new();
        loop {
            let is_remote = |entry: &Entry| matches!(self.route(entry), Route::Remote(_));
            placing.take_here(self.router, &self.scoring, is_remote);
            if !placing.waits_for_leaders() {
                break;
            }
            let mut calls: BTreeMap<NodeId, Vec<Bid>> = BTreeMap::new();
            for offer in std::mem::take(&mut placing.at_leaders) {
                match self.issuer(&offer).filter(|node| !unresponsive.contains(node)) {
                    Some(node) => calls.entry(node).or_default().push(offer),
                    None => placing.selection.refuse(&offer),
                }
            }
            let calls = calls.into_iter().map(|(node, offers)| self.take_remotely(node, offers, until));
            for (node, offers, result) in join_all(calls).await {
                match result {
                    Ok(taken) => self.take_tokens(offers, taken, placing),
                    Err(error) => {
                        unresponsive.insert(node);
                        offers.iter().for_each(|offer| placing.selection.refuse(offer));
                        // Shards that it has scored are missing: their offers can't be placed.
                        self.set_all_missing(node, missing(error));
                    }
                }
            }
        }
        placing.count_here(&self.scoring, |entry| self.route(entry) != Route::Local);
        // With offers, the other node has counted each of its bids as an offer.
        if self.scoring.query.intent == Intent::Slots {
            self.report_losses(placing);
        }
    }

    /// The node to ask for the token of a winner for which this node has none.
    fn issuer(&self, offer: &Bid) -> Option<NodeId> {
        let entry = self.scoring.entry(offer)?;
        match self.route(entry) {
            Route::Remote(node) => Some(node),
            Route::Local => self.router.topology.remote_leader(entry.shard()),
            Route::NoLeader => None,
        }
    }

    async fn take_remotely(
        &self,
        node: NodeId,
        offers: Vec<Bid>,
        until: Instant,
    ) -> (NodeId, Vec<Bid>, Result<peer::TakeResponse, CallError>) {
        let mut request = peer::TakeRequest {
            listener: self.scoring.query.listener,
            surface: self.scoring.query.surface,
            market: self.scoring.query.market.to_vec(),
            hold_ms: self.scoring.request.hold_ms,
            campaigns: offers.iter().map(|offer| offer.campaign).collect(),
            tracks: offers.iter().map(|offer| self.scoring.candidates.tracks[offer.candidate as usize]).collect(),
            surface_number: self.scoring.surface.number.into(),
            arm: self.scoring.request.arm,
            ..peer::TakeRequest::default()
        };
        let cells = offers.iter().filter_map(|offer| self.scoring.entry(offer)).map(|entry| entry.cell.clone());
        let carried = Carried::add(&self.router.topology, cells, &mut request);
        let mut result = self
            .router
            .shared_calls
            .take(&self.router.topology, self.router.feature_level(), node, request, until)
            .await;
        carried.apply(result.as_mut().ok());
        (node, offers, result)
    }

    fn take_tokens(&self, offers: Vec<Bid>, response: peer::TakeResponse, placing: &mut Placing) {
        let mut taken = response.taken.into_iter();
        for offer in offers {
            match taken.next().and_then(Token::from_peer) {
                Some(token) => placing.placed.push((offer, token)),
                None => {
                    // The leader has counted the lost placement.
                    self.router.topology.metrics.takes_refused.inc();
                    placing.selection.refuse(&offer);
                }
            }
        }
    }

    /// Tells other nodes which of their campaigns' bids for slots were lost. Pacing and explanations need it.
    fn report_losses(&self, placing: &Placing) {
        let mut remote: BTreeMap<(NodeId, bool), HashMap<u64, u32, KeyState>> = BTreeMap::new();
        for offer in placing.selection.losers() {
            if let Some(Route::Remote(node)) = self.scoring.entry(offer).map(|entry| self.route(entry)) {
                let is_shared = placing.why_lost(offer) == LostReason::SharedTrack;
                *remote.entry((node, is_shared)).or_default().entry(offer.campaign).or_default() += 1;
            }
        }
        for ((node, is_shared), campaigns) in remote {
            let lost = if is_shared { LostReason::SharedTrack } else { placing.lost };
            self.router.topology.links.lost(node, lost, campaigns);
        }
    }

    /// Where a campaign was scored.
    fn route(&self, entry: &Entry) -> Route {
        self.routes.get(&entry.shard()).copied().unwrap_or(Route::Local)
    }

    fn set_all_missing(&mut self, node: NodeId, reason: MissingReason) {
        for (shard, _) in self.routes.iter().filter(|(_, route)| **route == Route::Remote(node)) {
            self.scoring.coverage.set_missing(*shard, reason);
        }
    }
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
