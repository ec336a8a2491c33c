//! Warns if a change leaves an owner with a negative free credit. No change fails for lack of a warning.

use andante_base::{owners::DEFAULTS, records::OwnerRecord};
use andante_campaign::proto::{Campaign, Spec};
use andante_macros::boxed;
use andante_rules::{
    credit::{Credit as _, owner_usage},
    standing,
};
use tokio::time::Instant;

use super::journal;
use crate::{
    Management,
    requests::admission::{self, record},
    shard_client::part_of,
};

/// The most owners that a change of the default limit counts, and the most that it names.
const COUNTED_MAX: usize = 1_000;
const NAMED_MAX: usize = 20;

/// The warnings about an owner as it stands.
#[boxed]
pub(in crate::requests) async fn warnings(management: &Management, owner: &str, deadline: Instant) -> Vec<String> {
    of_owner(management, &record(management, owner), management.default_limit_micros(), part_of(deadline)).await
}

/// The warning about the owner whom a campaign has just left, if its placements there may bill more than its credit covers.
/// Until then the budget limited them, but the new owner may raise that. `before` is the campaign as it was.
#[boxed]
pub(in crate::requests) async fn of_former_owner(
    management: &Management,
    before: &Campaign,
    new: &Spec,
    deadline: Instant,
) -> Option<String> {
    let name = &before.spec.as_ref()?.owner;
    if *name == new.owner || !before.has_had_tokens() {
        return None;
    }
    let record = record(management, name);
    let default_limit_micros = management.default_limit_micros();
    record.limit_in_force(default_limit_micros)?;
    let Ok((_, count)) = admission::count(management, name, part_of(deadline)).await else {
        return Some(unknown(name));
    };
    let free_micros = owner_usage(&record, &count, default_limit_micros).free_credit_micros();
    (free_micros < 0).then(|| {
        format!(
            "the former owner {name:?} now has a free credit of {}. Its earlier placements can still bill, so it may be \
             billed beyond its credit, above all if the budget is raised",
            standing::signed_money(free_micros)
        )
    })
}

fn unknown(owner: &str) -> String {
    format!("a shard did not answer in time, so it is unknown whether the credit of {owner:?} covers its campaigns")
}

/// The warnings about the new record of an owner or of the default terms, if it lowers a limit.
#[boxed]
pub(super) async fn of_new_limit(management: &Management, changed: &OwnerRecord, deadline: Instant) -> Vec<String> {
    let deadline = part_of(deadline);
    let default_micros = management.default_limit_micros().filter(|_| changed.name != DEFAULTS);
    let limit_of = |record: &OwnerRecord| record.limit_in_force(default_micros).unwrap_or(i64::MAX);
    if limit_of(changed) >= limit_of(&record(management, &changed.name)) {
        return Vec::new();
    }
    if changed.name != DEFAULTS {
        return of_owner(management, changed, default_micros, deadline).await;
    }
    let mut heirs = management.owner_names(true).await;
    heirs.retain(|name| record(management, name).limit_micros.is_none());
    let mut warnings = Vec::new();
    for (counted, name) in heirs.iter().enumerate() {
        if counted == COUNTED_MAX || warnings.len() >= NAMED_MAX || Instant::now() >= deadline {
            let rest = heirs.len() - counted;
            warnings.push(format!("{rest} more owners have this limit. The page Owners shows their free credit"));
            break;
        }
        warnings.extend(of_owner(management, &record(management, name), changed.limit_micros, deadline).await);
    }
    warnings
}

#[boxed]
async fn of_owner(
    management: &Management,
    record: &OwnerRecord,
    default_limit_micros: Option<i64>,
    deadline: Instant,
) -> Vec<String> {
    let name = &record.name;
    if record.limit_in_force(default_limit_micros).is_none() {
        return Vec::new();
    }
    let Ok((_, count)) = admission::count(management, name, deadline).await else {
        return vec![unknown(name)];
    };
    let usage = owner_usage(record, &count, default_limit_micros);
    let mut warnings = Vec::from_iter(standing::uncovered(name, usage.free_credit_micros(), usage.open_budgets_micros));
    let has_debt = usage.balance_micros() + usage.offset_micros > 0;
    let lacks_payments = async || {
        let times = journal::read_missing_times(management, name, deadline).await;
        times.is_ok_and(|times| times.iter().any(|time| time.from_ms == 0))
    };
    if has_debt && lacks_payments().await {
        warnings.push(format!(
            "the balance of {name:?} may include months that it had paid before its account began. Record those \
             payments as one, with the reference {}",
            andante_rules::account::OPENING_REFERENCE
        ));
    }
    warnings
}
