//! A cluster below the previous release's feature level changes no book, and says which nodes it waits for.

use std::time::Duration;

use andante_api::v1::{
    self, OperationKind, campaign_service_client::CampaignServiceClient, cluster_service_client::ClusterServiceClient,
    outcome_service_client::OutcomeServiceClient, owner_service_client::OwnerServiceClient,
    server_service_client::ServerServiceClient, slate_service_client::SlateServiceClient,
};
use andante_base::{
    feature::{FEATURE_LEVEL, PREVIOUS_RELEASE},
    settings::Settings,
};
use andante_management::WriteError;
use andante_testkit::{
    campaign,
    served::spec,
    trio::{ServedApi, Trio, request, slate_request, streamed},
    wires::Position,
};
use tokio::time::sleep;
use tonic::Code;

const OLD_LEVEL: u32 = PREVIOUS_RELEASE - 1;
/// The position of the node that is down, and whose program is still the old one.
const AWAITED: Position = 2;

/// An old cluster, of which two nodes run the newest program.
struct Waiting {
    trio: Trio,
    api: ServedApi,
    awaited_id: u64,
    /// The digest of each book before the upgrade began.
    digests: Vec<u64>,
}

impl Waiting {
    async fn start() -> Self {
        let mut trio = Trio::of_level(OLD_LEVEL, 2, Settings::default()).await;
        let awaited_id = trio.node(AWAITED).info().node_id;
        let digests = digests(&trio).await;
        for node in [AWAITED, 1, 0] {
            trio.crash(node).await;
        }
        trio.install_newest_program();
        trio.run(0).await;
        trio.run(1).await;
        trio.until("the upgraded nodes are ready", |trio| trio.running().iter().all(|i| trio.node(*i).ready().is_ok()))
            .await;
        let api = trio.serve(0).await;
        Self { trio, api, awaited_id, digests }
    }

    async fn finalize(&self) -> Result<u32, tonic::Status> {
        let mut cluster = ClusterServiceClient::new(self.api.channel.clone());
        Ok(cluster.finalize_upgrade(v1::FinalizeUpgradeRequest::default()).await?.into_inner().feature_level)
    }

    /// The cluster's level, and the text of its finding `upgrade_waits`.
    async fn status(&self) -> (u32, Option<String>) {
        let mut cluster = ClusterServiceClient::new(self.api.channel.clone());
        let status = cluster.get_cluster_status(v1::GetClusterStatusRequest::default()).await.expect("answers");
        let status = status.into_inner();
        let finding = status.troubles.into_iter().find(|finding| finding.kind == "upgrade_waits");
        (status.feature_level, finding.map(|finding| finding.text))
    }

    async fn assert_that_it_serves(&self) {
        self.trio.until("the level rises", |trio| trio.node(0).router().feature_level() == FEATURE_LEVEL).await;
        assert_eq!(self.finalize().await.expect("has nothing left to do"), FEATURE_LEVEL);
        assert_eq!(self.status().await, (FEATURE_LEVEL, None));
        let create = v1::CreateCampaignRequest { request_id: "a".into(), spec: Some(spec("a")) };
        CampaignServiceClient::new(self.api.channel.clone()).create_campaign(create).await.expect("creates");
        let token = self.trio.place(0, "a").await.token;
        let reported = OutcomeServiceClient::new(self.api.channel.clone()).report(streamed(&token)).await;
        assert_eq!(reported.expect("reports").into_inner().results[0].status(), v1::OutcomeStatus::Billed);
    }
}

async fn digests(trio: &Trio) -> Vec<u64> {
    trio.node(0).digests().await.expect("digests").into_iter().map(|(_, digest)| digest).collect()
}

#[tokio::test(start_paused = true)]
async fn while_an_old_node_is_down_calls_are_unavailable_no_book_changes_and_the_status_names_the_node() {
    let mut waiting = Waiting::start().await;
    let channel = || waiting.api.channel.clone();
    let create = v1::CreateCampaignRequest { request_id: "a".into(), spec: Some(spec("a")) };
    let terms = v1::SetTermsRequest { owner: "label".into(), terms: Some(Default::default()), ..Default::default() };
    let refusals = [
        CampaignServiceClient::new(channel()).create_campaign(create).await.err(),
        CampaignServiceClient::new(channel()).list_campaigns(v1::ListCampaignsRequest::default()).await.err(),
        OwnerServiceClient::new(channel()).set_terms(terms).await.err(),
        SlateServiceClient::new(channel()).build_slate(slate_request("a")).await.err(),
        SlateServiceClient::new(channel())
            .get_scores(v1::GetScoresRequest { slate: Some(request("a")), explain: false })
            .await
            .err(),
        OutcomeServiceClient::new(channel()).report(streamed(b"token")).await.err(),
    ];
    for (call, refusal) in refusals.into_iter().enumerate() {
        let refusal = refusal.unwrap_or_else(|| panic!("call {call} was answered"));
        assert!(refusal.code() == Code::Unavailable && refusal.message().contains("level 7"), "{call}: {refusal}");
    }
    ServerServiceClient::new(channel()).get_server_info(v1::GetServerInfoRequest {}).await.expect("answers");

    // The node's own tasks do not pass through the API, and must not propose anything either.
    let created = waiting.trio.node(0).campaigns().create("a", campaign::spec("a"), waiting.trio.deadline()).await;
    assert!(matches!(created, Err(WriteError::Unavailable { .. })), "{created:?}");
    sleep(Duration::from_secs(120)).await;
    assert_eq!(digests(&waiting.trio).await, waiting.digests);

    let named = format!("node {}", waiting.awaited_id);
    let (level, finding) = waiting.status().await;
    let finding = finding.expect("the status has the finding");
    assert!(level == OLD_LEVEL && finding.contains(&format!("waits for {named}")), "{level}: {finding}");
    for upgraded in waiting.trio.running() {
        assert!(!finding.contains(&format!("node {}", waiting.trio.node(upgraded).info().node_id)), "{finding}");
    }
    let refusal = waiting.finalize().await.expect_err("is refused");
    assert!(refusal.code() == Code::FailedPrecondition && refusal.message().contains(&named), "{refusal}");

    waiting.trio.run(AWAITED).await;
    waiting.assert_that_it_serves().await;
}

#[tokio::test(start_paused = true)]
async fn the_level_rises_once_the_old_node_is_replaced_or_decommissioned() {
    for kind in [OperationKind::Replace, OperationKind::Decommission] {
        let mut waiting = Waiting::start().await;
        waiting.trio.add().await;
        assert_eq!(waiting.status().await.0, OLD_LEVEL);
        let spec = v1::OperationSpec { kind: kind.into(), node_id: waiting.awaited_id, ..Default::default() };
        let start = v1::StartOperationRequest { spec: Some(spec), ..Default::default() };
        let started = ClusterServiceClient::new(waiting.api.channel.clone()).start_operation(start).await;
        started.unwrap_or_else(|refusal| panic!("{kind:?}: {refusal}"));
        waiting.assert_that_it_serves().await;
    }
}
