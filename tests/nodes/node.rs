//! Nodes in one process on in-memory stores: requests and outcomes, with crashes and restarts in between.

mod clocks;
mod findings;
mod fixture;
mod market_weeks;
mod story;
mod tasks;

use andante_api::v1::{self, OutcomeKind, OutcomeStatus};
use andante_campaign::{
    proto::{self, State},
    version::Version,
};
use andante_management::WriteError;
use andante_testkit::slates;
use andante_virtual_time::wait_a_moment;
use fixture::{Fixture, events, request, spec};

#[tokio::test(start_paused = true)]
async fn a_placement_bills_once() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    let placement = fixture.place(&request("track-c1")).await;
    assert!(placement.token.len() <= 64);

    let reports = [
        (OutcomeKind::Impression, 0, OutcomeStatus::Recorded),
        (OutcomeKind::Stream, 29_999, OutcomeStatus::Recorded),
        (OutcomeKind::Stream, 30_000, OutcomeStatus::Billed),
        (OutcomeKind::Stream, 30_000, OutcomeStatus::Duplicate),
        (OutcomeKind::NotUsed, 0, OutcomeStatus::Duplicate),
        (OutcomeKind::Save, 0, OutcomeStatus::Recorded),
        (OutcomeKind::Unspecified, 0, OutcomeStatus::InvalidEvent),
    ];
    for (kind, stream_ms, expected) in reports {
        assert_eq!(fixture.report(&placement.token, kind, stream_ms).await, expected, "{kind:?} {stream_ms}");
    }
    let campaign = fixture.node.campaigns().campaign_here("c1").expect("it is there").campaign;
    assert_eq!(campaign.settled_micros, 1_000);
    assert_eq!(campaign.counters.map(|c| (c.billed, c.saves, c.short_streams)), Some((1, 1, 0)));
}

#[tokio::test(start_paused = true)]
async fn every_bit_of_a_token_counts() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    let mut token = fixture.place(&request("track-c1")).await.token;
    for bit in [0, 100, 8 * token.len() - 1] {
        token[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(fixture.report(&token, OutcomeKind::Stream, 60_000).await, OutcomeStatus::InvalidToken);
        token[bit / 8] ^= 1 << (bit % 8);
    }
    assert_eq!(fixture.report(&token, OutcomeKind::Stream, 60_000).await, OutcomeStatus::Billed);
}

#[tokio::test(start_paused = true)]
async fn a_paused_campaign_places_nothing_from_the_answer_on() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    let before = fixture.place(&request("track-c1")).await;
    fixture.set_state("c1", State::Paused).await.expect("pauses");
    assert_eq!(fixture.placements(&request("track-c1")).await, []);
    assert_eq!(fixture.report(&before.token, OutcomeKind::Stream, 30_000).await, OutcomeStatus::Billed);
    fixture.set_state("c1", State::Active).await.expect("resumes");
    fixture.place(&request("track-c1")).await;
}

