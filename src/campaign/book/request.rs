//! Write requests: what tells a repetition from another request that comes with the same id.

use andante_machine::mutant;

use crate::{
    book::limits::ASKED_TIMES_APART_MS,
    proto::{Caller, Content, Operation, Request},
};

/// A write request, as its caller names it.
#[derive(Debug, Clone, Copy)]
pub struct Asked<'a> {
    /// The caller's id of it; empty: none, so that it is never recognised.
    pub id: &'a str,
    /// What it asks for; `None`: not known, so that only the operation tells requests with the same id apart.
    pub content: Option<Content>,
    /// Who asks. Without a caller, the request may change any campaign and is not entered in the change log.
    pub caller: Option<&'a Caller>,
}

impl Caller {
    /// Whether the caller may see and change the campaigns of this owner.
    pub fn covers(&self, owner: &str) -> bool {
        admits(&self.owners, owner)
    }
}

/// Whether a list of owners admits this owner. An empty list admits all.
pub fn admits(owners: &[String], owner: &str) -> bool {
    owners.is_empty() || owners.iter().any(|own| own == owner)
}

impl<'a> From<&'a str> for Asked<'a> {
    fn from(id: &'a str) -> Self {
        Self { id, content: None, caller: None }
    }
}

impl<'a> From<&'a String> for Asked<'a> {
    fn from(id: &'a String) -> Self {
        Self { id, content: None, caller: None }
    }
}

/// What the requests that were applied tell of one that comes.
#[derive(Debug, PartialEq)]
pub(super) enum Known<'r> {
    /// Its id is new.
    New,
    /// It was applied.
    Applied,
    /// Its id belongs to this other request.
    Other(&'r Request),
}

impl Asked<'_> {
    /// Whether the request may concern a campaign of this owner.
    pub(super) fn covers(self, owner: &str) -> bool {
        self.caller.is_none_or(|caller| caller.covers(owner))
    }

    /// The loss that the caller accepts, if it forces the change.
    pub(super) fn accepted_loss_micros(self) -> Option<u64> {
        self.caller?.accepted_loss_micros
    }

    /// Looks for this request among those that were applied. `is_same`: whether an operation is the one it asks for.
    pub(super) fn among<'r>(
        self,
        applied: impl IntoIterator<Item = &'r Request>,
        is_same: impl Fn(Operation) -> bool,
    ) -> Known<'r> {
        let mut known = Known::New;
        if self.id.is_empty() {
            return known;
        }
        for request in applied.into_iter().filter(|request| request.id == self.id && !mutant!(RequestForgotten)) {
            match (self.content, request.content) {
                (Some(asked), Some(applied)) if is_same(request.operation()) && asked.is_same(&applied) => {
                    return Known::Applied;
                }
                (Some(_), Some(_)) => known = Known::Other(request),
                // One of them is from an older program, for which an id may serve for several operations.
                _ if is_same(request.operation()) => return Known::Applied,
                _ => {}
            }
        }
        known
    }

    /// Why it is refused: its id belongs to another request.
    pub(super) fn clash(self, operation: Operation, other: &Request) -> String {
        let id = self.id;
        let revision = other.revision;
        let way = if operation == other.operation() { " in another way" } else { "" };
        let before = doing(other.operation());
        let this = doing(operation);
        format!(
            "request id {id:?} was used before, for {before} the campaign (revision {revision}); {this} it{way} needs \
             an id of its own"
        )
    }
}

fn doing(operation: Operation) -> &'static str {
    match operation {
        Operation::Unspecified => "changing",
        Operation::Create => "creating",
        Operation::Update => "updating",
        Operation::Resume => "resuming",
        Operation::Pause => "pausing",
        Operation::End => "ending",
        Operation::Delete | Operation::DeleteOnce => "deleting",
    }
}

impl Content {
    /// Whether two requests ask for the same. A start or end may be given as "in two hours": then it is as much later
    /// as the request.
    fn is_same(&self, other: &Self) -> bool {
        let is_same_time = |time: fn(&Self) -> u64| {
            let one = time(self);
            let two = time(other);
            let apart = |time: u64, content: &Self| i128::from(time) - i128::from(content.asked_ms);
            let differ_by = (apart(one, self) - apart(two, other)).unsigned_abs();
            one == two || one > 0 && two > 0 && differ_by <= u128::from(ASKED_TIMES_APART_MS)
        };
        self.hash == other.hash && is_same_time(|content| content.start_ms) && is_same_time(|content| content.end_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn content(hash: u64, end_ms: u64, asked_ms: u64) -> Option<Content> {
        Some(Content { hash, start_ms: 0, end_ms, asked_ms })
    }

    fn applied(id: &str, operation: Operation, content: Option<Content>) -> Request {
        Request { id: id.into(), revision: 2, operation: operation.into(), content }
    }

    #[test]
    fn a_request_is_recognised_by_id_operation_and_content() {
        let update = Operation::Update;
        let before = [applied("r", update, content(7, 0, 1))];
        let known =
            |id, operation, content| Asked { id, content, caller: None }.among(&before, |kept| kept == operation);
        for (id, operation, content, expected) in [
            ("r", update, content(7, 0, 99), Known::Applied),
            ("r", update, content(8, 0, 1), Known::Other(&before[0])),
            ("r", Operation::Pause, content(7, 0, 1), Known::Other(&before[0])),
            ("other", update, content(7, 0, 1), Known::New),
            ("", update, content(7, 0, 1), Known::New),
            ("r", update, None, Known::Applied),
            ("r", Operation::Pause, None, Known::New),
        ] {
            assert_eq!(known(id, operation, content), expected, "{id:?} {operation:?} {content:?}");
        }
    }

    #[test]
    fn what_an_older_program_applied_is_told_apart_by_its_operation_alone() {
        let before = [applied("r", Operation::Update, None)];
        let known = |operation| {
            Asked { id: "r", content: content(7, 0, 1), caller: None }.among(&before, |kept| kept == operation)
        };
        assert_eq!(known(Operation::Update), Known::Applied);
        assert_eq!(known(Operation::Pause), Known::New);
    }

    #[test]
    fn the_end_of_a_flight_may_count_from_the_moment_of_the_request() {
        let first = Content { hash: 7, start_ms: 0, end_ms: 2 * HOUR_MS, asked_ms: 0 };
        for (end_ms, asked_ms, is_same) in [
            (2 * HOUR_MS, 0, true),
            // The same end, a day later.
            (2 * HOUR_MS, 24 * HOUR_MS, true),
            // "In two hours", typed again after an hour; the call took a little longer.
            (3 * HOUR_MS, HOUR_MS + 900, true),
            (4 * HOUR_MS, HOUR_MS, false),
            (3 * HOUR_MS, 0, false),
            (0, HOUR_MS, false),
        ] {
            let again = Content { end_ms, asked_ms, ..first };
            assert_eq!(first.is_same(&again), is_same, "{again:?}");
            assert_eq!(again.is_same(&first), is_same, "{again:?}");
        }
    }

    #[test]
    fn a_refusal_names_both_requests() {
        let before = applied("r", Operation::Update, None);
        let clash = |operation| Asked::from("r").clash(operation, &before);
        assert_eq!(
            clash(Operation::Pause),
            "request id \"r\" was used before, for updating the campaign (revision 2); pausing it needs an id of its \
             own"
        );
        assert!(clash(Operation::Update).ends_with("; updating it in another way needs an id of its own"));
    }
}
