//! Snapshot transfers: in chunks, on a connection of their own, at a bounded rate.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use openraft::{
    async_runtime::watch::WatchReceiver,
    errors::{StreamingError, Unreachable},
    raft::SnapshotResponse,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout, timeout_at},
};
use tonic::{Code, Status};

use super::{
    Inner, PeerHandler,
    connect::with_causes,
    convert,
    stats::{PeerStats, add},
};
use crate::{
    GroupId, NodeId,
    proto::{InstallSnapshotRequest, InstallSnapshotResponse, SnapshotHead, peer_service_client::PeerServiceClient},
    raft::{
        SnapshotData,
        codec::{Applied, applied_from_proto, applied_to_proto, vote_from_proto, vote_to_proto},
        network::Peer,
        room,
        types::{Snapshot, SnapshotMeta, TypeConfig, Vote},
    },
    storage::SnapshotReader,
};

/// Longest chunk: a few milliseconds of the disk and of the rate.
const CHUNK_BYTES: usize = 512 << 10;
/// Fewest chunks per second at a low rate: with transfers to all nodes at once, each still sends one every four seconds
/// and does not look stalled.
const CHUNKS_PER_SECOND: u64 = 16;
/// Default rate of snapshots, for all peers together: half of 1 Gbit/s, so that entries and scores are not delayed.
pub const DEFAULT_SNAPSHOT_RATE_BYTES: u64 = 64 << 20;
/// Chunks that may be sent at once after a pause: one each for a few transfers.
const BURST_CHUNKS: u64 = 4;
/// Default time without progress after which a transfer fails. A disk that is busy otherwise recovers sooner, and
/// nothing else waits for the transfer.
pub const DEFAULT_SNAPSHOT_STALL: Duration = Duration::from_secs(10);
/// Timeout for installing a received snapshot: a large shard is read, decoded and written once more.
const INSTALL: Duration = Duration::from_secs(120);
/// The staleness of a snapshot from which its transfer has to keep up with it, whatever the throttle.
const HURRY_FROM: f64 = 0.5;

/// Whether a throttled transfer would end too late at this pace, so that all of it would have to be sent again. The
/// part that is sent must grow as the snapshot ages from [`HURRY_FROM`] to 1, when it is useless.
fn is_late(staleness: f64, sent_bytes: u64, size_bytes: u64) -> bool {
    let due = (staleness - HURRY_FROM) / (1.0 - HURRY_FROM);
    due * size_bytes as f64 > sent_bytes as f64
}

/// A token bucket for bytes.
#[derive(Debug)]
pub(super) struct Rate {
    pub(super) bytes_per_second: u64,
    /// When everything admitted so far has been sent at the rate.
    sent_until: Option<Instant>,
}

impl Rate {
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second: bytes_per_second.max(1), sent_until: None }
    }

    /// Length of the next chunk.
    fn chunk_bytes(&self) -> usize {
        (self.bytes_per_second / CHUNKS_PER_SECOND).clamp(1, CHUNK_BYTES as u64) as usize
    }

    /// Bytes that may be sent at once after a pause.
    fn burst_bytes(&self) -> u64 {
        BURST_CHUNKS * self.chunk_bytes() as u64
    }

    /// Admits `bytes` and returns when to send them.
    fn take(&mut self, bytes: u64, now: Instant) -> Instant {
        let seconds = |bytes: u64| Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let credit = seconds(self.burst_bytes());
        // Unused time is credit, up to a burst.
        let earliest = now.checked_sub(credit).unwrap_or(now);
        let sent_until = self.sent_until.map_or(earliest, |until| until.max(earliest)) + seconds(bytes);
        self.sent_until = Some(sent_until);
        sent_until
    }
}

/// Removes a transfer from the list of running ones when dropped.
struct Listed<'a>(&'a Inner, (GroupId, NodeId));

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.transfers.lock().remove(&self.1);
    }
}

/// Counts a transfer as failed when dropped, unless it is marked as complete.
struct Unfinished<'a>(&'a PeerStats, bool);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if !self.1 {
            add(&self.0.snapshots_failed, 1);
        }
    }
}

/// Progress of a snapshot that is being sent.
#[derive(Debug, Clone, Copy)]
pub struct Transfer {
    /// Bytes sent.
    pub sent_bytes: u64,
    /// Bytes in total.
    pub size_bytes: u64,
    /// When the transfer started.
    pub begun: Instant,
}