#[tokio::test(start_paused = true)]
async fn scores_hand_out_nothing_and_reserve_nothing() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    fixture.create(spec("c2")).await;
    fixture.place(&request("track-c1")).await;
    // The second campaign has met no traffic yet.
    for track in ["track-c1", "track-c2"] {
        let response = slates::scores(&fixture.node, &request(track)).await;
        assert!(response.scores.last() > Some(&0.0), "{response:?}");
    }
    let ticks = fixture.ticks();
    fixture.placements(&request("track-c1")).await;
    fixture.tick_after(ticks).await;
    assert_eq!(fixture.node.metrics().actors_alive.get(), 1, "a request for scores wakes no actor");
    assert_eq!(fixture.open_micros("c2"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_crashed_actor_comes_back_with_a_new_allowance() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    let before = fixture.place(&request("track-c1")).await;
    assert!(fixture.node.crash_actor("c1").await.is_some());
    let after = fixture.place(&request("track-c1")).await;
    assert_ne!(before.token, after.token);
    for placement in [before, after] {
        assert_eq!(fixture.report(&placement.token, OutcomeKind::Stream, 30_000).await, OutcomeStatus::Billed);
    }
    assert_eq!(fixture.node.metrics().actor_restarts.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_campaign_whose_actor_fails_again_and_again_is_quarantined_and_its_sibling_is_not() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    fixture.create(spec("c2")).await;
    while fixture.node.metrics().actors_quarantined.get() == 0 {
        fixture.placements(&request("track-c1")).await;
        fixture.node.crash_actor("c1").await;
        wait_a_moment().await;
    }
    assert!(fixture.placements(&request("track-c1")).await.is_empty());
    let explanation = fixture.node.campaigns().campaign_here("c1").expect("it is there").explanation;
    assert!(explanation.contains("quarantined"), "{explanation}");
    fixture.place(&request("track-c2")).await;

    fixture.set_state("c1", State::Paused).await.expect("pauses");
    fixture.set_state("c1", State::Active).await.expect("resumes");
    fixture.place(&request("track-c1")).await;
}

#[tokio::test(start_paused = true)]
async fn a_graceful_restart_changes_nothing_and_strands_nothing() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    let placement = fixture.place(&request("track-c1")).await;
    let fixture = fixture.restart().await;
    assert_eq!(fixture.report(&placement.token, OutcomeKind::Stream, 30_000).await, OutcomeStatus::Billed);
    let next = fixture.place(&request("track-c1")).await;
    fixture.set_state("c1", State::Paused).await.expect("pauses");
    fixture.until("only the next token is reserved", |_| fixture.open_micros("c1") == 1_000).await;
    assert_eq!(fixture.report(&next.token, OutcomeKind::Stream, 30_000).await, OutcomeStatus::Billed);
}

#[tokio::test(start_paused = true)]
async fn a_crash_loses_no_acknowledged_outcome_and_bills_none_twice() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    let mut tokens = Vec::new();
    for _ in 0..20 {
        let placement = fixture.place(&request("track-c1")).await;
        assert_eq!(fixture.report(&placement.token, OutcomeKind::Stream, 30_000).await, OutcomeStatus::Billed);
        tokens.push(placement.token);
    }
    let fixture = fixture.crash().await;
    let campaign = fixture.node.campaigns().campaign_here("c1").expect("it is there").campaign;
    assert_eq!(campaign.settled_micros, 20_000);
    for token in &tokens {
        assert_eq!(fixture.report(token, OutcomeKind::Stream, 30_000).await, OutcomeStatus::Duplicate);
    }
}

#[tokio::test(start_paused = true)]
async fn the_budget_is_never_exceeded_however_many_ask() {
    let fixture = Fixture::start().await;
    fixture.create(proto::Spec { budget_micros: 10_000, ..spec("c1") }).await;
    let mut billed = 0;
    for _ in 0..400 {
        let ticks = fixture.ticks();
        for placement in fixture.placements(&request("track-c1")).await {
            if fixture.report(&placement.token, OutcomeKind::Stream, 30_000).await == OutcomeStatus::Billed {
                billed += 1;
            }
        }
        // Requests for an exhausted campaign cause no tick.
        if billed < 10 {
            fixture.tick_after(ticks).await;
        }
        let campaign = fixture.node.campaigns().campaign_here("c1").expect("it is there").campaign;
        assert!(campaign.settled_micros + campaign.open_micros <= 10_000);
    }
    assert!(billed <= 10, "{billed}");
}

#[tokio::test(start_paused = true)]
async fn a_frequency_cap_holds_per_listener() {
    let fixture = Fixture::start().await;
    fixture.create(proto::Spec { frequency_cap: 2, frequency_window_ms: 3_600_000, ..spec("c1") }).await;
    fixture.place(&request("track-c1")).await;
    fixture.place(&request("track-c1")).await;
    for _ in 0..5 {
        let ticks = fixture.ticks();
        assert!(fixture.placements(&request("track-c1")).await.is_empty());
        fixture.tick_after(ticks).await;
    }
    let other = v1::BuildSlateRequest { listener_id: "somebody else".into(), ..request("track-c1") };
    fixture.place(&other).await;
}

