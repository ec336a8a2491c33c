//! The part of a request that other nodes answer.
//!
//! It asks them for the bids of the shards that this node cannot score, and then for the tokens of winners whose campaigns
//! have none here. A token whose reply is lost stays on hold until it expires.

use std::{collections::BTreeMap, future::Future};

use andante_api::v1::{self, MissingReason};
use andante_base::work::Counted;
use andante_campaign::merge::{Bid, chance};
use andante_cluster::{NodeId, ShardId};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::{Duration, Instant};

use super::{
    local::Partial,
    scoring::{Kind, Scoring},
    winners::Placing,
};
use crate::{
    peer::{CallError, v1 as peer},
    router::Router,
    topology::{Entry, Route, ShardSet, TrackEntries},
};

/// The calls to other nodes end before the deadline, so that the contest still has time. That reserve is the time left
/// divided by this number, within the bounds below.
const RESERVE_PART: u32 = 8;
const RESERVE_MIN: Duration = Duration::from_micros(200);
const RESERVE_MAX: Duration = Duration::from_millis(5);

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
    /// Where each shard was scored; a shard without a route was scored on this node.
    routes: BTreeMap<ShardId, Route>,
    /// Shards that were requested twice.
    retried: ShardSet,
}

impl Router {
    /// Adds the bids for the shards that other nodes score.
    pub(super) async fn bid_remotely<'a>(
        &'a self,
        scoring: Scoring<'a, TrackEntries>,
        deadline: Instant,
    ) -> Scoring<'a, TrackEntries> {
        let mut fan_out = FanOut::new(self, scoring);
        fan_out.collect_bids(deadline).await;
        fan_out.scoring
    }

    /// Requests the missing bids and tokens of a slate from other nodes, and makes the reply. The admission `permit` is
    /// dropped once all bids are in, so that a request which waits for tokens does not keep out new ones.
    pub(super) async fn build_remotely<'a>(
        &'a self,
        partial: Partial<'a>,
        permit: Option<Counted<'_>>,
        deadline: Instant,
    ) -> v1::BuildSlateResponse {
        let mut fan_out = FanOut::new(self, partial.scoring);
        let mut placing = match partial.placing {
            Some(placing) => placing,
            None => {
                fan_out.collect_bids(deadline).await;
                Placing::new(&fan_out.scoring)
            }
        };
        drop(permit);
        fan_out.claim_winners(&mut placing, deadline).await;
        let FanOut { scoring, routes, .. } = fan_out;
        self.finish(scoring, placing, |entry| route(&routes, entry) != Route::Local)
    }
}

impl<'a> FanOut<'a> {
    fn new(router: &'a Router, scoring: Scoring<'a, TrackEntries>) -> Self {
        Self { router, scoring, routes: BTreeMap::new(), retried: ShardSet::default() }
    }

    /// Asks other nodes in parallel for the bids of the remote shards, and stops shortly before `deadline`. A shard is
    /// requested a second time if its node is unreachable or no longer scores it.
    async fn collect_bids(&mut self, deadline: Instant) {
        let left = deadline.saturating_duration_since(Instant::now());
        let reserve = (left / RESERVE_PART).clamp(RESERVE_MIN, RESERVE_MAX);
        let until = deadline - reserve.min(left);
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

    /// Acts on a shard's route: adds the shard to the `next` calls, scores it on this node, or records it as missing.
    fn request_shard(&mut self, shard: ShardId, route: Route, next: &mut NodeShards) {
        self.routes.insert(shard, route);
        match route {
            // An overloaded node makes no call. Its peers are probably overloaded too, and calls would delay Raft's
            // messages.
            Route::Remote(_) if self.router.workload.is_overloaded() => {
                self.scoring.coverage.set_missing(shard, MissingReason::Overloaded);
            }
            Route::Remote(node) => next.entry(node).or_default().put(shard),
            Route::Local => self.score_locally(shard),
            Route::NoLeader => self.scoring.coverage.set_missing(shard, MissingReason::NoLeader),
        }
    }

    /// Asks `node` for the bids of these shards. The future does not borrow `self`, so other replies can be handled
    /// meanwhile.
    fn call(&self, node: NodeId, shards: ShardSet, until: Instant) -> impl Future<Output = NodeReply> + Send + use<'a> {
        let mut part = self.part(shards);
        let router = self.router;
        async move {
            let request = std::mem::take(&mut part.request);
            let result = router.topology.links.score(node, request, until).await;
            NodeReply { node, part, result }
        }
    }

