//! A new leader closes no allowance during its grace period: clients can report again what the previous leader admitted
//! in time and lost.

use std::collections::BTreeMap;

use andante_campaign::proto::{self, command::Kind};
use andante_cluster::{
    GroupId,
    raft::types::{Entry, LeaderId},
};
use openraft::EntryPayload;
use prost::Message as _;

use super::{Found, Oracle};
use crate::{
    events::{Stored, Write},
    plan::Plan,
    world::World,
};

/// The grace of new leaders.
pub(super) struct Grace {
    grace_ms: u64,
    /// When the first entry of each leader's term was written.
    led_since_ms: BTreeMap<(GroupId, u64, u64), u64>,
    now_ms: u64,
}

impl Grace {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { grace_ms: plan.settings.close_grace_ms, led_since_ms: BTreeMap::new(), now_ms: 0 }
    }

    fn logged(&mut self, group: GroupId, entry: &Entry) -> Found {
        let LeaderId { term, node_id } = entry.log_id.leader_id;
        let since_ms = *self.led_since_ms.entry((group, term, node_id)).or_insert(self.now_ms);
        let EntryPayload::Normal(command) = &entry.payload else { return Ok(()) };
        // The leader's grace period begins later: when it applies that entry. Its clock for this does not drift.
        if group == GroupId::DIRECTORY || self.now_ms >= since_ms + self.grace_ms {
            return Ok(());
        }
        match proto::Command::decode(&*command.0) {
            Ok(proto::Command { kind: Some(Kind::CloseExpired(_)) }) => Err(format!(
                "{group}: node {node_id} has led since {since_ms} ms and closes allowances at {} ms, within its \
                 grace of {} ms",
                self.now_ms, self.grace_ms
            )),
            _ => Ok(()),
        }
    }
}

impl Oracle for Grace {
    fn name(&self) -> &'static str {
        "grace"
    }

    fn stored(&mut self, stored: &Stored<'_>) -> Found {
        let Write::Entries(entries) = &stored.write else { return Ok(()) };
        entries.iter().try_for_each(|appended| self.logged(stored.group, &appended.entry))
    }

    fn tick(&mut self, world: &World) -> Found {
        self.now_ms = world.now_ms();
        Ok(())
    }
}
