//! Generates a market's campaigns, requests and outcomes from its seed.

use andante_campaign::{
    limits::{
        BILLABLE_SHARE_DEFAULT, BOOST_CAP_DEFAULT, HOLD_DEFAULT_MS, HOLD_MIN_MS, MIN_STREAM_DEFAULT_MS, TRACKS_MAX,
    },
    proto::{Kind, Spec},
    traffic::Shape,
};

use super::{DAY_MS, Options, Reports};
use crate::{
    chance::{bits, uniform},
    week::{self, Calendar},
};

/// Tracks of all callers' catalogues. The most popular ones come up most often, with the slope of real listening.
const TRACKS: usize = 6_000;
const POPULARITY_SLOPE: f64 = 0.55;

/// Candidates of a request.
const CANDIDATES: usize = 100;

/// Listeners, and by how much their tastes differ: deviations of the logarithm of relevance.
const LISTENERS: u64 = 20_000;
const TASTE: f64 = 0.8;
const MOOD: f64 = 0.3;

/// The scales of the surfaces' relevance: probabilities, points, a score to 1.
const SCALES: [f64; 3] = [0.01, 50.0, 1.0];

/// Plays of the smallest campaign, and of the largest for each request.
const FEWEST_PLAYS: f64 = 3.0;
const MOST_PLAYS: f64 = 2.0 / 3.0;

/// Most plays of all campaigns together for each request: callers use ten placements, and two of three are billed.
const ALL_PLAYS: f64 = 5.5;

/// Candidates for each play that a campaign's budget pays for.
const TRAFFIC: f64 = 12.0;

/// Pairs of campaigns that have the same tracks, price and budget.
pub(super) const PAIRS: usize = 20;

/// The length of the slate that a caller with offers builds.
const SLATE: usize = 30;

/// The shares of placements that the caller does not use, and that it plays but may never report.
const NOT_USED: f64 = 0.1;
const FORGOTTEN: f64 = 0.05;
/// The share of the plays that are skipped in a market without disliked tracks.
const SKIPPED: f64 = 0.2 / (1.0 - NOT_USED - FORGOTTEN);
/// The same for the liked and the disliked tracks of a market that has both.
const SKIPPED_IF_LIKED: f64 = 0.1;
const SKIPPED_IF_DISLIKED: f64 = 0.9;

/// The parts of the flight after which the spend is sampled.
const SAMPLED_AT: [f64; 4] = [0.125, 0.25, 0.5, 0.75];
/// The odd requests after the first third. The first half is far too weak, and the second half far too strong.
const ODD_REQUESTS: u64 = 100;
const ODD_FACTORS: [f64; 2] = [1e-4, 1e3];

/// Salts of chance.
const SIZE: u64 = 1;
const PRICE: u64 = 2;
const TRACK: u64 = 3;
const LISTENER: u64 = 4;
const CANDIDATE: u64 = 5;
const TASTES: u64 = 6;
const MOODS: u64 = 7;
const DISLIKE: u64 = 8;
const FATE: u64 = 0xfa7e;
const DELAY: u64 = 0xde1a;

pub(super) struct World {
    pub(super) campaigns: Vec<Plan>,
    /// The campaigns of each track.
    pub(super) promoted: Vec<Vec<usize>>,
    /// Popularity of the tracks up to each one, of 1.
    popularity: Vec<f64>,
    options: Options,
    /// The flight of all campaigns, and the shape of its traffic.
    pub(super) start_ms: u64,
    pub(super) end_ms: u64,
    pub(super) week: Shape,
    calendar: Calendar,
}

/// Something that happens at a fixed time of the flight.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Milestone {
    /// The spend of all campaigns is recorded.
    Sample,
    /// The [`World::edits`] are made.
    Edit,
}

/// The one report that a caller sends for a placement.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fate {
    pub(super) kind: Kind,
    pub(super) stream_ms: u64,
    pub(super) last: bool,
    /// The time from the placement to the report.
    pub(super) delay_ms: u64,
}

/// A campaign to create.
pub(super) struct Plan {
    pub(super) plays: u64,
    pub(super) price_micros: u64,
    tracks: Vec<usize>,
    /// Whether most of its candidates are of disliked tracks.
    pub(super) is_disliked: bool,
}

/// A request for placements.
pub(super) struct Request {
    pub(super) number: u64,
    pub(super) now_ms: u64,
    pub(super) listener: u64,
    pub(super) surface: usize,
    /// Tracks and their relevance, each track once.
    pub(super) candidates: Vec<(usize, f64)>,
}

