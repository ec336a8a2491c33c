use proptest::prelude::*;

use super::*;
use crate::{
    book::Book,
    limits::{ALLOWANCE_LIFE_MAX_MS, ALLOWANCE_TOKENS_MAX, MICROS_MAX, TIME_MAX_MS},
    proto::{
        CloseExpired, Command, Create, GrantStatus, Kind, OptIn, Outcome, Reply, SetState, Settle, Spec, State, Tick,
        Update, command,
    },
};

const HOUR_MS: u64 = 3_600_000;
const START_MS: u64 = 1_000 * HOUR_MS;
const END_MS: u64 = START_MS + 24 * HOUR_MS;
const PRICE_MICROS: u64 = 10;
const LEADER: Holder = Holder { node_id: 1, boot_id: 1, cell_epoch: 1 };
const FOLLOWER: Holder = Holder { node_id: 2, boot_id: 1, cell_epoch: 1 };

/// A book with one campaign, and that campaign's controller.
struct Stage {
    book: Book,
    controller: Controller,
}

impl Stage {
    /// The budget pays for this many `deliveries`, and the controller starts at `now_ms`.
    fn new(deliveries: u64, now_ms: u64) -> Self {
        Self::with(deliveries, now_ms, |_| {})
    }

    fn with(deliveries: u64, now_ms: u64, change: fn(&mut Spec)) -> Self {
        let mut spec = Spec {
            name: "c".into(),
            tracks: vec!["t".into()],
            start_ms: START_MS,
            end_ms: END_MS,
            budget_micros: deliveries * PRICE_MICROS,
            price_micros: PRICE_MICROS,
            billable: Kind::Stream.into(),
            min_stream_ms: 30_000,
            hold_ms: 300_000,
            boost_cap: 1.0,
            expected_billable_share: 0.5,
            ..Spec::default()
        };
        change(&mut spec);
        let mut book = Book::new();
        book.apply(&Command { kind: Some(command::Kind::Create(Create { spec: Some(spec), ..Create::default() })) });
        let campaign = book.campaigns().next().expect("it was created");
        let pacer = restore_pacer(campaign, Arc::new(Shape::flat()));
        let controller = Controller::new(at(now_ms), campaign, pacer, LEADER, ALLOWANCE_LIFE_MAX_MS);
        Self { book, controller }
    }

    fn campaign(&self) -> &CampaignState {
        self.book.campaigns().next().expect("it stays")
    }

    fn apply(&mut self, kind: command::Kind) -> Reply {
        self.book.apply(&Command { kind: Some(kind) })
    }

    fn step(&mut self, now_ms: u64, seen: &Observation) -> Decision {
        let time = StepTime { shard_time_ms: self.book.shard_time_ms(), ..at(now_ms) };
        self.controller.step(time, self.book.campaigns().next().expect("it stays"), seen)
    }

    /// Applies a decision's grants and checkpoint, as the shard's supervisor would.
    fn commit(&mut self, now_ms: u64, decision: &Decision) -> Reply {
        let grants = decision.grants.clone();
        let checkpoints = Vec::from_iter(decision.checkpoint.clone());
        self.controller.entry_done();
        self.apply(command::Kind::Tick(Tick {
            now_ms,
            grants,
            checkpoints,
            ahead_ms: GRANT_AHEAD_MS,
            ..Tick::default()
        }))
    }
}

fn at(now_ms: u64) -> StepTime {
    StepTime { now_ms, shard_time_ms: 0, today: None }
}

fn traffic(opportunities: u64) -> StepInput {
    let value_sum = opportunities as f64;
    let price_sum_micros = (opportunities * PRICE_MICROS) as f64;
    StepInput { opportunities, value_sum, price_sum_micros, ratios: [0.1; _], ..StepInput::default() }
}

/// A cell without an allowance that saw this many opportunities.
fn empty_cell(opportunities: u64) -> Observation {
    Observation { traffic: traffic(opportunities), runs_out: true, ..Observation::default() }
}

