//! The conditions for a campaign's delivery, each with its finding and its advice. Nothing here reads a node's state.

pub mod opt_in;

use andante_actor::cell::OffTarget;
use andante_api::v1::{CheckResult, DeliveryCheck, DeliveryCondition as Condition};
use andante_base::words::{self, counted};
use andante_campaign::{
    book::CampaignState,
    day::Today,
    explain::{Diagnosis, LostReason, NO_TRAFFIC_MS, projection::Delivery},
    proto::{Counters, Kind, Restriction, State},
};
use andante_formats::value::{money_text, percent};
use andante_rules::advice::{self, Restrictions};

use super::{PacingView, daily_cap::LowCap};

/// The barred tracks that a finding names.
const RESTRICTIONS_NAMED: usize = 3;
/// A minute without requests is an obstacle for a campaign that is on course only if it needs this many plays in that time.
const SILENCE_PLAYS: f64 = 10.0;

/// What a node knows about a campaign.
pub struct Facts<'a> {
    /// Its settings and its ledger.
    pub campaign: &'a CampaignState,
    /// Its plan, and what its pacing has learned.
    pub pacing: &'a PacingView,
    /// Whether the node leads its shard.
    pub is_leader: bool,
    /// The current day, if the campaign has a daily cap or a time zone.
    pub today: Option<Today>,
    /// Whether blocks or a suspension stop the campaign.
    pub tracks_allowed: DeliveryCheck,
    /// Why the cluster cannot run the campaign.
    pub finding: Option<&'static str>,
    /// The actor's diagnosis, if the campaign is running and has had traffic lately.
    pub diagnosis: Option<Diagnosis>,
    /// Set if recent requests for the campaign's tracks did not match its targeting, such as its markets.
    pub off_target: Option<OffTarget>,
    /// The cluster's limit on the share of promoted tracks.
    pub promoted_share: f64,
    /// The number of its tracks that listeners skip too often.
    pub tracks_held_back: usize,
    /// What its settings and its owner's terms restrict.
    pub restrictions: Restrictions,
    /// Whether its owner has also opted in one of its tracks.
    pub has_opted_in_tracks: bool,
}

/// One check for each condition, in their order.
pub fn all(facts: &Facts) -> Vec<DeliveryCheck> {
    let mut checks = of_settings(facts);
    if facts.is_leader && checks.iter().all(|check| check.result() == CheckResult::Passes) {
        checks.extend(of_requests(facts));
    }
    let has_traffic = checks.iter().all(|check| check.result() == CheckResult::Passes);
    if let Some(diagnosis) = facts.diagnosis.filter(|diagnosis| has_traffic && !diagnosis.blocks(LostReason::NoTraffic))
    {
        checks.extend(of_candidates(facts, &diagnosis));
        checks.extend(of_placements(facts, &diagnosis));
    }
    // The numbers have gaps where conditions were deleted.
    let numbers = 1..=i32::from(u8::MAX);
    let mut conditions: Vec<_> = numbers.filter_map(|number| Condition::try_from(number).ok()).collect();
    conditions.sort_by_key(|condition| match condition {
        Condition::ListenerCost | Condition::WithinReach => Condition::TrackQuality,
        other => *other,
    });
    // A low cap does not stop today's traffic, so it must not hide the later checks. It replaces the plain check of the cap.
    checks.splice(..0, of_low_cap(facts));
    let check_of = |condition: Condition| {
        let unknown =
            || DeliveryCheck { condition: condition.into(), result: CheckResult::Unknown.into(), ..Default::default() };
        checks.iter().find(|check| check.condition() == condition).cloned().unwrap_or_else(unknown)
    };
    conditions.into_iter().map(check_of).collect()
}

