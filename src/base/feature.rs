//! Feature levels, which are the versions of a cluster's data format.
//!
//! Each node reports its program's level to the directory. Once all nodes support a higher level than the cluster uses, the
//! cluster's level rises for good. Nodes propose the commands of a level only from then on, so that no node has to apply a
//! command, or store a record, that its program does not understand.
//!
//! The book applies the commands of every level, because old logs can return at any time. Nodes write only those of
//! [`PREVIOUS_RELEASE`] and later.

use andante_cluster::directory::Directory;

/// Highest feature level that this program supports.
pub const FEATURE_LEVEL: u32 = 9;

/// Below this level, a node runs Raft and the cluster's operations, but proposes nothing to a book. An older replica could
/// misread today's commands.
pub const PREVIOUS_RELEASE: u32 = 8;

/// From this level on the directory holds `frequency_cap` and `restrict_labels`.
pub const SAFE_DEFAULTS: u32 = 9;

/// From this level on every node obeys the pause of a restored or recovered cluster.
pub const CLUSTER_PAUSE: u32 = 9;

/// From this level on a placement that counts for lift uses up the frequency cap when it is claimed, in both groups.
pub const CAPPED_CLAIMS: u32 = 9;

/// From this level on every leader paces a campaign whose placements depend on proposals.
pub const PROPOSALS: u32 = 9;

/// From this level on nodes serve snapshots and logs for the archive, and a restore keeps the old cluster's tokens.
pub const ARCHIVE: u32 = 9;

/// From this level on every node answers the read that asks whether a write request was applied.
pub const EARLIER_REPLIES: u32 = 9;

/// What helps if the cluster's level is too low. It fits both a held upgrade and a cluster with older nodes.
pub const FINISH_UPGRADE: &str =
    "Run `andante cluster finalize`, which finishes the upgrade or names a node that still runs an older program";

/// The cluster's level, as far as this node knows: no command of a higher one may be proposed.
pub fn level(directory: &Directory) -> u32 {
    directory.cluster.as_ref().map_or(1, |cluster| cluster.feature_level)
}
