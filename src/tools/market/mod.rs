//! A market offline: campaigns of all sizes, some with the same tracks, compete for listeners. They run on the cluster's own
//! pacing, scores and ledger; only the network and the log are missing.
//!
//! Callers send a hundred candidates a request, from surfaces with relevance on scales of their own, and use three promoted
//! placements. Outcomes come late, and some never.

mod promoter;
mod report;
mod world;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    sync::Arc,
};

use andante_campaign::{
    book::Book,
    explain::LostReason,
    guardrails::max_placements,
    markets::typical_shape,
    merge::{Offer, Selection, chance},
    proto::{Command, Kind, Outcome, Settle, Tick, command},
    relevance::SourceScale,
    score::scattered,
    traffic::HOUR_MS,
};

use crate::{
    backtest::KnownWeek,
    chance::uniform,
    week::{self, Calendar},
};
use promoter::Promoter;
pub use report::{HourShare, Lost, Report, SizeClass};
use world::{Request, World};

/// Start of the market: a Monday, 00:00 UTC.
pub const START_MS: u64 = 1_704_067_200_000;

/// Time between two ticks. Longer than a cluster's, which changes nothing at some requests a second.
const TICK_MS: u64 = 1_000;

/// Cluster's settings: skew margin, retry window, and age at which ended campaigns are purged.
const MARGIN_MS: u64 = 5_000;
const RETRY_WINDOW_MS: u64 = 600_000;
const PURGE_AFTER_MS: u64 = u64::MAX / 4;

/// Promoted placements that a caller uses of a reply.
const SLOTS: u32 = 10;

/// What becomes of a placement: the shares that the caller gives back at once, that nobody reports, and that are heard to a
/// billable length. The rest is skipped.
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
    /// Nodes to which callers send their requests, by turns; the first one has the campaigns' actors.
    pub nodes: usize,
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
            seed: 1,
        }
    }
}

/// An outcome under way.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Pending {
    due_ms: u64,
    promoter: usize,
    number: u32,
    sequence: u32,
    kind: i32,
}

/// Plays a market.
pub fn run(options: &Options) -> Report {
    Market::new(options).run()
}

struct Market<'a> {
    options: &'a Options,
    world: World,
    book: Book,
    promoters: Vec<Promoter>,
    sources: BTreeMap<usize, SourceScale>,
    pending: BinaryHeap<Reverse<Pending>>,
    /// Campaigns with candidates since the last tick.
    touched: Vec<usize>,
    /// Requests per hour.
    hours: Vec<u64>,
}

impl<'a> Market<'a> {
    fn new(options: &'a Options) -> Self {
        let world = World::new(options);
        let known_week = Arc::new(match options.known_week {
            KnownWeek::Typical => typical_shape(&["GB"]),
            KnownWeek::Learned => week::real(),
        });
        let mut book = Book::new();
        let promoters = world.campaigns.iter().map(|campaign| {
            let create = command::Kind::Create(campaign.create());
            let created = book.apply(&Command { kind: Some(create) }).campaign;
            Promoter::new(&created.expect("the settings are valid"), known_week.clone(), options.nodes)
        });
        let promoters = promoters.collect();
        let hours = vec![0; 24 * options.days as usize + 1];
        let (sources, pending, touched) = Default::default();
        Market { options, world, book, promoters, sources, pending, touched, hours }
    }

    fn run(mut self) -> Report {
        let end_ms = START_MS + self.options.days * 24 * HOUR_MS;
        let calendar = Calendar::new(week::real(), START_MS, end_ms);
        let mut tick_ms = START_MS;
        for i in 0..self.options.requests {
            let now_ms = calendar.at_ms((i as f64 + 0.5) / self.options.requests as f64);
            while tick_ms + TICK_MS <= now_ms {
                tick_ms += TICK_MS;
                self.tick(tick_ms);
            }
            self.hours[((now_ms - START_MS) / HOUR_MS) as usize] += 1;
            let request = self.world.request(i, now_ms);
            self.serve(&request);
        }
        // The last outcomes come after the flight, and the last allowances close.
        while tick_ms < end_ms + 4 * HOUR_MS {
            tick_ms += 60 * TICK_MS;
            self.tick(tick_ms);
        }
        Report::new(&self.world, &self.book, &self.promoters, &self.hours)
    }

