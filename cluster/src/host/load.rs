//! Measures the load of the shards that this node leads, all the time: plans need it at once. With it, the sizes of all
//! snapshots here: the disk needs room for the next ones.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{meter::Sample, observe::leads, shared::Shared};
use crate::GroupId;

/// Sampling interval. It is shorter if the balancer needs several samples in a short period.
const POLL_EVERY: Duration = Duration::from_secs(10);
const SAMPLES_PER_PERIOD: u32 = 10;
/// The interval while the load of a group is unknown: plans wait for it.
const FIRST_LOOKS: Duration = Duration::from_secs(1);

/// Measures, for ever.
pub(super) async fn measure(shared: Arc<Shared>) {
    let mut led_changes = shared.leaders.led_changes();
    let mut balancing = shared.balancing.subscribe();
    let mut is_new = true;
    loop {
        let every = balancing.borrow_and_update().after.map_or(POLL_EVERY, |period| period / SAMPLES_PER_PERIOD);
        tokio::select! {
            () = sleep(if is_new { FIRST_LOOKS } else { every.clamp(FIRST_LOOKS, POLL_EVERY) }) => {}
            Ok(()) = balancing.changed() => continue,
            Ok(()) = led_changes.changed(), if !is_new => {
                is_new = true;
                continue;
            }
        }
        led_changes.mark_unchanged();
        let groups = shared.groups.all();
        let snapshots = shared.stores.snapshots.clone();
        let ids: Vec<GroupId> = groups.iter().map(|group| group.id()).collect();
        // Other tasks report snapshots that can't be read.
        let size = move |id: &GroupId| snapshots.current(*id).ok().flatten().map_or(0, |snapshot| snapshot.size_bytes);
        let sizes = shared.env.blocking.call(move || ids.iter().map(size).collect::<Vec<u64>>()).await;
        shared.disk.set_snapshot_bytes(sizes.into_iter().flatten().max().unwrap_or(0));
        let at = Instant::now();
        let answerer = shared.answerer.get();
        let samples = groups.iter().filter(|group| leads(group)).map(|group| {
            let asked = group.id().shard().zip(answerer);
            let reads = asked.map_or(0, |(shard, answerer)| answerer.reads(shard));
            let tasks = asked.map_or(0, |(shard, answerer)| answerer.tasks(shard));
            let writes = asked.and_then(|(shard, answerer)| answerer.writes(shard));
            let writes = writes.unwrap_or_else(|| group.replica.applied_index().unwrap_or(0));
            (group.id(), Sample { reads, writes, tasks })
        });
        is_new = shared.meter.add(at, samples);
    }
}
