//! Writes of campaigns, at their shard's leader.

use std::{collections::BTreeMap, sync::Arc};

use andante_base::{
    commands,
    work::{self, checkpoint},
};
use andante_campaign::{
    limits::RECALL_MS,
    proto::{self, Content, Refusal, command::Kind, owner_command::Command},
    request::Asked,
    version::Version,
};
use andante_cluster::{ShardId, env::Backoff};
use futures::{StreamExt as _, future::join_all, stream};
use prost::Message;
use tokio::time::{Duration, Instant};

use super::{CampaignView, Campaigns, WriteError, shard_client::pause};

/// Campaigns created one by one at the same time.
const WRITES_AT_ONCE: usize = 64;
/// Campaigns created by one command have no more bytes than this, unless it is one: larger commands would hold up
/// others.
const COMMAND_BYTES: usize = 256 << 10;
/// The same while slates wait. A small campaign counts as [`CREATION_BYTES_MIN`] then, because its cell and its actor
/// cost as much as those of a larger one.
const YIELDING_COMMAND_BYTES: usize = 2 << 10;
const CREATION_BYTES_MIN: usize = 256;
/// The pause between two attempts of a budget cut that waits for recalled tokens.
const RECALL_RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(400));

impl Campaigns {
    /// Creates a campaign from normalised, valid settings. Idempotent by the request's id.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn create<'a>(
        &self,
        request: impl Into<Asked<'a>>,
        spec: proto::Spec,
        deadline: Instant,
    ) -> Result<CampaignView, WriteError> {
        let asked = request.into();
        if let Err(full) = self.admit_new_campaigns(1) {
            // The campaign may exist because this request created it: a retry must succeed.
            match self.campaign(&spec.name, deadline).await {
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => return Err(full),
            }
        }
        let shard = self.shards.shard_of(&spec.name);
        let create =
            proto::Create { request_id: asked.id.into(), spec: Some(spec), now_ms: self.topology.clock.now_ms() };
        let reply = self.write_for_owner(shard, asked, Command::Create(create), deadline).await?;
        reply.campaign.map(|campaign| self.view(campaign)).ok_or(WriteError::Gone)
    }

    /// Creates campaigns from normalised, valid settings, those of a shard together. Each is created or refused by
    /// itself, and idempotent by its request's id. In the order of `campaigns`.
    pub async fn create_many(
        &self,
        campaigns: &[(String, proto::Spec)],
        caller: Option<&proto::Caller>,
        deadline: Instant,
    ) -> Vec<Result<(), WriteError>> {
        if self.admit_new_campaigns(campaigns.len()).is_err() {
            let create = |(id, spec): &(String, proto::Spec)| {
                let id = id.clone();
                let spec = spec.clone();
                async move {
                    checkpoint().await;
                    self.create(Asked { id: &id, content: None, caller }, spec, deadline).await.map(drop)
                }
            };
            return stream::iter(campaigns.iter().map(create)).buffered(WRITES_AT_ONCE).collect().await;
        }
        let now_ms = self.topology.clock.now_ms();
        let (bytes_min, bytes_max) =
            if work::is_yielding() { (CREATION_BYTES_MIN, YIELDING_COMMAND_BYTES) } else { (0, COMMAND_BYTES) };
        let mut commands: Vec<(ShardId, usize, Vec<usize>)> = Vec::new();
        let mut latest: BTreeMap<ShardId, usize> = BTreeMap::new();
        for (position, (_, spec)) in campaigns.iter().enumerate() {
            let shard = self.shards.shard_of(&spec.name);
            let bytes = spec.encoded_len().max(bytes_min);
            match latest.get(&shard).map(|at| &mut commands[*at]) {
                Some((_, sum, positions)) if *sum + bytes <= bytes_max => {
                    *sum += bytes;
                    positions.push(position);
                }
                _ => {
                    latest.insert(shard, commands.len());
                    commands.push((shard, bytes, vec![position]));
                }
            }
        }
        let mut results = vec![Ok(()); campaigns.len()];
        let written = commands.into_iter().map(|(shard, _, positions)| async move {
            checkpoint().await;
            let create = |position: &usize| {
                let (id, spec) = campaigns[*position].clone();
                proto::Create { request_id: id, spec: Some(spec), now_ms }
            };
            let many = proto::CreateMany {
                campaigns: positions.iter().map(create).collect(),
                caller: caller.map(commands::caller),
            };
            // Retried while the result is unknown: each of them has an id.
            let written = self.shards.write(shard, Kind::CreateMany(many), "create", deadline).await;
            (positions, written)
        });
        for (positions, written) in join_all(written).await {
            match written {
                // A reply about a campaign that was not sent cannot be trusted for the others either.
                Ok(reply) if reply.not_created.iter().any(|refused| refused.position as usize >= positions.len()) => {
                    positions.into_iter().for_each(|position| results[position] = Err(WriteError::Unknown));
                }
                Ok(reply) => {
                    for refused in reply.not_created {
                        results[positions[refused.position as usize]] = Err(match refused.refusal() {
                            Refusal::Unspecified => WriteError::Gone,
                            refusal => {
                                let detail = refused.detail;
                                WriteError::Refused { refusal, detail, lowest_budget_micros: 0, campaign: None }
                            }
                        });
                    }
                }
                Err(error) => positions.into_iter().for_each(|position| results[position] = Err(error.clone())),
            }
        }
        results
    }

    /// Replaces a campaign's settings, from the version that is `expected`. Returns it as it is then, and whether this
    /// request was applied before, so that nothing changed now. A budget cut that needs the money of unissued tokens
    /// waits until their holders have returned them.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn update<'a>(
        &self,
        request: impl Into<Asked<'a>>,
        spec: proto::Spec,
        expected: Version,
        deadline: Instant,
    ) -> Result<(CampaignView, bool), WriteError> {
        let asked = request.into();
        let shard = self.shards.shard_of(&spec.name);
        let budget_micros = spec.budget_micros;
        let mut backoff = RECALL_RETRY;
        let mut recall_until = None;
        let reply = loop {
            let update = proto::Update {
                request_id: asked.id.into(),
                spec: Some(spec.clone()),
                expected_revision: expected.revision,
                now_ms: self.topology.clock.now_ms(),
                expected_incarnation: expected.incarnation,
                ..Default::default()
            };
            let change = commands::settings_change(update);
            let written = self.write_for_owner(shard, asked, change, deadline).await;
            let Err(WriteError::Refused { refusal: Refusal::BudgetTooLow, campaign: Some(campaign), .. }) = &written
            else {
                break written?;
            };
            let may_fit = budget_micros >= campaign.settled_micros;
            if may_fit && recall_until.is_none() {
                recall_until = self.recall(shard, campaign, deadline).await;
            }
            match recall_until {
                Some(until) if may_fit && pause(&mut backoff, until).await => {}
                _ => break written?,
            }
        };
        let view = self.view_after(reply.campaign.ok_or(WriteError::Gone)?, deadline).await;
        Ok((view, reply.repeated))
    }

    /// Recalls a campaign's unissued tokens. Returns until when to wait for them, or `None` if the recall has failed.
    /// A quarter of the time is left, so that the caller gets a refusal and not an unknown result.
    async fn recall(&self, shard: ShardId, campaign: &proto::Campaign, deadline: Instant) -> Option<Instant> {
        let now = Instant::now();
        let until = now + (deadline.saturating_duration_since(now) * 3 / 4).min(Duration::from_millis(RECALL_MS));
        let incarnation = campaign.incarnation;
        let now_ms = self.topology.clock.now_ms();
        let recall = proto::Recall { campaign: campaign.key, incarnation, now_ms };
        self.shards.write(shard, Kind::Recall(recall), "", until).await.ok().map(|_| until)
    }

    /// Pauses, resumes, ends or deletes a campaign of the `expected` version. `None`: it was deleted and removed.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn set_state<'a>(
        &self,
        request: impl Into<Asked<'a>>,
        name: &str,
        state: proto::State,
        expected: Version,
        deadline: Instant,
    ) -> Result<Option<CampaignView>, WriteError> {
        let asked = request.into();
        let set = proto::SetState {
            request_id: asked.id.into(),
            name: name.into(),
            state: state.into(),
            expected_revision: expected.revision,
            now_ms: self.topology.clock.now_ms(),
            expected_incarnation: expected.incarnation,
            ..Default::default()
        };
        let change = commands::state_change(set);
        match self.write_for_owner(self.shards.shard_of(name), asked, change, deadline).await?.campaign {
            Some(campaign) => Ok(Some(self.view_after(campaign, deadline).await)),
            None if state == proto::State::Deleting => Ok(None),
            None => Err(WriteError::Gone),
        }
    }

    /// Books a valid adjustment, unless one with its id exists. Returns it as it was booked, and whether it existed.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn adjust(
        &self,
        adjustment: proto::Adjustment,
        deadline: Instant,
    ) -> Result<(proto::Adjustment, bool), WriteError> {
        let shard = self.topology.host.shard_of(adjustment.key());
        let id = adjustment.id.clone();
        let reply = self.shards.write(shard, Kind::Adjust(adjustment), &id, deadline).await?;
        Ok((reply.adjustment.ok_or(WriteError::Unknown)?, reply.repeated))
    }

    /// Proposes an owner's command, together with the content of the request.
    async fn write_for_owner(
        &self,
        shard: ShardId,
        asked: Asked<'_>,
        command: Command,
        deadline: Instant,
    ) -> Result<proto::Reply, WriteError> {
        let content = asked.content.map(|content| Content { asked_ms: self.topology.clock.now_ms(), ..content });
        let command = commands::owner_command(content, asked.caller, command);
        self.shards.write(shard, command, asked.id, deadline).await
    }

    /// The view of a campaign after a write. Its leader knows more than the reply to the write contains; if it does not
    /// answer in time, the reply is enough.
    pub(super) async fn view_after(&self, campaign: proto::Campaign, deadline: Instant) -> CampaignView {
        let shard = self.topology.host.shard_of(campaign.key);
        if self.topology.shards.leader(shard) != Some(self.topology.me) {
            let name = campaign.spec.as_ref().map(|spec| spec.name.as_str()).unwrap_or_default();
            if let Ok(Some(view)) = self.campaign(name, deadline).await
                && view.campaign.incarnation == campaign.incarnation
                && view.campaign.revision == campaign.revision
            {
                return CampaignView { campaign: Arc::new(campaign), ..view };
            }
        }
        self.view(campaign)
    }

    /// Refuses new campaigns when memory or disk is short. Writes that free either are never refused.
    pub fn admit_new_campaigns(&self, count: usize) -> Result<(), WriteError> {
        if let Some(shortage) = self.topology.host.shortage() {
            return Err(WriteError::Full { reason: shortage.to_string() });
        }
        let max = self.settings.max_campaigns;
        if (self.topology.catalog.campaigns() + count) as u64 > max {
            let reason = format!("the node already has {max} campaigns, which is the limit in settings.max_campaigns");
            return Err(WriteError::Full { reason });
        }
        Ok(())
    }
}

impl WriteError {
    /// A refusal that the node gives in the book's place, because of the campaign that it has read.
    pub(super) fn refused(refusal: Refusal, detail: &str, found: &CampaignView) -> Self {
        let campaign = Some(Box::new(proto::Campaign::clone(&found.campaign)));
        Self::Refused { refusal, detail: detail.to_owned(), lowest_budget_micros: 0, campaign }
    }

    /// Turns a refusal into an error.
    pub(super) fn unless_applied(reply: proto::Reply) -> Result<proto::Reply, Self> {
        match reply.refusal() {
            Refusal::Unspecified => Ok(reply),
            Refusal::LossNotAccepted => Err(WriteError::LossNotAccepted { loss_micros: reply.loss_micros }),
            refusal => Err(WriteError::Refused {
                refusal,
                detail: reply.detail,
                lowest_budget_micros: reply.lowest_budget_micros,
                campaign: reply.campaign.map(Box::new),
            }),
        }
    }
}
