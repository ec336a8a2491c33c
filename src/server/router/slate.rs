//! Picks the winners of a request that says where its slate ends, and measures what they cost its listener.

use andante_api::v1::{self, DecisionReason};
use andante_campaign::{
    merge::Offer,
    score::Intent,
    slate::{Contest, Organic, SlateRule},
};

use super::{Router, score::Scoring};
use crate::{
    cell::{SlateBid, SlateTerms, Standing},
    settings::ClusterSettings,
    topology::Entry,
};

/// The bids for a slate so far.
pub(super) struct Auction {
    pub(super) terms: SlateTerms,
    protects_rivals: bool,
    /// The bids of this node's cells, each with its candidate and its place among that candidate's campaigns.
    pub(super) bids: Vec<(u32, u32, SlateBid)>,
}

/// The result of an auction.
pub(super) struct Awarded {
    pub(super) contest: Contest,
    /// The protected candidates, each with the place of a campaign that protects it.
    protected: Vec<(u32, usize)>,
    /// If the request is explained, the candidate, the campaign, the decision and the score of each bid that did not win.
    pub(super) losers: Vec<(u32, u64, DecisionReason, f64)>,
}

/// The candidates that a request's listener hears without promotion.
pub(super) fn organic(request: &v1::ScoreRequest, relevances: &[f64]) -> Organic {
    let v1::ScoreRequest { slate_length, cutoff, organic_depth, .. } = *request;
    Organic::new(SlateRule { length: slate_length as usize, cutoff, organic_depth: organic_depth as usize }, relevances)
}

impl Auction {
    /// Begins the auction of a request on the surface with this hash.
    pub(super) fn new(router: &Router, settings: &ClusterSettings, surface: (u64, &str), organic: &Organic) -> Self {
        let ceiling = router.topology.listener_costs.ceiling(surface, settings.cost_limit(surface.1));
        let terms = SlateTerms { cutoff: organic.cutoff(), ceiling };
        Self { terms, protects_rivals: settings.protect_rivals, bids: Vec::new() }
    }

    /// Lets at most `room` of the offers enter the slate, and tells this node's cells what their candidates needed.
    pub(super) fn award<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, offers: &[Offer], room: usize) -> Awarded {
        let Scoring { query, candidates, request, .. } = scoring;
        let mut protected = Vec::new();
        let mut bidders: Vec<u64> = offers.iter().filter(|_| !self.protects_rivals).map(|bid| bid.campaign).collect();
        bidders.sort_unstable();
        let contest = scoring.organic.contest(&candidates.relevances, offers, room, |position| {
            // A campaign never pays to displace a track of its own.
            let protector = scoring.entries(position as usize).iter().position(|entry| {
                (self.protects_rivals || bidders.binary_search(&entry.key()).is_ok())
                    && entry.cell.protects(query, candidates.tracks[position as usize])
            });
            protected.extend(protector.map(|place| (position, place)));
            protector.is_some()
        });
        let mut losers = Vec::new();
        for (candidate, place, bid) in &self.bids {
            let cell = &scoring.entries(*candidate as usize)[*place as usize].cell;
            let reason = cell.conclude(query, bid, Standing::of(&contest, *candidate), request.dry_run);
            if scoring.explains && reason != DecisionReason::Promoted {
                let has_competed = matches!(reason, DecisionReason::Outbid | DecisionReason::NoSlot);
                losers.push((*candidate, cell.key, reason, if has_competed { bid.score() } else { 0.0 }));
            }
        }
        Awarded { contest, protected, losers }
    }

    /// Counts the cost of the slate in which these winners are played.
    pub(super) fn measure<L>(&self, router: &Router, scoring: &Scoring<L>, awarded: &Awarded, played: &[Offer]) {
        if scoring.query.intent != Intent::Preview {
            let cost = awarded.contest.cost(&scoring.candidates.relevances, played);
            let slate = SlateBid::summary(self.bids.iter().map(|(.., bid)| bid), cost);
            let surface = (scoring.surface.hash, scoring.request.surface.as_str());
            router.topology.listener_costs.observe(surface, slate, scoring.query.monotonic_ms);
        }
    }
}

impl Awarded {
    /// The offers that keep the protected tracks in the slate while this many paid offers enter it.
    pub(super) fn protections<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, entering: usize) -> Vec<v1::Offer> {
        let protection = |((candidate, score), (_, place)): ((u32, f64), &(u32, usize))| {
            let settings = &*scoring.entries(candidate as usize)[*place].cell.view().settings;
            v1::Offer {
                candidate,
                track_id: scoring.candidates.track_id(candidate as usize).into(),
                score,
                campaign: String::from(&*settings.name),
                owner: String::from(&*settings.owner),
                protects: true,
                ..v1::Offer::default()
            }
        };
        self.contest.protections(entering).zip(&self.protected).map(protection).collect()
    }

    /// The tracks to play. Candidates with an invalid relevance fill a slate that would otherwise be too short.
    pub(super) fn slate<L>(&self, scoring: &Scoring<L>, played: &[Offer]) -> Vec<String> {
        let candidates = &scoring.candidates;
        let is_repeat =
            |position: &usize| candidates.repeats().binary_search_by_key(position, |repeat| repeat.0).is_ok();
        let invalid = (0..candidates.len()).filter(|at| candidates.relevances[*at].is_nan() && !is_repeat(at));
        let valid = self.contest.slate(&candidates.relevances, played).into_iter().map(|position| position as usize);
        valid.chain(invalid).take(scoring.organic.length()).map(|at| candidates.track_id(at).into()).collect()
    }
}
