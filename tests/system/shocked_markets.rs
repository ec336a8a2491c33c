//! Pacing under shocks to requests and reports. The manual quotes the figures that these tests print.
#![allow(clippy::print_stdout, reason = "the manual quotes the figures")]

use andante_tools::market::{
    Batches, DAY_MS, FewerPlays, Options, ReportOrder, Reports, Resilience, Shocks, Stall, run,
};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const WEEK_MS: u64 = 7 * DAY_MS;

fn market(days: u64, shocks: Shocks) -> Options {
    Options {
        campaigns: 8,
        requests: 5_000,
        flight_ms: days * DAY_MS,
        optimum_slates: 0,
        shocks: Some(shocks),
        ..Options::default()
    }
}

/// Returns the delivery of all budgets, and the judgement.
fn play(case: &str, options: &Options) -> (f64, Resilience) {
    let report = run(options).unwrap();
    assert_eq!(report.overspend_micros, 0);
    let delivered = report.utilisation[2];
    let found = report.resilience.unwrap();
    let Resilience { lead, unfunded_share, pace_without_reports, .. } = found;
    println!(
        "{case}: delivered {delivered:.3}, lead {lead:.3}, unfunded {unfunded_share:.3}, pace {pace_without_reports:.2?}"
    );
    (delivered, found)
}

fn stalled(day: u64, is_partial: bool, backlog_after_ms: Option<u64>) -> Option<Stall> {
    Some(Stall { during_ms: day * DAY_MS..(day + 1) * DAY_MS, is_partial, backlog_after_ms })
}

fn batches(first_ms: u64, every_ms: u64, lasts_ms: u64) -> Shocks {
    Shocks { batches: Some(Batches { first_ms, every_ms, lasts_ms, ..Batches::default() }), ..Shocks::default() }
}

#[test]
fn a_day_without_reports_neither_speeds_up_promotion_nor_leaves_a_lead() {
    use ReportOrder::{NewestFirst, OldestFirst, StreamsLast};
    for (day, is_partial, order) in [(1, false, OldestFirst), (5, false, StreamsLast), (4, true, NewestFirst)] {
        let stall = stalled(day, is_partial, Some(0));
        let shocks = Shocks { stall, order, late_window_ms: WEEK_MS, ..Shocks::default() };
        let (delivered, found) = play(&format!("stall on day {day}, partial {is_partial}"), &market(7, shocks));
        assert!(found.pace_without_reports.unwrap() <= 1.3 && found.lead <= 0.05 && delivered >= 0.95);
    }
}

#[test]
fn a_large_budget_keeps_its_pace_through_a_day_without_reports() {
    let shocks = Shocks { stall: stalled(1, false, Some(0)), late_window_ms: WEEK_MS, ..Shocks::default() };
    let options = Options { campaigns: 1, plays: Some([20_000; 2]), requests: 40_000, ..market(7, shocks) };
    let (delivered, found) = play("stall of a large budget", &options);
    assert!(found.pace_without_reports.unwrap() <= 1.3 && found.lead <= 0.05 && delivered >= 0.95);
}

#[test]
fn a_day_whose_reports_never_come_is_played_at_the_planned_pace_and_made_up_for() {
    for (day, is_partial, window_days) in [(2, false, 0), (5, false, 0), (3, true, 0), (2, false, 7), (5, false, 7)] {
        let stall = stalled(day, is_partial, None);
        let shocks = Shocks { stall, late_window_ms: window_days * DAY_MS, ..Shocks::default() };
        let case = format!("lost day {day}, partial {is_partial}, window of {window_days} days");
        let (delivered, found) = play(&case, &market(7, shocks));
        assert!(found.pace_without_reports.unwrap() <= 1.3 && delivered >= 0.95);
    }
}

#[test]
fn daily_logs_that_stop_for_three_days_leave_no_lead() {
    let stall = Stall { during_ms: 9 * DAY_MS..12 * DAY_MS, is_partial: false, backlog_after_ms: Some(0) };
    let shocks = Shocks { stall: Some(stall), has_daily_log: true, late_window_ms: WEEK_MS, ..Shocks::default() };
    let (delivered, found) = play("stalled logs", &market(14, shocks));
    assert!(found.pace_without_reports.unwrap() <= 1.3 && found.lead <= 0.05 && delivered >= 0.95);
}

