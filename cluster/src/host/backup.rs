//! What backups need of a node: a consistent read of a shard's machine, and a new incarnation after a restore.

use andante_macros::boxed;
use tokio::time::Instant;

use super::{
    Host, NO_REPLICA,
    error::{ProposeError, SettingError},
};
use crate::{
    ShardId,
    proto::{RaiseIncarnation, directory_command, directory_reply},
};

impl Host {
    /// Runs `read` between two applies of the shard's machine on this node; returns the index applied last (`None`:
    /// nothing yet) and the result. All commands of the shard wait meanwhile: take a cheap copy and return.
    ///
    /// # Errors
    /// [`ProposeError::Unavailable`] without a replica here, [`ProposeError::Stopping`] if the machine is broken.
    pub async fn between_applies<T: Send + 'static>(
        &self,
        shard: ShardId,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(Option<u64>, T), ProposeError> {
        let group = self.group(shard).ok_or(NO_REPLICA)?;
        let result = self.shared.stores.blocking.call(move || group.replica.between_applies(read)).await;
        result.and_then(Result::ok).ok_or(ProposeError::Stopping)
    }

    /// Raises the cluster's incarnation to this one; a higher one stays. Other nodes see it a moment later.
    ///
    /// # Errors
    /// See [`SettingError`]; never `Mismatch`. Safe to repeat.
    #[boxed]
    pub async fn raise_incarnation(&self, incarnation: u64, deadline: Instant) -> Result<(), SettingError> {
        let raise = directory_command::Command::RaiseIncarnation(RaiseIncarnation { incarnation });
        match self.shared.tell_directory(raise, deadline).await? {
            directory_reply::Reply::Done(_) => Ok(()),
            directory_reply::Reply::Mismatch(mismatch) => Err(SettingError::Mismatch { revision: mismatch.revision }),
            directory_reply::Reply::Refused(why) => Err(SettingError::Refused(why)),
        }
    }
}
