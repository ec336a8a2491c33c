//! Builds a finished slate. The node makes offers and claims them, so that pacing, frequency caps, lift and the decision
//! log see the same as with two calls.

use andante_api::{hold_out, v1};
use andante_base::{rpc::Pool, work::Counted};
use andante_campaign::merge::Bid;
use tokio::time::Instant;

use super::{call::SlateCall, candidates::Candidates, reply::Scored};
use crate::router::Router;

impl Router {
    /// Builds the slate of a valid request before `deadline`. It gives up its `permit` among the scores before it waits for
    /// an allowance, so that waiting calls do not keep out the others.
    pub async fn build_slate(
        &self,
        call: &SlateCall,
        permit: Counted<'_>,
        deadline: Instant,
    ) -> v1::BuildSlateResponse {
        let scored = self.run_score(&call.score, deadline).await;
        drop(permit);
        let mut results = vec![v1::ClaimResult::default(); scored.quotes.len()];
        if !results.is_empty() {
            self.claim_winners(call, &scored, &mut results, deadline).await;
        }
        finish(scored, results)
    }

    async fn claim_winners(
        &self,
        call: &SlateCall,
        scored: &Scored<'_>,
        results: &mut [v1::ClaimResult],
        deadline: Instant,
    ) {
        let SlateCall { score, hold_out_share, hold_out_salt, .. } = call;
        let is_selected = || hold_out::contains(*hold_out_share, hold_out_salt, &score.fields.listener_id);
        // The auction has already applied the promoted share and the listener's cap.
        let claim = v1::ClaimRequest {
            hold_out: call.hold_out.unwrap_or_else(is_selected),
            hold_out_share: *hold_out_share,
            ..v1::ClaimRequest::default()
        };
        // The best track goes first, in case a frequency cap or a budget has no room for all.
        let boosted = |at: usize| {
            let winner = &scored.winners[at];
            scored.candidates.relevances[winner.candidate as usize] * (1.0 + winner.score)
        };
        let mut open: Vec<_> = scored.quotes.iter().copied().enumerate().collect();
        open.sort_by(|(one, _), (other, _)| boosted(*other).total_cmp(&boosted(*one)));
        let permit = self.workload.admit_counted(Pool::Claims, 1);
        let deadline = if permit.is_ok() { deadline } else { Instant::now() };
        self.claim_open(&claim, open, results, deadline).await;
        for (offer, result) in scored.response.offers.iter().zip(results) {
            self.topology.metrics.claim(result.status());
            if !offer.quote.is_empty() {
                self.log_claim(&offer.quote, &claim, result);
            }
        }
    }
}

/// Makes the response. `results` has one entry for each offer.
fn finish(scored: Scored, results: Vec<v1::ClaimResult>) -> v1::BuildSlateResponse {
    let Scored { response, candidates, organic, contest, winners, .. } = scored;
    let contest = contest.expect("a valid request has a slate length");
    let is_played = |result: &v1::ClaimResult| result.placement.as_ref().is_some_and(|placement| !placement.hold_out);
    let played: Vec<Bid> =
        winners.into_iter().zip(&results).filter(|(_, result)| is_played(result)).map(|(winner, _)| winner).collect();
    let positions = contest.slate(&candidates.relevances, &played);
    let valid = |position: u32| track(&candidates, position as usize, candidates.relevances[position as usize]);
    let displaced = organic.slate().map(|(position, _)| position).filter(|position| !positions.contains(position));
    let mut slate = v1::BuildSlateResponse {
        tracks: positions.iter().copied().map(valid).collect(),
        displaced: displaced.take(played.len()).map(valid).collect(),
        listener_cost: contest.cost(&candidates.relevances, &played),
        coverage: response.coverage,
        ..v1::BuildSlateResponse::default()
    };
    if positions.len() < organic.length() {
        slate.tracks.extend(invalid_tracks(&candidates).take(organic.length() - positions.len()));
    }
    for (offer, result) in response.offers.into_iter().zip(results) {
        let v1::Offer { candidate, track_id, campaign, owner, opt_in, .. } = offer;
        match result.placement {
            None => slate.refused.push(v1::RefusedOffer { track_id, campaign, status: result.status }),
            Some(placement) if placement.hold_out => slate.held_out.push(placement),
            Some(placement) => {
                let at = positions.iter().position(|position| *position == candidate);
                let track = &mut slate.tracks[at.expect("every played winner displaces a track")];
                track.placement = Some(placement);
                track.owner = owner;
                track.opt_in = opt_in;
            }
        }
    }
    slate
}

fn track(candidates: &Candidates, position: usize, relevance: f64) -> v1::SlateTrack {
    let track_id = candidates.track_id(position).into();
    v1::SlateTrack { track_id, candidate: position as u32, relevance, ..v1::SlateTrack::default() }
}

