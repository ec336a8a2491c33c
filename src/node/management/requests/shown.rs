//! Campaigns as the API shows them.

use andante_api::v1;
use andante_base::wire_spec::{plays, to_wire};
use andante_campaign::{proto, version::Version};

use crate::CampaignView;

/// A campaign for the API, as it stands now.
pub(crate) fn campaign(view: &CampaignView, now_ms: u64) -> v1::Campaign {
    let proto::Campaign { spec, incarnation, created_ms, updated_ms, settled_micros, open_micros, .. } =
        view.campaign.as_ref();
    let counters = view.campaign.counters.unwrap_or_default();
    let in_money = |amount: u64| spec.as_ref().map_or(amount, |spec| spec.money(amount));
    v1::Campaign {
        spec: spec.as_ref().map(to_wire),
        etag: Version::of(&view.campaign).to_string(),
        state: state_to_wire(view.campaign.state()) as i32,
        incarnation: *incarnation,
        created_ms: *created_ms,
        updated_ms: *updated_ms,
        ledger: Some(v1::Ledger {
            settled_micros: in_money(*settled_micros),
            open_micros: in_money(*open_micros),
            billed: counters.billed,
            impressions: counters.impressions,
            streams: counters.streams,
            short_streams: counters.short_streams,
            skips: counters.skips,
            saves: counters.saves,
            released: counters.released,
            expired: counters.expired,
            refused_closed: counters.refused_closed,
            held_out: counters.held_out,
            held_out_streams: counters.held_out_streams,
            billed_late: counters.billed_late,
            unfunded: counters.unfunded,
            reversed: counters.reversed,
            credited_micros: in_money(counters.credited_micros),
            late_reserve_micros: in_money(late_reserve_micros(&view.campaign)),
            open_allowances: view.open_allowances,
        }),
        explanation: view.explanation_at(now_ms).to_owned(),
        phase: view.phase(now_ms) as i32,
        deleted_ms: view.campaign.deleted_ms,
        pause_locked: view.campaign.pause_locked,
        opt_in_artist: spec.as_ref().and_then(|spec| Some(spec.opt_in.as_ref()?.artist.clone())),
        barred_tracks: view.campaign.restrictions.iter().map(barred).collect(),
        attention: view.attention.clone().filter(|_| view.phase(now_ms) != v1::CampaignPhase::Finished),
        planned_micros: view.planned_micros.map(in_money),
        planned_plays: spec.as_ref().zip(view.planned_micros).map_or(0, |(spec, planned)| plays(spec, planned)),
    }
}

fn barred(restriction: &proto::Restriction) -> v1::BarredTrack {
    v1::BarredTrack { track_id: restriction.track.clone(), reason: restriction.why(), since_ms: restriction.since_ms }
}

/// The part of a budget that grants leave, for the usual late plays or for those from before a cut.
fn late_reserve_micros(campaign: &proto::Campaign) -> u64 {
    let budget_micros = campaign.spec.as_ref().map_or(0, |spec| spec.budget_micros);
    let free_micros = budget_micros.saturating_sub(campaign.settled_micros + campaign.open_micros);
    let of_budget = campaign.cut_reserves.iter().filter(|reserve| reserve.day.is_none());
    of_budget.map(|reserve| reserve.micros.min(free_micros)).fold(campaign.late_reserve_micros, u64::max)
}

/// A campaign's state as the API shows it.
pub fn state_to_wire(state: proto::State) -> v1::CampaignState {
    match state {
        proto::State::Unspecified => v1::CampaignState::Unspecified,
        proto::State::Active => v1::CampaignState::Active,
        proto::State::Paused => v1::CampaignState::Paused,
        proto::State::Ended => v1::CampaignState::Ended,
        proto::State::Deleting => v1::CampaignState::Deleting,
    }
}

/// `None`: all states.
pub(crate) fn state_from_wire(state: v1::CampaignState) -> Option<proto::State> {
    match state {
        v1::CampaignState::Unspecified => None,
        v1::CampaignState::Active => Some(proto::State::Active),
        v1::CampaignState::Paused => Some(proto::State::Paused),
        v1::CampaignState::Ended => Some(proto::State::Ended),
        v1::CampaignState::Deleting => Some(proto::State::Deleting),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_campaign_shows_its_ledger() {
        let campaign = proto::Campaign {
            spec: Some(proto::Spec { end_ms: 100_000, budget_micros: 1_000, price_micros: 10, ..Default::default() }),
            incarnation: 2,
            revision: 4,
            state: proto::State::Paused as i32,
            settled_micros: 30,
            open_micros: 20,
            counters: Some(proto::Counters { billed: 3, skips: 1, ..Default::default() }),
            ..Default::default()
        };
        let view = CampaignView {
            attention: None,
            campaign: Arc::new(campaign),
            open_allowances: 2,
            explanation: "paused".into(),
            planned_micros: None,
        };
        let shown = super::campaign(&view, 5_000);
        assert_eq!((shown.etag.as_str(), shown.state()), ("2-4", v1::CampaignState::Paused));
        assert_eq!(shown.phase(), v1::CampaignPhase::Paused);
        let ledger = shown.ledger.unwrap();
        assert_eq!((ledger.settled_micros, ledger.open_micros, ledger.billed, ledger.skips), (30, 20, 3, 1));
        assert_eq!((ledger.open_allowances, shown.explanation.as_str()), (2, "paused"));
    }
}
