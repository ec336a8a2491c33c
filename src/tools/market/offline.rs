//! Plays a market in simulated time. The campaigns run on a node's own book, cells and controller.

use std::{collections::BTreeMap, sync::Arc};

use andante_campaign::{
    explain::LostReason,
    guardrails::max_placements,
    markets::typical_shape,
    merge::{Offer, Selection, chance},
    relevance::SourceScale,
    score::Intent,
    traffic::HOUR_MS,
};
use andante_server::cell::{Bid, ClaimRefused, ScoreQuery, Taken, WaitingClaim, track_key};

use super::{
    Options, Report, SLOTS, START_MS,
    cluster::{Cluster, Placed},
    record::{Placement, Record},
    world::{Milestone, Request, World, track_id},
};
use crate::backtest::KnownWeek;

/// The time after the flights in which the last outcomes arrive and the last allowances close.
const AFTER_FLIGHT_MS: u64 = 4 * HOUR_MS;

/// A claim waits this long for an allowance, and is repeated at this interval.
const CLAIM_DEADLINE_MS: u64 = 1_000;
const CLAIM_RETRY_MS: u64 = 20;

/// The salt of the chance that picks a request's node.
const NODE: u64 = 0x0de;

/// Plays a market. The same options always give the same report.
pub fn run(options: &Options) -> Report {
    let world = World::new(options, START_MS);
    Market::new(options, &world).run()
}

struct Market<'a> {
    options: &'a Options,
    world: &'a World,
    cluster: Cluster,
    /// The key of each track, as cells know it.
    track_keys: Vec<u64>,
    /// The scale of relevance that each node has learned for each surface.
    sources: BTreeMap<(usize, usize), SourceScale>,
    record: Record<'a>,
    /// The claims that wait for an allowance, and the time of their next attempt.
    waiting: Vec<(Winner, WaitingClaim)>,
    retry_ms: u64,
}

/// A candidate that a caller will play as a promoted track.
#[derive(Clone, Copy)]
struct Winner {
    node: usize,
    campaign: usize,
    /// The number of the request, and its surface.
    request: u64,
    surface: usize,
    query: ScoreQuery,
    track: usize,
    relevance: f64,
}

impl<'a> Market<'a> {
    fn new(options: &'a Options, world: &'a World) -> Self {
        let known_week = Arc::new(match options.known_week {
            KnownWeek::Typical => typical_shape(&["GB"]),
            KnownWeek::Learned => world.week.clone(),
        });
        let specs = (0..world.campaigns.len()).map(|campaign| world.spec(campaign));
        Market {
            options,
            world,
            cluster: Cluster::new(options.nodes, specs, known_week),
            track_keys: (0..world.promoted.len()).map(|track| track_key(track_id(track))).collect(),
            sources: BTreeMap::new(),
            record: Record::new(world),
            waiting: Vec::new(),
            retry_ms: 0,
        }
    }

    fn run(mut self) -> Report {
        let mut milestones = self.world.milestones().into_iter().peekable();
        for request in (0..self.options.requests).map(|number| self.world.request(number)) {
            while let Some((at_ms, milestone)) = milestones.next_if(|(at_ms, _)| *at_ms <= request.now_ms) {
                self.reach(at_ms, milestone);
            }
            self.advance(request.now_ms);
            self.record.request(request.now_ms);
            self.serve(&request);
        }
        self.advance(self.world.end_ms + AFTER_FLIGHT_MS);
        let campaigns = 0..self.world.campaigns.len();
        let balances: Vec<_> = campaigns.map(|campaign| self.cluster.balance(campaign)).collect();
        Report::new(&self.record, &balances, self.cluster.lost())
    }

    fn reach(&mut self, at_ms: u64, milestone: Milestone) {
        self.advance(at_ms);
        match milestone {
            Milestone::Sample => {
                let campaigns = 0..self.world.campaigns.len();
                self.record.sample(at_ms, campaigns.map(|campaign| self.cluster.balance(campaign)).collect());
            }
            Milestone::Edit => {
                for (campaign, price_micros) in self.world.edits() {
                    self.cluster.set_price(campaign, price_micros);
                    self.record.edit(campaign, at_ms);
                }
            }
        }
    }

    /// Runs the cluster until this time, and repeats the waiting claims meanwhile.
    fn advance(&mut self, until_ms: u64) {
        while !self.waiting.is_empty() && self.retry_ms <= until_ms {
            let now_ms = self.retry_ms;
            self.cluster.advance(now_ms);
            std::mem::take(&mut self.waiting).into_iter().for_each(|(winner, _)| self.claim(winner, now_ms));
        }
        self.cluster.advance(until_ms);
    }

