//! Rankers whose own model builds the slate in a final stage.

use super::visit::Request;
use crate::chance::uniform;

/// The noise on a relevance is uniform, with a standard deviation of 25 %.
const NOISE_MAX: f64 = 0.433;
/// The artists among which the tracks are divided. A slate by relevance alone then repeats about two of them.
const ARTISTS: u32 = 20;
/// The factor on a track's value for each track of its artist that the slate has already.
const REPEAT_FACTOR: f64 = 0.8;

/// The salt of the noise.
const NOISE: u64 = 0x401;

/// How a ranker's model chooses its tracks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FinalStage {
    /// It multiplies each relevance by noise, which stands for its other objectives, and takes the best tracks.
    Noise,
    /// It takes one track after the other, and trades relevance against variety of artists.
    Variety,
}

impl FinalStage {
    /// Gives a request its final relevances, and puts the slate that the model builds without scores first.
    pub(super) fn apply(self, request: &mut Request, length: usize, seed: u64) {
        if self == Self::Noise {
            for candidate in &mut request.candidates {
                let draw = uniform(seed, request.number << 24 ^ u64::from(candidate.track), NOISE);
                candidate.relevance *= 1.0 + NOISE_MAX * (2.0 * draw - 1.0);
            }
        }
        let own = self.slate(request, length, &vec![0.0; request.candidates.len()], &[]);
        let mut ordered: Vec<_> = own.iter().map(|at| request.candidates[*at as usize]).collect();
        for (at, candidate) in (0..).zip(&request.candidates) {
            if !own.contains(&at) {
                ordered.push(*candidate);
            }
        }
        request.candidates = ordered;
        request.is_own = true;
        request.has_final_stage = true;
    }

    /// The positions of the tracks that the model chooses with these scores. It keeps the `protected` ones.
    pub(super) fn slate(self, request: &Request, length: usize, scores: &[f64], protected: &[u32]) -> Vec<u32> {
        let length = length.min(request.candidates.len());
        let mut slate: Vec<u32> = Vec::with_capacity(length);
        let mut repeat_factors = [1.0; ARTISTS as usize];
        let artist = |at: u32| (request.candidates[at as usize].track % ARTISTS) as usize;
        while slate.len() < length {
            let missing = protected.iter().filter(|at| !slate.contains(at)).count();
            let needs_protected = slate.len() + missing >= length;
            let mut best = (f64::NEG_INFINITY, 0);
            for (at, candidate) in (0..).zip(&request.candidates) {
                let value = candidate.relevance * (1.0 + scores[at as usize]) * repeat_factors[artist(at)];
                if value > best.0 && !slate.contains(&at) && (!needs_protected || protected.contains(&at)) {
                    best = (value, at);
                }
            }
            slate.push(best.1);
            if self == Self::Variety {
                repeat_factors[artist(best.1)] *= REPEAT_FACTOR;
            }
        }
        slate
    }
}
