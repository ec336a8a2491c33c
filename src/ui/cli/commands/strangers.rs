//! Finds the addresses that belong to another cluster than most of the others.

use std::time::Duration;

use andante_api::v1::{ClusterHealth, GetClusterStatusResponse};
use andante_base::finding::Kind;
use andante_client::Client;
use futures::future::join_all;
use tokio::time::timeout;

/// A node names its cluster from memory. One that takes longer is taken for a member.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The cluster of each address, where it is known.
pub(super) struct Clusters(Vec<Option<String>>);

impl Clusters {
    /// Asks the client of each address.
    pub(super) async fn ask(clients: &[Client]) -> Self {
        if clients.len() < 2 {
            return Self(vec![None; clients.len()]);
        }
        let ask =
            async |client: &Client| Some(timeout(ANSWER_WITHIN, client.server_info()).await.ok()?.ok()?.cluster_id);
        Self(join_all(clients.iter().map(ask)).await)
    }

    /// The cluster of most addresses. In a tie, it is that of the earlier address.
    fn home(&self) -> Option<&String> {
        let count = |cluster: &&String| self.0.iter().flatten().filter(|other| other == cluster).count();
        self.0.iter().flatten().rev().max_by_key(count)
    }

    /// Whether the address at this position belongs to another cluster.
    pub(super) fn is_stranger(&self, position: usize) -> bool {
        self.0[position].as_ref().is_some_and(|cluster| Some(cluster) != self.home())
    }

    /// Adds the strangers among these addresses to the status of the cluster.
    pub(super) fn add_to(&self, status: &mut GetClusterStatusResponse, addresses: &[String]) {
        let silent = self.0.iter().filter(|cluster| cluster.is_none()).count();
        if 2 * silent > addresses.len() && status.nodes.len() < addresses.len() && self.home().is_some() {
            let text = "most addresses do not answer, and this cluster has fewer nodes than there are addresses. Check that it \
                        is the cluster that you mean";
            status.notes.push(Kind::OtherCluster.remark(text, "andante server info"));
            status.verdict = format!("most addresses do not answer. In the cluster that does, {}", status.verdict);
            status.set_health(ClusterHealth::Unavailable);
        }
        let strangers = (0..self.0.len()).filter(|position| self.is_stranger(*position));
        let strangers: Vec<&str> = strangers.map(|position| addresses[position].as_str()).collect();
        let Some(home) = self.home().filter(|_| !strangers.is_empty()) else { return };
        let text = format!(
            "another cluster than this one ({home}) answers at {}. If a node there has lost its data, stop it, empty its \
             data directory and let it join. Otherwise correct the addresses",
            strangers.join(" and ")
        );
        status
            .troubles
            .insert(0, Kind::OtherCluster.remark(text, format!("andante server info --addr {}", strangers[0])));
        status.verdict = format!("the addresses belong to different clusters. In this one, {}", status.verdict);
        if status.health() == ClusterHealth::Healthy {
            status.set_health(ClusterHealth::Degraded);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_addresses_outside_the_most_frequent_cluster_are_named_and_the_cluster_is_not_healthy() {
        let addresses = ["n1", "n2", "n3"].map(String::from);
        for (named, stranger) in [("baa", Some("n1")), ("ab-", Some("n2")), ("a-a", None), ("---", None), ("--b", None)]
        {
            let clusters = Clusters(named.chars().map(|id| (id != '-').then(|| id.to_string())).collect());
            let mut status = GetClusterStatusResponse { health: ClusterHealth::Healthy.into(), ..Default::default() };
            clusters.add_to(&mut status, &addresses);
            assert_eq!(status.notes.len(), usize::from(named == "--b"), "{named}");
            let asked = status.troubles.first().and_then(|trouble| trouble.command.rsplit(' ').next());
            let health = match stranger {
                Some(_) => ClusterHealth::Degraded,
                None if named == "--b" => ClusterHealth::Unavailable,
                None => ClusterHealth::Healthy,
            };
            assert_eq!((asked, status.health()), (stranger, health), "{named}");
        }
    }
}
