//! The feed of one shard: its readers, its limit and its gaps.

use std::collections::BTreeMap;

use andante_campaign::{
    book::{Book, EntryForm, Loss},
    limits::{FEED_LIMIT_MIN_BYTES, FEED_READERS_MAX},
    proto::{
        Caller, Description, FeedBatch, FeedCommand,
        FeedEvent::{self, *},
        FeedRow, Kind, Outcome, OwnerCommand, Refusal, Restore, RestoreBegin, RestoreCampaigns, Spec, Update, command,
        feed_command::Action,
        owner_command,
        restore::Step,
    },
    traffic::HOUR_MS,
};
use proptest::prelude::*;

use crate::stage::*;

fn events(stage: &Stage, reader: &str) -> Vec<FeedEvent> {
    stage.read(reader).0.iter().map(FeedRow::event).collect()
}

proptest! {
    /// Each step bills some plays, and lets the readers that its mask selects acknowledge a part of their rows.
    #[test]
    fn each_reader_gets_every_billing_once_or_is_told_how_many_it_lost(
        steps in prop::collection::vec((1..200_u32, 0..4_u8, 1..=4_u64), 1..12),
    ) {
        let mut stage = Stage::new(0);
        let mut disk = BTreeMap::new();
        stage.feed("", Action::LimitBytes(FEED_LIMIT_MIN_BYTES));
        let mut readers = ["one", "two"].map(|name| (name, 0, 0));
        readers.iter().for_each(|(name, ..)| drop(stage.feed(name, Action::Create(false))));
        for (plays, mask, quarters) in steps {
            stage.bill(plays);
            prop_assert!(stage.book.backlog().bytes < FEED_LIMIT_MIN_BYTES + 3_700);
            for (bit, (name, position, lost_before)) in readers.iter_mut().enumerate() {
                let (rows, lost, end) = stage.read(name);
                // Row number i is the billing after which i + 1 plays are settled.
                let settled: Vec<u64> = rows.iter().map(|row| row.settled_micros / PRICE_MICROS - 1).collect();
                prop_assert_eq!(settled, Vec::from_iter(*position + lost..stage.campaign().counters.billed));
                prop_assert_eq!(stage.book.backlog().readers[bit].0.dropped_rows, *lost_before + lost);
                prop_assert_eq!(stage.book.backlog().readers[bit].1, rows.len() as u64);
                if mask >> bit & 1 == 1 {
                    (*position, *lost_before) = (end - (end - *position - lost) * (4 - quarters) / 4, *lost_before + lost);
                    stage.feed(name, Action::Acknowledge(*position));
                }
            }
            for change in stage.book.take_changes() {
                match change.value {
                    Some(value) => disk.insert(change.key, value),
                    None => disk.remove(&change.key),
                };
            }
            let records = disk.iter().map(|(key, value)| andante_machine::Record { key: key.clone(), value: value.clone() });
            prop_assert_eq!(Book::restore(records).unwrap().digest(), stage.book.digest());
        }
    }
}

#[test]
fn rows_are_kept_only_while_a_reader_needs_them() {
    let mut stage = Stage::new(0);
    stage.bill(100);
    assert_eq!(stage.book.backlog().next_position, 0);
    ["one", "two"].iter().for_each(|name| drop(stage.feed(name, Action::Create(false))));
    stage.bill(100);
    stage.feed("one", Action::Acknowledge(stage.read("one").2));
    assert_eq!((stage.read("one").0.len(), stage.read("two").0.len()), (0, 101));
    stage.feed("two", Action::Delete(true));
    assert_eq!((stage.book.backlog().bytes, stage.bytes_of(FEED)), (0, 0));
}

#[test]
fn a_new_reader_gets_its_own_opening_rows_also_for_deleted_campaigns() {
    let mut stage = Stage::new(0);
    let outcomes = stage.grant(3);
    stage.settle(outcomes.clone());
    stage.reverse(outcomes[0]);
    stage.delete(&[], "a");
    stage.create(&[], spec(0));
    stage.create(&[], Spec { name: "unused".into(), ..spec(0) });
    stage.feed("early", Action::Create(false));
    stage.bill(1);
    stage.feed("late", Action::Create(true));
    let skipped = Outcome { kind: Kind::Skip.into(), stream_ms: 0, last: false, ..stage.grant(1)[0] };
    stage.settle(vec![skipped]);
    assert_eq!(events(&stage, "early"), [Opening, Billed]);
    assert_eq!(events(&stage, "late"), [Opening, Opening, Recorded]);
    let totals = |row: &FeedRow| {
        (row.incarnation, row.settled_micros / PRICE_MICROS, row.credited_micros / PRICE_MICROS, row.plays)
    };
    assert_eq!(stage.read("late").0[..2].iter().map(totals).collect::<Vec<_>>(), [(1, 3, 1, 2), (2, 1, 0, 1)]);
}

