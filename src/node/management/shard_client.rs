//! Reaches the shards from any node. It reads at their leaders, proposes to their logs, and fans out over many of them.

use std::{sync::Arc, vec::IntoIter};

use andante_base::{feature, work::Refused};
use andante_campaign::{
    proto::{self, command::Kind},
    token::campaign_key,
};
use andante_cluster::{
    ShardId,
    env::Backoff,
    host::{Confirmed, ProposeError},
};
use andante_machine::mutant;
use andante_router::{
    peer::{CallError, v1},
    topology::Topology,
};
use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::BoxFuture,
    stream::{self, BufferUnordered, Iter},
};
use prost::Message as _;
use tokio::time::{Duration, Instant};

use super::{Read, ReadError, WriteError};

/// The shards that one call reads or changes at the same time.
pub const SHARDS_AT_ONCE: usize = 16;
/// The same for work that goes through all campaigns of a shard, and holds the result in memory.
pub const SCANS_AT_ONCE: usize = 4;
/// Between two tries: an election takes about a second.
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));
/// One try may take the time left divided by this: if a leader hangs, there is time for another one.
const TRY_PART: u32 = 2;
/// Clients may retry after this time if there was no leader.
pub(super) const RETRY_AFTER_MS: u64 = 200;

/// Reads from shards and proposes commands to them, on this node or on another one.
#[derive(Clone)]
pub(crate) struct ShardClient {
    pub(super) topology: Arc<Topology>,
}

impl ShardClient {
    pub(super) fn shard_count(&self) -> u32 {
        self.topology.shards.count() as u32
    }

    /// Does some work for each of several shards, `at_once` of them at the same time. Results come as they are ready.
    pub(super) fn fan_out<S, W: Future>(
        shards: impl IntoIterator<Item = S>,
        at_once: usize,
        work: impl FnMut(S) -> W,
    ) -> BufferUnordered<Iter<IntoIter<W>>> {
        stream::iter(Vec::from_iter(shards.into_iter().map(work))).buffer_unordered(at_once)
    }

    pub(super) fn shard_of(&self, name: &str) -> ShardId {
        self.topology.host.shard_of(campaign_key(name))
    }

    /// Reads a part of a shard at its leader. `here` reads the local replica, and `of` takes the part from a reply.
    pub(super) async fn read_part<T>(
        &self,
        shard: u32,
        read: Read,
        here: BoxFuture<'_, Option<T>>,
        of: fn(v1::ReadCampaignsResponse) -> Option<T>,
        deadline: Instant,
    ) -> Result<T, ReadError> {
        let remote = |response| Some(of(response));
        // Without a reply from another node, the local replica has been confirmed.
        let part = match Box::pin(self.read_with_source(ShardId(shard), &read, deadline, || None, remote)).await? {
            (Some(remote), _) => remote,
            (None, confirmed) => here.await.filter(|_| confirmed.is_none_or(|it| self.topology.host.still_has(&it))),
        };
        part.ok_or_else(|| unavailable(format!("shard {shard} was moved during the read")))
    }

    /// Reads at the leader, or else from the local replica; retries until the deadline.
    pub(super) async fn read_one<T>(
        &self,
        shard: ShardId,
        read: &Read,
        deadline: Instant,
        local: impl Fn() -> Option<T>,
        remote: impl Fn(v1::ReadCampaignsResponse) -> Option<T>,
    ) -> Result<Option<T>, ReadError> {
        Ok(self.read_with_source(shard, read, deadline, local, remote).await?.0)
    }

    /// Like [`Self::read_one`]. If it has read the local replica, it also returns that replica's confirmation.
    async fn read_with_source<T>(
        &self,
        shard: ShardId,
        read: &Read,
        deadline: Instant,
        local: impl Fn() -> Option<T>,
        remote: impl Fn(v1::ReadCampaignsResponse) -> Option<T>,
    ) -> Result<(Option<T>, Option<Confirmed>), ReadError> {
        if mutant!(ReadWithoutReadIndex) && self.topology.host.has_replica(shard) {
            return Ok((local(), None));
        }
        let mut backoff = RETRY;
        let mut why = String::from("no leader is known");
        let mut named_leader = None;
        // A replica that is removed after its confirmation is empty, which must not pass for an answer.
        let local = |confirmed: Confirmed| {
            let found = local();
            self.topology.host.still_has(&confirmed).then_some((found, Some(confirmed)))
        };
        loop {
            let leader = named_leader.take().or_else(|| self.topology.shards.leader(shard));
            let until = part_of(deadline);
            match leader {
                Some(leader) if leader == self.topology.me => match self.confirmed(shard, until).await {
                    Ok(confirmed) => match local(confirmed) {
                        Some(found) => return Ok(found),
                        None => why = "the replica was removed during the read".to_owned(),
                    },
                    Err(error) => why = error.to_string(),
                },
                Some(leader) => match self.topology.links.read(leader, read.to_wire(), until).await {
                    Ok(response) => match response.silent.first() {
                        None => return Ok((remote(response), None)),
                        Some(unanswered) => {
                            named_leader = Some(unanswered.leader).filter(|next| *next != 0 && *next != leader);
                            why = match &*unanswered.reason {
                                "" => format!("node {leader} is not the shard's leader"),
                                reason => format!("node {leader}: {reason}"),
                            };
                        }
                    },
                    Err(CallError::Overloaded) => {
                        let after_ms = Refused::Full(read.pool()).retry_after().as_millis() as u64;
                        return Err(ReadError::Overloaded { retry_after_ms: after_ms.max(RETRY_AFTER_MS) });
                    }
                    Err(error) => why = format!("node {leader}: {error}"),
                },
                None => {}
            }
            let confirmable =
                named_leader.is_none() && leader != Some(self.topology.me) && self.topology.host.has_replica(shard);
            if confirmable
                && let Ok(confirmed) = self.confirmed(shard, part_of(deadline)).await
                && let Some(found) = local(confirmed)
            {
                return Ok(found);
            }
            if !pause(&mut backoff, deadline).await {
                return Err(unavailable(format!("shard {}: {why}", shard.0)));
            }
        }
    }