/// A cell with an allowance that saw this many opportunities.
fn stocked_cell(opportunities: u64, issue_until_ms: u64, runs_out: bool) -> Observation {
    let allowance = OwnAllowance { current: Current { number: 1, issued: 0 }, issue_until_ms, is_sealed: false };
    Observation { allowance: Some(allowance), runs_out, ..empty_cell(opportunities) }
}

fn request(holder: Holder, opportunities: u64) -> TrafficUpdate {
    TrafficUpdate { holder, current: None, newest: (0, 0), runs_out: true, seen: traffic(opportunities) }
}

#[test]
fn the_allowance_of_a_lost_leader_does_not_pause_the_campaign() {
    let mut stage =
        Stage::with(250_000, START_MS, |spec| (spec.end_ms, spec.hold_ms) = (START_MS + 2 * HOUR_MS, HOUR_MS));
    let decision = stage.step(START_MS, &empty_cell(5));
    stage.commit(START_MS, &decision);
    assert!(decision.grants[0].n > 25_000, "{decision:?}");

    let now_ms = START_MS + 10_000;
    let pacer = restore_pacer(stage.campaign(), Arc::new(Shape::flat()));
    let (taken_over, _) = take_over(now_ms, stage.campaign(), None, pacer.clone(), FOLLOWER, ALLOWANCE_LIFE_MAX_MS);
    stage.controller = Controller::new(at(now_ms), stage.campaign(), pacer, FOLLOWER, ALLOWANCE_LIFE_MAX_MS);
    for weights in [taken_over, stage.step(now_ms, &empty_cell(5)).weights] {
        assert!(weights.throttle.credit > 1_000.0, "{weights:?}");
    }
}

fn opt_in() -> Stage {
    Stage::with(0, START_MS, |spec| {
        (spec.opt_in, spec.counts_plays) = (Some(OptIn::default()), true);
        (spec.end_ms, spec.budget_micros, spec.price_micros) = (TIME_MAX_MS, MICROS_MAX, 1);
    })
}

#[test]
fn a_quiet_opt_in_has_no_plan_and_one_small_allowance_an_hour_on_its_leader() {
    let mut stage = opt_in();
    let decision = stage.step(START_MS, &Observation { reports: vec![request(FOLLOWER, 5)], ..empty_cell(5) });
    let [grant] = decision.grants[..] else { panic!("{decision:?}") };
    assert_eq!((grant.n, grant.issue_until_ms, &decision.guidance.refused[..]), (8, START_MS + HOUR_MS, &[2][..]));
    assert_eq!((decision.weights.throttle, decision.guidance.token_throttle), (Throttle::OPEN, Throttle::OPEN));
    let status = decision.status.expect("it is due");
    assert_eq!((status.mu, status.diagnosis.explanation, status.hindrances), (0.0, None, Hindrances::default()));
    assert_eq!(stage.controller.pacer.planned_micros(START_MS + 400 * DAY_MS), 0);
}

#[test]
fn the_allowances_of_an_opt_in_grow_with_its_takes_and_its_next_actor_continues() {
    let mut stage = opt_in();
    let mut now_ms = START_MS;
    let mut sizes = vec![0];
    for _ in 0..8 {
        let takes = u64::from(sizes[sizes.len() - 1]);
        let seen = StepInput { takes, floor_due: takes as f64 + 1.0, ..traffic(100) };
        let decision = stage.step(now_ms, &Observation { traffic: seen, ..empty_cell(0) });
        sizes.push(decision.grants[0].n);
        stage.commit(now_ms, &decision);
        now_ms += 200;
    }
    assert!(sizes.windows(2).all(|pair| pair[1] >= 2 * pair[0]) && sizes[8] > 10_000, "{sizes:?}");

    let weights = stage.controller.pacer.weights();
    let checkpoint = stage.controller.checkpoint(now_ms);
    let settings = Settings::from(stage.campaign());
    let next = Pacer::restore(settings, Arc::new(Shape::flat()), &checkpoint.control.expect("has one"));
    assert!(
        weights.floor_factor > 1.0
            && Weights { protection_credit: weights.protection_credit, ..next.weights() } == weights,
        "{weights:?}"
    );
    assert_eq!(next.pace_share_tokens(1), stage.controller.pacer.pace_share_tokens(1));
    stage.controller.entry_done();
    assert_eq!(stage.step(now_ms + DAY_MS, &empty_cell(1)).grants[0].n, 8);
}

