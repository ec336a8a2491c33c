//! Reads the warnings in the cluster's status, and compares them with the metric `andante_status_findings`.

use andante_api::v1;
use andante_base::finding::{Kind, WARNINGS, is_warning};
use andante_server::node::Node;
use tokio::time::{Duration, Instant, sleep};

use crate::served::TIMEOUT;

/// A node runs each of its periodic checks at least once in this time.
pub const ROUND: Duration = Duration::from_secs(15);

/// The warnings in the cluster's status, apart from the one that no backups are scheduled.
pub async fn warnings(node: &Node) -> Vec<v1::Remark> {
    let mut notes = node.cluster_status(Instant::now() + TIMEOUT).await.notes;
    notes.retain(|note| is_warning(note) && note.kind != Kind::NoBackups.name());
    notes
}

/// Waits until the status and the metric have exactly these kinds of warnings. Returns their texts.
pub async fn until_warns(node: &Node, kinds: &[&str]) -> String {
    for _ in 0..20 {
        let said = warnings(node).await;
        let metrics = node.metrics().encode();
        let agrees = |kind: &str| {
            let count = said.iter().filter(|warning| warning.kind == kind).count();
            let line = format!("andante_status_findings{{kind=\"{kind}\"}} {count}\n");
            (count > 0) == kinds.contains(&kind) && metrics.contains(&line)
        };
        if WARNINGS.iter().all(|kind| *kind == Kind::NoBackups || agrees(kind.name())) {
            return said.into_iter().map(|warning| warning.text).collect();
        }
        sleep(ROUND).await;
    }
    panic!("waited for {kinds:?}, but the status has {:?}", warnings(node).await);
}
