//! `ListJournal`: the entries of an account, together with the adjustments of the months that are still open.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1;
use andante_base::{owners::DEFAULTS, work::checkpoint};
use andante_campaign::proto::{AccountEntry, Caller, FieldChange, LostTime};
use andante_macros::boxed;
use andante_rules::account::{entry_of, lacks_payments_until_ms};
use tokio::time::Instant;

use super::{PAGE_SIZE_MAX, page_size};
use crate::{
    Management,
    counts::names_of,
    error::ApiError,
    requests::{
        admission::record,
        checks::{check_owner, owner_name, read_directory},
    },
};

/// Lists a page of an owner's journal. A page token is the number of the entries before its page.
#[boxed]
pub async fn list_journal(
    management: &Management,
    request: v1::ListJournalRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::ListJournalResponse, ApiError> {
    let is_bound = !caller.owners.is_empty();
    let name = if request.owner == DEFAULTS && !is_bound { String::new() } else { owner_name(&request.owner)? };
    check_owner("owner", &name, &caller)?;
    let size = page_size(request.page_size)?.unwrap_or(PAGE_SIZE_MAX as usize);
    let first: usize = match &*request.page_token {
        "" => 0,
        token => token.parse().map_err(|_| ApiError::invalid("page_token", "is not from this server"))?,
    };
    read_directory(management, deadline).await?;
    let (_, mut entries) = management.accounts.account(&name, Some(0), deadline).await?;
    let journal = management.accounts.journal(names_of(&record(management, &name)), deadline).await?;
    let missing_times = missing_times(&entries, journal.lost);
    entries.extend(journal.adjustments.into_iter().map(entry_of));
    // A closed month has copied its adjustments. An id can be used again when its adjustment has expired.
    let mut copies = BTreeSet::new();
    entries.retain(|entry| !entry.is_copy || copies.insert((entry.at_ms, entry.id.clone())));
    entries.sort_by_cached_key(|entry| (entry.at_ms, entry.is_copy.then(|| entry.id.clone())));

    let has_more = entries.len() > first.saturating_add(size);
    let mut balance_micros = 0i64;
    let mut page = Vec::new();
    for (position, entry) in entries.into_iter().enumerate().take(first.saturating_add(size)) {
        checkpoint().await;
        let AccountEntry { id, event, at_ms, author, reason, amount_micros, changes, .. } = entry;
        balance_micros = balance_micros.saturating_add(amount_micros);
        if position >= first {
            let reason = if is_bound { String::new() } else { reason };
            let change = |FieldChange { field, before, after, .. }| v1::FieldChange { field, before, after };
            let changes = changes.into_iter().map(change).collect();
            page.push(v1::JournalEntry { id, event, at_ms, author, reason, amount_micros, balance_micros, changes });
        }
    }
    let next_page_token = if has_more { (first + size).to_string() } else { String::new() };
    Ok(v1::ListJournalResponse { entries: page, next_page_token, missing_times })
}

/// The times whose entries an owner's journal may lack.
#[boxed]
pub(super) async fn read_missing_times(
    management: &Management,
    owner: &str,
    deadline: Instant,
) -> Result<Vec<v1::MissingTime>, ApiError> {
    let (_, entries) = management.accounts.account(owner, Some(0), deadline).await?;
    let lost = management.accounts.journal(Vec::new(), deadline).await?.lost;
    Ok(missing_times(&entries, lost))
}

/// Joins what the shards have noted about the same restore or recovery, and adds the time before the account.
fn missing_times(entries: &[AccountEntry], lost: Vec<LostTime>) -> Vec<v1::MissingTime> {
    let mut by_start: BTreeMap<u64, u64> = BTreeMap::new();
    for LostTime { from_ms, until_ms, .. } in lost {
        let known_ms = by_start.entry(from_ms.max(1)).or_default();
        *known_ms = until_ms.max(*known_ms);
    }
    let mut times: Vec<v1::MissingTime> = Vec::new();
    for (from_ms, until_ms) in by_start {
        match times.last_mut() {
            Some(last) if from_ms <= last.until_ms => last.until_ms = last.until_ms.max(until_ms),
            _ => times.push(v1::MissingTime { from_ms, until_ms }),
        }
    }
    let began_ms = lacks_payments_until_ms(entries);
    times.extend(began_ms.map(|until_ms| v1::MissingTime { from_ms: 0, until_ms }));
    times
}
