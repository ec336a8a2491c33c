//! Changes an owner's account.

use std::collections::BTreeSet;

use andante_base::{
    feature,
    owners::{self, RecordError},
    records::{OwnerRecord, Suspension},
};
use andante_campaign::{
    day::DAY_MS,
    proto::{Account, AccountChange, Refusal, command::Kind},
};
use andante_cluster::host::SettingError;
use andante_rules::account::Edit;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use tokio::time::Instant;

use super::record_of;
use crate::{
    Management, ReadError, WriteError,
    error::ApiError,
    shard_client::{RETRY, RETRY_AFTER_MS, pause},
};

/// Concurrent changes of accounts share the disk syncs of their shards.
const LABELS_AT_ONCE: usize = 32;
/// The attempts to change an account that others are changing too.
const TRIES: u32 = 32;

/// Who changes which account.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    /// The owner's name in its normal form.
    pub(crate) owner: &'a str,
    /// The author of the new entries.
    pub(crate) author: &'a str,
    /// The key of the earlier entries that the change needs.
    pub(crate) key: Option<u64>,
}

impl<'a> Target<'a> {
    /// A change by the cluster itself, which needs no earlier entries.
    pub(crate) fn of(owner: &'a str) -> Self {
        Self { owner, author: "", key: None }
    }
}

fn unchanged(error: impl std::fmt::Display) -> WriteError {
    WriteError::Unavailable { reason: error.to_string(), retry_after_ms: RETRY_AFTER_MS }
}

impl Management {
    /// An owner's record as of now. An owner that has not moved into an account yet still has that of the directory.
    pub(crate) async fn current_record(&self, owner: &str, deadline: Instant) -> Result<OwnerRecord, ReadError> {
        let account =
            if self.accounts.are_used() { self.accounts.account(owner, None, deadline).await?.0 } else { None };
        Ok(account.as_ref().map_or_else(|| owners::record(&self.accounts.directory(), owner), record_of))
    }

    /// Changes an account. `change` runs again if another change came first, and nothing is written if it fails.
    pub(crate) async fn change_account<T: Send, E>(
        &self,
        target: Target<'_>,
        deadline: Instant,
        change: &(dyn Fn(&mut Edit) -> Result<T, E> + Sync),
    ) -> Result<T, E>
    where
        E: From<WriteError> + Send,
    {
        let mut backoff = RETRY;
        for _ in 0..TRIES {
            let (account, mut edit) = Box::pin(self.begin_edit(target, deadline)).await?;
            let before = edit.record.clone();
            let result = change(&mut edit)?;
            let is_same = edit.record == before && edit.entries.is_empty() && edit.statement.is_none();
            if is_same || Box::pin(self.write_edit(target, &account, edit, deadline)).await? {
                return Ok(result);
            }
            if !pause(&mut backoff, deadline).await {
                break;
            }
        }
        Err(unchanged("other changes of the owner's account kept interfering").into())
    }

    /// Gives an owner with an access token or a sign-on group what every label must have, unless it has that. The limit is
    /// in the label's own account, because a default limit would also bind staff who book for other owners.
    pub(crate) async fn begin_as_label(&self, owner: &str, deadline: Instant) -> Result<(), ApiError> {
        if self.cluster_settings().restrict_labels { self.restrict(owner, deadline).await } else { Ok(()) }
    }

    /// Does the same for all labels, even before the cluster restricts them. A repeated call continues with the rest.
    pub async fn restrict_all_labels(&self, deadline: Instant) -> Result<(), ApiError> {
        ApiError::unless_level(self.shards.feature_level(), feature::SAFE_DEFAULTS, "restricted labels")?;
        let labels = stream::iter(BTreeSet::from_iter(self.access.bound_owners())).map(Ok);
        labels
            .try_for_each_concurrent(LABELS_AT_ONCE, |label| async move { self.restrict(&label, deadline).await })
            .await
    }

    async fn restrict(&self, owner: &str, deadline: Instant) -> Result<(), ApiError> {
        let record = self.accounts.record(owner);
        let default_limit_micros = self.default_limit_micros();
        if record.terms.is_some() && record.limit_micros.or(default_limit_micros).is_some() {
            return Ok(());
        }
        let begin = |edit: &mut Edit| {
            edit.begin_as_label(default_limit_micros);
            Ok(())
        };
        match Box::pin(self.change_account(Target::of(&record.name), deadline, &begin)).await {
            // What the caller has asked for is surely not done.
            Err(ApiError::Write(error @ WriteError::Unknown)) => Err(unchanged(error).into()),
            result => result,
        }
    }

