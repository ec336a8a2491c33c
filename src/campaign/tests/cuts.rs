//! The money that a cut keeps for late plays.

use andante_campaign::{
    day::{DAY_MS, HOUR_MS},
    proto::{Outcome, OutcomeStatus, Refusal, Spec, Tick, Update, command, owner_command::Command},
};

use crate::stage::{PRICE_MICROS, Stage};

type Change = fn(&mut Spec);

/// Each leaves the money for 30 plays.
const CUTS: [(u64, Change); 4] = [
    (90, |spec| spec.budget_micros = 30 * PRICE_MICROS),
    (30, |spec| spec.end_ms -= DAY_MS),
    (30, |spec| spec.late_window_ms = 0),
    (90, |spec| spec.daily_cap_micros = 30 * PRICE_MICROS),
];

fn update(stage: &mut Stage, change: impl FnOnce(&mut Spec)) {
    let mut spec = (*stage.campaign().spec).clone();
    change(&mut spec);
    let update = Update { spec: Some(spec), now_ms: stage.now_ms, keeps_terms: true, ..Update::default() };
    assert_eq!(stage.ask(&[], Command::Update(update)).refusal(), Refusal::Unspecified);
}

/// Makes a cut after ten placements have expired and while five more are held. Then lets those expire too.
fn after_cut((plays, cut): (u64, Change)) -> (Stage, Vec<Outcome>) {
    let mut stage = Stage::new(0);
    update(&mut stage, |spec| (spec.budget_micros, spec.late_window_ms) = (plays * PRICE_MICROS, 8 * HOUR_MS));
    let mut late = stage.grant(10);
    stage.wait(3 * HOUR_MS);
    late.extend(stage.grant(5));
    update(&mut stage, cut);
    stage.wait(3 * HOUR_MS);
    (stage, late)
}

#[test]
fn new_placements_leave_the_money_for_all_late_plays_from_before_a_cut() {
    for (row, cut) in CUTS.into_iter().enumerate() {
        let (mut stage, late) = after_cut(cut);
        assert_eq!(stage.bill(99), 15, "row {row}");
        assert_eq!(stage.settle(late), [OutcomeStatus::BilledLate; 15], "row {row}");
    }
}

#[test]
fn the_money_returns_when_a_token_can_no_longer_bill() {
    for (row, cut) in CUTS.into_iter().enumerate() {
        let (mut stage, late) = after_cut(cut);
        assert_eq!(stage.bill(99), 15, "row {row}");
        assert_eq!(stage.reverse(late[0]), OutcomeStatus::Released);
        assert_eq!(stage.bill(99), 1, "row {row}");
        stage.wait(5 * HOUR_MS);
        assert_eq!(stage.bill(99), 9, "row {row}: the first window has ended");
        stage.restore_backup();
        assert_eq!(stage.bill(99), 5, "row {row}: no old token is valid after a restore");
    }
}

#[test]
fn a_start_in_the_past_does_not_lower_the_late_reserve() {
    let (mut stage, late) = after_cut(CUTS[0]);
    stage.settle(late);
    let created_ms = stage.campaign().created_ms;
    let reserves = [created_ms, created_ms - 300 * DAY_MS].map(|start_ms| {
        update(&mut stage, |spec| {
            (spec.start_ms, spec.end_ms, spec.budget_micros) = (start_ms, created_ms + DAY_MS, 1_000 * PRICE_MICROS);
        });
        stage.campaign().late_reserve.flight_micros
    });
    assert!(reserves[0] > 0 && reserves[1] == reserves[0], "{reserves:?}");
}

#[test]
fn the_reserve_of_an_older_log_is_not_renewed_at_level_7() {
    let (mut stage, late) = after_cut(CUTS[0]);
    stage.settle(late);
    let created_ms = stage.campaign().created_ms;
    let reserves = [(false, 1_000), (true, 1_001)].map(|(ends_late_reserves, plays)| {
        let tick = Tick { now_ms: stage.now_ms, follows_late_reports: true, ends_late_reserves, ..Tick::default() };
        stage.apply(command::Kind::Tick(tick));
        update(&mut stage, |spec| {
            (spec.start_ms, spec.end_ms, spec.budget_micros) = (created_ms, created_ms + DAY_MS, plays * PRICE_MICROS);
        });
        stage.campaign().late_reserve.flight_micros
    });
    assert!(reserves[0] > 0 && reserves[1] == 0, "{reserves:?}");
}
