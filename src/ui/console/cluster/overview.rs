//! The page about the cluster's state.

use std::sync::Arc;

use andante_api::v1::{
    BackupStatus, GetActivityResponse, GetClusterStatusResponse, GetFeedStatusResponse, Load, Remark, Role, ShardStatus,
};
use andante_base::finding::{Kind, is_warning};
use andante_status::REBALANCE;
use andante_ui_shared::{look::mb, status, time};
use askama::Template;
use serde::Serialize;

use super::{
    Badge,
    activity::{Activity, Resources},
    feed::{Feed, SharedFeed},
    nodes::Nodes,
    picture::{self, NodeShards},
    recent_status,
    service::{Funnels, health},
    traffic::Traffic,
};
use crate::{
    missing::Missing,
    text::{self, count, sentence},
    visit::{Answer, Section, Visit},
};

const STATUS_COMMAND: &str = "andante cluster status";
const ACTIVITY_COMMAND: &str = "andante cluster activity";
const BACKUP_COMMAND: &str = "andante backup run /var/backups/andante";
const FEED_COMMAND: &str = "andante feed run /var/lib/andante-feed";

/// The JSON of `andante cluster status`, with that of `andante cluster activity` under `activity` and that of
/// `andante feed status` under `feed`.
#[derive(Serialize)]
struct Data<'a> {
    #[serde(flatten)]
    status: Option<&'a GetClusterStatusResponse>,
    activity: Option<&'a GetActivityResponse>,
    feed: Option<&'a GetFeedStatusResponse>,
    missing: &'a [String],
}

#[derive(Template)]
#[template(path = "cluster/overview.html")]
struct Page<'a> {
    missing: &'a [String],
    cluster: Option<Cluster<'a>>,
    activity: Option<Activity>,
    is_operator: bool,
    feed: Option<Feed<'a>>,
}

pub(super) async fn page(visit: Visit, shared_feed: Arc<SharedFeed>) -> Answer {
    let is_operator = visit.may(Role::Operator);
    let activity = async { if is_operator { visit.client.activity().await.map(Some) } else { Ok(None) } };
    let (status, activity, feed) = tokio::join!(recent_status(&visit), activity, shared_feed.read(&visit));
    let mut missing = Missing::default();
    let status = missing.note_unless_refused("the status of the cluster", status)?;
    let activity = missing.note_unless_refused("the last hour", activity.map_err(Into::into))?.flatten();
    let feed = missing.note_unless_refused("the status of the feed", feed)?.flatten();
    let missing = missing.into_messages();
    let mut hour = activity.as_ref().map(Activity::new);
    let resources = hour.as_mut().map(|hour| std::mem::take(&mut hour.resources)).unwrap_or_default();
    let page = Page {
        missing: &missing,
        cluster: status.as_ref().map(|status| Cluster::new(status, resources)),
        activity: hour,
        is_operator,
        feed: feed.as_ref().map(Feed::new),
    };
    let data = Data { status: status.as_ref(), activity: activity.as_ref(), feed: feed.as_ref(), missing: &missing };
    Ok(visit.show_live(Section::Cluster, "Cluster", &page, &data))
}

struct Cluster<'a> {
    health: Badge,
    verdict: String,
    troubles: Vec<Remark>,
    /// The notes about an uneven cluster, which stand beside the verdict, and the others.
    imbalances: Vec<Remark>,
    notes: Vec<Remark>,
    nodes_up: usize,
    shards_up: usize,
    status: &'a GetClusterStatusResponse,
    nodes: Nodes<'a>,
    picture: Vec<NodeShards>,
    shards: Vec<ShardRow>,
    traffic: Traffic,
    funnels: Funnels,
    listener_costs: Vec<[String; 5]>,
    unspent: Option<String>,
    backups: Vec<BackupRow<'a>>,
}

