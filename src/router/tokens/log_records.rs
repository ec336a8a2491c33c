//! Makes the decision log's records of claims.

use andante_api::v1::{self, ClaimRecord, ClaimStatus};
use xxhash_rust::xxh3::xxh3_64;

use super::claim::ClaimOptions;
use crate::{decision_log::Record, router::Router};

impl Router {
    /// Logs the result of a claim, if its listener is sampled. An expired or damaged quote has no record.
    pub(crate) fn log_claim(
        &self,
        signed: &[u8],
        options: ClaimOptions,
        status: ClaimStatus,
        placement: Option<&v1::Placement>,
    ) {
        let Some(quote) = self.open_quote(signed).ok().filter(|quote| self.decision_log.samples(quote.listener)) else {
            return;
        };
        let (allowance, sequence) = self.token_numbers(placement);
        let record = ClaimRecord {
            at_ms: self.topology.clock.now_ms(),
            offer_id: offer_id(signed),
            listener: String::new(),
            campaign: self.cell_of(&quote).map(|cell| String::from(&*cell.view().settings.name)).unwrap_or_default(),
            incarnation: quote.incarnation,
            track_id: quote.track_id.into(),
            status: status.into(),
            hold_out: options.hold_out,
            allowance,
            sequence,
            placement_id: placement_id(placement),
            measures_lift: options.measures_lift,
            hold_out_share: options.hold_out_share,
        };
        self.decision_log.add(quote.listener, Record::Claim(record));
    }

    /// The allowance and the sequence number of a placement's token, or zeros.
    pub(crate) fn token_numbers(&self, placement: Option<&v1::Placement>) -> (u32, u32) {
        let token = placement.and_then(|placement| self.keys.load().open(&placement.token).ok());
        token.map_or((0, 0), |token| (token.number, token.sequence))
    }
}

pub(crate) fn placement_id(placement: Option<&v1::Placement>) -> String {
    placement.map(|placement| placement.placement_id.clone()).unwrap_or_default()
}

pub(crate) fn offer_id(quote: &[u8]) -> String {
    format!("{:016x}", xxh3_64(quote))
}