impl Inner {
    /// Sends a snapshot and waits until it is installed.
    pub(super) async fn send_snapshot(
        self: &Arc<Self>,
        peer: &Peer,
        vote: Vote,
        snapshot: Snapshot,
        limit: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut unfinished = Unfinished(&self.stats, false);
        let sent = self.try_send_snapshot(peer, vote, snapshot, limit).await;
        unfinished.1 = sent.is_ok();
        sent.inspect_err(|e| {
            tracing::warn!(peer = peer.node, group = %peer.group, error = %e, "a snapshot did not arrive");
        })
    }

    async fn try_send_snapshot(
        self: &Arc<Self>,
        peer: &Peer,
        vote: Vote,
        snapshot: Snapshot,
        limit: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let unreachable =
            |what: String| Unreachable::from_string(format!("node {} ({}): {what}", peer.node, peer.group));
        let Snapshot { meta, snapshot: SnapshotData::Published(reader) } = snapshot else {
            return Err(unreachable("this node does not have the snapshot".to_owned()).into());
        };
        let channel = self.connector.connected(peer.node).await.map_err(|e| unreachable(with_causes(&e)))?;
        let applied = Applied { last: meta.last_log_id, membership: meta.last_membership };
        let size_bytes = reader.info().size_bytes;
        let head = SnapshotHead {
            group: peer.group.0,
            vote: Some(vote_to_proto(&vote)),
            applied: Some(applied_to_proto(&applied)),
            size_bytes,
        };
        let (progress, mut sent) = watch::channel(0);
        let head = stream::once(async { InstallSnapshotRequest { head: Some(head), chunk: Bytes::new() } });
        // The log after the snapshot is kept as long as `reader` lives, which is until the peer has installed it.
        let chunks = head.chain(self.clone().chunks(peer.group, reader.clone(), progress));
        let mut client = PeerServiceClient::new(channel);
        let mut call = std::pin::pin!(client.install_snapshot(chunks));
        let end = Instant::now() + limit;
        let stall = *self.stall.lock();
        let listed = Listed(self, (peer.group, peer.node));
        let begun = Instant::now();
        // Ends with the call, or when the transfer has made no progress for too long.
        let answered = loop {
            let sent_bytes = *sent.borrow_and_update();
            self.transfers.lock().insert(listed.1, Transfer { sent_bytes, size_bytes, begun });
            if sent_bytes < size_bytes && reader.staleness() >= 1.0 {
                return Err(unreachable("the snapshot is out of date, so a newer one will be sent".to_owned()).into());
            }
            let idle_limit = if sent_bytes < size_bytes { stall } else { INSTALL };
            let stalled = (Instant::now() + idle_limit).min(end);
            tokio::select! {
                answered = &mut call => break answered,
                Ok(()) = sent.changed() => {}
                () = sleep_until(stalled) => {
                    return Err(unreachable("the transfer makes no progress".to_owned()).into());
                }
            }
        };
        match answered {
            Ok(response) => {
                let vote = response.into_inner().vote;
                let vote = vote.ok_or_else(|| unreachable("a peer's answer lacks its Raft vote".to_owned()))?;
                Ok(SnapshotResponse::new(vote_from_proto(&vote)))
            }
            // The peer is busy with other snapshots; openraft retries later.
            Err(status) if status.code() == Code::ResourceExhausted => {
                Err(unreachable(status.message().to_owned()).into())
            }
            Err(status) => Err(unreachable(with_causes(&status)).into()),
        }
    }

    /// Whether the snapshots of a group are throttled.
    pub(super) fn is_throttled(&self, group: GroupId) -> bool {
        self.throttle.lock().0.contains(&group)
    }

    /// Calls `use_rate` with the rate that applies to a group, whose transfer may be late.
    fn with_rate<T>(&self, group: GroupId, is_late: bool, use_rate: impl FnOnce(&mut Rate) -> T) -> T {
        let (groups, throttle) = &mut *self.throttle.lock();
        if groups.contains(&group) && !is_late { use_rate(throttle) } else { use_rate(&mut self.rate.lock()) }
    }

    /// Counts bytes against a group's rate, and waits until the rate has allowed them.
    pub(super) async fn pace(&self, group: GroupId, bytes: u64) {
        sleep_until(self.with_rate(group, false, |rate| rate.take(bytes, Instant::now()))).await;
    }

