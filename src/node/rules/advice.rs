//! The advice for each condition that can block a campaign's delivery. The checklist, the account of a shortfall and the
//! console all take it from here.

use andante_api::v1::{DeliveryCondition, OwnerTerms};
use andante_campaign::{limits::BOOST_CAP_MAX, proto::Spec};

const WIDEN: &str = "Add tracks, set a later last day, or lower the budget.";
const BETTER_TRACKS: &str = "Choose tracks that fit more listeners, set a later last day, or lower the budget.";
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
/// The advice for tracks that their owner has blocked itself.
pub const OWN_BLOCK: &str = "The block is the owner's own. Remove it, or choose other tracks.";
/// The advice for a campaign whose tracks get their plays from its owner's opt-in.
pub const OWN_OPT_IN: &str = "Withdraw these tracks from the opt-in, choose other tracks, or lower the budget.";
/// The advice for a campaign that cannot make up for a pause or a late booking.
pub const LOST_TIME: &str = "Set a later last day, or lower the budget.";
/// The advice for a finished campaign whose tracks had no requests for a long time. A lifted block leaves no record.
pub const SILENCE: &str = "If they were not blocked, add tracks that are played more often.";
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

/// The technical advice for the opt-in part of an opt-in, if it differs from that for a campaign.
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

/// Which of the optional restrictions a campaign has, and which settings its owner cannot loosen any further.
#[derive(Clone, Copy, Debug, Default)]
pub struct Restrictions {
    /// It has an absolute or a relative relevance floor.
    pub floor: bool,
    /// It targets only some markets.
    pub markets: bool,
    /// It targets only some surfaces.
    pub surfaces: bool,
    /// Its floors are the lowest that are allowed.
    pub lowest_floor: bool,
    /// Its price is the highest that is allowed, or it has none.
    pub highest_price: bool,
    /// Its boost cap is the highest that is allowed.
    pub highest_boost_cap: bool,
    /// Its frequency cap is the highest that is allowed.
    pub highest_frequency_cap: bool,
    /// The window of its frequency cap is the shortest that is allowed.
    pub shortest_window: bool,
    /// Its owner has terms, which fix the hold time and the minimum stream.
    pub fixed_times: bool,
}

impl Restrictions {
    /// Those of a campaign whose owner has these terms in force.
    pub fn of(spec: &Spec, terms: Option<&OwnerTerms>) -> Self {
        let max_boost_cap = terms.map_or(BOOST_CAP_MAX, OwnerTerms::max_boost_cap);
        let fixed_times = terms.is_some();
        let terms = terms.copied().unwrap_or_default();
        let max_price_micros = terms.max_price_micros();
        let max_frequency_cap = terms.max_frequency_cap();
        Self {
            floor: spec.relevance_floor > 0.0 || spec.relative_floor > 0.0,
            markets: !spec.markets.is_empty(),
            surfaces: !spec.surfaces.is_empty(),
            lowest_floor: spec.relevance_floor <= terms.min_relevance_floor()
                && spec.relative_floor <= terms.min_relative_floor(),
            highest_price: spec.counts_plays || max_price_micros > 0 && spec.price_micros >= max_price_micros,
            highest_boost_cap: spec.boost_cap >= max_boost_cap,
            highest_frequency_cap: max_frequency_cap > 0 && spec.frequency_cap >= max_frequency_cap,
            shortest_window: max_frequency_cap > 0 && spec.frequency_window_ms <= terms.min_frequency_window_ms(),
            fixed_times,
        }
    }
}

/// The advice for a condition, without the changes that would be of no use to this campaign or that its owner may not make.
pub fn fitted(condition: DeliveryCondition, has: Restrictions) -> Advice {
    use DeliveryCondition::*;
    let usual = of(condition);
    let only = |remedy: &'static str| Advice { remedy, technical: remedy, ..usual };
    match condition {
        RelevanceFloor if !has.floor => Advice {
            obstacle: "The service rates its tracks with invalid values.",
            remedy: TELL,
            technical: "Have the ranker send relevances from 0 to 1,000,000. A sigmoid turns any score into one.",
        },
        RelevanceFloor if has.lowest_floor => only(BETTER_TRACKS),
        ListenerCost if has.highest_price => only(BETTER_TRACKS),
        Price if has.highest_price => only("Choose other tracks, or lower the budget."),
        WithinReach | PromotedShare if has.highest_boost_cap => only(BETTER_TRACKS),
        OffersClaimed if has.highest_boost_cap => Advice {
            remedy: BETTER_TRACKS,
            technical: "Promote tracks that fit more listeners. Check that the ranker's model uses the scores.",
            ..usual
        },
        FrequencyCap if has.highest_frequency_cap => only(WIDEN),
        ListenerLimit if has.shortest_window => {
            Advice { technical: "Let the rankers send each listener's history.", ..usual }
        }
        OutcomesInTime if has.fixed_times => Advice { technical: "Have the ranker report sooner.", ..usual },
        MoneyFree if has.fixed_times => {
            Advice { technical: "Have the ranker send last reports and release unused placements.", ..usual }
        }
        TrackQuality if !has.floor => Advice { technical: "Promote other tracks.", ..usual },
        FrequencyCap if !has.markets => only("Raise the frequency cap."),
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
            "Raise the frequency cap, or add markets.",
        ),
        ListenerLimit => (
            "It reaches more listeners than its frequency cap can count.",
            "Split the campaign by markets.",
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
    fn advice_names_no_change_that_the_terms_forbid() {
        let spec = Spec { price_micros: 5, boost_cap: 1.0, frequency_cap: 3, relative_floor: 0.5, ..Spec::default() };
        let terms = OwnerTerms {
            max_price_micros: Some(5),
            max_boost_cap: Some(1.0),
            max_frequency_cap: Some(3),
            min_relative_floor: Some(0.5),
            ..OwnerTerms::default()
        };
        for words in [
            "raise the price",
            "raise the boost cap",
            "raise the frequency cap",
            "lower its relevance floor",
            "the hold time",
            "shorten the cap's window",
        ] {
            let is_advised = |terms: Option<&OwnerTerms>| {
                let mut all = String::new();
                for condition in (0..256).filter_map(|number| DeliveryCondition::try_from(number).ok()) {
                    let Advice { remedy, technical, .. } = fitted(condition, Restrictions::of(&spec, terms));
                    all += &format!("{remedy} {technical}").to_lowercase();
                }
                all.contains(words)
            };
            assert_eq!([is_advised(None), is_advised(Some(&terms))], [true, false], "{words}");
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
