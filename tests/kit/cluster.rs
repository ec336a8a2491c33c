//! Clusters of real processes on this machine, with mutual TLS between the nodes.

use std::{
    ffi::OsString,
    fs::OpenOptions,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Output, Stdio},
    time::Duration,
};

use andante_api::v1::{
    ClusterHealth, GetClusterStatusRequest, GetClusterStatusResponse, cluster_service_client::ClusterServiceClient,
};
use serde_json::Value;
use tonic::transport::Channel;

pub use crate::until::{WAIT_MAX, until};
use crate::{
    inject::{show, signal},
    machine::Permit,
    ports::Ports,
};

/// The timeout of one request for a node's readiness, metrics or status.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The lines of each log that are shown when a test fails.
const TAIL_LINES: usize = 30;
/// A replica that lacks at most this many entries counts as in sync with a busy leader.
const IN_SYNC_LAG_ENTRIES: u64 = 200;

/// How a cluster is set up.
#[derive(Debug, Clone)]
pub struct Setup {
    /// The program of the nodes and of client commands.
    pub binary: PathBuf,
    pub nodes: usize,
    pub shards: u32,
    /// Further arguments of every node.
    pub args: Vec<String>,
    /// Further arguments of single nodes, by position.
    pub args_of: Vec<Vec<String>>,
    /// An archive whose folder `data` becomes the first node's data directory.
    pub archive: Option<PathBuf>,
    /// Whether the clusters of other tests must not run beside this one.
    pub alone: bool,
}

impl Setup {
    /// A cluster of this program, without further arguments.
    pub fn new(binary: impl Into<PathBuf>, nodes: usize, shards: u32) -> Self {
        Self {
            binary: binary.into(),
            nodes,
            shards,
            args: Vec::new(),
            args_of: Vec::new(),
            archive: None,
            alone: false,
        }
    }

    /// Adds arguments for every node.
    #[must_use]
    pub fn with_args(mut self, args: &[&str]) -> Self {
        self.args.extend(args.iter().map(ToString::to_string));
        self
    }
}

/// One node, across all its starts. A change of a public field applies from the next start on.
#[derive(Debug)]
pub struct Member {
    pub binary: PathBuf,
    /// Further arguments of `andante node`.
    pub args: Vec<String>,
    /// Further environment variables.
    pub env: Vec<(&'static str, OsString)>,
    /// A command that takes the program as its last argument and passes its own process id on, such as `strace -D`.
    pub wrapper: Vec<String>,
    pub data_dir: PathBuf,
    /// The address for clients.
    pub grpc: SocketAddr,
    /// The address of the metrics and probes.
    pub http: SocketAddr,
    /// The address for the other nodes.
    pub peer: SocketAddr,
    /// The node's three ports, followed by spare ones.
    pub ports: Ports,
    log: PathBuf,
    child: Option<Child>,
}

impl Member {
    /// Whether `/readyz` reports that the node is ready.
    pub fn ready(&self) -> bool {
        self.get("/readyz").is_some_and(|response| response.starts_with("HTTP/1.1 200"))
    }

    /// The node's response to an HTTP GET, including the head.
    pub fn get(&self, path: &str) -> Option<String> {
        get(self.http, path)
    }

    /// Like [`Member::get`], for a page of the console.
    pub fn page(&self, path: &str) -> Option<String> {
        get(self.grpc, path)
    }

    /// The value of a metric. `name` includes the labels, if the metric has any.
    pub fn metric(&self, name: &str) -> Option<f64> {
        let text = self.get("/metrics")?;
        let line = text.lines().find(|line| line.split(' ').next() == Some(name))?;
        line.rsplit(' ').next()?.parse().ok()
    }

    /// The cluster's status as this node reports it over plain gRPC, or `None` if the node does not answer.
    pub fn status(&self) -> Option<GetClusterStatusResponse> {
        let uri = format!("http://{}", self.grpc);
        let call = async {
            let mut client = ClusterServiceClient::new(Channel::from_shared(uri).ok()?.connect().await.ok()?);
            let mut request = tonic::Request::new(GetClusterStatusRequest::default());
            request.set_timeout(REQUEST_TIMEOUT);
            Some(client.get_cluster_status(request).await.ok()?.into_inner())
        };
        let run = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, call).await.ok()? })
        };
        // The caller may be an asynchronous test, whose thread must not run a second runtime.
        std::thread::scope(|scope| scope.spawn(run).join().expect("the call does not panic"))
    }

    /// The id of the node's process, while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Sends a signal, such as `HUP`, to the node's process.
    pub fn signal(&self, name: &str) {
        signal(self.pid().expect("the node runs"), name);
    }

    /// The exit status, if the node has ended since its last start. The node can then be started again.
    pub fn try_ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut().expect("the node was started").try_wait().expect("it is our child")?;
        self.child = None;
        Some(status)
    }

    /// Everything that the node has logged, across all its starts.
    pub fn logged(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// The last lines that the node has logged.
    pub fn tail(&self) -> String {
        let text = self.logged();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }
}

