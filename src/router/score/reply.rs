//! Makes the response of a score request from its winners.

use andante_api::v1;
use andante_campaign::{
    goal::GoalKind,
    merge::Bid,
    quote::{QUOTE_LIFE_MS, Quote, expiry_s, quoted_score},
    score::Intent,
    slate::{Contest, Organic},
};

use super::{
    candidates::Candidates,
    explain::{cut_to_fit, decided},
    odds::odds,
    scoring::Scoring,
    winners::Placing,
};
use crate::{router::Router, tokens::Token, topology::Entry};

/// The reply to a score request, with what is needed to finish its slate.
pub(super) struct Scored<'a> {
    pub(super) response: v1::ScoreResponse,
    pub(super) candidates: Candidates<'a>,
    pub(super) organic: Organic,
    pub(super) contest: Option<Contest>,
    /// If the node builds the slate, the bid and the quote of each offer in the response.
    pub(super) winners: Vec<Bid>,
    pub(super) quotes: Vec<Quote<'a>>,
}

impl Router {
    /// Makes the reply, and counts its content.
    pub(super) fn scored<'a, L: AsRef<[Entry]>>(&self, scoring: Scoring<'a, L>, mut placing: Placing) -> Scored<'a> {
        let (response, quotes) = self.response(&scoring, &mut placing);
        Scored {
            response,
            candidates: scoring.candidates,
            organic: scoring.organic,
            contest: placing.awarded.map(|awarded| awarded.contest),
            winners: placing.shown,
            quotes,
        }
    }

    fn response<'a, L: AsRef<[Entry]>>(
        &self,
        scoring: &Scoring<'a, L>,
        placing: &mut Placing,
    ) -> (v1::ScoreResponse, Vec<Quote<'a>>) {
        let builds_slate = scoring.candidates.builds_slate();
        for winner in placing.shown.iter_mut().chain(placing.placed.iter_mut().map(|(offer, _)| offer)) {
            if let Some(entry) = scoring.entry(winner) {
                winner.score = scoring.shown_score(&entry.cell, winner.score);
            }
        }
        let (mut offers, quotes) = if scoring.query.intent == Intent::Offers {
            self.offers(scoring, &mut placing.shown)
        } else {
            Default::default()
        };
        let mut decided = if scoring.explains { decided(scoring, placing) } else { Vec::new() };
        let omitted = cut_to_fit(&mut decided, scoring);
        let is_logged =
            scoring.explains && !scoring.request.dry_run && self.decision_log.samples(scoring.query.listener);
        let odds = is_logged.then(|| odds(scoring, placing, &decided));
        let decisions = decided.iter().filter(|_| scoring.request.explain).map(|one| one.explained(scoring)).collect();
        let paid_offers = offers.len();
        let mut slate = Vec::new();
        let mut listener_cost = 0.0;
        if let Some((auction, awarded)) = scoring.auction.as_ref().zip(placing.awarded.as_ref()) {
            let placed: Vec<Bid> = placing.placed.iter().map(|(offer, _)| *offer).collect();
            let has_slots = scoring.query.intent == Intent::Slots;
            listener_cost = scoring.measure(self, auction, awarded, if has_slots { &placed } else { &placing.shown });
            if has_slots && scoring.request.cutoff == 0.0 {
                slate = scoring.slate(awarded, &placed);
            }
            if paid_offers > 0 && !builds_slate {
                offers.extend(scoring.protections(awarded, &placing.shown));
                offers.sort_unstable_by_key(|offer| offer.candidate);
            }
        }
        let placement = |(offer, token): (Bid, Token)| v1::Placement {
            track_id: scoring.candidates.track_id(offer.candidate as usize).into(),
            campaign: scoring.entry(&offer).map(Entry::name).unwrap_or_default(),
            score: offer.score,
            placement_id: token.placement_id(),
            token: token.bytes,
            expires_ms: token.expires_ms,
            price_micros: token.price_micros,
            hold_out: false,
        };
        let mut placements: Vec<_> = placing.placed.drain(..).map(placement).collect();
        // Placements of later rounds may have higher scores than those of earlier ones.
        placements.sort_by(|a, b| b.score.total_cmp(&a.score));
        let metrics = &self.topology.metrics;
        metrics.candidates.inc_by(scoring.candidates.distinct() as u64);
        metrics.promotable.inc_by(placing.shown.len() as u64);
        metrics.offers.inc_by(paid_offers as u64);
        metrics.placements.inc_by(placements.len() as u64);
        self.count_request(scoring, placing.room, paid_offers, placements.len());
        let response = v1::ScoreResponse {
            scores: if builds_slate { Vec::new() } else { scores(scoring, &placing.shown) },
            placements,
            coverage: Some(scoring.coverage.report(metrics)),
            offers_expire_ms: if offers.is_empty() { 0 } else { scoring.query.now_ms + QUOTE_LIFE_MS },
            offers,
            decisions,
            decisions_omitted: if scoring.request.explain { omitted } else { 0 },
            slate,
            listener_cost,
            used_history: false,
        };
        if let Some(odds) = odds {
            self.log_score(scoring, (&decided, odds), omitted, &response);
        }
        (response, quotes)
    }

    /// Makes an offer for each winner, and gives the winner the score of its quote. A winner is dropped if its campaign's
    /// price has changed since the bid. If the node builds the slate, the quotes are returned too.
    fn offers<'a, L: AsRef<[Entry]>>(
        &self,
        scoring: &Scoring<'a, L>,
        winners: &mut Vec<Bid>,
    ) -> (Vec<v1::Offer>, Vec<Quote<'a>>) {
        let query = &scoring.query;
        let builds_slate = scoring.candidates.builds_slate();
        // The decision log derives the id of an offer from its signed quote.
        let signs = !builds_slate || scoring.explains;
        let mut quotes = Vec::with_capacity(if builds_slate { winners.len() } else { 0 });
        let mut offers = Vec::with_capacity(winners.len());
        winners.retain_mut(|winner| {
            let Some(Entry { cell }) = scoring.entry(winner) else { return false };
            let view = cell.view();
            let settings = &*view.settings;
            if settings.price_micros != winner.price_micros {
                return false;
            }
            let quote = Quote {
                campaign: cell.key,
                incarnation: cell.incarnation,
                revision: settings.revision as u32,
                listener: query.listener,
                surface: scoring.surface.number,
                market: query.market,
                arm: scoring.request.arm as u16,
                expires_s: expiry_s(query.now_ms),
                score: quoted_score(winner.score),
                track_id: scoring.candidates.track_id(winner.candidate as usize),
            };
            winner.score = quote.score.into();
            offers.push(v1::Offer {
                candidate: winner.candidate,
                track_id: quote.track_id.into(),
                score: winner.score,
                campaign: String::from(&*settings.name),
                owner: String::from(&*settings.owner),
                price_micros: settings.money(winner.price_micros),
                quote: if signs { self.sign(&quote) } else { Vec::new() },
                protects: false,
                opt_in: settings.goal == GoalKind::OptIn,
            });
            quotes.extend(builds_slate.then_some(quote));
            true
        });
        (offers, quotes)
    }
}

/// The field `scores` of the reply. `shown` is sorted by candidate.
fn scores<L: AsRef<[Entry]>>(scoring: &Scoring<L>, shown: &[Bid]) -> Vec<v1::CandidateScore> {
    let candidates = &scoring.candidates;
    let score = |position: usize, offer: Option<&Bid>| v1::CandidateScore {
        track_id: candidates.track_id(position).into(),
        score: offer.map_or(0.0, |offer| offer.score),
        campaign: offer.and_then(|offer| scoring.entry(offer)).map(Entry::name).unwrap_or_default(),
    };
    if candidates.is_packed() {
        let listed = if scoring.query.intent == Intent::Offers { &[] } else { shown };
        return listed.iter().map(|offer| score(offer.candidate as usize, Some(offer))).collect();
    }
    let mut shown = shown.iter().peekable();
    let each = |position| score(position, shown.next_if(|offer| offer.candidate as usize == position));
    let mut scores: Vec<_> = (0..candidates.len()).map(each).collect();
    for &(repeat, first) in candidates.repeats() {
        scores[repeat] = scores[first].clone();
    }
    scores
}
