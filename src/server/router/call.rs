//! A score request in the form that the router reads.
//!
//! The generated decoder allocates a string for each track, which takes a third of the time of a large request. This
//! file reads the lists of candidates into one buffer instead. It knows only their usual encoding, and leaves any other
//! encoding and all errors to the generated decoder.

use std::iter::once;

use andante_api::v1;
use prost::{DecodeError, Message as _, decode_length_delimiter};

/// The first byte of a field on the wire, which holds its number and its wire type.
const fn key(number: u8, wire_type: u8) -> u8 {
    (number << 3) | wire_type
}

const VARINT: u8 = 0;
const DOUBLE: u8 = 1;
const DELIMITED: u8 = 2;

/// The fields of `ScoreRequest` that hold candidates.
const CANDIDATES: u8 = key(5, DELIMITED);
const TRACK_IDS: u8 = key(10, DELIMITED);
const RELEVANCES: u8 = key(11, DELIMITED);
/// The fields of `Candidate`.
const TRACK_ID: u8 = key(1, DELIMITED);
const RELEVANCE: u8 = key(2, DOUBLE);

/// A score request whose candidates are in flat lists. It is not validated yet.
#[derive(Debug, Default)]
pub(crate) struct ScoreCall {
    /// All fields except `candidates`, `track_ids` and `relevances`, which are empty here.
    pub(crate) fields: v1::ScoreRequest,
    /// The track ids of both forms, one after the other, and where each one ends.
    ids: String,
    ends: Vec<usize>,
    /// The relevances of both forms.
    pub(crate) relevances: Vec<f64>,
    /// The number of entries in `candidates`.
    pub(crate) messages: usize,
}

impl ScoreCall {
    /// Decodes a `ScoreRequest`.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::decode_usual(bytes).map_or_else(|| Ok(Self::from(&v1::ScoreRequest::decode(bytes)?)), Ok)
    }

    /// Returns `None` if the message is invalid or its encoding is unusual.
    fn decode_usual(mut rest: &[u8]) -> Option<Self> {
        let mut call = Self { ends: Vec::with_capacity(rest.len() / 16), ..Self::default() };
        let mut ids = Vec::with_capacity(rest.len());
        while let [key @ ..0x80, ..] = *rest {
            let field = rest;
            rest = &rest[1..];
            let value = match key & 7 {
                DELIMITED => delimited(&mut rest)?,
                VARINT => rest.split_off(..rest.iter().position(|byte| *byte < 0x80)? + 1)?,
                _ => return None,
            };
            let id = match key {
                TRACK_IDS => value,
                CANDIDATES => {
                    let (id, relevance) = candidate(value)?;
                    call.relevances.push(relevance);
                    call.messages += 1;
                    id
                }
                RELEVANCES => {
                    let (doubles, []) = value.as_chunks() else { return None };
                    call.relevances.extend(doubles.iter().copied().map(f64::from_le_bytes));
                    continue;
                }
                _ => {
                    call.fields.merge(&field[..field.len() - rest.len()]).ok()?;
                    continue;
                }
            };
            ids.extend_from_slice(id);
            call.ends.push(ids.len());
        }
        call.ids = String::from_utf8(ids).ok()?;
        (rest.is_empty() && call.ends.iter().all(|end| call.ids.is_char_boundary(*end))).then_some(call)
    }

    /// The number of track ids, in both forms together.
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether the request has `track_ids` or `relevances`.
    pub(crate) fn is_packed(&self) -> bool {
        self.len() > self.messages || self.relevances.len() > self.messages
    }

    pub(crate) fn track_id(&self, position: usize) -> &str {
        let start = position.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.ids[start..self.ends[position]]
    }

    pub(crate) fn track_ids(&self) -> impl Iterator<Item = &str> {
        once(&0).chain(&self.ends).zip(&self.ends).map(|(start, end)| &self.ids[*start..*end])
    }
}

/// Splits off a value that begins with its length.
#[inline]
fn delimited<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = match **rest {
        [length @ ..0x80, ..] => {
            *rest = &rest[1..];
            length.into()
        }
        _ => decode_length_delimiter(&mut *rest).ok()?,
    };
    rest.split_off(..length)
}

/// The track id and the relevance of an encoded `Candidate`. Encoders leave out a relevance of 0.
#[inline]
fn candidate(message: &[u8]) -> Option<(&[u8], f64)> {
    let mut rest = message.strip_prefix(&[TRACK_ID])?;
    let id = delimited(&mut rest)?;
    let double = if rest.is_empty() { [0; 8] } else { rest.strip_prefix(&[RELEVANCE])?.try_into().ok()? };
    Some((id, f64::from_le_bytes(double)))
}

