//! A book that continues after a restore or a recovery, while the old cluster's plays are reported again.

use andante_campaign::{
    book::{Book, EntryForm, KEPT_OPEN_MS, Loss},
    day::DAY_MS,
    limits::OPEN_ALLOWANCES_OF_MANY_MAX,
    proto::{
        Grant, GrantStatus, Holder, Outcome, OutcomeStatus::*, Refusal, Restore, RestoreBegin, RestoreCampaigns,
        SetShardTime, Settle, Tick, command::Kind, feed_command::Action, restore::Step,
    },
    traffic::HOUR_MS,
};

use crate::stage::*;

#[derive(Debug, Clone, Copy)]
enum Way {
    Restore,
    Recovery,
}

const WAYS: [Way; 2] = [Way::Restore, Way::Recovery];

fn stage(plays: u64, late_window_ms: u64) -> Stage {
    let mut stage = Stage::new(0);
    stage.update(&[], |spec| (spec.late_window_ms, spec.budget_micros) = (late_window_ms, plays * PRICE_MICROS));
    stage
}

fn copy(stage: &Stage) -> Book {
    Book::restore(stage.book.records_for_backup()).unwrap()
}

/// Goes on with an earlier copy of the book.
fn continue_with(stage: &mut Stage, copy: Book, way: Way) {
    stage.book = copy;
    match way {
        Way::Restore => stage.restore_as(EntryForm::WithTokens),
        Way::Recovery => {
            let loss = Loss { from_ms: 0, until_ms: stage.now_ms, feature_level: 9, uncommitted_feed_rows: 0 };
            stage.book.continue_after_loss(&loss);
        }
    }
    stage.book = Book::restore(stage.book.snapshot()).unwrap();
}

#[test]
fn every_play_of_a_known_allowance_bills_once_and_those_of_later_ones_are_lost() {
    for way in WAYS {
        let mut stage = stage(100, 7 * DAY_MS);
        let remembered = stage.grant(2);
        assert_eq!(stage.settle(remembered[..1].to_vec()), [Billed]);
        (0..2).for_each(|_| stage.wait(3 * HOUR_MS));
        let closed = stage.grant(1);
        let open = stage.grant(2);
        assert_eq!(stage.settle(vec![closed[0], open[0]]), [Billed; 2]);
        assert!(stage.bytes_of(TAIL) > 0 && stage.campaign().closed.len() == 1);
        let copy = copy(&stage);
        let lost = stage.grant(1);
        assert_eq!(stage.settle(vec![remembered[1], open[1], lost[0]]), [BilledLate, Billed, Billed]);

        continue_with(&mut stage, copy, way);
        let new = stage.grant(1);
        let log = [remembered, closed, open, lost, new].concat();
        assert_eq!(
            stage.settle(log.clone()),
            [Duplicate, BilledLate, Duplicate, Duplicate, Billed, Lost, Billed],
            "{way:?}"
        );
        assert_eq!(
            stage.settle(log),
            [Duplicate, Duplicate, Duplicate, Duplicate, Duplicate, Lost, Duplicate],
            "{way:?}"
        );
        assert_eq!(stage.campaign().ledger.settled_micros(), 6 * PRICE_MICROS);
    }
}

#[test]
fn reserved_money_waits_a_day_for_its_plays_even_without_a_late_window() {
    for way in WAYS {
        let mut stage = stage(10, 0);
        let plays = stage.grant(4);
        let copy = copy(&stage);
        stage.now_ms += 5 * HOUR_MS;
        continue_with(&mut stage, copy, way);
        assert_eq!(stage.bill(10), 6, "{way:?}: only the money that was free is spent");
        stage.wait(KEPT_OPEN_MS - 1);
        assert_eq!(stage.settle(plays[..3].to_vec()), [Billed; 3], "{way:?}");
        stage.wait(1);
        assert_eq!(
            (stage.campaign().ledger.free_micros(), stage.settle(vec![plays[3]])),
            (PRICE_MICROS, vec![ClosedUnknown])
        );
    }
}