#[test]
fn the_first_step_grants_seals_and_wakes_as_the_table_says() {
    let now_ms = START_MS + HOUR_MS;
    let later_ms = now_ms + 9_000;
    let soon_ms = START_MS - GRANT_AHEAD_MS;
    let early_ms = START_MS - GRANT_AHEAD_MS - 1;
    let mut sealed = stocked_cell(1, later_ms, false);
    sealed.allowance.as_mut().expect("it has one").is_sealed = true;
    for (case, now_ms, seen, grants, seal, wake_ms) in [
        ("traffic and no allowance", now_ms, empty_cell(1), 1, false, now_ms + IDLE_MS),
        ("no traffic", now_ms, empty_cell(0), 0, false, now_ms + IDLE_MS),
        ("enough tokens", now_ms, stocked_cell(1, later_ms, false), 0, false, later_ms + 1),
        ("tokens run out", now_ms, stocked_cell(1, later_ms, true), 1, false, later_ms + 1),
        ("tokens run out without traffic", now_ms, stocked_cell(0, later_ms, true), 0, false, later_ms + 1),
        ("the last moment of an allowance", now_ms, stocked_cell(0, now_ms, true), 0, false, now_ms + 1),
        ("expired", now_ms, stocked_cell(0, now_ms - 1, true), 0, true, now_ms + IDLE_MS),
        ("expired with traffic", now_ms, stocked_cell(1, now_ms - 1, true), 1, true, now_ms + IDLE_MS),
        ("sealed", now_ms, sealed, 1, true, now_ms + IDLE_MS),
        ("the flight starts soon", soon_ms, empty_cell(0), 1, false, soon_ms + IDLE_MS),
        ("the flight starts later", early_ms, empty_cell(0), 0, false, early_ms + IDLE_MS),
        ("the flight is over", END_MS, empty_cell(1), 0, false, END_MS + IDLE_MS),
    ] {
        let decision = Stage::new(1_000_000, now_ms).step(now_ms, &seen);
        let got = (decision.grants.len(), decision.seal, decision.wake_ms, decision.idle);
        assert_eq!(got, (grants, seal, wake_ms, false), "{case}");
    }
}

#[test]
fn no_grant_is_requested_while_one_is_in_flight_or_the_campaign_is_paused() {
    let mut stage = Stage::new(1_000_000, START_MS);
    assert_eq!(stage.step(START_MS, &empty_cell(1)).grants.len(), 1);
    assert_eq!(stage.step(START_MS + 100, &empty_cell(1)).grants, []);
    stage.controller.entry_done();
    assert_eq!(stage.step(START_MS + 200, &empty_cell(1)).grants.len(), 1, "the first entry has failed");
    stage.controller.entry_done();
    stage.apply(command::Kind::SetState(SetState {
        name: "c".into(),
        state: State::Paused.into(),
        ..SetState::default()
    }));
    assert_eq!(stage.step(START_MS + 300, &empty_cell(1)).grants, []);
}

#[test]
fn an_actor_without_traffic_becomes_idle_once_it_holds_no_allowance() {
    let idle_ms = START_MS + IDLE_MS;
    for (now_ms, seen, idle) in [
        (idle_ms - 1, empty_cell(0), false),
        (idle_ms, empty_cell(0), true),
        (idle_ms, empty_cell(1), false),
        (idle_ms, stocked_cell(0, idle_ms, false), false),
        (idle_ms, stocked_cell(0, idle_ms - 1, false), true),
    ] {
        assert_eq!(Stage::new(1_000, START_MS).step(now_ms, &seen).idle, idle, "{now_ms} {seen:?}");
    }
}