impl<'a> Cluster<'a> {
    fn new(status: &'a GetClusterStatusResponse, resources: Vec<Resources>) -> Self {
        let sentences = |remarks: &[Remark]| -> Vec<Remark> {
            remarks.iter().map(|remark| Remark { text: sentence(&remark.text), ..remark.clone() }).collect()
        };
        let (warnings, notes): (Vec<_>, Vec<_>) = sentences(&status.notes).into_iter().partition(is_warning);
        let (imbalances, mut notes): (_, Vec<_>) = notes.into_iter().partition(|note| note.command == REBALANCE);
        // The funnel shows this note itself.
        notes.retain(|note| note.kind != Kind::FunnelIncomplete.name());
        let numbered = status.shards.iter().map(|shard| ShardRow::new(shard.shard.to_string(), shard));
        let directory = status.directory.iter().map(|directory| ShardRow::new("Directory".into(), directory));
        Self {
            health: health(status),
            verdict: sentence(&status.verdict),
            troubles: [sentences(&status.troubles), warnings].concat(),
            imbalances,
            notes,
            nodes_up: status.nodes.iter().filter(|node| node.error.is_empty()).count(),
            shards_up: status.shards.iter().filter(|shard| shard.probe_error.is_empty()).count(),
            status,
            nodes: Nodes::new(status, resources),
            picture: picture::present(status),
            shards: numbered.chain(directory).collect(),
            traffic: Traffic::new(&status.nodes),
            funnels: Funnels::new(status),
            listener_costs: status.listener_costs.iter().map(status::listener_cost).collect(),
            unspent: status::unspent(status),
            backups: status.backups.iter().map(|backup| BackupRow::new(backup, status.collected_ms)).collect(),
        }
    }
}

/// The candidates per second, the leader's work per second, and megabytes.
fn load(load: Option<Load>) -> [String; 3] {
    let scored = load.map(|load| load.candidates_per_second);
    let (work, size) = load.map(|load| (count(load.leader_work_per_second), mb(load.bytes))).unzip();
    [scored.map(count), work, size].map(|figure| figure.unwrap_or_else(|| "–".to_owned()))
}

struct ShardRow {
    name: String,
    leader: String,
    replicas: String,
    load: [String; 3],
    probe: String,
    remarks: String,
}

impl ShardRow {
    fn new(name: String, shard: &ShardStatus) -> Self {
        Self {
            name,
            leader: status::leader(shard),
            replicas: status::replicas(shard),
            load: load(shard.load),
            probe: status::probe(shard),
            remarks: status::remarks(shard),
        }
    }
}

struct BackupRow<'a> {
    backup: &'a BackupStatus,
    state: Badge,
    latest: String,
    archive: String,
    every: String,
}

impl<'a> BackupRow<'a> {
    fn new(backup: &'a BackupStatus, now_ms: u64) -> Self {
        let state = match backup {
            BackupStatus { overdue: true, .. } => Badge::new("bad", "overdue"),
            BackupStatus { latest_ms: 0, .. } => Badge::new("warn", "no backup yet"),
            _ => Badge::new("ok", "on time"),
        };
        let latest = match backup.latest_ms {
            0 => "none".to_owned(),
            at_ms => format!("{} ({} ago)", text::time(at_ms, ""), time::roughly(now_ms.saturating_sub(at_ms))),
        };
        Self { backup, state, latest, archive: status::archive(backup), every: time::length(backup.every_ms) }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::assert_parses, *};

    #[test]
    fn the_commands_on_the_page_parse() {
        [STATUS_COMMAND, ACTIVITY_COMMAND, BACKUP_COMMAND, FEED_COMMAND].into_iter().for_each(assert_parses);
    }

    #[test]
    fn a_backup_shows_its_age_and_whether_it_is_late() {
        for (latest_ms, overdue, state, latest) in [
            (0, false, "no backup yet", "none"),
            (0, true, "overdue", "none"),
            (60_000, false, "on time", "1970-01-01 00:01 UTC (9 min ago)"),
            (660_000, false, "on time", "1970-01-01 00:11 UTC (0 s ago)"),
        ] {
            let backup = BackupStatus { latest_ms, overdue, every_ms: 3_600_000, ..Default::default() };
            let row = BackupRow::new(&backup, 600_000);
            assert_eq!([row.state.text, row.latest, row.every], [state, latest, "1 hour"]);
        }
    }
}
