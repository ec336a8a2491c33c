//! Forecasts from seeded traffic, compared with what the real contest makes of later traffic.

use std::{collections::BTreeMap, sync::Arc};

use super::{counts::draw, *};
use crate::{
    day::{DAY_MS, HOUR_MS},
    guardrails::FrequencyLimit,
    listener_cost::Limits,
    merge::{Bid, chance},
    proto::{CountedRows, Counters, Spec, SurfaceOutcomes},
    slate::{Organic, SlateRule},
    token::{surface_hash, track_key},
    traffic::Shape,
};

const START_MS: u64 = 20_000 * DAY_MS;
const TRACKS: usize = 800;
const CANDIDATES: usize = 50;
const SLATE: SlateRule = SlateRule { length: 10, organic_depth: 0, is_own: false };
const STREAM_SHARE: f64 = 0.6;

type Change = fn(&mut Campaign);

/// Two nodes, and the traffic that they get.
struct World {
    now_ms: u64,
    draws: u64,
    /// The time between two requests.
    every_ms: u64,
    /// The standard deviation by which the logarithm of a track's popularity changes in a week.
    drift: f64,
    keys: Vec<u64>,
    popularity: Vec<f64>,
    stream_shares: Vec<f64>,
    listeners: u64,
    nodes: [ForecastCounts; 2],
}

impl World {
    fn new(every_ms: u64, drift: f64) -> Self {
        let mut world = Self {
            now_ms: START_MS,
            draws: 0,
            every_ms,
            drift,
            keys: (0..TRACKS).map(|track| track_key(format!("t{track}"))).collect(),
            popularity: (0..TRACKS).map(|track| (track as f64 + 30.0).powf(-0.7)).collect(),
            stream_shares: Vec::new(),
            listeners: 1 << 40,
            nodes: [ForecastCounts::new(10_000), ForecastCounts::new(10_000)],
        };
        world.stream_shares = (0..TRACKS).map(|_| STREAM_SHARE * (1.0 + 0.1 * world.normal())).collect();
        let outcomes = SurfaceOutcomes { offers: 1e4, claims: 1e4, streams: 6e3, skips: 4e3, ..Default::default() };
        world.nodes[0].add_outcomes(START_MS, &[(1, outcomes)]);
        world
    }

    /// A world whose 200 requests all have the first tracks with these relevances, and a slate of three.
    fn of_equal_requests(relevances: &[f64]) -> Self {
        let mut world = Self::new(20, 0.0);
        let rule = SlateRule { length: 3, ..SLATE };
        for _ in 0..200 {
            world.now_ms += world.every_ms;
            let seed = world.seed();
            let request = Request {
                now_ms: world.now_ms,
                seed,
                listener: seed,
                surface: "radio",
                slot: 1,
                market: *b"SE",
                tracks: &world.keys[..relevances.len()],
                relevances,
                typical_relevance: 1.0,
                organic: &Organic::new(rule, relevances),
                skipped: &[],
                room: rule.length,
            };
            let weight =
                request_weight(relevances.len(), world.nodes[0].thinning(), seed).expect("few requests all count");
            world.nodes[0].count(&request, weight, 1);
        }
        world
    }

    fn seed(&mut self) -> u64 {
        self.draws += 1;
        chance(self.draws, 7)
    }

    fn uniform(&mut self) -> f64 {
        draw(self.seed(), 0).into()
    }

    fn normal(&mut self) -> f64 {
        (0..12).map(|_| self.uniform()).sum::<f64>() - 6.0
    }

    /// Calls `serve` with the tracks and the relevances of each further request.
    fn requests(&mut self, count: u64, mut serve: impl FnMut(&mut Self, &[usize], &[f64])) {
        let mut cumulative: Vec<f64> = Vec::new();
        for number in 0..count {
            if number.is_multiple_of(100) {
                let deviation = self.drift * (100.0 * self.every_ms as f64 / (7 * DAY_MS) as f64).sqrt();
                let steps: Vec<f64> = (0..TRACKS).map(|_| (deviation * self.normal()).exp()).collect();
                self.popularity.iter_mut().zip(steps).for_each(|(popularity, step)| *popularity *= step);
                cumulative.clone_from(&self.popularity);
                (1..TRACKS).for_each(|track| cumulative[track] += cumulative[track - 1]);
            }
            self.now_ms += self.every_ms;
            let mut tracks: Vec<usize> = Vec::new();
            while tracks.len() < CANDIDATES {
                let drawn = self.uniform() * cumulative[TRACKS - 1];
                let track = cumulative.partition_point(|sum| *sum <= drawn).min(TRACKS - 1);
                if !tracks.contains(&track) {
                    tracks.push(track);
                }
            }
            let relevances: Vec<f64> = tracks.iter().map(|_| (0.4 * self.normal()).exp()).collect();
            serve(self, &tracks, &relevances);
        }
    }

