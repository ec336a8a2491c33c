//! Tests how campaigns count plays that are reported several times, finish plays and hold-outs, and apply frequency caps.

use std::collections::{BTreeMap, BTreeSet};

use andante_campaign::{
    book::{Book, CampaignState},
    guardrails::FrequencyLimit,
    proto::{
        CloseExpired, Command, Counters, Create, Grant, GrantStatus, Holder, Kind, Outcome, OutcomeStatus, Reply,
        Settle, Spec, Tick, command,
    },
    token::{campaign_key, listener_hash},
};
use andante_machine::Record;
use proptest::prelude::*;

const START_MS: u64 = 1_000_000;
const WINDOW_MS: u64 = 60_000;
const CAP: u32 = 3;
/// Kinds of records that programs of feature level 2 know.
const RECORD_KINDS_OF_LEVEL_2: u8 = 7;
const RECORD_KIND_OF_PLAYS: u8 = 8;

/// Reports of one play, in any order and number: kind, and length.
const REPORTS: [(Kind, u64); 6] = [
    (Kind::Impression, 0),
    (Kind::Stream, 10_000),
    (Kind::Stream, 29_999),
    (Kind::Stream, 40_000),
    (Kind::Stream, 187_000),
    (Kind::Skip, 0),
];

/// A campaign with one open allowance, in a cluster of this feature level.
struct Stage {
    book: Book,
    level: u32,
}

impl Stage {
    fn new(level: u32, billable: Kind) -> Self {
        let mut stage = Self { book: Book::new(), level };
        let spec = Spec {
            name: "a".into(),
            start_ms: START_MS,
            end_ms: START_MS + 86_400_000,
            budget_micros: 1_000_000,
            price_micros: 1,
            billable: billable as i32,
            min_stream_ms: 30_000,
            hold_ms: 3_600_000,
            frequency_cap: CAP,
            frequency_window_ms: WINDOW_MS,
            ..Spec::default()
        };
        stage.apply(command::Kind::Create(Create { spec: Some(spec), now_ms: START_MS, ..Create::default() }));
        let grant = Grant {
            campaign: campaign_key("a"),
            incarnation: 1,
            number: 1,
            n: if level >= 5 { 1_000 } else { 100 },
            holder: Some(Holder::default()),
            issue_until_ms: START_MS + 5_000,
            day: None,
        };
        let freezes_terms = level >= 3;
        let tick = Tick { now_ms: START_MS, grants: vec![grant], freezes_terms, ..Tick::default() };
        assert_eq!(stage.apply(command::Kind::Tick(tick)).grants[0].status(), GrantStatus::Granted);
        stage
    }

    fn apply(&mut self, kind: command::Kind) -> Reply {
        let reply = self.book.apply(&Command { kind: Some(kind) });
        self.book.check().unwrap();
        reply
    }

    fn report(&mut self, sequence: u32, (kind, stream_ms): (Kind, u64), listener: u64, now_ms: u64) -> OutcomeStatus {
        self.settle(Outcome { sequence, listener, ..outcome((kind, stream_ms)) }, now_ms).0
    }

    /// The status of the outcome, and the amounts that were billed.
    fn settle(&mut self, outcome: Outcome, now_ms: u64) -> (OutcomeStatus, Vec<u64>) {
        let is_newest = self.level >= 3;
        let now_ms = if is_newest { now_ms } else { 0 };
        let one_play = is_newest;
        let overflows = is_newest;
        let pages_plays = self.level >= 5;
        let settle = Settle { outcomes: vec![outcome], one_play, now_ms, overflows, pages_plays, ..Settle::default() };
        let reply = self.apply(command::Kind::Settle(settle));
        (reply.outcomes().next().unwrap(), reply.billed_micros.clone())
    }

    fn campaign(&self) -> &CampaignState {
        self.book.campaign_by_name("a").unwrap()
    }

    /// How often listeners heard it within the window.
    fn heard(&self, listener: u64, now_ms: u64) -> usize {
        let campaign = self.campaign();
        campaign.cap_plays.count(listener, now_ms, FrequencyLimit::from(&*campaign.spec))
    }
}

/// A report of the first token, whose listener is 7.
fn outcome((kind, stream_ms): (Kind, u64)) -> Outcome {
    let campaign = campaign_key("a");
    let kind = kind as i32;
    Outcome { campaign, incarnation: 1, number: 1, kind, stream_ms, listener: 7, ..Outcome::default() }
}

