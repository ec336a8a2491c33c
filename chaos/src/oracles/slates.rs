//! With a slate length, a reply promotes only tracks that would not be in the slate anyway, and no more than the cluster
//! allows. It protects only tracks of the slate. A finished slate is complete and has every placement.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_api::v1;

use super::{Found, Oracle, tracks};
use crate::{events::ClientEvent, markers::Markers, plan::Plan};

pub(super) struct Slates {
    markers: Arc<Markers>,
    promoted_share: f64,
}

impl Slates {
    pub(super) fn new(plan: &Plan, markers: Arc<Markers>) -> Self {
        Self { markers, promoted_share: plan.settings.promoted_share }
    }

    fn check(&self, request: &v1::ScoreRequest, reply: &v1::ScoreResponse) -> Found {
        let length = request.slate_length as usize;
        let values = request.candidates.iter().map(|candidate| candidate.relevance).chain(request.relevances.clone());
        let relevances: BTreeMap<&str, f64> = tracks(request).zip(values).collect();
        let fits = |relevance: f64| relevances.values().filter(|other| **other > relevance).count() < length;
        let relevance = |track: &str| relevances.get(track).copied().ok_or_else(|| format!("{track} is no candidate"));

        let offered = reply.offers.iter().filter(|offer| !offer.protects);
        let offered = offered.map(|offer| (&offer.track_id, offer.score, offer.price_micros));
        let placed = reply.placements.iter().map(|placed| (&placed.track_id, placed.score, placed.price_micros));
        let promoted: Vec<_> = offered.chain(placed).collect();
        if promoted.len() as f64 > length as f64 * self.promoted_share + f64::EPSILON {
            return Err(format!("{} of {length} tracks are promoted", promoted.len()));
        }
        for (track, score, price_micros) in promoted {
            if fits(relevance(track)?) {
                return Err(format!("{track} is promoted, but is in the slate anyway"));
            }
            if !fits(relevance(track)? * (1.0 + score)) {
                return Err(format!("the score of {track} does not move it into the slate"));
            }
            if request.skipped_track_ids.contains(track) {
                return Err(format!("{track} is promoted, although the listener has skipped it"));
            }
            if price_micros > 0 {
                self.markers.hit("promoted-into-slate");
            }
        }
        for offer in reply.offers.iter().filter(|offer| offer.protects) {
            if !fits(relevance(&offer.track_id)?) || !offer.quote.is_empty() || offer.price_micros > 0 {
                return Err(format!("{} is protected, but is outside the slate or can be claimed", offer.track_id));
            }
            self.markers.hit("track-protected");
        }
        let slate: BTreeSet<&String> = reply.slate.iter().collect();
        let has_placements = reply.placements.iter().all(|placed| slate.contains(&placed.track_id) != placed.hold_out);
        if request.slots > 0 && (slate.len() != length || reply.slate.len() != length || !has_placements) {
            return Err(format!("the slate must have {length} different tracks and all placements, but no hold-out"));
        }
        Ok(())
    }
}

impl Oracle for Slates {
    fn name(&self) -> &'static str {
        "slates"
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::Scored { request, reply: Some(reply), .. } if request.slate_length > 0 => {
                self.check(request, reply).map_err(|what| format!("{what}: {request:?} got {reply:?}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_track_that_its_score_moves_into_the_slate_may_be_promoted() {
        let oracle = Slates { markers: Arc::default(), promoted_share: 0.5 };
        let request = v1::ScoreRequest {
            track_ids: ["a", "b", "c", "d"].map(String::from).into(),
            relevances: vec![1.0, 0.9, 0.8, 0.7],
            skipped_track_ids: vec!["d".into()],
            slate_length: 2,
            ..Default::default()
        };
        let holds = |track: &str, score, protects, times| {
            let offer = v1::Offer { track_id: track.into(), score, protects, ..Default::default() };
            oracle.check(&request, &v1::ScoreResponse { offers: vec![offer; times], ..Default::default() }).is_ok()
        };
        assert!(holds("c", 0.2, false, 1) && holds("b", 0.0, true, 1));
        assert!(!holds("c", 0.1, false, 1), "the score is too low");
        assert!(!holds("b", 0.2, false, 1), "it is in the slate anyway");
        assert!(!holds("d", 0.5, false, 1), "it was skipped");
        assert!(!holds("c", 0.2, false, 2), "the promoted share is exceeded");
        assert!(!holds("c", 0.0, true, 1), "it has no place to protect");
    }
}