    /// Counts requests. A quarter of them come from Germany, and the others from Sweden.
    fn count(&mut self, count: u64, rule: SlateRule) {
        let mut uncounted = [0u64; 2];
        self.requests(count, |world, tracks, relevances| {
            let node = world.seed() as usize % 2;
            let seed = world.seed();
            let listener = world.seed() % world.listeners;
            let keys: Vec<u64> = tracks.iter().map(|track| world.keys[*track]).collect();
            let request = Request {
                now_ms: world.now_ms,
                seed,
                listener,
                surface: "radio",
                slot: 1,
                market: if seed.is_multiple_of(4) { *b"DE" } else { *b"SE" },
                tracks: &keys,
                relevances,
                typical_relevance: 1.0,
                organic: &Organic::new(rule, relevances),
                skipped: &[],
                room: rule.length,
            };
            uncounted[node] += 1;
            if let Some(weight) = request_weight(keys.len(), world.nodes[node].thinning(), seed) {
                world.nodes[node].count(&request, weight, std::mem::take(&mut uncounted[node]));
            }
        });
    }

    /// A campaign without a goal, for the next requests.
    fn campaign(&self, tracks: impl IntoIterator<Item = usize>, requests: u64) -> Campaign {
        let spec = Spec {
            tracks: tracks.into_iter().map(|track| format!("t{track}")).collect(),
            end_ms: self.now_ms + requests * self.every_ms,
            budget_micros: 1 << 50,
            price_micros: 1_000,
            boost_cap: 0.3,
            expected_billable_share: 0.5,
            ..Spec::default()
        };
        Campaign::new(&spec, (0, Counters::default()), |_| true, Arc::new(Shape::flat()), self.now_ms)
    }

    fn market(&self, campaigns: Vec<Campaign>) -> Market {
        Market {
            now_ms: self.now_ms,
            question: Question::Booking,
            asked: campaigns.len(),
            campaigns,
            bystanders: Vec::new(),
            cost_limits: BTreeMap::new(),
            opt_in_ceilings: BTreeMap::new(),
            protects_rivals: true,
            week: Arc::new(Shape::flat()),
        }
    }

    fn evidence(&self) -> Evidence {
        let mut evidence = Evidence::default();
        for node in &self.nodes {
            let traffic = node.summary(self.now_ms, 20_000);
            let mut rows = CountedRows::default();
            node.rows(&self.keys, &mut rows);
            evidence.add_sources(traffic.clone());
            evidence.add_windows(traffic);
            evidence.add_rows(&rows, 0, usize::MAX);
        }
        evidence
    }

    /// The plays of each track and the mean listener cost, if the `promoted` tracks all have this boost.
    fn run(&mut self, count: u64, promoted: impl Fn(usize) -> bool, boost: f64) -> (Vec<f64>, f64) {
        let mut plays = vec![0.0f64; TRACKS];
        let mut cost = 0.0f64;
        self.requests(count, |world, tracks, relevances| {
            let organic = Organic::new(SLATE, relevances);
            let bids = (0..tracks.len() as u32)
                .filter(|at| promoted(tracks[*at as usize]) && !organic.contains(*at, relevances[*at as usize]))
                .map(|candidate| Bid { candidate, entry: 0, campaign: 0, score: boost, price_micros: 1, chance: 0 });
            let contest = organic.contest(relevances, &Vec::from_iter(bids), 10, |at| promoted(tracks[at as usize]));
            cost += contest.cost(relevances, &contest.winners) / count as f64;
            for track in contest.winners.iter().map(|winner| tracks[winner.candidate as usize]) {
                plays[track] += f64::from(world.uniform() < world.stream_shares[track]);
            }
        });
        (plays, cost)
    }
}

fn expected(prediction: &Prediction) -> f64 {
    prediction.supply.expect("there is enough traffic").expected
}

#[track_caller]
fn assert_near(value: f64, wanted: f64, tolerance: f64) {
    assert!((value - wanted).abs() <= tolerance * wanted, "{value} instead of {wanted}");
}

