//! Keeps a session with a peer. Of two nodes, the one with the lower id dials.

use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use tokio::time::timeout;
use tonic::Status;

use super::{
    Inner, PeerHandler,
    connect::{CONNECT_TIMEOUT, with_causes},
    link::Link,
    server::MAX_MESSAGE_BYTES,
    session::Session,
};
use crate::{
    env::Backoff,
    proto::{FramesRequest, peer_service_client::PeerServiceClient},
};

/// Waits between attempts.
const RETRY: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// Opens a session whenever there is none, until the link is closed.
pub(super) async fn dial(inner: Arc<Inner>, link: Arc<Link>, handler: Arc<dyn PeerHandler>) {
    let mut backoff = RETRY;
    let mut logged = String::new();
    while !link.is_closed() {
        let why = match open(&inner, &link, &handler).await {
            // The session was open until now.
            Ok(ended) => {
                (backoff, logged) = (RETRY, String::new());
                ended.map_or_else(|| "it ended".to_owned(), |status| with_causes(&status))
            }
            Err(why) => why,
        };
        if link.is_closed() {
            break;
        }
        // Logged once per reason, not per attempt.
        if logged != why {
            tracing::warn!(peer = link.peer, why, "no link");
            logged = why;
        }
        tokio::select! {
            () = backoff.sleep() => {}
            () = link.redial.notified() => backoff.reset(),
        }
    }
}

/// Opens a session and runs it to its end. An error means that it could not be opened.
async fn open(inner: &Arc<Inner>, link: &Arc<Link>, handler: &Arc<dyn PeerHandler>) -> Result<Option<Status>, String> {
    let channel = inner.connector.connected(link.peer).await.map_err(|e| with_causes(&e))?;
    let mut client = PeerServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let Some(id) = link.begin() else { return Ok(None) };
    let outgoing = link.outgoing(id).map(|frames| FramesRequest { frames });
    let incoming = match timeout(CONNECT_TIMEOUT, client.frames(outgoing)).await {
        Ok(Ok(response)) => response.into_inner(),
        refused => {
            link.end(id);
            return Err(refused
                .map_or_else(|_| "no answer".to_owned(), |r| r.err().map_or_else(String::new, |e| with_causes(&e))));
        }
    };
    tracing::info!(peer = link.peer, "linked");
    let session = Session { link: link.clone(), id, handler: handler.clone(), stats: inner.stats.clone() };
    Ok(session.run(incoming.map(|batch| batch.map(|batch| batch.frames))).await)
}
