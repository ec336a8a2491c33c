//! Campaigns in files, lists and words.

pub(crate) mod bulk;
pub(crate) mod changes;
pub(crate) mod exported;
pub(crate) mod file;
pub(crate) mod import;
pub(crate) mod list;
pub(crate) mod lock;
pub(crate) mod older;
pub(crate) mod postponed;
pub(crate) mod sheet;

use super::json;
use andante_api::v1::DeliveryCheck;

/// The name of the condition that a check of `campaign explain` is about.
pub(crate) fn condition(check: &DeliveryCheck) -> String {
    json::name(check.condition()).to_lowercase().replace('_', " ")
}

/// What an opt-in's floor factor says about its artist.
pub(crate) fn floor(factor: f64) -> String {
    if factor < 1.005 {
        "the artist is not below the floor, so the boost is not raised".into()
    } else {
        format!("the artist is below the floor, so the boost is multiplied by {factor:.2}")
    }
}