/// Lets the checks of the traffic pass for a campaign that is projected to deliver its budget. They rest on the last
/// minutes, so they keep their findings, but they must not contradict the projection.
pub fn pass_harmless(checks: &mut [DeliveryCheck], delivery: &Delivery) {
    use Condition::*;
    let needed_per_ms = (delivery.most - delivery.billed) / delivery.left_ms.max(1.0);
    let is_silence_usual = needed_per_ms * (NO_TRAFFIC_MS as f64) < SILENCE_PLAYS;
    for check in checks {
        let is_harmless = match check.condition() {
            TracksRequested | Markets | Surfaces => is_silence_usual,
            RelevanceFloor | TrackQuality | ListenerCost | WithinReach | FrequencyCap | ListenerLimit | Price
            | PromotedShare | OffersClaimed | EnoughTraffic => true,
            _ => false,
        };
        if is_harmless && check.result() == CheckResult::Blocks {
            check.set_result(CheckResult::Passes);
            check.advice.clear();
        }
    }
}

fn check(condition: Condition, blocks: bool, finding: impl Into<String>) -> DeliveryCheck {
    advised(condition, blocks, finding, advice::of(condition).technical)
}

/// A check whose advice names only changes that the campaign's owner can make.
fn fitted(facts: &Facts, condition: Condition, blocks: bool, finding: String) -> DeliveryCheck {
    advised(condition, blocks, finding, advice::fitted(condition, facts.restrictions).technical)
}

/// A check with the advice for a special case of its condition.
fn advised(condition: Condition, blocks: bool, finding: impl Into<String>, advice: &str) -> DeliveryCheck {
    let (result, advice) = if blocks { (CheckResult::Blocks, advice) } else { (CheckResult::Passes, "") };
    DeliveryCheck {
        condition: condition.into(),
        result: result.into(),
        finding: finding.into(),
        advice: advice.into(),
        stops_tracks: false,
    }
}

fn of_settings(facts: &Facts) -> Vec<DeliveryCheck> {
    let CampaignState { spec, ledger, state, .. } = facts.campaign;
    let now_ms = facts.pacing.now_ms;
    let (state_name, remedy) = match state {
        State::Active | State::Unspecified => ("active", ""),
        State::Paused if facts.campaign.pause_locked => ("paused", advice::LOCKED),
        State::Paused => ("paused", advice::of(Condition::Active).technical),
        State::Ended => ("ended", advice::ENDED),
        State::Deleting => ("being deleted", advice::DELETING),
    };
    let (flight, advice) = if now_ms < spec.start_ms {
        (format!("The flight starts in {}.", length(spec.start_ms - now_ms)), advice::of(Condition::InFlight).technical)
    } else if now_ms < spec.end_ms {
        (format!("The flight ends in {}.", length(spec.end_ms - now_ms)), "")
    } else {
        let has_rest = ledger.budget_micros() - ledger.settled_micros() >= spec.price_micros;
        (
            format!("The flight ended {} ago.", length(now_ms - spec.end_ms)),
            if has_rest { advice::FINISHED } else { advice::ENDED },
        )
    };
    let (left, kept) = plays_left(facts, ledger.budget_micros() - ledger.settled_micros(), None);
    vec![
        advised(Condition::Active, *state != State::Active, format!("The campaign is {state_name}."), remedy),
        advised(Condition::InFlight, !facts.campaign.is_in_flight(now_ms), flight, advice),
        check(
            Condition::BudgetLeft,
            left == 0,
            format!("The rest of the budget pays for {}{kept}.", counted(left, "play")),
        ),
        of_daily_cap(facts),
        facts.tracks_allowed.clone(),
        check(
            Condition::ClusterWorks,
            facts.finding.is_some(),
            facts.finding.map_or("No failure is known.".into(), |finding| format!("It cannot run now ({finding}).")),
        ),
    ]
}

/// The plays that the rest of the budget or of a day's cap pays for, and the words about what a cut keeps of it.
fn plays_left(facts: &Facts, unbilled_micros: u64, day: Option<u32>) -> (u64, String) {
    let kept_micros = facts.campaign.cut_reserve_micros(day).min(unbilled_micros);
    let kept = (kept_micros > 0)
        .then(|| format!(", because {} is kept for late plays from before a cut", money_text(kept_micros)));
    ((unbilled_micros - kept_micros) / facts.campaign.spec.price_micros, kept.unwrap_or_default())
}

