//! A request for a slate in the form that the router reads.
//!
//! The generated decoder allocates a string for each track, which takes a third of the time of a large request. This
//! file leaves the track ids in the message's buffer instead. It knows only their usual encoding, and leaves any other
//! encoding and all errors to the generated decoder.

use std::ops::Range;

use andante_actor::cell::track_key;
use andante_api::{hold_out, v1};
use bytes::Bytes;
use prost::{DecodeError, Message};

use super::{
    given_history::GivenHistory,
    wire::{DELIMITED, DOUBLE, VARINT, delimited, key, long_key},
};
use crate::tokens::ClaimOptions;

// The Protocol Buffers keys of the fields of `BuildSlateRequest` that hold the candidates and the history.
const CANDIDATES: u8 = key(5, DELIMITED);
const TRACK_IDS: u8 = key(10, DELIMITED);
const RELEVANCES: u8 = key(11, DELIMITED);
const HISTORY: [u8; 2] = long_key(17, DELIMITED);
// The keys of the fields of `Candidate`.
const TRACK_ID: u8 = key(1, DELIMITED);
const RELEVANCE: u8 = key(2, DOUBLE);

/// A low estimate of a candidate's size on the wire. It decides how much capacity the lists get.
const CANDIDATE_BYTES: usize = 20;

/// A request for a slate whose candidates are in flat lists. It is not validated yet.
///
/// A caller sends its candidates either as messages in `candidates`, or *packed* in `track_ids` and `relevances`.
#[derive(Debug, Default)]
pub struct SlateCall {
    /// All fields except `candidates`, `track_ids`, `relevances` and `history`, which are empty here.
    pub fields: v1::BuildSlateRequest,
    /// The bytes that contain the candidates' track ids.
    buffer: Bytes,
    /// Where each candidate's id lies in that buffer.
    pub ids: Vec<Range<usize>>,
    /// The hash of each track id.
    pub(super) tracks: Vec<u64>,
    /// The relevance of each candidate.
    pub relevances: Vec<f64>,
    /// The number of entries in `candidates`.
    pub messages: usize,
    /// The listener's recent promotions, if the request has them.
    pub history: Option<GivenHistory>,
}

impl SlateCall {
    /// The options for claiming the winners' tokens. The listener is held out if the request says so. If it does not say,
    /// the listener's id, the salt and the hold-out share decide.
    pub(super) fn claim_options(&self) -> ClaimOptions {
        let v1::BuildSlateRequest { hold_out_share, ref hold_out_salt, .. } = self.fields;
        let is_selected = || hold_out::contains(hold_out_share, hold_out_salt, &self.fields.listener_id);
        let hold_out = self.fields.hold_out.unwrap_or_else(is_selected);
        ClaimOptions {
            hold_out,
            measures_lift: hold_out || hold_out_share > 0.0,
            hold_out_share,
            ..ClaimOptions::default()
        }
    }

    /// The positions of the pinned tracks that are in the caller's slate.
    pub(super) fn pinned_positions(&self) -> impl Iterator<Item = usize> {
        let slate = || self.tracks.iter().take(self.fields.slate_length as usize);
        self.fields
            .pinned_track_ids
            .iter()
            .map(track_key)
            .filter_map(move |pinned| slate().position(|track| *track == pinned))
    }

    /// Decodes a `BuildSlateRequest`. It tries the fast decoder of this file first, and falls back to the generated one.
    pub fn decode(message: Bytes) -> Result<Self, DecodeError> {
        match Self::decode_usual(&message) {
            Some(call) => Ok(Self { buffer: message, ..call }),
            None => Ok(v1::BuildSlateRequest::decode(&*message)?.into()),
        }
    }

    /// Whether all candidates and the history were decoded by this file. Any that have an unusual encoding end up in `fields`.
    fn has_flat_lists_only(&self) -> bool {
        let v1::BuildSlateRequest { candidates, track_ids, relevances, history, .. } = &self.fields;
        candidates.is_empty() && track_ids.is_empty() && relevances.is_empty() && history.is_none()
    }

