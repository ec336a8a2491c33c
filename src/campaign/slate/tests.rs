use proptest::prelude::*;

use super::{organic::rank, *};
use crate::merge::{Bid, chance};

const RELEVANCES: [f64; 7] = [1.0, 0.9, 0.8, 0.7, 0.6, 0.5, f64::NAN];

fn bid(candidate: u32, score: f64) -> Bid {
    Bid { candidate, entry: 0, campaign: candidate.into(), score, price_micros: 5, chance: 0 }
}

/// The slate of a contest among [`RELEVANCES`] in which all winners are played.
fn arranged(length: usize, contest: &Contest) -> Vec<u32> {
    of_length(length).arrange(contest, &RELEVANCES, &contest.winners)
}

fn of_length(length: usize) -> Organic {
    Organic::new(SlateRule { length, ..SlateRule::default() }, &RELEVANCES)
}

#[test]
fn a_boosted_candidate_displaces_the_least_relevant_track_that_is_not_protected() {
    let bids = [bid(3, 0.2), bid(4, 0.6)];
    for (protected, room, slate, cost) in [
        (&[][..], 9, [0, 1, 4], 0.2),
        (&[2], 9, [0, 4, 2], 0.3),
        (&[1, 2], 9, [0, 1, 2], 0.0),
        (&[], 0, [0, 1, 2], 0.0),
    ] {
        let contest = of_length(3).contest(&RELEVANCES, &bids, room, |position| protected.contains(&position));
        assert_eq!(arranged(3, &contest), slate, "{protected:?}");
        assert!((contest.cost(&RELEVANCES, &contest.winners) - cost / 2.7).abs() < 1e-9, "{protected:?}");
    }
}

#[test]
fn protection_spares_only_the_tracks_that_are_in_the_way_of_a_bid() {
    for (case, bids, protected, contested, [tracks, displaced]) in [
        ("no bid", &[][..], &[0, 1, 2][..], 0, [0, 0]),
        ("a bid that beats nothing", &[bid(3, 0.1)], &[2], 0, [2, 0]),
        ("a bid that takes the next track", &[bid(3, 0.5)], &[2], 1, [2, 1]),
        ("a bid that two protected tracks keep out", &[bid(3, 0.4)], &[1, 2], 2, [1, 0]),
        ("two bids without protection", &[bid(3, 0.5), bid(4, 1.0)], &[], 2, [3, 2]),
    ] {
        let contest = of_length(3).contest(&RELEVANCES, bids, 9, |position| protected.contains(&position));
        let displacement = Displacement { tracks, displaced, displaced_by_paid: displaced };
        assert_eq!((contest.contested(), contest.displacement(&contest.winners)), (contested, displacement), "{case}");
        assert_eq!((contest.winners.len(), contest.keeps_out()), (displaced as usize, contested > displaced as usize));
    }
}

#[test]
fn a_cutoff_counts_the_boosts_of_the_other_candidates() {
    let contest = of_length(3).contest(&RELEVANCES, &[bid(3, 0.2), bid(4, 0.6)], 9, |_| false);
    assert_eq!([3, 4, 5].map(|candidate| contest.cutoff(candidate)), [0.9, 0.7 * 1.2, 0.9]);
    assert_eq!(of_length(3).contest(&RELEVANCES, &[], 9, |_| true).cutoff(3), f64::INFINITY);
}

#[test]
fn the_highest_price_gets_a_shared_track_only_if_its_own_boost_is_enough() {
    for (score, winner) in [(0.15, 9), (0.14, 3)] {
        let bids = [bid(3, 0.5), Bid { campaign: 9, price_micros: 6, ..bid(3, score) }];
        let contest = of_length(3).contest(&RELEVANCES, &bids, 9, |_| false);
        assert_eq!(contest.winners.iter().map(|bid| bid.campaign).collect::<Vec<_>>(), [winner]);
    }
}

