//! The ways in which labels and rankers can depart from the ideal.

use andante_campaign::proto::Spec;

use super::{final_stage::FinalStage, visit::Request};
use crate::chance::uniform;

/// The most played tracks that a thrifty label books, and the tracks of each campaign if it splits them.
const HITS: usize = 500;
const SPLIT_HITS: usize = 5;
/// A boost cap that moves no track, and the plays of a budget that is therefore never spent.
const IDLE_BOOST_CAP: f64 = 1e-4;
const IDLE_PLAYS: u64 = 1_000;
/// The labels that own the tracks, those of them that book their catalogues, and the plays of each budget.
const LABELS: usize = 25;
const CATALOGUES: usize = 20;
const CATALOGUE_PLAYS: u64 = 100;
/// A flat scale has the usual relevances to this power.
const FLAT_POWER: f64 = 0.1;
/// The chance that a listener who may leave goes on to the next track. Half of them then hear 17 tracks.
const STAYS: f64 = 0.96;

/// The salt of the chance that a listener leaves.
const LEAVE: u64 = 0x1ea;

/// A situation that a market can play.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Situation {
    /// A further label books one play for the 500 most played tracks.
    Thrifty,
    /// That label splits the tracks among 100 campaigns, whose boost caps are too low to spend anything.
    ThriftySplit,
    /// Twenty labels with four fifths of all tracks book their catalogues, each for a hundred plays.
    Catalogues,
    /// All relevances are close together, as the probabilities of a confident model are.
    FlatScale,
    /// Half of the listeners have a second ranking model, with such a flat scale.
    MixedModels,
    /// The rankers' own model gets the scores, and multiplies each relevance by noise of 25 %.
    NoisyModel,
    /// The rankers' own model gets the scores, and trades relevance against variety of artists.
    VariedModel,
    /// After each track, one listener in 25 leaves without hearing the rest of the slate.
    LeavingListeners,
}

impl Situation {
    /// The campaigns that a thrifty label adds, each with its tracks. `by_plays` are all tracks, the most played one first.
    /// `spec` makes a campaign for some tracks and plays.
    pub(super) fn thrifty_campaigns(
        self,
        by_plays: &[usize],
        spec: impl Fn(&[usize], u64) -> Spec,
    ) -> Vec<(Spec, Vec<usize>)> {
        if self == Self::Catalogues {
            let catalogue = |label: usize| {
                let tracks: Vec<usize> = by_plays.iter().copied().skip(label).step_by(LABELS).take(HITS).collect();
                let name = format!("market-catalogue-{label}");
                (Spec { owner: name.clone(), name, ..spec(&tracks, CATALOGUE_PLAYS) }, tracks)
            };
            return (0..CATALOGUES.min(by_plays.len())).map(catalogue).collect();
        }
        let hits = &by_plays[..HITS.min(by_plays.len())];
        let idle = |tracks: &[usize]| (Spec { boost_cap: IDLE_BOOST_CAP, ..spec(tracks, IDLE_PLAYS) }, tracks.to_vec());
        let mut campaigns = match self {
            Self::Thrifty => vec![(spec(hits, 1), hits.to_vec())],
            Self::ThriftySplit => hits.chunks(SPLIT_HITS).map(idle).collect(),
            _ => Vec::new(),
        };
        for (number, (spec, _)) in campaigns.iter_mut().enumerate() {
            (spec.name, spec.owner) = (format!("market-thrifty-{number}"), "thrifty".into());
        }
        campaigns
    }

    /// The number of the ranking model that serves a listener.
    pub(super) fn model(self, listener: usize) -> usize {
        usize::from(self == Self::MixedModels && listener % 2 == 1)
    }

    /// Puts a request's relevances on the scale of its model.
    pub(super) fn rescale(self, request: &mut Request) {
        if self == Self::FlatScale || self.model(request.listener) == 1 {
            request
                .candidates
                .iter_mut()
                .for_each(|candidate| candidate.relevance = candidate.relevance.powf(FLAT_POWER));
        }
    }

    /// The most tracks that the listener hears in the visit with this number.
    pub(super) fn depth(self, seed: u64, visit: u64) -> usize {
        match self {
            Self::LeavingListeners => 1 + (1.0 - uniform(seed, visit, LEAVE)).log(STAYS) as usize,
            _ => usize::MAX,
        }
    }

    pub(super) fn final_stage(self) -> Option<FinalStage> {
        match self {
            Self::NoisyModel => Some(FinalStage::Noise),
            Self::VariedModel => Some(FinalStage::Variety),
            _ => None,
        }
    }
}
