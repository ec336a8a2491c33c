//! Passes a request to the auction, and turns the result into parts of the reply.

use andante_actor::{
    auction::{AuctionRequest, Awarded},
    cell::Cell,
};
use andante_api::v1;
use andante_base::records::SurfaceCost;
use andante_campaign::{
    merge::Bid,
    slate::{Contest, Organic, Protection, SlateRule},
};

use super::{call::SlateCall, candidates::Candidates, scoring::Scoring};
use crate::{learned::listener_cost::Source, router::Router, topology::Entry};

/// The candidates that a request's listener hears without promotion.
pub(super) fn organic(request: &v1::ScoreRequest, slate: Option<&SlateCall>, candidates: &Candidates) -> Organic {
    let v1::ScoreRequest { slate_length, cutoff, organic_depth, .. } = *request;
    let length = slate_length as usize;
    let own = slate.filter(|slate| slate.own_slate);
    let rule = SlateRule { length, cutoff, organic_depth: organic_depth as usize, is_own: own.is_some() };
    let mut pinned = candidates.above_range.clone();
    if let Some(own) = own {
        pinned.retain(|position| (*position as usize) < length);
        // The listener would hear a track that is in the slate twice, even if one of its positions were given away.
        let repeated = candidates.repeats().iter().filter(|(repeat, _)| *repeat < length).map(|(_, first)| *first);
        pinned.extend(own.pinned_positions().chain(repeated).map(|position| position as u32));
        pinned.sort_unstable();
        pinned.dedup();
    }
    Organic::with_pins(rule, &candidates.relevances, pinned)
}

/// The positions of the tracks to play, in order, if these winners of the contest are played.
pub(super) fn arrange(candidates: &Candidates, organic: &Organic, contest: &Contest, played: &[Bid]) -> Vec<u32> {
    let mut slate = organic.arrange(contest, &candidates.relevances, played);
    if slate.len() < organic.length() && !organic.rule().is_own {
        slate.extend(candidates.below_range().take(organic.length() - slate.len()));
    }
    slate
}

/// The meter of a request whose surface has this hash.
pub(super) fn source(request: &v1::ScoreRequest, surface_hash: u64) -> Source<'_> {
    Source { surface_hash, surface: &request.surface, model: &request.model }
}

impl Router {
    /// The recent listener cost of each surface. This also updates their metrics.
    pub fn sample_listener_costs(&self) -> Vec<SurfaceCost> {
        let settings = &self.settings.load().settings;
        let limits = |surface: &str| settings.limits(surface);
        self.listener_costs.sample(limits, self.topology.clock.monotonic_ms(), &self.topology.metrics)
    }
}

impl<L: AsRef<[Entry]>> Scoring<'_, L> {
    /// Calls the auction with this request, in which at most `room` winners may enter the slate.
    pub(super) fn with_auction_request<T>(&self, room: usize, call: impl FnOnce(&AuctionRequest) -> T) -> T {
        let is_barred = |position: u32, cell: &Cell| {
            let track = self.candidates.tracks[position as usize];
            let blocks = self.owner_blocks.as_deref().filter(|blocks| blocks.concern(track));
            blocks.is_some_and(|blocks| blocks.stops(&cell.view().settings.owner, track))
                || self.skipped.binary_search(&track).is_ok()
        };
        call(&AuctionRequest {
            is_barred: &is_barred,
            query: &self.query,
            organic: &self.organic,
            tracks: self.candidates.tracks,
            relevances: &self.candidates.relevances,
            room,
            explains: self.explains,
        })
    }

    /// Holds a contest for at most `room` winners.
    pub(super) fn contest(&self, room: usize) -> Awarded {
        self.with_auction_request(room, |request| self.auction.contest(request, |at| self.entries(at as usize)))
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
}
