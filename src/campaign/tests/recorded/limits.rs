//! Writes a log that meets the limits of `apply` from both sides.

use andante_campaign::{
    day::DAY_MS,
    limits::*,
    proto::{
        Caller, Checkpoint, Command, Content, Control, Create, CreateMany, FeedBatch, FieldChange, Grant,
        Kind as OutcomeKind, Outcome, OwnerCommand, Recall, SetState, Settle, Shrink, Spec, State, Tick, Update,
        command::Kind, feed_command::Action, owner_command,
    },
    token::campaign_key,
    traffic::HOUR_MS,
};

use super::recorder::Recorder;
use crate::stage;

/// A log would need megabytes to reach these limits.
#[test]
fn limits_that_no_log_reaches_keep_their_released_values() {
    let counts = [CAMPAIGNS_PER_SHARD_MAX, CLOSINGS_PER_COMMAND_MAX, FINAL_LEDGERS_KEPT];
    assert_eq!(counts, [100_000, 16_384, 10_000]);
    assert_eq!([DELETIONS_REMEMBERED, DELETED_ALLOWANCES_REMEMBERED], [4_096, 41_600]);
    assert_eq!(FEED_LIMIT_DEFAULT_BYTES, 64 << 20);
    assert_eq!([ACCOUNTS_PER_SHARD_MAX, ACCOUNT_ENTRIES_MAX], [250_000, 100_000]);
}

pub(super) fn reached() -> Recorder {
    let mut recorder = Recorder::new();
    recorder.apply_command(&Command::default());
    for part in [settings, requests, readers, rows, allowances, many_holders, late_plays, purges] {
        part(&mut recorder);
    }
    recorder
}

fn create(recorder: &Recorder, name: &str, change: impl FnOnce(&mut Spec)) -> Create {
    let mut spec = Spec { name: name.into(), ..stage::spec(0) };
    change(&mut spec);
    Create { request_id: String::new(), spec: Some(spec), now_ms: recorder.now_ms }
}

fn tick(recorder: &mut Recorder, tick: Tick) {
    recorder.apply(Kind::Tick(Tick { now_ms: recorder.now_ms, freezes_terms: true, ..tick }));
}

fn settings(recorder: &mut Recorder) {
    let changes: [fn(&mut Spec, u64); 9] = [
        |spec, beyond| spec.name = "n".repeat(NAME_BYTES_MAX + beyond as usize),
        |spec, beyond| spec.budget_micros = MICROS_MAX + beyond,
        |spec, beyond| spec.daily_cap_micros = MICROS_MAX + beyond,
        |spec, beyond| spec.end_ms = TIME_MAX_MS + beyond,
        |spec, beyond| spec.hold_ms = HOLD_MIN_MS - beyond,
        |spec, beyond| spec.hold_ms = HOLD_MAX_MS + beyond,
        |spec, beyond| spec.late_window_ms = LATE_WINDOW_MAX_MS + beyond,
        |spec, beyond| spec.min_stream_ms = MIN_STREAM_MIN_MS - beyond,
        |spec, beyond| spec.min_stream_ms = MIN_STREAM_MAX_MS + beyond,
    ];
    for (at, change) in changes.into_iter().enumerate() {
        for beyond in [1, 0] {
            let create = create(recorder, &format!("setting-{at}"), |spec| change(spec, beyond));
            recorder.apply(Kind::Create(create));
        }
    }
}

/// Fills a campaign's remembered requests and its change log.
fn requests(recorder: &mut Recorder) {
    let create = create(recorder, "edited", |_| {});
    recorder.apply(Kind::Create(create.clone()));
    let lengths = (1..=REQUESTS_REMEMBERED + 2).chain([REQUEST_ID_BYTES_MAX + 1, REQUEST_ID_BYTES_MAX]);
    let repeated = [ASKED_TIMES_APART_MS, ASKED_TIMES_APART_MS + 1].map(|apart_ms| (REQUEST_ID_BYTES_MAX, apart_ms));
    for (length, apart_ms) in lengths.map(|length| (length, 0)).chain(repeated) {
        let Create { spec, now_ms, .. } = create.clone();
        let update = Update { request_id: "r".repeat(length), spec, now_ms, ..Update::default() };
        let change = FieldChange { after: "x".repeat(CHANGE_LOG_BYTES_MAX / 15), ..FieldChange::default() };
        recorder.apply(Kind::Owner(OwnerCommand {
            content: Some(Content { hash: 1, start_ms: 0, end_ms: now_ms + apart_ms, asked_ms: now_ms }),
            command: Some(owner_command::Command::Update(update)),
            caller: Some(Caller { changes: vec![change], ..Caller::default() }),
        }));
    }
}

