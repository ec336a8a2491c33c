//! Gives the opt-in parts of opt-ins the settings that follow from their owners' terms and from the cluster's late window.
//!
//! Each leader checks its own opt-in parts when those may have changed and when it begins to lead, so no crash loses a change.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

use andante_actor::shard::Role;
use andante_api::v1::{CampaignSpec, SelectionAction};
use andante_base::{wire_spec, work::Job};
use andante_campaign::{
    limits::MICROS_MAX,
    proto::{Author, Spec},
};
use andante_cluster::ShardId;
use andante_router::peer::v1::{OptInPartView, OptInPartsPage, ReadOptInParts};
use andante_rules::terms;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Duration, Instant};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    Management, WriteError,
    chores::{Chore, cause_of},
    error::ApiError,
    requests::{admission, checks::read_directory},
    selection::{self, Change, Room, Selection},
};

/// The longest wait for the writes to one part of a shard.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The owners whose opt-in parts are written at the same time.
const OWNERS_AT_ONCE: usize = 16;
/// The author of these changes in the change log and in the feed.
const AUTHOR: &str = "owner's terms";
/// How often a call tries to update opt-in parts that others are changing. Their shard's leader updates them in any case.
const TRIES: u32 = 3;

/// The settings that an owner's opt-in parts must have.
pub(in crate::requests) fn opt_in_part_terms(management: &Management, owner: &str) -> Spec {
    let free = CampaignSpec { goal_plays: MICROS_MAX, ..CampaignSpec::default() };
    let settings = management.cluster_settings();
    let mut spec = match admission::terms_of(management, &admission::record(management, owner)) {
        Some(terms) => terms::complete(&terms, &free, None),
        None => CampaignSpec { frequency_cap: Some(settings.default_frequency_cap()), ..free },
    };
    spec.late_window_ms.get_or_insert(settings.late_window_ms);
    selection::terms_of(&wire_spec::to_book(&spec, 0))
}

/// Updates one owner's opt-in parts in all shards, without waiting for their leaders' next round.
pub(in crate::requests) async fn update_now(
    management: &Management,
    owner: &str,
    deadline: Instant,
) -> Result<(), ApiError> {
    for _ in 0..TRIES {
        let views = Mutex::new(Vec::new());
        let take = |part: OptInPartsPage| views.lock().extend(part.opt_in_parts);
        management.opt_in_parts.for_each_page_of_opt_in_parts(owner, &take, deadline).await?;
        if update(management, owner.to_owned(), views.into_inner(), deadline).await? {
            break;
        }
    }
    Ok(())
}

/// Keeps the opt-in parts in the shards that this node leads up to date.
pub(crate) struct TermsKeeper {
    management: Arc<Management>,
    terms_version: u64,
    terms_hash: u64,
    /// The hash of the terms and the late window for which each shard has been checked.
    checked: BTreeMap<ShardId, (u64, u64)>,
}

impl Chore for TermsKeeper {
    const NAME: &str = "opt_in_terms";
    const WHAT: &str = "giving opt-ins their new terms";

    fn new(management: Arc<Management>) -> Self {
        Self { management, terms_version: 0, terms_hash: 0, checked: BTreeMap::new() }
    }

    async fn round(&mut self, job: &Arc<Job>) -> Result<(), String> {
        let management = &*self.management;
        management.paged.forget_old();
        if self.terms_version != management.accounts.terms_version() {
            self.terms_version = management.accounts.terms_version();
            self.terms_hash = hash_of_terms(management);
        }
        let wanted = (self.terms_hash, management.cluster_settings().late_window_ms);
        let mut result = Ok(());
        for shard in management.topology.shards.iter() {
            if shard.role() != Role::Leading || shard.book().is_restoring() {
                self.checked.remove(&shard.id);
            } else if self.checked.get(&shard.id) != Some(&wanted) {
                self.checked.remove(&shard.id);
                match job.run(pin!(update_shard(management, shard.id))).await {
                    Ok(()) => drop(self.checked.insert(shard.id, wanted)),
                    Err(cause) => result = Err(cause),
                }
            }
        }
        result
    }
}

/// The hash does not depend on the order of the owners.
fn hash_of_terms(management: &Management) -> u64 {
    let mut hash = 0u64;
    management.accounts.for_each_record(|record| {
        let of_terms = record.terms.as_ref().map(|terms| xxh3_64_with_seed(terms, xxh3_64(record.name.as_bytes())));
        hash = hash.wrapping_add(of_terms.unwrap_or(0));
    });
    hash
}

/// Brings this node's copy of all terms up to date.
async fn catch_up(management: &Management, deadline: Instant) -> Result<(), ApiError> {
    read_directory(management, deadline).await?;
    Ok(Box::pin(management.accounts.catch_up_all(deadline)).await?)
}

/// Updates the opt-in parts of a shard's local replica. An error says why one of them is not up to date.
async fn update_shard(management: &Management, shard: ShardId) -> Result<(), String> {
    let mut next = Some(ReadOptInParts { shard: shard.0, ..ReadOptInParts::default() });
    let mut result = Ok(());
    while let Some(query) = next {
        let part = management.opt_in_parts.opt_in_parts_here(&query).await.ok_or("the shard has left this node")?;
        let deadline = Instant::now() + WAIT_MAX;
        // A node that is behind would bring back old terms.
        if !part.opt_in_parts.is_empty() {
            catch_up(management, deadline).await.map_err(cause_of)?;
        }
        let mut by_owner: BTreeMap<String, Vec<OptInPartView>> = BTreeMap::new();
        for view in part.opt_in_parts {
            let spec = view.campaign.as_ref().and_then(|campaign| campaign.spec.as_ref());
            let owner = spec.map(|spec| spec.owner.clone()).unwrap_or_default();
            by_owner.entry(owner).or_default().push(view);
        }
        while !by_owner.is_empty() {
            let mut updates = Vec::new();
            while updates.len() < OWNERS_AT_ONCE
                && let Some((owner, views)) = by_owner.pop_first()
            {
                updates.push(update(management, owner, views, deadline));
            }
            for updated in join_all(updates).await {
                match updated {
                    // A refusal would only be repeated.
                    Ok(true) | Err(WriteError::Full { .. }) => {}
                    Ok(false) => result = Err("other changes of an opt-in keep interfering".to_owned()),
                    Err(error) => result = Err(error.to_string()),
                }
            }
        }
        next = part.next;
    }
    result
}

/// Updates some opt-in parts of one owner. Returns false if one of them has changed since it was read.
async fn update(
    management: &Management,
    owner: String,
    views: Vec<OptInPartView>,
    deadline: Instant,
) -> Result<bool, WriteError> {
    let before = Selection::new(&owner, views, 0, management.agreed_ms()).await;
    let change = Change { action: SelectionAction::Add, ..Change::default() };
    let room = Room { terms: opt_in_part_terms(management, &owner), ..Room::default() };
    let writes = Box::pin(selection::plan(&before, &change, &room)).await.writes;
    // Fences keep a track out of two opt-in parts. These writes move no track, so they use a stamp that no fence stops.
    // Each write names the revision that it has read, so it cannot overwrite a concurrent change.
    let order = (u64::MAX, before.at_ms);
    let author = Author { name: AUTHOR.into(), ..Author::default() };
    let unwritten =
        Box::pin(management.opt_in_parts.set_opt_in_parts(&owner, order, writes, Some(&author), deadline)).await?;
    Ok(!unwritten.is_stale)
}
