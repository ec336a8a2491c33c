//! Counts the listeners who streamed or saved a promoted track.
//!
//! Counting a listener again changes nothing, so this needs no mark on the token. It therefore also takes what a tail
//! cannot record, such as a late save, and a flag for a new listener that comes with a repeated report.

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
    /// Counts the listener of a fact that gets this status. The caller must not have recorded the fact yet.
    #[inline]
    pub(super) fn count_listener(&mut self, token: &Token, outcome: &Outcome, fact: Fact, status: Status, now_ms: u64) {
        if let Some((at, deed)) = token.at.zip(deed(token, outcome, fact, status)) {
            let owner = self.other_owner(at, token, outcome.number, false);
            self.record_listener(at, owner.as_deref(), token.day, Listener::new(outcome.listener, deed), now_ms);
        }
    }
}

#[inline]
fn deed(token: &Token, outcome: &Outcome, fact: Fact, status: Status) -> Option<Deed> {
    let deed = match fact {
        Fact::Stream if outcome.stream_ms < token.min_stream_ms => return None,
        Fact::Stream if outcome.new_listener => Deed::StreamedAsNew,
        Fact::Stream => Deed::Streamed,
        Fact::Save => Deed::Saved,
        _ => return None,
    };
    let counts = match status {
        Status::Billed | Status::BilledLate | Status::Unfunded | Status::Recorded | Status::Duplicate => true,
        // A void token may have been skipped and then saved, but no stream of it counts.
        Status::ClosedUnknown => {
            matches!(token.place, Place::Tail(_)) && (deed == Deed::Saved || token.fate != Fate::Void)
        }
        _ => false,
    };
    (counts && !outcome.hold_out).then_some(deed)
}
