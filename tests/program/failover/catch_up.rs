//! A node that was down for long catches up by snapshots, while the others serve.

use std::time::Duration;

use crate::failover::{
    SHARDS, alone,
    asker::Asker,
    cluster::{Cluster, Setup, until},
    program, slow, tell,
    workload::{Workload, audit},
};

/// Log entries that the node misses: with an optimised program, and with a slow one.
const MISSED_ENTRIES: [u32; 2] = [50_000, 5_000];
/// A quarter of what a shard misses, so that the missed entries are purged before the node is back.
const SNAPSHOT_EVERY: [&str; 2] = ["settings.snapshot_every_entries=1000", "settings.snapshot_every_entries=100"];
/// Duration of each measurement of score times for comparison.
const UNDISTURBED: Duration = Duration::from_secs(5);
const CAMPAIGNS: usize = 96;
const WORKERS: usize = 16;

#[test]
fn a_node_that_missed_much_catches_up_by_snapshots_while_the_others_serve() {
    let _alone = alone();
    let mut setup = Setup::new(program(), 3, SHARDS);
    let which = usize::from(slow());
    setup.args = vec!["--set".into(), SNAPSHOT_EVERY[which].into()];
    let mut cluster = Cluster::start(setup);
    cluster.until_healthy();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let asker = runtime.block_on(async { Asker::new(cluster.addresses()) });
    let load = runtime.block_on(Workload::start(&asker, CAMPAIGNS, WORKERS));
    let away = 2;
    let undisturbed = || {
        load.record.take_score_micros();
        std::thread::park_timeout(UNDISTURBED);
        load.record.take_score_micros().value_at_quantile(0.99)
    };
    let p99_of_three = undisturbed();
    cluster.kill(away);
    let entries = |cluster: &Cluster| cluster.members[0].metric("andante_log_entries_total");
    let before = until("the log's metric", || entries(&cluster));
    until("enough entries to be missed", || {
        (entries(&cluster)? - before >= f64::from(MISSED_ENTRIES[which])).then_some(())
    });

    let p99_of_two = undisturbed();
    load.record.take_failures();
    cluster.run(away);
    cluster.until_ready(away);
    until("the node to be in step with the others", || cluster.is_in_step(away).then_some(()));
    let meanwhile = load.record.take_score_micros();
    let (failed, _) = load.record.take_failures();
    let record = runtime.block_on(load.stop());
    // Nodes update their metrics at intervals.
    let installed = || cluster.members[away].metric("andante_snapshot_installed_snapshots_total");
    let installed = until("an installed snapshot to be counted", || installed().filter(|installed| *installed >= 1.0));
    let p99 = meanwhile.value_at_quantile(0.99);
    tell(format!(
        "{installed} snapshots installed; score p99 {p99} us while catching up ({} scores), {p99_of_three} us before, \
         {p99_of_two} us while the node was away; {failed} failed",
        meanwhile.len()
    ));
    runtime.block_on(audit(&asker, &record, CAMPAIGNS));
}
