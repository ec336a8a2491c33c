//! The terms, credit and suspensions of owners.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::{self, BlockedTrack, CampaignPhase};
use andante_base::{
    blocked::{BlockError, SUSPENSION, suspensions_of},
    feature,
    owners::{self, DEFAULTS, RecordError, terms},
    records::{OwnerRecord, Payment},
    register::{Allowed, Lookup},
    words,
    work::checkpoint,
};
use andante_campaign::{
    limits::{MICROS_MAX, OWNER_BYTES_MAX},
    proto::{Caller, Spec},
    spec::is_text,
};
use async_recursion::async_recursion as boxed;
use prost::Message as _;
use tokio::time::Instant;
use tonic_types::FieldViolation;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    admission::{self, record, terms_of},
    blocked::{check_reason, read_directory, refusal},
    campaign::check_owner,
    error::ApiError,
    opt_in,
    spec::to_wire,
};
use crate::{ListFilter, ListQuery, Management, WriteError};

/// The campaigns that a response lists as not fitting. The others are only counted.
const MISFITS_LISTED: usize = 1_000;
/// The campaigns that are compared with new terms at once.
const PAGE_CAMPAIGNS: usize = 500;
/// The attempts to change terms that others are changing too.
const TERMS_TRIES: u32 = 16;
/// The payments of an owner that are recognised when they are repeated.
const PAYMENTS_REMEMBERED: usize = 16;

