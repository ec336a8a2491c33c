//! A campaign's phase, and why it does not deliver as planned. The book decides first. The actor's status matters only
//! while the campaign runs.

use std::borrow::Cow;

use andante_actor::{
    cell::{Cell, HolderState, OffTarget, track_key},
    shard::{Role, Shard},
};
use andante_api::v1::CampaignPhase;
use andante_base::{blocked::Blocked, calendar, settings::ClusterSettings};
use andante_campaign::{
    controller::PacingStatus,
    day::Today,
    explain::{LostReason, NO_TRAFFIC_MS},
    goal::Goal,
    proto::{self, State},
};

use super::{CampaignView, daily_cap::LowCap};

/// Why no campaign gets allowances from a node without space.
pub const DISK_FULL: &str = "the disk of its leader is full, so no money can be reserved until there is space";
/// The explanation for a campaign whose actor is no longer restarted.
pub const QUARANTINED: &str = "quarantined: its actor failed too often; pause and resume the campaign to restart it";
/// The explanation for a campaign whose actor is being restarted.
pub const FAILED: &str = "its actor failed and is being restarted";
const KEPT_BY_CUT: &str = "its remaining money is kept for late plays from before a cut";
const LOW_CAP: &str = "its daily cap is too low to spend the budget by the end of the flight";

impl CampaignView {
    /// Where the campaign stands at a moment.
    pub fn phase(&self, now_ms: u64) -> CampaignPhase {
        phase(&self.campaign, now_ms)
    }

    /// The explanation that goes with the phase at a moment. The view is from an earlier moment, or from a node with
    /// another clock, so the flight may have begun or ended in between.
    pub fn explanation_at(&self, now_ms: u64) -> &str {
        let is_outside_flight = |text| [LostReason::NotStarted.text(), LostReason::Ended.text()].contains(&text);
        match self.phase(now_ms) {
            _ if self.campaign.deleted_ms > 0 => &self.explanation,
            CampaignPhase::Deleting | CampaignPhase::Unspecified => &self.explanation,
            CampaignPhase::Running if !is_outside_flight(self.explanation.as_str()) => &self.explanation,
            phase => explain_phase(phase),
        }
    }
}

fn phase(campaign: &proto::Campaign, now_ms: u64) -> CampaignPhase {
    // Every campaign in the book has settings.
    let Some(spec) = &campaign.spec else { return CampaignPhase::Unspecified };
    phase_of(spec, campaign.state(), campaign.settled_micros, campaign.open_micros, now_ms)
}

/// Where a campaign with these settings and amounts stands at a moment.
pub fn phase_of(spec: &proto::Spec, state: State, settled_micros: u64, open_micros: u64, now_ms: u64) -> CampaignPhase {
    let unbilled_micros = spec.budget_micros.saturating_sub(settled_micros);
    match state {
        State::Unspecified => CampaignPhase::Unspecified,
        State::Deleting => CampaignPhase::Deleting,
        State::Ended => CampaignPhase::Ended,
        State::Active | State::Paused if now_ms >= spec.end_ms && spec.next_month().is_none() => {
            CampaignPhase::Finished
        }
        State::Paused => CampaignPhase::Paused,
        State::Active if now_ms < spec.start_ms => CampaignPhase::Scheduled,
        State::Active if open_micros == 0 && unbilled_micros < spec.price_micros => CampaignPhase::Exhausted,
        State::Active => CampaignPhase::Running,
    }
}

/// Why a campaign does not deliver as planned; empty if it does. `shard` is the campaign's on this node, whose disk may
/// be full. `blocked` is the result of [`why_blocked`].
pub fn explain(
    campaign: &proto::Campaign,
    shard: Option<&Shard>,
    blocked: Option<&'static str>,
    disk_full: bool,
    now_ms: u64,
) -> Cow<'static, str> {
    let today = shard.and_then(|shard| capped_day(campaign, shard, now_ms));
    let known = match phase(campaign, now_ms) {
        CampaignPhase::Running => match shard {
            _ if blocked.is_some() => blocked.unwrap_or_default(),
            _ if is_at_daily_cap(campaign, today) => "it has reached its daily cap and continues tomorrow",
            _ if is_kept_by_cut(campaign, today) => KEPT_BY_CUT,
            Some(shard) if disk_full && shard.role() == Role::Leading => DISK_FULL,
            Some(shard) => return with_low_cap(explain_running(campaign, shard, now_ms), campaign, today, now_ms),
            None => "",
        },
        phase => explain_phase(phase),
    };
    known.into()
}

