//! Rewrites the cluster's directory so that it contains only one node.

use std::{collections::BTreeMap, io};

use prost::Message;

use crate::{
    NodeId, Record, ShardId,
    host::removal::RECOVERIES,
    proto::{ClusterRecord, NodeRecord, OperationRecord, Recoveries, Recovery, ReplicaRecord, SettingRecord},
    raft::{codec::damaged, types::LogId},
    security::Authority,
};

/// How far log indexes and other counters jump ahead, so that no value that the lost nodes may have used is reused. It
/// is more than a cluster uses while a node can lag behind without being replaced.
///
/// The boot id jumps too. The node's data may be an old copy, and the node must not mistake the allowances of a later
/// boot for its own.
pub(super) const SKIPPED: u64 = 1 << 20;

/// The kinds of the directory's records. The kind is the first byte of a record's key and never changes.
const CLUSTER: u8 = 1;
const NODE: u8 = 3;
const REPLICAS: u8 = 4;
const SETTING: u8 = 5;
const OPERATION: u8 = 6;
/// How many recoveries a cluster remembers. Each takes a few kilobytes at most.
const RECOVERIES_MAX: usize = 8;

/// The ids of new nodes start after the next multiple of this number. The lost nodes may have admitted other nodes,
/// whose ids must not be reused. The gap also shows an operator which nodes joined after the recovery.
const NODE_IDS: NodeId = 100;

/// Returns the directory's records with `node` as the only member of the cluster and of every shard. All other nodes
/// count as removed, so one that comes back is told so and stops. `first_entries` has the log entry with which each
/// shard continues.
pub(super) fn with_one_node(
    records: &[Record],
    node: NodeId,
    first_entries: &BTreeMap<ShardId, LogId>,
) -> io::Result<Vec<Record>> {
    let mut kept = Vec::new();
    for Record { key, value } in records {
        let value = match key.first() {
            Some(&CLUSTER) => {
                let mut cluster: ClusterRecord = decode(value)?;
                cluster.last_node_id = last_removed(cluster.last_node_id);
                // There is nothing to rebalance until another node joins.
                cluster.levelled_node_id = cluster.last_node_id;
                cluster.placement_generation += SKIPPED;
                cluster.encode_to_vec()
            }
            Some(&NODE) => {
                let record: NodeRecord = decode(value)?;
                if record.node_id != node {
                    continue;
                }
                NodeRecord { cordon: None, ..record }.encode_to_vec()
            }
            Some(&REPLICAS) => {
                let ReplicaRecord { shard, .. } = decode(value)?;
                let Some(id) = first_entries.get(&ShardId(shard)) else { continue };
                let record = ReplicaRecord {
                    shard,
                    node_ids: vec![node],
                    target_ids: vec![node],
                    membership_index: id.index,
                    confirmed_term: id.leader_id.term,
                    confirmed_by: node,
                    ..ReplicaRecord::default()
                };
                record.encode_to_vec()
            }
            // The node's certificate file may have a higher revision of the authorities than the directory that was
            // chosen.
            Some(&SETTING) if key[1..] == *Authority::SETTING.as_bytes() => {
                let setting: SettingRecord = decode(value)?;
                SettingRecord { revision: setting.revision + SKIPPED, ..setting }.encode_to_vec()
            }
            // An unfinished operation is dropped, because it would wait for the lost nodes.
            Some(&OPERATION) if decode::<OperationRecord>(value)?.ended_ms == 0 => continue,
            _ => value.clone(),
        };
        kept.push(Record { key: key.clone(), value });
    }
    Ok(kept)
}

/// The highest node id that counts as removed by a recovery.
pub(super) fn last_removed(last_node_id: NodeId) -> NodeId {
    // A cluster with serve-only nodes uses ids quickly, so the gap grows with the ids.
    ((last_node_id + last_node_id / 4) / NODE_IDS + 1) * NODE_IDS
}