#[test]
fn rare_traffic_keeps_the_actor_and_a_small_standby_allowance_for_ten_gaps() {
    const GAP_MS: u64 = 600_000;
    let mut stage = Stage::new(1_000_000, START_MS);
    for now_ms in [START_MS, START_MS + GAP_MS] {
        assert!(stage.step(now_ms, &empty_cell(1)).grants[0].n > STANDBY_TOKENS);
        stage.controller.entry_done();
    }
    let standby = stage.step(START_MS + 10 * GAP_MS, &empty_cell(0));
    assert_eq!((standby.grants[0].n, standby.idle), (STANDBY_TOKENS, false));
    assert!(standby.wake_ms.abs_diff(START_MS + 11 * GAP_MS) <= 1, "{}", standby.wake_ms);
    stage.controller.entry_done();
    let over = stage.step(standby.wake_ms, &empty_cell(0));
    assert_eq!((over.grants.len(), over.idle), (0, true));
}

#[test]
fn checkpoints_come_early_at_first_and_then_by_the_amount_of_traffic() {
    let mut stage = Stage::new(1_000_000, START_MS);
    let first_ms = FIRST_CHECKPOINT_MS;
    let second_ms = first_ms + CHECKPOINT_EVERY_MS;
    for (after_ms, opportunities, expected) in [
        (first_ms - 1, FIRST_CHECKPOINT_OPPORTUNITIES, false),
        (first_ms, 1, true),
        (second_ms - 1, CHECKPOINT_OPPORTUNITIES, false),
        (second_ms, 1, true),
        (second_ms + CHECKPOINT_MAX_MS - 1, 1, false),
        (second_ms + CHECKPOINT_MAX_MS, 0, false),
        (second_ms + CHECKPOINT_MAX_MS, 1, true),
    ] {
        let decision = stage.step(START_MS + after_ms, &stocked_cell(opportunities, END_MS, false));
        assert_eq!(decision.checkpoint.is_some(), expected, "after {after_ms} ms");
        stage.commit(START_MS + after_ms, &decision);
    }
    assert_eq!(stage.controller.final_checkpoint(END_MS), None, "nothing new was learned");
    stage.step(START_MS + second_ms + CHECKPOINT_MAX_MS + 1, &empty_cell(1));
    assert!(stage.controller.final_checkpoint(END_MS).is_some());
}

#[test]
fn a_campaign_that_loses_every_candidate_stores_why() {
    let mut stage = Stage::new(1_000_000, START_MS);
    let mut seen = empty_cell(0);
    seen.traffic.lost[LostReason::RelevanceFloor] = 50;
    for second in 1..=5 {
        stage.step(START_MS + second * 1_000, &seen);
    }
    let control = stage.controller.final_checkpoint(END_MS).and_then(|checkpoint| checkpoint.control);
    let main = |control: &Control| Hindrances::default().or_newer(Some(control))?.main(START_MS, START_MS + 5_000);
    let control = control.expect("has one");
    assert_eq!(main(&control), Some(LostReason::RelevanceFloor));
}

