mod exchange;

use andante_campaign::guardrails::ListenerHistory;

use super::*;
use andante_api::v1::{ClaimStatus, DecisionReason};
use andante_campaign::{
    book::Book,
    controller::schedule::{FIRST_STEP_THRESHOLD, LOOKAHEAD_TICKS, Moment},
    explain::LostReason,
    listener_cost::Ceiling,
    pacing::StepInput,
    proto::{self, Holder},
    token,
};
use andante_cluster::ShardId;

const TICK_MS: u64 = 100;

impl Cell {
    pub(crate) fn take(&self, query: &ScoreQuery) -> Result<Taken, TakeRefused> {
        self.try_take(query, &self.view.load().settings)
    }

    /// Bids as the only campaign for a candidate that is just below the slate.
    pub(crate) fn bid(&self, query: &ScoreQuery, track: u64, relevance: f64) -> Result<(), DecisionReason> {
        let context = BidContext { cutoff: relevance * 1.001, ceiling: Ceiling::NONE, has_choice: false };
        let bid = self.bid_for_slate(query, context, Candidate { track, relevance })?;
        let standing = Standing { cutoff: context.cutoff, winner: bid.can_win().then_some(self.key) };
        match self.conclude(query, &bid, standing) {
            DecisionReason::Promoted => Ok(()),
            reason => Err(reason),
        }
    }
}

fn cell(frequency_cap: u32) -> Cell {
    cell_of(Spec { frequency_cap, ..Spec::default() })
}

/// With these markets, surfaces and this frequency cap.
fn cell_of(targeting: Spec) -> Cell {
    let book = book_of(targeting);
    let campaign = book.campaigns().next().expect("it was created");
    let weights = Weights {
        mu: 0.5,
        offer_mu: 0.5,
        value_scale: 1.0,
        price_scale: 0.2,
        boost_cap: 1.0,
        relevance_floor: 0.25,
        probe_chance: 0.05,
        throttle: andante_campaign::score::Throttle::OPEN,
        floor_factor: 1.0,
        protection_credit: 0.0,
    };
    let shard = LocalShard::new(ShardId(0), TICK_MS);
    shard.lead();
    Cell::new(shard, campaign, weights)
}

fn book_of(targeting: Spec) -> Book {
    let spec = Spec {
        name: "c1".into(),
        owner: "label".into(),
        tracks: vec!["track".into()],
        end_ms: 1_000_000,
        budget_micros: 5_000,
        price_micros: 5,
        billable: proto::Kind::Stream.into(),
        min_stream_ms: 30_000,
        hold_ms: 10_000,
        boost_cap: 1.0,
        frequency_window_ms: 60_000,
        expected_billable_share: 1.0,
        ..targeting
    };
    let mut book = Book::new();
    let create = proto::Create { request_id: "r".into(), spec: Some(spec), now_ms: 1 };
    let reply = book.apply(&proto::Command { kind: Some(proto::command::Kind::Create(create)) });
    assert_eq!(reply.refusal(), proto::Refusal::Unspecified, "{}", reply.detail);
    book
}

fn served(frequency_cap: u32) -> Cell {
    let cell = cell(frequency_cap);
    cell.tokens().begin(1);
    cell.tokens().install(Block::with_tokens(3));
    cell
}

fn query(monotonic_ms: u64) -> ScoreQuery<'static> {
    ScoreQuery {
        now_ms: 50,
        monotonic_ms,
        listener: 7,
        surface: 0,
        market: *b"DE",
        is_dry_run: false,
        typical_relevance: 1.0,
        history: None,
        skip_margin: 0.3,
        opt_ins: OptInAccess::NoLimit,
        seed: 0,
    }
}

#[test]
fn a_cell_suspends_itself_while_its_actor_or_the_supervisor_hangs() {
    let late_ms = 2 * TICK_MS + 1;
    let cell = served(0);
    assert!(cell.take(&query(1_000)).is_ok());
    cell.shard.supervisor_ticked(1_000);
    assert!(cell.take(&query(9_000)).is_ok(), "nobody has anything to do");
    cell.shard.supervisor_ticked(9_000);

    cell.inbox().admit_message(10_000);
    cell.inbox().admit_message(10_100);
    assert!(cell.tokens().can_issue(10_000 + late_ms - 1));
    assert!(!cell.tokens().can_issue(10_000 + late_ms));
    assert_eq!(cell.take(&query(10_000 + late_ms)), Err(TakeRefused::NotServing));
    assert!(cell.inbox().message_handled(10_000 + late_ms), "it had suspended itself");
    assert!(cell.tokens().can_issue(10_000 + 2 * late_ms - 1), "it lives");
    assert_eq!(cell.take(&query(10_000 + 2 * late_ms)), Err(TakeRefused::NotServing), "it hangs in the next message");
    assert!(cell.inbox().message_handled(10_000 + 2 * late_ms) && !cell.inbox().message_handled(10_000 + 3 * late_ms));

    assert!(cell.take(&query(20_000)).is_ok());
    cell.tokens().install(Block::with_tokens(3).numbered(2));
    assert_eq!(cell.take(&query(20_000 + late_ms)), Err(TakeRefused::NotServing));
    assert!(cell.shard.supervisor_ticked(20_000 + late_ms) && cell.take(&query(20_000 + late_ms)).is_ok());
}

