//! The campaigns that carry opt-ins: fences, renewals, removals and the log for a royalty system.

use andante_campaign::{
    book::{Book, Loss, opt_in_parts::owner_key},
    day::DAY_MS,
    history::{Dimension, FOLDED_DAY, Member},
    limits::{MICROS_MAX, OPT_IN_FENCES_MAX, OPT_IN_LOG_BYTES_MAX, OPT_IN_PART_KEPT_MS, TIME_MAX_MS},
    proto::{
        Author, CampaignRestrictions, Checkpoint, NextMonth, OptIn, OptInFence, OptInPartStops, OptInTargets, Refusal,
        Reply, Restriction, SetOptInParts, SetRestrictions, SetShardTime, SetState, Spec, State, Stops, Tick, Update,
        command::Kind, feed_command::Action, owner_command::Command,
    },
    traffic::HOUR_MS,
};

use crate::stage::{self, FIRST_DAY, Stage, TRACKS};

const START_MS: u64 = FIRST_DAY as u64 * DAY_MS;

/// The opt-in part `a`, whose next month begins after so many days.
fn opt_in_part(tracks: &[&str], next: Option<(u64, &[&str])>) -> Spec {
    let list = |tracks: &[&str]| tracks.iter().map(ToString::to_string).collect();
    let next = next.map(|(days, tracks)| NextMonth {
        from_ms: START_MS + days * DAY_MS,
        tracks: list(tracks),
        targets: Some(OptInTargets::default()),
        ..NextMonth::default()
    });
    let opt_in = Some(OptIn { artist: "Ada".into(), next, ..OptIn::default() });
    Spec {
        tracks: list(tracks),
        budget_micros: MICROS_MAX,
        price_micros: 1,
        counts_plays: true,
        opt_in,
        ..stage::spec(0)
    }
}

impl Stage {
    fn without_campaign() -> Self {
        Self { book: Book::new(), now_ms: START_MS, archives: true, by_period: true, caps_claims: false }
    }

    fn fence(&mut self, owner: &str, stamp: u64) -> Refusal {
        self.apply(Kind::FenceOptIn(OptInFence { owner: owner_key(owner), stamp })).refusal()
    }

    fn try_to_carry(&mut self, author: &str, stamp: u64, spec: Spec) -> Refusal {
        let version = self.book.campaign_by_name("a").map_or((0, 0), |state| (state.incarnation, state.revision));
        let opt_in_part = Update {
            spec: Some(spec),
            expected_incarnation: version.0,
            expected_revision: version.1,
            ..Update::default()
        };
        let reply = self.apply(Kind::SetOptInParts(SetOptInParts {
            fence: Some(OptInFence { owner: owner_key("north"), stamp }),
            opt_in_parts: vec![opt_in_part],
            author: Some(Author { name: author.into(), ..Author::default() }),
            now_ms: self.now_ms,
        }));
        reply.not_created.first().map_or(reply.refusal(), |refused| refused.refusal())
    }

    #[track_caller]
    fn carry(&mut self, author: &str, spec: Spec) {
        assert_eq!(self.try_to_carry(author, 0, spec), Refusal::Unspecified);
    }

    fn set_state(&mut self, owners: &[&str], state: State) -> Reply {
        let set = SetState { name: "a".into(), state: state.into(), now_ms: self.now_ms, ..SetState::default() };
        self.ask(owners, Command::SetState(set))
    }

    /// The spans of all opt-in parts with the name, as `track author first-day..last-day markets`.
    fn spans(&self) -> Vec<String> {
        let day = |ms: u64| if ms == u64::MAX { String::new() } else { ((ms - START_MS) / DAY_MS).to_string() };
        let mut spans = Vec::new();
        for log in self.book.histories_of("a").iter().map(|stored| stored.opt_in_log(self.now_ms)) {
            spans.extend(log.spans().into_iter().map(|span| {
                let from = day(span.from_ms);
                let until = day(span.until_ms);
                let markets = span.targets.markets.concat();
                format!("{} {} {from}..{until} {markets}", span.track, span.author).trim().to_owned()
            }));
        }
        spans
    }
}

