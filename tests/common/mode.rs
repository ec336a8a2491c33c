//! The program, the deadlines and the amount of load with which a scenario runs.

use std::{path::PathBuf, time::Duration};

use andante_client::{Client, ClientConfig, Deadlines};
use andante_testkit::{
    cluster::{Cluster, Setup},
    optimised_program,
};
use tokio::runtime::Runtime;

/// The conditions under which a scenario runs.
#[derive(Debug, Clone)]
pub(crate) struct Mode {
    pub(crate) program: PathBuf,
    pub(crate) shards: u32,
    /// The deadlines of the clients.
    pub(crate) deadlines: Deadlines,
    /// The workers of the load. Each has one request in flight.
    pub(crate) workers: usize,
    /// A worker's pause before each request.
    pub(crate) pause: Duration,
    /// The number of billings that make one phase of a scenario, such as the load between two restarts.
    pub(crate) phase_billings: u64,
    /// The interval of each shard's probes.
    pub(crate) probe_every: Duration,
}

impl Mode {
    /// The program that was just built, under a light load, with deadlines so long that speed does not matter.
    pub(crate) fn counted() -> Self {
        Self {
            program: env!("CARGO_BIN_EXE_andante").into(),
            shards: 4,
            // This is the longest deadline that a node accepts for a score.
            deadlines: Deadlines::each(Duration::from_secs(60)),
            workers: 2,
            pause: Duration::from_millis(100),
            phase_billings: 20,
            probe_every: Duration::from_millis(250),
        }
    }

    /// The optimised program, under as much load as it serves, with the client's default deadlines.
    pub(crate) fn timed() -> Self {
        Self {
            program: optimised_program(),
            shards: 12,
            deadlines: Deadlines::default(),
            workers: 8,
            pause: Duration::ZERO,
            phase_billings: 3_000,
            // At shorter intervals the probes fill two cores and cause the gaps that they measure.
            probe_every: Duration::from_millis(20),
        }
    }

    /// The setup of a cluster whose nodes expect the deadlines of this mode. A node refuses scores as overloaded when
    /// its queue takes half of the expected deadline.
    pub(crate) fn setup(&self, nodes: usize) -> Setup {
        let deadline = format!("settings.score_deadline_ms={}", self.deadlines.slate.as_millis());
        Setup::new(&self.program, nodes, self.shards).with_args(&["--set", &deadline])
    }

    /// Starts a cluster and waits until it is healthy.
    pub(crate) fn start(&self, nodes: usize) -> Cluster {
        let cluster = Cluster::start(self.setup(nodes));
        cluster.until_healthy();
        cluster
    }

    /// A client that knows all these addresses and runs on `runtime`.
    pub(crate) fn client(&self, runtime: &Runtime, addresses: Vec<String>) -> Client {
        let _context = runtime.enter();
        let config = ClientConfig { deadlines: self.deadlines, ..ClientConfig::new(addresses) };
        Client::production(config).expect("a valid configuration")
    }
}
