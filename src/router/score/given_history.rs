//! The history of a score request in the form that the router reads.
//!
//! The generated decoder allocates a string for each promotion. With thirty of them, that takes a tenth of a slate's time.

use std::ops::Range;

use andante_api::v1;
use prost::encoding::decode_varint;

use super::wire::{DELIMITED, VARINT, delimited, key};

// The Protocol Buffers keys of the fields of `PromotionHistory`.
const CAMPAIGNS: u8 = key(1, DELIMITED);
const TIMES_MS: u8 = key(2, DELIMITED);
const KEEPS_MEASURED: u8 = key(3, VARINT);
/// A low estimate of a promotion's size on the wire. It decides how much capacity the lists get.
const PROMOTION_BYTES: usize = 16;

/// A listener's promotions as the caller gave them. They are not validated yet.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct GivenHistory {
    /// The campaign names of all promotions, concatenated.
    names: String,
    /// Where each promotion's name lies in `names`.
    name_ranges: Vec<Range<usize>>,
    /// The time of each promotion.
    pub times_ms: Vec<u64>,
    /// See `PromotionHistory`.
    pub keeps_measured: bool,
}

impl GivenHistory {
    /// Decodes a `PromotionHistory`. Returns `None` if it is invalid or its encoding is unusual.
    pub(super) fn decode_usual(mut message: &[u8]) -> Option<Self> {
        let expected = message.len() / PROMOTION_BYTES;
        let mut names = Vec::with_capacity(message.len());
        let mut name_ranges = Vec::with_capacity(expected);
        let mut times_ms = Vec::with_capacity(expected);
        while let Some(&key @ (CAMPAIGNS | TIMES_MS)) = message.first() {
            message = &message[1..];
            let mut value = delimited(&mut message)?;
            if key == CAMPAIGNS {
                name_ranges.push(names.len()..names.len() + value.len());
                names.extend_from_slice(value);
                continue;
            }
            while !value.is_empty() {
                times_ms.push(decode_varint(&mut value).ok()?);
            }
        }
        // Every valid name is ASCII.
        let names = String::from_utf8(names).ok().filter(|names| names.is_ascii())?;
        // Only the flag `keeps_measured` may follow the lists.
        let keeps_measured = message == [KEEPS_MEASURED, 1];
        (keeps_measured || message.is_empty()).then_some(Self { names, name_ranges, times_ms, keeps_measured })
    }

    /// The campaign of each promotion.
    pub fn campaigns(&self) -> impl ExactSizeIterator<Item = &str> {
        self.name_ranges.iter().map(|range| &self.names[range.clone()])
    }
}

impl From<&v1::PromotionHistory> for GivenHistory {
    fn from(history: &v1::PromotionHistory) -> Self {
        let mut given =
            Self { times_ms: history.times_ms.clone(), keeps_measured: history.keeps_measured, ..Self::default() };
        for name in &history.campaigns {
            given.name_ranges.push(given.names.len()..given.names.len() + name.len());
            given.names.push_str(name);
        }
        given
    }
}
