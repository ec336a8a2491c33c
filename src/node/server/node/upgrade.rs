//! Finalizes an upgrade that the nodes hold.

use andante_api::v1;
use andante_base::feature;
use andante_cluster::host::{OperationError, ProposeError, SettingError};
use andante_macros::boxed;
use tokio::time::{Duration, Instant, timeout_at};

use super::Node;

/// The time that each node has to say which program it runs.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

impl Node {
    /// Raises the cluster to this program's feature level, and waits until that has happened. Every node must run this
    /// program, because otherwise the upgraded nodes could no longer be downgraded while the level would still not
    /// rise. With `dry_run`, it only checks that.
    ///
    /// # Errors
    /// A node does not answer or runs an older program, or the level did not rise in time.
    #[boxed]
    pub async fn finalize_upgrade(
        &self,
        dry_run: bool,
        deadline: Instant,
    ) -> Result<v1::FinalizeUpgradeResponse, OperationError> {
        self.host.read_directory(deadline).await?;
        let mut directory = self.host.directory();
        let now = directory.borrow().clone();
        let former_feature_level = feature::level(&now);
        let feature_level = self.host.supported_level();
        let levels = v1::FinalizeUpgradeResponse { former_feature_level, feature_level };
        let conditions = self.condition.and_others(&self.host, deadline.min(Instant::now() + NODE_TIMEOUT)).await;
        for (node, _) in now.members() {
            let why = match conditions.get(node).map(|condition| condition.supported_level) {
                Some(level) if level == feature_level => continue,
                Some(level) if level > feature_level => "runs a newer program than the node that answered",
                Some(_) => "still runs an older program",
                // The cluster forgets it soon.
                None if now.serve_only.contains_key(node) => continue,
                None => "does not answer, or still runs an older program",
            };
            return Err(OperationError::Refused(format!("node {node} {why}. Upgrade and start every node first")));
        }
        if dry_run || former_feature_level >= feature_level {
            return Ok(levels);
        }
        self.host.finalize_upgrade(deadline).await.map_err(|error| match error {
            SettingError::Propose(error) => error.into(),
            refused => OperationError::Refused(refused.to_string()),
        })?;
        match timeout_at(deadline, directory.wait_for(|now| feature::level(now) >= feature_level)).await {
            Ok(Ok(_)) => Ok(levels),
            _ => Err(ProposeError::Unknown("the upgrade is final, but the feature level has not risen yet").into()),
        }
    }
}
