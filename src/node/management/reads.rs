//! Linearizable reads of campaigns: at the leader, which also knows their pacing. If it does not answer, at the local
//! replica, after a ReadIndex.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_actor::cell::HolderState;
use andante_base::work::checkpoint;
use andante_campaign::{book::CampaignState, goal::Goal, pacing::Settings, proto, token::campaign_key};
use andante_cluster::{ShardId, host::Confirmed};
use andante_router::peer::v1;
use futures::{StreamExt as _, future::join_all, stream};
use tokio::time::Instant;

use super::{
    CampaignView, Campaigns, PacingView, ReadError,
    peer_read::{Read, view_from_wire},
    shard_client::part_of,
};
use crate::reports::explanation;

/// Campaigns read one by one at the same time.
const READS_AT_ONCE: usize = 64;

/// The campaigns that have or had one name.
#[derive(Debug, Default)]
pub struct Named {
    /// The campaign.
    pub campaign: Option<CampaignView>,
    /// The one that was deleted last, with its final ledger, if that is still kept.
    pub deleted: Option<CampaignView>,
}

impl Named {
    /// Leaves out the campaigns that the caller may not see.
    pub fn seen_by(self, caller: &proto::Caller) -> Self {
        let is_visible = |view: &CampaignView| view.is_visible_to(caller);
        Self { campaign: self.campaign.filter(is_visible), deleted: self.deleted.filter(is_visible) }
    }
}