#[test]
fn a_next_month_counts_from_its_start_however_late_the_renewal_comes() {
    let mut stage = Stage::without_campaign();
    stage.feed("reader", Action::Create(false));
    stage.carry("ann", opt_in_part(&["t-0", "t-1"], None));
    assert_eq!(stage.campaign().spec.end_ms, TIME_MAX_MS);
    stage.wait(DAY_MS);
    stage.carry("bob", opt_in_part(&["t-0", "t-1"], Some((10, &["t-1", "t-2"]))));
    stage.carry("cy", opt_in_part(&["t-0", "t-1"], Some((10, &["t-1", "t-2", "t-3"]))));
    assert_eq!(stage.book.next_maintenance_due_ms(0, 0, DAY_MS), Some(START_MS + 10 * DAY_MS));
    let (rows, ..) = stage.read("reader");
    let fields: Vec<_> = rows.iter().flat_map(|row| &row.changes).map(|one| (&*one.field, &*one.after)).collect();
    let fed =
        [("opt_in_artist", "Ada"), ("track_ids", "t-0\nt-1"), ("next_track_ids", "t-2"), ("next_track_ids", "t-3")];
    assert_eq!(fields, fed);

    // The cluster is down for longer than the purge age, and comes back from a backup.
    stage.now_ms += 200 * DAY_MS;
    let expected = ["t-0 ann 0..10", "t-1 ann 0..", "t-2 bob 10..", "t-3 cy 10.."];
    assert_eq!(stage.spans(), expected);
    stage.restore_backup();
    assert!(stage.grant(1).is_empty(), "it promotes nothing before its renewal");
    stage.wait(0);
    assert_eq!(stage.spans(), expected);
    assert_eq!(
        (&stage.campaign().spec.tracks[..], stage.campaign().spec.end_ms),
        (&TRACKS.map(String::from)[1..4], TIME_MAX_MS)
    );
    assert_eq!(stage.bill(1), 1);
}

#[test]
fn a_change_between_the_start_of_a_month_and_its_renewal_keeps_the_past() {
    for change in 0..3 {
        let mut stage = Stage::without_campaign();
        stage.carry("ann", opt_in_part(&["t-0"], Some((10, &["t-1"]))));
        stage.now_ms += 12 * DAY_MS;
        let late = stage.try_to_carry("bob", 0, opt_in_part(&["t-0"], Some((10, &["t-2"]))));
        assert_eq!(late, Refusal::StaleRevision, "that month has begun");
        match change {
            0 => stage.carry("bob", opt_in_part(&[], None)),
            1 => drop(stage.set_state(&[], State::Paused)),
            _ => drop(stage.delete(&[], "a")),
        }
        stage.wait(DAY_MS);
        assert_eq!(stage.spans(), ["t-0 ann 0..10", "t-1 ann 10..12"], "change {change}");
    }
}

#[test]
fn pauses_restrictions_and_targets_end_a_span_and_a_label_changes_no_single_opt_in_part() {
    let mut stage = Stage::without_campaign();
    stage.carry("ann", opt_in_part(&["t-0", "t-1"], None));
    let refusals = [
        stage.set_state(&["north"], State::Paused),
        stage.delete(&["north"], "a"),
        stage.update(&["north"], |spec| spec.boost_cap = 9.0),
        stage.update(&[], |spec| spec.opt_in = None),
        stage.set_state(&[], State::Ended),
    ];
    assert_eq!(refusals.map(|reply| reply.refusal()), [Refusal::Invalid; 5]);
    let restriction = |stage: &mut Stage, tracks: &[&str]| {
        stage.wait(DAY_MS);
        let restrictions =
            tracks.iter().map(|track| Restriction { track: track.to_string(), ..Restriction::default() }).collect();
        let state = stage.campaign();
        let asked = CampaignRestrictions {
            campaign: state.key,
            incarnation: state.incarnation,
            revision: state.revision,
            restrictions,
        };
        stage.apply(Kind::SetRestrictions(SetRestrictions {
            campaigns: vec![asked],
            now_ms: stage.now_ms,
            ..SetRestrictions::default()
        }));
    };
    for state in [State::Paused, State::Active] {
        stage.wait(DAY_MS);
        stage.set_state(&[], state);
    }
    restriction(&mut stage, &["t-1"]);
    restriction(&mut stage, &[]);
    stage.wait(DAY_MS);
    stage.carry("bob", Spec { markets: vec!["SE".into()], ..opt_in_part(&["t-0"], Some((10, &["t-0", "t-4"]))) });
    restriction(&mut stage, &["t-4"]);
    stage.wait(9 * DAY_MS);
    let expected = [
        "t-0 ann 0..1",
        "t-0 ann 2..5",
        "t-0 bob 5..10 SE",
        "t-0 bob 10..",
        "t-1 ann 0..1",
        "t-1 ann 2..3",
        "t-1 ann 4..5",
    ];
    assert_eq!(stage.spans(), expected);
    assert_eq!(stage.campaign().promotable_tracks().collect::<Vec<_>>(), ["t-0"]);
}

