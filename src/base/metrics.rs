//! Everything a node counts, for Prometheus. The table in `src/docs/reference/metrics.md` is printed from here.
//!
//! One [`Metrics`] per node, made at start and shared by `Arc`. All fields count without locks unless their doc says
//! otherwise. Labels have few values, all known beforehand, except for the ids of nodes and, bounded, surfaces and
//! the feed's readers. No label names a campaign or an owner, because the metrics need no access token.

mod histogram;
mod peer;
mod recent;
mod registrar;
mod rpc;
mod symptoms;
mod transport;
mod work;

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prometheus_client::{
    encoding::text,
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};

pub use histogram::DurationHistogram;
pub use peer::{PeerCall, PeerGuard, PeerMetrics, PeerOutcome};
pub use recent::{CallCounts, CallWindow};
pub use registrar::Description;
pub use rpc::{RpcGuard, RpcMetrics, code_name};
pub use symptoms::Symptoms;
pub use transport::TransportMetrics;
pub(crate) use work::{PoolMetrics, ShedReason};

use self::{
    registrar::{CounterBy, GaugeBy, Registrar, ShareBy, TotalBy},
    work::WorkMetrics,
};
use crate::{
    records::SurfaceCost,
    settings::{ClusterSetting, ClusterSettings, Kind, Value},
};
use andante_api::v1;
use andante_campaign::proto;

/// The gauge of a cluster setting.
#[derive(Debug)]
enum SettingGauge {
    Whole(Gauge),
    Share(Gauge<f64, std::sync::atomic::AtomicU64>),
}

