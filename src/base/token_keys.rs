//! The keys of placement tokens in the directory and in a backup. The server rotates them.

use andante_cluster::directory::Directory;
use prost::{DecodeError, Message as _};

use crate::records::{BackupKeys, FormerCluster, TokenKeySet};

/// The name of the directory's setting.
pub const SETTING: &str = "token_keys";
/// How many former clusters a restored cluster remembers.
const FORMER_CLUSTERS_MAX: usize = 8;

/// The keys with which a cluster that is restored from this directory verifies the old tokens.
pub fn backup_of(directory: &Directory) -> Result<BackupKeys, DecodeError> {
    let stored = directory.settings.get(SETTING).map_or(&[][..], |setting| &setting.value);
    let TokenKeySet { keys, late_window_ms, former, .. } = TokenKeySet::decode(stored)?;
    let mut clusters = Vec::new();
    if let Some(cluster) = &directory.cluster {
        let incarnation = u32::try_from(cluster.incarnation).unwrap_or(u32::MAX);
        clusters.push(FormerCluster { cluster_id: cluster.id.to_vec(), incarnation, keys });
    }
    clusters.extend(former);
    Ok(BackupKeys { clusters, late_window_ms })
}

impl TokenKeySet {
    /// Takes over the keys of a backup. They count as retired at `now_ms`, the time of the restore.
    pub fn restore(&mut self, backup: &BackupKeys, now_ms: u64) {
        self.former = backup.clusters.iter().take(FORMER_CLUSTERS_MAX).cloned().collect();
        for key in self.former.iter_mut().flat_map(|cluster| &mut cluster.keys) {
            key.retired_ms = now_ms;
        }
        self.late_window_ms = self.late_window_ms.max(backup.late_window_ms);
    }
}
