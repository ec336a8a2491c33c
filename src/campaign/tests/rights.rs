//! Fences, locked pauses, and the final ledgers of other owners.

use andante_campaign::{
    book::Book,
    limits::FINAL_LEDGERS_KEPT,
    proto::{
        self, Caller, Create, Delete, Fence, OwnerCommand, Refusal, Reply, SetState, Spec, State, Update,
        command::Kind, owner_command::Command,
    },
};

use crate::stage::spec;

fn apply(book: &mut Book, kind: Kind) -> Reply {
    book.apply(&proto::Command { kind: Some(kind) })
}

fn ask(book: &mut Book, caller: &Caller, command: Command) -> Reply {
    apply(book, Kind::Owner(OwnerCommand { content: None, command: Some(command), caller: Some(caller.clone()) }))
}

/// The book as its records give it.
fn restarted(book: &Book) -> Book {
    Book::restore(book.snapshot()).expect("the records make a book")
}

fn label(owner: &str) -> Caller {
    let owners = vec![owner.to_owned()];
    Caller { owners_under_terms: owners.clone(), owners, spares_ledgers: true, ..Caller::default() }
}

fn create(name: &str, owner: &str) -> Command {
    let spec = Spec { name: name.into(), owner: owner.into(), ..spec(0) };
    Command::Create(Create { request_id: format!("{name}-{owner}"), spec: Some(spec), now_ms: 1 })
}

fn create_and_delete(book: &mut Book, name: &str, owner: &str) {
    for command in [create(name, owner), Command::Delete(Delete { name: name.into(), ..Delete::default() })] {
        assert_eq!(ask(book, &label(owner), command).refusal(), Refusal::Unspecified);
    }
}

#[test]
fn a_fence_refuses_the_writes_of_earlier_reservations_but_still_recognises_retries() {
    let mut book = Book::new();
    let stamped = |stamp| Caller { stamp, ..Caller::default() };
    assert_eq!(ask(&mut book, &stamped(Some(0)), create("a", "north")).refusal(), Refusal::Fenced);
    assert_eq!(ask(&mut book, &stamped(Some(5)), create("a", "north")).refusal(), Refusal::Unspecified);
    assert_eq!([7, 3].map(|stamp| apply(&mut book, Kind::Fence(Fence { stamp })).fence), [7, 7]);
    let mut book = restarted(&book);
    assert!(ask(&mut book, &stamped(Some(5)), create("a", "north")).repeated);
    for (name, stamp, expected) in
        [("b", Some(7), Refusal::Fenced), ("c", Some(8), Refusal::Unspecified), ("d", None, Refusal::Unspecified)]
    {
        let update = Command::Update(Update { spec: Some(spec(0)), ..Update::default() });
        for command in [create(name, "north"), update] {
            assert_eq!(ask(&mut book, &stamped(stamp), command).refusal(), expected, "{stamp:?}");
        }
    }
}

#[test]
fn an_owner_under_terms_can_neither_resume_nor_delete_what_the_operator_has_paused() {
    let operator = Caller { locks_pause: true, ..Caller::default() };
    let label = label("north");
    let without_terms = Caller { owners_under_terms: Vec::new(), ..label.clone() };
    let mut book = Book::new();
    ask(&mut book, &label, create("a", "north"));
    let steps = [
        (&label, State::Paused, true),
        (&label, State::Active, true),
        (&label, State::Paused, true),
        (&operator, State::Paused, true),
        (&label, State::Active, false),
        (&label, State::Paused, true),
        (&label, State::Active, false),
        (&operator, State::Active, true),
        (&label, State::Paused, true),
        (&label, State::Active, true),
        (&operator, State::Paused, true),
        (&without_terms, State::Active, true),
        (&operator, State::Paused, true),
        (&label, State::Deleting, false),
        (&label, State::Ended, true),
        (&label, State::Deleting, false),
        (&operator, State::Ended, true),
        (&label, State::Deleting, true),
    ];
    for (step, (caller, state, is_allowed)) in steps.into_iter().enumerate() {
        let set = match state {
            State::Deleting => Command::Delete(Delete { name: "a".into(), ..Delete::default() }),
            _ => Command::SetState(SetState { name: "a".into(), state: state.into(), ..SetState::default() }),
        };
        let expected = if is_allowed { Refusal::Unspecified } else { Refusal::WrongState };
        assert_eq!(ask(&mut book, caller, set).refusal(), expected, "step {step}");
        book = restarted(&book);
    }
}

#[test]
fn a_label_displaces_no_final_ledger_of_another_owner() {
    let mut book = Book::new();
    create_and_delete(&mut book, "a", "north");
    create_and_delete(&mut book, "a", "south");
    (0..FINAL_LEDGERS_KEPT).for_each(|number| create_and_delete(&mut book, &format!("s-{number}"), "south"));
    let owner = |name| book.deleted_campaign(name).and_then(|kept| kept.spec.as_ref()).map(|spec| &*spec.owner);
    assert_eq!([owner("a"), owner("s-0")], [Some("north"), Some("south")]);
}

#[test]
fn a_deletion_that_spares_another_ledger_answers_the_retries_of_its_own_owner_only() {
    let mut book = Book::new();
    create_and_delete(&mut book, "a", "north");
    let delete = || Command::Delete(Delete { name: "a".into(), request_id: "d".into(), ..Delete::default() });
    for command in [create("a", "south"), delete()] {
        assert!(!ask(&mut book, &label("south"), command).repeated);
    }
    let mut book = restarted(&book);
    for command in [create("a", "south"), delete()] {
        assert!(ask(&mut book, &label("south"), command).repeated);
    }
    assert_eq!(ask(&mut book, &label("north"), delete()).refusal(), Refusal::NotFound);
}