    /// Changes the default terms, which are in the directory.
    pub(crate) async fn change_defaults<T: Send, E: From<SettingError> + From<RecordError> + Send>(
        &self,
        deadline: Instant,
        change: &(dyn Fn(&mut Edit) -> Result<T, E> + Sync),
    ) -> Result<T, E> {
        let change = |record: &mut OwnerRecord| {
            let mut edit = Edit { record: record.clone(), ..Edit::default() };
            let result = change(&mut edit)?;
            *record = edit.record;
            Ok(result)
        };
        Box::pin(owners::change_defaults(self.host(), deadline, change)).await
    }

    /// Reads an account. If the directory has a record or a suspension of an owner without one, it creates the account.
    pub(super) async fn begin_edit(
        &self,
        target: Target<'_>,
        deadline: Instant,
    ) -> Result<(Account, Edit), WriteError> {
        Box::pin(owners::announce_accounts(self.host(), deadline)).await.map_err(unchanged)?;
        for _ in 0..TRIES {
            let (account, earlier) =
                self.accounts.account(target.owner, target.key, deadline).await.map_err(unchanged)?;
            if let Some(account) = account {
                let edit = Edit { record: record_of(&account), earlier, ..Edit::default() };
                return Ok((account, edit));
            }
            let edit = self.first_edit(target.owner, deadline).await.map_err(unchanged)?;
            if edit.entries.is_empty() {
                return Ok((Account::default(), edit));
            }
            // The caller's own change has not been made, whatever has become of this one.
            self.write_edit(Target::of(target.owner), &Account::default(), edit, deadline).await.map_err(unchanged)?;
        }
        Err(unchanged("the owner's account could not be created"))
    }

    /// The state with which an owner's account begins.
    async fn first_edit(&self, owner: &str, deadline: Instant) -> Result<Edit, ReadError> {
        let old = owners::record(&self.accounts.directory(), owner);
        let OwnerRecord { name, stamp, spellings, .. } = old.clone();
        let mut edit =
            Edit { record: OwnerRecord { name, stamp, spellings, ..OwnerRecord::default() }, ..Edit::default() };
        let now_ms = self.verified_ms(deadline).await?;
        let has_limit = old.credit_limit_micros.is_some();
        let owed = if has_limit { self.owed(&old, 0, now_ms, deadline).await?.days } else { Vec::new() };
        // The default terms stay in the directory.
        if owner != owners::DEFAULTS {
            edit.migrate(&old, &owed, (now_ms / DAY_MS) as u32);
        }
        if let Some(block) = self.blocked.suspension(owner) {
            let suspension =
                Suspension { is_suspended: true, reason: block.reason, author: block.author, at_ms: block.blocked_ms };
            edit.set_suspension(suspension, true);
        }
        Ok(edit)
    }

    /// Returns false if another change came first.
    async fn write_edit(
        &self,
        target: Target<'_>,
        read: &Account,
        edit: Edit,
        deadline: Instant,
    ) -> Result<bool, WriteError> {
        let Edit { record, mut entries, statement, .. } = edit;
        let now_ms = self.agreed_ms();
        for (number, entry) in (read.entries + 1..).zip(&mut entries) {
            if entry.at_ms == 0 {
                entry.at_ms = now_ms;
                entry.author = target.author.to_owned();
            }
            if entry.id.is_empty() {
                entry.id = format!("{}-{number}", entry.event);
            }
        }
        let change = AccountChange {
            owner: target.owner.to_owned(),
            version: read.version,
            id: self.random_id(),
            closed_until_day: record.closed_until_day,
            state: record.encode_to_vec(),
            entries,
            statement,
            now_ms,
        };
        match self.shards.write(self.accounts.shard_of(target.owner), Kind::Account(change), "account", deadline).await
        {
            Ok(reply) => {
                reply.account.inspect(|account| self.accounts.known.write().learn(account));
                Ok(true)
            }
            Err(WriteError::Refused { refusal: Refusal::StaleRevision, .. }) => Ok(false),
            Err(WriteError::Refused { refusal: Refusal::ShardFull, detail, .. }) => {
                Err(WriteError::Full { reason: detail })
            }
            Err(error) => Err(error),
        }
    }
}
