//! What a ranker asks for, and the message that a node gets for it. Nothing here calls a node.

use std::collections::HashSet;

use andante_api::{CANDIDATES_MAX, v1};
use tonic::Status;

use super::{
    CallError, HoldOut,
    candidates::{self, Candidate, is_track_id},
};

/// A listener and the tracks that the caller is considering. [`v1::BuildSlateRequest`] gives the limits of each field.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RankRequest {
    /// A stable, pseudonymous id of the listener.
    pub listener_id: String,
    /// Where the tracks will appear, such as `radio`.
    pub surface: String,
    /// The listener's country, such as `SE`.
    pub market: String,
    /// Pairs of a track id and its relevance. Of more than 500, only the most relevant 500 can be promoted. A candidate
    /// with an invalid id or relevance is ranked but never promoted.
    pub candidates: Vec<(String, f64)>,
    /// The optional name of the model that computed the relevances.
    pub model: String,
    /// The listener's group in your experiment. 0 means no experiment.
    pub arm: u16,
    /// An optional id for tracing.
    pub request_id: String,
    /// This number of the most relevant candidates is not promoted, because the listener would soon hear them anyway.
    pub organic_depth: u32,
    /// The listener's recent promoted tracks and hold-outs. They count toward the cluster's `listener_cap`.
    pub promoted_recently: u32,
    /// The tracks that the listener has skipped. They are not promoted.
    pub skipped_track_ids: Vec<String>,
}

/// The request for a ranker's own slate.
pub(super) struct OwnSlate<'a> {
    /// The candidates of the message, which begin with the slate.
    pub(super) sent: Vec<Candidate<'a>>,
    pub(super) message: v1::BuildSlateRequest,
}

impl RankRequest {
    /// A request with the required fields.
    pub fn new<T: Into<String>>(
        listener_id: impl Into<String>,
        surface: impl Into<String>,
        market: impl Into<String>,
        candidates: impl IntoIterator<Item = (T, f64)>,
    ) -> Self {
        Self {
            listener_id: listener_id.into(),
            surface: surface.into(),
            market: market.into(),
            candidates: candidates.into_iter().map(|(track_id, relevance)| (track_id.into(), relevance)).collect(),
            ..Self::default()
        }
    }

    /// The message with the candidates `sent`, and with only the skipped tracks that are among them. `length` is at most 500.
    pub(super) fn message(
        &self,
        sent: &[Candidate<'_>],
        length: usize,
        hold_out: &HoldOut,
        history: Option<v1::PromotionHistory>,
    ) -> v1::BuildSlateRequest {
        let track_ids: Vec<String> = sent.iter().map(Candidate::sent_id).collect();
        let mut skipped: HashSet<&String> = self.skipped_track_ids.iter().collect();
        v1::BuildSlateRequest {
            request_id: self.request_id.clone(),
            listener_id: self.listener_id.clone(),
            surface: self.surface.clone(),
            market: self.market.clone(),
            model: self.model.clone(),
            arm: self.arm.into(),
            slate_length: length as u32,
            organic_depth: self.organic_depth.min(CANDIDATES_MAX as u32),
            promoted_recently: self.promoted_recently,
            skipped_track_ids: track_ids.iter().filter(|track_id| skipped.remove(track_id)).cloned().collect(),
            track_ids,
            relevances: sent.iter().map(|candidate| candidate.relevance).collect(),
            hold_out_share: hold_out.share,
            hold_out: Some(hold_out.contains(&self.listener_id)),
            history,
            ..v1::BuildSlateRequest::default()
        }
    }

    /// The request that keeps the slate `own`, and lets a node promote the other `candidates`.
    pub(super) fn own_slate<'a>(
        &self,
        own: &[Candidate<'a>],
        candidates: &[Candidate<'a>],
        pinned: &[&str],
        hold_out: &HoldOut,
        history: Option<v1::PromotionHistory>,
    ) -> Result<OwnSlate<'a>, CallError> {
        let length = own.len();
        if length > CANDIDATES_MAX {
            let problem = format!("an own slate may have at most {CANDIDATES_MAX} tracks, but has {length}");
            return Err(CallError::Refused(Status::invalid_argument(problem)));
        }
        let sent = candidates::slate_first(own, candidates);
        let mut message = self.message(&sent, length, hold_out, history);
        message.own_slate = true;
        for track in own {
            if !is_track_id(track.track_id) || pinned.contains(&track.track_id) {
                message.pinned_track_ids.push(track.sent_id());
            }
        }
        Ok(OwnSlate { sent, message })
    }
}
