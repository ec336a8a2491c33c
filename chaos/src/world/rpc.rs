//! Calls of `andante.v1`. All of them share one function that sends bytes, because each generated stub would be compiled
//! and optimised separately.

use std::time::Duration;

use andante_api::v1;
use andante_base::rpc::Method;
use bytes::BufMut as _;
use futures::future::BoxFuture;
use prost::Message;
use tonic::{
    Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::http::uri::PathAndQuery,
    transport::Channel,
};

/// How long after the deadline a client gives up if it can't connect or receives no error.
const SLACK: Duration = Duration::from_millis(200);

/// The request of an RPC.
pub trait Rpc: Message {
    /// The RPC.
    const METHOD: Method;
    /// Its response. The messages of a stream are merged into one.
    type Response: Message + Default;
}

macro_rules! rpcs {
    ($($method:ident($request:ident) -> $response:ident;)+) => {
        /// The RPCs that the workloads call. The readers of the feed keep their stream open, so they use a generated stub.
        pub const CALLED: &[Method] = &[Method::ReadFeed, $(Method::$method,)+];

        $(impl Rpc for v1::$request {
            const METHOD: Method = Method::$method;
            type Response = v1::$response;
        })+
    };
}

rpcs! {
    AcknowledgeFeed(AcknowledgeFeedRequest) -> AcknowledgeFeedResponse;
    AddOwner(AddOwnerRequest) -> AddOwnerResponse;
    BeginRestore(BeginRestoreRequest) -> BeginRestoreResponse;
    BlockTrack(BlockTrackRequest) -> BlockTrackResponse;
    BookAdjustment(BookAdjustmentRequest) -> BookAdjustmentResponse;
    BuildSlate(BuildSlateRequest) -> BuildSlateResponse;
    ChangeSelection(ChangeSelectionRequest) -> ChangeSelectionResponse;
    CheckImport(CheckImportRequest) -> CheckImportResponse;
    ConfirmClock(ConfirmClockRequest) -> ConfirmClockResponse;
    CreateCampaign(CreateCampaignRequest) -> CreateCampaignResponse;
    CreateFeedReader(CreateFeedReaderRequest) -> CreateFeedReaderResponse;
    CreateToken(CreateTokenRequest) -> CreateTokenResponse;
    DeleteCampaign(DeleteCampaignRequest) -> DeleteCampaignResponse;
    DeleteFeedReader(DeleteFeedReaderRequest) -> DeleteFeedReaderResponse;
    DescribeCluster(DescribeClusterRequest) -> DescribeClusterResponse;
    EndCampaign(EndCampaignRequest) -> EndCampaignResponse;
    Explain(ExplainRequest) -> ExplainResponse;
    ExplainCampaign(ExplainCampaignRequest) -> ExplainCampaignResponse;
    ExportOptIns(ExportOptInsRequest) -> ExportOptInsResponse;
    FinalizeUpgrade(FinalizeUpgradeRequest) -> FinalizeUpgradeResponse;
    FinishRestore(FinishRestoreRequest) -> FinishRestoreResponse;
    FinishSlate(FinishSlateRequest) -> FinishSlateResponse;
    GetCampaign(GetCampaignRequest) -> GetCampaignResponse;
    GetClusterSettings(GetClusterSettingsRequest) -> GetClusterSettingsResponse;
    GetClusterStatus(GetClusterStatusRequest) -> GetClusterStatusResponse;
    GetFeedStatus(GetFeedStatusRequest) -> GetFeedStatusResponse;
    GetOperation(GetOperationRequest) -> GetOperationResponse;
    GetOwner(GetOwnerRequest) -> GetOwnerResponse;
    GetReport(GetReportRequest) -> GetReportResponse;
    GetScores(GetScoresRequest) -> GetScoresResponse;
    GetSelection(GetSelectionRequest) -> GetSelectionResponse;
    GetServerInfo(GetServerInfoRequest) -> GetServerInfoResponse;
    GetTracks(GetTracksRequest) -> GetTracksResponse;
    ImportCampaigns(ImportCampaignsRequest) -> ImportCampaignsResponse;
    ListBlockedTracks(ListBlockedTracksRequest) -> ListBlockedTracksResponse;
    ListCampaignChanges(ListCampaignChangesRequest) -> ListCampaignChangesResponse;
    ListCampaigns(ListCampaignsRequest) -> ListCampaignsResponse;
    ListJournal(ListJournalRequest) -> ListJournalResponse;
    ListOperations(ListOperationsRequest) -> ListOperationsResponse;
    ListOwners(ListOwnersRequest) -> ListOwnersResponse;
    ListSelectedArtists(ListSelectedArtistsRequest) -> ListSelectedArtistsResponse;
    ListSelectedTracks(ListSelectedTracksRequest) -> ListSelectedTracksResponse;
    ListTokens(ListTokensRequest) -> ListTokensResponse;
    ListTracks(ListTracksRequest) -> ListTracksResponse;
    PauseCampaign(PauseCampaignRequest) -> PauseCampaignResponse;
    PlanOperation(PlanOperationRequest) -> PlanOperationResponse;
    PutTracks(PutTracksRequest) -> PutTracksResponse;
    ReadClusterRecords(ReadClusterRecordsRequest) -> ReadClusterRecordsResponse;
    ReadLog(ReadLogRequest) -> ReadLogResponse;
    ReadShard(ReadShardRequest) -> ReadShardResponse;
    ReadSnapshot(ReadSnapshotRequest) -> ReadSnapshotResponse;
    RecordPayment(RecordPaymentRequest) -> RecordPaymentResponse;
    RemoveTracks(RemoveTracksRequest) -> RemoveTracksResponse;
    Report(ReportRequest) -> ReportResponse;
    RestoreCampaigns(RestoreCampaignsRequest) -> RestoreCampaignsResponse;
    ResumeCampaign(ResumeCampaignRequest) -> ResumeCampaignResponse;
    ResumeCluster(ResumeClusterRequest) -> ResumeClusterResponse;
    Reverse(ReverseRequest) -> ReverseResponse;
    RevokeToken(RevokeTokenRequest) -> RevokeTokenResponse;
    RotateTokenKeys(RotateTokenKeysRequest) -> RotateTokenKeysResponse;
    SetFeedLimit(SetFeedLimitRequest) -> SetFeedLimitResponse;
    SetSuspension(SetSuspensionRequest) -> SetSuspensionResponse;
    SetTerms(SetTermsRequest) -> SetTermsResponse;
    StartOperation(StartOperationRequest) -> StartOperationResponse;
    UnblockTrack(UnblockTrackRequest) -> UnblockTrackResponse;
    UpdateCampaign(UpdateCampaignRequest) -> UpdateCampaignResponse;
    UpdateClusterSettings(UpdateClusterSettingsRequest) -> UpdateClusterSettingsResponse;
    UpdateOperation(UpdateOperationRequest) -> UpdateOperationResponse;
    WithdrawTracks(WithdrawTracksRequest) -> WithdrawTracksResponse;
}

