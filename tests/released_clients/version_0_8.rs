//! A program that follows the guides of the Rust client 0.8.0. It must compile and pass with this version, so edit it only
//! for an upgrade step that the changelog names.

use std::time::Duration;

use andante::client::{
    BatcherConfig, CancellationToken, Client, ClientConfig, Deadlines, History, HoldOut, OutcomeBatcher, RankRequest,
    Slate, event, placement_id, v1,
};

const MINUTE: Duration = Duration::from_secs(60);
const NOW_MS: u64 = 1_800_000_000_000;

/// The node at `address` must have a campaign `spring` that pays 0.02 for a stream of `promoted`.
pub(crate) async fn run(address: &str) {
    let nodes = ClientConfig::new([address]);
    let client = Client::production(ClientConfig { token: None, ca_pem: None, ..nodes }).unwrap();
    let client = client.with_deadlines(Deadlines::each(MINUTE)).with_header("x-team", "radio").unwrap();
    let reader = v1::CreateFeedReaderRequest { name: "audit".into(), ..Default::default() };
    client.create_feed_reader(&reader).await.unwrap();
    play_and_reverse(&client).await;
    keep_a_history(&client).await;
    hold_out(&client).await;
    read_the_feed(&client).await;
    keep_an_account(&client).await;
    play_without_promotion(&client).await;
}

fn request(listener: &str) -> RankRequest {
    RankRequest::new(listener, "radio", "SE", [("other", 1.0), ("hit", 3.0), ("promoted", 0.99)])
}

fn ids(slate: &Slate) -> Vec<&str> {
    slate.tracks.iter().map(|track| track.track_id.as_str()).collect()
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

fn if_promoted(slate: Slate) -> Option<Slate> {
    Some(slate).filter(|slate| slate.placements().count() == 1)
}

async fn play_and_reverse(client: &Client) {
    let slate = until(async || if_promoted(client.build_slate(&request("anna"), 2, &HoldOut::default()).await)).await;
    assert_eq!((ids(&slate), &*slate.displaced[0].track_id), (vec!["hit", "promoted"], "other"));
    assert!(slate.error.is_none() && slate.held_out.is_empty() && slate.listener_cost > 0.0);
    let token = &slate.tracks[1].placement.as_ref().unwrap().token;

    let outcomes = OutcomeBatcher::new(client.clone(), BatcherConfig::default());
    // The upgrade step of 0.9.0 has renamed `send` here.
    let receipt = outcomes.send_waiting(event::played(token, MINUTE)).await.unwrap();
    outcomes.close().await;
    let reported = receipt.await.unwrap();
    assert_eq!((reported.status, reported.billed_micros), (v1::OutcomeStatus::Billed, 20_000));
    assert_eq!(placement_id(token).unwrap(), reported.placement_id);

    let hurry = CancellationToken::new();
    hurry.cancel();
    let again = client.report_patiently(vec![event::played(token, MINUTE)], &hurry).await.unwrap();
    assert_eq!(again[0].status, v1::OutcomeStatus::Duplicate);

    let reversed = client.reverse_by_id(vec![reported.placement_id], "fraud").await.unwrap().remove(0);
    assert_eq!((reversed.status, reversed.credited_micros), (v1::ReversalStatus::Reversed, 20_000));
    assert_eq!(client.get_campaign("spring").await.unwrap().ledger.unwrap().billed, 1);
}

async fn keep_a_history(client: &Client) {
    let mut history = History::default();
    let slate = until(async || {
        let client = client.with_history(&history);
        if_promoted(client.build_own_slate(&request("bo"), 2, &["hit"], &HoldOut::default()).await)
    })
    .await;
    assert_eq!(ids(&slate), ["promoted", "hit"]);

    history.record(&slate, NOW_MS).unwrap();
    history.record_skip("other", NOW_MS).unwrap();
    let mut stored = History::from_json(&history.to_json()).unwrap();
    assert_eq!((stored.promoted_recently(), stored.skipped_track_ids()), (1, vec!["other".to_owned()]));
    stored.record_not_used(&slate.tracks[0].placement.as_ref().unwrap().token);
    assert_eq!(stored.promoted_recently(), 0);
}

async fn hold_out(client: &Client) {
    let half = HoldOut::new(0.5, "salt").unwrap();
    let listener = (0..).map(|number| format!("cleo-{number}")).find(|listener| half.contains(listener)).unwrap();
    // The upgrade step of 0.9.0 has replaced offers and claims here.
    let slate = until(async || {
        let slate = client.build_slate(&request(&listener), 2, &half).await;
        Some(slate).filter(|slate| slate.held_out.len() == 1)
    })
    .await;
    assert_eq!(ids(&slate), ["hit", "other"]);
}

async fn read_the_feed(client: &Client) {
    let mut stream = client.read_feed(v1::ReadFeedRequest { reader: "audit".into(), ..Default::default() });
    let mut rows = 0;
    while let Some(batch) = stream.next().await.unwrap() {
        rows += batch.rows.len();
    }
    assert!(rows >= 2, "the billing and its reversal");
    client.acknowledge_feed("audit", stream.cursors()).await.unwrap();
    client.delete_feed_reader("audit").await.unwrap();
}

async fn keep_an_account(client: &Client) {
    let terms = v1::OwnerTerms { credit_limit_micros: Some(1_000_000), ..Default::default() };
    let add = v1::AddOwnerRequest { owner: "west".into(), terms: Some(terms), ..Default::default() };
    assert!(!client.add_owner(add.clone()).await.unwrap().token.is_empty());
    assert!(client.add_owner(add).await.unwrap().repeated);

    let mut payment = v1::RecordPaymentRequest {
        owner: "west".into(),
        amount_micros: 500_000,
        reference: "first".into(),
        ..Default::default()
    };
    client.record_payment(payment.clone()).await.unwrap();
    payment.amount_micros = 50_000;
    payment.corrects = true;
    assert_eq!(client.record_payment(payment).await.unwrap().owner.unwrap().paid_micros, 50_000);

    let request = v1::ListJournalRequest { owner: "west".into(), ..Default::default() };
    let journal = client.list_journal(request).await.unwrap().entries;
    let balances: Vec<_> = journal.iter().map(|entry| (entry.event.as_str(), entry.balance_micros)).collect();
    assert_eq!(balances, [("terms", 0), ("payment", -500_000), ("correction", -50_000)]);
}

async fn play_without_promotion(client: &Client) {
    let invalid = RankRequest::new("anna", "radio", "no market", [("other", 1.0), ("hit", 3.0)]);
    let slate = client.build_slate(&invalid, 1, &HoldOut::default()).await;
    assert_eq!(ids(&slate), ["hit"]);
    assert!(slate.error.is_some_and(|error| !error.transient() && !error.maybe_done() && error.status().is_some()));
    assert!(client.request_slate(&v1::BuildSlateRequest::default()).await.is_err(), "a request needs a listener");
}
