//! What must hold with many campaigns at once, on the cluster's own pacing code. These markets need optimised code.

use std::{fmt::Write as _, sync::Arc};

use andante_api::v1::CampaignSpec;
use andante_tools::market::{
    Allocation, CampaignResult, DAY_MS, KnownWeek, Options, Recording, Report, Reports, START_MS, Situation, run,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

/// A market with budgets of all sizes: large enough to tell, and done in seconds.
fn market(options: Options) -> Report {
    let options = Options { all_sizes: true, slate_length: 30, ..options };
    let report = run(&Options { campaigns: 100, requests: 60_000, optimum_slates: 0, ..options }).unwrap();
    assert_eq!(report.overspend_micros, 0);
    report
}

/// The figures that hold whatever happens.
fn holds(report: &Report) {
    holds_on_average(std::slice::from_ref(report));
}

fn holds_on_average(reports: &[Report]) {
    let mean = |figure: &dyn Fn(&Report) -> f64| reports.iter().map(figure).sum::<f64>() / reports.len() as f64;
    let lowest = mean(&|report| report.utilisation[0]);
    assert!(lowest >= 0.95, "{lowest}");
    // The smallest ones are not worse off.
    for class in 0..reports[0].sizes.len() {
        let utilisation = mean(&|report| report.sizes[class].utilisation[2]);
        assert!(utilisation >= 0.98, "class {class}: {utilisation}");
    }
    let hour_gap = mean(&|report| report.hour_gap);
    assert!(hour_gap <= 0.05, "{hour_gap}");
    let equal_share = mean(&|report| report.equal_share);
    assert!(equal_share >= 0.48, "{equal_share}");
}

#[test]
fn budgets_of_all_sizes_last_the_day_and_equals_get_equal_shares() {
    holds(&market(Options::default()));
}

#[test]
fn five_nodes_use_the_budgets_as_well_as_one() {
    let [one, five] = [1, 5].map(|nodes| market(Options { nodes, ..Options::default() }));
    holds(&five);
    for (five, one) in five.sizes.iter().zip(&one.sizes) {
        assert!(five.utilisation[2] >= 0.995 * one.utilisation[2], "{five:?} {one:?}");
    }
}

#[test]
fn the_first_campaigns_of_a_cluster_do_nearly_as_well() {
    holds(&market(Options { known_week: KnownWeek::Typical, ..Options::default() }));
}

#[test]
fn a_new_scale_of_relevance_changes_nothing() {
    holds(&market(Options { rescale: 10.0, ..Options::default() }));
}

const MINUTE_MS: u64 = 60_000;

/// One line of a recording. The slate has `length` tracks without a campaign, and these tracks are up to 5 % less relevant.
fn just_below_the_slate(at_ms: u64, tracks: &[String], length: u32, rng: &mut StdRng) -> String {
    let mut track_ids: Vec<String> = (0..length).map(|rank| format!("organic-{rank}")).collect();
    let mut relevances = vec![1.0; track_ids.len()];
    for track in tracks {
        track_ids.push(track.clone());
        relevances.push(rng.random_range(0.95..1.0));
    }
    format!(r#"{{"at_ms": {at_ms}, "listener": 1, "track_ids": {track_ids:?}, "relevances": {relevances:?}}}"#) + "\n"
}

#[test]
#[allow(clippy::print_stdout, reason = "the manual quotes the figures")]
fn fifty_busy_nodes_send_one_report_for_twenty_opportunities_and_deliver_small_budgets() {
    const PLAYS: [u64; 4] = [30, 100, 300, 1_000];
    const REQUESTS: u64 = 40_000;
    const FLIGHT_MS: u64 = 60 * MINUTE_MS;
    // Each request has four tracks of each campaign, so a cell gets about one opportunity a second.
    let tracks = |numbers: std::ops::Range<u64>| numbers.map(|track| format!("t{track}")).collect::<Vec<_>>();
    let all = tracks(0..16);
    let mut rng = StdRng::seed_from_u64(1);
    let mut text = String::new();
    for at_ms in (0..=REQUESTS).map(|request| request * FLIGHT_MS / REQUESTS) {
        text += &just_below_the_slate(at_ms, &all, 10, &mut rng);
    }
    let sheet = (0..).zip(PLAYS).map(|(line, plays)| {
        (line, campaign(&format!("c{line}"), tracks(4 * line..4 * line + 4), plays, [START_MS, START_MS + FLIGHT_MS]))
    });
    let mut recording = Recording::read(&text).unwrap();
    assert_eq!(recording.add_campaigns(sheet.collect(), START_MS), Ok(Vec::new()));
    let options = Options { nodes: 50, reports: Reports::Complete, optimum_slates: 0, ..Options::default() };
    let report = run(&Options { recording: Some(Arc::new(recording)), ..options }).unwrap();
    let exchange = report.exchange;
    let results = &report.allocation.campaigns;
    let billed: Vec<u64> = results.iter().map(|campaign| campaign.billed).collect();
    println!("{exchange:?}, {} placements, {billed:?} plays", report.placements);
    assert!(exchange.opportunities >= 20 * exchange.reports, "{exchange:?}");
    assert!(billed.iter().zip(PLAYS).all(|(billed, plays)| 100 * billed >= 97 * plays), "{billed:?}");
    assert_eq!(report.overspend_micros, 0);
}

#[test]
#[allow(clippy::print_stdout, reason = "the manual quotes the figures")]
fn forty_nodes_claim_by_themselves_although_their_allowances_stay_open() {
    // The traffic lasts for six allowances of each node. Hourly requests extend the flight, because only the leader has
    // tokens in a flight's last hours.
    const REQUESTS: u64 = 40_000;
    const TRAFFIC_MS: u64 = 6 * 60 * MINUTE_MS;
    let mut rng = StdRng::seed_from_u64(1);
    let mut text = String::new();
    let hourly_ms = (TRAFFIC_MS..=2 * TRAFFIC_MS).step_by(60 * MINUTE_MS as usize);
    for at_ms in (0..REQUESTS).map(|request| request * TRAFFIC_MS / REQUESTS).chain(hourly_ms) {
        text += &just_below_the_slate(at_ms, &["t".into()], 10, &mut rng);
    }
    let mut recording = Recording::read(&text).unwrap();
    let large = campaign("c", vec!["t".into()], 10 * REQUESTS, [START_MS, START_MS + 2 * TRAFFIC_MS]);
    assert_eq!(recording.add_campaigns(vec![(1, large)], START_MS), Ok(Vec::new()));
    // Reports that come just in time keep each allowance open for nearly its whole hold time.
    let options = Options { nodes: 40, report_after_ms: Some(44 * MINUTE_MS), optimum_slates: 0, ..Options::default() };
    let report = run(&Options { recording: Some(Arc::new(recording)), ..options }).unwrap();
    let calls = report.exchange.calls_for_tokens;
    println!("{calls} of {} placements needed the leader", report.placements);
    assert!(report.placements >= REQUESTS / 2 && 50 * calls <= report.placements, "{calls} of {}", report.placements);
}

#[test]
fn disliked_tracks_get_few_placements_and_the_other_budgets_are_delivered() {
    let report = market(Options { disliked: 0.2, ..Options::default() });
    // Placing all tracks alike gives 23 % skips, and placing only the liked ones would give 10 %.
    assert!(report.skips as f64 <= 0.14 * report.placements as f64, "{} of {}", report.skips, report.placements);
    assert!(report.liked_utilisation[2] >= 0.97, "{:?}", report.liked_utilisation);
}

/// Slates of ten tracks, with a recommender that prefers popular tracks.
fn slates(options: Options) -> Allocation {
    let options = Options { reports: Reports::Complete, ..options };
    let report = run(&options).unwrap();
    assert_eq!(report.overspend_micros, 0);
    report.allocation
}

#[test]
fn opt_ins_get_the_listener_cost_that_paid_campaigns_leave() {
    let [paid, both] = [0.0, 0.25].map(|opt_ins| {
        let options = Options { cost_limit: Some(0.01), opt_ins, ..few_requests() };
        run(&Options { campaigns: 10, requests: 8_000, nodes: 3, reports: Reports::Complete, ..options }).unwrap()
    });
    assert!(paid.opt_ins.is_none() && paid.allocation.listener_cost < 0.005, "{}", brief(&paid.allocation));
    assert!((0.008..0.011).contains(&both.allocation.listener_cost), "{}", brief(&both.allocation));
    assert!(both.utilisation[2] >= 0.98 * paid.utilisation[2], "{:?} {:?}", both.utilisation, paid.utilisation);
    let opt_ins = both.opt_ins.unwrap();
    assert!(opt_ins.plays > 1_000 && opt_ins.listener_cost > 0.005, "{opt_ins:?}");
}

fn few_requests() -> Options {
    Options { requests: 2_000, optimum_slates: 0, ..Options::default() }
}

/// The figures without the long list of campaigns.
fn brief(allocation: &Allocation) -> String {
    format!(
        "{} campaigns: {:?}",
        allocation.campaigns.len(),
        Allocation { campaigns: Vec::new(), ..allocation.clone() }
    )
}

#[test]
fn a_billed_play_is_a_gained_play_at_little_cost() {
    let found = slates(Options { requests: 5_000, nodes: 3, ..Options::default() });
    let losing = found.losing_campaigns as f64 / found.campaigns.len() as f64;
    assert!(found.net_gain_share >= 0.9 && losing <= 0.02, "{}", brief(&found));
    assert!(found.popularity.iter().all(|class| class.delivered >= 0.97), "{}", brief(&found));
    assert!((1.0..=1.3).contains(&found.cost_ratio.unwrap()), "{}", brief(&found));
}

#[test]
fn small_budgets_cost_listeners_little_more_than_the_optimum() {
    let options = Options { campaigns: 50, nodes: 3, plays: Some([10, 30]), requests: 100_000, ..Options::default() };
    let found = run(&options).unwrap().allocation;
    assert!(found.cost_ratio.unwrap() <= 1.35, "{}", brief(&found));
    assert!(found.popularity.iter().all(|class| class.delivered >= 0.97), "{}", brief(&found));
}

#[test]
fn campaigns_gain_their_billed_plays_and_rivals_lose_plays_without_protection() {
    let [protected, unprotected] =
        [true, false].map(|protects_rivals| slates(Options { protects_rivals, ..few_requests() }));
    // A campaign can lose a play before it has earned protection.
    assert!(protected.net_gain_share >= 0.995 && protected.losing_campaigns == 0, "{}", brief(&protected));
    assert!(unprotected.net_gain_share < 0.9, "{}", brief(&unprotected));
}

#[test]
fn the_limit_holds_at_tenfold_demand_and_a_higher_price_gets_more() {
    const LIMIT: f64 = 0.005;
    let found = slates(Options { requests: 5_000, demand: 10.0, cost_limit: Some(LIMIT), ..few_requests() });
    assert!(found.surfaces.iter().all(|of| (of.listener_cost / LIMIT - 1.0).abs() <= 0.1), "{}", brief(&found));
    let delivered = [1_000, 2_000, 4_000].map(|price_micros| {
        let at_price = found.campaigns.iter().filter(|campaign| campaign.price_micros == price_micros);
        sum(at_price.clone(), |campaign| campaign.billed) / sum(at_price, |campaign| campaign.plays)
    });
    assert!(delivered.is_sorted_by(|cheaper, dearer| 1.3 * cheaper < *dearer), "{delivered:?}");
}

fn sum<'a>(campaigns: impl IntoIterator<Item = &'a CampaignResult>, of: fn(&CampaignResult) -> u64) -> f64 {
    campaigns.into_iter().map(of).sum::<u64>() as f64
}

#[test]
fn the_scale_of_a_listeners_relevances_does_not_decide_their_placements() {
    let scaled = slates(Options { listener_scale: 10.0, ..few_requests() }).scaled;
    let ratio = scaled.placements / scaled.requests;
    // These listeners get about 300 placements, so chance alone moves the ratio by about 0.06.
    assert!((ratio - 1.0).abs() <= 0.12, "{ratio}");
}

#[test]
fn an_organic_depth_spares_the_tracks_that_a_visit_would_reach_anyway() {
    let [shallow, deep] = [0, 30].map(|organic_depth| slates(Options { slates: 3.0, organic_depth, ..few_requests() }));
    assert!(shallow.anyway_share >= 0.4, "{}", brief(&shallow));
    assert!(deep.anyway_share <= 0.25 && deep.net_gain_share >= shallow.net_gain_share + 0.2, "{}", brief(&deep));
}

/// A market with ordinary demand under a limit of 1 %.
fn limited(situation: Option<Situation>, options: Options) -> Report {
    // Each model has a ceiling of its own, which needs some hundred slates to settle.
    let requests = if situation == Some(Situation::MixedModels) { 12_000 } else { 6_000 };
    let options = Options { cost_limit: Some(0.01), reports: Reports::Complete, situation, ..options };
    let report = run(&Options { requests, optimum_slates: 0, ..options }).unwrap();
    assert_eq!(report.overspend_micros, 0);
    report
}

#[test]
fn a_thrifty_label_takes_no_plays_from_the_others() {
    let [usual, thrifty, split] = [None, Some(Situation::Thrifty), Some(Situation::ThriftySplit)]
        .map(|situation| limited(situation, Options { nodes: 3, ..Options::default() }));
    assert!(usual.billed > 1_000, "{}", usual.billed);
    for found in [thrifty, split] {
        assert!(100 * found.billed >= 95 * usual.billed, "{} of {}", found.billed, usual.billed);
        assert!(found.allocation.net_gain_share >= 0.95, "{}", brief(&found.allocation));
    }
}

#[test]
fn a_thrifty_label_cannot_stop_a_market_without_a_limit() {
    let [usual, thrifty] = [None, Some(Situation::Thrifty)].map(|situation| {
        let options = Options { reports: Reports::Complete, situation, ..Options::default() };
        run(&Options { requests: 6_000, optimum_slates: 0, ..options }).unwrap().billed
    });
    assert!(usual > 1_000 && 100 * thrifty >= 95 * usual, "{thrifty} of {usual}");
}

#[test]
fn campaigns_keep_their_gain_although_listeners_leave_in_the_middle_of_long_slates() {
    let [usual, leaving] = [None, Some(Situation::LeavingListeners)].map(|situation| {
        let options = Options { slate_length: 30, reports: Reports::Complete, situation, ..Options::default() };
        run(&Options { requests: 6_000, optimum_slates: 0, cost_limit: Some(0.01), ..options }).unwrap()
    });
    assert!(leaving.billed > 500 && 10 * leaving.billed < 9 * usual.billed, "{} of {}", leaving.billed, usual.billed);
    assert!(leaving.allocation.net_gain_share >= 0.95, "{}", brief(&leaving.allocation));
}

#[test]
fn artists_who_do_not_opt_in_keep_most_of_their_streams() {
    for (opt_ins, situation) in [(0.8, None), (0.95, None), (0.5, Some(Situation::FlatScale))] {
        let found = limited(situation, Options { campaigns: 2, opt_ins, ..Options::default() }).allocation;
        assert!((0.1..=0.3).contains(&found.outsiders_loss), "{opt_ins}: {}", brief(&found));
    }
}

#[test]
fn the_limit_holds_for_each_model() {
    let scarce = |situation| limited(Some(situation), Options { campaigns: 60, demand: 20.0, ..Options::default() });
    let found = scarce(Situation::MixedModels).allocation;
    assert!(found.models.len() == 2 && found.models.iter().all(|cost| *cost <= 0.0115), "{}", brief(&found));
    assert!(found.models[0] >= 0.0085, "{}", brief(&found));
}

/// A market with the default settings, whose rankers have a final stage.
fn with_final_stage(situation: Situation, options: Options) -> Report {
    limited(Some(situation), Options { campaigns: 60, frequency_cap: 3, sends_history: true, ..options })
}

#[test]
#[allow(clippy::print_stdout, reason = "the manual quotes the figures")]
fn a_model_that_gets_the_scores_bills_only_added_plays_and_nearly_as_many_as_calling_last() {
    for situation in [Situation::NoisyModel, Situation::VariedModel] {
        let [scored, last] = [false, true]
            .map(|calls_last| with_final_stage(situation, Options { demand: 20.0, calls_last, ..Options::default() }));
        let [billed, billed_last] = [&scored, &last].map(|report| sum(&report.allocation.campaigns, |of| of.billed));
        let [cost, cost_last] = [&scored, &last].map(|report| report.allocation.listener_cost);
        let measured = scored.measured_cost.unwrap();
        println!(
            "{situation:?}: {billed} plays at {cost:.5}, shown as {measured:.5}. Last: {billed_last} at {cost_last:.5}"
        );
        assert_eq!(scored.allocation.anyway_share, 0.0);
        assert!((0.99..=1.01).contains(&(measured / cost)) && cost <= 0.0105);
        assert!(billed >= 0.9 * billed_last);
    }
}

#[test]
#[allow(clippy::print_stdout, reason = "the manual quotes the figures")]
fn a_model_that_gets_the_scores_delivers_the_budgets_that_its_traffic_can_fill() {
    for situation in [Situation::NoisyModel, Situation::VariedModel] {
        for nodes in [1, 3] {
            let found = with_final_stage(situation, Options { nodes, ..Options::default() });
            let delivered = found.utilisation[2];
            println!("{situation:?} on {nodes} nodes: delivered {delivered:.3}. {}", brief(&found.allocation));
            assert!(delivered >= 0.95 && found.allocation.net_gain_share >= 0.9 && found.overspend_micros == 0);
        }
    }
}

#[test]
#[allow(clippy::print_stdout, reason = "the manual quotes the figures")]
fn a_budget_bounds_the_plays_although_all_reports_come_two_days_late() {
    for (days, daily_cap) in [(1, None), (3, None), (3, Some(1.2)), (28, None), (28, Some(1.2))] {
        for reports in [Reports::Complete, Reports::NeverReleased] {
            let options = Options {
                flight_ms: days * DAY_MS,
                report_after_ms: Some(2 * DAY_MS),
                daily_cap,
                reports,
                ..few_requests()
            };
            let found =
                run(&Options { campaigns: 6, plays: Some([200, 400]), all_sizes: true, slate_length: 30, ..options })
                    .unwrap();
            let campaigns = &found.allocation.campaigns;
            let billed = sum(campaigns, |of| of.billed);
            let unfunded = sum(campaigns, |of| of.unfunded);
            let delivered = found.utilisation[2];
            let unfunded = unfunded / (billed + unfunded);
            println!("{days} days, cap {daily_cap:?}, {reports:?}: delivered {delivered:.3}, unfunded {unfunded:.3}");
            assert!(delivered >= 0.85 && unfunded <= 0.15 && found.overspend_micros == 0);
        }
    }
}

#[test]
fn a_replay_counts_no_gain_for_a_track_that_a_radio_would_have_played_later() {
    let replay = |heard: usize| {
        let mut rng = StdRng::seed_from_u64(1);
        let mut text = String::new();
        for visit in 0..300 {
            let tracks: Vec<_> = rand::seq::index::sample(&mut rng, 60, 12).iter().map(|at| format!("t{at}")).collect();
            for played in 0..heard {
                let at_ms = 200_000 * visit + 180_000 * played;
                let tracks = &tracks[played..];
                let relevances: Vec<f64> = (played..12).map(|rank| 0.97f64.powi(rank as i32)).collect();
                let lists = format!(r#""track_ids": {tracks:?}, "relevances": {relevances:?}"#);
                writeln!(text, r#"{{"at_ms": {at_ms}, "listener": {visit}, {lists}}}"#).unwrap();
            }
        }
        let recording = Some(Arc::new(Recording::read(&text).unwrap()));
        run(&Options { recording, slate_length: 1, campaigns: 12, ..few_requests() }).unwrap()
    };
    let short = replay(1);
    let long = replay(12);
    assert!(
        short.allocation.anyway_share == 0.0 && short.allocation.net_gain_share > 0.9,
        "{}",
        brief(&short.allocation)
    );
    assert!(long.billed > 100 && long.requests == 3_600, "{}", long.billed);
    assert!(long.allocation.anyway_share == 1.0 && long.allocation.net_gain <= 0, "{}", brief(&long.allocation));
}

fn campaign(name: &str, track_ids: Vec<String>, plays: u64, [start_ms, end_ms]: [u64; 2]) -> CampaignSpec {
    let name = name.into();
    let owner = "label".into();
    let budget_micros = plays * 10;
    CampaignSpec { name, owner, track_ids, budget_micros, price_micros: 10, start_ms, end_ms, ..Default::default() }
}

#[test]
#[allow(clippy::print_stdout, reason = "the manual quotes the figures")]
fn few_late_plays_go_unfunded_and_the_budget_is_still_delivered() {
    const WEEK_MS: u64 = 7 * DAY_MS;
    /// The requests of a week.
    const REQUESTS: u64 = 2_000;
    const LENGTH: u32 = 100;
    for (plays, campaigns) in [(1_000, 20), (10_000, 2)] {
        // Each request has all tracks, which gives a campaign four times the candidates that it needs.
        let each = 6 * plays / REQUESTS;
        let tracks = |numbers: std::ops::Range<u64>| numbers.map(|track| format!("t{track}")).collect::<Vec<_>>();
        let all = tracks(0..campaigns * each);
        let mut rng = StdRng::seed_from_u64(plays);
        let mut text = String::new();
        for at_ms in (0..=2 * REQUESTS).map(|request| START_MS + request * WEEK_MS / REQUESTS) {
            text += &just_below_the_slate(at_ms, &all, LENGTH, &mut rng);
        }
        // The shard has seen no late play before the first week.
        let sheet = (0..2 * campaigns).map(|line| {
            let start_ms = START_MS + line / campaigns * WEEK_MS;
            let first = line % campaigns * each;
            (line, campaign(&format!("c{line}"), tracks(first..first + each), plays, [start_ms, start_ms + WEEK_MS]))
        });
        let mut recording = Recording::read(&text).unwrap();
        assert_eq!(recording.add_campaigns(sheet.collect(), START_MS), Ok(Vec::new()));
        let options = Options {
            recording: Some(Arc::new(recording)),
            late: 0.05,
            slate_length: LENGTH,
            optimum_slates: 0,
            ..Options::default()
        };
        let report = run(&options).unwrap();
        assert_eq!(report.overspend_micros, 0);
        for (week, results) in (1..).zip(report.allocation.campaigns.chunks(campaigns as usize)) {
            let billed = sum(results, |of| of.billed);
            let unfunded = sum(results, |of| of.unfunded);
            let delivered = billed / (plays * campaigns) as f64;
            let late = sum(results, |of| of.billed_late) / billed;
            let unfunded = unfunded / (billed + unfunded);
            println!(
                "{plays} plays, week {week}: delivered {delivered:.4}, billed late {late:.4}, unfunded {unfunded:.4}"
            );
            assert!(delivered >= 0.99 && unfunded <= 0.003 && late > 0.04, "{plays} plays in week {week}");
        }
    }
}
