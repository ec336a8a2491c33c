//! The single node of these tests.

use std::path::Path;

use andante_testkit::cluster::Cluster;

use crate::common::Mode;

/// The exit code of a node that had to stop because its disk failed.
pub(super) const FATAL: i32 = 70;
/// At this level the node also logs the hashes of its shards when it stops.
const LOG_FILTER: &str = "warn,andante=info,andante_cluster=info,andante_server::node=debug";
/// Snapshots are so frequent that crashes coincide with them and with purges of the log.
const SNAPSHOTS: &str = "settings.snapshot_every_entries=100";

/// A cluster of one node that has not been started yet. Its shards share the syncs of one log.
pub(super) fn prepare() -> Cluster {
    Cluster::stopped(Mode::counted().setup(1).with_args(&["--log-filter", LOG_FILTER, "--set", SNAPSHOTS]))
}

/// Such a cluster with its data on another disk.
pub(super) fn prepare_on(disk: &Path) -> Cluster {
    let mut node = prepare();
    node.members[0].data_dir = disk.join("data");
    node
}
