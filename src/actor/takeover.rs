//! Lets a new leader issue tokens at once, before it has started the campaigns' actors.
//!
//! One entry requests an allowance for every recently active campaign, each for a new holder. The cells issue tokens as
//! soon as it is applied. Their actors are then started at a bounded rate.
//!
//! Until a campaign's actor has started, the shard's supervisor is the cell's *interim holder*, so no cell issues
//! tokens unsupervised. The cells suspend themselves if the supervisor hangs, and a guard seals them if it ends. The
//! actor inherits the holder, the allowance and its sequence counter. The supervisor holds at most [`GRANTS_MAX`]
//! cells.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use andante_campaign::{
    allowance::Allowance,
    book::{Book, CampaignState},
    controller::take_over,
    proto::{self, Holder},
};

use super::campaign::SealGuard;
use crate::{
    cell::{Block, Cell, HolderState},
    shard::Shard,
};

/// The most grants in the entry of a takeover. Other campaigns get theirs a tick or two after their next score.
pub(super) const GRANTS_MAX: usize = 4_096;
/// A campaign counts as active for this long after its latest allowance ends. An actor without traffic becomes idle
/// after the same time.
const ACTIVE_MS: u64 = 120_000;

/// The supervisor as the holder of one cell.
pub(super) struct InterimHolder {
    guard: SealGuard,
    allowance: u32,
}

impl InterimHolder {
    pub(super) fn epoch(&self) -> u64 {
        self.guard.epoch
    }

    /// The number of the cell's allowance.
    pub(super) fn allowance(&self) -> u32 {
        self.allowance
    }

    pub(super) fn is_of(&self, cell: &Arc<Cell>) -> bool {
        Arc::ptr_eq(&self.guard.cell, cell)
    }

    /// Leaves the cell to the campaign's actor, without sealing its allowance.
    pub(super) fn hand_over(mut self) {
        self.guard.end_state = None;
    }
}

/// The cells that the supervisor holds until their actors are started.
#[derive(Default)]
pub(super) struct InterimHolders {
    /// Campaigns whose allowances are requested, with their holders' epochs.
    requested: BTreeMap<u64, u64>,
    holders: BTreeMap<u64, InterimHolder>,
    /// Campaigns whose actors are to be started, most recently active first. Some may have got their actor since.
    queue: VecDeque<u64>,
}

impl InterimHolders {
    /// Remembers the grants of a takeover until their entry is done. They replace those of an earlier takeover.
    pub(super) fn request(&mut self, grants: &[proto::Grant]) {
        self.requested = grants.iter().map(|grant| (grant.campaign, epoch(grant))).collect();
    }

    /// Whether an allowance for this campaign is requested.
    pub(super) fn is_requested(&self, key: u64) -> bool {
        self.requested.contains_key(&key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    /// Installs the granted allowances after the entry was applied, and queues their actors in the order of the grants.
    /// Returns the grants that are no longer needed.
    pub(super) fn granted(&mut self, shard: &Shard, grants: Vec<proto::Grant>) -> Vec<proto::Grant> {
        let book = shard.book();
        let mut unused = Vec::new();
        for grant in grants {
            let key = grant.campaign;
            let epoch = epoch(&grant);
            // The request was given up, or a later takeover has replaced it.
            if self.requested.get(&key) != Some(&epoch) {
                unused.push(grant);
                continue;
            }
            self.requested.remove(&key);
            let Some(allowance) = allowance_of(&book, &grant) else { continue };
            let Some(cell) = shard.cell(key) else { continue };
            cell.tokens().begin(epoch);
            cell.tokens().install(Block::new(allowance));
            let guard = SealGuard { cell, epoch, end_state: Some(HolderState::Failed) };
            self.holders.insert(key, InterimHolder { guard, allowance: grant.number });
            self.queue.push_back(key);
        }
        unused
    }

    /// Forgets the requests of an entry that failed or whose result is unknown.
    pub(super) fn not_granted(&mut self, grants: &[proto::Grant]) {
        for grant in grants {
            if self.requested.get(&grant.campaign) == Some(&epoch(grant)) {
                self.requested.remove(&grant.campaign);
            }
        }
    }

    /// Takes from the queue the campaign whose actor is to be started next. It skips those that have no interim holder any
    /// more.
    pub(super) fn next(&mut self) -> Option<u64> {
        while let Some(key) = self.queue.pop_front() {
            if self.holders.contains_key(&key) {
                return Some(key);
            }
        }
        None
    }

    /// Moves campaigns to the end of the queue.
    pub(super) fn postpone(&mut self, keys: Vec<u64>) {
        self.queue.extend(keys);
    }

    /// Whether the supervisor holds this campaign's cell.
    pub(super) fn has(&self, key: u64) -> bool {
        self.holders.contains_key(&key)
    }

    /// Removes a campaign's interim holder, so that its new actor can inherit the allowance.
    pub(super) fn take(&mut self, key: u64) -> Option<InterimHolder> {
        self.holders.remove(&key)
    }

    /// Lets the cells keep their allowances as followers, each under a new epoch, because another node leads.
    pub(super) fn outlive(&mut self, next_epoch: impl Fn() -> u64) {
        for mut holder in std::mem::take(&mut self.holders).into_values() {
            holder.guard.end_state = None;
            holder.guard.cell.tokens().outlive_actor(next_epoch());
        }
    }

    /// Seals all cells, and returns the shrinks that give back their unissued tokens.
    pub(super) fn give_up(&mut self) -> Vec<proto::Shrink> {
        self.requested.clear();
        self.queue.clear();
        let mut given_up = Vec::new();
        for mut holder in std::mem::take(&mut self.holders).into_values() {
            holder.guard.end_state = Some(HolderState::Dormant);
            let cell = holder.guard.cell.clone();
            // Dropping the guard seals the cell, which queues the shrink.
            drop(holder);
            given_up.extend(cell.tokens().take_shrinks());
        }
        given_up
    }
}

/// The open allowance that a grant has created. There is none if the book has refused the grant.
fn allowance_of<'a>(book: &'a Book, grant: &proto::Grant) -> Option<&'a Allowance> {
    let campaign = book.campaign(grant.campaign)?;
    let allowance = campaign.open.get(&grant.number)?;
    // After a refusal, the same number may have gone to another holder or to a new campaign of the same name.
    if campaign.incarnation != grant.incarnation || Some(allowance.holder) != grant.holder {
        return None;
    }
    Some(allowance)
}

