//! Loses the cluster together with its latest payment, and brings it back from a backup or from one node's disks. The late
//! plays of the lost cluster still bill, unless the backup is one of ReadShard, which has no token keys.

use andante_api::v1;
use andante_base::finding::Kind;
use andante_campaign::backup::LedgersDigest;

use super::{Accountant, books::UNIT_MICROS};
use crate::{
    clock::true_now_ms,
    workloads::{
        caller::{Checked, equal},
        disaster::{archive, restore},
        reports::RETRY_MS,
    },
    world::desk::Order,
};

/// A backup of ReadShard in memory. The product's own functions for backups need files and threads.
struct Backup {
    begin: v1::BeginRestoreRequest,
    shards: Vec<v1::ReadShardResponse>,
}

impl Accountant<'_> {
    pub(super) async fn suffer_disaster(&mut self) -> Checked {
        let client = self.client;
        let before = self.earlier.iter().filter(|visit| visit.had_disaster).count() as u64;
        // The first node has all shards only in a cluster of three.
        let turn = client.plan.seed % 4 + before;
        let recovers = client.plan.nodes == 3 && turn.is_multiple_of(4);
        let keeps_tokens = turn % 4 != 2;
        self.visit.had_disaster = true;
        let reference = self.new_name("lost");
        let paid_ms;
        if recovers {
            client.desk.order(Order::StopFirstNode).await;
            paid_ms = self.pay_in_vain(&reference).await?;
            client.desk.order(Order::RecoverFirstNode).await;
            client.monitor.markers.hit("accounts-recovered");
        } else if keeps_tokens {
            let backup = self.read_snapshots().await;
            paid_ms = self.pay_in_vain(&reference).await?;
            client.desk.order(Order::FormNewCluster).await;
            restore::restore(&self.caller, backup, false).await?;
            client.monitor.markers.hit("accounts-restored-with-tokens");
        } else {
            let backup = self.back_up().await?;
            paid_ms = self.pay_in_vain(&reference).await?;
            client.desk.order(Order::FormNewCluster).await;
            self.restore(backup).await?;
            self.visit.lost_tokens = true;
            self.lose_late_plays().await?;
            client.monitor.markers.hit("accounts-restored");
        }
        // For a moment, the status may still show the restore instead.
        let is_paused = async || {
            let notes = self.caller.get(&v1::GetClusterStatusRequest::default()).await?.notes;
            Ok(notes.iter().any(|note| note.kind == Kind::ClusterPaused.name()))
        };
        self.caller.expect("whether the cluster is paused", true, is_paused).await?;
        self.caller.get(&v1::ResumeClusterRequest {}).await?;
        let journal = self.read_journal(0).await?;
        equal(
            "whether the lost payment is in the journal",
            &journal.entries.iter().any(|entry| entry.id == reference),
            &false,
        )?;
        if !journal.missing_times.iter().any(|time| (time.from_ms..=time.until_ms).contains(&paid_ms)) {
            return Err(format!("a payment was lost at {paid_ms}, but the journal names {:?}", journal.missing_times));
        }
        self.repeat_payments().await?;
        self.pay(0, &reference, UNIT_MICROS).await
    }

    /// Records a payment that will be lost, and returns its time.
    async fn pay_in_vain(&mut self, reference: &str) -> Checked<u64> {
        self.pay(0, reference, UNIT_MICROS).await?;
        self.books.accounts[0].payments.remove(reference);
        Ok(true_now_ms())
    }

    async fn read_snapshots(&self) -> archive::Backup {
        loop {
            match archive::read_backup(self.client).await {
                Some(backup) => return backup,
                None => self.client.pause(RETRY_MS).await,
            }
        }
    }

    async fn back_up(&self) -> Checked<Backup> {
        let cluster = self.caller.get(&v1::DescribeClusterRequest {}).await?;
        let mut shards = Vec::new();
        for shard in 0..cluster.shards {
            shards.push(self.caller.get(&v1::ReadShardRequest { shard }).await?);
        }
        let summaries = || shards.iter().flat_map(|shard| &shard.summary);
        let begin = v1::BeginRestoreRequest {
            backup_id: u128::from(cluster.now_ms).to_be_bytes().to_vec(),
            incarnation: cluster.incarnation,
            feature_level: cluster.feature_level,
            settings: cluster.settings,
            next_incarnation: summaries().map(|summary| summary.next_incarnation).max().unwrap_or(1),
            campaigns: summaries().map(|summary| summary.campaigns).sum(),
            backup_ms: cluster.now_ms,
            dry_run: false,
            blocked_tracks: self.caller.get(&v1::ListBlockedTracksRequest::default()).await?.tracks,
            token_keys: Vec::new(),
        };
        Ok(Backup { begin, shards })
    }

    async fn restore(&self, Backup { begin, shards }: Backup) -> Checked {
        self.caller.get(&begin).await?;
        let mut digest = LedgersDigest::default();
        let empty = v1::RestoreCampaignsRequest { backup_id: begin.backup_id.clone(), ..Default::default() };
        for v1::ReadShardResponse { campaigns, final_ledgers, .. } in shards {
            digest = digest + campaigns.iter().map(|campaign| LedgersDigest::of(campaign)).sum();
            self.caller.get(&v1::RestoreCampaignsRequest { campaigns, ..empty.clone() }).await?;
            self.caller.get(&v1::RestoreCampaignsRequest { final_ledgers, ..empty.clone() }).await?;
        }
        let digest = digest.to_bytes().to_vec();
        self.caller
            .get(&v1::FinishRestoreRequest { backup_id: begin.backup_id, campaigns: begin.campaigns, digest })
            .await
            .map(drop)
    }
}
