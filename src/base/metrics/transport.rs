//! The transport between nodes, as the cluster crate counts it.

use std::sync::atomic::{AtomicU64, Ordering};

use andante_cluster::peer::PeerStats;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};

use super::registrar::Registrar;

/// One of the transport's counters: name, unit, meaning, source.
type Counted = (&'static str, &'static str, &'static str, fn(&PeerStats) -> &AtomicU64);

const COUNTED: [Counted; 13] = [
    ("transport_sent", "frames", "Raft messages (frames) sent to other nodes", |s| &s.frames_out),
    ("transport_received", "frames", "Raft messages (frames) received from other nodes", |s| &s.frames_in),
    ("transport_sent", "batches", "Batches in which Raft frames were sent to other nodes", |s| &s.batches_out),
    ("transport_sent", "bytes", "Total bytes sent to other nodes", |s| &s.bytes_out),
    ("transport_received", "bytes", "Total bytes received from other nodes", |s| &s.bytes_in),
    ("transport_failed", "calls", "Raft calls to other nodes that got no answer", |s| &s.calls_failed),
    (
        "transport_refused",
        "calls",
        "Raft calls from other nodes that were refused because too many were in flight",
        |s| &s.calls_refused,
    ),
    ("transport_dropped", "frames", "Raft frames dropped because the queue to a node was full", |s| &s.frames_dropped),
    ("transport_broken", "links", "Times a connection to another node broke", |s| &s.links_broken),
    ("transport_refused", "connections", "Connections that this node refused on its peer address", |s| {
        &s.connections_refused
    }),
    ("snapshot_received", "bytes", "Bytes of snapshots received from other nodes", |s| &s.snapshot_bytes_in),
    ("snapshot_installed", "snapshots", "Snapshots from other nodes installed on this node", |s| {
        &s.snapshots_installed
    }),
    ("snapshot_failed", "snapshots", "Failed snapshot transfers to or from this node", |s| &s.snapshots_failed),
];

/// Counters of the transport, and its links.
#[derive(Debug)]
pub struct TransportMetrics {
    counted: [Counter; COUNTED.len()],
    links: Gauge,
}

impl TransportMetrics {
    pub(super) fn register(registrar: &mut Registrar) -> Self {
        Self {
            counted: COUNTED.map(|(name, unit, help, _)| registrar.add(name, unit, help)),
            links: registrar.add(
                "transport_working",
                "links",
                "Working connections to other nodes, except serve-only ones",
            ),
        }
    }

    pub(super) fn failed_snapshots(&self) -> u64 {
        let position = COUNTED.iter().position(|(name, ..)| *name == "snapshot_failed");
        self.counted[position.expect("failed snapshots are counted")].get()
    }

    /// Copies the transport's own counters, which only grow, and sets the number of links.
    pub fn follow(&self, stats: &PeerStats, links: usize) {
        for (counter, (.., of)) in self.counted.iter().zip(COUNTED) {
            counter.inc_by(of(stats).load(Ordering::Relaxed).saturating_sub(counter.get()));
        }
        self.links.set(links as i64);
    }
}