fn of_daily_cap(facts: &Facts) -> DeliveryCheck {
    let spec = &facts.campaign.spec;
    let Some(today) = facts.today.filter(|_| spec.daily_cap_micros > 0) else {
        return check(Condition::DailyCap, false, "It has no daily cap.");
    };
    let unbilled_micros = spec.daily_cap_micros.saturating_sub(today.settled_micros);
    let (left, kept) = plays_left(facts, unbilled_micros, Some(today.day.number));
    let next_day = length(today.day.ends_ms.saturating_sub(facts.pacing.now_ms));
    let finding = format!(
        "The rest of the daily cap pays for {}{kept}. The next day begins in {next_day}.",
        counted(left, "play")
    );
    check(Condition::DailyCap, left == 0, finding)
}

/// The check of a daily cap that makes the budget unreachable.
fn of_low_cap(facts: &Facts) -> Option<DeliveryCheck> {
    let CampaignState { spec, ledger, state, .. } = facts.campaign;
    let today = facts.today.filter(|_| matches!(state, State::Active | State::Paused))?;
    let LowCap { left, allowed, needed } = LowCap::of(spec, ledger.settled_micros(), today, facts.pacing.now_ms)?;
    let (cap, limit) = if spec.counts_plays {
        (counted(needed, "play"), "goal")
    } else {
        (words::amount(needed * spec.price_micros), "budget")
    };
    let finding = format!(
        "{} By the end of the flight, the cap allows only {allowed} of the {} that the {limit} has left.",
        of_daily_cap(facts).finding,
        counted(left, "play")
    );
    Some(advised(Condition::DailyCap, true, finding, &advice::of_low_cap(&cap, limit)))
}

/// The check that every campaign fails during the cluster's pause.
pub fn of_pause(paused: andante_base::blocked::Paused) -> DeliveryCheck {
    let advice = match paused {
        andante_base::blocked::Paused::Cluster => advice::CLUSTER_PAUSED,
        andante_base::blocked::Paused::Owner => advice::OWNER_PAUSED,
    };
    advised(Condition::TracksAllowed, true, format!("Nothing is promoted, since {}.", paused.reason()), advice)
}

/// Checks whether blocks, restrictions or a suspension stop a campaign with this number of tracks.
pub fn of_blocked_tracks(
    blocks: &[andante_api::v1::BlockedTrack],
    restrictions: &[Restriction],
    tracks: usize,
    is_suspended: bool,
    is_operator: bool,
) -> DeliveryCheck {
    if is_suspended {
        let finding = "Its owner is suspended.".to_owned();
        return advised(Condition::TracksAllowed, true, finding, advice::SUSPENDED);
    }
    let blocked = blocks.len();
    let finding = blocks.first().map_or("None of its tracks is blocked.".to_owned(), |first| {
        let of_all = format!("{blocked} of {}", counted(tracks as u64, "track"));
        let verb = if blocked == 1 { "is" } else { "are" };
        if andante_base::blocked::is_confidential(first) && !is_operator {
            return format!("{of_all} {verb} blocked. The operator has blocked {:?}.", first.track_id);
        }
        format!("{of_all} {verb} blocked. The reason for {:?} is {:?}.", first.track_id, first.reason)
    });
    if !restrictions.is_empty() {
        let named: Vec<String> = restrictions
            .iter()
            .take(RESTRICTIONS_NAMED)
            .map(|restriction| format!("{:?} ({})", restriction.track, restriction.why()))
            .collect();
        let more = if restrictions.len() > RESTRICTIONS_NAMED { " and others" } else { "" };
        let count = restrictions.len();
        let named = named.join(", ");
        let of_restrictions =
            format!("The track register bars {count} of {}: {named}{more}.", counted(tracks as u64, "track"));
        let only_blocked = blocks
            .iter()
            .filter(|block| restrictions.iter().all(|restriction| restriction.track != block.track_id))
            .count();
        let finding = if blocks.is_empty() { of_restrictions } else { format!("{finding} {of_restrictions}") };
        return advised(Condition::TracksAllowed, count + only_blocked == tracks, finding, advice::BARRED);
    }
    if !blocks.iter().all(andante_base::blocked::is_confidential) {
        return advised(Condition::TracksAllowed, blocked == tracks, finding, advice::OWN_BLOCK);
    }
    check(Condition::TracksAllowed, blocked == tracks, finding)
}