/// What the phase alone explains.
fn explain_phase(phase: CampaignPhase) -> &'static str {
    match phase {
        CampaignPhase::Paused => "paused",
        CampaignPhase::Ended => "ended",
        CampaignPhase::Deleting => "being deleted: waiting for the outcomes of its last placements",
        CampaignPhase::Scheduled => LostReason::NotStarted.text(),
        CampaignPhase::Finished => LostReason::Ended.text(),
        CampaignPhase::Exhausted => LostReason::BudgetExhausted.text(),
        CampaignPhase::Running | CampaignPhase::Unspecified => "",
    }
}

/// Says so if the cluster's pause, blocks, restrictions or a suspension stop the whole campaign.
pub fn why_blocked(spec: &proto::Spec, restrictions: &[proto::Restriction], blocked: &Blocked) -> Option<&'static str> {
    if let Some(paused) = blocked.why_paused(&spec.owner) {
        return Some(paused.reason());
    }
    if blocked.is_suspended(&spec.owner) {
        return Some("its owner is suspended");
    }
    let is_barred = |track: &&String| restrictions.binary_search_by(|restriction| restriction.track.cmp(track)).is_ok();
    let for_all = blocked.hashes();
    let mut tracks = spec.tracks.iter().filter(|track| !is_barred(track)).map(track_key);
    tracks.all(|track| for_all.contains(&track) || blocked.stops(&spec.owner, track)).then_some(
        match restrictions.len() {
            0 => "all its tracks are blocked",
            barred if barred == spec.tracks.len() => "all its tracks are barred",
            _ => "all its tracks are blocked or barred",
        },
    )
}

/// Says so if the campaign carries an opt-in, and none of its surfaces has a limit on listener cost.
pub fn why_unlimited(spec: &proto::Spec, settings: &ClusterSettings) -> Option<&'static str> {
    let is_targeted = |surface: &String| spec.surfaces.is_empty() || spec.surfaces.contains(surface);
    let has_limit = || settings.listener_cost_limit > 0.0 || settings.surface_cost_limits.keys().any(is_targeted);
    (spec.goal() == Goal::OptIn && !has_limit()).then_some("no limit on listener cost is set, which opt-ins need")
}

/// The current day of a campaign that has a daily cap.
fn capped_day(campaign: &proto::Campaign, shard: &Shard, now_ms: u64) -> Option<Today> {
    campaign.spec.as_ref().filter(|spec| spec.daily_cap_micros > 0)?;
    let book = shard.book();
    book.stored(campaign.key).and_then(|stored| calendar::today(&book, &stored.state(), now_ms))
}

/// Whether today's billings leave less of the daily cap than one delivery costs.
fn is_at_daily_cap(campaign: &proto::Campaign, today: Option<Today>) -> bool {
    let capped = campaign.spec.as_ref().zip(today);
    capped.is_some_and(|(spec, today)| today.settled_micros + spec.price_micros > spec.daily_cap_micros)
}

/// Whether the reserve of a cut leaves less of the budget or of today's cap than one delivery costs.
fn is_kept_by_cut(campaign: &proto::Campaign, today: Option<Today>) -> bool {
    let Some(spec) = &campaign.spec else { return false };
    campaign.cut_reserves.iter().any(|reserve| {
        let unbilled_micros = match (reserve.day, today) {
            (None, _) => spec.budget_micros.saturating_sub(campaign.settled_micros),
            (Some(day), Some(today)) if day == today.day.number => {
                spec.daily_cap_micros.saturating_sub(today.settled_micros)
            }
            _ => return false,
        };
        reserve.micros > 0 && unbilled_micros.saturating_sub(reserve.micros) < spec.price_micros
    })
}

