//! Counts placements and streams for lift. Both groups follow the same rules here, whatever becomes of their money.

use std::sync::Arc;

use super::find::Place;
use crate::{
    book::{Book, history::buckets::Count},
    proto::Outcome,
};

impl Book {
    /// Counts a token as a placement, unless that was done before. Returns whether it was counted now.
    pub(super) fn count_placement(&mut self, outcome: &Outcome, now_ms: u64) -> bool {
        let Outcome { number, sequence, hold_out, .. } = *outcome;
        let Some(at) = self.position(outcome.campaign, outcome.incarnation) else { return false };
        let state = self.state_mut(at);
        let allowance = state.open.get_mut(&number).or_else(|| state.closed.get_mut(&number));
        let is_new =
            allowance.is_some_and(|allowance| sequence < allowance.n && Arc::make_mut(allowance).measure(sequence));
        if is_new {
            self.mark_allowance(at, number);
            self.record_lift(at, outcome, if hold_out { Count::HeldOut } else { Count::Placements }, 1, now_ms);
        }
        is_new
    }

    /// Counts the first play of a token that is long enough, for as long as the book knows the token.
    pub(super) fn count_stream(&mut self, outcome: &Outcome, now_ms: u64) {
        let Outcome { number, sequence, hold_out, stream_ms, .. } = *outcome;
        let Ok(token) = self.find(outcome) else { return };
        let Some(at) = token.at.filter(|_| stream_ms >= token.min_stream_ms) else { return };
        let is_new = match token.place {
            Place::Open(_) | Place::Closed(_) => {
                self.change_allowance(at, number, |allowance| allowance.measure_stream(sequence))
            }
            Place::Tail(mut found) => found.measure_stream(sequence, &mut self.archive),
        };
        if is_new {
            self.record_lift(at, outcome, if hold_out { Count::HeldOutStreams } else { Count::Streams }, 1, now_ms);
        }
    }
}