#[test]
fn the_length_and_the_depth_decide_what_is_organic() {
    for (length, organic_depth, organic, lowest) in [(2, 0, 2, 0.9), (2, 5, 5, 0.9), (9, 0, 6, 0.5)] {
        let found = Organic::new(SlateRule { length, organic_depth, is_own: false }, &RELEVANCES);
        let count = (0..).zip(RELEVANCES).filter(|(position, relevance)| found.contains(*position, *relevance)).count();
        assert_eq!((count, found.cutoff()), (organic, lowest), "{length} {organic_depth}");
    }
}

#[test]
fn a_proposal_keeps_only_the_swaps_that_get_a_token_and_what_came_with_them() {
    // The own slate has the tracks 0 to 2. The tracks 3 and 4 have campaigns, and 5 has none.
    for (case, proposal, bidders, protected, pinned, slate, lost) in [
        ("a boost that beats nothing by itself", [4, 0, 2], &[4][..], &[][..], &[][..], [4, 0, 2], 0.3),
        ("no token", [4, 2, 0], &[], &[], &[], [0, 1, 2], 0.0),
        ("one token of two", [3, 0, 4], &[4], &[], &[], [0, 1, 4], 0.2),
        ("a protected track", [4, 0, 2], &[4], &[1], &[], [0, 1, 2], 0.0),
        ("a dropped pin", [3, 4, 1], &[3, 4], &[], &[0], [0, 3, 1], 0.1),
        ("a moved pin", [3, 1, 0], &[3], &[], &[0], [0, 3, 1], 0.1),
        ("a change for variety", [0, 5, 3], &[3], &[], &[], [0, 5, 3], 0.5),
        ("that change without a token", [0, 5, 3], &[], &[], &[], [0, 1, 2], 0.0),
        ("that change against a protected track", [0, 5, 3], &[3], &[1], &[], [0, 1, 3], 0.1),
    ] {
        let rule = SlateRule { length: 3, organic_depth: 0, is_own: true };
        let mut organic = Organic::with_pins(rule, &RELEVANCES, pinned.to_vec());
        organic.propose(proposal.to_vec(), &RELEVANCES, |position| position != 5);
        let bids: Vec<Bid> = bidders.iter().map(|position| bid(*position, 0.01)).collect();
        let contest = organic.contest(&RELEVANCES, &bids, 9, |position| protected.contains(&position));
        assert_eq!(organic.arrange(&contest, &RELEVANCES, &contest.winners), slate, "{case}");
        let whole = if pinned.is_empty() { 2.7 } else { 1.7 };
        assert!((contest.cost(&RELEVANCES, &contest.winners) * whole - lost).abs() < 1e-9, "{case}");
    }
}

#[test]
fn opt_ins_take_only_what_paid_winners_leave() {
    // The slate has the tracks 0 to 3, and the opt-ins raise the tracks 4 and 5 to 1.2 and 1.0.
    let opt_ins = [Bid { campaign: 9, ..bid(4, 1.0) }, Bid { campaign: 9, ..bid(5, 1.0) }];
    for (case, paid, spared, room, slate, costs) in [
        ("opt-ins alone", None, &[][..], 9, [0, 1, 4, 5], [0.4, 0.4]),
        ("an opted-in track stays", None, &[3], 9, [0, 4, 5, 3], [0.6, 0.6]),
        ("a paid winner displaces it", Some(bid(5, 0.7)), &[3], 9, [0, 1, 4, 5], [0.4, 0.2]),
        ("a weak paid winner is not pushed out", Some(bid(5, 0.5)), &[], 9, [0, 1, 2, 5], [0.2, 0.0]),
        ("a paid winner takes the room", Some(bid(5, 0.7)), &[], 1, [0, 1, 2, 5], [0.2, 0.0]),
        ("a paid bid that is too low leaves its track", Some(bid(4, 0.1)), &[], 1, [0, 1, 2, 4], [0.1, 0.1]),
    ] {
        let mut contest = of_length(4).contest(&RELEVANCES, paid.as_slice(), room, |_| false);
        contest.admit_opt_ins(&RELEVANCES, &opt_ins, room, |position| spared.contains(&position));
        let played = &contest.winners;
        assert_eq!(arranged(4, &contest), slate, "{case}");
        let found = [contest.cost(&RELEVANCES, played), contest.opt_in_cost(&RELEVANCES, played)];
        assert!(found.iter().zip(costs).all(|(found, cost)| (found - cost / 3.4).abs() < 1e-9), "{case}: {found:?}");
        assert!(played.iter().all(|bid| contest.is_opt_in(bid.candidate) == (bid.campaign == 9)), "{case}");
    }
}

