//! Why a campaign lags or has fallen short, in words for its owner. They name no field and no command.

use andante_actor::shard::Shard;
use andante_api::v1::{self, CampaignPhase, DeliveryCondition as Condition};
use andante_campaign::{
    book::CampaignState,
    explain::{Hindrances, LostReason, Pace},
    goal::Goal,
    pacing::Settings,
    proto::{Spec, State},
};
use andante_files::value::percent;
use andante_rules::advice::{self, Restrictions};

use super::{Diagnoses, scan::phase};
use crate::reports::explanation::why_blocked;

/// The condition that a reason belongs to, and the reason as a noun phrase.
pub(super) fn describe(reason: LostReason, spec: &Spec) -> (Condition, &'static str) {
    use LostReason::*;
    match reason {
        NoTraffic => (
            Condition::TracksRequested,
            "that its tracks seldom come up for listeners in its markets and on its surfaces",
        ),
        RelevanceFloor if Restrictions::from(spec).floor => (Condition::RelevanceFloor, "its relevance floor"),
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

/// The reason that has kept a campaign behind its plan for the longest time, if one is known.
pub(super) fn main_hindrance(campaign: &CampaignState, shard: &Shard, now_ms: u64) -> Option<LostReason> {
    let cell = shard.cell(campaign.key).filter(|cell| cell.incarnation == campaign.incarnation);
    let live = cell.map_or_else(Hindrances::default, |cell| cell.status().hindrances);
    let from_ms = campaign.spec.start_ms.max(campaign.created_ms);
    live.or_newer(campaign.control.as_deref())?.main(from_ms, now_ms)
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
        let (condition, cause, advice) = if is_short(planned_micros) {
            let blocked = why_blocked(spec, &campaign.bars, &self.blocked);
            match main_hindrance(campaign, shard, stopped_ms) {
                Some(LostReason::NoTraffic) | None if blocked.is_some() => {
                    (Condition::TracksAllowed, format!("The cause is that {}.", blocked.unwrap_or_default()), "")
                }
                Some(reason) => {
                    let (condition, cause) = describe(reason, spec);
                    (
                        condition,
                        format!("The main cause was {cause}."),
                        advice::fitted(condition, (&**spec).into()).remedy,
                    )
                }
                None => plain(Condition::Unspecified, "No single cause was recorded.", ""),
            }
        } else if stopped_ms >= spec.end_ms {
            plain(Condition::DailyCap, "Its daily cap allowed no more.", advice::CAP_WAS_TOO_LOW)
        } else if campaign.state == State::Ended {
            plain(Condition::Active, "It was ended before its planned end.", "")
        } else {
            plain(Condition::Active, "It was paused before its planned end.", "")
        };
        let share = percent::<0>(settled_micros as f64 / spec.budget_micros as f64);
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
