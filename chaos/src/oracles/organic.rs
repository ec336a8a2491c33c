//! The slate that a request would get without promotion, and what promotion costs it.

use andante_api::v1;

use crate::events::Built;

/// A candidate of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Track<'a> {
    pub(super) id: &'a str,
    pub(super) relevance: f64,
    pub(super) is_pinned: bool,
}

/// A request's candidates. Clients send only valid relevances, and no track twice.
pub(super) struct Organic<'a> {
    /// All candidates, the most relevant one first.
    pub(super) ranked: Vec<Track<'a>>,
    /// The slate without promotion, in order.
    pub(super) slate: Vec<Track<'a>>,
}

impl<'a> Organic<'a> {
    pub(super) fn of(request: &'a v1::BuildSlateRequest) -> Self {
        let listed = request.candidates.iter().map(|candidate| (&candidate.track_id, candidate.relevance));
        let packed = request.track_ids.iter().zip(request.relevances.iter().copied());
        let mut given = Vec::new();
        for (id, relevance) in listed.chain(packed) {
            given.push(Track { id, relevance, is_pinned: request.pinned_track_ids.contains(id) });
        }
        let mut ranked = given.clone();
        ranked.sort_by(|one, other| other.relevance.total_cmp(&one.relevance));
        let mut slate = if request.own_slate { given } else { ranked.clone() };
        slate.truncate(request.slate_length as usize);
        Self { ranked, slate }
    }

    /// The cost of playing these tracks. A track that is no candidate has no relevance.
    pub(super) fn cost(&self, tracks: &[v1::SlateTrack]) -> f64 {
        self.cost_of(self.slate.iter().zip(tracks.iter().map(|track| &*track.track_id)))
    }

    /// The cost of a reply, with its hold-outs as if they were played. No track of the slate may be protected.
    pub(super) fn cost_as_if_played(built: &Built<'a>) -> f64 {
        let organic = Self::of(built.request);
        let mut displaceable: Vec<&Track> = organic.slate.iter().filter(|track| !track.is_pinned).collect();
        displaceable.sort_by(|one, other| one.relevance.total_cmp(&other.relevance));
        let held_out = built.reply.held_out.iter().map(|placement| &*placement.track_id);
        organic.cost(&built.reply.tracks) + organic.cost_of(displaceable.into_iter().zip(held_out))
    }

    /// The cost of replacing each of these tracks by the one with that id.
    fn cost_of<'b>(&self, exchanges: impl Iterator<Item = (&'b Track<'b>, &'b str)>) -> f64 {
        let mut lost = 0.0;
        for (old, id) in exchanges {
            let relevance = self.ranked.iter().find(|track| track.id == id).map_or(0.0, |track| track.relevance);
            lost += (old.relevance - relevance).max(0.0);
        }
        let whole: f64 = self.slate.iter().filter(|track| !track.is_pinned).map(|track| track.relevance).sum();
        lost / whole
    }
}
