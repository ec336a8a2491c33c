//! BuildSlate for a ranker that keeps its own slate. No path here sorts that slate.

use std::collections::HashSet;

use andante_api::{CANDIDATES_MAX, v1};
use andante_macros::boxed;
use tonic::Status;

use super::{
    CallError, Client, HoldOut, RankRequest, RankedTrack, Slate,
    build_slate::{message, ranked},
    candidates::{Sent, is_track_id},
};

/// The highest relevance with which a track can be promoted.
const RELEVANCE_MAX: f64 = 1_000_000.0;

impl Client {
    /// Adds promotion to a finished slate, which is the first `size` candidates in their order. A promoted track is one of
    /// the further candidates, and takes the position of the least relevant track. No other track moves. The `pinned`
    /// tracks of the slate are never displaced, and neither is one with an invalid id or relevance.
    ///
    /// It cannot fail. If the call fails , you get your slate unchanged, and
    /// [`Slate::error`] says why. The request's `cutoff` is not used. The rest is as in [`Client::build_slate`].
    #[boxed]
    pub async fn build_own_slate(
        &self,
        request: &RankRequest,
        size: usize,
        pinned: &[&str],
        hold_out: &HoldOut,
    ) -> Slate {
        self.build_own_slate_with(request, size, pinned, hold_out, None).await
    }

    pub(super) async fn build_own_slate_with(
        &self,
        request: &RankRequest,
        size: usize,
        pinned: &[&str],
        hold_out: &HoldOut,
        history: Option<v1::PromotionHistory>,
    ) -> Slate {
        let length = size.min(request.candidates.len());
        let mut slate = unchanged(&request.candidates[..length]);
        if length == 0 {
            return slate;
        }
        if length > CANDIDATES_MAX {
            let problem = format!("an own slate may have at most {CANDIDATES_MAX} tracks, but has {length}");
            return Slate { error: Some(CallError::Refused(Status::invalid_argument(problem))), ..slate };
        }
        let Sent { track_ids, relevances, positions } = slate_first(&request.candidates, length);
        let mut pinned_track_ids = Vec::new();
        for (sent_id, (track_id, _)) in track_ids.iter().zip(&request.candidates[..length]) {
            if !is_track_id(track_id) || pinned.contains(&track_id.as_str()) {
                pinned_track_ids.push(sent_id.clone());
            }
        }
        let scored = v1::ScoreRequest { history, ..request.with_lists(track_ids, relevances) };
        let sent = v1::BuildSlateRequest { own_slate: true, pinned_track_ids, ..message(scored, length, hold_out) };
        let reply = match self.slate_unless_down(sent).await {
            Ok(reply) => reply,
            Err(error) => return Slate { error: Some(error), ..slate },
        };
        if !reply.kept_own_slate {
            let problem = "the node has not kept the slate, because it is older than version 0.8.0";
            return Slate { error: Some(CallError::Refused(Status::failed_precondition(problem))), ..slate };
        }
        for (own, track) in slate.tracks.iter_mut().zip(reply.tracks) {
            if track.placement.is_some()
                && let Some(promoted) = ranked(request, &positions, track)
            {
                *own = promoted;
            }
        }
        slate.displaced = reply.displaced.into_iter().filter_map(|track| ranked(request, &positions, track)).collect();
        slate.held_out = reply.held_out;
        slate.listener_cost = reply.listener_cost;
        slate
    }
}

/// The whole slate, and then the most relevant of the further candidates that can be promoted.
fn slate_first(candidates: &[(String, f64)], length: usize) -> Sent {
    let in_slate: HashSet<&String> = candidates[..length].iter().map(|(track_id, _)| track_id).collect();
    let mut further = Vec::new();
    for (position, (track_id, relevance)) in candidates.iter().enumerate().skip(length) {
        if is_track_id(track_id) && (0.0..=RELEVANCE_MAX).contains(relevance) && !in_slate.contains(track_id) {
            further.push(position);
        }
    }
    let room = CANDIDATES_MAX - length;
    if further.len() > room {
        further.sort_by(|one, other| candidates[*other].1.total_cmp(&candidates[*one].1));
        further.truncate(room);
    }
    let mut sent = Sent::default();
    for position in (0..length).chain(further) {
        let (track_id, relevance) = &candidates[position];
        sent.add(position, track_id, *relevance);
    }
    sent
}

fn unchanged(own: &[(String, f64)]) -> Slate {
    let track = |(candidate, (track_id, relevance)): (usize, &(String, f64))| RankedTrack {
        candidate,
        track_id: track_id.clone(),
        relevance: *relevance,
        offer: None,
        placement: None,
    };
    Slate::unpromoted(own.iter().enumerate().map(track).collect(), None)
}
