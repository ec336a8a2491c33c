//! Promotion changes only the positions that it displaces, in a sorted slate and in a ranker's own one. Those positions
//! belong to the least relevant tracks that are neither pinned nor protected. The reply states what that costs.

use std::sync::Arc;

use andante_api::v1;

use super::{
    Found, Oracle,
    organic::{Organic, Track},
};
use crate::{events::ClientEvent, markers::Markers, workloads::campaigns};

/// The error of adding the same numbers in another order is far below this.
pub(super) const ROUNDING: f64 = 1e-9;

pub(super) struct Positions {
    markers: Arc<Markers>,
}

impl Positions {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self { markers }
    }

    fn check(&self, request: &v1::BuildSlateRequest, reply: &v1::BuildSlateResponse) -> Found {
        if reply.kept_own_slate != request.own_slate {
            return Err("`kept_own_slate` differs from the request's `own_slate`".to_owned());
        }
        let organic = Organic::of(request);
        if reply.tracks.len() != organic.slate.len() {
            return Err(format!("the slate has {} tracks instead of {}", reply.tracks.len(), organic.slate.len()));
        }
        let mut staying = Vec::new();
        let mut displaced = Vec::new();
        for (old, new) in organic.slate.iter().zip(&reply.tracks) {
            if new.placement.is_some() {
                check_exchange(&organic, old, &new.track_id)?;
                displaced.push(old);
            } else if new.track_id == old.id {
                staying.push(old);
            } else {
                return Err(format!("{} has the position of {}, but is not promoted", new.track_id, old.id));
            }
        }
        let highest_out = displaced.iter().map(|track| track.relevance).fold(0.0, f64::max);
        for spared in staying.iter().filter(|track| track.relevance < highest_out) {
            if spared.is_pinned {
                self.markers.hit("pin-kept");
            } else if campaigns::of_track(spared.id).is_none() {
                return Err(format!("{} stays although a more relevant track is displaced", spared.id));
            }
        }
        let cost = organic.cost(&reply.tracks);
        if (reply.listener_cost - cost).abs() > ROUNDING {
            return Err(format!(
                "the reply states a listener cost of {}, but its tracks cost {cost}",
                reply.listener_cost
            ));
        }
        Ok(())
    }
}

fn check_exchange(organic: &Organic<'_>, old: &Track<'_>, promoted: &str) -> Found {
    if old.is_pinned {
        return Err(format!("{} is pinned, but {promoted} has displaced it", old.id));
    }
    let most_relevant = &organic.ranked[..organic.slate.len()];
    if organic.slate.iter().chain(most_relevant).any(|track| track.id == promoted) {
        return Err(format!("{promoted} is promoted, but is in the slate or relevant enough for it"));
    }
    Ok(())
}

impl Oracle for Positions {
    fn name(&self) -> &'static str {
        "positions"
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        let ClientEvent::Built(built) = event else { return Ok(()) };
        // The oracle `proposals` checks the replies of FinishSlate.
        if built.proposal.is_some() {
            return Ok(());
        }
        self.check(built.request, built.reply)
            .map_err(|what| format!("{what}: {:?} got {:?}", built.request, built.reply))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The own slate is a, b, c, and b is pinned. A capital letter stands for a promoted track.
    fn verdict(tracks: &str, listener_cost: f64) -> Found {
        let request = v1::BuildSlateRequest {
            track_ids: ["a", "b", "c", "x", "y", "z"].map(String::from).into(),
            relevances: vec![4.0, 1.0, 6.0, 5.0, 3.0, 2.0],
            slate_length: 3,
            own_slate: true,
            pinned_track_ids: vec!["b".into()],
            ..Default::default()
        };
        let track = |letter: char| v1::SlateTrack {
            track_id: letter.to_lowercase().to_string(),
            placement: letter.is_uppercase().then(v1::Placement::default),
            ..Default::default()
        };
        let tracks = tracks.chars().map(track).collect();
        let reply = v1::BuildSlateResponse { tracks, listener_cost, kept_own_slate: true, ..Default::default() };
        Positions::new(Arc::default()).check(&request, &reply)
    }

    #[test]
    fn promotion_replaces_only_the_least_relevant_unpinned_tracks_and_states_the_cost() {
        assert_eq!(verdict("abc", 0.0), Ok(()));
        assert_eq!(verdict("Ybc", 0.1), Ok(()));
        assert_eq!(verdict("YbZ", 0.5), Ok(()));
        for (tracks, cost, why) in [
            ("cab", 0.0, "is not promoted"),
            ("ab", 0.0, "2 tracks instead of 3"),
            ("aYc", 0.0, "is pinned"),
            ("abY", 0.3, "a stays"),
            ("Xbc", 0.0, "relevant enough"),
            ("Ybc", 1.0 / 11.0, "its tracks cost 0.1"),
        ] {
            assert!(verdict(tracks, cost).is_err_and(|what| what.contains(why)), "{tracks}");
        }
    }
}
