//! What no owner may do to owners' accounts: adjustments, giving up late plays, and changing the currency.

use andante_api::{REVERSAL_REASON_BYTES_MAX, v1};
use andante_base::{calendar, owners, settings::Currency};
use andante_campaign::{
    limits::{MICROS_MAX, OWNER_BYTES_MAX, REQUEST_ID_BYTES_MAX},
    proto::{Adjustment, Caller, Refusal},
    spec::is_text,
    statement,
};
use andante_formats::value::money_text;
use andante_macros::boxed;
use andante_router::peer::v1::{Days, ReadReport};
use andante_rules::{credit::Credit as _, validate::Violations};
use tokio::time::Instant;

use super::{admission, owner::cover};
use crate::{Management, WriteError, error::ApiError};

/// Books an adjustment on an owner's account.
#[boxed]
pub async fn adjust(
    management: &Management,
    request: &v1::BookAdjustmentRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::BookAdjustmentResponse, ApiError> {
    let v1::BookAdjustmentRequest { id, owner, amount_micros, reason } = request.clone();
    let mut bad = Violations::default();
    let owner = owners::normal(&owner).into_owned();
    let texts = [
        ("id", &id, REQUEST_ID_BYTES_MAX),
        ("owner", &owner, OWNER_BYTES_MAX),
        ("reason", &reason, REVERSAL_REASON_BYTES_MAX),
    ];
    for (field, text, max) in texts {
        bad.check(
            is_text(text, max),
            || field.into(),
            || format!("must have 1 to {max} bytes and no control characters"),
        );
    }
    let why = || format!("must not be 0, and must be at most {} in either direction", money_text(MICROS_MAX));
    bad.check((1..=MICROS_MAX).contains(&amount_micros.unsigned_abs()), || "amount_micros".into(), why);
    bad.finish().map_err(ApiError::Invalid)?;
    management.check_spelling(&owner, deadline).await?;
    let author = caller.author.unwrap_or_default().name;
    let at_ms = management.agreed_ms();
    match management
        .campaigns
        .adjust(Adjustment { id, owner, amount_micros, reason, author, at_ms, feeds_id: true }, deadline)
        .await
    {
        Ok((booked, repeated)) => {
            // A charge uses credit without a reservation. The caller can safely repeat the call if the count fails.
            let record = management.current_record(&booked.owner, deadline).await.map_err(|_| WriteError::Unknown)?;
            if record.credit_micros(management.default_limit_micros()).is_some() {
                Box::pin(admission::recount(management, &booked.owner, deadline))
                    .await
                    .map_err(|_| WriteError::Unknown)?;
            }
            let is_charge = amount_micros > 0;
            let warnings =
                if is_charge { cover::warnings(management, &booked.owner, deadline).await } else { Vec::new() };
            Ok(v1::BookAdjustmentResponse { day: calendar::date(booked.day()).to_string(), repeated, warnings })
        }
        Err(WriteError::Refused { refusal: Refusal::ShardFull, detail, .. }) => {
            Err(ApiError::TooMany(format!("{detail}. Another id may belong to a shard with room")))
        }
        Err(error) => Err(error.into()),
    }
}

/// Refuses to replace a named currency once statements or accounts have amounts, because they would show the same numbers in the
/// new one. A correction may do so while none of those statements can be final.
#[boxed]
pub async fn check_currency(
    management: &Management,
    new: Currency,
    is_correction: bool,
    deadline: Instant,
) -> Result<(), ApiError> {
    let old = management.cluster_settings().currency;
    if old == new || old == Currency::UNNAMED {
        return Ok(());
    }
    management.accounts.catch_up_all(deadline).await?;
    let mut has_payments = false;
    let mut has_closed_months = false;
    management.accounts.for_each_record(|record| {
        has_payments |= record.paid_micros != 0 || !record.payments.is_empty();
        has_closed_months |= record.closed_micros != 0;
    });
    if !has_payments && !has_closed_months && !has_amounts(management, None, deadline).await? {
        return Ok(());
    }
    let final_days = Days { first: 0, last: statement::last_day_over(management.agreed_ms()) };
    let old = String::from(old);
    let may_be_final = has_closed_months || has_amounts(management, Some(final_days), deadline).await?;
    Err(ApiError::Impossible(match (may_be_final, is_correction) {
        (false, true) => return Ok(()),
        (false, false) => format!(
            "money has been billed or paid in {old}, and a change converts no amount. If {old} was a mistake, confirm the \
             correction with `andante cluster settings --correct-currency`"
        ),
        (true, _) => format!(
            "the currency must stay {old}, because statements that may be final have amounts in it. Use a new cluster \
             for another currency"
        ),
    }))
}

/// Whether the statements of these days have any money, including spend whose day is not known.
async fn has_amounts(management: &Management, days: Option<Days>, deadline: Instant) -> Result<bool, ApiError> {
    // With a time of 0, the report computes no plans.
    let report = management.reports.report(ReadReport { days, ..ReadReport::default() }, deadline).await?;
    let summary = report.summary.unwrap_or_default();
    let total = summary.total.unwrap_or_default();
    Ok(total.spent_micros > 0 || total.credited_micros > 0 || summary.undated_micros > 0)
}
