//! Lift in a simulated market with a known effect. The plays go through the book, as they do on a node.
//!
//! Listeners differ: some get many placements, and some stream far more often than others. An estimate that took their
//! plays for independent would be too sure. `--nocapture` prints the figures.
#![allow(clippy::print_stdout, reason = "the manual quotes the figures")]

use andante_campaign::{
    book::Book,
    day::DAY_MS,
    guardrails::{FrequencyLimit, ListenerHistory},
    lift::{Estimate, Lift, Method, Needed},
    proto::{CloseExpired, Command, Kind, Outcome, OutcomeStatus, Settle, command},
    traffic::HOUR_MS,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::stage::*;

/// What the tokens of a run say.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Claims {
    Level4,
    WithoutShare,
    WithShare,
}

impl Claims {
    /// The outcome that a node proposes when it issues this token, and the report of its stream.
    fn claim(self, token: Outcome, listener: u64, hold_out: bool, share: f64) -> (Outcome, Outcome) {
        let method = match self {
            Self::Level4 => Method::default(),
            Self::WithoutShare => Method::new(0.0, token.number, token.sequence),
            Self::WithShare => Method::new(share, token.number, token.sequence),
        };
        let measures_late = method.measures_late();
        let hold_out_ppm = method.hold_out_ppm();
        let stream = Outcome { listener, hold_out, measured: true, measures_late, hold_out_ppm, ..token };
        let kind = if hold_out { Kind::NotUsed } else { Kind::Claimed }.into();
        (Outcome { kind, last: false, ..stream }, stream)
    }
}

impl Stage {
    fn with_late_window(late_window_ms: u64) -> Self {
        let mut stage = Self::new(0);
        stage.update(&[], |spec| spec.late_window_ms = late_window_ms);
        stage
    }

    /// Applies many outcomes without checking the book.
    fn settle_all(&mut self, outcomes: &[Outcome]) {
        for outcomes in outcomes.chunks(4_096) {
            let outcomes = outcomes.to_vec();
            let now_ms = self.now_ms;
            let settle = Settle { outcomes, one_play: true, now_ms, archives: true, ..Settle::default() };
            self.book.apply(&Command { kind: Some(command::Kind::Settle(settle)) });
        }
    }

    /// Lets time pass in a cluster whose retry window is ten minutes.
    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        let now_ms = self.now_ms;
        let retry_window_ms = 600_000;
        let purge_after_ms = 90 * DAY_MS;
        let close = CloseExpired { now_ms, retry_window_ms, purge_after_ms, ..CloseExpired::default() };
        self.apply(command::Kind::CloseExpired(close));
    }

    /// Claims `n` placements and `n` hold-outs at a share of 50 %. Returns a stream for each, in pairs.
    fn claim_pairs(&mut self, claims: Claims, n: u32) -> Vec<[Outcome; 2]> {
        let claim = |token: Outcome| claims.claim(token, token.sequence.into(), token.sequence % 2 == 1, 0.5);
        let (claimed, streams): (Vec<Outcome>, Vec<Outcome>) = self.grant(2 * n).into_iter().map(claim).unzip();
        self.settle(claimed);
        streams.as_chunks().0.to_vec()
    }

    /// The streams of the promoted and of the held-out listeners.
    fn streams(&self) -> [f64; 2] {
        let lift = self.history().lift();
        [lift.promoted.streams, lift.held_out.streams]
    }
}

/// The waits after which an allowance is open, has just closed, and is only in the tail.
const WAITS_MS: [u64; 3] = [0, 2 * HOUR_MS, 2 * DAY_MS];

/// Runs a campaign until it has this many plays. Promotion multiplies each listener's chance to stream by `factor`.
/// Returns its lift and the streams that the promotion has really added.
fn run(claims: Claims, seed: u64, plays: usize, held_out_share: f64, factor: f64) -> (Lift, f64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut stage = Stage::new(0);
    let mut tokens = stage.grant(plays as u32 * 10 + 1_000).into_iter();
    let mut outcomes = Vec::new();
    let mut streams = 0;
    let mut added = 0.0;
    while streams < plays {
        let listener = rng.random();
        let hold_out = rng.random_bool(held_out_share);
        let chance = 0.6 * rng.random::<f64>().powi(2);
        let placements = (-3.0 * (1.0 - rng.random::<f64>()).ln()).ceil() as usize;
        for _ in 0..placements {
            let (claimed, token) = claims.claim(tokens.next().unwrap(), listener, hold_out, held_out_share);
            outcomes.push(claimed);
            let draw: f64 = rng.random();
            if draw < if hold_out { chance } else { chance * factor } {
                outcomes.push(token);
                streams += usize::from(!hold_out);
                added += f64::from(u8::from(!hold_out && draw >= chance));
            }
        }
    }
    stage.settle_all(&outcomes);
    (stage.history().lift(), added)
}

