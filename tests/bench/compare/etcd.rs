//! Settles beside etcd's puts: three nodes each, with TLS between them, every write on the disks of a majority before
//! it is answered, and the same gRPC stack on the clients' side. One per call, and 100 per call.

use std::{
    net::{Ipv4Addr, SocketAddr},
    process::{Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use tokio::runtime::Runtime;
use tonic::{Request, client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};
use tonic_prost::ProstCodec;

use super::{
    Args,
    cluster::{Cluster, Setup, until},
    figures::{Figure, Row},
    process::Process,
    scores::{connect, load},
    settles::Settled,
};

/// Bytes of a value put: about what one settled outcome takes in a log.
const VALUE_BYTES: usize = 128;

/// The few messages of etcd's API that are needed, by their field numbers.
mod api {
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Put {
        #[prost(bytes = "vec", tag = "1")]
        pub(super) key: Vec<u8>,
        #[prost(bytes = "vec", tag = "2")]
        pub(super) value: Vec<u8>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Operation {
        #[prost(message, optional, tag = "2")]
        pub(super) put: Option<Put>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Transaction {
        #[prost(message, repeated, tag = "2")]
        pub(super) success: Vec<Operation>,
    }

    /// The benchmark reads nothing of it.
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Answer {}
}

/// Three processes of etcd.
struct Etcd {
    channels: Vec<Channel>,
    processes: Vec<Process>,
    _dir: tempfile::TempDir,
}

impl Etcd {
    fn start() -> anyhow::Result<Self> {
        let ip = |i: usize| Ipv4Addr::new(127, 0, 1, 1 + i as u8);
        let peer = |i: usize| format!("https://{}:2380", ip(i));
        let members: Vec<String> = (0..3).map(|i| format!("n{i}={}", peer(i))).collect();
        let mut etcd = Self { channels: Vec::new(), processes: Vec::new(), _dir: tempfile::tempdir()? };
        let addresses = [0, 1, 2].map(|i| SocketAddr::from((ip(i), 2379)));
        for (i, address) in addresses.iter().enumerate() {
            let client = format!("http://{address}");
            let mut command = Command::new("etcd");
            command
                .args(["--name", &format!("n{i}"), "--initial-cluster", &members.join(","), "--peer-auto-tls"])
                .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
                .args(["--listen-peer-urls", &peer(i), "--initial-advertise-peer-urls", &peer(i)])
                .arg("--data-dir")
                .arg(etcd._dir.path().join(format!("n{i}")))
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            etcd.processes.push(Process::start(&mut command)?);
        }
        for address in addresses {
            until("etcd to listen", || std::net::TcpStream::connect(address).ok());
        }
        etcd.channels = connect(&addresses.map(|address| address.to_string()))?;
        Ok(etcd)
    }

    /// Measures puts per second, with `batch` puts in each call.
    async fn measure(&self, batch: usize, clients: usize, length: Duration) -> anyhow::Result<Figure> {
        /// Counts across rounds, so that no key is put twice.
        static KEYS: AtomicUsize = AtomicUsize::new(0);
        let pids: Vec<u32> = self.processes.iter().map(Process::id).collect();
        let channels = self.channels.clone();
        let call = move |client: usize, _| {
            let mut client = Grpc::new(channels[client % channels.len()].clone());
            async move {
                let first = KEYS.fetch_add(batch, Ordering::Relaxed);
                let put = |key: usize| api::Put { key: key.to_string().into(), value: vec![7; VALUE_BYTES] };
                client.ready().await?;
                if batch == 1 {
                    let path = PathAndQuery::from_static("/etcdserverpb.KV/Put");
                    let codec = ProstCodec::<api::Put, api::Answer>::default();
                    client.unary(Request::new(put(first)), path, codec).await?;
                } else {
                    let path = PathAndQuery::from_static("/etcdserverpb.KV/Txn");
                    let codec = ProstCodec::<api::Transaction, api::Answer>::default();
                    let success = (first..first + batch).map(|key| api::Operation { put: Some(put(key)) }).collect();
                    client.unary(Request::new(api::Transaction { success }), path, codec).await?;
                }
                Ok(())
            }
        };
        Ok(load(clients, length, &pids, call).await?.times(batch))
    }
}

pub(crate) fn compare(args: &Args, runtime: &Runtime) -> anyhow::Result<Vec<Row>> {
    // Outcomes of one shard share log entries, and etcd has one log: with more shards there are more entries to write.
    let cluster = Cluster::start(Setup::new(andante_testkit::optimised_program(), 3, 3));
    cluster.until_healthy();
    let settled = runtime.block_on(Settled::new(&cluster))?;
    let etcd = Etcd::start()?;
    let length = Duration::from_secs(args.seconds.into());
    let mut rows = Vec::new();
    // More than a cluster settles on two cores.
    for (batch, tokens_per_s) in [(1, 60_000), (100, 800_000)] {
        let tokens = tokens_per_s * (length + super::scores::WARM_UP).as_secs() as usize;
        let mut row = Row::new(format!("settles beside etcd's puts, {batch} per call"));
        for _ in 0..args.rounds {
            let ours = runtime.block_on(settled.measure(batch, tokens, args.clients, length))?;
            let theirs = runtime.block_on(etcd.measure(batch, args.clients, length))?;
            row.add(ours, theirs);
        }
        rows.push(row);
    }
    Ok(rows)
}
