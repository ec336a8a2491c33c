//! A reply that has used the request's history gives a campaign at most its frequency cap, less the campaign's entries in
//! that history. Exactly the tokens of such replies are marked. The oracle `caps` counts all other tokens.
//! A campaign that the history has used up gets no score.

use std::sync::Arc;

use andante_api::v1;

use super::{Found, Oracle, tracks};
use crate::{
    clock::epoch_ms,
    events::{Built, ClientEvent, has_history},
    markers::Markers,
    workloads::campaigns::{self, ALBUM, ALBUM_CAP},
};

pub(super) struct ListedCaps {
    markers: Arc<Markers>,
}

/// The album's entries in a history that a node must count at this true time. Its window is a day, and no clock of a node
/// that still promotes it is wrong by half a day. The runner-up's cap is out of reach.
fn room(history: &v1::PromotionHistory, called_ms: u64) -> usize {
    let (cap, window_ms) = ALBUM_CAP;
    let since_ms = epoch_ms() + called_ms - window_ms / 2;
    let entries = history.campaigns.iter().zip(&history.times_ms);
    let counted = entries.filter(|(campaign, time_ms)| *campaign == ALBUM && **time_ms > since_ms).count();
    (cap as usize).saturating_sub(counted)
}

fn check_room(history: Option<&v1::PromotionHistory>, called_ms: u64, given: usize) -> Found {
    let history = history.ok_or("a node has used a history, but the request had none")?;
    let room = room(history, called_ms);
    if given > room {
        return Err(format!("{ALBUM} got {given} places, but its cap has room for {room} after {history:?}"));
    }
    Ok(())
}

/// Checks the placements of a reply that says whether it has used the history. Returns those of the album.
fn check_marks<'a>(used_history: bool, placements: impl Iterator<Item = &'a v1::Placement>) -> Result<usize, String> {
    let mut of_album = 0;
    for placement in placements {
        if has_history(&placement.token) != used_history {
            return Err(format!(
                "a token of {} contradicts `used_history`, which is {used_history}",
                placement.campaign
            ));
        }
        of_album += usize::from(placement.campaign == ALBUM);
    }
    Ok(of_album)
}

impl ListedCaps {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self { markers }
    }

    fn built(&self, built: &Built<'_>) -> Found {
        let Built { request, reply, called_ms, .. } = *built;
        let given = check_marks(reply.used_history, built.placements())?;
        let history = request.history.as_ref();
        if !reply.used_history {
            return Ok(());
        }
        check_room(history, called_ms, given)?;
        let has_album = request.candidates.iter().any(|track| campaigns::of_track(&track.track_id) == Some(ALBUM));
        if given == ALBUM_CAP.0 as usize {
            self.markers.hit("album-filled-its-cap");
        } else if has_album && history.is_some_and(|history| room(history, called_ms) == 0) {
            self.markers.hit("slate-capped-by-history");
            if built.added().iter().any(|track_id| campaigns::of_track(track_id) == Some(ALBUM)) {
                self.markers.hit("proposal-capped-by-history");
            }
        }
        Ok(())
    }

    fn scored(request: &v1::BuildSlateRequest, reply: &v1::GetScoresResponse, called_ms: u64) -> Found {
        let Some(history) = &request.history else { return Ok(()) };
        for (track_id, score) in tracks(&request.candidates, &request.track_ids).zip(&reply.scores) {
            if *score > 0.0 && campaigns::of_track(track_id) == Some(ALBUM) && room(history, called_ms) == 0 {
                return Err(format!("{track_id} has a score, but the cap of {ALBUM} has no room after {history:?}"));
            }
        }
        Ok(())
    }
}

impl Oracle for ListedCaps {
    fn name(&self) -> &'static str {
        "listed-caps"
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::Built(built) => self.built(built),
            ClientEvent::Scored { request, reply, called_ms, .. } => Self::scored(request, reply, *called_ms),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The history has an entry for the album at each of these ages. The reply has used it, and has these tokens.
    fn holds(ages_ms: Option<&[u64]>, marks: &[bool]) -> bool {
        let history = ages_ms.map(|ages_ms| v1::PromotionHistory {
            keeps_measured: true,
            campaigns: vec![ALBUM.to_owned(); ages_ms.len()],
            times_ms: ages_ms.iter().map(|age_ms| epoch_ms() - age_ms).collect(),
        });
        let placement = |is_marked: &bool| v1::Placement {
            campaign: ALBUM.to_owned(),
            token: vec![3, 1, u8::from(*is_marked) << 7],
            ..Default::default()
        };
        let request = &v1::BuildSlateRequest { history, ..Default::default() };
        let held_out = marks.iter().map(placement).collect();
        let reply = &v1::BuildSlateResponse { held_out, used_history: true, ..Default::default() };
        ListedCaps::new(Arc::default())
            .built(&Built { node: 0, request, proposal: None, reply, called_ms: 0, returned_ms: 0 })
            .is_ok()
    }

    #[test]
    fn a_reply_gives_a_campaign_only_what_the_history_leaves_of_its_cap() {
        assert!(holds(Some(&[]), &[true; 2]) && !holds(Some(&[]), &[true; 3]));
        assert!(holds(Some(&[1_000]), &[true]) && !holds(Some(&[1_000]), &[true; 2]));
        assert!(holds(Some(&[0; 3]), &[]) && !holds(Some(&[0; 3]), &[true]));
        assert!(holds(Some(&[2 * ALBUM_CAP.1]), &[true; 2]), "the entry has left the window");
        assert!(!holds(Some(&[]), &[false]), "the token is not marked");
        assert!(!holds(None, &[]), "there was no history to use");
    }
}