    /// Builds the request for the node that scores these shards. It has only the candidates that may be promoted and have a
    /// campaign in one of the shards.
    fn part(&self, shards: ShardSet) -> NodePart {
        let context = self.scoring.auction.context;
        // The other node counts its bids only for a plain slate. Any other request has no cutoff or is a dry run.
        let is_plain_slate = matches!(self.scoring.kind, Kind::Slate);
        let mut part = NodePart {
            shards,
            request: peer::ScoreRequest {
                listener: self.scoring.query.listener,
                surface: self.scoring.query.surface,
                market: self.scoring.query.market.to_vec(),
                placing: is_plain_slate,
                offers: is_plain_slate,
                typical_relevance: self.scoring.query.typical_relevance,
                seed: self.scoring.query.seed,
                cutoff: Some(context.cutoff),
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
        for position in 0..candidates.len() {
            let has_campaign_there = self.scoring.entries(position).iter().any(|entry| shards.has(entry.shard()));
            if has_campaign_there && self.scoring.why_excluded(position).is_none() {
                part.candidates.push(position as u32);
                part.request.tracks.push(candidates.tracks[position]);
                part.request.relevances.push(candidates.relevances[position]);
            }
        }
        part
    }

    /// Adds the bids in a node's reply to the auction. Each shard that the node did not score is either added to the `next`
    /// calls or recorded as missing.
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
                    // Retry only if the node is unreachable, because another node may lead by now. A retry after a
                    // timeout or an overload would only add load.
                    if error == CallError::Unreachable {
                        let has_leader = self.router.topology.shards.leader(shard).is_some();
                        let reason = if has_leader { MissingReason::Unreachable } else { MissingReason::NoLeader };
                        self.retry(shard, node, None, reason, next);
                    } else {
                        self.scoring.coverage.set_missing(shard, missing(error));
                    }
                }
            }
        }
    }

    /// Requests a shard once more after the `called` node did not score it. If that was already the second attempt, or if
    /// no other node is known, the shard is missing for this `reason`.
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

    /// Adds a node's bids to the auction. It ignores a bid for an unknown campaign, or for a shard that was not requested
    /// from that node.
    fn take_bids(&mut self, node: NodeId, part: &NodePart, response: &peer::ScoreResponse) {
        let peer::ScoreResponse { candidates, campaigns, scores, prices_micros, .. } = response;
        // The four lists have one entry for each bid.
        let bids = candidates.len().min(campaigns.len()).min(scores.len()).min(prices_micros.len());
        for at in 0..bids {
            let campaign = campaigns[at];
            let score = scores[at];
            let Some(&candidate) = part.candidates.get(candidates[at] as usize) else { continue };
            let entries = self.scoring.entries(candidate as usize);
            let Ok(entry) = entries.binary_search_by_key(&campaign, Entry::key) else { continue };
            let cell = entries[entry].cell.clone();
            let is_asked = self.routes.get(&cell.shard.id) == Some(&Route::Remote(node));
            // The other node has not seen the history, so the frequency cap is checked here.
            let query = &self.scoring.query;
            let limit = cell.view().settings.frequency;
            let cap_room = match query.history {
                Some(history) if limit.is_set() => history.room(campaign, limit, query.now_ms),
                _ => u32::MAX,
            };
            if score.is_finite() && score > 0.0 && is_asked && cap_room > 0 {
                let price_micros = prices_micros[at];
                let chance = chance(query.seed, campaign);
                let bid = Bid { candidate, entry: entry as u32, campaign, score, price_micros, chance };
                self.scoring.auction.add_remote(bid, &cell, cap_room);
            }
        }
    }

    /// Scores a shard that moved to this node meanwhile.
    fn score_locally(&mut self, shard: ShardId) {
        self.scoring.collect_bids(|_, other| other == shard);
    }

    /// Gets a token for each winner, first from this node's cells and then from the leaders. It repeats both steps for the
    /// bids that replace refused winners.
    async fn claim_winners(&mut self, placing: &mut Placing, deadline: Instant) {
        loop {
            let is_remote = |entry: &Entry| matches!(route(&self.routes, entry), Route::Remote(_));
            self.router.take_here(&mut self.scoring, placing, is_remote);
            if !placing.waits_for_leaders() {
                return;
            }
            self.router.claim_at_leaders(&self.scoring, placing, deadline).await;
        }
    }
}

/// Where a campaign was scored.
fn route(routes: &BTreeMap<ShardId, Route>, entry: &Entry) -> Route {
    routes.get(&entry.shard()).copied().unwrap_or(Route::Local)
}

/// Chooses where to request a shard after the `called` node did not score it. It prefers this node's current route `now`,
/// unless that names the called node again. The second choice is the `leader` that the called node has reported.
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
