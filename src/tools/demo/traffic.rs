//! A day of listening, made from a seed: the requests, and the campaigns that compete for them.

use std::collections::HashMap;

use rand::{Rng, RngExt, SeedableRng, rngs::StdRng};

use crate::{demo::profile, load::Lists, slate, verify::Tally};
use andante_api::v1::{BillableKind, BuildSlateRequest, CampaignSpec};
use andante_campaign::limits::BOOST_CAP_DEFAULT;

/// Campaigns of a day with many requests.
const CAMPAIGNS_MAX: usize = 240;
/// Campaigns of the smallest day.
const CAMPAIGNS_MIN: usize = 8;
/// With fewer requests per campaign a budget would pay for a few deliveries only, and pacing would show little.
const REQUESTS_PER_CAMPAIGN: usize = 150;
/// Tracks of the catalogue per campaign.
const TRACKS_PER_CAMPAIGN: usize = 67;
/// Tracks of a campaign: fewest and most.
const CAMPAIGN_TRACKS: (usize, usize) = (4, 12);
/// Candidates per request: fewest and most.
const CANDIDATES: (usize, usize) = (30, 50);
/// The ranker keeps this many of a request's candidates.
const SLATE: usize = 15;
/// Concurrent sessions.
const SESSIONS: usize = 2_000;
/// Prices of a delivery in cents: lowest and highest.
const PRICES_CENTS: (u64, u64) = (5, 40);
/// Share of a campaign's opportunities that its budget pays for: lowest and highest. Pacing has to choose.
const BUDGET_SHARE: (f64, f64) = (0.15, 0.45);
/// Spread of the logarithm of relevance.
const RELEVANCE_SPREAD: f64 = 0.5;
/// Share of the campaigns that name markets.
const SHARE_WITH_MARKETS: f64 = 0.2;
/// Share of the campaigns with a frequency cap, and the cap.
const FREQUENCY_CAP: (f64, u32) = (0.25, 6);
/// Surfaces and their shares of the requests.
const SURFACES: [(&str, f64); 3] = [("radio", 0.5), ("autoplay", 0.3), ("mix", 0.2)];
/// Share of placements that the caller does not use.
pub(super) const SHARE_NOT_USED: f64 = 0.05;
/// The shortest hold time that the API allows.
const HOLD_MS: u64 = 10_000;

/// One request of the day.
#[derive(Debug, Clone)]
pub(super) struct Request {
    /// When it is due, as a share of the day.
    pub(super) at: f64,
    listener: u32,
    market: &'static str,
    surface: &'static str,
    /// Ranks of the tracks, with their relevance.
    candidates: Vec<(u32, f32)>,
}

/// One campaign of the day.
#[derive(Debug, Clone)]
pub(super) struct Planned {
    pub(super) spec: CampaignSpec,
    /// The candidates of the day that match the campaign, and that its boost cap could move into their slate.
    pub(super) opportunities: u64,
}

/// A day's requests and campaigns. The import sets the times of the flights.
#[derive(Debug, Clone)]
pub(super) struct Day {
    /// The prefix of the names of campaigns and tracks, which keeps two days from competing.
    name: &'static str,
    pub(super) seed: u64,
    pub(super) requests: Vec<Request>,
    pub(super) campaigns: Vec<Planned>,
    /// For each track, the position of the campaign that promotes it.
    campaign_of_track: Vec<Option<usize>>,
}

impl Request {
    fn relevance(&self, position: u32) -> f64 {
        self.candidates[position as usize].1.into()
    }

    /// The positions of the slate's candidates without promotion.
    fn slate(&self) -> Vec<u32> {
        slate::best(self.candidates.iter().map(|(_, relevance)| f64::from(*relevance)), SLATE, [])
    }
}

/// How a slate differs from the one without promotion.
pub(super) struct Change {
    /// The share of the slate's relevance that was given up.
    pub(super) listener_cost: f64,
    /// The ids of the tracks that have entered it.
    pub(super) entered: Vec<String>,
    /// The number of the campaigns' tracks that have left it.
    pub(super) displaced: usize,
}

fn track_id(day: &str, rank: u32) -> String {
    format!("{day}-track-{rank:05}")
}

impl Day {
    /// Makes a day of `count` requests, with as many campaigns as suit it.
    pub(super) fn new(name: &'static str, seed: u64, count: usize) -> Self {
        let campaigns = (count / REQUESTS_PER_CAMPAIGN).clamp(CAMPAIGNS_MIN, CAMPAIGNS_MAX);
        Self::with_campaigns(name, seed, count, campaigns)
    }