#[test]
fn changes_name_their_author_and_all_tracks() {
    let mut stage = Stage::new(0);
    stage.feed("r", Action::Create(false));
    stage.update(&[], |spec| spec.tracks = vec!["t-0".into(), "u".into()]);
    stage.delete(&[], "a");
    stage.create(&[], spec(0));
    assert_eq!(events(&stage, "r"), [Updated, Deleted, Created]);
    let rows = stage.read("r").0;
    let last = |row: &FeedRow| {
        row.changes.last().map(|change| [&row.author, &change.field, &change.before, &change.after].map(String::clone))
    };
    assert_eq!(last(&rows[0]).unwrap(), ["editor", "track_ids", "t-1\nt-2\nt-3\nt-4", "u"]);
    assert_eq!(last(&rows[1]).unwrap(), ["editor", "state", "ACTIVE", "DELETING"]);
    assert_eq!(last(&rows[2]).unwrap(), ["editor", "track_ids", "", &TRACKS.join("\n")]);
}

#[test]
fn only_commands_of_level_5_describe_campaigns() {
    for is_level_5 in [false, true] {
        let mut stage = Stage::new(0);
        let labels: BTreeMap<_, _> = [("order".into(), "PO-7".into())].into();
        let display_name = "Spring".to_owned();
        let time_zone = "Europe/Oslo".to_owned();
        let described = Spec { labels: labels.clone(), display_name: display_name.clone(), ..spec(0) };
        let described = Spec { time_zone: time_zone.clone(), ..described };
        let description = is_level_5.then_some(Description { labels, display_name, time_zone });
        stage.bill(1);
        stage.create(&[], Spec { name: "unbilled".into(), ..described.clone() });
        let (labels, time_zone) = Default::default();
        stage.create(&[], Spec { name: "bare".into(), labels, time_zone, ..spec(0) });
        let create_reader = |stage: &mut Stage, reader: &str| {
            let command = FeedCommand { reader: reader.into(), splits_owners: is_level_5, ..FeedCommand::default() };
            stage.apply(command::Kind::Feed(FeedCommand { action: Some(Action::Create(false)), ..command }));
        };
        let rows = |stage: &Stage, reader| {
            let row = |row: FeedRow| (row.campaign.clone(), row.due_micros() as u64, row.description);
            let mut rows: Vec<_> = stage.read(reader).0.into_iter().map(row).collect();
            rows.sort_by_key(|(campaign, ..)| campaign.clone());
            rows
        };

        create_reader(&mut stage, "early");
        let update = Update { spec: Some(described), now_ms: stage.now_ms, ..Update::default() };
        let caller = Some(Caller { describes: is_level_5, ..Caller::default() });
        let command = Some(owner_command::Command::Update(update));
        stage.apply(command::Kind::Owner(OwnerCommand { command, caller, content: None }));
        let updated = stage.read("early").0.pop().unwrap();
        assert_eq!((updated.event(), &updated.description), (Updated, &description));

        create_reader(&mut stage, "late");
        let totals = [("a".to_owned(), PRICE_MICROS, description.clone()), ("unbilled".to_owned(), 0, description)];
        let totals = &totals[..if is_level_5 { 2 } else { 1 }];
        assert_eq!(rows(&stage, "late"), totals);

        let backup = std::mem::take(&mut stage.book).back_up();
        let now_ms = stage.now_ms + HOUR_MS;
        create_reader(&mut stage, "restored");
        let begin = RestoreBegin { next_incarnation: backup.next_incarnation, ..RestoreBegin::default() };
        let campaigns = RestoreCampaigns {
            campaigns: backup.campaigns(EntryForm::WithoutTokens).collect(),
            splits_owners: is_level_5,
            now_ms: if is_level_5 { now_ms } else { 0 },
            ..RestoreCampaigns::default()
        };
        for step in [Step::Begin(begin), Step::Campaigns(campaigns)] {
            stage.apply(command::Kind::Restore(Restore { backup_id: vec![1; 16], step: Some(step) }));
        }
        assert_eq!(rows(&stage, "restored"), totals);
        assert!(stage.read("restored").0.iter().all(|row| (row.at_ms == now_ms) == is_level_5));
    }
}

#[test]
fn the_first_batch_stays_reserved_until_it_is_acknowledged() {
    let mut stage = Stage::new(0);
    stage.feed("r", Action::Create(false));
    stage.bill(10);
    let batch = |from, until| FeedBatch { from, until, name: format!("{from}-{until}") };
    let reserve =
        |stage: &mut Stage, from, until| stage.feed("r", Action::Reserve(batch(from, until))).reader.unwrap().batch;
    assert_eq!(reserve(&mut stage, 1, 4), None);
    assert_eq!([4, 7].map(|until| reserve(&mut stage, 0, until)), [Some(batch(0, 4)), Some(batch(0, 4))]);
    stage.feed("r", Action::Acknowledge(4));
    assert_eq!(reserve(&mut stage, 0, 7), None);
    assert_eq!(reserve(&mut stage, 4, 7), Some(batch(4, 7)));
    // A slower process acknowledges the first batch only now.
    assert_eq!(stage.feed("r", Action::Acknowledge(4)).reader.unwrap().batch, Some(batch(4, 7)));
}

