//! Why a campaign lags or has fallen short, in words for its owner. They name no field and no command.

use andante_actor::{
    cell::{OffTarget, track_key},
    shard::Shard,
};
use andante_api::v1::{self, CampaignPhase, DeliveryCondition as Condition};
use andante_base::{
    blocked::{Paused, is_confidential},
    owners::DEFAULTS,
};
use andante_campaign::{
    book::CampaignState,
    explain::{Hindrances, LostReason, Pace, attention::can_judge},
    forecast::{Limit, Outlook},
    goal::Goal,
    pacing::Settings,
    proto::{Spec, State},
};
use andante_formats::value::percent;
use andante_rules::{
    advice::{self, Restrictions},
    terms,
};

use super::{
    Campaigns, Diagnoses,
    projection::{most_plays, paused_ms, plays},
    scan::phase,
};
use crate::reports::explanation::why_blocked;

/// A loss is the main cause if it explains this share of the missing plays.
const EXPLAINED_SHARE: f64 = 0.5;
/// An opt-in may take this share of a campaign's plays before the actor or the forecast names it.
const UNNOTICED_OPT_IN_SHARE: f64 = 0.5;
const OWN_OPT_IN: &str = "A campaign never pays for plays that its owner's opt-in gives the same tracks.";
/// A lifted block leaves no record, and the actor cannot tell it from a time without requests.
const SILENCE: &str = "the time in which its tracks were blocked or did not come up";

/// How much a campaign delivers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lag {
    /// It has delivered this share of its plan so far.
    SoFar(f64),
    /// It ends with this share of its budget.
    AtEnd(f64),
}

impl Lag {
    /// Whether the loss of this share of a campaign's opportunities is enough to be the main cause.
    fn is_explained_by(self, lost_share: f64) -> bool {
        match self {
            // Nothing is known of its rate, so it might have kept to its plan.
            Self::SoFar(share) => lost_share >= EXPLAINED_SHARE * (1.0 - share),
            // It would have delivered from the lost opportunities as it does from the rest.
            Self::AtEnd(share) => {
                share * lost_share / (1.0 - lost_share).max(f64::MIN_POSITIVE) >= EXPLAINED_SHARE * (1.0 - share)
            }
        }
    }

    /// The end of the time that the share is about.
    fn until_ms(self, spec: &Spec, now_ms: u64) -> u64 {
        match self {
            Self::SoFar(_) => now_ms,
            Self::AtEnd(_) => spec.end_ms,
        }
    }
}

/// Why a campaign lags, and what its owner can do.
pub(super) struct Cause {
    condition: Condition,
    /// A noun phrase.
    phrase: String,
    /// A further sentence.
    note: Option<&'static str>,
    pub(super) remedy: &'static str,
}

impl Cause {
    fn new(condition: Condition, phrase: &str, remedy: &'static str) -> Self {
        Self { condition, phrase: phrase.to_owned(), note: None, remedy }
    }

    fn of_opt_in() -> Self {
        let cause = Self::new(Condition::WithinReach, "that its tracks are opted in", advice::OWN_OPT_IN);
        Self { note: Some(OWN_OPT_IN), ..cause }
    }

    fn probably(self) -> Self {
        Self { phrase: format!("probably {}", self.phrase), ..self }
    }

    /// The `verb` is "is" or "was".
    pub(super) fn sentences(&self, verb: &str) -> String {
        match self.note {
            Some(note) => format!("The main cause {verb} {}. {note}", self.phrase),
            None => format!("The main cause {verb} {}.", self.phrase),
        }
    }
}

/// The time without promotion that is the main cause of a lag, as a noun phrase.
fn lost_time(campaign: &CampaignState, shard: &Shard, lag: Lag, now_ms: u64) -> Option<&'static str> {
    let spec = &campaign.spec;
    let week = shard.week(&spec.markets);
    let history = shard.book().history_of(&spec.name, campaign.incarnation);
    let paused_ms = history.map_or(0.0, |history| {
        let (history, _) = history.read();
        paused_ms(history.changes.iter(), spec.start_ms..now_ms, &week)
    });
    let late_ms = week.mass(spec.start_ms, campaign.created_ms);
    let lost_share = (paused_ms + late_ms) / week.mass(spec.start_ms, lag.until_ms(spec, now_ms)).max(1.0);
    if !lag.is_explained_by(lost_share) {
        return None;
    }
    Some(if paused_ms > late_ms { "the time in which it was paused" } else { "that it was booked after its first day" })
}

