//! Judges each campaign by its projection, and finds the campaigns that need attention.
//!
//! A campaign's leader keeps one judgement of it. Lists, metrics, the explanation and the checklist all read that judgement,
//! so they cannot disagree. A round in the background renews it, and so does each request for the checklist. Judgements are
//! not stored, so a new leader makes them again. Each round also adds up the budgets, and what will stay unspent of them.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
};

use andante_actor::{
    cell::HolderState,
    shard::{Role, Shard},
};
use andante_api::v1::{Attention, AttentionKind, CampaignPhase, Remark};
use andante_base::{
    records::DuePlays,
    work::{Job, checkpoint},
};
use andante_campaign::{
    book::CampaignState,
    explain::{
        LostReason,
        attention::{RECOVERED_FROM, SHORT_BELOW, falls_short, is_far_behind},
        projection::{Basis, Delivery},
    },
    forecast::{Interval, Outlook},
    goal::Goal,
};
use andante_cluster::ShardId;
use andante_formats::value::percent;
use andante_rules::advice;
use parking_lot::{Mutex, RwLock};
use tokio::time::{Duration, Instant};

use super::{
    Campaigns, Diagnoses, ListFilter,
    cause::{Lag, has_run_enough, whole},
    projection::{Progress, in_micros, is_at_cap, most_plays, plays},
    scan::{Scan, phase},
};
use crate::{Management, chores::Chore, reports::explanation::why_blocked, stalls::Stalls};

/// The pause between two looks at which shards this node leads.
const PAUSE: Duration = Duration::from_secs(2);
/// The time between two rounds grows with the cluster's campaigns, to 110 s for 100,000. After a booking, the first part
/// is left out.
const ROUND_EVERY: Duration = Duration::from_secs(10);
const ROUND_EVERY_PER_CAMPAIGN: Duration = Duration::from_millis(1);
/// A changed campaign is forecast in the next round, and the others at this interval. Each time, all nodes are asked.
const FORECAST_EVERY_MS: u64 = 300_000;
/// A checklist gets a new forecast if the latest one is older than this.
const FORECAST_FRESH_MS: u64 = 5_000;
/// A round forecasts campaigns up to these limits. The next round continues after them.
const FORECAST_MAX: usize = 500;
const FORECAST_TRACKS_MAX: usize = 20_000;
const FORECAST_WAIT: Duration = Duration::from_secs(10);
/// A campaign that has delivered this share of its plan, and is not flagged, keeps its judgement until its next forecast.
const ON_PLAN_SHARE: f64 = 0.98;
/// The explanation of a campaign that nothing blocks now, but that has lost too much.
const TOO_LATE: &str = "nothing blocks the campaign now, but it is not expected to catch up with its plan";

/// Why a campaign needs attention.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Finding {
    Blocked(&'static str),
    Quarantined,
    /// It has no projection, and has delivered this share of its plan.
    Behind(f64),
    /// Its daily cap allows this share of its budget.
    LowCap(f64),
    /// It is projected to deliver this share of its budget.
    Short {
        share: f64,
        is_far_behind: bool,
    },
}

/// Where the latest judgement sees a campaign end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Course {
    Unknown,
    Delivers,
    FallsShort,
}

/// The leader's latest judgement of one revision of a campaign.
#[derive(Debug, Clone, Copy)]
struct Judgement {
    revision: u64,
    /// The latest forecast of its plays in each millisecond, and when that was made.
    offered_per_ms: Option<Outlook>,
    forecast_ms: u64,
    /// The projected spend, if it is known.
    projected_micros: Option<u64>,
    /// What follows from that projection.
    finding: Option<Finding>,
}

/// The judgements of the campaigns in the shards that this node leads, by their [`id`].
#[derive(Debug, Default)]
pub(super) struct Flags {
    judgements: RwLock<BTreeMap<(ShardId, u64, u32), Judgement>>,
    /// The shard and the kind of finding of each campaign that the latest round has flagged.
    flagged: Mutex<Vec<(ShardId, AttentionKind)>>,
    /// What all campaigns of these shards should deliver, as of the same round.
    pub(super) due: Mutex<DuePlays>,
}

/// Which campaigns the earlier rounds have forecast.
#[derive(Debug, Default)]
struct Projected {
    /// When the latest round began.
    round_ms: u64,
    /// When the latest round began that forecast the last of the unchanged campaigns.
    all_ms: u64,
    /// The name after which the next round goes on with those campaigns. It is empty once all are forecast.
    after: String,
}

