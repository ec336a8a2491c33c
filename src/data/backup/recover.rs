//! Recovers a cluster from one stopped node after the majority of its nodes is permanently lost.
//!
//! 1. [`Recovery::inspect`] reads the data of the stopped nodes and changes nothing. Its [`Report`] says what may be lost.
//! 2. [`Recovery::force_single_node`] turns the first of these nodes into a cluster of its own. Each shard is taken
//!    from the most recent replica that is not an old copy.
//!
//! If the recovery may lack writes, [`Book::continue_after_loss`] prepares each book for the plays that are reported again.
//! The cluster also loses all its access tokens, because some may have been revoked. No data can show how long the lost nodes
//! went on serving, so the cluster starts paused unless the operator confirms the time of the loss.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use andante_base::{
    access::token_settings, backup_records::cluster_id_text, blocked::PAUSE_SETTING, feature, records::Pause,
};
use prost::Message as _;
use serde::Serialize;

use crate::stopped_book::{StoppedBook, describe};
use andante_campaign::book::{Book, Loss};
use andante_cluster::{
    Record, ShardId,
    env::Env,
    host::offline::{OfflineError, OwnWrites, ReplayLimit, ReplicaSummary, Survivors},
};

/// The input of a recovery.
#[derive(Debug, Clone)]
pub struct Options {
    /// The data directory of the stopped node that becomes the new cluster.
    pub data_dir: PathBuf,
    /// The data directories of other stopped nodes. They are only read.
    pub others: Vec<PathBuf>,
    /// Whether the data may be old copies, such as disk snapshots. Even a majority of the replicas then proves nothing.
    pub may_be_old: bool,
    /// The node whose side of a [`Fork`] is kept.
    pub preferred: Option<u64>,
}

/// A shard of which an old copy has client writes that the true replica lacks. A recovery can keep only one side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Fork {
    /// The number of the shard.
    pub shard: u32,
    /// What only the true replica has.
    pub replica: Side,
    /// What only the old copy has.
    pub old_copy: Side,
}

/// The client writes that only one side of a [`Fork`] has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Side {
    /// The node that has them.
    pub node: u64,
    /// The number of log entries with outcomes or changes of campaigns.
    pub writes: u64,
    /// The time of the latest one, in UTC milliseconds, or 0 if it is unknown.
    pub latest_ms: u64,
}

impl From<OwnWrites> for Side {
    fn from(own: OwnWrites) -> Self {
        Self { node: own.node, writes: own.entries, latest_ms: own.latest_ms }
    }
}

/// Why a recovery failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The data of a stopped node cannot be used.
    #[error(transparent)]
    Offline(#[from] OfflineError),
    /// The node is the only voter of every Raft group, and the operator did not declare its data an old copy.
    #[error(
        "node {0} does not need a recovery, because it can run without other nodes. Start it normally. If its data is \
         an old copy, pass --paused"
    )]
    NotNeeded(u64),
    /// Either choice loses client writes, so the operator must choose. Nothing was changed.
    #[error(
        "nothing was changed, because an old copy has writes that the true replica lacks. Choose the data to keep with \
         --prefer NODE. The writes that only the other side has are then lost"
    )]
    Forked(Vec<Fork>),
}

/// The surviving replicas of the directory or of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SurvivingReplicas {
    /// The last log index of each node that has a replica.
    pub replicas: BTreeMap<u64, u64>,
    /// The nodes whose data is an old copy, according to the data of another node.
    pub old_copies: BTreeSet<u64>,
    /// The node whose replica is used. `None` means that no replica survived.
    pub best: Option<u64>,
    /// The lost nodes that may have committed further entries. If it is empty, no acknowledged entry is missing.
    pub more_on: BTreeSet<u64>,
}

/// The effect of a recovery on one shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ShardReport {
    /// The number of the shard.
    pub shard: u32,
    /// Its surviving replicas.
    #[serde(flatten)]
    pub surviving: SurvivingReplicas,
    /// The number of its campaigns.
    pub campaigns: u64,
}

/// What has survived of a cluster, and what a recovery costs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The id of the cluster, as 32 hexadecimal digits.
    pub cluster_id: String,
    /// The node that becomes the new cluster.
    pub node_id: u64,
    /// The nodes that are removed from the cluster.
    pub removed: BTreeSet<u64>,
    /// The time of the latest surviving entry, in UTC milliseconds.
    pub latest_ms: u64,
    /// Whether acknowledged writes may be missing. All access tokens are then revoked.
    pub may_lack_writes: bool,
    /// The replicas of the directory, which holds the nodes, settings, access tokens and keys.
    pub directory: SurvivingReplicas,
    /// One entry for each shard.
    pub shards: Vec<ShardReport>,
    /// The shards of which one side was chosen with `--prefer`.
    pub forks: Vec<Fork>,
}

/// A recovery that is prepared but not yet carried out. The stopped nodes cannot start while this value exists.
pub struct Recovery {
    survivors: Survivors,
    books: BTreeMap<ShardId, Book>,
    report: Report,
    /// The time of the recovery.
    now_ms: u64,
}