#[tokio::test(start_paused = true)]
async fn a_frequency_cap_counts_what_was_heard_also_after_a_crash() {
    let fixture = Fixture::start().await;
    fixture.create(proto::Spec { frequency_cap: 1, frequency_window_ms: 3_600_000, ..spec("c1") }).await;
    let asked = request("track-c1");
    let unused = fixture.place(&asked).await;
    assert_eq!(fixture.report(&unused.token, OutcomeKind::NotUsed, 0).await, OutcomeStatus::Released);
    let heard = fixture.place(&asked).await;
    assert_eq!(fixture.report(&heard.token, OutcomeKind::Stream, 60_000).await, OutcomeStatus::Billed);

    let fixture = fixture.crash().await;
    let other = v1::BuildSlateRequest { listener_id: "somebody else".into(), ..asked.clone() };
    fixture.place(&other).await;
    for _ in 0..5 {
        let ticks = fixture.ticks();
        assert!(fixture.placements(&asked).await.is_empty());
        fixture.tick_after(ticks).await;
    }
}

#[tokio::test(start_paused = true)]
async fn targeting_is_respected() {
    let fixture = Fixture::start().await;
    let targeted = proto::Spec { surfaces: vec!["radio".into()], markets: vec!["DE".into()], ..spec("c1") };
    fixture.create(targeted).await;
    fixture.place(&request("track-c1")).await;
    let cases = [("radio", "DE", true), ("radio", "SE", false), ("mix", "DE", false)];
    for (surface, market, offered) in cases {
        let request = v1::BuildSlateRequest { surface: surface.into(), market: market.into(), ..request("track-c1") };
        let mut placed = 0;
        for _ in 0..20 {
            placed += fixture.placements(&request).await.len();
            wait_a_moment().await;
        }
        assert_eq!(placed > 0, offered, "{surface} {market}");
    }
    assert_eq!(fixture.placements(&request("another track")).await, []);
}

#[tokio::test(start_paused = true)]
async fn writes_are_idempotent_by_request_id_and_refused_with_reasons() {
    let fixture = Fixture::start().await;
    let campaigns = fixture.node.campaigns().clone();
    let deadline = fixture.deadline();
    let first = campaigns.create("r1", spec("c1"), deadline).await.expect("creates");
    let again = campaigns.create("r1", spec("c1"), deadline).await.expect("a retry answers the same");
    assert_eq!(first.campaign.incarnation, again.campaign.incarnation);
    let other = campaigns.create("r2", spec("c1"), deadline).await;
    assert!(matches!(other, Err(WriteError::Refused { refusal: proto::Refusal::AlreadyExists, .. })), "{other:?}");
    let stale = campaigns.update("r3", spec("c1"), Version { incarnation: 0, revision: 99 }, deadline).await;
    assert!(matches!(stale, Err(WriteError::Refused { refusal: proto::Refusal::StaleRevision, .. })), "{stale:?}");
    let missing = campaigns.set_state("r4", "nobody", State::Paused, Version::ANY, deadline).await;
    assert!(matches!(missing, Err(WriteError::Refused { refusal: proto::Refusal::NotFound, .. })), "{missing:?}");
}