fn id(shard: &Shard, campaign: &CampaignState) -> (ShardId, u64, u32) {
    (shard.id, campaign.key, campaign.incarnation)
}

impl Finding {
    fn kind(self) -> AttentionKind {
        match self {
            Self::Blocked(_) | Self::Quarantined => AttentionKind::Blocked,
            Self::Behind(_) | Self::Short { is_far_behind: true, .. } => AttentionKind::Behind,
            Self::LowCap(_) | Self::Short { .. } => AttentionKind::FallsShort,
        }
    }
}

impl Course {
    /// Replaces an actor's explanation that contradicts the projection. The actor knows only the last minutes.
    pub(super) fn reconcile(self, explanation: Cow<'static, str>) -> Cow<'static, str> {
        use LostReason::*;
        let shortages = [
            RelevanceFloor,
            ListenerCost,
            Organic,
            BoostCap,
            FrequencyCap,
            ListenerLimit,
            SharedTrack,
            PromotedShare,
            NotClaimed,
            LittleTraffic,
        ];
        match self {
            Self::Delivers if shortages.map(LostReason::text).contains(&&*explanation) => CatchingUp.text().into(),
            Self::FallsShort if explanation == CatchingUp.text() => TOO_LATE.into(),
            _ => explanation,
        }
    }
}

impl Flags {
    fn count(&self, kind: AttentionKind) -> usize {
        self.flagged.lock().iter().filter(|(_, flagged)| *flagged == kind).count()
    }

    /// The judgement of a campaign's present revision.
    fn of(&self, campaign: &CampaignState, shard: &Shard) -> Option<Judgement> {
        let judgement = *self.judgements.read().get(&id(shard, campaign))?;
        (judgement.revision == campaign.revision).then_some(judgement)
    }
}

/// Whether a campaign can need attention at all.
pub(super) fn is_watched(campaign: &CampaignState, now_ms: u64) -> bool {
    matches!(phase(campaign, now_ms), CampaignPhase::Scheduled | CampaignPhase::Running)
        && campaign.spec.goal() != Goal::OptIn
}

/// The share of its plan that a campaign has delivered, if it is far behind. Awaited plays count as delivered.
fn share_if_far_behind(campaign: &CampaignState, shard: &Shard, now_ms: u64) -> Option<f64> {
    let Progress { billed, awaited, planned, before, .. } = Progress::of(campaign, shard, now_ms);
    let delivered = billed + awaited - before;
    if is_far_behind(delivered, planned - before) && has_run_enough(campaign, delivered < 1.0, now_ms) {
        return Some((billed + awaited) / planned);
    }
    None
}

/// The end of a sentence about the share that a flagged campaign delivers. It explains a figure that seems too high for a
/// flag.
fn short_share(share: f64, whole: &str) -> String {
    let figure = percent::<0>(share);
    let short = percent::<0>(SHORT_BELOW);
    let recovered = percent::<0>(RECOVERED_FROM);
    let is_rounded_up = figure == recovered || figure == short && share < SHORT_BELOW;
    let under = if is_rounded_up { "just under " } else { "" };
    let mut words = format!("{under}{figure} of its {whole}.");
    if share >= SHORT_BELOW {
        words += &format!(" It was below {short} earlier, and needs attention until it reaches {recovered}.");
    }
    words
}

fn scaled(outlook: Outlook, factor: f64) -> Outlook {
    let Interval { low, expected, high } = outlook.plays;
    Outlook { plays: Interval { low: low * factor, expected: expected * factor, high: high * factor }, ..outlook }
}

impl Campaigns {
    /// Projects a watched campaign from its present delivery, and keeps the judgement. Without a new forecast of the plays
    /// that are `offered`, the latest one stands in.
    pub(super) fn judge(
        &self,
        campaign: &CampaignState,
        shard: &Shard,
        offered: Option<Outlook>,
        now_ms: u64,
    ) -> (Delivery, Option<(Interval, Basis)>) {
        let delivery = self.delivery(campaign, shard, now_ms);
        let earlier = self.flags.of(campaign, shard);
        let mut judgement = Judgement {
            revision: campaign.revision,
            offered_per_ms: earlier.and_then(|earlier| earlier.offered_per_ms),
            forecast_ms: earlier.map_or(0, |earlier| earlier.forecast_ms),
            projected_micros: None,
            finding: None,
        };
        // The forecast of a stopped campaign would be wrong as soon as the block is lifted.
        if let Some(offered) = offered
            && !delivery.is_stopped
        {
            judgement.offered_per_ms = Some(scaled(offered, 1.0 / delivery.left_ms.max(1.0)));
            judgement.forecast_ms = now_ms;
        }
        let projected = delivery.project(judgement.offered_per_ms.map(|offered| scaled(offered, delivery.left_ms)));
        if let Some((at_end, _)) = projected
            && !delivery.is_stopped
        {
            let budget_micros = campaign.spec.budget_micros;
            let projected_micros = in_micros(campaign, &delivery, at_end.expected);
            let was_flagged = earlier.is_some_and(|earlier| earlier.finding.is_some());
            if falls_short(plays(campaign, projected_micros), plays(campaign, budget_micros), was_flagged) {
                let share = projected_micros as f64 / budget_micros as f64;
                judgement.finding = Some(if is_at_cap(campaign, &delivery, at_end) {
                    Finding::LowCap(share)
                } else {
                    Finding::Short { share, is_far_behind: share_if_far_behind(campaign, shard, now_ms).is_some() }
                });
            }
            judgement.projected_micros = Some(projected_micros);
        }
        if shard.role() == Role::Leading {
            self.flags.judgements.write().insert(id(shard, campaign), judgement);
        }
        (delivery, projected)
    }

