//! The replay against the contest that nodes hold.

use std::collections::BTreeSet;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::{
    merge,
    slate::{Organic, SlateRule},
};

/// The round of each bidder, and the first round in which its tracks are spared. The second one is an unprotected rival.
const BIDDERS: [(u8, u8); 3] = [(1, 1), (1, 2), (2, 2)];

/// All numbers are multiples of 1/64, so both precisions compute the same products and ties are frequent.
#[test]
fn the_replay_picks_the_same_tracks_as_the_contest_in_both_rounds() {
    let mut rng = StdRng::seed_from_u64(1);
    let mut with_both_rounds = 0;
    let mut with_withdrawal = 0;
    for number in 0..10_000 {
        let length = rng.random_range(1..=10);
        let room = rng.random_range(1..=length);
        let mut values: Vec<f32> = (0..length + 12).map(|_| rng.random_range(16..128) as f32 / 64.0).collect();
        values.sort_by(|one, other| other.total_cmp(one));
        let relevances: Vec<f64> = values.iter().copied().map(f64::from).collect();
        let holders: Vec<Vec<usize>> =
            values.iter().map(|_| (0..3).filter(|_| rng.random_bool(0.2)).collect()).collect();
        let sampled = SampledSlate {
            tracks: (0..values.len() as u64).collect(),
            values: values.clone(),
            organic: length as u32,
            length: length as u32,
            room: room as u32,
            ..SampledSlate::default()
        };
        let mut slate = Slate::new(0, &sampled, |track| holders[track as usize].clone());
        slate.outside = values[length..].to_vec();
        let mut offers = [Vec::new(), Vec::new()];
        for (outside, bidders) in (0..).zip(&holders[length..]) {
            for &bidder in bidders {
                // Chance would decide between equal bids for one track, so the two paid campaigns never make any.
                let boost = (2 * rng.random_range(1..32) + bidder % 2) as f32 / 64.0;
                slate.bids.push(Bid { candidate: outside, bidder, spread: boost, draw: 0.0, is_assumed: false });
                // The replay knows no prices, so the campaign with the highest boost must also win a shared track.
                let offer = merge::Bid {
                    candidate: outside + length as u32,
                    entry: 0,
                    campaign: bidder as u64,
                    score: boost.into(),
                    price_micros: (boost * 64.0) as u64,
                    chance: 0,
                };
                offers[usize::from(BIDDERS[bidder].0) - 1].push(offer);
            }
        }

        let organic = Organic::new(SlateRule { length, ..SlateRule::default() }, &relevances);
        let is_protected = |at: u32| holders[at as usize].contains(&0);
        let mut contest = organic.contest(&relevances, &offers[0], room, is_protected);
        while let Some(own) = contest.self_displacer(|at| holders[at as usize].iter().map(|holder| *holder as u64)) {
            offers[0].retain(|offer| offer.campaign != own);
            contest = organic.contest(&relevances, &offers[0], room, is_protected);
            with_withdrawal += 1;
        }
        contest.admit_opt_ins(&relevances, &offers[1], room, |at| !holders[at as usize].is_empty());
        let mut played = Played::default();
        slate.play(2, |bidder| BIDDERS[bidder].1, |bid| (BIDDERS[bid.bidder].0, bid.spread), &mut played);

        let real: BTreeSet<_> =
            contest.winners.iter().map(|bid| (bid.candidate, contest.is_opt_in(bid.candidate))).collect();
        let replayed = played.winners.iter().map(|(_, at)| &slate.bids[*at]);
        assert_eq!(
            real,
            replayed.map(|bid| (bid.candidate + length as u32, bid.bidder == 2)).collect(),
            "slate {number}"
        );
        let cost = f64::from(played.costs[0] + played.costs[1]);
        assert!((cost - contest.cost(&relevances, &contest.winners)).abs() < 1e-6, "slate {number}");
        with_both_rounds += u32::from(played.costs.iter().all(|cost| *cost > 0.0));
    }
    assert!(with_withdrawal > 200, "only {with_withdrawal} campaigns would have displaced their own track");
    assert!(with_both_rounds > 200, "only {with_both_rounds} slates have winners in both rounds");
}
