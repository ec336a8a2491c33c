//! Picks the winners of a request that says where its slate ends, and measures what they cost its listener.

use andante_actor::cell::{OptInAccess, SlateBid, SlateTerms, Standing};
use andante_api::v1::{self, DecisionReason};
use andante_base::settings::ClusterSettings;
use andante_campaign::{
    listener_cost::SlateCost,
    merge::Offer,
    opt_in::OptInSlate,
    score::Intent,
    slate::{Contest, Organic, Protection, SlateRule},
};

use super::{Router, score::Scoring};
use crate::topology::Entry;

/// The bids for a slate so far.
pub(super) struct Auction {
    pub(super) terms: SlateTerms,
    pub(super) opt_ins: OptInAccess,
    protects_rivals: bool,
    /// The bids of this node's cells, each with its candidate and its place among that candidate's campaigns.
    pub(super) bids: Vec<(u32, u32, SlateBid)>,
    /// The offers for the second round, from any node.
    pub(super) opt_in_offers: Vec<Offer>,
}

/// The result of an auction.
pub(super) struct Awarded {
    pub(super) contest: Contest,
    /// The protected candidates, each with the place of a campaign that protects it.
    protected: Vec<(u32, usize)>,
    /// What the opt-ins of this node's cells did, apart from their cost.
    opt_ins: OptInSlate,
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
        let (ceiling, opt_ins) = router.topology.listener_costs.ceilings(surface, settings.cost_limit(surface.1));
        Self {
            terms: SlateTerms { cutoff: organic.cutoff(), ceiling },
            opt_ins: opt_ins.map_or(OptInAccess::NoLimit, OptInAccess::Open),
            protects_rivals: settings.protect_rivals,
            bids: Vec::new(),
            opt_in_offers: Vec::new(),
        }
    }

    /// Lets the paid `offers` and then the opt-ins enter the slate, at most `room` in all. Tells this node's cells what
    /// their candidates needed.
    pub(super) fn award<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, offers: &[Offer], room: usize) -> Awarded {
        let Scoring { query, candidates, request, .. } = scoring;
        let mut protected = Vec::new();
        let mut is_protected = |position: u32, counts: &dyn Fn(&Entry) -> bool| {
            let protects =
                |entry: &Entry| counts(entry) && entry.cell.protects(query, candidates.tracks[position as usize]);
            let protector = scoring.entries(position as usize).iter().position(protects);
            protected.extend(protector.map(|place| (position, place)));
            protector.is_some()
        };
        let mut bidders: Vec<u64> = offers.iter().filter(|_| !self.protects_rivals).map(|bid| bid.campaign).collect();
        bidders.sort_unstable();
        // A campaign never pays to displace a track of its own.
        let stops_paid = |entry: &Entry| {
            (self.protects_rivals || bidders.binary_search(&entry.key()).is_ok())
                && !entry.cell.view().settings.is_opt_in
        };
        let mut contest = scoring
            .organic
            .contest(&candidates.relevances, offers, room, |position| is_protected(position, &stops_paid));
        if !self.opt_in_offers.is_empty() || self.bids.iter().any(|(.., bid)| bid.is_opt_in()) {
            let is_spared = |position| is_protected(position, &|_| true);
            contest.admit_opt_ins(&candidates.relevances, &self.opt_in_offers, room, is_spared);
        }
        let (mut losers, mut opt_ins) = (Vec::new(), OptInSlate::default());
        for (candidate, place, bid) in &self.bids {
            let cell = &scoring.entries(*candidate as usize)[*place as usize].cell;
            let reason = if bid.is_opt_in() {
                let lacks_room = contest.winners.len() >= room && bid.can_win(self.terms);
                let standing = (Standing::of_opt_in(&contest, *candidate), lacks_room);
                cell.conclude_opt_in(query, bid, standing, &mut opt_ins, request.dry_run)
            } else {
                cell.conclude(query, bid, Standing::of(&contest, *candidate), request.dry_run)
            };
            if scoring.explains && reason != DecisionReason::Promoted {
                let has_competed = matches!(reason, DecisionReason::Outbid | DecisionReason::NoSlot);
                losers.push((*candidate, cell.key, reason, if has_competed { bid.score() } else { 0.0 }));
            }
        }
        // Only the scores of the opt-ins on other nodes are known, and their caps are at least as high.
        opt_ins.boost_cap = self.opt_in_offers.iter().map(|bid| bid.score).fold(opt_ins.boost_cap, f64::max);
        Awarded { contest, protected, opt_ins, losers }
    }

    /// Counts the cost of the slate in which these winners are played.
    pub(super) fn measure<L>(&self, router: &Router, scoring: &Scoring<L>, awarded: &Awarded, played: &[Offer]) {
        if scoring.query.intent != Intent::Preview {
            let (contest, relevances) = (&awarded.contest, &scoring.candidates.relevances);
            let slate = SlateCost {
                opt_ins: OptInSlate { cost: contest.opt_in_cost(relevances, played), ..awarded.opt_ins },
                ..SlateBid::summary(self.bids.iter().map(|(.., bid)| bid), contest.cost(relevances, played))
            };
            let surface = (scoring.surface.hash, scoring.request.surface.as_str());
            router.topology.listener_costs.observe(surface, slate, scoring.query.monotonic_ms);
        }
    }
}

impl Awarded {
    /// The offers that keep the protected tracks in the slate while these winners enter it.
    pub(super) fn protections<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>, entering: &[Offer]) -> Vec<v1::Offer> {
        let offer = |Protection { candidate, score, is_against_opt_ins }| {
            let (_, place) = self.protected.iter().find(|(position, _)| *position == candidate)?;
            let settings = &*scoring.entries(candidate as usize)[*place].cell.view().settings;
            Some(v1::Offer {
                candidate,
                track_id: scoring.candidates.track_id(candidate as usize).into(),
                score,
                campaign: String::from(&*settings.name),
                owner: String::from(&*settings.owner),
                protects: true,
                opt_in: is_against_opt_ins,
                ..v1::Offer::default()
            })
        };
        self.contest.protections(entering).into_iter().filter_map(offer).collect()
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