/// A flight of 1,200 visits. Promotion puts the track into the first slate of a visit.
#[derive(Clone, Copy)]
struct Visits {
    /// A held-out listener gets another hold-out in each slate, until the track plays or the visit ends.
    slates_max: u32,
    /// The share of the reports that come after the closing. Half of them come two days later.
    late: f64,
    /// For each half of the flight, the hold-out share and the chance that a visit plays the track anyway.
    halves: [(f64, f64); 2],
}

const STEADY: Visits = Visits { slates_max: 1, late: 0.0, halves: [(0.25, 0.4); 2] };

impl Visits {
    /// The estimate, and the streams that the promotion has really added.
    fn run(self, claims: Claims, seed: u64) -> (Estimate, f64) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut stage = Stage::with_late_window(7 * DAY_MS);
        let mut tokens = stage.grant(1_200 * self.slates_max).into_iter();
        let mut reports = [const { Vec::new() }; 3];
        let mut added = 0.0;
        for (share, anyway) in self.halves.into_iter().flat_map(|half| [half; 600]) {
            let listener = rng.random();
            let hold_out = rng.random_bool(share);
            let plays_anyway = rng.random_bool(anyway);
            let streams = rng.random_bool(0.7);
            let slates = if hold_out { rng.random_range(1..=self.slates_max) } else { 1 };
            let claimed =
                tokens.by_ref().take(slates as usize).map(|token| claims.claim(token, listener, hold_out, share));
            let (claimed, plays): (Vec<Outcome>, Vec<Outcome>) = claimed.unzip();
            reports[0].extend(claimed);
            if streams && (plays_anyway || !hold_out) {
                let wait = if rng.random_bool(self.late) { rng.random_range(1..=2) } else { 0 };
                reports[wait].extend(plays.last());
                added += f64::from(u8::from(!plays_anyway));
            }
        }
        for (wait_ms, reports) in WAITS_MS.into_iter().zip(reports) {
            stage.pass(wait_ms);
            stage.settle_all(&reports);
        }
        (stage.history().lift().estimate().unwrap(), added)
    }

    /// Checks that the intervals contain the truth and show the effect. Tokens of level 4 must miss the truth, or else
    /// the situation would test nothing.
    fn assert_covered(self, name: &str, claims: Claims) {
        let [before, runs] =
            [Claims::Level4, claims].map(|claims| Vec::from_iter((0..100).map(|seed| self.run(claims, seed))));
        let (before, _) = count(&before);
        let (covered, detected) = count(&runs);
        println!(
            "{name}, {claims:?}: of 100 intervals, {covered} contain the truth ({before} at level 4) and {detected} are above 0"
        );
        assert!(
            covered >= 90 && detected >= 90 && before <= 50,
            "{covered} covered, {detected} detected, {before} before"
        );
    }
}

/// Who counts a listener's placements for the frequency cap.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Counter {
    Cluster,
    Ranker,
}

/// Listeners who come for seven slates in a day, under a cap of 3. Half of them are held out.
#[derive(Debug, Clone, Copy)]
struct Returning {
    counter: Counter,
    /// Whether the cluster and the ranker count as feature level 9 does.
    caps_alike: bool,
}

impl Returning {
    const LISTENERS: u32 = 200;
    const LIMIT: FrequencyLimit = FrequencyLimit { cap: 3, window_ms: DAY_MS };

    fn stage(self) -> Stage {
        let mut stage = Stage::with_late_window(7 * DAY_MS);
        stage.update(&[], |spec| (spec.frequency_cap, spec.frequency_window_ms) = (Self::LIMIT.cap, DAY_MS));
        stage.caps_claims = self.caps_alike;
        stage
    }