/// Names a daily cap that makes the budget unreachable, in place of a reason which says that nothing is wrong.
fn with_low_cap(
    reason: Cow<'static, str>,
    campaign: &proto::Campaign,
    today: Option<Today>,
    now_ms: u64,
) -> Cow<'static, str> {
    use LostReason::{AwaitsFirstReport, AwaitsOutcomes, CatchingUp, NoBillings, NoPlacements};
    let without_obstacle = [CatchingUp, NoPlacements, NoBillings, AwaitsOutcomes, AwaitsFirstReport];
    let reassures = reason.is_empty() || without_obstacle.map(LostReason::text).contains(&&*reason);
    let low_cap = |(spec, today)| LowCap::of(spec, campaign.settled_micros, today, now_ms);
    if reassures && campaign.spec.as_ref().zip(today).and_then(low_cap).is_some() { LOW_CAP.into() } else { reason }
}

/// Explains a running campaign. Only the leader has the actor's status.
fn explain_running(campaign: &proto::Campaign, shard: &Shard, now_ms: u64) -> Cow<'static, str> {
    let Some(cell) = shard.cell(campaign.key) else { return "".into() };
    let reason = match cell.state() {
        HolderState::Quarantined => QUARANTINED,
        HolderState::Failed => FAILED,
        HolderState::Running => from_status(&cell.status(), campaign.plan_from_ms, silent_until(&cell, now_ms)),
        HolderState::Dormant if shard.role() == Role::Leading => LostReason::NoTraffic.text(),
        HolderState::Dormant => "",
    };
    let off_target = cell.off_target(now_ms).filter(|_| reason == LostReason::NoTraffic.text());
    off_target.map_or(reason.into(), |off_target| without_traffic(off_target).into())
}

/// The time up to which a cell has had no traffic since its latest status. An actor publishes a status only while it has
/// candidates, but a cell with few of them steps seldom.
pub fn silent_until(cell: &Cell, now_ms: u64) -> u64 {
    if cell.schedule().has_new_traffic() { 0 } else { now_ms }
}

/// Explains why a campaign has no traffic although its tracks are candidates.
fn without_traffic(off_target: OffTarget) -> String {
    let elsewhere = match off_target {
        OffTarget::Market(market) => format!("in other markets ({})", String::from_utf8_lossy(&market)),
        OffTarget::Surface => "on other surfaces".into(),
        OffTarget::NoLimit => "on surfaces without a limit on listener cost, which opt-ins need".into(),
    };
    format!("{}: its tracks are requested only {elsewhere}", LostReason::NoTraffic.text())
}

