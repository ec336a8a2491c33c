//! The form in which a node sends campaigns to a node that has no replica of their shard.

use andante_actor::cell::{Cell, CellSettings, View};
use andante_campaign::{goal::GoalKind, guardrails::FrequencyLimit, quality::Quality, score};

use crate::peer::v1::{ListedCampaign, Throttle, TrackQuality, Weights};

/// The longest list of tracks, surfaces or markets that is accepted. It is far above the limit of a campaign.
const LIST_MAX: usize = 65_536;

/// A campaign of a local replica, with these settings.
pub(crate) fn listed(cell: &Cell, settings: &CellSettings) -> ListedCampaign {
    ListedCampaign {
        key: cell.key,
        name: settings.name.to_string(),
        tracks: settings.tracks.to_vec(),
        incarnation: cell.incarnation,
        surfaces: settings.surfaces.to_vec(),
        markets: settings.markets.concat(),
        start_ms: settings.start_ms,
        end_ms: settings.end_ms,
        price_micros: settings.price_micros,
        counts_plays: settings.goal != GoalKind::Money,
        opt_in: settings.goal == GoalKind::OptIn,
        frequency_cap: settings.frequency.cap,
        frequency_window_ms: settings.frequency.window_ms,
        late_window_ms: settings.late_window_ms,
        active: settings.active,
        owner: settings.owner.to_string(),
        revision: settings.revision,
        recalled_below: settings.recalled_below,
        exhausted: cell.funds().is_exhausted(),
        weights: Some(to_wire(&cell.view().weights)),
        relative_floor: settings.relative_floor,
        qualities: qualities_to_wire(cell.view().qualities.tracks()),
    }
}

/// Settings and weights of a listed campaign.
pub(crate) fn view(campaign: ListedCampaign) -> View {
    let ListedCampaign { mut tracks, mut surfaces, markets, .. } = campaign;
    tracks.truncate(LIST_MAX);
    tracks.sort_unstable();
    surfaces.truncate(LIST_MAX);
    let mut markets: Vec<[u8; 2]> = markets.as_chunks().0.iter().take(LIST_MAX).copied().collect();
    markets.sort_unstable();
    let settings = CellSettings {
        name: campaign.name.into(),
        owner: campaign.owner.into(),
        revision: campaign.revision,
        recalled_below: campaign.recalled_below,
        tracks: tracks.into(),
        surfaces: surfaces.into(),
        markets: markets.into(),
        start_ms: campaign.start_ms,
        end_ms: campaign.end_ms,
        price_micros: campaign.price_micros,
        goal: GoalKind::from_flags(campaign.counts_plays, campaign.opt_in),
        relative_floor: campaign.relative_floor,
        frequency: FrequencyLimit { cap: campaign.frequency_cap, window_ms: campaign.frequency_window_ms },
        late_window_ms: campaign.late_window_ms,
        active: campaign.active,
    };
    let weights = from_wire(campaign.weights.unwrap_or_default());
    View { settings: settings.into(), weights, qualities: qualities_from_wire(campaign.qualities).collect() }
}

/// Weights, as nodes send them.
pub(crate) fn to_wire(weights: &score::Weights) -> Weights {
    let score::Weights { mu, value_scale, price_scale, boost_cap, relevance_floor, probe_chance, .. } = *weights;
    let offer_mu = Some(weights.offer_mu).filter(|offer_mu| *offer_mu != mu);
    let score::Throttle { at_ms, credit, credit_per_ms } = weights.throttle;
    let throttle = (weights.throttle != score::Throttle::OPEN).then_some(Throttle { at_ms, credit, credit_per_ms });
    let floor_factor = Some(weights.floor_factor).filter(|factor| *factor != 1.0);
    Weights {
        mu,
        offer_mu,
        value_scale,
        price_scale,
        boost_cap,
        relevance_floor,
        probe_chance,
        throttle,
        floor_factor,
        spares: Some(weights.protection_credit),
    }
}

/// Weights from another node.
pub(crate) fn from_wire(weights: Weights) -> score::Weights {
    let Weights { mu, value_scale, price_scale, boost_cap, relevance_floor, probe_chance, .. } = weights;
    let offer_mu = weights.offer_mu.unwrap_or(mu);
    let throttle = weights.throttle.map_or(score::Throttle::OPEN, |Throttle { at_ms, credit, credit_per_ms }| {
        score::Throttle { at_ms, credit, credit_per_ms }
    });
    score::Weights {
        mu,
        offer_mu,
        value_scale,
        price_scale,
        boost_cap,
        relevance_floor,
        probe_chance,
        throttle,
        floor_factor: weights.floor_factor.unwrap_or(1.0),
        protection_credit: weights.spares.unwrap_or(f32::INFINITY),
    }
}

/// The qualities of tracks, as nodes send them.
pub(crate) fn qualities_to_wire(tracks: &[(u64, Quality)]) -> Vec<TrackQuality> {
    let to_wire = |&(track, Quality { factor, excess_skips, is_inherited })| TrackQuality {
        track,
        factor,
        excess_skips,
        inherited: is_inherited,
    };
    tracks.iter().map(to_wire).collect()
}

/// The qualities of tracks from another node.
pub(crate) fn qualities_from_wire(qualities: Vec<TrackQuality>) -> impl Iterator<Item = (u64, Quality)> {
    let from_wire = |TrackQuality { track, factor, excess_skips, inherited }| {
        (track, Quality { factor, excess_skips, is_inherited: inherited })
    };
    qualities.into_iter().take(LIST_MAX).map(from_wire)
}