#[tokio::test(start_paused = true)]
async fn lists_are_in_name_order_filtered_and_paged() {
    let fixture = Fixture::start().await;
    for i in [3, 1, 2, 5, 4] {
        let owner = if i % 2 == 0 { "even" } else { "odd" };
        fixture.create(proto::Spec { owner: owner.into(), ..spec(&format!("c{i}")) }).await;
    }
    let names = |views: &[andante_management::CampaignView]| -> Vec<String> {
        views.iter().map(|view| view.campaign.spec.clone().expect("it has settings").name).collect()
    };
    let campaigns = fixture.node.campaigns();
    let list = async |filter, after: &str, limit| {
        let after = andante_management::Position { rank: 0, name: after.into() };
        let query = andante_management::ListQuery { filter, after, limit, ..Default::default() };
        let page = campaigns.list(&query, fixture.deadline()).await.expect("lists");
        (page.views, page.next.is_some())
    };
    let (page, more) = list(Default::default(), "", 2).await;
    assert_eq!((names(&page), more), (vec!["c1".into(), "c2".into()], true));
    let (page, more) = list(Default::default(), "c2", 10).await;
    assert_eq!((names(&page), more), (vec!["c3".into(), "c4".into(), "c5".into()], false));
    let odd = andante_management::ListFilter { owner: Some("odd".into()), ..Default::default() };
    let (page, _) = list(odd, "", 10).await;
    assert_eq!(names(&page), ["c1", "c3", "c5"]);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_campaign_is_gone_and_its_tokens_bill_nothing() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    let placement = fixture.place(&request("track-c1")).await;
    fixture.set_state("c1", State::Deleting).await.expect("is being deleted");
    // The token stays valid: only the closing of the last allowance removes the campaign.
    assert_eq!(fixture.report(&placement.token, OutcomeKind::Stream, 30_000).await, OutcomeStatus::Billed);
    assert!(fixture.placements(&request("track-c1")).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn many_events_are_answered_in_order() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    let token = fixture.place(&request("track-c1")).await.token;
    let report = events(&[
        (&token, OutcomeKind::Impression, 0),
        (b"rubbish", OutcomeKind::Stream, 30_000),
        (&token, OutcomeKind::Stream, 30_000),
        (&token, OutcomeKind::Stream, 30_000),
    ]);
    let results = fixture.node.router().report(&report, fixture.deadline()).await;
    let statuses: Vec<_> = results.iter().map(v1::OutcomeResult::status).collect();
    use OutcomeStatus::{Billed, Duplicate, InvalidToken, Recorded};
    assert_eq!(statuses, [Recorded, InvalidToken, Billed, Duplicate]);
}

#[tokio::test(start_paused = true)]
async fn no_token_is_handed_out_twice_whatever_happens_to_the_actor() {
    const CALLERS: usize = 4;
    const PLACEMENTS: usize = 150;
    let fixture = std::sync::Arc::new(Fixture::start().await);
    fixture.create(proto::Spec { budget_micros: 1_000_000_000, ..spec("c1") }).await;
    let callers = (0..CALLERS).map(|_| {
        let fixture = fixture.clone();
        tokio::spawn(async move {
            let mut tokens = Vec::new();
            while tokens.len() < PLACEMENTS {
                let placement = fixture.place(&request("track-c1")).await;
                let status = fixture.report(&placement.token, OutcomeKind::Stream, 30_000).await;
                assert_eq!(status, OutcomeStatus::Billed);
                tokens.push(placement.token);
                // Time must pass, so that the crashes fall between the placements.
                wait_a_moment().await;
            }
            tokens
        })
    });
    let callers: Vec<_> = callers.collect();
    // Fewer crashes than lead to quarantine, spread over the run.
    for share in 1..4 {
        let billed =
            || fixture.node.campaigns().campaign_here("c1").map_or(0, |view| view.campaign.settled_micros / 1_000);
        while billed() < (CALLERS * PLACEMENTS * share / 5) as u64 {
            wait_a_moment().await;
        }
        fixture.node.crash_actor("c1").await;
    }
    let mut tokens = std::collections::BTreeSet::new();
    for caller in callers {
        for token in caller.await.expect("a caller ends well") {
            assert!(tokens.insert(token), "a token was handed out twice");
        }
    }
    let campaign = fixture.node.campaigns().campaign_here("c1").expect("it is there").campaign;
    assert_eq!(campaign.settled_micros, (CALLERS * PLACEMENTS) as u64 * 1_000);
}

/// This test runs on real time, because the real stores have threads of their own.
#[tokio::test]
async fn on_real_stores_a_restart_finds_the_state_it_left() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let start = async || {
        let settings = andante_base::settings::Settings { tick_ms: 10, ..Default::default() };
        let config = andante_server::node::NodeConfig {
            shards: Some(4),
            settings,
            ..andante_server::node::NodeConfig::new(dir.path())
        };
        andante_server::node::Node::start(andante_cluster::env::Env::production(), config).await.expect("starts")
    };
    let node = start().await;
    for i in 0..20 {
        let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(60);
        node.campaigns().create(&format!("r{i}"), spec(&format!("c{i}")), deadline).await.expect("creates");
    }
    node.drain().await;
    let before = node.digests().await.expect("digests");
    node.shutdown().await.expect("shuts down");
    drop(node);
    let node = start().await;
    let after = node.digests().await.expect("digests");
    // Leading again writes an entry that changes nothing.
    assert_eq!(
        before.iter().map(|(_, digest)| digest).collect::<Vec<_>>(),
        after.iter().map(|(_, d)| d).collect::<Vec<_>>()
    );
    assert_eq!(node.info().boot_id, 2);
}