/// What an actor's latest status says about a campaign whose plan restarted at `plan_from_ms`.
fn from_status(status: &PacingStatus, plan_from_ms: u64, now_ms: u64) -> &'static str {
    if now_ms >= status.at_ms + NO_TRAFFIC_MS {
        LostReason::NoTraffic.text()
    } else if status.at_ms < plan_from_ms {
        // The status predates the restart, at which the campaign was on plan.
        ""
    } else {
        status.diagnosis.explanation.map_or("", LostReason::text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_000;
    const END_MS: u64 = 9_000;

    fn campaign(state: State, settled_micros: u64, open_micros: u64) -> proto::Campaign {
        let spec = proto::Spec {
            start_ms: START_MS,
            end_ms: END_MS,
            budget_micros: 100,
            price_micros: 10,
            ..Default::default()
        };
        proto::Campaign { spec: Some(spec), state: state.into(), settled_micros, open_micros, ..Default::default() }
    }

    #[test]
    fn a_phase_follows_from_state_flight_and_ledger() {
        for (now_ms, state, settled_micros, open_micros, expected) in [
            (START_MS - 1, State::Active, 0, 0, CampaignPhase::Scheduled),
            (START_MS, State::Active, 0, 0, CampaignPhase::Running),
            (START_MS, State::Active, 90, 0, CampaignPhase::Running),
            (START_MS, State::Active, 90, 10, CampaignPhase::Running),
            (START_MS, State::Active, 91, 0, CampaignPhase::Exhausted),
            (END_MS, State::Active, 50, 10, CampaignPhase::Finished),
            (END_MS, State::Active, 100, 0, CampaignPhase::Finished),
            (START_MS - 1, State::Paused, 0, 0, CampaignPhase::Paused),
            (START_MS, State::Paused, 100, 0, CampaignPhase::Paused),
            (END_MS, State::Paused, 0, 0, CampaignPhase::Finished),
            (START_MS, State::Ended, 0, 10, CampaignPhase::Ended),
            (END_MS, State::Ended, 0, 0, CampaignPhase::Ended),
            (END_MS, State::Deleting, 0, 10, CampaignPhase::Deleting),
        ] {
            let campaign = campaign(state, settled_micros, open_micros);
            assert_eq!(phase(&campaign, now_ms), expected, "{state:?} at {now_ms}, {settled_micros} settled");
        }
    }

    #[test]
    fn the_explanation_fits_the_phase_if_the_flight_has_begun_or_ended_since_the_read() {
        let not_started = LostReason::NotStarted.text();
        let ended = LostReason::Ended.text();
        for (state, read, now_ms, expected) in [
            (State::Active, "", END_MS, ended),
            (State::Active, FAILED, END_MS, ended),
            (State::Paused, "paused", END_MS, ended),
            (State::Paused, ended, END_MS - 1, "paused"),
            (State::Active, ended, END_MS - 1, ""),
            (State::Active, not_started, START_MS, ""),
            (State::Active, "", START_MS - 1, not_started),
            (State::Active, FAILED, START_MS, FAILED),
            (State::Deleting, "deleted", END_MS, "deleted"),
        ] {
            let campaign = campaign(state, 0, 0).into();
            let explanation = read.into();
            let view =
                CampaignView { campaign, explanation, open_allowances: 0, planned_micros: None, attention: None };
            assert_eq!(view.explanation_at(now_ms), expected, "{state:?} at {now_ms}, read as {read:?}");
        }
    }

    #[test]
    fn what_the_book_knows_is_explained_on_any_node_at_once() {
        for (now_ms, state, settled_micros, expected) in [
            (START_MS - 1, State::Active, 0, LostReason::NotStarted.text()),
            (START_MS, State::Active, 100, LostReason::BudgetExhausted.text()),
            (START_MS, State::Paused, 0, "paused"),
            (START_MS, State::Ended, 0, "ended"),
            (END_MS, State::Active, 0, LostReason::Ended.text()),
            (START_MS, State::Active, 0, ""),
        ] {
            let explained = explain(&campaign(state, settled_micros, 0), None, None, false, now_ms);
            assert_eq!(explained, expected, "{state:?} at {now_ms}");
        }
    }

    #[test]
    fn a_daily_cap_that_is_too_low_replaces_only_reasons_that_reassure() {
        let today = Today { day: proto::Day { number: 0, ends_ms: 86_400_000 }, starts_ms: 0, settled_micros: 0 };
        let catching_up = LostReason::CatchingUp.text();
        let shared = LostReason::SharedTrack.text();
        for (cap_micros, reason, expected) in
            [(90, "", LOW_CAP), (90, catching_up, LOW_CAP), (90, shared, shared), (100, catching_up, catching_up)]
        {
            let mut campaign = campaign(State::Active, 0, 0);
            campaign.spec.as_mut().expect("it has settings").daily_cap_micros = cap_micros;
            assert_eq!(with_low_cap(reason.into(), &campaign, Some(today), START_MS), expected);
        }
    }

    #[test]
    fn tracks_that_come_by_elsewhere_are_told_with_the_place() {
        let told = [OffTarget::Market(*b"GB"), OffTarget::Surface].map(without_traffic);
        assert!(told[0].ends_with(": its tracks are requested only in other markets (GB)"), "{}", told[0]);
        assert!(told[1].ends_with(": its tracks are requested only on other surfaces"), "{}", told[1]);
    }

    #[test]
    fn an_actors_word_holds_until_the_plan_restarts_or_the_campaign_has_no_candidates() {
        let mut status = PacingStatus { at_ms: 10_000, ..Default::default() };
        status.diagnosis.explanation = Some(LostReason::SharedTrack);
        assert_eq!(from_status(&status, 9_000, 12_000), LostReason::SharedTrack.text());
        assert_eq!(from_status(&status, 11_000, 12_000), "");
        assert_eq!(from_status(&status, 9_000, 70_000), LostReason::NoTraffic.text());
        assert_eq!(from_status(&status, 11_000, 70_000), LostReason::NoTraffic.text());
    }
}
