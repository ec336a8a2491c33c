//! Looks at all parts of the node once a second: for its metrics, its recent activity and its own condition.

use std::{collections::VecDeque, sync::Arc};

use andante_actor::shard::Role;
use andante_base::{
    funnel::WINDOW_MS,
    metrics::{Metrics, ShardMoney, Space},
    rpc::Method,
    surface_list::CachedNames,
    telemetry,
};
use andante_cluster::{directory::Directory, placement::fitness::Unfit, storage::LogStats};
use andante_router::topology::Topology;
use andante_status::{Condition, operation::failed_lately};
use tokio::{
    task::JoinHandle,
    time::{Duration, Instant, MissedTickBehavior, interval, sleep},
};

use super::{
    backup_schedules::{furthest_behind, largest_archive_lag_ms},
    certificates::CertificateWatch,
    findings::OwnFindings,
    sampled::Sampled,
    tables,
    watch::watch_status,
};

const EVERY: Duration = Duration::from_secs(1);
/// Tables fill up slowly, and measuring full ones reads some megabytes.
const TABLES_EVERY: Duration = Duration::from_secs(10);
/// A period of the work by campaign lasts this many samples.
const WORK_SAMPLES: u64 = 30;
/// The rate of scores covers this many samples.
const RATE_SAMPLES: usize = 10;

/// Starts the tasks that sample.
pub(super) fn start(sampled: Sampled) -> [JoinHandle<()>; 5] {
    let sampled = Arc::new(sampled);
    let tasks = sampled.host.tasks();
    [
        // It reports the node's condition to the others, and the restarts of the advisory tasks.
        tasks.vital("sample", sample(sampled.clone())),
        tasks.advisory("store_activity", sampled.clone(), |it| async move { it.recorder.keep_stored().await }),
        tasks.advisory("measure_tables", sampled.clone(), |it| async move { measure_tables(&it).await }),
        tasks.advisory("compute_digests", sampled.clone(), |it| async move { compute_digests(&it).await }),
        tasks.advisory("watch_status", sampled.clone(), |it| async move { watch_status(&it).await }),
    ]
}

