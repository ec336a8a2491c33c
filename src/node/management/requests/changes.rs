//! The change log of a campaign. `ListCampaignChanges` shows it, and it tells the edits in a file from the values that
//! the file merely still has.

use andante_api::v1::{self, BaseVersion, CampaignSpec};
use andante_base::access::show_id;
use andante_campaign::{
    proto::{self, Author, Caller, Change},
    version::Version,
};
use andante_macros::boxed;
use andante_rules::{mask, spec, validate};
use tokio::time::Instant;

use crate::{Management, Named, error::ApiError};

/// Reads the change log of a campaign.
#[boxed]
pub async fn list(
    management: &Management,
    name: &str,
    caller: &Caller,
    deadline: Instant,
) -> Result<v1::ListCampaignChangesResponse, ApiError> {
    validate::name(name).map_err(ApiError::Invalid)?;
    let logs = management.reports.changes(name, caller, deadline).await?;
    let logs = logs.into_iter().map(|log| shown(log.campaign.unwrap_or_default(), log.changes, caller));
    let joined = logs.reduce(|mut all, later| {
        all.changes.extend(later.changes);
        all.omitted += later.omitted;
        all
    });
    joined.ok_or_else(|| ApiError::NotFound(name.to_owned()))
}

/// The log as the caller may see it, which is from the moment at which the campaign came from another owner.
fn shown(campaign: proto::Campaign, log: Vec<Change>, caller: &Caller) -> v1::ListCampaignChangesResponse {
    let entry = |at_ms, author: Option<Author>| {
        let Author { name, token_id, imports } = author.unwrap_or_default();
        let token_id = if name.is_empty() || token_id == 0 { String::new() } else { show_id(token_id) };
        v1::CampaignChange { at_ms, author: name, token_id, imported: imports, ..Default::default() }
    };
    let field = |proto::FieldChange { field, before, after, .. }| v1::FieldChange { field, before, after };
    let is_handover =
        |change: &Change| change.fields.iter().any(|field| field.field == "owner" && !caller.covers(&field.before));
    let handover = log.iter().rposition(is_handover);
    let creation = handover
        .is_none()
        .then(|| v1::CampaignChange { created: true, ..entry(campaign.created_ms, campaign.creator) });
    let later =
        log.into_iter().skip(handover.map_or(0, |at| at + 1)).map(|Change { at_ms, author, fields, .. }| {
            v1::CampaignChange { changes: fields.into_iter().map(field).collect(), ..entry(at_ms, author) }
        });
    let changes: Vec<v1::CampaignChange> = creation.into_iter().chain(later).collect();
    let omitted = if handover.is_some() { 0 } else { campaign.revision.saturating_sub(changes.len() as u64) };
    v1::ListCampaignChangesResponse { omitted, changes }
}

/// Refuses a file that was exported from a campaign which has been deleted since. It would undo the deletion, or
/// overwrite a later campaign of the same name.
pub(super) fn check_not_deleted(base: Option<&BaseVersion>, named: &Named, caller: &Caller) -> Result<(), ApiError> {
    let deleted = named.deleted.as_ref().filter(|deleted| deleted.is_visible_to(caller));
    match base.zip(deleted) {
        Some((base, deleted)) if base.created_ms == deleted.campaign.created_ms => {
            Err(ApiError::Conflict("the campaign was deleted after the file was exported".into()))
        }
        _ => Ok(()),
    }
}

/// Merges the settings of a file with the changes that were made after its export. `new` is the campaign with all the
/// file's values, and the result has only the file's edits.
///
/// # Errors
/// [`ApiError::Conflict`] if both have changed the same setting.
pub(super) async fn rebase(
    management: &Management,
    base: Option<&BaseVersion>,
    current: &proto::Campaign,
    new: &CampaignSpec,
    deadline: Instant,
) -> Result<CampaignSpec, ApiError> {
    let (Some(base), Some(old)) = (base, &current.spec) else { return Ok(new.clone()) };
    let version = Version::parse(&base.etag).ok_or_else(|| ApiError::invalid("base.etag", "is not a valid etag"))?;
    let old = spec::to_wire(old);
    let is_stale = base.created_ms == current.created_ms && version.revision < current.revision;
    if !is_stale || old == *new {
        return Ok(new.clone());
    }
    let log =
        management.reports.changes(&old.name, &Caller::default(), deadline).await?.pop().unwrap_or_default().changes;
    let since = log.iter().filter(|change| (version.revision + 1..=current.revision).contains(&change.revision));
    let since: Vec<&Change> = since.collect();
    let is_complete = since.len() as u64 == current.revision - version.revision;
    merge(&old, new, is_complete.then_some(&since), &base.overrides).map_err(ApiError::Conflict)
}

/// `since` has all changes after the export. If they are not known, any difference may undo one of them.
fn merge(
    old: &CampaignSpec,
    new: &CampaignSpec,
    since: Option<&[&Change]>,
    overrides: &[String],
) -> Result<CampaignSpec, String> {
    let mut stale = Vec::new();
    let mut conflicts = Vec::new();
    for difference in mask::changes(old, new).into_iter().filter(|difference| !overrides.contains(&difference.field)) {
        let first =
            since.map(|since| since.iter().flat_map(|change| &change.fields).find(|f| f.field == difference.field));
        match first {
            Some(None) => {}
            Some(Some(first)) if first.before_hash == mask::hash(new, &first.field) => stale.push(difference.field),
            // The cluster's changes have cancelled each other.
            Some(Some(first)) if first.before_hash == mask::hash(old, &first.field) => {}
            Some(Some(_)) | None => conflicts.push(difference),
        }
    }
    if conflicts.is_empty() {
        return Ok(mask::merge(new.clone(), old, &stale));
    }
    Err(format!(
        "the campaign was changed after the file was exported, and the two conflict: {}. Export it again",
        mask::differences(&conflicts)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn campaign(budget_micros: u64, price_micros: u64) -> CampaignSpec {
        CampaignSpec { budget_micros, price_micros, ..CampaignSpec::default() }
    }

    #[test]
    fn only_the_edits_of_a_file_are_applied() {
        let exported = campaign(900, 2);
        let cut = campaign(100, 2);
        let change = |before, after| Change { fields: mask::logged(before, after), ..Change::default() };
        let down = change(&exported, &cut);
        let up = change(&cut, &exported);
        for (current, since, file, result) in [
            (&cut, Some(vec![&down]), campaign(900, 2), Some(campaign(100, 2))),
            (&cut, Some(vec![&down]), campaign(900, 3), Some(campaign(100, 3))),
            (&cut, Some(vec![&down]), campaign(100, 3), Some(campaign(100, 3))),
            (&cut, Some(vec![&down]), campaign(950, 2), None),
            (&exported, Some(vec![&down, &up]), campaign(950, 2), Some(campaign(950, 2))),
            (&cut, None, campaign(900, 2), None),
        ] {
            assert_eq!(merge(current, &file, since.as_deref(), &[]).ok(), result, "{file:?}");
        }
        let conflict = merge(&cut, &campaign(950, 2), Some(&[&down]), &[]).expect_err("both changed the budget");
        assert!(conflict.contains("is 0.0001 now but 0.00095 in the import"), "{conflict}");
        assert_eq!(merge(&cut, &exported, Some(&[&down]), &["budget_micros".into()]), Ok(exported));
    }
}
