//! How a page stops waiting for a part of the cluster that does not answer, and names what it could not read.

use std::{future::pending, pin::Pin, time::Duration};

use andante_api::v1::ListCampaignsRequest;
use andante_ui_shared::failure::{Failure, UNAVAILABLE};
use tokio::time::{sleep, timeout};

use super::{layout::is_label, problem::Problem, text::sentence, visit::Visit};

/// How long a call may take before the console checks whether the cluster can answer it at all.
const CHECK_AFTER: Duration = Duration::from_secs(2);

/// The parts of a page that could not be read, grouped by the reason.
#[derive(Default)]
pub(super) struct Missing {
    reasons: Vec<(String, Vec<&'static str>)>,
    is_label: bool,
}

impl Missing {
    /// Gives a label the reasons in plain words.
    pub(super) fn of(visit: &Visit) -> Self {
        Self { reasons: Vec::new(), is_label: is_label(&visit.info) }
    }

    /// Returns the part, or remembers why it is missing. `part` names it in lower case, such as `the lift`.
    pub(super) fn note<T>(&mut self, part: &'static str, read: Result<T, Problem>) -> Option<T> {
        let problem = match read {
            Ok(value) => return Some(value),
            Err(problem) => problem,
        };
        let reason = problem.text_for(self.is_label);
        match self.reasons.iter_mut().find(|(other, _)| *other == reason) {
            Some((_, parts)) if parts.contains(&part) => {}
            Some((_, parts)) => parts.push(part),
            None => self.reasons.push((reason, vec![part])),
        }
        None
    }

    /// Like [`Missing::note`], but a request that was wrong or not allowed fails the whole page.
    pub(super) fn note_unless_refused<T>(
        &mut self,
        part: &'static str,
        read: Result<T, Problem>,
    ) -> Result<Option<T>, Problem> {
        match read {
            Err(problem) if !problem.status.is_server_error() => Err(problem),
            read => Ok(self.note(part, read)),
        }
    }

    /// One message for each reason.
    pub(super) fn into_messages(self) -> Vec<String> {
        let message =
            |(reason, parts): (String, Vec<&str>)| sentence(&format!("{} could not be read. {reason}", listed(&parts)));
        self.reasons.into_iter().map(message).collect()
    }
}

/// A list such as `a, b and c`.
fn listed(words: &[impl ToString]) -> String {
    let mut words: Vec<String> = words.iter().map(ToString::to_string).collect();
    let last = words.pop().unwrap_or_default();
    if words.is_empty() { last } else { format!("{} and {last}", words.join(", ")) }
}

/// A clause such as `Shards 1 and 4 did not answer`.
pub(super) fn silent_shards(shards: &[u32]) -> String {
    format!("{} {} did not answer", if shards.len() == 1 { "Shard" } else { "Shards" }, listed(shards))
}

/// Fails a call that takes longer than `limit`. The future is boxed, because a page waits for many calls at once.
pub(super) fn within<T, E: Into<Problem>>(
    limit: Duration,
    call: impl Future<Output = Result<T, E>>,
) -> Pin<Box<impl Future<Output = Result<T, Problem>>>> {
    Box::pin(async move {
        let late = |_| unavailable(format!("The cluster did not answer within {} seconds.", limit.as_secs()));
        timeout(limit, call).await.map_err(late)?.map_err(Into::into)
    })
}

/// Waits for a call that may take long even in a healthy cluster, such as a large report. If the call is slow, `outage`
/// runs beside it. The wait ends early if `outage` finds a reason why the call cannot succeed.
pub(super) fn unless_down<T, E: Into<Problem>>(
    call: impl Future<Output = Result<T, E>>,
    outage: impl Future<Output = Option<String>>,
) -> Pin<Box<impl Future<Output = Result<T, Problem>>>> {
    let call = Box::pin(call);
    let outage = Box::pin(outage);
    Box::pin(async move {
        let found = async {
            sleep(CHECK_AFTER).await;
            match outage.await {
                Some(reason) => reason,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            answer = call => answer.map_err(Into::into),
            reason = found => Err(unavailable(reason)),
        }
    })
}

/// Names the shards that do not answer, if there are any. A list of one campaign is the cheapest call that tells, and
/// every visitor who may read campaigns may make it.
pub(super) async fn shard_outage(visit: &Visit) -> Option<String> {
    let request = ListCampaignsRequest { page_size: 1, allow_missing_shards: true, ..Default::default() };
    let shards = visit.client.list_campaigns(request).await.ok()?.missing_shards;
    (!shards.is_empty()).then(|| silent_shards(&shards))
}

fn unavailable(reason: String) -> Problem {
    Failure::new(UNAVAILABLE, reason).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_that_are_missing_for_one_reason_share_a_message() {
        let mut missing = Missing::default();
        for (part, shards) in [("the charts", 1), ("the lift", 3), ("the charts", 1), ("the log", 1)] {
            let outage = unavailable(silent_shards(&[4, 5, 6][..shards]));
            assert_eq!(missing.note::<()>(part, Err(outage)), None);
        }
        let expected = [
            "The charts and the log could not be read. Shard 4 did not answer.",
            "The lift could not be read. Shards 4, 5 and 6 did not answer.",
        ];
        assert_eq!(missing.into_messages(), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_call_is_given_up_only_during_an_outage() {
        let (checked, is_checked) = tokio::sync::oneshot::channel();
        let slow = async { is_checked.await.map_err(anyhow::Error::from) };
        let healthy = unless_down(slow, async { checked.send(()).err().map(|()| String::new()) });
        let down = unless_down(pending::<Result<(), Problem>>(), async { Some(silent_shards(&[4])) });
        let (healthy, down) = tokio::join!(healthy, down);
        assert!(healthy.is_ok(), "{healthy:?}");
        assert_eq!(down.unwrap_err().text(), "Shard 4 did not answer.");
    }
}
