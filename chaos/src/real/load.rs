//! The load of a run, in either flow.

use std::{sync::Arc, time::Duration};

use andante_client::{Client, ClientConfig};
use andante_tools::verify::{
    Findings, MeteredClient,
    workload::{Play, Shape, Workload},
};

use super::{
    recommended::Recommended,
    setup::{SHARDS, Setup},
};

const OLDER: Shape = Shape { shards: SHARDS, workers: 3, pause: Duration::from_millis(150), uses_slots: false };

pub(super) enum Load {
    Recommended(Arc<Recommended>),
    Older(Arc<Workload>),
}

impl Load {
    /// Creates the campaigns and starts the load. `config` has the addresses of all nodes, in their order.
    pub(super) async fn start(setup: &Setup, config: ClientConfig) -> anyhow::Result<Self> {
        Ok(match setup.serve_only() {
            Some(node) => Self::Recommended(Box::pin(Recommended::start(config, node, setup.settle)).await?),
            None => Self::Older(Workload::start(Client::production(config)?, OLDER).await?),
        })
    }

    /// Ends the load, and waits for the requests in flight.
    pub(super) async fn stop(&self) {
        match self {
            Self::Recommended(load) => load.stop().await,
            Self::Older(load) => load.stop().await,
        }
    }

    /// Compares the cluster with what it has acknowledged. Fails if the cluster does not answer.
    pub(super) async fn audit(&self, auditor: &mut MeteredClient) -> anyhow::Result<Findings> {
        match self {
            Self::Recommended(load) => Box::pin(load.audit(auditor)).await,
            Self::Older(load) => Ok(load.audit(auditor).await?.0),
        }
    }

    /// The requests of the client that has all addresses.
    pub(super) fn take_plays(&self) -> Vec<Play> {
        match self {
            Self::Recommended(load) => load.take_plays(),
            Self::Older(load) => load.take_plays(),
        }
    }

    /// The number of acknowledged billings.
    pub(super) fn billed(&self) -> u64 {
        match self {
            Self::Recommended(load) => load.billed(),
            Self::Older(load) => load.billed(),
        }
    }
}
