//! Renews a node's certificate before it expires.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::watch, time::timeout};

use super::{Authorities, Authority, MutualTls, NodeCertificate, SecurityError};
use crate::{
    NodeId,
    directory::{Directory, Setting},
    env::{Blocking, Clock},
};

/// Time between two checks, besides each change of the directory. A certificate is renewed ten days before its end, so
/// an hour only matters after a clock was corrected.
const CHECK_EVERY: Duration = Duration::from_secs(60 * 60);
/// Wait after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// Issues a certificate when there is none, when the current one is due, and when the directory has newer authorities.
/// Checks every hour and whenever the directory changes. Ends with the directory's sender; dropping the future is
/// always safe.
pub async fn keep_fresh(
    mutual: Arc<MutualTls>,
    data_dir: PathBuf,
    mut directory: watch::Receiver<Arc<Directory>>,
    node_id: NodeId,
    clock: Arc<dyn Clock>,
    blocking: Arc<dyn Blocking>,
) {
    loop {
        let current = directory.borrow_and_update().clone();
        let renewed = match due(&mutual, &current, clock.now_ms()) {
            Some(authorities) => renew(&mutual, &data_dir, authorities, node_id, clock.now_ms(), &*blocking).await,
            None => Ok(()),
        };
        let wait = match renewed {
            Ok(()) => CHECK_EVERY,
            Err(e) => {
                tracing::warn!(error = %e, "the node's certificate could not be renewed or saved; retrying soon");
                RETRY_AFTER
            }
        };
        if let Ok(Err(_)) = timeout(wait, directory.changed()).await {
            return;
        }
    }
}

/// The authorities from which to issue a certificate, if one is due.
fn due(mutual: &MutualTls, directory: &Directory, now_ms: u64) -> Option<Setting> {
    let ours = mutual.certificate();
    let newest = Authorities::newest(directory, ours.as_deref())?;
    let is_fresh = |ours: &NodeCertificate| !ours.needs_renewal(now_ms) && ours.authorities() == Some(newest);
    (!ours.as_deref().is_some_and(is_fresh) || mutual.saved_revision() != newest.revision).then(|| newest.clone())
}

async fn renew(
    mutual: &MutualTls,
    data_dir: &Path,
    authorities: Setting,
    node_id: NodeId,
    now_ms: u64,
    blocking: &dyn Blocking,
) -> Result<(), SecurityError> {
    let authority = Authority::decode(&authorities.value)?;
    let certificate = NodeCertificate::issue(&authority, node_id, now_ms)?.with_authorities(authorities)?;
    let not_after_ms = certificate.not_after_ms();
    let data_dir = data_dir.to_owned();
    // Used even if it can't be saved: a node with a full disk still needs a valid certificate, and gets another one
    // after a restart.
    let saved = blocking.call(move || (certificate.save(&data_dir), certificate)).await;
    let (saved, certificate) =
        saved.ok_or_else(|| SecurityError::unusable("certificate file", "the task that saves the file panicked"))?;
    if let Err(e) = saved {
        mutual.install(certificate)?;
        return Err(e);
    }
    mutual.install_saved(certificate)?;
    tracing::info!(node_id, not_after_ms, "the node has a new certificate");
    Ok(())
}
