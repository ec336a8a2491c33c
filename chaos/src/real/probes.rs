//! Asks each node for scores on its own. A client with all addresses avoids a node that answers badly, and would hide
//! it.

use std::{ops::Range, time::Duration};

use andante_client::{Client, ClientConfig, ConfigError};
use andante_tools::verify::workload::{self, Play};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::verdict::Period;

const PAUSE: Duration = Duration::from_millis(500);
/// A probe asks for this many campaigns, so that it needs every shard.
const CAMPAIGNS: usize = 16;

/// One client for each node, and the results of their requests.
pub(super) struct Probes {
    clients: Vec<Client>,
    plays: Mutex<Vec<(usize, Play)>>,
}

impl Probes {
    pub(super) fn new(config: &ClientConfig) -> Result<Self, ConfigError> {
        let client =
            |address: &String| Client::production(ClientConfig { addresses: vec![address.clone()], ..config.clone() });
        Ok(Self { clients: config.addresses.iter().map(client).collect::<Result<_, _>>()?, plays: Mutex::default() })
    }

    /// Runs until it is dropped.
    pub(super) async fn run(&self) {
        join_all((0..self.clients.len()).map(|node| self.ask(node))).await;
    }

    /// Asks a node for one slate.
    pub(super) async fn score(&self, node: usize) -> Result<(), String> {
        // No boost moves these tracks into the slate, so a probe reserves no money.
        let mut request = workload::request(0..CAMPAIGNS);
        request.relevances[..CAMPAIGNS].fill(0.1);
        workload::place(&self.clients[node], &request).await.map(drop)
    }

    async fn ask(&self, node: usize) {
        loop {
            sleep(PAUSE).await;
            let begun = Instant::now();
            let result = self.score(node).await;
            let score_latency = result.is_ok().then(|| begun.elapsed());
            let failure = result.err().map(|why| format!("node {}: {why}", node + 1));
            let play = Play { begun, ended: Instant::now(), score_latency, billed: 0, empty: false, failure };
            self.plays.lock().push((node, play));
        }
    }

    /// Adds requests that somebody else has sent to one node.
    pub(super) fn add(&self, node: usize, plays: Vec<Play>) {
        self.plays.lock().extend(plays.into_iter().map(|play| (node, play)));
    }

    /// Drops the requests to a node that began in these times.
    pub(super) fn excuse(&self, node: usize, times: &[Range<Instant>]) {
        self.plays
            .lock()
            .retain(|(asked, play)| *asked != node || !times.iter().any(|time| time.contains(&play.begun)));
    }

    /// The requests, except those that began while a fault kept their node from serving.
    pub(super) fn into_plays(self, periods: &[Period]) -> impl Iterator<Item = Play> {
        let is_excused = |node, begun| {
            let periods = periods.iter().filter(|period| (period.begun..period.ended).contains(&begun));
            periods.flat_map(|period| &period.faults).any(|fault| fault.takes_out(node))
        };
        self.plays
            .into_inner()
            .into_iter()
            .filter(move |(node, play)| !is_excused(*node, play.begun))
            .map(|(_, play)| play)
    }
}
