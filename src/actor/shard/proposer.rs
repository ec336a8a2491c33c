//! Batches a shard's outcomes into log entries.
//!
//! While one entry is being applied, the next one collects new outcomes: under load an entry carries hundreds of them,
//! without load an outcome does not wait. Beside scores, [`Spacing`] makes the entries larger still.
//!
//! Batches are made on the node that leads the shard (the router forwards
//! outcomes to it). If the leader changes, the batch goes to the new one. Settling is idempotent, so a batch whose
//! result is unknown is proposed again until the deadlines of its jobs.

use std::sync::Arc;

use andante_base::{clock::NodeClock, feature, metrics::Metrics, surface_list::CachedNames, work::Workload};
use andante_campaign::proto::{self, OutcomeStatus};
use andante_cluster::{
    ShardId,
    env::{Backoff, queue_capacity},
    host::{Host, ProposeError},
};
use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use prost::Message;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Duration, Instant, sleep_until},
};

use super::{Shard, spacing::Spacing};

/// Jobs waiting per shard; more are refused at once.
const QUEUE_JOBS: usize = 4_096;
/// Jobs taken into one entry.
const BATCH_JOBS: usize = 1_024;
/// Outcomes in one entry; bounds how long one apply takes.
const BATCH_OUTCOMES: usize = 4_096;
/// The most entries in flight. Most of the cost of settling is per entry, whatever the entry carries. More entries in
/// flight would be smaller, which lowered the measured throughput by up to a quarter. The disk is not idle meanwhile,
/// because all shards share the log's sync.
const ENTRIES_IN_FLIGHT: usize = 1;
/// An entry that is in flight for this long counts as stuck. The next one is then proposed, because its route may work.
const STUCK_AFTER: Duration = Duration::from_millis(200);
/// Entries in flight when some are stuck.
const STUCK_ENTRIES: usize = 4;
/// The longest time that an entry waits for the callers that were just answered. It also waits no longer than the
/// previous entry took.
const GATHER_MAX: Duration = Duration::from_millis(5);
/// Timeout of one try: long enough for an election, short enough for a second try.
const TRY_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between attempts whose result is unknown.
const RETRY: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
/// Replies leave this long before the job's deadline, so that they arrive in time.
const REPLY_RESERVE: Duration = Duration::from_millis(1);

/// The result of settling outcomes.
#[derive(Debug, Clone)]
pub enum SettleResult {
    /// The outcomes were applied.
    Applied {
        /// One result per outcome, in order.
        settled: Vec<Settled>,
        /// The result of an earlier try is unknown: a DUPLICATE may come from that try.
        retried: bool,
    },
    /// Surely not applied, with the reason.
    NotApplied(String),
    /// May or may not have been applied.
    Unknown,
}

/// The result of one applied outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settled {
    /// What the book did with the outcome.
    pub status: OutcomeStatus,
    /// The price that this outcome has billed, or 0.
    pub billed_micros: u64,
}

impl Settled {
    /// Pairs the statuses of a reply with the amounts of its billed outcomes. Older builds send no amounts. Returns
    /// `None` if this build does not know a status, so that the result is unknown.
    pub fn decode(statuses: Vec<i32>, billed_micros: Vec<u64>) -> Option<Vec<Self>> {
        let mut amounts = billed_micros.into_iter();
        let decode = |status| match OutcomeStatus::try_from(status).ok()? {
            OutcomeStatus::Unspecified => None,
            status if has_amount(status) => Some(Self { status, billed_micros: amounts.next().unwrap_or(0) }),
            status => Some(Self { status, billed_micros: 0 }),
        };
        statuses.into_iter().map(decode).collect()
    }

    /// The reverse of [`Settled::decode`].
    pub fn encode(settled: &[Self]) -> (Vec<i32>, Vec<u64>) {
        let billed = settled.iter().filter(|settled| has_amount(settled.status));
        (
            settled.iter().map(|settled| settled.status.into()).collect(),
            billed.map(|billed| billed.billed_micros).collect(),
        )
    }
}

fn has_amount(status: OutcomeStatus) -> bool {
    matches!(status, OutcomeStatus::Billed | OutcomeStatus::BilledLate | OutcomeStatus::Reversed)
}

struct Job {
    outcomes: Vec<proto::Outcome>,
    deadline: Instant,
    reply: oneshot::Sender<SettleResult>,
}

/// Writes outcomes to one shard's log. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Job>,
}

