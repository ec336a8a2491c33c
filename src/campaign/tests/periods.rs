//! Tracks and listeners by month and by week.

use std::{collections::BTreeMap, ops::RangeInclusive};

use andante_campaign::{
    book::{Book, EntryForm},
    day::{DAY_MS, HOUR_MS},
    history::{Member, Spans},
    proto::{Kind, Outcome, OutcomeStatus as Status},
    token::{TRACK_MASK, track_key},
};

use crate::stage::*;

/// The stage begins on Tuesday, 23 March 2027.
const MARCH: RangeInclusive<u32> = 20_878..=20_908;
const APRIL: RangeInclusive<u32> = 20_909..=20_938;

fn stage() -> Stage {
    Stage { by_period: true, ..Stage::new(0) }
}

fn spans(days: RangeInclusive<u32>) -> Spans {
    Spans::of_days(days).expect("whole months or weeks")
}

/// Streams of these listeners.
fn plays(stage: &mut Stage, listeners: RangeInclusive<u64>) -> Vec<Outcome> {
    let tokens = stage.grant(listeners.clone().count() as u32);
    tokens.into_iter().zip(listeners).map(|(token, listener)| Outcome { listener, ..token }).collect()
}

fn play(stage: &mut Stage, listeners: RangeInclusive<u64>) {
    for outcomes in plays(stage, listeners).chunks(4_096) {
        stage.settle(outcomes.to_vec());
    }
}

fn saved(play: Outcome) -> Outcome {
    Outcome { kind: Kind::Save.into(), last: false, ..play }
}

/// Each owner's listeners, new listeners, savers and billed plays that the period has not recorded.
fn audience(stage: &Stage, spans: &Spans) -> Vec<(String, [u64; 4])> {
    let history = stage.history();
    let counts = history.parts(spans).into_iter().map(|part| {
        let figures = part.audience.figures();
        let unrecorded = part.unrecorded.billed.cast_unsigned();
        (part.owner.to_owned(), [figures.listeners, figures.new_listeners, figures.savers, unrecorded])
    });
    counts.collect()
}

fn north(counts: [u64; 4]) -> Vec<(String, [u64; 4])> {
    vec![("north".into(), counts)]
}

/// The billed plays of each track.
fn tracks(stage: &Stage, days: RangeInclusive<u32>) -> BTreeMap<String, i64> {
    let history = stage.history();
    let name = |member| if let Member::Named(name) = member { name } else { format!("{member:?}") };
    let rows = history.parts(&spans(days)).into_iter().flat_map(|part| history.tracks_in(&part));
    rows.map(|(member, tally)| (name(member), tally.billed)).collect()
}

#[test]
fn only_promoted_streams_and_saves_count_and_late_ones_do_too() {
    let mut stage = stage();
    stage.update(&[], |spec| spec.late_window_ms = 20 * DAY_MS);
    let all = plays(&mut stage, 1..=8);
    let new = |play: Outcome| Outcome { new_listener: true, ..play };
    stage.settle(vec![
        // The flag comes only with the repeated report.
        Outcome { last: false, ..all[0] },
        new(all[0]),
        Outcome { listener: 1, ..all[1] },
        new(Outcome { stream_ms: 4_000, ..all[2] }),
        new(Outcome { hold_out: true, ..all[3] }),
        saved(Outcome { hold_out: true, ..all[3] }),
        Outcome { kind: Kind::NotUsed.into(), ..all[4] },
        all[4],
        saved(all[4]),
    ]);
    stage.reverse(all[5]);
    stage.settle(vec![all[5]]);
    assert_eq!(audience(&stage, &Spans::ALL_TIME), north([1, 1, 0, 0]));

    stage.wait(3 * HOUR_MS);
    stage.wait(12 * DAY_MS);
    let late = stage.settle(vec![all[6], saved(all[0]), saved(all[0]), all[4]]);
    assert_eq!(late, [Status::BilledLate, Status::ClosedUnknown, Status::ClosedUnknown, Status::RefusedClosed]);
    stage.wait(12 * DAY_MS);
    stage.settle(vec![all[7], saved(all[6])]);
    assert_eq!(audience(&stage, &spans(MARCH)), north([2, 1, 1, 0]));
    assert_eq!(audience(&stage, &spans(APRIL)), []);
}

