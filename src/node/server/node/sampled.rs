//! The parts of a node that its measuring tasks look at.

use std::sync::Arc;

use andante_api::v1::Remark;
use andante_base::{access::Access, clock::NodeClock, metrics::Metrics, settings::SettingsInForce};
use andante_cluster::{env::Blocking, host::Host};
use andante_management::Management;
use andante_router::{Router, topology::Topology};
use parking_lot::Mutex;

use super::{activity::Recorder, condition::OwnCondition};

pub(super) struct Sampled {
    pub(super) host: Arc<Host>,
    pub(super) topology: Arc<Topology>,
    pub(super) router: Arc<Router>,
    pub(super) management: Arc<Management>,
    pub(super) clock: Arc<NodeClock>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) condition: OwnCondition,
    pub(super) recorder: Arc<Recorder>,
    pub(super) cluster_settings: SettingsInForce,
    pub(super) blocking: Arc<dyn Blocking>,
    pub(super) access: Arc<Access>,
    pub(super) max_campaigns: u64,
    /// The findings about the tables, as they were measured last.
    pub(super) full_tables: Mutex<Vec<Remark>>,
    /// Port on which clients reach the node; 0: not known.
    pub(super) client_port: u32,
}