/// Declares the metrics of a node: field and type, then name, unit and text. The text is the field's doc, the help that
/// Prometheus shows, and the meaning in the manual.
macro_rules! metrics {
    ($($visibility:vis $field:ident: $type:ty = $name:literal, $unit:literal, $help:literal;)+) => {
        /// All metrics of a node.
        #[derive(Debug)]
        pub struct Metrics {
            registry: Registry,
            descriptions: Vec<Description>,
            /// RPCs by method and status code.
            pub rpc: RpcMetrics,
            /// Admission, by class and pool.
            pub(crate) work: WorkMetrics,
            /// Calls to other nodes.
            pub peer: PeerMetrics,
            /// The transport between nodes.
            pub transport: TransportMetrics,
            $(#[doc = $help] $visibility $field: $type,)+
            /// A gauge for each numeric row of [`ClusterSettings::TABLE`].
            cluster_settings: Vec<Option<SettingGauge>>,
            /// The surfaces in the metrics of listener cost.
            surfaces: Mutex<Vec<String>>,
            /// The readers in the metrics of the feed.
            feed_readers: Mutex<Vec<String>>,
        }

        impl Metrics {
            /// Registers everything, all at 0.
            pub fn new() -> Self {
                let mut registrar = Registrar::new();
                Self {
                    rpc: RpcMetrics::register(&mut registrar),
                    work: WorkMetrics::register(&mut registrar),
                    peer: PeerMetrics::register(&mut registrar),
                    transport: TransportMetrics::register(&mut registrar),
                    $($field: registrar.add($name, $unit, $help),)+
                    cluster_settings: ClusterSettings::TABLE
                        .iter()
                        .map(|&ClusterSetting { name, meaning, kind, .. }| match kind {
                            Kind::Time(..) | Kind::TimeOrNever(..) | Kind::Window(_) => {
                                Some(SettingGauge::Whole(registrar.add(name.trim_end_matches("_ms"), "ms", meaning)))
                            }
                            Kind::CountOrNone(_) => Some(SettingGauge::Whole(registrar.add(name, "count", meaning))),
                            Kind::Switch => Some(SettingGauge::Whole(registrar.add(name, "bool", meaning))),
                            Kind::Share | Kind::ShareOrNone => Some(SettingGauge::Share(registrar.add(name, "ratio", meaning))),
                            Kind::BySurface | Kind::Zones | Kind::Currency => None,
                        })
                        .collect(),
                    surfaces: Mutex::default(),
                    feed_readers: Mutex::default(),
                    registry: registrar.registry,
                    descriptions: registrar.descriptions,
                }
            }
        }
    };
}

metrics! {
    pub stale_routes: Counter = "router_stale", "routes",
        "Score requests that were forwarded to a node that no longer led the shard";
    pub reports_sent: Counter = "exchange_sent", "reports",
        "Reports of campaigns' traffic that this node sent to the leaders of their shards";
    pub grpc_connections: Gauge = "grpc_open", "connections",
        "Open gRPC connections";
    pub grpc_connections_allowed: Gauge = "grpc_allowed", "connections",
        "The most gRPC connections that the node accepts";
    pub failed_handshakes: Counter = "grpc_failed", "handshakes",
        "gRPC connections closed because their TLS handshake failed or took too long";
    pub certificate_expiry: Gauge = "certificate_expiry", "seconds",
        "Unix time at which the certificate shown to clients expires, or any other in `tls_cert`. It is 0 without TLS";
    pub peer_certificate_expiry: Gauge = "peer_certificate_expiry", "seconds",
        "Unix time at which the certificate shown to other nodes expires. It is 0 with `insecure`";
    pub authority_expiry: Gauge = "authority_expiry", "seconds",
        "Unix time at which the cluster's certificate authority expires. It is 0 if there is none";
    pub queue: DurationHistogram = "queue", "seconds",
        "How long a task waits for a CPU. While this stays high, the node refuses new requests";

    pub candidates: Counter = "score_asked", "candidates",
        "Candidates received in score requests";
    pub promotable: Counter = "score_promotable", "candidates",
        "Candidates with a promotion score above 0";

    claims: CounterBy<v1::ClaimStatus> = "claim", "quotes",
        "Winners that have asked for a token, by status";
    pub placements: Counter = "score_handed_out", "placements",
        "Placements handed out with a token";
    missing_shards: CounterBy<v1::MissingReason> = "score_missing", "shards",
        "Shards that did not answer a score request, by reason";
    listener_cost: ShareBy<String> = "listener_cost", "ratio",
        "Share of a slate's relevance that promotion gives up, by surface. It is a mean over about five minutes";
    recent_slates: ShareBy<String> = "listener_cost_recent", "slates",
        "Slates behind that mean, by surface. Use them to weight the nodes";
    surface_limit: ShareBy<String> = "surface_cost_limit", "ratio",
        "Limit on the listener cost, by surface. It is 0 without a limit";
    displaced_share: ShareBy<String> = "displaced_share", "ratio",
        "Share of the slates' unprotected tracks that promotion displaces, by surface";
    boost_ceiling: ShareBy<String> = "boost_ceiling", "ratio",
        "Highest boost at the usual price, by surface. It is 0 unless the limit lowers boosts";
    opt_in_cost: ShareBy<String> = "opt_in_listener_cost", "ratio",
        "The part of the listener cost that opt-ins cause, by surface";
    opt_in_ceiling: ShareBy<String> = "opt_in_ceiling", "ratio",
        "Common boost of all opt-ins, by surface. It is 0 unless one has bid lately";

    outcomes: CounterBy<v1::OutcomeStatus> = "outcome", "events",
        "Outcome events answered, by status";
    pub outcomes_in_flight: Gauge = "outcome_in_flight", "events",
        "Outcome events not answered yet";
    late_plays: Counter = "late", "plays",
        "Plays that were billed in their campaign's late window";
    unfunded_plays: Counter = "unfunded", "plays",
        "Plays that came in their campaign's late window and were not billed, because no money was free";
    lost_events: Counter = "lost", "events",
        "Outcome events that were not billed or recorded, because a restore or a recovery has lost their reservation";
    reversals: CounterBy<v1::ReversalStatus> = "reversal", "plays",
        "Plays that callers asked to reverse, by status. Those with the status `reversed` were credited";

    grants: CounterBy<proto::GrantStatus> = "allowance", "grants",
        "Requests for a new allowance, by status (granted, or why it was refused)";
    pub shrinks: Counter = "allowance", "shrinks",
        "Allowances that gave back their unissued tokens early, which frees that money";
    pub allowances_closed: Counter = "allowance", "closings",
        "Allowances closed after their tokens had expired";

    pub ticks: Counter = "shard", "ticks",
        "Ticks (rounds of periodic work) of the shards that this node leads";
    pub tick_lag: DurationHistogram = "shard_tick_lag", "seconds",
        "Delay between the planned and the actual start of a shard's tick";

    pub actors_alive: Gauge = "running", "actors",
        "Campaigns with a running actor";
    pub actor_tasks: Gauge = "busy", "actors",
        "Actors that were recently active. The other actors are parked and use less memory";
    pub actors_quarantined: Gauge = "quarantined", "actors",
        "Campaigns that hand out no tokens because their actor failed too often";
    attention: GaugeBy<&'static str> = "attention", "campaigns",
        "Campaigns that need attention in the shards that this node leads, by kind: `blocked`, `behind` or `falls_short`";
    pub booked: Gauge = "booked", "micros",
        "Budgets of the scheduled and running campaigns in the shards that this node leads";
    pub projected_unspent: Gauge = "projected_unspent", "micros",
        "The part of those budgets that is projected to stay unspent";
    pub actor_restarts: Counter = "actor", "restarts",
        "Restarts of campaign actors after a failure";
    pub cells: Gauge = "published", "cells",
        "Campaigns for which this node keeps the state that it needs to score them (a cell)";
    pub cells_suspended: Counter = "cell", "suspensions",
        "Times a campaign stopped handing out tokens here because its actor or the supervisor did not answer in time";

    pub log_batches: Counter = "log", "batches",
        "Batches written to the Raft log. Each batch needs one disk sync";
    pub log_entries: Counter = "log", "entries",
        "Entries written to the Raft log";
    pub log_bytes: Counter = "log_written", "bytes",
        "Bytes of the entries written to the Raft log";
    pub log_syncs: Counter = "log", "syncs",
        "Disk syncs of the Raft log's files, including those for housekeeping";
    pub log_sync_micros: Counter = "log_sync", "micros",
        "Microseconds spent in disk syncs of the Raft log";
    pub propose: DurationHistogram = "propose", "seconds",
        "Time to replicate and apply one write";
    pub settle_elsewhere: DurationHistogram = "settle_elsewhere", "seconds",
        "Time until the leader of a shard on another node answers a batch of outcomes";

    pub catalog_campaigns: Gauge = "catalog", "campaigns",
        "Campaigns in this node's catalog";
    pub catalog_tracks: Gauge = "catalog", "tracks",
        "Promoted tracks in this node's catalog";
    pub catalog_snapshots: Counter = "catalog", "snapshots",
        "Times the catalog loaded a whole shard from a replica on another node";
    pub catalog_messages: Counter = "catalog", "messages",
        "Snapshots, changes and heartbeats that the catalog received in streams from other nodes";
    catalog_lag_entries: GaugeBy<u32> = "catalog_lag", "entries",
        "How many log entries the catalog is behind, by shard. It is -1 if the catalog is not following the shard";

    pub clock_trusted: Gauge = "clock_trusted", "bool",
        "1 if the node trusts its clock. At 0 it closes no allowances until the clock is corrected, most nodes agree \
         with it, or an operator confirms it";
    disk_used: Gauge = "disk_used", "bytes",
        "Disk space that the data directory takes";
    disk_free: Gauge = "disk_free", "bytes",
        "Free space on the disk of the data directory";
    pub disk_low: Gauge = "disk_low", "bool",
        "1 if the node refuses new campaigns and replicas because the disk is nearly full";
    pub disk_full: Gauge = "disk_full", "bool",
        "1 if the disk is so full that the campaigns led by this node get no new allowances";
    pub records_waiting: Gauge = "records_waiting", "seconds",
        "How long changes have been waiting to be written to the state store";
    pub refused_copies: Gauge = "refused", "copies",
        "Processes that this node recently refused because they were started from a copy of a node's data";
    pub diverged_shards: Gauge = "diverged", "shards",
        "Shards whose replicas have different data after the same log entry. Only the directory's leader counts them";
    pub cut_off: Gauge = "cut_off", "bool",
        "1 if this node has no link to a majority that may be working without it, or keeps losing that link";
    pub unfit: Gauge = "unfit", "bool",
        "1 if this node should lead nothing, because of its disk, its link or damaged data";
    pub relayed_peers: Gauge = "relayed", "peers",
        "Nodes that this node reaches only through a third node";
    pub task_restarts: TotalBy<&'static str> = "task", "restarts",
        "Restarts of background tasks that only measure or advise, by task. Any other task's failure stops the node";
    pub build: GaugeBy<&'static str> = "build", "info",
        "Always 1, with the version of the program as a label";
    pub process_start: Gauge = "process_start_time", "seconds",
        "When the node started, as Unix time";
    pub process_cpu: Counter = "process_cpu", "micros",
        "CPU time that the process has used";
    process_memory: Gauge = "process_resident_memory", "bytes",
        "Memory that the process occupies. It is 0 on other systems than Linux";
    pub memory_limit: Gauge = "memory_limit", "bytes",
        "The memory limit of the node's container or service, or else the memory of its machine";
    pub cap_memory: Gauge = "frequency_cap_memory", "bytes",
        "Estimated memory of the placements that the node counts for frequency caps";
    pub cap_memory_limit: Gauge = "frequency_cap_memory_limit", "bytes",
        "From this much of that memory on, capped campaigns promote only in requests with a history";
    pub dropped_log_lines: Counter = "dropped_log", "lines",
        "Log lines that were dropped because nobody read the node's standard error";
    pub backup_age: Gauge = "backup_age", "seconds",
        "Age of the latest backup of the most overdue backup schedule. It is 0 without a schedule";
    pub archive_lag: Gauge = "archive_lag", "seconds",
        "How far the archive of the logs is behind, for the backup schedule that is furthest behind. It is 0 without an archive";
    pub backup_interval: Gauge = "backup_interval", "seconds",
        "Planned time between backups of the most overdue backup schedule. It is 0 without a schedule";
    pub open_operations: Gauge = "open", "operations",
        "Operations on shards and nodes that have not ended";
    pub failed_operations: Gauge = "failed", "operations",
        "Operations on shards and nodes that failed within the last hour";
    pub known_nodes: Gauge = "known", "nodes",
        "Nodes that belong to the cluster, including those that are down, but no serve-only nodes";
    pub serve_only_nodes: Gauge = "serve_only", "nodes",
        "Serve-only nodes that have joined, and have neither left nor been forgotten";
    pub cordoned_nodes: Gauge = "cordoned", "nodes",
        "Nodes that are cordoned and so receive no new replicas";
    pub leading_shards: Gauge = "leading", "shards",
        "Shards that this node leads with the support of a majority of their replicas";
    pub critical_zones: Gauge = "critical", "zones",
        "Zones whose loss would stop a shard or the directory, if the cluster has several zones";
    pub under_replicated_shards: Gauge = "under_replicated", "shards",
        "Shards with fewer working replicas than required. Only the directory's leader counts them, and other nodes \
         report 0";
    pub arriving_shards: Gauge = "arriving", "shards",
        "Shards that are still moving to other nodes";
    findings: GaugeBy<&'static str> = "status", "findings",
        "The findings of the cluster's status, by kind. Every node shows them, so take the maximum over the nodes";
    table_fill: ShareBy<&'static str> = "table_fill", "ratio",
        "How full each table with a limit is, from 0 to 1. Entries that would make room for a new one do not count";

    settled_micros: GaugeBy<u32> = "settled", "micros",
        "Money billed, by shard";
    open_micros: GaugeBy<u32> = "open", "micros",
        "Money reserved in open allowances, by shard";
    stranded_micros: GaugeBy<u32> = "stranded", "micros",
        "Reserved money that is not expected to be billed, by shard. It returns when its allowances close";

    feed_lag: GaugeBy<String> = "feed_lag", "seconds",
        "Age of the oldest row that a reader of the feed has not acknowledged, in the shards that this node leads";
    feed_dropped: GaugeBy<String> = "feed_dropped", "rows",
        "Rows that a reader has not acknowledged and that no replica has, in the shards that this node leads";
    pub feed_backlog: Gauge = "feed_backlog", "bytes",
        "Size of the largest backlog of the feed among the shards that this node leads";
    pub feed_limit: Gauge = "feed_limit", "bytes",
        "Limit of that backlog, beyond which its oldest rows move to the disk";
    pub feed_disk: Gauge = "feed_disk", "bytes",
        "Size of the rows of the feed that wait on this node's disk";
    pub feed_disk_limit: Gauge = "feed_disk_limit", "bytes",
        "Limit of that size, beyond which the node deletes the oldest rows";
    pub decisions_dropped: Counter = "decisions", "dropped",
        "Records of the decision log that were dropped, because a reader was too slow or had gone";
}

/// Money of a shard's campaigns, micros.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShardMoney {
    /// Billed.
    pub settled_micros: u64,
    /// Reserved in open allowances.
    pub open_micros: u64,
    /// The part of it that is not expected to be billed.
    pub stranded_micros: u64,
}