/// The condition and the noun phrase for a limit of the forecast, unless that limit is only the amount of traffic.
fn describe_limit(limit: Limit, spec: &Spec) -> Option<(Condition, &'static str)> {
    let reason = match limit {
        Limit::Markets => return Some((Condition::Markets, "that its tracks come up in other markets")),
        Limit::Surfaces => return Some((Condition::Surfaces, "that its tracks come up on other surfaces")),
        Limit::Blocked => return Some((Condition::TracksAllowed, "that its best tracks may not be promoted")),
        Limit::BoostCap => LostReason::BoostCap,
        Limit::RelevanceFloor => LostReason::RelevanceFloor,
        Limit::FrequencyCap => LostReason::FrequencyCap,
        Limit::ListenerCost => LostReason::ListenerCost,
        Limit::OwnOptIn => LostReason::Organic,
        Limit::Budget
        | Limit::TooLittleTraffic
        | Limit::Traffic
        | Limit::DailyCap
        | Limit::Rivals
        | Limit::NotRunning => return None,
    };
    Some(describe(reason, spec))
}

impl Campaigns {
    /// The main cause of the lag of a scheduled or running campaign. `offered_per_ms` is its latest forecast.
    pub(super) fn cause(
        &self,
        campaign: &CampaignState,
        shard: &Shard,
        lag: Lag,
        offered_per_ms: Option<Outlook>,
        now_ms: u64,
    ) -> Cause {
        let spec = &campaign.spec;
        if let Some(cause) = lost_time(campaign, shard, lag, now_ms) {
            return Cause::new(Condition::Active, cause, advice::LOST_TIME);
        }
        let budget = plays(campaign, spec.budget_micros).floor();
        let capped_share = most_plays(campaign, shard, now_ms) / budget;
        if let Lag::AtEnd(share) = lag
            && 1.0 - capped_share >= EXPLAINED_SHARE * (1.0 - share)
        {
            return Cause::new(Condition::DailyCap, "its daily cap", advice::CAP_WAS_TOO_LOW);
        }
        let cell = shard.cell(campaign.key);
        let mut hindrance = None;
        if has_run_enough(campaign, true, now_ms) {
            hindrance = main_hindrance(campaign, shard, now_ms);
        }
        if hindrance.is_none() {
            // Too little time has passed to find the main cause, so the present obstacle stands in.
            hindrance = cell.as_ref().and_then(|cell| cell.status().diagnosis.first());
        }
        let limit = offered_per_ms.map(|offered| offered.limit);
        if (limit == Some(Limit::OwnOptIn) || hindrance == Some(LostReason::Organic)) && self.has_opted_in_tracks(spec)
        {
            return Cause::of_opt_in();
        }
        // The actor sees only the requests that match the campaign. If they are too few, the forecast may know why.
        let limit = match (limit, cell.and_then(|cell| cell.off_target(now_ms))) {
            (None, Some(OffTarget::Market(_))) if hindrance != Some(LostReason::LittleTraffic) => Limit::Markets,
            (None, Some(OffTarget::Surface)) if hindrance != Some(LostReason::LittleTraffic) => Limit::Surfaces,
            (limit, _) => limit.unwrap_or(Limit::Traffic),
        };
        let (condition, cause) = match hindrance {
            Some(reason) if !matches!(reason, LostReason::NoTraffic | LostReason::LittleTraffic) => {
                describe(reason, spec)
            }
            // A campaign with sparse traffic spends most of its time without a candidate, but its tracks are the right ones.
            Some(reason) if campaign.counters.billed == 0 => {
                describe_limit(limit, spec).unwrap_or(describe(reason, spec))
            }
            _ => describe_limit(limit, spec).unwrap_or(describe(LostReason::LittleTraffic, spec)),
        };
        if let Some(cause) = self.behind_shortage(campaign, shard, lag, condition, now_ms) {
            return cause;
        }
        // If the usual traffic would have been enough, the silence was not just a gap between sparse requests.
        if let Some(offered) = offered_per_ms
            && let Lag::AtEnd(share) = lag
            && hindrance == Some(LostReason::NoTraffic)
            && is_shortage(condition)
        {
            let usual_plays = offered.plays.expected * shard.week(&spec.markets).mass(spec.start_ms, spec.end_ms);
            if usual_plays / budget - share >= EXPLAINED_SHARE * (1.0 - share) {
                return Cause::new(Condition::TracksRequested, SILENCE, advice::LOST_TIME).probably();
            }
        }
        self.with_doubts(campaign, shard, condition, cause)
    }

