//! Calls about campaigns, the server, the cluster and access tokens.

use andante_macros::boxed;
use std::{sync::Arc, time::Duration};

use tokio_stream::StreamExt as _;
use tonic::{Request, Status, Streaming};

use super::{Client, attempts::Attempts, channel::Service, error::CallError, retry::Kind};
use andante_api::v1::{
    self, Campaign, CampaignSpec, access_service_client::AccessServiceClient as Access,
    campaign_service_client::CampaignServiceClient as Campaigns,
    cluster_service_client::ClusterServiceClient as Cluster, owner_service_client::OwnerServiceClient as Owners,
    server_service_client::ServerServiceClient as Server,
};

/// Writes that a request id makes idempotent.
macro_rules! writes {
    ($($(#[$doc:meta])* $method:ident($request:ident) -> $response:ident;)*) => {$(
        $(#[$doc])*
        /// The client fills in an empty `request_id`.
        ///
        /// # Errors
        /// See [`CallError`].
        #[boxed]
        pub async fn $method(&self, mut request: v1::$request) -> Result<v1::$response, CallError> {
            if request.request_id.is_empty() {
                request.request_id = self.new_request_id();
            }
            let send = |service, request| async move { Campaigns::new(service).$method(request).await };
            self.call(Kind::Write, self.deadlines.campaigns, &request, send).await
        }
    )*};
}

/// The shortest deadline of a report, which may read a million campaigns.
const REPORT_DEADLINE: Duration = Duration::from_secs(120);

/// Longest answer: the list of all operations with their steps.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Calls of a service, each with its [`Kind`].
macro_rules! calls {
    ($service:ident: $($(#[$doc:meta])* $method:ident($kind:ident, $request:ident) -> $response:ident;)*) => {$(
        $(#[$doc])*
        ///
        /// # Errors
        /// See [`CallError`].
        #[boxed]
        pub async fn $method(&self, request: v1::$request) -> Result<v1::$response, CallError> {
            let send = |service, request| async move {
                $service::new(service).max_decoding_message_size(ANSWER_BYTES_MAX).$method(request).await
            };
            self.call(Kind::$kind, self.deadlines.campaigns, &request, send).await
        }
    )*};
}

impl Client {
    writes! {
        /// Creates a campaign.
        create_campaign(CreateCampaignRequest) -> CreateCampaignResponse;
        /// Changes the settings named in the mask.
        update_campaign(UpdateCampaignRequest) -> UpdateCampaignResponse;
        /// Stops a campaign's placements until it is resumed.
        pause_campaign(PauseCampaignRequest) -> PauseCampaignResponse;
        /// Resumes a paused campaign.
        resume_campaign(ResumeCampaignRequest) -> ResumeCampaignResponse;
        /// Ends a campaign for good.
        end_campaign(EndCampaignRequest) -> EndCampaignResponse;
        /// Removes a campaign once its last allowance has closed and its late windows have ended.
        delete_campaign(DeleteCampaignRequest) -> DeleteCampaignResponse;
    }

    calls! { Campaigns:
        /// One page of campaigns, sorted by name. It may have fewer campaigns than asked for; only a page without a token
        /// for the next one is the last.
        list_campaigns(Read, ListCampaignsRequest) -> ListCampaignsResponse;
        /// What an import would do. Changes nothing.
        check_import(Read, CheckImportRequest) -> CheckImportResponse;
        /// Checks every condition for a campaign's delivery.
        explain_campaign(Read, ExplainCampaignRequest) -> ExplainCampaignResponse;
        /// Who changed a campaign, when, and how.
        list_campaign_changes(Read, ListCampaignChangesRequest) -> ListCampaignChangesResponse;
        /// Stops the promotion of a track in all campaigns.
        block_track(Write, BlockTrackRequest) -> BlockTrackResponse;
        /// Lets campaigns promote a blocked track again.
        unblock_track(Write, UnblockTrackRequest) -> UnblockTrackResponse;
        /// The tracks that no campaign may promote.
        list_blocked_tracks(Read, ListBlockedTracksRequest) -> ListBlockedTracksResponse;
        /// Adds an amount to what an owner owes, or credits it.
        book_adjustment(Write, BookAdjustmentRequest) -> BookAdjustmentResponse;
    }

    /// A report of spend, plan and outcomes, with all its rows.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn get_report(&self, request: v1::GetReportRequest) -> Result<v1::GetReportResponse, CallError> {
        let send = |service, request| async move {
            let mut parts = Campaigns::new(service).get_report(request).await?.into_inner();
            let mut report = v1::GetReportResponse::default();
            while let Some(part) = parts.message().await? {
                report.summary = report.summary.or(part.summary);
                report.rows.extend(part.rows);
            }
            Ok(tonic::Response::new(report))
        };
        self.call(Kind::Read, self.deadlines.campaigns.max(REPORT_DEADLINE), &request, send).await
    }

    /// Estimates the streams that promotion has added.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn lift(&self, request: v1::GetLiftRequest) -> Result<v1::GetLiftResponse, CallError> {
        let send = |service, request| async move { Campaigns::new(service).get_lift(request).await };
        self.call(Kind::Read, self.deadlines.campaigns.max(REPORT_DEADLINE), &request, send).await
    }

    /// One campaign with its ledger.
    ///
    /// # Errors
    /// See [`CallError`]; NOT_FOUND if it does not exist.
    #[boxed]
    pub async fn get_campaign(&self, name: &str) -> Result<Campaign, CallError> {
        self.find_campaign(v1::GetCampaignRequest { name: name.to_owned(), deleted: false }).await
    }

    /// The campaign of this name that was deleted last, with its final ledger. A server that is older than this method
    /// answers the campaign that exists, with `deleted_ms` 0.
    ///
    /// # Errors
    /// See [`CallError`]; NOT_FOUND if no deleted campaign of this name is kept.
    #[boxed]
    pub async fn get_deleted_campaign(&self, name: &str) -> Result<Campaign, CallError> {
        self.find_campaign(v1::GetCampaignRequest { name: name.to_owned(), deleted: true }).await
    }

    async fn find_campaign(&self, request: v1::GetCampaignRequest) -> Result<Campaign, CallError> {
        let send = |service, request| async move { Campaigns::new(service).get_campaign(request).await };
        let answer: v1::GetCampaignResponse = self.call(Kind::Read, self.deadlines.campaigns, &request, send).await?;
        answer.campaign.ok_or_else(|| CallError::Refused(Status::internal("the answer has no campaign")))
    }

    /// Creates many campaigns. An interrupted import is repeated as a whole: existing campaigns with the same settings stay
    /// unchanged. Calls `sent` with the number of campaigns sent so far.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn import_campaigns(
        &self,
        specs: Arc<[CampaignSpec]>,
        sent: impl Fn(usize) + Clone + Send + 'static,
    ) -> Result<v1::ImportCampaignsResponse, CallError> {
        let request =
            |spec: &CampaignSpec| v1::ImportCampaignsRequest { spec: Some(spec.clone()), ..Default::default() };
        self.import(specs, request, sent).await
    }

    /// Like [`Client::import_campaigns`], but each request says which of its settings count, and whether they replace
    /// those of a campaign that exists.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn import_requests(
        &self,
        requests: Arc<[v1::ImportCampaignsRequest]>,
        sent: impl Fn(usize) + Clone + Send + 'static,
    ) -> Result<v1::ImportCampaignsResponse, CallError> {
        self.import(requests, v1::ImportCampaignsRequest::clone, sent).await
    }

    async fn import<T: Send + Sync + 'static>(
        &self,
        campaigns: Arc<[T]>,
        request: fn(&T) -> v1::ImportCampaignsRequest,
        sent: impl Fn(usize) + Clone + Send + 'static,
    ) -> Result<v1::ImportCampaignsResponse, CallError> {
        let mut attempts = Attempts::new(self, Kind::Write, self.deadlines.import);
        loop {
            let campaigns = Arc::clone(&campaigns);
            let sent = sent.clone();
            let send = |service, _: Request<()>| async move {
                let requests = tokio_stream::iter(0..campaigns.len()).map(move |i| {
                    sent(i + 1);
                    request(&campaigns[i])
                });
                // Without the request's deadline: the server has one for each campaign.
                Campaigns::new(service).import_campaigns(requests).await
            };
            match attempts.long_attempt(send).await {
                Ok(answer) => return Ok(answer),
                Err((failure, status)) => attempts.wait_to_retry(failure, status).await?,
            }
        }
    }

    /// Streams spend against plan until the campaign ends. The stream also ends when its node stops; open it again then.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn watch_pacing(
        &self,
        request: v1::WatchPacingRequest,
    ) -> Result<Streaming<v1::WatchPacingResponse>, CallError> {
        // A deadline in the request would end the stream.
        let send = |service: Service, request: Request<v1::WatchPacingRequest>| async move {
            Campaigns::new(service).watch_pacing(request.into_inner()).await
        };
        self.call(Kind::Read, self.deadlines.campaigns, &request, send).await
    }

    /// Version, limits and wall clock of one node.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn server_info(&self) -> Result<v1::GetServerInfoResponse, CallError> {
        let send = |service, request| async move { Server::new(service).get_server_info(request).await };
        self.call(Kind::Read, self.deadlines.campaigns, &v1::GetServerInfoRequest {}, send).await
    }

    /// Confirms a node's clock. Use a client with this node's address only.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn confirm_clock(&self, expected_now_ms: u64) -> Result<v1::ConfirmClockResponse, CallError> {
        let send = |service, request| async move { Server::new(service).confirm_clock(request).await };
        self.call(Kind::Write, self.deadlines.campaigns, &v1::ConfirmClockRequest { expected_now_ms }, send).await
    }

    /// The cluster's status. Probes each shard.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn cluster_status(&self) -> Result<v1::GetClusterStatusResponse, CallError> {
        self.recent_cluster_status(0).await
    }

    /// Like [`Client::cluster_status`], but the node may answer with a status that is up to `max_age_ms` old.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn recent_cluster_status(&self, max_age_ms: u32) -> Result<v1::GetClusterStatusResponse, CallError> {
        let send = |service, request| async move { Cluster::new(service).get_cluster_status(request).await };
        self.call(Kind::Read, self.deadlines.campaigns, &v1::GetClusterStatusRequest { max_age_ms }, send).await
    }

    /// The cluster's last hour and its recent events.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn activity(&self) -> Result<v1::GetActivityResponse, CallError> {
        let send = |service, request| async move { Cluster::new(service).get_activity(request).await };
        self.call(Kind::Read, self.deadlines.campaigns, &v1::GetActivityRequest {}, send).await
    }

    /// The configuration, the latest log lines and the metrics of any node.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn diagnostics(&self, node_id: u64) -> Result<v1::GetDiagnosticsResponse, CallError> {
        let send = |service, request| async move { Cluster::new(service).get_diagnostics(request).await };
        self.call(Kind::Read, self.deadlines.campaigns, &v1::GetDiagnosticsRequest { node_id }, send).await
    }

    /// Finishes an upgrade that the nodes hold. Idempotent.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn finalize_upgrade(&self, dry_run: bool) -> Result<v1::FinalizeUpgradeResponse, CallError> {
        let send = |service, request| async move { Cluster::new(service).finalize_upgrade(request).await };
        self.call(Kind::Write, self.deadlines.campaigns, &v1::FinalizeUpgradeRequest { dry_run }, send).await
    }

    /// The cluster's settings as applied by one node.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn cluster_settings(&self) -> Result<v1::GetClusterSettingsResponse, CallError> {
        let send = |service, request| async move { Cluster::new(service).get_cluster_settings(request).await };
        self.call(Kind::Read, self.deadlines.campaigns, &v1::GetClusterSettingsRequest {}, send).await
    }

    /// Changes the cluster settings named in the mask. Idempotent.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn update_cluster_settings(
        &self,
        request: v1::UpdateClusterSettingsRequest,
    ) -> Result<v1::UpdateClusterSettingsResponse, CallError> {
        let send = |service, request| async move { Cluster::new(service).update_cluster_settings(request).await };
        self.call(Kind::Write, self.deadlines.campaigns, &request, send).await
    }

    calls! { Cluster:
        /// The steps of an operation on nodes and shards, without starting it.
        plan_operation(Read, PlanOperationRequest) -> PlanOperationResponse;
        /// One operation with the state of its steps.
        get_operation(Read, GetOperationRequest) -> GetOperationResponse;
        /// All recorded operations.
        list_operations(Read, ListOperationsRequest) -> ListOperationsResponse;
        /// Pauses, resumes, cancels or throttles an operation.
        update_operation(Write, UpdateOperationRequest) -> UpdateOperationResponse;
        /// Explains the state of a shard, node or campaign.
        explain(Read, ExplainRequest) -> ExplainResponse;
    }

    /// Starts an operation on nodes and shards. The client fills in an empty `request_id`.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn start_operation(
        &self,
        mut request: v1::StartOperationRequest,
    ) -> Result<v1::StartOperationResponse, CallError> {
        if request.request_id.is_empty() {
            request.request_id = self.new_request_id();
        }
        let send = |service, request| async move { Cluster::new(service).start_operation(request).await };
        self.call(Kind::Write, self.deadlines.campaigns, &request, send).await
    }

    calls! { Owners:
        /// An owner's terms and credit.
        get_owner(Read, GetOwnerRequest) -> GetOwnerResponse;
        /// Gives a new owner its terms and an access token. Only the first answer has the token's secret.
        add_owner(Write, AddOwnerRequest) -> AddOwnerResponse;
        /// The default terms, and the owners that have terms, a credit limit or a suspension.
        list_owners(Read, ListOwnersRequest) -> ListOwnersResponse;
        /// Replaces or removes terms, and lists the campaigns that do not fit.
        set_terms(Write, SetTermsRequest) -> SetTermsResponse;
        /// Records or corrects a payment. A repeated reference counts once.
        record_payment(Write, RecordPaymentRequest) -> RecordPaymentResponse;
        /// Suspends an owner, or ends the suspension.
        set_suspension(Write, SetSuspensionRequest) -> SetSuspensionResponse;
        /// A page of an owner's journal.
        list_journal(Read, ListJournalRequest) -> ListJournalResponse;
    }

    calls! { Access:
        /// Creates an access token. Only this answer has its secret.
        create_token(Once, CreateTokenRequest) -> CreateTokenResponse;
        /// All access tokens, without their secrets.
        list_tokens(Read, ListTokensRequest) -> ListTokensResponse;
        /// Revokes an access token.
        revoke_token(Write, RevokeTokenRequest) -> RevokeTokenResponse;
        /// Creates a join token for a new node.
        create_join_token(Once, CreateJoinTokenRequest) -> CreateJoinTokenResponse;
        /// The authority that signs the nodes' certificates.
        get_authority(Read, GetAuthorityRequest) -> GetAuthorityResponse;
        /// Takes the replacement of that authority one step further. Repeat the call until the answer says `done`.
        replace_authority(Write, ReplaceAuthorityRequest) -> ReplaceAuthorityResponse;
    }

    /// Starts a rotation of the keys that sign placement tokens. With `drop_old`, it drops all earlier keys at once.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn rotate_token_keys(
        &self,
        request: v1::RotateTokenKeysRequest,
    ) -> Result<v1::RotateTokenKeysResponse, CallError> {
        let send = |service, request| async move { Access::new(service).rotate_token_keys(request).await };
        self.call(Kind::Once, self.deadlines.campaigns, &request, send).await
    }
}