    /// Decodes a message field by field without copying its track ids. It records their ranges in `message`, which the
    /// caller must store as `buffer`. Fields other than the candidates and the history go to the generated decoder.
    ///
    /// Returns `None` if the message is invalid or its encoding is unusual.
    fn decode_usual(message: &[u8]) -> Option<Self> {
        let expected = message.len() / CANDIDATE_BYTES;
        let mut call = Self {
            ids: Vec::with_capacity(expected),
            tracks: Vec::with_capacity(expected),
            relevances: Vec::with_capacity(expected),
            ..Self::default()
        };
        let mut rest = message;
        while let [key, ..] = *rest {
            let field = rest;
            // The keys of the fields from 16 on have two bytes. The top bit of a byte says that another one follows.
            let key_bytes = if key < 0x80 { 1 } else { 2 };
            rest = rest.get(key_bytes..)?;
            if key_bytes == 2 && field[1] >= 0x80 {
                return None;
            }
            // The lowest three bits of a key are the wire type.
            let value = match key & 7 {
                DELIMITED => delimited(&mut rest)?,
                VARINT => rest.split_off(..rest.iter().position(|byte| *byte < 0x80)? + 1)?,
                DOUBLE => rest.split_off(..8)?,
                _ => return None,
            };
            // Only the fields with a track id go on to the end of the loop, which checks and records the id.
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
                _ if field.starts_with(&HISTORY) && call.history.is_none() => {
                    call.history = Some(GivenHistory::decode_usual(value)?);
                    continue;
                }
                _ => {
                    call.fields.merge(&field[..field.len() - rest.len()]).ok()?;
                    continue;
                }
            };
            if !id.is_ascii() {
                str::from_utf8(id).ok()?;
            }
            call.add_track(id.as_ptr().addr() - message.as_ptr().addr(), id);
        }
        call.has_flat_lists_only().then_some(call)
    }

    /// Adds a track whose id begins at this position of the buffer.
    #[inline]
    fn add_track(&mut self, start: usize, id: &[u8]) {
        self.ids.push(start..start + id.len());
        self.tracks.push(track_key(id));
    }

    /// Whether the request has `track_ids` or `relevances`.
    pub fn is_packed(&self) -> bool {
        self.ids.len() > self.messages || self.relevances.len() > self.messages
    }

    pub(super) fn track_id(&self, position: usize) -> &str {
        str::from_utf8(&self.buffer[self.ids[position].clone()]).expect("decoding has checked it")
    }
}

/// The track id and the relevance of an encoded `Candidate`. Encoders leave out a relevance of 0.
#[inline]
fn candidate(message: &[u8]) -> Option<(&[u8], f64)> {
    let mut rest = message.strip_prefix(&[TRACK_ID])?;
    let id = delimited(&mut rest)?;
    let double = if rest.is_empty() { [0; 8] } else { rest.strip_prefix(&[RELEVANCE])?.try_into().ok()? };
    Some((id, f64::from_le_bytes(double)))
}

