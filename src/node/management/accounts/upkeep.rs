//! The work on accounts that no caller waits for. Every node keeps its copy of them up to date. The leader of the first shard
//! also moves owners out of the directory, and makes the directory follow their suspensions.

use std::sync::Arc;

use andante_actor::shard::Role;
use andante_api::v1::BlockedTrack;
use andante_base::{
    blocked::{BlockError, SUSPENSION},
    owners::{self, DEFAULTS},
    records::{OwnerRecord, Suspension},
};
use andante_cluster::ShardId;
use futures::StreamExt as _;
use tokio::time::{Duration, Instant, sleep};

use super::{Accounts, Target};
use crate::{
    Management, SHARDS_AT_ONCE,
    error::ApiError,
    shard_client::{ShardClient, unavailable},
};

/// The pause between two looks at the shards.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest wait for a step that concerns one owner or one shard.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);

impl Management {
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

    pub(crate) fn does_upkeep(&self) -> bool {
        let leads =
            |shard: &Arc<andante_actor::shard::Shard>| shard.role() == Role::Leading && !shard.book().is_restoring();
        self.topology.shards.get(ShardId(0)).is_some_and(leads)
    }
}

/// Keeps this node's copy of the accounts up to date. It reads a shard on another node only if its stamp has moved.
pub(crate) async fn follow_shards(accounts: Arc<Accounts>) {
    let follow = async |shard: ShardId| {
        let known_stamp = accounts.known.read().stamps.get(&shard).copied();
        // A replica that is behind only reports a change later, but the first copy must be whole.
        if known_stamp.is_none() || !accounts.topology.host.has_replica(shard) {
            let received_stamp = accounts.topology.stamps(shard).map(|stamps| stamps.accounts);
            let is_current = known_stamp.zip(received_stamp).is_some_and(|(known, received)| known >= received);
            if !is_current {
                drop(accounts.read_changes(shard, Instant::now() + PAUSE).await);
            }
            return;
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

/// Moves owners out of the directory, and makes the directory follow their suspensions. `migrated` is the revision of the
/// directory's records up to which all owners have an account.
pub(crate) async fn repair(management: &Management, migrated: &mut Option<u64>) -> Result<(), ApiError> {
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
