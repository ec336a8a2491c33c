//! Campaigns in files, lists and words.

pub mod bulk;
pub mod changes;
pub mod exported;
pub mod file;
pub mod import;
pub mod list;
pub mod lock;
pub mod postponed;
pub mod sheet;

use super::json;
use andante_api::v1::{DeliveryCheck, DeliveryCondition};

/// The name of the condition that a check of `campaign explain` is about.
pub fn condition(check: &DeliveryCheck) -> String {
    match check.condition() {
        // Offers no longer exist, but the API keeps this name because users' programs refer to it.
        DeliveryCondition::OffersClaimed => "scores followed".to_owned(),
        other => json::name(other).to_lowercase().replace('_', " "),
    }
}

/// What an opt-in's floor factor says about its artist.
pub fn floor(factor: f64) -> String {
    if factor < 1.005 {
        "the artist is not below the floor, so the boost is not raised".into()
    } else {
        format!("the artist is below the floor, so the boost is multiplied by {factor:.2}")
    }
}
