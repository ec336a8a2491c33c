//! The slate that a ranker's own model builds with promotion scores, through GetScores and FinishSlate.

use std::collections::{HashMap, HashSet, VecDeque};

use andante_api::v1;
use andante_macros::boxed;
use tonic::Status;

use super::{
    CallError, Client, HoldOut, RankRequest, Slate,
    candidates::{self, Candidate},
    request::OwnSlate,
};

/// A ranking function, which returns the ids of the tracks to play.
pub(super) type Rank<'a> = dyn FnMut(&Scores) -> Vec<String> + Send + 'a;

/// What [`Client::build_scored_slate`] gives your ranking function. The default promotes and protects nothing.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Scores {
    /// It has only the scores above 0.
    by_track: HashMap<String, f64>,
    protected: HashSet<String>,
}

impl Scores {
    /// The track's score, or 0. A score of 0.25 asks you to treat the track as 25 % more relevant.
    pub fn of(&self, track_id: &str) -> f64 {
        self.by_track.get(track_id).copied().unwrap_or(0.0)
    }

    /// Whether this is a track of your own slate that promotion must not displace.
    pub fn protects(&self, track_id: &str) -> bool {
        self.protected.contains(track_id)
    }

    fn of_reply(own_slate: &OwnSlate<'_>, reply: &v1::GetScoresResponse) -> Self {
        let mut scores = Self::default();
        for (candidate, score) in own_slate.sent.iter().zip(&reply.scores) {
            if *score > scores.of(candidate.track_id) {
                scores.by_track.insert(candidate.track_id.to_owned(), *score);
            }
        }
        let v1::BuildSlateRequest { slate_length, track_ids, pinned_track_ids, .. } = &own_slate.message;
        for position in 0..*slate_length {
            let index = position as usize;
            if reply.protected_candidates.contains(&position) || pinned_track_ids.contains(&track_ids[index]) {
                scores.protected.insert(own_slate.sent[index].track_id.to_owned());
            }
        }
        scores
    }
}

impl Client {
    /// Lets your own model build the slate with promotion scores. Only the tracks that the scores add can bill.
    ///
    /// `rank` first gets empty scores, and returns the ids of your own slate. If a candidate has a score, `rank` runs again
    /// with the scores, and must make the same random choices. That second slate must be as long as the first, and may add
    /// only candidates. The request has your model's final relevances without the scores, in any order. A track of your own
    /// slate that is no candidate stays as if it were pinned, and its `candidate` lies beyond the request's list.
    ///
    /// It cannot fail. If a call fails or the second slate is invalid, you get your own slate, and [`Slate::error`] says why.
    /// Both calls share one deadline, and the time in `rank` does not count. The rest is as in [`Client::build_own_slate`].
    ///
    /// ```no_run
    /// use andante_client::{Client, HoldOut, RankRequest, Scores};
    ///
    /// # async fn example(client: &Client) {
    /// let request = RankRequest::new("anna", "radio", "SE", [("other-7", 1.4), ("other-8", 1.0), ("nl-01", 0.9)]);
    /// let rank = |scores: &Scores| {
    ///     let boosted = |(track_id, relevance): &(String, f64)| relevance * (1.0 + scores.of(track_id));
    ///     let mut tracks = request.candidates.clone();
    ///     tracks.sort_by(|one, other| boosted(other).total_cmp(&boosted(one)));
    ///     tracks.into_iter().take(2).map(|(track_id, _)| track_id).collect()
    /// };
    /// let slate = client.build_scored_slate(&request, rank, &[], &HoldOut::default()).await;
    /// # }
    /// ```
    pub async fn build_scored_slate(
        &self,
        request: &RankRequest,
        mut rank: impl FnMut(&Scores) -> Vec<String> + Send,
        pinned: &[&str],
        hold_out: &HoldOut,
    ) -> Slate {
        self.build_scored_slate_with(request, &mut rank, pinned, hold_out, None).await
    }

