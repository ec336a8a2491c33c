//! Changes of a setting in the directory, safe under concurrent changes.

use std::sync::Arc;

use andante_cluster::{
    directory::Directory,
    host::{Host, SettingError},
};
use tokio::time::{Instant, timeout_at};

/// Tries while concurrent changes of the setting interfere.
const TRIES: usize = 16;

/// Reads a setting, changes it and writes it; starts again if it was changed in between. Waits until this node's copy
/// of the directory has the change, at most until the deadline. Returns what `change` returns besides the new value,
/// and the new revision.
pub async fn change<T, E: From<SettingError>>(
    host: &Host,
    name: &str,
    deadline: Instant,
    change: impl Fn(&Directory) -> Result<(Vec<u8>, T), E>,
) -> Result<(T, u64), E> {
    let mut directory = host.directory();
    let mut tries = 0;
    loop {
        let (value, changed, revision) = {
            let directory = directory.borrow_and_update();
            let (value, changed) = change(&directory)?;
            (value, changed, directory.settings.get(name).map_or(0, |setting| setting.revision))
        };
        tries += 1;
        match host.put_setting(name, Some(value.into()), Some(revision), deadline).await {
            Ok(revision) => {
                catch_up(host, name, revision, deadline).await;
                return Ok((changed, revision));
            }
            // This node's copy is behind: wait for the change that came first.
            Err(error @ SettingError::Mismatch { .. }) => {
                if tries == TRIES || !matches!(timeout_at(deadline, directory.changed()).await, Ok(Ok(()))) {
                    return Err(error.into());
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Waits until this node's copy of the directory has a written revision, so that callers read their own writes.
/// Reaching the deadline is no failure: the write is done, and the copy will follow.
pub async fn catch_up(host: &Host, name: &str, revision: u64, deadline: Instant) {
    let known = |d: &Arc<Directory>| d.settings.get(name).is_some_and(|setting| setting.revision >= revision);
    let _late = timeout_at(deadline, host.directory().wait_for(known)).await.is_err();
}
