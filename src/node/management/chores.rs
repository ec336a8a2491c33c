//! The one loop of the leaders' background work.
//!
//! Each round of a chore compares what is there with what should be there. A chore can therefore begin again after a panic or
//! a change of the leader. One that keeps failing is a finding of the status.

use std::{collections::BTreeMap, sync::Arc};

use andante_api::v1::Remark;
use andante_base::{
    feature::PREVIOUS_RELEASE,
    finding::Kind,
    work::{Job, Tenant},
};
use parking_lot::Mutex;
use tokio::{
    task::JoinHandle,
    time::{Duration, Instant, sleep},
};

use crate::{Management, error::ApiError};

/// The pause after a failed round.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(2);
/// Failures become a finding after this time, which is longer than any election.
const NAMED_AFTER: Duration = Duration::from_secs(60);

/// Work that no caller waits for.
pub(crate) trait Chore: Send + 'static {
    /// The name of its task.
    const NAME: &str;
    /// What it does, as the subject of a sentence.
    const WHAT: &str;
    /// The pause between two rounds.
    const PAUSE: Duration = Duration::from_secs(1);

    fn new(management: Arc<Management>) -> Self;

    /// Does what is due, with its long parts in `job`. An error says why something is left undone.
    fn round(&mut self, job: &Arc<Job>) -> impl Future<Output = Result<(), String>> + Send;

    /// What it has found that needs an operator.
    fn finding(&self) -> Option<Remark> {
        None
    }
}

/// The findings of each chore's latest round.
pub(crate) type Findings = Mutex<BTreeMap<&'static str, Vec<Remark>>>;

impl Management {
    pub(crate) fn start_chore<C: Chore>(self: &Arc<Self>) -> JoinHandle<()> {
        self.host().tasks().advisory(C::NAME, self.clone(), keep_doing::<C>)
    }

    /// What the chores of this node have found.
    pub fn findings(&self) -> Vec<Remark> {
        self.findings.lock().values().flatten().cloned().collect()
    }
}

/// What a caller would be told about this error.
pub(crate) fn cause_of(error: ApiError) -> String {
    tonic::Status::from(error).message().to_owned()
}

async fn keep_doing<C: Chore>(management: Arc<Management>) {
    let job = Job::new(management.register.workload.clone(), Tenant::OPERATOR, true);
    let mut chore = C::new(management.clone());
    let mut failing_since: Option<Instant> = None;
    loop {
        sleep(if failing_since.is_some() { PAUSE_AFTER_FAILURE } else { C::PAUSE }).await;
        if management.shards.feature_level() < PREVIOUS_RELEASE {
            continue;
        }
        let failure = chore.round(&job).await.err();
        let mut findings = Vec::from_iter(chore.finding());
        failing_since = failure.as_ref().map(|_| failing_since.unwrap_or_else(Instant::now));
        if let Some((cause, since)) = failure.zip(failing_since) {
            tracing::debug!(task = C::NAME, cause, "a round of background work has failed");
            let text = format!("{} keeps failing on node {}: {cause}", C::WHAT, management.topology.me);
            findings.extend((since.elapsed() >= NAMED_AFTER).then(|| Kind::WorkFails.remark(text, "")));
        }
        management.findings.lock().insert(C::NAME, findings);
    }
}
