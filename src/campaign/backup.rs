//! Digests that compare the campaigns of a backup.

use std::{fmt, iter::Sum, ops::Add, str::FromStr};

use prost::Message as _;

use super::{
    book::{CampaignState, EntryForm},
    proto::CampaignBackup,
};

/// Bytes of a digest.
pub const DIGEST_BYTES: usize = 16;

/// A hash of a set of campaigns, covering everything in their backup entries. It is the sum of one hash for each
/// campaign, so neither their order nor their shards matter.
///
/// It detects accidental damage but not forgery, because an attacker can construct campaigns whose sums collide.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LedgersDigest(u128);

impl LedgersDigest {
    /// Returns the digest of one encoded `CampaignBackup`.
    pub fn of(campaign: &[u8]) -> Self {
        let hash = blake3::hash(campaign);
        let (first, _) = hash.as_bytes().split_first_chunk().expect("a hash is longer");
        Self(u128::from_be_bytes(*first))
    }

    /// Returns the digest in big-endian byte order.
    pub fn to_bytes(self) -> [u8; DIGEST_BYTES] {
        self.0.to_be_bytes()
    }

    /// Reads a digest. Returns `None` if the length is wrong.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Some(Self(u128::from_be_bytes(bytes.try_into().ok()?)))
    }
}

impl Add for LedgersDigest {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(self.0.wrapping_add(other.0))
    }
}

impl Sum for LedgersDigest {
    fn sum<I: Iterator<Item = Self>>(digests: I) -> Self {
        digests.fold(Self::default(), Add::add)
    }
}

impl fmt::Display for LedgersDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for LedgersDigest {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text.len() == 2 * DIGEST_BYTES && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        let digest = digits.then(|| u128::from_str_radix(text, 16).ok()).flatten();
        digest.map(Self).ok_or("a digest has 32 hexadecimal digits")
    }
}

/// Decodes a campaign of a backup without tokens, and checks that it can be restored.
///
/// # Errors
/// A description of the defect.
pub fn decode(bytes: &[u8]) -> Result<CampaignBackup, String> {
    let backup = CampaignBackup::decode(bytes).map_err(|error| format!("it can't be decoded: {error}"))?;
    CampaignState::from_backup(&backup, EntryForm::WithoutTokens)?;
    Ok(backup)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_campaigns_does_not_matter_and_each_of_them_does() {
        let [a, b, c] = [&b"a"[..], b"b", b"c"].map(LedgersDigest::of);
        assert_eq!([a, b, c].into_iter().sum::<LedgersDigest>(), (c + a) + b);
        assert_ne!(a + b, a + c);
        assert_ne!(a + a, LedgersDigest::default(), "twice is not never");
    }

    #[test]
    fn a_digest_survives_being_written() {
        let digest = LedgersDigest::of(b"a");
        assert_eq!(digest.to_string().parse(), Ok(digest));
        assert_eq!(LedgersDigest::from_bytes(&digest.to_bytes()), Some(digest));
        for text in ["", "12", "+0000000000000000000000000000001", "0000000000000000000000000000000G"] {
            assert!(text.parse::<LedgersDigest>().is_err(), "{text}");
        }
    }
}