async fn sample(sampled: Arc<Sampled>) {
    let Sampled { host, topology, router, management, clock, metrics, condition, client_port, access, .. } = &*sampled;
    let mut times = interval(EVERY);
    times.set_missed_tick_behavior(MissedTickBehavior::Delay);
    metrics.process_start.set((clock.wall_ms() / 1_000) as i64);
    metrics.build.get_or_create(&[("version", env!("CARGO_PKG_VERSION"))]).set(1);
    let mut before = LogStats::default();
    let mut scores = Rate::default();
    let mut refusals = Rate::default();
    let mut watch = CertificateWatch::default();
    let mut findings = OwnFindings::default();
    let surfaces = CachedNames::default();
    let started_ms = clock.monotonic_ms();
    metrics.set_findings(&[]);
    for sample in 1..u64::MAX {
        times.tick().await;
        if sample.is_multiple_of(WORK_SAMPLES) {
            topology.shards.iter().for_each(|shard| shard.work.turn());
        }
        let now = host.log_stats();
        log(metrics, &before, &now);
        before = now;
        let records_wait = host.saving_for();
        let refused_copies = host.refused_copies();
        metrics.records_waiting.set(records_wait.as_secs() as i64);
        metrics.refused_copies.set(refused_copies.len() as i64);
        let (authority_revision, certificates) = watch.sample(host, access, metrics, clock.wall_ms());
        let clock_untrusted = !clock.trusted() || topology.shards.iter().any(|shard| shard.time_ahead());
        let scored = metrics.rpc.count(Method::FinishSlate) + metrics.rpc.count(Method::BuildSlate);
        super::caps::sample(topology, condition.memory_limit_bytes());
        let directory = host.directory().borrow().clone();
        let uptime_ms = clock.monotonic_ms() - started_ms;
        condition.set(Condition {
            funnels: router.funnels.sample(&surfaces.get(&directory), uptime_ms),
            // Before its first start, other nodes had this node's traffic.
            uncounted_ms: if host.identity().boot_id > 1 { WINDOW_MS.saturating_sub(uptime_ms) } else { 0 },
            refused_slates_per_second: refusals.per_second(Instant::now(), metrics.refused_slates()),
            due: Some(management.due_plays()),
            findings: findings.sample(&sampled).into_iter().map(Into::into).collect(),
            has_other_data: host.unfit() == Some(Unfit::OtherData),
            busiest: Vec::new(),
            authority_revision,
            certificates,
            client_port: *client_port,
            clock_untrusted,
            sync_micros: host.sync_time().as_micros() as u64,
            memory_short: host.is_memory_short(),
            failing_link: host.unfit() == Some(Unfit::FailingLink),
            connections_full: (1..=metrics.grpc_connections.get()).contains(&metrics.grpc_connections_allowed.get()),
            records_wait_ms: records_wait.as_millis() as u64,
            refused_copies,
            restoring: false,
            disk_full: host.disk_full(),
            cpu_micros: 0,
            calls: Vec::new(),
            scores_per_second: Some(scores.per_second(Instant::now(), scored)),
            supported_level: host.supported_level(),
            tentative: host.is_tentative(),
            digests: topology.shards.iter().flat_map(|shard| shard.digests.recent()).collect(),
            listener_costs: router.sample_listener_costs(),
            booked_micros: metrics.booked.get().cast_unsigned(),
            unspent_micros: metrics.projected_unspent.get().cast_unsigned(),
        });
        metrics.cut_off.set(host.is_out_of_service().into());
        metrics.unfit.set(host.unfit().is_some().into());
        metrics.memory_limit.set(condition.memory_limit_bytes().unwrap_or(0).cast_signed());
        metrics.dropped_log_lines.inc_by(telemetry::dropped_lines().saturating_sub(metrics.dropped_log_lines.get()));
        for (task, restarts) in host.tasks().restarts() {
            let counter = metrics.task_restarts.get_or_create(&[("task", task)]);
            counter.inc_by(restarts - counter.get());
        }
        metrics.relayed_peers.set(host.relayed_peers() as i64);
        metrics.process_cpu.inc_by(condition.cpu_micros().saturating_sub(metrics.process_cpu.get()));
        let (disk_used, disk_free) = host.disk_used_and_free_bytes();
        let space = Space { memory: condition.memory_bytes(), disk_used, disk_free };
        metrics.set_space(space);
        sampled.recorder.sample(topology, sampled.cluster_settings.versioned(), space, clock_untrusted);
        metrics.transport.follow(&host.peer_stats(), host.linked_peers());
        metrics.disk_low.set(host.disk_low().into());
        metrics.disk_full.set(host.disk_full().into());
        metrics.leading_shards.set(topology.shards.iter().filter(|shard| shard.role() == Role::Leading).count() as i64);
        operations(&directory, clock.now_ms(), metrics);
        backups(&directory, clock.now_ms(), metrics);
        metrics.catalog_campaigns.set(topology.catalog.campaigns() as i64);
        metrics.catalog_tracks.set(topology.catalog.tracks() as i64);
        lag(topology, metrics);
        money(topology, metrics);
    }
}

async fn measure_tables(Sampled { topology, router, access, max_campaigns, metrics, full_tables, .. }: &Sampled) {
    loop {
        let fills = tables::fills(topology, router, access, *max_campaigns);
        for (table, share) in fills {
            metrics.set_table_fill(table, share);
        }
        *full_tables.lock() = tables::findings(&fills);
        sleep(TABLES_EVERY).await;
    }
}

/// Counts operations, cordons and moving shards.
fn operations(directory: &Directory, now_ms: u64, metrics: &Metrics) {
    metrics.failed_operations.set(failed_lately(directory, now_ms).count() as i64);
    metrics.open_operations.set(directory.open_operations().count() as i64);
    metrics.cordoned_nodes.set(directory.nodes.values().filter(|node| node.is_cordoned(now_ms)).count() as i64);
    metrics.known_nodes.set(directory.nodes.len() as i64);
    metrics.serve_only_nodes.set(directory.serve_only.len() as i64);
    metrics.arriving_shards.set(directory.replicas.values().filter(|here| !here.settled()).count() as i64);
}

/// The latest samples of a counter, oldest first.
#[derive(Default)]
struct Rate(VecDeque<(Instant, u64)>);

impl Rate {
    /// Adds a sample, and returns the rate since the oldest one.
    fn per_second(&mut self, now: Instant, count: u64) -> u64 {
        let (since, before) = self.0.front().copied().unwrap_or((now, count));
        if self.0.len() == RATE_SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back((now, count));
        (count.saturating_sub(before) * 1_000).div_ceil(now.duration_since(since).as_millis().max(1) as u64)
    }
}