    /// Resolves when the local replica has applied everything that was acknowledged before. Boxed, because the futures
    /// of reads nest deep.
    pub(super) fn confirmed(
        &self,
        shard: ShardId,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Confirmed, ProposeError>> {
        Box::pin(self.topology.host.read_index(shard, deadline))
    }

    /// Checks that this node leads a shard, and that a quorum confirms it.
    pub(super) async fn confirm(&self, shard: ShardId, deadline: Instant) -> Result<Confirmed, v1::SilentShard> {
        if self.topology.shards.leader(shard) != Some(self.topology.me) {
            return Err(self.topology.unanswered(shard, String::new()));
        }
        self.confirmed(shard, deadline).await.map_err(|error| self.topology.unanswered(shard, error.to_string()))
    }

    /// The cluster's feature level: commands of higher levels must not be proposed.
    pub(super) fn feature_level(&self) -> u32 {
        feature::level(&self.topology.host.directory().borrow())
    }

    /// Proposes a write, and returns the reply unless it is a refusal. One with an id is retried until its result is
    /// known: the book applies it once, and what an earlier try did does not count as repeated.
    pub(super) async fn write(
        &self,
        shard: ShardId,
        kind: Kind,
        request_id: &str,
        deadline: Instant,
    ) -> Result<proto::Reply, WriteError> {
        WriteError::unless_applied(self.propose(shard, kind, request_id, deadline).await?)
    }

    /// Like [`Self::write`], but it also returns a reply that is a refusal.
    pub(super) async fn propose(
        &self,
        shard: ShardId,
        kind: Kind,
        request_id: &str,
        deadline: Instant,
    ) -> Result<proto::Reply, WriteError> {
        let command = Bytes::from(proto::Command { kind: Some(kind) }.encode_to_vec());
        let mut backoff = RETRY;
        let mut maybe_applied = false;
        let applied = loop {
            match Box::pin(self.topology.host.submit(shard, command.clone(), deadline)).await {
                Ok(applied) => break applied,
                Err(ProposeError::Unknown(_)) if !request_id.is_empty() && pause(&mut backoff, deadline).await => {
                    maybe_applied = true;
                }
                Err(ProposeError::Unknown(_)) if mutant!(UnknownSaidFailed) => {
                    return Err(WriteError::Unavailable { reason: "not done".into(), retry_after_ms: RETRY_AFTER_MS });
                }
                Err(ProposeError::Unknown(_)) => return Err(WriteError::Unknown),
                Err(_) if maybe_applied => return Err(WriteError::Unknown),
                Err(ProposeError::Overloaded) => {
                    return Err(WriteError::Overloaded { retry_after_ms: RETRY_AFTER_MS });
                }
                Err(other) => {
                    return Err(WriteError::Unavailable { reason: other.to_string(), retry_after_ms: RETRY_AFTER_MS });
                }
            }
        };
        let mut reply = proto::Reply::decode(applied.reply).map_err(|error| {
            // From another build: the result is unknown.
            tracing::error!(%shard, %error, "a reply can't be decoded");
            WriteError::Unknown
        })?;
        reply.repeated &= !maybe_applied;
        Ok(reply)
    }
}

/// Waits before the next try; `false` if the deadline comes first.
pub(super) async fn pause(backoff: &mut Backoff, deadline: Instant) -> bool {
    let in_time = backoff.ends_before(deadline);
    if in_time {
        backoff.sleep().await;
    }
    in_time
}

/// The deadline of one try.
pub(super) fn part_of(deadline: Instant) -> Instant {
    let now = Instant::now();
    now + deadline.saturating_duration_since(now) / TRY_PART
}

pub(super) fn unavailable(reason: String) -> ReadError {
    ReadError::Unavailable { reason, retry_after_ms: RETRY_AFTER_MS }
}
