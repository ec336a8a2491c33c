//! Access tokens that are bound to owners, or that can only read.

mod accounts;
mod batches;
mod defaults;
mod edits;
mod opt_ins;
mod terms;

use std::fmt::Debug;

use andante_api::v1::{
    self, ReportDimension, Role,
    SelectionAction::{Add, Remove},
};
use andante_base::{access::OPERATOR_TOKEN_FILE, rpc::Method};
use andante_testkit::{
    served::{Served, Setup, TIMEOUT, spec},
    slates,
    trio::streamed,
};
use prost::Message;
use tokio::time::Instant;
use tonic::{Code, Status, client::Grpc};
use tonic_prost::ProstCodec;
use tonic_types::StatusExt as _;

/// Every text that only the rival's campaigns have contains this word.
const SECRET: &str = "secret";
/// The name of a campaign of the rival, of one that it has deleted, and of none.
const NAMES: [&str; 3] = ["name-1", "name-2", "name-3"];
/// A track that both the operator and the rival have blocked.
const BLOCKED: &str = "blocked";
/// The ISRC of the rival's tracks in the register.
const ISRC: &str = "SEABC2700001";

struct Caller<'a> {
    served: &'a Served,
    token: String,
}

impl<'a> Caller<'a> {
    fn operator(served: &'a Served) -> Self {
        let token = std::fs::read_to_string(served.dir.path().join(OPERATOR_TOKEN_FILE)).expect("is there");
        Self { served, token: token.trim().to_owned() }
    }