#[test]
fn pauses_between_candidates_count_for_what_blocks_and_long_silences_for_missing_traffic() {
    use LostReason::{LittleTraffic, NoTraffic, Organic, RelevanceFloor};
    let losing = |reason, count| {
        let mut seen = empty_cell(0);
        seen.traffic.lost[reason] = count;
        seen
    };
    // The flight lasts a day, so up to 28 minutes without candidates count as a pause.
    for (minutes, seen, restarts, expected) in [
        (10, losing(RelevanceFloor, 50), false, RelevanceFloor),
        (10, losing(RelevanceFloor, 1), true, RelevanceFloor),
        (10, losing(Organic, 1), true, Organic),
        (10, empty_cell(1), false, LittleTraffic),
        (10, empty_cell(1), true, NoTraffic),
        (120, losing(RelevanceFloor, 50), false, NoTraffic),
        (120, losing(RelevanceFloor, 1), true, NoTraffic),
    ] {
        let mut stage = Stage::new(1_000, START_MS);
        let gap_ms = minutes * 60_000;
        for now_ms in (START_MS..END_MS).step_by(gap_ms as usize) {
            stage.step(now_ms, &seen);
            // The actor also takes one step without candidates. If it restarts, that is its last step.
            let silent_ms = now_ms + if restarts { IDLE_MS } else { gap_ms - 1 };
            stage.step(silent_ms, &empty_cell(0));
            if restarts {
                let control = stage.controller.pacer.checkpoint();
                let pacer = Pacer::restore(Settings::from(stage.campaign()), Arc::new(Shape::flat()), &control);
                let time = at(now_ms + gap_ms);
                stage.controller = Controller::new(time, stage.campaign(), pacer, LEADER, ALLOWANCE_LIFE_MAX_MS);
            }
        }
        let stored = Hindrances::default().or_newer(Some(&stage.controller.pacer.checkpoint()));
        let main = stored.and_then(|hindrances| hindrances.main(START_MS, END_MS));
        assert_eq!(main, Some(expected), "every {minutes} minutes, {restarts}, {:?}", seen.traffic);
    }
}

#[test]
fn a_long_flight_needs_more_traffic_for_a_checkpoint() {
    let mut stage = Stage::new(1_000_000, START_MS);
    let spec = Spec { end_ms: START_MS + 30 * DAY_MS, ..(*stage.campaign().spec).clone() };
    stage.apply(command::Kind::Update(Update { spec: Some(spec), ..Update::default() }));
    for (opportunities, expected) in [(CHECKPOINT_DAYS_MAX * FIRST_CHECKPOINT_OPPORTUNITIES - 1, false), (1, true)] {
        let decision = stage.step(START_MS + FIRST_CHECKPOINT_MS, &stocked_cell(opportunities, END_MS, false));
        assert_eq!(decision.checkpoint.is_some(), expected);
    }
}

#[test]
fn a_missing_token_is_blamed_on_the_ledger_if_no_money_is_free() {
    let mut stage = Stage::new(1, START_MS);
    let mut seen = empty_cell(1);
    seen.traffic.lost[LostReason::NoAllowance] = 1;
    for reason in [LostReason::NoAllowance, LostReason::NothingFree] {
        let decision = stage.step(START_MS, &seen);
        assert_eq!(decision.traffic.lost[reason], 1, "{reason:?}");
        stage.commit(START_MS, &decision);
    }
}

#[test]
fn expired_tokens_lower_the_billable_share_unless_their_process_was_lost() {
    for (holder, is_lowered) in [(LEADER, true), (Holder { boot_id: 7, ..LEADER }, false)] {
        let mut stage = Stage::new(1_000_000, START_MS);
        let mut decision = stage.step(START_MS, &empty_cell(1));
        decision.grants[0].holder = Some(holder);
        stage.commit(START_MS, &decision);
        let now_ms = START_MS + HOUR_MS;
        let close = CloseExpired { now_ms, retry_window_ms: 24 * HOUR_MS, ..CloseExpired::default() };
        assert_eq!(stage.apply(command::Kind::CloseExpired(close)).closed, 1);
        let share = |decision: Decision| decision.status.expect("a status is due").billable_share;
        assert_eq!(share(stage.step(now_ms, &empty_cell(0))) < share(decision), is_lowered, "{holder:?}");
    }
}

