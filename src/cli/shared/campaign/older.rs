//! Lets exports work with a node from before feature level 4.
//!
//! An export has a value for every setting, and such a node refuses a record that names a setting which it does not
//! know. The settings that have their default are therefore left out for it.

use prost_types::FieldMask;

use andante_api::v1::{CampaignSpec, CheckImportRequest, ImportCampaignsRequest};
use andante_client::{CallError, Client};

/// An answer lists this many failures.
const NAMES_ASKED_MAX: usize = 100;

/// The settings that came with feature level 4, each with whether it differs from its default.
fn newer_settings(spec: &CampaignSpec) -> [(&'static str, bool); 7] {
    [
        ("relative_floor", spec.relative_floor != 0.0),
        ("display_name", !spec.display_name.is_empty()),
        ("daily_cap_micros", spec.daily_cap_micros > 0),
        ("time_zone", !matches!(spec.time_zone.as_str(), "" | "UTC")),
        ("goal_plays", spec.goal_plays > 0),
        ("daily_cap_plays", spec.daily_cap_plays > 0),
        ("late_window_ms", spec.late_window_ms.unwrap_or(0) > 0),
    ]
}

/// Whether these given settings include a newer one that has its default.
pub(crate) fn has_defaults(spec: &CampaignSpec, given: &[String]) -> bool {
    given.iter().any(|field| newer_settings(spec).contains(&(field.as_str(), false)))
}

/// Whether the node lacks the newer settings. It shows that only in its answer about a campaign that exists, so it is
/// asked about the first of these names.
pub(crate) async fn is_older(client: &Client, names: impl Iterator<Item = &String>) -> Result<bool, CallError> {
    let record = |name: &String| ImportCampaignsRequest {
        spec: Some(CampaignSpec { name: name.clone(), ..CampaignSpec::default() }),
        given: Some(FieldMask { paths: vec!["late_window_ms".into()] }),
        ..ImportCampaignsRequest::default()
    };
    let campaigns: Vec<ImportCampaignsRequest> = names.take(NAMES_ASKED_MAX).map(record).collect();
    if campaigns.is_empty() {
        return Ok(false);
    }
    let result = match client.check_import(CheckImportRequest { campaigns }).await {
        // The call that follows gets the same refusal, or does not need this one.
        Err(CallError::Refused(_)) => return Ok(false),
        answer => answer?.result.unwrap_or_default(),
    };
    Ok(result.failures.iter().any(|failure| failure.reason.contains("\"late_window_ms\" is no setting")))
}

/// Removes the newer settings that have their default from a list of given settings.
pub(crate) fn omit_defaults(spec: &CampaignSpec, given: &mut Vec<String>) {
    let newer = newer_settings(spec);
    given.retain(|field| !newer.contains(&(field.as_str(), false)));
    // An empty list would mean that all settings are given.
    if given.is_empty() {
        given.push("name".to_owned());
    }
}

/// The settings that a node has ignored when it created a campaign.
pub(crate) fn ignored(asked: &CampaignSpec, created: &CampaignSpec) -> Vec<&'static str> {
    let both = newer_settings(asked).into_iter().zip(newer_settings(created));
    both.filter(|((_, is_asked), (_, is_set))| *is_asked && !is_set).map(|((field, _), _)| field).collect()
}
