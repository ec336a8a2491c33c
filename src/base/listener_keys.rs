//! The keys with which the feed and the decision log hash listeners.
//!
//! The first reader creates the current key, which never changes. A restore takes over the backup's key, unless the new
//! cluster already has one. The other keys are kept, so that a look-up still finds a listener in older files.

use andante_cluster::{
    directory::Directory,
    env::Rng,
    host::{Host, SettingError},
};
use tokio::time::Instant;

use crate::directory_setting;

/// The directory's setting whose value is the current key.
pub(crate) const CURRENT: &str = "listener_key";
/// The setting with the keys from backups, one after the other, newest first. Feature level 5.
pub(crate) const RESTORED: &str = "restored_listener_keys";
/// A restore adds at most one key to those of its backup. Beyond this number, the oldest key is dropped.
const RESTORED_MAX: usize = 32;

type Key = [u8; 32];

fn stored<'a>(directory: &'a Directory, name: &str) -> &'a [Key] {
    directory.settings.get(name).map_or(&[], |setting| setting.value.as_chunks().0)
}

/// All keys, with the current one first.
pub fn all(directory: &Directory) -> Vec<Key> {
    let current = stored(directory, CURRENT);
    current.iter().chain(stored(directory, RESTORED).iter().filter(|key| !current.contains(key))).copied().collect()
}

/// The current key, which is created if there is none.
pub async fn current(host: &Host, rng: &dyn Rng, deadline: Instant) -> Result<Key, SettingError> {
    if let Some(key) = stored(&host.directory().borrow(), CURRENT).first() {
        return Ok(*key);
    }
    let mut new = [0; 32];
    rng.fill(&mut new);
    keep_or_set(host, new, deadline).await
}

async fn keep_or_set(host: &Host, new: Key, deadline: Instant) -> Result<Key, SettingError> {
    let written = directory_setting::change(host, CURRENT, deadline, |directory| {
        let key = *stored(directory, CURRENT).first().unwrap_or(&new);
        Ok::<_, SettingError>((key.to_vec(), key))
    });
    Ok(written.await?.0)
}

/// Stores the keys of a backup, which are the joined result of [`all`].
pub async fn restore(host: &Host, keys: &[u8], deadline: Instant) -> Result<(), SettingError> {
    let keys: &[Key] = keys.as_chunks().0;
    let Some(newest) = keys.first() else { return Ok(()) };
    let kept = keys[..keys.len().min(RESTORED_MAX)].as_flattened();
    directory_setting::change(host, RESTORED, deadline, |_| Ok::<_, SettingError>((kept.to_vec(), ()))).await?;
    keep_or_set(host, *newest, deadline).await.map(drop)
}
