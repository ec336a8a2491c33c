//! Collects what a campaign has delivered and what the forecast offers it, and words the projection.

use std::{ops::Range, sync::Arc};

use andante_actor::{cell::HolderState, shard::Shard};
use andante_api::v1;
use andante_base::{calendar, words, work::checkpoint};
use andante_campaign::{
    book::CampaignState,
    explain::{
        NO_TRAFFIC_MS,
        projection::{Basis, Delivery, Observed, Unreported},
    },
    forecast::{Interval, Outlook},
    history::Dimension,
    pacing::Settings,
    proto::{self, Change, FieldChange},
    traffic::Shape,
};
use andante_router::peer::v1::RecentDelivery;
use andante_rules::register::is_visible;
use tokio::time::Instant;

use super::{Campaigns, Diagnoses, shard_client::part_of};
use crate::reports::{daily_cap::LowCap, explanation::why_blocked};

/// A change of these settings alone leaves the earlier delivery a good guide.
const HARMLESS_FIELDS: [&str; 5] = ["display_name", "labels", "owner", "time_zone", "expected_billable_share"];
const GOAL_FIELDS: [&str; 2] = ["budget_micros", "goal_plays"];
/// A projection mentions missing reports from this share of the campaign's plays on.
const UNREPORTED_SHARE_MIN: f64 = 0.01;

/// A campaign's progress in plays, at its present price.
#[derive(Debug, Clone, Copy)]
pub(super) struct Progress {
    pub(super) billed: f64,
    /// The placements that are expected to bill, in time or late. Only the leader knows them.
    pub(super) awaited: f64,
    pub(super) unreported: Unreported,
    pub(super) planned: f64,
    /// The plays that were billed when the plan began.
    pub(super) before: f64,
}

impl Progress {
    pub(super) fn of(campaign: &CampaignState, shard: &Shard, now_ms: u64) -> Self {
        let spec = &campaign.spec;
        let ledger = campaign.ledger;
        let planned_micros = Settings::from(campaign).planned_micros(&shard.week(&spec.markets), now_ms);
        let may_bill_micros = match campaign.longest_late_window_ms {
            0 => ledger.open_micros(),
            _ => spec.budget_micros.saturating_sub(ledger.settled_micros()),
        };
        let [billed, may_bill, planned, before] =
            [ledger.settled_micros(), may_bill_micros, planned_micros, campaign.plan_from_micros]
                .map(|micros| plays(campaign, micros));
        let status = shard.cell(campaign.key).map(|cell| cell.status());
        // A status from before a change of the price counts in another unit.
        let diagnosis = status.filter(|status| status.at_ms >= campaign.updated_ms).map(|status| status.diagnosis);
        let awaited = diagnosis.map_or(0.0, |diagnosis| (diagnosis.delivered_plays - billed).clamp(0.0, may_bill));
        let unreported = diagnosis.map(|diagnosis| diagnosis.unreported).unwrap_or_default();
        Self { billed, awaited, unreported, planned, before }
    }
}

/// The plays that an amount pays for.
pub(super) fn plays(campaign: &CampaignState, micros: u64) -> f64 {
    micros as f64 / campaign.spec.price_micros.max(1) as f64
}

/// The most plays that a campaign's budget and daily cap allow in all.
pub(super) fn most_plays(campaign: &CampaignState, shard: &Shard, now_ms: u64) -> f64 {
    let spec = &campaign.spec;
    let settled_micros = campaign.ledger.settled_micros();
    let today = (spec.daily_cap_micros > 0).then(|| calendar::today(&shard.book(), campaign, now_ms)).flatten();
    let low_cap = today.and_then(|today| LowCap::of(spec, settled_micros, today, now_ms));
    let left = plays(campaign, spec.budget_micros.saturating_sub(settled_micros)).floor();
    plays(campaign, settled_micros) + low_cap.map_or(left, |cap| cap.allowed as f64)
}

/// The part of a time in which these changes kept a campaign paused, weighted by the traffic of its hours.
pub(super) fn paused_ms<'a>(changes: impl IntoIterator<Item = &'a Change>, time: Range<u64>, week: &Shape) -> f64 {
    let mut paused_ms = 0.0;
    let mut since_ms = None;
    for change in changes {
        let Some(state) = change.fields.iter().find(|field| field.field == "state") else { continue };
        if let Some(since_ms) = since_ms.take() {
            paused_ms += week.mass(time.start.max(since_ms), time.end.min(change.at_ms));
        }
        if state.after == "PAUSED" {
            since_ms = Some(change.at_ms);
        }
    }
    paused_ms
}

