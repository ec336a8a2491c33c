//! Batches a shard's outcomes into log entries.
//!
//! While one entry is being applied, the next one collects new outcomes. Under load, an entry therefore carries
//! hundreds of them, and without load an outcome does not wait. The outcomes of patient reports wait longer, as
//! [`batching`] describes, but they join the entry of any outcome that cannot wait.
//!
//! The router forwards outcomes to the node that leads the shard, so the batches are made there. If the leader changes, a
//! batch goes to the new one. A repeated outcome changes nothing, so a batch whose result is unknown is proposed again until
//! the deadlines of its jobs.

use std::sync::Arc;

use andante_base::{clock::NodeClock, commands, metrics::Metrics, surface_list::CachedNames};
use andante_campaign::proto;
use andante_cluster::{
    ShardId,
    env::{Backoff, queue_capacity},
    host::{Host, ProposeError},
    mutant,
};
use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use prost::Message;
use tokio::{
    sync::mpsc,
    time::{Duration, Instant, sleep_until},
};

use super::{
    Batch, Job, SettleResult, Settled, Shard,
    batching::{self, Urgency},
};

/// The most jobs that wait for one shard. Further ones are refused at once.
const QUEUE_JOBS: usize = 4_096;
/// The most jobs that are taken from the queue before they are proposed.
const BATCH_JOBS: usize = 1_024;
/// Once this many outcomes of patient reports are waiting, they are proposed without further delay.
const ENOUGH_OUTCOMES: usize = 512;
/// The most entries in flight. Most of the cost of settling is per entry, whatever the entry carries. More entries in
/// flight would be smaller, which lowered the measured throughput by up to a quarter. The disk is not idle meanwhile,
/// because all shards share the log's sync.
const ENTRIES_IN_FLIGHT: usize = 1;
/// An entry that is in flight for this long counts as stuck. The next one is then proposed anyway, because it
/// may reach a new leader.
const STUCK_AFTER: Duration = Duration::from_millis(200);
/// The most entries in flight while some of them are stuck.
const STUCK_ENTRIES: usize = 4;
/// The timeout of one attempt. It covers an election, and still leaves time for a second attempt.
const TRY_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between attempts whose result is unknown.
const RETRY: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
/// Replies leave this long before the job's deadline, so that they arrive in time.
const REPLY_RESERVE: Duration = Duration::from_millis(1);

struct Queued {
    job: Job,
    urgency: Urgency,
}

/// Writes outcomes to one shard's log. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Queued>,
}

impl Proposer {
    /// Starts the batching task. Abort that task before you drop the last clone of the `Proposer`. The task would otherwise
    /// return, and the end of a vital task stops the node.
    pub fn start(
        host: Arc<Host>,
        shard: Arc<Shard>,
        clock: Arc<NodeClock>,
        metrics: Arc<Metrics>,
    ) -> (Self, tokio::task::JoinHandle<()>) {
        let (queue, jobs) = mpsc::channel(queue_capacity(QUEUE_JOBS));
        let target = Target { host: host.clone(), shard, clock, metrics, surfaces: CachedNames::default() };
        let task = host.tasks().vital("propose_outcomes", run(target, jobs));
        (Self { queue }, task)
    }

    /// Applies outcomes of authenticated tokens, in order. If an entry is still in flight at the deadline, its result
    /// is unknown.
    pub async fn settle(&self, outcomes: Vec<proto::Outcome>, urgency: Urgency, deadline: Instant) -> SettleResult {
        let (job, result) = Job::new(outcomes, deadline);
        match self.queue.try_send(Queued { job, urgency }) {
            Ok(()) => result.await,
            Err(mpsc::error::TrySendError::Full(_)) => SettleResult::NotApplied("too many outcomes queued".into()),
            Err(mpsc::error::TrySendError::Closed(_)) => SettleResult::NotApplied("the node is stopping".into()),
        }
    }
}