#[test]
fn about_four_of_five_intervals_hold_on_any_time_scale_and_under_drift() {
    let mut found = Vec::new();
    // Three minutes predict two, or three weeks predict two.
    for (every_ms, drift) in [(20, 0.0), (200_000, 0.0), (200_000, 0.15), (200_000, 0.3)] {
        let mut world = World::new(every_ms, drift);
        world.count(9_000, SLATE);
        let campaigns = (0..200).map(|number| world.campaign([4 * number], 6_000)).collect();
        let answer = predict(&world.evidence(), &world.market(campaigns));
        let (plays, _) = world.run(6_000, |track| track.is_multiple_of(4), 0.3);
        let holds = |(prediction, plays): &(&Prediction, &f64)| {
            prediction.supply.is_some_and(|supply| (supply.low..=supply.high).contains(*plays))
        };
        let held = answer.predictions.iter().zip(plays.iter().step_by(4)).filter(holds).count();
        found.push((
            every_ms,
            drift,
            held,
            answer.predictions.iter().map(expected).sum::<f64>() / plays.iter().sum::<f64>(),
        ));
    }
    let is_good =
        |(_, _, held, total): &(u64, f64, usize, f64)| (144..=176).contains(held) && (total - 1.0).abs() < 0.07;
    assert!(found.iter().all(is_good), "{found:?}");
}

#[test]
fn campaigns_and_opt_ins_get_what_the_limit_on_listener_cost_allows() {
    let mut world = World::new(20, 0.0);
    world.count(4_000, SLATE);
    let mut market = world.market(vec![world.campaign((0..TRACKS).step_by(4), 4_000)]);
    let evidence = world.evidence();
    let (plays, cost) = world.run(4_000, |track| track.is_multiple_of(4), 0.1);
    market.campaigns[0].bidder.is_opt_in = true;
    assert_eq!(expected(&predict(&evidence, &market).predictions[0]), 0.0, "opt-ins need a limit");
    market.cost_limits.insert(surface_hash("radio"), Limits::of_cost(cost));
    for is_opt_in in [true, false] {
        market.campaigns[0].bidder.is_opt_in = is_opt_in;
        let prediction = &predict(&evidence, &market).predictions[0];
        assert_eq!(prediction.limit, Limit::ListenerCost);
        assert_near(expected(prediction), plays.iter().sum(), 0.1);
    }

    // A paid campaign that uses up the limit leaves next to nothing to an opt-in, and loses to another campaign.
    let paid = world.campaign((1..TRACKS).step_by(4), 0).bidder;
    market.bystanders.push(Bystander {
        bidder: Bidder { start_ms: 0, end_ms: u64::MAX, ..paid },
        boost: 1.0,
        wins_per_ms: f64::INFINITY,
        protects: true,
    });
    let answer = predict(&evidence, &market);
    assert!(answer.bystander_loss > 0.2 * plays.iter().sum::<f64>(), "{}", answer.bystander_loss);
    market.campaigns[0].bidder.is_opt_in = true;
    assert!(expected(&predict(&evidence, &market).predictions[0]) < 0.25 * plays.iter().sum::<f64>());
}

#[test]
fn the_campaigns_of_one_sheet_displace_each_other_unless_rivals_are_protected() {
    let mut world = World::new(20, 0.0);
    world.count(4_000, SLATE);
    let mut market = world.market((0..TRACKS / 2).map(|number| world.campaign([2 * number], 4_000)).collect());
    let evidence = world.evidence();
    let [protected, unprotected] = [true, false].map(|protects_rivals| {
        market.protects_rivals = protects_rivals;
        predict(&evidence, &market).predictions.iter().map(expected).sum::<f64>()
    });
    assert!(unprotected > 1.2 * protected, "{unprotected} against {protected}");
}

#[test]
fn equal_requests_get_a_part_of_their_plays_if_each_of_them_would_exceed_the_displaced_share() {
    for relevance in [0.7, 0.75, 0.78, 0.79] {
        let world = World::of_equal_requests(&[1.0, 0.9, 0.8, relevance]);
        let mut market = world.market(vec![world.campaign([3], 200)]);
        let evidence = world.evidence();
        let unlimited = expected(&predict(&evidence, &market).predictions[0]);
        market.cost_limits.insert(surface_hash("radio"), Limits { cost: 0.2, displaced_share: 0.25 });
        let limited = expected(&predict(&evidence, &market).predictions[0]);
        // Each placement displaces a third of its slate, so three of four requests can have one.
        assert_near(limited, 0.75 * unlimited, 0.12);
    }
}