    /// Makes a day of `count` requests.
    pub(super) fn with_campaigns(name: &'static str, seed: u64, count: usize, campaigns: usize) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let catalogue = campaigns * TRACKS_PER_CAMPAIGN;
        let (campaigns, campaign_of_track) = make_campaigns(name, &mut rng, campaigns, catalogue);
        let requests = make_requests(&mut rng, count, catalogue);
        let mut day = Day { name, seed, requests, campaigns, campaign_of_track };
        for request in &day.requests {
            let cutoff = request.slate().into_iter().map(|at| request.relevance(at)).fold(f64::INFINITY, f64::min);
            let reach = cutoff / (1.0 + BOOST_CAP_DEFAULT)..cutoff;
            for position in (0..request.candidates.len() as u32).filter(|at| reach.contains(&request.relevance(*at))) {
                if let Some(campaign) = day.campaign_of(request, position) {
                    day.campaigns[campaign].opportunities += 1;
                }
            }
        }
        for campaign in &mut day.campaigns {
            let share = rng.random_range(BUDGET_SHARE.0..BUDGET_SHARE.1);
            let deliveries = campaign.opportunities as f64 * share * billable_share();
            // A budget pays for one delivery at least.
            campaign.spec.budget_micros = (deliveries as u64).max(1) * campaign.spec.price_micros;
        }
        day
    }

    /// The campaign that promotes a request's candidate in its market.
    fn campaign_of(&self, request: &Request, position: u32) -> Option<usize> {
        self.campaign_of_track[request.candidates[position as usize].0 as usize].filter(|campaign| {
            let markets = &self.campaigns[*campaign].spec.markets;
            markets.is_empty() || markets.iter().any(|market| market == request.market)
        })
    }

    /// Numbers beyond the day begin again with its first request.
    fn request(&self, number: u64) -> &Request {
        &self.requests[number as usize % self.requests.len()]
    }

    /// Compares a slate, given as the positions of its tracks, with the request's slate without promotion.
    pub(super) fn change_to(&self, number: u64, promoted: &[u32]) -> Change {
        let request = self.request(number);
        let organic = request.slate();
        let id = |position: u32| track_id(self.name, request.candidates[position as usize].0);
        Change {
            listener_cost: slate::listener_cost(&organic, promoted, |at| request.relevance(at)),
            entered: slate::only_in(promoted, &organic).map(id).collect(),
            displaced: slate::only_in(&organic, promoted).filter_map(|at| self.campaign_of(request, at)).count(),
        }
    }

    /// The message for the request with this number.
    pub(super) fn slate_request(&self, number: u64) -> BuildSlateRequest {
        let request = self.request(number);
        let candidate = |&(rank, relevance): &(u32, f32)| (track_id(self.name, rank), f64::from(relevance));
        BuildSlateRequest {
            listener_id: format!("listener-{}", request.listener),
            surface: request.surface.into(),
            market: request.market.into(),
            slate_length: SLATE as u32,
            ..Lists::Packed.request(request.candidates.iter().map(candidate))
        }
    }

    /// Positions of the campaigns by name.
    pub(super) fn positions(&self) -> HashMap<String, usize> {
        self.campaigns.iter().enumerate().map(|(i, campaign)| (campaign.spec.name.clone(), i)).collect()
    }

    /// Empty tallies of the campaigns.
    pub(super) fn tallies(&self) -> Vec<Tally> {
        self.campaigns.iter().map(|campaign| Tally::new(&campaign.spec.name, campaign.spec.price_micros)).collect()
    }
}

/// Share of placements that end in a billable stream.
pub(super) fn billable_share() -> f64 {
    (1.0 - profile::SHARE_UNDER_30_S) * (1.0 - SHARE_NOT_USED)
}