    /// A visit reaches the track's position with a chance of 40 %. A held-out listener then plays it half of the time.
    /// Returns the estimate, and the streams that the promotion has really added.
    fn run(self, seed: u64) -> (Estimate, f64) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut stage = self.stage();
        let draw = |_| (rng.random(), rng.random_bool(0.5), ListenerHistory::default());
        let mut listeners: Vec<(u64, bool, ListenerHistory)> = (0..Self::LISTENERS).map(draw).collect();
        let has_history = self.counter == Counter::Ranker;
        let mut added = 0.0;
        for _ in 0..7 {
            let mut outcomes = Vec::new();
            for (token, (listener, hold_out, history)) in stage.grant(Self::LISTENERS).into_iter().zip(&mut listeners) {
                let has_room = match self.counter {
                    Counter::Cluster => stage.campaign().cap_plays.count(*listener, stage.now_ms, Self::LIMIT) < 3,
                    Counter::Ranker => history.room(token.campaign, Self::LIMIT, stage.now_ms) > 0,
                };
                if !has_room {
                    continue;
                }
                let (claimed, stream) =
                    Claims::WithShare.claim(Outcome { has_history, ..token }, *listener, *hold_out, 0.5);
                outcomes.push(claimed);
                let is_reached = rng.random_bool(0.4);
                let plays_anyway = is_reached && rng.random_bool(0.5);
                if plays_anyway || is_reached && !*hold_out {
                    outcomes.push(stream);
                    added += f64::from(u8::from(!plays_anyway));
                } else if !*hold_out {
                    outcomes.push(Outcome { kind: Kind::NotUsed.into(), ..stream });
                }
                if self.caps_alike || *hold_out || is_reached {
                    history.add(token.campaign, stage.now_ms);
                }
            }
            stage.settle_all(&outcomes);
            stage.pass(2 * HOUR_MS);
        }
        assert_eq!(stage.history().may_bias_lift(false), !self.caps_alike);
        (stage.history().lift().estimate().unwrap(), added)
    }
}

#[test]
fn a_frequency_cap_invents_no_effect_whoever_counts_for_it() {
    for counter in [Counter::Cluster, Counter::Ranker] {
        let [(before, _), (covered, detected)] = [false, true]
            .map(|caps_alike| count(&Vec::from_iter((0..100).map(|seed| Returning { counter, caps_alike }.run(seed)))));
        println!(
            "{counter:?}: of 100 intervals, {covered} contain the truth ({before} at level 8) and {detected} are above 0"
        );
        assert!(covered >= 90 && before < 90, "{covered} covered, {before} before");
    }
}

/// A radio repeats no track. Promotion puts the track into the first slate. Seven in ten listeners would have got it on
/// one of the next three days anyway, and a held-out one gets another hold-out each day until then.
#[test]
fn a_play_that_only_came_sooner_is_not_counted_as_added() {
    let run = |seed: u64| {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut stage = Returning { counter: Counter::Cluster, caps_alike: true }.stage();
        let draw = |_| (rng.random(), rng.random_bool(0.5), rng.random_bool(0.7).then(|| rng.random_range(1..=3)));
        let listeners: Vec<(u64, bool, Option<u32>)> = (0..400).map(draw).collect();
        let mut first_streams = Vec::new();
        for day in 0..=3 {
            let mut outcomes = Vec::new();
            for (at, (token, &(listener, hold_out, own_day))) in
                stage.grant(400).into_iter().zip(&listeners).enumerate()
            {
                let (claimed, stream) = Claims::WithShare.claim(token, listener, hold_out, 0.5);
                first_streams.extend((day == 0).then_some(stream));
                if !hold_out && day == 0 {
                    outcomes.extend([claimed, stream]);
                } else if hold_out && own_day == Some(day) {
                    outcomes.push(first_streams[at]);
                } else if hold_out && own_day.is_none_or(|own_day| day < own_day) {
                    outcomes.push(claimed);
                }
            }
            stage.settle_all(&outcomes);
            stage.pass(DAY_MS);
        }
        let added = listeners.iter().filter(|(_, hold_out, own_day)| !hold_out && own_day.is_none()).count();
        (stage.history().lift().estimate().unwrap(), added as f64)
    };
    let (covered, detected) = count(&Vec::from_iter((0..100).map(run)));
    println!("no repeats: of 100 intervals, {covered} contain the truth and {detected} are above 0");
    assert!(covered >= 90, "{covered}");
}

#[test]
fn one_claim_with_a_biased_history_spoils_the_lift_under_any_cap_for_good() {
    let mut stage = Returning { counter: Counter::Ranker, caps_alike: true }.stage();
    let [stream, _] = stage.claim_pairs(Claims::WithShare, 1)[0];
    assert!(!stage.history().may_bias_lift(true));
    stage.settle(vec![Outcome { kind: Kind::Claimed.into(), has_biased_history: true, ..stream }]);
    stage.claim_pairs(Claims::WithShare, 1);
    stage.restore_backup();
    assert!(stage.history().may_bias_lift(false));

    let mut without_cap = Stage::new(0);
    without_cap.claim_pairs(Claims::WithShare, 1);
    assert_eq!(
        [false, true].map(|has_listener_cap| without_cap.history().may_bias_lift(has_listener_cap)),
        [false, true]
    );
}

