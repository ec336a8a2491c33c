//! Access over real connections: tokens and roles, TLS, and the rotation of keys.

use std::{
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use andante_api::{
    reason,
    v1::{self, OutcomeKind, OutcomeStatus, access_service_client::AccessServiceClient},
};
use andante_base::{
    access::{AccessToken, CertificateSource, NewToken, OPERATOR_TOKEN_FILE, Role, Roles},
    rpc::Method,
    settings::Settings,
};
use andante_campaign::proto;
use andante_cluster::{
    directory::Directory,
    env::{Clock, Env, SystemClock, SystemRng},
};
use andante_testkit::served;
use andante_testkit::served::{Served, Setup, TIMEOUT, spec, why};
use andante_testkit::trio::{self, NODES, Trio, streamed};
use andante_virtual_time::{VirtualClock, wait_a_moment};
use hyper_util::rt::TokioIo;
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::{
    Code, Request, Status,
    client::Grpc,
    transport::{Channel, Endpoint, Uri},
};

const HOUR_MS: u64 = 3_600_000;

/// A clock that tests move ahead.
#[derive(Default)]
struct MovedClock<C> {
    base: C,
    passed_ms: AtomicU64,
}

impl<C> MovedClock<C> {
    fn pass(&self, ms: u64) {
        self.passed_ms.fetch_add(ms, Ordering::SeqCst);
    }
}

impl<C: Clock> Clock for MovedClock<C> {
    fn now_ms(&self) -> u64 {
        self.base.now_ms() + self.passed_ms.load(Ordering::SeqCst)
    }

    fn monotonic_micros(&self) -> u64 {
        self.base.monotonic_micros() + self.passed_ms.load(Ordering::SeqCst) * 1_000
    }
}

async fn guarded() -> (Served, Arc<MovedClock<VirtualClock>>) {
    let clock = Arc::new(MovedClock::<VirtualClock>::default());
    let setup = Setup { auth: true, clock: clock.clone(), ..Setup::default() };
    (Served::start_as(setup).await, clock)
}

/// The first operator's token, from its file.
fn operator(dir: &Path) -> String {
    std::fs::read_to_string(dir.join(OPERATOR_TOKEN_FILE)).expect("the first operator's token").trim().to_owned()
}

fn with<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().expect("is ASCII"));
    request
}

async fn make(served: &Served, name: &str, roles: &[Role], ttl_ms: u64) -> v1::CreateTokenResponse {
    let roles = roles.iter().map(|role| role.number()).collect();
    let request = v1::CreateTokenRequest { name: name.into(), roles, ttl_ms, owners: Vec::new(), all_owners: true };
    let mut client = AccessServiceClient::new(served.channel.clone());
    client.create_token(with(&operator(served.dir.path()), request)).await.expect("makes a token").into_inner()
}

/// Calls any method with an empty message.
async fn call(channel: &Channel, path: &str, token: Option<&str>) -> Result<(), Status> {
    let mut client = Grpc::new(channel.clone());
    client.ready().await.expect("connects");
    let request = match token {
        Some(token) => with(token, ()),
        None => Request::new(()),
    };
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    client.unary(request, path.parse().expect("a path"), codec).await.map(drop)
}

/// The roles that may call an RPC, besides operators.
fn expected_roles(method: Method) -> Vec<Role> {
    match (method.path().split('/').nth(1), method) {
        (_, Method::GetServerInfo | Method::GetClusterStatus) => Role::ALL.into(),
        (
            _,
            Method::GetCampaign
            | Method::ListCampaigns
            | Method::ExplainCampaign
            | Method::WatchPacing
            | Method::ListCampaignChanges
            | Method::GetReport
            | Method::GetLift
            | Method::GetOwner
            | Method::ListJournal
            | Method::ListBlockedTracks
            | Method::GetTracks
            | Method::ListTracks
            | Method::CheckTracks
            | Method::GetSelection
            | Method::ListSelectedArtists
            | Method::ListSelectedTracks
            | Method::ExportOptIns
            | Method::ForecastCampaigns
            | Method::ForecastOptIn
            | Method::SuggestTracks,
        ) => vec![Role::Campaign, Role::Reader, Role::Seller],
        (_, Method::Reverse) => vec![Role::Reversal],
        (_, Method::LookUpListeners) => vec![Role::Privacy],
        (_, Method::SetFeedLimit) => vec![],
        (_, Method::BookAdjustment | Method::ListTokens | Method::RevokeToken)
        | (Some("andante.v1.OwnerService"), _) => vec![Role::Seller],
        (Some("andante.v1.FeedService"), _) => vec![Role::Feed],
        (Some("andante.v1.SlateService"), _) => vec![Role::Score],
        (Some("andante.v1.OutcomeService"), _) => vec![Role::Outcome],
        (Some("andante.v1.CampaignService" | "andante.v1.OptInService" | "andante.v1.TrackService"), _) => {
            vec![Role::Campaign, Role::Seller]
        }
        _ => vec![],
    }
}

