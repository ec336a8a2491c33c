//! Late outcomes and reversals, against a model that remembers every token.

use std::collections::BTreeMap;

use andante_campaign::{
    book::Book,
    day::DAY_MS,
    history::Dimension,
    proto::{
        CloseExpired, FeedEvent, Kind, Outcome,
        OutcomeStatus::{self, *},
        Tick, command,
        feed_command::Action,
    },
    traffic::HOUR_MS,
};
use proptest::prelude::*;

use crate::stage::*;

const WINDOW_MS: u64 = 3 * DAY_MS;
/// The stage's allowances last an hour, and their tokens another one.
const PROMISED_MS: u64 = 2 * HOUR_MS;
const RETRY_WINDOW_MS: u64 = 3 * HOUR_MS;

fn with_window(plays: u64, daily_plays: u64) -> Stage {
    let mut stage = Stage::new(daily_plays * PRICE_MICROS);
    stage.update(&[], |spec| (spec.late_window_ms, spec.budget_micros) = (WINDOW_MS, plays * PRICE_MICROS));
    stage
}

#[derive(Debug, Clone)]
enum Op {
    Grant(u32),
    Stream(usize),
    NotUsed(usize),
    Reverse(usize),
    Wait { hours: u64 },
    Restart,
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        3 => (1..7_u32).prop_map(Op::Grant),
        10 => any::<usize>().prop_map(Op::Stream),
        1 => any::<usize>().prop_map(Op::NotUsed),
        3 => any::<usize>().prop_map(Op::Reverse),
        4 => prop_oneof![1..4_u64, 4..30_u64].prop_map(|hours| Op::Wait { hours }),
        1 => Just(Op::Restart),
    ]
}

#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Unused,
    Paid,
    Void,
    Credited,
}

struct Token {
    outcome: Outcome,
    issued_ms: u64,
    fate: Fate,
}

/// The plays that are billed or reserved, in all or on one day.
fn used(tokens: &[Token], now_ms: u64, day: Option<u64>) -> u64 {
    let is_used = |token: &&Token| match token.fate {
        Fate::Unused => now_ms < token.issued_ms + PROMISED_MS,
        fate => fate != Fate::Void,
    };
    tokens.iter().filter(is_used).filter(|token| day.is_none_or(|day| token.issued_ms / DAY_MS == day)).count() as u64
}