fn contains(estimate: Estimate, truth: f64) -> bool {
    (estimate.low..=estimate.high).contains(&truth)
}

/// The intervals that contain the truth, and those that are above 0.
fn count(runs: &[(Estimate, f64)]) -> (usize, usize) {
    let covered = runs.iter().filter(|(estimate, truth)| contains(*estimate, *truth)).count();
    (covered, runs.iter().filter(|(estimate, _)| estimate.low > 0.0).count())
}

#[test]
fn repeated_hold_outs_in_a_visit_invent_no_effect() {
    Visits { slates_max: 4, ..STEADY }.assert_covered("repeated hold-outs", Claims::WithShare);
}

#[test]
fn late_reports_invent_no_effect_whether_or_not_the_share_is_stated() {
    for claims in [Claims::WithShare, Claims::WithoutShare] {
        Visits { late: 0.5, ..STEADY }.assert_covered("late reports", claims);
    }
}

#[test]
fn a_change_of_the_hold_out_share_invents_no_effect() {
    Visits { halves: [(0.1, 0.2), (0.5, 0.7)], ..STEADY }.assert_covered("a changed share", Claims::WithShare);
}

#[test]
fn all_three_together_invent_no_effect_with_shares_that_tokens_must_round() {
    Visits { slates_max: 4, late: 0.5, halves: [(0.45, 0.2), (0.11, 0.6)] }
        .assert_covered("all three", Claims::WithShare);
}

#[test]
fn the_interval_contains_a_known_effect_and_half_as_many_streams_again_are_detected() {
    for claims in [Claims::WithoutShare, Claims::WithShare] {
        let runs = (0..200).map(|seed| run(claims, seed, 2_000, 0.1, 1.5));
        let (covered, detected) = count(&Vec::from_iter(runs.map(|(lift, truth)| (lift.estimate().unwrap(), truth))));
        println!("{claims:?}: of 200 intervals, {covered} contain the truth and {detected} are above 0");
        assert!((184..=196).contains(&covered) && detected >= 160, "{covered} covered, {detected} detected");
    }
}

#[test]
fn few_campaigns_without_an_effect_seem_to_have_one() {
    for claims in [Claims::WithoutShare, Claims::WithShare] {
        let estimates: Vec<Estimate> =
            (1_000..2_000).filter_map(|seed| run(claims, seed, 500, 0.1, 1.0).0.estimate().ok()).collect();
        let alarms = estimates.iter().filter(|estimate| !contains(**estimate, 0.0)).count();
        println!("{claims:?}: of {} campaigns without an effect, {alarms} seem to have one", estimates.len());
        assert!(estimates.len() == 1_000 && alarms <= 70, "{alarms} of {}", estimates.len());
    }
}

#[test]
fn small_campaigns_add_up_to_an_estimate_for_their_owner() {
    for claims in [Claims::WithoutShare, Claims::WithShare] {
        let is_covered = |owner: &u64| {
            let mut sum = Lift::default();
            let mut truth = 0.0;
            for campaign in 0..20 {
                let (lift, added) =
                    run(claims, 10_000 + owner * 20 + campaign, 40, [0.1, 0.4][campaign as usize % 2], 1.5);
                truth += added * lift.campaigns;
                sum += Lift::from_numbers(&lift.to_numbers());
            }
            contains(sum.estimate().unwrap(), truth)
        };
        let covered = (0..200).filter(is_covered).count();
        println!("{claims:?}: of 200 intervals over 20 small campaigns, {covered} contain the truth");
        assert!((180..=198).contains(&covered), "{covered}");
    }
}

#[test]
fn without_enough_data_it_says_how_much_is_needed() {
    assert_eq!(Lift::default().estimate(), Err(Needed { promoted: 100, held_out: 100 }));
    for (claims, left_out) in [(Claims::Level4, 1.0), (Claims::WithoutShare, 1.0), (Claims::WithShare, 0.0)] {
        let (lift, _) = run(claims, 1, 60, 0.1, 1.5);
        assert_eq!(lift.estimate(), Err(Needed { promoted: 0, held_out: 100 - lift.held_out.placements as u64 }));
        let (lift, _) = run(claims, 1, 60, 1e-6, 1.5);
        assert_eq!((lift.left_out, lift.estimate()), (left_out, Err(Needed { promoted: 0, held_out: 100 })));
    }
}

