//! Histories, daily caps, change logs, and callers that are bound to owners.

use std::collections::BTreeMap;

use andante_campaign::{
    book::Book,
    day::DAY_MS,
    history::{Dimension, Member},
    limits::HISTORY_KEPT_MS,
    proto::{Day, Kind, Outcome, OutcomeStatus, Refusal, SetState, Spec, State, Update, owner_command},
    traffic::HOUR_MS,
};
use proptest::prelude::*;

use crate::stage::*;

#[derive(Debug, Clone)]
enum Op {
    Grant(u32),
    /// Reports the pending tokens that this mask selects. They stay pending, so they are also reported again.
    Report(u64),
    Wait {
        minutes: u64,
    },
    /// The proposer's clock goes back.
    TurnBack {
        minutes: u64,
    },
    SetCap {
        plays: u64,
    },
    SetOwner(&'static str),
    Restart,
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        6 => (1..12_u32).prop_map(Op::Grant),
        6 => any::<u64>().prop_map(Op::Report),
        4 => prop_oneof![0..90_u64, 0..900_u64].prop_map(|minutes| Op::Wait { minutes }),
        1 => (0..90_u64).prop_map(|minutes| Op::TurnBack { minutes }),
        1 => (1..30_u64).prop_map(|plays| Op::SetCap { plays }),
        1 => prop::sample::select(vec!["north", "south"]).prop_map(Op::SetOwner),
        1 => Just(Op::Restart),
    ]
}

proptest! {
    #[test]
    fn each_billing_is_in_its_day_and_no_grant_exceeds_that_day_s_cap(ops in prop::collection::vec(op(), 1..80)) {
        let mut stage = Stage::new(15 * PRICE_MICROS);
        stage.wait(DAY_MS - 2 * HOUR_MS);
        let mut pending = Vec::<(u32, Outcome)>::new();
        let mut billed = BTreeMap::<(u32, String), u64>::new();
        for op in ops {
            match op {
                Op::Grant(n) => {
                    let day = Day::in_utc(stage.now_ms).number;
                    let tokens = stage.grant(n);
                    let on_day = billed.iter().filter(|((of, _), _)| *of == day - FIRST_DAY).map(|(_, micros)| micros);
                    let used_micros = on_day.sum::<u64>() + stage.campaign().open_micros_on(day);
                    prop_assert!(tokens.is_empty() || used_micros <= stage.campaign().spec.daily_cap_micros);
                    pending.extend(tokens.into_iter().map(|token| (day - FIRST_DAY, token)));
                }
                Op::Report(mask) => {
                    let chosen = pending.iter().rev().take(64).enumerate().filter(|(bit, _)| mask >> bit & 1 == 1);
                    let (days, outcomes): (Vec<u32>, Vec<Outcome>) = chosen.map(|(_, token)| *token).unzip();
                    for (day, status) in days.into_iter().zip(stage.settle(outcomes)) {
                        if status == OutcomeStatus::Billed {
                            *billed.entry((day, stage.campaign().spec.owner.clone())).or_default() += PRICE_MICROS;
                        }
                    }
                }
                Op::Wait { minutes } => stage.wait(minutes * 60_000),
                Op::TurnBack { minutes } => stage.now_ms = (stage.now_ms - minutes * 60_000).max(u64::from(FIRST_DAY) * DAY_MS),
                Op::SetCap { plays } => drop(stage.update(&[], |spec| spec.daily_cap_micros = plays * PRICE_MICROS)),
                Op::SetOwner(owner) => drop(stage.update(&[], |spec| spec.owner = owner.into())),
                Op::Restart => stage.book = Book::restore(stage.book.snapshot()).unwrap(),
            }
            prop_assert_eq!(&stage.days(), &billed);
        }
        stage.restore_backup();
        prop_assert_eq!(stage.days(), billed);
    }
}

#[test]
fn a_cap_counts_reserved_money_and_a_lowered_one_holds_from_the_next_day() {
    let mut stage = Stage::new(10 * PRICE_MICROS);
    let first = stage.grant(6);
    let second = stage.grant(6);
    assert_eq!([first.len(), second.len(), stage.grant(6).len()], [6, 4, 0]);
    stage.settle(first);
    stage.wait(3 * HOUR_MS);
    stage.update(&[], |spec| spec.daily_cap_micros = 5 * PRICE_MICROS);
    assert_eq!(stage.bill(9), 0, "six plays are billed");
    stage.update(&[], |spec| spec.daily_cap_micros = 7 * PRICE_MICROS);
    assert_eq!(stage.bill(9), 1, "the four tokens that expired no longer count");
    stage.update(&[], |spec| spec.daily_cap_micros = 5 * PRICE_MICROS);
    stage.wait(21 * HOUR_MS - 60_000);
    assert_eq!(stage.bill(9), 0);
    stage.wait(60_000);
    assert_eq!(stage.bill(9), 5);
}