/// `count` campaigns, and for each track the index of the campaign that promotes it.
fn make_campaigns(day: &str, rng: &mut StdRng, count: usize, catalogue: usize) -> (Vec<Planned>, Vec<Option<usize>>) {
    let mut campaign_of_track = vec![None; catalogue];
    let campaigns = (0..count)
        .map(|i| {
            let count = rng.random_range(CAMPAIGN_TRACKS.0..=CAMPAIGN_TRACKS.1);
            let mut tracks = Vec::with_capacity(count);
            while tracks.len() < count {
                let track = rng.random_range(0..catalogue);
                if campaign_of_track[track].is_none() {
                    campaign_of_track[track] = Some(i);
                    tracks.push(track_id(day, track as u32));
                }
            }
            let (low, high) = PRICES_CENTS;
            let price_micros = (low as f64 * (high as f64 / low as f64).powf(rng.random())) as u64 * 10_000;
            let mut markets = Vec::new();
            if rng.random::<f64>() < SHARE_WITH_MARKETS {
                markets.extend(profile::MARKETS[..5].iter().map(|(market, _)| (*market).to_owned()));
            }
            let capped = rng.random::<f64>() < FREQUENCY_CAP.0;
            let spec = CampaignSpec {
                name: format!("{day}-{i:03}"),
                owner: format!("label-{:02}", i % 17),
                track_ids: tracks,
                markets,
                price_micros,
                billable: BillableKind::Stream as i32,
                hold_ms: HOLD_MS,
                frequency_cap: capped.then_some(FREQUENCY_CAP.1),
                expected_billable_share: billable_share(),
                ..CampaignSpec::default()
            };
            Planned { spec, opportunities: 0 }
        })
        .collect();
    (campaigns, campaign_of_track)
}

/// A session with its remaining plays.
struct Session {
    listener: u32,
    market: &'static str,
    surface: &'static str,
    plays_left: u32,
}

impl Session {
    fn begin(rng: &mut StdRng, listener: u32) -> Self {
        Session {
            listener,
            surface: surface(rng),
            market: profile::market(rng),
            plays_left: profile::session_plays(rng),
        }
    }
}

/// A random surface.
pub(super) fn surface(rng: &mut impl Rng) -> &'static str {
    let mut left: f64 = rng.random();
    let surface = SURFACES.iter().find(|(_, share)| {
        left -= share;
        left <= 0.0
    });
    surface.map_or(SURFACES[0].0, |(surface, _)| surface)
}

fn make_requests(rng: &mut StdRng, count: usize, catalogue: usize) -> Vec<Request> {
    let mut listeners = 0..;
    let mut session = |rng: &mut StdRng| Session::begin(rng, listeners.next().unwrap_or(0));
    let mut sessions: Vec<Session> = (0..SESSIONS.min(count.max(1))).map(|_| session(rng)).collect();
    (0..count)
        .map(|i| {
            let at = rng.random_range(0..sessions.len());
            let one = &mut sessions[at];
            let request = Request {
                at: profile::time_of_day((i as f64 + 0.5) / count as f64),
                listener: one.listener,
                market: one.market,
                surface: one.surface,
                candidates: candidates(rng, catalogue),
            };
            one.plays_left = one.plays_left.saturating_sub(1);
            if one.plays_left == 0 {
                sessions[at] = session(rng);
            }
            request
        })
        .collect()
}

/// Distinct tracks, weighted by popularity, each with a relevance around 1.
fn candidates(rng: &mut StdRng, catalogue: usize) -> Vec<(u32, f32)> {
    let count = rng.random_range(CANDIDATES.0..=CANDIDATES.1);
    let mut tracks: Vec<u32> = Vec::with_capacity(count);
    while tracks.len() < count {
        let track = profile::track(rng, catalogue) as u32;
        if !tracks.contains(&track) {
            tracks.push(track);
        }
    }
    tracks.into_iter().map(|track| (track, (RELEVANCE_SPREAD * normal(rng)).exp() as f32)).collect()
}

/// A normally distributed number (Box-Muller).
fn normal(rng: &mut impl Rng) -> f64 {
    let u: f64 = 1.0 - rng.random::<f64>();
    (-2.0 * u.ln()).sqrt() * (std::f64::consts::TAU * rng.random::<f64>()).cos()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_repeats_its_day() {
        let a = Day::new("demo", 7, 500);
        let b = Day::new("demo", 7, 500);
        assert_eq!(format!("{a:?}"), format!("{b:?}"));
    }

    #[test]
    fn budgets_pay_for_about_one_placement_per_request() {
        let day = Day::new("demo", 1, 8_000);
        assert_eq!(day.requests.len(), 8_000);
        let deliveries: u64 = day.campaigns.iter().map(|c| c.spec.budget_micros / c.spec.price_micros).sum();
        let placements = deliveries as f64 / billable_share();
        let per_request = placements / day.requests.len() as f64;
        assert!((0.5..1.6).contains(&per_request), "{per_request} placements per request");
        assert!(day.requests.iter().all(|r| r.candidates.len() >= 30));
        assert!(day.requests.is_sorted_by(|a, b| a.at <= b.at));
    }
}
