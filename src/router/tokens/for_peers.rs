//! Answers other nodes' routers, which ask for tokens that only this node has.

use andante_api::CANDIDATES_MAX;
use tonic::Status;

use crate::{
    exchange::{Carried, SHARED_REQUESTS_MAX},
    peer::v1,
    router::Router,
};

impl Router {
    /// Tokens for another node's quotes, and answers to the reports that came with them.
    pub fn take_for_peer(&self, request: &v1::TakeRequest) -> Result<v1::TakeResponse, Status> {
        if request.further.len() >= SHARED_REQUESTS_MAX {
            return Err(Status::invalid_argument(format!(
                "expected at most {SHARED_REQUESTS_MAX} requests in one call"
            )));
        }
        let first = self.take_for_one(request)?;
        let further = request.further.iter().map(|request| self.take_for_one(request)).collect::<Result<_, _>>()?;
        Ok(v1::TakeResponse { further, ..first })
    }

    fn take_for_one(&self, request: &v1::TakeRequest) -> Result<v1::TakeResponse, Status> {
        let count = request.quotes.len().max(request.reports.len());
        if count > CANDIDATES_MAX {
            return Err(Status::invalid_argument(format!(
                "expected at most {CANDIDATES_MAX} quotes or reports, but got {count}"
            )));
        }
        let taken = self.claim_for_peer(request);
        Ok(v1::TakeResponse { taken, answers: Carried::answer(&self.topology, request), further: Vec::new() })
    }
}