    /// Makes a call of any kind with one message, and returns the first message of the answer.
    async fn call<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        method: Method,
        message: Q,
    ) -> Result<R, Status> {
        let mut grpc = Grpc::new(self.served.channel.clone());
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert("authorization", format!("Bearer {}", self.token).parse().expect("is ASCII"));
        grpc.ready().await.expect("connects");
        let answer =
            grpc.server_streaming(request, method.path().parse().expect("a path"), ProstCodec::<Q, R>::default());
        Ok(answer.await?.into_inner().message().await?.expect("an answer has a message"))
    }

    /// All that a call shows, as text.
    async fn sees<R: Message + Default + Debug + 'static>(
        &self,
        method: Method,
        message: impl Message + 'static,
    ) -> String {
        match self.call::<_, R>(method, message).await {
            Ok(answer) => format!("{answer:?}"),
            Err(status) => format!("{:?} {} {:?}", status.code(), status.message(), status.get_error_details()),
        }
    }

    async fn with_token(&self, role: Role, owners: &[&str]) -> Result<Self, Status> {
        let roles = vec![role.into()];
        let owners = owners.iter().map(|owner| (*owner).to_owned()).collect();
        let request = v1::CreateTokenRequest {
            all_owners: Vec::is_empty(&owners),
            name: "label".into(),
            roles,
            owners,
            ttl_ms: 0,
        };
        let created: v1::CreateTokenResponse = self.call(Method::CreateToken, request).await?;
        Ok(Self { served: self.served, token: created.token })
    }

    /// The token of a label that has no credit limit, and whose terms allow the campaigns of the test kit.
    async fn trusted_label(&self, owners: &[&str]) -> Self {
        let terms = v1::OwnerTerms {
            min_price_micros: Some(1),
            hold_ms: Some(spec("any").hold_ms),
            credit_limit_micros: Some(-1),
            ..Default::default()
        };
        for owner in owners {
            self.set_terms(owner, terms).await;
        }
        self.with_token(Role::Campaign, owners).await.expect("creates")
    }

    async fn create(&self, spec: v1::CampaignSpec) {
        let request = v1::CreateCampaignRequest { request_id: "create".into(), spec: Some(spec) };
        self.call::<_, ()>(Method::CreateCampaign, request).await.expect("creates");
    }

    /// Asks about the campaign with this name, or for all campaigns. This match has no default, so a new RPC does not
    /// compile until it is covered.
    async fn probe(&self, method: Method, name: &str) -> Option<String> {
        use Method::*;
        let name = name.to_owned();
        let request_id = "create".to_owned();
        let etag = String::new();
        let own = Some(v1::CampaignSpec {
            name: name.clone(),
            end_ms: 4_000_000_000_000,
            start_ms: 3_999_999_000_000,
            ..spec("own")
        });
        let imported = v1::ImportCampaignsRequest { spec: own.clone(), update: true, ..Default::default() };
        Some(match method {
            GetCampaign => {
                let get = |deleted| {
                    self.sees::<v1::GetCampaignResponse>(method, v1::GetCampaignRequest { name: name.clone(), deleted })
                };
                get(false).await + &get(true).await
            }
            ListCampaigns => {
                let list = |owner: &str, track: &str| {
                    let request =
                        v1::ListCampaignsRequest { owner: owner.into(), track_id: track.into(), ..Default::default() };
                    self.sees::<v1::ListCampaignsResponse>(method, request)
                };
                let mut seen = list("", "").await + &list(SECRET, "").await + &list("", SECRET).await;
                for search in ["", SECRET] {
                    let search = search.to_owned();
                    let order = v1::CampaignOrder::Behind.into();
                    let request = v1::ListCampaignsRequest { search, order, ..Default::default() };
                    let ranked: v1::ListCampaignsResponse = self.call(method, request).await.expect("lists");
                    assert_eq!(ranked.total, Some(ranked.campaigns.len() as u64), "it counts only what it shows");
                    seen += &format!("{ranked:?}");
                }
                seen
            }
            UpdateCampaign => {
                let update_mask = Some(prost_types::FieldMask { paths: vec!["owner".into()] });
                let request = v1::UpdateCampaignRequest { spec: own, update_mask, ..Default::default() };
                let repeated = v1::UpdateCampaignRequest { request_id, ..request.clone() };
                self.sees::<v1::UpdateCampaignResponse>(method, request).await
                    + &self.sees::<v1::UpdateCampaignResponse>(method, repeated).await
            }
            // The four requests have the same fields, and so have their answers.
            PauseCampaign | ResumeCampaign | EndCampaign | DeleteCampaign => {
                self.sees::<v1::PauseCampaignResponse>(method, v1::PauseCampaignRequest { name, etag, request_id })
                    .await
            }
            ExplainCampaign => {
                self.sees::<v1::ExplainCampaignResponse>(method, v1::ExplainCampaignRequest { name }).await
            }
            WatchPacing => {
                self.sees::<v1::WatchPacingResponse>(method, v1::WatchPacingRequest { name, ..Default::default() })
                    .await
            }
            ListCampaignChanges => {
                self.sees::<v1::ListCampaignChangesResponse>(method, v1::ListCampaignChangesRequest { name }).await
            }
            GetReport => {
                let mut seen = String::new();
                for detail in [
                    ReportDimension::Day,
                    ReportDimension::Hour,
                    ReportDimension::Track,
                    ReportDimension::Artist,
                    ReportDimension::Market,
                ] {
                    for (campaign, owner) in [("", ""), (&*name, ""), ("", SECRET)] {
                        let group_by =
                            [ReportDimension::Owner, ReportDimension::Campaign, detail].map(Into::into).into();
                        let request = v1::GetReportRequest {
                            group_by,
                            campaign: campaign.into(),
                            owner: owner.into(),
                            audience: detail != ReportDimension::Hour,
                            ..Default::default()
                        };
                        seen += &self.sees::<v1::GetReportResponse>(method, request).await;
                    }
                }
                seen
            }
            GetLift => {
                let lift = |campaign: &str, owner: &str| {
                    self.sees::<v1::GetLiftResponse>(
                        method,
                        v1::GetLiftRequest { campaign: campaign.into(), owner: owner.into() },
                    )
                };
                lift("", "").await + &lift(&name, "").await + &lift("", SECRET).await
            }
            CreateCampaign => {
                self.sees::<v1::CreateCampaignResponse>(method, v1::CreateCampaignRequest { request_id, spec: own })
                    .await
            }
            ImportCampaigns => self.sees::<v1::ImportCampaignsResponse>(method, imported).await,
            CheckImport => {
                self.sees::<v1::CheckImportResponse>(method, v1::CheckImportRequest { campaigns: vec![imported] }).await
            }
            ChangeSelection => {
                let remove = |owner| {
                    let change = v1::SelectionChange { all_tracks: true, ..opt_ins::change(Remove, owner) };
                    let request = v1::ChangeSelectionRequest { change: Some(change), tracks: Vec::new() };
                    self.sees::<v1::ChangeSelectionResponse>(method, request)
                };
                remove("label").await + &remove(SECRET).await
            }
            WithdrawTracks => {
                let request = v1::WithdrawTracksRequest { owner: SECRET.into(), tracks: vec![name] };
                self.sees::<v1::WithdrawTracksResponse>(method, request).await
            }
            ForecastCampaigns => {
                let edit = v1::ForecastCampaignsRequest { spec: own, update: true, ..Default::default() };
                let like = v1::ForecastCampaignsRequest { like_track_id: name, ..edit.clone() };
                self.sees::<v1::ForecastCampaignsResponse>(method, edit).await
                    + &self.sees::<v1::ForecastCampaignsResponse>(method, like).await
            }
            ForecastOptIn => {
                let opt_in = Some(v1::PlannedOptIn { owner: "label".into(), ..Default::default() });
                let request = v1::ForecastOptInRequest { opt_in, track_ids: vec![name, ISRC.into()] };
                self.sees::<v1::ForecastOptInResponse>(method, request).await
            }
            SuggestTracks => {
                let request = v1::SuggestTracksRequest { owner: SECRET.into(), ..Default::default() };
                self.sees::<v1::SuggestTracksResponse>(method, request).await
            }
            GetSelection => {
                self.sees::<v1::GetSelectionResponse>(method, v1::GetSelectionRequest { owner: SECRET.into() }).await
            }
            ListSelectedArtists => {
                let request = v1::ListSelectedArtistsRequest { owner: SECRET.into(), ..Default::default() };
                self.sees::<v1::ListSelectedArtistsResponse>(method, request).await
            }
            ListSelectedTracks => {
                let request = v1::ListSelectedTracksRequest { owner: SECRET.into(), ..Default::default() };
                self.sees::<v1::ListSelectedTracksResponse>(method, request).await
            }
            ExportOptIns => {
                let mut seen = String::new();
                for owner in ["", SECRET] {
                    let period = "yesterday..today".into();
                    let owner = owner.into();
                    let request = v1::ExportOptInsRequest { period, owner, ..Default::default() };
                    let export = self.call::<_, v1::ExportOptInsResponse>(method, request).await;
                    seen +=
                        &format!("{:?}", export.map(|page| page.records).map_err(|status| status.message().to_owned()));
                }
                seen
            }
            BlockTrack => {
                let request =
                    v1::BlockTrackRequest { track_id: name, reason: "own".into(), owner: SECRET.into(), force: false };
                self.sees::<v1::BlockTrackResponse>(method, request).await
            }
            UnblockTrack => {
                let unblock = |owner: &str| {
                    let request = v1::UnblockTrackRequest { track_id: BLOCKED.into(), owner: owner.into() };
                    self.sees::<v1::UnblockTrackResponse>(method, request)
                };
                unblock("").await + &unblock(SECRET).await
            }
            ListBlockedTracks => {
                let request = v1::ListBlockedTracksRequest { with_owners: true };
                self.sees::<v1::ListBlockedTracksResponse>(method, request).await
            }
            ListJournal => {
                let list = |owner: &str| {
                    let request = v1::ListJournalRequest { owner: owner.into(), ..Default::default() };
                    self.sees::<v1::ListJournalResponse>(method, request)
                };
                list("").await + &list(SECRET).await
            }
            GetOwner => {
                self.sees::<v1::GetOwnerResponse>(
                    method,
                    v1::GetOwnerRequest { owner: SECRET.into(), with_usage: true },
                )
                .await
            }
            GetTracks => {
                let request = v1::GetTracksRequest { names: vec![name, ISRC.into()] };
                self.sees::<v1::GetTracksResponse>(method, request).await
            }
            ListTracks => {
                let list = |owner: &str, search: &str| {
                    let owner = owner.into();
                    let search = search.into();
                    let request = v1::ListTracksRequest { owner, search, page_size: 1, ..Default::default() };
                    self.sees::<v1::ListTracksResponse>(method, request)
                };
                list("", "").await + &list(SECRET, "").await + &list("", &name).await
            }
            CheckTracks => {
                let check = |owner: &str| {
                    let owner = owner.into();
                    let track_ids = vec![ISRC.into()];
                    let request = v1::CheckTracksRequest { owner, track_ids, ..Default::default() };
                    self.sees::<v1::CheckTracksResponse>(method, request)
                };
                check("label").await + &check(SECRET).await
            }
            GetServerInfo => {
                let info: v1::GetServerInfoResponse = self.call(method, ()).await.expect("every token may ask");
                format!("{:?}", v1::GetServerInfoResponse { now_ms: 0, ..info })
            }
            BuildSlate
            | GetScores
            | FinishSlate
            | Report
            | Reverse
            | CreateFeedReader
            | DeleteFeedReader
            | GetFeedStatus
            | SetFeedLimit
            | ReadFeed
            | AcknowledgeFeed
            | ReserveFeedBatch
            | LookUpListeners
            | WatchDecisions
            | PutTracks
            | RemoveTracks
            | AddOwner
            | ListOwners
            | SetTerms
            | RecordPayment
            | SetSuspension
            | BookAdjustment
            | ConfirmClock
            | GetClusterStatus
            | GetActivity
            | GetDiagnostics
            | GetClusterSettings
            | UpdateClusterSettings
            | PlanOperation
            | StartOperation
            | GetOperation
            | ListOperations
            | UpdateOperation
            | Explain
            | FinalizeUpgrade
            | CreateToken
            | ListTokens
            | RevokeToken
            | CreateJoinToken
            | GetAuthority
            | ReplaceAuthority
            | RotateTokenKeys
            | DescribeCluster
            | ReadShard
            | ReadSnapshot
            | ReadLog
            | ReadClusterRecords
            | BeginRestore
            | RestoreCampaigns
            | FinishRestore
            | ResumeCluster
            | ReportBackups => return None,
        })
    }
}

