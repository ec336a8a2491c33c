//! Linearizable reads of a shard's local replica.
//!
//! A replica becomes empty when it is removed, and the shard may return to this node with a new one at any time. A reader
//! must therefore check afterwards that it has read the very replica that was confirmed.

use std::sync::Arc;

use andante_macros::boxed;
use tokio::time::Instant;

use super::{Host, error::ProposeError};
use crate::ShardId;

/// A replica that had applied everything that was acknowledged before a read began.
#[derive(Debug, Clone)]
pub struct Confirmed {
    /// Its shard.
    pub shard: ShardId,
    opening: Arc<()>,
}

impl Host {
    /// Returns once this node's replica has applied everything that any node acknowledged before the call. A read of it is
    /// then linearizable if [`Host::still_has`] holds afterwards. It uses ReadIndex, so that no clock is involved, and the
    /// leader may be on another node.
    ///
    /// # Errors
    /// As [`Host::propose`], never `Unknown`; `NotLeader` if there is no replica here.
    #[boxed]
    pub async fn read_index(&self, shard: ShardId, deadline: Instant) -> Result<Confirmed, ProposeError> {
        let opening = self.group(shard).ok_or(ProposeError::NotLeader { leader: None })?.opening.clone();
        self.shared.read_index(shard.group(), deadline).await?;
        let confirmed = Confirmed { shard, opening };
        if !self.still_has(&confirmed) {
            return Err(ProposeError::Unavailable("the replica was removed during the read"));
        }
        Ok(confirmed)
    }

    /// Whether a replica has stayed open since its confirmation.
    pub fn still_has(&self, confirmed: &Confirmed) -> bool {
        self.group(confirmed.shard).is_some_and(|group| Arc::ptr_eq(&group.opening, &confirmed.opening))
    }
}