/// The nodes of one cluster. Dropping it kills them and removes their data.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes, by position.
    pub members: Vec<Member>,
    setup: Setup,
    /// The peer address and the token with which nodes join the first one.
    join: Option<(SocketAddr, String)>,
    dir: tempfile::TempDir,
    _permit: Permit,
}

impl Cluster {
    /// Starts a node that forms a cluster and the others that join it, and waits until all are ready.
    pub fn start(setup: Setup) -> Self {
        let mut cluster = Self::stopped(setup);
        cluster.run(0);
        cluster.until_ready(0);
        if cluster.members.len() > 1 {
            let token = cluster.json(0, &["access", "join-token"]);
            let token = token["join_token"].as_str().expect("a join token").to_owned();
            cluster.join = Some((cluster.members[0].peer, token));
        }
        (1..cluster.members.len()).for_each(|i| cluster.run(i));
        (1..cluster.members.len()).for_each(|i| cluster.until_ready(i));
        cluster
    }

    /// Prepares the nodes without starting them.
    pub fn stopped(setup: Setup) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let permit = Permit::acquire(setup.nodes, setup.alone);
        let mut cluster = Self { members: Vec::new(), setup, join: None, dir, _permit: permit };
        for _ in 0..cluster.setup.nodes {
            cluster.add();
        }
        if let Some(archive) = &cluster.setup.archive {
            let tar = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(cluster.dir()).status();
            assert!(tar.is_ok_and(|status| status.success()), "{} cannot be unpacked", archive.display());
            std::fs::rename(cluster.dir().join("data"), &cluster.members[0].data_dir).expect("the archive has data");
        }
        cluster
    }

    /// Prepares one more node without starting it, and returns its position. If the cluster was started with several
    /// nodes, the new one joins them.
    pub fn add(&mut self) -> usize {
        let i = self.members.len();
        let ports = Ports::reserve();
        self.members.push(Member {
            binary: self.setup.binary.clone(),
            args: [&self.setup.args[..], self.setup.args_of.get(i).map_or(&[], Vec::as_slice)].concat(),
            env: Vec::new(),
            wrapper: Vec::new(),
            data_dir: self.dir.path().join(format!("node-{i}")),
            grpc: ports.address(0),
            http: ports.address(1),
            peer: ports.address(2),
            log: self.dir.path().join(format!("node-{i}.log")),
            child: None,
            ports,
        });
        i
    }

    /// A folder that lives as long as the cluster.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The nodes' addresses for clients.
    pub fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| member.grpc.to_string()).collect()
    }

    /// Starts a node and returns without waiting until it is ready.
    pub fn run(&mut self, i: usize) {
        let member = &mut self.members[i];
        assert!(member.child.is_none(), "node {i} is already running");
        let log = OpenOptions::new().create(true).append(true).open(&member.log).expect("the log can be written");
        let mut words = member.wrapper.iter().map(OsString::from).chain([member.binary.clone().into()]);
        let mut command = Command::new(words.next().expect("a program"));
        command.args(words);
        command.args(["node", "--shards", &self.setup.shards.to_string(), "--log-format", "json", "--data-dir"]);
        command.arg(&member.data_dir);
        for (flag, addr) in [("--grpc", member.grpc), ("--http", member.http), ("--peer", member.peer)] {
            command.args([flag, &addr.to_string()]);
        }
        if let Some((seed, token)) = &self.join
            && i > 0
        {
            command.args(["--join", &seed.to_string()]).env("ANDANTE_JOIN_TOKEN", token);
        }
        // The variable is meant for the tests, and a node would warn that it is no setting.
        command.env_remove("ANDANTE_PROGRAM");
        command.args(&member.args).envs(member.env.iter().cloned()).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("a second handle")).stderr(log);
        member.child = Some(command.spawn().unwrap_or_else(|e| panic!("{}: {e}", command.get_program().display())));
    }

    /// Waits until a node is ready.
    pub fn until_ready(&mut self, i: usize) {
        if let Err(status) = self.until_ready_or_ended(i) {
            panic!("node {i} ended with {status} instead of becoming ready");
        }
    }

    /// Waits until a node is ready.
    ///
    /// # Errors
    /// The exit status, if the node ends first.
    pub fn until_ready_or_ended(&mut self, i: usize) -> Result<(), ExitStatus> {
        let member = &mut self.members[i];
        until(&format!("node {i} to become ready"), || match member.try_ended() {
            Some(status) => Some(Err(status)),
            None => member.ready().then_some(Ok(())),
        })
    }

    /// Starts a stopped node and waits until it is ready.
    pub fn restart(&mut self, i: usize) {
        self.run(i);
        self.until_ready(i);
    }

    /// Ends a node as `kill -9` does.
    pub fn kill(&mut self, i: usize) {
        let mut child = self.members[i].child.take().expect("the node runs");
        child.kill().expect("it can be killed");
        child.wait().expect("it ends");
    }

    /// Stops a node gracefully with SIGTERM, and waits until it has ended.
    pub fn terminate(&mut self, i: usize) -> ExitStatus {
        self.members[i].signal("TERM");
        self.until_ended(i)
    }

    /// Waits until a node has ended.
    pub fn until_ended(&mut self, i: usize) -> ExitStatus {
        until(&format!("node {i} to end"), || self.members[i].try_ended())
    }

    /// Runs a client command against a node. The command must succeed.
    #[track_caller]
    pub fn command(&self, i: usize, args: &[&str]) -> Output {
        let output = self.try_command(i, args);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{args:?}: {}: {printed}", output.status);
        output
    }

    /// Runs a client command with `--json` and returns its result. The command must succeed.
    #[track_caller]
    pub fn json(&self, i: usize, args: &[&str]) -> Value {
        serde_json::from_slice(&self.command(i, &[args, &["--json"]].concat()).stdout).expect("JSON")
    }

    /// Runs a client command against a node.
    pub fn try_command(&self, i: usize, args: &[&str]) -> Output {
        let addr = self.members[i].grpc.to_string();
        let run = Command::new(&self.setup.binary).args(args).env("ANDANTE_ADDR", addr).output();
        run.unwrap_or_else(|e| panic!("{}: {e}", self.setup.binary.display()))
    }

    /// Waits until the status that the first running node reports satisfies a condition, and returns that status.
    #[track_caller]
    pub fn until_status(
        &self,
        what: &str,
        mut holds: impl FnMut(&GetClusterStatusResponse) -> bool,
    ) -> GetClusterStatusResponse {
        let member = self.members.iter().find(|member| member.child.is_some()).expect("a node runs");
        until(what, || member.status().filter(&mut holds))
    }

    /// Waits until every node answers and every shard has all its replicas.
    #[track_caller]
    pub fn until_healthy(&self) -> GetClusterStatusResponse {
        self.until_status("the cluster to be healthy", |status| status.health() == ClusterHealth::Healthy)
    }

    /// Waits until the cluster is healthy and every shard has its preferred leader. Until then, the cluster transfers
    /// leaderships by itself.
    #[track_caller]
    pub fn until_balanced(&self) -> GetClusterStatusResponse {
        self.until_status("the preferred nodes to lead", |status| {
            status.health() == ClusterHealth::Healthy
                && status.shards.iter().all(|shard| shard.target.first() == Some(&shard.leader))
        })
    }

    /// The id of the node at a position.
    pub fn node_id(&self, status: &GetClusterStatusResponse, i: usize) -> u64 {
        let address = self.members[i].peer.to_string();
        status.nodes.iter().find(|node| node.address == address).expect("the node is in the cluster").node_id
    }

    /// The position of the node with an id.
    pub fn position(&self, status: &GetClusterStatusResponse, node_id: u64) -> usize {
        let node = status.nodes.iter().find(|node| node.node_id == node_id).expect("the node is in the cluster");
        self.members.iter().position(|member| member.peer.to_string() == node.address).expect("one of ours")
    }

    /// Whether all replicas of a node are in sync with their leaders, as the first node reports it.
    pub fn is_in_step(&self, i: usize) -> bool {
        let Some(status) = self.members[0].status() else { return false };
        let id = self.node_id(&status, i);
        status.shards.iter().all(|shard| {
            let replica = shard.replicas.iter().find(|replica| replica.node_id == id);
            replica.is_some_and(|replica| replica.follows && replica.lag_entries <= IN_SYNC_LAG_ENTRIES)
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for (i, member) in self.members.iter_mut().enumerate() {
            if let Some(mut child) = member.child.take() {
                // Both calls fail if the node has already ended.
                let _ = child.kill();
                let _ = child.wait();
            }
            if std::thread::panicking() {
                show(format!("the log of node {i} ends with\n{}", member.tail()));
            }
        }
    }
}

/// Copies a node's data directory, and replaces an earlier copy.
pub fn copy_dir(from: &Path, to: &Path) {
    if to.exists() {
        std::fs::remove_dir_all(to).expect("the earlier copy can be removed");
    }
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.is_ok_and(|status| status.success()), "{} cannot be copied", from.display());
}

fn get(address: SocketAddr, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT).ok()?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT)).ok()?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n").as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    Some(response)
}