    /// The main cause of the lag of a campaign that is over, and that this reason has hindered longest.
    fn past_cause(
        &self,
        campaign: &CampaignState,
        shard: &Shard,
        lag: Lag,
        reason: LostReason,
        stopped_ms: u64,
    ) -> Cause {
        let spec = &campaign.spec;
        if reason == LostReason::Organic && self.has_opted_in_tracks(spec) {
            return Cause::of_opt_in();
        }
        let (condition, phrase) = describe(reason, spec);
        if let Some(cause) = self.behind_shortage(campaign, shard, lag, condition, stopped_ms) {
            return cause;
        }
        if reason == LostReason::NoTraffic {
            return Cause::new(condition, SILENCE, advice::SILENCE);
        }
        self.with_doubts(campaign, shard, condition, phrase)
    }

    /// The block or the opt-in that explains why a campaign fails this condition. Neither shows in the actor's counts as
    /// more than a shortage of candidates. All tracks are assumed to have the same traffic, so the cause is only probable.
    fn behind_shortage(
        &self,
        campaign: &CampaignState,
        shard: &Shard,
        lag: Lag,
        condition: Condition,
        now_ms: u64,
    ) -> Option<Cause> {
        let spec = &campaign.spec;
        if condition == Condition::TracksAllowed {
            return self.first_block(spec).map(|block| of_block(&block));
        }
        if !is_shortage(condition) {
            return None;
        }
        let share_of = |tracks: usize| tracks as f64 / spec.tracks.len() as f64;
        if let Some(block) = self.first_block(spec) {
            let for_all = self.blocked.hashes();
            let is_blocked = |track: &u64| for_all.contains(track) || self.blocked.stops(&spec.owner, *track);
            let blocked = spec.tracks.iter().map(track_key).filter(is_blocked).count();
            let week = shard.week(&spec.markets);
            let until_ms = lag.until_ms(spec, now_ms);
            let blocked_ms = week.mass(block.blocked_ms.max(spec.start_ms), until_ms);
            if lag.is_explained_by(share_of(blocked) * blocked_ms / week.mass(spec.start_ms, until_ms).max(1.0)) {
                return Some(of_block(&block).probably());
            }
        }
        let opted_in = spec.tracks.iter().filter(|track| self.promotion_of(&spec.owner, track_key(track)).is_opted_in);
        if lag.is_explained_by(share_of(opted_in.count()).min(UNNOTICED_OPT_IN_SHARE)) {
            return Some(Cause::of_opt_in().probably());
        }
        None
    }

    /// The cause that the actor or the forecast has found, with what else may have a part in a shortage.
    fn with_doubts(&self, campaign: &CampaignState, shard: &Shard, condition: Condition, phrase: &str) -> Cause {
        let spec = &campaign.spec;
        let mut cause = Cause::new(condition, phrase, advice::fitted(condition, self.restrictions(spec)).remedy);
        if !is_shortage(condition) || condition == Condition::TracksRequested {
            return cause;
        }
        if self.has_opted_in_tracks(spec) {
            cause.note = Some(OWN_OPT_IN);
        }
        // A campaign that makes up for a lifted block needs more than the traffic offers.
        if hindrances(campaign, shard).is_some_and(|hindrances| hindrances.has_silence()) {
            return cause.probably();
        }
        cause
    }

    /// Reading a block is slow, and a list may show many campaigns, so the first blocked track stands for all.
    fn first_block(&self, spec: &Spec) -> Option<v1::BlockedTrack> {
        spec.tracks.iter().find_map(|track| self.blocked.get(&spec.owner, track))
    }

