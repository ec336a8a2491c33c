//! Exchanges quotes for placements.
//!
//! A claim takes an ordinary token, so allowances and frequency caps work as they do for a slate. The node first tries its
//! own cell and then asks the shard's leader. While the leader expects an allowance, the node repeats both steps until
//! the deadline. It never repeats a call whose answer was lost, because that call may have taken a token.

use std::collections::BTreeMap;

use andante_actor::cell::{Cell, ClaimRefused, ScoreQuery, WaitingClaim, track_key};
use andante_api::v1::{self, ClaimStatus};
use andante_base::feature;
use andante_base::funnel::{Counts, Step};
use andante_campaign::{
    goal::GoalKind,
    guardrails::{History, listener_room, slate_placements},
    lift::Method,
    proto::{Kind, Outcome},
    quote::Quote,
    token::{Origin, TRACK_MASK},
};
use andante_cluster::{NodeId, env::Backoff};
use futures::future::join_all;
use tokio::time::{Duration, Instant};

use super::{
    history::{history_for_peer, history_from_peer, history_of},
    mint::Token,
};
use crate::funnel::Surface;
use crate::{exchange::Carried, forecast_counts::Fate, peer::v1 as peer, router::Router};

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
    pub(crate) hold_ms: u64,
    /// Whether another node has passed the claim on.
    pub(crate) for_peer: bool,
}

/// A claim in progress.
#[derive(Default)]
pub(crate) struct Claim<'a> {
    pub(crate) options: ClaimOptions,
    /// The listener's history, with the tokens that the claim has got so far.
    pub(crate) history: Option<History>,
    /// The quotes as the caller has sent them. Those of a finished slate are signed only if they go to a leader.
    pub(crate) signed: &'a [Vec<u8>],
}

/// A token with the name of its campaign.
type Claimed = (Token, String);

/// A quote that is not decided yet, with its position in the request.
type Open<'a> = (usize, Quote<'a>);

impl Router {
    /// Claims the quotes of a valid request before `deadline`. Returns one result for each, in order.
    pub async fn claim(&self, request: &v1::ClaimRequest, deadline: Instant) -> Vec<v1::ClaimResult> {
        let v1::ClaimRequest { hold_out, hold_out_share, hold_ms, .. } = *request;
        let measures_lift = hold_out || request.measures_lift || hold_out_share > 0.0;
        let options = ClaimOptions { hold_out, measures_lift, hold_out_share, hold_ms, for_peer: false };
        let given = request.history.as_ref();
        let history = given
            .map(|given| history_of(given.campaigns.iter().map(String::as_str), &given.times_ms, given.keeps_measured));
        let mut claim = Claim { options, history, signed: &request.quotes };
        let mut results = vec![v1::ClaimResult::default(); request.quotes.len()];
        let mut open = Vec::with_capacity(request.quotes.len());
        let mut first_positions = BTreeMap::new();
        let mut repeats = Vec::new();
        for (position, quote) in request.quotes.iter().enumerate() {
            // A quote that is listed twice gets one token, because two tokens could bill one play twice.
            let first = *first_positions.entry(quote).or_insert(position);
            if first != position {
                repeats.push((position, first));
                continue;
            }
            match self.open_quote(quote) {
                Ok(quote) => open.push((position, quote)),
                Err(status) => results[position] = refused(status),
            }
        }
        let (room, when_full) = self.room_for(request);
        if open.len() > room {
            // Paid campaigns go before opt-ins.
            open.sort_by_cached_key(|(_, quote)| {
                self.cell_of(quote).is_some_and(|cell| cell.view().settings.goal == GoalKind::OptIn)
            });
        }
        let decide = |(position, quote): Open, result: Result<Claimed, ClaimStatus>| {
            if result.is_ok() && !hold_out {
                self.counters.note(quote.surface, Fate::Claimed, 1);
                self.funnels.count(Surface::Numbered(quote.surface), Counts::of([(Step::Placements, 1)]));
            }
            results[position] = result.map_or_else(refused, |claimed| placed(&quote, hold_out, claimed));
        };
        for (position, quote) in self.claim_open(&mut claim, open, room, deadline, decide).await {
            self.cell_of(&quote).inspect(|cell| cell.claim_exceeded_share());
            results[position] = refused(when_full);
        }
        for (quote, position) in first_positions {
            let result = &results[position];
            self.topology.metrics.claim(result.status());
            if self.decision_log.is_read() {
                self.log_claim(quote, 0, options, result.status(), result.placement.as_ref());
            }
        }
        repeats.into_iter().for_each(|(repeat, first)| results[repeat] = results[first].clone());
        results
    }

