//! Finds the campaigns that need attention.
//!
//! A read judges a campaign from its present state, so an edit shows at once. Each leader also goes through its campaigns
//! in the background. It remembers which ones are flagged, because a flag outlasts its threshold, and it projects those
//! that may fall short. The flags are not stored, so a new leader finds them again. Each round also adds up the
//! budgets, and what will stay unspent of them.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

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
        attention::{can_judge, is_short},
        projection::{Basis, Delivery},
    },
    forecast::{Interval, Outlook},
    goal::Goal,
    pacing::Settings,
};
use andante_cluster::ShardId;
use andante_files::value::percent;
use andante_rules::advice;
use parking_lot::{Mutex, RwLock};
use tokio::time::{Duration, Instant};

use super::{
    Campaigns, Diagnoses, ListFilter,
    cause::{describe, main_hindrance, whole},
    projection::{Progress, most_plays, plays},
    scan::{Scan, phase},
};
use crate::{Management, chores::Chore, reports::explanation::why_blocked, stalls::Stalls};

/// The pause between two looks at which shards this node leads.
const PAUSE: Duration = Duration::from_secs(2);
/// The time between two rounds grows with the cluster's campaigns, to 110 s for 100,000. After a booking, the first part
/// is left out.
const ROUND_EVERY: Duration = Duration::from_secs(10);
const ROUND_EVERY_PER_CAMPAIGN: Duration = Duration::from_millis(1);
/// A changed campaign is projected in the next round, and the others at this interval. Each time, all nodes are asked.
const PROJECT_EVERY_MS: u64 = 300_000;
/// A round projects campaigns up to these limits. The next round continues after them.
const PROJECTED_MAX: usize = 500;
const PROJECTED_TRACKS_MAX: usize = 20_000;
const FORECAST_WAIT: Duration = Duration::from_secs(10);
/// A running campaign that has delivered this share of its plan is not projected.
const ON_PLAN_SHARE: f64 = 0.98;

/// Why a campaign needs attention.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Trouble {
    Blocked(&'static str),
    Quarantined,
    /// It has delivered this share of its plan.
    Behind(f64),
    /// Its daily cap allows this share of its budget.
    LowCap(f64),
    /// This revision of it was projected to fall short, with this forecast of its plays in each millisecond.
    Short(u64, Option<Outlook>),
}

/// The flagged campaigns of the shards that this node leads, by their [`id`].
#[derive(Debug, Default)]
pub(super) struct Flags {
    troubles: RwLock<BTreeMap<(ShardId, u64, u32), Trouble>>,
    /// What all campaigns of these shards should deliver, as of the same round.
    pub(super) due: Mutex<DuePlays>,
}

/// Which campaigns the earlier rounds have projected.
#[derive(Debug, Default)]
struct Projected {
    /// When the latest round began.
    round_ms: u64,
    /// When the latest round began that also projected unchanged campaigns.
    all_ms: u64,
    /// The name after which that round had to stop. It is empty if the round got through.
    after: String,
}

fn id(shard: &Shard, campaign: &CampaignState) -> (ShardId, u64, u32) {
    (shard.id, campaign.key, campaign.incarnation)
}

impl Trouble {
    fn kind(self) -> AttentionKind {
        match self {
            Self::Blocked(_) | Self::Quarantined => AttentionKind::Blocked,
            Self::Behind(_) => AttentionKind::Behind,
            Self::LowCap(_) | Self::Short(..) => AttentionKind::FallsShort,
        }
    }
}

impl Flags {
    fn count(&self, kind: AttentionKind) -> usize {
        self.troubles.read().values().filter(|trouble| trouble.kind() == kind).count()
    }
}

/// Whether a campaign can need attention at all.
fn is_watched(campaign: &CampaignState, now_ms: u64) -> bool {
    matches!(phase(campaign, now_ms), CampaignPhase::Scheduled | CampaignPhase::Running)
        && campaign.spec.goal() != Goal::OptIn
}

fn has_run_enough(campaign: &CampaignState, is_urgent: bool, now_ms: u64) -> bool {
    let from_ms = Settings::from(campaign).plan_starts_ms();
    now_ms > from_ms && can_judge(now_ms - from_ms, campaign.spec.end_ms - from_ms, is_urgent)
}

/// Whether a campaign that is not flagged is worth a projection, because it lags or has hardly begun.
fn may_fall_short(campaign: &CampaignState, shard: &Shard, now_ms: u64) -> bool {
    is_watched(campaign, now_ms) && {
        let Progress { billed, awaited, planned, .. } = Progress::of(campaign, shard, now_ms);
        billed + awaited < ON_PLAN_SHARE * planned || !has_run_enough(campaign, false, now_ms)
    }
}

fn scaled(outlook: Outlook, factor: f64) -> Outlook {
    let Interval { low, expected, high } = outlook.plays;
    Outlook { plays: Interval { low: low * factor, expected: expected * factor, high: high * factor }, ..outlook }
}