#[test]
fn the_leader_and_a_follower_get_their_grants_in_one_entry() {
    let mut stage = Stage::new(1_000_000, START_MS);
    let decision = stage.step(START_MS, &Observation { reports: vec![request(FOLLOWER, 30)], ..empty_cell(10) });
    let grants: Vec<_> = decision.grants.iter().map(|grant| (grant.number, grant.holder)).collect();
    assert_eq!((grants, decision.traffic.opportunities), (vec![(1, Some(LEADER)), (2, Some(FOLLOWER))], 40));
}

/// What happens between two steps.
#[derive(Clone, Debug)]
struct Round {
    elapsed_ms: u64,
    opportunities: u64,
    /// The opportunities that each follower reports with its request.
    requests: Vec<u64>,
    /// How many tokens of each open allowance are billed.
    billed: u32,
}

fn round() -> impl Strategy<Value = Round> {
    let elapsed_ms = prop_oneof![1..1_000u64, 1..4 * HOUR_MS];
    (elapsed_ms, 0..200u64, prop::collection::vec(0..200u64, 0..4), 0..5u32)
        .prop_map(|(elapsed_ms, opportunities, requests, billed)| Round { elapsed_ms, opportunities, requests, billed })
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(100)
    })]

    #[test]
    fn a_step_depends_only_on_its_input_and_the_book_has_the_money_for_all_its_grants(
        deliveries in prop_oneof![1..30u64, 1..10_000_000u64],
        rounds in prop::collection::vec(round(), 1..40),
    ) {
        let mut now_ms = START_MS - 2 * GRANT_AHEAD_MS;
        let mut stage = Stage::new(deliveries, now_ms);
        for round in rounds {
            now_ms += round.elapsed_ms;
            let CampaignState { key: campaign, incarnation, .. } = *stage.campaign();
            let kind = Kind::Stream.into();
            let stream = Outcome { campaign, incarnation, kind, stream_ms: 60_000, ..Outcome::default() };
            let tokens = stage.campaign().open.keys().flat_map(|number| (0..round.billed).map(move |at| (*number, at)));
            let outcomes = tokens.map(|(number, sequence)| Outcome { number, sequence, ..stream }).collect();
            stage.apply(command::Kind::Settle(Settle { outcomes, ..Settle::default() }));
            let close = CloseExpired { now_ms, purge_after_ms: END_MS, ..CloseExpired::default() };
            stage.apply(command::Kind::CloseExpired(close));

            let followers = (2..).map(|node_id| Holder { node_id, ..FOLLOWER });
            let reports = followers.zip(round.requests).map(|(holder, seen)| request(holder, seen));
            let seen = Observation { reports: reports.collect(), ..empty_cell(round.opportunities) };
            let time = StepTime { shard_time_ms: stage.book.shard_time_ms(), ..at(now_ms) };
            let twin = stage.controller.clone().step(time, stage.campaign(), &seen);
            let decision = stage.step(now_ms, &seen);
            prop_assert_eq!(&decision, &twin);
            prop_assert!(decision.weights.mu.is_finite() && decision.weights.mu > 0.0);
            prop_assert!(decision.idle || decision.wake_ms > now_ms, "it would wake in the past");

            let free = stage.campaign().ledger.free_micros() / PRICE_MICROS;
            for grant in &decision.grants {
                prop_assert!(u64::from(grant.n) <= (free / 2).max(1), "{} of {} free tokens", grant.n, free);
            }
            for (grant, reply) in decision.grants.iter().zip(stage.commit(now_ms, &decision).grants) {
                prop_assert_eq!(reply.status(), GrantStatus::Granted);
                prop_assert_eq!(reply.allowance.map(|allowance| allowance.n), Some(grant.n.min(ALLOWANCE_TOKENS_MAX)));
            }
        }
    }
}

#[test]
fn a_new_campaign_offers_for_every_candidate_until_it_knows_its_traffic() {
    let mut stage = Stage::new(10, START_MS);
    assert_eq!(stage.step(START_MS, &empty_cell(100)).weights.offer_mu, 0.0);
    let weights = stage.step(START_MS + 100, &empty_cell(100)).weights;
    assert!(weights.offer_mu == weights.mu && weights.mu > 0.9, "{weights:?}");
}

