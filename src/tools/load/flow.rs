//! The ways to get placements, and the choice of the offers to claim.

use andante_api::v1::{Candidate, ClaimRequest, Offer, ScoreRequest};
use serde::Serialize;

/// How a caller gets its placements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Flow {
    /// Get the finished slate in one call, and end each play with a last report. This is the recommended flow.
    Slate,
    /// Ask for offers, claim the best ones, and end each play with a last report.
    Offers,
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
    pub fn request(self, candidates: impl Iterator<Item = (String, f64)>) -> ScoreRequest {
        match self {
            Self::Packed => {
                let (track_ids, relevances) = candidates.unzip();
                ScoreRequest { track_ids, relevances, ..ScoreRequest::default() }
            }
            Self::Candidates => {
                let candidates = candidates.map(|(track_id, relevance)| Candidate { track_id, relevance }).collect();
                ScoreRequest { candidates, ..ScoreRequest::default() }
            }
        }
    }
}

/// The relevances of a request in either form.
pub fn relevances(request: &ScoreRequest) -> Vec<f64> {
    let listed = request.candidates.iter().map(|candidate| candidate.relevance);
    listed.chain(request.relevances.iter().copied()).collect()
}

/// The `count` offers with the highest relevance × (1 + score). An offer is left out if it only protects a track, or if
/// the request does not have its position.
pub fn best_offers(relevances: &[f64], mut offers: Vec<Offer>, count: usize) -> Vec<Offer> {
    offers.retain(|offer| !offer.protects && (offer.candidate as usize) < relevances.len());
    let lifted = |offer: &Offer| relevances[offer.candidate as usize] * (1.0 + offer.score);
    offers.sort_by(|one, other| lifted(other).total_cmp(&lifted(one)));
    offers.truncate(count);
    offers
}

/// The request that claims these offers.
pub fn claim_request(offers: &[Offer]) -> ClaimRequest {
    ClaimRequest { quotes: offers.iter().map(|offer| offer.quote.clone()).collect(), ..ClaimRequest::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_offers_are_those_with_the_highest_lifted_relevance() {
        let offer = |at: u32, score| Offer { candidate: at, track_id: at.to_string(), score, ..Offer::default() };
        // The lifted relevances are 1.2, 0.6 and 1.8. The request has no position 4.
        let protection = Offer { protects: true, ..offer(0, 0.0) };
        let offers = vec![protection, offer(1, 0.5), offer(2, 0.2), offer(3, 1.0), offer(4, 9.0)];
        for (count, expected) in [(0, &[][..]), (2, &[3, 1]), (9, &[3, 1, 2])] {
            let chosen = best_offers(&[2.0, 0.8, 0.5, 0.9], offers.clone(), count);
            assert_eq!(chosen.iter().map(|offer| offer.candidate).collect::<Vec<_>>(), expected, "{count} offers");
        }
    }
}
