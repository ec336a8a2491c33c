//! Requests of the layer above to its counterpart on another node, over the link that the groups share.

use andante_macros::boxed;
use bytes::Bytes;
use tokio::time::Instant;

use super::{Host, answerer::Answerer, group::MAX_COMMAND_BYTES};
use crate::{NodeId, peer::AskError};

impl Host {
    /// Sets the [`Answerer`] for questions of other nodes, which are refused until then. Later calls have no effect.
    pub fn set_answerer(&self, answerer: impl Answerer) {
        let _ = self.shared.answerer.set(Box::new(answerer));
    }

    /// Sends a question to the [`Answerer`] of another node. For small and frequent ones: many share a message.
    ///
    /// # Errors
    /// See [`AskError`]: it says whether the question may have arrived.
    #[boxed]
    pub async fn ask(&self, node: NodeId, question: Bytes, deadline: Instant) -> Result<Bytes, AskError> {
        let limit = deadline.saturating_duration_since(Instant::now());
        if question.len() > MAX_COMMAND_BYTES || limit.is_zero() || self.shared.gate.is_stopping() {
            return Err(AskError::NotAsked);
        }
        self.shared.peers.ask(node, question, limit).await
    }
}
