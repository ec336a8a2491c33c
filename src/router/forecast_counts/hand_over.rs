//! A node that is being decommissioned gives its counts to one that stays, and from then on forwards its samples.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use andante_campaign::{
    forecast::{ForecastCounts, PARTS, ROW_BYTES},
    proto::CountedTraffic,
};
use andante_cluster::{NodeId, host::Host};
use prost::Message as _;
use tokio::time::{Duration, Instant, sleep};

use super::{
    Counters,
    forward::{SEND_EVERY, ask, is_decommissioned, receivers},
};
use crate::peer::v1::{CountRequest, HandedCounts};

/// The removal of a node waits at most this long.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(60);
const ROWS_AT_ONCE: usize = 2_000;

/// The counts that other nodes are sending, each with the number of its next part.
pub(super) type Arriving = BTreeMap<NodeId, (u32, ForecastCounts)>;

impl Counters {
    /// Waits for a decommission of this node, until the task is aborted.
    pub async fn hand_over_when_leaving(self: Arc<Self>, host: Arc<Host>) {
        let me = host.identity().node_id;
        let mut directory = host.directory();
        loop {
            self.forwards.store(false, Relaxed);
            host.delay_removal(true);
            if directory.wait_for(|now| is_decommissioned(now, me)).await.is_err() {
                return;
            }
            self.add_fates();
            self.forwards.store(true, Relaxed);
            self.hand_over(&host).await;
            host.delay_removal(false);
            while is_decommissioned(&directory.borrow(), me) {
                self.forward(&host).await;
                sleep(SEND_EVERY).await;
            }
        }
    }

    async fn hand_over(self: &Arc<Self>, host: &Host) {
        if self.counts.lock().row_count() == 0 {
            return;
        }
        let deadline = Instant::now() + HAND_OVER_TIMEOUT;
        for receiver in receivers(host) {
            if self.send_all(host, receiver, deadline).await.is_some() {
                *self.counts.lock() = ForecastCounts::new(self.rows_max);
                self.is_changed.store(true, Relaxed);
                return self.save().await;
            }
        }
        tracing::warn!("no node has taken over this node's counts, so forecasts will be too low for some days");
    }

    /// Returns `None` if the receiver surely has not added the counts.
    async fn send_all(&self, host: &Host, receiver: NodeId, deadline: Instant) -> Option<()> {
        let node_id = host.identity().node_id;
        let mut parts = 0;
        let mut send = |content: Vec<u8>| {
            let handed = Some(HandedCounts { node_id, number: parts, content });
            parts += 1;
            ask(host, receiver, CountRequest { handed, ..Default::default() }, deadline)
        };
        let traffic = self.counts.lock().stored().encode_to_vec();
        send(traffic).await.filter(|answer| answer.is_accepted)?;
        let mut rows = Vec::new();
        for part in 0..PARTS {
            rows.extend(self.counts.lock().stored_rows(part));
            while rows.len() >= ROWS_AT_ONCE * ROW_BYTES || part + 1 == PARTS && !rows.is_empty() {
                let content = rows.drain(..rows.len().min(ROWS_AT_ONCE * ROW_BYTES)).collect();
                send(content).await.filter(|answer| answer.is_accepted)?;
            }
        }
        send(Vec::new()).await.is_none_or(|answer| answer.is_accepted).then_some(())
    }

    /// Takes a part of another node's counts. Returns `None` if this node does not count, or has missed an earlier part.
    pub(super) async fn take_over(
        self: &Arc<Self>,
        HandedCounts { node_id, number, content }: HandedCounts,
    ) -> Option<()> {
        let earlier = self.arriving.lock().remove(&node_id);
        if self.rows_max == 0 || self.forwards.load(Relaxed) {
            return None;
        }
        let mut counts = match number {
            0 => ForecastCounts::restore(CountedTraffic::decode(&*content).ok()?, self.rows_max, self.clock.now_ms())?,
            _ => earlier.filter(|(next, _)| *next == number)?.1,
        };
        if content.is_empty() {
            let counters = self.clone();
            self.blocking.call(move || counters.counts.lock().absorb(counts)).await?;
            self.is_changed.store(true, Relaxed);
            self.save().await;
            return Some(());
        }
        if number > 0 {
            counts.restore_rows(&content);
        }
        self.arriving.lock().insert(node_id, (number + 1, counts));
        Some(())
    }
}