/// Reads an owner's terms and credit.
#[boxed]
pub async fn get(
    management: &Management,
    request: v1::GetOwnerRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::GetOwnerResponse, ApiError> {
    let name = name(&request.owner)?;
    check_owner("owner", &name, &caller)?;
    begin(management, deadline).await?;
    let mut owner = shown(management, &name);
    if !caller.owners.is_empty() {
        owner.suspension_reason.clear();
    }
    let mut response = v1::GetOwnerResponse { owner: Some(owner), usage: None };
    if request.with_usage {
        let usage = admission::usage(management, &record(management, &name), deadline).await?;
        response.usage = Some(v1::OwnerUsage { campaigns: usage.campaigns, booked_micros: usage.micros });
    }
    Ok(response)
}

/// Lists the owners that have terms, a credit limit or a suspension.
#[boxed]
pub async fn list(management: &Management, deadline: Instant) -> Result<v1::ListOwnersResponse, ApiError> {
    begin(management, deadline).await?;
    let directory = management.host().directory().borrow().clone();
    let is_set = |record: &OwnerRecord| record.terms.is_some() || record.credit_limit_micros.is_some();
    let names = owners::records(&directory).filter(is_set).map(|record| record.name);
    let mut names: BTreeSet<String> =
        names.chain(suspensions_of(&directory).into_iter().map(|block| block.owner)).collect();
    names.remove(DEFAULTS);
    let mut owners = Vec::new();
    for name in names {
        owners.push(shown(management, &name));
        checkpoint().await;
    }
    Ok(v1::ListOwnersResponse { defaults: Some(shown(management, DEFAULTS)), owners })
}

/// Sets terms, and finds the campaigns that do not fit them. `by` names the caller in the log.
#[boxed]
pub async fn set_terms(
    management: &Management,
    request: v1::SetTermsRequest,
    by: String,
    deadline: Instant,
) -> Result<v1::SetTermsResponse, ApiError> {
    let name = if request.owner == DEFAULTS { String::new() } else { name(&request.owner)? };
    begin(management, deadline).await?;
    for _ in 0..TERMS_TRIES {
        let before = record(management, &name);
        let new = wanted_terms(&request, &before)?;
        let response = review_terms(management, &name, new, deadline).await?;
        if request.dry_run {
            return Ok(response);
        }
        // Merged terms can contradict each other, so they are written only as they were reviewed.
        let set = |record: &mut OwnerRecord| {
            let is_reviewed = wanted_terms(&request, record)? == new;
            if is_reviewed {
                record.terms = new.map(|terms| terms.encode_to_vec());
            }
            Ok::<_, ApiError>(is_reviewed)
        };
        if !owners::change(management.host(), &name, deadline, set).await? {
            continue;
        }
        tracing::info!(owner = name, terms = ?new, by, "terms set");
        if name != DEFAULTS {
            // The terms are set, so a failure must not say that nothing changed.
            let updated = Box::pin(opt_in::follow::update_now(management, &name, deadline)).await;
            updated.map_err(|_| WriteError::Unknown)?;
        }
        return Ok(response);
    }
    let reason = "other changes of these terms kept interfering".to_owned();
    Err(WriteError::Unavailable { reason, retry_after_ms: 0 }.into())
}

/// The own terms that a request gives an owner with this record.
fn wanted_terms(request: &v1::SetTermsRequest, record: &OwnerRecord) -> Result<Option<v1::OwnerTerms>, ApiError> {
    let (old, unknown) = (record.own_terms(), |path| format!("must name fields of the terms, but has {path:?}"));
    let new = match &request.update_mask {
        Some(mask) => {
            let merged = terms::merged(old.unwrap_or_default(), request.terms.unwrap_or_default(), &mask.paths);
            Some(merged.map_err(|path| ApiError::invalid("update_mask", unknown(path)))?)
        }
        None => request.terms,
    };
    // The retry of an applied request finds its own result.
    if !request.etag.is_empty() && request.etag != terms_etag(old) && new != old {
        return Err(ApiError::Conflict("the terms have changed since they were read. Read them again".into()));
    }
    Ok(new)
}

fn terms_etag(own: Option<v1::OwnerTerms>) -> String {
    format!("{:016x}", own.map_or(0, |terms| xxh3_64(&terms.encode_to_vec())))
}

/// Sets or removes a credit limit. `by` names the caller in the log.
#[boxed]
pub async fn set_credit_limit(
    management: &Management,
    request: v1::SetCreditLimitRequest,
    by: String,
    deadline: Instant,
) -> Result<v1::SetCreditLimitResponse, ApiError> {
    let (name, limit_micros) = (name(&request.owner)?, request.credit_limit_micros);
    if limit_micros > Some(MICROS_MAX) {
        let rule = format!("must be at most {}", words::amount(MICROS_MAX));
        return Err(ApiError::invalid("credit_limit_micros", rule));
    }
    begin(management, deadline).await?;
    let set = |record: &mut OwnerRecord| {
        if record.credit_limit_micros.is_some() != limit_micros.is_some() {
            record.count = None;
        }
        record.credit_limit_micros = limit_micros;
        Ok::<_, ApiError>(())
    };
    owners::change(management.host(), &name, deadline, set).await?;
    tracing::info!(owner = name, limit_micros, by, "credit limit set");
    if limit_micros.is_some() {
        // Spend counts from the first count on. The limit is set, so a failure must not say that nothing changed.
        admission::recount(management, &name, deadline).await.map_err(|_| WriteError::Unknown)?;
    }
    Ok(v1::SetCreditLimitResponse { owner: Some(shown(management, &name)) })
}

/// Records a payment once. `by` names the caller in the log.
#[boxed]
pub async fn record_payment(
    management: &Management,
    request: v1::RecordPaymentRequest,
    by: String,
    deadline: Instant,
) -> Result<v1::RecordPaymentResponse, ApiError> {
    let (name, reference, micros) = (name(&request.owner)?, &request.reference, request.amount_micros);
    check_reason("reference", reference)?;
    begin(management, deadline).await?;
    let payment = Payment { reference: xxh3_64(reference.as_bytes()), micros };
    let repeated = owners::change(management.host(), &name, deadline, |record| pay(record, payment)).await?;
    tracing::info!(owner = name, reference, micros, repeated, by, "payment recorded");
    Ok(v1::RecordPaymentResponse { owner: Some(shown(management, &name)), repeated })
}

/// Suspends or reinstates an owner. `by` names the caller in the log.
#[boxed]
pub async fn set_suspension(
    management: &Management,
    request: v1::SetSuspensionRequest,
    caller: Caller,
    by: String,
    deadline: Instant,
) -> Result<v1::SetSuspensionResponse, ApiError> {
    let (name, v1::SetSuspensionRequest { suspended, reason, .. }) = (name(&request.owner)?, request);
    begin(management, deadline).await?;
    let (blocked, author) = (&management.blocked, caller.author);
    let changed = if suspended {
        check_reason("reason", &reason)?;
        let (author, blocked_ms) = (author.unwrap_or_default().name, management.agreed_ms());
        let (track_id, owner) = (SUSPENSION.into(), name.clone());
        let block = BlockedTrack { track_id, reason, author, blocked_ms, owner, locked: false };
        blocked.block(&[block], deadline).await
    } else {
        blocked.unblock(&name, SUSPENSION, true, deadline).await.map(drop)
    };
    match changed {
        Ok(()) | Err(BlockError::NotBlocked) => {}
        Err(error) => return Err(refusal(error, SUSPENSION)),
    }
    tracing::info!(owner = name, suspended, by, "suspension set");
    Ok(v1::SetSuspensionResponse { owner: Some(shown(management, &name)) })
}

impl From<RecordError> for ApiError {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Full => ApiError::TooMany(error.to_string()),
            RecordError::Damaged => ApiError::Internal,
            RecordError::Setting(error) => error.into(),
        }
    }
}