#[test]
fn an_empty_opt_in_part_awaits_its_late_plays_and_its_log_outlasts_it() {
    let mut stage = Stage::without_campaign();
    let with_window = |tracks| Spec { late_window_ms: 3 * DAY_MS, ..opt_in_part(tracks, None) };
    stage.carry("ann", with_window(&["t-0"]));
    let outcomes = stage.grant(1);
    stage.wait(DAY_MS);
    stage.carry("ann", with_window(&[]));
    stage.wait(DAY_MS);
    assert_eq!(stage.settle(outcomes), [andante_campaign::proto::OutcomeStatus::BilledLate]);
    stage.carry("bob", with_window(&["t-1"]));
    stage.wait(DAY_MS);
    stage.carry("bob", with_window(&[]));
    stage.wait(2 * DAY_MS);
    assert!(stage.book.is_empty());
    stage.carry("cy", opt_in_part(&["t-0"], Some((6, &[]))));
    for _ in 0..3 {
        stage.wait(100 * DAY_MS);
    }
    assert!(stage.book.is_empty());
    stage.restore_backup();
    assert_eq!(stage.spans(), ["t-0 ann 0..1", "t-1 bob 2..3", "t-0 cy 5..6"]);
    stage.wait(OPT_IN_PART_KEPT_MS);
    assert_eq!(stage.archive_bytes(), 0);
}

#[test]
fn an_opt_in_part_stops_growing_after_years_and_still_adds_up() {
    let mut stage = Stage::without_campaign();
    let mut sizes = Vec::new();
    for month in 0..48 {
        let monthly = format!("u-{month:02}");
        stage.carry("ann", opt_in_part(&[if month == 0 { "t-1" } else { "t-0" }, "t-4", &monthly], None));
        for _ in 0..3 {
            stage.bill(2 - u32::from(month > 0));
            stage.wait(10 * DAY_MS);
        }
        let history = stage.history();
        sizes.push((stage.spans().len(), history.periods(Dimension::Day).count(), history.tracks().len()));
    }
    assert_eq!(sizes[24], sizes[47], "{sizes:?}");
    let history = stage.history();
    let spans = stage.spans();
    assert_eq!(spans[..2], ["t-0 ann 30..", "t-4 ann 0.."]);
    assert_eq!(history.periods(Dimension::Day).next().map(|day| day.number), Some(FOLDED_DAY));
    let tracks: Vec<_> =
        history.totals(Dimension::Track).into_iter().map(|(track, tally)| (track, tally.billed)).collect();
    assert_eq!(tracks, [(Member::Named("t-0".into()), 144), (Member::Other, 3)]);
}

#[test]
fn displaced_tracks_count_once_for_the_day_on_which_a_checkpoint_reports_them() {
    let mut stage = Stage::without_campaign();
    stage.carry("ann", opt_in_part(&TRACKS, None));
    for displaced in [5, 5, 3, 12] {
        let checkpoint = Checkpoint { campaign: stage.campaign().key, incarnation: 1, control: None, displaced };
        stage.apply(Kind::Tick(Tick { now_ms: stage.now_ms, checkpoints: vec![checkpoint], ..Tick::default() }));
        stage.wait(DAY_MS);
    }
    stage.restore_backup();
    let history = stage.history();
    let days: Vec<_> =
        history.periods(Dimension::Day).map(|day| (day.number - FIRST_DAY, day.tally.displaced)).collect();
    assert_eq!((days, stage.campaign().counters.displaced), (vec![(0, 5), (3, 7)], 12));
}

