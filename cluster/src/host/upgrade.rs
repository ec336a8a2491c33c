//! Holds an upgrade until an operator finalizes it.
//!
//! A node reports a feature level only after it has marked its data with that level's format, and older programs refuse
//! such data. A node that holds the upgrade does neither until the directory says that the upgrade is final. The
//! cluster's level cannot rise meanwhile, because it needs every node's report.

use std::{path::PathBuf, sync::Arc};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use tokio::time::Instant;

use super::{
    Host, SettingError,
    shared::Shared,
    start::identity::{format_of, write_identity},
};
use crate::{directory::Directory, proto::NodeIdentity};

/// The directory's setting with the highest feature level that an operator has finalized, as four big-endian bytes.
const FINALIZED: &str = "finalized_level";
/// An upgrade is never held below this level. Programs of level 1 cannot read the commands that every later program
/// proposes.
const HELD_LEVEL_MIN: u32 = 2;

/// The feature level that a node reports when it starts with data of this format.
pub(super) fn level_at_start(supported: u32, holds: bool, format: u32) -> u32 {
    if holds { format.max(HELD_LEVEL_MIN).min(supported) } else { supported }
}

fn finalized_level(directory: &Directory) -> u32 {
    let stored = directory.settings.get(FINALIZED).and_then(|setting| setting.value[..].try_into().ok());
    stored.map_or(0, u32::from_be_bytes)
}

/// Marks the data with each higher level that an operator finalizes, and then reports that level. Ends once this
/// program's own level is reached.
pub(super) async fn follow_finalized(shared: Arc<Shared>, data_dir: PathBuf, identity: NodeIdentity) {
    let mut directory = shared.directory.clone();
    loop {
        let held = *shared.announced_level.borrow();
        if held >= shared.feature_level {
            return;
        }
        let finalized = directory.wait_for(|directory| finalized_level(directory) > held).await;
        let Ok(level) = finalized.map(|directory| finalized_level(&directory).min(shared.feature_level)) else {
            return;
        };
        let (dir, marked) = (data_dir.clone(), NodeIdentity { format_version: format_of(level), ..identity.clone() });
        match shared.env.blocking.call(move || write_identity(&dir, &marked)).await {
            Some(Ok(())) => {
                tracing::info!(level, "the upgrade is final, so the previous program can no longer open this data")
            }
            Some(Err(error)) => return shared.gate.fatal.fail(format_args!("identity file: {error}")),
            None => return,
        }
        shared.announced_level.send_replace(level);
    }
}

impl Host {
    /// Lets the nodes that hold an upgrade go on to this program's feature level. Safe to repeat.
    ///
    /// # Errors
    /// See [`SettingError`].
    #[boxed]
    pub async fn finalize_upgrade(&self, deadline: Instant) -> Result<(), SettingError> {
        let level = Bytes::copy_from_slice(&self.shared.feature_level.to_be_bytes());
        self.put_setting(FINALIZED, Some(level), None, deadline).await.map(drop)
    }

    /// The highest feature level that this program supports, whether or not the node holds the upgrade.
    pub fn supported_level(&self) -> u32 {
        self.shared.feature_level
    }
}
