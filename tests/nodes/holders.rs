//! Followers issue tokens without a call, keep doing so when the leader dies, and stop when no leader answers.

use std::time::Duration;

use andante_actor::cell::LEADER_SILENCE_MS;
use andante_api::v1::{BuildSlateRequest, DecisionReason, OutcomeStatus, Placement};
use andante_base::{metrics::PeerCall, settings::Settings};
use andante_campaign::{
    proto::{Spec, State},
    token::campaign_key,
    version::Version,
};
use andante_testkit::{
    campaign::spec,
    slates,
    trio::{NODES, Trio, WAIT_MAX, not_used, request, slate_request, streamed},
    wires::Position,
};
use andante_virtual_time::wait_a_moment;
use futures::{FutureExt as _, future::join_all};
use tokio::time::{Instant, sleep, timeout};

const SHARDS: u32 = 3;
const CAMPAIGN: &str = "c1";
/// No machine sends requests fast enough to spend this budget, so pacing never has to refuse one.
const AMPLE_MICROS: u64 = 1 << 40;

/// Three nodes with one campaign, and the leader of its shard.
async fn start(change: impl Fn(&mut Spec)) -> (Trio, Position) {
    with_campaign(Trio::start(SHARDS).await, change).await
}

async fn with_campaign(trio: Trio, change: impl Fn(&mut Spec)) -> (Trio, Position) {
    let mut spec = spec(CAMPAIGN);
    change(&mut spec);
    trio.node(0).campaigns().create("create", spec, trio.deadline()).await.expect("creates");
    let shard = trio.node(0).host().shard_of(campaign_key(CAMPAIGN));
    trio.until("the shard has a leader for good, and every node knows the campaign", |trio| {
        let knows = |node: Position| trio.node(node).metrics().encode().contains("andante_catalog_campaigns 1\n");
        trio.lasting_leader(shard).is_some() && (0..NODES).all(knows)
    })
    .await;
    let leader = trio.lasting_leader(shard).expect("it has just led");
    (trio, leader)
}

/// How often a node has asked others for tokens or offers.
fn asked(trio: &Trio, node: Position) -> u64 {
    let metrics = trio.node(node).metrics().encode();
    let of_calls =
        [PeerCall::Take, PeerCall::Score].map(|c| format!("andante_peer_calls_total{{call=\"{}\"", c.name()));
    let lines = metrics.lines().filter(|line| of_calls.iter().any(|call| line.starts_with(call)));
    lines.filter_map(|line| line.rsplit(' ').next()).map(|count| count.parse::<u64>().expect("a number")).sum()
}

/// Asks a node for a slate of a listener, once. The reply lacks no shard.
async fn place_for(trio: &Trio, node: Position, listener: &str) -> Option<Placement> {
    let request = BuildSlateRequest { listener_id: listener.into(), ..slate_request(CAMPAIGN) };
    let slate = slates::build(trio.node(node), &request).await;
    let coverage = slate.coverage.as_ref().expect("coverage");
    assert!(coverage.missing.is_empty() && coverage.shards_asked == 1, "{coverage:?}");
    slate.placements().next().cloned()
}

async fn place(trio: &Trio, node: Position) -> Option<Placement> {
    place_for(trio, node, "somebody").await
}

