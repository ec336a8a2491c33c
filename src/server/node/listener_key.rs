//! The key with which the feed and the decision log hash listeners. The first reader creates it, and it never changes.

use andante_cluster::host::SettingError;
use tokio::time::Instant;

use super::Node;
use crate::directory_setting;

/// The name of the directory's setting, whose value is the key.
const SETTING: &str = "listener_key";

impl Node {
    /// The key, which is created if there is none.
    pub(crate) async fn listener_key(&self, deadline: Instant) -> Result<[u8; 32], SettingError> {
        let stored = |directory: &andante_cluster::directory::Directory| {
            directory.settings.get(SETTING).and_then(|setting| <[u8; 32]>::try_from(&*setting.value).ok())
        };
        if let Some(key) = stored(&self.host.directory().borrow()) {
            return Ok(key);
        }
        let mut new = [0; 32];
        self.rng.fill(&mut new);
        let written = directory_setting::change(&self.host, SETTING, deadline, |directory| {
            let key = stored(directory).unwrap_or(new);
            Ok::<_, SettingError>((key.to_vec(), key))
        });
        Ok(written.await?.0)
    }
}
