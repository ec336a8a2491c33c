//! What a node counts of its listeners' weeks belongs to the cluster.

use andante_api::v1::BuildSlateRequest;
use andante_testkit::slates;

use super::fixture::{Fixture, request};

const HOUR_MS: u64 = 3_600_000;

/// The markets of which the cluster has learned something.
fn known(fixture: &Fixture) -> Vec<String> {
    let directory = fixture.node.host().directory().borrow().clone();
    directory.settings.keys().filter_map(|name| name.strip_prefix("market_week.")).map(str::to_owned).collect()
}

#[tokio::test(start_paused = true)]
async fn requests_for_placements_are_remembered_by_market_when_their_node_is_gone() {
    let fixture = Fixture::start().await;
    // The next start is at the begin of an hour.
    fixture.clock.pass(HOUR_MS - fixture.node.now_ms() % HOUR_MS);
    let fixture = fixture.restart().await;
    assert!(known(&fixture).is_empty());

    fixture.placements(&request("track")).await;
    slates::scores(&fixture.node, &BuildSlateRequest { market: "SE".into(), ..request("track") }).await;
    fixture.clock.pass(HOUR_MS / 2);
    let fixture = fixture.restart().await;
    assert_eq!(known(&fixture), ["DE"], "nobody asked for placements in SE");
}
