//! The campaigns of a forecast.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    day::DAY_MS,
    goal::Goal,
    guardrails::FrequencyLimit,
    listener_cost::Limits,
    markets::served_as,
    proto::{Counters, Kind, Spec},
    token::{surface_hash, track_key},
    traffic::Shape,
};

/// The number that stands for a market in the counts.
pub fn market_code(market: [u8; 2]) -> u16 {
    u16::from_be_bytes(served_as(market))
}

/// The settings that decide for which candidates a campaign bids.
#[derive(Clone, Debug, Default)]
pub struct Bidder {
    /// The hashes of the tracks that it may promote.
    pub tracks: Vec<u64>,
    /// The hashes of its surfaces. An empty list means all.
    pub surfaces: Vec<u64>,
    /// The codes of its markets. An empty list means all.
    pub markets: Vec<u16>,
    /// The start of its flight.
    pub start_ms: u64,
    /// The end of its flight.
    pub end_ms: u64,
    /// Its price. It is 0 for a goal in plays.
    pub price_micros: u64,
    /// Its highest boost.
    pub boost_cap: f64,
    /// The lowest relevance that it promotes.
    pub relevance_floor: f64,
    /// The same as a multiple of the typical relevance.
    pub relative_floor: f64,
    /// Whether it bids only for what paid campaigns leave.
    pub is_opt_in: bool,
}

impl Bidder {
    pub(super) fn has_surface(&self, surface: u64) -> bool {
        self.surfaces.is_empty() || self.surfaces.contains(&surface)
    }

    pub(super) fn has_market(&self, market: u16) -> bool {
        self.markets.is_empty() || self.markets.contains(&market)
    }

    /// Whether a candidate passes the floors. Its `value` is a rounded multiple of the typical relevance.
    pub(super) fn admits(&self, value: f32, typical_relevance: f64) -> bool {
        let value = f64::from(value) * (1.0 + 1e-6);
        value >= self.relative_floor && value * typical_relevance >= self.relevance_floor
    }
}

/// A campaign whose supply and boost the forecast works out.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// For what it bids.
    pub bidder: Bidder,
    /// The tracks that it has but may not promote.
    pub excluded: Vec<u64>,
    /// Those of its tracks that its owner has also opted in, sorted.
    pub opted_in: Vec<u64>,
    /// The track whose counts stand in for those with too few.
    pub like: Option<u64>,
    /// The plays that its budget still pays for. It can be infinite.
    pub goal_plays: f64,
    /// For an edit, the plays that the budget still paid for before it.
    pub booked_plays: f64,
    /// The plays that its daily cap still allows. It can be infinite.
    pub capped_plays: f64,
    /// Its frequency cap.
    pub frequency: FrequencyLimit,
    /// For how long it has run within the latest window of that cap.
    pub window_used_ms: u64,
    /// Its placements of that time, which still count for the cap.
    pub window_placements: f64,
    /// Whether it pays for impressions instead of streams.
    pub bills_impressions: bool,
    /// The share of its placements that its owner expects to bill.
    pub expected_billable_share: f64,
    /// Its placements so far that have billed.
    pub billed: f64,
    /// Those that will never bill.
    pub unbilled: f64,
    /// The weekly pattern of its markets.
    pub week: Arc<Shape>,
    /// Whether it is the old version of a campaign that is being edited.
    pub is_replaced: bool,
}