/// Checks the requests up to the first condition that none of them meets.
fn of_requests(facts: &Facts) -> Vec<DeliveryCheck> {
    let spec = &facts.campaign.spec;
    let is_on_target = facts.diagnosis.is_some_and(|diagnosis| !diagnosis.blocks(LostReason::NoTraffic));
    if !is_on_target && facts.off_target.is_none() {
        let finding = "No request has contained one of its tracks in the last minute.";
        return vec![check(Condition::TracksRequested, true, finding)];
    }
    let targets = |list: &[String], noun: &str| match list.len() {
        0 => format!("It targets all {noun}s."),
        1..=5 => format!("It targets {}.", list.join(", ")),
        count => format!("It targets {count} {noun}s."),
    };
    let mut markets = targets(&spec.markets, "market");
    let mut surfaces = targets(&spec.surfaces, "surface");
    let also = if is_on_target { "also " } else { "" };
    match facts.off_target {
        Some(OffTarget::Market(market)) => {
            markets += &format!(" Its tracks are {also}requested in {}.", String::from_utf8_lossy(&market));
        }
        Some(OffTarget::Surface) => surfaces += &format!(" Its tracks are {also}requested on other surfaces."),
        Some(OffTarget::NoLimit) | None => {}
    }
    let misses_markets = !is_on_target && matches!(facts.off_target, Some(OffTarget::Market(_)));
    let misses_surfaces = !is_on_target && facts.off_target == Some(OffTarget::Surface);
    let mut checks = vec![
        check(Condition::TracksRequested, false, "Requests contain its tracks."),
        check(Condition::Markets, misses_markets, markets),
    ];
    if !misses_markets {
        checks.push(check(Condition::Surfaces, misses_surfaces, surfaces));
    }
    checks
}

fn of_candidates(facts: &Facts, diagnosis: &Diagnosis) -> Vec<DeliveryCheck> {
    use LostReason::*;
    let spec = &facts.campaign.spec;
    let held = facts.tracks_held_back;
    let lost = |reason| percent::<0>(diagnosis.funnel.lost_share(reason));
    let stage = |condition, reason, finding: String| fitted(facts, condition, diagnosis.blocks(reason), finding);
    let floors = match (spec.relevance_floor > 0.0, spec.relative_floor > 0.0) {
        (false, false) => "have an invalid relevance. It has no floor".to_owned(),
        (true, false) => format!("are below the floor of {}", spec.relevance_floor),
        (false, true) => format!("are below {} times the typical relevance", spec.relative_floor),
        (true, true) => {
            format!("are below {} or below {} times the typical relevance", spec.relevance_floor, spec.relative_floor)
        }
    };
    let cap = match spec.frequency_cap {
        0 => "It has no frequency cap.".to_owned(),
        cap => {
            format!("{} of its bids meet the cap of {cap} in {}.", lost(FrequencyCap), length(spec.frequency_window_ms))
        }
    };
    // A token may be counted a step later than its bid, which distorts the share of a few.
    let unclaimed = if diagnosis.blocks(NotClaimed) || diagnosis.funnel.candidates_per_ms().is_some() {
        format!("{} of its winning bids get no placement.", lost(NotClaimed))
    } else {
        "Its bids have only just begun.".to_owned()
    };
    let heard = if facts.has_opted_in_tracks { "heard anyway or through its owner's opt-in" } else { "heard anyway" };
    let reach_advice = match diagnosis.blocks(Organic) {
        _ if facts.has_opted_in_tracks => advice::OWN_OPT_IN,
        true => advice::HEARD_ANYWAY,
        false => advice::fitted(Condition::WithinReach, facts.restrictions).technical,
    };
    let over_share =
        percent::<0>(diagnosis.funnel.lost_share(PromotedShare).max(diagnosis.funnel.lost_share(SlateFull)));
    vec![
        stage(
            Condition::RelevanceFloor,
            RelevanceFloor,
            format!("{} of its candidates {floors}.", lost(RelevanceFloor)),
        ),
        stage(
            Condition::TrackQuality,
            HeldBack,
            format!(
                "Skips hold back {held} of {}, which costs {} of its candidates.",
                counted(spec.tracks.len() as u64, "track"),
                lost(HeldBack)
            ),
        ),
        stage(
            Condition::ListenerCost,
            ListenerCost,
            format!("{} of its bids fail because the limit on listener cost lowers its boost.", lost(ListenerCost)),
        ),
        advised(
            Condition::WithinReach,
            diagnosis.blocks(Organic) || diagnosis.blocks(BoostCap),
            format!(
                "{} of its candidates are {heard}, and {} of the others need more than its boost cap of {}.",
                lost(Organic),
                lost(BoostCap),
                spec.boost_cap
            ),
            reach_advice,
        ),
        stage(Condition::FrequencyCap, FrequencyCap, cap),
        stage(
            Condition::ListenerLimit,
            ListenerLimit,
            format!("{} of its bids are for listeners whom the cap has no room to count.", lost(ListenerLimit)),
        ),
        stage(
            Condition::Price,
            SharedTrack,
            format!("{} of its bids lose their track to an equal or higher price.", lost(SharedTrack)),
        ),
        fitted(
            facts,
            Condition::PromotedShare,
            diagnosis.blocks(PromotedShare) || diagnosis.blocks(SlateFull),
            format!("{over_share} of its bids exceed the promoted share of {}.", percent::<0>(facts.promoted_share)),
        ),
        stage(Condition::OffersClaimed, NotClaimed, unclaimed),
    ]
}