impl Proposer {
    /// Starts the batching task. Its owner must abort it before it drops the last handle.
    pub fn start(
        host: Arc<Host>,
        shard: Arc<Shard>,
        clock: Arc<NodeClock>,
        metrics: Arc<Metrics>,
        workload: Arc<Workload>,
        spacing: Spacing,
    ) -> (Self, tokio::task::JoinHandle<()>) {
        let (queue, jobs) = mpsc::channel(queue_capacity(QUEUE_JOBS));
        let target = Target { host, shard, clock, metrics, surfaces: CachedNames::default() };
        (Self { queue }, target.host.clone().tasks().vital("propose_outcomes", run(target, workload, spacing, jobs)))
    }

    /// Queues outcomes whose result nobody waits for. They are dropped if the queue is full.
    pub fn post(&self, outcomes: Vec<proto::Outcome>, deadline: Instant) {
        let (reply, _result) = oneshot::channel();
        drop(self.queue.try_send(Job { outcomes, deadline, reply }));
    }

    /// Applies outcomes of authenticated tokens, in order. If an entry is still in flight at the deadline, its result
    /// is unknown.
    pub async fn settle(&self, outcomes: Vec<proto::Outcome>, deadline: Instant) -> SettleResult {
        let (reply, result) = oneshot::channel();
        match self.queue.try_send(Job { outcomes, deadline, reply }) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => {
                return SettleResult::NotApplied("too many outcomes queued".into());
            }
            Err(mpsc::error::TrySendError::Closed(_)) => {
                return SettleResult::NotApplied("the node is stopping".into());
            }
        }
        match tokio::time::timeout_at(deadline, result).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) | Err(_) => SettleResult::Unknown,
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

/// Decides when the next entry is proposed. Callers that just got an answer often report again at once. If the entry
/// did not wait for them, the callers would split into two groups that alternate, each with its own entries.
struct Gathering {
    /// The number of jobs to wait for: those that were just answered, and those that arrived meanwhile.
    jobs: usize,
    /// An entry does not wait for longer.
    until: Instant,
}

impl Gathering {
    /// Starts to gather after an entry with `answered` jobs, during which `waiting` others arrived.
    fn after(answered: usize, waiting: usize, took: Duration) -> Self {
        // After an entry with a single caller, there is no group to wait for.
        let jobs = if answered > 1 { answered + waiting } else { 1 };
        Self { jobs, until: Instant::now() + took.min(GATHER_MAX) }
    }

    fn is_over(&self, waiting: usize) -> bool {
        waiting >= self.jobs || Instant::now() >= self.until
    }
}

async fn run(target: Target, workload: Arc<Workload>, mut spacing: Spacing, mut queue: mpsc::Receiver<Job>) {
    let mut in_flight = FuturesUnordered::new();
    let mut jobs: Vec<Job> = Vec::new();
    let mut open = true;
    // When the entries in flight count as stuck.
    let mut stuck_at = Instant::now();
    let mut in_flight_max = ENTRIES_IN_FLIGHT;
    let mut gathering = Gathering { jobs: 1, until: Instant::now() };
    while open || !in_flight.is_empty() || !jobs.is_empty() {
        let has_room = in_flight.len() < in_flight_max;
        let (now, is_gathered) = (Instant::now(), gathering.is_over(jobs.len()));
        let due = if is_gathered { spacing.until() } else { spacing.until().max(gathering.until) };
        if has_room && !jobs.is_empty() && (now >= due || !open) {
            stuck_at = now + STUCK_AFTER;
            spacing.proposed(now, workload.scores_arrive());
            for batch in batches(&mut jobs) {
                in_flight.push(propose(&target, batch));
            }
            continue;
        }
        let free = BATCH_JOBS - jobs.len();
        tokio::select! {
            count = queue.recv_many(&mut jobs, free), if open && free > 0 => {
                open = count > 0;
                let now = Instant::now();
                jobs[jobs.len() - count..].iter().for_each(|job| spacing.arrived(now, job.outcomes.len(), job.deadline));
            }
            Some((answered, took)) = in_flight.next(), if !in_flight.is_empty() => {
                gathering = Gathering::after(answered, jobs.len(), took);
                if in_flight.is_empty() {
                    in_flight_max = ENTRIES_IN_FLIGHT;
                }
            }
            () = sleep_until(due), if has_room && !jobs.is_empty() => {}
            () = sleep_until(stuck_at), if open && !has_room && in_flight_max < STUCK_ENTRIES => {
                in_flight_max = in_flight.len() + 1;
            }
        }
    }
}

