//! A leader that is isolated from the others, with a client on its side. It acknowledges no settle, but may still hand
//! out tokens of its open allowances. The others soon elect a leader. After healing all replicas are equal and no money
//! is lost.

use std::{collections::BTreeSet, time::Duration};

use andante_api::v1::{OutcomeStatus, Placement};
use andante_campaign::{proto, token::campaign_key};
use andante_management::CampaignView;
use andante_testkit::{
    campaign::spec,
    trio::{NODES, Trio, streamed},
};
use andante_virtual_time::wait_a_moment;
use tokio::time::Instant;

/// Longest time without a leader: the lease expires and an election runs.
const ELECTION_BOUND: Duration = Duration::from_secs(5);
/// Time in which the isolated side has to answer a report.
const SHORT: Duration = Duration::from_millis(1_500);

const CAMPAIGN: &str = "c1";

struct Cut {
    trio: Trio,
    /// The leader of the campaign's shard when the wires were cut.
    old: usize,
    /// Tokens taken before.
    before: Vec<Placement>,
}

/// A cluster with a campaign that is placing, and its leader.
async fn placing() -> Cut {
    let trio = Trio::start(2).await;
    // With this hold time, neither a token nor an allowance expires during a test.
    let lasting = proto::Spec { hold_ms: 1_800_000, ..spec(CAMPAIGN) };
    trio.node(0).campaigns().create("create", lasting, trio.deadline()).await.expect("creates");
    let key = campaign_key(CAMPAIGN);
    let shard = trio.node(0).host().shard_of(key);
    trio.until("the preferred node leads", |trio| trio.lasting_leader(shard).is_some()).await;
    let old = trio.lasting_leader(shard).expect("it leads for as long as it runs");
    // The leader gets an allowance only for traffic of its own.
    let mut before = Vec::new();
    for i in (0..NODES).chain([old, old]) {
        before.push(trio.place(i, CAMPAIGN).await);
    }
    let cell = trio.node(old).shard(shard).and_then(|shard| shard.cell(key)).expect("the leader has a cell");
    trio.until("the leader has tokens", |_| cell.tokens().block().is_some_and(|block| block.has_left())).await;
    Cut { trio, old, before }
}

fn others(old: usize) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |i| *i != old)
}

async fn report(trio: &Trio, i: usize, token: &[u8], within: Duration) -> OutcomeStatus {
    let results = trio.node(i).router().report(&streamed(token), Instant::now() + within).await;
    results[0].status()
}

/// Waits until one of the others leads. Returns that node and the time that this took.
async fn another_leads(cut: &Cut) -> (usize, Duration) {
    let begun = Instant::now();
    cut.trio.until("one of the others leads", |trio| others(cut.old).any(|i| leads(trio, i))).await;
    let took = begun.elapsed();
    let new = others(cut.old).find(|i| leads(&cut.trio, *i)).expect("it was seen");
    (new, took)
}

fn leads(trio: &Trio, i: usize) -> bool {
    let host = trio.node(i).host();
    let shard = host.shard_of(campaign_key(CAMPAIGN));
    matches!(*host.leadership(shard).borrow(), andante_cluster::host::Leadership::Leader { .. })
}

/// After healing: equal digests at equal index on all nodes, every acknowledged token known, the budget kept.
async fn whole_again(cut: Cut, settled: &[Placement]) {
    let Cut { trio, .. } = cut;
    trio.wires.heal();
    for placement in settled {
        let again = report(&trio, 0, &placement.token, Duration::from_secs(20)).await;
        assert_eq!(again, OutcomeStatus::Duplicate);
    }
    let equal = async {
        loop {
            let mut digests = BTreeSet::new();
            for i in 0..NODES {
                digests.insert(trio.node(i).digests().await.expect("digests"));
            }
            if digests.len() == 1 {
                return;
            }
            wait_a_moment().await;
        }
    };
    tokio::time::timeout(andante_testkit::trio::WAIT_MAX, equal).await.expect("equal digests");
    let view: CampaignView =
        trio.node(0).campaigns().campaign(CAMPAIGN, trio.deadline()).await.expect("answers").expect("is there");
    let campaign = &view.campaign;
    assert_eq!(campaign.settled_micros, settled.len() as u64 * 1_000);
    let budget_micros = campaign.spec.as_ref().expect("it has settings").budget_micros;
    assert!(campaign.settled_micros + campaign.open_micros <= budget_micros);
}

