//! `GetLift`.

use andante_api::v1;
use andante_base::feature;
use andante_campaign::{
    lift::{Estimate, Group, Lift},
    proto::Caller,
};
use async_recursion::async_recursion as boxed;
use tokio::time::Instant;

use super::{error::ApiError, report};
use crate::Management;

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
    management.require_level(feature::HISTORY, "estimates of lift")?;
    let name = request.campaign;
    let lift = management.reports.lift(query, deadline).await?;
    if !name.is_empty()
        && lift == Lift::default()
        && management.reports.changes(&name, &caller, deadline).await?.is_empty()
    {
        return Err(ApiError::NotFound(name));
    }
    Ok(v1::GetLiftResponse { currency: management.cluster_settings().currency.into(), ..shown(&lift) })
}

fn shown(lift: &Lift) -> v1::GetLiftResponse {
    let group =
        |group: Group| Some(v1::LiftGroup { placements: group.placements as u64, streams: group.streams as u64 });
    let price = |streams: f64| (streams > 0.0).then(|| lift.micros / streams);
    let estimate = |Estimate { additional, low, high }| v1::LiftEstimate {
        additional_streams: additional,
        additional_streams_low: low,
        additional_streams_high: high,
        price_micros: price(additional),
        price_low_micros: price(high),
        price_high_micros: price(low),
    };
    let [promoted, held_out] = if lift.campaigns > 0.0 { [lift.promoted, lift.held_out] } else { lift.waiting };
    let needed = lift.estimate().err();
    v1::GetLiftResponse {
        currency: String::new(),
        campaigns: lift.campaigns as u64,
        campaigns_left_out: lift.left_out as u64,
        promoted: group(promoted),
        held_out: group(held_out),
        spent_micros: lift.micros as u64,
        estimate: lift.estimate().ok().map(estimate),
        promoted_needed: needed.map_or(0, |needed| needed.promoted),
        held_out_needed: needed.map_or(0, |needed| needed.held_out),
    }
}
