//! Lets a tool in the node's process see what rankers ask and report. `andante node` has no witness.

use andante_api::v1::{OutcomeEvent, OutcomeResult, Placement, ScoreRequest};

/// Sees the calls of one node just before they are answered.
pub trait Witness: Send + Sync {
    /// A request for scores or a slate. It lacks its candidates.
    fn asked(&self, request: &ScoreRequest);

    /// The placements of one reply, including its hold-outs.
    fn placed(&self, placements: &mut dyn Iterator<Item = &Placement>);

    /// Events with their results. The witness may replace a result by `UNKNOWN`, as a failover would.
    fn reported(&self, events: &[OutcomeEvent], results: &mut [OutcomeResult]);
}
