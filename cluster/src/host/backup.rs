//! What backups need of a node: a consistent read of a shard's machine, its committed commands, and a new incarnation
//! after a restore.

use std::io;

use andante_macros::boxed;
use bytes::Bytes;
use openraft::{EntryPayload, storage::RaftLogReader as _};
use tokio::time::Instant;

use super::{
    Host, NO_REPLICA,
    error::{ProposeError, SettingError},
};
use crate::{
    ShardId,
    proto::{self, RaiseIncarnation, directory_command, directory_reply},
    raft::{
        codec::{log_id_from_proto, log_id_to_proto},
        log::GroupLog,
        types::LogId,
    },
};

/// Identifies an entry of a shard's log.
pub type LogPosition = proto::LogId;

/// Consecutive committed entries of a shard's log.
#[derive(Debug, Clone, PartialEq)]
pub struct LogPart {
    /// The commands among the entries, each with its index.
    pub commands: Vec<(u64, Bytes)>,
    /// The last entry.
    pub last: LogPosition,
    /// Whether the replica has applied later entries.
    pub has_more: bool,
}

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

    /// Reads about a megabyte of the entries that the local replica has applied after a position. Without a position, it
    /// only returns the last of them. The result is `None` if the log does not continue from that position, because it
    /// was purged, or because a recovery or an old copy has replaced its end.
    ///
    /// # Errors
    /// As [`Host::read_index`].
    #[boxed]
    pub async fn read_log(
        &self,
        shard: ShardId,
        after: Option<LogPosition>,
        deadline: Instant,
    ) -> Result<Option<LogPart>, ProposeError> {
        let confirmed = self.read_index(shard, deadline).await?;
        let group = self.group(shard).ok_or(NO_REPLICA)?;
        let applied = group.replica.applied().last.ok_or(NO_REPLICA)?;
        let after = after.as_ref().map_or(applied, log_id_from_proto);
        let part = read_after(group.log.clone(), after, applied).await;
        if !self.still_has(&confirmed) {
            return Err(NO_REPLICA);
        }
        part.map_err(|error| {
            tracing::debug!(%shard, %error, "the log could not be read for the archive");
            ProposeError::Unavailable("the log was purged during the read, or cannot be read")
        })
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

async fn read_after(mut log: GroupLog, after: LogId, applied: LogId) -> io::Result<Option<LogPart>> {
    let mut commands = Vec::new();
    let mut last = after;
    if after != applied {
        if after.index >= applied.index || !has_entry(&mut log, after).await? {
            return Ok(None);
        }
        for entry in log.limited_get_log_entries(after.index + 1, applied.index + 1).await? {
            if entry.log_id.index != last.index + 1 {
                return Err(io::Error::other("an entry is missing"));
            }
            last = entry.log_id;
            if let EntryPayload::Normal(command) = entry.payload {
                commands.push((last.index, command.0));
            }
        }
    }
    Ok(Some(LogPart { commands, last: log_id_to_proto(&last), has_more: last != applied }))
}

/// Whether the log has this very entry, or has purged up to exactly that one.
async fn has_entry(log: &mut GroupLog, id: LogId) -> io::Result<bool> {
    if let Some(purged) = log.purged()
        && purged.index >= id.index
    {
        return Ok(purged == id);
    }
    let entries = log.try_get_log_entries(id.index..=id.index).await?;
    Ok(entries.first().is_some_and(|entry| entry.log_id == id))
}