    /// The chunks of a file, at the group's rate. A failed read ends the stream early, which the receiver detects.
    fn chunks(
        self: Arc<Self>,
        group: GroupId,
        reader: Arc<dyn SnapshotReader>,
        progress: watch::Sender<u64>,
    ) -> impl Stream<Item = InstallSnapshotRequest> + Send + 'static {
        stream::unfold((self, reader, 0_u64, progress), move |(inner, reader, at, progress)| async move {
            let late = is_late(reader.staleness(), at, reader.info().size_bytes);
            let from = reader.clone();
            let bytes = inner.with_rate(group, late, |rate| rate.chunk_bytes());
            let read = inner.connector.env.blocking.call(move || from.read_chunk(at, bytes)).await;
            let chunk = match read {
                Some(Ok(chunk)) if chunk.is_empty() => return None,
                Some(Ok(chunk)) => chunk,
                Some(Err(e)) => {
                    tracing::error!(error = %e, "a snapshot could not be read");
                    return None;
                }
                None => return None,
            };
            sleep_until(inner.with_rate(group, late, |rate| rate.take(chunk.len() as u64, Instant::now()))).await;
            let at = at + chunk.len() as u64;
            add(&inner.stats.snapshot_bytes_out, chunk.len() as u64);
            progress.send_replace(at);
            Some((InstallSnapshotRequest { head: None, chunk }, (inner, reader, at, progress)))
        })
    }

    /// Receives a snapshot and installs it. An incomplete one is discarded.
    pub(super) async fn receive_snapshot(
        &self,
        from: NodeId,
        chunks: impl Stream<Item = Result<InstallSnapshotRequest, Status>> + Unpin,
        handler: &Arc<dyn PeerHandler>,
    ) -> Result<InstallSnapshotResponse, Status> {
        let mut unfinished = Unfinished(&self.stats, false);
        let received = self.try_receive_snapshot(chunks, handler).await;
        unfinished.1 = received.is_ok();
        received.inspect_err(|e| {
            tracing::warn!(from, error = %with_causes(e), "a snapshot was not installed");
        })
    }

    async fn try_receive_snapshot(
        &self,
        mut chunks: impl Stream<Item = Result<InstallSnapshotRequest, Status>> + Unpin,
        handler: &Arc<dyn PeerHandler>,
    ) -> Result<InstallSnapshotResponse, Status> {
        let invalid = |e: io::Error| Status::invalid_argument(e.to_string());
        let stalled = |_| Status::deadline_exceeded("the transfer makes no progress");
        let stall = *self.stall.lock();
        let first = timeout(stall, chunks.next()).await.map_err(stalled)?;
        let head = first.transpose()?.and_then(|first| first.head);
        let head = head.ok_or_else(|| Status::invalid_argument("a snapshot arrived without its header"))?;
        let group = GroupId(head.group);
        let vote = convert::vote(head.vote.as_ref()).map_err(invalid)?;
        let applied = applied_from_proto(head.applied.unwrap_or_default()).map_err(invalid)?;
        let meta = SnapshotMeta { last_log_id: applied.last, last_membership: applied.membership };
        let busy = |_| Status::resource_exhausted("this node is already installing other snapshots");
        let installs = if self.is_throttled(group) { &self.slow_installs } else { &self.installs };
        let _permit = installs.try_acquire().map_err(busy)?;
        let no_replica = || Status::not_found(format!("this node has no replica of {group}"));
        let raft = handler.raft(group).ok_or_else(no_replica)?;
        let seen = raft.server_metrics().borrow_watched().vote;
        if seen > vote {
            // The sender no longer leads: refuse before the transfer.
            return Ok(InstallSnapshotResponse { vote: Some(vote_to_proto(&seen)) });
        }

        let disk = |e: io::Error| match e.kind() {
            io::ErrorKind::StorageFull => Status::resource_exhausted(e.to_string()),
            _ => Status::internal(format!("the snapshot could not be written: {e}")),
        };
        let gone = || Status::unavailable("this node is stopping");
        let blocking = &self.connector.env.blocking;
        let installer = handler.clone();
        // The file, and its records once more. A disk that gets full meanwhile would end the node.
        let written_bytes = head.size_bytes.saturating_mul(2);
        let begin = move || {
            let install = installer.begin_install(group)?;
            room::check(install.free_bytes()?, written_bytes)?;
            io::Result::Ok(install)
        };
        let begun = blocking.call(begin).await;
        let mut install = begun.ok_or_else(gone)?.map_err(disk)?;
        loop {
            let next = timeout(stall, chunks.next()).await.map_err(stalled)?;
            let Some(chunk) = next.transpose()?.map(|request| request.chunk) else { break };
            let received = install.received_bytes() + chunk.len() as u64;
            if received > head.size_bytes {
                return Err(Status::invalid_argument("the snapshot is longer than announced"));
            }
            add(&self.stats.snapshot_bytes_in, chunk.len() as u64);
            let written = blocking.call(move || install.write_chunk(&chunk).map(|()| install)).await;
            install = written.ok_or_else(gone)?.map_err(disk)?;
        }
        if install.received_bytes() != head.size_bytes {
            return Err(Status::data_loss("the snapshot is incomplete"));
        }
        let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(install) };
        let installing = raft.install_full_snapshot(vote, snapshot);
        let installed = timeout_at(Instant::now() + INSTALL, installing).await;
        let response = installed
            .map_err(|_| Status::deadline_exceeded("the snapshot is still being installed"))?
            .map_err(|e| Status::unavailable(e.to_string()))?;
        add(&self.stats.snapshots_installed, 1);
        Ok(InstallSnapshotResponse { vote: Some(vote_to_proto(&response.vote)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::{BYTES_PER_SECOND_MIN, MAX_NODES};

    #[test]
    fn a_throttled_transfer_hurries_only_as_much_as_it_has_to() {
        for (staleness, sent_bytes, late) in [
            (0.0, 0, false),
            (0.5, 0, false),
            (0.51, 0, true),
            (0.75, 499, true),
            (0.75, 500, false),
            (0.99, 979, true),
            (0.99, 999, false),
        ] {
            assert_eq!(is_late(staleness, sent_bytes, 1_000), late, "{sent_bytes} of 1000 at {staleness}");
        }
    }

    /// When the last of `chunks` chunks goes, each sent as soon as the one before has gone.
    fn send(rate: &mut Rate, chunks: usize, start: Instant) -> Instant {
        (0..chunks).fold(start, |now, _| rate.take(CHUNK_BYTES as u64, now).max(now))
    }

    #[test]
    fn bytes_go_at_the_rate_after_a_burst() {
        let mut rate = Rate::new(CHUNKS_PER_SECOND * CHUNK_BYTES as u64);
        let start = Instant::now() + Duration::from_secs(1_000);
        let after_burst = send(&mut rate, 4, start);
        assert_eq!(after_burst, start, "the burst is free");
        let end = send(&mut rate, 32, after_burst);
        assert_eq!(end.duration_since(start).as_millis(), 2_000);
        let later = end + Duration::from_secs(100);
        let end = send(&mut rate, 20, later);
        assert_eq!(end.duration_since(later).as_millis(), 1_000, "a long pause earns one burst, not more");
    }

    #[test]
    fn at_the_lowest_rate_transfers_to_all_nodes_at_once_do_not_look_stalled() {
        let mut rate = Rate::new(BYTES_PER_SECOND_MIN);
        let now = Instant::now() + Duration::from_secs(1_000);
        assert!(rate.take(rate.burst_bytes(), now) <= now);
        assert_eq!(rate.burst_bytes(), BYTES_PER_SECOND_MIN / 4, "a change of the rate lets hardly anything through");
        for _ in 1..MAX_NODES {
            let goes = rate.take(rate.chunk_bytes() as u64, now);
            assert!(goes.duration_since(now) < DEFAULT_SNAPSHOT_STALL / 2);
        }
        assert_eq!(Rate::new(DEFAULT_SNAPSHOT_RATE_BYTES).chunk_bytes(), CHUNK_BYTES);
    }

    #[test]
    fn transfers_share_the_rate() {
        let mut rate = Rate::new(1 << 20);
        let now = Instant::now() + Duration::from_secs(1_000);
        assert!(rate.take(rate.burst_bytes(), now) <= now);
        let waits = [1, 2, 3].map(|_| rate.take(1 << 20, now).duration_since(now).as_millis());
        assert_eq!(waits, [1_000, 2_000, 3_000]);
    }
}
