//! Imports and bulk updates under a credit limit. They cost little more than without one, and the limit holds exactly.

use andante_api::{
    reason,
    v1::{self, CampaignSpec, OwnerTerms},
};
use andante_client::{Client, ClientConfig};
use andante_testkit::{served::spec, trio::Trio};
use andante_virtual_time::caller_env;
use futures::{StreamExt as _, stream};
use prost_types::FieldMask;
use tonic_types::StatusExt as _;

const BUDGET_MICROS: u64 = 1_000_000;
const ROWS: u64 = 200;

/// The campaigns start tomorrow, so that only the test's own writes reach the logs.
fn campaign(owner: &str, row: u64, budget_micros: u64) -> CampaignSpec {
    let usual = spec(&format!("{owner}-{row}"));
    let start_ms = usual.end_ms + 86_400_000;
    CampaignSpec { owner: owner.into(), budget_micros, start_ms, end_ms: start_ms + 86_400_000, ..usual }
}

async fn set_limit(client: &Client, owner: &str, budgets: u64) {
    let terms = Some(OwnerTerms { credit_limit_micros: Some((budgets * BUDGET_MICROS) as i64), ..Default::default() });
    client.set_terms(v1::SetTermsRequest { owner: owner.into(), terms, ..Default::default() }).await.expect("sets");
}

async fn log_entries(trio: &Trio) -> u64 {
    trio.node(0).digests().await.expect("reads").iter().filter_map(|(applied, _)| *applied).sum()
}

/// Doubles the budgets of an owner's campaigns in one batch, through all clients. Returns how many were doubled.
async fn double_budgets(clients: &[Client], owner: &str, batch_id: &str) -> u64 {
    let update = |row: u64| {
        let request = v1::UpdateCampaignRequest {
            spec: Some(campaign(owner, row, 2 * BUDGET_MICROS)),
            update_mask: Some(FieldMask { paths: vec!["budget_micros".into()] }),
            batch_id: batch_id.into(),
            ..Default::default()
        };
        clients[row as usize % clients.len()].update_campaign(request)
    };
    let mut doubled = 0;
    let mut results = stream::iter((0..ROWS).map(update)).buffer_unordered(32);
    while let Some(result) = results.next().await {
        match result {
            Ok(_) => doubled += 1,
            Err(andante_client::CallError::Refused(status)) => {
                assert_eq!(status.get_details_error_info().expect("has a reason").reason, reason::OWNER_LIMIT);
            }
            Err(error) => panic!("{error}"),
        }
    }
    doubled
}

#[tokio::test(start_paused = true)]
async fn a_batch_reserves_and_counts_a_few_times_and_books_exactly_the_credit() {
    let trio = Trio::start(2).await;
    let api = trio.serve(0).await;
    let clients = [Client::connect(caller_env(), ClientConfig::new([api.addr.to_string()])).expect("a client")];
    let client = &clients[0];
    set_limit(client, "north", ROWS).await;
    set_limit(client, "south", 10).await;

    let before = log_entries(&trio).await;
    let rows = (0..ROWS).flat_map(|row| ["north", "south"].map(|owner| campaign(owner, row, BUDGET_MICROS)));
    let imported = client.import_campaigns(rows.collect(), |_| {}).await.expect("imports");
    assert_eq!((imported.created, imported.failed), (ROWS + 10, ROWS - 10));
    assert!(imported.failures.iter().all(|failure| failure.code == reason::OWNER_LIMIT), "{:?}", imported.failures);
    let entries = log_entries(&trio).await - before;
    assert!(entries <= 40, "the import has written {entries} entries");

    for (limit, doubled) in [(ROWS, 0), (ROWS + 150, 150)] {
        set_limit(client, "north", limit).await;
        let before = log_entries(&trio).await;
        assert_eq!(double_budgets(&clients, "north", &limit.to_string()).await, doubled);
        let entries = log_entries(&trio).await - before;
        assert!(entries <= doubled + 40, "{doubled} raises have written {entries} entries");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_spread_over_all_nodes_books_exactly_the_credit() {
    let trio = Trio::start(2).await;
    let apis = [trio.serve(0).await, trio.serve(1).await, trio.serve(2).await];
    let connect = |address: String| Client::connect(caller_env(), ClientConfig::new([address])).expect("a client");
    let clients: Vec<Client> = apis.iter().map(|api| connect(api.addr.to_string())).collect();
    let rows = (0..ROWS).map(|row| campaign("north", row, BUDGET_MICROS));
    assert_eq!(clients[0].import_campaigns(rows.collect(), |_| {}).await.expect("imports").created, ROWS);
    set_limit(&clients[0], "north", ROWS + 150).await;
    assert_eq!(double_budgets(&clients, "north", "first").await, 150);
}
