//! The chore with which the leader of the first shard brings the accounts up to date after an upgrade or a recovery.

use std::{pin::pin, sync::Arc};

use andante_base::{blocked::pause_of, work::Job};
use tokio::time::Instant;

use crate::{
    Management,
    accounts::{self, WAIT_MAX},
    chores::{Chore, cause_of},
    error::ApiError,
    requests::resume::resume,
};

pub(crate) struct Migration {
    management: Arc<Management>,
    /// The revision of the directory's records up to which all owners have an account.
    migrated: Option<u64>,
}

impl Chore for Migration {
    const NAME: &str = "account_migration";
    const WHAT: &str = "bringing the accounts up to date";

    fn new(management: Arc<Management>) -> Self {
        Self { management, migrated: None }
    }

    async fn round(&mut self, job: &Arc<Job>) -> Result<(), String> {
        if !self.management.does_upkeep() {
            return Ok(());
        }
        job.run(pin!(self.resume_and_repair())).await.map_err(cause_of)
    }
}

impl Migration {
    /// Resumes a cluster whose recovery the operator has confirmed, and repairs the accounts.
    async fn resume_and_repair(&mut self) -> Result<(), ApiError> {
        if pause_of(&self.management.accounts.directory()).is_confirmed {
            // A call that runs out of time is continued in the next round.
            resume(&self.management, Instant::now() + WAIT_MAX).await?;
        }
        accounts::repair(&self.management, &mut self.migrated).await
    }
}
