//! Passes a request that says where its slate ends to the auction, and turns the result into parts of the reply.

use andante_actor::auction::{Auction, Awarded, Lot};
use andante_api::v1;
use andante_campaign::{
    merge::Offer,
    score::Intent,
    slate::{Organic, Protection, SlateRule},
};

use super::{Router, score::Scoring};
use crate::topology::Entry;

/// The candidates that a request's listener hears without promotion.
pub(super) fn organic(request: &v1::ScoreRequest, relevances: &[f64]) -> Organic {
    let v1::ScoreRequest { slate_length, cutoff, organic_depth, .. } = *request;
    Organic::new(SlateRule { length: slate_length as usize, cutoff, organic_depth: organic_depth as usize }, relevances)
}

impl<L: AsRef<[Entry]>> Scoring<'_, L> {
    /// Lets at most `room` winners enter the slate, if the request has an auction.
    pub(super) fn award(&self, offers: &[Offer], room: usize) -> Option<Awarded> {
        let lot = Lot {
            query: &self.query,
            organic: &self.organic,
            tracks: self.candidates.tracks,
            relevances: &self.candidates.relevances,
            is_dry_run: self.request.dry_run,
            explains: self.explains,
        };
        Some(self.auction.as_ref()?.award(&lot, |candidate| self.entries(candidate as usize), offers, room))
    }

    /// Counts the cost of the slate in which these winners are played.
    pub(super) fn measure(&self, router: &Router, auction: &Auction, awarded: &Awarded, played: &[Offer]) {
        if self.query.intent != Intent::Preview {
            let slate = auction.cost(awarded, &self.candidates.relevances, played);
            let surface = (self.surface.hash, self.request.surface.as_str());
            router.listener_costs.observe(surface, slate, self.query.monotonic_ms);
        }
    }

    /// The offers that keep the protected tracks in the slate while these winners enter it.
    pub(super) fn protections(&self, awarded: &Awarded, entering: &[Offer]) -> Vec<v1::Offer> {
        let offer = |Protection { candidate, score, is_against_opt_ins }| {
            let (_, place) = awarded.protected.iter().find(|(position, _)| *position == candidate)?;
            let settings = &*self.entries(candidate as usize)[*place].cell.view().settings;
            Some(v1::Offer {
                candidate,
                track_id: self.candidates.track_id(candidate as usize).into(),
                score,
                campaign: String::from(&*settings.name),
                owner: String::from(&*settings.owner),
                protects: true,
                opt_in: is_against_opt_ins,
                ..v1::Offer::default()
            })
        };
        awarded.contest.protections(entering).into_iter().filter_map(offer).collect()
    }

    /// The tracks to play. Candidates with an invalid relevance fill a slate that would otherwise be too short.
    pub(super) fn slate(&self, awarded: &Awarded, played: &[Offer]) -> Vec<String> {
        let candidates = &self.candidates;
        let is_repeat =
            |position: &usize| candidates.repeats().binary_search_by_key(position, |repeat| repeat.0).is_ok();
        let invalid = (0..candidates.len()).filter(|at| candidates.relevances[*at].is_nan() && !is_repeat(at));
        let valid = awarded.contest.slate(&candidates.relevances, played).into_iter().map(|position| position as usize);
        valid.chain(invalid).take(self.organic.length()).map(|at| candidates.track_id(at).into()).collect()
    }
}
