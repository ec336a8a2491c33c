//! `ListOwners`.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1;
use andante_base::{
    owners::{self, DEFAULTS},
    records::OwnerRecord,
    work::checkpoint,
};
use andante_formats::value::fold;
use andante_macros::boxed;
use andante_rules::{
    account::{Edit, payment_key},
    credit::Credit as _,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use super::{described, page_size, usage};
use crate::{
    Management, OPTIONAL_WAIT, SHARDS_AT_ONCE,
    error::ApiError,
    requests::{admission::record, checks::read_directory},
    shard_client::part_of,
};

/// The most owners of a page with their usage, and how many of them are counted at once. Each count asks every shard.
const COUNTED_MAX: usize = 100;
const COUNTED_AT_ONCE: usize = 8;

/// Lists owners by their names. A page token is the last name of its previous page.
#[boxed]
pub async fn list(
    management: &Management,
    request: v1::ListOwnersRequest,
    deadline: Instant,
) -> Result<v1::ListOwnersResponse, ApiError> {
    let size = page_size(request.page_size)?.unwrap_or(usize::MAX - 1);
    if request.with_usage && size > COUNTED_MAX {
        return Err(ApiError::invalid("page_size", format!("must be from 1 to {COUNTED_MAX} with `with_usage`")));
    }
    read_directory(management, deadline).await?;
    management.accounts.catch_up_all(deadline).await?;
    let mut page = candidates(management, &request, size + 1, deadline).await;
    let has_more = page.len() > size;
    page.truncate(size);
    let last_name = page.last().map(|last| last.name.clone());
    if !request.payment_reference.is_empty() {
        page = payers(management, page, &request.payment_reference, deadline).await?;
    }

    let defaults = record(management, DEFAULTS);
    let mut response = v1::ListOwnersResponse { defaults: Some(super::defaults(management)), ..Default::default() };
    if request.all_known {
        let optional_deadline = part_of(deadline).min(Instant::now() + OPTIONAL_WAIT);
        let balances = Box::pin(management.balances(&page, optional_deadline)).await.unwrap_or_default();
        response.balances_micros = page.iter().map(|record| record.name.clone()).zip(balances).collect();
    }
    let mut counts = Vec::new();
    for record in page {
        checkpoint().await;
        if request.with_usage && record.credit_micros(defaults.limit_micros).is_some() {
            counts.push(Box::pin(count(management, record.clone(), deadline)));
        }
        response.owners.push(described(management, record, &defaults));
    }
    response.usages = stream::iter(counts).buffer_unordered(COUNTED_AT_ONCE).try_collect().await?;
    if has_more {
        response.next_page_token = last_name.unwrap_or_default();
    }
    Ok(response)
}

/// Those of these owners that have a payment with this reference. A cancelled payment does not count.
async fn payers(
    management: &Management,
    mut records: Vec<OwnerRecord>,
    reference: &str,
    deadline: Instant,
) -> Result<Vec<OwnerRecord>, ApiError> {
    let key = Some(payment_key(reference));
    records.retain(|record| record.paid_micros > 0);
    let reads: Vec<_> =
        records.iter().map(|record| Box::pin(management.accounts.account(&record.name, key, deadline))).collect();
    let accounts: Vec<_> = stream::iter(reads).buffered(SHARDS_AT_ONCE).try_collect().await?;
    let mut payers = Vec::new();
    for (record, (_, earlier)) in records.into_iter().zip(accounts) {
        let payment = Edit { earlier, ..Edit::default() };
        if payment.paid_micros() > 0 {
            payers.push(record);
        }
    }
    Ok(payers)
}

async fn count(
    management: &Management,
    record: OwnerRecord,
    deadline: Instant,
) -> Result<(String, v1::OwnerUsage), ApiError> {
    let usage = usage(management, &record.name, deadline).await?;
    Ok((record.name, usage))
}

/// The first records that a request asks for, in the order of their names.
async fn candidates(
    management: &Management,
    request: &v1::ListOwnersRequest,
    limit: usize,
    deadline: Instant,
) -> Vec<OwnerRecord> {
    let after = &*request.page_token;
    let mut page: BTreeMap<String, Option<OwnerRecord>> = BTreeMap::new();
    if request.only_bound || request.all_known || !request.search.is_empty() {
        let search = fold(request.search.trim());
        let names = requested_names(management, request, deadline).await;
        for name in names.into_iter().filter(|name| **name > *after) {
            checkpoint().await;
            if page.len() == limit {
                break;
            }
            if fold(&name).contains(&search) {
                page.insert(name, None);
            }
        }
    } else {
        let set_up = management.accounts.page(after, limit, OwnerRecord::is_set_up);
        let is_on_page = |name: &str| name > after && set_up.get(limit - 1).is_none_or(|last| *name < *last.name);
        page.extend(management.blocked.suspended_owners(is_on_page).into_iter().map(|name| (name, None)));
        page.extend(set_up.into_iter().map(|record| (record.name.clone(), Some(record))));
    }
    page.into_iter().take(limit).map(|(name, found)| found.unwrap_or_else(|| record(management, &name))).collect()
}

/// All names among which a request searches.
async fn requested_names(
    management: &Management,
    request: &v1::ListOwnersRequest,
    deadline: Instant,
) -> BTreeSet<String> {
    if request.only_bound {
        return management.access.bound_owners().iter().map(|name| owners::normal(name).into_owned()).collect();
    }
    let mut names = management.owner_names(request.all_known).await;
    if request.all_known {
        // If a shard does not answer, the reply lacks the balances too.
        let optional_deadline = part_of(deadline).min(Instant::now() + OPTIONAL_WAIT);
        let adjusted = Box::pin(management.accounts.adjusted_owners(optional_deadline)).await.unwrap_or_default();
        names.extend(adjusted.iter().map(|name| owners::normal(name).into_owned()));
    }
    names
}