#[tokio::test(start_paused = true)]
async fn a_leader_cut_off_settles_nothing_and_another_takes_over() {
    let mut cut = placing().await;
    let (first, rest) = cut.before.split_first().expect("some");
    assert_eq!(report(&cut.trio, 0, &first.token, Duration::from_secs(20)).await, OutcomeStatus::Billed);
    let mut settled = vec![first.clone()];
    let rest = rest.to_vec();
    cut.trio.wires.isolate(cut.old, others(cut.old));

    // The client on the old leader's side: it still gets tokens of open allowances, but no acknowledgement.
    let elsewhere = cut.trio.place(cut.old, CAMPAIGN).await;
    let refused = report(&cut.trio, cut.old, &rest[0].token, SHORT).await;
    assert!(matches!(refused, OutcomeStatus::Unknown | OutcomeStatus::Unavailable), "{refused:?}");

    let (new, took) = another_leads(&cut).await;
    assert!(took <= ELECTION_BOUND, "nobody led for {took:?}");
    for placement in &rest[1..] {
        assert_eq!(report(&cut.trio, new, &placement.token, Duration::from_secs(20)).await, OutcomeStatus::Billed);
        settled.push(placement.clone());
    }
    // Tokens from the other side are as valid as any other token.
    assert_eq!(report(&cut.trio, new, &elsewhere.token, Duration::from_secs(20)).await, OutcomeStatus::Billed);
    settled.push(elsewhere);
    cut.trio.wires.heal();
    // The outcome of this report was unknown. Now the client learns it.
    let fate = report(&cut.trio, cut.old, &rest[0].token, Duration::from_secs(20)).await;
    assert!(matches!(fate, OutcomeStatus::Billed | OutcomeStatus::Duplicate), "{fate:?}");
    settled.push(rest[0].clone());
    cut.before.clear();
    whole_again(cut, &settled).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_heard_but_hears_nobody_is_replaced() {
    let cut = placing().await;
    // The leader's heartbeats arrive, the answers don't.
    others(cut.old).for_each(|other| cut.trio.wires.cut(other, cut.old));
    let refused = report(&cut.trio, cut.old, &cut.before[0].token, SHORT).await;
    assert!(matches!(refused, OutcomeStatus::Unknown | OutcomeStatus::Unavailable), "{refused:?}");
    let (new, took) = another_leads(&cut).await;
    assert!(took <= ELECTION_BOUND, "nobody led for {took:?}");
    let settled = cut.before[1..].to_vec();
    for placement in &settled {
        assert_eq!(report(&cut.trio, new, &placement.token, Duration::from_secs(20)).await, OutcomeStatus::Billed);
    }
    cut.trio.wires.heal();
    let fate = report(&cut.trio, new, &cut.before[0].token, Duration::from_secs(20)).await;
    assert!(matches!(fate, OutcomeStatus::Billed | OutcomeStatus::Duplicate), "{fate:?}");
    let all = cut.before.clone();
    whole_again(cut, &all).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_hears_but_is_not_heard_is_replaced() {
    let cut = placing().await;
    others(cut.old).for_each(|other| cut.trio.wires.cut(cut.old, other));
    let (new, took) = another_leads(&cut).await;
    assert!(took <= ELECTION_BOUND, "nobody led for {took:?}");
    let settled = cut.before.clone();
    for placement in &settled {
        assert_eq!(report(&cut.trio, new, &placement.token, Duration::from_secs(20)).await, OutcomeStatus::Billed);
    }
    whole_again(cut, &settled).await;
}