#[test]
fn an_actor_that_hangs_gets_no_more_messages() {
    let cell = served(0);
    let sent = (0..1_000).take_while(|at_ms| cell.inbox().admit_message(*at_ms)).count();
    assert!((2..100).contains(&sent), "{sent}");
    assert!(
        cell.inbox().message_handled(1_000) && cell.inbox().admit_message(1_000) && !cell.inbox().admit_message(1_000)
    );
}

#[test]
fn without_an_actor_nothing_is_handed_out() {
    let cell = served(0);
    cell.tokens().end(1, HolderState::Failed);
    assert_eq!(cell.take(&query(0)), Err(TakeRefused::NotServing));
    assert_eq!(cell.tokens().take_shrinks().len(), 1, "what was not handed out is given back");
    assert!(cell.tokens().take_shrinks().is_empty(), "once");
}

#[test]
fn the_late_end_of_an_earlier_actor_does_not_touch_its_successor() {
    let cell = served(0);
    cell.tokens().begin(2);
    cell.tokens().install(Block::with_tokens(3).held_by(2));
    cell.tokens().end(1, HolderState::Failed);
    assert_eq!(cell.state(), HolderState::Running);
    assert!(cell.take(&query(0)).is_ok());
}

#[test]
fn what_a_cell_holds_when_its_node_becomes_leader_lasts_until_the_next_allowance() {
    let cell = served(0);
    cell.take(&query(0)).expect("hands out");
    cell.tokens().begin(2);
    assert_eq!(cell.take(&query(0)).map(|taken| (taken.number, taken.sequence)), Ok((1, 1)));
    cell.tokens().install(Block::with_tokens(3).held_by(2).numbered(2));
    let given_back: Vec<_> =
        cell.tokens().take_shrinks().iter().map(|s| (s.holder.map(|h| h.cell_epoch), s.issued)).collect();
    assert_eq!(given_back, [(Some(1), 2)]);
}

#[test]
fn an_allowance_of_another_holder_is_given_back_unused() {
    let cell = served(0);
    cell.tokens().install(Block::with_tokens(5).held_by(2));
    assert_eq!(cell.tokens().block().expect("there is one").n, 3);
    cell.tokens().end(1, HolderState::Dormant);
    cell.tokens().install(Block::with_tokens(7).held_by(2).numbered(2));
    assert!(cell.tokens().block().is_none(), "the cell has no holder");
    assert_eq!(cell.tokens().take_shrinks().iter().map(|shrink| shrink.issued).collect::<Vec<_>>(), [0; 3]);
}

#[test]
fn an_allowance_that_came_too_late_is_known_to_be_untouched() {
    let cell = served(0);
    assert!(!cell.tokens().never_installed(1, 2), "its holder is alive");
    cell.tokens().end(1, HolderState::Dormant);
    assert!(!cell.tokens().never_installed(1, 1), "it was handed out");
    assert!(cell.tokens().never_installed(1, 2));
    cell.tokens().begin(2);
    assert!(cell.tokens().never_installed(1, 2));
    cell.tokens().install(Block::with_tokens(3).held_by(2));
    assert!(!cell.tokens().never_installed(1, 2), "not known any more");
}

#[test]
fn a_replaced_allowance_hands_out_nothing_more() {
    let cell = served(0);
    let before = cell.tokens().block().expect("there is one");
    cell.tokens().install(Block::with_tokens(5).numbered(2));
    assert!(before.is_sealed());
    assert_eq!(cell.tokens().take_shrinks().len(), 1);
    // Word of an earlier one may come again.
    cell.take(&query(0)).expect("hands out");
    [1, 2].into_iter().for_each(|number| cell.tokens().install(Block::with_tokens(5).numbered(number)));
    assert_eq!(cell.take(&query(0)).map(|taken| (taken.number, taken.sequence)), Ok((2, 1)));
}

