//! The work on accounts that no caller waits for. Every node keeps its copy of them up to date. The leader of the first shard
//! also moves owners out of the directory, makes the directory follow their suspensions, and closes final months.
//!
//! Each round compares what is there with what should be there, so no crash and no change of the leader loses a step.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

use andante_actor::shard::Role;
use andante_api::v1::BlockedTrack;
use andante_base::{
    blocked::{BlockError, SUSPENSION},
    calendar,
    owners::{self, DEFAULTS},
    records::{OwnerRecord, Suspension},
    work::{Job, Tenant, checkpoint},
};
use andante_campaign::{
    day::{DAY_MS, HOUR_MS},
    statement,
};
use andante_cluster::ShardId;
use andante_router::peer::v1::{Days, ReadReport};
use andante_rules::account::{Edit, MONTHS_KEY};
use futures::StreamExt as _;
use tokio::time::{Duration, Instant, sleep};

use super::{
    Accounts, Target,
    months::{by_owner, first_open_day},
};
use crate::{
    Management, SHARDS_AT_ONCE,
    counts::FIRST_DAY,
    requests::error::ApiError,
    shard_client::{ShardClient, unavailable},
};

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest wait for a step that concerns one owner or one shard, and for a report about all owners.
const WAIT_MAX: Duration = Duration::from_secs(10);
const REPORT_WAIT_MAX: Duration = Duration::from_secs(300);
/// The first wait before closing is tried again, after a failure or while a shard has not ended a late window yet.
const RETRY_MS: u64 = 200;
/// Finding the owners to close reads every history, so that happens at most this often.
const SEARCH_EVERY_MS: u64 = HOUR_MS;

impl Management {
    /// Starts the tasks of this file.
    pub(crate) fn keep_accounts(self: &Arc<Self>) -> [tokio::task::JoinHandle<()>; 3] {
        let tasks = self.host().tasks();
        [
            tasks.vital("account_copies", follow_shards(self.accounts.clone())),
            tasks.vital("account_migration", repair(self.clone())),
            tasks.vital("month_closing", close_final_months(self.clone())),
        ]
    }

