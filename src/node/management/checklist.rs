//! Answers `ExplainCampaign`. This file collects the facts on the campaign's leader, and [`checks`] words them.

use std::sync::Arc;

use andante_actor::{
    cell::{HolderState, track_key},
    shard::{Role, Shard},
};
use andante_api::v1::{self, CampaignPhase, CheckResult};
use andante_base::{blocked::Blocked, settings::SettingsInForce};
use andante_campaign::{
    book::CampaignState,
    explain::{NO_TRAFFIC_MS, projection::Delivery},
    goal::Goal,
    proto::{Restriction, Spec},
    quality::{Qualities, Quality, plays::Recent},
    token::{TRACK_MASK, campaign_key},
};
use andante_router::{peer, topology::Topology};
use prost::Message as _;
use tokio::time::{Duration, Instant, sleep, timeout_at};

use super::{
    Campaigns, Forecasts, Read, ReadError, Register,
    attention::{Course, is_watched},
    projection,
    shard_client::{ShardClient, part_of},
};
use crate::reports::{
    checks::{self, Facts, opt_in},
    explanation::{DISK_FULL, FAILED, QUARANTINED, silent_until, why_unlimited},
};

/// An actor publishes its status once a second, so a status of this age is as fresh as can be expected.
const FRESH_MS: u64 = 1_500;
/// The longest wait for a fresh status, and the time between two looks at it.
const WAIT_MAX: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(50);
/// The longest wait for the forecast that a projection uses.
const FORECAST_WAIT: Duration = Duration::from_secs(1);

/// Explains how campaigns deliver, and flags those that need attention.
pub struct Diagnoses {
    pub(super) topology: Arc<Topology>,
    pub(super) shards: ShardClient,
    pub(super) cluster_settings: SettingsInForce,
    pub(super) blocked: Arc<Blocked>,
    pub(super) campaigns: Arc<Campaigns>,
    pub(super) register: Arc<Register>,
    pub(super) forecasts: Arc<Forecasts>,
}

impl Diagnoses {
    /// Checks whether blocks, restrictions or a suspension stop a campaign. Only the operator reads the reasons of its blocks.
    pub fn check_blocks(&self, spec: &Spec, restrictions: &[Restriction], is_operator: bool) -> v1::DeliveryCheck {
        let blocked = &self.blocked;
        if let Some(paused) = blocked.why_paused(&spec.owner) {
            return checks::of_pause(paused);
        }
        let blocks: Vec<_> = spec.tracks.iter().filter_map(|track| blocked.get(&spec.owner, track)).collect();
        let check = checks::of_blocked_tracks(
            &blocks,
            restrictions,
            spec.tracks.len(),
            blocked.is_suspended(&spec.owner),
            is_operator,
        );
        v1::DeliveryCheck { stops_tracks: !blocks.is_empty() || !restrictions.is_empty(), ..check }
    }

    /// The checklist of a campaign. It is `None` only if no campaign has its name any more.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn checklist(
        &self,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<v1::ExplainCampaignResponse>, ReadError> {
        self.refresh(name, deadline).await;
        let of_leader = self.checklist_of_leader(name, deadline).await?;
        Ok(of_leader.map(|(checklist, _)| checklist))
    }

