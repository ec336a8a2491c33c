//! The accounts of owners in one book.

use andante_campaign::{
    book::Book,
    proto::{AccountChange, AccountEntry, Refusal, StatementPart, command::Kind},
};

use crate::stage::Stage;

const MONTH: u32 = 20_878;

fn change(version: u64, id: u64) -> AccountChange {
    let entries = vec![AccountEntry { id: id.to_string(), ..AccountEntry::default() }];
    AccountChange { owner: "north".into(), version, id, state: vec![id as u8], entries, ..AccountChange::default() }
}

fn lines(number: u32) -> Option<StatementPart> {
    Some(StatementPart { day: MONTH, number, lines: vec![number as u8] })
}

/// The state, the number of entries and the stored lines.
fn content(book: &Book) -> (Vec<u8>, usize, Vec<u8>) {
    let account = book.account("north").unwrap();
    let lines = book.closed_lines(MONTH, (0, 0)).map(|(.., lines)| lines[0]).collect();
    (account.state.clone(), book.account_entries(&account, 0).count(), lines)
}

#[test]
fn a_change_applies_once_and_only_to_the_version_that_it_has_read() {
    let mut stage = Stage::new(0);
    for (version, id, refusal, repeated, entries) in [
        (0, 1, Refusal::Unspecified, false, 1),
        (0, 1, Refusal::Unspecified, true, 1),
        (0, 2, Refusal::StaleRevision, false, 1),
        (1, 2, Refusal::Unspecified, false, 2),
        (0, 1, Refusal::StaleRevision, false, 2),
    ] {
        let reply = stage.apply(Kind::Account(change(version, id)));
        assert_eq!((reply.refusal(), reply.repeated, content(&stage.book).1), (refusal, repeated, entries));
    }
}

#[test]
fn lines_count_once_their_month_is_closed_and_survive_a_backup() {
    let mut stage = Stage::new(0);
    stage.apply(Kind::Account(AccountChange { statement: lines(0), ..change(0, 1) }));
    assert_eq!(content(&stage.book), (vec![1], 1, vec![]));
    stage.apply(Kind::Account(AccountChange { statement: lines(1), closed_until_day: MONTH + 31, ..change(1, 2) }));
    let late =
        stage.apply(Kind::Account(AccountChange { statement: lines(2), closed_until_day: MONTH + 31, ..change(2, 3) }));
    assert_eq!(late.refusal(), Refusal::WrongState);
    stage.restore_backup();
    assert_eq!(content(&stage.book), (vec![2], 2, vec![0, 1]));
    stage.apply(Kind::Account(change(2, 3)));
    stage.apply(Kind::Account(AccountChange { closed_until_day: MONTH + 31, ..change(3, 4) }));
    assert_eq!(content(&stage.book), (vec![4], 4, vec![]), "reopening has removed the lines");
}

#[test]
fn only_a_change_with_entries_is_news_to_other_nodes() {
    let mut stage = Stage::new(0);
    let stamp = stage.apply(Kind::Account(change(0, 1))).account.unwrap().stamp;
    stage.apply(Kind::Account(AccountChange { entries: Vec::new(), ..change(1, 2) }));
    assert_eq!(stage.book.accounts_since(stamp).count(), 0);
    stage.apply(Kind::Account(change(2, 3)));
    assert_eq!([0, stamp].map(|stamp| stage.book.accounts_since(stamp).count()), [1, 1]);
}