#[test]
fn a_dear_rival_that_wants_few_plays_takes_few_of_the_equal_requests() {
    for relevance in [0.62, 0.66, 0.7, 0.74] {
        let world = World::of_equal_requests(&[1.0, 0.9, 0.8, 0.78, relevance]);
        let mut market = world.market(vec![world.campaign([3], 100_000)]);
        let evidence = world.evidence();
        market.cost_limits.insert(surface_hash("radio"), Limits { cost: 0.2, displaced_share: 0.25 });
        let alone = expected(&predict(&evidence, &market).predictions[0]);
        let mut rival = Campaign { goal_plays: 5.0, ..world.campaign([4], 100_000) };
        rival.bidder.price_micros *= 50;
        let wins_per_ms = 10.0 / (100_000 * world.every_ms) as f64;
        let bystander = Bystander { bidder: rival.bidder.clone(), boost: 1.0, wins_per_ms, protects: false };
        let with_bystander = Market { bystanders: vec![bystander], ..market.clone() };
        market.campaigns.push(rival);
        let beside = [market, with_bystander].map(|market| expected(&predict(&evidence, &market).predictions[0]));
        assert!(
            alone > 1_000.0 && beside.iter().all(|plays| *plays > 0.5 * alone),
            "{relevance}: {beside:?} of {alone}"
        );
    }
}

#[test]
fn a_boost_cap_is_not_named_as_the_limit_while_the_ceiling_is_lower() {
    let mut world = World::new(20, 0.0);
    world.count(4_000, SLATE);
    let mut market = world.market(vec![world.campaign((0..TRACKS).step_by(4), 4_000)]);
    let evidence = world.evidence();
    market.campaigns[0].bidder.boost_cap = 0.05;
    assert_eq!(predict(&evidence, &market).predictions[0].limit, Limit::BoostCap);
    let (_, cost) = world.run(4_000, |track| track.is_multiple_of(4), 0.038);
    market.cost_limits.insert(surface_hash("radio"), Limits::of_cost(cost));
    assert_eq!(predict(&evidence, &market).predictions[0].limit, Limit::ListenerCost);
}

#[test]
fn each_restriction_takes_its_share_and_is_named() {
    let mut world = World::new(20, 0.0);
    world.listeners = 50;
    world.count(4_000, SLATE);
    let evidence = world.evidence();
    let usual = world.campaign(0..10, 4_000);
    let forecast = |change: Change| {
        let mut campaign = usual.clone();
        change(&mut campaign);
        predict(&evidence, &world.market(vec![campaign])).predictions.remove(0)
    };
    let all = expected(&forecast(|_| {}));
    let cases: [(Change, Limit, f64); 10] = [
        (|_| {}, Limit::Traffic, all),
        (|it| it.goal_plays = 100.0, Limit::Budget, all),
        (|it| it.capped_plays = 100.0, Limit::DailyCap, 100.0),
        (|it| it.bidder.markets = vec![market_code(*b"DE")], Limit::Markets, all / 4.0),
        (|it| it.bidder.surfaces = vec![surface_hash("raido")], Limit::Surfaces, 0.0),
        (|it| it.bidder.boost_cap = 0.05, Limit::BoostCap, all / 6.0),
        (|it| it.bidder.relevance_floor = 50.0, Limit::RelevanceFloor, 0.0),
        (|it| it.frequency = FrequencyLimit { cap: 2, window_ms: HOUR_MS }, Limit::FrequencyCap, 100.0 * STREAM_SHARE),
        (|it| it.excluded = it.bidder.tracks.split_off(2), Limit::Blocked, all / 4.6),
        (|it| it.bidder.end_ms = 0, Limit::NotRunning, 0.0),
    ];
    let found = cases.map(|(change, limit, plays)| (forecast(change), limit, plays));
    let found = found.map(|(prediction, limit, plays)| (prediction.limit, limit, expected(&prediction), plays));
    let is_right =
        |(named, limit, got, plays): &(Limit, Limit, f64, f64)| named == limit && (got - plays).abs() <= plays / 4.0;
    assert!(found.iter().all(is_right), "{found:?}");

    let new = forecast(|it| it.bidder.tracks = vec![1]);
    assert_eq!((new.limit, new.supply, new.tracks[0].is_seen), (Limit::TooLittleTraffic, None, false));
    let like = forecast(|it| (it.like, it.bidder.tracks) = (Some(it.bidder.tracks[0]), vec![1]));
    let older = forecast(|it| it.bidder.tracks.truncate(1));
    assert_near(expected(&like), expected(&older), 0.01);
    assert!(like.deliverable_plays < 0.8 * older.deliverable_plays, "a comparison is less certain");
}