/// A node's memory and disk space in bytes. A value of 0 is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    /// The memory that the process holds.
    pub memory: u64,
    /// The space that the data directory takes.
    pub disk_used: u64,
    /// The free space of its disk.
    pub disk_free: u64,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// All metrics in the text format of OpenMetrics.
    pub fn encode(&self) -> String {
        let mut out = String::new();
        text::encode(&mut out, &self.registry).expect("encoding metrics to a string failed");
        out
    }

    /// All metrics, in the order of registration.
    pub fn descriptions(&self) -> &[Description] {
        &self.descriptions
    }

    /// Counts the answer to one outcome event.
    pub fn outcome(&self, result: &v1::OutcomeResult) {
        self.outcomes.inc(result.status());
        match result.status() {
            v1::OutcomeStatus::Billed if result.late => _ = self.late_plays.inc(),
            v1::OutcomeStatus::RefusedClosed if result.late => _ = self.unfunded_plays.inc(),
            v1::OutcomeStatus::RefusedClosed if result.lost => _ = self.lost_events.inc(),
            _ => {}
        }
    }

    /// Counts the answer to one token of a reversal.
    pub fn reversal(&self, status: v1::ReversalStatus) {
        self.reversals.inc(status);
    }

    /// Shows the node's memory and disk space.
    pub fn set_space(&self, space: Space) {
        self.process_memory.set(gauge_value(space.memory));
        self.disk_used.set(gauge_value(space.disk_used));
        self.disk_free.set(gauge_value(space.disk_free));
    }

    /// Counts whether a winner got its token.
    pub fn claim(&self, status: v1::ClaimStatus) {
        self.claims.inc(status);
        self.placements.inc_by((status == v1::ClaimStatus::Placed).into());
    }

    /// Counts the answer to one grant.
    pub fn grant(&self, status: proto::GrantStatus) {
        self.grants.inc(status);
    }

    /// Counts a shard that did not answer a score request.
    pub fn missing_shard(&self, reason: v1::MissingReason) {
        self.missing_shards.inc(reason);
    }

    /// Shows the cluster's settings in force on this node.
    pub fn set_cluster_settings(&self, settings: &ClusterSettings) {
        for (gauge, setting) in self.cluster_settings.iter().zip(ClusterSettings::TABLE) {
            match (gauge, setting.get(settings)) {
                (Some(SettingGauge::Whole(gauge)), Value::Whole(whole)) => _ = gauge.set(whole.cast_signed()),
                (Some(SettingGauge::Share(gauge)), Value::Share(share)) => _ = gauge.set(share),
                (Some(SettingGauge::Whole(gauge)), Value::Switch(is_on)) => _ = gauge.set(is_on.into()),
                _ => {}
            }
        }
    }

    /// Shows how far the catalog is behind a shard; `None`: not in sync. Takes a lock: for ticks, not for requests.
    pub fn set_catalog_lag(&self, shard: u32, entries: Option<u64>) {
        self.catalog_lag_entries.get_or_create(&[("shard", shard)]).set(entries.map_or(-1, gauge_value));
    }

    /// The slates that the node has refused for lack of time or room since its start.
    pub fn refused_slates(&self) -> u64 {
        self.work.of(crate::rpc::Pool::Scores).refused()
    }

    /// Sets the gauge of each kind of finding to the number of its entries in `kinds`.
    pub fn set_findings(&self, kinds: &[String]) {
        for kind in crate::finding::Kind::ALL.iter().map(|kind| kind.name()) {
            let count = kinds.iter().filter(|found| *found == kind).count();
            self.findings.get_or_create(&[("kind", kind)]).set(gauge_value(count as u64));
        }
    }

    /// Shows how full a table is. Takes a lock: for ticks, not for requests.
    pub fn set_table_fill(&self, table: &'static str, share: f64) {
        self.table_fill.get_or_create(&[("table", table)]).set(share);
    }

    /// Shows how many campaigns need attention of each kind.
    pub fn set_attention(&self, count: impl Fn(v1::AttentionKind) -> usize) {
        use v1::AttentionKind::{Behind, Blocked, FallsShort};
        for (kind, name) in [(Blocked, "blocked"), (Behind, "behind"), (FallsShort, "falls_short")] {
            self.attention.get_or_create(&[("kind", name)]).set(gauge_value(count(kind) as u64));
        }
    }

    /// Shows a shard's money. Takes a lock: for ticks, not for requests.
    pub fn set_shard_money(&self, shard: u32, money: ShardMoney) {
        let label = [("shard", shard)];
        self.settled_micros.get_or_create(&label).set(gauge_value(money.settled_micros));
        self.open_micros.get_or_create(&label).set(gauge_value(money.open_micros));
        self.stranded_micros.get_or_create(&label).set(gauge_value(money.stranded_micros));
    }

    /// Shows the listener cost of these surfaces, which are sorted by name, and of no others.
    pub fn set_listener_costs(&self, costs: &[SurfaceCost]) {
        let mut shown = self.surfaces.lock();
        let gauges = [
            &self.listener_cost,
            &self.recent_slates,
            &self.surface_limit,
            &self.boost_ceiling,
            &self.opt_in_cost,
            &self.opt_in_ceiling,
            &self.displaced_share,
        ];
        for name in shown.drain(..).filter(|old| costs.binary_search_by(|new| new.surface.cmp(old)).is_err()) {
            gauges.iter().for_each(|gauges| _ = gauges.remove(&[("surface", name.clone())]));
        }
        for part in costs {
            let SurfaceCost { surface, slates, cost, limit, ceiling, opt_in_cost, opt_in_ceiling, .. } = part;
            let values = [cost, slates, limit, ceiling, opt_in_cost, opt_in_ceiling, &part.displaced_share];
            for (gauges, value) in gauges.iter().zip(values) {
                gauges.get_or_create(&[("surface", surface.clone())]).set(*value);
            }
            shown.push(surface.clone());
        }
    }

    /// Shows the lag in seconds and the dropped rows of these readers of the feed, and of no others.
    pub fn set_feed_readers(&self, readers: &BTreeMap<String, [u64; 2]>) {
        let mut shown = self.feed_readers.lock();
        for (position, gauges) in [&self.feed_lag, &self.feed_dropped].into_iter().enumerate() {
            for name in shown.iter().filter(|old| !readers.contains_key(*old)) {
                gauges.remove(&[("reader", name.clone())]);
            }
            for (name, values) in readers {
                gauges.get_or_create(&[("reader", name.clone())]).set(gauge_value(values[position]));
            }
        }
        *shown = readers.keys().cloned().collect();
    }
}