    /// What a campaign's leader knows of it. A scheduled or running campaign also has its delivery.
    pub async fn checklist_of_leader(
        &self,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<(v1::ExplainCampaignResponse, Option<Delivery>)>, ReadError> {
        let remote = |response: peer::v1::ReadCampaignsResponse| {
            let checklist = v1::ExplainCampaignResponse::decode(response.checklist?.as_slice()).ok()?;
            Some((checklist, response.recent_delivery.map(projection::from_wire)))
        };
        let read = Read::Checklist(name.to_owned());
        Box::pin(self.shards.read_one(
            self.shards.shard_of(name),
            &read,
            deadline,
            || self.checklist_here(name),
            remote,
        ))
        .await
    }

    /// If this node runs the campaign's actor, waits briefly until its status and its forecast cover the latest traffic.
    pub(super) async fn refresh(&self, name: &str, deadline: Instant) {
        let shard = self.topology.shards.get(self.shards.shard_of(name));
        let Some(shard) = shard.filter(|shard| shard.hosts_actors()) else { return };
        let Some(cell) = shard.cell(campaign_key(name)) else { return };
        let asked_ms = self.topology.clock.now_ms();
        let until = part_of(deadline).min(Instant::now() + WAIT_MAX);
        while cell.state() == HolderState::Running
            && cell.status().at_ms + FRESH_MS < asked_ms
            && Instant::now() < until
        {
            cell.schedule().request_step();
            sleep(POLL).await;
        }
        let Some(campaign) = shard.book().stored(cell.key).map(|stored| stored.state()) else { return };
        if self.campaigns.needs_forecast(&campaign, shard, asked_ms) {
            // The checklist must not fail or be late for the sake of the forecast.
            let until = part_of(deadline).min(Instant::now() + FORECAST_WAIT);
            let _unless_late =
                timeout_at(until, Box::pin(self.judge_with_forecast(&[(campaign, &**shard)], deadline))).await;
        }
    }

    /// The checklist from the local replica. Only the leader knows the campaign's traffic. A scheduled or running
    /// campaign also has the delivery from which it is projected.
    pub(super) fn checklist_here(&self, name: &str) -> Option<(v1::ExplainCampaignResponse, Option<Delivery>)> {
        let shard = self.topology.shards.get(self.shards.shard_of(name))?;
        let campaign = shard.book().stored(campaign_key(name))?.state();
        // The explanation follows the judgement, so the judgement comes first.
        let judged_ms = self.topology.clock.now_ms();
        let judged = is_watched(&campaign, judged_ms).then(|| self.campaigns.judge(&campaign, shard, None, judged_ms));
        let pacing = self.campaigns.pacing_here(name)?;
        let now_ms = pacing.now_ms;
        let cell = shard.cell(campaign.key)?;
        let is_leader = shard.role() == Role::Leading;
        let status = cell.status();
        let settings = self.cluster_settings.get();
        let phase = pacing.view.phase(now_ms);
        let has_actor = is_leader && cell.state() == HolderState::Running;
        let is_current = has_actor && silent_until(&cell, now_ms) < status.at_ms + NO_TRAFFIC_MS;
        let diagnosis = (is_current && phase == CampaignPhase::Running).then_some(status.diagnosis);
        let tracks = track_qualities(&campaign, shard, &cell.view().qualities, settings.skip_margin, now_ms);
        let finding = match cell.state() {
            _ if is_leader && self.topology.host.disk_full() => Some(DISK_FULL),
            HolderState::Quarantined => Some(QUARANTINED),
            HolderState::Failed => Some(FAILED),
            HolderState::Running | HolderState::Dormant => None,
        };
        let today = andante_base::calendar::today(&shard.book(), &campaign, now_ms);
        let tracks_allowed = self.check_blocks(&campaign.spec, &campaign.restrictions, true);
        let facts = Facts {
            campaign: &campaign,
            pacing: &pacing,
            is_leader,
            today,
            tracks_allowed,
            finding,
            diagnosis,
            off_target: cell.off_target(now_ms),
            promoted_share: settings.promoted_share,
            tracks_held_back: tracks.iter().filter(|track| track.held_back).count(),
            restrictions: self.campaigns.restrictions(&campaign.spec),
            has_opted_in_tracks: self.campaigns.has_opted_in_tracks(&campaign.spec),
        };
        let mut checks = checks::all(&facts);
        let failures = shard.failures.of((campaign.key, campaign.incarnation));
        let state = match cell.state() {
            HolderState::Running => "running",
            HolderState::Dormant => "idle",
            HolderState::Failed => "restarting",
            HolderState::Quarantined => "quarantined",
        };
        let actor = is_leader.then(|| v1::ActorStatus {
            shard: shard.id.0,
            node_id: self.topology.me,
            state: state.to_owned(),
            restarts: failures.count,
            last_failure: failures.cause,
            last_failure_ms: failures.at_ms,
        });
        let budget_micros = campaign.ledger.budget_micros();
        let settled_micros = campaign.ledger.settled_micros();
        if campaign.spec.goal() == Goal::OptIn {
            let checks = opt_in::adapted(checks, &facts, why_unlimited(&campaign.spec, &settings).is_none());
            let weights = if has_actor { cell.view().weights } else { shard.pacer(&campaign).weights() };
            let checklist = v1::ExplainCampaignResponse {
                blocked_by: first_block(&checks),
                checks,
                explanation: pacing.view.explanation,
                settled_micros,
                tracks,
                counts_plays: true,
                floor_factor: Some(weights.floor_factor.into()),
                actor,
                ..v1::ExplainCampaignResponse::default()
            };
            return Some((checklist, None));
        }
        if let Some((delivery, _)) = &judged
            && self.campaigns.course(&campaign, shard) == Course::Delivers
        {
            checks::pass_harmless(&mut checks, delivery);
        }
        let mut checklist = v1::ExplainCampaignResponse {
            blocked_by: first_block(&checks),
            checks,
            explanation: pacing.view.explanation,
            budget_micros,
            settled_micros,
            planned_micros: pacing.planned_micros,
            projected_micros: settled_micros,
            tracks,
            counts_plays: campaign.spec.counts_plays,
            shortfall: self.shortfall(&campaign, shard, now_ms),
            actor,
            ..v1::ExplainCampaignResponse::default()
        };
        let Some((delivery, projected)) = judged else { return Some((checklist, None)) };
        projection::add_projection(&mut checklist, &campaign, delivery, projected);
        Some((checklist, Some(delivery)))
    }
}

/// The first condition that blocks, or 0.
fn first_block(checks: &[v1::DeliveryCheck]) -> i32 {
    checks.iter().find(|check| check.result() == CheckResult::Blocks).map_or(0, |check| check.condition)
}

/// The campaign's tracks that have recent plays or an inherited quality, with the lowest quality first. `used` are the
/// qualities in its cell.
fn track_qualities(
    campaign: &CampaignState,
    shard: &Shard,
    used: &Qualities,
    skip_margin: f64,
    now_ms: u64,
) -> Vec<v1::TrackQuality> {
    let plays = shard.local.usual_skips().compare(&campaign.tracks);
    let quality_of = |track_id: &String| {
        let track = track_key(track_id) & TRACK_MASK;
        let counts = plays.binary_search_by_key(&track, |plays| plays.track);
        let recent = counts.map(|at| Recent::of(&plays[at], now_ms)).unwrap_or_default();
        let quality = Some(used.get(track)).filter(|used| used.is_inherited).unwrap_or_else(|| Quality::of(&recent));
        (recent.plays > 0.0 || quality.is_inherited).then(|| v1::TrackQuality {
            track_id: track_id.clone(),
            plays: recent.plays,
            skip_share: recent.skips / recent.plays.max(f64::MIN_POSITIVE),
            usual_skip_share: recent.usual_skip_share,
            inherited: quality.is_inherited,
            quality: quality.factor.into(),
            held_back: quality.is_held_back(skip_margin),
        })
    };
    let mut tracks: Vec<_> = campaign.spec.tracks.iter().filter_map(quality_of).collect();
    tracks.sort_by(|one, other| one.quality.total_cmp(&other.quality));
    tracks
}