/// Divides the jobs into entries. Jobs whose deadline has passed are answered at once.
fn batches(jobs: &mut Vec<Job>) -> Vec<Vec<Job>> {
    let now = Instant::now();
    let (mut batches, mut size) = (vec![Vec::new()], 0);
    for job in jobs.drain(..) {
        if job.deadline <= now {
            drop(job.reply.send(SettleResult::NotApplied(
                "the deadline passed while the outcomes were waiting in the queue".into(),
            )));
            continue;
        }
        if size > 0 && size + job.outcomes.len() > BATCH_OUTCOMES {
            batches.push(Vec::new());
            size = 0;
        }
        size += job.outcomes.len();
        batches.last_mut().expect("there is one").push(job);
    }
    batches.retain(|batch| !batch.is_empty());
    batches
}

/// Proposes a batch until its result is known or all its jobs are past their deadlines. Returns how many jobs that
/// were, and how long it took.
async fn propose(target: &Target, jobs: Vec<Job>) -> (usize, Duration) {
    let (count, begun) = (jobs.len(), Instant::now());
    settle_all(target, jobs).await;
    (count, begun.elapsed())
}

async fn settle_all(target: &Target, mut jobs: Vec<Job>) {
    let Target { host, shard, clock, metrics, surfaces } = target;
    let (shard, usual_skips) = (shard.id, &shard.usual_skips);
    let mut retried = false;
    let mut backoff = RETRY;
    loop {
        let now = Instant::now();
        let last = jobs.iter().map(|job| job.deadline).max().unwrap_or(now);
        let until = last.checked_sub(REPLY_RESERVE).unwrap_or(last).min(now + TRY_TIMEOUT);
        let mut outcomes: Vec<_> = jobs.iter().flat_map(|job| job.outcomes.iter().copied()).collect();
        usual_skips.lock().stamp(&mut outcomes);
        let directory = host.directory().borrow().clone();
        let settle = feature::settle(feature::level(&directory), outcomes, clock.now_ms(), &surfaces.get(&directory));
        let kind = proto::command::Kind::Settle(settle);
        let command = proto::Command { kind: Some(kind) };
        let result = Box::pin(host.submit(shard, Bytes::from(command.encode_to_vec()), until)).await;
        metrics.propose.observe_micros(now.elapsed().as_micros() as u64);
        match result {
            Ok(applied) => return reply_each(shard, jobs, &applied.reply, retried),
            Err(ProposeError::Unknown(why)) => {
                tracing::debug!(%shard, why, "the result of a batch of outcomes is unknown; retrying");
                retried = true;
            }
            Err(error) => {
                let unknown = retried.then_some(SettleResult::Unknown);
                return reply_all(jobs, &unknown.unwrap_or_else(|| SettleResult::NotApplied(error.to_string())));
            }
        }
        backoff.sleep().await;
        let now = Instant::now() + REPLY_RESERVE;
        let (open, over) = jobs.into_iter().partition(|job| job.deadline > now);
        reply_all(over, &SettleResult::Unknown);
        jobs = open;
        if jobs.is_empty() {
            return;
        }
    }
}

fn reply_all(jobs: Vec<Job>, result: &SettleResult) {
    for job in jobs {
        drop(job.reply.send(result.clone()));
    }
}

/// Sends each job its part of the book's reply.
fn reply_each(shard: ShardId, jobs: Vec<Job>, reply: &Bytes, retried: bool) {
    let count: usize = jobs.iter().map(|job| job.outcomes.len()).sum();
    let settled =
        proto::Reply::decode(&reply[..]).ok().and_then(|reply| Settled::decode(reply.outcomes, reply.billed_micros));
    let Some(mut settled) = settled.filter(|settled| settled.len() == count).map(Vec::into_iter) else {
        // From a leader of another build: the batch was applied, with an unknown result.
        tracing::error!(%shard, "the leader's reply to a batch of outcomes cannot be decoded");
        return reply_all(jobs, &SettleResult::Unknown);
    };
    for job in jobs {
        let settled = settled.by_ref().take(job.outcomes.len()).collect();
        drop(job.reply.send(SettleResult::Applied { settled, retried }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_entry_waits_for_callers_that_were_just_answered_but_not_for_long() {
        let took = Duration::from_millis(3);
        assert!(Gathering::after(1, 0, took).is_over(1), "a single caller has nobody to wait for");
        let gathering = Gathering::after(4, 2, took);
        assert!(!gathering.is_over(5) && gathering.is_over(6));
        tokio::time::advance(took).await;
        assert!(gathering.is_over(1), "some did not come again");
        let gathering = Gathering::after(4, 0, Duration::from_secs(1));
        tokio::time::advance(GATHER_MAX).await;
        assert!(gathering.is_over(1), "however long the entry before took");
    }
}
