//! Settings of a campaign, in the form that the score path reads.

use andante_base::owners;
use andante_campaign::{
    book::CampaignState, goal::GoalKind, guardrails::FrequencyLimit, markets::served_as, merge::chance, proto::State,
    quality::known::Booking, token,
};

use super::OffTarget;

/// Settings of a campaign, in the form that the score path reads. The fields that each bid reads come first, so that they share
/// cache lines.
#[derive(Debug)]
#[repr(C)]
pub struct CellSettings {
    /// Whether its state is ACTIVE.
    pub active: bool,
    /// What it aims at. Unless that is money, the price is 1, which callers see as 0.
    pub goal: GoalKind,
    /// Allowances with a lower number are recalled.
    pub recalled_below: u32,
    /// Start of the flight.
    pub start_ms: u64,
    /// End of the flight, exclusive.
    pub end_ms: u64,
    /// Price of a delivery of the next allowance, micros.
    pub price_micros: u64,
    /// The relevance floor, as a multiple of the typical relevance.
    pub relative_floor: f64,
    /// Frequency cap.
    pub frequency: FrequencyLimit,
    /// Hashes of the tracks that it may promote, sorted.
    pub tracks: Box<[u64]>,
    /// Hashes of its surfaces; empty: all.
    pub surfaces: Box<[u64]>,
    /// Its markets, sorted; empty: all.
    pub markets: Box<[[u8; 2]]>,
    /// The campaign's name.
    pub name: Box<str>,
    /// Its owner.
    pub owner: Box<str>,
    /// The revision of its settings and state.
    pub revision: u64,
    /// The late window, through which a hold-out lasts.
    pub late_window_ms: u64,
}

impl CellSettings {
    /// From the campaign's state in the book.
    pub fn new(campaign: &CampaignState) -> Self {
        let spec = &campaign.spec;
        let mut tracks: Vec<u64> = campaign.promotable_tracks().map(token::track_key).collect();
        tracks.sort_unstable();
        let markets = spec.markets.iter().filter_map(|market| market.as_bytes().try_into().ok());
        let mut markets: Vec<[u8; 2]> = markets.map(served_as).collect();
        markets.sort_unstable();
        Self {
            name: spec.name.as_str().into(),
            owner: spec.owner.as_str().into(),
            revision: campaign.revision,
            recalled_below: campaign.recalled_below,
            tracks: tracks.into(),
            surfaces: spec.surfaces.iter().map(|surface| token::surface_hash(surface)).collect(),
            markets: markets.into(),
            start_ms: spec.start_ms,
            end_ms: spec.end_ms,
            price_micros: spec.price_micros,
            goal: spec.goal().kind(),
            relative_floor: spec.relative_floor,
            frequency: FrequencyLimit::from(&**spec),
            late_window_ms: spec.late_window_ms,
            active: campaign.state == State::Active,
        }
    }

    /// A price of this campaign as money.
    pub fn money(&self, price_micros: u64) -> u64 {
        self.goal.money(price_micros)
    }

    /// The part of the targeting that a request from this market and surface does not match.
    #[inline]
    pub(super) fn off_target(&self, market: [u8; 2], surface: u64) -> Option<OffTarget> {
        if !self.markets.is_empty() && self.markets.binary_search(&served_as(market)).is_err() {
            return Some(OffTarget::Market(market));
        }
        let is_targeted = self.surfaces.contains(&surface);
        (!self.surfaces.is_empty() && !is_targeted).then_some(OffTarget::Surface)
    }

    /// The campaign with these settings, as the node's memory of skips knows it.
    pub(super) fn booking(&self, key: u64, incarnation: u32) -> Booking {
        let markets = self.markets.iter().map(|market| u16::from_be_bytes(*market).into());
        // A sum does not depend on the order of the surfaces.
        let targeting =
            markets.chain(self.surfaces.iter().copied()).map(|part| chance(part, 1)).fold(0, u64::wrapping_add);
        let owner = token::track_key(&*owners::normal(&self.owner));
        Booking { campaign: chance(key, incarnation.into()), owner, targeting }
    }

    pub(super) fn flight_ms(&self) -> u64 {
        self.end_ms.saturating_sub(self.start_ms)
    }

    /// Whether it is active and within its flight.
    pub(crate) fn delivers(&self, now_ms: u64) -> bool {
        self.active && (self.start_ms..self.end_ms).contains(&now_ms)
    }
}
