//! Only a track that a proposal adds to the own slate gets a token. The reply has only tracks of the two slates, in the
//! proposal's order and with the pinned ones at their positions. Without a placement it is the own slate. It states its true cost.
//!
//! The oracle `slates` checks that the reply has each track once. The oracle `replies` checks that an added track of a
//! campaign has a token, because that depends on what the node knows.

use std::sync::Arc;

use andante_api::v1;

use super::{Found, Oracle, organic::Organic, positions::ROUNDING, tracks};
use crate::{
    events::{Built, ClientEvent},
    markers::Markers,
    workloads::campaigns,
};

pub(super) struct Proposals {
    markers: Arc<Markers>,
    /// The first wrong reply of GetScores. It is reported last, so that it does not hide a wrong token with the same cause.
    scores: Found,
}

impl Proposals {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self { markers, scores: Ok(()) }
    }

    fn check_scores(&self, request: &v1::BuildSlateRequest, reply: &v1::GetScoresResponse) -> Found {
        let candidates: Vec<&str> = tracks(&request.candidates, &request.track_ids).collect();
        if reply.scores.len() != candidates.len() {
            return Err(format!("{} candidates have {} scores", candidates.len(), reply.scores.len()));
        }
        let own = &candidates[..request.slate_length as usize];
        for (track_id, score) in candidates.iter().zip(&reply.scores) {
            let is_skipped = request.skipped_track_ids.iter().any(|skipped| skipped == track_id);
            let may_score = campaigns::of_track(track_id).is_some() && !own.contains(track_id) && !is_skipped;
            if !score.is_finite() || *score < 0.0 || *score > 0.0 && !may_score {
                return Err(format!("{track_id} must not have the score {score}"));
            }
        }
        for position in &reply.protected_candidates {
            let Some(track_id) = own.get(*position as usize) else {
                return Err(format!("the candidate {position} is protected, but is outside the slate"));
            };
            if campaigns::of_track(track_id).is_none() {
                return Err(format!("{track_id} is protected, but has no campaign"));
            }
            self.markers.hit("track-protected");
        }
        Ok(())
    }

    fn check_slate(&self, built: &Built<'_>) -> Found {
        let Built { request, reply, .. } = *built;
        let organic = Organic::of(request);
        let own: Vec<&str> = organic.slate.iter().map(|track| track.id).collect();
        let played: Vec<&str> = reply.tracks.iter().map(|track| track.track_id.as_str()).collect();
        if !reply.kept_own_slate || played.len() != own.len() {
            return Err("the reply does not follow the own slate".to_owned());
        }
        check_tokens(built, &own)?;
        if reply.placements().next().is_some() {
            check_order(&organic, &built.proposed(), &played)?;
            self.mark_promoted(built, &organic);
        } else if played != own {
            return Err("the reply has no placement, but differs from the own slate".to_owned());
        } else if !reply.held_out.is_empty() {
            self.markers.hit("proposal-held-out");
        }
        let cost = cost(&organic, &played);
        if (reply.listener_cost - cost).abs() > ROUNDING {
            return Err(format!(
                "the reply states a listener cost of {}, but its tracks cost {cost}",
                reply.listener_cost
            ));
        }
        Ok(())
    }

    /// Marks the situations of a reply that has a placement.
    fn mark_promoted(&self, built: &Built<'_>, organic: &Organic<'_>) {
        let proposed = built.proposed();
        for track in &organic.slate {
            let is_proposed = proposed.contains(&track.id);
            if is_proposed && campaigns::of_track(track.id).is_some() {
                self.markers.hit("own-track-not-billed");
            }
            if !is_proposed && track.is_pinned {
                self.markers.hit("dropped-pin-kept");
            }
        }
        for track_id in built.added() {
            match built.reply.tracks.iter().find(|track| track.track_id == track_id) {
                None => self.markers.hit("swap-undone"),
                Some(track) if track.placement.is_none() => self.markers.hit("unpromoted-track-added"),
                Some(_) => {}
            }
        }
    }
}

fn check_tokens(built: &Built<'_>, own: &[&str]) -> Found {
    let proposed = built.proposed();
    for v1::Placement { track_id, .. } in built.placements() {
        if own.contains(&track_id.as_str()) {
            return Err(format!("{track_id} has a token, but is in the own slate"));
        }
        if !proposed.contains(&track_id.as_str()) {
            return Err(format!("{track_id} has a token, but is not in the proposal"));
        }
    }
    let is_held_out = built.request.hold_out == Some(true) || !built.reply.held_out.is_empty();
    if is_held_out && built.reply.placements().next().is_some() {
        return Err("a held-out listener has got a promoted track".to_owned());
    }
    Ok(())
}

