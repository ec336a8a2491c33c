//! `WatchDecisions`: takes the sampled records from every node.

use std::{collections::BTreeSet, sync::Arc};

use andante_api::v1::{self, WatchDecisionsResponse};
use andante_campaign::limits::FEED_READERS_MAX;
use andante_management::{error::ApiError, requests::feed::check_name};
use andante_router::peer::v1::TakeDecisions;
use futures::{Stream, future::join_all};
use tokio::time::{Duration, Instant, sleep_until};
use tonic::Status;

use super::{Sender, spawn_stream};
use crate::handlers::call::Api;

/// The time between two polls of all nodes. Each poll fetches up to 1 MiB of records from each node.
const POLL: Duration = Duration::from_millis(200);
/// How long a poll waits for a node's answer.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn start(
    api: &Arc<Api>,
    v1::WatchDecisionsRequest { reader, sample_share }: v1::WatchDecisionsRequest,
    deadline: Instant,
) -> Result<impl Stream<Item = Result<WatchDecisionsResponse, Status>> + Send + use<>, ApiError> {
    if !(sample_share > 0.0 && sample_share <= 1.0) {
        return Err(ApiError::invalid("sample_share", format!("must be above 0 and at most 1, but is {sample_share}")));
    }
    check_name("reader", &reader)?;
    let take =
        TakeDecisions { reader, sample_share, listener_key: api.management().listener_key(deadline).await?.to_vec() };
    let owned = Arc::clone(api);
    Ok(spawn_stream(api, |sender| watch(owned, take, sender)))
}

async fn watch(api: Arc<Api>, take: TakeDecisions, sender: Sender<WatchDecisionsResponse>) -> Result<(), ApiError> {
    let mut unreachable = BTreeSet::new();
    let mut greeting = Some(WatchDecisionsResponse::default());
    loop {
        let begun = Instant::now();
        let nodes: Vec<u64> = api.node.host().directory().borrow().members().map(|(node, _)| *node).collect();
        unreachable.retain(|node| nodes.contains(node));
        let calls: Vec<_> =
            nodes.iter().map(|node| api.node.management().feed.decisions(*node, &take, begun + TIMEOUT)).collect();
        let mut messages = Vec::from_iter(greeting.take());
        for (taken, node_id) in join_all(calls).await.into_iter().zip(nodes) {
            match taken {
                Some(taken) => {
                    unreachable.remove(&node_id);
                    let has_news = taken != WatchDecisionsResponse::default();
                    messages.extend(has_news.then_some(WatchDecisionsResponse { node_id, ..taken }));
                }
                None if node_id == api.node.info().node_id => {
                    return Err(ApiError::TooMany(format!("the decision log already has {FEED_READERS_MAX} readers")));
                }
                None if unreachable.insert(node_id) => {
                    messages.push(WatchDecisionsResponse { node_id, unreachable: true, ..Default::default() });
                }
                None => {}
            }
        }
        for message in messages {
            if sender.send(Ok(message)).await.is_err() {
                return Ok(());
            }
        }
        sleep_until(begun + POLL).await;
    }
}
