//! Judges the cluster at intervals, so that the metrics have the same findings as the status, and records its funnels.

use andante_api::v1::GetClusterStatusResponse;
use andante_base::{directory_setting, funnel::WINDOW_MS, records::Verdict};
use andante_cluster::host::{Host, Leadership, SettingError};
use andante_status::{
    self as status, Difference, Reports, Seen,
    funnel::{Observed, history},
};
use prost::Message as _;
use tokio::time::{Duration, Instant, sleep};

use super::{
    backup_schedules::overdue_backups, condition::note_differences, sampled::Sampled, status::replication_factor,
    verified_time::unverified_hours,
};

/// Each round calls every node.
const EVERY: Duration = Duration::from_secs(10);
/// A node that does not answer within this time counts as down.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// The directory's leader does the work, and so does a node that knows of none. The leader passes its verdict on, so that no
/// alert depends on the scrape of one node. While a replica is marked as damaged, every node compares the digests.
pub(super) async fn watch_status(Sampled { host, topology, metrics, condition, clock, .. }: &Sampled) {
    let mut earlier_reports = Reports::new();
    let mut logged: Vec<Difference> = Vec::new();
    let mut own_verdict: Option<Verdict> = None;
    let mut window = clock.now_ms() / WINDOW_MS;
    loop {
        sleep(EVERY).await;
        let leadership = *host.directory_leadership().borrow();
        let leads = matches!(leadership, Leadership::Leader { .. });
        let is_alone = matches!(leadership, Leadership::Follower { leader: None }) && !host.is_serve_only();
        let deadline = Instant::now() + NODE_TIMEOUT;
        let before = std::mem::take(&mut earlier_reports);
        let earlier_verdict = if leads { own_verdict } else { None };
        own_verdict = None;
        let mut judged = GetClusterStatusResponse::default();
        let mut found = Vec::new();
        let earlier_window = std::mem::replace(&mut window, clock.now_ms() / WINDOW_MS);
        // After a pause of the process or a jump of its clock, the latest counts may belong to a much earlier window.
        let has_window_ended = window == earlier_window + 1;
        if leads || is_alone {
            let (reports, catalogs, conditions) = tokio::join!(
                host.reports_without_probes(deadline),
                topology.catalog_lags(deadline),
                condition.and_others_told(host, earlier_verdict, deadline)
            );
            found = note_differences(host, &conditions);
            let directory = host.directory().borrow().clone();
            judged = status::judge(&Seen {
                directory: &directory,
                is_current: leads,
                replication_factor: replication_factor(&directory),
                reports: &reports,
                stuck: &status::stuck(&before, &reports),
                catalogs: &catalogs,
                conditions: &conditions,
                overdue_backups: &overdue_backups(&directory, clock.agreed_ms()),
                now_ms: clock.now_ms(),
                unverified_hours: unverified_hours(clock),
            });
            earlier_reports = reports;
            own_verdict = Some(Verdict {
                kinds: judged.troubles.iter().chain(&judged.notes).map(|finding| finding.kind.clone()).collect(),
                critical_zones: if leads { status::critical_zones(&judged.zones) as u32 } else { 0 },
            });
            if leads && has_window_ended {
                record_funnels(host, &Observed::new(&directory, &conditions, clock.now_ms())).await;
            }
        } else if !host.differing().is_empty() {
            note_differences(host, &condition.and_others(host, deadline).await);
        }
        let verdict = own_verdict.clone().unwrap_or_else(|| condition.known_verdict());
        metrics.set_findings(&verdict.kinds);
        metrics.critical_zones.set(verdict.critical_zones.into());
        // What a node has found without a leader is not worth passing on.
        if !leads {
            own_verdict = None;
        }

        // Only the leader shows the other figures, so that they can be summed over the nodes.
        found.retain(|_| leads);
        let lacking = judged.shards.iter().chain(&judged.directory).filter(|group| leads && group.under_replicated);
        metrics.under_replicated_shards.set(lacking.count() as i64);
        metrics.diverged_shards.set(found.len() as i64);
        for Difference { shard, index, majority, others } in found.iter().filter(|found| !logged.contains(found)) {
            tracing::error!(shard, index, ?majority, ?others, "the replicas of a shard have different data");
        }
        logged = found;
    }
}

/// Adds a window to the history of the funnels. A cluster without traffic writes nothing.
async fn record_funnels(host: &Host, observed: &Observed) {
    let earlier = history::read(&host.directory().borrow());
    if history::with_window(&earlier, observed) == earlier {
        return;
    }
    let written = directory_setting::change(host, history::SETTING, Instant::now() + NODE_TIMEOUT, |directory| {
        Ok::<_, SettingError>((history::with_window(&history::read(directory), observed).encode_to_vec(), ()))
    });
    if let Err(error) = written.await {
        tracing::debug!(%error, "a window of the funnels could not be recorded");
    }
}