fn of_placements(facts: &Facts, diagnosis: &Diagnosis) -> Vec<DeliveryCheck> {
    use LostReason::*;
    let CampaignState { spec, ledger, counters, .. } = facts.campaign;
    let Counters { billed, released, expired, refused_closed, skips, short_streams, .. } = *counters;
    let stage = |condition, reason, finding: String| fitted(facts, condition, diagnosis.blocks(reason), finding);
    let plays = |micros: u64| micros / spec.price_micros;
    let [candidates, needed] = [diagnosis.funnel.candidates_per_ms(), diagnosis.funnel.needed_per_ms()];
    let traffic = match candidates.zip(needed) {
        Some((candidates, needed)) => {
            let [candidates, needed] = [candidates, needed].map(|per_ms| per_ms * 3_600_000.0);
            format!(
                "It gets {candidates:.0} candidates an hour, and the rest of its plan needs {needed:.0} billed plays an hour."
            )
        }
        None => "Its traffic has only just begun.".to_owned(),
    };
    vec![
        stage(
            Condition::OutcomesReported,
            NotReported,
            format!("Of its tokens, {billed} were billed, {released} were released and {expired} expired."),
        ),
        stage(
            Condition::OutcomesInTime,
            ReportedLate,
            format!("{} came after the hold time of {}.", counted(refused_closed, "outcome"), length(spec.hold_ms)),
        ),
        advised(
            Condition::PlacementsBill,
            diagnosis.blocks(NotBilled),
            format!(
                "About {} of its placements are expected to bill. There were {} and {}.",
                percent::<0>(facts.pacing.billable_share),
                counted(skips, "skip"),
                counted(short_streams, "short stream")
            ),
            if spec.billable() == Kind::Impression {
                advice::NO_IMPRESSIONS
            } else {
                advice::of(Condition::PlacementsBill).technical
            },
        ),
        stage(
            Condition::MoneyFree,
            NothingFree,
            format!(
                "The money for {} is free. The money for {} is reserved, and {} of those are not expected to bill.",
                counted(plays(ledger.free_micros()), "play"),
                plays(ledger.open_micros()),
                plays(facts.pacing.stranded_micros.min(ledger.open_micros()))
            ),
        ),
        stage(
            Condition::Allowance,
            NoAllowance,
            format!("{} of its bids find no token.", percent::<0>(diagnosis.funnel.lost_share(NoAllowance))),
        ),
        stage(Condition::EnoughTraffic, LittleTraffic, traffic),
    ]
}

/// A length of time, rounded to the largest unit of which it has at least two.
fn length(ms: u64) -> String {
    let units = [("day", 86_400_000), ("hour", 3_600_000), ("minute", 60_000)];
    let (unit, unit_ms) = units.into_iter().find(|(_, unit_ms)| ms >= 2 * unit_ms).unwrap_or(("second", 1_000));
    counted((ms + unit_ms / 2) / unit_ms, unit)
}
