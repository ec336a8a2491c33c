//! Serves gRPC connections, and asks clients to open new ones now and then: only then they resolve names and choose
//! nodes, so that a node that was restarted or added gets its share.

use std::{
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use andante_cluster::env::Rng;
use futures::{Stream, StreamExt as _, future::BoxFuture};
use tokio::{sync::watch, task::JoinSet, time::sleep};

use super::incoming::{Connection, SPARE_TURN, until_draining};

/// Ages of connections differ by up to this part, so that clients that came together do not return together.
const AGE_SPREAD: f64 = 0.2;

/// How old connections become.
pub(super) struct Ages {
    /// Zero: any age.
    pub(super) usual: Duration,
    pub(super) rng: Arc<dyn Rng>,
}

impl Ages {
    /// Resolves when a connection that is new now is old enough.
    fn reached(&self) -> impl Future<Output = ()> + Send + use<> {
        let age = (!self.usual.is_zero()).then(|| spread(self.usual, self.rng.u64()));
        async move {
            match age {
                Some(age) => sleep(age).await,
                None => std::future::pending().await,
            }
        }
    }
}

fn spread(usual: Duration, random: u64) -> Duration {
    usual.mul_f64(1.0 - AGE_SPREAD / 2.0 + AGE_SPREAD * (random as f64 / u64::MAX as f64))
}

/// Passes each connection to `serve`, with a future that resolves when its client should leave. Accepts no more once
/// the server drains, and returns when all connections are closed.
pub(super) async fn serve_each(
    connections: impl Stream<Item = Connection>,
    ages: Ages,
    draining: watch::Receiver<bool>,
    serve: impl Fn(Connection, BoxFuture<'static, ()>) -> BoxFuture<'static, ()>,
) {
    let mut open = JoinSet::new();
    {
        // Dropped before the wait: the listener closes.
        let mut connections = pin!(connections);
        let mut drains = pin!(until_draining(draining.clone()));
        loop {
            let mut connection = tokio::select! {
                () = &mut drains => break,
                Some(_) = open.join_next() => continue,
                next = connections.next() => match next {
                    Some(connection) => connection,
                    None => break,
                },
            };
            let closed = connection.closed();
            let aged = ages.reached();
            let stopped = until_draining(draining.clone());
            let farewell = connection.farewell();
            let is_spare = connection.is_spare;
            let leave = async move {
                tokio::select! {
                    () = closed => {}
                    () = aged => {}
                    () = sleep(SPARE_TURN), if is_spare => farewell.store(true, Ordering::Relaxed),
                    () = stopped => farewell.store(true, Ordering::Relaxed),
                }
            };
            open.spawn(serve(connection, Box::pin(leave)));
        }
    }
    while open.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_differ_by_a_tenth_in_both_directions() {
        let usual = Duration::from_secs(300);
        let ages = [0, u64::MAX / 2, u64::MAX].map(|random| spread(usual, random).as_secs_f64().round());
        assert_eq!(ages, [270.0, 300.0, 330.0]);
    }
}
