//! The ways in which a ranker gets its slate.

use andante_api::v1::{
    BuildSlateRequest, BuildSlateResponse, Candidate, FinishSlateRequest, GetScoresRequest, GetScoresResponse,
};
use andante_client::{CallError, Client};
use serde::Serialize;

use crate::slate;

/// How a caller gets its placements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Flow {
    /// Get the finished slate in one call.
    Slate,
    /// Get the scores, sort the candidates by boosted relevance, and let a second call finish that slate.
    Scores,
}

/// The form in which a request carries its candidates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Lists {
    /// One list of tracks and one list of relevances.
    Packed,
    /// One message for each candidate.
    Candidates,
}

impl Lists {
    /// A request with these tracks and relevances. The caller sets the other fields.
    pub fn request(self, candidates: impl Iterator<Item = (String, f64)>) -> BuildSlateRequest {
        match self {
            Self::Packed => {
                let (track_ids, relevances) = candidates.unzip();
                BuildSlateRequest { track_ids, relevances, ..BuildSlateRequest::default() }
            }
            Self::Candidates => {
                let candidates = candidates.map(|(track_id, relevance)| Candidate { track_id, relevance }).collect();
                BuildSlateRequest { candidates, ..BuildSlateRequest::default() }
            }
        }
    }
}

impl Flow {
    /// Gets the slate for a request without an own slate. The reply has the positions of this request in either flow.
    ///
    /// # Errors
    /// A call failed.
    pub async fn slate(self, client: &Client, request: &BuildSlateRequest) -> Result<BuildSlateResponse, CallError> {
        if self == Self::Slate {
            return client.request_slate(request).await;
        }
        let asked = GetScoresRequest { slate: Some(own_slate_request(request)), explain: false };
        let scores = client.get_scores(&asked).await?;
        let finish = finish_request(asked.slate.unwrap_or_default(), &scores);
        let order = slate_first(request);
        let mut reply = client.finish_slate(&finish).await?.slate.unwrap_or_default();
        for track in reply.tracks.iter_mut().chain(&mut reply.displaced) {
            // A position that the request does not have stays wrong, so that the checks find it.
            track.candidate = order.get(track.candidate as usize).copied().unwrap_or(u32::MAX);
        }
        Ok(reply)
    }
}

/// The relevances of a request in either form.
fn relevances(request: &BuildSlateRequest) -> Vec<f64> {
    let listed = request.candidates.iter().map(|candidate| candidate.relevance);
    listed.chain(request.relevances.iter().copied()).collect()
}

/// The positions of a request's candidates, beginning with those of the slate without promotion.
fn slate_first(request: &BuildSlateRequest) -> Vec<u32> {
    let relevances = relevances(request);
    let own = slate::best(relevances.iter().copied(), request.slate_length as usize, []);
    let further = (0..relevances.len() as u32).filter(|position| !own.contains(position));
    own.iter().copied().chain(further).collect()
}

/// The request of a ranker whose own slate has the most relevant candidates.
pub fn own_slate_request(request: &BuildSlateRequest) -> BuildSlateRequest {
    fn reordered<T: Clone>(list: &[T], order: &[u32]) -> Vec<T> {
        order.iter().filter_map(|position| list.get(*position as usize)).cloned().collect()
    }
    let order = &slate_first(request);
    BuildSlateRequest {
        candidates: reordered(&request.candidates, order),
        track_ids: reordered(&request.track_ids, order),
        relevances: reordered(&request.relevances, order),
        own_slate: true,
        ..request.clone()
    }
}

/// The request of a ranker that sorts the candidates of `own` by boosted relevance.
pub fn finish_request(own: BuildSlateRequest, scores: &GetScoresResponse) -> FinishSlateRequest {
    let proposal = proposal(&relevances(&own), own.slate_length, scores);
    FinishSlateRequest { slate: Some(own), proposal, seed: scores.seed }
}

/// The best candidates by relevance × (1 + score), together with the protected tracks of the own slate.
fn proposal(relevances: &[f64], length: u32, scores: &GetScoresResponse) -> Vec<u32> {
    let mut boosts: Vec<slate::Boost> = (0..).zip(scores.scores.iter().copied()).collect();
    for &position in &scores.protected_candidates {
        if position < length {
            boosts.push((position, f64::INFINITY));
        }
    }
    slate::best(relevances.iter().copied(), length as usize, boosts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_slate_comes_first_in_either_form() {
        for lists in [Lists::Packed, Lists::Candidates] {
            let candidates = [("a", 0.5), ("b", 0.8), ("c", 2.0)].map(|(id, relevance)| (id.to_owned(), relevance));
            let request = BuildSlateRequest { slate_length: 1, ..lists.request(candidates.clone().into_iter()) };
            let expected = lists.request([2, 0, 1].into_iter().map(|position| candidates[position].clone()));
            let own = own_slate_request(&request);
            assert_eq!(own, BuildSlateRequest { slate_length: 1, own_slate: true, ..expected });
        }
    }

    #[test]
    fn a_proposal_has_the_highest_boosted_relevances_and_keeps_protected_tracks() {
        // The boosted relevances are 2, 1, 0.6 and 1.8.
        let relevances = [2.0, 1.0, 0.5, 0.9];
        for (protected_candidates, expected) in [(vec![], [0, 3]), (vec![1], [0, 1]), (vec![2], [0, 3])] {
            let scores = vec![0.0, 0.0, 0.2, 1.0];
            let scores = GetScoresResponse { scores, protected_candidates, ..Default::default() };
            let mut positions = proposal(&relevances, 2, &scores);
            positions.sort_unstable();
            assert_eq!(positions, expected);
        }
    }
}
