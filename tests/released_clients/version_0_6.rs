//! A program that uses what the Rust client 0.6.0 added. It must compile and pass with every later version, so never edit
//! it.

use std::time::Duration;

use andante::client::{CancellationToken, Client, ClientConfig, Deadlines, HoldOut, RankRequest, event, v1};

const MINUTE: Duration = Duration::from_secs(60);

/// The node at `address` must have a campaign that pays 0.02 for a stream of `promoted`.
pub(crate) async fn run(address: &str) {
    let client = Client::production(ClientConfig::new([address])).unwrap().with_deadlines(Deadlines::each(MINUTE));
    report_patiently(&client).await;
    keep_an_account(&client).await;
}

/// Pacing may pass over a request, so a ranker cannot count on any single one.
async fn promote(client: &Client) -> Vec<u8> {
    let request = RankRequest::new("anna", "radio", "SE", [("hit", 3.0), ("other", 1.0), ("promoted", 0.9)]);
    for _ in 0..1_200 {
        let slate = client.slate(&request, 2, &HoldOut::default()).await;
        if let Some(placement) = slate.tracks.into_iter().find_map(|track| track.placement) {
            return placement.token;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the campaign promotes nothing");
}

async fn report_patiently(client: &Client) {
    let token = promote(client).await;
    let events = vec![event::played(token.as_slice(), MINUTE)];
    let hurry = CancellationToken::new();
    assert_eq!(client.report_patiently(events.clone(), &hurry).await.unwrap()[0].billed_micros, 20_000);
    hurry.cancel();
    assert_eq!(client.report_patiently(events, &hurry).await.unwrap()[0].status, v1::OutcomeStatus::Duplicate);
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