fn last(report: (Kind, u64)) -> Outcome {
    Outcome { last: true, ..outcome(report) }
}

/// The reports of one play, with repeats, in their order and shuffled. One of them is its last report.
fn finished_play() -> impl Strategy<Value = (Outcome, Vec<Outcome>, Vec<Outcome>)> {
    let kinds = || prop::sample::select(vec![Kind::Impression, Kind::Stream, Kind::Skip, Kind::Save]);
    let lengths = prop::sample::select(vec![1_u64, 29_999, 30_000, 187_000]);
    (kinds(), lengths, prop::collection::vec((kinds(), 0..=100_u64), 0..6), 1..3_usize).prop_flat_map(
        |(kind, length_ms, earlier, repeats)| {
            let earlier = earlier.into_iter().map(|(kind, percent)| outcome((kind, length_ms * percent / 100)));
            let reports: Vec<Outcome> = earlier.chain(vec![last((kind, length_ms)); repeats]).collect();
            (Just(last((kind, length_ms))), Just(reports.clone()), Just(reports).prop_shuffle())
        },
    )
}

proptest! {
    #[test]
    fn a_last_report_bills_or_frees_the_money_whatever_the_order(
        (last, in_order, shuffled) in finished_play(),
        impressions_bill in any::<bool>(),
    ) {
        let bills = impressions_bill || last.stream_ms >= 30_000;
        let mut counters = Vec::new();
        for reports in [in_order, shuffled] {
            let mut stage = Stage::new(4, if impressions_bill { Kind::Impression } else { Kind::Stream });
            let mut billed = Vec::new();
            for report in reports {
                let (status, amounts) = stage.settle(report, START_MS);
                prop_assert_eq!(amounts.len(), usize::from(status == OutcomeStatus::Billed));
                prop_assert_eq!(status == OutcomeStatus::Released, report.last && !bills);
                billed.extend(amounts);
                stage.book = Book::restore(stage.book.snapshot()).unwrap();
            }
            let ledger = stage.campaign().ledger;
            prop_assert_eq!(billed, if bills { vec![1] } else { vec![] });
            prop_assert_eq!((ledger.settled_micros(), ledger.open_micros()), (u64::from(bills), 99));
            prop_assert_eq!(stage.heard(7, START_MS), 1, "the play counts for the frequency cap");
            counters.push(stage.campaign().counters);
        }
        prop_assert_eq!(counters[0], counters[1]);
    }

    #[test]
    fn a_play_counts_once_for_its_track_whatever_the_order((last, _, reports) in finished_play(), hold_out: bool) {
        let mut stage = Stage::new(4, Kind::Stream);
        for report in reports {
            stage.settle(Outcome { track: 5, usual_skips_permille: 250, hold_out, ..report }, START_MS);
            stage.book = Book::restore(stage.book.snapshot()).unwrap();
        }
        let counts: Vec<_> = stage.campaign().tracks.iter().map(|t| (t.track, t.plays, t.skips, t.usual_skips)).collect();
        let skips = if last.stream_ms < 30_000 { 1_000 } else { 0 };
        prop_assert_eq!(counts, Vec::from_iter((!hold_out).then_some((5, 1_000, skips, 250))));
    }

    #[test]
    fn a_hold_out_never_bills_and_teaches_nothing_about_quality(
        reports in prop::collection::vec((0..=REPORTS.len(), any::<bool>()), 1..8),
        impressions_bill in any::<bool>(),
    ) {
        let mut stage = Stage::new(4, if impressions_bill { Kind::Impression } else { Kind::Stream });
        let mut is_streamed = false;
        for (report, last) in reports {
            let report = REPORTS.get(report).copied().unwrap_or((Kind::NotUsed, 0));
            let (status, billed) = stage.settle(Outcome { hold_out: true, last, ..outcome(report) }, START_MS);
            let expected = match report.0 {
                Kind::NotUsed => vec![OutcomeStatus::Released],
                _ => vec![OutcomeStatus::Recorded, OutcomeStatus::Duplicate],
            };
            prop_assert!(expected.contains(&status) && billed.is_empty(), "{report:?}: {status:?}");
            is_streamed |= report.1 >= 30_000;
            let expected = Counters {
                granted: 100,
                released: 1,
                held_out: 1,
                held_out_streams: is_streamed.into(),
                ..Counters::default()
            };
            prop_assert_eq!((stage.campaign().counters, stage.campaign().ledger.open_micros()), (expected, 99));
            prop_assert_eq!(stage.heard(7, START_MS), 1, "it passes the same cap as a placement");
        }
    }

    #[test]
    fn reports_of_one_play_count_as_one_in_any_order(
        reports in prop::collection::vec(0..REPORTS.len(), 1..12),
        impressions_bill in any::<bool>(),
    ) {
        let mut stage = Stage::new(3, if impressions_bill { Kind::Impression } else { Kind::Stream });
        for report in &reports {
            let status = stage.report(0, REPORTS[*report], 7, START_MS);
            prop_assert!([OutcomeStatus::Billed, OutcomeStatus::Recorded, OutcomeStatus::Duplicate].contains(&status));
        }
        let told: BTreeSet<usize> = reports.into_iter().collect();
        let is_told = |report: usize| told.contains(&report);
        let short = is_told(1) || is_told(2);
        let stream = is_told(3) || is_told(4);
        let counters = stage.campaign().counters;
        let counted = [counters.impressions, counters.streams, counters.short_streams, counters.skips, counters.billed];
        let bills = if impressions_bill { is_told(0) } else { stream };
        prop_assert_eq!(counted, [is_told(0), stream, short && !stream, is_told(5) && !stream, bills].map(u64::from));
        prop_assert_eq!(stage.heard(7, START_MS), 1, "one placement");
    }

    #[test]
    fn listeners_count_within_the_window_through_restarts(
        plays in prop::collection::vec((0..4_u64, 0..30_000_u64, 0..4_u8), 1..20),
        level in prop::sample::select(vec![3, 5]),
    ) {
        let mut stage = Stage::new(level, Kind::Stream);
        let mut now_ms = START_MS;
        let mut heard = Vec::new();
        for (sequence, (listener, gap_ms, then)) in plays.into_iter().enumerate() {
            now_ms += gap_ms;
            // Two groups of listeners.
            let listener = ((listener & 2) << 60) | (listener & 1);
            prop_assert_eq!(stage.report(sequence as u32, (Kind::Save, 0), listener, now_ms), OutcomeStatus::Recorded);
            heard.push((listener, now_ms));
            match then {
                0 => stage.book = Book::restore(stage.book.snapshot()).unwrap(),
                1 => {
                    now_ms += 2 * WINDOW_MS;
                    let close = CloseExpired { now_ms, purge_after_ms: u64::MAX, ..CloseExpired::default() };
                    stage.apply(command::Kind::CloseExpired(close));
                    prop_assert!(stage.campaign().cap_plays.is_empty(), "all have left the window");
                }
                _ => {}
            }
            for (listener, _) in &heard {
                let recent = heard.iter().filter(|(by, at_ms)| by == listener && now_ms - at_ms < WINDOW_MS).count();
                prop_assert_eq!(stage.heard(*listener, now_ms), recent.min(CAP as usize));
            }
        }
    }
}