impl Campaigns {
    /// One campaign; `None` only if surely no campaign has this name.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn campaign(&self, name: &str, deadline: Instant) -> Result<Option<CampaignView>, ReadError> {
        Ok(self.find(name, deadline).await?.campaign)
    }

    /// The campaigns of these names, in their order. See [`Campaigns::find`].
    pub async fn find_all(&self, names: &[&str], deadline: Instant) -> Vec<Result<Named, ReadError>> {
        let shards: BTreeSet<ShardId> = names.iter().map(|name| self.shards.shard_of(name)).collect();
        let here = shards.into_iter().filter(|shard| self.topology.host.has_replica(*shard));
        // One confirmation serves all of a shard.
        let confirmed = join_all(here.map(|shard| self.shards.confirmed(shard, part_of(deadline)))).await;
        let confirmed: BTreeMap<ShardId, Confirmed> =
            confirmed.into_iter().flatten().map(|replica| (replica.shard, replica)).collect();
        let read = |name: &&str| {
            let replica = confirmed.get(&self.shards.shard_of(name)).cloned();
            let name = (*name).to_owned();
            async move {
                checkpoint().await;
                let found = replica.is_some().then(|| self.named_here(&name));
                match found.filter(|_| replica.is_some_and(|replica| self.topology.host.still_has(&replica))) {
                    Some(found) => Ok(found),
                    None => self.find(&name, deadline).await,
                }
            }
        };
        stream::iter(names.iter().map(read)).buffered(READS_AT_ONCE).collect().await
    }

    /// The campaign of this name, and the one that was deleted last.
    pub async fn find(&self, name: &str, deadline: Instant) -> Result<Named, ReadError> {
        let local = || Some(self.named_here(name));
        let remote = |response: v1::ReadCampaignsResponse| {
            let mut named = Named::default();
            for view in response.campaigns.into_iter().filter_map(view_from_wire) {
                let place = if view.campaign.deleted_ms > 0 { &mut named.deleted } else { &mut named.campaign };
                *place = Some(view);
            }
            Some(named)
        };
        let read = Read::Campaign(name.to_owned());
        let named = self.shards.read_one(self.shards.shard_of(name), &read, deadline, local, remote).await?;
        Ok(named.unwrap_or_default())
    }

    /// A campaign's pacing; `None` only if surely no campaign has this name.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn pacing(&self, name: &str, deadline: Instant) -> Result<Option<PacingView>, ReadError> {
        let local = || self.pacing_here(name);
        let remote = |mut response: v1::ReadCampaignsResponse| {
            let view = response.campaigns.pop().and_then(view_from_wire)?;
            let v1::Pacing { now_ms, planned_micros, mu, billable_share, stranded_micros, claimed_share } =
                response.pacing?;
            let claimed_share = claimed_share.unwrap_or(1.0);
            Some(PacingView { view, now_ms, planned_micros, mu, billable_share, claimed_share, stranded_micros })
        };
        self.shards.read_one(self.shards.shard_of(name), &Read::Pacing(name.to_owned()), deadline, local, remote).await
    }

    /// The budget below which a cut of this campaign would surely be refused now, if it exists.
    pub async fn lowest_budget_micros(&self, name: &str, deadline: Instant) -> Result<Option<u64>, ReadError> {
        let read = Read::LowestBudget(name.to_owned());
        let local = || self.lowest_budget_here(name);
        self.shards
            .read_one(self.shards.shard_of(name), &read, deadline, local, |response| response.lowest_budget_micros)
            .await
    }

    pub(super) fn lowest_budget_here(&self, name: &str) -> Option<u64> {
        let book = self.topology.shards.get(self.shards.shard_of(name))?.book();
        Some(book.lowest_budget_micros(&book.stored(campaign_key(name))?.state(), self.topology.clock.now_ms()))
    }

    /// A campaign from the local replica, which may be behind. Replies to clients need [`Campaigns::campaign`].
    pub fn campaign_here(&self, name: &str) -> Option<CampaignView> {
        let key = campaign_key(name);
        let shard = self.topology.shards.get(self.topology.host.shard_of(key))?;
        let campaign = shard.book().stored(key)?.state();
        (campaign.spec.name == name).then(|| self.view_of(campaign.to_proto(), Some(&campaign)))
    }

    /// The campaign of this name that was deleted last, from the local replica.
    fn named_here(&self, name: &str) -> Named {
        Named { campaign: self.campaign_here(name), deleted: self.deleted_here(name) }
    }

    pub(super) fn deleted_here(&self, name: &str) -> Option<CampaignView> {
        let shard = self.topology.shards.get(self.shards.shard_of(name))?;
        let campaign = shard.book().deleted_campaign(name).cloned()?;
        Some(CampaignView::plain(campaign, "deleted"))
    }

    pub(super) fn pacing_here(&self, name: &str) -> Option<PacingView> {
        let view = self.campaign_here(name)?;
        let shard = self.topology.shards.get(self.topology.host.shard_of(view.campaign.key))?;
        let now_ms = self.topology.clock.now_ms();
        let cell = shard.cell(view.campaign.key)?;
        let stored = shard.pacer(&shard.book().stored(view.campaign.key)?.state());
        let live = (cell.state() == HolderState::Running).then(|| cell.status());
        // A step now makes the next read of the status fresh.
        if cell.schedule().has_new_traffic() {
            cell.schedule().request_step();
        }
        let (mu, billable_share, claimed_share) = match &live {
            Some(status) => (status.mu, status.billable_share, status.claimed_share),
            None => (stored.mu(), stored.billable_share(), stored.claimed_share()),
        };
        Some(PacingView {
            now_ms,
            planned_micros: view.planned_micros?,
            mu,
            billable_share,
            claimed_share,
            stranded_micros: live.map_or(0, |status| status.stranded_micros),
            view: CampaignView { explanation: view.explanation_at(now_ms).to_owned(), ..view },
        })
    }

    /// Adds the number of open allowances, the plan and the explanation to a campaign's record.
    pub(super) fn view(&self, campaign: proto::Campaign) -> CampaignView {
        let shard = self.topology.shards.get(self.topology.host.shard_of(campaign.key));
        // The book's lock must be released before the campaign is judged.
        let stored = shard.and_then(|shard| shard.book().stored(campaign.key));
        let state = stored.map(|stored| stored.state());
        self.view_of(campaign, state.as_deref())
    }

    /// Does the same with the campaign's state in the local replica, which the caller has already read.
    pub(super) fn view_of(&self, mut campaign: proto::Campaign, state: Option<&CampaignState>) -> CampaignView {
        let shard = self.topology.shards.get(self.topology.host.shard_of(campaign.key));
        let open_allowances = state.map_or(0, |state| state.open.len() as u32);
        let disk_full = self.topology.host.disk_full();
        let now_ms = self.topology.clock.now_ms();
        let shard = shard.map(|shard| &**shard);
        let blocked = campaign.spec.as_ref();
        let blocked = blocked.and_then(|spec| explanation::why_blocked(spec, &campaign.restrictions, &self.blocked));
        let opt_in_part = campaign.spec.as_ref().filter(|spec| spec.goal() == Goal::OptIn);
        let blocked = blocked.or_else(|| explanation::why_unlimited(opt_in_part?, &self.cluster_settings.get()));
        let mut explanation = explanation::explain(&campaign, shard, blocked, disk_full, now_ms);
        let mut attention = None;
        if campaign.state() == proto::State::Active
            && let Some((shard, state)) = shard.zip(state)
            && (state.incarnation, state.revision) == (campaign.incarnation, campaign.revision)
        {
            attention = self.attention(state, shard, now_ms);
            explanation = self.course(state, shard).reconcile(explanation);
        }
        let explanation = explanation.into();
        let planned_micros = campaign.spec.as_ref().zip(shard).and_then(|(spec, shard)| {
            Some(Settings::of(&campaign)?.planned_micros(&shard.week(&spec.markets), campaign.plan_time_ms(now_ms)))
        });
        if let Some(cell) =
            shard.and_then(|shard| shard.cell(campaign.key)).filter(|cell| cell.state() == HolderState::Running)
        {
            campaign.late_reserve_micros = campaign.late_reserve_micros.max(cell.status().late_micros);
        }
        CampaignView { campaign: Arc::new(campaign), open_allowances, explanation, planned_micros, attention }
    }
}