/// The normal form of the name in a request's field `owner`.
pub(super) fn name(given: &str) -> Result<String, ApiError> {
    let rule =
        || ApiError::invalid("owner", format!("must have 1 to {OWNER_BYTES_MAX} bytes and no control characters"));
    Some(owners::normal(given).into_owned()).filter(|name| is_text(name, OWNER_BYTES_MAX)).ok_or_else(rule)
}

/// Checks the feature level, and brings this node's copy of the directory up to date.
async fn begin(management: &Management, deadline: Instant) -> Result<(), ApiError> {
    management.require_level(feature::OWNER_TERMS, "the terms and the credit of owners")?;
    read_directory(management, deadline).await
}

fn shown(management: &Management, name: &str) -> v1::Owner {
    let (record, suspension) = (record(management, name), management.blocked.suspension(name));
    v1::Owner {
        terms: terms_of(management, &record),
        own_terms: record.own_terms(),
        terms_etag: terms_etag(record.own_terms()),
        credit_limit_micros: record.credit_limit_micros,
        suspended: suspension.is_some(),
        suspension_reason: suspension.unwrap_or_default().reason,
        name: record.name,
    }
}

/// Checks the `new` terms of an owner or the new default terms, and finds the campaigns that would not fit them.
async fn review_terms(
    management: &Management,
    name: &str,
    new: Option<v1::OwnerTerms>,
    deadline: Instant,
) -> Result<v1::SetTermsResponse, ApiError> {
    let (directory, window_ms) =
        (management.host().directory().borrow().clone(), management.cluster_settings().late_window_ms);
    let mut own: BTreeMap<String, Option<v1::OwnerTerms>> =
        owners::records(&directory).map(|record| (record.name.clone(), record.own_terms())).collect();
    own.insert(name.to_owned(), new);
    let own_terms = |owner: &str| own.get(&*owners::normal(owner)).copied().flatten();
    let in_force = |owner: &str| terms::in_force(own_terms(owner), own_terms(DEFAULTS), window_ms);
    // New default terms must also suit every owner that inherits a part of them.
    for owner in own.keys().filter(|owner| name == DEFAULTS || *owner == name) {
        let mut faults = in_force(owner).as_ref().map(terms::faults).unwrap_or_default();
        if owner != name {
            faults.iter_mut().for_each(|fault| fault.description += &format!(", in the terms of {owner:?}"));
        }
        if !faults.is_empty() {
            return Err(ApiError::Invalid(faults));
        }
    }
    let concerned: BTreeSet<String> = match name {
        DEFAULTS => {
            let bound = management.access.list().into_iter().flat_map(|token| token.owners.clone());
            bound.map(|owner| owners::normal(&owner).into_owned()).collect()
        }
        name => [name.to_owned()].into(),
    };
    let owner = Some(v1::Owner {
        terms: in_force(name),
        own_terms: new,
        terms_etag: terms_etag(new),
        ..shown(management, name)
    });
    let (mut response, now_ms) = (v1::SetTermsResponse { owner, ..Default::default() }, management.agreed_ms());
    // This one term also binds the owners that have no token.
    let concerns_all = name == DEFAULTS && new.is_some_and(|terms| terms.own_tracks_only());
    let owners = concerned.iter().filter(|_| !concerns_all).cloned().collect();
    let filter = ListFilter { owners, any_spelling: !concerns_all, ..ListFilter::default() };
    let first = ListQuery { filter, limit: PAGE_CAMPAIGNS, ..ListQuery::default() };
    let mut next = (concerns_all || !concerned.is_empty()).then_some(first);
    while let Some(query) = next {
        use CampaignPhase::{Deleting, Ended, Finished};
        let page = management.campaigns.list(&query, deadline).await?;
        let open = page.views.iter().filter(|view| !matches!(view.phase(now_ms), Finished | Ended | Deleting));
        let specs = open.filter_map(|view| view.campaign.spec.as_ref());
        let specs: Vec<_> = specs.filter_map(|spec| Some((spec, in_force(&spec.owner)?))).collect();
        let restricted = specs.iter().filter(|(_, terms)| terms.own_tracks_only());
        let ids: Vec<&str> = restricted.flat_map(|(spec, _)| &spec.tracks).map(String::as_str).collect();
        let lookup =
            if ids.is_empty() { Lookup::default() } else { management.register.look_up_ids(&ids, deadline).await? };
        for (spec, terms) in specs {
            checkpoint().await;
            let mut violations = terms::violations(&terms, &to_wire(spec), None);
            violations.retain(|_| concerned.contains(&*owners::normal(&spec.owner)));
            violations.extend(barred_tracks(&terms, spec, &lookup));
            response.misfit_count += u64::from(!violations.is_empty());
            if !violations.is_empty() && response.misfits.len() < MISFITS_LISTED {
                let field = |one: FieldViolation| v1::InvalidField { field: one.field, description: one.description };
                let (name, owner, violations) =
                    (spec.name.clone(), spec.owner.clone(), violations.into_iter().map(field));
                response.misfits.push(v1::MisfitCampaign { name, owner, violations: violations.collect() });
            }
        }
        next = page.next.map(|after| ListQuery { after, ..query });
    }
    Ok(response)
}