proptest! {
    #[test]
    fn a_token_bills_at_most_once_while_money_is_free_and_is_credited_at_most_once(
        plays in 4..30_u64,
        daily_plays in prop_oneof![Just(0), 2..8_u64],
        ops in prop::collection::vec(op(), 1..120),
    ) {
        let mut stage = with_window(plays, daily_plays);
        // In the middle of an hour, no allowance crosses midnight unless the campaign has no cap.
        stage.now_ms += HOUR_MS / 2;
        stage.feed("r", Action::Create(false));
        let mut tokens = Vec::<Token>::new();
        let mut unfunded = 0;
        for op in ops {
            let now_ms = stage.now_ms;
            let position = match op {
                Op::Grant(_) if now_ms % DAY_MS > DAY_MS - HOUR_MS => continue,
                Op::Grant(n) => {
                    let token = |outcome: Outcome| {
                        let outcome = Outcome { on_time_only: outcome.sequence == 3, ..outcome };
                        Token { outcome, issued_ms: now_ms, fate: Fate::Unused }
                    };
                    tokens.extend(stage.grant(n).into_iter().map(token));
                    continue;
                }
                Op::Wait { hours } => {
                    for _ in 0..hours {
                        stage.now_ms += HOUR_MS;
                        let now_ms = stage.now_ms;
                        let retry_window_ms = RETRY_WINDOW_MS;
                        let close = CloseExpired { now_ms, retry_window_ms, purge_after_ms: DAY_MS, skew_margin_ms: 0 };
                        stage.book.apply(&andante_campaign::proto::Command { kind: Some(command::Kind::CloseExpired(close)) });
                    }
                    continue;
                }
                Op::Restart => {
                    let digest = stage.book.digest();
                    let restored = Book::restore(stage.book.snapshot()).unwrap();
                    stage.book = restored;
                    prop_assert_eq!(stage.book.digest(), digest);
                    continue;
                }
                _ if tokens.is_empty() => continue,
                Op::Stream(any) | Op::NotUsed(any) | Op::Reverse(any) => any % tokens.len(),
            };
            let Token { outcome, issued_ms, fate } = tokens[position];
            let is_late = now_ms >= issued_ms + PROMISED_MS;
            let has_room = used(&tokens, now_ms, None) < plays
                && (daily_plays == 0 || used(&tokens, now_ms, Some(issued_ms / DAY_MS)) < daily_plays);
            let (expected, next): (&[OutcomeStatus], Fate) = match (&op, fate) {
                _ if now_ms >= issued_ms + PROMISED_MS + WINDOW_MS => (&[ClosedUnknown], fate),
                (Op::Reverse(_), Fate::Paid) => (&[Reversed], Fate::Credited),
                (Op::Reverse(_), Fate::Unused | Fate::Void) => (&[Released], Fate::Void),
                (_, Fate::Paid | Fate::Credited) => (&[Duplicate], fate),
                (_, Fate::Void) => (&[Released, RefusedClosed], fate),
                (Op::NotUsed(_), _) if is_late && outcome.on_time_only => (&[Released, RefusedClosed], Fate::Void),
                (Op::NotUsed(_), _) => (&[Released], Fate::Void),
                _ if !is_late => (&[Billed], Fate::Paid),
                _ if outcome.on_time_only => (&[RefusedClosed], Fate::Void),
                _ if has_room => (&[BilledLate], Fate::Paid),
                _ => (&[Unfunded], Fate::Void),
            };
            let status = match op {
                Op::Reverse(_) => stage.reverse(outcome),
                Op::NotUsed(_) => stage.settle(vec![Outcome { kind: Kind::NotUsed.into(), ..outcome }])[0],
                _ => stage.settle(vec![outcome])[0],
            };
            prop_assert!(expected.contains(&status), "{op:?}: {status:?} instead of {expected:?}");
            tokens[position].fate = next;
            unfunded += u64::from(status == Unfunded);
        }
        let count = |fates: &[Fate]| tokens.iter().filter(|token| fates.contains(&token.fate)).count() as u64;
        let billed = count(&[Fate::Paid, Fate::Credited]);
        let credited = count(&[Fate::Credited]);
        let ledger = stage.campaign().ledger;
        let counters = stage.campaign().counters;
        prop_assert_eq!(
            (ledger.settled_micros(), counters.credited_micros, counters.unfunded),
            (billed * PRICE_MICROS, credited * PRICE_MICROS, unfunded)
        );
        let mut days = BTreeMap::new();
        for token in tokens.iter().filter(|token| matches!(token.fate, Fate::Paid | Fate::Credited)) {
            *days.entry(((token.issued_ms / DAY_MS) as u32 - FIRST_DAY, "north".to_owned())).or_default() += PRICE_MICROS;
        }
        prop_assert_eq!(stage.days().into_iter().filter(|(_, micros)| *micros > 0).collect::<BTreeMap<_, _>>(), days);
        let (rows, lost, _) = stage.read("r");
        let rows_of = |events: &[FeedEvent]| rows.iter().filter(|row| events.contains(&row.event())).count() as u64;
        let events = [&[FeedEvent::Billed, FeedEvent::BilledLate][..], &[FeedEvent::Reversed], &[FeedEvent::Unfunded]];
        prop_assert_eq!((events.map(rows_of), lost), ([billed, credited, unfunded], 0));
    }
}

#[test]
fn a_token_keeps_the_window_of_its_grant() {
    let mut stage = Stage::new(0);
    let without = stage.grant(1);
    stage.update(&[], |spec| spec.late_window_ms = WINDOW_MS);
    let with = stage.grant(1);
    stage.update(&[], |spec| (spec.late_window_ms, spec.price_micros) = (0, 1));
    stage.wait(DAY_MS);
    stage.wait(1);
    assert_eq!(stage.settle([without, with].concat()), [ClosedUnknown, BilledLate]);
    assert_eq!(stage.campaign().ledger.settled_micros(), PRICE_MICROS);
}

