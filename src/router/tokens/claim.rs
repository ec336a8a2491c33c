//! Gets the tokens of a slate's winners. A *quote* describes a winner, and is signed if it goes to another node.
//!
//! The node first tries its own cell and then asks the shard's leader. While the leader expects an allowance, the node
//! repeats both steps until the deadline. It never repeats a call whose answer was lost, because that call may have taken a
//! token.

use std::collections::BTreeMap;

use andante_actor::cell::{Cell, ClaimRefused, ScoreQuery, WaitingClaim, track_key};
use andante_api::v1::ClaimStatus;
use andante_base::feature;

use andante_campaign::{
    guardrails::ListenerHistory,
    lift::Method,
    proto::{Kind, Outcome},
    quote::Quote,
    token::{Origin, TRACK_MASK},
};
use andante_cluster::{NodeId, env::Backoff};
use futures::future::join_all;
use tokio::time::{Duration, Instant};

use super::{
    history::{history_for_peer, history_from_peer},
    mint::Token,
};

use crate::{exchange::Carried, peer::v1 as peer, router::Router};

/// The pause between two attempts. An allowance takes about one tick to arrive.
const RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(40));
/// No further attempt starts this close to the deadline, because its token could be lost.
const LAST_ATTEMPT: Duration = Duration::from_millis(50);

/// What applies to all quotes of a claim.
#[derive(Clone, Copy, Default)]
pub(crate) struct ClaimOptions {
    pub(crate) hold_out: bool,
    /// Whether the placements count for lift.
    pub(crate) measures_lift: bool,
    pub(crate) hold_out_share: f64,
    /// A shorter hold time, or 0. Only a node of feature level 8 passes one on.
    pub(crate) hold_ms: u64,
    /// Whether another node has passed the claim on.
    pub(crate) for_peer: bool,
}

/// A claim in progress.
#[derive(Default)]
pub(crate) struct Claim {
    pub(crate) options: ClaimOptions,
    /// The listener's history, with the tokens that the claim has got so far.
    pub(crate) history: Option<ListenerHistory>,
}

/// A quote that is not decided yet, with its position in the request.
type Open<'a> = (usize, Quote<'a>);

impl Router {
    /// Gets a token for each quote, and returns the results in the order of the quotes. Quotes that must wait for an
    /// allowance are retried until shortly before `deadline`, and then fail as unavailable.
    pub(crate) async fn claim_all(
        &self,
        claim: &mut Claim,
        quotes: Vec<Quote<'_>>,
        deadline: Instant,
    ) -> Vec<Result<Token, ClaimStatus>> {
        let mut results: Vec<_> = quotes.iter().map(|_| Err(ClaimStatus::Unavailable)).collect();
        let mut open: Vec<Open> = quotes.into_iter().enumerate().collect();
        let mut backoff = RETRY;
        let mut in_line = Vec::new();
        loop {
            let attempts = self.attempt_each(claim, std::mem::take(&mut open), deadline).await;
            for ((position, quote), attempt) in attempts {
                match attempt {
                    Ok(token) => results[position] = Ok(token),
                    Err(ClaimRefused::Final(status)) => results[position] = Err(status),
                    Err(ClaimRefused::NotYet) => open.push((position, quote)),
                }
            }
            if open.is_empty() || Instant::now() + LAST_ATTEMPT >= deadline {
                break;
            }
            // Mark the open claims as waiting, so that their cells make no further bids that need the same next tokens.
            in_line.clear();
            for (_, quote) in &open {
                if let Some(cell) = self.cell_of(quote) {
                    in_line.push(WaitingClaim::new(cell));
                }
            }
            backoff.sleep().await;
        }
        for (_, quote) in open {
            if let Some(cell) = self.cell_of(&quote) {
                cell.claim_timed_out(self.topology.clock.monotonic_ms());
            }
        }
        results
    }

