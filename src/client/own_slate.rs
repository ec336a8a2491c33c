//! BuildSlate for a ranker that keeps its own slate. No path here sorts that slate.

use std::collections::HashSet;

use andante_api::{CANDIDATES_MAX, v1};
use andante_macros::boxed;
use tonic::Status;

use super::{
    CallError, Client, HoldOut, RankRequest, RankedTrack, Slate,
    build_slate::{message, ranked},
    candidates::{is_track_id, placeholder},
    ranking::RELEVANCE_MAX,
    unsupported,
};

impl Client {
    /// Adds promotion to a finished slate, which is the first `size` candidates in their order. A promoted track is one of
    /// the further candidates, and takes the position of the least relevant track. No other track moves. The `pinned`
    /// tracks of the slate are never displaced, and neither is one with an invalid id or relevance.
    ///
    /// It cannot fail. If the call fails or the node is older than 0.8.0, you get your slate unchanged, and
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
        let Lists { track_ids, relevances, pinned_track_ids } = Lists::of(&request.candidates, length, pinned);
        let scored = v1::ScoreRequest { history, ..request.with_lists(track_ids, relevances) };
        let sent = v1::BuildSlateRequest { own_slate: true, pinned_track_ids, ..message(scored, length, hold_out) };
        let reply = match self.slate_unless_down(sent).await {
            Ok(reply) => reply,
            Err(error) => return Slate { error: Some(unsupported::explain_method(error, "own slates")), ..slate },
        };
        if !reply.kept_own_slate {
            let issued: Vec<v1::Placement> = reply.placements().chain(&reply.held_out).cloned().collect();
            self.release(&issued);
            return Slate { error: Some(unsupported::too_old("own slates")), ..slate };
        }
        for (own, track) in slate.tracks.iter_mut().zip(reply.tracks) {
            if track.placement.is_some() {
                *own = ranked(request, track, true);
            }
        }
        slate.displaced = reply.displaced.into_iter().map(|track| ranked(request, track, false)).collect();
        slate.held_out = reply.held_out;
        slate.listener_cost = reply.listener_cost;
        slate
    }
}

/// The lists of a request, in a form that a node accepts.
#[derive(Default)]
struct Lists {
    track_ids: Vec<String>,
    relevances: Vec<f64>,
    pinned_track_ids: Vec<String>,
}

impl Lists {
    /// The whole slate comes first, with a pinned placeholder for each invalid id. The most relevant of the further
    /// candidates that can be promoted fill the rest.
    fn of(candidates: &[(String, f64)], length: usize, pinned: &[&str]) -> Self {
        let (own, others) = candidates.split_at(length);
        let mut lists = Self::default();
        for (position, (track_id, relevance)) in own.iter().enumerate() {
            if is_track_id(track_id) {
                lists.track_ids.push(track_id.clone());
            } else {
                lists.track_ids.push(placeholder(position));
                lists.pinned_track_ids.push(placeholder(position));
            }
            lists.relevances.push(*relevance);
        }
        lists.pinned_track_ids.extend(pinned.iter().filter(|id| is_track_id(id)).map(|id| (*id).to_owned()));

        let in_slate: HashSet<&String> = own.iter().map(|(track_id, _)| track_id).collect();
        let mut further = Vec::new();
        for (track_id, relevance) in others {
            if is_track_id(track_id) && (0.0..=RELEVANCE_MAX).contains(relevance) && !in_slate.contains(track_id) {
                further.push((track_id, *relevance));
            }
        }
        let room = CANDIDATES_MAX - length;
        if further.len() > room {
            further.sort_by(|one, other| other.1.total_cmp(&one.1));
            further.truncate(room);
        }
        for (track_id, relevance) in further {
            lists.track_ids.push(track_id.clone());
            lists.relevances.push(relevance);
        }
        lists
    }
}

fn unchanged(own: &[(String, f64)]) -> Slate {
    let track = |(candidate, (track_id, relevance)): (usize, &(String, f64))| RankedTrack {
        candidate,
        track_id: track_id.clone(),
        relevance: *relevance,
        offer: None,
        placement: None,
    };
    let tracks = own.iter().enumerate().map(track).collect();
    Slate { tracks, displaced: Vec::new(), held_out: Vec::new(), listener_cost: 0.0, error: None }
}
