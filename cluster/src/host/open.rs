//! Starts the Raft group of a replica on this node.

use std::{collections::BTreeMap, sync::Arc};

use openraft::Config;

use super::{
    error::StartError,
    group::{
        Group,
        eligibility::Eligibility,
        follow::{Follow, is_alone},
    },
    shared::Shared,
};
use crate::raft::{Replica, config, log::GroupLog, machine::GroupMachine, network::GroupNetwork, types::Raft};

/// What to do with a group whose log was never written to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pristine {
    /// Make this node its first and only member.
    Form,
    /// Wait for its leader to send entries or a snapshot.
    Wait,
}

impl Shared {
    /// Starts consensus for a replica whose state was restored.
    pub(super) async fn start_group(
        &self,
        replica: Arc<Replica>,
        log: GroupLog,
        pristine: Pristine,
    ) -> Result<Arc<Group>, StartError> {
        let id = replica.group();
        let failed = |why: &dyn ToString| StartError::Raft { group: id, why: why.to_string() };
        let leadership = self.leaders.watch(id).ok_or_else(|| failed(&"there is no such group"))?;
        let is_pristine = log.is_pristine();
        let eligibility = Eligibility::new(self.node_id, id, &self.directory.borrow());
        let applied = replica.applied();
        let config = config::config(id, self.snapshot_every).map_err(|e| failed(&e))?;
        let config = Arc::new(Config {
            // Until the log shows a later membership.
            enable_elect: eligibility.is_granted(&applied.membership),
            // `Follow` triggers the heartbeats.
            enable_tick: false,
            ..Config::clone(&config)
        });
        let network = GroupNetwork::new(id, self.transport.clone());
        let machine = GroupMachine::new(replica.clone(), self.stores.clone());
        let raft = Raft::new(self.node_id, config, network, log.clone(), machine).await.map_err(|e| failed(&e))?;
        if is_pristine && pristine == Pristine::Form {
            // Also starts the election.
            let members = BTreeMap::from([(self.node_id, self.member.clone())]);
            raft.initialize(members).await.map_err(|e| failed(&e))?;
        } else if is_alone(&applied.membership, self.node_id) && eligibility.is_granted(&applied.membership) {
            // The only member needs no election timeout.
            raft.trigger().elect(false).await.map_err(|e| failed(&e))?;
        }
        let follow = Follow {
            node_id: self.node_id,
            group: id,
            raft: raft.clone(),
            eligibility,
            gate: self.gate.clone(),
            leaders: self.leaders.clone(),
        };
        let follow = self.gate.tasks.finite("replica_leadership", follow.run(replica.applied_by()));
        Ok(Arc::new(Group::new(raft, log, replica, leadership, eligibility, self.gate.clone(), follow)))
    }
}