impl World {
    pub(super) fn new(options: &Options, start_ms: u64) -> Self {
        let seed = options.seed;
        let weights = (0..TRACKS).map(|rank| (rank as f64 + 10.0).powf(-POPULARITY_SLOPE));
        let sum: f64 = weights.clone().sum();
        let mut until = 0.0;
        let popularity: Vec<f64> = weights
            .map(|weight| {
                until += weight / sum;
                until
            })
            .collect();
        let candidates = (options.requests * CANDIDATES as u64) as f64;
        // The second of a pair is like the first.
        let like = |at: usize| if at < 2 * PAIRS { at / 2 * 2 } else { at } as u64;
        let requests = options.requests as f64;
        let ratio = (requests * MOST_PLAYS / FEWEST_PLAYS).max(1.0);
        // Most are small.
        let mut plays: Vec<f64> =
            (0..options.campaigns).map(|at| FEWEST_PLAYS * ratio.powf(uniform(seed, like(at), SIZE).powi(3))).collect();
        let too_many = (plays.iter().sum::<f64>() / (requests * ALL_PLAYS)).max(1.0);
        plays.iter_mut().for_each(|plays| *plays = (*plays / too_many).max(FEWEST_PLAYS));
        if let Some([fewest, most]) = options.plays.map(|plays| plays.map(|plays| plays as f64)) {
            let size = |at| (fewest * (most / fewest).powf(uniform(seed, like(at), SIZE))).round();
            plays = (0..options.campaigns).map(size).collect();
        }
        let mut campaigns: Vec<Plan> = Vec::new();
        let mut promoted = vec![Vec::new(); TRACKS];
        for (at, plays) in plays.into_iter().enumerate() {
            let like = like(at);
            let mut tracks = Vec::new();
            let (mut expected, mut disliked) = (0.0, 0.0);
            for i in 0..TRACKS as u64 {
                let track = bits(seed, like << 32 | i, TRACK) as usize % TRACKS;
                if expected >= TRAFFIC * plays || tracks.len() >= TRACKS_MAX {
                    break;
                }
                let before = if track == 0 { 0.0 } else { popularity[track - 1] };
                if !tracks.contains(&track) {
                    let more = candidates * (popularity[track] - before);
                    expected += more;
                    disliked += if is_disliked(options, track) { more } else { 0.0 };
                    tracks.push(track);
                }
            }
            tracks.iter().for_each(|track: &usize| promoted[*track].push(at));
            let price_micros = 1_000 + bits(seed, like, PRICE) % 4 * 1_000;
            campaigns.push(Plan { plays: plays as u64, price_micros, tracks, is_disliked: disliked > expected / 2.0 });
        }
        let end_ms = start_ms + options.flight_ms;
        let week = if options.flight_ms < DAY_MS { Shape::flat() } else { week::real() };
        let calendar = Calendar::new(week.clone(), start_ms, end_ms);
        World { campaigns, promoted, popularity, options: options.clone(), start_ms, end_ms, week, calendar }
    }

    /// The settings of a campaign. Apart from a hold time that follows the market's speed, they are the defaults.
    pub(super) fn spec(&self, campaign: usize) -> Spec {
        let Plan { plays, price_micros, tracks, .. } = &self.campaigns[campaign];
        Spec {
            name: format!("c{campaign:04}"),
            owner: "market".into(),
            tracks: tracks.iter().copied().map(track_id).collect(),
            start_ms: self.start_ms,
            end_ms: self.end_ms,
            budget_micros: plays * price_micros,
            price_micros: *price_micros,
            billable: Kind::Stream.into(),
            min_stream_ms: MIN_STREAM_DEFAULT_MS,
            hold_ms: (HOLD_DEFAULT_MS / self.options.speed).max(HOLD_MIN_MS),
            boost_cap: BOOST_CAP_DEFAULT,
            expected_billable_share: BILLABLE_SHARE_DEFAULT,
            ..Spec::default()
        }
    }

    /// What happens at fixed times, in order.
    pub(super) fn milestones(&self) -> Vec<(u64, Milestone)> {
        let at = |share: f64| self.start_ms + (share * self.options.flight_ms as f64) as u64;
        let mut milestones = Vec::from(SAMPLED_AT.map(|share| (at(share), Milestone::Sample)));
        milestones.extend(self.options.edits.then(|| (at(0.5), Milestone::Edit)));
        milestones.sort_unstable();
        milestones
    }

    /// The campaigns that are edited, each with its new price.
    pub(super) fn edits(&self) -> impl Iterator<Item = (usize, u64)> {
        // Both campaigns of a pair are edited or neither.
        let edited = self.campaigns.iter().enumerate().filter(|(campaign, _)| campaign / 2 % 2 == 0);
        edited.map(|(campaign, plan)| (campaign, plan.price_micros / 2))
    }

