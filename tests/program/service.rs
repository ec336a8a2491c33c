//! A node as a service: what it tells systemd, what it does on signals, and how it returns after the loss of its disk.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    net::Ipv4Addr,
    os::unix::net::UnixDatagram,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use andante_api::v1::{ScoreRequest, ScoreResponse};
use andante_cluster::security::JoinToken;
use andante_server::access::OPERATOR_TOKEN_FILE;
use serde_json::Value;
use tonic::{Request, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

use andante_testkit::cluster::{Cluster, PATIENCE, Setup, until};

/// A node with a folder of its own, killed when dropped.
struct Service {
    process: Child,
    /// What it says of itself once it runs; null if it did not start.
    running: Value,
    dir: tempfile::TempDir,
}

impl Service {
    /// Starts a node with an address of its own: all of 127/8 is this machine.
    fn start(host: u8, args: &[&str], environment: &[(&str, &Path)]) -> Self {
        let [.., high, low] = std::process::id().to_be_bytes();
        let ip = Ipv4Addr::new(127, host, high, low.max(1));
        let dir = tempfile::tempdir().expect("a temporary folder");
        let mut process = Command::new(env!("CARGO_BIN_EXE_andante"))
            .args(["node", "--json", "--shards", "2", "--data-dir"])
            .arg(dir.path().join("data"))
            .args([format!("--grpc={ip}:7400"), format!("--http={ip}:7401"), format!("--peer={ip}:7402")])
            .args(args)
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(dir.path().join("log")).expect("a file"))
            .spawn()
            .expect("starts");
        let mut line = String::new();
        BufReader::new(process.stdout.take().expect("is piped")).read_line(&mut line).expect("is text");
        Self { process, running: serde_json::from_str(&line).unwrap_or_default(), dir }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).expect("readable")
    }

    fn signal(&self, name: &str) {
        let pid = self.process.id().to_string();
        let sent = Command::new("sh").args(["-c", "kill -$0 $1", name, &pid]).status();
        assert!(sent.is_ok_and(|status| status.success()), "{name} can't be sent");
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn systemd_is_told_when_a_node_is_ready_and_when_it_stops_and_its_hangup_changes_nothing() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let path = dir.path().join("notify");
    let systemd = UnixDatagram::bind(&path).expect("binds");
    systemd.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let told = || {
        let mut message = [0; 256];
        let length = systemd.recv(&mut message).expect("a message");
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    let mut node = Service::start(96, &[], &[("NOTIFY_SOCKET", &path)]);
    assert_eq!(told(), "READY=1\n", "{}", node.log());

    until("the node to answer SIGHUP", || {
        node.signal("HUP");
        node.log().contains("SIGHUP changes nothing").then_some(())
    });
    assert!(node.process.try_wait().expect("is our child").is_none(), "{}", node.log());
    node.signal("TERM");
    assert_eq!(told(), "STOPPING=1\n", "{}", node.log());
    let status = until("the node to end", || node.process.try_wait().expect("is our child"));
    assert!(status.success(), "{status}: {}", node.log());
}

#[test]
fn a_second_signal_ends_a_node_that_waits_for_an_open_request() {
    // Longer than this test waits for anything.
    let drain = format!("drain_ms={}", 2 * PATIENCE.as_millis());
    let mut node = Service::start(97, &["--set", &drain], &[]);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let uri = node.running["grpc"].as_str().expect("it runs").to_owned();
    let mut client = runtime.block_on(async {
        let channel = Channel::from_shared(uri).expect("an address").connect().await.expect("connects");
        Grpc::new(channel)
    });
    runtime.spawn(async move {
        client.ready().await.expect("connects");
        // Its message never comes.
        let request = Request::new(futures::stream::pending::<ScoreRequest>());
        let path = "/andante.v1.ScoreService/Score".parse().expect("a path");
        client.client_streaming(request, path, ProstCodec::<ScoreRequest, ScoreResponse>::default()).await
    });
    // Signals that come close together are one.
    let status = until("the node to end", || {
        node.signal("TERM");
        node.process.try_wait().expect("is our child")
    });
    assert!(status.success() && node.log().contains("stopped at once"), "{status}: {}", node.log());
}

#[test]
fn a_node_whose_others_are_gone_stops_before_docker_kills_it() {
    let mut cluster = Cluster::start(Setup::new(env!("CARGO_BIN_EXE_andante"), 3, 2));
    cluster.until_healthy();
    cluster.kill(0);
    cluster.kill(1);
    let begun = Instant::now();
    assert!(cluster.terminate(2).success());
    assert!(begun.elapsed() < Duration::from_secs(10), "after {:?}", begun.elapsed());
}

#[test]
fn a_node_without_a_valid_join_token_gets_one_with_an_operators_token() {
    let mut cluster = Cluster::start(Setup::new(env!("CARGO_BIN_EXE_andante"), 1, 2));
    let ca = cluster.dir().join("ca.pem");
    std::fs::write(&ca, cluster.command(0, &["access", "ca"]).stdout).expect("writable");
    let token = String::from_utf8(cluster.command(0, &["access", "join-token"]).stdout).expect("text");
    // As after the token's end: the cluster knows its secret no more.
    let mut token = JoinToken::parse(&token).expect("a join token");
    token.secret[0] ^= 1;
    let token = token.encode();
    assert!(cluster.terminate(0).success());
    cluster.members[0].args = ["--tls", "on", "--auth", "on"].map(str::to_owned).into();
    cluster.run(0);
    cluster.until_ready(0);

    let peer = cluster.members[0].peer.to_string();
    let args = ["--join", &peer, "--join-token", &token, "--tls", "on", "--auth", "on"];
    let refused = Service::start(98, &args, &[]);
    assert!(refused.running.is_null() && refused.log().contains("create a new one"), "{}", refused.log());
    drop(refused);
    let operator = cluster.members[0].data_dir.join(OPERATOR_TOKEN_FILE);
    let joined = Service::start(98, &args, &[("ANDANTE_TOKEN_FILE", &operator), ("ANDANTE_CA", &ca)]);
    assert_eq!(joined.running["node_id"], 2, "{}", joined.log());
}