impl From<v1::BuildSlateRequest> for SlateCall {
    /// Flattens a request that the generated decoder has read, and copies its track ids into one buffer.
    fn from(mut request: v1::BuildSlateRequest) -> Self {
        let candidates = std::mem::take(&mut request.candidates);
        let track_ids = std::mem::take(&mut request.track_ids);
        let mut relevances: Vec<f64> = candidates.iter().map(|each| each.relevance).collect();
        relevances.append(&mut request.relevances);
        let history = request.history.take().as_ref().map(GivenHistory::from);
        let mut call = Self { fields: request, relevances, messages: candidates.len(), history, ..Self::default() };
        let mut buffer = Vec::new();
        for id in candidates.iter().map(|each| &each.track_id).chain(&track_ids) {
            call.add_track(buffer.len(), id.as_bytes());
            buffer.extend_from_slice(id.as_bytes());
        }
        Self { buffer: buffer.into(), ..call }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Everything that the router reads. Validation refuses a mix of both forms, so its order does not matter.
    fn content(call: &SlateCall) -> (Vec<u8>, Vec<&str>, Vec<u64>, usize, Option<&GivenHistory>) {
        let mut ids: Vec<&str> = (0..call.ids.len()).map(|position| call.track_id(position)).collect();
        assert!(ids.iter().map(track_key).eq(call.tracks.iter().copied()));
        let mut relevances: Vec<u64> = call.relevances.iter().map(|relevance| (relevance + 0.0).to_bits()).collect();
        if call.is_packed() && call.messages > 0 {
            ids.sort_unstable();
            relevances.sort_unstable();
        }
        (call.fields.encode_to_vec(), ids, relevances, call.messages, call.history.as_ref())
    }

    fn request() -> impl Strategy<Value = v1::BuildSlateRequest> {
        let text = || prop::collection::vec(any::<char>(), 1..70).prop_map(String::from_iter);
        let candidates = prop::collection::vec((text(), prop_oneof![Just(0.0), -1.0..1e7f64]), 0..20);
        let history = prop::option::of(prop::collection::vec(any::<(u16, u64)>(), 0..20));
        (text(), candidates, history, any::<(bool, u64, bool)>()).prop_map(
            |(model, candidates, history, (is_packed, number, own_slate))| {
                let history = history.map(|entries| {
                    let (campaigns, times_ms) = entries.into_iter().map(|(name, ms)| (name.to_string(), ms)).unzip();
                    v1::PromotionHistory { campaigns, times_ms, keeps_measured: number % 2 == 0 }
                });
                let slate_length = number as u32;
                let hold_out_share = (number % 3) as f64;
                let skipped_track_ids = vec![model.clone(); usize::from(own_slate)];
                let request = v1::BuildSlateRequest {
                    model,
                    own_slate,
                    slate_length,
                    hold_out_share,
                    skipped_track_ids,
                    history,
                    ..Default::default()
                };
                if is_packed {
                    let (track_ids, relevances) = candidates.into_iter().unzip();
                    return v1::BuildSlateRequest { track_ids, relevances, ..request };
                }
                let message = |(track_id, relevance)| v1::Candidate { track_id, relevance };
                v1::BuildSlateRequest { candidates: candidates.into_iter().map(message).collect(), ..request }
            },
        )
    }

    #[test]
    fn a_character_that_is_split_between_two_ids_is_refused() {
        let [first, second] = *"ä".as_bytes() else { unreachable!("it has two bytes") };
        assert!(SlateCall::decode(vec![TRACK_IDS, 1, first, TRACK_IDS, 1, second].into()).is_err());
    }

    #[test]
    fn relevances_that_are_not_packed_are_read_too() {
        let bytes = [&[TRACK_IDS, 1, b'a', key(11, DOUBLE)][..], &0.5f64.to_le_bytes()].concat();
        let call = SlateCall::decode(bytes.into()).unwrap();
        assert_eq!((call.track_id(0), &call.relevances[..]), ("a", &[0.5][..]));
    }

    proptest! {
        #[test]
        fn the_usual_encoding_needs_no_generated_decoder(request in request()) {
            let buffer = Bytes::from(request.encode_to_vec());
            let decoded = SlateCall::decode_usual(&buffer).unwrap();
            let decoded = SlateCall { buffer, ..decoded };
            let expected = SlateCall::from(request);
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
            let expected = v1::BuildSlateRequest::decode(&*bytes).map(SlateCall::from);
            let decoded = SlateCall::decode(bytes.into());
            prop_assert_eq!(decoded.as_ref().map(content), expected.as_ref().map(content));
        }
    }
}
