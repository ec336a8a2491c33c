//! The directory's command about the cluster's incarnation.

use std::sync::Arc;

use super::{
    machine::{DirectoryMachine, done},
    state::Key,
};
use crate::proto::directory_reply::Reply;

/// Highest incarnation: tokens of the layer above have 32 bits for it.
const MAX_INCARNATION: u64 = u32::MAX as u64;

impl DirectoryMachine {
    /// Never lowers the incarnation: tokens of an earlier one stay void.
    pub(super) fn raise_incarnation(&mut self, index: u64, incarnation: u64) -> Result<Reply, String> {
        if incarnation > MAX_INCARNATION {
            return Err(format!(
                "the cluster's incarnation, which rises with each restore, must be at most {MAX_INCARNATION}"
            ));
        }
        let cluster = Arc::make_mut(&mut self.state).cluster.as_mut().ok_or("there is no cluster yet")?;
        cluster.incarnation = cluster.incarnation.max(incarnation);
        self.changed.insert(Key::Cluster);
        Ok(done(index))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use prost::Message as _;

    use super::*;
    use crate::{
        Machine as _,
        proto::{self, directory_command::Command},
    };

    fn apply(machine: &mut DirectoryMachine, index: u64, command: Command) -> Reply {
        let command = Bytes::from(proto::DirectoryCommand { command: Some(command) }.encode_to_vec());
        let reply = proto::DirectoryReply::decode(machine.apply(index, &command)).expect("decodes");
        reply.reply.expect("says something")
    }

    #[test]
    fn an_incarnation_is_raised_and_never_lowered() {
        let (mut machine, directory) = DirectoryMachine::new();
        let raise = |incarnation| Command::RaiseIncarnation(proto::RaiseIncarnation { incarnation });
        assert!(matches!(apply(&mut machine, 1, raise(2)), Reply::Refused(_)), "there is no cluster");
        let cluster = proto::ClusterRecord {
            cluster_id: vec![7; 16].into(),
            incarnation: 1,
            shard_count: 1,
            ..Default::default()
        };
        let node = proto::NodeRecord { node_id: 1, address: "a:1".into(), ..Default::default() };
        apply(&mut machine, 2, Command::Bootstrap(proto::Bootstrap { cluster: Some(cluster), node: Some(node) }));
        for (index, (asked, holds)) in (3..).zip([(5, 5), (3, 5), (5, 5), (MAX_INCARNATION, MAX_INCARNATION)]) {
            assert!(matches!(apply(&mut machine, index, raise(asked)), Reply::Done(_)));
            assert_eq!(directory.borrow().cluster.as_ref().expect("is there").incarnation, holds);
        }
        assert!(matches!(apply(&mut machine, 9, raise(MAX_INCARNATION + 1)), Reply::Refused(_)));
    }
}