    /// Scores a request on a random node, and places its winners.
    fn serve(&mut self, request: &Request) {
        let seed = chance(request.number, self.options.seed);
        let node = (chance(seed, NODE) % self.options.nodes as u64) as usize;
        let relevances = request.candidates.iter().map(|(_, relevance)| *relevance);
        // The campaigns have no targeting and no frequency cap, so cells ignore listener, surface and market.
        let query = ScoreQuery {
            now_ms: request.now_ms,
            monotonic_ms: request.now_ms,
            listener: 0,
            surface: 0,
            market: *b"GB",
            intent: if self.options.slots { Intent::Slots } else { Intent::Offers },
            typical_relevance: self.sources.entry((node, request.surface)).or_default().learn(relevances),
            skip_margin: self.cluster.skip_margin(),
            seed,
        };
        let offers = self.offers(node, request, &query);
        let candidates = request.candidates.len();
        let mut selection = if self.options.slots {
            Selection::new(candidates, offers, max_placements(SLOTS, candidates, 1.0))
        } else {
            Selection::for_ranker(candidates, offers, candidates)
        };
        let winner = |offer: &Offer| {
            let (track, relevance) = request.candidates[offer.candidate as usize];
            let (campaign, surface) = (offer.campaign as usize, request.surface);
            Winner { node, campaign, request: request.number, surface, query, track, relevance }
        };
        if self.options.slots {
            self.fill_slots(&mut selection, winner);
        } else {
            let offers = selection.winners();
            offers.iter().for_each(|offer| self.cluster.cell(node, offer.campaign as usize).traffic().offered());
            let in_slate = request.in_slate(offers, |offer| (offer.candidate, offer.score));
            in_slate.iter().for_each(|offer| self.claim(winner(offer), request.now_ms));
        }
        for offer in selection.losers() {
            let reason = if selection.is_shared(offer) { LostReason::SharedTrack } else { LostReason::NoSlot };
            self.cluster.cell(node, offer.campaign as usize).traffic().lost(reason);
        }
    }

    /// Takes a token for each winner. If a winner has none, the next best offer wins.
    fn fill_slots(&mut self, selection: &mut Selection, winner: impl Fn(&Offer) -> Winner) {
        loop {
            let offers = selection.winners();
            if offers.is_empty() {
                return;
            }
            for offer in offers {
                let winner = winner(&offer);
                match self.cluster.take(winner.node, winner.campaign, &winner.query) {
                    Some(token) => self.play(&winner, token, winner.query.now_ms),
                    None => selection.refuse(&offer),
                }
            }
        }
    }

    /// Makes one attempt to claim an offer.
    fn claim(&mut self, winner: Winner, now_ms: u64) {
        let query = ScoreQuery { now_ms, monotonic_ms: now_ms, ..winner.query };
        match self.cluster.claim(winner.node, winner.campaign, &query) {
            Ok(token) => self.play(&winner, token, now_ms),
            Err(ClaimRefused::Final(_)) => {}
            Err(ClaimRefused::NotYet) if now_ms >= winner.query.now_ms + CLAIM_DEADLINE_MS => {
                self.cluster.cell(winner.node, winner.campaign).claim_timed_out(now_ms);
            }
            Err(ClaimRefused::NotYet) => {
                if self.waiting.is_empty() {
                    self.retry_ms = now_ms + CLAIM_RETRY_MS;
                }
                self.waiting.push((winner, WaitingClaim::new(self.cluster.cell(winner.node, winner.campaign).clone())));
            }
        }
    }

    /// Counts a placement and schedules its outcome.
    fn play(&mut self, winner: &Winner, token: Taken, now_ms: u64) {
        let Winner { campaign, surface, track, .. } = *winner;
        let (value, fate) = (winner.relevance / winner.query.typical_relevance, self.world.fate(winner.request, track));
        self.record.placement(campaign, Placement { at_ms: now_ms, value, price_micros: token.price_micros, fate });
        if let Some(fate) = fate {
            let placed = Placed { campaign, token, track: self.track_keys[track], surface: surface as u32 };
            self.cluster.report_at(now_ms + fate.delay_ms, placed, fate);
        }
    }

    /// The bids of one node's cells. An offer names its campaign by position.
    fn offers(&mut self, node: usize, request: &Request, query: &ScoreQuery) -> Vec<Offer> {
        let mut offers = Vec::new();
        for (candidate, &(track, relevance)) in (0..).zip(&request.candidates) {
            for &campaign in &self.world.promoted[track] {
                let (cell, track) = (self.cluster.cell(node, campaign), self.track_keys[track]);
                self.record.opportunity(campaign, query.value(cell.key, track, relevance));
                if let Ok(Bid { score, price_micros }) = cell.bid(query, track, relevance) {
                    let (campaign, chance) = (campaign as u64, chance(query.seed, cell.key));
                    offers.push(Offer { candidate, campaign, score, price_micros, chance });
                }
            }
        }
        offers
    }
}
