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
    calendar,
    owners::{DEFAULTS, RecordError},
    records::{OwnerRecord, Suspension},
};
use andante_campaign::proto::Caller;
use andante_macros::boxed;
use andante_rules::{
    account::{Edit, Invalid, payment_key},
    credit::{Credit as _, owner_usage},
    terms,
};
use tokio::time::Instant;

use self::set_terms::terms_etag;
pub use self::{add::add, journal::list_journal, known::token_warnings, list::list, set_terms::set_terms};
use super::{
    admission::{self, record},
    blocked::refusal,
    checks::{check_owner, check_reason, owner_name, read_directory},
};
use crate::{Management, WriteError, accounts::Target, error::ApiError};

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
    let name = owner_name(&request.owner)?;
    check_owner("owner", &name, &caller)?;
    read_directory(management, deadline).await?;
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
    Ok(owner_usage(&record, &count, management.default_limit_micros()))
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
    let name = owner_name(&owner)?;
    let by = &caller.author.unwrap_or_default().name;
    check_reason("reference", &reference)?;
    read_directory(management, deadline).await?;
    management.check_spelling(&name, deadline).await?;
    let pay = |edit: &mut Edit| {
        let paid = edit.pay(&reference, micros, corrects);
        let repeated = paid.map_err(|Invalid { field, why }| ApiError::invalid(field, why))?;
        Ok::<_, ApiError>((repeated, if repeated { edit.paid_micros() } else { micros }))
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
            andante_formats::value::money_text(counted_micros)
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
    let name = owner_name(&request.owner)?;
    let v1::SetSuspensionRequest { suspended, reason, .. } = request;
    let by = &caller.author.unwrap_or_default().name;
    read_directory(management, deadline).await?;
    if suspended {
        check_reason("reason", &reason)?;
        management.check_spelling(&name, deadline).await?;
    }
    let reason = if suspended { reason } else { String::new() };
    let suspension = Suspension { is_suspended: suspended, reason, author: by.clone(), at_ms: management.agreed_ms() };

    let set = |edit: &mut Edit| {
        edit.set_suspension(suspension.clone(), management.blocked.is_suspended(&name));
        Ok::<_, ApiError>(())
    };
    management.change_account(Target::of(&name), deadline, &set).await?;
    match management.publish_suspension(&name, suspension, deadline).await {
        Ok(()) => {}
        // The directory will follow the account, so a failure must not say that nothing changed.
        Err(andante_base::blocked::BlockError::Setting(_)) => return Err(WriteError::Unknown.into()),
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

/// The size that a request gives its page, if any.
fn page_size(given: u32) -> Result<Option<usize>, ApiError> {
    match given {
        0 => Ok(None),
        1..=PAGE_SIZE_MAX => Ok(Some(given as usize)),
        _ => Err(ApiError::invalid("page_size", format!("must be at most {PAGE_SIZE_MAX}"))),
    }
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
