//! Lets several nodes take short turns, so that all of them see the same noise of the machine.
//!
//! Each node gets equally many requests. Its CPU time counts for the whole round, so it includes the work that the node
//! does in the background.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use andante_tools::load::{CancellationToken, closed_loop};

use super::{
    cluster::{Cluster, Setup},
    figures::{Figure, Meter},
    scores::DEADLINE,
};

/// The requests of one turn. Shorter turns would begin with cold caches too often.
pub(crate) const TURN: u64 = 512;

/// Starts one node of a program.
pub(crate) fn node(program: &Path) -> Cluster {
    cluster(program, 1, 16)
}

/// Starts a cluster of a program.
pub(crate) fn cluster(program: &Path, nodes: usize, shards: u32) -> Cluster {
    // A node refuses scores as overloaded when its queue takes half of the deadline that it expects.
    let deadline = format!("settings.score_deadline_ms={}", DEADLINE.as_millis());
    // The load does not repeat a call that meets a closing connection.
    Cluster::start(Setup::new(program, nodes, shards).with_args(&[
        "--set",
        &deadline,
        "--set",
        "max_connection_age_ms=0",
    ]))
}

/// Each side has its processes, and a function that sends the request with a number. A side's rate is the one that it
/// reached during its own turns.
pub(crate) async fn round<Sent: Future<Output = anyhow::Result<()>> + Send + 'static>(
    sides: &[(&[u32], impl Fn(usize, u64) -> Sent + Clone + Send + Sync + 'static)],
    clients: usize,
    length: Duration,
) -> anyhow::Result<Vec<Figure>> {
    let meters: Vec<Meter> = sides.iter().map(|(pids, _)| Meter::start(pids)).collect();
    let started = Instant::now();
    let mut sent = 0;
    let mut spent = vec![Duration::ZERO; sides.len()];
    while started.elapsed() < length {
        for ((_, send), spent) in sides.iter().zip(&mut spent) {
            let send = send.clone();
            let turn = Instant::now();
            closed_loop(clients, TURN, CancellationToken::new(), move |client, number| send(client, sent + number))
                .await?;
            *spent += turn.elapsed();
        }
        sent += TURN;
    }
    let figure = |(meter, spent): (Meter, Duration)| Figure {
        per_s: sent as f64 / spent.as_secs_f64(),
        ..meter.stop(sent as usize)
    };
    Ok(meters.into_iter().zip(spent).map(figure).collect())
}