/// The share of its budget that a campaign is projected to deliver, with the basis of that, if it falls short. The outer
/// result is `None` without a projection.
fn shortfall(
    campaign: &CampaignState,
    delivery: &Delivery,
    offered_per_ms: Option<Outlook>,
    was_short: bool,
) -> Option<Option<(f64, Basis)>> {
    let (at_end, basis) = delivery.project(offered_per_ms.map(|plays| scaled(plays, delivery.left_ms)))?;
    let budget = plays(campaign, campaign.spec.budget_micros);
    Some(
        is_short(at_end.expected.midpoint(at_end.high), budget, was_short).then_some((at_end.expected / budget, basis)),
    )
}

impl Campaigns {
    /// Why a campaign of the local replica needs attention. This reads neither its history nor the forecast.
    pub(super) fn trouble(&self, campaign: &CampaignState, shard: &Shard, now_ms: u64) -> Option<Trouble> {
        if !is_watched(campaign, now_ms) {
            return None;
        }
        if let Some(why) = why_blocked(&campaign.spec, &campaign.bars, &self.blocked) {
            return Some(Trouble::Blocked(why));
        }
        if shard.cell(campaign.key).is_some_and(|cell| cell.state() == HolderState::Quarantined) {
            return Some(Trouble::Quarantined);
        }
        let flag = self.flags.troubles.read().get(&id(shard, campaign)).copied();
        let Progress { billed, awaited, planned, before, .. } = Progress::of(campaign, shard, now_ms);
        let delivered = billed + awaited - before;
        let was_behind = matches!(flag, Some(Trouble::Behind(_)));
        if is_short(delivered, planned - before, was_behind)
            && has_run_enough(campaign, was_behind || delivered < 1.0, now_ms)
        {
            return Some(Trouble::Behind(billed / planned));
        }
        let most = most_plays(campaign, shard, now_ms);
        let budget = plays(campaign, campaign.spec.budget_micros);
        if is_short(most, budget, matches!(flag, Some(Trouble::LowCap(_)))) {
            return Some(Trouble::LowCap(most / budget));
        }
        flag.filter(|flag| matches!(flag, Trouble::Short(revision, _) if *revision == campaign.revision))
    }

    /// The money that a watched campaign is projected to leave unspent.
    fn unspent_micros(&self, campaign: &CampaignState, shard: &Shard, trouble: Option<Trouble>, now_ms: u64) -> u64 {
        if trouble.is_none() && !(has_run_enough(campaign, false, now_ms) && may_fall_short(campaign, shard, now_ms)) {
            return 0;
        }
        let delivery = self.delivery(campaign, shard, now_ms);
        let offered = match trouble {
            Some(Trouble::Short(_, offered)) => offered.map(|plays| scaled(plays, delivery.left_ms)),
            _ => None,
        };
        let expected = delivery.project(offered).map_or(delivery.most, |(at_end, _)| at_end.expected);
        let spec = &campaign.spec;
        spec.money(spec.budget_micros.saturating_sub((expected.round() as u64).saturating_mul(spec.price_micros)))
    }