/// The epoch of the holder that a grant is for.
fn epoch(grant: &proto::Grant) -> u64 {
    grant.holder.map_or(0, |holder| holder.cell_epoch)
}

/// Builds the shrinks that give back the whole allowances of these grants. None of their tokens may ever be issued.
pub(super) fn give_back(grants: Vec<proto::Grant>) -> Vec<proto::Shrink> {
    let shrink = |grant: proto::Grant| proto::Shrink {
        campaign: grant.campaign,
        incarnation: grant.incarnation,
        number: grant.number,
        issued: 0,
        holder: grant.holder,
    };
    grants.into_iter().map(shrink).collect()
}

/// Whether this grant was for an actor on this `node` that ended before it could install the allowance.
pub(super) fn never_installed(shard: &Shard, node: Holder, grant: &proto::Grant) -> bool {
    let Some(holder) = grant.holder else { return false };
    if holder.node_id != node.node_id || holder.boot_id != node.boot_id {
        return false;
    }
    let Some(cell) = shard.cell(grant.campaign) else { return false };
    cell.incarnation == grant.incarnation && cell.tokens().never_installed(holder.cell_epoch, grant.number)
}

/// Plans a grant with a new holder for each recently active campaign, most recent first. It also publishes the weights
/// with which the cells bid until their actors have started. Campaigns for which `skip` returns true are left out.
pub(super) fn grants(
    shard: &Shard,
    node: Holder,
    now_ms: u64,
    life_max_ms: u64,
    skip: impl Fn(&CampaignState) -> bool,
) -> Vec<proto::Grant> {
    let book = shard.book();
    // The book dates a grant by shard time if that is ahead of this node's clock, so the plan does the same.
    let now_ms = now_ms.max(book.shard_time_ms());
    let mut grants = Vec::new();
    // The book stays locked during this loop. To avoid a deadlock, nothing in the loop may take a lock.
    for campaign in active(&book, now_ms).into_iter().filter(|campaign| !skip(campaign)).take(GRANTS_MAX) {
        let holder = Holder { cell_epoch: shard.next_epoch(), ..node };
        let today = andante_base::calendar::today(&book, campaign, now_ms);
        let (weights, grant) = take_over(now_ms, campaign, today, shard.next_pacer(campaign), holder, life_max_ms);
        if let Some(cell) = shard.cell(campaign.key) {
            cell.publish_weights(weights);
        }
        grants.extend(grant);
    }
    grants
}

/// The campaigns that recently had an allowance, most recently granted first.
fn active(book: &Book, now_ms: u64) -> Vec<&CampaignState> {
    let mut active: Vec<(u64, &CampaignState)> = Vec::new();
    for campaign in book.unpacked().filter(|campaign| campaign.is_eligible(now_ms)) {
        let newest_open = campaign.open.values().next_back();
        let newest_closed = campaign.closed.values().next_back();
        let Some(latest) = newest_open.into_iter().chain(newest_closed).max_by_key(|allowance| allowance.number) else {
            continue;
        };
        if now_ms < latest.issue_until_ms + ACTIVE_MS {
            active.push((latest.granted_ms, campaign));
        }
    }
    active.sort_by_key(|(granted_ms, campaign)| (std::cmp::Reverse(*granted_ms), campaign.key));
    active.into_iter().map(|(_, campaign)| campaign).collect()
}
