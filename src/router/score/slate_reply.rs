//! Makes the response to a request for a finished slate.

use andante_api::v1::{self, ClaimStatus};
use andante_campaign::{
    goal::GoalKind,
    merge::Bid,
    slate::{Contest, Organic},
};

use super::{
    candidates::Candidates,
    measure::{Measured, Reply},
    scoring::Scoring,
    slate::arrange,
    winners::Placing,
};
use crate::topology::Entry;

impl Reply for v1::BuildSlateResponse {
    fn new<L: AsRef<[Entry]>>(scoring: &Scoring<L>, placing: Placing, measured: Measured) -> Self {
        let Scoring { candidates, organic, query, .. } = scoring;
        let contest = &placing.awarded.as_ref().expect("a valid request has a slate length").contest;
        let is_held_out = placing.claim.options.hold_out;
        let played = if is_held_out { &[] } else { &measured.played[..] };
        let [mut tracks, displaced] = tracks(candidates, organic, contest, played);
        let mut held_out = Vec::new();
        for (winner, placement) in placing.placements {
            if is_held_out {
                held_out.push(placement);
                continue;
            }
            let track = tracks.iter_mut().find(|track| track.candidate == winner.candidate);
            let track = track.expect("every played winner displaces a track");
            let settings = &*scoring.entry(&winner).cell.view().settings;
            track.placement = Some(placement);
            track.owner = String::from(&*settings.owner);
            track.opt_in = settings.goal == GoalKind::OptIn;
        }
        let refused = |(bid, status): &(Bid, ClaimStatus)| v1::RefusedOffer {
            track_id: candidates.track_id(bid.candidate as usize).into(),
            campaign: scoring.entry(bid).name(),
            status: (*status).into(),
        };
        Self {
            tracks,
            displaced,
            held_out,
            listener_cost: if is_held_out { 0.0 } else { measured.listener_cost },
            coverage: Some(measured.coverage),
            refused: placing.refused.iter().map(refused).collect(),
            used_history: query.history.is_some(),
            kept_own_slate: organic.rule().is_own,
            invalid_candidates: candidates.invalid(if organic.rule().is_own { organic.length() } else { 0 }),
        }
    }
}

/// The tracks to play without their placements, and the displaced tracks.
fn tracks(candidates: &Candidates, organic: &Organic, contest: &Contest, played: &[Bid]) -> [Vec<v1::SlateTrack>; 2] {
    let track = |candidate: u32| v1::SlateTrack {
        track_id: candidates.track_id(candidate as usize).into(),
        candidate,
        relevance: candidates.given_relevance(candidate as usize),
        ..v1::SlateTrack::default()
    };
    let mut displaced: Vec<_> = contest.displaced(played).map(|(_, out)| track(out)).collect();
    displaced.reverse();
    [arrange(candidates, organic, contest, played).into_iter().map(track).collect(), displaced]
}

#[cfg(test)]
mod tests {
    use andante_campaign::{merge::chance, slate::SlateRule};
    use andante_client::{RankedTrack, Ranking};
    use prost::Message as _;

    use super::*;
    use crate::score::call::SlateCall;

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
        let organic = Organic::new(
            SlateRule { length, cutoff: 0.0, organic_depth: below(8) as usize, is_own: false },
            relevances,
        );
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
        let is_played = |(_, result): &(&Bid, &v1::ClaimResult)| result.placement.is_some() && !hold_out;
        let played: Vec<Bid> = winners.iter().zip(&results).filter(is_played).map(|(winner, _)| *winner).collect();
        let is_promoted = |track: &v1::SlateTrack| played.iter().any(|winner| winner.candidate == track.candidate);

        let built = tracks(&candidates, &organic, &contest, &played).into_iter().flatten();
        let built = built.map(|track| (track.candidate as usize, track.relevance, is_promoted(&track)));
        let ranked = ranking.top(length).iter().chain(ranking.displaced(length));
        let ranked = ranked.map(|track: &RankedTrack| (track.candidate, track.relevance, track.placement.is_some()));
        assert_eq!(Vec::from_iter(built), Vec::from_iter(ranked), "seed {seed}");
        assert!((contest.cost(relevances, &played) - ranking.listener_cost(length)).abs() < 1e-12, "seed {seed}");
        played.len()
    }
}