/// Where a call goes.
#[derive(Clone)]
pub struct Route {
    /// The connection.
    pub channel: Channel,
    /// The caller's access token, if the port requires one.
    pub token: Option<String>,
}

/// Sends an encoded request, and returns all messages of the answer one after the other.
pub(super) fn send(
    route: Route,
    method: Method,
    within: Duration,
    message: Vec<u8>,
) -> BoxFuture<'static, Result<Vec<u8>, Status>> {
    let mut request = Request::new(message);
    request.set_timeout(within);
    if let Some(token) = route.token {
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().expect("a token is ASCII"));
    }
    let exchange = async move {
        let mut grpc = Grpc::new(route.channel);
        grpc.ready().await.map_err(|error| Status::unknown(error.to_string()))?;
        let path = PathAndQuery::from_static(method.path());
        let mut parts = grpc.server_streaming(request, path, Raw).await?.into_inner();
        let mut answer = parts.message().await?.ok_or_else(|| Status::internal("the answer has no message"))?;
        while let Some(part) = parts.message().await? {
            answer.extend(part);
        }
        Ok(answer)
    };
    Box::pin(async move {
        let answer = tokio::time::timeout(within + SLACK, exchange).await;
        answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer came")))
    })
}

/// Leaves messages encoded.
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        let mut message = Vec::new();
        message.put(buffer);
        Ok(Some(message))
    }
}
