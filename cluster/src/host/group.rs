//! One running group: admits proposals, waits for their results, knows its leader.
//!
//! `follow` publishes the leadership of the replica here into the table of `leaders`, which also holds what the other
//! nodes report; `eligibility` decides when a new replica may vote.

pub(super) mod eligibility;
pub(super) mod follow;
pub(super) mod leaders;
mod leadership;
mod probe;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, ForwardReason, ForwardToLeader},
};
use tokio::{
    sync::{Semaphore, TryAcquireError, watch},
    task::JoinHandle,
    time::{Instant, timeout_at},
};

pub use self::leadership::Leadership;
use self::{eligibility::Eligibility, probe::Probes};
use super::{
    error::ProposeError,
    gate::{BYTES_PER_PERMIT, Gate},
};
use crate::{
    GroupId,
    raft::{
        Replica,
        log::GroupLog,
        types::{Command, Completion, Raft, TypeConfig},
    },
};

/// Longest command: one log entry is written, sent and decoded in one piece.
pub const MAX_COMMAND_BYTES: usize = 8 << 20;
/// Proposals of one group in flight: as many as one batch of the log holds.
pub const MAX_IN_FLIGHT: usize = 4_096;
/// A replica on an unfit node waits this long before it stands for election, so that a fit one can win first.
const DEFERRED_FOR: Duration = Duration::from_secs(2);
/// If such a replica has not tried to stand for this long, its next attempt belongs to a new election and waits again.
const NEW_ELECTION_AFTER: Duration = Duration::from_secs(10);

/// A command was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// Its log index.
    pub index: u64,
    /// The machine's reply.
    pub reply: Bytes,
}

/// When a replica on an unfit node first and last tried to stand in the present election.
#[derive(Clone, Copy)]
struct Deferral {
    first: Instant,
    last: Instant,
}

/// One running group of this node.
pub(crate) struct Group {
    pub(crate) raft: Raft,
    pub(crate) log: GroupLog,
    pub(crate) replica: Arc<Replica>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// Its address tells this group from an earlier or a later one of the same shard.
    pub(crate) opening: Arc<()>,
    probes: Probes,
    eligibility: Eligibility,
    deferred: parking_lot::Mutex<Option<Deferral>>,
    admission: Arc<Semaphore>,
    gate: Arc<Gate>,
    leadership_task: tokio::sync::Mutex<JoinHandle<()>>,
}

impl Drop for Group {
    fn drop(&mut self) {
        // The task holds a handle to the core, which would keep it alive.
        self.leadership_task.get_mut().abort();
    }
}

impl Group {
    /// A replica with its running consensus and the task that follows its leadership.
    pub(crate) fn new(
        raft: Raft,
        log: GroupLog,
        replica: Arc<Replica>,
        leadership: watch::Receiver<Leadership>,
        eligibility: Eligibility,
        gate: Arc<Gate>,
        leadership_task: JoinHandle<()>,
    ) -> Self {
        Self {
            raft,
            log,
            replica,
            leadership,
            opening: Arc::new(()),
            probes: Probes::default(),
            eligibility,
            deferred: parking_lot::Mutex::default(),
            admission: Arc::new(Semaphore::new(MAX_IN_FLIGHT)),
            gate,
            leadership_task: tokio::sync::Mutex::new(leadership_task),
        }
    }

    pub(crate) fn id(&self) -> GroupId {
        self.replica.group()
    }

    /// Whether this replica may vote and stand for election, provided that its log names it as a voter.
    pub(crate) fn may_vote(&self) -> bool {
        self.eligibility.is_granted(&self.raft.server_metrics().borrow_watched().membership_config)
    }

    /// Records that this replica tries to stand for election although its node is unfit. Returns whether it has waited long
    /// enough for the other replicas.
    pub(crate) fn has_deferred(&self) -> bool {
        let mut deferred = self.deferred.lock();
        let now = Instant::now();
        let first = match *deferred {
            Some(Deferral { first, last }) if now - last < NEW_ELECTION_AFTER => first,
            _ => now,
        };
        *deferred = Some(Deferral { first, last: now });
        now - first >= DEFERRED_FOR
    }

    /// Proposes a command and waits until it is applied here, until `deadline`.
    pub(crate) async fn propose(&self, command: Bytes, deadline: Instant) -> Result<Applied, ProposeError> {
        if self.gate.is_stopping() {
            return Err(ProposeError::Stopping);
        }
        let bytes = command.len();
        if bytes > MAX_COMMAND_BYTES {
            return Err(ProposeError::TooLarge { bytes, max_bytes: MAX_COMMAND_BYTES });
        }
        if Instant::now() >= deadline {
            return Err(ProposeError::Unavailable("the deadline passed before the command was proposed"));
        }
        let refused = |e| match e {
            TryAcquireError::NoPermits => ProposeError::Overloaded,
            TryAcquireError::Closed => ProposeError::Stopping,
        };
        let one = self.admission.clone().try_acquire_owned().map_err(refused)?;
        let byte_permits = 1 + (bytes / BYTES_PER_PERMIT) as u32;
        let bytes = self.gate.bytes.clone().try_acquire_many_owned(byte_permits).map_err(refused)?;
        let (completion, outcome) = Completion::new(vec![one, bytes]);

        let submitted = self.raft.client_write_ff(Command(command), Some(completion));
        match timeout_at(deadline, submitted).await {
            // A send that is dropped before it completes has sent nothing.
            Err(_) => {
                return Err(ProposeError::Unavailable("the deadline passed before Raft accepted the command"));
            }
            Ok(Err(_stopped)) => return Err(ProposeError::Stopping),
            Ok(Ok(())) => {}
        }
        match timeout_at(deadline, outcome).await {
            Err(_) => Err(ProposeError::Unknown("not applied before the deadline")),
            Ok(Err(_dropped)) => Err(ProposeError::Unknown("the node stopped")),
            Ok(Ok(Ok(done))) => Ok(Applied { index: done.log_id.index, reply: done.data.0 }),
            Ok(Ok(Err(error))) => Err(proposal_error(error)),
        }
    }

    /// Ends consensus and the task that follows it: nothing is written for this group after that. Safe to repeat.
    pub(crate) async fn stop(&self) {
        // An error means that it has panicked, and so stopped.
        let _ = self.raft.shutdown().await;
        let mut task = self.leadership_task.lock().await;
        if !task.is_finished() {
            let _ = (&mut *task).await;
        }
    }

    /// Waits until no proposal is in flight. Only useful once the gate admits nothing new.
    pub(crate) async fn drained(&self) {
        // The semaphore is never closed, so this can't fail.
        let _all = self.admission.acquire_many(MAX_IN_FLIGHT as u32).await;
    }
}

/// Whether a proposal that openraft refused may have been applied.
fn proposal_error(error: ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        // Only returned before an entry is appended.
        ClientWriteError::ForwardToLeader(ForwardToLeader { leader_id, reason, .. }) => match reason {
            ForwardReason::LeaseExpired => ProposeError::Unavailable("no quorum has answered for a while"),
            _ => ProposeError::NotLeader { leader: leader_id },
        },
        // Appended here, then replaced by another leader's log or a snapshot, which may contain it.
        ClientWriteError::LogEntryDiscarded(_) => ProposeError::Unknown("another leader took over"),
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            ProposeError::Unknown("Raft gave an unexpected answer")
        }
    }
}