    /// What the caller reports for a request's placement of this track. It is `None` if the caller reports nothing.
    pub(super) fn fate(&self, request: u64, track: usize) -> Option<Fate> {
        let Options { seed, reports, slots, speed, disliked, .. } = self.options;
        let row = request ^ (track as u64) << 40;
        let (fate, delay) = (uniform(seed, row, FATE), uniform(seed, row, DELAY));
        let skipped = match is_disliked(&self.options, track) {
            true => SKIPPED_IF_DISLIKED,
            false if disliked > 0.0 => SKIPPED_IF_LIKED,
            false => SKIPPED,
        };
        let (kind, stream_ms, delay_ms) = match reports {
            Reports::NeverReleased if fate < NOT_USED + FORGOTTEN => return None,
            Reports::Mixed if (NOT_USED..NOT_USED + FORGOTTEN).contains(&fate) => return None,
            _ if fate < NOT_USED + FORGOTTEN => (Kind::NotUsed, 0, 1_000),
            _ if 1.0 - fate <= skipped * (1.0 - NOT_USED - FORGOTTEN) => (Kind::Skip, 10_000, 20_000),
            Reports::Complete => (Kind::Stream, 60_000, 30_000 + (delay * 210_000.0) as u64),
            // Some clients wait for the end of the whole playlist.
            _ if delay < 0.2 => (Kind::Stream, 60_000, 1_800_000),
            _ => (Kind::Stream, 60_000, 60_000 + (delay * 240_000.0) as u64),
        };
        let last = reports == Reports::Complete || reports == Reports::Mixed && !slots;
        Some(Fate { kind, stream_ms, last, delay_ms: delay_ms / speed })
    }

    /// The time of a request.
    pub(super) fn request_ms(&self, number: u64) -> u64 {
        self.calendar.at_ms((number as f64 + 0.5) / self.options.requests as f64)
    }

    pub(super) fn request(&self, number: u64) -> Request {
        let Options { seed, rescale, flight_ms, odd_input, requests, .. } = self.options;
        let (now_ms, listener) = (self.request_ms(number), bits(seed, number, LISTENER) % LISTENERS);
        let surface = (listener % SCALES.len() as u64) as usize;
        let odd = number.checked_sub(requests / 3).filter(|_| odd_input);
        let odd_factor = odd.and_then(|odd| ODD_FACTORS.get((2 * odd / ODD_REQUESTS) as usize)).unwrap_or(&1.0);
        let scale = SCALES[surface] * odd_factor * if now_ms >= self.start_ms + flight_ms / 2 { rescale } else { 1.0 };
        let mood = scale * (MOOD * normal(bits(seed, number, MOODS))).exp();
        let mut candidates: Vec<(usize, f64)> = (0..CANDIDATES as u64)
            .map(|i| {
                let place = uniform(seed, number << 8 | i, CANDIDATE);
                let track = self.popularity.partition_point(|until| *until < place).min(TRACKS - 1);
                let taste = normal(bits(seed, listener << 16 | track as u64, TASTES));
                let is_irrelevant = odd_input && number == 0 && !self.promoted[track].is_empty();
                (track, if is_irrelevant { 0.0 } else { mood * (TASTE * taste).exp() })
            })
            .collect();
        candidates.sort_unstable_by_key(|(track, _)| *track);
        candidates.dedup_by_key(|(track, _)| *track);
        Request { number, now_ms, listener, surface, candidates }
    }
}

impl Request {
    /// The offers whose tracks are in the slate when the candidates are ranked by relevance × (1 + score). `lift` gives
    /// the candidate and the score of an offer.
    pub(super) fn in_slate<T>(&self, mut offers: Vec<T>, lift: impl Fn(&T) -> (u32, f64)) -> Vec<T> {
        let mut lifted: Vec<f64> = self.candidates.iter().map(|(_, relevance)| *relevance).collect();
        offers.iter().map(&lift).for_each(|(candidate, score)| lifted[candidate as usize] *= 1.0 + score);
        let lowest = *lifted.clone().select_nth_unstable_by(SLATE.min(lifted.len()) - 1, |a, b| b.total_cmp(a)).1;
        offers.retain(|offer| lifted[lift(offer).0 as usize] >= lowest);
        offers
    }
}

/// The id of a track.
pub(super) fn track_id(track: usize) -> String {
    track.to_string()
}

fn is_disliked(options: &Options, track: usize) -> bool {
    uniform(options.seed, track as u64, DISLIKE) < options.disliked
}

/// About a normal distribution's random number: the sum of four uniform ones.
fn normal(bits: u64) -> f64 {
    let sum: u64 = (0..4).map(|i| bits >> (16 * i) & 0xffff).sum();
    (sum as f64 / 65_536.0 - 2.0) * 3f64.sqrt()
}
