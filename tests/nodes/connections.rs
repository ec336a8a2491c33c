//! Connections as clients of every language make them: their age, their limits, TLS or none, compression, reflection.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use andante_api::{reason, v1};
use andante_base::access::CertificateSource;
use andante_client::{Client, ClientConfig, Deadlines};
use andante_cluster::env::{CallerEnv, Incoming, Io, Network};
use andante_server::{
    handlers::{Listeners, ServeConfig, serve},
    node::{Node, NodeConfig},
};
use andante_testkit::served::{Served, Setup, TIMEOUT, score_request, spec, why};
use andante_virtual_time::{Pipes, caller_env, wait_a_moment};
use async_trait::async_trait;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::oneshot,
    time::timeout,
};
use tonic::{Code, Request, codec::CompressionEncoding::Gzip};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Counts the connections of a client.
#[derive(Default)]
struct Counted(AtomicUsize);

#[async_trait]
impl Network for Counted {
    async fn connect(&self, addr: &str) -> io::Result<Box<dyn Io>> {
        self.0.fetch_add(1, Ordering::SeqCst);
        Pipes.connect(addr).await
    }

    async fn listen(&self, addr: SocketAddr) -> io::Result<Box<dyn Incoming>> {
        Pipes.listen(addr).await
    }
}

#[tokio::test(start_paused = true)]
async fn old_connections_are_replaced_and_no_call_is_lost() {
    let env = Setup::default().env();
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let listeners = Listeners::bind(&env, any, any).await.expect("listens");
    let addr = listeners.grpc_addr().to_string();
    let dir = tempfile::tempdir().expect("a temporary folder");
    let node = Node::start(env.clone(), NodeConfig { shards: Some(1), ..NodeConfig::new(dir.path()) }).await;
    let node = Arc::new(node.expect("starts"));
    let config = ServeConfig { connection_age: Duration::from_millis(50), ..ServeConfig::plain(16, TIMEOUT) };
    let (stop, stopped) = oneshot::channel::<()>();
    let serving = tokio::spawn({
        let node = Arc::clone(&node);
        let stopped = async { drop(stopped.await) };
        async move { serve(node, &env, listeners, config, Box::pin(stopped)).await }
    });

    let network = Arc::new(Counted::default());
    let caller = CallerEnv { network: network.clone(), ..caller_env() };
    let client = Client::connect(caller, ClientConfig::new([addr])).expect("a valid configuration");
    let several = async {
        while network.0.load(Ordering::SeqCst) < 5 {
            client.server_info().await.expect("no call is lost");
        }
    };
    timeout(TIMEOUT, several).await.expect("connections become old");
    drop((client, stop));
    serving.await.expect("does not panic").expect("ends well");
    node.shutdown().await.expect("closes well");
}

#[tokio::test(start_paused = true)]
async fn beyond_the_limit_clients_take_turns_and_an_operator_is_told_and_can_pause_a_campaign() {
    let served = Served::start().await;
    served.create(spec("c1")).await;
    let connect = || Client::connect(caller_env(), ClientConfig::new([served.grpc.to_string()])).expect("is valid");
    let mut rankers = Vec::new();
    for _ in 0..24 {
        let ranker = connect();
        ranker.server_info().await.expect("every client gets its turn");
        rankers.push(ranker);
        assert!(served.node.metrics().grpc_connections.get() <= 20);
    }
    assert_eq!(served.node.metrics().grpc_connections_allowed.get(), 16);
    let status = connect().cluster_status().await.expect("answers");
    assert!(status.notes.iter().any(|note| note.text.contains("Raise max_connections")), "{:?}", status.notes);
    connect()
        .pause_campaign(v1::PauseCampaignRequest { name: "c1".into(), ..Default::default() })
        .await
        .expect("pauses");
    drop(rankers);
    served.stop().await;
}

/// A machine that is off: nobody refuses a connection.
struct Off;

#[async_trait]
impl Network for Off {
    async fn connect(&self, _addr: &str) -> io::Result<Box<dyn Io>> {
        std::future::pending().await
    }

