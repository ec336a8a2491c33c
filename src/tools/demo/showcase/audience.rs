//! The ranker and the listeners of the showcase.

use std::ops::Range;

use andante_api::v1::OutcomeEvent;
use andante_client::{Client, HoldOut, RankRequest};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};

use super::{
    catalogue::ACTS,
    roster::{RELEASES, Twist, slug},
};
use crate::demo::{outcomes, profile, traffic};

const LISTENERS: u32 = 20_000;
/// The numbers of candidates in each request that are opted in, and that nobody promotes.
const OTHER_CANDIDATES: (usize, usize) = (4, 30);
const SLATE: usize = 20;
const RELEVANCES: Range<f64> = 0.5..1.0;
/// It is larger than a service would choose, so that a few days of light traffic give an estimate of the lift.
const HOLD_OUT_SHARE: f64 = 0.2;
/// The chance that a listener goes on to the slate's next track.
const STAY_CHANCE: f64 = 0.99;
/// The chance that a listener finds a track with a relevance of 1 without the slate, for example through a search.
const FIND_CHANCE: f64 = 0.1;

/// The campaigns that have a track among the candidates of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    /// The opt-ins and the campaigns with a history.
    Regular,
    /// Only the campaign that has just started.
    ReleaseDay,
}

pub(super) struct Audience {
    seed: u64,
    hold_out: HoldOut,
}

impl Audience {
    pub(super) fn new(seed: u64) -> anyhow::Result<Self> {
        Ok(Self { seed, hold_out: HoldOut::new(HOLD_OUT_SHARE, "")? })
    }

    /// Builds one slate, and lets its listener play it. Returns the outcomes that have to be reported.
    pub(super) async fn listen(&self, client: &Client, number: u64, demand: Demand) -> Vec<OutcomeEvent> {
        let mut rng = StdRng::seed_from_u64(self.seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let request = Self::request(demand, &mut rng);
        let slate = client.build_slate(&request, SLATE, &self.hold_out).await;
        let heard: Vec<_> = slate.tracks.iter().take_while(|_| rng.random_bool(STAY_CHANCE)).collect();
        let mut events = Vec::new();
        for placement in slate.placements().chain(&slate.held_out) {
            let candidate = request.candidates.iter().find(|(track, _)| *track == placement.track_id);
            let is_found = rng.random_bool(FIND_CHANCE * candidate.map_or(0.0, |(_, relevance)| *relevance));
            let is_played = is_found || heard.iter().any(|track| track.track_id == placement.track_id);
            events.extend(
                outcomes::of_track(is_played, &mut rng).iter().map(|step| step.event.for_token(&placement.token)),
            );
        }
        events
    }

    fn request(demand: Demand, rng: &mut StdRng) -> RankRequest {
        let mut tracks = Vec::new();
        for release in &RELEASES {
            match (demand, release.twist) {
                (Demand::ReleaseDay, Twist::ReleaseDay) => tracks.extend(release.tracks()),
                (Demand::ReleaseDay, _) | (_, Twist::ReleaseDay) => {}
                (Demand::Regular, _) => tracks.extend(release.tracks().choose(rng)),
            }
        }
        let opted_in = ACTS.iter().flat_map(|(_, titles)| titles.iter().map(|title| slug(title)));
        if demand == Demand::Regular {
            tracks.extend(opted_in.sample(rng, OTHER_CANDIDATES.0));
        }
        tracks.extend((0..OTHER_CANDIDATES.1).map(|i| format!("catalogue-{i}")));
        let listener = format!("listener-{}", rng.random_range(0..LISTENERS));
        let surface = traffic::surface(rng);
        let market = profile::market(rng);
        let candidates = tracks.into_iter().map(|track| (track, rng.random_range(RELEVANCES)));
        RankRequest::new(listener, surface, market, candidates)
    }
}