#[test]
fn a_waiting_claim_gets_an_allowance_without_any_other_traffic() {
    let mut stage = Stage::new(1_000, START_MS);
    assert_eq!(stage.step(START_MS, &empty_cell(0)).grants, []);
    let grants = stage.step(START_MS + 100, &Observation { claim_waits: true, ..empty_cell(0) }).grants;
    assert_eq!(grants.iter().map(|grant| grant.holder).collect::<Vec<_>>(), [Some(LEADER)]);
}

#[test]
fn a_campaign_whose_offers_are_seldom_claimed_offers_for_more_candidates() {
    let mu = |claimed, throttled| {
        let mut stage = Stage::new(100_000, START_MS);
        let traffic = StepInput {
            offered: 20,
            claimed,
            throttled,
            takes: claimed,
            ratios: std::array::from_fn(|i| (0.5 + i as f32 / 15.0) / PRICE_MICROS as f32),
            ..traffic(100)
        };
        let seen = Observation { traffic, ..Observation::default() };
        let last = (0..60).map(|second| stage.step(START_MS + second * 1_000, &seen)).last().expect("it has stepped");
        let share = last.status.expect("a second has passed").claimed_share;
        assert!((share * 20.0 / (claimed + throttled) as f64 - 1.0).abs() < 0.05, "{share}");
        last.weights.mu
    };
    // The plan needs 2.3 placements a second. These are the best 2.3 % of the candidates, or the best 46 %.
    let always = mu(20, 0);
    let seldom = mu(1, 0);
    assert!(always > 1.4 && (0.9..1.15).contains(&seldom), "{always} {seldom}");
    assert!(mu(1, 19) > 1.4, "a claim that the leader refuses is a claim");
}

#[test]
fn offers_that_nobody_claims_are_the_explanation_even_if_traffic_is_scarce_too() {
    let mut stage = Stage::new(10_000_000, START_MS);
    let seen = Observation { traffic: StepInput { offered: 3, ..traffic(3) }, ..Observation::default() };
    let last = (0..10).map(|second| stage.step(START_MS + second * 1_000, &seen)).last().expect("it has stepped");
    assert_eq!(last.status.and_then(|status| status.diagnosis.explanation), Some(LostReason::NotClaimed));
}

#[test]
fn a_skipped_token_counts_as_unbilled_at_once_and_only_once() {
    let mut stage = Stage::new(1_000_000, START_MS);
    let granted = stage.step(START_MS, &empty_cell(10));
    stage.commit(START_MS, &granted);
    let Grant { campaign, incarnation, issue_until_ms, .. } = granted.grants[0];
    let allowance = OwnAllowance { current: Current { number: 1, issued: 180 }, issue_until_ms, is_sealed: false };
    let seen = Observation { allowance: Some(allowance), ..Observation::default() };
    let mut status_after = |sequences: std::ops::Range<u32>, kind: Kind| {
        let token = Outcome { campaign, incarnation, number: 1, stream_ms: 60_000, ..Outcome::default() };
        let outcomes = sequences.map(|sequence| Outcome { sequence, kind: kind.into(), ..token }).collect();
        stage.apply(command::Kind::Settle(Settle { outcomes, one_play: true, ..Settle::default() }));
        let status = stage.step(START_MS + 1_000, &seen).status.expect("a status is due");
        (status.billable_share, stage.campaign().ledger.open_micros() - status.stranded_micros)
    };
    status_after(0..50, Kind::Stream);
    // The prior counts as 10 billed tokens of 20. No reserved money is expected to bill any more.
    assert_eq!(status_after(50..180, Kind::Skip), (0.3, 0));
    assert_eq!(status_after(50..100, Kind::NotUsed), (0.3, 0));
    // A skipped token still bills.
    assert_eq!(status_after(100..180, Kind::Stream), (0.5, 0));
}