    /// Claims authentic quotes until `room` of them have a token, and passes each result to `decide`. Returns the quotes
    /// that did not get their turn.
    pub(crate) async fn claim_open<'a>(
        &self,
        claim: &mut Claim<'_>,
        mut open: Vec<Open<'a>>,
        mut room: usize,
        deadline: Instant,
        mut decide: impl FnMut(Open<'a>, Result<Claimed, ClaimStatus>),
    ) -> Vec<Open<'a>> {
        // The quotes beyond the room get their turn if earlier ones are refused.
        let mut surplus = open.split_off(open.len().min(room));
        let mut backoff = RETRY;
        let mut in_line = Vec::new();
        loop {
            let mut at_leaders: BTreeMap<NodeId, Vec<Open>> = BTreeMap::new();
            let mut attempts = Vec::with_capacity(open.len());
            for (position, quote) in open.drain(..) {
                let attempt = self.claim_here(&quote, claim);
                let leader = || self.topology.remote_leader(self.topology.host.shard_of(quote.campaign));
                match (matches!(attempt, Err(ClaimRefused::NotYet)) && Instant::now() < deadline).then(leader) {
                    Some(Some(leader)) => at_leaders.entry(leader).or_default().push((position, quote)),
                    _ => attempts.push(((position, quote), attempt)),
                }
            }
            if !at_leaders.is_empty() {
                let calls = at_leaders.into_iter().map(|(node, quotes)| self.claim_at(node, claim, quotes, deadline));
                // Boxed, so that claims without a remote part have small futures.
                let answers = Box::pin(join_all(calls)).await;
                for ((position, quote), attempt) in answers.into_iter().flatten() {
                    if let Ok((token, _)) = &attempt {
                        match &mut claim.history {
                            Some(history) => history.add(quote.campaign, self.topology.clock.now_ms()),
                            None => self.cell_of(&quote).iter().for_each(|cell| self.count_for_cap(cell, token)),
                        }
                    }
                    attempts.push(((position, quote), attempt));
                }
            }
            for (quote, attempt) in attempts {
                room -= usize::from(attempt.is_ok());
                match attempt {
                    Ok(claimed) => decide(quote, Ok(claimed)),
                    Err(ClaimRefused::Final(status)) => decide(quote, Err(status)),
                    Err(ClaimRefused::NotYet) => open.push(quote),
                }
            }
            let free = (room - open.len()).min(surplus.len());
            open.extend(surplus.drain(..free));
            if free > 0 && Instant::now() < deadline {
                continue;
            }
            if open.is_empty() || Instant::now() + LAST_ATTEMPT >= deadline {
                break;
            }
            in_line.clear();
            in_line.extend(open.iter().filter_map(|(_, quote)| self.cell_of(quote)).map(WaitingClaim::new));
            backoff.sleep().await;
        }
        for (position, quote) in open {
            self.cell_of(&quote).inspect(|cell| cell.claim_timed_out(self.topology.clock.monotonic_ms()));
            decide((position, quote), Err(ClaimStatus::Unavailable));
        }
        surplus
    }

    /// The most placements that a claim may make, and the status of the quotes beyond them.
    fn room_for(&self, request: &v1::ClaimRequest) -> (usize, ClaimStatus) {
        let settings = &self.settings.load().settings;
        let of_listener = listener_room(settings.listener_cap, request.promoted_recently);
        match slate_placements(request.slate_size, settings.promoted_share) {
            Some(of_slate) if of_slate <= of_listener => (of_slate, ClaimStatus::PromotedShare),
            _ => (of_listener, ClaimStatus::ListenerCap),
        }
    }

    /// Makes one attempt for each quote that another node could not claim by itself.
    pub(super) fn claim_for_peer(&self, request: &peer::TakeRequest) -> Vec<peer::Taken> {
        let peer::TakeRequest { hold_out, hold_out_share, hold_ms, .. } = *request;
        let measures_lift = hold_out || request.measures_lift;
        let options = ClaimOptions { hold_out, measures_lift, hold_out_share, hold_ms, for_peer: true };
        let mut claim = Claim { options, history: history_from_peer(request), signed: &request.quotes };
        let mut attempt = |quote| self.claim_here(&self.open_quote(quote).map_err(ClaimRefused::Final)?, &mut claim);
        let answers = request.quotes.iter().map(|quote| match attempt(quote) {
            Ok((token, campaign)) => peer::Taken { campaign, ..token.for_peer() },
            Err(ClaimRefused::Final(status)) => peer::Taken { claim_status: status.into(), ..peer::Taken::default() },
            Err(ClaimRefused::NotYet) => peer::Taken::default(),
        });
        answers.collect()
    }

    /// Makes one attempt with this node's cell, if the track may still be promoted.
    fn claim_here(&self, quote: &Quote, claim: &mut Claim) -> Result<Claimed, ClaimRefused> {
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
        Ok((self.claim_from(&cell, quote, claim)?, String::from(&*cell.view().settings.name)))
    }

    /// Makes one attempt with the cell that has made the bid.
    pub(crate) fn claim_from(&self, cell: &Cell, quote: &Quote, claim: &mut Claim) -> Result<Token, ClaimRefused> {
        let Quote { surface, arm, .. } = *quote;
        let options = claim.options;
        let track = track_key(quote.track_id);
        // The claim needs no surface hash, because an unchanged campaign has the same targeting as at the offer.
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
        claim.history.iter_mut().for_each(|history| history.add(cell.key, now_ms));
        Ok(token)
    }

    /// Has another node make one attempt for each of these quotes.
    async fn claim_at<'a>(
        &self,
        node: NodeId,
        claim: &Claim<'_>,
        quotes: Vec<Open<'a>>,
        deadline: Instant,
    ) -> Vec<(Open<'a>, Result<Claimed, ClaimRefused>)> {
        let signed =
            |(position, quote): &Open| claim.signed.get(*position).cloned().unwrap_or_else(|| self.sign(quote));
        let ClaimOptions { hold_out, measures_lift, hold_out_share, hold_ms, .. } = claim.options;
        let campaigns = quotes.iter().map(|(_, quote)| quote.campaign);
        let mut call = peer::TakeRequest {
            quotes: quotes.iter().map(signed).collect(),
            hold_out,
            measures_lift,
            hold_out_share,
            hold_ms,
            history: claim.history.as_ref().map(|history| history_for_peer(history, campaigns)),
            ..peer::TakeRequest::default()
        };
        let carried =
            Carried::add(&self.topology, quotes.iter().filter_map(|(_, quote)| self.cell_of(quote)), &mut call);
        let mut response = self.shared_calls.take(&self.topology, node, call, deadline).await.ok();
        carried.apply(response.as_mut());
        let mut answers = response.unwrap_or_default().taken.into_iter();
        let attempt = |answer: Option<peer::Taken>| {
            let mut answer = answer.ok_or(ClaimRefused::Final(ClaimStatus::Unavailable))?;
            let refused = match ClaimStatus::try_from(answer.claim_status) {
                Ok(ClaimStatus::Unspecified) => ClaimRefused::NotYet,
                Ok(ClaimStatus::Placed) | Err(_) => ClaimRefused::Final(ClaimStatus::Unavailable),
                Ok(status) => ClaimRefused::Final(status),
            };
            let campaign = std::mem::take(&mut answer.campaign);
            Ok((Token::from_peer(answer).ok_or(refused)?, campaign))
        };
        quotes.into_iter().map(|quote| (quote, attempt(answers.next()))).collect()
    }
}