/// Says how many tracks of a campaign these terms would bar.
fn barred_tracks(terms: &v1::OwnerTerms, spec: &Spec, lookup: &Lookup) -> Option<FieldViolation> {
    let allowed = if terms.own_tracks_only() { Allowed::Own } else { Allowed::Any };
    let mut bars = spec.tracks.iter().filter_map(|id| allowed.forbids(&spec.owner, id, lookup.track(id)));
    let (first, count) = (bars.next()?, 1 + bars.count());
    let barred = format!("{count} of {}, such as {:?} ({})", spec.tracks.len(), first.track, first.why());
    Some(FieldViolation::new(
        "spec.track_ids",
        format!("must be the owner's own eligible tracks, so the terms bar {barred}"),
    ))
}

/// Raises the credit limit by a payment. Returns whether the payment had been recorded before.
fn pay(record: &mut OwnerRecord, payment: Payment) -> Result<bool, ApiError> {
    match record.payments.iter().find(|earlier| earlier.reference == payment.reference) {
        Some(earlier) if *earlier == payment => return Ok(true),
        Some(earlier) => {
            let why = format!("belongs to an earlier payment of {}", words::amount(earlier.micros));
            return Err(ApiError::invalid("reference", why));
        }
        None => {}
    }
    let no_limit =
        || ApiError::invalid("owner", "has no credit limit. Set one first, such as 0 for payment in advance");
    let limit_micros = record.credit_limit_micros.ok_or_else(no_limit)?;
    let most_micros = MICROS_MAX.saturating_sub(limit_micros);
    if !(1..=most_micros).contains(&payment.micros) {
        let rule = format!("must be above 0 and at most {}", words::amount(most_micros));
        return Err(ApiError::invalid("amount_micros", rule));
    }
    record.credit_limit_micros = Some(limit_micros + payment.micros);
    record.payments.push(payment);
    record.payments.drain(..record.payments.len().saturating_sub(PAYMENTS_REMEMBERED));
    Ok(false)
}
