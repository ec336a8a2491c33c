//! A cluster that is restored from a backup has exactly the contents of the backup before it delivers anything. No node
//! hands out tokens of allowances that were open when the backup was made.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_campaign::{
    backup::LedgersDigest,
    book::{Effect, EntryForm},
    proto::{command::Kind as Command, restore::Step},
};
use andante_cluster::ShardId;
use prost::Message as _;

use super::{Found, Oracle};
use crate::{
    events::{Applied, ClientEvent},
    markers::Markers,
    plan::Plan,
    world::World,
};

/// Restores that are whole.
pub(super) struct Restores {
    markers: Arc<Markers>,
    shards: usize,
    /// Campaigns and digest of the backup; `None`: there is none.
    expected: Option<(u64, LedgersDigest)>,
    /// The same for what each shard has restored.
    held: BTreeMap<ShardId, (u64, LedgersDigest)>,
    /// The cluster has acknowledged the end of the restore, and the next check is still to come.
    is_acknowledged: bool,
    /// Shards that deliver.
    finished: BTreeSet<ShardId>,
    /// Allowances that were open in the backup: campaign, incarnation and number.
    old_allowances: BTreeSet<(u64, u32, u32)>,
}

impl Restores {
    pub(super) fn new(plan: &Plan, markers: Arc<Markers>) -> Self {
        let (expected, held, is_acknowledged, finished, old_allowances) = Default::default();
        Self { markers, shards: plan.shards as usize, expected, held, is_acknowledged, finished, old_allowances }
    }

    /// A shard is about to deliver: all shards together must hold the whole backup by then.
    fn check_whole(&self, shard: ShardId) -> Found {
        let held = self.held.values();
        let held = held.fold((0, LedgersDigest::default()), |sum, held| (sum.0 + held.0, sum.1 + held.1));
        if Some(held) == self.expected {
            return Ok(());
        }
        let (expected, digest) = self.expected.unwrap_or_default();
        Err(format!(
            "{shard} delivers with {} restored campaigns of digest {}, not {expected} of {digest}",
            held.0, held.1
        ))
    }
}

impl Oracle for Restores {
    fn name(&self) -> &'static str {
        "restores"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        let shard = applied.shard;
        let book = applied.book;
        if self.expected.is_none() || !applied.is_first {
            return Ok(());
        }
        let is_restoring = self.held.contains_key(&shard) && !self.finished.contains(&shard);
        let effects = &book.last_effects().events;
        if is_restoring && effects.iter().any(|effect| matches!(effect, Effect::Granted { .. })) {
            return Err(format!(
                "{shard}, index {}: an allowance is granted while the shard is restored",
                applied.index
            ));
        }
        let Some(Command::Restore(restore)) = &applied.command.kind else { return Ok(()) };
        if applied.reply.refusal != 0 {
            return Ok(());
        }
        match restore.step {
            Some(Step::Finish(_)) if !self.finished.contains(&shard) => {
                self.check_whole(shard)?;
                self.finished.insert(shard);
            }
            Some(Step::Begin(_) | Step::Campaigns(_)) if !self.finished.contains(&shard) => {
                let entries = book.campaigns().map(|campaign| book.backup_of(campaign, EntryForm::WithoutTokens));
                let digests = entries.map(|entry| LedgersDigest::of(&entry.encode_to_vec()));
                self.held.insert(shard, (book.len() as u64, digests.sum()));
                let open = book.campaigns().flat_map(|campaign| {
                    campaign.open.keys().map(|number| (campaign.key, campaign.incarnation, *number))
                });
                self.old_allowances.extend(open);
            }
            _ => {}
        }
        Ok(())
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::Restoring { campaigns, digest } => self.expected = Some((*campaigns, *digest)),
            ClientEvent::Restored if self.finished.len() < self.shards => {
                return Err(format!(
                    "the restore was acknowledged as complete, but only the shards {:?} are",
                    self.finished
                ));
            }
            ClientEvent::Restored => self.is_acknowledged = true,
            ClientEvent::Placed(placed) => {
                if let Some(token) = placed.token().filter(|token| self.old_allowances.contains(&token.allowance())) {
                    return Err(format!("{token:?} belongs to an allowance that was open when the backup was made"));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn tick(&mut self, world: &World) -> Found {
        // The restore began when nothing was broken yet.
        if std::mem::take(&mut self.is_acknowledged) && !world.faults.is_empty() {
            self.markers.hit("backup-restored");
        }
        Ok(())
    }
}