impl Campaign {
    /// A campaign with these settings that has billed this much so far. It may promote the tracks that are `allowed`.
    pub fn new(
        spec: &Spec,
        (settled_micros, counters): (u64, Counters),
        allowed: impl Fn(&str) -> bool,
        week: Arc<Shape>,
        now_ms: u64,
    ) -> Self {
        let keys = |is_allowed: bool| -> Vec<u64> {
            spec.tracks.iter().filter(|id| allowed(id) == is_allowed).map(track_key).collect()
        };
        let plays = |micros: u64| (micros / spec.price_micros.max(1)) as f64;
        let capped_from =
            |ms: u64| spec.daily_cap_micros.saturating_mul(spec.end_ms.saturating_sub(ms).div_ceil(DAY_MS));
        let capped_micros = capped_from(spec.start_ms).saturating_sub(settled_micros).min(capped_from(now_ms));
        let bills_impressions = spec.billable() == Kind::Impression;
        // With a late window, an expired token may still bill.
        let expired = if spec.late_window_ms > 0 { 0 } else { counters.expired };
        let ended = counters.released.saturating_sub(counters.held_out) + expired;
        let skipped = if bills_impressions { 0 } else { counters.skips.max(counters.short_streams) };
        let elapsed_ms = now_ms.saturating_sub(spec.start_ms);
        let window_used_ms = elapsed_ms.min(spec.frequency_window_ms);
        let placements = counters.billed + skipped + (counters.expired - expired);
        let markets = spec.markets.iter().filter_map(|market| market.as_bytes().try_into().ok());
        Self {
            bidder: Bidder {
                tracks: keys(true),
                surfaces: spec.surfaces.iter().map(|surface| surface_hash(surface)).collect(),
                markets: markets.map(market_code).collect(),
                start_ms: spec.start_ms.max(now_ms),
                end_ms: spec.end_ms,
                price_micros: spec.money(spec.price_micros),
                boost_cap: spec.boost_cap,
                relevance_floor: spec.relevance_floor,
                relative_floor: spec.relative_floor,
                is_opt_in: spec.goal() == Goal::OptIn,
            },
            excluded: keys(false),
            opted_in: Vec::new(),
            like: None,
            goal_plays: plays(spec.budget_micros.saturating_sub(settled_micros)),
            booked_plays: 0.0,
            capped_plays: if spec.daily_cap_micros == 0 { f64::INFINITY } else { plays(capped_micros) },
            frequency: FrequencyLimit::from(spec),
            window_used_ms,
            window_placements: placements as f64 * window_used_ms as f64 / elapsed_ms.max(1) as f64,
            bills_impressions,
            expected_billable_share: spec.expected_billable_share,
            billed: counters.billed as f64,
            unbilled: ended.max(skipped) as f64,
            week,
            is_replaced: false,
        }
    }
}

/// A campaign that only competes for the slates. It needs to list only its tracks in the sampled slates.
#[derive(Clone, Debug)]
pub struct Bystander {
    /// For what it bids.
    pub bidder: Bidder,
    /// The boost that its pacer wants now. At 0 it only protects its tracks.
    pub boost: f64,
    /// The most bids that the campaign may win per millisecond without running ahead of its spending plan.
    pub wins_per_ms: f64,
    /// Whether it has earned the protection of its tracks.
    pub protects: bool,
}

/// What a forecast is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// What campaigns would get and which goals would stay sold if they were booked, and what the others would lose.
    Booking,
    /// What booked campaigns or an opt-in will get.
    Outlook,
    /// What each track would get if it alone were promoted.
    Suggestion,
}

/// All that competes for the requests.
#[derive(Clone, Debug)]
pub struct Market {
    /// The time of the forecast.
    pub now_ms: u64,
    /// What it is for.
    pub question: Question,
    /// The number of the first `campaigns` that it is about. If one of them is an opt-in, all must be.
    pub asked: usize,
    /// These campaigns, followed by their rivals.
    pub campaigns: Vec<Campaign>,
    /// The other campaigns with tracks in the sampled slates.
    pub bystanders: Vec<Bystander>,
    /// The limits on what promotion takes, by the hash of their surface.
    pub cost_limits: BTreeMap<u64, Limits>,
    /// The present boost of opt-ins, by the hash of their surface.
    pub opt_in_ceilings: BTreeMap<u64, f64>,
    /// Whether campaigns respect each other's protection.
    pub protects_rivals: bool,
    /// The weekly pattern of all markets.
    pub week: Arc<Shape>,
}

impl Market {
    /// The campaigns, followed by the bystanders. A bidder's number is its position here.
    pub(super) fn bidders(&self) -> Vec<&Bidder> {
        let campaigns = self.campaigns.iter().map(|campaign| &campaign.bidder);
        campaigns.chain(self.bystanders.iter().map(|bystander| &bystander.bidder)).collect()
    }
}