fn readers(recorder: &mut Recorder) {
    for number in 0..=FEED_READERS_MAX {
        recorder.feed(&format!("reader-{number}"), 1, Some(Action::Create(true)));
    }
    for bytes in [FEED_LIMIT_MAX_BYTES + 1, FEED_LIMIT_MAX_BYTES, FEED_LIMIT_MIN_BYTES - 1, FEED_LIMIT_MIN_BYTES] {
        recorder.feed("", 0, Some(Action::LimitBytes(bytes)));
    }
    for length in [FEED_BATCH_NAME_BYTES_MAX + 1, FEED_BATCH_NAME_BYTES_MAX] {
        recorder.feed("reader-0", 1, Some(Action::Reserve(FeedBatch { from: 0, until: 0, name: "n".repeat(length) })));
    }
    recorder.feed("reader-0", 1, None);
}

/// Fills the rows of a history, the plays of tracks, the groups of listeners and the feed, and lets them age.
fn rows(recorder: &mut Recorder) {
    let create = create(recorder, "full", |spec| (spec.frequency_cap, spec.frequency_window_ms) = (1, DAY_MS));
    recorder.apply(Kind::Create(create));
    let name_of = |number: u32| format!("{number:0>width$}", width = SURFACE_BYTES_MAX + usize::from(number == 1));
    // The limit of tracks is passed first, and then one track passes the limit of its counts.
    for (round, (count, hours)) in
        [(300, 0), (1_100, 1), (260, 1), (1, 1), (1, 47), (1, 1), (1, 1), (1, 1), (1, 900)].into_iter().enumerate()
    {
        recorder.wait(hours * HOUR_MS);
        let grant = recorder.grant("full", u32::MAX, 2 * ALLOWANCE_LIFE_MAX_MS);
        tick(recorder, Tick { grants: vec![grant], ..Tick::default() });
        let Grant { campaign, incarnation, number, .. } = grant;
        let outcome = |sequence: u32| Outcome {
            campaign,
            incarnation,
            number,
            sequence,
            kind: OutcomeKind::Stream.into(),
            stream_ms: 60_000,
            listener: u64::from(number << 12 | sequence),
            track: if round < 2 { u64::from(sequence) + 1 } else { 1 },
            surface: sequence % 70,
            market: sequence % 260,
            arm: sequence % 70,
            ..Outcome::default()
        };
        recorder.apply(Kind::Settle(Settle {
            outcomes: (0..count).map(outcome).collect(),
            one_play: true,
            now_ms: recorder.now_ms,
            overflows: round > 0,
            pages_plays: false,
            by_period: false,
            by_surface: false,
            archives: true,
            surfaces: (1..count.min(70)).map(|number| (number, name_of(number))).collect(),
        }));
    }
    for count in [OUTCOMES_PER_COMMAND_MAX, OUTCOMES_PER_COMMAND_MAX + 1] {
        recorder.apply(Kind::Settle(Settle { outcomes: vec![Outcome::default(); count], ..Settle::default() }));
    }
}

/// Fills a campaign's open and closed allowances, after a recall.
fn allowances(recorder: &mut Recorder) {
    let create = create(recorder, "granted", |_| {});
    recorder.apply(Kind::Create(create));
    let Grant { campaign, incarnation, holder, .. } = recorder.grant("granted", 1, 0);
    for length in [ESTIMATES_BYTES_MAX + 1, ESTIMATES_BYTES_MAX, 0] {
        let control = Some(Control { mu: 1.0, estimates: vec![0; length], learned: None });
        tick(
            recorder,
            Tick { checkpoints: vec![Checkpoint { campaign, incarnation, control, displaced: 0 }], ..Tick::default() },
        );
    }
    recorder.apply(Kind::Recall(Recall { campaign, incarnation, now_ms: recorder.now_ms }));
    recorder.now_ms += RECALL_MS - 1;
    for round in 0..CLOSED_ALLOWANCES_MAX / OPEN_ALLOWANCES_MAX + 2 {
        let first = recorder.grant("granted", 1, 60_000);
        let open = &recorder.book.campaign(campaign).unwrap().open;
        let shrinks = open.keys().map(|&number| Shrink { campaign, incarnation, number, issued: 0, holder }).collect();
        let grants = (0..=OPEN_ALLOWANCES_MAX as u32).map(|at| Grant { number: first.number + at, ..first }).collect();
        tick(recorder, Tick { shrinks, grants, ..Tick::default() });
        recorder.now_ms += u64::from(round == 0);
    }
    recorder.wait(DAY_MS);
}

