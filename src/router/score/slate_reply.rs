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
        let contest = &placing.awarded.contest;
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
