//! What a quote says about its campaign, read without its key.

use andante_campaign::quote::QUOTE_VERSION;

use super::token::big_endian;
use crate::linearizability::Version;

/// The cluster, the campaign and the campaign's version that made an offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuoteId {
    /// The cluster's tag.
    pub cluster: u32,
    /// Hash of the campaign's name.
    pub campaign: u64,
    /// The campaign's version. A quote has only 32 bits of the revision, but no run needs more.
    pub version: Version,
}

impl QuoteId {
    /// Reads a quote. Returns `None` if the bytes are too few or do not begin like a quote.
    pub fn read(quote: &[u8]) -> Option<Self> {
        let head = quote.get(..22).filter(|head| head[0] == QUOTE_VERSION)?;
        Some(Self {
            cluster: big_endian(&head[2..6]) as u32,
            campaign: big_endian(&head[6..14]),
            version: Version { incarnation: big_endian(&head[14..18]) as u32, revision: big_endian(&head[18..22]) },
        })
    }
}

#[cfg(test)]
mod tests {
    use andante_campaign::{quote::Quote, token::TokenKeys};

    use super::{super::TokenId, *};

    #[test]
    fn it_reads_what_was_signed_and_a_quote_as_long_as_a_token_is_no_token() {
        let quote = Quote {
            campaign: 0x0102_0304_0506_0708,
            incarnation: 9,
            revision: 10,
            listener: u64::MAX,
            surface: 1,
            market: *b"SE",
            arm: 2,
            expires_s: 3,
            score: 0.5,
            track_id: "track-01",
        };
        let bytes = quote.sign(&TokenKeys::new(1, vec![(1, [7; 32])], 1).expect("keys"), 11);
        let version = Version { incarnation: 9, revision: 10 };
        assert_eq!(QuoteId::read(&bytes), Some(QuoteId { cluster: 11, campaign: quote.campaign, version }));
        assert_eq!(QuoteId::read(&bytes[..21]), None);
        assert_eq!((bytes.len(), TokenId::read(&bytes)), (64, None));
    }
}
