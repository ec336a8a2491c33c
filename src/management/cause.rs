//! Why a campaign lags or has fallen short, in words for its owner. They name no field and no command.

use andante_actor::shard::Shard;
use andante_api::v1::{self, CampaignPhase, DeliveryCondition as Condition};
use andante_campaign::{
    book::CampaignState,
    explain::{Hindrances, LostReason, Pace},
    goal::Goal,
    pacing::Settings,
    proto::State,
};
use andante_files::value::percent;

use super::{Diagnoses, explanation::why_blocked, scan::phase};

const MORE_TRAFFIC: &str = "Add tracks, markets or surfaces, choose a longer flight, or lower the budget.";
const ASK_SERVICE: &str = "Ask the service to look into it.";

/// The condition that a reason belongs to, the reason as a noun phrase, and what helps.
pub(super) fn describe(reason: LostReason) -> (Condition, &'static str, &'static str) {
    use LostReason::*;
    match reason {
        NoTraffic => (
            Condition::TracksRequested,
            "that its tracks seldom come up for listeners in its markets and on its surfaces",
            "Check the track ids, the markets and the surfaces.",
        ),
        OnlyPreviews => (Condition::BillableRequests, "requests that cannot be billed", ASK_SERVICE),
        RelevanceFloor => (Condition::RelevanceFloor, "its relevance floor", "Lower the floor."),
        HeldBack => (Condition::TrackQuality, "that listeners often skip its tracks", "Promote other tracks."),
        ListenerCost | PaidFirst => (
            Condition::ListenerCost,
            "the service's limit on how much promotion may change what listeners hear",
            "Raise the price, promote tracks that fit more listeners, or choose a longer flight.",
        ),
        Organic => (
            Condition::WithinReach,
            "that listeners hear its tracks without promotion",
            "Promote tracks that listeners hear less often.",
        ),
        BoostCap => {
            (Condition::WithinReach, "its boost cap", "Raise the boost cap, or promote tracks that fit more listeners.")
        }
        FrequencyCap => (Condition::FrequencyCap, "its frequency cap", "Raise the cap, or add markets."),
        ListenerLimit => (
            Condition::ListenerLimit,
            "that its frequency cap has too many listeners to count",
            "Shorten the cap's window, or split the campaign by markets.",
        ),
        SharedTrack => (
            Condition::Price,
            "other campaigns for the same tracks at an equal or higher price",
            "Raise the price, or promote other tracks.",
        ),
        NoSlot => (Condition::Slots, "competition from campaigns with higher scores", "Raise the boost cap."),
        PromotedShare | SlateFull => {
            (Condition::PromotedShare, "the service's limit on the share of promoted tracks", MORE_TRAFFIC)
        }
        NotClaimed => (
            Condition::OffersClaimed,
            "that the service's recommendations seldom choose its tracks",
            "Raise the boost cap, or promote tracks that fit more listeners.",
        ),
        NotReported => (Condition::OutcomesReported, "plays that the service has not reported", ASK_SERVICE),
        ReportedLate => (Condition::OutcomesInTime, "plays that the service has reported too late", ASK_SERVICE),
        NotBilled => (
            Condition::PlacementsBill,
            "that too few of its placements become billable plays",
            "Promote tracks that fit more listeners.",
        ),
        NothingFree => (
            Condition::MoneyFree,
            "money that is reserved for placements without a reported outcome",
            "Choose a longer flight or a shorter hold time.",
        ),
        NoAllowance => (Condition::Allowance, "delays in reserving its money", ASK_SERVICE),
        LittleTraffic | AwaitsOutcomes | CatchingUp | NotStarted | Ended | BudgetExhausted => {
            (Condition::EnoughTraffic, "too little traffic for its budget", MORE_TRAFFIC)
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
        let (spec, settled_micros) = (&campaign.spec, campaign.ledger.settled_micros());
        let is_short = |wanted_micros| Pace::of(settled_micros, wanted_micros, spec.price_micros) == Pace::Behind;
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
                    let (condition, cause, advice) = describe(reason);
                    (condition, format!("The main cause was {cause}."), advice)
                }
                None => plain(Condition::Unspecified, "No single cause was recorded.", ""),
            }
        } else if stopped_ms >= spec.end_ms {
            plain(
                Condition::DailyCap,
                "Its daily cap allowed no more.",
                "Choose a higher daily cap or a longer flight.",
            )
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