    /// What the owner can do if a pause of the cluster, a suspension, blocks or restrictions stop a whole campaign.
    pub(super) fn remedy_for_block(&self, campaign: &CampaignState) -> &'static str {
        let spec = &campaign.spec;
        match self.blocked.why_paused(&spec.owner) {
            Some(Paused::Cluster) => return advice::CLUSTER_PAUSED,
            Some(Paused::Owner) => return advice::OWNER_PAUSED,
            None if self.blocked.is_suspended(&spec.owner) => return advice::SUSPENDED,
            None => {}
        }
        self.first_block(spec).map_or(advice::of(Condition::TracksAllowed).remedy, |block| of_block(&block).remedy)
    }

    /// The restrictions of a campaign, and the settings that its owner's terms keep it from loosening.
    pub(super) fn restrictions(&self, spec: &Spec) -> Restrictions {
        let own = self.accounts.record(&spec.owner).own_terms();
        let defaults = self.accounts.record(DEFAULTS).own_terms();
        Restrictions::of(spec, terms::in_force(own, defaults, &self.cluster_settings.get()).as_ref())
    }

    /// Whether a campaign's owner has also opted in one of its tracks.
    pub(super) fn has_opted_in_tracks(&self, spec: &Spec) -> bool {
        spec.goal() != Goal::OptIn
            && spec.tracks.iter().any(|track| self.promotion_of(&spec.owner, track_key(track)).is_opted_in)
    }
}

/// Whether more candidates would have made up for this condition.
fn is_shortage(condition: Condition) -> bool {
    use Condition::*;
    matches!(condition, TracksRequested | WithinReach | ListenerCost | EnoughTraffic)
}

fn of_block(block: &v1::BlockedTrack) -> Cause {
    let condition = Condition::TracksAllowed;
    if is_confidential(block) {
        return Cause::new(condition, "the music service's block of its tracks", advice::of(condition).remedy);
    }
    Cause::new(condition, "its owner's block of its tracks", advice::OWN_BLOCK)
}

/// The condition that a reason belongs to, and the reason as a noun phrase.
fn describe(reason: LostReason, spec: &Spec) -> (Condition, &'static str) {
    use LostReason::*;
    match reason {
        NoTraffic => (
            Condition::TracksRequested,
            "that its tracks seldom come up for listeners in its markets and on its surfaces",
        ),
        RelevanceFloor if Restrictions::of(spec, None).floor => (Condition::RelevanceFloor, "its relevance floor"),
        RelevanceFloor => (Condition::RelevanceFloor, "that the service rates its tracks with invalid values"),
        HeldBack => (Condition::TrackQuality, "that listeners often skip its tracks"),
        ListenerCost | PaidFirst => {
            (Condition::ListenerCost, "the service's limit on how much promotion may change what listeners hear")
        }
        Organic => (Condition::WithinReach, "that listeners hear its tracks without promotion"),
        BoostCap => (Condition::WithinReach, "its boost cap"),
        FrequencyCap => (Condition::FrequencyCap, "its frequency cap"),
        ListenerLimit => (Condition::ListenerLimit, "that its frequency cap has too many listeners to count"),
        SharedTrack => (Condition::Price, "other campaigns for the same tracks at an equal or higher price"),
        PromotedShare | SlateFull => (Condition::PromotedShare, "the service's limit on the share of promoted tracks"),
        NotClaimed => (Condition::OffersClaimed, "that the service's recommendations seldom choose its tracks"),
        NotReported | AwaitsMissingReports | AwaitsFirstReport => {
            (Condition::OutcomesReported, "plays that the service has not reported")
        }
        ReportedLate => (Condition::OutcomesInTime, "plays that the service has reported too late"),
        NotBilled | NoBillings => (Condition::PlacementsBill, "that too few of its placements become billable plays"),
        NothingFree => (Condition::MoneyFree, "money that is reserved for placements without a reported outcome"),
        NoAllowance => (Condition::Allowance, "delays in reserving its money"),
        LittleTraffic | AwaitsOutcomes | CatchingUp | NoPlacements | NotStarted | Ended | BudgetExhausted => {
            (Condition::EnoughTraffic, "too little traffic for its budget")
        }
    }
}

fn hindrances(campaign: &CampaignState, shard: &Shard) -> Option<Hindrances> {
    let cell = shard.cell(campaign.key).filter(|cell| cell.incarnation == campaign.incarnation);
    let live = cell.map_or_else(Hindrances::default, |cell| cell.status().hindrances);
    live.or_newer(campaign.control.as_deref())
}

