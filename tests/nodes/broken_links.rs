//! Networks that are only partly broken: one cut link, one node that is cut off, and a node that may be a copy.

use std::time::Duration;

use andante_api::v1::{self, ClusterHealth, OperationKind, OutcomeStatus};
use andante_cluster::{
    ShardId,
    directory::{OperationState, OperationStep},
};
use andante_testkit::{
    campaign::spec,
    slates,
    trio::{NODES, ServedApi, Trio, slate_request, streamed},
};
use tokio::time::Instant;
use tonic::Streaming;
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_client::HealthClient,
};

const CAMPAIGN: &str = "c1";

async fn health(api: &ServedApi, service: &str) -> ServingStatus {
    let request = HealthCheckRequest { service: service.into() };
    HealthClient::new(api.channel.clone()).check(request).await.expect("answers").into_inner().status()
}

/// Watches a node's health under the name for load balancers.
async fn watch(api: &ServedApi) -> Streaming<HealthCheckResponse> {
    let request = HealthCheckRequest { service: "andante.serving".into() };
    HealthClient::new(api.channel.clone()).watch(request).await.expect("answers").into_inner()
}

/// Waits until a node has reported this health. Like gRPC's own health checks, it renews a watch that has ended.
async fn until_health(api: &ServedApi, wanted: ServingStatus) {
    let seen = async {
        loop {
            let mut changes = watch(api).await;
            while let Some(change) = changes.message().await.expect("no error") {
                if change.status() == wanted {
                    return;
                }
            }
        }
    };
    tokio::time::timeout(andante_testkit::trio::WAIT_MAX, seen).await.expect("the health changes");
}

#[tokio::test(start_paused = true)]
async fn with_one_link_cut_both_nodes_place_bill_and_lead_the_directory() {
    let trio = Trio::start(1).await;
    trio.node(0).campaigns().create("create", spec(CAMPAIGN), trio.deadline()).await.expect("creates");
    trio.until("the shard has its lasting leader", |trio| trio.lasting_leader(ShardId(0)).is_some()).await;
    let leader = trio.lasting_leader(ShardId(0)).expect("it leads");
    let ends = [leader, (leader + 1) % NODES];
    trio.wires.isolate(ends[0], [ends[1]]);
    let relayed = |trio: &Trio, peers| ends.iter().all(|i| trio.node(*i).host().relayed_peers() == peers);
    trio.until("both nodes use the third one", |trio| relayed(trio, 1)).await;

    for i in ends {
        let node = trio.node(i);
        let token = trio.place(i, CAMPAIGN).await.token;
        assert_eq!(node.router().report(&streamed(&token), trio.deadline()).await[0].status(), OutcomeStatus::Billed);
        let reply = slates::build(node, &slate_request(CAMPAIGN)).await;
        assert_eq!(reply.coverage.expect("a coverage").missing, []);
        assert!(!node.is_cut_off());

        let kind = OperationKind::Transfer.into();
        let shard = OperationStep::DIRECTORY;
        let node_id = node.info().node_id;
        let spec = Some(v1::OperationSpec { kind, shard, node_id, ..Default::default() });
        let request = v1::StartOperationRequest { spec, ..Default::default() };
        node.start_operation(request, "a test".into(), trio.deadline()).await.expect("begins");
        let directory = node.host().directory();
        trio.until("the transfer has ended", |_| directory.borrow().open_operations().next().is_none()).await;
        assert!(directory.borrow().operations.values().all(|operation| operation.state() == OperationState::Done));
    }
    let status = trio.node(ends[1]).cluster_status(trio.deadline()).await;
    assert_eq!(status.directory.as_ref().map(|group| group.leader), Some(trio.node(ends[1]).info().node_id));
    assert_eq!(status.health(), ClusterHealth::Degraded);
    assert!(status.troubles.iter().any(|trouble| trouble.text.contains("only through node")), "{status:?}");

    trio.wires.heal();
    trio.until("the nodes connect directly again", |trio| relayed(trio, 0)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_stops_serving_when_it_is_cut_off_but_not_when_the_others_are_down() {
    let mut trio = Trio::start(1).await;
    let api = trio.serve(0).await;
    until_health(&api, ServingStatus::Serving).await;
    let mut changes = watch(&api).await;
    trio.wires.isolate(0, [1, 2]);
    // The watch ends, so that a load balancer can give the next one to another node.
    for expected in [Some(ServingStatus::Serving), Some(ServingStatus::NotServing), None] {
        let change = tokio::time::timeout(andante_testkit::trio::WAIT_MAX, changes.message()).await.expect("in time");
        assert_eq!(change.expect("no error").map(|change| change.status()), expected);
    }
    assert_eq!(health(&api, "").await, ServingStatus::Serving, "the released probe keeps its meaning");
    assert!(!trio.node(1).is_cut_off() && !trio.node(2).is_cut_off());
    trio.wires.heal();
    until_health(&api, ServingStatus::Serving).await;

    trio.crash(1).await;
    trio.crash(2).await;
    let host = trio.node(0).host();
    trio.until("the loss is noticed", |_| host.standing() == andante_cluster::host::Standing::MajorityLost).await;
    assert_eq!(health(&api, "andante.serving").await, ServingStatus::Serving);
}

#[tokio::test(start_paused = true)]
async fn a_node_at_a_new_address_forms_no_majority_while_it_may_still_run_at_its_former_one() {
    let mut trio = Trio::start(1).await;
    trio.stop(2).await;
    // Nodes 0 and 2 reach neither node 1 nor the former address of node 2, so those two may be a working majority.
    trio.wires.isolate(1, [0, 2]);
    trio.wires.cut(2, 2);
    trio.run(2).await;
    assert!(trio.node(2).host().is_tentative());
    // This is longer than an election takes.
    let created = trio.node(0).campaigns().create("a", spec("a"), Instant::now() + Duration::from_secs(6)).await;
    assert!(created.is_err() && trio.node(2).host().is_tentative(), "{created:?}");

    trio.wires.heal();
    trio.until("the address is confirmed", |trio| !trio.node(2).host().is_tentative()).await;
    trio.node(2).campaigns().create("b", spec("b"), trio.deadline()).await.expect("creates");
}