fn check_order(organic: &Organic<'_>, proposed: &[&str], played: &[&str]) -> Found {
    let mut pinned = Vec::new();
    for (track, at_its_position) in organic.slate.iter().zip(played) {
        if track.is_pinned {
            if track.id != *at_its_position {
                return Err(format!("{} is pinned, but {at_its_position} has its position", track.id));
            }
            pinned.push(track.id);
        }
        if proposed.contains(&track.id) && !played.contains(&track.id) {
            return Err(format!("{} is in both slates, but is displaced", track.id));
        }
    }
    let mut previous = None;
    for track_id in played {
        let position = proposed.iter().position(|other| other == track_id);
        if position.is_none() && organic.slate.iter().all(|track| track.id != *track_id) {
            return Err(format!("{track_id} is in neither slate"));
        }
        if position.is_none() || pinned.contains(track_id) {
            continue;
        }
        if position < previous {
            return Err(format!("{track_id} is not in the proposal's order"));
        }
        previous = position;
    }
    Ok(())
}

/// A model judges its proposal as a whole, so a more relevant track makes up for a less relevant one.
fn cost(organic: &Organic<'_>, played: &[&str]) -> f64 {
    let mut lost = 0.0;
    let mut unpinned = 0.0;
    for track in &organic.slate {
        lost += track.relevance;
        if !track.is_pinned {
            unpinned += track.relevance;
        }
    }
    for track in &organic.ranked {
        if played.contains(&track.id) {
            lost -= track.relevance;
        }
    }
    f64::max(lost, 0.0) / unpinned
}

impl Oracle for Proposals {
    fn name(&self) -> &'static str {
        "proposals"
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::Scored { request, reply, .. } if self.scores.is_ok() => {
                self.scores =
                    self.check_scores(request, reply).map_err(|what| format!("{what}: {request:?} got {reply:?}"));
                Ok(())
            }
            ClientEvent::Built(built @ Built { request, proposal: Some(proposal), reply, .. }) => {
                self.check_slate(built).map_err(|what| format!("{what}: {request:?} with {proposal:?} got {reply:?}"))
            }
            _ => Ok(()),
        }
    }

    fn clients_finished(&mut self) -> Found {
        self.scores.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACKS: &str = "abcdxyz";

    /// The own slate is a, b, c, d, and b is pinned. A capital letter stands for a promoted track.
    fn verdict(proposal: &str, tracks: &str, listener_cost: f64) -> Found {
        let request = &v1::BuildSlateRequest {
            track_ids: TRACKS.chars().map(String::from).collect(),
            relevances: vec![4.0, 1.0, 3.0, 3.0, 5.0, 2.0, 1.0],
            slate_length: 4,
            own_slate: true,
            pinned_track_ids: vec!["b".into()],
            ..Default::default()
        };
        let proposal: Vec<u32> = proposal.chars().map(|letter| TRACKS.find(letter).unwrap() as u32).collect();
        let reply = &mut v1::BuildSlateResponse { listener_cost, kept_own_slate: true, ..Default::default() };
        for letter in tracks.chars() {
            let track_id = letter.to_lowercase().to_string();
            let placement = v1::Placement { track_id: track_id.clone(), ..Default::default() };
            let placement = letter.is_uppercase().then_some(placement);
            reply.tracks.push(v1::SlateTrack { track_id, placement, ..Default::default() });
        }
        let built = Built { node: 0, request, proposal: Some(&proposal), reply, called_ms: 0, returned_ms: 0 };
        Proposals::new(Arc::default()).check_slate(&built)
    }

    #[test]
    fn a_reply_bills_only_added_tracks_and_follows_the_proposal() {
        assert_eq!(verdict("ydba", "abcd", 0.0), Ok(()));
        assert_eq!(verdict("ydba", "Ybda", 0.1), Ok(()));
        assert_eq!(verdict("yzda", "Ybda", 0.1), Ok(()), "the pinned track returns");
        assert_eq!(verdict("xbya", "xbYa", 0.0), Ok(()), "x makes up for y");
        for (proposal, tracks, cost, why) in [
            ("ybda", "Abcd", 0.0, "is in the own slate"),
            ("ybda", "Zbda", 0.2, "is not in the proposal"),
            ("ybda", "ybda", 0.1, "has no placement"),
            ("ydba", "Ydba", 0.1, "is pinned"),
            ("ybda", "Ybca", 0.1, "is in both slates"),
            ("ybxa", "Ybza", 0.3, "is in neither slate"),
            ("ybda", "abYd", 0.1, "the proposal's order"),
            ("ybda", "Ybda", 1.0 / 11.0, "its tracks cost 0.1"),
        ] {
            assert!(verdict(proposal, tracks, cost).is_err_and(|what| what.contains(why)), "{tracks}");
        }
    }

    #[test]
    fn only_a_campaigns_track_has_a_score_outside_the_slate_or_protection_inside_it() {
        let request = v1::BuildSlateRequest {
            track_ids: ["a-track-0", "b", "c-track-0", "d", "e-track-0"].map(String::from).into(),
            skipped_track_ids: vec!["e-track-0".into()],
            slate_length: 2,
            ..Default::default()
        };
        let holds = |scored: usize, protected: u32| {
            let mut scores = vec![0.0; 5];
            scores[scored] = 0.1;
            let reply = v1::GetScoresResponse { scores, protected_candidates: vec![protected], ..Default::default() };
            Proposals::new(Arc::default()).check_scores(&request, &reply).is_ok()
        };
        assert!(holds(2, 0));
        assert!(!holds(0, 0) && !holds(3, 0) && !holds(4, 0));
        assert!(!holds(2, 1) && !holds(2, 2));
    }
}