#[test]
fn an_allowance_under_a_cap_ends_with_its_day_and_its_late_reports_count_for_that_day() {
    let mut stage = Stage::new(10 * PRICE_MICROS);
    stage.wait(DAY_MS - 60_000);
    let late = stage.grant(10);
    assert_eq!(stage.campaign().open[&1].issue_until_ms, stage.now_ms + 59_999);
    stage.wait(120_000);
    assert_eq!(stage.settle(late), [OutcomeStatus::Billed; 10]);
    assert_eq!(stage.bill(12), 10);
    assert_eq!(stage.days().into_values().collect::<Vec<_>>(), [10 * PRICE_MICROS; 2]);
}

#[test]
fn a_month_of_deliveries_takes_at_most_2_kb_and_an_idle_campaign_nothing() {
    let mut stage = Stage::new(0);
    assert_eq!(stage.archive_bytes(), 0);
    for _ in 0..30 * 24 {
        let mut outcomes = stage.grant(60);
        outcomes
            .iter_mut()
            .step_by(4)
            .for_each(|skipped| (skipped.kind, skipped.stream_ms) = (Kind::Skip as i32, 4_000));
        let saves: Vec<Outcome> =
            outcomes[1..4].iter().map(|play| Outcome { kind: Kind::Save as i32, last: false, ..*play }).collect();
        stage.settle([saves, outcomes].concat());
        stage.wait(HOUR_MS);
    }
    assert!(stage.archive_bytes() <= 2_000, "{} bytes", stage.archive_bytes());
    let history = stage.history();
    assert_eq!(history.periods(Dimension::Day).map(|day| day.tally.billed).collect::<Vec<_>>(), [24 * 45; 30]);
    let last_hour = (stage.now_ms / HOUR_MS) as u32 - 1;
    assert!((last_hour - 47..=last_hour).all(|hour| history.periods(Dimension::Hour).any(|row| row.number == hour)));
    let billed = |dimension| -> BTreeMap<String, i64> {
        let named = |member| if let Member::Named(name) = member { name } else { panic!("{member:?}") };
        history.totals(dimension).into_iter().map(|(member, tally)| (named(member), tally.billed / 720)).collect()
    };
    assert_eq!(billed(Dimension::Track), TRACKS.map(|track| (track.to_owned(), 9)).into());
    assert_eq!(billed(Dimension::Surface), SURFACES.map(|surface| (surface.to_owned(), 15)).into());
    assert_eq!(billed(Dimension::Market).into_keys().collect::<Vec<_>>(), ["BR", "DE", "GB", "SE", "US"]);
}

#[test]
fn spend_from_before_the_history_is_one_opening_row_of_the_owner_at_that_time() {
    let mut stage = Stage::new(0);
    stage.archives = false;
    stage.bill(7);
    assert_eq!(stage.archive_bytes(), 0, "older programs cannot read the archive");
    stage.archives = true;
    stage.update(&[], |spec| spec.owner = "south".into());
    stage.bill(2);
    let opening = stage.history().opening.unwrap();
    assert_eq!((&*opening.owner, opening.tally.billed), ("north", 7));
    assert_eq!(stage.days(), [((0, "south".into()), 2 * PRICE_MICROS)].into());
}

#[test]
fn a_history_outlives_its_campaign_and_a_backup_and_keeps_the_names_of_former_tracks() {
    let mut stage = Stage::new(0);
    stage.bill(5);
    stage.update(&[], |spec| spec.tracks = vec!["other".into()]);
    stage.delete(&[], "a");
    stage.create(&[], spec(0));
    stage.bill(1);
    stage.restore_backup();
    let billed = |stage: &Stage| -> Vec<usize> {
        stage.book.histories_of("a").iter().map(|stored| stored.read().0.totals(Dimension::Track).len()).collect()
    };
    assert_eq!(billed(&stage), [5, 1]);
    assert!(stage.history().totals(Dimension::Track).iter().all(|(member, _)| matches!(member, Member::Named(_))));
    assert_eq!(stage.history().changes.len(), 2, "the update and the deletion");
    stage.update(&[], |spec| spec.end_ms *= 2);
    stage.wait(HISTORY_KEPT_MS);
    assert_eq!(billed(&stage), [5, 1]);
    stage.wait(DAY_MS);
    assert_eq!(billed(&stage), [1]);
}

