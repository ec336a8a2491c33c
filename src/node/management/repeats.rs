//! Finds out whether a write request was applied before.
//!
//! The book recognises a repeated write by itself. This read is for a request that the node would now refuse without a
//! write, because such a request may have been applied while it still fitted.

use andante_base::feature::EARLIER_REPLIES;
use andante_campaign::{
    proto::{Caller, Content, Create, Operation, Refusal, Reply, Spec, Update, owner_command::Command},
    request::Asked,
};
use andante_router::peer::v1::ReadEarlierReply;
use tokio::time::Instant;

use crate::{CampaignView, Campaigns, WriteError, error::ApiError, peer_read::Read};

impl Campaigns {
    /// Returns the campaign of this name if the request has already created or updated it, and `None` if its id is new.
    /// The read is linearizable.
    ///
    /// # Errors
    /// [`WriteError::Gone`] if the request was applied and the campaign has since been deleted, and a refusal if the id
    /// belongs to another request.
    pub(crate) async fn applied_before(
        &self,
        asked: Asked<'_>,
        operation: Operation,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<CampaignView>, ApiError> {
        assert!(matches!(operation, Operation::Create | Operation::Update));
        if asked.id.is_empty() {
            return Ok(None);
        }
        let query = ReadEarlierReply {
            name: name.to_owned(),
            request_id: asked.id.to_owned(),
            operation: operation.into(),
            content: asked.content.map(|content| Content { asked_ms: self.topology.clock.now_ms(), ..content }),
            owners: asked.caller.map(|caller| caller.owners.clone()).unwrap_or_default(),
        };
        let reply = if self.shards.feature_level() >= EARLIER_REPLIES {
            let read = Read::EarlierReply(query.clone());
            let local = || self.earlier_reply_here(&query);
            let shard = self.shards.shard_of(name);
            Box::pin(self.shards.read_one(shard, &read, deadline, local, |response| response.earlier_reply)).await?
        } else {
            Box::pin(self.earlier_reply_through_log(query, deadline)).await?
        };
        let Some(reply) = reply else { return Ok(None) };
        let campaign = WriteError::unless_applied(reply)?.campaign.ok_or(WriteError::Gone)?;
        Ok(Some(self.view_after(campaign, deadline).await))
    }

    /// Answers the read from the local replica.
    pub(super) fn earlier_reply_here(&self, query: &ReadEarlierReply) -> Option<Reply> {
        let shard = self.topology.shards.get(self.shards.shard_of(&query.name))?;
        let caller = Caller { owners: query.owners.clone(), ..Caller::default() };
        let asked = Asked { id: &query.request_id, content: query.content, caller: Some(&caller) };
        shard.book().earlier_reply(&query.name, asked, query.operation())
    }

    /// Stands in for the read during an upgrade. No read of the previous release shows the requests of deleted campaigns,
    /// so the question goes through the log. The book looks at the id first, and refuses settings without a billable kind.
    async fn earlier_reply_through_log(
        &self,
        query: ReadEarlierReply,
        deadline: Instant,
    ) -> Result<Option<Reply>, WriteError> {
        let shard = self.shards.shard_of(&query.name);
        let request_id = query.request_id.clone();
        let owner = query.owners.first().cloned().unwrap_or_default();
        let spec = Some(Spec { name: query.name.clone(), owner, ..Spec::default() });
        let command = match query.operation() {
            Operation::Create => Command::Create(Create { request_id, spec, ..Create::default() }),
            _ => Command::Update(Update { request_id, spec, ..Update::default() }),
        };
        let caller = Caller { owners: query.owners, ..Caller::default() };
        let command = andante_base::commands::owner_command(query.content, Some(&caller), command);
        let reply = self.shards.propose(shard, command, &query.request_id, deadline).await?;
        match reply.refusal() {
            Refusal::Unspecified | Refusal::RequestReused | Refusal::Restoring => Ok(Some(reply)),
            _ => Ok(None),
        }
    }
}
