//! Patient reports and the posts for lift: how many log entries they take, and what happens to them when nodes stop.

use andante_actor::shard::batching::PERIOD_MS;
use andante_api::v1::{self, OutcomeStatus};
use andante_campaign::{proto::Spec, token::campaign_key};
use andante_cluster::ShardId;
use andante_testkit::{
    campaign::spec,
    slates,
    trio::{NODES, Trio, WAIT_MAX, slate_request, streamed},
    wires::Position,
};
use futures::{FutureExt as _, future::join_all, poll};
use tokio::time::Instant;

const CAMPAIGN: &str = "c1";
const SHARD: ShardId = ShardId(0);
const PLAYS: usize = 60;

/// Creates the campaign, and returns the leader of its shard.
async fn with_campaign(trio: &Trio) -> Position {
    trio.until("the shard has its lasting leader", |trio| trio.lasting_leader(SHARD).is_some()).await;
    let leader = trio.lasting_leader(SHARD).expect("it has just led");
    let spec = Spec { hold_ms: 600_000, budget_micros: 1 << 50, ..spec(CAMPAIGN) };
    trio.node(leader).campaigns().create("r1", spec, trio.deadline()).await.expect("creates");
    leader
}

fn patient(token: &[u8]) -> v1::ReportRequest {
    v1::ReportRequest { patient: true, ..streamed(token) }
}

/// The entries of outcomes that all running nodes have proposed.
fn entries(trio: &Trio) -> u64 {
    trio.running().into_iter().map(|i| trio.node(i).metrics().propose.count()).sum()
}

/// The periods that the time since then can touch.
fn periods_since(begun: Instant) -> u64 {
    begun.elapsed().as_millis() as u64 / PERIOD_MS + 2
}

/// Takes as long as a log entry, so that the next outcome could not share the entry of the previous one by chance.
async fn write_another_entry(trio: &Trio, leader: Position, number: usize) {
    let name = format!("other-{number}");
    trio.node(leader).campaigns().create(&name, spec(&name), trio.deadline()).await.expect("creates");
}

/// Gets a placement for a listener who is held out.
async fn hold_out(trio: &Trio, node: Position) {
    let request = v1::BuildSlateRequest { hold_out: Some(true), hold_out_share: 0.5, ..slate_request(CAMPAIGN) };
    slates::place(trio.node(node), &request).await;
}

fn held_out(trio: &Trio, node: Position) -> u64 {
    let book = trio.node(node).shard(SHARD).expect("it has a replica").book();
    book.stored(campaign_key(CAMPAIGN)).map_or(0, |campaign| campaign.state().counters.held_out)
}

#[tokio::test(start_paused = true)]
async fn the_patient_outcomes_of_all_nodes_take_one_entry_in_each_period() {
    let trio = Trio::start(1).await;
    let leader = with_campaign(&trio).await;
    let mut requests = Vec::new();
    for _ in 0..PLAYS {
        requests.push(patient(&trio.place(leader, CAMPAIGN).await.token));
    }

    let begun = Instant::now();
    let mut reports = Vec::new();
    for (number, request) in requests.into_iter().enumerate() {
        let node = trio.node(number % NODES).clone();
        let deadline = Instant::now() + WAIT_MAX;
        reports.push(tokio::spawn(async move { node.router().report(&request, deadline).await[0].status() }));
        write_another_entry(&trio, leader, number).await;
    }
    assert!(join_all(reports).await.into_iter().all(|status| status.unwrap() == OutcomeStatus::Billed));
    let of_reports = entries(&trio);
    assert!(of_reports <= periods_since(begun), "{of_reports} entries in {:?}", begun.elapsed());

    let begun = Instant::now();
    for number in 0..PLAYS {
        hold_out(&trio, number % NODES).await;
        write_another_entry(&trio, leader, PLAYS + number).await;
    }
    trio.until("all hold-outs are counted", |trio| held_out(trio, leader) >= PLAYS as u64).await;
    let of_posts = entries(&trio) - of_reports;
    assert!(of_posts <= periods_since(begun), "{of_posts} entries in {:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_held_report_bills_once_although_its_leader_is_lost_and_a_stopping_node_sends_its_posts() {
    let mut trio = Trio::start(1).await;
    let leader = with_campaign(&trio).await;
    let [one, other] = [1, 2].map(|ahead| (leader + ahead) % NODES);
    let request = patient(&trio.place(leader, CAMPAIGN).await.token);
    let node = trio.node(one).clone();
    let mut report = node.router().report(&request, Instant::now() + WAIT_MAX).boxed();
    assert!(poll!(&mut report).is_pending());
    trio.crash(leader).await;
    let result = report.await.remove(0);
    assert!(result.status() == OutcomeStatus::Billed || result.retried, "{result:?}");
    assert_eq!(node.router().report(&request, trio.deadline()).await[0].status(), OutcomeStatus::Duplicate);
    drop(node);

    trio.run(leader).await;
    trio.until("the node is back", |trio| trio.node(leader).ready().is_ok()).await;
    hold_out(&trio, one).await;
    trio.stop(one).await;
    trio.until("the hold-out is counted", |trio| held_out(trio, other) > 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_report_is_not_held_if_it_flushes_or_has_little_time() {
    let trio = Trio::start(1).await;
    let leader = with_campaign(&trio).await;
    let router = trio.node(leader).router();
    for (flush, time_ms, is_held) in [(false, 20_000, true), (true, 20_000, false), (false, 800, false)] {
        let request = v1::ReportRequest { flush, ..patient(&trio.place(leader, CAMPAIGN).await.token) };
        let deadline = Instant::now() + std::time::Duration::from_millis(time_ms);
        let mut report = router.report(&request, deadline).boxed();
        assert!(poll!(&mut report).is_pending());
        assert_eq!(!router.flush_outcomes(), is_held, "flush {flush}, {time_ms} ms");
        report.await;
        trio.until("the node holds nothing", |_| router.flush_outcomes()).await;
    }
}