impl From<&v1::ScoreRequest> for ScoreCall {
    fn from(request: &v1::ScoreRequest) -> Self {
        let v1::ScoreRequest {
            candidates, track_ids, relevances, request_id, listener_id, surface, market, model, ..
        } = request;
        let [request_id, listener_id, surface, market, model] =
            [request_id, listener_id, surface, market, model].map(String::clone);
        let mut call = Self {
            fields: v1::ScoreRequest {
                request_id,
                listener_id,
                surface,
                market,
                model,
                candidates: Vec::new(),
                track_ids: Vec::new(),
                relevances: Vec::new(),
                ..*request
            },
            relevances: candidates.iter().map(|each| each.relevance).chain(relevances.iter().copied()).collect(),
            messages: candidates.len(),
            ..Self::default()
        };
        for id in candidates.iter().map(|each| &each.track_id).chain(track_ids) {
            call.ids.push_str(id);
            call.ends.push(call.ids.len());
        }
        call
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Everything that the router reads. Validation refuses a mix of both forms, so its order does not matter.
    fn content(call: &ScoreCall) -> (v1::ScoreRequest, Vec<&str>, Vec<u64>, usize) {
        let mut ids: Vec<&str> = call.track_ids().collect();
        assert!((0..call.len()).all(|position| call.track_id(position) == ids[position]));
        let mut relevances: Vec<u64> = call.relevances.iter().map(|relevance| (relevance + 0.0).to_bits()).collect();
        if call.is_packed() && call.messages > 0 {
            ids.sort_unstable();
            relevances.sort_unstable();
        }
        (call.fields.clone(), ids, relevances, call.messages)
    }

    fn request() -> impl Strategy<Value = v1::ScoreRequest> {
        let text = || prop::collection::vec(any::<char>(), 1..70).prop_map(String::from_iter);
        let candidates = prop::collection::vec((text(), prop_oneof![Just(0.0), -1.0..1e7f64]), 0..20);
        (text(), candidates, any::<(bool, u64, bool)>()).prop_map(
            |(model, candidates, (is_packed, hold_ms, offers))| {
                let request = v1::ScoreRequest { model, hold_ms, offers, ..Default::default() };
                if is_packed {
                    let (track_ids, relevances) = candidates.into_iter().unzip();
                    return v1::ScoreRequest { track_ids, relevances, ..request };
                }
                let message = |(track_id, relevance)| v1::Candidate { track_id, relevance };
                v1::ScoreRequest { candidates: candidates.into_iter().map(message).collect(), ..request }
            },
        )
    }

    #[test]
    fn a_character_that_is_split_between_two_ids_is_refused() {
        let [first, second] = *"ä".as_bytes() else { unreachable!("it has two bytes") };
        assert!(ScoreCall::decode(&[TRACK_IDS, 1, first, TRACK_IDS, 1, second]).is_err());
    }

    #[test]
    fn relevances_that_are_not_packed_are_read_too() {
        let bytes = [&[TRACK_IDS, 1, b'a', key(11, DOUBLE)][..], &0.5f64.to_le_bytes()].concat();
        let call = ScoreCall::decode(&bytes).unwrap();
        assert_eq!((call.track_id(0), &call.relevances[..]), ("a", &[0.5][..]));
    }

    proptest! {
        #[test]
        fn the_usual_encoding_needs_no_generated_decoder(request in request()) {
            let (decoded, expected) = (ScoreCall::decode_usual(&request.encode_to_vec()).unwrap(), (&request).into());
            prop_assert_eq!(content(&decoded), content(&expected));
        }

        #[test]
        fn changed_bytes_give_the_same_result_as_the_generated_decoder(
            requests in prop::collection::vec(request(), 1..3),
            changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..3),
            cut in 0..3usize,
        ) {
            let mut bytes: Vec<u8> = requests.iter().flat_map(|request| request.encode_to_vec()).collect();
            changes.into_iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = byte);
            bytes.truncate(bytes.len() - cut);
            let expected = v1::ScoreRequest::decode(&*bytes).map(|request| ScoreCall::from(&request));
            let decoded = ScoreCall::decode(&bytes);
            prop_assert_eq!(decoded.as_ref().map(content), expected.as_ref().map(content));
        }
    }
}