/// The reason that has kept a campaign behind its plan for the longest time, if one is known.
fn main_hindrance(campaign: &CampaignState, shard: &Shard, now_ms: u64) -> Option<LostReason> {
    hindrances(campaign, shard)?.main(campaign.spec.start_ms.max(campaign.created_ms), now_ms)
}

impl Diagnoses {
    /// Why a campaign is over without having delivered its budget.
    pub(super) fn shortfall(&self, campaign: &CampaignState, shard: &Shard, now_ms: u64) -> Option<v1::Shortfall> {
        let spec = &campaign.spec;
        let settled_micros = campaign.ledger.settled_micros();
        let is_short = |wanted_micros| {
            Pace::of(settled_micros, wanted_micros, spec.price_micros, spec.budget_micros) == Pace::Behind
        };
        let is_over = matches!(phase(campaign, now_ms), CampaignPhase::Finished | CampaignPhase::Ended);
        if !is_over || spec.goal() == Goal::OptIn || !is_short(spec.budget_micros) {
            return None;
        }
        let stopped_ms = campaign.plan_time_ms(now_ms).min(spec.end_ms);
        let planned_micros = Settings::from(campaign).planned_micros(&shard.week(&spec.markets), stopped_ms);
        let plain = |condition, text: &str, advice| (condition, text.to_owned(), advice);
        let share = settled_micros as f64 / spec.budget_micros as f64;
        let lost_time = lost_time(campaign, shard, Lag::AtEnd(share), stopped_ms);
        let (condition, cause, advice) = if let Some(cause) = lost_time
            && stopped_ms >= spec.end_ms
            && is_short(planned_micros)
        {
            (Condition::Active, format!("The main cause was {cause}."), "")
        } else if is_short(planned_micros) {
            let campaigns = &self.campaigns;
            let mut blocked = why_blocked(spec, &campaign.restrictions, &self.blocked);
            if campaigns.first_block(spec).is_some_and(|block| block.blocked_ms > stopped_ms) {
                blocked = None;
            }
            match (main_hindrance(campaign, shard, stopped_ms), blocked) {
                (Some(LostReason::NoTraffic) | None, Some(why)) => {
                    let remedy = campaigns.remedy_for_block(campaign);
                    (Condition::TracksAllowed, format!("The cause is that {why}."), remedy)
                }
                (Some(reason), _) => {
                    let mut lag = Lag::AtEnd(share);
                    if stopped_ms < spec.end_ms {
                        lag = Lag::SoFar(settled_micros as f64 / planned_micros as f64);
                    }
                    let cause = campaigns.past_cause(campaign, shard, lag, reason, stopped_ms);
                    (cause.condition, cause.sentences("was"), cause.remedy)
                }
                (None, _) => plain(Condition::Unspecified, "No single cause was recorded.", ""),
            }
        } else if stopped_ms >= spec.end_ms {
            plain(Condition::DailyCap, "Its daily cap allowed no more.", advice::CAP_WAS_TOO_LOW)
        } else if campaign.state == State::Ended {
            plain(Condition::Active, "It was ended before its planned end.", "")
        } else {
            plain(Condition::Active, "It was paused before its planned end.", "")
        };
        let share = percent::<0>(share);
        let mut reason = format!("It delivered {share} of its {}. {cause}", whole(campaign));
        if condition != Condition::Active && stopped_ms < spec.end_ms {
            reason += " It was also stopped before its planned end.";
        }
        if campaign.ledger.open_micros() > 0 {
            reason += " Its last placements can still be billed.";
        }
        Some(v1::Shortfall { condition: condition.into(), reason, advice: advice.to_owned() })
    }
}

/// What a campaign is to deliver in all.
pub(super) fn whole(campaign: &CampaignState) -> &'static str {
    if campaign.spec.counts_plays { "goal" } else { "budget" }
}

pub(super) fn has_run_enough(campaign: &CampaignState, is_urgent: bool, now_ms: u64) -> bool {
    let from_ms = Settings::from(campaign).plan_starts_ms();
    now_ms > from_ms && can_judge(now_ms - from_ms, campaign.spec.end_ms - from_ms, is_urgent)
}