/// A node with a rival's campaign that has billed, and one that the rival has deleted.
async fn with_rival() -> Served {
    let served = Served::start_as(Setup { auth: true, ..Setup::default() }).await;
    let operator = Caller::operator(&served);
    let router = served.node.router();
    let deadline = Instant::now() + TIMEOUT;
    let rival = |name: &str| v1::CampaignSpec { owner: SECRET.into(), track_ids: vec![SECRET.into()], ..spec(name) };
    operator.create(rival(NAMES[1])).await;
    let delete = v1::DeleteCampaignRequest { name: NAMES[1].into(), request_id: "delete".into(), ..Default::default() };
    operator.call::<_, ()>(Method::DeleteCampaign, delete).await.expect("deletes");
    operator.create(rival(NAMES[0])).await;
    operator.limit_listener_cost().await;
    operator.select(&opt_ins::change(Add, SECRET), "secret-opt-in/secret").await.expect("opts in");
    for owner in ["", SECRET] {
        let block = v1::BlockTrackRequest {
            track_id: BLOCKED.into(),
            reason: SECRET.into(),
            owner: owner.into(),
            force: false,
        };
        operator.call::<_, ()>(Method::BlockTrack, block).await.expect("blocks");
    }
    let track = |id: &str| {
        let [title, owner, isrc] = [SECRET, SECRET, ISRC].map(|text| Some(text.into()));
        v1::TrackUpdate { track_id: id.into(), title, owner, isrc, ..Default::default() }
    };
    let tracks = v1::PutTracksRequest { tracks: [SECRET, NAMES[0]].map(track).into(), dry_run: false };
    operator.call::<_, ()>(Method::PutTracks, tracks).await.expect("puts");
    let placement = served.place(SECRET).await;
    router.report(&streamed(&placement.token), deadline).await;
    served
}