    /// Whether a campaign's checklist is worth a new forecast.
    pub(super) fn needs_forecast(&self, campaign: &CampaignState, shard: &Shard, now_ms: u64) -> bool {
        let forecast_ms = self.flags.of(campaign, shard).map_or(0, |judgement| judgement.forecast_ms);
        is_watched(campaign, now_ms)
            && why_blocked(&campaign.spec, &campaign.restrictions, &self.blocked).is_none()
            && now_ms.abs_diff(forecast_ms) > FORECAST_FRESH_MS
    }

    /// Where a campaign of the local replica will end.
    pub(super) fn course(&self, campaign: &CampaignState, shard: &Shard) -> Course {
        match self.flags.of(campaign, shard) {
            Some(Judgement { finding: Some(_), .. }) => Course::FallsShort,
            Some(Judgement { projected_micros: Some(_), .. }) => Course::Delivers,
            _ => Course::Unknown,
        }
    }

    /// Why a campaign of the local replica needs attention. This reads neither its history nor the forecast.
    pub(super) fn finding(&self, campaign: &CampaignState, shard: &Shard, now_ms: u64) -> Option<Finding> {
        if !is_watched(campaign, now_ms) {
            return None;
        }
        if let Some(why) = why_blocked(&campaign.spec, &campaign.restrictions, &self.blocked) {
            return Some(Finding::Blocked(why));
        }
        if shard.cell(campaign.key).is_some_and(|cell| cell.state() == HolderState::Quarantined) {
            return Some(Finding::Quarantined);
        }
        if let Some(Judgement { projected_micros: Some(_), finding, .. }) = self.flags.of(campaign, shard) {
            return finding;
        }
        // Without a projection, only the plan and the daily cap can tell.
        if let Some(share) = share_if_far_behind(campaign, shard, now_ms) {
            return Some(Finding::Behind(share));
        }
        let most = most_plays(campaign, shard, now_ms);
        let budget = plays(campaign, campaign.spec.budget_micros);
        falls_short(most, budget, false).then_some(Finding::LowCap(most / budget))
    }

    /// The money that a watched campaign is projected to leave unspent.
    fn unspent_micros(&self, campaign: &CampaignState, shard: &Shard, finding: Option<Finding>) -> u64 {
        let spec = &campaign.spec;
        let projected_micros = self.flags.of(campaign, shard).and_then(|judgement| judgement.projected_micros);
        let spent_micros = match finding {
            Some(Finding::Blocked(_)) => campaign.ledger.settled_micros(),
            Some(Finding::LowCap(share)) => (share * spec.budget_micros as f64).round() as u64,
            _ => projected_micros.unwrap_or(spec.budget_micros),
        };
        spec.money(spec.budget_micros.saturating_sub(spent_micros))
    }

