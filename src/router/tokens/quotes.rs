//! Signs quotes, opens them, and finds their cells.

use std::sync::Arc;

use andante_actor::cell::Cell;
use andante_api::v1::ClaimStatus;
use andante_campaign::quote::{Quote, QuoteError, cluster_tag};

use crate::router::Router;

impl Router {
    pub(crate) fn sign(&self, quote: &Quote) -> Vec<u8> {
        let keys = self.keys.load();
        let cluster = cluster_tag(&self.cluster_id, keys.cluster_incarnation());
        quote.sign(&keys, cluster)
    }

    pub(crate) fn open_quote<'a>(&self, quote: &'a [u8]) -> Result<Quote<'a>, ClaimStatus> {
        let keys = self.keys.load();
        let cluster = cluster_tag(&self.cluster_id, keys.cluster_incarnation());
        Quote::open(quote, &keys, cluster, self.topology.clock.now_ms()).map_err(|error| match error {
            QuoteError::Invalid => ClaimStatus::InvalidQuote,
            QuoteError::OtherCluster => ClaimStatus::OtherCluster,
            QuoteError::KeyAhead => ClaimStatus::Unavailable,
            QuoteError::Expired => ClaimStatus::Expired,
        })
    }

    /// This node's cell of the campaign with the quote's name. It may belong to another incarnation.
    pub(crate) fn cell_of(&self, quote: &Quote) -> Option<Arc<Cell>> {
        let shard = self.topology.shards.get(self.topology.host.shard_of(quote.campaign))?;
        shard.cell(quote.campaign).or_else(|| self.topology.catalog.cell(shard.id, quote.campaign))
    }
}