#[test]
fn an_owner_s_reads_find_what_it_has_or_had_and_nothing_of_others() {
    let mut stage = Stage::new(0);
    stage.update(&[], |spec| spec.owner = "former".into());
    stage.bill(2);
    stage.update(&[], |spec| spec.owner = "present".into());
    for (name, owner) in [("b", "other"), ("c", "present"), ("d", "other"), ("e", "present")] {
        stage.create(&[], Spec { name: name.into(), owner: owner.into(), end_ms: 2 * stage.now_ms, ..spec(0) });
    }
    let read = |stage: &Stage, owners: &[&str]| {
        let owners = Vec::from_iter(owners.iter().map(|owner| (*owner).to_owned()));
        let mut names = String::new();
        let mut after = Some(std::sync::Arc::from(""));
        while let Some(last) = after {
            let (histories, until) = stage.book.histories_after(&owners, &last, 2);
            names.extend(histories.iter().map(|stored| &*stored.name));
            after = until;
        }
        names
    };
    let all = |stage: &Stage| {
        [&["former"][..], &["present"], &["former", "other", "present"], &["nobody"]].map(|of| read(stage, of))
    };
    assert_eq!(all(&stage), ["a", "ace", "abcde", ""]);
    stage.delete(&[], "a");
    stage.book = Book::restore(stage.book.snapshot()).unwrap();
    assert_eq!(all(&stage), ["a", "ace", "abcde", ""]);
    stage.restore_backup();
    assert_eq!(all(&stage), ["a", "ace", "abcde", ""]);
    assert!(matches!(&stage.book.campaigns_of(&["former".into()], "", 9)[..], [(_, None)]));
    stage.wait(HISTORY_KEPT_MS + DAY_MS);
    assert_eq!(all(&stage), ["", "ce", "bcde", ""]);
    assert!(stage.book.campaigns_of(&["former".into()], "", 9).is_empty());
}

#[test]
fn to_a_bound_caller_the_campaign_of_another_owner_is_only_a_name_that_is_taken() {
    let mut stage = Stage::new(0);
    let digest = stage.book.digest();
    let south = &["south"];
    let pause = |name: &str| {
        owner_command::Command::SetState(SetState {
            name: name.into(),
            state: State::Paused as i32,
            ..Default::default()
        })
    };
    let absent = stage.ask(south, pause("b"));
    assert_eq!(absent.refusal(), Refusal::NotFound);
    let stolen = stage.update(south, |spec| spec.owner = "south".into());
    assert_eq!([stage.ask(south, pause("a")), stage.delete(south, "a"), stolen], [(); 3].map(|()| absent.clone()));
    let taken = stage.create(south, Spec { owner: "south".into(), ..spec(0) });
    assert_eq!((taken.refusal(), taken.campaign), (Refusal::AlreadyExists, None));
    assert_eq!(stage.create(south, Spec { name: "b".into(), ..spec(0) }).refusal(), Refusal::Invalid);
    assert_eq!(stage.update(&["north"], |spec| spec.owner = "south".into()).refusal(), Refusal::Invalid);
    assert_eq!(stage.book.digest(), digest);
    stage.delete(&["north"], "a");
    assert_eq!(stage.ask(south, pause("a")), absent, "the final ledger is hidden too");
}

#[test]
fn a_plan_stands_still_in_a_pause_and_counts_once_however_often_it_is_edited() {
    let mut stage = Stage::new(0);
    let first_ms = stage.now_ms;
    let change = |stage: &mut Stage, state: Option<State>| {
        stage.now_ms += HOUR_MS;
        let name = "a".into();
        let now_ms = stage.now_ms;
        let keeps_plan = true;
        let spec = Some(Spec { display_name: now_ms.to_string(), ..Spec::clone(&stage.campaign().spec) });
        let command = match state.map(i32::from) {
            Some(state) => {
                owner_command::Command::SetState(SetState { name, state, now_ms, keeps_plan, ..Default::default() })
            }
            None => owner_command::Command::Update(Update { spec, now_ms, keeps_plan, ..Default::default() }),
        };
        assert_eq!(stage.ask(&[], command).refusal(), Refusal::Unspecified);
    };
    let edit = None;
    let pause = Some(State::Paused);
    let resume = Some(State::Active);
    let end = Some(State::Ended);
    // Each change takes an hour. The number is the hour that the plan has reached afterwards.
    for (state, hour) in [(edit, 1), (pause, 2), (edit, 2), (edit, 2), (resume, 5), (pause, 6), (edit, 6), (end, 6)] {
        change(&mut stage, state);
        let history = stage.history();
        let in_list_ms = history.campaign.plan_time_ms(stage.now_ms);
        let in_reports_ms: u64 =
            history.plans().iter().map(|(_, times)| times.end.min(stage.now_ms) - times.start).sum();
        assert_eq!([in_list_ms, in_reports_ms], [first_ms + hour * HOUR_MS; 2], "{state:?} in hour {hour}");
    }
}
