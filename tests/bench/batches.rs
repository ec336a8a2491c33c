//! Reports plays through the Rust client's batcher, and prints the seconds that it took. `ingest.py` compares
//! `andante ingest` with it.
//!
//! Usage: `batches ADDRESSES FILE`, where the file has tokens of 64 bytes, one after the other.

use std::{
    collections::VecDeque,
    io::{Write as _, stdout},
    time::{Duration, Instant},
};

use andante_client::{BatcherConfig, Client, ClientConfig, OutcomeBatcher, event};
use anyhow::{bail, ensure};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let [_, addresses, file] = &std::env::args().collect::<Vec<_>>()[..] else {
        bail!("usage: batches ADDRESSES FILE")
    };
    let tokens = std::fs::read(file)?;
    let client = Client::production(ClientConfig::new(addresses.split(',')))?;
    // These are the sizes that `andante ingest` uses.
    let config = BatcherConfig { batch_events: 1_000, batches_in_flight: 8, ..BatcherConfig::default() };
    let batcher = OutcomeBatcher::new(client, config);
    let mut receipts = VecDeque::new();
    let began = Instant::now();
    for token in tokens.chunks(64) {
        receipts.push_back(batcher.send_waiting(event::played(token, Duration::from_secs(187))).await?);
        if receipts.len() > 2 * config.pending_events
            && let Some(receipt) = receipts.pop_front()
        {
            ensure!(receipt.await?.acknowledged(), "a play was not acknowledged");
        }
    }
    for receipt in receipts {
        ensure!(receipt.await?.acknowledged(), "a play was not acknowledged");
    }
    Ok(writeln!(stdout(), "{}", began.elapsed().as_secs_f64())?)
}
