//! One node beside the least that a gRPC server can do: it reads the same requests and sends a reply of the node.

use std::{net::SocketAddr, path::Path, process::Command, time::Duration};

use andante_api::v1::{
    ClaimRequest, ClaimResponse, ScoreRequest, ScoreResponse,
    score_service_server::{ScoreService, ScoreServiceServer},
};
use prost::Message as _;
use tokio::runtime::Runtime;
use tonic::{Request, Response, Status, transport::Server};

use super::{
    Args,
    cluster::{Cluster, Setup, until},
    figures::Row,
    process::Process,
    scores::{Scored, requests},
};

/// A server that sends the same reply to everybody.
struct Echo(ScoreResponse);

#[async_trait::async_trait]
impl ScoreService for Echo {
    async fn score(&self, _: Request<ScoreRequest>) -> Result<Response<ScoreResponse>, Status> {
        Ok(Response::new(self.0.clone()))
    }

    async fn claim(&self, _: Request<ClaimRequest>) -> Result<Response<ClaimResponse>, Status> {
        Err(Status::unimplemented("the bare server only scores"))
    }
}

/// Serves until the process is killed.
pub(crate) async fn serve(reply: &Path, addr: SocketAddr) -> anyhow::Result<()> {
    let reply = ScoreResponse::decode(&*std::fs::read(reply)?)?;
    Ok(Server::builder().add_service(ScoreServiceServer::new(Echo(reply))).serve(addr).await?)
}

pub(crate) fn compare(args: &Args, runtime: &Runtime) -> anyhow::Result<Vec<Row>> {
    let cluster = Cluster::start(Setup::new(andante_testkit::optimised_program(), 1, 16));
    let node = runtime.block_on(Scored::with_campaigns(&cluster))?;
    let mut rows = Vec::new();
    for (place, slots) in [0, 5].into_iter().enumerate() {
        let requests = requests(slots);
        // The first requests only tell the node that there is traffic.
        let length = Duration::from_secs(args.seconds.into());
        runtime.block_on(node.measure(&requests, args.clients, Duration::from_secs(1)))?;
        let reply = runtime.block_on(node.reply(&requests[0]))?;
        anyhow::ensure!(reply.placements.len() == slots as usize, "{} placements", reply.placements.len());
        let file = cluster.dir().join(format!("reply-{slots}"));
        std::fs::write(&file, reply.encode_to_vec())?;
        let addr = SocketAddr::from(([127, 0, 2, 1 + place as u8], 7400));
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--reply").arg(&file).args(["--addr", &addr.to_string()]);
        let process = Process::start(&mut command)?;
        until("the server to listen", || std::net::TcpStream::connect(addr).ok());
        let echo = Scored::new(&[addr.to_string()], vec![process.id()])?;
        let mut row = Row::new(format!("one node beside a bare gRPC server, {slots} placements"));
        for _ in 0..args.rounds {
            let ours = runtime.block_on(node.measure(&requests, args.clients, length))?;
            let theirs = runtime.block_on(echo.measure(&requests, args.clients, length))?;
            row.add(ours, theirs);
        }
        rows.push(row);
    }
    Ok(rows)
}
