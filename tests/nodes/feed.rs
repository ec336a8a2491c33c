//! Late outcomes, reversals, the feed, the decision log and lift on running nodes.

mod disk;
mod placements;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use andante_api::v1::{
    self, FeedRowKind as Kind, OutcomeStatus, ReversalStatus, access_service_client::AccessServiceClient,
    feed_service_client::FeedServiceClient,
};
use andante_base::settings::Settings;
use andante_client::{Client, ClientConfig};
use andante_cluster::env::Clock;
use andante_testkit::{
    served::{Served, Setup, TIMEOUT, channel_to, endpoint, fields, spec, why},
    slates,
    trio::{NODES, Trio, request, slate_request, streamed},
};
use andante_virtual_time::{Pipes, VirtualClock, caller_env, wait_a_moment};
use tokio::time::{Instant, timeout};
use tonic::{Code, transport::Channel};

const DAY_MS: u64 = 86_400_000;

/// A clock that the test moves ahead. Its monotonic time jumps with it, so that the node trusts it.
#[derive(Debug, Default)]
struct Moved {
    ahead_ms: AtomicU64,
    base: VirtualClock,
}

impl Clock for Moved {
    fn now_ms(&self) -> u64 {
        self.base.now_ms() + self.ahead_ms.load(Ordering::Relaxed)
    }

    fn monotonic_micros(&self) -> u64 {
        self.base.monotonic_micros() + self.ahead_ms.load(Ordering::Relaxed) * 1_000
    }
}

fn client(address: std::net::SocketAddr) -> Client {
    Client::connect(caller_env(), ClientConfig::new([address.to_string()])).expect("a client")
}

fn channel(served: &Served) -> Channel {
    channel_to(endpoint(served.grpc), Arc::new(Pipes))
}

async fn create_reader(client: &Client, name: &str) -> v1::CreateFeedReaderResponse {
    client
        .create_feed_reader(&v1::CreateFeedReaderRequest { name: name.into(), ..Default::default() })
        .await
        .expect("creates")
}

/// All unacknowledged rows of a reader, and the cursors after them.
async fn read(client: &Client, reader: &str) -> (Vec<v1::FeedRow>, Vec<v1::FeedCursor>) {
    let mut stream = client.read_feed(v1::ReadFeedRequest { reader: reader.into(), ..Default::default() });
    let mut rows = Vec::new();
    while let Some(message) = stream.next().await.expect("reads") {
        rows.extend(message.rows);
    }
    (rows, stream.cursors())
}

async fn report(served: &Served, token: &[u8]) -> (OutcomeStatus, bool, u64) {
    let result = served.outcome().report(streamed(token)).await.expect("reports").into_inner().results.remove(0);
    (result.status(), result.late, result.billed_micros)
}

async fn reverse(served: &Served, token: &[u8]) -> (ReversalStatus, u64) {
    let request =
        v1::ReverseRequest { tokens: vec![token.to_vec()], reason: "a farm of bots".into(), ..Default::default() };
    let result = served.outcome().reverse(request).await.expect("reverses").into_inner().results.remove(0);
    (result.status(), result.credited_micros)
}

