//! Calls with one result for each item, which are Report and Reverse. Items without a final result are sent again.

use tonic::{Request, Response, Status};

use super::{
    Client,
    attempts::Attempts,
    channel::Service,
    error::CallError,
    retry::{Kind, RETRY},
};

/// What all attempts so far have found out about one item.
pub(super) trait ItemResult: Clone {
    /// A node's answer for one item.
    type Answer;
    /// The name of the items in messages.
    const ITEMS: &str;

    /// The result before the first attempt.
    fn unsent() -> Self;

    /// Records an attempt that a node has answered.
    fn answered(&mut self, answer: Self::Answer);

    /// Records an attempt that failed as a whole. `maybe_done` says whether a node may have applied it.
    fn failed(&mut self, maybe_done: bool, detail: &str);

    /// Whether the item has no final result yet.
    fn is_open(&self) -> bool;
}

impl Client {
    /// Sends items until each has a final result or the deadline of reports has passed. `request` builds the request
    /// for the items that are still open.
    pub(super) async fn call_itemized<Item: Clone, Res: ItemResult, Req: Send, Fut>(
        &self,
        kind: Kind,
        items: &[Item],
        request: impl Fn(Vec<Item>) -> Req,
        send: impl Fn(Service, Request<Req>) -> Fut + Sync,
    ) -> Result<Vec<Res>, CallError>
    where
        Fut: Future<Output = Result<Response<Vec<Res::Answer>>, Status>> + Send,
        Res::Answer: Send + 'static,
    {
        let mut results = vec![Res::unsent(); items.len()];
        let mut open: Vec<usize> = (0..items.len()).collect();
        let mut attempts = Attempts::new(self, kind, self.deadlines.report);
        loop {
            let request = request(open.iter().map(|i| items[*i].clone()).collect());
            match attempts.attempt(request, &send).await {
                Ok(answers) if answers.len() == open.len() => {
                    open = judge(&mut results, &open, answers);
                    if open.is_empty() || !attempts.wait(attempts.backoff(RETRY)).await {
                        return Ok(results);
                    }
                }
                Ok(answers) => {
                    let text = format!("the node returned {} results for {} {}", answers.len(), open.len(), Res::ITEMS);
                    return Err(CallError::Refused(Status::internal(text)));
                }
                Err((failure, status)) => {
                    open.iter().for_each(|i| results[*i].failed(failure.maybe_done(), status.message()));
                    match attempts.wait_to_retry(failure, status).await {
                        Ok(()) => {}
                        Err(error @ CallError::Refused(_)) => return Err(error),
                        Err(_) => return Ok(results),
                    }
                }
            }
        }
    }
}

/// Records the answers to the open items, and returns those that are still open.
pub(super) fn judge<Res: ItemResult>(results: &mut [Res], open: &[usize], answers: Vec<Res::Answer>) -> Vec<usize> {
    open.iter().zip(answers).for_each(|(i, answer)| results[*i].answered(answer));
    open.iter().copied().filter(|i| results[*i].is_open()).collect()
}