    /// A campaign's trouble in words.
    pub(super) fn attention(&self, campaign: &CampaignState, shard: &Shard, now_ms: u64) -> Option<Attention> {
        let trouble = self.trouble(campaign, shard, now_ms)?;
        let whole = whole(campaign);
        let share = percent::<0>;
        let hindrance = main_hindrance(campaign, shard, now_ms).filter(|_| has_run_enough(campaign, true, now_ms));
        // Too little time has passed to find the main cause, so the obstacle that `explain` names stands in.
        let present = || shard.cell(campaign.key)?.status().diagnosis.first();
        let is_of_traffic = |reason: &LostReason| matches!(reason, LostReason::NoTraffic | LostReason::LittleTraffic);
        let hindrance = hindrance.or_else(|| present().filter(|reason| !is_of_traffic(reason)));
        let hindrance = hindrance.map(|reason| describe(reason, &campaign.spec));
        let cause = || hindrance.map_or_else(String::new, |(_, cause)| format!(" The main cause is {cause}."));
        let advice = match trouble {
            Trouble::Blocked(_) | Trouble::Quarantined => "",
            Trouble::LowCap(_) => advice::CAP_WAS_TOO_LOW,
            Trouble::Behind(_) | Trouble::Short(..) => hindrance
                .map_or(advice::WIDEN, |(condition, _)| advice::fitted(condition, (&*campaign.spec).into()).remedy),
        };
        let reason = match trouble {
            Trouble::Blocked(why) => format!("It cannot deliver, because {why}."),
            Trouble::Quarantined => "It has stopped after a failure. Pause and resume it to restart it.".to_owned(),
            Trouble::Behind(part) => format!("It has delivered {} of its plan so far.{}", share(part), cause()),
            Trouble::LowCap(part) => format!("Its daily cap allows only {} of its {whole}.", share(part)),
            Trouble::Short(_, offered) => {
                // The flag may be minutes old, so the figure comes from the present delivery, as in the checklist.
                let (part, _) = shortfall(campaign, &self.delivery(campaign, shard, now_ms), offered, true)??;
                let cause = Some(cause()).filter(|cause| !cause.is_empty()).unwrap_or_else(|| {
                    format!(" For a {whole} of that size, its tracks get too few chances to be promoted.")
                });
                format!("It is expected to deliver {} of its {whole}.{cause}", share(part))
            }
        };
        Some(Attention { kind: trouble.kind().into(), reason, advice: advice.to_owned() })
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
            campaigns.flags.troubles.write().retain(|(shard, ..), _| ids.contains(shard));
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
    /// Goes through the campaigns of these shards, and projects those for which that is due.
    async fn flag(&self, shards: Vec<&Shard>, projected: &mut Projected, stalls: &mut Stalls) {
        let filter = ListFilter::default();
        let now_ms = self.topology.clock.now_ms();
        let is_due = !projected.after.is_empty() || now_ms.abs_diff(projected.all_ms) >= PROJECT_EVERY_MS;
        let mut scan = Scan::new(shards, &filter, "");
        let mut flags = BTreeMap::new();
        let mut doubtful = Vec::new();
        let mut tracks = 0;
        let mut is_cut = false;
        let mut booked_micros = 0i64;
        let mut unspent_micros = 0i64;
        let mut due = DuePlays::default();
        while let Some(campaign) = scan.next(now_ms).await {
            let Some(shard) = self.topology.shards.get(self.topology.host.shard_of(campaign.key)) else { continue };
            stalls.consider(&campaign, now_ms);
            self.campaigns.add_due_plays(&mut due, &campaign, shard, now_ms);
            let mut trouble = self.campaigns.trouble(&campaign, shard, now_ms);
            if let Some(Trouble::Short(_, offered)) = trouble
                && shortfall(&campaign, &self.campaigns.delivery(&campaign, shard, now_ms), offered, true) == Some(None)
            {
                trouble = None;
            }
            flags.extend(trouble.map(|trouble| (id(shard, &campaign), trouble)));
            if is_watched(&campaign, now_ms) {
                booked_micros = booked_micros.saturating_add_unsigned(campaign.spec.money(campaign.spec.budget_micros));
                let unspent = self.campaigns.unspent_micros(&campaign, shard, trouble, now_ms);
                unspent_micros = unspent_micros.saturating_add_unsigned(unspent);
            }
            let is_next =
                if is_due { campaign.spec.name > projected.after } else { campaign.updated_ms >= projected.round_ms };
            let is_doubtful = is_next
                && match trouble {
                    Some(trouble) => matches!(trouble, Trouble::Short(..)),
                    None => may_fall_short(&campaign, shard, now_ms),
                };
            is_cut |= is_doubtful && (doubtful.len() >= PROJECTED_MAX || tracks >= PROJECTED_TRACKS_MAX);
            if is_doubtful && !is_cut {
                tracks += campaign.spec.tracks.len();
                doubtful.push((campaign, shard));
            }
        }
        stalls.examine(&self.topology).await;
        *self.campaigns.flags.due.lock() = due;
        self.topology.metrics.booked.set(booked_micros);
        self.topology.metrics.projected_unspent.set(unspent_micros);
        projected.round_ms = now_ms;
        if is_due {
            let last = doubtful.last().filter(|_| is_cut);
            projected.after = last.map(|(campaign, _)| campaign.spec.name.clone()).unwrap_or_default();
            projected.all_ms = now_ms;
        }
        let records: Vec<_> = doubtful.iter().map(|(campaign, _)| Arc::new(campaign.to_proto())).collect();
        let offered = self.offered_plays(&records, Instant::now() + FORECAST_WAIT).await;
        for ((campaign, shard), offered) in doubtful.into_iter().zip(offered) {
            checkpoint().await;
            let delivery = self.campaigns.delivery(&campaign, shard, now_ms);
            let offered = offered.map(|plays| scaled(plays, 1.0 / delivery.left_ms.max(1.0)));
            let was_short = flags.contains_key(&id(shard, &campaign));
            // Without a projection, as while a node does not answer, the flag stays as it is.
            let Some(shortfall) = shortfall(&campaign, &delivery, offered, was_short) else { continue };
            flags.remove(&id(shard, &campaign));
            let is_credible = |basis| was_short || basis == Basis::Forecast || has_run_enough(&campaign, false, now_ms);
            if shortfall.is_some_and(|(_, basis)| is_credible(basis)) {
                flags.insert(id(shard, &campaign), Trouble::Short(campaign.revision, offered));
            }
        }
        *self.campaigns.flags.troubles.write() = flags;
    }
}