#[test]
fn a_campaign_with_the_most_open_allowances_soon_has_room_for_new_ones() {
    let grant = |stage: &mut Stage| {
        let campaign = stage.campaign();
        let grant = Grant {
            campaign: campaign.key,
            incarnation: campaign.incarnation,
            number: campaign.next_allowance,
            n: 1,
            holder: Some(Holder { node_id: 1, boot_id: 1, cell_epoch: 1 }),
            issue_until_ms: stage.now_ms + 60_000,
            day: None,
        };
        let tick = Tick { now_ms: stage.now_ms, grants: vec![grant], allows_many_holders: true, ..Tick::default() };
        stage.apply(Kind::Tick(tick)).grants[0].status()
    };
    for way in WAYS {
        let mut stage = stage(1_000, 0);
        (0..OPEN_ALLOWANCES_OF_MANY_MAX).for_each(|_| assert_eq!(grant(&mut stage), GrantStatus::Granted));
        assert_eq!(grant(&mut stage), GrantStatus::TooManyOpen);
        let copy = copy(&stage);
        continue_with(&mut stage, copy, way);
        stage.wait(6 * HOUR_MS);
        assert_eq!(stage.campaign().open.len(), OPEN_ALLOWANCES_OF_MANY_MAX / 2, "{way:?}");
        assert_eq!(grant(&mut stage), GrantStatus::Granted, "{way:?}");
    }
}

#[test]
fn a_late_window_ends_as_it_would_have() {
    for (window_ms, expected) in [(HOUR_MS, ClosedUnknown), (2 * DAY_MS, BilledLate)] {
        let mut stage = stage(10, window_ms);
        let end_ms = stage.now_ms + 2 * HOUR_MS + window_ms;
        let plays = stage.grant(2);
        let copy = copy(&stage);
        continue_with(&mut stage, copy, Way::Restore);
        stage.wait(KEPT_OPEN_MS);
        assert_eq!(stage.settle(vec![plays[0]]), [expected]);
        stage.wait(end_ms.saturating_sub(stage.now_ms));
        assert_eq!(stage.settle(vec![plays[1]]), [ClosedUnknown]);
    }
}

#[test]
fn a_token_of_a_lost_campaign_never_bills_a_new_one_of_its_name() {
    for way in WAYS {
        let mut stage = stage(10, 0);
        stage.delete(&[], "a");
        let copy = copy(&stage);
        stage.create(&[], spec(0));
        let lost = stage.grant(1);
        continue_with(&mut stage, copy, way);
        stage.create(&[], spec(0));
        stage.grant(1);
        assert_eq!(stage.settle(lost), [InvalidToken], "{way:?}");
    }
}

#[test]
fn a_second_loss_keeps_the_plays_of_the_first_one_apart() {
    let mut stage = stage(10, 0);
    let mut lost = Vec::new();
    for way in WAYS {
        let copy = copy(&stage);
        lost.extend(stage.grant(1));
        continue_with(&mut stage, copy, way);
    }
    assert_eq!(stage.settle(lost), [Lost; 2]);
    assert!(!stage.campaign().to_proto().has_had_tokens());
}

#[test]
fn money_that_an_earlier_release_has_frozen_stays_as_it_is() {
    for way in WAYS {
        let mut stage = stage(10, 0);
        stage.grant(4);
        // Such a restore leaves the reserved money without tokens.
        stage.restore_backup();
        let frozen = stage.campaign().open[&1].to_proto(0, 0);
        let copy = copy(&stage);
        continue_with(&mut stage, copy, way);
        assert_eq!(stage.campaign().open[&1].to_proto(0, 0), frozen, "{way:?}");
    }
}

#[test]
fn a_clock_that_was_ahead_at_the_restore_keeps_no_money_for_longer_than_a_day() {
    let mut stage = stage(10, 0);
    stage.grant(4);
    let copy = copy(&stage);
    stage.now_ms += 300 * DAY_MS;
    continue_with(&mut stage, copy, Way::Restore);
    stage.now_ms -= 300 * DAY_MS;
    stage.apply(Kind::SetShardTime(SetShardTime { now_ms: stage.now_ms }));
    stage.wait(KEPT_OPEN_MS);
    assert_eq!(stage.campaign().ledger.open_micros(), 0);
}

