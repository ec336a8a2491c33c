//! The outcomes of several callers that travel together, and the result that each caller gets.

use andante_campaign::proto::{Outcome, OutcomeStatus};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

/// The outcomes in one batch, unless a single job has more. A score may have to wait until their entry is applied, which
/// takes about two milliseconds.
const OUTCOMES_MAX: usize = 512;

/// The result of settling outcomes.
#[derive(Debug, Clone)]
pub enum SettleResult {
    /// The outcomes were applied.
    Applied {
        /// One result per outcome, in order.
        settled: Vec<Settled>,
        /// Whether an earlier attempt had an unknown result. A DUPLICATE may then come from that attempt.
        retried: bool,
    },
    /// The outcomes were certainly not applied, for this reason.
    NotApplied(String),
    /// The outcomes may or may not have been applied.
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
        let mut settled = Vec::with_capacity(statuses.len());
        for status in statuses {
            let status = OutcomeStatus::try_from(status).ok()?;
            if status == OutcomeStatus::Unspecified {
                return None;
            }
            let billed_micros = if has_amount(status) { amounts.next().unwrap_or(0) } else { 0 };
            settled.push(Self { status, billed_micros });
        }
        Some(settled)
    }

    /// Returns the statuses and the amounts that [`Settled::decode`] reads.
    pub fn encode(settled: &[Self]) -> (Vec<i32>, Vec<u64>) {
        let mut statuses = Vec::with_capacity(settled.len());
        let mut amounts = Vec::new();
        for one in settled {
            statuses.push(one.status.into());
            if has_amount(one.status) {
                amounts.push(one.billed_micros);
            }
        }
        (statuses, amounts)
    }
}

/// Whether an outcome with this status has billed or credited money, so that the reply lists an amount for it.
fn has_amount(status: OutcomeStatus) -> bool {
    matches!(status, OutcomeStatus::Billed | OutcomeStatus::BilledLate | OutcomeStatus::Reversed)
}

/// One caller's outcomes for one shard. They are applied in order, in one entry.
pub struct Job {
    outcomes: Vec<Outcome>,
    deadline: Instant,
    reply: oneshot::Sender<SettleResult>,
}

impl Job {
    /// Creates a job, and a future for its result. The future yields [`SettleResult::Unknown`] if no result has come by the
    /// deadline. Dropping the future does not cancel the job.
    pub fn new(outcomes: Vec<Outcome>, deadline: Instant) -> (Self, impl Future<Output = SettleResult>) {
        let (reply, answer) = oneshot::channel();
        let result = async move {
            match timeout_at(deadline, answer).await {
                Ok(Ok(result)) => result,
                // The deadline has passed, or the job was dropped without an answer.
                _ => SettleResult::Unknown,
            }
        };
        (Self { outcomes, deadline, reply }, result)
    }

    /// The number of its outcomes.
    pub fn size(&self) -> usize {
        self.outcomes.len()
    }
}

/// Jobs that get one result together.
#[derive(Default)]
pub struct Batch(Vec<Job>);

impl Batch {
    /// Divides jobs into batches of at most `OUTCOMES_MAX` outcomes, in order. A job is never split, so a larger one gets a
    /// batch of its own. A job whose deadline has passed is left out, and is answered at once as not applied.
    pub fn divide(jobs: impl IntoIterator<Item = Job>) -> Vec<Self> {
        let now = Instant::now();
        let mut batches: Vec<Self> = Vec::new();
        let mut size = 0;
        for job in jobs {
            if job.deadline <= now {
                let why = "the deadline passed while the outcomes were waiting in the queue";
                drop(job.reply.send(SettleResult::NotApplied(why.into())));
                continue;
            }
            size += job.size();
            match batches.last_mut() {
                Some(batch) if size <= OUTCOMES_MAX => batch.0.push(job),
                _ => {
                    size = job.size();
                    batches.push(Self(vec![job]));
                }
            }
        }
        batches
    }

    /// The outcomes of all jobs, in order.
    pub fn outcomes(&self) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(self.size());
        self.0.iter().for_each(|job| outcomes.extend_from_slice(&job.outcomes));
        outcomes
    }

    /// The number of outcomes in all jobs.
    pub fn size(&self) -> usize {
        self.0.iter().map(Job::size).sum()
    }

    /// The latest deadline of its jobs, or `None` if it has none.
    pub fn deadline(&self) -> Option<Instant> {
        self.0.iter().map(|job| job.deadline).max()
    }

    /// Removes and returns the jobs whose deadlines are not after this time.
    pub(super) fn take_due(&mut self, until: Instant) -> Self {
        Self(self.0.extract_if(.., |job| job.deadline <= until).collect())
    }

    /// Answers all jobs. If the batch was applied, each job gets the results of its own outcomes. Otherwise all get the
    /// failure.
    pub fn reply(self, result: SettleResult) {
        let SettleResult::Applied { settled, retried } = result else {
            for job in self.0 {
                drop(job.reply.send(result.clone()));
            }
            return;
        };
        assert_eq!(settled.len(), self.size(), "each outcome has one result");
        let mut settled = settled.into_iter();
        for job in self.0 {
            let settled = settled.by_ref().take(job.size()).collect();
            drop(job.reply.send(SettleResult::Applied { settled, retried }));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batches_keep_jobs_whole_and_each_job_gets_its_own_results() {
        let job =
            |(size, left_ms)| Job::new(vec![Outcome::default(); size], Instant::now() + Duration::from_millis(left_ms));
        let (jobs, results): (Vec<_>, Vec<_>) =
            [(1, 9), (2, 0), (OUTCOMES_MAX - 1, 9), (1_000, 9), (3, 9)].map(job).into_iter().unzip();
        let mut batches = Batch::divide(jobs);
        assert_eq!(batches.iter().map(Batch::size).collect::<Vec<_>>(), [OUTCOMES_MAX, 1_000, 3]);
        let billed = |billed_micros| Settled { status: OutcomeStatus::Billed, billed_micros };
        let settled = (0..OUTCOMES_MAX as u64).map(billed).collect();
        batches.remove(0).reply(SettleResult::Applied { settled, retried: false });
        batches.remove(0).reply(SettleResult::NotApplied("no leader".into()));
        let mut seen = Vec::new();
        for result in results {
            seen.push(match result.await {
                SettleResult::Applied { settled, .. } => format!("{} from {}", settled.len(), settled[0].billed_micros),
                SettleResult::NotApplied(_) => "not applied".into(),
                SettleResult::Unknown => "unknown".into(),
            });
        }
        assert_eq!(seen, ["1 from 0", "not applied", "511 from 1", "not applied", "unknown"]);
    }
}