/// A relevance, whether the track is protected and whether it is spared, and the scores of a paid bid and an opt-in.
fn candidate() -> impl Strategy<Value = (u8, [bool; 2], [Option<f64>; 2])> {
    let flag = prop::bool::weighted(0.3);
    let score = prop::option::of(0.001..2.0f64);
    (1..20u8, [flag, flag], [score.clone(), score])
}

#[test]
fn only_tracks_above_a_wide_gap_in_the_upper_half_are_outliers() {
    for (relevances, outliers) in [
        (&[1e6, 1.0][..], 1),
        (&[1e6, 1e3, 1.0, 0.9], 2),
        (&[20.0, 1.0, 0.9], 0),
        (&[1.0, 0.9, 0.8, 0.001], 0),
        (&[1e6, 1e6, 1e3, 1.0, 0.9], 2),
        (&[1.0, 0.0], 0),
        (&[1e6], 0),
    ] {
        assert_eq!(counted_from(relevances.len(), |at| relevances[at]), outliers, "{relevances:?}");
    }
}

#[test]
fn an_outlier_hides_no_cost_in_a_sorted_slate_and_is_no_pin_in_an_own_slate() {
    let relevances = [1e6, 1.0, 1.0, 0.5];
    let cost = |is_own| {
        let organic = Organic::new(SlateRule { length: 3, is_own, ..SlateRule::default() }, &relevances);
        assert!(organic.pinned().is_empty());
        let contest = organic.contest(&relevances, &[bid(3, 1.5)], 1, |_| false);
        contest.cost(&relevances, &contest.winners)
    };
    assert_eq!((cost(false), cost(true)), (0.5 / 2.0, 0.5 / (1e6 + 2.0)));
}

#[test]
fn in_ten_thousand_own_slates_only_the_least_relevant_unpinned_tracks_give_way() {
    let mut placements = 0;
    for seed in 0..10_000 {
        let mut draws = 0..;
        let mut below = |limit: u32| (chance(seed, draws.next().unwrap()) % u64::from(limit)) as u32;
        let length = 1 + below(12);
        let relevances: Vec<f64> = (0..length + below(30)).map(|_| f64::from(10 + below(30))).collect();
        let [pinned, protected] = [0; 2].map(|_| Vec::from_iter((0..length).filter(|_| below(5) == 0)));
        let organic_depth = below(15) as usize;
        let rule = SlateRule { length: length as usize, organic_depth, is_own: true };
        let organic = Organic::with_pins(rule, &relevances, pinned.clone());
        let relevance = |position: u32| relevances[position as usize];
        let outside =
            (0..relevances.len() as u32).filter(|position| !organic.contains(*position, relevance(*position)));
        let bids: Vec<Bid> = outside.map(|position| bid(position, f64::from(1 + below(100)) / 100.0)).collect();
        let contest = organic.contest(&relevances, &bids, below(6) as usize, |position| protected.contains(&position));

        let slate = organic.arrange(&contest, &relevances, &contest.winners);
        let (kept, changed): (Vec<_>, Vec<_>) = (0..).zip(slate).partition(|(position, played)| position == played);
        assert_eq!(
            (kept.len() + changed.len(), changed.len()),
            (length as usize, contest.winners.len()),
            "seed {seed}"
        );
        let may_go = |position: &u32| !pinned.contains(position) && !protected.contains(position);
        let mut lost = 0.0;
        for &(position, played) in &changed {
            let better = relevances.iter().filter(|other| **other >= relevance(played)).count() - 1;
            assert!(
                may_go(&position) && played >= length && better >= organic_depth.max(length as usize),
                "seed {seed}"
            );
            assert!(
                kept.iter().all(|(other, _)| !may_go(other) || relevance(*other) >= relevance(position)),
                "seed {seed}"
            );
            lost += (relevance(position) - relevance(played)).max(0.0);
        }
        let whole: f64 = (0..length).filter(|position| !pinned.contains(position)).map(relevance).sum();
        assert!((contest.cost(&relevances, &contest.winners) * whole - lost).abs() < 1e-9, "seed {seed}");
        placements += changed.len();
    }
    assert!(placements > 5_000, "{placements}");
}

