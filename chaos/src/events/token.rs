//! The identity of a token, read without its key. The layout never changes within a version.

use andante_campaign::{
    proto,
    token::{TOKEN_V1_BYTES, TOKEN_V2_BYTES},
};

/// Which token it is: the unit that is billed once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenId {
    /// Hash of the campaign's name.
    pub campaign: u64,
    /// The campaign's incarnation.
    pub incarnation: u32,
    /// The allowance.
    pub number: u32,
    /// Its sequence number.
    pub sequence: u32,
}

/// An allowance: its campaign's key, the campaign's incarnation, and its number.
pub type AllowanceId = (u64, u32, u32);

impl TokenId {
    /// Reads a token of any version. Returns `None` if the bytes have the version or length of none.
    pub fn read(token: &[u8]) -> Option<Self> {
        let sequence = match (token.first(), token.len()) {
            (Some(1), TOKEN_V1_BYTES) => &token[22..26],
            (Some(2 | 3), TOKEN_V2_BYTES) => &token[22..24],
            _ => return None,
        };
        Some(Self {
            campaign: big_endian(&token[6..14]),
            incarnation: big_endian(&token[14..18]) as u32,
            number: big_endian(&token[18..22]) as u32,
            sequence: big_endian(sequence) as u32,
        })
    }

    /// The token's allowance.
    pub fn allowance(&self) -> AllowanceId {
        (self.campaign, self.incarnation, self.number)
    }
}

/// Whether a token's frequency cap was counted in the history of its request.
pub fn has_history(token: &[u8]) -> bool {
    matches!(token, [3, _, flags, ..] if flags & 0x80 != 0)
}

/// The number in up to eight bytes.
fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

impl From<&proto::Outcome> for TokenId {
    fn from(outcome: &proto::Outcome) -> Self {
        let proto::Outcome { campaign, incarnation, number, sequence, .. } = *outcome;
        Self { campaign, incarnation, number, sequence }
    }
}

#[cfg(test)]
mod tests {
    use andante_campaign::token::{Origin, TokenDetails, TokenFields, TokenKeys};

    use super::*;

    #[test]
    fn it_reads_what_was_minted_in_every_version() {
        let id = TokenId { campaign: 0x0102_0304_0506_0708, incarnation: 9, number: 10, sequence: 0x0b0c };
        let TokenId { campaign, incarnation, number, sequence } = id;
        for details in [
            TokenDetails::V1 { surface: 13, expiry_ms: 14 },
            TokenDetails::V2(Origin::default()),
            TokenDetails::V3(Origin::default()),
        ] {
            let fields = TokenFields { campaign, incarnation, number, sequence, listener: u64::MAX, details };
            let token = TokenKeys::new(1, vec![(1, [7; 32])], 1).expect("keys").mint(&fields);
            assert_eq!(TokenId::read(&token), Some(id));
            assert_eq!(TokenId::read(&token[..40]), None);
        }
    }
}
