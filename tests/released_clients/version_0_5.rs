//! A program that was written against the Rust client 0.5.0. It must compile and pass with every later version, so never
//! edit it. It builds structs field by field and matches enums without a wildcard, as users may.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use andante::client::{
    ADDRESSES_MAX, Authority, BatcherConfig, CallError, ClaimOptions, Client, ClientConfig, ConfigError, Deadlines,
    FeedStream, HoldOut, Incomplete, InvalidShare, ListenerHistory, OutcomeBatcher, RankRequest, RankedTrack, Ranking,
    Receipt, Reported, Reread, Reversed, SendError, Slate, event, placement_id, v1,
};

const MINUTE: Duration = Duration::from_secs(60);

/// The node at `address` must have a campaign `spring` that pays 0.02 for a stream of `promoted`.
pub(crate) async fn run(address: &str) {
    let client = Client::production(config(address)).unwrap();
    let client = client.with_deadlines(Deadlines::each(MINUTE)).with_fail_fast(false);
    let reader = v1::CreateFeedReaderRequest { name: "audit".into(), ..Default::default() };
    client.create_feed_reader(&reader).await.unwrap();
    let token = promote(&client).await;
    bill_and_reverse(&client, &token).await;
    hold_out_step_by_step(&client).await;
    read_the_feed(&client).await;
    fail(&client).await;
}

fn config(address: &str) -> ClientConfig {
    let reread: Reread = Arc::new(|| None);
    ClientConfig {
        addresses: vec![address.to_owned()],
        token: None,
        ca_pem: None,
        reread_token: None,
        reread_ca: Some(reread),
        deadlines: Deadlines { score: MINUTE, claim: MINUTE, report: MINUTE, campaigns: MINUTE, import: MINUTE },
        score_retries: ScoreRetries { incomplete: Incomplete::RetryUnplaced, lost_placements: false },
        fail_fast: false,
    }
}

fn request() -> RankRequest {
    RankRequest {
        listener_id: "anna".into(),
        surface: "radio".into(),
        market: "SE".into(),
        candidates: vec![("hit".into(), 3.0), ("other".into(), 1.0), ("promoted".into(), 0.9)],
        model: String::new(),
        arm: 0,
        request_id: String::new(),
        slate_length: 2,
        cutoff: 0.0,
        organic_depth: 0,
        promoted_recently: 0,
        skipped_track_ids: Vec::new(),
    }
}

fn ids(tracks: &[RankedTrack]) -> Vec<&str> {
    tracks.iter().map(|track| track.track_id.as_str()).collect()
}