#[test]
fn late_skips_and_saves_count_once_from_the_first_tick_that_asks_for_it() {
    for (follows_late_reports, first, again, counted) in
        [(false, ClosedUnknown, ClosedUnknown, 0), (true, Recorded, Duplicate, 1)]
    {
        let mut stage = with_window(10, 0);
        let tokens = stage.grant(2);
        stage.apply(command::Kind::Tick(Tick { now_ms: stage.now_ms, follows_late_reports, ..Tick::default() }));
        stage.wait(DAY_MS);
        stage.wait(1);
        let report = |at: usize, kind: Kind| Outcome { kind: kind.into(), stream_ms: 0, last: false, ..tokens[at] };
        let reports = vec![report(0, Kind::Skip), report(0, Kind::Save), report(1, Kind::Skip)];
        assert_eq!(stage.settle(reports.clone()), [first; 3]);
        stage.book = Book::restore(stage.book.snapshot()).unwrap();
        assert_eq!(stage.settle(reports), [again; 3]);
        // The second play was long enough after all, so it is no skip.
        assert_eq!(stage.settle(vec![tokens[1]]), [BilledLate]);
        let counters = stage.campaign().counters;
        assert_eq!([counters.skips, counters.saves, counters.streams], [counted, counted, 1]);
        stage.book.check().unwrap();
    }
}

#[test]
fn a_late_play_leaves_the_latest_hours_of_the_history() {
    let mut stage = with_window(1_000, 0);
    let late = stage.grant(1);
    for _ in 0..60 {
        stage.wait(HOUR_MS);
        stage.bill(1);
    }
    let hours = |stage: &Stage| stage.history().periods(Dimension::Hour).map(|row| row.number).collect::<Vec<_>>();
    let before = hours(&stage);
    assert_eq!(stage.settle(late), [BilledLate]);
    assert_eq!(hours(&stage), before);
}

#[test]
fn a_credit_goes_to_the_owner_who_was_billed_and_does_not_return_to_the_budget() {
    let mut stage = with_window(1, 0);
    stage.feed("r", Action::Create(false));
    let outcomes = stage.grant(1);
    stage.settle(outcomes.clone());
    stage.wait(DAY_MS);
    stage.update(&[], |spec| spec.owner = "south".into());
    assert_eq!([(); 2].map(|()| stage.reverse(outcomes[0])), [Reversed, Duplicate]);
    let history = stage.history();
    let credits: Vec<_> =
        history.periods(Dimension::Day).map(|row| (row.number, row.owner, row.tally.credited_micros)).collect();
    assert_eq!(credits, [(FIRST_DAY, "north", PRICE_MICROS.cast_signed())]);
    let row = stage.read("r").0.pop().unwrap();
    assert_eq!([row.owner, row.reason, row.author], ["north", "fraud", "auditor"]);
    assert_eq!(stage.grant(1), []);
}

#[test]
fn a_campaign_is_not_purged_before_its_window_ends_and_a_deletion_ends_late_billing() {
    let mut stage = with_window(10, 0);
    let end_ms = stage.now_ms + HOUR_MS + 1;
    stage.update(&[], |spec| spec.end_ms = end_ms);
    let outcomes = stage.grant(2);
    // The stage purges after one day.
    (0..2).for_each(|_| stage.wait(DAY_MS));
    assert_eq!(stage.settle(outcomes[..1].to_vec()), [BilledLate]);
    stage.delete(&[], "a");
    assert_eq!((stage.bytes_of(TAIL), stage.settle(outcomes[1..].to_vec())[0]), (0, UnknownCampaign));
    assert_eq!(stage.reverse(outcomes[0]), UnknownCampaign);
}

#[test]
fn tails_take_few_bytes_and_disappear_with_their_window() {
    for (tokens_each, bytes_max) in [(1, 14.0), (10, 1.6), (1_000, 0.3)] {
        let mut stage = with_window(1 << 20, 0);
        for _ in 0..200 {
            stage.grant(tokens_each);
            stage.wait(600_000);
        }
        (0..2).for_each(|_| stage.wait(PROMISED_MS));
        let each = stage.bytes_of(TAIL) as f64 / f64::from(200 * tokens_each);
        assert!(each > 0.25 && each < bytes_max, "{each} bytes for each token in allowances of {tokens_each}");
        assert!(stage.book.next_maintenance_due_ms(0, 0, DAY_MS) < Some(stage.now_ms + WINDOW_MS));
        stage.wait(WINDOW_MS);
        assert_eq!(stage.bytes_of(TAIL), 0);
    }
}