/// The campaign has ten plays a second and then one, and the cluster is upgraded after its first 100 plays.
#[test]
fn a_delivering_campaign_forgets_plays_when_their_window_ends_and_needs_few_records() {
    let mut stage = Stage { level: 4, ..Stage::new(5, Kind::Stream) };
    let mut now_ms = START_MS;
    let mut times = Vec::new();
    let mut stored = BTreeMap::new();
    let listener = |sequence: usize| listener_hash(&sequence.to_string());
    for sequence in 0..900 {
        now_ms += if sequence < 800 { 100 } else { 1_000 };
        stage.level = if sequence < 100 { 4 } else { 5 };
        stage.report(sequence as u32, (Kind::Stream, 40_000), listener(sequence), now_ms);
        times.push(now_ms);
        if stage.book.next_maintenance_due_ms(0, 0, u64::MAX).is_some_and(|due_ms| due_ms <= now_ms) {
            let close = CloseExpired { now_ms, purge_after_ms: u64::MAX, ..CloseExpired::default() };
            stage.apply(command::Kind::CloseExpired(close));
        }
        let older_than = |age_ms| times.partition_point(|at_ms| now_ms - at_ms >= age_ms);
        assert!(stage.campaign().cap_plays.len() <= times.len() - older_than(WINDOW_MS + WINDOW_MS / 16));
        assert_eq!(stage.heard(listener(older_than(WINDOW_MS)), now_ms), 1, "the oldest play in the window counts");

        stored.extend(stage.book.take_changes().into_iter().map(|change| (change.key, change.value)));
        let records = stored.iter().filter_map(|(key, value)| Some(Record { key: key.clone(), value: value.clone()? }));
        let records: Vec<Record> = records.collect();
        let pages = records.iter().filter(|record| record.key[0] == RECORD_KIND_OF_PLAYS).count();
        assert!(stage.level < 5 || pages <= stage.campaign().cap_plays.len().div_ceil(16), "{pages} at {sequence}");
        let restored = Book::restore(records).unwrap();
        assert_eq!(restored.campaign_by_name("a").unwrap().cap_plays, stage.campaign().cap_plays);
    }
}