#[test]
fn a_higher_price_takes_a_rivals_plays_and_a_lower_one_gets_the_rest() {
    let mut world = World::new(20, 0.0);
    world.count(4_000, SLATE);
    let evidence = world.evidence();
    let usual = world.campaign(0..3, 4_000);
    let all = expected(&predict(&evidence, &world.market(vec![usual.clone()])).predictions[0]);
    // The rival's goal and whether it is replaced, the new price, the new campaign's plays, and the rival's loss.
    for (goal, is_replaced, price_micros, plays, loss) in [
        (0.4, false, 2_000, 1.0, 0.4),
        (0.4, false, 500, 0.6, 0.0),
        (0.3, false, 1_000, 0.7, 0.0),
        (9.0, false, 1_000, 0.5, 0.5),
        (0.4, true, 500, 1.0, 0.0),
    ] {
        let new = Campaign { bidder: Bidder { price_micros, ..usual.bidder.clone() }, ..usual.clone() };
        let rival = Campaign { goal_plays: goal * all, is_replaced, ..usual.clone() };
        let answer = predict(&evidence, &Market { asked: 1, ..world.market(vec![new, rival]) });
        let found = (expected(&answer.predictions[0]) / all, answer.losses[0] / all);
        assert!((found.0 - plays).abs() < 0.05 && (found.1 - loss).abs() < 0.05, "{found:?} at {price_micros}");
    }
}

/// Nodes that share a traffic of equal requests.
struct Nodes {
    now_ms: u64,
    every_ms: u64,
    week: Shape,
    /// The traffic of this moment, as a multiple of what the week expects.
    surge: f64,
    due: f64,
    sent: usize,
    counts: Vec<ForecastCounts>,
}

impl Nodes {
    /// Three nodes that have counted for this long. A day has a fifth of its traffic in its first half.
    fn after(age_ms: u64) -> Self {
        let weights = std::array::from_fn(|hour| if hour % 24 < 12 { 1.0 } else { 4.0 });
        let mut nodes = Self {
            now_ms: START_MS,
            every_ms: (age_ms / 4_000).min(60_000),
            week: if age_ms < DAY_MS { Shape::flat() } else { Shape::from_weights(&weights) },
            surge: 1.0,
            due: 0.0,
            sent: 0,
            counts: (0..3).map(|_| ForecastCounts::new(10_000)).collect(),
        };
        nodes.serve(age_ms);
        nodes
    }

    /// Sends the requests of this time to the nodes in turn.
    fn serve(&mut self, length_ms: u64) {
        let relevances = [1.0, 0.9];
        let organic = Organic::new(SlateRule { length: 1, ..SLATE }, &relevances);
        for _ in 0..length_ms / self.every_ms {
            self.due += self.surge * self.week.mass(self.now_ms, self.now_ms + self.every_ms) / self.every_ms as f64;
            self.now_ms += self.every_ms;
            while (self.sent as f64) < self.due {
                self.sent += 1;
                let seed = chance(self.sent as u64, 7);
                let request = Request {
                    now_ms: self.now_ms,
                    seed,
                    listener: seed,
                    surface: "radio",
                    slot: 1,
                    market: *b"SE",
                    tracks: &[1, 2],
                    relevances: &relevances,
                    typical_relevance: 1.0,
                    organic: &organic,
                    skipped: &[],
                    room: 1,
                };
                let node = self.sent % self.counts.len();
                self.counts[node].count(&request, 1.0, 1);
            }
        }
    }

    fn add(&mut self) {
        self.counts.push(ForecastCounts::new(10_000));
    }

    fn decommission(&mut self) {
        let leaving = self.counts.remove(1);
        self.counts[0].absorb(leaving);
    }