#[tokio::test(start_paused = true)]
async fn a_play_that_comes_days_late_bills_and_its_reversal_reaches_ledger_statement_and_feed() {
    let clock = Arc::new(Moved::default());
    let served = Served::start_as(Setup { clock: clock.clone(), ..Setup::default() }).await;
    let client = client(served.grpc);
    let deadline = Instant::now() + TIMEOUT;
    served
        .node
        .change_cluster_settings(|settings| settings.late_window_ms = 7 * DAY_MS, None, deadline)
        .await
        .expect("sets");
    assert_eq!(served.create(spec("a")).await.spec.expect("settings").late_window_ms, Some(7 * DAY_MS));
    let without = served.create(v1::CampaignSpec { late_window_ms: Some(0), ..spec("b") }).await;
    assert_eq!(without.spec.expect("settings").late_window_ms, Some(0));
    let early = slates::place(&served.node, &slates::request_of("listener", "track-a")).await;
    let late = slates::place(&served.node, &slates::request_of("listener", "track-a")).await;
    let lost = served.place("track-b").await;
    let unplayed = served.place("track-a").await;
    assert_eq!(report(&served, &early.token).await, (OutcomeStatus::Billed, false, 1_000));
    assert!(create_reader(&client, "r").await.created && !create_reader(&client, "r").await.created);

    // The first day closes the allowances, and the second one forgets them.
    for (days, is_closed) in [(1, false), (2, true)] {
        clock.ahead_ms.store(days * DAY_MS, Ordering::Relaxed);
        let is_due = |state: &andante_campaign::book::CampaignState| {
            !state.open.is_empty() || is_closed && !state.closed.is_empty()
        };
        while served.node.shards().any(|shard| shard.book().campaigns().any(is_due)) {
            assert!(Instant::now() < deadline + TIMEOUT, "the allowances stay");
            wait_a_moment().await;
        }
    }
    assert_eq!(report(&served, &late.token).await, (OutcomeStatus::Billed, true, 1_000));
    assert_eq!(report(&served, &late.token).await, (OutcomeStatus::Duplicate, false, 0));

    assert_eq!(report(&served, &lost.token).await, (OutcomeStatus::ClosedUnknown, false, 0));
    for (token, expected) in [
        (&early.token, (ReversalStatus::Reversed, 1_000)),
        (&early.token, (ReversalStatus::Duplicate, 0)),
        (&unplayed.token, (ReversalStatus::NotBilled, 0)),
        (&lost.token, (ReversalStatus::Forgotten, 0)),
        (&vec![1; 58], (ReversalStatus::InvalidToken, 0)),
    ] {
        assert_eq!(reverse(&served, token).await, expected);
    }
    let metrics = served.node.metrics().encode();
    for line in ["late_plays_total 1", "unfunded_plays_total 0", "reversal_plays_total{status=\"reversed\"} 1"] {
        assert!(metrics.contains(&format!("andante_{line}\n")), "{line} is missing in {metrics}");
    }

    let ledger = client.get_campaign("a").await.expect("is there").ledger.expect("a ledger");
    assert_eq!(
        (ledger.settled_micros, ledger.billed_late, ledger.reversed, ledger.credited_micros),
        (2_000, 1, 1, 1_000)
    );
    let (rows, cursors) = read(&client, "r").await;
    let money: Vec<_> = rows.iter().map(|row| (row.kind(), row.amount_micros, row.settled_micros, row.late)).collect();
    assert_eq!(
        money,
        [
            (Kind::Opening, 1_000, 1_000, false),
            (Kind::Billing, 1_000, 2_000, true),
            (Kind::Reversal, -1_000, 2_000, false)
        ]
    );
    let v1::FeedRow { campaign, owner, track_id, surface, market, reason, listener, day, .. } = &rows[2];
    assert_eq!(
        [campaign, owner, track_id, surface, market, reason],
        ["a", "label", "track-a", "radio", "SE", "a farm of bots"]
    );
    let unkeyed = format!("{:016x}", andante_campaign::token::listener_hash("listener"));
    assert!(listener.len() == 16 && *listener == rows[1].listener && *listener != unkeyed);
    let statement =
        client.get_report(v1::GetReportRequest { period: day.clone(), ..Default::default() }).await.expect("reports");
    let summary = statement.summary.expect("a summary");
    assert_eq!(summary.total.map(|total| (total.credited_micros, total.reversed)), Some((1_000, 1)));
    assert!(!summary.is_final && summary.final_from_ms > rows[2].issued_ms + 7 * DAY_MS, "{summary:?}");
    client.acknowledge_feed("r", cursors).await.expect("acknowledges");
    assert_eq!(read(&client, "r").await.0, []);
    assert_eq!(client.feed_status().await.expect("a status").backlog_bytes, 0);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rows_name_present_and_former_tracks_and_keep_nothing_of_the_row_before() {
    let served = Served::start().await;
    let client = client(served.grpc);
    let with_tracks = |tracks: &[&str]| v1::CampaignSpec {
        track_ids: tracks.iter().map(|&track| track.into()).collect(),
        ..spec("a")
    };
    served.create(with_tracks(&["former", "kept-1", "kept-2"])).await;
    create_reader(&client, "r").await;
    for track in ["kept-2", "former", "kept-1"] {
        let token = served.place(track).await.token;
        assert_eq!(report(&served, &token).await.0, OutcomeStatus::Billed);
        if track == "former" {
            assert_eq!(reverse(&served, &token).await.0, ReversalStatus::Reversed);
        }
    }
    let update = v1::UpdateCampaignRequest {
        spec: Some(with_tracks(&["kept-1", "kept-2"])),
        update_mask: Some(prost_types::FieldMask { paths: vec!["track_ids".into()] }),
        ..Default::default()
    };
    served.campaign().update_campaign(update).await.expect("updates");
    assert_eq!(report(&served, &served.place("kept-1").await.token).await.0, OutcomeStatus::Billed);

    let (rows, _) = read(&client, "r").await;
    let texts: Vec<_> =
        rows.iter().map(|row| (row.kind(), &*row.track_id, &*row.market, &*row.reason, row.changes.len())).collect();
    assert_eq!(
        texts,
        [
            (Kind::Billing, "kept-2", "SE", "", 0),
            (Kind::Billing, "former", "SE", "", 0),
            (Kind::Reversal, "former", "SE", "a farm of bots", 0),
            (Kind::Billing, "kept-1", "SE", "", 0),
            (Kind::Change, "", "", "", 1),
            (Kind::Billing, "kept-1", "SE", "", 0),
        ]
    );
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn dropping_the_keys_makes_earlier_tokens_invalid_at_once() {
    let served = Served::start().await;
    served.create(spec("a")).await;
    let old = served.place("track-a").await;
    let rotate = AccessServiceClient::new(channel(&served))
        .rotate_token_keys(v1::RotateTokenKeysRequest { drop_old: true })
        .await;
    let rotated = rotate.expect("rotates").into_inner();
    assert_eq!((rotated.current, rotated.dropped), (2, vec![1]));
    assert_eq!(report(&served, &old.token).await.0, OutcomeStatus::InvalidToken);
    assert_eq!(report(&served, &served.place("track-a").await.token).await.0, OutcomeStatus::Billed);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn mistakes_with_readers_and_cursors_are_named() {
    let served = Served::start().await;
    let client = client(served.grpc);
    let mut feed = FeedServiceClient::new(channel(&served));
    let cursors = create_reader(&client, "r").await.reader.expect("a reader").cursors;
    let acknowledge =
        |reader: &str, cursors: Vec<v1::FeedCursor>| v1::AcknowledgeFeedRequest { reader: reader.into(), cursors };
    assert_eq!(why(feed.acknowledge_feed(acknowledge("other", cursors.clone())).await).0, Code::NotFound);
    assert_eq!(fields(feed.acknowledge_feed(acknowledge("No Name", cursors.clone())).await), ["reader"]);
    let first = cursors[0].clone();
    for wrong in [
        vec![],
        vec![first.clone(), first.clone()],
        vec![v1::FeedCursor { shard: 9_999, ..first.clone() }],
        vec![v1::FeedCursor { position: 1, ..first.clone() }],
        vec![v1::FeedCursor { reader_id: "x".into(), ..first.clone() }],
    ] {
        assert_eq!(fields(feed.acknowledge_feed(acknowledge("r", wrong)).await), ["cursors"]);
    }
    assert_eq!(fields(feed.set_feed_limit(v1::SetFeedLimitRequest { limit_bytes: 1 }).await), ["limit_bytes"]);
    for sample_share in [0.0, 1.5, f64::NAN] {
        let request = v1::WatchDecisionsRequest { reader: "r".into(), sample_share };
        assert_eq!(fields(feed.watch_decisions(request).await), ["sample_share"]);
    }
    let no_reason = v1::ReverseRequest { tokens: vec![vec![1]], reason: " ".into(), ..Default::default() };
    assert_eq!(fields(served.outcome().reverse(no_reason).await), ["reason"]);
    // A later reader of the same name has opening rows again, so an old cursor must not continue with it.
    client.delete_feed_reader("r").await.expect("deletes");
    create_reader(&client, "r").await;
    let stream = feed.read_feed(v1::ReadFeedRequest { reader: "r".into(), cursors, ..Default::default() }).await;
    assert_eq!(fields(stream.expect("starts").into_inner().message().await), ["cursors"]);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_continues_when_the_leader_of_its_shard_crashes() {
    let mut trio = Trio::start(1).await;
    let api = trio.serve(0).await;
    let create = v1::CreateCampaignRequest { request_id: "a".into(), spec: Some(spec("a")) };
    client(api.addr).create_campaign(create).await.expect("creates");
    trio.until("the shard has a leader", |trio| trio.leader("a").is_some()).await;
    let leader = trio.leader("a").expect("a leader");
    let other = (leader + 1) % NODES;
    let api = trio.serve(other).await;
    create_reader(&client(api.addr), "r").await;
    let follow = v1::ReadFeedRequest { reader: "r".into(), follow: true, ..Default::default() };
    let mut stream = FeedServiceClient::new(api.channel.clone()).read_feed(follow).await.expect("starts").into_inner();
    let placements = [trio.place(other, "a").await, trio.place(other, "a").await];
    for (position, placement) in (0..).zip(placements) {
        trio.node(other).router().report(&streamed(&placement.token), trio.deadline()).await;
        let row = loop {
            let message = timeout(TIMEOUT, stream.message()).await.expect("comes").expect("no error").expect("no end");
            if let [row] = &message.rows[..] {
                break row.clone();
            }
        };
        assert_eq!((row.kind(), row.position, row.settled_micros), (Kind::Billing, position, (position + 1) * 1_000));
        if position == 0 {
            trio.crash(leader).await;
            trio.until("another node leads", |trio| trio.leader("a").is_some()).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn decisions_of_another_node_join_with_claims_and_the_feed_and_claims_count_for_lift() {
    let trio = Trio::with(1, Settings::default()).await;
    let api = trio.serve(0).await;
    let client = client(api.addr);
    // The random factor shows only below the boost cap. The limit on listener cost keeps the boost there.
    let eager = v1::CampaignSpec { budget_micros: 1 << 40, boost_cap: 10.0, ..spec("a") };
    client
        .create_campaign(v1::CreateCampaignRequest { request_id: "a".into(), spec: Some(eager) })
        .await
        .expect("creates");
    create_reader(&client, "r").await;
    let mut log = client.watch_decisions(v1::WatchDecisionsRequest { reader: "r".into(), sample_share: 1.0 });
    assert_eq!(log.next().await.expect("starts"), v1::WatchDecisionsResponse::default());

    let router = trio.node(1).router();
    let deadline = Instant::now() + TIMEOUT;
    let mut tokens = Vec::new();
    for hold_out in [false, true] {
        let named = v1::BuildSlateRequest { arm: 7, model: "m".into(), ..request("a") };
        let request = v1::BuildSlateRequest { hold_out: Some(hold_out), hold_out_share: 0.5, ..named };
        tokens.push(slates::place(trio.node(1), &request).await.token);
    }
    for token in &tokens {
        router.report(&streamed(token), deadline).await;
    }
    let mut decisions = Vec::new();
    let mut claims = Vec::<v1::ClaimRecord>::new();
    while claims.iter().filter(|claim| claim.allowance > 0).count() < 2 {
        let message = timeout(TIMEOUT, log.next()).await.expect("comes").expect("no error");
        decisions.extend(message.decisions);
        claims.extend(message.claims);
    }
    let [billing] = &read(&client, "r").await.0[..] else { panic!("only the promoted play bills") };
    let token = (billing.incarnation, billing.allowance, billing.sequence);
    let claim =
        claims.iter().find(|claim| (claim.incarnation, claim.allowance, claim.sequence) == token).expect("its claim");
    let offered = |decision: &&v1::DecisionRecord| decision.bids.iter().any(|bid| bid.offer_id == claim.offer_id);
    let decision = decisions.iter().find(offered).expect("its decision");
    assert_eq!((&decision.listener, &claim.listener, claim.hold_out), (&billing.listener, &billing.listener, false));
    assert_eq!((decision.arm, billing.arm, &*decision.model, &*decision.mode), (7, 7, "m", "offers"));
    let bid = &decision.bids[0];
    assert!(
        bid.score > 0.0 && bid.score_without_randomness > 0.0 && bid.score != bid.score_without_randomness,
        "{bid:?}"
    );

    let lift = client.lift(v1::GetLiftRequest { campaign: "a".into(), ..Default::default() }).await.expect("answers");
    let group = Some(v1::LiftGroup { placements: 1, streams: 1 });
    assert_eq!((lift.promoted, lift.held_out, lift.estimate, lift.held_out_needed), (group, group, None, 99));
    assert!(client.lift(v1::GetLiftRequest { campaign: "b".into(), ..Default::default() }).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn the_share_that_a_claim_states_weights_its_stream_on_every_node() {
    let trio = Trio::with(1, Settings::default()).await;
    let api = trio.serve(0).await;
    let client = client(api.addr);
    let eager = v1::CampaignSpec { budget_micros: 1 << 40, ..spec("a") };
    client
        .create_campaign(v1::CreateCampaignRequest { request_id: "a".into(), spec: Some(eager) })
        .await
        .expect("creates");
    for number in 0..200 {
        let hold_out = number % 2 == 1;
        let request = v1::BuildSlateRequest { hold_out: Some(hold_out), hold_out_share: 0.8, ..slate_request("a") };
        let token = slates::place(trio.node(number % 3), &request).await.token;
        client.report(streamed(&token).events).await.expect("reports");
    }
    // Each of the 100 held-out streams stands for a quarter of a promoted one.
    let lift = client.lift(v1::GetLiftRequest { campaign: "a".into(), ..Default::default() }).await.expect("answers");
    assert_eq!(lift.estimate.map(|estimate| estimate.additional_streams), Some(75.0), "{lift:?}");
}

#[tokio::test(start_paused = true)]
async fn the_requests_of_one_listener_have_different_ids_on_different_nodes() {
    let trio = Trio::with(1, Settings::default()).await;
    let api = trio.serve(0).await;
    let mut log = client(api.addr).watch_decisions(v1::WatchDecisionsRequest { reader: "r".into(), sample_share: 1.0 });
    assert_eq!(log.next().await.expect("starts"), v1::WatchDecisionsResponse::default());

    // It is the first request of each node, so all of them have counted the same number of requests.
    for node in 0..NODES {
        slates::build(trio.node(node), &slates::request_of("anna", "track-a")).await;
    }
    let mut ids = Vec::new();
    while ids.len() < NODES {
        let message = timeout(TIMEOUT, log.next()).await.expect("comes").expect("no error");
        ids.extend(message.decisions.into_iter().map(|decision| decision.decision_id));
    }
    assert_eq!(BTreeSet::from_iter(&ids).len(), NODES, "{ids:?}");
}

#[tokio::test(start_paused = true)]
async fn a_former_owner_pays_for_its_late_play_after_a_deletion_until_an_operator_gives_the_rest_up() {
    let clock = Arc::new(Moved::default());
    let served = Served::start_as(Setup { clock: clock.clone(), ..Setup::default() }).await;
    let client = client(served.grpc);
    let deadline = Instant::now() + TIMEOUT;
    served.create(v1::CampaignSpec { late_window_ms: Some(7 * DAY_MS), ..spec("a") }).await;
    let late = served.place("track-a").await;
    let lost = served.place("track-a").await;
    let update_mask = Some(prost_types::FieldMask { paths: vec!["owner".into()] });
    let sold = Some(v1::CampaignSpec { owner: "buyer".into(), ..spec("a") });
    client
        .update_campaign(v1::UpdateCampaignRequest { spec: sold, update_mask, ..Default::default() })
        .await
        .expect("updates");
    let delete = async |accepted_loss_micros| {
        client
            .delete_campaign(v1::DeleteCampaignRequest { name: "a".into(), accepted_loss_micros, ..Default::default() })
            .await
    };
    delete(None).await.expect("deletes");
    clock.ahead_ms.store(4 * DAY_MS, Ordering::Relaxed);
    while client.get_campaign("a").await.expect("it remains").ledger.expect("a ledger").open_allowances > 0 {
        assert!(Instant::now() < deadline, "the allowances have not closed");
        wait_a_moment().await;
    }
    assert_eq!(report(&served, &late.token).await, (OutcomeStatus::Billed, true, 1_000));

    let statement = async |owner: &str| {
        let request =
            v1::GetReportRequest { period: "2020..yesterday".into(), owner: owner.into(), ..Default::default() };
        let summary = client.get_report(request).await.expect("reports").summary.expect("a summary");
        (summary.total.expect("a total").spent_micros, summary.final_from_ms > clock.now_ms() + 2 * DAY_MS)
    };
    assert_eq!((statement("label").await, statement("buyer").await.0), ((1_000, true), 0));
    let refusal = delete(Some(0)).await.expect_err("a play is still awaited");
    assert!(refusal.status().is_some_and(|status| status.message().contains("gives up late plays")), "{refusal:?}");
    assert_eq!(delete(Some(u64::MAX)).await.expect("deletes").campaign, None);
    assert_ne!(report(&served, &lost.token).await.0, OutcomeStatus::Billed);
    assert_eq!(statement("label").await, (1_000, false));
    drop(client);
    served.stop().await;
}

/// A reader that keeps up at this rate is served from memory.
#[tokio::test(start_paused = true)]
async fn the_default_backlog_holds_four_minutes_of_a_shard_that_bills_1700_plays_a_second() {
    const PLAYS: u64 = 100;
    let served = Served::start().await;
    let client = client(served.grpc);
    let name = "spring-release-of-a-band";
    let track = "4uLU6hMCjMI75M1A2tKUQC";
    let owner = "northlight-records".to_owned();
    served
        .create(v1::CampaignSpec { owner, track_ids: vec![track.into()], budget_micros: 1 << 40, ..spec(name) })
        .await;
    create_reader(&client, "r").await;
    for _ in 0..PLAYS {
        assert_eq!(report(&served, &served.place(track).await.token).await.0, OutcomeStatus::Billed);
    }
    let status = client.feed_status().await.expect("a status");
    assert!(status.readers[0].lag_rows >= PLAYS);
    // The exporter lets a quarter of the backlog fill before it exports.
    let seconds = status.limit_bytes * 3 / 4 / (status.backlog_bytes / PLAYS) / 1_700;
    assert!(seconds >= 240, "{seconds} s with {} bytes for each play", status.backlog_bytes / PLAYS);
}
