//! The campaigns and requests of a benchmark, from a seed.

use andante_api::v1::{BillableKind, BuildSlateRequest, CampaignSpec};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::load::{Flow, Lists};

/// Number of tracks of each campaign.
const TRACKS: usize = 5;
/// Tracks without a campaign.
const OTHER_TRACKS: u32 = 1_000_000;
/// Number of different listeners.
const LISTENERS: u32 = 1_000_000;
const MARKETS: [&str; 5] = ["US", "GB", "DE", "BR", "SE"];
const SURFACES: [&str; 3] = ["radio", "autoplay", "mix"];
/// Price of a delivery. The budgets pay for more than any cluster can deliver, so pacing holds nothing back.
const PRICE_MICROS: u64 = 2_000;
const BUDGET_MICROS: u64 = 1 << 50;
/// The hold time covers one track. It is kept short because a deleted campaign stays listed until its tokens expire.
const HOLD_MS: u64 = 300_000;
/// An odd number, so that each request has a random sequence of its own.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

/// Describes the campaigns and requests of a benchmark.
#[derive(Debug, Clone)]
pub struct Mix {
    /// Campaigns, with five tracks each.
    pub campaigns: usize,
    /// Candidates of a request.
    pub candidates: usize,
    /// Candidates that a campaign promotes. This must not exceed `candidates` and `campaigns`.
    pub promoted: usize,
    /// How a request gets its placements.
    pub flow: Flow,
    /// The form of a request's candidates.
    pub lists: Lists,
    /// The slate length that a request states.
    pub slate_length: u32,
    /// Share of the placements that are reported as billable streams.
    pub reported: f64,
    /// The prefix of the names of campaigns and tracks.
    pub name: String,
    /// The seed from which the requests are made.
    pub seed: u64,
}

impl Mix {
    /// The mix that the benchmarks in the manual use. There are 2,000 campaigns, and 20 of a request's 50 candidates
    /// have one. A slate has ten tracks, and half of its placements bill.
    pub fn standard(name: &str, flow: Flow) -> Self {
        let name = name.into();
        Self {
            campaigns: 2_000,
            candidates: 50,
            promoted: 20,
            flow,
            lists: Lists::Packed,
            slate_length: 10,
            reported: 0.5,
            name,
            seed: 1,
        }
    }

    /// The settings of all campaigns, for flights that end at this time, UTC milliseconds.
    pub fn specs(&self, end_ms: u64) -> Vec<CampaignSpec> {
        let spec = |i: usize| CampaignSpec {
            name: self.campaign(i),
            owner: super::OWNER.into(),
            track_ids: (0..TRACKS).map(|track| self.track(i, track)).collect(),
            end_ms,
            budget_micros: BUDGET_MICROS,
            price_micros: PRICE_MICROS,
            billable: BillableKind::Stream.into(),
            hold_ms: HOLD_MS,
            expected_billable_share: self.reported.clamp(0.01, 1.0),
            ..CampaignSpec::default()
        };
        (0..self.campaigns).map(spec).collect()
    }

    pub(super) fn campaign(&self, i: usize) -> String {
        format!("{}-{i:06}", self.name)
    }

    fn track(&self, campaign: usize, track: usize) -> String {
        format!("{}-{campaign:06}-{track}", self.name)
    }

    /// The request with this number. The same number always gives the same request.
    pub fn request(&self, number: u64) -> BuildSlateRequest {
        let mut rng = StdRng::seed_from_u64(self.seed ^ number.wrapping_mul(SPREAD));
        let mut promoted: Vec<usize> = Vec::with_capacity(self.promoted);
        while promoted.len() < self.promoted {
            // Popular tracks come more often.
            let campaign = (rng.random::<f64>().powi(2) * self.campaigns as f64) as usize;
            if !promoted.contains(&campaign) {
                promoted.push(campaign);
            }
        }
        let mut tracks: Vec<String> =
            promoted.into_iter().map(|campaign| self.track(campaign, rng.random_range(0..TRACKS))).collect();
        let others = tracks.len()..self.candidates;
        tracks.extend(others.map(|_| format!("other-{:07}", rng.random_range(0..OTHER_TRACKS))));
        let candidates = self.lists.request(tracks.into_iter().map(|track| (track, 0.5 + rng.random::<f64>())));
        BuildSlateRequest {
            listener_id: format!("listener-{}", rng.random_range(0..LISTENERS)),
            surface: SURFACES[rng.random_range(0..SURFACES.len())].into(),
            market: MARKETS[rng.random_range(0..MARKETS.len())].into(),
            slate_length: self.slate_length,
            ..candidates
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_request_has_as_many_promoted_tracks_as_asked_for_and_comes_again_with_its_number() {
        let mix = Mix { campaigns: 20, lists: Lists::Candidates, ..Mix::standard("b", Flow::Slate) };
        let tracks: BTreeSet<String> = mix.specs(1).into_iter().flat_map(|spec| spec.track_ids).collect();
        assert_eq!(tracks.len(), 100);
        for number in 0..100 {
            let request = mix.request(number);
            assert_eq!(request, mix.request(number));
            let promoted = request.candidates.iter().filter(|candidate| tracks.contains(&candidate.track_id));
            assert_eq!((request.candidates.len(), promoted.count()), (50, 20));
        }
        assert_ne!(mix.request(1), mix.request(2));
    }

    #[test]
    fn both_flows_ask_for_the_same_candidates() {
        let [scores, slate] = [Flow::Scores, Flow::Slate].map(|flow| Mix::standard("b", flow).request(3));
        assert_eq!(scores, slate);
    }
}
