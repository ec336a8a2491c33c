//! What only this node can know of the cluster's job. The status collects it from all nodes.

use andante_api::v1::Remark;
use andante_base::{finding::Kind, metrics::Symptoms, words::counted};
use andante_cluster::host::Leadership;
use andante_status::disk_trend::{DiskTrend, SAMPLE_EVERY};
use tokio::time::Instant;

use super::{backup_schedules, caps, feed_readers::FeedReaders, sampled::Sampled};

#[derive(Default)]
pub(super) struct OwnFindings {
    disk: DiskTrend,
    /// When the disk was last sampled, and the minutes that it had left then.
    sampled: Option<(Instant, Option<u64>)>,
    feed: FeedReaders,
    symptoms: Symptoms,
    latest: Vec<Remark>,
}

impl OwnFindings {
    /// Collects the findings, and logs each kind when it appears.
    pub(super) fn sample(
        &mut self,
        Sampled { host, topology, access, management, clock, metrics, full_tables, .. }: &Sampled,
    ) -> Vec<Remark> {
        let node = topology.me;
        let mut findings = access.findings(clock.agreed_ms());
        findings.extend(management.findings());
        findings.extend(caps::finding(topology));
        findings.extend(self.feed.sample(topology, &management.feed));
        let directory = host.directory().borrow().clone();
        if topology.shards.iter().any(|shard| shard.book().totals().settled_micros > 0) {
            findings.extend(backup_schedules::no_backups(&directory));
        }
        // The nodes sample at different moments, so their texts would differ.
        if matches!(*host.directory_leadership().borrow(), Leadership::Leader { .. }) {
            findings.extend(backup_schedules::lagging_archives(&directory, clock.agreed_ms()));
        }
        findings.extend(self.symptoms.sample(metrics, node));
        findings.extend(full_tables.lock().iter().cloned());
        for (task, cause) in host.tasks().restarting() {
            let text = format!("the task {task:?} of node {node} keeps restarting. Please report that it {cause}");
            findings.push(Kind::WorkFails.remark(text, ""));
        }
        for shard in topology.shards.iter() {
            if let Some(cause) = shard.failures.supervisor.lock().cause() {
                let text = format!(
                    "the supervisor of shard {} keeps restarting on node {node}, so its campaigns may not deliver: {cause}",
                    shard.id.0
                );
                findings.push(Kind::SupervisorRestarts.remark(text, ""));
            }
        }
        if self.sampled.is_none_or(|(at, _)| at.elapsed() >= SAMPLE_EVERY) {
            self.sampled = Some((Instant::now(), self.disk.add(host.disk_used_and_free_bytes().1)));
        }
        if let Some((_, Some(minutes))) = self.sampled {
            let left = if minutes < 120 { counted(minutes, "minute") } else { counted(minutes / 60, "hour") };
            let text =
                format!("at its present rate, the disk of node {node} will be full in about {left}. Add disk space");
            findings.push(Kind::DiskFills.remark(text, ""));
        }
        for new in findings.iter().filter(|new| self.latest.iter().all(|known| known.kind != new.kind)) {
            tracing::warn!(kind = new.kind, "{}", new.text);
        }
        self.latest.clone_from(&findings);
        findings
    }
}
