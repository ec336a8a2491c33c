//! The advice for each condition that can block a campaign's delivery. The checklist, the account of a shortfall and the
//! console all take it from here.

use andante_api::v1::{CampaignSpec, DeliveryCondition};
use andante_campaign::proto::Spec;

/// The remedy if no single obstacle is known.
pub const WIDEN: &str = "Add tracks, set a later last day, or lower the budget.";
const TELL: &str = "You cannot change this yourself. Tell the music service if it lasts.";

// In these special cases, the checklist replaces the technical advice.
/// The advice for a campaign whose pause is locked.
pub const LOCKED: &str = "Resume the campaign. An owner under terms must ask the service, which has paused it.";
/// The advice for a campaign that was ended.
pub const ENDED: &str = "Create a new campaign.";
/// The advice for a campaign that is being deleted.
pub const DELETING: &str = "Create a new campaign when this one is gone.";
/// The advice for a campaign whose flight is over.
pub const FINISHED: &str = "Set a later end to spend the rest.";
/// The advice during the pause of a restored or recovered cluster.
pub const CLUSTER_PAUSED: &str = "Ask the operator to resume the cluster.";
/// The advice for a campaign whose owner stays paused after a restore or a recovery.
pub const OWNER_PAUSED: &str = "Pay or lower the budgets, and then ask the operator to lift the pause.";
/// The advice for a campaign whose owner is suspended.
pub const SUSPENDED: &str = "Ask the operator to reinstate the owner.";
/// The advice for tracks that the owner's terms forbid.
pub const BARRED: &str = "Promote other tracks, or ask the operator to correct the track register.";
/// The advice for tracks that listeners would hear without promotion.
pub const HEARD_ANYWAY: &str = "Promote tracks that listeners hear less often, or lower the budget.";
/// The advice for a campaign whose impressions are not reported.
pub const NO_IMPRESSIONS: &str =
    "Have the ranker report impressions or send last reports, and request only the slates that it will show.";

/// The advice for a finished campaign whose daily cap has left a part of its budget unspent.
pub const CAP_WAS_TOO_LOW: &str = "Choose a higher daily cap or a longer flight.";

/// The advice for a daily cap that keeps a campaign from reaching its `limit`, which is its goal or its budget.
pub fn of_low_cap(needed: &str, limit: &str) -> String {
    format!("Raise the daily cap to at least {needed}, extend the flight, or lower the {limit}.")
}

/// The advice for an opt-in without a limit on listener cost.
pub const OPT_IN_NO_LIMIT: &str =
    "Ask the operator to set `listener_cost_limit` or `surface_cost_limits`. Opt-ins bid only under a limit.";

/// The technical advice for the carrier of an opt-in, if it differs from that for a campaign.
pub fn of_opt_in(condition: DeliveryCondition) -> Option<&'static str> {
    use DeliveryCondition::*;
    Some(match condition {
        InFlight => "Wait until the next month's selection takes effect.",
        ListenerCost => "Wait until they need less, or ask the operator for a higher limit.",
        Price => "Nothing needs to change, because those campaigns promote the tracks.",
        TrackQuality | WithinReach => "Opt in other tracks, which listeners like and do not hear anyway.",
        PromotedShare => "Ask the operator about the cluster's limits on promoted tracks.",
        OffersClaimed => "Check that the ranker's model uses the scores.",
        _ => return None,
    })
}

/// What it means that a condition blocks the delivery, and what helps.
#[derive(Clone, Copy, Debug)]
pub struct Advice {
    /// The obstacle, for somebody who does not know how the service works.
    pub obstacle: &'static str,
    /// What the campaign's owner can do, in equally plain words.
    pub remedy: &'static str,
    /// The remedy for somebody who also knows the ranker and the cluster.
    pub technical: &'static str,
}

/// Which of the optional restrictions a campaign has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Restrictions {
    /// It has an absolute or a relative relevance floor.
    pub floor: bool,
    /// It targets only some markets.
    pub markets: bool,
    /// It targets only some surfaces.
    pub surfaces: bool,
}

