//! Refuses a new owner whose name differs from a known one only in case. It would escape the known owner's terms and credit.

use std::collections::{BTreeMap, BTreeSet};

use andante_base::{
    owners::{self, DEFAULTS},
    work::checkpoint,
};
use andante_cluster::ShardId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{Management, OPTIONAL_WAIT, ReadError, error::ApiError, shard_client::part_of};

/// The names that the latest search has found. A search reads the whole catalog, which a known name does not need.
#[derive(Default)]
pub(crate) struct OwnerNames(Mutex<BTreeSet<String>>);

/// Checks the names of one call, which searches at most once. By default it also compares the call's new names with each other.
#[derive(Default)]
pub(crate) struct Spelling {
    by_lowercase: tokio::sync::Mutex<Option<BTreeMap<String, String>>>,
    ignores_new_names: bool,
}

impl Spelling {
    /// The check for a catalogue, whose many rights owners may never book anything.
    pub(crate) fn of_known_owners() -> Self {
        Self { ignores_new_names: true, ..Self::default() }
    }

    /// `name` is in its normal form, and `field` is where the request has it.
    pub(crate) async fn check(
        &self,
        management: &Management,
        field: &str,
        name: &str,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let is_known = || management.owner_names.0.lock().contains(name);
        if name == DEFAULTS || is_known() || management.accounts.record(name).is_set_up() {
            return Ok(());
        }
        let mut searched = self.by_lowercase.lock().await;
        if searched.is_none() {
            // A shard that does not answer must not stop the bookings of other shards, so this node's copy will then do.
            let _ = management.accounts.catch_up_all(part_of(deadline).min(Instant::now() + OPTIONAL_WAIT)).await;
            let names = management.owner_names(true).await;
            *searched = Some(names.iter().map(|name| (name.to_lowercase(), name.clone())).collect());
            *management.owner_names.0.lock() = names;
        }
        let by_lowercase = searched.get_or_insert_default();
        if self.ignores_new_names && !by_lowercase.contains_key(&name.to_lowercase()) {
            return Ok(());
        }
        let known = by_lowercase.entry(name.to_lowercase()).or_insert_with(|| name.to_owned());
        if known == name || is_known() {
            return Ok(());
        }
        let why =
            format!("{name:?} differs only in case from the known owner {known:?}. Use that spelling, or another name");
        Err(ApiError::invalid(field, why))
    }
}

impl Management {
    /// Refuses the name in a request's field `owner` if it is a known owner's name in another case.
    pub(crate) async fn check_spelling(&self, name: &str, deadline: Instant) -> Result<(), ApiError> {
        Box::pin(Spelling::default().check(self, "owner", name, deadline)).await
    }

    /// An owner that has terms, credit or a suspension, if there is one.
    ///
    /// # Errors
    /// A shard does not answer.
    pub async fn any_owner(&self, deadline: Instant) -> Result<Option<String>, ReadError> {
        self.accounts.catch_up_all(deadline).await?;
        Ok(self.owner_names(false).await.pop_first())
    }

    /// The names of the owners that have terms, credit or a suspension. With `all`, also those that only have a campaign, a
    /// closed month, an access token or a group of the sign-on.
    pub(crate) async fn owner_names(&self, all: bool) -> BTreeSet<String> {
        let mut found = self.blocked.suspended_owners(|_| true);
        self.accounts.for_each_record(|record| {
            if record.is_set_up() || all && record.closed_until_day > 0 {
                found.push(record.name.clone());
            }
        });
        let mut names = BTreeSet::new();
        let mut add = |name: &str| {
            let name = owners::normal(name);
            if name != DEFAULTS && !names.contains(&*name) {
                names.insert(name.into_owned());
            }
        };
        if all {
            found.extend(self.access.bound_owners());
            for shard in (0..self.shards.shard_count()).map(ShardId) {
                for settings in self.topology.catalog.settings(shard) {
                    checkpoint().await;
                    add(&settings.owner);
                }
            }
        }
        for name in found {
            checkpoint().await;
            add(&name);
        }
        names
    }
}