#[test]
fn a_capped_listener_costs_no_token() {
    let cell = served(1);
    assert!(cell.take(&query(0)).is_ok());
    assert_eq!(cell.take(&query(0)), Err(TakeRefused::FrequencyCap));
    assert_eq!(cell.tokens().block().expect("there is one").left(), 2);
    assert!(cell.take(&ScoreQuery { listener: 8, ..query(0) }).is_ok());
}

#[test]
fn a_request_with_a_history_is_counted_there_alone_and_leaves_nothing_behind() {
    let cell = served(1);
    let [empty, full] = [ListenerHistory::default(), ListenerHistory::new([(cell.key, 0)], true)];
    let take = |history| cell.take(&ScoreQuery { history: Some(history), ..query(0) }).map(drop);
    assert_eq!((take(&full), take(&empty)), (Err(TakeRefused::FrequencyCap), Ok(())));
    assert!(cell.shard.cap_memory().bytes() == 0 && !cell.shard.has_issued());
    assert!(cell.take(&query(0)).is_ok() && take(&empty).is_ok(), "the two kinds do not see each other");
}

#[test]
fn at_the_limit_of_its_memory_a_node_promotes_only_with_a_history_until_it_has_forgotten_enough() {
    let cell = served(1);
    let shard = cell.shard.clone();
    shard.cap_memory().set_usable(Some(3));
    assert!(cell.take(&query(0)).is_ok());
    let other = ScoreQuery { listener: 8, ..query(0) };
    assert_eq!(cell.bid(&other, track_key("track"), 1.0), Err(DecisionReason::ListenerLimit));
    assert_eq!(cell.take(&other), Err(TakeRefused::FrequencyCap));
    assert!(cell.take(&ScoreQuery { history: Some(&ListenerHistory::default()), ..other }).is_ok());
    cell.frequency_cap().forget_lapsed(query(0).now_ms + 60_000);
    assert!(cell.take(&other).is_ok() && shard.cap_memory().is_full());
    drop(cell);
    assert_eq!(shard.cap_memory().bytes(), 0);
}

#[test]
fn a_token_counts_also_before_the_log_tells_of_its_allowance() {
    let cell = served(1);
    assert!(cell.take(&query(0)).is_ok());
    let book = book_of(Spec { frequency_cap: 1, ..Spec::default() });
    let campaign = book.campaigns().next().expect("it was created");
    assert!(campaign.open.is_empty());
    cell.frequency_cap().follow_book(campaign);
    assert_eq!(cell.take(&query(0)), Err(TakeRefused::FrequencyCap));
}

#[test]
fn a_market_may_be_named_by_either_of_its_codes() {
    for (named, asked, served) in
        [("UK", b"GB", true), ("UK", b"UK", true), ("GB", b"UK", true), ("GB", b"GB", true), ("GB", b"SE", false)]
    {
        let cell = cell_of(Spec { markets: vec![named.into()], ..Spec::default() });
        let query = ScoreQuery { market: *asked, ..query(0) };
        assert_eq!(cell.bid(&query, track_key("track"), 1.0).is_ok(), served, "{named} {asked:?}");
    }
}

#[test]
fn candidates_off_target_are_told_for_a_while() {
    let markets = vec!["SE".into()];
    let surfaces = vec!["mix".into()];
    let cell = cell_of(Spec { markets, surfaces, ..Spec::default() });
    let track = track_key("track");
    let asked = |now_ms, market, surface| ScoreQuery { now_ms, market, surface, ..query(0) };
    let mix = token::surface_hash("mix");
    assert!(cell.bid(&asked(50, *b"SE", mix), track, 1.0).is_ok());
    assert_eq!(cell.off_target(50), None);
    let _ = cell.bid(&asked(60, *b"GB", mix), track, 1.0);
    assert_eq!(cell.off_target(70), Some(OffTarget::Market(*b"GB")));
    assert_eq!(cell.off_target(60_000), Some(OffTarget::Market(*b"GB")));
    assert_eq!(cell.off_target(120_000), None);
    let _ = cell.bid(&asked(120_000, *b"SE", mix + 1), track, 1.0);
    assert_eq!(cell.off_target(120_000), Some(OffTarget::Surface));
}

#[test]
fn a_dry_run_bids_and_is_not_counted() {
    let cell = served(0);
    let dry_run = ScoreQuery { is_dry_run: true, ..query(0) };
    assert_eq!(cell.bid(&dry_run, track_key("track"), 1.0), Ok(()));
    assert_eq!(cell.bid(&dry_run, track_key("track"), 0.2), Err(DecisionReason::RelevanceFloor));
    assert_eq!(cell.traffic().drain(), StepInput::default());
}

