//! Reads the committed commands of a shard, for the archive of the backup service.

use andante_api::v1;
use andante_cluster::{ShardId, host::LogPosition};
use andante_machine::mutant;
use andante_macros::boxed;
use andante_router::peer::v1::ReadShardLogRequest;
use prost::Message as _;
use tokio::time::Instant;

use crate::{
    ReadError,
    backup::Backups,
    shard_client::{part_of, unavailable},
};

impl Backups {
    /// Reads from the first replica that has the entries, beginning with this node's. It asks each replica once, because
    /// the caller asks again within seconds.
    ///
    /// # Errors
    /// No replica has answered.
    #[boxed]
    pub async fn read_log(
        &self,
        request: v1::ReadLogRequest,
        deadline: Instant,
    ) -> Result<v1::ReadLogResponse, ReadError> {
        let shard = ShardId(request.shard);
        let asked_ms = self.topology.clock.agreed_ms();
        let replicas = self.topology.host.directory().borrow().replicas.get(&shard).cloned().unwrap_or_default();
        let others = replicas.nodes.into_iter().filter(|node| *node != self.topology.me);
        let own = self.topology.host.has_replica(shard).then_some(self.topology.me);
        let mut result = Err(unavailable(format!("shard {shard}: no replica is known")));
        for node in own.into_iter().chain(others) {
            let answer = if node == self.topology.me {
                self.read_log_here(request, part_of(deadline)).await
            } else {
                self.read_log_at(node, request, part_of(deadline)).await
            };
            match answer {
                // A new replica has purged its whole log, but an older one may still have the entries.
                Ok(response) if response.is_missing => result = Ok(response),
                Ok(response) if response.has_more => return Ok(response),
                Ok(response) => return Ok(v1::ReadLogResponse { complete_ms: asked_ms, ..response }),
                Err(error) if result.is_err() => result = Err(error),
                Err(_) => {}
            }
        }
        result
    }

    /// Reads from this node's replica, and leaves `complete_ms` to the caller.
    ///
    /// # Errors
    /// The replica could not confirm that it is up to date.
    #[boxed]
    pub async fn read_log_here(
        &self,
        request: v1::ReadLogRequest,
        deadline: Instant,
    ) -> Result<v1::ReadLogResponse, ReadError> {
        let v1::ReadLogRequest { shard, after } = request;
        let position = after.map(|v1::LogPosition { index, term, node_id }| LogPosition { term, node_id, index });
        let part = self.topology.host.read_log(ShardId(shard), position, deadline).await;
        let Some(mut part) = part.map_err(|error| unavailable(format!("shard {shard}: {error}")))? else {
            return Ok(v1::ReadLogResponse { after, is_missing: true, ..Default::default() });
        };
        if mutant!(ArchiveSkipsEntry) {
            part.commands.retain(|(index, _)| !index.is_multiple_of(7));
        }
        let commands =
            part.commands.into_iter().map(|(index, command)| v1::LogCommand { index, command: command.into() });
        let LogPosition { term, node_id, index } = part.last;
        Ok(v1::ReadLogResponse {
            after,
            commands: commands.collect(),
            last: Some(v1::LogPosition { index, term, node_id }),
            has_more: part.has_more,
            ..Default::default()
        })
    }

    async fn read_log_at(
        &self,
        node: u64,
        request: v1::ReadLogRequest,
        deadline: Instant,
    ) -> Result<v1::ReadLogResponse, ReadError> {
        let failed = |why: String| unavailable(format!("shard {}: node {node}: {why}", request.shard));
        let asked = ReadShardLogRequest { request: request.encode_to_vec() };
        let answer = self.topology.links.read_log(node, asked, deadline).await;
        let answer = answer.map_err(|error| failed(error.to_string()))?;
        v1::ReadLogResponse::decode(&answer.response[..]).map_err(|error| failed(error.to_string()))
    }
}