/// Money is at most 2^53-1 per campaign, but a shard's sum may exceed what a gauge holds.
fn gauge_value(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::Method;

    #[test]
    fn every_metric_has_a_unit_a_sentence_and_a_unique_name() {
        let metrics = Metrics::new();
        // Families without a member are not scraped.
        metrics.rpc.begin(Method::BuildSlate).finish(tonic::Code::Ok, 1);
        metrics.peer.in_flight(1).set(0);
        metrics.build.get_or_create(&[("version", "1")]).set(1);
        metrics.task_restarts.get_or_create(&[("task", "attention")]).inc();
        metrics.set_catalog_lag(0, Some(0));
        metrics.set_table_fill("nodes", 0.5);
        metrics.set_attention(|_| 0);
        metrics.set_findings(&[]);
        metrics.set_shard_money(0, ShardMoney::default());
        metrics.set_listener_costs(&[SurfaceCost { surface: "radio".into(), ..SurfaceCost::default() }]);
        metrics.set_feed_readers(&BTreeMap::from([("r".to_owned(), [1, 2])]));
        let text = metrics.encode();
        let mut names = std::collections::BTreeSet::new();
        for Description { name, unit, help, .. } in metrics.descriptions() {
            assert!(names.insert(name.clone()), "{name} is registered twice");
            assert!(help.len() > 15, "{name}: {help}");
            let family = name.trim_end_matches("_total");
            assert!(text.contains(&format!("# UNIT {family} {unit}\n")), "{name} has no unit");
            assert!(text.contains(&format!("# HELP {family} {help}")), "{name} has no help");
        }
    }

    #[test]
    fn outcomes_are_counted_by_status() {
        let metrics = Metrics::new();
        let billed = v1::OutcomeStatus::Billed;
        let refused = v1::OutcomeStatus::RefusedClosed;
        for (status, late) in [(billed, false), (billed, true), (billed, true), (refused, false), (refused, true)] {
            metrics.outcome(&v1::OutcomeResult { status: status.into(), late, ..Default::default() });
        }
        let text = metrics.encode();
        assert!(text.contains("andante_outcome_events_total{status=\"billed\"} 3\n"), "{text}");
        assert!(text.contains("andante_outcome_events_total{status=\"refused_closed\"} 2\n"), "{text}");
        assert!(text.contains("andante_late_plays_total 2\n"), "{text}");
        assert!(text.contains("andante_unfunded_plays_total 1\n"), "{text}");
        assert!(text.contains("andante_outcome_events_total{status=\"unknown\"} 0\n"), "{text}");
    }

    #[test]
    fn an_rpc_counts_once_with_its_code_whatever_way_it_ends() {
        let metrics = Metrics::new();
        let guard = metrics.rpc.begin(Method::BuildSlate);
        assert!(metrics.encode().contains("andante_rpc_in_flight_requests{method=\"BuildSlate\"} 1\n"));
        guard.finish(tonic::Code::Ok, 120);
        drop(metrics.rpc.begin(Method::BuildSlate)); // the caller hung up
        let text = metrics.encode();
        assert!(text.contains("andante_rpc_in_flight_requests{method=\"BuildSlate\"} 0\n"), "{text}");
        assert!(text.contains("andante_rpc_requests_total{method=\"BuildSlate\",code=\"OK\"} 1\n"), "{text}");
        assert!(text.contains("andante_rpc_requests_total{method=\"BuildSlate\",code=\"CANCELLED\"} 1\n"), "{text}");
        assert!(text.contains("andante_rpc_duration_seconds_count{method=\"BuildSlate\"} 2\n"), "{text}");
    }

    #[test]
    fn a_shards_money_is_shown() {
        let metrics = Metrics::new();
        metrics.set_shard_money(3, ShardMoney { settled_micros: 5, open_micros: 7, stranded_micros: 2 });
        let text = metrics.encode();
        assert!(text.contains("andante_settled_micros{shard=\"3\"} 5\n"), "{text}");
        assert!(text.contains("andante_stranded_micros{shard=\"3\"} 2\n"), "{text}");
    }
}