#[test]
fn a_service_that_never_reports_unplayed_tracks_gets_its_budgets_delivered() {
    for (window_days, is_new_cluster) in [(0, true), (7, false), (7, true)] {
        let shocks =
            Shocks { is_new_cluster, unplayed: 0.7, late_window_ms: window_days * DAY_MS, ..Shocks::default() };
        let options = Options { reports: Reports::NeverReleased, ..market(7, shocks) };
        let (delivered, _) =
            play(&format!("mostly unplayed, window of {window_days} days, new {is_new_cluster}"), &options);
        assert!(delivered >= 0.95);
    }
}

#[test]
fn batches_deliver_also_if_their_slates_are_played_many_hours_later() {
    for (case, days, shocks, least) in [
        ("an hour each night", 7, batches(3 * HOUR_MS, DAY_MS, HOUR_MS), 0.95),
        ("six hours each day", 7, batches(9 * HOUR_MS, DAY_MS, 6 * HOUR_MS), 0.95),
        ("a batch each week", 28, batches(3 * HOUR_MS, WEEK_MS, HOUR_MS), 0.9),
    ] {
        let later = Shocks { played_within_ms: 20 * HOUR_MS, late_window_ms: WEEK_MS, ..shocks.clone() };
        for (when, shocks) in [("at once", shocks), ("later", later)] {
            let (delivered, found) = play(&format!("{case}, played {when}"), &market(days, shocks));
            assert!(delivered >= least && found.unfunded_share <= 0.05);
        }
    }
    let (delivered, _) = play("five minutes each hour", &market(1, batches(0, HOUR_MS, 5 * MINUTE_MS)));
    assert!(delivered >= 0.95);
}

#[test]
fn a_job_on_mondays_and_thursdays_spends_from_its_second_run_on() {
    let runs = Batches { first_ms: 3 * HOUR_MS, lasts_ms: HOUR_MS, ..Batches::default() }.on_mondays_and_thursdays();
    for (days, cost_ratio_max) in [(14, 1.7), (28, 1.3)] {
        let shocks = Shocks { batches: Some(runs), ..Shocks::default() };
        let options = Options { optimum_slates: 5_000, reports: Reports::Complete, ..market(days, shocks) };
        let (delivered, found) = play(&format!("twice a week for {days} days"), &options);
        let cost_ratio = found.cost_ratio.unwrap();
        println!("twice a week for {days} days: {cost_ratio:.2} times the listener cost of the optimum");
        assert!(cost_ratio <= cost_ratio_max && delivered >= 0.97);
    }
}

/// The recipe of the ranker's guide, with a service that leaves out its last step.
#[test]
fn stored_slates_deliver_with_a_short_hold_although_most_are_never_played() {
    for (days, every_ms, least) in [(7, DAY_MS, 0.95), (28, WEEK_MS, 0.9)] {
        let stored =
            Shocks { played_within_ms: 20 * HOUR_MS, unplayed: 0.7, ..batches(3 * HOUR_MS, every_ms, HOUR_MS) };
        let recipe = Shocks { hold_ms: Some(MINUTE_MS), late_window_ms: WEEK_MS, ..stored };
        let (delivered, found) = play(&format!("stored slates for {days} days"), &market(days, recipe));
        assert!(delivered >= least && found.unfunded_share <= 0.05);
    }
}

#[test]
fn a_nightly_batch_spends_the_daily_cap() {
    for hour in [1, 22] {
        let options = market(14, batches(hour * HOUR_MS, DAY_MS, HOUR_MS));
        let options = Options { daily_cap: Some(1.3), reports: Reports::Complete, ..options };
        let (delivered, _) = play(&format!("a daily cap and a batch at {hour}:00"), &options);
        assert!(delivered >= 0.95);
    }
}

#[test]
fn an_outage_is_not_taken_for_the_pause_of_a_batch() {
    let (delivered, found) =
        play("outage", &market(7, Shocks { outage_ms: Some(DAY_MS..2 * DAY_MS), ..Shocks::default() }));
    assert!(delivered >= 0.97 && found.lead <= 0.05);
}

#[test]
fn a_campaign_spreads_what_it_missed_in_a_pause_over_the_rest_of_its_flight() {
    for (case, from_hour, until_hour) in
        [("a weekend", 24, 72), ("an early outage", 2, 14), ("a late launch", 2, 74), ("a trial run", 1, 10)]
    {
        let shocks = Shocks { outage_ms: Some(from_hour * HOUR_MS..until_hour * HOUR_MS), ..Shocks::default() };
        let options = Options { optimum_slates: 5_000, reports: Reports::Complete, ..market(7, shocks) };
        let (delivered, found) = play(case, &options);
        let cost_ratio = found.cost_ratio.unwrap();
        println!("{case}: {cost_ratio:.2} times the listener cost of the optimum");
        assert!(cost_ratio <= 1.25 && delivered >= 0.97);
    }
}

