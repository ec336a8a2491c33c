//! What a shard's supervisor shares with its parts.

use std::sync::Arc;

use andante_base::{
    clock::NodeClock,
    metrics::Metrics,
    settings::{Settings, SettingsInForce},
};
use andante_cluster::host::{Host, Leadership};
use tokio::sync::watch;

use crate::shard::Shard;

/// Arguments of a shard's supervisor.
#[derive(Clone)]
pub struct ShardArgs {
    /// The shard.
    pub shard: Arc<Shard>,
    /// Its log.
    pub host: Arc<Host>,
    /// Its leadership.
    pub leadership: watch::Receiver<Leadership>,
    /// Node time.
    pub clock: Arc<NodeClock>,
    /// The node's settings.
    pub settings: Arc<Settings>,
    /// The settings on which all nodes agree.
    pub cluster_settings: SettingsInForce,
    /// Metrics.
    pub metrics: Arc<Metrics>,
}