/// The log that outcomes are written to.
struct Target {
    host: Arc<Host>,
    shard: Arc<Shard>,
    clock: Arc<NodeClock>,
    metrics: Arc<Metrics>,
    surfaces: CachedNames,
}

/// The jobs for the next entry.
#[derive(Default)]
struct Waiting {
    jobs: Vec<Job>,
    /// The number of outcomes in the jobs.
    outcomes: usize,
    /// Whether one of the jobs cannot wait.
    has_immediate: bool,
    /// When their entry is due. It is `None` without a job.
    due: Option<Instant>,
}

impl Waiting {
    /// Adds a job, and sets when the entry is due. It is due at once if a job cannot wait or enough outcomes have come.
    /// Otherwise it is due [`batching::ARRIVAL_MS`] after its first job, so that the outcomes of other nodes can join it.
    fn add(&mut self, Queued { job, urgency }: Queued, now: Instant) {
        self.outcomes += job.size();
        self.jobs.push(job);
        self.has_immediate |= urgency == Urgency::Immediate;
        if self.has_immediate || self.outcomes >= ENOUGH_OUTCOMES {
            self.due = Some(now);
        } else if self.due.is_none() {
            self.due = Some(now + Duration::from_millis(batching::ARRIVAL_MS));
        }
    }
}

/// Collects jobs and proposes them in batches, until the queue is closed and every job has its result.
async fn run(target: Target, mut queue: mpsc::Receiver<Queued>) {
    let mut in_flight = FuturesUnordered::new();
    let mut waiting = Waiting::default();
    let mut received = Vec::new();
    let mut open = true;
    // When the entries in flight count as stuck.
    let mut stuck_at = Instant::now();
    let mut in_flight_max = ENTRIES_IN_FLIGHT;
    while open || !in_flight.is_empty() || !waiting.jobs.is_empty() {
        let has_room = in_flight.len() < in_flight_max;
        let now = Instant::now();
        // While the entries in flight leave no room for another one, the jobs keep collecting even if they are due.
        let due = if has_room { waiting.due } else { None };
        if let Some(due) = due
            && (now >= due || !open)
        {
            stuck_at = now + STUCK_AFTER;
            let Waiting { jobs, has_immediate, .. } = std::mem::take(&mut waiting);
            for batch in Batch::divide(jobs) {
                in_flight.push(propose(&target, batch, has_immediate));
            }
            continue;
        }
        // Wait until a job arrives, an entry is done, the waiting jobs are due, or the entries in flight count as stuck.
        let free = BATCH_JOBS - waiting.jobs.len();
        tokio::select! {
            count = queue.recv_many(&mut received, free), if open && free > 0 => {
                // The queue returns no job only when it is closed.
                open = count > 0;
                let now = Instant::now();
                for queued in received.drain(..) {
                    waiting.add(queued, now);
                }
            }
            Some(()) = in_flight.next(), if !in_flight.is_empty() => {
                if in_flight.is_empty() {
                    in_flight_max = ENTRIES_IN_FLIGHT;
                }
            }
            () = sleep_until(due.unwrap_or(now)), if due.is_some() => {}
            () = sleep_until(stuck_at), if open && !has_room && in_flight_max < STUCK_ENTRIES => {
                // The entries in flight are stuck, so one more is allowed until all of them are done.
                in_flight_max = in_flight.len() + 1;
            }
        }
    }
}

/// Writes a batch to the log and answers its jobs. `has_immediate` matters only to the seeded bug in the first branch, which
/// acknowledges a batch of patient reports without writing it.
async fn propose(target: &Target, batch: Batch, has_immediate: bool) {
    if !has_immediate && mutant!(PatientReportLost) {
        let size = batch.size();
        let reply = proto::Reply { outcomes: vec![proto::OutcomeStatus::Recorded.into(); size], ..Default::default() };
        batch.reply(decode_reply(target.shard.id, &reply.encode_to_vec(), size, false));
    } else {
        settle_all(target, batch).await;
    }
}

