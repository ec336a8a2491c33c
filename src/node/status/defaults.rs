//! What a cluster from before feature level 9 lacks of the values that a new cluster stores.

use andante_api::v1::Remark;
use andante_base::{feature, finding::Kind, settings::stored::cluster_settings_of};
use andante_cluster::directory::Directory;

/// The finding, once the cluster's feature level allows the change.
pub(crate) fn finding(directory: &Directory) -> Option<Remark> {
    if feature::level(directory) < feature::SAFE_DEFAULTS {
        return None;
    }
    let missing = cluster_settings_of(directory).ok()?.missing_defaults();
    if missing.is_empty() {
        return None;
    }
    let names: Vec<&str> = missing.iter().map(|(setting, _)| setting.name).collect();
    let text = format!("the cluster lacks the safe defaults of these settings: {}", names.join(", "));
    Some(Kind::OlderDefaults.remark(text, "andante cluster setup"))
}