fn placed(quote: &Quote, hold_out: bool, (token, campaign): Claimed) -> v1::ClaimResult {
    let placement = token.into_placement(quote.track_id, campaign, quote.score.into(), hold_out);
    v1::ClaimResult { status: ClaimStatus::Placed.into(), placement: Some(placement), detail: String::new() }
}

fn refused(status: ClaimStatus) -> v1::ClaimResult {
    let detail = match status {
        ClaimStatus::Unspecified | ClaimStatus::Placed => unreachable!("a refusal has a reason"),
        ClaimStatus::Expired => "the quote is older than 30 seconds; score again",
        ClaimStatus::InvalidQuote => "this is not the quote of an offer, or it is damaged",
        ClaimStatus::OtherCluster => {
            "another cluster issued the quote, or this cluster was restored from a backup since"
        }
        ClaimStatus::CampaignChanged => "the campaign was edited after the offer; score again",
        ClaimStatus::NotRunning => {
            "the campaign is paused, ended or deleted, its flight is over, or the track is blocked"
        }
        ClaimStatus::FrequencyCap => "the listener has reached the campaign's frequency cap",
        ClaimStatus::NoBudget => {
            "other placements have taken what the campaign's budget, daily cap or plan allowed at the offer"
        }
        ClaimStatus::Unavailable => "no token could be issued before the deadline",
        ClaimStatus::PromotedShare => "the slate already has the cluster's share of promoted tracks",
        ClaimStatus::ListenerCap => "the listener has had the most promoted tracks that the cluster allows",
    };
    v1::ClaimResult { status: status.into(), placement: None, detail: detail.into() }
}
