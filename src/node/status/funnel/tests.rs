//! Plays weeks of a service's counts through the history and the finding.

use andante_base::records::SurfaceCost;
use andante_cluster::directory::MAX_SETTING_BYTES;
use prost::Message as _;

use super::*;

const MINUTE_MS: u64 = 60_000;
const HOUR: u64 = 60;
const DAY: u64 = 24 * HOUR;
/// A Monday at midnight, UTC.
const START_MS: u64 = 1_799_020_800_000;

/// The counts of the status's table. All reports in it are full plays.
type Row = [u64; 6];

/// The counts of a healthy minute with one request a second.
const STEADY: Row = [60, 60, 300, 60, 60, 40];
/// The plays that are due in a window of such minutes.
const STEADY_PLAYS: f64 = 400.0;

/// What happens in one minute: the counts of each surface, and the plays that the campaigns want in a window.
type Minute = (Vec<(&'static str, Row)>, f64);

#[derive(Default, Clone)]
struct Service {
    minute: u64,
    window: Vec<Minute>,
    history: FunnelHistory,
    /// The further reports of unused placements in each minute, and the plays of campaigns that have stopped placing.
    unused: u64,
    starved: f64,
    /// The further reports of skips in each minute, and the minute of the node's latest restart.
    skips: u64,
    restarted: Option<u64>,
    /// Whether the campaigns want no placements, as at their daily caps.
    campaigns_rest: bool,
    /// The displaced share on the radio, whose limit is a quarter.
    displaced_share: f64,
}

impl Service {
    fn observed(&self) -> Observed {
        let mut funnels = BTreeMap::new();
        for (surfaces, _) in &self.window {
            for (surface, [requests, valid, candidates, placements, played, billed]) in surfaces {
                let heard = played + self.skips;
                let reports = heard + self.unused;
                let counts =
                    [*requests, *valid, *candidates, *placements, reports, *played, *billed, heard, heard - billed];
                let funnel = funnels.entry(*surface).or_insert_with(|| SurfaceFunnel {
                    surface: (*surface).to_owned(),
                    counts: vec![0; STEPS],
                    causes: (0..STEPS).map(|step| format!("cause {step} on {surface}")).collect(),
                    campaigns_rest: self.campaigns_rest,
                });
                for (sum, count) in funnel.counts.iter_mut().zip(&counts) {
                    *sum += count;
                }
            }
        }
        let funnels = funnels.into_values().collect();
        let plays = self.window.last().map_or(0.0, |(_, plays)| *plays);
        let due =
            Some(DuePlays { campaigns: (plays > 0.0).into(), planned: plays, usual: plays, starved: self.starved });
        let uncounted_ms = self.restarted.map_or(0, |minute| (minute + 10).saturating_sub(self.minute) * MINUTE_MS);
        let listener_costs = vec![SurfaceCost {
            surface: "radio".into(),
            unprotected_tracks: 100.0,
            displaced_share: self.displaced_share,
            displaced_share_limit: 0.25,
            ..SurfaceCost::default()
        }];
        let condition = Condition { funnels, due, uncounted_ms, listener_costs, ..Condition::default() };
        Observed::new(&Directory::default(), &[(1, condition)].into(), START_MS + self.minute * MINUTE_MS)
    }

    /// Plays some minutes, and returns the finding after each of them.
    fn play(&mut self, minutes: u64, mut minute: impl FnMut(u64) -> Minute) -> Vec<Option<Remark>> {
        let mut findings = Vec::new();
        for _ in 0..minutes {
            self.window.push(minute(self.minute));
            self.window.drain(..self.window.len().saturating_sub(10));
            self.minute += 1;
            let observed = self.observed();
            if self.minute.is_multiple_of(10) {
                self.history = history::with_window(&self.history, &observed);
            }
            findings.push(observed.finding(&self.history));
        }
        findings
    }

    fn restart(&mut self) {
        self.window.clear();
        self.restarted = Some(self.minute);
    }

    fn after(minutes: u64, minute: impl FnMut(u64) -> Minute) -> Self {
        let mut service = Self::default();
        let findings = service.play(minutes, minute);
        assert_eq!(findings.into_iter().flatten().next(), None);
        service
    }
}

fn radio(counts: Row) -> Minute {
    (vec![("radio", counts)], STEADY_PLAYS)
}

fn silence(_: u64) -> Minute {
    (Vec::new(), STEADY_PLAYS)
}

#[test]
fn a_bad_release_is_named_within_a_quarter_of_an_hour_until_its_remedy() {
    let on = |surface, counts| (vec![(surface, counts)], STEADY_PLAYS);
    let releases: [(Minute, &str); 6] = [
        (radio([60, 0, 0, 0, 0, 0]), "\"valid requests\" on the surface \"radio\""),
        (on("(unknown)", [60, 0, 0, 0, 0, 0]), "cause 1 on (unknown)"),
        (radio([60, 60, 0, 0, 0, 0]), "cause 2 on radio"),
        (on("radio-2", [60, 60, 300, 0, 0, 0]), "cause 3 on radio-2"),
        (radio([60, 60, 300, 60, 60, 0]), "billing stops at the step \"billed plays\""),
        (silence(0), "no traffic arrives"),
    ];
    for healthy_minutes in [3, 35, 5 * HOUR, DAY + 5 * HOUR, 3 * DAY + 7] {
        let healthy = Service::after(healthy_minutes, |_| radio(STEADY));
        for (minute, named) in &releases {
            let mut service = healthy.clone();
            let findings = service.play(HOUR, |_| minute.clone());
            for finding in &findings[15..] {
                let finding = finding.as_ref().unwrap_or_else(|| panic!("{named} after {healthy_minutes} minutes"));
                assert!(finding.text.contains(named), "{finding:?} after {healthy_minutes} minutes");
                assert!(finding.kind == "funnel_stopped" || healthy_minutes < 2 * DAY, "{finding:?}");
            }
            let remedied = service.play(3 * HOUR, |_| radio(STEADY));
            assert_eq!(remedied[10..].iter().flatten().next(), None, "{named} after {healthy_minutes} minutes");
        }
    }
}

#[test]
fn a_collapse_does_not_become_usual_within_days() {
    let healthy = Service::after(8 * DAY, |_| radio(STEADY));
    for minute in [radio([60, 60, 0, 0, 0, 0]), radio([60, 60, 300, 60, 60, 0]), silence(0)] {
        let findings = healthy.clone().play(3 * DAY, |_| minute.clone());
        assert!(findings[15..].iter().all(Option::is_some), "{minute:?}");
    }
}

#[test]
fn a_share_that_stays_lower_for_good_becomes_usual_after_a_day() {
    let findings = Service::after(HOUR, |_| radio(STEADY)).play(DAY + HOUR, |_| radio([60, 60, 300, 60, 60, 10]));
    assert!(findings[15..DAY as usize].iter().all(Option::is_some));
    assert_eq!(findings.last(), Some(&None));
}

#[test]
fn campaigns_that_have_reached_their_daily_caps_raise_nothing() {
    let mut service = Service { campaigns_rest: true, ..Service::after(HOUR, |_| radio(STEADY)) };
    assert_eq!(service.play(HOUR, |_| radio([60, 60, 300, 0, 0, 0])).into_iter().flatten().next(), None);
}

#[test]
fn a_limit_that_begins_to_bind_raises_nothing_but_hides_no_stop() {
    let unlimited = Service::after(10, |_| radio(STEADY));
    let fewer = |_| radio([60, 60, 300, 12, 12, 8]);
    assert!(unlimited.clone().play(HOUR, fewer)[15..].iter().all(Option::is_some));

    let mut limited = Service { displaced_share: 0.25, ..unlimited };
    assert_eq!(limited.play(HOUR, fewer).into_iter().flatten().next(), None);
    assert!(limited.play(HOUR, |_| radio([60, 60, 300, 0, 0, 0]))[15..].iter().all(Option::is_some));
}

#[test]
fn the_remedy_of_a_long_billing_fault_does_not_look_like_overbilling() {
    let healthy = |_| radio([60, 60, 300, 60, 60, 48]);
    let mut service = Service::after(HOUR, healthy);
    service.play(8 * HOUR, |_| radio([60, 60, 300, 60, 60, 13]));
    assert_eq!(service.play(HOUR, healthy)[10..].iter().flatten().next(), None);
}

#[test]
fn the_first_daily_log_with_wrong_lengths_is_named_until_a_right_one_comes() {
    let with_logs = |billed: u64| {
        move |minute: u64| {
            let has_log = minute % DAY == 3 * HOUR;
            radio([60, 60, 300, 60, if has_log { 80_000 } else { 0 }, if has_log { billed } else { 0 }])
        }
    };
    for healthy_days in [0, 3] {
        let mut service = Service::after(healthy_days * DAY + 3 * HOUR, with_logs(50_000));
        let is_named = |finding: &Option<Remark>| {
            finding.as_ref().is_some_and(|it| it.kind == "funnel_stopped" && it.text.contains("cause 6 on radio"))
        };
        assert!(service.play(DAY, with_logs(0)).iter().all(is_named), "after {healthy_days} days");
        assert_eq!(service.play(DAY, with_logs(50_000)).into_iter().flatten().next(), None);
    }
}

#[test]
fn a_quiet_surface_is_named_once_its_windows_add_up() {
    let quiet =
        |billed| move |minute: u64| radio(if minute.is_multiple_of(10) { [1, 1, 5, 1, 1, billed] } else { [0; 6] });
    let findings = Service::after(DAY, quiet(1)).play(DAY, quiet(0));
    let first = findings.iter().position(Option::is_some).expect("is named") as u64;
    assert!((4 * HOUR..5 * HOUR).contains(&first), "{first}");
}

#[test]
fn a_nightly_batch_that_fails_to_run_is_named_that_night() {
    let nightly = |minute: u64| if minute % DAY / HOUR == 2 { radio(STEADY) } else { silence(minute) };
    let mut service = Service::default();
    service.play(DAY, nightly);
    assert_eq!(service.play(4 * DAY, nightly).into_iter().flatten().next(), None);
    let findings = service.play(6 * HOUR, silence);
    assert!(findings.last().and_then(Option::as_ref).is_some_and(|it| it.text.contains("in the last day")));
}

#[test]
fn a_surface_that_stops_beside_a_healthy_one_is_named_only_if_campaigns_starve() {
    let both = |mixes: Row| move |_| (vec![("radio", STEADY), ("mixes", mixes)], 2.0 * STEADY_PLAYS);
    let healthy = Service::after(DAY, both(STEADY));
    for stopped in [[60, 60, 300, 0, 0, 0], [60, 60, 0, 0, 0, 0]] {
        assert_eq!(
            healthy.clone().play(HOUR, both(stopped)).into_iter().flatten().next(),
            None,
            "its campaigns have ended"
        );
        let findings = Service { starved: STEADY_PLAYS, ..healthy.clone() }.play(HOUR, both(stopped));
        let is_named = |it: &Remark| it.kind == "funnel_doubtful" && it.text.contains("on the surface \"mixes\"");
        assert!(findings[10..].iter().all(|finding| finding.as_ref().is_some_and(is_named)), "{stopped:?}");
    }
}

#[test]
fn placements_that_all_stay_unused_are_named_unless_their_plays_come_in_a_daily_log() {
    let mut punctual = Service { unused: 60, ..Service::after(HOUR, |_| radio(STEADY)) };
    let findings = punctual.play(HOUR, |_| radio([60, 60, 300, 60, 0, 0]));
    let is_named = |it: &Remark| it.kind == "funnel_doubtful" && it.text.contains("cause 5 on radio");
    assert!(findings[30..].iter().all(|finding| finding.as_ref().is_some_and(is_named)), "{findings:?}");

    let with_logs = |minute: u64| {
        let played = if minute % DAY == DAY - HOUR { 40_000 } else { 0 };
        radio([60, 60, 300, 60, played, played])
    };
    let mut with_log = Service { unused: 30, ..Service::default() };
    assert_eq!(with_log.play(5 * DAY, with_logs).into_iter().flatten().next(), None);
}

#[test]
fn a_restart_neither_hides_a_silence_nor_invents_one() {
    let healthy = Service::after(3 * DAY + 3, |_| radio(STEADY));
    let mut silent = healthy.clone();
    silent.play(HOUR, silence);
    silent.restart();
    assert!(silent.play(20, silence).iter().all(|it| it.as_ref().is_some_and(|it| it.kind == "funnel_stopped")));

    let mut busy = healthy;
    busy.restart();
    assert_eq!(busy.play(9, |_| radio(STEADY)).into_iter().flatten().next(), None);
    assert!(busy.observed().gaps().is_some_and(|note| note.text.contains("lacks counts of node 1,")));
    busy.play(1, |_| radio(STEADY));
    assert_eq!(busy.observed().gaps(), None);
}

#[test]
fn a_player_that_bills_every_play_is_named_until_its_remedy() {
    let mut service = Service::after(5 * HOUR, |_| radio(STEADY));
    let findings = service.play(5 * HOUR, |_| radio([60, 60, 300, 60, 60, 60]));
    let is_named = |it: &Remark| it.kind == "funnel_doubtful" && it.text.contains("far more plays than usual bill");
    assert!(findings[10..].iter().all(|finding| finding.as_ref().is_some_and(is_named)), "{findings:?}");
    assert_eq!(service.play(HOUR, |_| radio(STEADY))[10..].iter().flatten().next(), None);
}

#[test]
fn skips_that_come_at_once_beside_a_log_of_the_full_plays_raise_nothing() {
    for minutes_between_logs in [HOUR, DAY] {
        let with_logs = |minute: u64| {
            let played = if minute % minutes_between_logs == 30 { 40 * minutes_between_logs } else { 0 };
            radio([60, 60, 300, 60, played, played])
        };
        let mut service = Service { skips: 20, ..Service::default() };
        // Until the first pause between two logs has ended, it looks like a player that reports only skips.
        service.play(2 * minutes_between_logs, with_logs);
        let findings = service.play(5 * DAY, with_logs);
        assert_eq!(findings.into_iter().flatten().next(), None, "a log every {minutes_between_logs} minutes");
    }
}

#[test]
fn a_young_cluster_names_a_player_that_reports_every_play_as_a_skip() {
    let findings = Service { skips: 60, ..Service::default() }.play(15, |_| radio([60, 60, 300, 60, 0, 0]));
    let is_named = |it: &Remark| it.kind == "funnel_doubtful" && it.text.contains("cause 5 on radio");
    assert!(findings[3..].iter().all(|finding| finding.as_ref().is_some_and(is_named)), "{findings:?}");
}

#[test]
fn a_renamed_surface_that_still_promotes_wakes_nobody() {
    let mut service = Service::after(3 * DAY, |_| radio(STEADY));
    let findings = service.play(HOUR, |_| (vec![("radio-2", STEADY)], STEADY_PLAYS));
    for finding in &findings[15..] {
        let finding = finding.as_ref().expect("is named");
        assert!(finding.kind == "funnel_doubtful" && finding.text.contains("\"radio-2\" has requests"), "{finding:?}");
    }
}

/// Draws counts around their means, with a fixed sequence of random numbers.
struct Chance(u64);

impl Chance {
    fn uniform(&mut self) -> f64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 11) as f64 / (1u64 << 53) as f64
    }

    fn count(&mut self, mean: f64) -> u64 {
        let deviation = 12f64.sqrt() * (self.uniform() - 0.5);
        if mean < 1.0 {
            (self.uniform() < mean).into()
        } else {
            (mean + deviation * mean.sqrt()).round().max(0.0) as u64
        }
    }
}