/// Proposes a batch as one log entry, and answers its jobs. An attempt with an unknown result is repeated until the result
/// is known or all jobs are past their deadlines.
async fn settle_all(target: &Target, mut batch: Batch) {
    let Target { host, shard, clock, metrics, surfaces } = target;
    let local = &shard.local;
    let shard = shard.id;
    let mut retried = false;
    let mut backoff = RETRY;
    while let Some(deadline) = batch.deadline() {
        let now = Instant::now();
        let reply_by = deadline.checked_sub(REPLY_RESERVE).unwrap_or(deadline);
        let until = reply_by.min(now + TRY_TIMEOUT);
        let mut outcomes = batch.outcomes();
        // Write the usual skip rate into each outcome. `apply` compares the track's skips with that rate, and it cannot read
        // the rate from this node, because all replicas must get the same result.
        local.usual_skips().stamp(&mut outcomes);
        let directory = host.directory().borrow().clone();
        let settle = commands::settle(outcomes, clock.now_ms(), &surfaces.get(&directory));
        let kind = proto::command::Kind::Settle(settle);
        let command = proto::Command { kind: Some(kind) };
        let result = Box::pin(host.submit(shard, Bytes::from(command.encode_to_vec()), until)).await;
        metrics.propose.observe_micros(now.elapsed().as_micros() as u64);
        match result {
            Ok(applied) => {
                let result = decode_reply(shard, &applied.reply, batch.size(), retried);
                return batch.reply(result);
            }
            Err(ProposeError::Unknown(why)) => {
                tracing::debug!(%shard, why, "the result of a batch of outcomes is unknown; retrying");
                retried = true;
            }
            // This attempt has failed for certain, but an earlier one may have been applied.
            Err(_) if retried => return batch.reply(SettleResult::Unknown),
            Err(error) => return batch.reply(SettleResult::NotApplied(error.to_string())),
        }
        backoff.sleep().await;
        // The jobs that have run out of time get their answers now, and the others are proposed again.
        batch.take_due(Instant::now() + REPLY_RESERVE).reply(SettleResult::Unknown);
    }
}

/// Decodes the book's reply to a batch of `count` outcomes. `retried` says whether an earlier attempt had an unknown result.
fn decode_reply(shard: ShardId, reply: &[u8], count: usize, retried: bool) -> SettleResult {
    let reply = proto::Reply::decode(reply).ok();
    if let Some(reply) = &reply
        && reply.refusal() == proto::Refusal::Restoring
    {
        return SettleResult::NotApplied(reply.detail.clone());
    }
    let settled = reply.and_then(|reply| Settled::decode(reply.outcomes, reply.billed_micros));
    let Some(settled) = settled.filter(|settled| settled.len() == count) else {
        // A leader with another version has sent a reply that this one cannot read. The batch was applied all the same.
        tracing::error!(%shard, "the leader's reply to a batch of outcomes cannot be decoded");
        return SettleResult::Unknown;
    };
    SettleResult::Applied { settled, retried }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_entry_is_due_when_its_most_urgent_job_is_or_when_it_is_full() {
        use Urgency::{Batched, Immediate};
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        // The jobs arrive one millisecond apart.
        let due = |jobs: &[(usize, Urgency)]| {
            let mut waiting = Waiting::default();
            for (arrived_ms, &(size, urgency)) in (0..).zip(jobs) {
                let (job, _result) = Job::new(vec![proto::Outcome::default(); size], at(1_000));
                waiting.add(Queued { job, urgency }, at(arrived_ms));
            }
            waiting.due
        };
        assert_eq!(due(&[]), None);
        assert_eq!(due(&[(1, Batched), (1, Batched)]), Some(at(batching::ARRIVAL_MS)));
        assert_eq!(due(&[(1, Batched), (1, Immediate)]), Some(at(1)));
        assert_eq!(due(&[(1, Immediate), (1, Batched)]), Some(at(1)));
        assert_eq!(due(&[(1, Batched), (ENOUGH_OUTCOMES - 1, Batched)]), Some(at(1)));
    }
}
