//! Simulates a market in which campaigns of all sizes compete for listeners. Some of them promote the same tracks.
//!
//! The campaigns run on a node's own book, cells and controller, with its tick and with the delays of reports and
//! grants. Callers send a hundred candidates in each request. A caller either ranks them with the offers and claims
//! those in its slate, or asks for ten slots. Each surface has its own scale of relevance. Outcomes arrive late, and
//! some never arrive.

mod cluster;
mod report;
mod world;

use std::{collections::BTreeMap, sync::Arc};

use andante_campaign::{
    explain::LostReason,
    guardrails::max_placements,
    markets::typical_shape,
    merge::{Offer, Selection, chance},
    proto::Kind,
    relevance::SourceScale,
    score::Intent,
    traffic::HOUR_MS,
};
use andante_server::cell::{Bid, ClaimRefused, ScoreQuery, Taken, WaitingClaim, track_key};

use crate::{
    backtest::KnownWeek,
    chance::uniform,
    week::{self, Calendar},
};
use cluster::Cluster;
use report::Tally;
pub use report::{HourShare, Lost, Report, SizeClass};
use world::{Plan, Request, World};

/// Start of the market: a Monday, 00:00 UTC.
pub const START_MS: u64 = 1_704_067_200_000;

/// The time after the flights in which the last outcomes arrive and the last allowances close.
const AFTER_FLIGHT_MS: u64 = 4 * HOUR_MS;

/// The placements that a caller with slots asks for.
const SLOTS: u32 = 10;
/// The length of the slate that a caller with offers builds.
const SLATE: usize = 30;
/// A claim waits this long for an allowance, and is repeated at this interval.
const CLAIM_DEADLINE_MS: u64 = 1_000;
const CLAIM_RETRY_MS: u64 = 20;

/// The shares of placements that the caller releases at once, never reports, and reports as billable streams. The rest
/// are skipped.
const NOT_USED: f64 = 0.1;
const NEVER_REPORTED: f64 = 0.05;
const HEARD: f64 = 0.65;

/// Salts of chance.
const FATE: u64 = 0xfa7e;
const DELAY: u64 = 0xde1a;
const NODE: u64 = 0x0de;

/// The options of a market.
#[derive(Clone, Debug)]
pub struct Options {
    /// Campaigns.
    pub campaigns: usize,
    /// Length of all flights, days.
    pub days: u64,
    /// Requests on all days together. The largest budgets grow with them.
    pub requests: u64,
    /// What the cluster knows of the market's week at the start.
    pub known_week: KnownWeek,
    /// From the middle on, callers' relevance is this many times higher.
    pub rescale: f64,
    /// The number of nodes. Each request goes to a random one, and the first one runs the campaigns' actors.
    pub nodes: usize,
    /// Whether callers ask for slots instead of offers.
    pub slots: bool,
    /// Seed of everything.
    pub seed: u64,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            campaigns: 240,
            days: 1,
            requests: 150_000,
            known_week: KnownWeek::Learned,
            rescale: 1.0,
            nodes: 1,
            slots: false,
            seed: 1,
        }
    }
}

/// Plays a market. The same options always give the same report.
pub fn run(options: &Options) -> Report {
    Market::new(options).run()
}

struct Market<'a> {
    options: &'a Options,
    world: World,
    cluster: Cluster,
    /// The key of each track, as cells know it.
    track_keys: Vec<u64>,
    /// The scale of relevance that each node has learned for each surface.
    sources: BTreeMap<(usize, usize), SourceScale>,
    /// What each campaign saw and won.
    tallies: Vec<Tally>,
    /// The requests in each hour.
    hours: Vec<u64>,
    /// The claims that wait for an allowance, and the time of their next attempt.
    waiting: Vec<(Winner, WaitingClaim)>,
    retry_ms: u64,
}

/// A candidate that a caller will play as a promoted track.
#[derive(Clone, Copy)]
struct Winner {
    node: usize,
    campaign: usize,
    /// The number of the request.
    request: u64,
    query: ScoreQuery,
    track: usize,
    relevance: f64,
}

impl<'a> Market<'a> {
    fn new(options: &'a Options) -> Self {
        let world = World::new(options);
        let known_week = Arc::new(match options.known_week {
            KnownWeek::Typical => typical_shape(&["GB"]),
            KnownWeek::Learned => week::real(),
        });
        let cluster = Cluster::new(options.nodes, world.campaigns.iter().map(Plan::create), known_week);
        let track_keys = (0..world.promoted.len()).map(|track| track_key(track.to_string())).collect();
        let tallies = (0..world.campaigns.len()).map(|campaign| Tally::new(cluster.cell(0, campaign).key)).collect();
        let hours = vec![0; 24 * options.days as usize + 1];
        Market {
            options,
            world,
            cluster,
            track_keys,
            sources: BTreeMap::new(),
            tallies,
            hours,
            waiting: Vec::new(),
            retry_ms: 0,
        }
    }

