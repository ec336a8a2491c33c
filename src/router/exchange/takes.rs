//! Asks a leader for tokens. Without a history, a node without the replica does so for every placement with a frequency
//! cap. The call costs far more than its tokens. Requests that are ready at the same moment therefore share one call. None waits for a timer.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use andante_base::telemetry::is_traced;
use andante_cluster::NodeId;
use andante_machine::mutant;
use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::{
    peer::{
        CallError,
        v1::{TakeRequest, TakeResponse},
    },
    topology::Topology,
};

/// The most requests in one call.
pub(crate) const SHARED_REQUESTS_MAX: usize = 32;
/// The most tokens of a request that shares a call. A larger request is sent alone, which bounds the size of a shared call.
const TOKENS_MAX: usize = 16;
/// The same for the entries of its history.
const PROMOTIONS_MAX: usize = 256;

/// The requests of a call with their deadlines. The list is empty once the call has begun.
type Waiting = Arc<Mutex<Vec<(TakeRequest, Instant)>>>;
/// The responses in the order of the requests. Each request takes its own out.
type Responses = Arc<Mutex<Vec<TakeResponse>>>;

struct SharedCall {
    waiting: Waiting,
    /// Every request drives the call, so that it goes on if one of them is cancelled.
    result: Shared<BoxFuture<'static, Result<Responses, CallError>>>,
}

/// The latest call to each node.
#[derive(Default)]
pub(crate) struct SharedCalls(Mutex<BTreeMap<NodeId, Weak<SharedCall>>>);

impl SharedCalls {
    /// Takes tokens at another node. After an error, that node may have issued them. They then stay on hold until they expire.
    pub(crate) async fn take(
        &self,
        topology: &Arc<Topology>,
        node: NodeId,
        request: TakeRequest,
        deadline: Instant,
    ) -> Result<TakeResponse, CallError> {
        let is_large = request.quotes.len() > TOKENS_MAX
            || request.history.as_ref().is_some_and(|history| history.campaigns.len() > PROMOTIONS_MAX);
        // A call can belong to only one trace.
        if is_large || is_traced() || mutant!(RpcWithoutDeadline) {
            return Box::pin(topology.links.take(node, request, deadline)).await;
        }
        let (call, position) = self.join(topology, node, request, deadline);
        tokio::task::yield_now().await;
        let responses = timeout_at(deadline, call.result.clone()).await.map_err(|_| CallError::Deadline)??;
        responses.lock().get_mut(position).map(std::mem::take).ok_or(CallError::Refused)
    }

    /// Adds a request to a call that has not begun, and returns that call with the request's position in it.
    fn join(
        &self,
        topology: &Arc<Topology>,
        node: NodeId,
        request: TakeRequest,
        deadline: Instant,
    ) -> (Arc<SharedCall>, usize) {
        let mut calls = self.0.lock();
        if let Some(call) = calls.get(&node).and_then(Weak::upgrade) {
            let mut waiting = call.waiting.lock();
            if (1..SHARED_REQUESTS_MAX).contains(&waiting.len()) {
                waiting.push((request, deadline));
                return (call.clone(), waiting.len() - 1);
            }
        }
        let waiting = Arc::new(Mutex::new(vec![(request, deadline)]));
        let result = send(topology.clone(), node, waiting.clone()).boxed().shared();
        let call = Arc::new(SharedCall { waiting, result });
        calls.retain(|_, call| call.strong_count() > 0);
        calls.insert(node, Arc::downgrade(&call));
        (call, 0)
    }
}

async fn send(topology: Arc<Topology>, node: NodeId, waiting: Waiting) -> Result<Responses, CallError> {
    let mut waiting = std::mem::take(&mut *waiting.lock()).into_iter();
    let (mut first, mut latest) = waiting.next().expect("a call begins with a request");
    for (request, deadline) in waiting {
        first.further.push(request);
        latest = latest.max(deadline);
    }
    let mut response = topology.links.take(node, first, latest).await?;
    let mut responses = std::mem::take(&mut response.further);
    responses.insert(0, response);
    Ok(Arc::new(Mutex::new(responses)))
}