#[test]
fn only_a_candidate_of_the_campaign_that_reaches_the_floor_is_an_opportunity() {
    let cell = served(0);
    let track = track_key("track");
    assert!(cell.bid(&query(0), track, 1.0).is_ok());
    assert_eq!(cell.bid(&query(0), track, 0.2), Err(DecisionReason::RelevanceFloor));
    assert_eq!(cell.bid(&query(0), track_key("another"), 1.0), Err(DecisionReason::Unspecified));
    let counts = cell.traffic().drain();
    assert_eq!((counts.opportunities, counts.lost[LostReason::RelevanceFloor]), (1, 1));
    assert_eq!(cell.shard.take_woken(0), [(cell.key, WakeReason::Requested)], "once, however often it was scored");
}

/// A cell with tokens until this moment, node time.
fn served_until(issue_until_ms: u64) -> Cell {
    let cell = cell(0);
    cell.tokens().begin(1);
    let granted = Granted { number: 1, n: 1_000, price_micros: 5, hold_ms: 10, issue_until_ms };
    cell.tokens().install(Block::granted(Holder { cell_epoch: 1, ..Holder::default() }, granted));
    cell
}

#[test]
fn the_next_allowance_is_asked_for_before_the_current_one_ends_and_once() {
    let cell = served_until(50_000);
    cell.schedule().begin_step(49_000, 0);
    cell.schedule().begin_step(49_100, 0);
    assert!(cell.bid(&ScoreQuery { now_ms: 49_200, ..query(49_200) }, track_key("track"), 1.0).is_ok());
    let mut steps = Vec::new();
    for at_ms in (49_200..50_200).step_by(TICK_MS as usize) {
        let turns = cell.shard.take_woken(at_ms).into_iter();
        if turns
            .filter(|(_, reason)| cell.schedule().poll(*reason, Moment { now_ms: at_ms, monotonic_ms: at_ms }))
            .count()
            > 0
        {
            cell.schedule().begin_step(at_ms, 0);
            cell.schedule().wake();
            steps.push(at_ms);
        }
    }
    assert_eq!(steps, [50_000 - LOOKAHEAD_TICKS * TICK_MS, 50_100]);
}

#[test]
fn a_cell_with_little_traffic_gets_few_turns() {
    let cell = served_until(u64::MAX / 2);
    let turns = |monotonic_ms| {
        let turns = cell.shard.take_woken(monotonic_ms).into_iter();
        turns.filter(|(_, reason)| cell.schedule().poll(*reason, Moment { now_ms: 50, monotonic_ms })).count()
    };
    let mut steps = 0;
    let mut step_if_due = |monotonic_ms| {
        if turns(monotonic_ms) > 0 {
            cell.schedule().begin_step(monotonic_ms, 0);
            steps += 1;
        }
        steps
    };
    // The flight has 1,000 s: a step each second.
    let offer = |monotonic_ms| assert!(cell.bid(&query(monotonic_ms), track_key("track"), 1.0).is_ok());
    for at_ms in (10_000..20_000).step_by(TICK_MS as usize) {
        offer(at_ms);
        step_if_due(at_ms);
    }
    assert_eq!(step_if_due(20_000), 11, "the first ones come sooner");
    assert_eq!((step_if_due(30_000), step_if_due(40_000)), (12, 12), "nothing to do without traffic");
    assert_eq!(cell.shard.due_ms(), u64::MAX);
}

#[test]
fn takes_and_much_traffic_do_not_wait_for_their_turn() {
    let cell = served(0);
    cell.schedule().begin_step(1_000, 0);
    let turns = |monotonic_ms| cell.shard.take_woken(monotonic_ms);
    let _ = cell.bid(&query(1_010), track_key("track"), 1.0);
    let [(_, touched)] = turns(1_010)[..] else { panic!("the first candidate asks for a turn") };
    assert!(!cell.schedule().poll(touched, Moment { now_ms: 50, monotonic_ms: 1_010 }), "it has just had one");
    let _ = cell.bid(&query(1_020), track_key("track"), 1.0);
    assert!(turns(1_020).is_empty(), "it waits");
    assert!(cell.take(&query(1_020)).is_ok());
    assert_eq!(turns(1_020).len(), 1, "the allowance runs out");
    for _ in 0..FIRST_STEP_THRESHOLD {
        let _ = cell.bid(&query(1_030), track_key("track"), 1.0);
    }
    assert_eq!(turns(1_030).len(), 0, "it has asked for a turn already");
}