    /// A campaign's finding in words.
    pub(super) fn attention(&self, campaign: &CampaignState, shard: &Shard, now_ms: u64) -> Option<Attention> {
        let finding = self.finding(campaign, shard, now_ms)?;
        let whole = whole(campaign);
        let with_cause = |statement: String, lag: Lag| {
            let offered_per_ms = self.flags.of(campaign, shard).and_then(|judgement| judgement.offered_per_ms);
            let cause = self.cause(campaign, shard, lag, offered_per_ms, now_ms);
            (format!("{statement} {}", cause.sentences("is")), cause.remedy)
        };
        let (reason, advice) = match finding {
            Finding::Blocked(why) => (format!("It cannot deliver, because {why}."), self.remedy_for_block(campaign)),
            Finding::Quarantined => ("It has stopped after a failure. Pause and resume it to restart it.".into(), ""),
            Finding::LowCap(share) => {
                (format!("Its daily cap allows only {}", short_share(share, whole)), advice::CAP_WAS_TOO_LOW)
            }
            Finding::Behind(share) => {
                with_cause(format!("It has delivered {} of its plan so far.", percent::<0>(share)), Lag::SoFar(share))
            }
            Finding::Short { share, .. } => {
                with_cause(format!("It is expected to deliver {}", short_share(share, whole)), Lag::AtEnd(share))
            }
        };
        Some(Attention { kind: finding.kind().into(), reason, advice: advice.to_owned() })
    }
}

/// Keeps the flags and their metric up to date, and looks for reports that have stopped.
pub(crate) struct Flagger {
    diagnoses: Arc<Diagnoses>,
    led: Vec<ShardId>,
    projected: Projected,
    /// The end of the latest round, and the cluster's campaigns at its beginning.
    latest: Option<(Instant, usize)>,
    stalls: Stalls,
}

impl Chore for Flagger {
    const NAME: &str = "attention";
    const WHAT: &str = "flagging campaigns";
    const PAUSE: Duration = PAUSE;

    fn new(management: Arc<Management>) -> Self {
        let diagnoses = management.diagnoses.clone();
        diagnoses.topology.metrics.set_attention(|kind| diagnoses.campaigns.flags.count(kind));
        Self { diagnoses, led: Vec::new(), projected: Projected::default(), latest: None, stalls: Stalls::default() }
    }

    async fn round(&mut self, job: &Arc<Job>) -> Result<(), String> {
        let Diagnoses { topology, campaigns, .. } = &*self.diagnoses;
        let metrics = &topology.metrics;
        let shards: Vec<&Shard> =
            topology.shards.iter().map(|shard| &**shard).filter(|it| it.role() == Role::Leading).collect();
        let ids: Vec<ShardId> = shards.iter().map(|shard| shard.id).collect();
        if ids != self.led {
            campaigns.flags.judgements.write().retain(|(shard, ..), _| ids.contains(shard));
            campaigns.flags.flagged.lock().retain(|(shard, _)| ids.contains(shard));
            metrics.set_attention(|kind| campaigns.flags.count(kind));
            *campaigns.flags.due.lock() = DuePlays::default();
            metrics.booked.set(0);
            metrics.projected_unspent.set(0);
            self.led = ids;
            self.latest = None;
            self.projected = Projected::default();
            self.stalls.change_shards();
        }
        let count = topology.catalog.campaigns();
        let is_due = self.latest.is_none_or(|(ended, before)| {
            let rest = if count > before { Duration::ZERO } else { ROUND_EVERY };
            ended.elapsed() >= rest + ROUND_EVERY_PER_CAMPAIGN * u32::try_from(before).unwrap_or(u32::MAX)
        });
        if is_due && !shards.is_empty() {
            job.run(pin!(self.diagnoses.flag(shards, &mut self.projected, &mut self.stalls))).await;
            metrics.set_attention(|kind| campaigns.flags.count(kind));
            self.latest = Some((Instant::now(), count));
        }
        Ok(())
    }

    fn finding(&self) -> Option<Remark> {
        self.stalls.finding.clone()
    }
}

impl Diagnoses {
    /// Judges watched campaigns with a new forecast.
    pub(super) async fn judge_with_forecast(&self, campaigns: &[(Arc<CampaignState>, &Shard)], deadline: Instant) {
        let records: Vec<_> = campaigns.iter().map(|(campaign, _)| Arc::new(campaign.to_proto())).collect();
        let offered = self.offered_plays(&records, deadline).await;
        for ((campaign, shard), offered) in campaigns.iter().zip(offered) {
            checkpoint().await;
            // An edit during the forecast may already have a judgement of its own.
            let revision = shard.book().stored(campaign.key).map(|stored| stored.state().revision);
            if revision == Some(campaign.revision) {
                self.campaigns.judge(campaign, shard, offered, self.topology.clock.now_ms());
            }
        }
    }

