//! A node whose latest data is lost takes its own place as a new node, on request.

use std::{collections::BTreeSet, io, iter, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::service::Routes;

use super::{join::join, stores::open_stores};
use crate::{
    NodeId,
    directory::{Operation, OperationKind},
    env::{Backoff, Env},
    fatal::FatalReason,
    host::{
        Host,
        begin::Begin,
        config::{HostConfig, MachineFactory},
        data_dir::{DataDir, joining_identity},
        error::StartError,
    },
    placement::plan::Goal,
    proto::NodeIdentity,
};

/// How long the start waits until the replacement of the former node has begun.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Waits between two tries: this node may not have heard from all others yet.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// Shards that are copied at once: they lack a replica meanwhile.
const MOVES_AT_ONCE: u32 = 8;
/// Time for one shard to be copied.
const STEP_TIMEOUT_MS: u64 = 3_600_000;

impl Host {
    /// See [`Host::start`].
    pub(in crate::host) async fn launch_or_take_over(
        env: Env,
        config: HostConfig,
        factory: MachineFactory,
        services: Routes,
    ) -> Result<Self, StartError> {
        let opened = Arc::new(Mutex::new(BTreeSet::new()));
        let recording: MachineFactory = Arc::new({
            let factory = factory.clone();
            let opened = opened.clone();
            move |shard| {
                opened.lock().insert(shard);
                factory(shard)
            }
        });
        let launched = Self::launch(env.clone(), config.clone(), recording, services.clone());
        let launched = Box::pin(launched).await;
        let former = match &launched {
            Err(StartError::Fatal(FatalReason::Superseded(by))) if config.take_over && !by.runs => Some(by.node_id),
            _ => None,
        };
        let Some(former) = former else { return launched };
        tracing::warn!(
            former,
            "the data here is an old copy, so this node joins as a new node and replaces the old one"
        );
        rejoin(&env, &config).await?;
        // The refused start has loaded the old copy into machines whose state their owner may still read. The new node
        // need not get the same shards, so that state would otherwise stay for good.
        for shard in std::mem::take(&mut *opened.lock()) {
            let emptied = factory(shard).restore(&mut iter::empty());
            emptied.map_err(|error| StartError::Io { what: "old data", source: io::Error::other(error) })?;
        }
        let host = Box::pin(Self::launch(env, config, factory, services)).await?;
        host.replace(former).await;
        Ok(host)
    }

    /// Has the shards of a former node rebuilt on others, this one included, and the node forgotten.
    async fn replace(&self, former: NodeId) {
        let mut operation = Operation {
            node_id: former,
            owner: format!("node {}", self.identity.node_id),
            reason: "the node joined again with --take-over".into(),
            moves_at_once: MOVES_AT_ONCE,
            step_timeout_ms: STEP_TIMEOUT_MS,
            ..Operation::default()
        };
        operation.set_kind(OperationKind::Replace);
        let deadline = Instant::now() + BEGIN_TIMEOUT;
        let mut backoff = RETRY;
        loop {
            // The directory's leader begins the replacement itself if this node has the former one's address.
            let directory = self.shared.directory.borrow().clone();
            let mut open = directory.open_operations();
            if directory.has_forgotten(former) || open.any(|open| open.node_id == former && open.forgets_node()) {
                return tracing::info!(former, "the former node is being replaced");
            }
            let begun = self.begin_operation(operation.clone(), Begin::Goal(Goal::Empty(former)), deadline).await;
            match begun {
                Ok(_) => return tracing::info!(former, "the former node is being replaced"),
                Err(_) if backoff.ends_before(deadline) => backoff.sleep().await,
                Err(error) => {
                    return tracing::warn!(former, %error, "the former node was not replaced; run `andante cluster replace`");
                }
            }
        }
    }
}

/// Lets the cluster admit this node as a new one. Only then the old data is given up: the next start moves it aside.
async fn rejoin(env: &Env, config: &HostConfig) -> Result<(), StartError> {
    if config.join.is_none() {
        let why = "--take-over needs --join, with the addresses of the cluster's nodes, and a join token";
        return Err(StartError::Join(why.into()));
    }
    let data = Arc::new(DataDir::lock(&config.data_dir)?);
    let boot_id = data.read_identity(config.feature_level)?.map_or(0, |former| former.boot_id);
    // The start that was refused may still be closing them.
    let stores = open_stores(env, &data, boot_id).await?;
    let closed = env.blocking.call(move || stores.state.close().and(stores.log.close())).await;
    let closed = closed.unwrap_or_else(|| Err(io::Error::other("closing the stores panicked")));
    closed.map_err(|source| StartError::Io { what: "old data", source })?;

    let mut nonce = [0; 16];
    env.rng.fill(&mut nonce);
    let new = joining_identity(nonce);
    let mut identity = NodeIdentity { boot_id, gives_up_data: true, ..new };
    // The next start asks again, with the address where it then listens.
    let address = config.advertise.clone().unwrap_or_else(|| config.peer_addr.to_string());
    join(env, config, &data, &mut identity, &address).await.map(drop)
}