#[tokio::test(start_paused = true)]
async fn an_allowance_past_its_promise_is_closed_and_its_money_comes_back() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    let token = fixture.place(&request("track-c1")).await.token;
    assert!(fixture.open_micros("c1") > 0);
    // A node that has just started closes nothing for 30 s.
    fixture.pass_until("the allowance closes", || fixture.open_micros("c1") == 0).await;
    assert_eq!(fixture.report(&token, OutcomeKind::Stream, 30_000).await, OutcomeStatus::RefusedClosed);
    assert_eq!(fixture.report(&token, OutcomeKind::Impression, 0).await, OutcomeStatus::Recorded);

    // Past the retry window it is forgotten.
    fixture.clock.pass(700_000);
    let forgotten = async {
        while fixture.report(&token, OutcomeKind::Stream, 30_000).await != OutcomeStatus::ClosedUnknown {
            wait_a_moment().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(30), forgotten).await.expect("it is forgotten");
    let campaign = fixture.node.campaigns().campaign_here("c1").expect("it is there").campaign;
    assert_eq!((campaign.settled_micros, campaign.open_micros), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_wall_clock_that_steps_closes_nothing_until_an_operator_confirms_it() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    let token = fixture.place(&request("track-c1")).await.token;
    fixture.clock.step(1_800_000);
    fixture.until("the clock is not trusted", |node| !node.clock_trusted()).await;
    fixture.clock.pass(60_000);
    for _ in 0..20 {
        let ticks = fixture.ticks();
        fixture.placements(&request("track-c1")).await;
        fixture.tick_after(ticks).await;
    }
    let closed = || fixture.node.metrics().allowances_closed.get();
    assert_eq!(closed(), 0, "a due allowance stays open while the clock is doubtful");
    assert_eq!(fixture.report(&token, OutcomeKind::Stream, 30_000).await, OutcomeStatus::Billed);

    let wall_ms = andante_cluster::env::Clock::now_ms(&*fixture.clock);
    assert!(fixture.node.confirm_clock(wall_ms - 60_000).await.is_err(), "another time is no confirmation");
    fixture.node.confirm_clock(wall_ms).await.expect("confirms");
    fixture.until("what is due closes", |_| closed() > 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_deleted_campaign_goes_when_its_last_allowance_closes_and_purges_take_ended_ones() {
    let fixture = Fixture::start().await;
    for name in ["c1", "c2"] {
        fixture.create(spec(name)).await;
        fixture.place(&request(&format!("track-{name}"))).await;
    }
    fixture.set_state("c1", State::Deleting).await.expect("is being deleted");
    fixture.set_state("c2", State::Ended).await.expect("ends");
    fixture.pass_until("the deleted one goes", || fixture.node.campaigns().campaign_here("c1").is_none()).await;
    assert!(fixture.node.campaigns().campaign_here("c2").is_some(), "an ended one stays readable");
    fixture.clock.pass(91 * 24 * 3_600_000);
    fixture.until("the ended one is purged", |node| node.campaigns().campaign_here("c2").is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn a_log_that_fails_during_the_start_ends_it_with_the_reason() {
    let patience = std::time::Duration::from_secs(10);
    let mut failed = 0;
    loop {
        let started = tokio::time::timeout(patience, fixture::start_with_failing_log(failed)).await;
        match started.expect("it does not wait for what can't come") {
            Ok(_node) => break,
            Err(error) => assert!(format!("{error:#}").contains("Input/output error"), "sync {failed}: {error:#}"),
        }
        failed += 1;
    }
    assert!(
        failed > 5,
        "a start needs more than {failed} syncs: votes, first entries, what it stores in the directory"
    );
}

#[tokio::test(start_paused = true)]
async fn a_tight_budget_survives_crashes_without_overspend() {
    const BUDGET: u64 = 12_000;
    let mut fixture = Fixture::start().await;
    fixture.create(proto::Spec { budget_micros: BUDGET, ..spec("c1") }).await;
    let mut billed = std::collections::BTreeSet::new();
    for round in 0..4 {
        for _ in 0..60 {
            let ticks = fixture.ticks();
            for placement in fixture.placements(&request("track-c1")).await {
                if fixture.report(&placement.token, OutcomeKind::Stream, 30_000).await == OutcomeStatus::Billed {
                    assert!(billed.insert(placement.token), "billed twice");
                }
            }
            // Requests for an exhausted campaign cause no tick.
            if billed.len() as u64 * 1_000 < BUDGET {
                fixture.tick_after(ticks).await;
            }
            let campaign = fixture.node.campaigns().campaign_here("c1").expect("it is there").campaign;
            assert!(campaign.settled_micros + campaign.open_micros <= BUDGET, "round {round}");
        }
        fixture = fixture.crash().await;
        // The tokens of the lost process return when their allowances close.
        fixture.clock.pass(60_000);
    }
    let campaign = fixture.node.campaigns().campaign_here("c1").expect("it is there").campaign;
    assert_eq!(campaign.settled_micros, billed.len() as u64 * 1_000);
    for token in &billed {
        let again = fixture.report(token, OutcomeKind::Stream, 30_000).await;
        assert!(matches!(again, OutcomeStatus::Duplicate | OutcomeStatus::ClosedUnknown), "{again:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_behind_shard_time_serves_on_closes_nothing_and_says_so() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    fixture.place(&request("track-c1")).await;
    fixture.clock.pass(1_800_000);
    fixture.pass_until("the allowance closes", || fixture.open_micros("c1") == 0).await;

    fixture.clock.correct();
    let fixture = fixture.restart().await;
    let token = fixture.place(&request("track-c1")).await.token;
    fixture.until("the clock is not trusted", |node| !node.clock_trusted()).await;
    assert_eq!(fixture.report(&token, OutcomeKind::Stream, 30_000).await, OutcomeStatus::Billed);

    let now_ms = andante_cluster::env::Clock::now_ms(&*fixture.clock);
    fixture.node.confirm_clock(now_ms).await.expect("confirms");
    let token = fixture.place(&request("track-c1")).await.token;
    fixture.until("the clock is trusted", |node| node.clock_trusted()).await;
    assert_eq!(fixture.report(&token, OutcomeKind::Stream, 30_000).await, OutcomeStatus::Billed);
}

#[tokio::test(start_paused = true)]
async fn a_campaign_without_traffic_falls_asleep_until_it_is_scored_again() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    fixture.create(spec("c2")).await;
    fixture.place(&request("track-c1")).await;
    fixture.clock.pass(60_000);
    fixture.pass_until("a tick saw the traffic and gave the rest back", || fixture.open_micros("c1") <= 1_000).await;
    fixture.clock.pass(200_000);
    fixture.until("it falls asleep", |node| node.metrics().actors_alive.get() == 0).await;
    for _ in 0..20 {
        let ticks = fixture.ticks();
        fixture.placements(&request("track-c2")).await;
        fixture.tick_after(ticks).await;
    }
    assert_eq!(fixture.node.metrics().actors_alive.get(), 1, "only the one with traffic is awake");
    fixture.place(&request("track-c1")).await;
}

#[tokio::test(start_paused = true)]
async fn a_pause_gives_back_what_was_not_handed_out() {
    let fixture = Fixture::start().await;
    fixture.create(spec("c1")).await;
    fixture.place(&request("track-c1")).await;
    fixture.set_state("c1", State::Paused).await.expect("pauses");
    fixture.until("only the token handed out is reserved", |_| fixture.open_micros("c1") == 1_000).await;
}