    /// Goes through the campaigns of these shards, and renews the judgements for which that is due.
    async fn flag(&self, shards: Vec<&Shard>, projected: &mut Projected, stalls: &mut Stalls) {
        let campaigns = &*self.campaigns;
        let filter = ListFilter::default();
        let now_ms = self.topology.clock.now_ms();
        let are_all_due = !projected.after.is_empty() || now_ms.abs_diff(projected.all_ms) >= FORECAST_EVERY_MS;
        let mut scan = Scan::new(shards, &filter, "");
        let mut sums = Sums::default();
        let mut to_forecast = Vec::new();
        let mut tracks = 0;
        let mut is_cut = false;
        let mut due = DuePlays::default();
        while let Some(campaign) = scan.next(now_ms).await {
            let Some(shard) = self.topology.shards.get(self.topology.host.shard_of(campaign.key)) else { continue };
            stalls.consider(&campaign, now_ms);
            campaigns.add_due_plays(&mut due, &campaign, shard, now_ms);
            if !is_watched(&campaign, now_ms) {
                continue;
            }
            let is_in_turn = are_all_due && campaign.spec.name > projected.after;
            if is_in_turn || campaign.updated_ms >= projected.round_ms {
                if to_forecast.len() < FORECAST_MAX && tracks < FORECAST_TRACKS_MAX {
                    if is_in_turn {
                        projected.after.clone_from(&campaign.spec.name);
                    }
                    tracks += campaign.spec.tracks.len();
                    to_forecast.push((campaign, &**shard));
                    continue;
                }
                is_cut |= is_in_turn;
            }
            let Progress { billed, awaited, planned, .. } = Progress::of(&campaign, shard, now_ms);
            if billed + awaited < ON_PLAN_SHARE * planned || campaigns.course(&campaign, shard) == Course::FallsShort {
                campaigns.judge(&campaign, shard, None, self.topology.clock.now_ms());
            }
            sums.add(campaigns, &campaign, shard, now_ms);
        }
        stalls.examine(&self.topology).await;
        *campaigns.flags.due.lock() = due;
        projected.round_ms = now_ms;
        if are_all_due && !is_cut {
            projected.after.clear();
            projected.all_ms = now_ms;
        }
        self.judge_with_forecast(&to_forecast, Instant::now() + FORECAST_WAIT).await;
        for (campaign, shard) in &to_forecast {
            sums.add(campaigns, campaign, shard, now_ms);
        }
        self.topology.metrics.booked.set(sums.booked_micros);
        self.topology.metrics.projected_unspent.set(sums.unspent_micros);
        *campaigns.flags.flagged.lock() = sums.flagged;
        // A checklist may have judged a campaign that was booked during this round.
        campaigns.flags.judgements.write().retain(|id, kept| sums.watched.contains(id) || kept.forecast_ms >= now_ms);
    }
}

/// What one round has found of the watched campaigns.
#[derive(Default)]
struct Sums {
    watched: BTreeSet<(ShardId, u64, u32)>,
    flagged: Vec<(ShardId, AttentionKind)>,
    booked_micros: i64,
    unspent_micros: i64,
}

impl Sums {
    fn add(&mut self, campaigns: &Campaigns, campaign: &CampaignState, shard: &Shard, now_ms: u64) {
        let finding = campaigns.finding(campaign, shard, now_ms);
        self.watched.insert(id(shard, campaign));
        if let Some(finding) = finding {
            self.flagged.push((shard.id, finding.kind()));
        }
        let booked_micros = campaign.spec.money(campaign.spec.budget_micros);
        self.booked_micros = self.booked_micros.saturating_add_unsigned(booked_micros);
        let unspent_micros = campaigns.unspent_micros(campaign, shard, finding);
        self.unspent_micros = self.unspent_micros.saturating_add_unsigned(unspent_micros);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_figure_contradicts_the_rule_for_a_flag() {
        let rule = " It was below 90 % earlier, and needs attention until it reaches 95 %.";
        for (share, figure, rule) in [
            (0.6, "60 %", ""),
            (0.897, "just under 90 %", ""),
            (0.9, "90 %", rule),
            (0.92, "92 %", rule),
            (0.947, "just under 95 %", rule),
        ] {
            assert_eq!(short_share(share, "budget"), format!("{figure} of its budget.{rule}"));
        }
    }
}
