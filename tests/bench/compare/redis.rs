//! Placements beside a script in Redis that does the same: it looks the campaigns of the candidates up, scores them,
//! and takes a token from each winner. Redis is one process, counts no cap and writes nothing to its disk.
//! The script needs one call, as a finished slate does, while scores need a second call for the proposal.

use std::{
    net::Ipv4Addr,
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

use andante_api::v1::BuildSlateRequest;
use andante_tools::load::Flow;
use anyhow::ensure;
use redis::{Client, Script, Value, aio::MultiplexedConnection};
use tokio::runtime::Runtime;

use super::{
    Args,
    cluster::until,
    figures::{Figure, Row},
    process::Process,
    scores::{AWAKE_AFTER, FLOWS, REQUESTS, Scored, load, mix, recommended, requests, start_cluster},
};

const CONNECTIONS: usize = 4;
/// The script places as many tracks as Andante's default limits allow.
const PLACEMENTS: usize = 1;
const ADDRESS: (Ipv4Addr, u16) = (Ipv4Addr::new(127, 0, 3, 1), 6379);

/// A process of Redis with the campaigns.
struct Redis {
    connections: Vec<MultiplexedConnection>,
    script: Arc<Script>,
    process: Process,
}

impl Redis {
    fn start(runtime: &Runtime) -> anyhow::Result<Self> {
        let (ip, port) = ADDRESS;
        let mut command = Command::new("redis-server");
        command.args(["--bind", &ip.to_string(), "--port", &port.to_string(), "--save", "", "--appendonly", "no"]);
        let process = Process::start(command.stdout(Stdio::null()))?;
        let mut redis =
            Self { connections: Vec::new(), script: Arc::new(Script::new(include_str!("score.lua"))), process };
        until("Redis to listen", || std::net::TcpStream::connect(ADDRESS).ok());
        runtime.block_on(redis.fill())?;
        Ok(redis)
    }

    async fn fill(&mut self) -> anyhow::Result<()> {
        let (ip, port) = ADDRESS;
        let client = Client::open(format!("redis://{ip}:{port}"))?;
        for _ in 0..CONNECTIONS {
            self.connections.push(client.get_multiplexed_async_connection().await?);
        }
        let mut pipe = redis::pipe();
        for spec in mix(Flow::Slate).specs(0) {
            for track in &spec.track_ids {
                pipe.cmd("HSET").arg("tracks").arg(track).arg(&spec.name).ignore();
            }
            let campaign = [("mu", "0.5"), ("value", "1.5"), ("price", "0.002"), ("tokens", "1000000000")];
            pipe.cmd("HSET").arg(&spec.name).arg(&campaign).ignore();
        }
        pipe.query_async::<()>(&mut self.connections[0]).await?;
        let reply = score(&self.script, self.connections[0].clone(), &recommended().request(0)).await?;
        let Value::Array(parts) = &reply else { anyhow::bail!("{reply:?}") };
        ensure!(matches!(&parts[1], Value::Array(placed) if placed.len() == PLACEMENTS), "{reply:?}");
        Ok(())
    }

    async fn measure(
        &self,
        requests: &Arc<[BuildSlateRequest]>,
        clients: usize,
        length: Duration,
    ) -> anyhow::Result<Figure> {
        let connections = self.connections.clone();
        let script = self.script.clone();
        let requests = requests.clone();
        let call = move |client: usize, number: u64| {
            let script = script.clone();
            let connection = connections[client % CONNECTIONS].clone();
            let requests = requests.clone();
            async move { score(&script, connection, &requests[number as usize % requests.len()]).await.map(drop) }
        };
        load(clients, length, &[self.process.id()], call).await
    }
}

async fn score(
    script: &Script,
    mut connection: MultiplexedConnection,
    request: &BuildSlateRequest,
) -> anyhow::Result<Value> {
    let mut call = script.prepare_invoke();
    call.arg(PLACEMENTS);
    for (track_id, relevance) in request.track_ids.iter().zip(&request.relevances) {
        call.arg(track_id).arg(relevance);
    }
    Ok(call.invoke_async(&mut connection).await?)
}

pub(crate) fn compare(args: &Args, runtime: &Runtime) -> anyhow::Result<Vec<Row>> {
    let requests = requests(&recommended(), REQUESTS);
    let length = Duration::from_secs(args.seconds.into());
    let mut rows = Vec::new();
    for nodes in [1, 3] {
        let cluster = start_cluster(nodes);
        let mut scored = runtime.block_on(Scored::with_campaigns(&cluster, &recommended()))?;
        let redis = Redis::start(runtime)?;
        runtime.block_on(scored.measure(&requests, args.clients, AWAKE_AFTER))?;
        let mut of_flows = FLOWS.map(|(name, _)| Row::new(format!("{nodes} of ours beside one Redis, {name}")));
        for _ in 0..args.rounds {
            let theirs = runtime.block_on(redis.measure(&requests, args.clients, length))?;
            for (row, (_, flow)) in of_flows.iter_mut().zip(FLOWS) {
                scored.flow = flow;
                row.add(runtime.block_on(scored.measure(&requests, args.clients, length))?, theirs);
                runtime.block_on(scored.check(&requests))?;
            }
        }
        rows.extend(of_flows);
    }
    Ok(rows)
}
