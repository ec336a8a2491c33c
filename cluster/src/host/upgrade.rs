//! Holds an upgrade until an operator finalizes it.
//!
//! A node reports a feature level only after it has marked its data with that level's format, and older programs refuse
//! such data. A node that holds the upgrade does neither until the directory says that the upgrade is final.
//!
//! The first node that is told to hold an upgrade records that in the directory. From then on the hold belongs to the
//! cluster. Nodes that were not told obey it too, and it outlasts the nodes that were.

use std::{path::PathBuf, sync::Arc, time::Duration};

use andante_macros::boxed;
use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::{
    Host, ProposeError, SettingError,
    data_dir::{format_of, write_identity},
    shared::Shared,
};
use crate::{
    directory::Directory,
    proto::{NodeIdentity, PutSetting, directory_command::Command},
};

/// The directory's setting with the highest feature level that an operator has finalized, as four big-endian bytes.
const FINALIZED: &str = "finalized_level";
/// The directory's setting with the feature level that a hold keeps the cluster from, in the same form.
const WITHHELD: &str = "withheld_level";
/// The timeout of one attempt to record a hold, and the pause after it.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
const RECORD_PAUSE: Duration = Duration::from_millis(250);
/// An upgrade is never held below this level. Programs of level 1 cannot read the commands that every later program
/// proposes.
const HELD_LEVEL_MIN: u32 = 2;

/// The feature level that a node reports when it starts with data of this format.
pub(super) fn level_at_start(supported: u32, holds: bool, format: u32) -> u32 {
    if holds { format.max(HELD_LEVEL_MIN).min(supported) } else { supported }
}

fn stored_level(directory: &Directory, name: &str) -> u32 {
    let stored = directory.settings.get(name).and_then(|setting| setting.value[..].try_into().ok());
    stored.map_or(0, u32::from_be_bytes)
}

fn finalized_level(directory: &Directory) -> u32 {
    stored_level(directory, FINALIZED)
}

/// The highest level that the cluster has, or that an operator has allowed.
fn allowed_level(directory: &Directory) -> u32 {
    finalized_level(directory).max(directory.cluster.as_ref().map_or(0, |cluster| cluster.feature_level))
}

/// The feature level to which the cluster must not rise until an operator finalizes the upgrade, if one is held.
pub fn withheld_level(directory: &Directory) -> Option<u32> {
    Some(stored_level(directory, WITHHELD)).filter(|level| *level > allowed_level(directory))
}

/// Records in the directory that this program's level is withheld. Ends once that is recorded or no longer needed.
pub(super) async fn record_hold(shared: Arc<Shared>) {
    let level = shared.feature_level;
    loop {
        let directory = shared.directory.borrow().clone();
        if level <= HELD_LEVEL_MIN.max(allowed_level(&directory)) || withheld_level(&directory).is_some() {
            return;
        }
        let value = Some(Bytes::copy_from_slice(&level.to_be_bytes()));
        let put = PutSetting { name: WITHHELD.to_owned(), value, expected_revision: None };
        if let Err(error) = shared.tell_directory(Command::PutSetting(put), Instant::now() + RECORD_TIMEOUT).await {
            tracing::debug!(%error, "the hold of the upgrade is not recorded in the directory yet");
        }
        sleep(RECORD_PAUSE).await;
    }
}

/// Makes a node that is starting obey the hold in its directory, whether or not it was told to hold the upgrade.
pub(super) fn obey_hold(shared: &Shared, identity: &mut NodeIdentity) {
    let directory = shared.directory.borrow().clone();
    if withheld_level(&directory).is_none() {
        return;
    }
    if !identity.formed {
        // The join has marked the data before the node could know of the hold. The data has only what the cluster sent.
        identity.format_version = identity.format_version.min(format_of(allowed_level(&directory).max(HELD_LEVEL_MIN)));
    }
    let level = level_at_start(shared.feature_level, true, identity.format_version);
    if shared.announced_level.send_replace(level) > level {
        tracing::info!(level, "the cluster holds an upgrade, so this node does too until `andante cluster finalize`");
    }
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
        let dir = data_dir.clone();
        let marked = NodeIdentity { format_version: format_of(level), ..identity.clone() };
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

impl Shared {
    /// Refuses a shard's command while a replica's program may be too old to read it.
    pub(super) fn check_level(&self) -> Result<(), ProposeError> {
        let level = self.directory.borrow().cluster.as_ref().map_or(1, |cluster| cluster.feature_level);
        if level < self.working_level {
            return Err(ProposeError::Unavailable("the cluster waits until every node runs this program"));
        }
        Ok(())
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