fn claim(cell: &Cell, revision: u32, awaits_allowance: bool) -> Result<Taken, ClaimRefused> {
    cell.claim(&query(0), revision, || awaits_allowance)
}

fn bid(cell: &Cell, monotonic_ms: u64) -> Result<(), DecisionReason> {
    cell.bid(&query(monotonic_ms), track_key("track"), 1.0).map(drop)
}

#[test]
fn a_cell_without_tokens_offers_only_while_a_claim_could_get_one() {
    let cell = cell(0);
    assert_eq!(bid(&cell, 0), Ok(()));
    cell.claim_timed_out(0);
    assert_eq!([999, 1_000].map(|at_ms| bid(&cell, at_ms)), [Err(DecisionReason::NoAllowance), Ok(())]);
    cell.tokens().set_state(HolderState::Failed);
    assert_eq!(bid(&cell, 1_000), Err(DecisionReason::NoAllowance));
    cell.tokens().begin(1);
    cell.funds().set_nothing_free(true);
    assert_eq!(bid(&cell, 1_000), Err(DecisionReason::BudgetReserved));
    cell.funds().set_exhausted(true);
    assert_eq!(bid(&cell, 1_000), Err(DecisionReason::BudgetExhausted));
}

#[test]
fn a_claim_without_a_token_waits_only_if_an_allowance_can_come() {
    let cell = cell(0);
    assert_eq!(claim(&cell, 1, false), Err(ClaimRefused::Final(ClaimStatus::NoBudget)));
    assert!(!cell.take_waiting_claim());
    assert_eq!(claim(&cell, 1, true), Err(ClaimRefused::NotYet));
    assert!(cell.take_waiting_claim() && cell.shard.needs_tick(0));
}

#[test]
fn a_claim_needs_the_revision_and_the_price_of_its_offer() {
    let cell = cell(0);
    cell.tokens().begin(1);
    let cheaper = Granted { number: 1, n: 3, price_micros: 1, hold_ms: 10, issue_until_ms: 100 };
    cell.tokens().install(Block::granted(Holder { cell_epoch: 1, ..Holder::default() }, cheaper));
    assert_eq!(claim(&cell, 0, true), Err(ClaimRefused::Final(ClaimStatus::CampaignChanged)));
    assert_eq!(claim(&cell, 2, true), Err(ClaimRefused::NotYet), "this node is behind");
    assert_eq!(cell.tokens().block().map(|block| block.left()), Some(3));

    // The allowance has the price 1, and the campaign has the price 5.
    assert_eq!(claim(&cell, 1, true), Err(ClaimRefused::NotYet));
    assert_eq!(cell.tokens().take_shrinks().iter().map(|shrink| shrink.issued).collect::<Vec<_>>(), [0]);
    let granted = Granted { number: 2, n: 3, price_micros: 5, hold_ms: 10, issue_until_ms: 100 };
    cell.tokens().install(Block::granted(Holder { cell_epoch: 1, ..Holder::default() }, granted));
    assert_eq!(claim(&cell, 1, true), Ok(Taken { number: 2, sequence: 0, hold_ms: 10, price_micros: 5 }));
    let counts = cell.traffic().drain();
    assert_eq!((counts.claimed, counts.takes), (1, 1));
}

#[test]
fn a_recalled_allowance_is_returned_whether_it_arrives_before_or_after_the_recall() {
    let cell = served(0);
    let campaign = book_of(Spec::default()).campaigns().next().expect("it was created").clone();
    cell.set_settings(CellSettings { recalled_below: 3, ..CellSettings::new(&campaign) }.into());
    for number in [2, 3] {
        assert!(cell.tokens().block().is_none());
        cell.tokens().install(Block::with_tokens(3).numbered(number));
    }
    let returned: Vec<_> = cell.tokens().take_shrinks().iter().map(|shrink| (shrink.number, shrink.issued)).collect();
    assert_eq!((returned, cell.tokens().block().map(|block| block.number)), (vec![(1, 0), (2, 0)], Some(3)));
}

#[test]
fn a_cell_without_tokens_makes_no_offer_while_a_claim_waits() {
    let cell = Arc::new(cell(0));
    let waiting = WaitingClaim::new(cell.clone());
    assert_eq!(bid(&cell, 0), Err(DecisionReason::NoAllowance));
    drop(waiting);
    assert_eq!(bid(&cell, 0), Ok(()));
}
