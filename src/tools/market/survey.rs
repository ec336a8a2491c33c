//! Ranks tracks by popularity, and draws campaigns whose budgets the traffic can deliver.

use andante_campaign::limits::{BOOST_CAP_DEFAULT, TRACKS_MAX};
use serde::Serialize;

use super::{Options, visit::Request};
use crate::chance::{bits, uniform};

/// The shares of the tracks at which the head and the middle end.
const CLASS_ENDS: [f64; 2] = [0.05, 0.2];
/// A drawn budget pays for at least this many plays, and for at most this share of the campaign's reach.
const FEWEST_PLAYS: f64 = 10.0;
const REACH_SHARE: f64 = 0.5;
/// In a market with shocks, budgets pay for this many plays by default, and campaigns have this multiple as their reach.
const SHOCKED_PLAYS: [u64; 2] = [50, 1_000];
const SHOCKED_REACH: [f64; 2] = [4.0, 12.0];

/// Salts of chance.
const ORDER: u64 = 0x0d;
const SIZE: u64 = 0x51;
const ROOM: u64 = 0x52;

/// How often a track is among the candidates, compared with the other tracks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Popularity {
    /// The most frequent 5 % of the tracks.
    Head,
    /// The next 15 %.
    Middle,
    /// All other tracks.
    Tail,
}

impl Popularity {
    pub(super) const ALL: [Self; 3] = [Self::Head, Self::Middle, Self::Tail];

    /// The class of the track with this rank, from 0.
    pub(super) fn of(rank: usize, tracks: usize) -> Self {
        Self::ALL[CLASS_ENDS.partition_point(|end| rank as f64 >= end * tracks as f64)]
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        ["head", "middle", "tail"][self as usize]
    }
}

/// Draws campaigns from each class in turn, and returns the tracks and the plays of each. A campaign has one or two
/// tracks of its own. There are fewer campaigns than the options ask for if too few tracks have enough reach.
///
/// A track's *reach* is the number of streams that it would gain if it were the only promoted track and always had the
/// highest boost of the default cap. `requests` are a sample, in which each request stands for `weight` requests.
pub(super) fn draw(
    options: &Options,
    length: usize,
    classes: &[Popularity],
    (requests, weight): (impl Iterator<Item = Request>, f64),
) -> Vec<(Vec<usize>, f64)> {
    let mut reach = vec![0.0; classes.len()];
    for request in requests {
        let cutoff = request.cutoff(length);
        let within = |relevance: f64| relevance < cutoff && relevance * (1.0 + BOOST_CAP_DEFAULT) > cutoff;
        for candidate in request.candidates.iter().filter(|candidate| within(candidate.relevance)) {
            reach[candidate.track as usize] += weight * f64::from(candidate.stream_chance);
        }
    }
    if let Some(shocks) = &options.shocks {
        return draw_with_room(options, &reach, 1.0 - shocks.unplayed);
    }
    let mut tracks: Vec<usize> = (0..reach.len()).filter(|track| REACH_SHARE * reach[*track] >= FEWEST_PLAYS).collect();
    tracks.sort_by_key(|track| bits(options.seed, *track as u64, ORDER));
    let mut free = Popularity::ALL.map(|class| tracks.iter().copied().filter(move |track| classes[*track] == class));
    let campaign = |at: usize| {
        let own: Vec<usize> = free[at % 3].by_ref().take(1 + at / 3 % 2).collect();
        let most = REACH_SHARE * own.iter().map(|track| reach[*track]).sum::<f64>();
        let [fewest, most] = options.plays.map_or([FEWEST_PLAYS, most], |plays| plays.map(|plays| plays as f64));
        let plays = fewest * (most / fewest).powf(uniform(options.seed, at as u64, SIZE));
        (!own.is_empty()).then(|| (own, plays.round()))
    };
    (0..options.campaigns).filter_map(campaign).collect()
}

/// Draws budgets, and gives each as many tracks as it needs to be delivered with ease. The campaigns together get at most
/// half of the tracks. Listeners reach only the `played_share` of the placements.
fn draw_with_room(options: &Options, reach: &[f64], played_share: f64) -> Vec<(Vec<usize>, f64)> {
    let mut free: Vec<usize> = (0..reach.len()).filter(|track| reach[*track] > 0.0).collect();
    free.sort_by_key(|track| bits(options.seed, *track as u64, ORDER));
    free.truncate(free.len() / 2);
    let mut campaigns = Vec::new();
    for at in 0..options.campaigns as u64 {
        let between = |[low, high]: [f64; 2], salt: u64| low * (high / low).powf(uniform(options.seed, at, salt));
        let plays = between(options.plays.unwrap_or(SHOCKED_PLAYS).map(|plays| plays as f64), SIZE);
        let room = between(SHOCKED_REACH, ROOM);
        let mut own = Vec::new();
        let mut deliverable = 0.0;
        while deliverable < plays && own.len() < TRACKS_MAX {
            let Some(track) = free.pop() else { return campaigns };
            deliverable += played_share * reach[track] / room;
            own.push(track);
        }
        campaigns.push((own, plays.min(deliverable).ceil()));
    }
    campaigns
}