#[tokio::test(start_paused = true)]
async fn each_call_needs_its_role_and_operators_may_do_everything() {
    let (served, _) = guarded().await;
    let mut tokens = Vec::new();
    for role in Role::ALL {
        tokens.push((role, make(&served, role.name(), &[role], 0).await.token));
    }
    for method in Method::ALL {
        let path = method.path();
        let name = method.name();
        let unknown = why(call(&served.channel, path, None).await);
        assert_eq!(unknown, (Code::Unauthenticated, reason::UNAUTHENTICATED.into()), "{name} without a token");
        for (role, token) in &tokens {
            let refused = match call(&served.channel, path, Some(token)).await {
                Err(status) if status.code() == Code::PermissionDenied => {
                    let needed = method.role().expect("any role would do").name();
                    assert!(status.message().contains(needed), "{name}: {}", status.message());
                    true
                }
                Err(status) => {
                    assert_ne!(status.code(), Code::Unauthenticated, "{name} as {role}");
                    false
                }
                Ok(()) => false,
            };
            let allowed = expected_roles(*method).contains(role) || *role == Role::Operator;
            assert_eq!(refused, !allowed, "{name} as {role}");
        }
    }
    let metrics = served.node.metrics().encode();
    assert!(
        metrics.contains("andante_rpc_requests_total{method=\"BuildSlate\",code=\"UNAUTHENTICATED\"} 1"),
        "{metrics}"
    );
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn health_is_open_and_what_shows_the_contract_is_not() {
    let (served, _) = guarded().await;
    call(&served.channel, "/grpc.health.v1.Health/Check", None).await.expect("is healthy");
    assert_ne!(served.http, served.grpc, "metrics and probes are elsewhere");
    for path in [
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "/andante.v1.SlateService/NoSuchMethod",
        "/no.such.Service/Method",
    ] {
        let (code, _) = why(call(&served.channel, path, None).await);
        assert_eq!(code, Code::Unauthenticated, "{path}");
        let token = make(&served, "any", &[Role::Score], 0).await.token;
        let code = call(&served.channel, path, Some(&token)).await.err().map(|status| status.code());
        assert!(!matches!(code, Some(Code::Unauthenticated | Code::PermissionDenied)), "{path}: {code:?}");
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_token_that_is_wrong_over_or_revoked_opens_nothing() {
    let (served, clock) = guarded().await;
    let score = "/andante.v1.SlateService/BuildSlate";
    let made = make(&served, "radio", &[Role::Score], 60_000).await;
    let token = made.token.clone();
    assert_eq!(why(call(&served.channel, score, Some(&token)).await).0, Code::InvalidArgument, "it is admitted");

    let unauthenticated = (Code::Unauthenticated, reason::UNAUTHENTICATED.to_owned());
    let other = make(&served, "other", &[Role::Outcome], 0).await.token;
    // The id of one, the secret of another.
    let mixed = format!("{}{}", &token[..25], &other[25..]);
    for wrong in [mixed.as_str(), "andante_", "x", &token[1..], &token.to_uppercase()] {
        assert_eq!(why(call(&served.channel, score, Some(wrong)).await), unauthenticated, "{wrong}");
    }

    clock.pass(60_000);
    let expired = call(&served.channel, score, Some(&token)).await.expect_err("is over");
    assert!(expired.code() == Code::Unauthenticated && expired.message().contains("expired"), "{expired}");

    let operator = operator(served.dir.path());
    let mut client = AccessServiceClient::new(served.channel.clone());
    let lasting = make(&served, "lasting", &[Role::Score], 0).await;
    assert_eq!(why(call(&served.channel, score, Some(&lasting.token)).await).0, Code::InvalidArgument);
    let id = lasting.access_token.expect("is shown").id;
    let request = v1::RevokeTokenRequest { id: id.clone() };
    client.revoke_token(with(&operator, request.clone())).await.expect("is revoked");
    assert_eq!(why(call(&served.channel, score, Some(&lasting.token)).await), unauthenticated);
    assert_eq!(why(client.revoke_token(with(&operator, request)).await).0, Code::NotFound);

    let listed = client.list_tokens(with(&operator, v1::ListTokensRequest {})).await.expect("lists").into_inner();
    let names: Vec<&str> = listed.access_tokens.iter().map(|token| token.name.as_str()).collect();
    assert_eq!(names, ["first-operator", "other", "radio"]);
    let first = v1::RevokeTokenRequest { id: listed.access_tokens[0].id.clone() };
    assert_eq!(
        why(client.revoke_token(with(&operator, first)).await),
        (Code::FailedPrecondition, reason::LAST_OPERATOR.into())
    );
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_when_its_token_is_revoked_or_expires() {
    let (served, clock) = guarded().await;
    let operator = operator(served.dir.path());
    let create = v1::CreateCampaignRequest { request_id: "create".into(), spec: Some(spec("watched")) };
    served.campaign().create_campaign(with(&operator, create)).await.expect("creates");
    for ttl_ms in [0, 60_000] {
        let made = make(&served, "watcher", &[Role::Campaign], ttl_ms).await;
        let request = v1::WatchPacingRequest { name: "watched".into(), interval_ms: 100 };
        let mut stream = served.campaign().watch_pacing(with(&made.token, request)).await.expect("opens").into_inner();
        stream.message().await.expect("is allowed").expect("a message");
        if ttl_ms == 0 {
            let revoke = with(&operator, v1::RevokeTokenRequest { id: made.access_token.expect("is shown").id });
            AccessServiceClient::new(served.channel.clone()).revoke_token(revoke).await.expect("revokes");
        }
        clock.pass(ttl_ms);
        let ended = async {
            loop {
                if let Err(status) = stream.message().await.map(|message| message.expect("it ends with an error")) {
                    return status.code();
                }
            }
        };
        assert_eq!(tokio::time::timeout(TIMEOUT, ended).await, Ok(Code::Unauthenticated));
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn without_authentication_nobody_is_asked() {
    let served = Served::start().await;
    served.server().get_server_info(v1::GetServerInfoRequest {}).await.expect("is answered");
    for token in [None, Some("nonsense")] {
        call(&served.channel, "/andante.v1.AccessService/ListTokens", token).await.expect("is answered");
    }
    served.stop().await;
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn the_first_operators_token_is_its_owners_alone() {
    use std::os::unix::fs::PermissionsExt as _;
    let (served, _) = guarded().await;
    let file = served.dir.path().join(OPERATOR_TOKEN_FILE);
    assert_eq!(std::fs::metadata(&file).expect("is there").permissions().mode() & 0o777, 0o600);
    let token = operator(served.dir.path());
    call(&served.channel, "/andante.v1.AccessService/ListTokens", Some(&token)).await.expect("may do everything");
    served.stop().await;
}

/// A channel behind TLS to a server with one of these authorities.
fn tls_channel(served: &Served, name: &'static str, authorities_pem: &str) -> Channel {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authorities_pem.as_bytes()) {
        roots.add(certificate.expect("PEM")).expect("an authority");
    }
    let provider = andante_cluster::security::provider();
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let mut config = config;
    config.alpn_protocols = vec![b"h2".to_vec()];
    let connector = TlsConnector::from(Arc::new(config));
    let address = served.grpc;
    let name = ServerName::try_from(name).expect("a name");
    Endpoint::from_static("http://localhost").connect_timeout(TIMEOUT).connect_with_connector_lazy(tower::service_fn(
        move |_: Uri| {
            let connector = connector.clone();
            let name = name.clone();
            async move {
                let tls = connector.connect(name, TcpStream::connect(address).await?).await?;
                Ok::<_, std::io::Error>(TokioIo::new(tls))
            }
        },
    ))
}

/// This test runs on real time, because it tests TLS on real sockets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_from_files_is_shown_to_clients() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let made = rcgen::generate_simple_self_signed(["scores.example".to_owned()]).expect("a certificate");
    let certificate = dir.path().join("cert.pem");
    let key = dir.path().join("key.pem");
    std::fs::write(&certificate, made.cert.pem()).expect("writes");
    std::fs::write(&key, made.signing_key.serialize_pem()).expect("writes");
    let source = CertificateSource::Files { certificate, key };
    let served = Served::start_as(Setup { auth: true, certificate: Some(source), ..Setup::on_real_time() }).await;
    works_over_tls(&served, "scores.example", &made.cert.pem()).await;
    served.stop().await;
}

/// This test runs on real time, because it tests TLS on real sockets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_clusters_own_authority_vouches_for_its_nodes() {
    let source = CertificateSource::Authority { names: vec!["scores.example".to_owned()] };
    let served = Served::start_as(Setup { auth: true, certificate: Some(source), ..Setup::on_real_time() }).await;
    let authority = served.node.access().authority_pem().expect("an authority");
    for name in ["scores.example", "localhost", "127.0.0.1", "andante"] {
        works_over_tls(&served, name, &authority).await;
    }
    let operator = operator(served.dir.path());
    let mut client = AccessServiceClient::new(tls_channel(&served, "localhost", &authority));
    let told = client.get_authority(with(&operator, v1::GetAuthorityRequest {})).await.expect("is told");
    assert_eq!(told.into_inner().certificate_pem, authority);
    let made = client.create_join_token(with(&operator, v1::CreateJoinTokenRequest { ttl_ms: 0 })).await;
    let made = made.expect("is made").into_inner();
    assert!(andante_cluster::security::JoinToken::parse(&made.join_token).is_ok());
    assert!(made.expires_ms > SystemClock::default().now_ms());
    drop(client);
    served.stop().await;
}

/// Scores over TLS with a token; neither without TLS, nor under another name or authority.
async fn works_over_tls(served: &Served, name: &'static str, authority_pem: &str) {
    let channel = tls_channel(served, name, authority_pem);
    let operator = operator(served.dir.path());
    call(&channel, "/andante.v1.ServerService/GetServerInfo", Some(&operator)).await.expect("is answered");
    assert_eq!(why(call(&channel, "/andante.v1.SlateService/BuildSlate", None).await).0, Code::Unauthenticated);

    let other = rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate").cert.pem();
    let broken = [
        tls_channel(served, name, &other),
        tls_channel(served, "elsewhere.example", authority_pem),
        served.channel.clone(),
    ];
    for channel in broken {
        let request = with(&operator, v1::GetServerInfoRequest {});
        let mut client = v1::server_service_client::ServerServiceClient::new(channel);
        let failed = tokio::time::timeout(TIMEOUT, client.get_server_info(request)).await.expect("fails soon");
        assert!(failed.is_err());
    }
}

/// This test runs on real time, because it tests TLS on real sockets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn those_who_never_finish_a_handshake_hold_up_nobody() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let certificate = dir.path().join("cert.pem");
    let key = dir.path().join("key.pem");
    std::fs::write(&certificate, made.cert.pem()).expect("writes");
    std::fs::write(&key, made.signing_key.serialize_pem()).expect("writes");
    let source = CertificateSource::Files { certificate, key };
    let served = Served::start_as(Setup { auth: true, certificate: Some(source), ..Setup::on_real_time() }).await;
    let mut silent = Vec::new();
    for _ in 0..8 {
        silent.push(TcpStream::connect(served.grpc).await.expect("connects"));
    }
    let channel = tls_channel(&served, "localhost", &made.cert.pem());
    let token = operator(served.dir.path());
    let asked = call(&channel, "/andante.v1.ServerService/GetServerInfo", Some(&token));
    tokio::time::timeout(Duration::from_secs(8), asked).await.expect("at once").expect("is answered");
    drop(silent);
    drop(channel);
    served.stop().await;
}

async fn report(served: &Served, token: &[u8]) -> OutcomeStatus {
    let event = v1::OutcomeEvent {
        last: false,
        token: token.to_vec(),
        kind: OutcomeKind::Stream as i32,
        stream_ms: 45_000,
        new_listener: false,
    };
    let answer = served
        .outcome()
        .report(v1::ReportRequest { events: vec![event], ..Default::default() })
        .await
        .expect("is answered");
    answer.into_inner().results[0].status()
}

/// The id of the key that minted a token.
fn key_of(token: &[u8]) -> u8 {
    token[1]
}

#[tokio::test(start_paused = true)]
async fn delivery_tokens_outlive_the_rotation_of_their_key_but_not_its_end() {
    let clock = Arc::new(MovedClock::<VirtualClock>::default());
    let settings = Settings { tick_ms: 20, ..Settings::default() };
    let overlap_ms = settings.cluster().token_key_overlap_ms();
    let late_window_ms = settings.cluster().with_safe_defaults().late_window_ms;
    let served = Served::start_as(Setup { settings, clock: clock.clone(), ..Setup::default() }).await;
    let flight = v1::CampaignSpec { end_ms: clock.now_ms() + 24 * HOUR_MS, ..spec("c1") };
    served.create(flight).await;
    let before = served.place("track-c1").await;
    let repeated = served.place("track-c1").await;
    assert_eq!(key_of(&before.token), 1);

    let mut access = AccessServiceClient::new(served.channel.clone());
    let rotation = access.rotate_token_keys(v1::RotateTokenKeysRequest::default()).await.expect("rotates").into_inner();
    assert_eq!((rotation.current, rotation.next), (1, 2));
    let again = access.rotate_token_keys(v1::RotateTokenKeysRequest::default()).await.expect("is told").into_inner();
    assert_eq!(again, rotation, "one rotation at a time");
    assert_eq!(key_of(&served.place("track-c1").await.token), 1, "the next key is published first");

    clock.pass(andante_base::settings::KEY_LEAD_MS);
    let minted = async {
        loop {
            let placement = served.place("track-c1").await;
            if key_of(&placement.token) == 2 {
                return placement;
            }
        }
    };
    let after = tokio::time::timeout(TIMEOUT, minted).await.expect("the new key mints");
    assert_eq!(report(&served, &before.token).await, OutcomeStatus::Billed);
    assert_eq!(report(&served, &after.token).await, OutcomeStatus::Billed);
    assert_eq!(report(&served, &before.token).await, OutcomeStatus::Duplicate);

    clock.pass(overlap_ms + late_window_ms);
    let dropped = async {
        while report(&served, &repeated.token).await != OutcomeStatus::InvalidToken {
            wait_a_moment().await;
        }
    };
    tokio::time::timeout(TIMEOUT, dropped).await.expect("the old key is dropped");
    served.stop().await;
}

/// Asks a node of the trio for a placement until it mints with a key.
async fn place_with(trio: &Trio, i: usize, key: u8) -> v1::Placement {
    let placed = async {
        loop {
            let placement = trio.place(i, "c1").await;
            if key_of(&placement.token) == key {
                return placement;
            }
            wait_a_moment().await;
        }
    };
    tokio::time::timeout(trio::WAIT_MAX, placed).await.expect("the key mints")
}

#[tokio::test(start_paused = true)]
async fn a_rotation_reaches_every_node_also_one_that_was_away_and_loses_no_token() {
    let clock = Arc::new(MovedClock::<VirtualClock>::default());
    let settings = Settings { tick_ms: 20, ..Settings::default() };
    let mut trio = Trio::with_clock(2, settings, clock.clone()).await;
    // Their allowances outlive the rotation.
    let lasting =
        proto::Spec { hold_ms: 600_000, end_ms: clock.now_ms() + HOUR_MS, ..andante_testkit::campaign::spec("c1") };
    trio.node(0).campaigns().create("create", lasting, trio.deadline()).await.expect("creates");
    let settle = async |trio: &Trio, i: usize, token: &[u8]| {
        let answered = async {
            loop {
                // The event is certainly not applied: on a busy machine a shard has no leader for a moment.
                match trio.node(i).router().report(&streamed(token), trio.deadline()).await[0].status() {
                    OutcomeStatus::Unavailable => wait_a_moment().await,
                    status => return status,
                }
            }
        };
        tokio::time::timeout(trio::WAIT_MAX, answered).await.expect("the shard answers")
    };
    let present = 0;
    let away = NODES - 1;
    // Two tokens of each node, one for each of the others to settle.
    let mut before = Vec::new();
    for i in 0..NODES {
        before.extend([place_with(&trio, i, 1).await.token, place_with(&trio, i, 1).await.token]);
    }
    trio.crash(away).await;
    let rotation = trio.node(present).rotate_token_keys(trio.deadline()).await.expect("rotates");
    assert_eq!((rotation.current, rotation.next), (1, 2));
    clock.pass(andante_base::settings::KEY_LEAD_MS);
    let mut after = Vec::new();
    for i in trio.running() {
        after.extend([place_with(&trio, i, 2).await.token, place_with(&trio, i, 2).await.token]);
    }
    trio.run(away).await;
    trio.until("the node that was away is back", |trio| trio.node(away).ready().is_ok()).await;
    after.push(place_with(&trio, away, 2).await.token);
    for (n, token) in before.iter().chain(&after).enumerate() {
        assert_eq!(settle(&trio, (away + n) % NODES, token).await, OutcomeStatus::Billed, "token {n}");
        assert_eq!(settle(&trio, (away + n + 1) % NODES, token).await, OutcomeStatus::Duplicate, "token {n}");
    }
}

#[tokio::test(start_paused = true)]
async fn token_keys_rotate_by_themselves_when_they_are_due() {
    let clock = Arc::new(MovedClock::<VirtualClock>::default());
    let settings = Settings { tick_ms: 20, ..Settings::default() };
    let rotation_ms = settings.token_key_rotation_ms;
    let served = Served::start_as(Setup { settings, clock: clock.clone(), ..Setup::default() }).await;
    let mut directory = served.node.host().directory();
    let revision = |directory: &Directory| directory.settings["token_keys"].revision;
    for pass_ms in [rotation_ms, andante_base::settings::KEY_LEAD_MS] {
        let before = revision(&directory.borrow());
        clock.pass(pass_ms);
        let stepped = directory.wait_for(|directory| revision(directory) != before);
        tokio::time::timeout(TIMEOUT, stepped).await.expect("a step is taken").expect("the node runs");
    }
    served.create(v1::CampaignSpec { end_ms: clock.now_ms() + HOUR_MS, ..spec("c1") }).await;
    let minted = async {
        while key_of(&served.place("track-c1").await.token) != 2 {
            wait_a_moment().await;
        }
    };
    tokio::time::timeout(TIMEOUT, minted).await.expect("the new key mints");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn what_is_asked_of_access_tokens_is_checked_by_field() {
    let (served, _) = guarded().await;
    let operator = operator(served.dir.path());
    let create = async |request| {
        let mut client = AccessServiceClient::new(served.channel.clone());
        served::fields(client.create_token(with(&operator, request)).await)
    };
    let score = v1::Role::Score as i32;
    let ok = v1::CreateTokenRequest {
        name: "a".into(),
        roles: vec![score],
        ttl_ms: 0,
        owners: Vec::new(),
        all_owners: false,
    };
    assert_eq!(create(v1::CreateTokenRequest { name: "A B".into(), ..ok.clone() }).await, ["name"]);
    assert_eq!(create(v1::CreateTokenRequest { roles: vec![], ..ok.clone() }).await, ["roles"]);
    assert_eq!(create(v1::CreateTokenRequest { roles: vec![score, 0], ..ok.clone() }).await, ["roles[1]"]);
    for role in [v1::Role::Reader, v1::Role::Campaign] {
        let unbound = v1::CreateTokenRequest { roles: vec![role.into()], ..ok.clone() };
        assert_eq!(create(unbound.clone()).await, ["owners"]);
        let both = v1::CreateTokenRequest { owners: vec!["label".into()], all_owners: true, ..unbound };
        assert_eq!(create(both).await, ["all_owners"]);
    }
    assert_eq!(create(v1::CreateTokenRequest { ttl_ms: 1, ..ok.clone() }).await, ["ttl_ms"]);
    let mut client = AccessServiceClient::new(served.channel.clone());
    let join = client.create_join_token(with(&operator, v1::CreateJoinTokenRequest { ttl_ms: 1 })).await;
    assert_eq!(served::fields(join), ["ttl_ms"]);
    let revoke = client.revoke_token(with(&operator, v1::RevokeTokenRequest { id: "x".into() })).await;
    assert_eq!(served::fields(revoke), ["id"]);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn tokens_made_at_the_same_time_are_all_kept() {
    let (served, _) = guarded().await;
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let access = served.node.access();
    let made = (0..12).map(|i| {
        let new =
            NewToken { name: format!("t{i}"), roles: Roles::from_iter([Role::Score]), ttl_ms: 0, owners: Vec::new() };
        access.create(new, served.node.now_ms(), deadline)
    });
    for made in futures::future::join_all(made).await {
        made.expect("is made");
    }
    assert_eq!(access.list().len(), 13);
    served.stop().await;
}

/// A command's exit code, its result, and its report of a failure.
#[derive(Debug)]
struct Said {
    exit: i32,
    result: String,
    failure: String,
}

impl Said {
    fn result(&self) -> Value {
        serde_json::from_str(&self.result).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }

    fn failure(&self) -> Value {
        let failure: Value = serde_json::from_str(&self.failure).unwrap_or_else(|e| panic!("{e}: {self:?}"));
        failure["error"].clone()
    }
}

/// Runs `andante access` against a node.
fn access(addr: &str, token: Option<&str>, args: &[&str]) -> Said {
    let mut command = Command::new(env!("CARGO_BIN_EXE_andante"));
    command.arg("access").args(args).env("ANDANTE_ADDR", addr).env_remove("ANDANTE_TOKEN");
    if let Some(token) = token {
        command.env("ANDANTE_TOKEN", token);
    }
    let output = command.output().expect("runs");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
    let exit = output.status.code().expect("it ends by itself");
    Said { exit, result: text(output.stdout), failure: text(output.stderr) }
}

/// This test runs on real time, because the real program calls the node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn access_is_administered_from_a_shell() {
    let served = Served::start_as(Setup { auth: true, ..Setup::on_real_time() }).await;
    let addr = served.grpc.to_string();
    let operator = operator(served.dir.path());
    let run = |args: &[&str]| {
        let said = access(&addr, Some(&operator), args);
        assert_eq!(said.exit, 0, "{args:?}: {said:?}");
        said
    };
    let made = run(&["token", "create", "radio", "--role", "score,outcome", "--ttl", "90d", "--json"]).result();
    assert!(AccessToken::parse(made["token"].as_str().expect("a token")).is_ok());
    assert_eq!(made["access_token"]["roles"], serde_json::json!(["score", "outcome"]));
    // For people: the token alone, so that it can be caught, and a warning beside it.
    let plain = run(&["token", "create", "web", "--role", "campaign", "--all-owners"]);
    assert!(AccessToken::parse(plain.result.trim_end()).is_ok(), "one line, the token");
    assert!(plain.failure.contains("cannot be shown again"), "{}", plain.failure);

    let listed = run(&["token", "list", "--json"]).result();
    let names: Vec<_> =
        listed["access_tokens"].as_array().expect("a list").iter().map(|token| &token["name"]).collect();
    assert_eq!(names, ["first-operator", "radio", "web"]);
    let table = run(&["token", "list"]).result;
    assert!(names.iter().all(|name| table.contains(name.as_str().expect("text"))), "{table}");
    let id = made["access_token"]["id"].as_str().expect("an id");
    let revoked = run(&["token", "revoke", id, "--json"]).result();
    assert_eq!(revoked["revoked"]["name"], "radio");
    let token = made["token"].as_str();
    assert_eq!(access(&addr, token, &["token", "list", "--json"]).failure()["reason"], reason::UNAUTHENTICATED);

    let join = run(&["join-token", "--ttl", "30m", "--json"]).result();
    let join_token = join["join_token"].as_str().expect("a join token");
    assert!(andante_cluster::security::JoinToken::parse(join_token).is_ok());
    assert!(run(&["ca"]).result.starts_with("-----BEGIN CERTIFICATE-----"));
    let rotation = run(&["rotate-keys", "--json"]).result();
    assert_eq!((&rotation["current"], &rotation["next"]), (&Value::from(1), &Value::from(2)));
    served.stop().await;
}

/// This test runs on real time, because the real program calls the node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shell_gets_the_authority_before_it_trusts_it_but_only_if_the_fingerprint_is_right() {
    let source = CertificateSource::Authority { names: vec![] };
    let setup = Setup { auth: true, certificate: Some(source.clone()), ..Setup::on_real_time() };
    let served = Served::start_as(setup).await;
    let addr = served.grpc.to_string();
    let logged = served.node.server_tls(source, &Env::production()).await.expect("a certificate").fingerprint();
    let authority = served.node.access().authority_pem().expect("an authority");

    let untrusted = access(&addr, None, &["token", "list"]);
    assert!(untrusted.exit == 5 && untrusted.failure.contains("andante access ca"), "{untrusted:?}");
    let asked = access(&addr, None, &["ca"]);
    assert!(asked.exit == 2 && asked.failure.contains(&format!("--fingerprint {logged}")), "{asked:?}");
    let other = access(&addr, None, &["ca", "--fingerprint", &logged.to_lowercase()]);
    assert!(other.exit == 4 && other.failure.contains(&logged), "{other:?}");
    assert!(asked.result.is_empty() && other.result.is_empty(), "the certificate is not given");

    // No token is needed, and none is sent.
    let told = access(&addr, Some("nonsense"), &["ca", "--fingerprint", &logged]);
    assert_eq!((told.exit, &told.result), (0, &authority), "{told:?}");
    let file = served.dir.path().join("ca.pem");
    std::fs::write(&file, &told.result).expect("writes");
    let trusting = ["--ca", file.to_str().expect("text"), "--json"];
    let told = access(&addr, Some(&operator(served.dir.path())), &[&["ca"][..], &trusting].concat()).result();
    assert_eq!((&told["certificate_pem"], &told["fingerprint"]), (&Value::from(authority), &Value::from(logged)));
    served.stop().await;
}

/// This test runs on real time, because the real program calls the node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flag_wins_over_a_variable_also_if_it_is_another_one() {
    let served = Served::start_as(Setup { auth: true, ..Setup::on_real_time() }).await;
    let addr = served.grpc.to_string();
    let file = served.dir.path().join(OPERATOR_TOKEN_FILE);
    let file = file.to_str().expect("text");
    let said = access(&addr, Some("of-nobody"), &["token", "list", "--token-file", file]);
    assert_eq!(said.exit, 0, "{said:?}");
    let both = access(&addr, None, &["token", "list", "--token-file", file, "--token", "of-nobody"]);
    assert_eq!(both.exit, 2, "{both:?}");
    served.stop().await;
}

/// This test runs on real time, because the real program calls the node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_tells_a_reader_that_it_may_not_change_campaigns() {
    let served = Served::start_as(Setup { auth: true, ..Setup::on_real_time() }).await;
    let addr = served.grpc.to_string();
    let operator = operator(served.dir.path());
    let made =
        access(&addr, Some(&operator), &["token", "create", "audit", "--role", "reader,feed,reversal", "--all-owners"]);
    let mut pause = Command::new(env!("CARGO_BIN_EXE_andante"));
    pause.args(["campaign", "pause", "a", "b", "--dry-run", "--addr", &addr, "--token", made.result.trim_end()]);
    let output = pause.output().expect("runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(4) && said.contains("the role campaign"), "{output:?}");
    served.stop().await;
}

/// This test runs on real time, because the real program calls the node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_access_refuses_is_told_to_the_shell_with_field_limit_and_exit_code() {
    let clock = Arc::new(MovedClock::<SystemClock>::default());
    let served = Served::start_as(Setup { auth: true, clock: clock.clone(), ..Setup::on_real_time() }).await;
    let addr = served.grpc.to_string();
    let operator = operator(served.dir.path());
    let score = make(&served, "score", &[Role::Score], 0).await.token;
    let expired = make(&served, "expired", &[Role::Operator], 60_000).await.token;
    clock.pass(60_000);
    let unknown = AccessToken::generate(&SystemRng).reveal();
    let operator = operator.as_str();
    let listed = served.node.access().list().len();

    let list: &[&str] = &["token", "list"];
    for (token, exit, reason, message) in [
        (Some(score.as_str()), 4, reason::ROLE_NEEDED, "seller"),
        (Some(expired.as_str()), 4, reason::UNAUTHENTICATED, "expired"),
        (Some(unknown.as_str()), 4, reason::UNAUTHENTICATED, "access token"),
        (Some("nonsense"), 4, reason::UNAUTHENTICATED, "access token"),
        (None, 4, reason::UNAUTHENTICATED, "access token"),
    ] {
        let text = access(&addr, token, list);
        assert_eq!(text.exit, exit, "{text:?}");
        assert!(text.failure.starts_with("error: ") && text.failure.contains(message), "{text:?}");
        let json = access(&addr, token, &[list, &["--json"]].concat());
        let failure = json.failure();
        assert_eq!((json.exit, &failure["exit_code"]), (exit, &Value::from(exit)));
        assert_eq!(failure["reason"], reason);
        for said in [text, json] {
            assert!(said.result.is_empty(), "{said:?}");
            assert!(token.is_none_or(|token| !said.failure.contains(token)), "the token is told: {said:?}");
        }
    }

    let long = "n".repeat(41);
    let cases: [(&[&str], i32, &str, &str); 8] = [
        (&["token", "create", "A B", "--role", "score"], 4, "name", "1 to 40 lower case letters"),
        (&["token", "create", "", "--role", "score"], 4, "name", "1 to 40 lower case letters"),
        (&["token", "create", &long, "--role", "score"], 4, "name", "1 to 40 lower case letters"),
        (&["token", "create", "a", "--role", "score", "--ttl", "1s"], 4, "ttl_ms", "from 1 minute to "),
        (&["token", "create", "a", "--role", "score", "--ttl", "99999d"], 4, "ttl_ms", "from 1 minute to "),
        (&["join-token", "--ttl", "8d"], 4, "ttl_ms", "from 1 minute to 7 days"),
        (&["token", "revoke", "x"], 4, "id", "16 hexadecimal digits"),
        (&["token", "revoke", "00000000000000AB"], 4, "id", "16 hexadecimal digits"),
    ];
    for (args, exit, field, limit) in cases {
        let text = access(&addr, Some(operator), args);
        // People read the option and the unit that they typed. Scripts get the field in milliseconds.
        let (name, shown) = if field == "ttl_ms" { ("--ttl", "from 1 minute to ") } else { (field, limit) };
        let lines = text.failure.lines().any(|line| line.trim_start().starts_with(name) && line.contains(shown));
        assert!(text.exit == exit && lines, "{args:?}: {text:?}");
        let json = access(&addr, Some(operator), &[args, &["--json"]].concat());
        let violation = &json.failure()["violations"][0];
        assert_eq!((json.exit, violation["field"].as_str()), (exit, Some(field)), "{args:?}");
        assert!(violation["description"].as_str().is_some_and(|why| why.contains(limit)), "{args:?}: {json:?}");
    }

    let nobody = access(&addr, Some(operator), &["token", "revoke", "00000000000000ab", "--json"]);
    assert_eq!((nobody.exit, nobody.failure()["reason"].as_str()), (3, Some(reason::NOT_FOUND)));
    let tokens = served.node.access().list();
    let first = tokens.iter().find(|token| token.name == "first-operator").expect("is there");
    let last = access(&addr, Some(operator), &["token", "revoke", &format!("{:016x}", first.id), "--json"]);
    assert_eq!((last.exit, last.failure()["reason"].as_str()), (4, Some(reason::LAST_OPERATOR)));
    for usage in [&["token", "create", "a"][..], &["token", "create", "a", "--role", "nobody"], &["token"]] {
        assert_eq!(access(&addr, Some(operator), usage).exit, 2, "{usage:?}");
    }
    assert_eq!(served.node.access().list().len(), listed, "nothing was changed");
    served.stop().await;
    assert_eq!(access(&addr, Some(operator), list).exit, 5, "nobody answers");
}
