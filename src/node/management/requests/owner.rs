//! The terms, credit and suspensions of owners.

mod add;
pub(super) mod cover;
mod journal;
mod known;
mod list;
mod review;
mod set_terms;

use andante_api::v1::{self, OwnerTerms};
use andante_base::{
    blocked::SUSPENSION,
    calendar, feature,
    owners::{self, DEFAULTS, RecordError},
    records::{OwnerRecord, Suspension},
    words,
};
use andante_campaign::{
    limits::{MICROS_MAX, OWNER_BYTES_MAX},
    proto::Caller,
    spec::is_text,
};
use andante_macros::boxed;
use andante_rules::{
    account::{Edit, Invalid, payment_key},
    credit::Credit as _,
    standing, terms,
};
use tokio::time::Instant;

use self::set_terms::terms_etag;
pub use self::{add::add, journal::list_journal, known::token_warnings, list::list, set_terms::set_terms};
use super::{
    admission::{self, record},
    blocked::{check_reason, read_directory, refusal},
    campaign::check_owner,
    error::ApiError,
};
use crate::{Management, WriteError, accounts::Target};

/// The most owners or entries on one page.
const PAGE_SIZE_MAX: u32 = 1_000;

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
    Box::pin(admission::Admission::new(management, &caller).catch_up(&name, deadline)).await?;
    let mut owner = shown(management, &name);
    if !caller.owners.is_empty() {
        owner.suspension_reason.clear();
    }
    let mut response = v1::GetOwnerResponse { owner: Some(owner), ..Default::default() };
    if request.with_usage {
        response.usage = Some(usage(management, &name, deadline).await?);
        response.missing_times = journal::read_missing_times(management, &name, deadline).await?;
    }
    Ok(response)
}

async fn usage(management: &Management, name: &str, deadline: Instant) -> Result<v1::OwnerUsage, ApiError> {
    let (record, count) = admission::count(management, name, deadline).await?;
    Ok(standing::usage(&record, &count, management.default_limit_micros()))
}