#[test]
fn wrong_commands_are_refused_and_change_nothing() {
    let mut stage = Stage::new(0);
    (0..FEED_READERS_MAX).for_each(|number| drop(stage.feed(&number.to_string(), Action::Create(false))));
    stage.bill(2);
    let digest = stage.book.digest();
    for (reader, reader_id, action, refusal) in [
        ("ninth", 1, Action::Create(false), Refusal::ShardFull),
        ("No Name", 1, Action::Create(false), Refusal::Invalid),
        ("other", 1, Action::Acknowledge(1), Refusal::NotFound),
        ("0", 2, Action::Acknowledge(1), Refusal::StaleRevision),
        ("0", 1, Action::Acknowledge(3), Refusal::Invalid),
        ("0", 1, Action::Reserve(FeedBatch { until: 3, ..FeedBatch::default() }), Refusal::Invalid),
        ("", 0, Action::LimitBytes(1), Refusal::Invalid),
    ] {
        let command = FeedCommand { reader: reader.into(), reader_id, action: Some(action), ..FeedCommand::default() };
        assert_eq!((stage.apply(command::Kind::Feed(command)).refusal(), stage.book.digest()), (refusal, digest));
    }
}

#[test]
fn a_forced_recovery_leaves_a_gap_and_keeps_the_rows_around_it() {
    let mut stage = Stage::new(0);
    stage.feed("r", Action::Create(false));
    stage.bill(2);
    let loss = Loss { from_ms: 0, until_ms: stage.now_ms, feature_level: 9, uncommitted_feed_rows: 0 };
    stage.book.continue_after_loss(&loss);
    stage.wait(HOUR_MS);
    stage.bill(1);
    let (rows, lost, _) = stage.read("r");
    assert_eq!((rows.len(), lost, stage.book.backlog().readers[0].1), (3, 1 << 40, 3));
}

#[test]
fn a_forced_recovery_moves_uncommitted_rows_behind_its_gap_unless_they_are_acknowledged() {
    for (uncommitted_feed_rows, acknowledged, gap) in [(0, 0, 120), (1, 0, 119), (90, 0, 30), (120, 0, 0), (90, 50, 50)]
    {
        let mut stage = Stage::new(0);
        stage.feed("r", Action::Create(false));
        assert_eq!(stage.bill(120), 120);
        stage.feed("r", Action::Acknowledge(acknowledged));
        let (rows, ..) = stage.read("r");
        let loss = Loss { from_ms: 0, until_ms: stage.now_ms, feature_level: 9, uncommitted_feed_rows };
        stage.book.continue_after_loss(&loss);
        stage.book = Book::restore(stage.book.snapshot()).unwrap();
        assert_eq!(stage.read("r"), (rows, 1 << 40, 120 + (1 << 40)));
        assert_eq!(stage.book.feed_page("r", gap, 1).unwrap().first, gap + (1 << 40));
    }
}

#[test]
fn the_dropped_rows_and_the_backlog_together_are_the_whole_feed() {
    let mut stage = Stage::new(0);
    stage.feed("", Action::LimitBytes(FEED_LIMIT_MIN_BYTES));
    stage.feed("r", Action::Create(false));
    let mut dropped = Vec::new();
    for _ in 0..5 {
        stage.bill(100);
        dropped.extend(stage.book.feed_overflow().dropped);
    }
    stage.feed("r", Action::Acknowledge(7));
    let first = stage.book.backlog().first_position;
    assert_eq!(stage.book.feed_overflow().needed, 7..first);

    let mut page = stage.book.feed_page("r", 0, 1).unwrap();
    page.fill_with(&dropped);
    let mut rows = Vec::new();
    page.for_each_row(|_, row| rows.push(row.clone()));
    rows.extend(stage.read("r").0);
    assert!(rows.iter().map(|row| row.settled_micros / PRICE_MICROS).eq(8..=500));

    stage.feed("r", Action::Delete(true));
    assert_eq!(stage.book.feed_overflow().needed, 500..500);
}

#[test]
fn every_position_in_the_gap_of_a_recovery_is_void_unless_its_row_had_left_the_backlog() {
    for uncommitted_feed_rows in [0, 30, 500] {
        let mut stage = Stage::new(0);
        assert_eq!(stage.book.void_feed_positions(), []);
        stage.feed("", Action::LimitBytes(FEED_LIMIT_MIN_BYTES));
        stage.feed("r", Action::Create(false));
        stage.bill(500);
        let first = stage.book.backlog().first_position;
        let loss = Loss { from_ms: 0, until_ms: stage.now_ms, feature_level: 9, uncommitted_feed_rows };
        stage.book.continue_after_loss(&loss);
        let book = &stage.book;
        let void = book.void_feed_positions();
        let is_void = |position: u64| void.iter().any(|range| range.contains(&position));
        assert!(!is_void(0) && !is_void(first - 1), "{void:?}");
        assert!([first, 500, 1 << 39, first + (1 << 40)].into_iter().all(is_void), "{void:?}");
    }
}