    /// The forecast of the next week's requests, as a multiple of the true number.
    fn forecast(&self) -> f64 {
        let mut evidence = Evidence::default();
        for counts in &self.counts {
            evidence.add_windows(counts.summary(self.now_ms, 0));
        }
        let history = evidence.history(self.now_ms, &self.week);
        let week = history.period(&self.week, self.now_ms, self.now_ms + 7 * DAY_MS);
        history.requests(&week) * self.every_ms as f64 / (7 * DAY_MS) as f64
    }
}

#[test]
fn adding_removing_or_replacing_a_node_leaves_the_forecast_as_it_was() {
    let mut wrong = Vec::new();
    for age_ms in [40_000, 3 * HOUR_MS, 40 * HOUR_MS, 12 * DAY_MS] {
        for (case, adds, removes) in [("add", true, false), ("remove", false, true), ("replace", true, true)] {
            let mut nodes = Nodes::after(age_ms);
            if adds {
                nodes.add();
                nodes.serve(age_ms / 100);
            }
            if removes {
                nodes.decommission();
            }
            for part in [1_000, 100, 10, 4, 2, 1] {
                nodes.serve(age_ms / part);
                let forecast = nodes.forecast();
                if (forecast - 1.0).abs() > 0.03 {
                    wrong.push(format!("{case} at {age_ms} ms, after a further 1/{part} of that: {forecast:.3}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_new_node_stands_for_a_lost_one_but_a_busy_hour_is_not_taken_for_a_loss() {
    let mut nodes = Nodes::after(4 * DAY_MS);
    nodes.counts[2] = ForecastCounts::new(10_000);
    nodes.serve(DAY_MS);
    assert_near(nodes.forecast(), 1.0, 0.03);

    let mut nodes = Nodes::after(4 * DAY_MS);
    nodes.add();
    nodes.decommission();
    nodes.surge = 1.4;
    nodes.serve(2 * HOUR_MS);
    assert_near(nodes.forecast(), 1.0, 0.03);
}

#[test]
fn a_sudden_hit_is_forecast_from_its_latest_traffic() {
    let mut world = World::new(200_000, 0.0);
    world.count(7_000, SLATE);
    world.popularity[700] *= 10.0;
    world.count(1_800, SLATE);
    let answer = predict(&world.evidence(), &world.market(vec![world.campaign([700], 4_000)]));
    let (plays, _) = world.run(4_000, |track| track == 700, 0.3);
    assert_near(expected(&answer.predictions[0]), plays[700], 0.35);
}

#[test]
fn the_interval_of_a_track_that_has_just_come_out_allows_for_its_unknown_start() {
    let mut world = World::new(200_000, 0.0);
    world.popularity[0] = 0.0;
    // The current window then has the last 700 requests or so.
    world.count(3_000, SLATE);
    while world.nodes[0].stored().windows[2].samples > 20 {
        world.count(10, SLATE);
    }
    world.count(350, SLATE);
    world.popularity[0] = world.popularity[1];
    world.count(350, SLATE);
    let answer = predict(&world.evidence(), &world.market(vec![world.campaign([0], 4_000)]));
    let supply = answer.predictions[0].supply.expect("is known");
    let (plays, _) = world.run(4_000, |track| track == 0, 0.3);
    assert!(
        (supply.low..supply.high).contains(&plays[0]) && supply.high > 3.0 * supply.low,
        "{supply:?}, {}",
        plays[0]
    );
}

#[test]
fn after_a_year_of_one_off_tracks_a_full_table_has_the_tracks_that_are_frequent_now() {
    let mut counts = ForecastCounts::new(2_048);
    let relevances = [1.0; 40];
    let organic = Organic::default();
    let frequent = |quarter: u64, number: u64| chance(quarter, number % 300);
    let requests: u64 = 365 * 48;
    for number in 0..requests {
        let track =
            |at: u64| if at < 20 { frequent(4 * number / requests, 20 * number + at) } else { chance(!number, at) };
        let rare_surface = number.to_string();
        let request = Request {
            now_ms: START_MS + number * HOUR_MS / 2,
            seed: chance(number, 1 << 40),
            listener: number,
            surface: if number.is_multiple_of(50) { &rare_surface } else { "radio" },
            slot: 1,
            market: *b"SE",
            tracks: &Vec::from_iter((0..40).map(track)),
            relevances: &relevances,
            typical_relevance: 1.0,
            organic: &organic,
            skipped: &[],
            room: 1,
        };
        counts.count(&request, 1.0, 1);
    }
    assert_eq!(counts.row_count(), 2_048);
    assert!(counts.stored().sources.len() <= 128 && (0.1..0.5).contains(&counts.fill()), "{}", counts.fill());

    let mut restored = ForecastCounts::restore(counts.stored(), 2_048, START_MS).expect("has this form");
    (0..PARTS).for_each(|part| restored.restore_rows(&counts.stored_rows(part)));
    let [rows, restored_rows] = [counts, restored].map(|counts| {
        let mut rows = CountedRows::default();
        counts.rows(&Vec::from_iter((0..300).map(|number| frequent(3, number))), &mut rows);
        rows
    });
    assert_eq!(rows, restored_rows);
    let useful = rows.rows.as_chunks::<{ ROW_BYTES }>().0.iter().filter(|row| row::Row::read(row).weight() > 20.0);
    assert_eq!(useful.count(), 300);
}

#[test]
fn a_rival_has_no_loss_while_there_is_too_little_traffic_to_tell_the_plays() {
    let mut world = World::new(20, 0.0);
    let mut glimpsed = 0;
    world.count(200, SLATE);
    let evidence = world.evidence();
    for track in (0..TRACKS).step_by(8) {
        let rival = world.campaign([track], 4_000);
        let new = Campaign { bidder: Bidder { price_micros: 2_000, ..rival.bidder.clone() }, ..rival.clone() };
        let answer = predict(&evidence, &Market { asked: 1, ..world.market(vec![new, rival]) });
        if answer.predictions[0].limit == Limit::TooLittleTraffic {
            glimpsed += usize::from(answer.predictions[0].tracks[0].is_seen);
            assert_eq!(answer.losses.iter().sum::<f64>(), 0.0, "track {track}");
        }
    }
    assert!(glimpsed >= 10, "only {glimpsed} tracks have a few samples");
}

#[test]
fn a_busy_node_counts_a_bounded_number_of_candidates_in_each_second() {
    let world = World::new(1, 0.0);
    let relevances = [1.0; CANDIDATES];
    let organic = Organic::new(SLATE, &relevances);
    let mut counts = ForecastCounts::new(10_000);
    let mut requests = 0;
    let mut counted = 0;
    let mut weights = 0.0;
    // 10,000 requests come in each of 60 seconds, and the last 20 seconds are judged.
    for number in 0..600_000 {
        let seed = chance(number, 1);
        requests += 1;
        let Some(weight) = request_weight(CANDIDATES, counts.thinning(), seed) else { continue };
        let request = Request {
            now_ms: START_MS + number / 10,
            seed,
            listener: seed,
            surface: "radio",
            slot: 1,
            market: *b"SE",
            tracks: &world.keys[..CANDIDATES],
            relevances: &relevances,
            typical_relevance: 1.0,
            organic: &organic,
            skipped: &[],
            room: 1,
        };
        counts.count(&request, weight, std::mem::take(&mut requests));
        if number >= 400_000 {
            counted += CANDIDATES;
            weights += weight;
        }
    }
    assert!((3_500..4_500).contains(&(counted / 20)), "{counted}");
    assert!((weights / 200_000.0 - 1.0).abs() < 0.06, "{weights}");
}

#[test]
fn labels_that_book_their_suggestions_in_turn_all_get_them_until_the_surface_is_sold_out() {
    let mut world = World::new(20, 0.0);
    world.count(4_000, SLATE);
    let evidence = world.evidence();
    let mut market = world.market(Vec::new());
    market.cost_limits.insert(surface_hash("radio"), Limits { cost: 0.01, displaced_share: 0.25 });
    market.asked = 1;
    let mut sold_out = 0;
    for label in 0..16 {
        market.campaigns.insert(0, world.campaign((label..TRACKS).step_by(20), 4_000));
        let prediction = predict(&evidence, &market).predictions.remove(0);
        market.campaigns[0].goal_plays = 0.8 * prediction.deliverable_plays;
        if !prediction.sold_out.is_empty() {
            assert_eq!((prediction.deliverable_plays, &prediction.sold_out[..]), (0.0, &["radio".to_owned()][..]));
            assert!(expected(&prediction) > 100.0, "a label that books anyway is told what to expect");
            market.campaigns.remove(0);
            sold_out += 1;
        }
    }
    assert!((1..=10).contains(&sold_out), "{sold_out} labels were turned away");

    // An edit keeps its promise on a surface that is sold out, and is offered no more.
    let booked = Campaign { is_replaced: true, ..market.campaigns[0].clone() };
    let mut edit = market.clone();
    edit.campaigns[0].booked_plays = booked.goal_plays;
    edit.campaigns[0].goal_plays *= 2.0;
    edit.campaigns.push(booked);
    assert_eq!(predict(&evidence, &edit).predictions[0].deliverable_plays, edit.campaigns[0].booked_plays.floor());

    let all = Market { question: Question::Outlook, asked: market.campaigns.len(), ..market };
    for (campaign, prediction) in all.campaigns.iter().zip(predict(&evidence, &all).predictions) {
        assert!(expected(&prediction) >= campaign.goal_plays, "{prediction:?} of {}", campaign.goal_plays);
    }
}

#[test]
fn a_surface_is_sold_out_only_while_the_booked_campaigns_run() {
    let mut world = World::new(20, 0.0);
    world.count(4_000, SLATE);
    let evidence = world.evidence();
    let mut market = world.market(vec![world.campaign((0..TRACKS).step_by(20), 4_000)]);
    market.cost_limits.insert(surface_hash("radio"), Limits { cost: 0.01, displaced_share: 0.25 });
    let booked = Bidder { end_ms: world.now_ms + HOUR_MS, ..world.campaign((1..TRACKS).step_by(2), 0).bidder };
    market.bystanders.push(Bystander { bidder: booked, boost: 1.0, wins_per_ms: f64::INFINITY, protects: true });
    for (start_ms, length_ms, is_sold_out) in [
        (0, HOUR_MS, true),
        (2 * HOUR_MS, HOUR_MS, false),
        (2 * DAY_MS, HOUR_MS, false),
        (50 * DAY_MS, 7 * DAY_MS, false),
        (0, 30 * DAY_MS, false),
    ] {
        let flight = &mut market.campaigns[0].bidder;
        flight.start_ms = world.now_ms + start_ms;
        flight.end_ms = flight.start_ms + length_ms;
        let prediction = predict(&evidence, &market).predictions.remove(0);
        let seen = format!("{length_ms} ms after {start_ms} ms: {} plays", prediction.deliverable_plays);
        assert_eq!(!prediction.sold_out.is_empty(), is_sold_out, "{seen}");
        assert_eq!(prediction.deliverable_plays == 0.0, is_sold_out, "{seen}");
        assert!(prediction.deliverable_plays <= prediction.supply.unwrap().low, "{seen}");
    }
}

#[test]
fn a_suggestion_leaves_a_cheaper_rival_what_it_has_booked() {
    let mut world = World::new(20, 0.0);
    world.count(4_000, SLATE);
    let evidence = world.evidence();
    let usual = world.campaign(0..3, 4_000);
    let alone = predict(&evidence, &world.market(vec![usual.clone()])).predictions.remove(0);
    let dear = Campaign { bidder: Bidder { price_micros: 2_000, ..usual.bidder.clone() }, ..usual.clone() };
    let rival = Campaign { goal_plays: 0.4 * expected(&alone), ..usual };
    let answer = predict(&evidence, &Market { asked: 1, ..world.market(vec![dear, rival]) });
    assert_near(answer.predictions[0].deliverable_plays, 0.6 * alone.deliverable_plays, 0.1);
}

#[test]
fn a_suggested_track_gets_what_a_campaign_with_only_that_track_would_get() {
    let mut world = World::new(20, 0.0);
    world.listeners = 50;
    world.count(4_000, SLATE);
    let evidence = world.evidence();
    let plays_of_first = |tracks: usize, question: Question, cap: u32, cost_limit: f64| {
        let frequency = FrequencyLimit { cap, window_ms: DAY_MS };
        let campaign = Campaign { frequency, ..world.campaign(0..tracks, 40_000) };
        let cost_limits = BTreeMap::from([(surface_hash("radio"), Limits::of_cost(cost_limit))]);
        let market = Market { question, cost_limits, ..world.market(vec![campaign]) };
        predict(&evidence, &market).predictions[0].tracks[0].plays
    };
    let unlimited = plays_of_first(100, Question::Suggestion, 0, 1.0);
    for (cap, cost_limit) in [(1, 1.0), (0, 0.000_05)] {
        let suggested = plays_of_first(100, Question::Suggestion, cap, cost_limit);
        assert_near(suggested, plays_of_first(1, Question::Booking, cap, cost_limit), 0.1);
        assert!(suggested < 0.7 * unlimited, "{suggested} of {unlimited} under {cap} and {cost_limit}");
    }
}
