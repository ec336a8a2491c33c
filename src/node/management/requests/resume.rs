//! Lifts the pause of a restored or recovered cluster.
//!
//! The shards of such a cluster end at different moments, so a booking can outlive its payment or its reservation. All
//! credit is therefore counted again first.

use std::collections::BTreeSet;

use andante_api::v1;
use andante_base::{
    blocked::pause_of,
    owners::{self, DEFAULTS},
    records::Pause,
};
use andante_cluster::directory::MAX_SETTING_BYTES;
use andante_machine::mutant;
use andante_macros::boxed;
use andante_rules::credit::{Credit as _, owner_usage};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use tokio::time::Instant;

use super::{admission, checks::read_directory};
use crate::{Management, error::ApiError};

/// How many owners are counted at once. Each count asks every shard.
const COUNTED_AT_ONCE: usize = 8;

/// Lets all owners promote again, apart from those that have booked more than their credit.
#[boxed]
pub async fn resume(management: &Management, deadline: Instant) -> Result<v1::ResumeClusterResponse, ApiError> {
    read_directory(management, deadline).await?;
    let pause = pause_of(&management.topology.host.directory().borrow());
    if !pause.all && pause.owners.is_empty() {
        return Ok(v1::ResumeClusterResponse::default());
    }
    let owners = if pause.all { limited_owners(management, deadline).await? } else { pause.owners.clone() };
    let since_ms = pause.since_ms;
    let judged = stream::iter(owners).map(|owner| async move {
        let is_covered = mutant!(ResumeSkipsRecount) || is_covered(management, &owner, since_ms, deadline).await?;
        Ok::<_, ApiError>((!is_covered).then_some(owner))
    });
    let judged: Vec<Option<String>> = judged.buffered(COUNTED_AT_ONCE).try_collect().await?;
    let rest = Pause { all: false, owners: judged.into_iter().flatten().collect(), since_ms, is_confirmed: false };
    if rest.encoded_len() > MAX_SETTING_BYTES {
        return Err(ApiError::NotRestorable(format!(
            "the cluster stays paused, because {} owners have booked more than their credit. Record their payments, or \
             raise the credit limit in the default terms",
            rest.owners.len()
        )));
    }
    // A restore that has begun meanwhile keeps its pause.
    let lift = |present: Pause| if present.since_ms == since_ms { rest.clone() } else { present };
    management.blocked.change_pause(lift, deadline).await?;
    Ok(v1::ResumeClusterResponse { was_paused: true, uncovered_owners: rest.owners })
}

/// The owners that have a credit limit, in the order of their names.
async fn limited_owners(management: &Management, deadline: Instant) -> Result<Vec<String>, ApiError> {
    management.accounts.read_all(deadline).await?;
    let default_limit_micros = management.default_limit_micros();
    let mut names = BTreeSet::new();
    management.accounts.for_each_record(|record| {
        if record.name != DEFAULTS && record.credit_micros(default_limit_micros).is_some() {
            names.insert(record.name.clone());
        }
    });
    // The default limit also binds an owner whose account was lost.
    if default_limit_micros.is_some() {
        for name in management.owner_names(true).await {
            if name != DEFAULTS && management.accounts.record(&name).credit_micros(default_limit_micros).is_some() {
                names.insert(owners::normal(&name).into_owned());
            }
        }
    }
    Ok(names.into_iter().collect())
}

/// Whether an owner's credit covers all that its campaigns can still spend.
async fn is_covered(management: &Management, owner: &str, since_ms: u64, deadline: Instant) -> Result<bool, ApiError> {
    let default_limit_micros = management.default_limit_micros();
    let record = management.current_record(owner, deadline).await?;
    let fits = |count| {
        let usage = owner_usage(&record, &count, default_limit_micros);
        usage.open_budgets_micros == 0 || usage.free_credit_micros.is_none_or(|free_micros| free_micros >= 0)
    };
    // An earlier call may have counted this owner before it ran out of time.
    let is_counted = record.count.is_some_and(|count| count.at_ms > since_ms && count.spend.is_some());
    if is_counted && fits(record.booked()) {
        return Ok(true);
    }
    Ok(fits(Box::pin(admission::recount(management, owner, deadline)).await?))
}