#[test]
fn the_final_spend_lies_in_the_projected_range_whether_or_not_missing_reports_come() {
    let fewer = |day: u64| {
        let fewer_plays = Some(FewerPlays { from_ms: day * DAY_MS, share: 0.45 });
        Shocks { fewer_plays, unplayed: 0.2, late_window_ms: WEEK_MS, ..Shocks::default() }
    };
    let stall = stalled(6, false, Some(0));
    for (case, shocks) in [
        ("fewer plays", fewer(5)),
        ("fewer plays without a late window", Shocks { late_window_ms: 0, ..fewer(5) }),
        ("fewer plays in daily logs", Shocks { has_daily_log: true, ..fewer(4) }),
        ("a stall on the last day", Shocks { stall, late_window_ms: WEEK_MS, ..Shocks::default() }),
    ] {
        let (_, Resilience { projected: [low, high], delivered, .. }) = play(case, &market(7, shocks));
        println!("{case}: projected {low:.3} to {high:.3}, delivered {delivered:.3}");
        assert!((low..=high).contains(&delivered) && high - low <= 0.25);
    }
}

#[test]
fn a_projection_counts_on_daily_logs_that_keep_coming() {
    let shocks = Shocks { has_daily_log: true, late_window_ms: WEEK_MS, ..Shocks::default() };
    let (_, Resilience { projected: [low, _], .. }) = play("daily logs", &market(7, shocks));
    assert!(low >= 0.95, "{low}");
}

#[test]
fn a_longer_late_window_does_not_spend_the_budget_again() {
    let window_grows_ms = Some(6 * DAY_MS);
    let shocks = Shocks { has_daily_log: true, late_window_ms: WEEK_MS, window_grows_ms, ..Shocks::default() };
    let (delivered, found) = play("longer window", &market(7, shocks));
    assert!(delivered >= 0.95 && found.unfunded_share <= 0.03);
}

/// The share of the campaigns of these drawn markets that are sound, and the mean cost ratio of the markets whose steady
/// traffic has a pause.
fn judge_drawn(seeds: std::ops::Range<u64>) -> (f64, f64) {
    let mut sound = 0;
    let mut campaigns = 0;
    let mut cost_ratios = Vec::new();
    for seed in seeds {
        let nodes = [1, 3][seed as usize % 2];
        let reports = [Reports::Complete, Reports::Mixed, Reports::NeverReleased][seed as usize % 3];
        // A drop in plays costs delivery, because pacing cannot tell it from missing reports. The test of projections has it.
        let shocks = Shocks { fewer_plays: None, ..Shocks::draw(seed, WEEK_MS) };
        let optimum_slates = if shocks.batches.is_none() && shocks.outage_ms.is_some() { 5_000 } else { 0 };
        let report = run(&Options { seed, nodes, reports, optimum_slates, ..market(7, shocks) }).unwrap();
        assert_eq!(report.overspend_micros, 0);
        let found = report.resilience.unwrap();
        if found.sound_campaigns < report.allocation.campaigns.len() {
            let Resilience { sound_campaigns, unfunded_share, shocks, .. } = &found;
            let delivered = report.utilisation[2];
            let shocks = shocks.describe().join("; ");
            println!(
                "seed {seed}: {sound_campaigns} sound, delivered {delivered:.2}, unfunded {unfunded_share:.2}; {shocks}"
            );
        }
        cost_ratios.extend(found.cost_ratio);
        sound += found.sound_campaigns;
        campaigns += report.allocation.campaigns.len();
    }
    println!("{sound} of {campaigns} campaigns are sound");
    let cost_ratio = cost_ratios.iter().sum::<f64>() / cost_ratios.len() as f64;
    println!("after a pause, the listener cost is {cost_ratio:.2} times the optimum's: {cost_ratios:.2?}");
    (sound as f64 / campaigns as f64, cost_ratio)
}

#[test]
fn most_campaigns_come_through_drawn_shocks() {
    // One hard market has a sixteenth of these campaigns, so only the test below can ask for 95 %.
    let (sound_share, cost_ratio) = judge_drawn(0..16);
    assert!(sound_share >= 0.9 && cost_ratio <= 1.25);
}

#[test]
#[ignore = "repeats the test above with more seeds"]
fn most_campaigns_come_through_the_drawn_shocks_of_200_markets() {
    let (sound_share, cost_ratio) = judge_drawn(1_000..1_200);
    assert!(sound_share >= 0.95 && cost_ratio <= 1.25);
}