/// Whether a change of a setting leaves the earlier delivery a good guide. After a cut of the budget, the campaign needs
/// no more than it has shown it can get.
fn is_harmless(change: &FieldChange) -> bool {
    let is_lower = || {
        change
            .after
            .parse::<u64>()
            .ok()
            .zip(change.before.parse::<u64>().ok())
            .is_some_and(|(after, before)| after < before)
    };
    HARMLESS_FIELDS.contains(&&*change.field) || GOAL_FIELDS.contains(&&*change.field) && is_lower()
}

impl Campaigns {
    /// What a scheduled or running campaign has delivered, from the local replica.
    pub(super) fn delivery(&self, campaign: &CampaignState, shard: &Shard, now_ms: u64) -> Delivery {
        let spec = &campaign.spec;
        let week = shard.week(&campaign.spec.markets);
        let Progress { billed, awaited, unreported, planned, before } = Progress::of(campaign, shard, now_ms);
        let begun_ms = spec.start_ms.max(campaign.created_ms);
        let mut from_ms = Settings::from(campaign).plan_starts_ms().max(campaign.created_ms);
        let history = (begun_ms < now_ms).then(|| shard.book().history_of(&spec.name, campaign.incarnation)).flatten();
        let (recent, recent_ms) = history.map_or((0.0, 0.0), |history| {
            let (history, _) = history.read();
            let in_plays = |micros: i64| plays(campaign, micros.max(0).cast_unsigned());
            let hours = history.periods(Dimension::Hour).map(|hour| (hour.number, in_plays(hour.tally.micros)));
            let hours: Vec<(u32, f64)> = hours.collect();
            let matters = |change: &&Change| !change.fields.iter().all(is_harmless);
            let edited_ms = history.changes.iter().rfind(matters).map_or(0, |change| change.at_ms);
            // A cut restarts the plan too. The log reaches back far enough if its first entry is from before the flight.
            let is_whole = history.changes.first().is_some_and(|first| first.at_ms <= begun_ms || first.revision <= 2);
            let mut before = before;
            if is_whole && edited_ms <= begun_ms {
                (from_ms, before) = (begun_ms, 0.0);
            }
            let time = from_ms.min(now_ms)..now_ms;
            let billed = billed - before;
            let planned = planned - before;
            let paused_ms = paused_ms(history.changes.iter(), time.clone(), &week);
            Observed { time, billed, awaited, planned, hours: &hours, edited_ms, paused_ms }.weighted(&week)
        });
        let cell = shard.cell(campaign.key);
        let status = cell.as_ref().filter(|cell| cell.state() == HolderState::Running).map(|cell| cell.status());
        let is_free = status.is_some_and(|status| {
            now_ms < status.at_ms + NO_TRAFFIC_MS
                && status.diagnosis.first().is_none()
                && status.diagnosis.funnel.candidates_per_ms().is_some()
        });
        Delivery {
            most: most_plays(campaign, shard, now_ms),
            billed,
            awaited,
            unreported,
            planned,
            recent,
            recent_ms,
            elapsed_ms: week.mass(from_ms, now_ms),
            left_ms: week.mass(now_ms.max(spec.start_ms), spec.end_ms),
            is_limited: !is_free,
            is_stopped: why_blocked(spec, &campaign.restrictions, &self.blocked).is_some(),
        }
    }
}

impl Diagnoses {
    /// The further plays that the traffic offers each of these campaigns, where the forecast knows them.
    ///
    /// Owners read the result. If there is a register, a campaign with a track that is not its owner's therefore gets no
    /// forecast, which would reveal the traffic of that track.
    pub(super) async fn offered_plays(
        &self,
        campaigns: &[Arc<proto::Campaign>],
        deadline: Instant,
    ) -> Vec<Option<Outlook>> {
        if campaigns.is_empty() {
            return Vec::new();
        }
        let specs: Vec<&proto::Spec> = campaigns.iter().flat_map(|campaign| &campaign.spec).collect();
        let ids: Vec<&str> = specs.iter().flat_map(|spec| &spec.tracks).map(String::as_str).collect();
        let Ok(lookup) = Box::pin(self.register.look_up_ids(&ids, part_of(deadline))).await else {
            return vec![None; campaigns.len()];
        };
        let mut offered = Box::pin(self.forecasts.outlooks(campaigns, deadline)).await;
        if !lookup.has_register {
            return offered;
        }
        for (spec, offered) in specs.into_iter().zip(&mut offered) {
            checkpoint().await;
            let owner = std::slice::from_ref(&spec.owner);
            let is_own = |id: &String| lookup.track(id).is_some_and(|track| is_visible(owner, track.borrowed()));
            offered.take_if(|_| !spec.tracks.iter().all(is_own));
        }
        offered
    }
}

