//! The two requests of a ranker whose own model builds the slate. Each wraps a request for a slate.

use std::collections::BTreeSet;

use andante_api::v1;
use bytes::Bytes;
use prost::{DecodeError, Message};

use super::call::SlateCall;

/// A `GetScoresRequest` that is not validated yet.
#[derive(Debug)]
pub struct ScoresCall {
    /// The listener and the candidates.
    pub slate: SlateCall,
    /// Whether the response explains each decision.
    pub explain: bool,
}

/// A `FinishSlateRequest` that is not validated yet.
#[derive(Debug)]
pub struct FinishCall {
    /// The own slate and the further candidates.
    pub slate: SlateCall,
    /// The positions of the proposal's tracks.
    pub proposal: Vec<u32>,
    /// The seed of the scores, or 0.
    pub seed: u64,
}

/// The same messages with their slates still encoded, so that [`SlateCall`] can leave the track ids in the buffer.
#[derive(Message)]
struct EncodedScoresRequest {
    #[prost(bytes = "bytes", tag = "1")]
    slate: Bytes,
    #[prost(bool, tag = "2")]
    explain: bool,
}

#[derive(Message)]
struct EncodedFinishRequest {
    #[prost(bytes = "bytes", tag = "1")]
    slate: Bytes,
    #[prost(uint32, repeated, tag = "2")]
    proposal: Vec<u32>,
    #[prost(fixed64, tag = "3")]
    seed: u64,
}

impl ScoresCall {
    /// Decodes a `GetScoresRequest`.
    pub fn decode(message: Bytes) -> Result<Self, DecodeError> {
        let EncodedScoresRequest { slate, explain } = Message::decode(message)?;
        Ok(Self { slate: SlateCall::decode(slate)?, explain })
    }
}

impl FinishCall {
    /// Decodes a `FinishSlateRequest`.
    pub fn decode(message: Bytes) -> Result<Self, DecodeError> {
        let EncodedFinishRequest { slate, proposal, seed } = Message::decode(message)?;
        Ok(Self { slate: SlateCall::decode(slate)?, proposal, seed })
    }

    /// The index of the first entry in the proposal that is no candidate's position, or that repeats a track.
    pub fn first_invalid_entry(&self) -> Option<usize> {
        let mut seen = BTreeSet::new();
        self.proposal.iter().position(|position| match self.slate.tracks.get(*position as usize) {
            Some(track) => !seen.insert(track),
            None => true,
        })
    }
}

impl From<v1::GetScoresRequest> for ScoresCall {
    fn from(request: v1::GetScoresRequest) -> Self {
        Self { slate: request.slate.unwrap_or_default().into(), explain: request.explain }
    }
}

impl From<v1::FinishSlateRequest> for FinishCall {
    fn from(request: v1::FinishSlateRequest) -> Self {
        Self { slate: request.slate.unwrap_or_default().into(), proposal: request.proposal, seed: request.seed }
    }
}
