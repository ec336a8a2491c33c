//! Replicas are equal at equal applied index: the same command, the same reply, the same digest of the whole state.

use std::collections::BTreeMap;

use andante_cluster::ShardId;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64;

use super::{Found, Oracle};
use crate::{events::Applied, world::World};

/// Equal digests, and state machine safety: all nodes apply the same command at an index.
#[derive(Default)]
pub(super) struct Digests {
    commands: BTreeMap<(ShardId, u64), FirstHash>,
    replies: BTreeMap<(ShardId, u64), FirstHash>,
    digests: BTreeMap<(ShardId, u64), FirstHash>,
}

/// A hash, and the position of the first node that had it.
#[derive(Clone, Copy)]
struct FirstHash(u64, usize);

fn same(
    known: &mut BTreeMap<(ShardId, u64), FirstHash>,
    what: &str,
    at: (ShardId, u64),
    hash: u64,
    node: usize,
) -> Found {
    let FirstHash(first, by) = *known.entry(at).or_insert(FirstHash(hash, node));
    if first == hash {
        return Ok(());
    }
    let (shard, index) = at;
    Err(format!("{shard}, index {index}: the {what} of node-{} differs from that of node-{}", node + 1, by + 1))
}

impl Oracle for Digests {
    fn name(&self) -> &'static str {
        "digests"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        let at = (applied.shard, applied.index);
        let command = xxh3_64(&applied.command.encode_to_vec());
        same(&mut self.commands, "command", at, command, applied.node)?;
        let reply = xxh3_64(&applied.reply.encode_to_vec());
        same(&mut self.replies, "reply", at, reply, applied.node)?;
        applied.digest.map_or(Ok(()), |digest| same(&mut self.digests, "digest", at, digest, applied.node))
    }

    /// At the end all replicas of a shard have applied the same index, and have the same digest.
    fn audit(&mut self, world: &World) -> Found {
        let mut first = BTreeMap::new();
        for (position, shard) in world.replicas() {
            let digest = shard.book().digest();
            let (by, other) = *first.entry(shard.id).or_insert((position, digest));
            if digest != other {
                let one = by + 1;
                let two = position + 1;
                return Err(format!(
                    "{}: the digests of node-{one} and node-{two} differ after all work has ended",
                    shard.id
                ));
            }
        }
        Ok(())
    }
}