#[test]
fn a_recovery_below_level_9_writes_nothing_that_the_previous_release_lacks() {
    let mut stage = stage(10, 0);
    let plays = stage.grant(1);
    stage.book.continue_after_loss(&Loss {
        from_ms: 0,
        until_ms: stage.now_ms,
        feature_level: 8,
        uncommitted_feed_rows: 0,
    });
    assert_eq!(stage.campaign().open[&1].to_proto(0, 0).kept_open_until_ms, 0);
    assert_eq!(stage.settle(vec![Outcome { number: 2, ..plays[0] }]), [ClosedUnknown]);
}

#[test]
fn the_records_of_a_backup_name_no_listener_and_replay_to_the_same_entries() {
    let mut stage = stage(1_000, DAY_MS);
    stage.update(&[], |spec| (spec.frequency_cap, spec.frequency_window_ms) = (3, DAY_MS));
    stage.feed("r", Action::Create(true));
    let listener = 0x1122_3344_5566_7788;
    let plays: Vec<Outcome> = stage.grant(200).into_iter().map(|play| Outcome { listener, ..play }).collect();
    stage.settle(plays[..100].to_vec());
    let names_listener = |book: &Book| {
        let forms = [listener.to_le_bytes(), listener.to_be_bytes()];
        book.snapshot().any(|record| record.value.windows(8).any(|bytes| forms.iter().any(|form| form == bytes)))
    };
    let mut replayed = Stage { book: copy(&stage), ..Stage::new(0) };
    assert!(names_listener(&stage.book) && !names_listener(&replayed.book));
    for stage in [&mut stage, &mut replayed] {
        stage.settle(plays[50..150].to_vec());
        stage.wait(3 * HOUR_MS);
    }
    let entries = |stage: &Stage| Vec::from_iter(stage.book.back_up().campaigns(EntryForm::WithTokens));
    assert_eq!(entries(&replayed), entries(&stage));
}

#[test]
fn a_restore_with_tokens_refuses_outcomes_overlapping_tails_and_a_book_that_has_had_campaigns() {
    let mut stage = stage(10, DAY_MS);
    let plays = [stage.grant(1), stage.grant(1)].concat();
    (0..2).for_each(|_| stage.wait(3 * HOUR_MS));
    let backup = stage.book.back_up();
    let step = |stage: &mut Stage, step| {
        stage.apply(Kind::Restore(Restore { backup_id: vec![1; 16], step: Some(step) })).refusal()
    };
    let begin = Step::Begin(RestoreBegin { next_incarnation: backup.next_incarnation, lost: None, keeps_tokens: true });

    let mut used = Stage::new(0);
    used.delete(&[], "a");
    assert_eq!(step(&mut used, begin.clone()), Refusal::WrongState);

    stage.book = Book::new();
    assert_eq!(step(&mut stage, begin), Refusal::Unspecified);
    assert_eq!(
        stage.apply(Kind::Settle(Settle { outcomes: plays, ..Settle::default() })).refusal(),
        Refusal::Restoring
    );
    let tails = |tails| Step::Campaigns(RestoreCampaigns { tails, ..RestoreCampaigns::default() });
    assert_eq!(step(&mut stage, tails(backup.tails().collect())), Refusal::Invalid, "its campaign is missing");
    let campaigns = backup.campaigns(EntryForm::WithTokens).collect();
    assert_eq!(
        step(&mut stage, Step::Campaigns(RestoreCampaigns { campaigns, ..Default::default() })),
        Refusal::Unspecified
    );
    assert_eq!(step(&mut stage, tails(backup.tails().collect())), Refusal::Unspecified);
    let mut moved: Vec<_> = backup.tails().collect();
    moved[0].from_allowance = 0;
    assert_eq!(step(&mut stage, tails(moved)), Refusal::Invalid);
}