impl From<&Spec> for Restrictions {
    fn from(spec: &Spec) -> Self {
        let floor = spec.relevance_floor > 0.0 || spec.relative_floor > 0.0;
        Self { floor, markets: !spec.markets.is_empty(), surfaces: !spec.surfaces.is_empty() }
    }
}

impl From<&CampaignSpec> for Restrictions {
    fn from(spec: &CampaignSpec) -> Self {
        let floor = spec.relevance_floor > 0.0 || spec.relative_floor > 0.0;
        Self { floor, markets: !spec.markets.is_empty(), surfaces: !spec.surfaces.is_empty() }
    }
}

/// The advice for a condition, without the remedies that would loosen a restriction which the campaign lacks.
pub fn fitted(condition: DeliveryCondition, has: Restrictions) -> Advice {
    use DeliveryCondition::*;
    let usual = of(condition);
    match condition {
        RelevanceFloor if !has.floor => Advice {
            obstacle: "The service rates its tracks with invalid values.",
            remedy: TELL,
            technical: "Have the ranker send relevances from 0 to 1,000,000. A sigmoid turns any score into one.",
        },
        TrackQuality if !has.floor => Advice { technical: "Promote other tracks.", ..usual },
        FrequencyCap if !has.markets => {
            Advice { remedy: "Raise the frequency cap.", technical: "Raise the cap, or shorten its window.", ..usual }
        }
        EnoughTraffic => {
            let technical = match (has.markets, has.surfaces) {
                (true, true) => usual.technical,
                (true, false) => "Add tracks or markets, extend the flight, or lower the budget.",
                (false, true) => "Add tracks or surfaces, extend the flight, or lower the budget.",
                (false, false) => "Add tracks, extend the flight, or lower the budget.",
            };
            Advice { technical, ..usual }
        }
        _ => usual,
    }
}