    /// Makes one attempt for each quote on this node, and one at its leader if this node has no token.
    async fn attempt_each<'a>(
        &self,
        claim: &mut Claim,
        open: Vec<Open<'a>>,
        deadline: Instant,
    ) -> Vec<(Open<'a>, Result<Token, ClaimRefused>)> {
        let mut at_leaders: BTreeMap<NodeId, Vec<Open>> = BTreeMap::new();
        let mut attempts = Vec::with_capacity(open.len());
        for (position, quote) in open {
            let attempt = self.claim_here(&quote, claim);
            if matches!(attempt, Err(ClaimRefused::NotYet))
                && Instant::now() < deadline
                && let Some(leader) = self.topology.remote_leader(self.topology.host.shard_of(quote.campaign))
            {
                at_leaders.entry(leader).or_default().push((position, quote));
            } else {
                attempts.push(((position, quote), attempt));
            }
        }
        let calls = at_leaders.into_iter().map(|(node, quotes)| self.claim_at(node, claim, quotes, deadline));
        // Boxed, so that claims without a remote part have small futures.
        let answers = Box::pin(join_all(calls)).await;
        for ((position, quote), attempt) in answers.into_iter().flatten() {
            // Count a token from the leader towards the listener's frequency cap, just like a token of this node.
            if let Ok(token) = &attempt {
                if let Some(history) = &mut claim.history {
                    history.add(quote.campaign, self.topology.clock.now_ms());
                } else if let Some(cell) = self.cell_of(&quote) {
                    self.count_for_cap(&cell, token);
                }
            }
            attempts.push(((position, quote), attempt));
        }
        attempts
    }

    /// Makes one attempt for each quote that another node could not claim by itself.
    pub(super) fn claim_for_peer(&self, request: &peer::TakeRequest) -> Vec<peer::Taken> {
        let peer::TakeRequest { hold_out, hold_out_share, hold_ms, .. } = *request;
        let measures_lift = hold_out || request.measures_lift;
        let options = ClaimOptions { hold_out, measures_lift, hold_out_share, hold_ms, for_peer: true };
        let mut claim = Claim { options, history: history_from_peer(request) };
        let mut answers = Vec::with_capacity(request.quotes.len());
        for signed in &request.quotes {
            let quote = self.open_quote(signed).map_err(ClaimRefused::Final);
            let attempt = quote.and_then(|quote| Ok((self.claim_here(&quote, &mut claim)?, self.cell_of(&quote))));
            answers.push(match attempt {
                Ok((token, cell)) => {
                    // A node of feature level 8 may not know the campaign's name.
                    let campaign = cell.map(|cell| String::from(&*cell.view().settings.name)).unwrap_or_default();
                    peer::Taken { campaign, ..token.for_peer() }
                }
                Err(ClaimRefused::Final(status)) => {
                    peer::Taken { claim_status: status.into(), ..peer::Taken::default() }
                }
                Err(ClaimRefused::NotYet) => peer::Taken::default(),
            });
        }
        answers
    }

    /// Tries once to get a quote's token from this node's cell. It refuses if the track is blocked or the campaign is gone.
    fn claim_here(&self, quote: &Quote, claim: &mut Claim) -> Result<Token, ClaimRefused> {
        let track = track_key(quote.track_id);
        if self.blocked.hashes().contains(&track) {
            return Err(ClaimRefused::Final(ClaimStatus::NotRunning));
        }
        let Some(cell) = self.cell_of(quote).filter(|cell| cell.incarnation == quote.incarnation) else {
            // Only the leader knows that the campaign is gone. Any other node may just be behind.
            let shard = self.topology.host.shard_of(quote.campaign);
            let is_gone = self.topology.shards.scores(shard, self.topology.clock.monotonic_ms());
            return Err(if is_gone { ClaimRefused::Final(ClaimStatus::NotRunning) } else { ClaimRefused::NotYet });
        };
        if self.blocked.of_owners().as_ref().is_some_and(|blocks| blocks.stops(&cell.view().settings.owner, track)) {
            return Err(ClaimRefused::Final(ClaimStatus::NotRunning));
        }
        self.claim_from(&cell, quote, claim)
    }

    /// Tries once to take a token from `cell`, and signs it. It also adds the placement to the claim's history, and reports
    /// it to the book if the request measures lift.
    pub(crate) fn claim_from(&self, cell: &Cell, quote: &Quote, claim: &mut Claim) -> Result<Token, ClaimRefused> {
        let Quote { surface, arm, .. } = *quote;
        let options = claim.options;
        let track = track_key(quote.track_id);
        // Pass 0 as the surface's hash. The bid has checked the targeting, and a campaign that has changed since is refused.
        let query = self.score_query(quote.listener, 0, &quote.market);
        let query = ScoreQuery { history: claim.history.as_ref(), ..query };
        let awaits_allowance = || {
            let Some(shard) = self.topology.shards.get(cell.shard.id) else { return false };
            let book = shard.book();
            book.stored(cell.key)
                .is_some_and(|stored| cell.awaits_allowance(&stored.state(), self.topology.me, query.now_ms))
        };
        let taken = if options.for_peer {
            cell.claim_for_peer(&query, quote.revision, awaits_allowance)?
        } else {
            cell.claim(&query, quote.revision, awaits_allowance)?
        };
        let method = if options.measures_lift {
            Method::new(options.hold_out_share, taken.number, taken.sequence)
        } else {
            Method::default()
        };
        // Report the claim to the book now. Lift compares all listeners who had a winner, even if no play report follows.
        if options.measures_lift {
            let claimed = Outcome {
                campaign: cell.key,
                incarnation: cell.incarnation,
                number: taken.number,
                sequence: taken.sequence,
                kind: if options.hold_out { Kind::NotUsed } else { Kind::Claimed }.into(),
                listener: quote.listener,
                hold_out: options.hold_out,
                measured: true,
                has_history: query.history.is_some(),
                has_biased_history: self.feature_level() >= feature::CAPPED_CLAIMS
                    && query.history.is_some_and(|history| !history.keeps_measured),
                measures_late: method.measures_late(),
                hold_out_ppm: method.hold_out_ppm(),
                track: track & TRACK_MASK,
                surface: surface.into(),
                market: u16::from_be_bytes(quote.market).into(),
                arm: arm.into(),
                issued_s: u32::try_from(query.now_ms / 1_000).unwrap_or(u32::MAX),
                ..Outcome::default()
            };
            self.collector.post(cell.shard.id, self.topology.shards.leader(cell.shard.id), claimed);
        }
        let origin = Origin {
            surface,
            arm,
            track,
            hold_out: options.hold_out,
            measured: options.measures_lift,
            method,
            ..Origin::default()
        };
        let token = self.mint(&query, cell, taken, origin, options.hold_ms);
        let now_ms = query.now_ms;
        // The placement counts against the frequency cap of the slate's further winners.
        if let Some(history) = &mut claim.history {
            history.add(cell.key, now_ms);
        }
        Ok(token)
    }

    /// Asks `node` once for the token of each quote, and returns each quote with its result.
    async fn claim_at<'a>(
        &self,
        node: NodeId,
        claim: &Claim,
        quotes: Vec<Open<'a>>,
        deadline: Instant,
    ) -> Vec<(Open<'a>, Result<Token, ClaimRefused>)> {
        let ClaimOptions { hold_out, measures_lift, hold_out_share, hold_ms, .. } = claim.options;
        let campaigns = quotes.iter().map(|(_, quote)| quote.campaign);
        let mut call = peer::TakeRequest {
            quotes: quotes.iter().map(|(_, quote)| self.sign(quote)).collect(),
            hold_out,
            measures_lift,
            hold_out_share,
            hold_ms,
            history: claim.history.as_ref().map(|history| history_for_peer(history, campaigns)),
            ..peer::TakeRequest::default()
        };
        // The call also carries the reports of these campaigns' cells, and the response has the leader's answers to them.
        let carried =
            Carried::add(&self.topology, quotes.iter().filter_map(|(_, quote)| self.cell_of(quote)), &mut call);
        let mut response = self.shared_calls.take(&self.topology, node, call, deadline).await.ok();
        carried.apply(response.as_mut());
        let mut answers = response.unwrap_or_default().taken.into_iter();
        quotes.into_iter().map(|quote| (quote, token_from_peer(answers.next()))).collect()
    }
}

/// Converts another node's answer to a claim into a token or a refusal. `answer` is `None` if the call has failed. That
/// refusal is final, because the call may have taken a token.
fn token_from_peer(answer: Option<peer::Taken>) -> Result<Token, ClaimRefused> {
    let Some(answer) = answer else { return Err(ClaimRefused::Final(ClaimStatus::Unavailable)) };
    let status = ClaimStatus::try_from(answer.claim_status);
    if let Some(token) = Token::from_peer(answer) {
        return Ok(token);
    }
    Err(match status {
        Ok(ClaimStatus::Unspecified) => ClaimRefused::NotYet,
        // The answer lacks the token that it announces, or its status is unknown here.
        Ok(ClaimStatus::Placed) | Err(_) => ClaimRefused::Final(ClaimStatus::Unavailable),
        Ok(status) => ClaimRefused::Final(status),
    })
}
