//! Quotes. A quote is a signed winning bid, for which one node asks another for a token.
//!
//! No state stands behind a quote, so it holds everything that the claim needs. Numbers are big-endian.
//!
//! | field | bytes |
//! |---|---|
//! | version: [`QUOTE_VERSION`] | 1 |
//! | key id | 1 |
//! | cluster: [`cluster_tag`] | 4 |
//! | campaign: hash of its name | 8 |
//! | incarnation of the campaign | 4 |
//! | revision of the campaign, low bits | 4 |
//! | listener: hash of the id | 8 |
//! | surface: its number | 2 |
//! | market: two letters | 2 |
//! | arm | 2 |
//! | expiry, UTC seconds | 4 |
//! | score, as a float | 4 |
//! | track id | 1 to 64 |
//! | MAC: BLAKE3 keyed hash of all bytes before it, truncated | 12 |
//!
//! A quote is signed first, and its listener is then encrypted with a keyed hash of the MAC. The other fields
//! could not serve as the nonce, because two listeners can get the same bid.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    limits::TRACK_BYTES_MAX,
    packed::{Reader, Writer},
    token::{QUOTE_VERSION, TokenError, TokenKeys},
};

/// How long a quote can be claimed. Later claims would often find the budget spent.
pub const QUOTE_LIFE_MS: u64 = 30_000;

/// The bytes before the track id.
const HEAD_BYTES: usize = 44;
/// A quote lives for seconds and replies carry many, so its MAC is shorter than a token's.
const MAC_BYTES: usize = 12;
const QUOTE_BYTES_MAX: usize = HEAD_BYTES + TRACK_BYTES_MAX + MAC_BYTES;
const LISTENER: Range<usize> = 22..30;
/// The first byte of the input from which the listener's mask is hashed. No token or quote begins with it.
const MASK_DOMAIN: u8 = 0xff;

/// The content of a quote.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Quote<'a> {
    /// Hash of the campaign's name.
    pub campaign: u64,
    /// Incarnation of the campaign.
    pub incarnation: u32,
    /// The low bits of the campaign's revision at the time of the bid.
    pub revision: u32,
    /// Hash of the listener's id.
    pub listener: u64,
    /// The number that the directory has assigned to the surface, or 0 if it has none.
    pub surface: u16,
    /// The two letters of the market.
    pub market: [u8; 2],
    /// The arm of the caller's experiment.
    pub arm: u16,
    /// The quote can be claimed until this time, in UTC seconds.
    pub expires_s: u32,
    /// The bid's score.
    pub score: f32,
    /// The track.
    pub track_id: &'a str,
}

/// Why a quote cannot be claimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuoteError {
    /// The bytes are damaged or forged, or are not a quote.
    Invalid,
    /// Another cluster signed it, or this one before a restore.
    OtherCluster,
    /// It was signed with a key that this node has not received yet. Another node may accept it.
    KeyAhead,
    /// Its time is over.
    Expired,
}

/// The number by which a quote names the cluster with this id and incarnation.
pub fn cluster_tag(cluster_id: &[u8], incarnation: u32) -> u32 {
    xxh3_64_with_seed(cluster_id, incarnation.into()) as u32
}

/// The expiry of a quote that is issued now, rounded up to whole seconds.
pub fn expiry_s(now_ms: u64) -> u32 {
    u32::try_from(now_ms.saturating_add(QUOTE_LIFE_MS).div_ceil(1_000)).unwrap_or(u32::MAX)
}

/// A score with the precision that a quote keeps. It stays above 0 and is otherwise never rounded up.
pub fn quoted_score(score: f64) -> f32 {
    let nearest = score as f32;
    (if f64::from(nearest) > score { nearest.next_down() } else { nearest }).max(f32::MIN_POSITIVE)
}

/// Encrypts or decrypts the listener of a signed quote.
fn mask_listener(quote: &mut [u8], key: &[u8; 32]) {
    let mut input = [MASK_DOMAIN; 1 + MAC_BYTES];
    input[1..].copy_from_slice(&quote[quote.len() - MAC_BYTES..]);
    quote[LISTENER].iter_mut().zip(blake3::keyed_hash(key, &input).as_bytes()).for_each(|(byte, mask)| *byte ^= mask);
}

impl<'a> Quote<'a> {
    /// Signs the quote with the current key, for the cluster with this tag.
    pub fn sign(&self, keys: &TokenKeys, cluster: u32) -> Vec<u8> {
        let mut quote = Writer::with_capacity(HEAD_BYTES + self.track_id.len() + MAC_BYTES);
        quote.put(1, QUOTE_VERSION).put(1, keys.current_id()).put(4, cluster);
        quote.put(8, self.campaign).put(4, self.incarnation).put(4, self.revision).put(8, self.listener);
        quote.put(2, self.surface).bytes(&self.market).put(2, self.arm);
        quote.put(4, self.expires_s).put(4, self.score.to_bits()).bytes(self.track_id.as_bytes());
        let mut signed = keys.sign(quote.finish(), MAC_BYTES);
        mask_listener(&mut signed, keys.current_key());
        signed
    }

