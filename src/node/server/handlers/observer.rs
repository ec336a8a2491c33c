//! Lets a tool in the node's process see what rankers ask and report. `andante node` has no observer.

use andante_api::v1::{BuildSlateRequest, OutcomeEvent, OutcomeResult, Placement};

/// Sees the calls of one node before they are answered.
pub trait CallObserver: Send + Sync {
    /// A valid request for scores or a slate, before it is scored. It lacks its candidates. `history` is the number of the
    /// promotions in its history, if it has one.
    fn asked(&self, request: &BuildSlateRequest, history: Option<usize>);

    /// An invalid request for scores or a slate, with the first reason for its refusal.
    fn refused(&self, reason: String);

    /// The placements of one reply, including its hold-outs.
    fn placed(&self, listener: &str, placements: &mut dyn Iterator<Item = &Placement>);

    /// Events with their results. The observer may replace a result by `UNKNOWN`, as a failover would.
    fn reported(&self, events: &[OutcomeEvent], results: &mut [OutcomeResult]);
}