#[test]
fn a_stream_counts_once_in_both_groups_for_as_long_as_the_book_knows_its_token() {
    for (late_window_ms, expected, billed) in [(0, [1.0, 2.0, 2.0, 2.0], 1), (7 * DAY_MS, [1.0, 2.0, 3.0, 3.0], 3)] {
        let mut stage = Stage::with_late_window(late_window_ms);
        let pairs = stage.claim_pairs(Claims::WithShare, 5);
        for (step, wait_ms) in WAITS_MS.into_iter().chain([7 * DAY_MS]).enumerate() {
            stage.pass(wait_ms);
            stage.settle(pairs[4].map(|stream| Outcome { stream_ms: 29_999, ..stream }).into());
            // Each step also repeats the reports of the earlier ones.
            for _ in 0..2 {
                stage.settle(pairs[..=step].concat());
                stage.book = Book::restore(stage.book.snapshot()).unwrap();
            }
            assert_eq!(stage.streams(), [expected[step]; 2], "step {step}");
        }
        assert_eq!(stage.history().lift().micros, (billed * PRICE_MICROS) as f64);
    }
}

#[test]
fn a_stream_counts_whatever_becomes_of_its_money() {
    use OutcomeStatus::*;
    let mut stage = Stage::with_late_window(7 * DAY_MS);
    let pairs = stage.claim_pairs(Claims::WithShare, 4);
    stage.settle(pairs[0].into());
    assert_eq!(stage.reverse(pairs[0][0]), Reversed);
    stage.settle(pairs[1].map(|stream| Outcome { kind: Kind::Skip.into(), stream_ms: 2_000, ..stream }).into());
    assert_eq!(stage.settle(pairs[1].into())[0], Released);
    stage.pass(2 * DAY_MS);
    assert_eq!(stage.settle(pairs[2].map(|stream| Outcome { on_time_only: true, ..stream }).into())[0], RefusedClosed);
    stage.update(&[], |spec| spec.budget_micros = PRICE_MICROS);
    assert_eq!(stage.settle(pairs[3].into())[0], Unfunded);
    assert_eq!((stage.streams(), stage.history().lift().micros), ([4.0; 2], PRICE_MICROS as f64));
}

#[test]
fn claims_of_all_kinds_add_up_and_outlive_an_edit_a_restore_and_a_deletion() {
    let mut stage = Stage::new(0);
    for (claims, held_out_streams) in [(Claims::Level4, 10), (Claims::WithoutShare, 20), (Claims::WithShare, 35)] {
        let pairs = stage.claim_pairs(claims, 50);
        stage.update(&[], |spec| spec.owner = format!("{claims:?}"));
        stage.settle(pairs[..40].iter().map(|pair| pair[0]).collect());
        stage.settle(pairs[..held_out_streams].iter().map(|pair| pair[1]).collect());
    }
    let lift = stage.history().lift();
    assert_eq!((lift.campaigns, lift.left_out, stage.streams()), (1.0, 0.0, [120.0, 65.0]));
    assert_eq!(lift.estimate().unwrap().additional, 55.0);
    stage.restore_backup();
    assert_eq!(stage.history().lift(), lift);
    stage.delete(&[], "a");
    stage.pass(DAY_MS);
    assert!(stage.book.campaign_by_name("a").is_none());
    assert_eq!(stage.history().lift(), lift);
}

#[test]
fn a_placement_counts_once_whichever_of_its_outcomes_comes_first() {
    let mut stage = Stage::new(0);
    let tokens: Vec<Outcome> = (0..)
        .zip(stage.grant(3))
        .map(|(listener, token)| Outcome { listener, measured: listener < 2, ..token })
        .collect();
    let claimed = |token: Outcome| Outcome { kind: Kind::Claimed.into(), last: false, ..token };
    let statuses =
        stage.settle(vec![claimed(tokens[0]), tokens[0], tokens[1], claimed(tokens[1]), tokens[1], tokens[2]]);
    use OutcomeStatus::*;
    assert_eq!(statuses, [Recorded, Billed, Billed, Duplicate, Duplicate, Billed]);
    let promoted = stage.history().lift().waiting[0];
    assert_eq!((promoted.placements, promoted.streams), (2.0, 2.0));
}
