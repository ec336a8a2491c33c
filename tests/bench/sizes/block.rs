//! How long nodes still make offers for a track after its block was asked for.

use std::time::{Duration, Instant};

use andante_api::v1::{BlockTrackRequest, Candidate, ScoreRequest};
use andante_client::{Client, ClientConfig};
use anyhow::ensure;
use futures::future::try_join_all;

use super::{
    Column,
    cluster::{Cluster, Setup},
    end_ms,
    live::{ms, options},
};

const BLOCKS: usize = 10;
/// The time for which the nodes are watched after each block.
const WATCHED: Duration = Duration::from_millis(1_500);

pub(crate) async fn measure(size: usize) -> anyhow::Result<Column> {
    let cluster = Cluster::start(Setup::new(andante_testkit::optimised_program(), 3, 16));
    cluster.until_balanced();
    let clients = cluster.addresses().into_iter().map(|address| Client::production(ClientConfig::new([address])));
    let clients: Vec<Client> = clients.collect::<Result<_, _>>()?;
    let mix = options(&cluster.addresses(), size, 1, Duration::ZERO).mix;
    let specs = mix.specs(end_ms());
    let tracks: Vec<String> = specs.iter().take(BLOCKS).map(|spec| spec.track_ids[0].clone()).collect();
    ensure!(clients[0].import_campaigns(specs.into(), |_| {}).await?.failed == 0, "the import failed");
    let mut longest = Duration::ZERO;
    for (round, track_id) in tracks.into_iter().enumerate() {
        let candidates = vec![Candidate { track_id: track_id.clone(), relevance: 1.0 }];
        let request = ScoreRequest { candidates, offers: true, slots: 0, ..mix.request(0) };
        // The time of a node's last offer while it is watched.
        let last_offer = async |client: &Client| {
            let (begun, mut last) = (Instant::now(), None);
            while begun.elapsed() < WATCHED {
                if !client.score(request.clone()).await?.offers.is_empty() {
                    last = Some(begun.elapsed());
                }
            }
            anyhow::Ok(last)
        };
        let before = try_join_all(clients.iter().map(last_offer)).await?;
        ensure!(before.iter().all(|last| *last > Some(WATCHED / 2)), "a node makes no offers: {before:?}");
        let block = clients[round % clients.len()].block_track(BlockTrackRequest {
            track_id,
            reason: "test".into(),
            owner: String::new(),
        });
        let (blocked, after) = tokio::join!(block, try_join_all(clients.iter().map(last_offer)));
        blocked?;
        longest = after?.into_iter().flatten().fold(longest, Duration::max);
    }
    Ok(vec![("last offer after a block, at worst", ms(longest.as_micros() as u64))])
}