    fn serve(&mut self, request: &Request) {
        let relevances = request.candidates.iter().map(|(_, relevance)| *relevance);
        let typical = self.sources.entry(request.surface).or_default().learn(relevances);
        let seed = chance(request.number, self.options.seed);
        let node = (chance(seed, NODE) % self.options.nodes as u64) as usize;
        let mut offers = Vec::new();
        for (position, (track, relevance)) in request.candidates.iter().enumerate() {
            for at in &self.world.promoted[*track] {
                let promoter = &mut self.promoters[*at];
                if promoter.touch() {
                    self.touched.push(*at);
                }
                let random = chance(seed ^ *track as u64, promoter.key) as f64 / 2f64.powi(64);
                let value = scattered(relevance / typical, random);
                if let Some(score) = promoter.offer(node, request.now_ms, *relevance, value) {
                    let (campaign, price_micros) = (*at as u64, promoter.price_micros);
                    let chance = chance(seed, promoter.key);
                    offers.push(Offer { candidate: position as u32, campaign, score, price_micros, chance });
                }
            }
        }
        let placements = max_placements(SLOTS, request.candidates.len(), 1.0);
        let mut selection = Selection::new(request.candidates.len(), offers, placements);
        loop {
            let winners = selection.winners();
            if winners.is_empty() {
                break;
            }
            for offer in winners {
                let (track, relevance) = request.candidates[offer.candidate as usize];
                match self.promoters[offer.campaign as usize].take(node, request.now_ms, relevance / typical) {
                    Some((number, sequence)) => self.outcome(request, track, offer.campaign as usize, number, sequence),
                    None => selection.refuse(&offer),
                }
            }
        }
        for offer in selection.losers() {
            let reason = if selection.is_shared(offer) { LostReason::SharedTrack } else { LostReason::NoSlot };
            self.promoters[offer.campaign as usize].lost(node, reason);
        }
    }

    /// Decides what becomes of a placement.
    fn outcome(&mut self, request: &Request, track: usize, promoter: usize, number: u32, sequence: u32) {
        let row = request.number ^ (track as u64) << 40;
        let fate = uniform(self.options.seed, row, FATE);
        let delay = uniform(self.options.seed, row, DELAY);
        let (kind, delay_ms) = if fate < NOT_USED {
            (Kind::NotUsed, 1_000)
        } else if fate < NOT_USED + NEVER_REPORTED {
            return;
        } else if fate < NOT_USED + NEVER_REPORTED + HEARD {
            // At the track's end; some clients send them with the whole slate.
            (Kind::Stream, if delay < 0.2 { 1_800_000 } else { 60_000 + (delay * 240_000.0) as u64 })
        } else {
            (Kind::Skip, 20_000)
        };
        let due_ms = request.now_ms + delay_ms;
        self.pending.push(Reverse(Pending { due_ms, promoter, number, sequence, kind: kind.into() }));
    }

    fn tick(&mut self, now_ms: u64) {
        let mut outcomes = Vec::new();
        while self.pending.peek().is_some_and(|Reverse(pending)| pending.due_ms <= now_ms)
            && let Some(Reverse(pending)) = self.pending.pop()
        {
            let promoter = &self.promoters[pending.promoter];
            outcomes.push(Outcome {
                campaign: promoter.key,
                incarnation: promoter.incarnation,
                number: pending.number,
                sequence: pending.sequence,
                kind: pending.kind,
                stream_ms: 60_000,
                listener: 0,
            });
        }
        if !outcomes.is_empty() {
            self.apply(command::Kind::Settle(Settle { outcomes, one_play: true, now_ms }));
        }
        if self
            .book
            .next_maintenance_due_ms(MARGIN_MS, RETRY_WINDOW_MS, PURGE_AFTER_MS)
            .is_some_and(|due| due <= now_ms)
        {
            self.apply(command::Kind::CloseExpired(andante_campaign::proto::CloseExpired {
                now_ms,
                skew_margin_ms: MARGIN_MS,
                retry_window_ms: RETRY_WINDOW_MS,
                purge_after_ms: PURGE_AFTER_MS,
            }));
        }
        let mut tick = Tick { now_ms, freezes_terms: true, ..Tick::default() };
        let touched = std::mem::take(&mut self.touched).into_iter();
        let (touched, later): (Vec<_>, _) = touched.partition(|at| self.promoters[*at].is_due(now_ms));
        self.touched = later;
        for at in &touched {
            let promoter = &mut self.promoters[*at];
            let campaign = self.book.campaign(promoter.key).expect("campaigns stay");
            promoter.step(now_ms, campaign, &mut tick);
        }
        if !tick.grants.is_empty() || !tick.shrinks.is_empty() {
            self.apply(command::Kind::Tick(tick));
            for at in touched {
                let promoter = &mut self.promoters[at];
                promoter.install(self.book.campaign(promoter.key).expect("campaigns stay"));
            }
        }
    }

    fn apply(&mut self, kind: command::Kind) {
        self.book.apply(&Command { kind: Some(kind) });
    }
}