fn backups(directory: &Directory, now_ms: u64, metrics: &Metrics) {
    let (age_ms, every_ms) = furthest_behind(directory, now_ms);
    metrics.backup_age.set((age_ms / 1_000) as i64);
    metrics.archive_lag.set((largest_archive_lag_ms(directory, now_ms) / 1_000) as i64);
    metrics.backup_interval.set((every_ms / 1_000) as i64);
}

/// Computes the shards' digests one after the other, so that this work never uses more than one core.
async fn compute_digests(Sampled { topology, blocking, .. }: &Sampled) {
    loop {
        sleep(EVERY).await;
        for shard in topology.shards.iter() {
            shard.digests.compute(blocking).await;
        }
    }
}

fn log(metrics: &Metrics, before: &LogStats, now: &LogStats) {
    metrics.log_batches.inc_by(now.batches - before.batches);
    metrics.log_entries.inc_by(now.entries - before.entries);
    metrics.log_bytes.inc_by(now.bytes - before.bytes);
    metrics.log_syncs.inc_by(now.syncs - before.syncs);
    metrics.log_sync_micros.inc_by(now.sync_micros - before.sync_micros);
}

fn lag(topology: &Topology, metrics: &Metrics) {
    for (shard, lag) in topology.catalog_lag() {
        metrics.set_catalog_lag(shard.0, lag);
    }
}

/// Books and actors keep the sums: it costs the same with any number of campaigns.
fn money(topology: &Topology, metrics: &Metrics) {
    let shown = |micros: u128| u64::try_from(micros).unwrap_or(u64::MAX);
    for shard in topology.shards.iter() {
        let totals = shard.book().totals();
        let money = ShardMoney {
            settled_micros: shown(totals.settled_micros),
            open_micros: shown(totals.open_micros),
            stranded_micros: shown(shard.stranded.total_micros()),
        };
        metrics.set_shard_money(shard.id.0, money);
    }
    metrics.cells.set(topology.shards.iter().map(|shard| shard.cell_count() as i64).sum());
}

#[cfg(test)]
mod tests {
    use andante_cluster::{
        ShardId,
        directory::{Cordon, NodeInfo, Operation, OperationState, Replicas},
    };
    use andante_status::operation::FAILED_MS;

    use super::*;

    #[test]
    fn the_rate_of_scores_covers_the_last_ten_seconds() {
        let mut rate = Rate::default();
        let start = Instant::now();
        // There are 200 calls a second for 20 seconds, and then none.
        let mut at = |second: u64| rate.per_second(start + Duration::from_secs(second), 200 * second.min(20));
        let rates: Vec<u64> = (0..=30).map(&mut at).collect();
        assert_eq!([0, 1, 20, 25, 30].map(|second| rates[second]), [0, 200, 200, 100, 0]);
    }

    #[test]
    fn what_operators_have_done_is_shown_until_it_is_over_or_old() {
        let ended = |operation_id, state: OperationState, ended_ms| {
            let mut operation = Operation { operation_id, ended_ms, ..Default::default() };
            operation.set_state(state);
            (operation_id, Arc::new(operation))
        };
        let cordoned =
            |until_ms| NodeInfo { cordon: Some(Cordon { until_ms, ..Default::default() }), ..Default::default() };
        let arriving = Replicas { nodes: vec![1], target: vec![2], ..Default::default() };
        let directory = Directory {
            nodes: [(1, cordoned(0)), (2, cordoned(FAILED_MS)), (3, NodeInfo::default())].into(),
            replicas: [(ShardId(0), arriving)].into(),
            operations: [
                ended(1, OperationState::Failed, 1),
                ended(2, OperationState::Failed, 5),
                ended(3, OperationState::Done, 5),
                ended(4, OperationState::Paused, 0),
            ]
            .into(),
            ..Default::default()
        };
        let metrics = Metrics::new();
        operations(&directory, FAILED_MS + 1, &metrics);
        let shown = [
            metrics.failed_operations.get(),
            metrics.open_operations.get(),
            metrics.cordoned_nodes.get(),
            metrics.arriving_shards.get(),
        ];
        assert_eq!(shown, [1; 4]);
    }
}
