//! A follower's cell and the leader's cell, with guidance in place of an actor.

use andante_campaign::{
    controller::schedule::QUIET_OPPORTUNITIES,
    controller::{schedule::CALL_EVERY_MS, sharing::TrafficUpdate},
    score::Throttle,
};

use super::*;

const QUIET_MS: u64 = 50_000;
const NODE: Holder = Holder { node_id: 2, boot_id: 1, cell_epoch: 0 };

struct Pair {
    leader: Cell,
    follower: Cell,
    now_ms: u64,
}

impl Pair {
    /// The leader has tokens. The follower has none, has had one opportunity, and has got the answer to its report.
    fn new(guidance: &Guidance) -> Self {
        let leader = served_until(u64::MAX / 2);
        let follower = cell(0);
        leader.inbox().publish_guidance(guidance);
        follower.shard.follow(0);
        follower.shard.leader_answered(u64::MAX / 2, 0);
        follower.shard.follow_log(0);
        let mut pair = Self { leader, follower, now_ms: 1_000 };
        assert_eq!(pair.bid(), Ok(()));
        assert_eq!(pair.run(TICK_MS).len(), 1);
        pair
    }

    fn refused() -> Self {
        Self::new(&Guidance { quiet_ms: QUIET_MS, refused: vec![NODE.node_id], ..Guidance::default() })
    }

    fn at(&self) -> Moment {
        Moment { now_ms: self.now_ms, monotonic_ms: self.now_ms }
    }

    fn query(&self) -> ScoreQuery<'static> {
        ScoreQuery { now_ms: self.now_ms, ..query(self.now_ms) }
    }

    fn bid(&self) -> Result<(), DecisionReason> {
        self.follower.bid(&self.query(), track_key("track"), 1.0)
    }

    fn answer(&self, report: TrafficUpdate) -> LeaderAnswer {
        self.leader.inbox().receive(report, Vec::new(), None, self.at())
    }

    /// Runs the follower's ticks for this long, and returns its reports.
    fn run(&mut self, length_ms: u64) -> Vec<TrafficUpdate> {
        let mut reports = Vec::new();
        for _ in 0..length_ms / TICK_MS {
            self.now_ms += TICK_MS;
            for (_, reason) in self.follower.shard.take_woken(self.now_ms) {
                if self.follower.schedule().poll_report(reason, self.at(), self.now_ms.next_multiple_of(CALL_EVERY_MS))
                {
                    let (report, _) = self.follower.follower().report(NODE, self.at(), || 1);
                    self.follower.follower().apply(&report, self.answer(report));
                    reports.push(report);
                }
            }
        }
        reports
    }

    /// The reports in this many seconds with one opportunity each.
    fn reports_in(&mut self, seconds: u64) -> usize {
        let second = |_| {
            let _ = self.bid();
            self.run(1_000).len()
        };
        (0..seconds).map(second).sum()
    }
}

#[test]
fn a_refused_cell_stops_asking_until_the_refusal_is_lifted() {
    assert!(Pair::new(&Guidance::default()).reports_in(100) >= 100, "a cell that is not refused keeps asking");
    let mut pair = Pair::refused();
    assert_eq!(pair.reports_in(100), 2);
    assert!(!pair.leader.inbox().has_request_for_allowance());
    pair.leader.inbox().publish_guidance(&Guidance { quiet_ms: QUIET_MS, ..Guidance::default() });
    assert_eq!(pair.reports_in(50), 1);
    assert!(pair.leader.inbox().has_request_for_allowance());
    assert_eq!(pair.run(1_000).len(), 1, "it fetches the allowance without further traffic");
}

#[test]
fn a_request_for_an_allowance_goes_at_once_only_after_a_winner_has_found_no_token() {
    let mut pair = Pair::new(&Guidance { quiet_ms: QUIET_MS, ..Guidance::default() });
    assert_eq!(pair.bid(), Ok(()));
    assert_eq!(pair.run(3 * TICK_MS).len(), 0);
    assert_eq!(pair.follower.take(&pair.query()), Err(TakeRefused::NoAllowance));
    let reports = pair.run(TICK_MS);
    assert!(reports.len() == 1 && reports[0].runs_out, "{reports:?}");
    assert_eq!(pair.run(2 * TICK_MS).len(), 1, "it fetches the allowance as soon as it can be there");
}

#[test]
fn much_traffic_and_an_edit_end_the_quiet() {
    let mut pair = Pair::refused();
    (1..QUIET_OPPORTUNITIES).for_each(|_| assert_eq!(pair.bid(), Ok(())));
    assert_eq!((pair.run(2_000).len(), pair.reports_in(1)), (0, 1));

    assert_eq!(pair.reports_in(2), 0);
    let campaign = book_of(Spec::default()).campaigns().next().expect("it was created").clone();
    pair.follower.set_settings(CellSettings { revision: 2, ..CellSettings::new(&campaign) }.into());
    assert_eq!(pair.run(TICK_MS).len(), 1);
}

