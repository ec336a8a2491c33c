//! Lift in a simulated market with a known effect. The plays go through the book, as they do on a node.
//!
//! Listeners differ: some get many placements, and some stream far more often than others. An estimate that took their
//! plays for independent would be too sure. `--nocapture` prints the figures.
#![allow(clippy::print_stdout, reason = "the manual quotes the figures")]

use andante_campaign::{
    lift::{Estimate, Lift, Needed},
    proto::{Command, Kind, Outcome, OutcomeStatus, Settle, command},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::stage::*;

/// Runs a campaign until it has this many plays. Promotion multiplies each listener's chance to stream by `factor`.
/// Returns its lift and the streams that the promotion has really added.
fn run(seed: u64, plays: usize, held_out_share: f64, factor: f64) -> (Lift, f64) {
    let (mut rng, mut stage) = (StdRng::seed_from_u64(seed), Stage::new(0));
    let mut tokens = stage.grant(plays as u32 * 10 + 1_000).into_iter();
    let (mut outcomes, mut streams, mut added) = (Vec::new(), 0, 0.0);
    while streams < plays {
        let (listener, hold_out, chance) =
            (rng.random(), rng.random_bool(held_out_share), 0.6 * rng.random::<f64>().powi(2));
        let placements = (-3.0 * (1.0 - rng.random::<f64>()).ln()).ceil() as usize;
        for _ in 0..placements {
            let token = Outcome { listener, hold_out, measured: true, ..tokens.next().unwrap() };
            outcomes.push(Outcome {
                kind: if hold_out { Kind::NotUsed } else { Kind::Claimed }.into(),
                last: false,
                ..token
            });
            let draw: f64 = rng.random();
            if draw < if hold_out { chance } else { chance * factor } {
                outcomes.push(token);
                streams += usize::from(!hold_out);
                added += f64::from(u8::from(!hold_out && draw >= chance));
            }
        }
    }
    for outcomes in outcomes.chunks(4_096) {
        let settle = Settle {
            outcomes: outcomes.to_vec(),
            one_play: true,
            now_ms: stage.now_ms,
            archives: true,
            ..Settle::default()
        };
        stage.book.apply(&Command { kind: Some(command::Kind::Settle(settle)) });
    }
    (stage.history().lift(), added)
}

fn contains(estimate: Estimate, truth: f64) -> bool {
    (estimate.low..=estimate.high).contains(&truth)
}

#[test]
fn the_interval_contains_a_known_effect_and_half_as_many_streams_again_are_detected() {
    let runs: Vec<(Estimate, f64)> = (0..200)
        .map(|seed| run(seed, 2_000, 0.1, 1.5))
        .map(|(lift, truth)| (lift.estimate().unwrap(), truth))
        .collect();
    let covered = runs.iter().filter(|(estimate, truth)| contains(*estimate, *truth)).count();
    let detected = runs.iter().filter(|(estimate, _)| estimate.low > 0.0).count();
    println!("of 200 intervals, {covered} contain the truth and {detected} are above 0");
    assert!((184..=196).contains(&covered) && detected >= 160, "{covered} covered, {detected} detected");
}

#[test]
fn few_campaigns_without_an_effect_seem_to_have_one() {
    let estimates: Vec<Estimate> =
        (1_000..2_000).filter_map(|seed| run(seed, 500, 0.1, 1.0).0.estimate().ok()).collect();
    let alarms = estimates.iter().filter(|estimate| !contains(**estimate, 0.0)).count();
    println!("of {} campaigns without an effect, {alarms} seem to have one", estimates.len());
    assert!(estimates.len() == 1_000 && alarms <= 70, "{alarms} of {}", estimates.len());
}

#[test]
fn small_campaigns_add_up_to_an_estimate_for_their_owner() {
    let is_covered = |owner: &u64| {
        let (mut sum, mut truth) = (Lift::default(), 0.0);
        for campaign in 0..20 {
            let (lift, added) = run(10_000 + owner * 20 + campaign, 40, [0.1, 0.4][campaign as usize % 2], 1.5);
            truth += added * lift.campaigns;
            sum += Lift::from_numbers(&lift.to_numbers());
        }
        contains(sum.estimate().unwrap(), truth)
    };
    let covered = (0..200).filter(is_covered).count();
    println!("of 200 intervals over 20 small campaigns, {covered} contain the truth");
    assert!((180..=198).contains(&covered), "{covered}");
}

#[test]
fn without_enough_data_it_says_how_much_is_needed() {
    assert_eq!(Lift::default().estimate(), Err(Needed { promoted: 100, held_out: 100 }));
    let (lift, _) = run(1, 60, 0.1, 1.5);
    assert_eq!(lift.estimate(), Err(Needed { promoted: 0, held_out: 100 - lift.held_out.placements as u64 }));
    let (lift, _) = run(1, 60, 0.0, 1.5);
    assert_eq!((lift.left_out, lift.estimate()), (1.0, Err(Needed { promoted: 0, held_out: 100 })));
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