/// Fills the open allowances of one campaign, and the open tokens of another, under the limits of level 6.
fn many_holders(recorder: &mut Recorder) {
    for (name, tokens, open) in [
        ("many-allowances", 1, OPEN_ALLOWANCES_OF_MANY_MAX),
        ("many-tokens", ALLOWANCE_TOKENS_MAX - 1, OPEN_ALLOWANCES_MAX + 1),
    ] {
        let create = create(recorder, name, |spec| spec.budget_micros = MICROS_MAX);
        recorder.apply(Kind::Create(create));
        let first = recorder.grant(name, tokens, 60_000);
        let grants = (0..=open as u32).map(|at| Grant { number: first.number + at, ..first }).collect();
        tick(recorder, Tick { grants, allows_many_holders: true, ..Tick::default() });
        assert_eq!(recorder.book.campaign(first.campaign).unwrap().open.len(), open, "{name}");
    }
    recorder.wait(DAY_MS);
}

/// Bills late plays until a daily cap and a budget are used up. So many are late that the reserve meets its limit.
fn late_plays(recorder: &mut Recorder) {
    for (name, budget, daily_cap) in [("capped", 1_000, 100), ("spent", 100, 0)] {
        let create = create(recorder, name, |spec| {
            (spec.price_micros, spec.budget_micros, spec.daily_cap_micros) = (1, budget, daily_cap);
            (spec.hold_ms, spec.late_window_ms) = (HOLD_MIN_MS, DAY_MS);
        });
        recorder.apply(Kind::Create(create));
        let mut outcomes = Vec::new();
        // The first allowance moves to the tail, and the second one stays closed.
        for wait_ms in [HOUR_MS, 60_000] {
            let grant = recorder.grant(name, 60, 5_000);
            let Grant { campaign, incarnation, number, .. } = grant;
            let kind = OutcomeKind::Stream.into();
            let issued_s = (recorder.now_ms / 1_000) as u32;
            let first =
                Outcome { campaign, incarnation, number, kind, stream_ms: 60_000, issued_s, ..Outcome::default() };
            outcomes.push((0..60).map(move |sequence| Outcome { sequence, ..first }));
            tick(recorder, Tick { grants: vec![grant], ..Tick::default() });
            recorder.wait(wait_ms);
            recorder.wait(wait_ms);
        }
        let both = outcomes[0].clone().zip(outcomes[1].clone()).flat_map(<[Outcome; 2]>::from);
        let settle = Settle { outcomes: both.collect(), now_ms: recorder.now_ms, archives: true, ..Settle::default() };
        let reply = recorder.apply(Kind::Settle(settle));
        assert_eq!(reply.billed_micros.len(), 100);
        recorder.wait(DAY_MS);
        let grant = recorder.grant(name, 1, 5_000);
        tick(recorder, Tick { grants: vec![grant], ..Tick::default() });
    }
}

/// Purges more campaigns than one command may, and keeps the history of a deleted campaign until it expires.
fn purges(recorder: &mut Recorder) {
    let end_ms = recorder.now_ms + 1;
    let short = |number| create(recorder, &format!("short-{number}"), |spec| spec.end_ms = end_ms);
    recorder.apply(Kind::CreateMany(CreateMany {
        campaigns: (0..=PURGES_PER_COMMAND_MAX).map(short).collect(),
        caller: None,
    }));
    recorder.wait(3 * DAY_MS);
    let name = "full".into();
    let state = State::Deleting.into();
    let now_ms = recorder.now_ms;
    recorder.apply(Kind::SetState(SetState { name, state, now_ms, ..SetState::default() }));
    assert!(recorder.book.campaign(campaign_key("full")).is_none());
    recorder.wait(2 * DAY_MS + HISTORY_KEPT_MS - 1);
    recorder.wait(1);
}