#[test]
fn a_healthy_month_wakes_nobody() {
    for seed in 0..3 {
        let mut chance = Chance(seed);
        let mut unreported = 0;
        let month = |minute: u64| {
            let day = minute / DAY;
            let hour = minute % DAY / HOUR;
            // A large campaign runs in some weeks and reaches its cap each evening. All budgets are spent on two days.
            let has_large = (day / 5).is_multiple_of(2) && hour < 21;
            let plays_per_request = match day {
                17 | 18 => 0.0,
                _ if has_large => 0.5,
                _ => 0.005,
            };
            let night_share = [0.2, 0.02, 0.0, 0.0, 0.01, 0.1, 0.5].get(hour as usize).copied().unwrap_or(1.0);
            let batch_starts = 2 * HOUR + day * 37 % 50;
            let requests = [
                ("radio", 60.0 * night_share * if day % 7 >= 5 { 0.6 } else { 1.0 }),
                ("mixes", if (batch_starts..batch_starts + HOUR).contains(&(minute % DAY)) { 900.0 } else { 0.0 }),
                ("weekly", if day.is_multiple_of(7) && (4..9).contains(&hour) { 600.0 } else { 0.0 }),
                ("hourly", if minute % HOUR < 5 { 100.0 } else { 0.0 }),
                ("podcasts", 20.0 * night_share),
            ];
            let mut surfaces = Vec::new();
            for (surface, mean) in requests {
                let requests = chance.count(mean);
                let plays = if surface == "podcasts" { 0.0 } else { plays_per_request * requests as f64 };
                let [candidates, placements] = [10.0, 1.5].map(|per_play| chance.count(per_play * plays));
                unreported += if surface == "radio" { placements } else { 0 };
                let is_log = surface == "radio" && minute % DAY == 5 * HOUR;
                let reports = if is_log { std::mem::take(&mut unreported) } else { 0 };
                surfaces.push((surface, [requests, requests, candidates, placements, reports, reports * 2 / 3]));
            }
            (surfaces, 800.0 * plays_per_request)
        };
        for (minute, finding) in (0..).zip(Service::default().play(30 * DAY, month)) {
            let Some(finding) = finding else { continue };
            // Until a pattern has repeated, its pauses look like an outage.
            assert!(finding.kind == "funnel_doubtful" && minute < 2 * DAY, "seed {seed}, minute {minute}: {finding:?}");
        }
    }
}

