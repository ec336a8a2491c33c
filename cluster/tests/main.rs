//! Tests of Raft, hosts, peers and placement. They replicate a toy state machine instead of the book.

mod balancer;
mod growth;
mod held_upgrade;
mod host;
mod host_cluster;
mod host_on_disk;
mod logged;
mod nodes;
mod operations;
mod peer_transport;
mod peers;
mod placement;
mod raft_cluster;
mod raft_storage;
mod safe_plans;
mod serve_only;
mod snapshot_room;
mod toy;
mod trio;
#[allow(dead_code, unreachable_pub, reason = "andante-testkit includes this file and uses more of it")]
mod wires;
mod zones;
