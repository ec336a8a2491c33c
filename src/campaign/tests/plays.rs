//! Tests how campaigns count plays that are reported several times, and how they apply frequency caps.

use std::collections::BTreeSet;

use andante_campaign::{
    book::{Book, CampaignState},
    guardrails::FrequencyLimit,
    proto::{
        CloseExpired, Command, Create, Grant, GrantStatus, Holder, Kind, Outcome, OutcomeStatus, Reply, Settle, Spec,
        Tick, command,
    },
    token::campaign_key,
};
use andante_machine::Record;
use proptest::prelude::*;

const START_MS: u64 = 1_000_000;
const WINDOW_MS: u64 = 60_000;
const CAP: u32 = 3;
/// Kinds of records that programs of feature level 2 know.
const RECORD_KINDS_OF_LEVEL_2: u8 = 7;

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
            n: 100,
            holder: Some(Holder::default()),
            issue_until_ms: START_MS + 5_000,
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
        let (campaign, kind) = (campaign_key("a"), kind as i32);
        let outcome = Outcome { campaign, incarnation: 1, number: 1, sequence, kind, stream_ms, listener };
        let is_newest = self.level >= 3;
        let now_ms = if is_newest { now_ms } else { 0 };
        let settle = Settle { outcomes: vec![outcome], one_play: is_newest, now_ms };
        self.apply(command::Kind::Settle(settle)).outcomes().next().unwrap()
    }

    fn campaign(&self) -> &CampaignState {
        self.book.campaign_by_name("a").unwrap()
    }

    /// How often listeners heard it within the window.
    fn heard(&self, listener: u64, now_ms: u64) -> usize {
        let campaign = self.campaign();
        campaign.heard.count(listener, now_ms, FrequencyLimit::from(&*campaign.spec))
    }
}

proptest! {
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
        let (short, stream) = (is_told(1) || is_told(2), is_told(3) || is_told(4));
        let counters = stage.campaign().counters;
        let counted = [counters.impressions, counters.streams, counters.short_streams, counters.skips, counters.billed];
        let bills = if impressions_bill { is_told(0) } else { stream };
        prop_assert_eq!(counted, [is_told(0), stream, short && !stream, is_told(5) && !stream, bills].map(u64::from));
        prop_assert_eq!(stage.heard(7, START_MS), 1, "one placement");
    }

    #[test]
    fn listeners_count_within_the_window_through_restarts(
        plays in prop::collection::vec((0..4_u64, 0..30_000_u64, 0..4_u8), 1..20),
    ) {
        let mut stage = Stage::new(3, Kind::Stream);
        let (mut now_ms, mut heard) = (START_MS, Vec::new());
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
                    prop_assert!(stage.campaign().heard.is_empty(), "all have left the window");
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