#[test]
fn the_history_of_a_large_service_fits_into_a_setting_and_ends_with_its_traffic() {
    let funnel = |number: u64, passing: u64| SurfaceFunnel {
        surface: format!("{number:064}"),
        counts: vec![60_000_000, passing, passing, 1, 60_000_000, 9_000_000, passing, 99_000_000, passing],
        causes: vec!["é".repeat(500); STEPS],
        ..SurfaceFunnel::default()
    };
    let due = Some(DuePlays { campaigns: 1, planned: 1e9, usual: 1e9, starved: 0.0 });
    let mut history = FunnelHistory::default();
    let mut add = |hour: u64, funnels: Vec<SurfaceFunnel>| {
        let conditions = [(1, Condition { funnels, due, ..Condition::default() })].into();
        let observed = Observed::new(&Directory::default(), &conditions, START_MS + hour * HOUR * MINUTE_MS);
        history = history::with_window(&history, &observed);
        history.clone()
    };
    for hour in 0..220 {
        let history =
            add(hour, (0..30).map(|number| funnel(number, if hour < 210 { 60_000_000 } else { 9 })).collect());
        assert!(history.encoded_len() < MAX_SETTING_BYTES && history.surfaces.len() == history::SURFACES_MAX);
    }
    assert_eq!((220..440).map(|hour| add(hour, Vec::new())).last(), Some(FunnelHistory::default()));
}
