//! `SetTerms`: merges new terms into the present ones, has them reviewed, and writes them.

use andante_api::v1::{self, OwnerTerms};
use andante_base::{owners::DEFAULTS, records::OwnerRecord};
use andante_campaign::proto::Caller;
use andante_macros::boxed;
use andante_rules::{account::Edit, terms};
use prost::Message as _;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::{review, shown};
use crate::{
    Management, WriteError,
    accounts::Target,
    error::ApiError,
    requests::{
        admission::record,
        checks::{owner_name, read_directory},
        opt_in,
    },
};

/// The attempts to change terms that others are changing too.
const TERMS_TRIES: u32 = 16;

/// Sets terms, and finds the campaigns that do not fit them.
#[boxed]
pub async fn set_terms(
    management: &Management,
    request: v1::SetTermsRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::SetTermsResponse, ApiError> {
    let name = if request.owner == DEFAULTS { String::new() } else { owner_name(&request.owner)? };
    let by = &caller.author.unwrap_or_default().name;
    read_directory(management, deadline).await?;
    management.check_spelling(&name, deadline).await?;
    let target = Target { author: by, ..Target::of(&name) };
    let restricts_labels = management.cluster_settings().restrict_labels;
    let is_label = restricts_labels && management.access.bound_owners().contains(&name);
    let apply = |edit: &mut Edit, new: Option<OwnerTerms>| {
        // A label whose terms are removed falls back to those with which it began.
        edit.set_terms(new.or_else(|| {
            is_label.then(|| OwnerTerms { credit_limit_micros: edit.record.limit_micros, ..OwnerTerms::default() })
        }));
        if is_label {
            edit.begin_as_label(management.default_limit_micros());
        }
        if request.clear_offset {
            edit.clear_offset();
        }
    };
    for _ in 0..TERMS_TRIES {
        let before = match &*name {
            DEFAULTS => record(management, DEFAULTS),
            name => management.current_record(name, deadline).await?,
        };
        let new = wanted_terms(&request, &before)?;
        let mut preview = Edit { record: before, ..Edit::default() };
        apply(&mut preview, new);
        let mut response = review::review(management, preview.record, deadline).await?;
        if request.dry_run {
            return Ok(response);
        }
        // Another caller may have changed a term since the review, and the merged terms could then contradict each other.
        // In that case nothing is written, and the loop reviews them again.
        let set = |edit: &mut Edit| {
            let is_reviewed = wanted_terms(&request, &edit.record)? == new;
            if is_reviewed {
                apply(edit, new);
            }
            Ok::<_, ApiError>(is_reviewed)
        };
        let is_set = match &*name {
            DEFAULTS => set_default_terms(management, target, &set, deadline).await?,
            _ => management.change_account(target, deadline, &set).await?,
        };
        if !is_set {
            continue;
        }
        tracing::info!(owner = name, terms = ?new, by, "terms set");
        if name != DEFAULTS {
            response.owner = Some(shown(management, &name));
            // The terms are set, so a failure must not say that nothing changed.
            let updated = Box::pin(opt_in::follow::update_now(management, &name, deadline)).await;
            updated.map_err(|_| WriteError::Unknown)?;
        } else if restricts_labels {
            // The labels may have had only the default credit limit.
            Box::pin(management.restrict_all_labels(deadline)).await.map_err(|_| WriteError::Unknown)?;
        }
        return Ok(response);
    }
    let reason = "other changes of these terms kept interfering".to_owned();
    Err(WriteError::Unavailable { reason, retry_after_ms: 0 }.into())
}

/// The default terms stay in the directory. The account without a name only follows them, to give them a journal.
async fn set_default_terms(
    management: &Management,
    target: Target<'_>,
    set: &(dyn Fn(&mut Edit) -> Result<bool, ApiError> + Sync),
    deadline: Instant,
) -> Result<bool, ApiError> {
    let follow = |edit: &mut Edit| {
        edit.set_terms(record(management, DEFAULTS).own_terms());
        Ok::<_, ApiError>(())
    };

    // An earlier change that lacks its entry must not be ascribed to this caller.
    management.change_account(Target::of(DEFAULTS), deadline, &follow).await?;
    let is_set = management.change_defaults(deadline, set).await?;
    if is_set {
        management.change_account(target, deadline, &follow).await.map_err(|_| WriteError::Unknown)?;
    }
    Ok(is_set)
}

/// The own terms that a request gives an owner with this record.
fn wanted_terms(request: &v1::SetTermsRequest, record: &OwnerRecord) -> Result<Option<OwnerTerms>, ApiError> {
    let old = record.own_terms();
    let unknown = |path| format!("must name fields of the terms, but has {path:?}");
    let new = match &request.update_mask {
        Some(mask) => {
            let kept = OwnerTerms { credit_limit_micros: record.limit_micros, ..old.unwrap_or_default() };
            let merged = terms::merged(kept, request.terms.unwrap_or_default(), &mask.paths);
            Some(merged.map_err(|path| ApiError::invalid("update_mask", unknown(path)))?)
        }
        None => request
            .terms
            .map(|new| OwnerTerms { credit_limit_micros: new.credit_limit_micros.or(record.limit_micros), ..new }),
    };
    // The retry of an applied request finds its own result.
    if !request.etag.is_empty() && request.etag != terms_etag(old) && new != old {
        return Err(ApiError::Conflict("the terms have changed since they were read. Read them again".into()));
    }
    Ok(new)
}

pub(super) fn terms_etag(own: Option<OwnerTerms>) -> String {
    format!("{:016x}", own.map_or(0, |terms| xxh3_64(&terms.encode_to_vec())))
}
