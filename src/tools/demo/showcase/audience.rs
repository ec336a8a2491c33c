//! The ranker and the listeners of the showcase.

use std::time::Duration;

use andante_api::v1::{OutcomeEvent, Placement};
use andante_client::{CallError, Client, HoldOut, RankRequest, event};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};

use super::{
    catalogue::ACTS,
    roster::{RELEASES, Twist, slug},
};
use crate::{
    demo::{profile, traffic},
    verify::Event,
};

const LISTENERS: u32 = 20_000;
/// The number of candidates in each request that belong to no campaign.
const OTHER_CANDIDATES: usize = 12;
const SLATE: usize = 10;
/// It is larger than a service would choose, so that a few days of light traffic give an estimate of the lift.
const HOLD_OUT_SHARE: f64 = 0.2;
/// The chance that a track is played, with its promotion and without it.
const PLAY_CHANCE: (f64, f64) = (0.95, 0.45);
const SAVE_CHANCE: f64 = 0.04;

/// The campaigns that have a track among the candidates of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    /// All campaigns.
    Regular,
    /// Only the campaign that starts at the present.
    ReleaseDay,
    /// Only the opt-ins. These requests state their slate length, without which no opt-in is promoted.
    Catalogue,
}

pub(super) struct Audience {
    client: Client,
    seed: u64,
    hold_out: HoldOut,
}

impl Audience {
    pub(super) fn new(client: Client, seed: u64) -> anyhow::Result<Self> {
        Ok(Self { client, seed, hold_out: HoldOut::new(HOLD_OUT_SHARE, "")? })
    }

    /// Ranks one slate and claims its offers. Returns the outcomes that have to be reported.
    pub(super) async fn listen(&self, number: u64, demand: Demand) -> Result<Vec<OutcomeEvent>, CallError> {
        let mut rng = StdRng::seed_from_u64(self.seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let request = Self::request(demand, &mut rng);
        let offers = self.client.rank(&request).await?.offers_in(SLATE);
        let results = self.client.claim_offers(&offers, self.hold_out.claim_options(&request.listener_id)).await?;
        let placements = results.into_iter().filter_map(|result| result.placement);
        Ok(placements.flat_map(|placement| outcomes(&placement, &mut rng)).collect())
    }

    fn request(demand: Demand, rng: &mut StdRng) -> RankRequest {
        let releases =
            RELEASES.iter().filter(|release| demand == Demand::Regular || release.twist == Twist::ReleaseDay);
        let mut tracks: Vec<String> = match demand {
            Demand::Catalogue => ACTS.iter().flat_map(|(_, titles)| titles.iter().map(|title| slug(title))).collect(),
            _ => releases.filter_map(|release| release.tracks().choose(rng)).collect(),
        };
        tracks.extend((0..OTHER_CANDIDATES).map(|i| format!("catalogue-{i}")));
        let listener = format!("listener-{}", rng.random_range(0..LISTENERS));
        let (surface, market) = (traffic::surface(rng), profile::market(rng));
        let candidates = tracks.into_iter().map(|track| (track, rng.random::<f64>()));
        let slate_length = if demand == Demand::Catalogue { SLATE as u32 } else { 0 };
        RankRequest { slate_length, ..RankRequest::new(listener, surface, market, candidates) }
    }
}

fn outcomes(placement: &Placement, rng: &mut StdRng) -> Vec<OutcomeEvent> {
    let token = &placement.token;
    if !rng.random_bool(if placement.hold_out { PLAY_CHANCE.1 } else { PLAY_CHANCE.0 }) {
        return vec![event::not_used(token)];
    }
    let played_ms = profile::played_ms(rng);
    let mut events = vec![event::impression(token)];
    if Event::end_of_play(played_ms).ends_unbilled() {
        events.push(event::skipped(token, Duration::from_millis(played_ms)));
    } else {
        events.extend(rng.random_bool(SAVE_CHANCE).then(|| event::saved(token)));
        events.push(event::played(token, Duration::from_millis(played_ms)));
    }
    events
}
