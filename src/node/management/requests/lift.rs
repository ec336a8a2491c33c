//! `GetLift`.

use andante_api::v1;
use andante_campaign::{
    lift::{Estimate, Group, Lift},
    proto::Caller,
};
use andante_macros::boxed;
use tokio::time::Instant;

use super::report;
use crate::{Management, error::ApiError, histories::Lifts};

/// Estimates the plays that promotion has added.
#[boxed]
pub async fn get(
    management: &Management,
    v1::GetLiftRequest { campaign, owner }: v1::GetLiftRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::GetLiftResponse, ApiError> {
    let request = v1::GetReportRequest { campaign, owner, ..Default::default() };
    let query = report::query(&request, &caller, management.agreed_ms())?;
    let name = request.campaign;
    let lifts = management.reports.lift(query, deadline).await?;
    if !name.is_empty()
        && lifts.all == Lift::default()
        && lifts.biased == 0.0
        && management.reports.changes(&name, &caller, deadline).await?.is_empty()
    {
        return Err(ApiError::NotFound(name));
    }
    Ok(v1::GetLiftResponse { currency: management.cluster_settings().currency.into(), ..shown(&lifts) })
}

fn shown(Lifts { all: lift, paid, biased }: &Lifts) -> v1::GetLiftResponse {
    let group =
        |group: Group| Some(v1::LiftGroup { placements: group.placements as u64, streams: group.streams as u64 });
    // No promotion can have added more streams than its listeners have played.
    let bounded =
        |lift: &Lift| lift.estimate().ok().map(|it| Estimate { high: it.high.min(lift.promoted.streams), ..it });
    let is_mixed = paid.campaigns > 0.0 && paid.campaigns < lift.campaigns;
    let priced = bounded(if is_mixed { paid } else { lift });
    let price = |end: fn(Estimate) -> f64| priced.map(end).filter(|streams| *streams > 0.0).map(|it| lift.micros / it);
    let estimate = |Estimate { additional, low, high }| v1::LiftEstimate {
        additional_streams: additional,
        additional_streams_low: low,
        additional_streams_high: high,
        price_micros: price(|priced| priced.additional),
        price_low_micros: price(|priced| priced.high),
        price_high_micros: price(|priced| priced.low),
        paid_streams: priced.filter(|_| is_mixed).map(|priced| priced.additional),
    };
    let [promoted, held_out] = if lift.campaigns > 0.0 { [lift.promoted, lift.held_out] } else { lift.waiting };
    let needed = lift.estimate().err();
    v1::GetLiftResponse {
        currency: String::new(),
        campaigns: lift.campaigns as u64,
        campaigns_left_out: lift.left_out as u64,
        campaigns_biased: *biased as u64,
        promoted: group(promoted),
        held_out: group(held_out),
        spent_micros: lift.micros as u64,
        estimate: bounded(lift).map(estimate),
        promoted_needed: needed.map_or(0, |needed| needed.promoted),
        held_out_needed: needed.map_or(0, |needed| needed.held_out),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One campaign with 1,000 promoted streams, of which all were added.
    fn campaign(micros: f64) -> Lift {
        Lift::from_numbers(&[1.0, 0.0, micros, 1_000.0, 900.0, 2_000.0, 1_000.0, 2_000.0, 0.0])
    }

    #[test]
    fn free_streams_do_not_lower_the_price_and_no_more_are_added_than_were_played() {
        let mut all = campaign(20e6);
        let paid = campaign(20e6);
        let alone = shown(&Lifts { all, paid, biased: 0.0 }).estimate.unwrap();
        assert_eq!((alone.price_micros, alone.paid_streams, alone.additional_streams_high), (Some(20e3), None, 1e3));
        all += campaign(0.0);
        let mixed = shown(&Lifts { all, paid, biased: 0.0 }).estimate.unwrap();
        assert_eq!((mixed.additional_streams, mixed.price_micros, mixed.paid_streams), (2e3, Some(20e3), Some(1e3)));
    }
}