/// Stores the latest of these recoveries among the directory's records.
pub(super) fn remember(records: &mut Vec<Record>, mut recoveries: Vec<Recovery>) {
    recoveries.drain(..recoveries.len().saturating_sub(RECOVERIES_MAX));
    put_setting(records, RECOVERIES, Some(Recoveries { recoveries }.encode_to_vec()));
}

/// Replaces or removes a setting among the directory's records, which stay in the order of their keys.
pub(super) fn put_setting(records: &mut Vec<Record>, name: &str, value: Option<Vec<u8>>) {
    let key = [&[SETTING], name.as_bytes()].concat();
    records.retain(|record| record.key != key);
    let Some(value) = value else { return };
    let value = SettingRecord { name: name.to_owned(), value: value.into(), revision: SKIPPED }.encode_to_vec();
    records.insert(records.partition_point(|record| record.key < key), Record { key, value });
}

fn decode<M: Message + Default>(value: &[u8]) -> io::Result<M> {
    M::decode(value).map_err(|error| damaged(format_args!("a record of the directory does not decode: {error}")))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{
        Machine as _,
        directory::DirectoryMachine,
        proto::{AddNode, Bootstrap, DirectoryCommand, PutSetting, directory_command::Command},
        raft::types::LeaderId,
    };

    fn apply(machine: &mut DirectoryMachine, index: u64, command: Command) {
        machine.apply(index, &DirectoryCommand { command: Some(command) }.encode_to_vec().into());
    }

    fn join(machine: &mut DirectoryMachine, index: u64) {
        let address = format!("n{index}:1");
        let join_nonce = Bytes::from(vec![index as u8; 16]);
        let add = AddNode { address, join_nonce, feature_level: 1, ..Default::default() };
        apply(machine, index, Command::AddNode(add));
    }

    #[test]
    fn the_one_node_has_all_shards_and_the_others_are_forgotten() {
        let (mut machine, _) = DirectoryMachine::new();
        let cluster_id = Bytes::from(vec![7; 16]);
        let cluster = ClusterRecord { cluster_id, incarnation: 1, shard_count: 2, ..Default::default() };
        let node = NodeRecord { node_id: 1, address: "n1:1".into(), ..Default::default() };
        apply(&mut machine, 1, Command::Bootstrap(Bootstrap { cluster: Some(cluster), node: Some(node) }));
        join(&mut machine, 2);
        join(&mut machine, 3);
        let value = Some(Bytes::from_static(b"kept"));
        apply(&mut machine, 4, Command::PutSetting(PutSetting { name: "a".into(), value, expected_revision: None }));
        let name = Authority::SETTING.to_owned();
        let value = Some(Bytes::from_static(b"signer"));
        apply(&mut machine, 5, Command::PutSetting(PutSetting { name, value, expected_revision: None }));

        let id = LogId { leader_id: LeaderId { term: 9, node_id: 2 }, index: 70 };
        let first_entries = BTreeMap::from([(ShardId(0), id), (ShardId(1), id)]);
        let records: Vec<Record> = machine.snapshot().collect();
        let records = with_one_node(&records, 2, &first_entries).expect("the directory's own records");
        let (mut machine, directory) = DirectoryMachine::new();
        machine.restore(&mut records.into_iter()).expect("restores");
        let now = directory.borrow().clone();
        assert_eq!(now.nodes.keys().copied().collect::<Vec<_>>(), [2]);
        // Node 4 may have joined without this node's knowledge.
        assert!([1, 3, 4].iter().all(|node| now.has_forgotten(*node)));
        assert!(now.replicas.values().all(|here| here.nodes == [2] && here.settled() && here.membership_index == 70));
        assert_eq!(now.replicas.len(), 2);
        assert_eq!(now.settings["a"].value, "kept");
        assert_eq!([now.settings["a"].revision, now.settings[Authority::SETTING].revision], [4, 5 + SKIPPED]);

        join(&mut machine, 6);
        assert!(directory.borrow().nodes.contains_key(&101));
    }
}