#[test]
fn plays_from_before_the_upgrade_are_unrecorded_and_everything_survives_a_deletion_and_a_restore() {
    let mut stage = Stage::new(0);
    stage.update(&[], |spec| spec.labels = [("album".into(), "spring".into())].into());
    play(&mut stage, 1..=7);
    stage.by_period = true;
    play(&mut stage, 6..=405);
    stage.wait(10 * DAY_MS);
    play(&mut stage, 301..=500);
    let check = |stage: &Stage| {
        assert_eq!(audience(stage, &spans(MARCH)), north([400, 0, 0, 7]));
        assert_eq!(audience(stage, &spans(APRIL)), north([200, 0, 0, 0]));
        assert_eq!(audience(stage, &spans(FIRST_DAY + 6..=FIRST_DAY + 12)), north([200, 0, 0, 0]));
        assert_eq!(audience(stage, &spans(*MARCH.start()..=*APRIL.end())), north([495, 0, 0, 7]));
        assert_eq!(audience(stage, &Spans::ALL_TIME), north([495, 0, 0, 7]));
        assert_eq!(tracks(stage, APRIL), TRACKS.map(|track| (track.to_owned(), 40)).into());
        assert_eq!(stage.history().campaign.spec.unwrap().labels["album"], "spring");
    };
    check(&stage);
    stage.restore_backup();
    check(&stage);
    stage.delete(&[], "a");
    assert!(stage.book.is_empty());
    stage.book = Book::restore(stage.book.snapshot()).unwrap();
    check(&stage);
    stage.restore_backup();
    check(&stage);
    let entry = stage.book.back_up().removed().next().unwrap();
    assert!(entry.archive.iter().all(|record| record.part <= 3), "a program of level 4 refuses other parts");
    stage.wait(60 * DAY_MS);
    let periods = stage.book.back_up().removed().next().unwrap().periods;
    assert_eq!((entry.periods.len(), periods.len()), (5, 3), "the two weeks are dropped");
    stage.wait(342 * DAY_MS);
    assert_eq!(stage.archive_bytes(), 0);
}

#[test]
fn a_campaign_whose_tracks_change_for_years_keeps_17_small_months_with_their_names() {
    let mut stage = stage();
    stage.update(&[], |spec| spec.end_ms += 2_000 * DAY_MS);
    let name = |round: u32, track: u32| format!("r{round:02}-{track:03}");
    let mut sizes = Vec::new();
    for round in 0..26 {
        stage.update(&[], |spec| spec.tracks = (0..300).map(|track| name(round, track)).collect());
        let track = |play: Outcome| Outcome { track: track_key(name(round, play.sequence % 300)) & TRACK_MASK, ..play };
        let outcomes = plays(&mut stage, 1..=600).into_iter().map(track).collect();
        stage.settle(outcomes);
        let periods =
            stage.book.back_up().campaigns(EntryForm::WithoutTokens).next().unwrap().campaign.unwrap().periods;
        assert!(periods.iter().all(|record| record.value.len() < 8_000));
        sizes.push(periods.len());
        stage.wait(31 * DAY_MS);
    }
    assert!(sizes.iter().all(|records| *records <= 1 + 18 + 3), "{sizes:?}");
    assert_eq!(audience(&stage, &spans(MARCH)), north([0, 0, 0, 600]));
    // Round 12 was on 29 March 2028, when the totals of the whole flight had long been full.
    assert_eq!(tracks(&stage, 21_244..=21_274), (0..300).map(|track| (name(12, track), 2)).collect());
    stage.delete(&[], "a");
    assert_eq!(tracks(&stage, 21_244..=21_274).len(), 300);
}

#[test]
fn a_month_has_1024_tracks_and_eight_owners_and_still_adds_up() {
    let mut stage = stage();
    let outcomes = plays(&mut stage, 1..=1_536).into_iter().map(|play| Outcome { track: play.listener, ..play });
    stage.settle(outcomes.collect());
    for owner in 1..=8 {
        stage.update(&[], |spec| spec.owner = format!("owner-{owner}"));
        play(&mut stage, 1..=512);
    }
    // The limits apply when pending outcomes are entered, which a removal does.
    stage.delete(&[], "a");
    let history = stage.history();
    let first = history.tracks_in(&history.parts(&spans(MARCH))[0]);
    assert_eq!((first.len(), &first[1_024].0, first[1_024].1.billed), (1_025, &Member::Other, 512));
    let owners = audience(&stage, &spans(MARCH));
    assert_eq!(owners[7..], [("owner-7".into(), [512, 0, 0, 0]), ("owner-8".into(), [0, 0, 0, 512])]);
}

#[test]
fn an_outcome_rewrites_no_period_and_a_full_batch_only_its_own() {
    let mut stage = stage();
    for _ in 0..4 {
        play(&mut stage, 1..=512);
        stage.wait(31 * DAY_MS);
    }
    let mut written = |listeners| {
        stage.book.take_changes();
        play(&mut stage, listeners);
        let changes = stage.book.take_changes();
        changes
            .iter()
            .filter(|change| change.key[0] == ARCHIVE && change.key[13] == 4 && change.value.is_some())
            .count()
    };
    written(1..=1);
    assert_eq!([written(1..=100), written(1..=512)], [0, 3]);
}

#[test]
fn many_listeners_are_counted_within_5_percent_in_a_few_kilobytes() {
    let mut stage = stage();
    for first in [0, 40_000, 80_000] {
        play(&mut stage, first + 1..=first + 60_000);
        stage.wait(4 * DAY_MS);
    }
    let listeners = audience(&stage, &spans(MARCH))[0].1[0];
    assert!(listeners.abs_diff(140_000) < 7_000, "{listeners}");
    assert!(stage.archive_bytes() < 12_000, "{}", stage.archive_bytes());
}