#[test]
fn a_full_log_still_takes_withdrawals() {
    let mut stage = Stage::without_campaign();
    let ids = |round: usize| (0..500).map(|number| format!("{round:032}{number:032}")).collect::<Vec<_>>();
    let spec = |tracks| Spec { tracks, ..opt_in_part(&[], None) };
    let full = (0..100).find(|round| stage.try_to_carry("ann", 0, spec(ids(*round))) == Refusal::ShardFull).unwrap();
    assert!(stage.book.histories_of("a")[0].opt_in_log_bytes() < OPT_IN_LOG_BYTES_MAX * 21 / 20);
    stage.carry("ann", spec(ids(full - 1)[..7].to_vec()));
    stage.carry("ann", spec(Vec::new()));
}

#[test]
fn a_fence_shuts_out_earlier_changes_even_after_other_owners_have_displaced_it() {
    let mut stage = Stage::without_campaign();
    assert_eq!(
        [7, 7, 3].map(|stamp| stage.fence("north", stamp)),
        [Refusal::Unspecified, Refusal::Fenced, Refusal::Fenced]
    );
    assert_eq!(stage.fence("south", 2), Refusal::Unspecified);
    assert_eq!(stage.try_to_carry("ann", 7, opt_in_part(&["t-0"], None)), Refusal::Unspecified);
    for others in [0, 2 * OPT_IN_FENCES_MAX as u64] {
        (0..others).for_each(|other| assert_eq!(stage.fence(&other.to_string(), 10 + other), Refusal::Unspecified));
        stage.book = Book::restore(stage.book.snapshot()).unwrap();
        assert_eq!(stage.try_to_carry("ann", 6, opt_in_part(&["t-1"], None)), Refusal::Fenced);
    }
}

#[test]
fn setting_shard_time_moves_back_what_a_clock_that_was_ahead_has_logged() {
    let mut stage = Stage::without_campaign();
    stage.now_ms += 300 * DAY_MS;
    stage.carry("ann", opt_in_part(&["t-0"], None));
    stage.now_ms = START_MS + HOUR_MS;
    stage.apply(Kind::SetShardTime(SetShardTime { now_ms: stage.now_ms }));
    assert_eq!((stage.spans(), stage.bill(1)), (vec!["t-0 ann 0..".to_owned()], 1));
}

#[test]
fn a_recovery_skips_the_allowance_numbers_of_an_opt_in_part_and_leaves_its_money_free() {
    let mut stage = Stage::without_campaign();
    stage.carry("anna", opt_in_part(&["x"], None));
    let loss = Loss { from_ms: START_MS, until_ms: START_MS, feature_level: 9, uncommitted_feed_rows: 0 };
    stage.book.continue_after_loss(&loss);
    assert_eq!(stage.campaign().ledger.free_micros(), MICROS_MAX);
    assert!(stage.campaign().next_allowance > 1_000_000);
}

#[test]
fn stops_interrupt_only_the_spans_of_their_tracks_and_survive_a_restore() {
    let mut stage = Stage::without_campaign();
    stage.carry("ann", opt_in_part(&["t-0", "t-1"], Some((3, &["t-0", "t-1", "t-2"]))));
    for (all, tracks) in
        [(false, &["t-2", "t-1"][..]), (false, &["t-1", "t-2"]), (false, &["t-2"]), (true, &[]), (false, &[])]
    {
        stage.wait(DAY_MS);
        let stops = Some(Stops { all, tracks: tracks.iter().map(ToString::to_string).collect() });
        let asked = OptInPartStops { campaign: stage.campaign().key, incarnation: stage.campaign().incarnation, stops };
        stage.apply(Kind::SetRestrictions(SetRestrictions {
            opt_in_parts: vec![asked],
            now_ms: stage.now_ms,
            ..SetRestrictions::default()
        }));
        assert_eq!(stage.campaign().promotable_tracks().any(|track| track == "t-1"), !tracks.contains(&"t-1"));
    }
    let expected = ["t-0 ann 0..4", "t-0 ann 5..", "t-1 ann 0..1", "t-1 ann 3..4", "t-1 ann 5..", "t-2 ann 5.."];
    assert_eq!(stage.spans(), expected);
    stage.restore_backup();
    assert_eq!(stage.spans(), expected);
}
