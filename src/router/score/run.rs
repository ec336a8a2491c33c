//! Takes a score request through its stages, on this node and on others.

use andante_api::v1;
use andante_base::work::Counted;
use andante_campaign::token::surface_hash;
use tokio::time::Instant;

use super::{
    call::{ScoreCall, SlateCall},
    candidates::Candidates,
    local::LocalScore,
    measure::Reply,
    scoring::{Asked, Surface},
};
use crate::{router::Router, tokens::history_of};

impl Router {
    /// Scores the candidates of a valid request before `deadline`, and makes offers for the winners.
    /// Always replies. The coverage names missing shards: all of them, if the deadline has passed already.
    pub async fn score(&self, request: &v1::ScoreRequest, deadline: Instant) -> v1::ScoreResponse {
        self.score_call(&request.into(), deadline).await
    }

    /// Like [`Router::score`], for a request as the handler decodes it.
    pub async fn score_call(&self, call: &ScoreCall, deadline: Instant) -> v1::ScoreResponse {
        self.run_score(call, None, None, deadline).await
    }

    /// Builds the slate of a valid request before `deadline`. It gives up its `permit` among the scores before it waits for
    /// an allowance, so that waiting calls do not keep out the others.
    pub async fn build_slate(
        &self,
        call: &SlateCall,
        permit: Option<Counted<'_>>,
        deadline: Instant,
    ) -> v1::BuildSlateResponse {
        self.run_score(&call.score, Some(call), permit, deadline).await
    }

    async fn run_score<R: Reply>(
        &self,
        call: &ScoreCall,
        slate: Option<&SlateCall>,
        permit: Option<Counted<'_>>,
        deadline: Instant,
    ) -> R {
        let request = &call.fields;
        let mut surface = Surface { hash: surface_hash(&request.surface), number: 0 };
        if !request.dry_run {
            self.demand.count(&request.market);
            match self.surfaces.known(surface.hash, deadline) {
                Some(number) => surface.number = number,
                None => {
                    let promotes = || self.may_promote(call);
                    surface.number = Box::pin(self.surfaces.assign(&request.surface, promotes, deadline)).await;
                }
            }
        }
        let history =
            call.history.as_ref().map(|given| history_of(given.campaigns(), &given.times_ms, given.keeps_measured));
        let part = match self.score_locally(Asked { call, slate, surface, history: history.as_ref() }, deadline) {
            LocalScore::Complete(reply) => return reply,
            LocalScore::Partial(part) => part,
        };
        // Boxed, so that requests without a remote part have small futures.
        Box::pin(self.score_remotely(part.0, part.1, permit, deadline)).await
    }

    /// Whether a campaign promotes one of the candidates, or the catalog cannot tell.
    fn may_promote(&self, call: &ScoreCall) -> bool {
        let catalog = self.topology.catalog.pin();
        Candidates::of(call).tracks.iter().any(|track| catalog.entries(*track).is_some())
            || self.topology.catalog.stale_shards().iter().next().is_some()
    }
}