#[test]
fn a_book_of_level_2_is_readable_at_level_2_and_goes_on_at_level_3() {
    let mut old = Stage::new(2, Kind::Stream);
    assert_eq!(old.report(0, (Kind::Stream, 10_000), 7, START_MS), OutcomeStatus::Recorded);
    let records: Vec<Record> = old.book.snapshot().collect();
    assert!(records.iter().all(|record| record.key[0] <= RECORD_KINDS_OF_LEVEL_2));
    assert_eq!(old.campaign().open[&1].min_stream_ms, None);
    assert_eq!(old.heard(7, START_MS), 0);

    let mut new = Stage { book: Book::restore(records).unwrap(), level: 3 };
    assert_eq!(new.report(0, (Kind::Stream, 40_000), 7, START_MS), OutcomeStatus::Billed);
    let counters = new.campaign().counters;
    assert_eq!((counters.streams, counters.short_streams), (1, 0), "the short report is taken back");
    assert_eq!(new.report(1, (Kind::Stream, 40_000), 7, START_MS), OutcomeStatus::Billed);
    assert_eq!(new.heard(7, START_MS), 1, "of the placement that was first reported at this level");
}

#[test]
fn a_finished_play_stays_unbilled_but_records_what_not_used_would_ignore() {
    let short = (Kind::Skip, 5_000);
    let long = (Kind::Stream, 40_000);
    let save = (Kind::Save, 0);
    for (first, saved, heard) in
        [(last(short), OutcomeStatus::Recorded, 1), (last((Kind::NotUsed, 40_000)), OutcomeStatus::Released, 0)]
    {
        let mut stage = Stage::new(4, Kind::Stream);
        let statuses = [first, outcome(long), last(long), outcome(save)].map(|report| stage.settle(report, START_MS).0);
        assert_eq!(statuses, [OutcomeStatus::Released, OutcomeStatus::Released, OutcomeStatus::Released, saved]);
        assert_eq!((stage.campaign().ledger.settled_micros(), stage.heard(7, START_MS)), (0, heard));
    }
}

#[test]
fn a_track_that_was_only_shown_is_no_short_stream() {
    let mut stage = Stage::new(4, Kind::Stream);
    assert_eq!(stage.settle(last((Kind::Impression, 0)), START_MS).0, OutcomeStatus::Released);
    assert_eq!(
        stage.campaign().counters,
        Counters { granted: 100, impressions: 1, released: 1, ..Counters::default() }
    );
}

#[test]
fn a_last_report_after_the_closing_changes_no_money() {
    let mut stage = Stage::new(4, Kind::Stream);
    let now_ms = START_MS + 2 * 3_600_000;
    let close =
        CloseExpired { now_ms, retry_window_ms: 86_400_000, purge_after_ms: u64::MAX, ..CloseExpired::default() };
    assert_eq!(stage.apply(command::Kind::CloseExpired(close)).closed, 1);
    let reports =
        [last((Kind::Skip, 5_000)), last((Kind::Skip, 5_000)), Outcome { sequence: 1, ..last((Kind::Skip, 40_000)) }];
    let statuses = reports.map(|report| stage.settle(report, now_ms).0);
    assert_eq!(statuses, [OutcomeStatus::Recorded, OutcomeStatus::Duplicate, OutcomeStatus::RefusedClosed]);
    let counters = stage.campaign().counters;
    assert_eq!((counters.billed, counters.released, counters.refused_closed), (0, 0, 1));
}
