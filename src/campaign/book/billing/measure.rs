//! Counts placements and streams for lift. Promoted tokens and hold-outs follow the same rules here, whether or not they bill.

use std::sync::Arc;

use super::{Rules, find::Place};
use crate::{
    book::{Book, cap_plays::groups::FrequencyLimit, history::buckets::Count},
    proto::Outcome,
};

impl Book {
    /// Counts a token for lift as a placement or a hold-out, unless that was done before. Returns whether it was counted
    /// now.
    ///
    /// If its allowance has `caps_claims`, the token also counts for the frequency cap now, even if it is later reported as
    /// unused. Hold-outs get no such reports, so promoted listeners would otherwise get more chances to play the track.
    pub(super) fn count_placement(&mut self, outcome: &Outcome, rules: &Rules<'_>) -> bool {
        let Outcome { number, sequence, hold_out, has_biased_history, .. } = *outcome;
        let now_ms = rules.now_ms;
        let Some(at) = self.position(outcome.campaign, outcome.incarnation) else { return false };
        let state = self.state_mut(at);
        let has_cap = FrequencyLimit::from(&*state.spec).is_set();
        let allowance = state.open.get_mut(&number).or_else(|| state.closed.get_mut(&number));
        let Some(allowance) = allowance else { return false };
        if sequence >= allowance.n {
            return false;
        }
        let caps_claims = allowance.caps_claims;
        let is_new = Arc::make_mut(allowance).measure(sequence);
        // Only the claim says whether the ranker's history was biased. A report may have arrived first, so a claim with
        // that flag is noted even if its token was counted before.
        if is_new || has_biased_history {
            self.buckets_mut(at, now_ms).note_counting(caps_claims && !has_biased_history);
        }
        if !is_new {
            return false;
        }
        self.mark_allowance(at, number);
        self.record_lift(at, outcome, if hold_out { Count::HeldOut } else { Count::Placements }, 1, now_ms);
        if has_cap && caps_claims && !outcome.has_history {
            self.count_for_cap(at, outcome, Some(now_ms), rules.recording);
        }
        true
    }

    /// Counts a token's stream for lift, once. A stream that is too short or whose token is forgotten does not count.
    pub(super) fn count_stream(&mut self, outcome: &Outcome, now_ms: u64) {
        let Outcome { number, sequence, hold_out, stream_ms, .. } = *outcome;
        let Ok(token) = self.find(outcome) else { return };
        let Some(at) = token.at else { return };
        if stream_ms < token.min_stream_ms {
            return;
        }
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