    /// The content of an authentic quote of the cluster with this tag.
    ///
    /// # Errors
    /// Why the bytes cannot be claimed at `now_ms`.
    pub fn open(bytes: &'a [u8], keys: &TokenKeys, cluster: u32, now_ms: u64) -> Result<Self, QuoteError> {
        let track_bytes = bytes.len().saturating_sub(HEAD_BYTES + MAC_BYTES);
        if !(1..=TRACK_BYTES_MAX).contains(&track_bytes) || bytes[0] != QUOTE_VERSION {
            return Err(QuoteError::Invalid);
        }
        let key_id = bytes[1];
        if bytes[2..6] != cluster.to_be_bytes() {
            return Err(QuoteError::OtherCluster);
        }
        let mut buffer = [0; QUOTE_BYTES_MAX];
        let signed = &mut buffer[..bytes.len()];
        signed.copy_from_slice(bytes);
        if let Ok(key) = keys.key(key_id) {
            mask_listener(signed, key);
        }
        match keys.verify(key_id, signed, MAC_BYTES) {
            Ok(()) => {}
            Err(TokenError::KeyAhead) => return Err(QuoteError::KeyAhead),
            Err(_) => return Err(QuoteError::Invalid),
        }
        let mut read = Reader::new(&signed[6..]);
        // The fields of a struct expression are evaluated in the order in which they are written.
        let quote = Self {
            campaign: read.take(8),
            incarnation: read.take(4) as u32,
            revision: read.take(4) as u32,
            listener: read.take(8),
            surface: read.take(2) as u16,
            market: (read.take(2) as u16).to_be_bytes(),
            arm: read.take(2) as u16,
            expires_s: read.take(4) as u32,
            score: f32::from_bits(read.take(4) as u32),
            track_id: str::from_utf8(&bytes[HEAD_BYTES..HEAD_BYTES + track_bytes]).map_err(|_| QuoteError::Invalid)?,
        };
        if now_ms > u64::from(quote.expires_s) * 1_000 {
            return Err(QuoteError::Expired);
        }
        Ok(quote)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CLUSTER: u32 = 7;
    const QUOTE: Quote<'_> = Quote {
        campaign: 1,
        incarnation: 2,
        revision: 3,
        listener: 4,
        surface: 5,
        market: *b"SE",
        arm: 6,
        expires_s: 1_030,
        score: 0.25,
        track_id: "track",
    };

    fn keys(id: u8) -> TokenKeys {
        TokenKeys::new(1, vec![(id, [id; 32])], id).unwrap()
    }

    #[test]
    fn a_quote_can_be_claimed_for_thirty_seconds_and_only_in_its_cluster() {
        assert_eq!([expiry_s(1_000_000), expiry_s(1_000_001), expiry_s(u64::MAX)], [1_030, 1_031, u32::MAX]);
        let signed = QUOTE.sign(&keys(4), CLUSTER);
        for (key, cluster, now_ms, expected) in [
            (4, CLUSTER, 1_030_000, Ok(QUOTE)),
            (4, CLUSTER, 1_030_001, Err(QuoteError::Expired)),
            (4, CLUSTER + 1, 0, Err(QuoteError::OtherCluster)),
            (3, CLUSTER, 0, Err(QuoteError::KeyAhead)),
            (5, CLUSTER, 0, Err(QuoteError::Invalid)),
        ] {
            assert_eq!(Quote::open(&signed, &keys(key), cluster, now_ms), expected);
        }
        assert_ne!(cluster_tag(b"one", 1), cluster_tag(b"one", 2), "a restore changes the tag");
        assert_ne!(cluster_tag(b"one", 1), cluster_tag(b"two", 1));
    }

    #[test]
    fn a_quote_with_a_flipped_bit_or_a_missing_end_is_refused() {
        let signed = QUOTE.sign(&keys(4), CLUSTER);
        for bit in 0..signed.len() * 8 {
            let mut flipped = signed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(Quote::open(&flipped, &keys(4), CLUSTER, 0).is_err(), "bit {bit}");
        }
        for length in 0..signed.len() {
            assert_eq!(Quote::open(&signed[..length], &keys(4), CLUSTER, 0), Err(QuoteError::Invalid));
        }
    }

    #[test]
    fn equal_offers_for_different_listeners_have_different_masks() {
        let mask = |listener: u64| {
            let signed = Quote { listener, ..QUOTE }.sign(&keys(4), CLUSTER);
            Reader::new(&signed[LISTENER]).take(8) ^ listener
        };
        let masks: std::collections::BTreeSet<u64> = (0..1_000).map(mask).collect();
        assert!(masks.len() == 1_000 && !masks.contains(&0));
    }

    proptest! {
        #[test]
        fn every_field_comes_back_and_a_quote_is_never_a_token(
            (campaign, incarnation, revision, listener) in any::<(u64, u32, u32, u64)>(),
            (surface, market, arm, expires_s) in any::<(u16, [u8; 2], u16, u32)>(),
            score in 0.0..10.0f32,
            track in prop::collection::vec(any::<char>(), 1..=16),
        ) {
            let track_id = &String::from_iter(track);
            let quote = Quote { campaign, incarnation, revision, listener, surface, market, arm, expires_s, score, track_id };
            let signed = quote.sign(&keys(4), CLUSTER);
            prop_assert!(signed.len() <= 120);
            prop_assert_eq!(Quote::open(&signed, &keys(4), CLUSTER, 0), Ok(quote));
            prop_assert_eq!(keys(4).open(&signed), Err(TokenError::Quote));
        }

        #[test]
        fn a_quoted_score_is_positive_and_not_above_the_cap(score in 1e-9..10.0f64) {
            let quoted = f64::from(quoted_score(score));
            prop_assert!(quoted <= score && quoted > 0.999_999 * score);
            prop_assert!(quoted_score(f64::MIN_POSITIVE) > 0.0);
        }
    }
}