proptest! {
    #[test]
    fn any_proposal_gives_a_whole_slate_that_keeps_pins_and_protection_and_pays_only_for_added_tracks(
        (candidates, shuffled) in prop::collection::vec(candidate(), 1..20).prop_flat_map(|candidates| {
            let positions = Vec::from_iter(0..candidates.len() as u32);
            (Just(candidates), Just(positions).prop_shuffle())
        }),
        (length, room, pins) in (1..10usize, 0..10usize, any::<[u16; 2]>()),
    ) {
        let length = length.min(candidates.len());
        let relevances: Vec<f64> = candidates.iter().map(|(relevance, ..)| f64::from(*relevance)).collect();
        let pinned = Vec::from_iter((0..length as u32).filter(|position| (pins[0] & pins[1]) >> position & 1 == 1));
        let proposal = &shuffled[..length];
        let mut organic = Organic::with_pins(SlateRule { length, organic_depth: 0, is_own: true }, &relevances, pinned.clone());
        let has_campaign = |position: u32| candidates[position as usize].2 != [None; 2];
        organic.propose(proposal.to_vec(), &relevances, has_campaign);
        let [paid, opt_ins]: [Vec<Bid>; 2] = [0, 1].map(|kind| {
            let added = proposal.iter().filter(|position| **position as usize >= length);
            added.filter_map(|position| Some(bid(*position, candidates[*position as usize].2[kind]?))).collect()
        });
        let mut contest = organic.contest(&relevances, &paid, room, |position| candidates[position as usize].1[0]);
        contest.admit_opt_ins(&relevances, &opt_ins, room, |position| candidates[position as usize].1[1]);

        let slate = organic.arrange(&contest, &relevances, &contest.winners);
        prop_assert_eq!(std::collections::BTreeSet::from_iter(&slate).len(), length);
        prop_assert!(pinned.iter().all(|position| slate[*position as usize] == *position));
        for position in 0..candidates.len() as u32 {
            let is_played = slate.contains(&position);
            if (position as usize) < length {
                prop_assert!(is_played || !(proposal.contains(&position) || candidates[position as usize].1[0]));
            } else if has_campaign(position) {
                prop_assert_eq!(is_played, contest.winner(position).is_some());
            } else {
                prop_assert!(!is_played || proposal.contains(&position) && !contest.winners.is_empty());
            }
        }
        let sum = |positions: &[u32]| positions.iter().filter(|at| !pinned.contains(at)).map(|at| relevances[*at as usize]).sum::<f64>();
        let whole = sum(&Vec::from_iter(0..length as u32));
        prop_assert!((contest.cost(&relevances, &contest.winners) * whole - (whole - sum(&slate)).max(0.0)).abs() < 1e-9);
    }

    #[test]
    fn a_common_factor_of_all_relevances_changes_no_slate_and_no_cost(
        candidates in prop::collection::vec((-6.0..6.0f64, prop::option::of(0.001..50.0f64)), 1..30),
        (length, room, is_own) in (1..12usize, 0..12usize, any::<bool>()),
        exponent in -12.0..12.0f64,
    ) {
        let slate_and_cost = |factor: f64| {
            let relevances: Vec<f64> = candidates.iter().map(|(logarithm, _)| factor * logarithm.exp()).collect();
            let organic = Organic::new(SlateRule { length, is_own, ..SlateRule::default() }, &relevances);
            let outside = (0..).zip(&candidates).filter(|(at, _)| !organic.contains(*at, relevances[*at as usize]));
            let bids: Vec<Bid> = outside.filter_map(|(at, (_, score))| Some(bid(at, (*score)?))).collect();
            let contest = organic.contest(&relevances, &bids, room, |_| false);
            (organic.arrange(&contest, &relevances, &contest.winners), contest.cost(&relevances, &contest.winners))
        };
        let (slate, cost) = slate_and_cost(1.0);
        let (scaled_slate, scaled_cost) = slate_and_cost(10f64.powf(exponent));
        prop_assert_eq!(slate, scaled_slate);
        prop_assert!((cost - scaled_cost).abs() < 1e-9, "{cost} {scaled_cost}");
    }

    #[test]
    fn a_plain_sort_gives_the_same_slate_and_opt_ins_change_nothing_for_paid_campaigns(
        candidates in prop::collection::vec(candidate(), 1..30),
        length in 1..12usize,
        room in 0..12usize,
    ) {
        let relevances: Vec<f64> = candidates.iter().map(|(relevance, ..)| f64::from(*relevance)).collect();
        let organic = Organic::new(SlateRule { length, ..SlateRule::default() }, &relevances);
        let is_organic = |position: u32| organic.contains(position, relevances[position as usize]);
        let [paid, opt_ins]: [Vec<Bid>; 2] = [0, 1].map(|kind| {
            let outside = (0..).zip(&candidates).filter(|(position, _)| !is_organic(*position));
            outside.filter_map(|(position, (.., scores))| Some(bid(position, scores[kind]?))).collect()
        });
        let alone = organic.contest(&relevances, &paid, room, |position| candidates[position as usize].1[0]);
        let mut both = alone.clone();
        both.admit_opt_ins(&relevances, &opt_ins, room, |position| candidates[position as usize].1[1]);

        prop_assert!(both.winners.starts_with(&alone.winners));
        prop_assert!((0..relevances.len() as u32).all(|position| both.cutoff(position) == alone.cutoff(position)));
        let paid_cost = both.cost(&relevances, &both.winners) - both.opt_in_cost(&relevances, &both.winners);
        prop_assert!((paid_cost - alone.cost(&relevances, &alone.winners)).abs() < 1e-9);
        let with_opt_ins = organic.arrange(&both, &relevances, &both.winners);
        for position in organic.arrange(&alone, &relevances, &alone.winners) {
            let may_go = is_organic(position) && candidates[position as usize].1 == [false; 2];
            prop_assert!(may_go || with_opt_ins.contains(&position));
        }

        for (contest, has_opt_ins) in [(alone, false), (both, true)] {
            let mut slate = organic.arrange(&contest, &relevances, &contest.winners);
            prop_assert!(contest.winners.len() <= room && slate.len() == length.min(relevances.len()));
            prop_assert!((0.0..1.0).contains(&contest.cost(&relevances, &contest.winners)));
            let mut places = organic.slate().zip(&slate);
            prop_assert!(places.all(|((track, _), played)| track == *played || !slate.contains(&track)), "no track moves");
            let mut values = relevances.clone();
            for (position, _) in organic.slate() {
                let [is_protected, is_spared] = candidates[position as usize].1;
                let is_displaced_by_paid = contest.displaced_by_paid().any(|displaced| displaced == position);
                if is_protected || has_opt_ins && is_spared && !is_displaced_by_paid {
                    values[position as usize] = f64::INFINITY;
                }
            }
            for (position, score) in contest.winners.iter().map(|bid| (bid.candidate, bid.score)) {
                prop_assert!(slate.contains(&position));
                values[position as usize] *= 1.0 + score;
            }
            let mut sorted: Vec<u32> = (0..values.len() as u32).collect();
            sorted.sort_by_key(|position| rank(*position, values[*position as usize]));
            sorted.truncate(length);
            sorted.sort_unstable();
            slate.sort_unstable();
            prop_assert_eq!(sorted, slate);
        }
    }
}
