//! Makes the response to a request for a slate.

use andante_api::v1;
use andante_campaign::goal::GoalKind;

use super::{scoring::Scoring, take::Placed};
use crate::topology::Entry;

/// Lists the slate's tracks in order with their placements, the displaced tracks and the refused winners. A held-out
/// listener gets the slate without promotion, and the placements are listed separately as hold-outs.
pub(super) fn reply<L: AsRef<[Entry]>>(
    scoring: &Scoring<L>,
    placed: Placed,
    listener_cost: f64,
    coverage: v1::Coverage,
) -> v1::BuildSlateResponse {
    let Scoring { candidates, organic, query, .. } = scoring;
    let is_own = organic.rule().is_own;
    let contest = &placed.awarded.contest;
    let is_held_out = placed.options.hold_out;
    let played = if is_held_out { &[] } else { &contest.winners[..] };
    let mut positions = organic.arrange(contest, &candidates.relevances, played);
    // Fill a slate that is too short with the candidates whose relevances are negative or missing.
    if positions.len() < organic.length() && !is_own {
        positions.extend(candidates.below_range().take(organic.length() - positions.len()));
    }
    let track = |candidate: u32| v1::SlateTrack {
        track_id: candidates.track_id(candidate as usize).into(),
        candidate,
        relevance: candidates.given_relevance(candidate as usize),
        ..v1::SlateTrack::default()
    };
    let mut reply = v1::BuildSlateResponse {
        tracks: positions.into_iter().map(track).collect(),
        displaced: contest.displaced(played).into_iter().rev().map(track).collect(),
        coverage: Some(coverage),
        used_history: query.history.is_some(),
        kept_own_slate: is_own,
        invalid_candidates: candidates.invalid(if is_own { organic.length() } else { 0 }),
        ..v1::BuildSlateResponse::default()
    };
    for (winner, status) in &placed.refused {
        reply.refused.push(v1::RefusedOffer {
            track_id: candidates.track_id(winner.candidate as usize).into(),
            campaign: scoring.entry(winner).name(),
            status: (*status).into(),
        });
    }
    if is_held_out {
        reply.held_out = placed.placements;
        return reply;
    }
    reply.listener_cost = listener_cost;
    for (winner, placement) in played.iter().zip(placed.placements) {
        let track = reply.tracks.iter_mut().find(|track| track.candidate == winner.candidate);
        let track = track.expect("every played winner displaces a track");
        let settings = &*scoring.entry(winner).cell.view().settings;
        track.placement = Some(placement);
        track.owner = String::from(&*settings.owner);
        track.opt_in = settings.goal == GoalKind::OptIn;
    }
    reply
}