    fn run(mut self) -> Report {
        let end_ms = START_MS + self.options.days * 24 * HOUR_MS;
        let calendar = Calendar::new(week::real(), START_MS, end_ms);
        for i in 0..self.options.requests {
            let now_ms = calendar.at_ms((i as f64 + 0.5) / self.options.requests as f64);
            self.advance(now_ms);
            self.hours[((now_ms - START_MS) / HOUR_MS) as usize] += 1;
            let request = self.world.request(i, now_ms);
            self.serve(&request);
        }
        self.advance(end_ms + AFTER_FLIGHT_MS);
        Report::new(&self.world, self.cluster.book(), &self.tallies, self.cluster.lost(), &self.hours)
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
        // The campaigns have no targeting and no frequency cap, so listener, surface and market do not matter.
        let query = ScoreQuery {
            now_ms: request.now_ms,
            monotonic_ms: request.now_ms,
            listener: 0,
            surface: 0,
            market: *b"GB",
            intent: if self.options.slots { Intent::Slots } else { Intent::Offers },
            typical_relevance: self.sources.entry((node, request.surface)).or_default().learn(relevances),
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
            Winner { node, campaign: offer.campaign as usize, request: request.number, query, track, relevance }
        };
        if self.options.slots {
            self.fill_slots(&mut selection, winner);
        } else {
            let offers = selection.winners();
            offers.iter().for_each(|offer| self.cluster.cell(node, offer.campaign as usize).traffic().offered());
            in_slate(request, offers).iter().for_each(|offer| self.claim(winner(offer), request.now_ms));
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

    /// Counts a placement and schedules its outcome. Only callers that use offers mark their last reports.
    fn play(&mut self, winner: &Winner, token: Taken, now_ms: u64) {
        let tally = &mut self.tallies[winner.campaign];
        tally.taken.push((winner.relevance / winner.query.typical_relevance) as f32);
        tally.taken_ms.push(winner.query.now_ms);
        if let Some((kind, delay_ms)) = self.outcome(winner.request, winner.track) {
            self.cluster.report_at(now_ms + delay_ms, winner.campaign, token, kind, !self.options.slots);
        }
    }

    /// The bids of one node's cells. An offer names its campaign by position.
    fn offers(&mut self, node: usize, request: &Request, query: &ScoreQuery) -> Vec<Offer> {
        let mut offers = Vec::new();
        for (candidate, &(track, relevance)) in (0..).zip(&request.candidates) {
            for &campaign in &self.world.promoted[track] {
                let (cell, track) = (self.cluster.cell(node, campaign), self.track_keys[track]);
                self.tallies[campaign].seen.push(query.value(cell.key, track, relevance) as f32);
                if let Ok(Bid { score, price_micros }) = cell.bid(query, track, relevance) {
                    let (campaign, chance) = (campaign as u64, chance(query.seed, cell.key));
                    offers.push(Offer { candidate, campaign, score, price_micros, chance });
                }
            }
        }
        offers
    }

    /// The outcome of a placement and its delay. Returns `None` if the caller never reports one.
    fn outcome(&self, request: u64, track: usize) -> Option<(Kind, u64)> {
        let row = request ^ (track as u64) << 40;
        let fate = uniform(self.options.seed, row, FATE);
        let delay = uniform(self.options.seed, row, DELAY);
        if fate < NOT_USED {
            Some((Kind::NotUsed, 1_000))
        } else if fate < NOT_USED + NEVER_REPORTED {
            None
        } else if fate < NOT_USED + NEVER_REPORTED + HEARD {
            // Most clients report at the end of the track. Some wait for the end of the whole playlist.
            Some((Kind::Stream, if delay < 0.2 { 1_800_000 } else { 60_000 + (delay * 240_000.0) as u64 }))
        } else {
            Some((Kind::Skip, 20_000))
        }
    }
}

/// The offers whose tracks are in the slate when the candidates are ranked by relevance × (1 + score).
fn in_slate(request: &Request, mut offers: Vec<Offer>) -> Vec<Offer> {
    let mut lifted: Vec<f64> = request.candidates.iter().map(|(_, relevance)| *relevance).collect();
    offers.iter().for_each(|offer| lifted[offer.candidate as usize] *= 1.0 + offer.score);
    let lowest = *lifted.clone().select_nth_unstable_by(SLATE.min(lifted.len()) - 1, |a, b| b.total_cmp(a)).1;
    offers.retain(|offer| lifted[offer.candidate as usize] >= lowest);
    offers
}