    async fn listen(&self, _addr: SocketAddr) -> io::Result<Box<dyn Incoming>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[tokio::test(start_paused = true)]
async fn what_was_never_sent_is_never_of_unknown_fate() {
    let caller = CallerEnv { network: Arc::new(Off), ..caller_env() };
    let deadlines = Deadlines::each(TIMEOUT);
    let config = ClientConfig { deadlines, fail_fast: true, ..ClientConfig::new(["127.0.0.1:1"]) };
    let client = Client::connect(caller, config).expect("a valid configuration");
    let request = v1::CreateCampaignRequest { spec: Some(spec("c1")), ..Default::default() };
    let error = client.create_campaign(request).await.expect_err("nobody is there");
    assert!(!error.maybe_done() && error.to_string().contains("no connection within"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_stop_does_not_wait_for_those_who_say_nothing() {
    let served = Served::start().await;
    let silent = Pipes.connect(&served.grpc.to_string()).await.expect("connects");
    let mut hesitant = Pipes.connect(&served.grpc.to_string()).await.expect("connects");
    hesitant.write_all(&HTTP2_PREFACE[..5]).await.expect("writes");
    let open = served.node.metrics().grpc_connections.clone();
    let accepted = async {
        while open.get() < 2 {
            wait_a_moment().await;
        }
    };
    timeout(TIMEOUT, accepted).await.expect("both are accepted");
    // They would have ten seconds for their first bytes, and running requests have longer.
    timeout(Duration::from_secs(8), served.stop()).await.expect("stops at once");
    drop((silent, hesitant));
}

#[tokio::test(start_paused = true)]
async fn a_connection_for_monitoring_ends_with_its_answer() {
    let served = Served::start().await;
    let mut scraper = Pipes.connect(&served.http.to_string()).await.expect("connects");
    scraper.write_all(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n").await.expect("writes");
    let mut answer = String::new();
    timeout(TIMEOUT, scraper.read_to_string(&mut answer)).await.expect("ends").expect("reads");
    assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("ok\n"), "{answer}");
    served.stop().await;
}

/// A frame of HTTP/2 (RFC 9113, section 4.1).
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a short frame").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

#[tokio::test(start_paused = true)]
async fn calls_that_were_given_up_while_the_node_stood_still_break_no_connection() {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const GOAWAY: u8 = 7;
    const END_HEADERS: u8 = 4;
    const CANCEL: [u8; 4] = [0, 0, 0, 8];
    let served = Served::start().await;
    // POST, http, and a path (RFC 7541, appendix A).
    let path = b"/andante.v1.SlateService/BuildSlate";
    let head = [&[0x83, 0x86, 0x04, path.len() as u8][..], path].concat();
    // What waits in the socket of a node that goes on: calls with their ends, and a question.
    let mut waiting = [HTTP2_PREFACE, &frame(SETTINGS, 0, 0, &[])].concat();
    for stream in (0..500).map(|i| 2 * i + 1) {
        waiting.extend(frame(HEADERS, END_HEADERS, stream, &head));
        waiting.extend(frame(RESET, 0, stream, &CANCEL));
    }
    waiting.extend(frame(PING, 0, 0, b"go on?  "));
    let mut client = Pipes.connect(&served.grpc.to_string()).await.expect("connects");
    client.write_all(&waiting).await.expect("writes");
    let answered = async {
        loop {
            let mut head = [0; 9];
            client.read_exact(&mut head).await.expect("the connection lives");
            let mut payload = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
            client.read_exact(&mut payload).await.expect("a whole frame");
            match head[3] {
                GOAWAY => panic!("{}", String::from_utf8_lossy(&payload)),
                PING if payload == b"go on?  " => return,
                _ => {}
            }
        }
    };
    timeout(TIMEOUT, answered).await.expect("the node answers");
    drop(client);
    served.stop().await;
}

fn with_tls() -> Setup {
    Setup { certificate: Some(CertificateSource::Authority { names: vec![] }), ..Setup::on_real_time() }
}

/// What a campaign's creation fails with, long before its deadline.
async fn failure(served: &Served, ca_pem: Option<Vec<u8>>) -> String {
    let deadlines = Deadlines::each(2 * TIMEOUT);
    let config = ClientConfig { ca_pem, deadlines, ..ClientConfig::new([served.grpc.to_string()]) };
    let client = Client::production(config).expect("a valid configuration");
    let request = v1::CreateCampaignRequest { spec: Some(spec("c1")), ..Default::default() };
    let failed = timeout(TIMEOUT, client.create_campaign(request)).await.expect("fails at once");
    let error = failed.expect_err("fails");
    assert!(!error.maybe_done(), "it was surely not done: {error}");
    error.to_string()
}

/// This test runs on real time, because it tests TLS on real sockets.
#[tokio::test]
async fn when_only_one_side_uses_tls_the_client_learns_it_at_once() {
    let served = Served::start_as(with_tls()).await;
    let (code, reason) = why(served.server().get_server_info(v1::GetServerInfoRequest {}).await);
    assert_eq!((code, reason.as_str()), (Code::FailedPrecondition, reason::TLS_NEEDED), "any gRPC client");
    let text = failure(&served, None).await;
    assert!(text.contains("uses TLS") && text.contains("andante access ca"), "{text}");
    let stranger = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate").cert.pem();
    let text = failure(&served, Some(stranger.clone().into_bytes())).await;
    assert!(text.contains("certificate"), "{text}");
    served.stop().await;

    let served = Served::start_as(Setup::on_real_time()).await;
    let text = failure(&served, Some(stranger.into_bytes())).await;
    assert!(text.contains("does not use TLS") && text.contains("http://"), "{text}");
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn requests_may_be_compressed_and_are_answered_alike() {
    let served = Served::start().await;
    let request = || score_request("t");
    let mut accepting = served.slates().accept_compressed(Gzip);
    let plain = accepting.build_slate(request()).await.expect("is answered");
    assert_eq!(plain.metadata().get("grpc-encoding"), None, "only who compresses pays for it");
    let mut gzip = accepting.send_compressed(Gzip);
    let answer = gzip.build_slate(request()).await.expect("is understood");
    assert_eq!(answer.metadata().get("grpc-encoding").expect("is compressed"), "gzip");
    let mut health = HealthClient::new(served.channel.clone()).accept_compressed(Gzip).send_compressed(Gzip);
    let checked = health.check(HealthCheckRequest::default()).await.expect("all services understand it");
    assert_eq!(checked.metadata().get("grpc-encoding"), None, "clients that check by themselves can't read it");

    // A few KB on the wire.
    let bomb = v1::BuildSlateRequest { listener_id: "x".repeat(2 << 20), ..request() };
    let (code, reason) = why(gzip.build_slate(bomb).await);
    assert_eq!((code, reason.as_str()), (Code::ResourceExhausted, reason::MESSAGE_TOO_LARGE));

    let mut deflated = Request::new(request());
    deflated.metadata_mut().insert("grpc-encoding", "deflate".parse().expect("is ASCII"));
    let refused = served.slates().build_slate(deflated).await.expect_err("is refused");
    assert!(refused.code() == Code::Unimplemented && refused.message().contains("Use gzip"), "{refused}");
    assert_eq!(why::<()>(Err(refused)).1, reason::UNSUPPORTED);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn tools_that_know_only_the_first_version_of_reflection_get_the_services() {
    use tonic_reflection::pb::v1alpha::{
        ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
        server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
    };
    let served = Served::start().await;
    let message_request = Some(MessageRequest::ListServices(String::new()));
    let request = ServerReflectionRequest { message_request, ..Default::default() };
    let mut client = ServerReflectionClient::new(served.channel.clone());
    let mut answers = client.server_reflection_info(tokio_stream::once(request)).await.expect("answers").into_inner();
    let answer = answers.message().await.expect("answers").expect("an answer").message_response;
    let Some(MessageResponse::ListServicesResponse(list)) = answer else { panic!("{answer:?}") };
    assert!(list.service.iter().any(|service| service.name == "andante.v1.SlateService"), "{list:?}");
    let message_request = Some(MessageRequest::FileContainingSymbol("google.rpc.ErrorInfo".into()));
    let request = ServerReflectionRequest { message_request, ..Default::default() };
    answers = client.server_reflection_info(tokio_stream::once(request)).await.expect("answers").into_inner();
    let answer = answers.message().await.expect("knows the details of errors").expect("an answer").message_response;
    assert!(matches!(answer, Some(MessageResponse::FileDescriptorResponse(_))), "{answer:?}");
    drop(answers);
    served.stop().await;
}
