//! What creating or updating a campaign would do, as far as its settings decide that. The console shows it before it
//! makes the call.

use andante_api::v1::{Campaign, CampaignSpec, FieldChange};
use andante_campaign::{
    proto::Spec,
    spec::{validate_new, validate_update},
};
use tonic_types::FieldViolation;

use super::{mask, spec, warnings};

/// The result of valid settings.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Review {
    /// All settings afterwards, with their defaults. A new campaign's late window stays unset if it was not given.
    pub spec: CampaignSpec,
    /// The settings that an update changes.
    pub changes: Vec<FieldChange>,
    /// The warnings about the settings.
    pub warnings: Vec<String>,
}

/// Validates new or changed settings, and returns their warnings.
/// `has_run` says whether the campaign may already have made placements.
pub fn check(old: Option<&Spec>, new: &Spec, has_run: bool, now_ms: u64) -> Result<Vec<String>, Vec<FieldViolation>> {
    let Some(old) = old else {
        validate_new(new, now_ms).map_err(spec::violations)?;
        return Ok(warnings::warnings(new));
    };
    validate_update(old, new, now_ms).map_err(spec::violations)?;
    let mut warnings = warnings::update_warnings(old, new, has_run);
    warnings.extend(warnings::postponed(old, new, now_ms));
    Ok(warnings)
}

/// Reviews the settings of a new campaign.
///
/// # Errors
/// The fields that `CreateCampaign` would refuse.
pub fn review_new(given: &CampaignSpec, now_ms: u64) -> Result<Review, Vec<FieldViolation>> {
    let new = spec::from_wire(given, now_ms)?;
    let warnings = check(None, &new, false, now_ms)?;
    let spec = CampaignSpec { late_window_ms: given.late_window_ms, ..spec::to_wire(&new) };
    Ok(Review { spec, changes: Vec::new(), warnings })
}

/// The settings that the book would store for a new campaign, with their defaults.
///
/// # Errors
/// The fields that `CreateCampaign` would refuse.
pub fn stored_settings(given: &CampaignSpec, now_ms: u64) -> Result<Spec, Vec<FieldViolation>> {
    let new = spec::from_wire(given, now_ms)?;
    check(None, &new, false, now_ms)?;
    Ok(new)
}

/// Reviews an update of the settings that `paths` names.
///
/// # Errors
/// The fields that `UpdateCampaign` would refuse.
pub fn review_update(
    campaign: &Campaign,
    given: &CampaignSpec,
    paths: &[String],
    now_ms: u64,
) -> Result<Review, Vec<FieldViolation>> {
    let before = campaign.spec.clone().unwrap_or_default();
    let old = spec::from_wire(&before, now_ms)?;
    let new = spec::from_wire(&mask::merge(before.clone(), given, paths), now_ms)?;
    let has_run = campaign.ledger.is_some_and(|ledger| ledger != Default::default());
    let warnings = check(Some(&old), &new, has_run, now_ms)?;
    let spec = spec::to_wire(&new);
    let changes = mask::changes(&before, &spec);
    Ok(Review { spec, changes, warnings })
}

/// The settings in which two campaigns differ. The order of a list does not count.
pub fn setting_changes(before: &CampaignSpec, after: &CampaignSpec) -> Vec<FieldChange> {
    mask::changes(before, after)
}

/// The warnings that creating a campaign with these settings would give. An import's answer has no place for them.
/// Incomplete settings, such as those of a change, are checked only for wrong units.
pub fn doubts(settings: &CampaignSpec, now_ms: u64) -> Vec<String> {
    match review_new(settings, now_ms) {
        Ok(review) => review.warnings,
        Err(_) => spec::from_wire(settings, now_ms).map_or(Vec::new(), |spec| warnings::wrong_units(&spec)),
    }
}