    /// Makes the directory agree with an owner's suspension.
    pub(crate) async fn publish_suspension(
        &self,
        owner: &str,
        suspension: Suspension,
        deadline: Instant,
    ) -> Result<(), BlockError> {
        let Suspension { is_suspended, reason, author, at_ms } = suspension;
        if is_suspended {
            let track_id = SUSPENSION.to_owned();
            let owner = owner.to_owned();
            let block = BlockedTrack { track_id, reason, author, blocked_ms: at_ms, owner, locked: false };
            return self.blocked.block(&[block], deadline).await;
        }
        match self.blocked.unblock(owner, SUSPENSION, true, deadline).await {
            Ok(_) | Err(BlockError::NotBlocked) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn does_upkeep(&self) -> bool {
        let leads =
            |shard: &Arc<andante_actor::shard::Shard>| shard.role() == Role::Leading && !shard.book().is_restoring();
        self.has_accounts() && self.topology.shards.get(ShardId(0)).is_some_and(leads)
    }

    fn upkeep_job(&self) -> Arc<Job> {
        Job::new(self.register.workload.clone(), Tenant::OPERATOR, true)
    }
}

async fn follow_shards(accounts: Arc<Accounts>) {
    let follow = async |shard: ShardId| {
        // A replica that is behind only reports a change later, but the first copy must be whole.
        if !(accounts.known.read().stamps.contains_key(&shard) && accounts.topology.host.has_replica(shard)) {
            return drop(accounts.read_changes(shard, Instant::now() + PAUSE).await);
        }
        let mut next = Some(accounts.changes_query(shard));
        while let Some(query) = next
            && let Some(part) = accounts.accounts_here(&query).await
        {
            accounts.learn_changes(shard, &part);
            next = part.next;
        }
    };
    loop {
        sleep(PAUSE).await;
        if accounts.are_used() {
            let shards = (0..accounts.shards.shard_count()).map(ShardId);
            ShardClient::fan_out(shards, SHARDS_AT_ONCE, &follow).collect::<()>().await;
        } else if accounts.topology.shards.iter().any(|shard| shard.book().account_count() > 0) {
            // A recovery can leave a directory that does not know of the accounts.
            let announced = owners::announce_accounts(&accounts.topology.host, Instant::now() + WAIT_MAX).await;
            announced.unwrap_or_else(|error| tracing::debug!(%error, "the accounts could not be announced"));
        }
    }
}

async fn repair(management: Arc<Management>) {
    let job = management.upkeep_job();
    // The revision of the directory's records up to which all owners have an account.
    let mut migrated = None;
    loop {
        sleep(PAUSE).await;
        if management.does_upkeep()
            && let Err(error) = job.run(pin!(repair_round(&management, &mut migrated))).await
        {
            tracing::debug!(?error, "the accounts could not be brought up to date");
        }
    }
}

async fn repair_round(management: &Management, migrated: &mut Option<u64>) -> Result<(), ApiError> {
    let accounts = &management.accounts;
    let directory = accounts.directory();
    let revision = Some(owners::revision(&directory));
    let mut moving = management.blocked.suspended_owners(|owner| !accounts.known.read().records.contains_key(owner));
    if *migrated != revision {
        let has_moved =
            |record: &OwnerRecord| record.name == DEFAULTS || !record.is_set_up() && record.payments.is_empty();
        moving.extend(owners::records(&directory).filter(|record| !has_moved(record)).map(|record| record.name));
    }
    moving.retain(|owner| !accounts.known.read().records.contains_key(owner));
    moving.sort();
    for owner in moving {
        Box::pin(management.begin_edit(Target::of(&owner), Instant::now() + WAIT_MAX)).await?;
    }
    *migrated = revision;

    let differs = |(owner, is_suspended): &(&String, &bool)| management.blocked.is_suspended(owner) != **is_suspended;
    let differing: Vec<String> =
        accounts.known.read().suspensions.iter().filter(differs).map(|(owner, _)| owner.clone()).collect();
    for owner in differing {
        let deadline = Instant::now() + WAIT_MAX;
        if let Some(suspension) = management.current_record(&owner, deadline).await?.suspension {
            let published = Box::pin(management.publish_suspension(&owner, suspension, deadline)).await;
            published.map_err(|error| unavailable(error.to_string()))?;
        }
    }
    Ok(())
}

async fn close_final_months(management: Arc<Management>) {
    let job = management.upkeep_job();
    // The times between which nothing is to do. A clock that is corrected can fall below them.
    let mut idle_ms = 0..0;
    // When the owners whose last month is not final yet are due.
    let mut waiting: BTreeMap<String, u64> = BTreeMap::new();
    let mut retry_ms = RETRY_MS;
    loop {
        sleep(PAUSE).await;
        let Some(now_ms) = management.closing_ms().filter(|_| management.does_upkeep()) else { continue };
        if idle_ms.contains(&now_ms) {
            continue;
        }
        let next_ms = job.run(pin!(closing_round(&management, now_ms, &mut waiting))).await.unwrap_or_else(|error| {
            tracing::debug!(?error, "the final months could not be closed");
            now_ms
        });
        retry_ms = if next_ms > now_ms { RETRY_MS } else { (2 * retry_ms).min(SEARCH_EVERY_MS / 6) };
        idle_ms = now_ms.saturating_sub(DAY_MS)..next_ms.max(now_ms + retry_ms);
    }
}

/// Closes the final months of all owners. Returns when the next round is due.
async fn closing_round(
    management: &Management,
    now_ms: u64,
    waiting: &mut BTreeMap<String, u64>,
) -> Result<u64, ApiError> {
    management.accounts.catch_up_all(Instant::now() + WAIT_MAX).await?;
    Box::pin(reopen_future_months(management)).await?;
    let until = first_open_day(now_ms);
    let mut next_ms = statement::finality(*calendar::month(until).end(), 0, now_ms).from_ms;
    let Some(last) = until.checked_sub(1).filter(|last| *last >= FIRST_DAY) else { return Ok(next_ms) };
    let query =
        ReadReport { days: Some(Days { first: FIRST_DAY, last }), by_owner: true, now_ms, ..ReadReport::default() };
    let report = management.reports.report(query, Instant::now() + REPORT_WAIT_MAX).await?;
    let finality = statement::finality(last, report.summary.unwrap_or_default().final_from_ms, now_ms);
    if !finality.is_final {
        next_ms = next_ms.min(finality.from_ms);
    }
    waiting.retain(|_, due_ms| *due_ms > now_ms);
    let mut failure = None;
    for spellings in by_owner(report.rows.into_iter().map(|row| row.owner)) {
        checkpoint().await;
        let owner = &spellings[0];
        if waiting.contains_key(owner) || management.accounts.record(owner).closed_until_day >= until {
            continue;
        }
        match Box::pin(management.close_months(&spellings, now_ms, Instant::now() + WAIT_MAX)).await {
            Ok(due_ms) => waiting.extend(due_ms.map(|due_ms| (owner.clone(), due_ms))),
            Err(error @ ApiError::Read(_)) => return Err(error),
            // One full account must not hold up the others.
            Err(error) => failure = Some(error),
        }
    }
    let first_due_ms = waiting.values().min().map_or(u64::MAX, |due_ms| (*due_ms).max(now_ms + SEARCH_EVERY_MS));
    failure.map_or(Ok(next_ms.min(first_due_ms)), Err)
}

/// Reopens the months that were closed by a clock which an operator has since set back.
async fn reopen_future_months(management: &Management) -> Result<(), ApiError> {
    // A clock that is merely behind does not lower the measured time.
    let clock = &management.topology.clock;
    let latest_ms = clock.agreed_ms().max(clock.measured_ms().unwrap_or(0));
    let from_day = first_open_day(latest_ms + DAY_MS);
    let is_ahead = |record: &OwnerRecord| record.closed_until_day > from_day;
    for record in management.accounts.page("", usize::MAX, is_ahead) {
        let reopen = |edit: &mut Edit| {
            edit.reopen_months(from_day);
            Ok::<_, ApiError>(())
        };
        let target = Target { key: Some(MONTHS_KEY), ..Target::of(&record.name) };
        management.change_account(target, Instant::now() + WAIT_MAX, &reopen).await?;
        tracing::warn!(owner = record.name, "months that lie in the future were reopened");
    }
    Ok(())
}
