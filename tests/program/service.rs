//! A node as a service: what it tells systemd, what it does on signals, and how it joins without a valid join token.

use std::os::unix::net::UnixDatagram;

use andante_api::v1::{GetServerInfoRequest, ScoreRequest, ScoreResponse, server_service_client::ServerServiceClient};
use andante_cluster::security::JoinToken;
use andante_server::access::OPERATOR_TOKEN_FILE;
use andante_testkit::cluster::{Cluster, PATIENCE, Setup, until};
use futures::{StreamExt as _, stream};
use tokio::{runtime::Runtime, sync::oneshot};
use tonic::{Request, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");

#[test]
fn systemd_is_told_when_a_node_is_ready_and_when_it_stops_and_its_hangup_changes_nothing() {
    let mut cluster = Cluster::stopped(Setup::new(ANDANTE, 1, 2));
    let path = cluster.dir().join("notify");
    let systemd = UnixDatagram::bind(&path).expect("a socket");
    systemd.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let notification = || {
        let mut message = [0; 256];
        let length = systemd.recv(&mut message).expect("a message");
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    cluster.members[0].env.push(("NOTIFY_SOCKET", path.into()));
    cluster.run(0);
    assert_eq!(notification(), "READY=1\n");

    let node = &cluster.members[0];
    until("the node to log SIGHUP", || {
        node.signal("HUP");
        node.logged().contains("SIGHUP").then_some(())
    });
    cluster.until_ready(0);
    cluster.members[0].signal("TERM");
    assert_eq!(notification(), "STOPPING=1\n");
    assert!(cluster.until_ended(0).success());
}

#[test]
fn a_second_signal_ends_a_node_that_waits_for_an_open_request() {
    // The node would wait for the request longer than the test waits for the node.
    let drain = format!("drain_ms={}", 2 * PATIENCE.as_millis());
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 1, 2).with_args(&["--set", &drain]));
    let node = &mut cluster.members[0];
    let runtime = Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let endpoint = Channel::from_shared(format!("http://{}", node.grpc)).expect("an address");
        let channel = endpoint.connect().await.expect("a connection");
        let (opened, is_open) = oneshot::channel();
        // The request's message never comes.
        let body = stream::once(async { opened.send(()) }).flat_map(|_| stream::pending::<ScoreRequest>());
        let mut client = Grpc::new(channel.clone());
        tokio::spawn(async move {
            client.ready().await.expect("a connection");
            let path = "/andante.v1.ScoreService/Score".parse().expect("a path");
            client
                .client_streaming(Request::new(body), path, ProstCodec::<ScoreRequest, ScoreResponse>::default())
                .await
        });
        is_open.await.expect("the request is sent");
        // The node reads a connection in order, so it has the open request when it answers this one.
        ServerServiceClient::new(channel).get_server_info(GetServerInfoRequest {}).await.expect("an answer");
    });
    // Signals in quick succession count as one, so the test sends them until the node ends.
    let status = until("the node to end", || {
        node.signal("TERM");
        node.try_ended()
    });
    assert!(status.success() && node.logged().contains("at once"), "{status}");
}

#[test]
fn a_node_without_a_valid_join_token_gets_one_with_an_operators_token() {
    const SECURE: [&str; 4] = ["--tls", "on", "--auth", "on"];
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 1, 2));
    let ca = cluster.dir().join("ca.pem");
    std::fs::write(&ca, cluster.command(0, &["access", "ca"]).stdout).expect("the folder can be written");
    let token = String::from_utf8(cluster.command(0, &["access", "join-token"]).stdout).expect("text");
    // The cluster does not know this secret, just as it no longer knows that of an expired token.
    let mut token = JoinToken::parse(&token).expect("a join token");
    token.secret[0] ^= 1;
    assert!(cluster.terminate(0).success());
    cluster.members[0].args = SECURE.map(str::to_owned).into();
    cluster.restart(0);

    let (peer, token) = (cluster.members[0].peer.to_string(), token.encode());
    let args = [&["--join", &peer, "--join-token", &token][..], &SECURE].concat();
    let [refused, admitted] = [(); 2].map(|()| {
        let i = cluster.add();
        cluster.members[i].args = args.iter().map(ToString::to_string).collect();
        i
    });
    cluster.run(refused);
    assert!(!cluster.until_ended(refused).success());
    assert!(cluster.members[refused].logged().contains("join token"));

    let operator = cluster.members[0].data_dir.join(OPERATOR_TOKEN_FILE);
    cluster.members[admitted].env =
        vec![("ANDANTE_TOKEN_FILE", operator.clone().into()), ("ANDANTE_CA", ca.clone().into())];
    cluster.restart(admitted);
    let credentials = ["--ca", ca.to_str().expect("text"), "--token-file", operator.to_str().expect("text")];
    let nodes = cluster.json(0, &[&["cluster", "nodes"][..], &credentials].concat());
    assert_eq!(nodes[1]["address"], cluster.members[admitted].peer.to_string(), "{nodes}");
}