impl From<&ReplicaSummary> for SurvivingReplicas {
    fn from(summary: &ReplicaSummary) -> Self {
        let ReplicaSummary { replicas, old_copies, best, .. } = summary.clone();
        Self { replicas, old_copies, best, more_on: summary.may_have_more() }
    }
}

impl Recovery {
    /// Reads the data of the stopped nodes without changing it. Their logs are copied into `options.data_dir`, which
    /// needs enough free space. Calls `progress` after each shard. The call blocks.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub fn inspect(env: &Env, options: Options, progress: impl Fn()) -> Result<Self, RecoverError> {
        let Options { data_dir, others, may_be_old, preferred } = options;
        let dirs: Vec<PathBuf> = [vec![data_dir.clone()], others].concat();
        let survivors = Survivors::open(env, &data_dir, &dirs, ReplayLimit::End, preferred)?;
        let node_id = survivors.node_id();
        let directory = survivors.directory();
        if !directory.nodes.contains_key(&node_id) {
            return Err(OfflineError::Removed(node_id).into());
        }
        let mut forks = Vec::new();
        for shard in survivors.shards() {
            let sides = survivors.fork(shard, describe)?.map(|sides| sides.map(Side::from));
            forks.extend(sides.map(|[replica, old_copy]| Fork { shard: shard.0, replica, old_copy }));
        }
        if preferred.is_none() && !forks.is_empty() {
            return Err(RecoverError::Forked(forks));
        }
        let mut found = Vec::new();
        for shard in survivors.shards() {
            let mut machine = StoppedBook::default();
            let summary = survivors.restore(shard, &mut machine)?;
            found.push((shard, summary, machine));
            progress();
        }
        let latest_ms = found.iter().map(|(.., machine)| machine.latest_ms()).max().unwrap_or(0);
        let is_only_voter = |summary: &ReplicaSummary| summary.voters.iter().eq([&node_id]) && summary.is_complete;
        let mut summaries = found.iter().map(|(_, summary, _)| summary);
        let can_run_alone = is_only_voter(survivors.directory_summary()) && summaries.all(is_only_voter);
        if can_run_alone && !may_be_old {
            return Err(RecoverError::NotNeeded(node_id));
        }

        let is_old_copy =
            |summary: &ReplicaSummary| summary.best.is_some_and(|best| summary.old_copies.contains(&best));
        let is_whole = found
            .iter()
            .map(|(_, summary, _)| summary)
            .chain([survivors.directory_summary()])
            .all(|summary| summary.is_complete && !is_old_copy(summary));
        let may_lack_writes = may_be_old || !forks.is_empty() || !is_whole;

        let mut report = Report {
            cluster_id: directory.cluster.as_ref().map_or(String::new(), |cluster| cluster_id_text(&cluster.id)),
            node_id,
            removed: directory.nodes.keys().copied().filter(|node| *node != node_id).collect(),
            latest_ms,
            may_lack_writes,
            directory: survivors.directory_summary().into(),
            shards: Vec::new(),
            forks,
        };
        let mut books = BTreeMap::new();
        let now_ms = env.clock.now_ms().max(latest_ms);
        for (shard, summary, machine) in found {
            let is_forked = report.forks.iter().any(|fork| fork.shard == shard.0);
            let loss = Loss {
                // The time at which a fork began is not known.
                from_ms: if is_forked { 0 } else { machine.latest_ms() },
                until_ms: now_ms,
                feature_level: feature::level(directory),
                uncommitted_feed_rows: machine.feed_rows_after(summary.committed),
            };
            let StoppedBook { mut book, .. } = machine;
            if may_be_old || is_forked || is_old_copy(&summary) || !summary.is_complete {
                book.continue_after_loss(&loss);
            }
            report.shards.push(ShardReport {
                shard: shard.0,
                surviving: (&summary).into(),
                campaigns: book.len() as u64,
            });
            books.insert(shard, book);
        }
        Ok(Self { survivors, books, report, now_ms })
    }

    /// Returns what has survived and what the recovery will cost.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Turns the node into a cluster of its own, and saves the report as `recovered.json` in its data directory.
    /// `is_current` says that the operator has confirmed [`Report::latest_ms`] as the time of the loss, so that the
    /// cluster resumes by itself once it has counted all credit. Returns the folder that holds the node's previous data. The call blocks.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub fn force_single_node(self, is_current: bool) -> Result<PathBuf, RecoverError> {
        let Self { survivors, mut books, report, now_ms } = self;
        let mut settings = BTreeMap::new();
        if report.may_lack_writes {
            settings.extend(token_settings().map(|name| (name, None)));
            let pause = Pause { is_confirmed: is_current, ..Pause::of_all(now_ms) };
            settings.insert(PAUSE_SETTING.to_owned(), Some(pause.encode_to_vec()));
        }
        let report = serde_json::to_vec_pretty(&report).expect("a report is JSON");
        // Each book is dropped as soon as it is written, to save memory.
        let records = |shard: ShardId| -> Vec<Record> {
            books.remove(&shard).map(|book| book.snapshot().collect()).unwrap_or_default()
        };
        Ok(survivors.force_single_node(records, settings, &report)?)
    }
}
