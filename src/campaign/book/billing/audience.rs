//! Counts the listeners who streamed or saved a promoted track.
//!
//! Counting a listener twice changes nothing, so the token needs no mark for it. A listener therefore also counts for a
//! duplicate report, and for a late save that the campaign's tail cannot store.

use super::{
    facts::Fact,
    find::{Place, Token},
};
use crate::{
    book::{
        Book,
        allowance::Fate,
        history::period::{Deed, Listener},
    },
    proto::{Outcome, OutcomeStatus as Status},
};

impl Book {
    /// Adds the listener of a stream or a save to the campaign's audience. `status` is the status that the fact gets.
    /// Call this before [`Book::record`], which may close the token's allowance and thereby remove a deleted campaign.
    #[inline]
    pub(super) fn count_listener(&mut self, token: &Token, outcome: &Outcome, fact: Fact, status: Status, now_ms: u64) {
        let Some(at) = token.at else { return };
        let Some(deed) = deed(token, outcome, fact, status) else { return };
        let is_credit = false;
        let owner = self.other_owner(at, token, outcome.number, is_credit);
        self.record_listener(at, owner.as_deref(), token.day, Listener::new(outcome.listener, deed), now_ms);
    }
}

/// What the listener did with the promoted track. Returns `None` if the fact does not count for the audience.
#[inline]
fn deed(token: &Token, outcome: &Outcome, fact: Fact, status: Status) -> Option<Deed> {
    if outcome.hold_out {
        return None;
    }
    let deed = match fact {
        Fact::Stream if outcome.stream_ms < token.min_stream_ms => return None,
        Fact::Stream if outcome.new_listener => Deed::StreamedAsNew,
        Fact::Stream => Deed::Streamed,
        Fact::Save => Deed::Saved,
        _ => return None,
    };
    let is_audience = match status {
        Status::Billed | Status::BilledLate | Status::Unfunded | Status::Recorded | Status::Duplicate => true,
        // A token in the campaign's tail gets this status if the tail cannot store the outcome. Its listener still counts,
        // except for a stream of a void token, which will never bill. A save counts even then, because the listener may
        // have skipped the track and then saved it.
        Status::ClosedUnknown => {
            matches!(token.place, Place::Tail(_)) && (deed == Deed::Saved || token.fate != Fate::Void)
        }
        _ => false,
    };
    if is_audience { Some(deed) } else { None }
}
