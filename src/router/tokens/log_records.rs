//! Makes the decision log's records of claims.

use andante_api::v1::{self, ClaimRecord, ClaimStatus};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::claim::ClaimOptions;
use crate::{decision_log::Record, router::Router};

impl Router {
    /// Logs the result of a claim, if its listener is sampled. An expired or damaged quote has no record. See
    /// [`offer_id`] for `id_seed`.
    pub(crate) fn log_claim(
        &self,
        signed: &[u8],
        id_seed: u64,
        options: ClaimOptions,
        status: ClaimStatus,
        placement: Option<&v1::Placement>,
    ) {
        let Some(quote) = self.open_quote(signed).ok().filter(|quote| self.decision_log.samples(quote.listener)) else {
            return;
        };
        let token = placement.and_then(|placement| self.keys.load().open(&placement.token).ok());
        let (allowance, sequence) = token.map_or((0, 0), |token| (token.number, token.sequence));
        let record = ClaimRecord {
            at_ms: self.topology.clock.now_ms(),
            offer_id: offer_id(signed, id_seed),
            listener: String::new(),
            campaign: self.cell_of(&quote).map(|cell| String::from(&*cell.view().settings.name)).unwrap_or_default(),
            incarnation: quote.incarnation,
            track_id: quote.track_id.into(),
            status: status.into(),
            hold_out: options.hold_out,
            allowance,
            sequence,
            placement_id: placement.map(|placement| placement.placement_id.clone()).unwrap_or_default(),
            measures_lift: options.measures_lift,
            hold_out_share: options.hold_out_share,
        };
        self.decision_log.add(quote.listener, Record::Claim(record));
    }
}

/// The id that joins an offer with its claim. Two slates can have equal quotes, so a slate gives its seed. A claim of its own
/// knows only the quote, and both records then use 0.
pub(crate) fn offer_id(quote: &[u8], seed: u64) -> String {
    format!("{:016x}", xxh3_64_with_seed(quote, seed))
}
