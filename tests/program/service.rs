//! A node as a service: what it tells systemd, and what it does on signals.

use std::os::unix::net::UnixDatagram;

use andante_api::v1::{
    BuildSlateRequest, BuildSlateResponse, GetServerInfoRequest, server_service_client::ServerServiceClient,
};
use andante_testkit::cluster::{Cluster, Setup, WAIT_MAX, until};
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
    systemd.set_read_timeout(Some(WAIT_MAX)).expect("a timeout");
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
    let drain = format!("drain_ms={}", 2 * WAIT_MAX.as_millis());
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 1, 2).with_args(&["--set", &drain]));
    let node = &mut cluster.members[0];
    let runtime = Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let endpoint = Channel::from_shared(format!("http://{}", node.grpc)).expect("an address");
        let channel = endpoint.connect().await.expect("a connection");
        let (opened, is_open) = oneshot::channel();
        // The request's message never comes.
        let body = stream::once(async { opened.send(()) }).flat_map(|_| stream::pending::<BuildSlateRequest>());
        let mut client = Grpc::new(channel.clone());
        tokio::spawn(async move {
            client.ready().await.expect("a connection");
            let path = "/andante.v1.SlateService/BuildSlate".parse().expect("a path");
            client
                .client_streaming(
                    Request::new(body),
                    path,
                    ProstCodec::<BuildSlateRequest, BuildSlateResponse>::default(),
                )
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
