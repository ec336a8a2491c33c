//! The form in which a node sends campaigns to a node that has no replica of their shard.

use andante_campaign::{guardrails::FrequencyLimit, score};

use crate::{
    cell::{Cell, CellSettings, View},
    peer::v1::{ListedCampaign, Weights},
};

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
        frequency_cap: settings.frequency.cap,
        frequency_window_ms: settings.frequency.window_ms,
        active: settings.active,
        owner: settings.owner.to_string(),
        revision: settings.revision,
        recalled_below: settings.recalled_below,
        exhausted: cell.funds().is_exhausted(),
        weights: Some(to_wire(&cell.view().weights)),
    }
}

/// Settings and weights of a listed campaign. One from a node of feature level 2 has no settings: it counts as paused
/// here, and is scored on the node that leads its shard.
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
        frequency: FrequencyLimit { cap: campaign.frequency_cap, window_ms: campaign.frequency_window_ms },
        active: campaign.active,
    };
    View { settings: settings.into(), weights: from_wire(campaign.weights.unwrap_or_default()) }
}

/// Weights, as nodes send them.
pub(crate) fn to_wire(weights: &score::Weights) -> Weights {
    let score::Weights { mu, offer_mu, preview_mu, value_scale, price_scale, boost_cap, relevance_floor } = *weights;
    let [offer_mu, preview_mu] = [offer_mu, preview_mu].map(|other| (other != mu).then_some(other));
    Weights { mu, offer_mu, preview_mu, value_scale, price_scale, boost_cap, relevance_floor }
}

/// Weights from another node.
pub(crate) fn from_wire(weights: Weights) -> score::Weights {
    let Weights { mu, offer_mu, preview_mu, value_scale, price_scale, boost_cap, relevance_floor } = weights;
    let [offer_mu, preview_mu] = [offer_mu, preview_mu].map(|other| other.unwrap_or(mu));
    score::Weights { mu, offer_mu, preview_mu, value_scale, price_scale, boost_cap, relevance_floor }
}