#[tokio::test(start_paused = true)]
async fn no_rpc_shows_a_bound_token_more_of_another_owner_than_that_a_name_is_taken() {
    let served = with_rival().await;
    let operator = Caller::operator(&served);
    let label = operator.trusted_label(&["label", "imprint"]).await;
    let creates =
        |method: &Method| matches!(method, Method::CreateCampaign | Method::ImportCampaigns | Method::CheckImport);
    let (creating, others): (Vec<Method>, Vec<Method>) = Method::ALL.iter().copied().partition(creates);
    for method in others {
        let Some(absent) = label.probe(method, NAMES[2]).await else {
            assert_eq!(
                label.call::<_, ()>(method, ()).await.expect_err("is refused").code(),
                Code::PermissionDenied,
                "{method:?}"
            );
            continue;
        };
        assert!(!absent.contains(SECRET) && !absent.contains("PermissionDenied"), "{method:?}: {absent}");
        for name in &NAMES[..2] {
            let seen = label.probe(method, name).await.expect("is open");
            assert_eq!(seen.replace(name, NAMES[2]), absent, "{method:?} of {name}");
        }
        if !method.writes() && method != Method::GetServerInfo {
            assert_ne!(
                operator.probe(method, NAMES[0]).await,
                label.probe(method, NAMES[0]).await,
                "{method:?} finds nothing"
            );
        }
    }
    for method in creating {
        let seen = label.probe(method, NAMES[0]).await.expect("is open");
        assert!(
            seen.contains("a campaign of this name exists") || seen.contains("this name is taken"),
            "{method:?}: {seen}"
        );
        assert!(!seen.contains(SECRET) && !seen.contains("etag") && !seen.contains("differ"), "{method:?}: {seen}");
    }
    let changes = v1::ListCampaignChangesRequest { name: NAMES[0].into() };
    let log: v1::ListCampaignChangesResponse =
        operator.call(Method::ListCampaignChanges, changes).await.expect("lists");
    assert_eq!((log.changes.len(), log.omitted), (1, 0), "the rival's campaign is unchanged");

    // The label takes the name of the deleted campaign, and learns nothing about its predecessor.
    label.create(v1::CampaignSpec { owner: "imprint".into(), ..spec(NAMES[1]) }).await;
    for method in [Method::GetCampaign, Method::ListCampaigns, Method::ListCampaignChanges, Method::GetReport] {
        let seen = label.probe(method, NAMES[1]).await.expect("is open");
        assert!(!seen.contains(SECRET) && !seen.contains("first-operator"), "{method:?}: {seen}");
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_reader_sees_campaigns_and_can_change_nothing() {
    let served = with_rival().await;
    let operator = Caller::operator(&served);
    for owners in [&[][..], &[SECRET]] {
        let reader = operator.with_token(Role::Reader, owners).await.expect("creates");
        for method in [Method::GetCampaign, Method::ListCampaigns, Method::GetReport] {
            assert!(reader.probe(method, NAMES[0]).await.expect("is open").contains(SECRET), "{method:?}");
        }
        for method in Method::ALL.iter().filter(|method| method.writes()) {
            assert_eq!(
                reader.call::<_, ()>(*method, ()).await.expect_err("is refused").code(),
                Code::PermissionDenied,
                "{method:?}"
            );
        }
    }
    for role in [Role::Score, Role::Outcome, Role::Operator] {
        assert_eq!(
            operator.with_token(role, &[SECRET]).await.err().map(|status| status.code()),
            Some(Code::InvalidArgument)
        );
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_operators_see_the_backups_in_a_shared_status() {
    let served = Served::start_as(Setup { auth: true, ..Setup::default() }).await;
    let operator = Caller::operator(&served);
    let target = format!("/{SECRET}");
    let keeper = "host".to_owned();
    let report = v1::ReportBackupsRequest { target, keeper, every_ms: 3_600_000, ..Default::default() };
    operator.call::<_, ()>(Method::ReportBackups, report).await.expect("is noted");
    let reader = operator.with_token(Role::Reader, &[]).await.expect("creates");
    for (caller, backups) in [(&reader, 0), (&operator, 1), (&reader, 0)] {
        let request = v1::GetClusterStatusRequest { max_age_ms: u32::MAX };
        let status: v1::GetClusterStatusResponse =
            caller.call(Method::GetClusterStatus, request).await.expect("answers");
        assert_eq!(status.backups.len(), backups);
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_operator_sees_the_failures_of_an_actor_and_its_label_does_not() {
    let served = terms::guarded().await;
    let operator = Caller::operator(&served);
    let label = operator.trusted_label(&["label"]).await;
    label.create(spec("a")).await;
    let actor = async |caller: &Caller<'_>| {
        let request = v1::ExplainCampaignRequest { name: "a".into() };
        caller.call::<_, v1::ExplainCampaignResponse>(Method::ExplainCampaign, request).await.expect("explains").actor
    };
    let send_traffic = async || {
        operator.call::<_, ()>(Method::BuildSlate, slates::request(&["track-a"])).await.expect("scores");
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    };
    send_traffic().await;
    served.node.crash_actor("a").await.expect("its actor runs");
    send_traffic().await;
    let seen = actor(&operator).await.expect("is shown");
    assert_eq!((seen.node_id, &*seen.state, seen.restarts), (1, "running", 1));
    assert!(!seen.last_failure.is_empty() && seen.last_failure_ms > 0);
    assert_eq!(actor(&label).await, None);
}
