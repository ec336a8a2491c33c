//! A backup of a shard is its state at one moment after the backup was requested. It contains everything that was
//! acknowledged before the request, and each of its campaigns can be restored.

use std::{collections::BTreeMap, sync::Arc};

use andante_api::v1;
use andante_campaign::{
    backup::{self, LedgersDigest},
    book::{CampaignState, EntryForm},
};
use andante_cluster::ShardId;

use super::{Found, Oracle, bills};
use crate::{
    events::{Applied, ClientEvent, TokenId},
    markers::Markers,
};

/// What the campaigns of a shard hold together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Held {
    campaigns: u64,
    billed: u64,
    settled_micros: u64,
    open_micros: u64,
    credited_micros: u64,
}

impl Held {
    fn add(self, campaign: &CampaignState) -> Self {
        Self {
            campaigns: self.campaigns + 1,
            billed: self.billed + campaign.counters.billed,
            settled_micros: self.settled_micros + campaign.ledger.settled_micros(),
            open_micros: self.open_micros + campaign.ledger.open_micros(),
            credited_micros: self.credited_micros + campaign.counters.credited_micros,
        }
    }
}

/// Backups that are whole.
pub(super) struct Backups {
    markers: Arc<Markers>,
    /// What shards held after each command, by its log index.
    held: BTreeMap<ShardId, BTreeMap<u64, Held>>,
    /// The commands that have billed tokens.
    billed: BTreeMap<TokenId, (ShardId, u64)>,
    /// The log index of the latest such command that was acknowledged to a client.
    acknowledged: BTreeMap<ShardId, u64>,
    /// The lowest index that the current backup may have: the same one at the time of its request.
    index_min: u64,
}

impl Backups {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        let (held, billed, acknowledged, index_min) = Default::default();
        Self { markers, held, billed, acknowledged, index_min }
    }

    fn check(&self, shard: ShardId, campaigns: &[Vec<u8>], summary: &v1::ShardSummary) -> Found {
        let index = summary.applied_index;
        if index < self.index_min {
            return Err(format!(
                "{shard} was backed up at index {index}, but index {} was acknowledged before",
                self.index_min
            ));
        }
        let digest: LedgersDigest = campaigns.iter().map(|campaign| LedgersDigest::of(campaign)).sum();
        if digest.to_bytes()[..] != summary.digest {
            return Err(format!("the backup of {shard} does not match its digest"));
        }
        let mut here = Held::default();
        for campaign in campaigns {
            let campaign = backup::decode(campaign)
                .and_then(|campaign| CampaignState::from_backup(&campaign, EntryForm::WithoutTokens));
            here = here.add(&campaign.map_err(|why| format!("the backup of {shard} can't be restored: {why}"))?);
        }
        let held = self.held.get(&shard).and_then(|held| held.range(..=index).next_back());
        let held = held.map(|(_, held)| *held).unwrap_or_default();
        if here != held {
            return Err(format!("the backup of {shard} at index {index} has {here:?}, the shard had {held:?}"));
        }
        self.markers.hit("shard-backed-up");
        Ok(())
    }
}

impl Oracle for Backups {
    fn name(&self) -> &'static str {
        "backups"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        let held = self.held.entry(applied.shard).or_default();
        held.insert(applied.index, applied.book.campaigns().fold(Held::default(), Held::add));
        let billed = applied.outcomes().filter(|(_, status)| bills(*status));
        self.billed.extend(billed.map(|(outcome, _)| (outcome.into(), (applied.shard, applied.index))));
        Ok(())
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn client_event(&mut self, event: &ClientEvent<'_>) -> Found {
        match event {
            ClientEvent::Reported { event, result: Some(result), .. }
                if result.status() == v1::OutcomeStatus::Billed =>
            {
                let token = TokenId::read(&event.token);
                if let Some((shard, index)) = token.and_then(|token| self.billed.get(&token)) {
                    let latest = self.acknowledged.entry(*shard).or_default();
                    *latest = (*latest).max(*index);
                }
            }
            ClientEvent::BackingUp { shard } => {
                self.index_min = self.acknowledged.get(&ShardId(*shard)).copied().unwrap_or_default();
            }
            ClientEvent::BackedUp { shard, campaigns, summary } => {
                return self.check(ShardId(*shard), campaigns, summary);
            }
            _ => {}
        }
        Ok(())
    }
}