/// The advice for a condition of a campaign that has every restriction.
pub fn of(condition: DeliveryCondition) -> Advice {
    use DeliveryCondition::*;
    let (obstacle, remedy, technical) = match condition {
        Active => ("The campaign is not running.", "Check its state and its dates.", "Resume the campaign."),
        InFlight => {
            ("The campaign is not running.", "Check its state and its dates.", "Wait, or set an earlier start.")
        }
        BudgetLeft => (
            "The rest of the budget does not pay for another play.",
            "Raise the budget to get more.",
            "Raise the budget to deliver more.",
        ),
        DailyCap => (
            "The daily cap holds the campaign back.",
            "To deliver more, raise the daily cap or set a later last day.",
            "Wait for the next day, or raise the daily cap.",
        ),
        TracksAllowed => (
            "None of its tracks may be promoted.",
            "Choose other tracks, or ask the music service.",
            "Promote other tracks, or ask for the block to be removed.",
        ),
        TracksRequested => (
            "None of its tracks has come up for a listener in the last minute.",
            "Check that it has the right tracks, or add tracks that are played more often.",
            "Compare its track ids with those that the ranker sends, or add tracks.",
        ),
        Markets => (
            "Its tracks come up only in other markets.",
            "Add markets, or promote in all of them.",
            "Add the markets in which its tracks are requested.",
        ),
        Surfaces => (
            "Its tracks come up only on other surfaces.",
            "Check its surfaces, or promote on all of them.",
            "Compare its surfaces with the ranker's names, or target all surfaces.",
        ),
        RelevanceFloor => (
            "Its tracks rarely fit a listener as well as the campaign demands.",
            "Edit the campaign and lower its relevance floor, or choose other tracks.",
            "Lower the floor. A relative floor fits every ranker's scale.",
        ),
        TrackQuality => (
            "Listeners skip its tracks far more often than others.",
            "Choose other tracks.",
            "Promote other tracks, or raise the relevance floor so that the tracks reach listeners who like them.",
        ),
        ListenerCost => (
            "The service limits how much promotion listeners get, and that limit is reached.",
            "Raise the price, choose tracks that fit more listeners, or set a later last day.",
            "Raise the price, promote tracks that fit more listeners, or extend the flight. The operator sets the limit.",
        ),
        WithinReach => (
            "Its tracks are either played anyway, or fit listeners too little to be promoted.",
            "Choose other tracks, raise the boost cap, or lower the budget.",
            "Raise the boost cap, or promote tracks that fit more listeners.",
        ),
        FrequencyCap => (
            "Its listeners have reached the frequency cap.",
            "Raise the frequency cap, or add markets.",
            "Raise the cap, shorten its window, or add markets.",
        ),
        ListenerLimit => (
            "It reaches more listeners than its frequency cap can count.",
            "Shorten the frequency window, or split the campaign by markets.",
            "Let the rankers send each listener's history, or shorten the cap's window.",
        ),
        Price => (
            "Other campaigns promote the same tracks at the same price or a higher one.",
            "Raise the price, or choose other tracks.",
            "Raise the price, or promote other tracks.",
        ),
        PromotedShare => (
            "Other tracks usually win the places for which its tracks compete.",
            "Raise the boost cap, choose tracks that fit more listeners, or set a later last day.",
            "Raise the boost cap, or ask the operator about the cluster's limits on promoted tracks.",
        ),
        OffersClaimed => (
            "Other tracks usually win the places for which its tracks compete.",
            "Raise the boost cap, choose tracks that fit more listeners, or set a later last day.",
            "Raise the boost cap, or promote tracks that fit more listeners. Check that the ranker's model uses the scores.",
        ),
        PlacementsBill => (
            "Few of its promoted plays last long enough to count.",
            "Choose other tracks. If that does not help, tell the music service.",
            "Check the minimum stream length and that `stream_ms` is in milliseconds. Have the ranker request only the \
                 slates that it will play.",
        ),
        EnoughTraffic => (
            "Its tracks come up for too few listeners to deliver the whole budget.",
            WIDEN,
            "Add tracks, markets or surfaces, extend the flight, or lower the budget.",
        ),
        OutcomesReported => (
            "The service has not yet reported many of its plays.",
            TELL,
            "Have the ranker send a last report for every placement, or release it.",
        ),
        OutcomesInTime => (
            "The service has not yet reported many of its plays.",
            TELL,
            "Have the ranker report sooner, or lengthen the hold time.",
        ),
        MoneyFree => (
            "The service has not yet reported many of its plays.",
            TELL,
            "Have the ranker send last reports and release unused placements, or shorten the hold time.",
        ),
        ClusterWorks => (
            "The service cannot run the campaign at the moment.",
            TELL,
            "Tell the cluster's operator if this lasts for more than a few seconds.",
        ),
        Allowance => (
            "The service cannot run the campaign at the moment.",
            TELL,
            "Wait a few seconds. If this lasts, have the ranker send last reports, so that allowances close.",
        ),
        Unspecified => ("The service cannot run the campaign at the moment.", TELL, TELL),
    };
    Advice { obstacle, remedy, technical }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_no_restriction_that_the_campaign_lacks() {
        // These conditions cannot block without their restriction.
        let own = [DeliveryCondition::Markets, DeliveryCondition::Surfaces];
        for condition in
            (0..256).filter_map(|number| DeliveryCondition::try_from(number).ok()).filter(|it| !own.contains(it))
        {
            let Advice { remedy, technical, .. } = fitted(condition, Restrictions::default());
            for words in ["floor", "add markets", "markets or", "surfaces", "listener_cap"] {
                assert!(!format!("{remedy} {technical}").contains(words), "{condition:?} has {words}");
            }
        }
    }

    #[test]
    fn no_obstacle_is_told_in_the_words_of_engineers() {
        for condition in (0..256).filter_map(|number| DeliveryCondition::try_from(number).ok()) {
            let Advice { obstacle, remedy, .. } = of(condition);
            for word in ["`", "_", "ranker", "candidate", "token", "bid", "cluster", "placement", "allowance"] {
                assert!(!obstacle.contains(word) && !remedy.contains(word), "{condition:?} has {word}");
            }
        }
    }
}