/// Sends requests to a node until it issues tokens without calling another node. Each request uses a new listener, so
/// that no frequency cap is reached.
async fn until_it_holds_some(trio: &Trio, node: Position) {
    let holds = async {
        let mut in_a_row = 0;
        let mut listeners = 0..;
        let mut placed = false;
        while in_a_row < 20 {
            // Reading the metrics is expensive, so it begins only after a placement.
            let before = placed.then(|| asked(trio, node));
            placed = place_for(trio, node, &format!("listener {node} {:?}", listeners.next())).await.is_some();
            in_a_row = if placed && before == Some(asked(trio, node)) { in_a_row + 1 } else { 0 };
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(WAIT_MAX, holds).await.expect("it gets an allowance");
}

#[tokio::test(start_paused = true)]
async fn a_node_answers_by_itself_and_every_token_bills_once() {
    // With a long hold time, no allowance expires during the test.
    let trio = Trio::with(SHARDS, Settings::default()).await;
    let (trio, leader) = with_campaign(trio, |spec| (spec.hold_ms, spec.budget_micros) = (600_000, AMPLE_MICROS)).await;
    let other = (leader + 1) % NODES;
    for node in 0..NODES {
        until_it_holds_some(&trio, node).await;
    }
    let before = asked(&trio, other);
    for i in 0..300 {
        let token = place(&trio, if i % 3 == 0 { leader } else { other }).await.expect("a placement").token;
        let results = trio.node(i % NODES).router().report(&streamed(&token), trio.deadline()).await;
        assert_eq!(results[0].status(), OutcomeStatus::Billed, "{:?}", results[0]);
    }
    assert_eq!(asked(&trio, other), before, "without a call");
}

#[tokio::test(start_paused = true)]
async fn a_small_budget_keeps_to_its_plan_although_all_its_requests_come_to_a_follower() {
    const PLAYS: u64 = 100;
    const MONTH_MS: u64 = 30 * 86_400_000;
    let (trio, leader) = start(|spec| {
        (spec.budget_micros, spec.hold_ms) = (PLAYS * spec.price_micros, 3_600_000);
        spec.end_ms = spec.start_ms + MONTH_MS;
    })
    .await;
    let follower = trio.node((leader + 1) % NODES);
    let mut placed = 0;
    for _ in 0..200 {
        placed += slates::placements(follower, &slate_request(CAMPAIGN)).await.len() as u64;
        sleep(Duration::from_millis(Settings::default().tick_ms)).await;
    }
    // The plan allows a lead of four plays and two spare tokens, and expects half of the tokens to bill. The pacer may stop
    // earlier, once it knows how much traffic there is.
    assert!((1..=10).contains(&placed), "{placed}");
}

#[tokio::test(start_paused = true)]
async fn nothing_stops_when_a_leader_dies() {
    let (mut trio, leader) = with_campaign(Trio::start(SHARDS).await, |spec| spec.hold_ms = 300_000).await;
    let other = (leader + 1) % NODES;
    until_it_holds_some(&trio, other).await;
    // The next leader continues from what this one has learned.
    let has_learned = || {
        let shard = trio.node(other).host().shard_of(campaign_key(CAMPAIGN));
        let book = trio.node(other).shard(shard).expect("all shards are there").book();
        book.campaign(campaign_key(CAMPAIGN)).expect("it is there").control.is_some()
    };
    while !has_learned() {
        place(&trio, other).await;
        sleep(Duration::from_millis(10)).await;
    }
    trio.crash(leader).await;
    let died = Instant::now();
    let mut asked = 0;
    let mut placed = 0;
    while died.elapsed() < Duration::from_secs(4) {
        asked += 1;
        placed += usize::from(place(&trio, other).await.is_some());
        sleep(Duration::from_millis(10)).await;
    }
    // The new leader may refuse some while it takes over. Without holders, the election would cost a third.
    assert!(10 * placed >= 9 * asked, "{placed} of {asked}");
}

#[tokio::test(start_paused = true)]
async fn a_pause_stops_every_node_that_can_hear_of_it_at_once_and_others_soon() {
    // A long hold time gives long-lived allowances. The isolated node then stops issuing tokens because it cannot reach
    // the leader, and not because its allowance has expired.
    let (trio, leader) = start(|spec| spec.hold_ms = 3_600_000).await;
    let near = (leader + 1) % NODES;
    let far = (leader + 2) % NODES;
    for node in [near, far] {
        until_it_holds_some(&trio, node).await;
    }
    trio.wires.isolate(far, (0..NODES).filter(|node| *node != far));
    let cut_off = Instant::now();
    assert!(place(&trio, far).await.is_some(), "it has tokens");
    let paused =
        trio.node(leader).campaigns().set_state("pause", CAMPAIGN, State::Paused, Version::ANY, trio.deadline());
    paused.await.expect("pauses").expect("is there");
    trio.until("the pause arrives", |trio| {
        let shard = trio.node(near).host().shard_of(campaign_key(CAMPAIGN));
        let cell = trio.node(near).shard(shard).and_then(|shard| shard.cell(campaign_key(CAMPAIGN)));
        cell.is_some_and(|cell| !cell.view().settings.active)
    })
    .await;
    assert!(place(&trio, near).await.is_none());
    // A node that gets no answer from a leader stops by itself.
    let silence = Duration::from_millis(LEADER_SILENCE_MS);
    let stops = async {
        while slates::placements(trio.node(far), &slate_request(CAMPAIGN)).await.len() == 1 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(silence + Duration::from_secs(1), stops).await.expect("it stops");
    assert!(cut_off.elapsed() > silence / 2, "not at once: {:?}", cut_off.elapsed());
    trio.wires.heal();
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_stops_by_itself_and_says_so() {
    let (trio, leader) = start(|spec| spec.hold_ms = 3_600_000).await;
    until_it_holds_some(&trio, leader).await;
    trio.wires.isolate(leader, (0..NODES).filter(|node| *node != leader));
    let stops = async {
        loop {
            let reply = slates::build(trio.node(leader), &slate_request(CAMPAIGN)).await;
            if reply.coverage.as_ref().is_some_and(|coverage| !coverage.missing.is_empty()) {
                return reply.placements().count();
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    let placements = timeout(Duration::from_millis(3 * LEADER_SILENCE_MS), stops).await.expect("it stops");
    assert_eq!(placements, 0);
    trio.wires.heal();
}

#[tokio::test(start_paused = true)]
async fn a_frequency_cap_holds_across_nodes_that_hand_out_by_themselves() {
    const CAP: usize = 100;
    let (trio, leader) = start(|spec| {
        (spec.frequency_cap, spec.frequency_window_ms, spec.budget_micros) = (CAP as u32, 3_600_000, AMPLE_MICROS);
    })
    .await;
    let one = (leader + 1) % NODES;
    let other = (leader + 2) % NODES;
    until_it_holds_some(&trio, one).await;
    let mut tokens = Vec::new();
    while let Some(placement) = place(&trio, one).await {
        tokens.push(placement.token);
    }
    assert_eq!(tokens.len(), CAP);
    // Scores alone hand out nothing.
    let is_capped = async |node: Position| {
        let reply = slates::scores(trio.node(node), &request(CAMPAIGN)).await;
        reply.scores.iter().all(|score| *score == 0.0) && reply.decisions[0].reason() == DecisionReason::FrequencyCap
    };
    let hear_of_it = async {
        while !(is_capped(leader).await && is_capped(other).await) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(WAIT_MAX, hear_of_it).await.expect("every node hears of the listener");
    for node in 0..NODES {
        assert!(place(&trio, node).await.is_none());
    }
    // What was not used counts nowhere.
    let released = trio.node(other).router().report(&not_used(&tokens[0]), trio.deadline()).await;
    assert_eq!(released[0].status(), OutcomeStatus::Released);
    let placed = async {
        while place(&trio, other).await.is_none() {
            wait_a_moment().await;
        }
    };
    timeout(WAIT_MAX, placed).await.expect("one more placement");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_gives_back_what_it_holds() {
    let (mut trio, leader) = start(|_| {}).await;
    let other = (leader + 1) % NODES;
    until_it_holds_some(&trio, other).await;
    let id = trio.node(other).info().node_id;
    let held = |trio: &Trio| {
        let shard = trio.node(leader).host().shard_of(campaign_key(CAMPAIGN));
        let book = trio.node(leader).shard(shard).expect("all shards are there").book();
        let open = book.campaign(campaign_key(CAMPAIGN)).expect("it is there").open.values();
        open.filter(|allowance| allowance.holder.node_id == id).map(|allowance| allowance.outstanding()).sum::<u32>()
    };
    let before = held(&trio);
    let placed = trio.node(other).metrics().placements.get();
    trio.stop(other).await;
    trio.until("only what was handed out is reserved", |trio| u64::from(held(trio)) <= placed).await;
    assert!(before > 1_000 && u64::from(before) > placed, "{before} were held and {placed} placed");
}

/// The money that the campaign has reserved, according to this node's book.
fn open_micros(trio: &Trio, node: Position) -> u64 {
    let key = campaign_key(CAMPAIGN);
    let book = trio.node(node).shard(trio.node(node).host().shard_of(key)).expect("all shards are there").book();
    book.campaign(key).expect("it is there").ledger.open_micros()
}

/// Three nodes that all hold allowances, with the campaign's settings and the leader of its shard.
async fn all_holding(settings: Settings) -> (Trio, Spec, Position) {
    let trio = Trio::with(SHARDS, settings).await;
    let spec = Spec { hold_ms: 3_600_000, ..spec(CAMPAIGN) };
    let (trio, leader) = with_campaign(trio, |created| *created = spec.clone()).await;
    for node in 0..NODES {
        until_it_holds_some(&trio, node).await;
    }
    (trio, spec, leader)
}

/// The price of all placements that the nodes have made at the campaign's first price.
fn placed_micros(trio: &Trio) -> u64 {
    let placed = (0..NODES).map(|node| trio.node(node).metrics().placements.get());
    placed.sum::<u64>() * spec(CAMPAIGN).price_micros
}

#[tokio::test(start_paused = true)]
async fn a_new_price_recalls_the_unissued_tokens_of_all_nodes() {
    let (trio, spec, leader) = all_holding(Settings::default()).await;
    let cheaper = Spec { price_micros: 7, ..spec };
    trio.node(leader).campaigns().update("price", cheaper, Version::ANY, trio.deadline()).await.expect("updates");
    let key = campaign_key(CAMPAIGN);
    trio.until("only the issued tokens keep the old price", |trio| {
        let book = trio.node(leader).shard(trio.node(leader).host().shard_of(key)).expect("it is there").book();
        let old = book.campaign(key).expect("it is there").open.values().filter(|open| open.price_micros != 7);
        old.map(|allowance| allowance.outstanding_micros()).sum::<u64>() == placed_micros(trio)
    })
    .await;
    for node in 0..NODES {
        assert_eq!(trio.place(node, CAMPAIGN).await.price_micros, 7);
    }
}

#[tokio::test(start_paused = true)]
async fn a_budget_can_be_cut_to_the_issued_tokens_without_a_pause() {
    let (trio, spec, leader) = all_holding(Settings::default()).await;
    let cut = Spec { budget_micros: placed_micros(&trio), ..spec };
    assert!(open_micros(&trio, leader) > 10 * cut.budget_micros);
    let campaigns = trio.node((leader + 1) % NODES).campaigns();
    campaigns.update("cut", cut.clone(), Version::ANY, trio.deadline()).await.expect("the cut is applied");
    assert_eq!(open_micros(&trio, leader), cut.budget_micros);
}

#[tokio::test(start_paused = true)]
async fn what_a_lost_node_held_is_shown_as_stranded_and_comes_back_in_time() {
    let settings = Settings { tick_ms: 20, close_grace_ms: 0, ..Settings::default() };
    let (mut trio, leader) = with_campaign(Trio::with(SHARDS, settings.clone()).await, |_| {}).await;
    let other = (leader + 1) % NODES;
    until_it_holds_some(&trio, other).await;
    let id = trio.node(other).info().node_id;
    let key = campaign_key(CAMPAIGN);
    trio.crash(other).await;
    let node = trio.node(leader);
    let shard = node.shard(node.host().shard_of(key)).expect("all shards are there");
    let held = || {
        let book = shard.book();
        let open = book.campaign(key).expect("it is there").open.values();
        open.filter(|allowance| allowance.holder.node_id == id).cloned().collect::<Vec<_>>()
    };
    let lost = held();
    let Spec { budget_micros, price_micros, .. } = spec(CAMPAIGN);
    let lost_micros = lost.iter().map(|allowance| u64::from(allowance.outstanding()) * price_micros).sum::<u64>();
    assert!((1_000 * price_micros..budget_micros / 4).contains(&lost_micros), "{lost_micros}");
    let mut shown_micros = 0;
    let returns = async {
        while !held().is_empty() {
            place(&trio, leader).await;
            shown_micros = shown_micros.max(shard.stranded.total_micros());
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(WAIT_MAX, returns).await.expect("the money comes back");
    assert!(100 * shown_micros >= 95 * u128::from(lost_micros), "{shown_micros} of {lost_micros}");
    let book = shard.book();
    for allowance in lost {
        let due_ms = allowance.issue_until_ms + allowance.hold_ms + settings.skew_margin_ms;
        let closed_ms = book.campaign(key).expect("it is there").closed[&allowance.number].closed_ms;
        // The allowance closes at one of the next ticks.
        assert!(closed_ms <= due_ms + 3_000, "{} ms late", closed_ms - due_ms);
    }
}

#[tokio::test(start_paused = true)]
async fn a_serve_only_node_issues_tokens_and_leaves_nothing_behind_when_it_stops() {
    let trio = Trio::with(SHARDS, Settings { tick_ms: 1_000, ..Settings::default() }).await;
    let (mut trio, leader) =
        with_campaign(trio, |spec| (spec.hold_ms, spec.budget_micros) = (600_000, AMPLE_MICROS)).await;
    let added = trio.add_serve_only().await;
    let id = trio.node(added).info().node_id;
    trio.until("it is ready", |trio| trio.node(added).ready().is_ok()).await;
    until_it_holds_some(&trio, added).await;
    let token = place(&trio, added).await.expect("a placement").token;
    let status = trio.node(leader).cluster_status(trio.deadline()).await;
    let listed = status.nodes.last().expect("has nodes");
    assert_eq!((listed.node_id, listed.serve_only, listed.replicas, &*listed.error), (id, true, 0, ""));
    let has_series = |trio: &Trio| trio.node(leader).metrics().encode().contains(&format!("{{node=\"{id}\"}}"));
    assert!(has_series(&trio));

    let key = campaign_key(CAMPAIGN);
    let held = |trio: &Trio| -> u64 {
        let shard = trio.node(leader).shard(trio.node(leader).host().shard_of(key)).expect("exists");
        let book = shard.book();
        let open = book.campaign(key).expect("exists").open.values();
        open.filter(|allowance| allowance.holder.node_id == id)
            .map(|allowance| u64::from(allowance.outstanding()))
            .sum()
    };
    let before = held(&trio);
    trio.stop(added).await;
    trio.until("it has left", |trio| trio.node(leader).host().directory().borrow().has_forgotten(id)).await;
    trio.until("its unissued tokens are back", |trio| held(trio) < before).await;
    trio.until("its metrics are gone", |trio| !has_series(trio)).await;
    let results = trio.node(leader).router().report(&streamed(&token), trio.deadline()).await;
    assert_eq!(results[0].status(), OutcomeStatus::Billed, "its tokens outlive it");
}

#[tokio::test(start_paused = true)]
async fn requests_share_their_calls_to_the_leader_and_each_gets_its_own_token() {
    const REQUESTS: u64 = 40;
    let (mut trio, _) = start(|spec| {
        spec.frequency_cap = 1;
        spec.frequency_window_ms = 3_600_000;
        spec.budget_micros = AMPLE_MICROS;
        spec.hold_ms = 600_000;
    })
    .await;
    let node = trio.add_serve_only().await;
    sleep(Duration::from_secs(5)).await;
    for number in 0..2_000 {
        place_for(&trio, node, &number.to_string()).await;
        sleep(Duration::from_millis(1)).await;
    }
    let claim = |number: u64| {
        let trio = &trio;
        Box::pin(async move { place_for(trio, node, &format!("together-{number}")).await })
    };
    let before = asked(&trio, node);

    // The request that opens the call is cancelled after the others have joined it.
    let mut cancelled = claim(REQUESTS);
    assert!((&mut cancelled).now_or_never().is_none());
    let mut claims = Vec::from_iter((0..REQUESTS).map(claim));
    assert!(claims.iter_mut().all(|claim| claim.now_or_never().is_none()));
    drop(cancelled);
    let results = join_all(claims).await;
    assert!(asked(&trio, node) - before <= REQUESTS / 4, "{} calls", asked(&trio, node) - before);
    for (number, result) in (0..).zip(results) {
        let placement = result.expect("is placed");
        // The cap of one play shows whose token it is.
        let again = BuildSlateRequest { listener_id: format!("together-{number}"), ..slate_request(CAMPAIGN) };
        let results = trio.node(node).router().report(&streamed(&placement.token), trio.deadline()).await;
        assert_eq!(results[0].status(), OutcomeStatus::Billed);
        assert_eq!(slates::placements(trio.node(node), &again).await, []);
    }
}