/// The candidates without a valid relevance, the highest first and NaN last. A ranker that sends negative logits by
/// mistake thus still gets its own order.
fn invalid_tracks(candidates: &Candidates) -> impl Iterator<Item = v1::SlateTrack> {
    let mut given = candidates.given_relevances().to_vec();
    for &(repeat, first) in candidates.repeats() {
        given[first] = given[first].max(given[repeat]);
    }
    let mut invalid: Vec<(usize, f64)> = candidates.invalid().map(|position| (position, given[position])).collect();
    invalid.sort_by(|(_, one), (_, other)| other.partial_cmp(one).unwrap_or_else(|| one.is_nan().cmp(&other.is_nan())));
    invalid.into_iter().map(|(position, relevance)| track(candidates, position, relevance))
}

#[cfg(test)]
mod tests {
    use andante_campaign::{
        merge::chance,
        slate::{Organic, SlateRule},
    };
    use andante_client::{RankedTrack, Ranking};
    use prost::Message as _;

    use super::*;

    #[test]
    fn ten_thousand_contests_give_the_same_slates_as_offers_and_claims() {
        let placements: usize = (0..10_000).map(compare).sum();
        assert!(placements > 5_000, "{placements}");
    }

    /// Draws a contest, lets the node and the client build its slate, and returns the number of placements.
    fn compare(seed: u64) -> usize {
        let mut draws = 0..;
        let mut below = |limit: u64| chance(seed, draws.next().unwrap()) % limit;
        let mut request = v1::BuildSlateRequest { slate_length: 1 + below(12) as u32, ..Default::default() };
        // There are ties, repeats and negative relevances.
        for _ in 0..=below(40) {
            request.track_ids.push(format!("t{}", below(100)));
            request.relevances.push(below(40) as f64 - 2.0);
        }
        let call = SlateCall::decode(request.encode_to_vec().into()).unwrap();
        let candidates = Candidates::of(&call.score);
        let relevances = &candidates.relevances;
        let length = request.slate_length as usize;
        let organic = Organic::new(SlateRule { length, cutoff: 0.0, organic_depth: below(8) as usize }, relevances);
        let mut bids = [Vec::new(), Vec::new()];
        for (candidate, relevance) in (0..).zip(relevances) {
            if !relevance.is_nan() && !organic.contains(candidate, *relevance) && below(2) == 0 {
                let score = (1 + below(1 << 20)) as f64 / f64::from(1 << 20);
                let bid = Bid { candidate, entry: 0, campaign: candidate.into(), score, price_micros: 1, chance: 0 };
                bids[below(2) as usize].push(bid);
            }
        }
        let room = 1 + below(6) as usize;
        let mut contest = organic.contest(relevances, &bids[0], room, |_| below(4) == 0);
        contest.admit_opt_ins(relevances, &bids[1], room, |_| below(4) == 0);
        let winners = contest.winners.clone();
        let offer = |candidate: u32, score: f64, opt_in: bool, protects: bool| {
            let track_id = candidates.track_id(candidate as usize).into();
            v1::Offer { candidate, track_id, score, opt_in, protects, ..Default::default() }
        };
        let offers = winners.iter().map(|bid| offer(bid.candidate, bid.score, contest.is_opt_in(bid.candidate), false));
        let offers: Vec<v1::Offer> = offers.collect();
        let protections = contest.protections(&winners).into_iter();
        let protections = protections.map(|kept| offer(kept.candidate, kept.score, kept.is_against_opt_ins, true));
        // Only the node knows whether opt-ins must spare a track that returns after a paid offer was refused.
        let has_opt_ins = offers.iter().any(|offer| offer.opt_in);
        let hold_out = below(10) == 0;
        let claim = |offer: &v1::Offer| {
            let is_refused = offer.opt_in == has_opt_ins && below(5) == 0;
            let placement = v1::Placement { track_id: offer.track_id.clone(), hold_out, ..Default::default() };
            v1::ClaimResult { placement: (!is_refused).then_some(placement), ..Default::default() }
        };
        let results: Vec<v1::ClaimResult> = offers.iter().map(claim).collect();

        let listed = request.track_ids.iter().zip(request.relevances.iter().copied());
        let mut ranking = Ranking::new(listed, protections.chain(offers.clone()).collect());
        assert_eq!(ranking.moved_into(length).len(), offers.len(), "seed {seed}");
        ranking.apply_claims(results.clone());
        let response = v1::ScoreResponse { offers, ..Default::default() };
        let slate = finish(
            Scored { response, candidates, organic, contest: Some(contest), winners, quotes: Vec::new() },
            results,
        );

        let built = slate.tracks.iter().chain(&slate.displaced);
        let built = built.map(|track| (track.candidate as usize, track.relevance, track.placement.clone()));
        let ranked = ranking.top(length).iter().chain(ranking.displaced(length));
        let ranked = ranked.map(|track: &RankedTrack| (track.candidate, track.relevance, track.placement.clone()));
        assert_eq!(Vec::from_iter(built), Vec::from_iter(ranked), "seed {seed}");
        assert_eq!(slate.held_out.len(), ranking.held_out().count(), "seed {seed}");
        assert!((slate.listener_cost - ranking.listener_cost(length)).abs() < 1e-12, "seed {seed}");
        slate.placements().count()
    }
}