/// What a campaign will have spent in all when it has this many plays.
pub(super) fn in_micros(campaign: &CampaignState, delivery: &Delivery, plays: f64) -> u64 {
    let more = (plays - delivery.billed).round().max(0.0) as u64;
    let more_micros = more.saturating_mul(campaign.spec.price_micros.max(1));
    campaign.ledger.settled_micros().saturating_add(more_micros).min(campaign.spec.budget_micros)
}

/// Whether it is the daily cap that keeps a campaign from getting more than these plays.
pub(super) fn is_at_cap(campaign: &CampaignState, delivery: &Delivery, at_end: Interval) -> bool {
    at_end.expected + 1.0 > delivery.most && delivery.most + 1.0 <= plays(campaign, campaign.spec.budget_micros)
}

/// Sets the projection of a checklist.
pub(super) fn add_projection(
    checklist: &mut v1::ExplainCampaignResponse,
    campaign: &CampaignState,
    delivery: Delivery,
    projected: Option<(Interval, Basis)>,
) {
    let in_micros = |plays: f64| in_micros(campaign, &delivery, plays);
    let is_at_cap = projected.is_some_and(|(at_end, _)| is_at_cap(campaign, &delivery, at_end));
    let awaited = projected.and(awaited_reports(&delivery));
    let basis = match projected.map(|(_, basis)| basis) {
        None if delivery.elapsed_ms > 0.0 => "It has run too briefly, and there is no forecast for its tracks.",
        None => "It has not started, and there is no forecast for its tracks.",
        Some(Basis::Stopped) => "It cannot deliver anything more as things stand.",
        Some(_) if is_at_cap => "Its daily cap allows no more.",
        Some(Basis::Pace) if awaited.is_some() => "It gets as many placements as its plan needs.",
        Some(Basis::Pace) => "It delivers as fast as it needs to.",
        Some(Basis::Forecast) => "This rests mainly on the forecast for its tracks.",
        Some(Basis::Delivery) => "This rests mainly on what it has delivered so far.",
    };
    let basis = match awaited {
        Some(awaited) => format!("{basis} {awaited}"),
        None => basis.to_owned(),
    };
    let mut projection = v1::Projection { basis, ..Default::default() };
    if let Some((Interval { low, expected, high }, _)) = projected {
        checklist.projected_micros = in_micros(expected);
        (projection.known, projection.low_micros, projection.high_micros) = (true, in_micros(low), in_micros(high));
    }
    checklist.projection = Some(projection);
}

/// A sentence about the missing reports, if they matter.
fn awaited_reports(delivery: &Delivery) -> Option<String> {
    let plays = f64::from(delivery.unreported.plays);
    if plays < (UNREPORTED_SHARE_MIN * delivery.most).max(1.0) {
        return None;
    }
    let plays = words::counted(plays.round() as u64, "play");
    Some(format!("It is waiting for the reports of about {plays}, which may never come."))
}

pub(super) fn to_wire(delivery: Delivery) -> RecentDelivery {
    RecentDelivery {
        most: delivery.most,
        billed: delivery.billed,
        awaited: delivery.awaited,
        unreported_plays: delivery.unreported.plays,
        unreported_share: delivery.unreported.share,
        planned: delivery.planned,
        recent: delivery.recent,
        recent_ms: delivery.recent_ms,
        elapsed_ms: delivery.elapsed_ms,
        left_ms: delivery.left_ms,
        is_limited: delivery.is_limited,
        is_stopped: delivery.is_stopped,
    }
}

pub(super) fn from_wire(delivery: RecentDelivery) -> Delivery {
    Delivery {
        most: delivery.most,
        billed: delivery.billed,
        awaited: delivery.awaited,
        unreported: Unreported { plays: delivery.unreported_plays, share: delivery.unreported_share },
        planned: delivery.planned,
        recent: delivery.recent,
        recent_ms: delivery.recent_ms,
        elapsed_ms: delivery.elapsed_ms,
        left_ms: delivery.left_ms,
        is_limited: delivery.is_limited,
        is_stopped: delivery.is_stopped,
    }
}