    #[boxed]
    pub(super) async fn build_scored_slate_with(
        &self,
        request: &RankRequest,
        rank: &mut Rank<'_>,
        pinned: &[&str],
        hold_out: &HoldOut,
        history: Option<v1::PromotionHistory>,
    ) -> Slate {
        let own_ids = rank(&Scores::default());
        let candidates = candidates::numbered(&request.candidates);
        let own = look_up(&own_ids, &candidates);
        if own.is_empty() {
            return Slate::unpromoted(&own, None);
        }
        let promoted = async {
            let own_slate = request.own_slate(&own, &candidates, pinned, hold_out, history)?;
            self.score_and_finish(&own_slate, rank).await
        };
        promoted.await.unwrap_or_else(|error| Slate::unpromoted(&own, Some(error)))
    }

    async fn score_and_finish(&self, own_slate: &OwnSlate<'_>, rank: &mut Rank<'_>) -> Result<Slate, CallError> {
        let message = &own_slate.message;
        let mut route = self.route(Some(message));
        let asked = v1::GetScoresRequest { slate: Some(message.clone()), explain: false };
        let scored = self.unless_down(message, route.time_left, self.get_scores_along(&mut route, &asked)).await?;

        let scores = Scores::of_reply(own_slate, &scored);
        let proposal = if scores.by_track.is_empty() {
            (0..message.slate_length).collect()
        } else {
            positions(&rank(&scores), own_slate).map_err(|why| CallError::Refused(Status::invalid_argument(why)))?
        };

        // The call is needed even without a score, because only it tells the campaigns about their traffic.
        let finish = v1::FinishSlateRequest { slate: asked.slate, proposal, seed: scored.seed };
        let finished = self.unless_down(message, route.time_left, self.finish_slate_along(&mut route, &finish)).await?;
        match finished.slate {
            Some(reply) => Ok(Slate::of_reply(&own_slate.sent, reply)),
            None => Err(CallError::Refused(Status::internal("the response of FinishSlate has no slate"))),
        }
    }
}

/// The candidates with these ids. A track that is no candidate gets the relevance NaN, with which a node keeps it.
fn look_up<'a>(track_ids: &'a [String], candidates: &[Candidate<'a>]) -> Vec<Candidate<'a>> {
    let mut known: HashMap<&str, Candidate<'a>> = HashMap::with_capacity(candidates.len());
    for candidate in candidates {
        let first = known.entry(candidate.track_id).or_insert(*candidate);
        first.relevance = first.relevance.max(candidate.relevance);
    }
    let mut tracks = Vec::with_capacity(track_ids.len());
    for (index, track_id) in track_ids.iter().enumerate() {
        let unknown = Candidate { position: candidates.len() + index, track_id, relevance: f64::NAN };
        tracks.push(known.get(track_id.as_str()).copied().unwrap_or(unknown));
    }
    tracks
}

/// The positions of a proposal's tracks among the candidates that were sent.
fn positions(proposal: &[String], own_slate: &OwnSlate<'_>) -> Result<Vec<u32>, String> {
    let length = own_slate.message.slate_length;
    if proposal.len() != length as usize {
        return Err(format!("the proposal has {} tracks, but the own slate has {length}", proposal.len()));
    }
    // The proposal may repeat a track only as often as the own slate does.
    let mut unused: HashMap<&str, VecDeque<u32>> = HashMap::new();
    for (position, candidate) in (0..).zip(&own_slate.sent) {
        let of_track = unused.entry(candidate.track_id).or_default();
        if position < length || of_track.is_empty() {
            of_track.push_back(position);
        }
    }
    let mut positions = Vec::with_capacity(proposal.len());
    for track_id in proposal {
        let Some(of_track) = unused.get_mut(track_id.as_str()) else {
            return Err(format!(
                "the proposal has the track {track_id:?}, which is not among the candidates that were sent"
            ));
        };
        let Some(position) = of_track.pop_front() else {
            return Err(format!("the proposal repeats the track {track_id:?}"));
        };
        positions.push(position);
    }
    Ok(positions)
}
