//! Passes a request that says where its slate ends to the auction, and turns the result into parts of the reply.

use andante_actor::{
    auction::{Auction, AuctionRequest, Awarded},
    cell::{BidContext, Cell},
};
use andante_api::v1;
use andante_base::records::SurfaceCost;
use andante_campaign::{
    listener_cost::{Limits, Usage},
    merge::Bid,
    score::Intent,
    slate::{Organic, Protection, SlateRule},
};

use super::scoring::Scoring;
use crate::{learned::listener_cost::Source, router::Router, topology::Entry};

/// The candidates that a request's listener hears without promotion.
pub(super) fn organic(request: &v1::ScoreRequest, relevances: &[f64]) -> Organic {
    let v1::ScoreRequest { slate_length, cutoff, organic_depth, .. } = *request;
    Organic::new(SlateRule { length: slate_length as usize, cutoff, organic_depth: organic_depth as usize }, relevances)
}

/// The meter of a request whose surface has this hash.
pub(super) fn source(request: &v1::ScoreRequest, surface_hash: u64) -> Source<'_> {
    Source { surface_hash, surface: &request.surface, model: &request.model }
}

impl Router {
    /// The recent listener cost of each surface. This also updates their metrics.
    pub fn sample_listener_costs(&self) -> Vec<SurfaceCost> {
        let settings = &self.settings.load().settings;
        let limits = |surface: &str| settings.limits(surface, self.feature_level());
        self.listener_costs.sample(limits, self.topology.clock.monotonic_ms(), &self.topology.metrics)
    }

    /// The bids' context for a request that does not say where its slate ends. Its slots are judged as if its slate were as long as
    /// the measured ones of its surface.
    pub(super) fn unmeasured_context(
        &self,
        source: Source,
        limits: Option<Limits>,
        intent: Intent,
        relevances: &[f64],
    ) -> BidContext {
        let Some((ceiling, length)) = self.listener_costs.unmeasured(source, limits, intent != Intent::Preview) else {
            return BidContext::OPEN;
        };
        let cutoff = match intent {
            Intent::Slots => Organic::new(SlateRule { length, ..SlateRule::default() }, relevances).cutoff(),
            Intent::Offers | Intent::Preview => 0.0,
        };
        BidContext { cutoff, ceiling, ..BidContext::OPEN }
    }
}

impl<L: AsRef<[Entry]>> Scoring<'_, L> {
    /// Lets at most `room` winners enter the slate, if the request has an auction.
    pub(super) fn award(&self, offers: &[Bid], room: usize) -> Option<Awarded> {
        let is_barred = |position: u32, cell: &Cell| {
            let track = self.candidates.tracks[position as usize];
            let blocks = self.owner_blocks.as_deref().filter(|blocks| blocks.concern(track));
            blocks.is_some_and(|blocks| blocks.stops(&cell.view().settings.owner, track))
                || self.skipped.binary_search(&track).is_ok()
        };
        let request = AuctionRequest {
            is_barred: &is_barred,
            query: &self.query,
            organic: &self.organic,
            tracks: self.candidates.tracks,
            relevances: &self.candidates.relevances,
            is_dry_run: self.request.dry_run,
            explains: self.explains,
        };
        Some(self.auction.as_ref()?.award(&request, |candidate| self.entries(candidate as usize), offers, room))
    }

    /// Counts the slate in which these winners are played, and returns its cost.
    pub(super) fn measure(&self, router: &Router, auction: &Auction, awarded: &Awarded, played: &[Bid]) -> f64 {
        let mut slate = auction.cost(awarded, &self.candidates.relevances, played);
        if self.query.intent == Intent::Offers {
            let v1::OfferUsage { offers, offered_cost, used, used_cost } =
                self.request.earlier_usage.unwrap_or_default();
            slate.usage = Some(Usage { offers: offers.into(), offered_cost, used: used.into(), used_cost });
        }
        if self.query.intent != Intent::Preview {
            let source = source(self.request, self.surface.hash);
            router.listener_costs.observe(source, slate, self.organic.length(), self.query.monotonic_ms);
        }
        slate.cost
    }

    /// The offers that keep the protected tracks in the slate while these winners enter it.
    pub(super) fn protections(&self, awarded: &Awarded, entering: &[Bid]) -> Vec<v1::Offer> {
        let offer = |Protection { candidate, score, is_against_opt_ins }| {
            let (_, entry) = awarded.protected.iter().find(|(position, _)| *position == candidate)?;
            let settings = &*self.entries(candidate as usize)[*entry].cell.view().settings;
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
    pub(super) fn slate(&self, awarded: &Awarded, played: &[Bid]) -> Vec<String> {
        let candidates = &self.candidates;
        let valid = awarded.contest.slate(&candidates.relevances, played).into_iter().map(|position| position as usize);
        valid.chain(candidates.invalid()).take(self.organic.length()).map(|at| candidates.track_id(at).into()).collect()
    }
}