#[test]
fn an_answer_does_not_put_off_a_step_that_was_requested_during_the_call() {
    let mut pair = Pair::refused();
    let (report, _) = pair.follower.follower().report(NODE, pair.at(), || 1);
    pair.follower.schedule().request_step();
    pair.follower.follower().apply(&report, pair.answer(report));
    assert_eq!(pair.run(1_000).len(), 1);
}

#[test]
fn an_old_answer_without_tokens_does_not_silence_a_cell() {
    let mut pair = Pair::refused();
    pair.leader.tokens().seal();
    assert_eq!(pair.reports_in(50), 1);
    assert!(pair.leader.take_waiting_claim(), "the leader gets tokens for the refused node");
    assert_eq!(pair.bid(), Ok(()), "money is free");
    assert_eq!(pair.follower.take(&pair.query()), Err(TakeRefused::NoAllowance));

    // The leader gets the campaign's last tokens.
    pair.follower.funds().set_nothing_free(true);
    pair.leader.funds().set_nothing_free(true);
    pair.leader.tokens().install(Block::with_tokens(1).numbered(2));
    assert_eq!(pair.bid(), Err(DecisionReason::BudgetReserved));
    assert_eq!(pair.run(1_000).len(), 1);
    assert_eq!(pair.bid(), Ok(()));
}

#[test]
fn a_cell_that_has_used_up_its_credit_asks_for_more() {
    let mut pair = Pair::refused();
    let throttle = Throttle { at_ms: 0, credit: 0.5, credit_per_ms: 0.0 };
    pair.follower.publish_weights(Weights { throttle, ..pair.follower.view().weights });
    pair.follower.traffic().expect_placement();
    pair.follower.traffic().won();
    assert_eq!(pair.bid(), Err(DecisionReason::Pacing));
    assert_eq!(pair.run(1_000).len(), 1);
    assert_eq!(pair.bid(), Ok(()));
}

#[test]
fn a_quiet_holder_reports_a_take_within_a_second_and_stops_if_the_actor_has_failed() {
    let mut pair = Pair::new(&Guidance { quiet_ms: QUIET_MS, ..Guidance::default() });
    let granted = Granted { number: 1, n: 1_000, price_micros: 5, hold_ms: 10, issue_until_ms: u64::MAX / 2 };
    pair.follower.tokens().install(Block::granted(Holder { cell_epoch: 1, ..NODE }, granted));
    assert_eq!((pair.run(1_000).len(), pair.reports_in(10)), (1, 0));
    pair.leader.tokens().end(1, HolderState::Failed);
    assert!(pair.follower.take(&pair.query()).is_ok());
    assert!(!pair.run(CALL_EVERY_MS).is_empty());
    assert!(pair.follower.take(&pair.query()).is_err());
    assert!(pair.reports_in(3) >= 3, "it must hear of the restart");
}

#[test]
fn only_a_cell_that_relies_on_the_leader_lets_a_call_for_tokens_carry_its_report() {
    let carried = |pair: &Pair| pair.follower.follower().carried_report(NODE, pair.at());
    let mut asking = Pair::new(&Guidance::default());
    asking.now_ms += TICK_MS;
    assert_eq!(carried(&asking), None);

    let mut pair = Pair::refused();
    assert_eq!(pair.reports_in(3), 0);
    let report = carried(&pair).expect("it was refused");
    assert_eq!((report.seen.opportunities, carried(&pair)), (3, None));
    pair.leader.publish_weights(Weights { mu: 0.25, ..pair.leader.view().weights });
    pair.follower.follower().apply_carried(&report, Some(pair.answer(report)));
    assert_eq!((pair.follower.view().weights, pair.reports_in(49)), (pair.leader.view().weights, 0));

    // The call fails, so the report gets no answer.
    let report = carried(&pair).expect("it is still refused");
    pair.follower.follower().apply_carried(&report, None);
    pair.now_ms += TICK_MS;
    assert_eq!((carried(&pair), pair.reports_in(1)), (None, 1));
}

#[test]
fn the_leader_gives_other_nodes_only_the_tokens_that_the_plan_allows() {
    let leader = cell(0);
    leader.tokens().begin(1);
    let granted = Granted { number: 1, n: 9, price_micros: 5, hold_ms: 10, issue_until_ms: 9_000 };
    leader.tokens().install(Block::granted(Holder { cell_epoch: 1, ..Holder::default() }, granted));
    let token_throttle = Throttle { at_ms: 0, credit: 0.5, credit_per_ms: 0.001 };
    leader.inbox().publish_guidance(&Guidance { token_throttle, ..Guidance::default() });
    let claim =
        |now_ms, revision| leader.claim_for_peer(&ScoreQuery { now_ms, ..query(0) }, revision, || true).map(drop);
    let ahead = Err(ClaimRefused::Final(ClaimStatus::NoBudget));
    assert_eq!([0, 0, 1_000, 1_000].map(|now_ms| claim(now_ms, 1)), [Ok(()), ahead, Ok(()), ahead]);
    assert_eq!(claim(1_000, 0), Err(ClaimRefused::Final(ClaimStatus::CampaignChanged)));
    assert_eq!(leader.traffic().drain().throttled, 2);
}
