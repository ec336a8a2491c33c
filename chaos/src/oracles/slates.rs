//! A reply promotes only tracks that would not be in the slate anyway, and no more than the cluster allows. A finished
//! slate is complete and has every placement.

use std::{collections::BTreeSet, sync::Arc};

use andante_api::v1;

use super::{Found, Oracle, organic::Organic};
use crate::{
    events::{Built, ClientEvent},
    markers::Markers,
    plan::Plan,
};

pub(super) struct Slates {
    markers: Arc<Markers>,
    promoted_share: f64,
}

impl Slates {
    pub(super) fn new(plan: &Plan, markers: Arc<Markers>) -> Self {
        Self { markers, promoted_share: plan.settings.promoted_share }
    }

    fn check_slate(&self, built: &Built<'_>) -> Found {
        let Built { request, reply, .. } = *built;
        let length = request.slate_length as usize;
        let slate: BTreeSet<&String> = reply.tracks.iter().map(|track| &track.track_id).collect();
        if slate.len() != length || reply.tracks.len() != length {
            return Err(format!("the slate must have {length} different tracks"));
        }
        let promoted = built.placements().count();
        if promoted as f64 > length as f64 * self.promoted_share + f64::EPSILON {
            return Err(format!("{promoted} of {length} tracks are promoted"));
        }
        let organic = &Organic::of(request);
        for &v1::Placement { ref track_id, score, price_micros, hold_out, .. } in built.placements() {
            if slate.contains(track_id) == hold_out {
                return Err(format!("{track_id} must be either in the slate or held out"));
            }
            let relevance = relevance(organic, track_id)?;
            // The oracles `positions` and `proposals` check which tracks may enter a ranker's own slate.
            if !request.own_slate && fits(organic, relevance) {
                return Err(format!("{track_id} is promoted, but is in the slate anyway"));
            }
            if !request.own_slate && !fits(organic, relevance * (1.0 + score)) {
                return Err(format!("the score of {track_id} does not move it into the slate"));
            }
            if request.skipped_track_ids.contains(track_id) {
                return Err(format!("{track_id} is promoted, although the listener has skipped it"));
            }
            if price_micros > 0 {
                self.markers.hit("promoted-into-slate");
            }
        }
        Ok(())
    }
}

fn relevance(organic: &Organic<'_>, track_id: &str) -> Result<f64, String> {
    let track = organic.ranked.iter().find(|track| track.id == track_id);
    track.map(|track| track.relevance).ok_or_else(|| format!("{track_id} is no candidate"))
}

/// Whether a sorted slate has room for a track of this relevance.
fn fits(organic: &Organic<'_>, relevance: f64) -> bool {
    organic.ranked.iter().filter(|other| other.relevance > relevance).count() < organic.slate.len()
}

impl Oracle for Slates {
    fn name(&self) -> &'static str {
        "slates"
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        let ClientEvent::Built(built) = event else { return Ok(()) };
        self.check_slate(built).map_err(|what| format!("{what}: {:?} got {:?}", built.request, built.reply))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_track_that_its_score_moves_into_the_slate_may_be_promoted() {
        let oracle = Slates { markers: Arc::default(), promoted_share: 0.5 };
        let request = &v1::BuildSlateRequest {
            track_ids: ["a", "b", "c", "d"].map(String::from).into(),
            relevances: vec![1.0, 0.9, 0.8, 0.7],
            skipped_track_ids: vec!["d".into()],
            slate_length: 2,
            ..Default::default()
        };
        let holds = |track_id: &str, score, times| {
            let tracks = ["a", "b"].map(|id| v1::SlateTrack { track_id: id.into(), ..Default::default() }).into();
            let placement = v1::Placement { track_id: track_id.into(), score, hold_out: true, ..Default::default() };
            let reply = &v1::BuildSlateResponse { tracks, held_out: vec![placement; times], ..Default::default() };
            oracle.check_slate(&Built { node: 0, request, proposal: None, reply, called_ms: 0, returned_ms: 0 }).is_ok()
        };
        assert!(holds("c", 0.2, 1));
        assert!(!holds("c", 0.1, 1), "the score is too low");
        assert!(!holds("d", 0.5, 1), "it was skipped");
        assert!(!holds("c", 0.2, 2), "the promoted share is exceeded");
    }

    #[test]
    fn a_finished_slate_is_complete_and_has_its_placements_but_no_hold_out() {
        let oracle = Slates { markers: Arc::default(), promoted_share: 0.5 };
        let request = &v1::BuildSlateRequest {
            track_ids: ["a", "b", "c"].map(String::from).into(),
            relevances: vec![1.0, 0.9, 0.8],
            slate_length: 2,
            ..Default::default()
        };
        let holds = |tracks: &str, promoted: &str, hold_out| {
            let track = |id: char| v1::SlateTrack { track_id: id.into(), ..Default::default() };
            let mut reply =
                v1::BuildSlateResponse { tracks: tracks.chars().map(track).collect(), ..Default::default() };
            let placement = v1::Placement { track_id: promoted.into(), score: 0.2, hold_out, ..Default::default() };
            if hold_out {
                reply.held_out.push(placement);
            } else {
                reply.tracks[1].placement = Some(placement);
            }
            oracle
                .check_slate(&Built { node: 0, request, proposal: None, reply: &reply, called_ms: 0, returned_ms: 0 })
                .is_ok()
        };
        assert!(holds("ac", "c", false) && holds("ab", "c", true));
        assert!(!holds("a", "c", true) && !holds("cc", "c", false), "a track is missing");
        assert!(!holds("ab", "c", false), "the placement is not played");
        assert!(!holds("ac", "c", true), "the hold-out is played");
        assert!(!holds("ab", "b", false), "it is in the slate anyway");
        assert!(!holds("ax", "x", false), "it is no candidate");
    }
}