/// Replaces a credit limit together with the payments, or removes it.
#[boxed]
pub async fn set_credit_limit(
    management: &Management,
    request: v1::SetCreditLimitRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::SetCreditLimitResponse, ApiError> {
    let name = name(&request.owner)?;
    let limit_micros = request.credit_limit_micros;
    if limit_micros > Some(MICROS_MAX) {
        let rule = format!("must be at most {}", words::amount(MICROS_MAX));
        return Err(ApiError::invalid("credit_limit_micros", rule));
    }
    let by = &caller.author.unwrap_or_default().name;
    begin(management, deadline).await?;
    management.check_spelling(&name, deadline).await?;
    let mut record = management.current_record(&name, deadline).await?;
    let mut owed_micros = 0;
    if limit_micros.is_some() {
        let add_spelling =
            |view: &crate::CampaignView| view.campaign.spec.iter().for_each(|spec| record.add_spelling(&spec.owner));
        management.for_each_of(vec![name.clone()], deadline, add_spelling).await?;
        let now_ms = management.verified_ms(deadline).await?;
        owed_micros =
            record.closed_micros + management.owed(&record, record.closed_until_day, now_ms, deadline).await?.sum();
    }
    let restricts_labels = management.cluster_settings().restrict_labels;
    let set = |edit: &mut Edit| {
        let default_limit_micros = management.default_limit_micros();
        Ok::<_, ApiError>(edit.set_credit(limit_micros, default_limit_micros, owed_micros, restricts_labels))
    };
    let cancelled_payments_micros =
        management.change_account(Target { author: by, ..Target::of(&name) }, deadline, &set).await?;
    tracing::info!(owner = name, limit_micros, by, "credit limit set");
    if limit_micros.is_some() {
        // Before feature level 6, spend counts from the first count on. A failure must not say that nothing changed.
        admission::recount(management, &name, deadline).await.map_err(|_| WriteError::Unknown)?;
    }
    let warnings = cover::warnings(management, &name, deadline).await;
    Ok(v1::SetCreditLimitResponse { owner: Some(shown(management, &name)), cancelled_payments_micros, warnings })
}

/// Records or corrects a payment once.
#[boxed]
pub async fn record_payment(
    management: &Management,
    request: v1::RecordPaymentRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::RecordPaymentResponse, ApiError> {
    let v1::RecordPaymentRequest { owner, amount_micros: micros, reference, corrects } = request;
    let name = name(&owner)?;
    let by = &caller.author.unwrap_or_default().name;
    check_reason("reference", &reference)?;
    begin(management, deadline).await?;
    management.check_spelling(&name, deadline).await?;
    if corrects {
        management.require_level(feature::ACCOUNTS, "corrections of payments")?;
    }
    let pay = |edit: &mut Edit| {
        let paid = edit.pay(&reference, micros, corrects);
        let repeated = paid.map_err(|Invalid { field, why }| ApiError::invalid(field, why))?;
        Ok::<_, ApiError>((repeated, if repeated && !edit.is_in_directory { edit.paid_micros() } else { micros }))
    };
    let target = Target { owner: &name, author: by, key: Some(payment_key(&reference)) };
    let (repeated, counted_micros) = management.change_account(target, deadline, &pay).await?;
    tracing::info!(owner = name, reference, micros, corrects, repeated, by, "payment recorded");
    let mut warnings = if corrects { cover::warnings(management, &name, deadline).await } else { Vec::new() };
    if counted_micros != micros {
        warnings.push(format!(
            "the payment {reference:?} was {}, and still counts as {}. If the owner has paid again, record that with \
             another reference",
            if counted_micros == 0 { "cancelled" } else { "corrected" },
            andante_files::value::money_text(counted_micros)
        ));
    }
    Ok(v1::RecordPaymentResponse { owner: Some(shown(management, &name)), repeated, warnings })
}

/// Suspends or reinstates an owner.
#[boxed]
pub async fn set_suspension(
    management: &Management,
    request: v1::SetSuspensionRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::SetSuspensionResponse, ApiError> {
    let name = name(&request.owner)?;
    let v1::SetSuspensionRequest { suspended, reason, .. } = request;
    let by = &caller.author.unwrap_or_default().name;
    begin(management, deadline).await?;
    if suspended {
        check_reason("reason", &reason)?;
        management.check_spelling(&name, deadline).await?;
    }
    let reason = if suspended { reason } else { String::new() };
    let suspension = Suspension { is_suspended: suspended, reason, author: by.clone(), at_ms: management.agreed_ms() };
    let has_journal = management.has_accounts();
    if has_journal {
        let set = |edit: &mut Edit| {
            edit.set_suspension(suspension.clone(), management.blocked.is_suspended(&name));
            Ok::<_, ApiError>(())
        };
        management.change_account(Target::of(&name), deadline, &set).await?;
    }
    match management.publish_suspension(&name, suspension, deadline).await {
        Ok(()) => {}
        // The directory will follow the account, so a failure must not say that nothing changed.
        Err(andante_base::blocked::BlockError::Setting(_)) if has_journal => return Err(WriteError::Unknown.into()),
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
            RecordError::Moved => WriteError::Unavailable { reason: error.to_string(), retry_after_ms: 0 }.into(),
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

/// The size that a request gives its page, if any.
fn page_size(given: u32) -> Result<Option<usize>, ApiError> {
    match given {
        0 => Ok(None),
        1..=PAGE_SIZE_MAX => Ok(Some(given as usize)),
        _ => Err(ApiError::invalid("page_size", format!("must be at most {PAGE_SIZE_MAX}"))),
    }
}

/// Checks the feature level, and brings this node's copy of the directory up to date.
async fn begin(management: &Management, deadline: Instant) -> Result<(), ApiError> {
    management.require_level(feature::OWNER_TERMS, "the terms and the credit of owners")?;
    read_directory(management, deadline).await
}

/// The default terms, as this node knows them.
fn defaults(management: &Management) -> v1::Owner {
    shown(management, DEFAULTS)
}

fn shown(management: &Management, name: &str) -> v1::Owner {
    described(management, record(management, name), &record(management, DEFAULTS))
}

fn described(management: &Management, record: OwnerRecord, defaults: &OwnerRecord) -> v1::Owner {
    let reason = match &record.suspension {
        Some(suspension) => suspension.is_suspended.then(|| suspension.reason.clone()),
        None => management.blocked.suspension(&record.name).map(|block| block.reason),
    };
    // An owner can have a limit of its own without any other term.
    let own = record.own_terms().or(defaults
        .own_terms()
        .map(|_| OwnerTerms { credit_limit_micros: record.limit_micros, ..OwnerTerms::default() }));
    let credit_micros = record.credit_micros(defaults.limit_micros);
    v1::Owner {
        terms: terms::in_force(own, defaults.own_terms(), &management.cluster_settings()),
        own_terms: record.own_terms(),
        terms_etag: terms_etag(record.own_terms()),
        credit_limit_micros: credit_micros.map(|micros| micros.max(0).cast_unsigned()),
        limit_micros: record.limit_in_force(defaults.limit_micros),
        paid_micros: record.paid_micros,
        last_closed_day: record
            .closed_until_day
            .checked_sub(1)
            .map(|day| calendar::date(day).to_string())
            .unwrap_or_default(),
        suspended: reason.is_some(),
        suspension_reason: reason.unwrap_or_default(),
        name: record.name,
    }
}
