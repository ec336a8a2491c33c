//! Compares one node with a gRPC server that does no work. That server reads the same requests, and always answers with
//! replies that were recorded from the node.

use std::{net::SocketAddr, path::Path, process::Command, time::Duration};

use andante_api::v1::{
    BuildSlateRequest, BuildSlateResponse, FinishSlateRequest, FinishSlateResponse, GetScoresRequest,
    GetScoresResponse,
    slate_service_server::{SlateService, SlateServiceServer},
};
use prost::Message as _;
use tokio::runtime::Runtime;
use tonic::{Request, Response, Status, transport::Server};

use super::{
    Args,
    cluster::until,
    figures::Row,
    process::Process,
    scores::{AWAKE_AFTER, FLOWS, REQUESTS, Scored, recommended, requests, slate, start_cluster},
};

/// A server that sends the same replies to everybody.
#[derive(Clone, prost::Message)]
struct Echo {
    #[prost(message, required, tag = "1")]
    scores: GetScoresResponse,
    #[prost(message, required, tag = "2")]
    built: BuildSlateResponse,
}

#[async_trait::async_trait]
impl SlateService for Echo {
    async fn build_slate(&self, _: Request<BuildSlateRequest>) -> Result<Response<BuildSlateResponse>, Status> {
        Ok(Response::new(self.built.clone()))
    }

    async fn get_scores(&self, _: Request<GetScoresRequest>) -> Result<Response<GetScoresResponse>, Status> {
        Ok(Response::new(self.scores.clone()))
    }

    async fn finish_slate(&self, _: Request<FinishSlateRequest>) -> Result<Response<FinishSlateResponse>, Status> {
        Ok(Response::new(FinishSlateResponse { slate: Some(self.built.clone()) }))
    }
}

/// Serves the replies in a file until the process is killed.
pub(crate) async fn serve(replies: &Path, addr: SocketAddr) -> anyhow::Result<()> {
    let echo = Echo::decode(&*std::fs::read(replies)?)?;
    Ok(Server::builder().add_service(SlateServiceServer::new(echo)).serve(addr).await?)
}

pub(crate) fn compare(args: &Args, runtime: &Runtime) -> anyhow::Result<Vec<Row>> {
    let cluster = start_cluster(1);
    let mut node = runtime.block_on(Scored::with_campaigns(&cluster, &recommended()))?;
    let mut rows = Vec::new();
    let requests = requests(&recommended(), REQUESTS);
    for (place, (name, flow)) in FLOWS.into_iter().enumerate() {
        node.flow = flow;
        let length = Duration::from_secs(args.seconds.into());
        // The first requests only tell the node that there is traffic.
        runtime.block_on(node.measure(&requests, args.clients, AWAKE_AFTER))?;
        let scores = runtime.block_on(node.scores(&requests[0]))?;
        let mut built = BuildSlateResponse::default();
        for request in requests.iter() {
            built = runtime.block_on(slate(flow, node.channels[0].clone(), request.clone()))?;
            if built.placements().count() == 1 {
                break;
            }
        }
        let file = cluster.dir().join(format!("replies-{place}"));
        std::fs::write(&file, Echo { scores, built }.encode_to_vec())?;
        let addr = SocketAddr::from(([127, 0, 2, 1 + place as u8], 7400));
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--reply").arg(&file).args(["--addr", &addr.to_string()]);
        let process = Process::start(&mut command)?;
        until("the server to listen", || std::net::TcpStream::connect(addr).ok());
        let echo = Scored { flow, ..Scored::new(&[addr.to_string()], vec![process.id()])? };
        runtime.block_on(echo.check(&requests))?;
        let mut row = Row::new(format!("one node beside a bare gRPC server, {name}"));
        for _ in 0..args.rounds {
            let ours = runtime.block_on(node.measure(&requests, args.clients, length))?;
            runtime.block_on(node.check(&requests))?;
            let theirs = runtime.block_on(echo.measure(&requests, args.clients, length))?;
            row.add(ours, theirs);
        }
        rows.push(row);
    }
    Ok(rows)
}