/// Pacing may pass over a request, so a ranker cannot count on any single one.
async fn until<T>(attempt: impl AsyncFn() -> Option<T>) -> T {
    for _ in 0..1_200 {
        if let Some(found) = attempt().await {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the campaign promotes nothing");
}

async fn promote(client: &Client) -> Vec<u8> {
    let mut history = ListenerHistory { promoted_ms: Vec::new(), skipped_ms: BTreeMap::new() };
    let request = request().with_history(&history);
    let slate: Slate = until(async || {
        Some(client.slate(&request, 2, &HoldOut::default()).await).filter(|slate| slate.placements().count() == 1)
    })
    .await;
    assert_eq!((ids(&slate.tracks), ids(&slate.displaced)), (vec!["hit", "promoted"], vec!["other"]));
    assert!(slate.error.is_none() && slate.held_out.is_empty() && slate.listener_cost > 0.0);
    history.record(&slate, 10);
    history.record_skip("hit", 10);
    history.forget(0, 0);
    assert_eq!((history.promoted_recently(), history.skipped_track_ids()), (1, vec!["hit".to_owned()]));

    assert!(slate.tracks[1].lifted() > 1.0);
    let RankedTrack { candidate, track_id, relevance, offer, placement } = slate.tracks[1].clone();
    assert_eq!((candidate, relevance, offer.unwrap().track_id), (2, 0.9, track_id));
    placement.unwrap().token
}

async fn bill_and_reverse(client: &Client, token: &[u8]) {
    let config = BatcherConfig {
        batch_events: 10,
        max_age: Duration::from_millis(10),
        batches_in_flight: 1,
        pending_events: 100,
        pending_bytes: 1 << 20,
    };
    let batcher = OutcomeBatcher::new(client.clone(), config);
    let started: Receipt = match batcher.send(event::impression(token)) {
        Ok(receipt) => receipt,
        Err(SendError::Full(event) | SendError::Closed(event)) => panic!("{event:?}"),
    };
    let played: Result<Receipt, SendError> =
        batcher.send_waiting(event::by_new_listener(event::played(token, MINUTE))).await;
    batcher.flush().await;
    batcher.close().await;
    assert!(started.await.unwrap().acknowledged());
    let Reported { status, detail: _, maybe_applied: _, billed_micros, late, placement_id: id, tries } =
        played.unwrap().await.unwrap();
    assert_eq!((status, billed_micros, late, tries), (v1::OutcomeStatus::Billed, 20_000, false, 1));
    assert_eq!(placement_id(token).unwrap(), id);

    let events =
        vec![event::playing(token, MINUTE), event::skipped(token, MINUTE), event::saved(token), event::not_used(token)];
    assert!(client.report(events).await.unwrap().iter().all(|again| !again.open() && again.billed_micros == 0));
    let Reversed { status, detail: _, maybe_applied: _, credited_micros } =
        client.reverse_by_id(vec![id], "fraud").await.unwrap().remove(0);
    assert_eq!((status, credited_micros), (v1::ReversalStatus::Reversed, 20_000));
    assert!(!client.reverse(vec![token.to_vec()], "fraud").await.unwrap()[0].open());
    assert_eq!(client.get_campaign("spring").await.unwrap().ledger.unwrap().billed, 1);
}

async fn hold_out_step_by_step(client: &Client) {
    let options = ClaimOptions {
        hold_out: true,
        measures_lift: true,
        hold_out_share: 0.5,
        hold: None,
        slate_size: 2,
        promoted_recently: 0,
    };
    let ranking: Ranking = until(async || {
        let mut ranking = client.rank(&request()).await.unwrap();
        let results = client.claim_offers(&ranking.moved_into(2), options).await.unwrap();
        ranking.apply_claims(results);
        Some(ranking).filter(|ranking| ranking.held_out().count() == 1)
    })
    .await;
    assert_eq!(ids(&Slate::new(&ranking, 2).tracks), ["hit", "other"]);
    assert!(ranking.displaced(2).is_empty() && ranking.listener_cost(2) == 0.0);

    let mut plain = Ranking::new(request().candidates, Vec::new());
    plain.drop_lift("hit");
    plain.drop_lifts_within(1);
    assert_eq!(plain.tracks(), request().without_offers().top(3));
    assert!(plain.offers_in(2).is_empty() && !plain.protects("hit"));
    let half: Result<HoldOut, InvalidShare> = HoldOut::new(0.5, "salt");
    let half = half.unwrap();
    assert_eq!(half.claim_options("anna").hold_out, half.contains("anna"));
}

async fn read_the_feed(client: &Client) {
    let mut stream: FeedStream = client.read_feed(v1::ReadFeedRequest { reader: "audit".into(), ..Default::default() });
    let mut rows = 0;
    while let Some(batch) = stream.next().await.unwrap() {
        rows += batch.rows.len();
    }
    assert!(rows >= 2, "the billing and its reversal");
    client.acknowledge_feed("audit", stream.cursors()).await.unwrap();
    client.delete_feed_reader("audit").await.unwrap();
}

async fn fail(client: &Client) {
    let invalid = RankRequest::new("anna", "radio", "no market", [("other", 1.0), ("hit", 3.0)]);
    let slate = client.slate(&invalid, 1, &HoldOut::default()).await;
    assert_eq!(ids(&slate.tracks), ["hit"]);
    assert!(slate.error.is_some_and(|error| !error.transient() && !error.maybe_done() && error.status().is_some()));
    assert!(client.score(v1::ScoreRequest::from(&invalid)).await.is_err());
    match client.promote(&invalid, 1, &HoldOut::default()).await.unwrap_err() {
        CallError::Refused(status) => assert_eq!(status.code(), tonic::Code::InvalidArgument),
        CallError::NotDone { deadline, status } | CallError::Unknown { deadline, status } => {
            panic!("{status} within {deadline:?}")
        }
        CallError::Unreachable(nodes) => panic!("{nodes}"),
    }
    match Client::production(ClientConfig::new(vec!["127.0.0.1:1"; ADDRESSES_MAX + 1])).unwrap_err() {
        ConfigError::AddressCount(count) => assert_eq!(count, ADDRESSES_MAX + 1),
        ConfigError::Address { address, why } => panic!("{address}: {why}"),
        ConfigError::NoCa(text) | ConfigError::Ca(text) | ConfigError::TokenInClear(text) => panic!("{text}"),
        error @ (ConfigError::Token | ConfigError::Deadline) => panic!("{error}"),
    }
    match ScoreRetries::default().incomplete {
        Incomplete::RetryAndRelease => {}
        Incomplete::Accept | Incomplete::RetryUnplaced => panic!("the default has changed"),
    }
    assert!(Authority::from_pem(b"no certificate").is_err());
}
