//! A listener's visit, and how a caller builds its slates.

use andante_campaign::slate::counted_from;

use crate::slate::{self, Boost};

/// A track that a caller could play.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) track: u32,
    /// The probability that the listener streams the track if it is in the slate.
    pub(super) stream_chance: f32,
    pub(super) relevance: f64,
}

/// A request for one slate.
#[derive(Clone, Debug, Default)]
pub(super) struct Request {
    /// The number of its visit.
    pub(super) number: u64,
    pub(super) now_ms: u64,
    pub(super) listener: usize,
    pub(super) surface: usize,
    pub(super) market: [u8; 2],
    /// Each track comes once.
    pub(super) candidates: Vec<Candidate>,
    /// Whether the first candidates are the caller's own slate.
    pub(super) is_own: bool,
    /// Whether a model has chosen that slate as a whole.
    pub(super) has_final_stage: bool,
    /// The places of the slate that belong to pinned tracks. Those are not among the candidates.
    pub(super) pinned: usize,
}

impl Request {
    pub(super) fn relevances(&self) -> impl ExactSizeIterator<Item = f64> + Clone {
        self.candidates.iter().map(|candidate| candidate.relevance)
    }

    /// Removes the candidates that take no part in a node's contest. Those that stay in the slate count as pinned.
    pub(super) fn set_aside_pins(&mut self, length: usize) {
        let in_own_slate = if self.is_own { length.min(self.candidates.len()) } else { 0 };
        self.pinned = match self.is_own {
            true => self.relevances().take(in_own_slate).filter(|relevance| !relevance.is_finite()).count(),
            false => self.relevances().filter(|relevance| relevance.is_infinite()).count(),
        };
        self.candidates.retain(|candidate| candidate.relevance.is_finite());
        // In a sorted slate, a huge relevance pins a track too.
        let mut slate = Vec::from_iter(self.slate(length, []).into_iter().map(|at| self.candidates[at as usize]));
        slate.sort_by(|one, other| other.relevance.total_cmp(&one.relevance));
        let huge = if self.is_own { &[] } else { &slate[..counted_from(slate.len(), |at| slate[at].relevance)] };
        self.candidates.retain(|candidate| huge.iter().all(|pin| pin.track != candidate.track));
        self.pinned += huge.len();
        if self.pinned >= length {
            self.candidates.clear();
            self.pinned = 0;
        }
    }

    /// The positions of the slate's candidates with these boosts. An own slate has no boosts.
    pub(super) fn slate(&self, length: usize, boosts: impl IntoIterator<Item = Boost>) -> Vec<u32> {
        let length = length.saturating_sub(self.pinned);
        if self.is_own {
            return (0..length.min(self.candidates.len()) as u32).collect();
        }
        slate::best(self.relevances(), length, boosts)
    }

    /// The listener cost of a slate. In an own slate without a final stage, a more relevant track makes up for no other exchange.
    pub(super) fn cost(&self, organic: &[u32], tracks: &[u32]) -> f64 {
        let relevance = |at: u32| self.candidates[at as usize].relevance;
        if self.has_final_stage {
            return slate::listener_cost(organic, tracks, relevance).max(0.0);
        }
        let whole: f64 = organic.iter().copied().map(relevance).sum();
        if !self.is_own || whole == 0.0 {
            return slate::listener_cost(organic, tracks, relevance);
        }
        organic.iter().zip(tracks).map(|(out, into)| (relevance(*out) - relevance(*into)).max(0.0)).sum::<f64>() / whole
    }

    /// The lowest relevance in the slate without promotion.
    pub(super) fn cutoff(&self, length: usize) -> f64 {
        let relevances = self.slate(length, []).into_iter().map(|at| self.candidates[at as usize].relevance);
        relevances.fold(f64::INFINITY, f64::min)
    }
}

/// A slate as the listener gets it.
#[derive(Default)]
pub(super) struct Slate {
    /// The positions of its candidates.
    pub(super) tracks: Vec<u32>,
    /// The position and the campaign of each placement.
    pub(super) paid: Vec<(u32, usize)>,
}

impl Slate {
    /// The campaign that has placed the candidate at this position.
    pub(super) fn payer(&self, position: u32) -> Option<usize> {
        self.paid.iter().find(|(paid, _)| *paid == position).map(|(_, campaign)| *campaign)
    }
}

/// What a listener has heard so far, and what they would have heard without promotion.
#[derive(Default)]
pub(super) struct PlayedTracks {
    pub(super) organic: Vec<Candidate>,
    /// Each track has the campaign that placed it.
    pub(super) heard: Vec<(Candidate, Option<usize>)>,
}

/// One or more slates in a row, in which no track comes twice. A recorded visit has one of these for each request.
pub(super) struct Visit {
    /// The request for the next slate.
    pub(super) request: Request,
    /// The slates so far, and those of the whole visit.
    pub(super) slates_done: usize,
    slates: usize,
    /// The slates of the visit's earlier parts.
    pub(super) slates_before: usize,
    /// The further tracks after which the listener leaves.
    pub(super) depth: usize,
    /// Its organic tracks are those of all its slates from the start.
    pub(super) history: PlayedTracks,
}

impl Visit {
    pub(super) fn new(request: Request, slates: usize, length: usize, depth: usize) -> Self {
        let organic = request.slate(depth.min(slates * length), []);
        let organic = organic.iter().map(|at| request.candidates[*at as usize]).collect();
        let history = PlayedTracks { organic, heard: Vec::new() };
        Self { request, slates_done: 0, slates, slates_before: 0, depth, history }
    }

    /// Plays a slate. Returns whether another one follows.
    pub(super) fn hear(&mut self, slate: &Slate) -> bool {
        let candidates = &mut self.request.candidates;
        let heard = slate.tracks.iter().take(self.depth);
        self.history.heard.extend(heard.map(|at| (candidates[*at as usize], slate.payer(*at))));
        self.depth = self.depth.saturating_sub(slate.tracks.len());
        self.slates_done += 1;
        if self.slates_done == self.slates || self.depth == 0 {
            return false;
        }
        let unheard = (0..).zip(&*candidates).filter(|(at, _)| !slate.tracks.contains(at));
        *candidates = unheard.map(|(_, candidate)| *candidate).collect();
        !candidates.is_empty()
    }
}
