//! `ForecastCampaigns`: new campaigns and edits, which compete with each other.

use std::{collections::BTreeSet, sync::Arc};

use andante_api::v1::{self, CampaignSpec, ForecastCampaignsRequest};
use andante_base::work::checkpoint;
use andante_campaign::{
    forecast::{Campaign, Prediction, Question},
    goal::Goal,
    limits::MICROS_MAX,
    proto::{self, Caller, Spec},
    spec::{is_name, validate_update},
};
use async_recursion::async_recursion as boxed;
use tokio::time::Instant;

use super::{Asker, reply};
use crate::{
    CampaignView, Forecast, Inquiry, Management,
    requests::{admission::Admission, campaign::check_owner, error::ApiError, import::given_settings, spec},
};

/// The campaigns that a reply names as losers.
const LOSERS_MAX: usize = 20;
/// What stands in for a missing name or owner. The forecast does not depend on either.
const UNNAMED: &str = "unnamed";

/// One campaign of a call.
struct Plan {
    spec: Spec,
    booked: Option<Arc<proto::Campaign>>,
    /// Whether the caller has given a budget or a goal.
    has_goal: bool,
}

/// Forecasts these campaigns together.
#[boxed]
pub async fn forecast(
    management: &Management,
    requests: &[ForecastCampaignsRequest],
    caller: &Caller,
    deadline: Instant,
) -> Result<v1::ForecastCampaignsResponse, ApiError> {
    let asker = Asker { management, caller, deadline };
    let edited = |request: &ForecastCampaignsRequest| request.update && is_name(name_of(request));
    let names: Vec<&str> = requests.iter().filter(|request| edited(request)).map(name_of).collect();
    let mut found = Box::pin(management.campaigns.find_all(&names, deadline)).await.into_iter();
    let (mut plans, mut edits) = (Vec::new(), BTreeSet::new());
    let in_call =
        |at: usize, error: ApiError| if requests.len() > 1 { of_campaign(at, &requests[at], error) } else { error };
    for (at, request) in requests.iter().enumerate() {
        checkpoint().await;
        let named = if edited(request) { found.next().transpose()? } else { None };
        let there = named.and_then(|named| named.seen_by(caller).campaign);
        if there.is_some() && !edits.insert(name_of(request)) {
            return Err(in_call(at, ApiError::invalid("spec.name", "is listed more than once")));
        }
        plans.push(plan(asker, request, there).map_err(|error| in_call(at, error))?);
    }

    let mut names: Vec<&str> = requests.iter().map(|request| request.like_track_id.as_str()).collect();
    plans.iter().for_each(|plan| names.extend(plan.spec.tracks.iter().map(String::as_str)));
    let lookup = asker.look_up(&names).await?;
    let mut asked = Vec::new();
    for (at, (plan, request)) in plans.iter_mut().zip(requests).enumerate() {
        let owner = plan.spec.owner.clone();
        let rights = asker.rights(&lookup, &owner);
        plan.spec.tracks = rights.resolve(&plan.spec.tracks).await;
        let like = ("like_track_id", request.like_track_id.as_str());
        let planned = rights.planned(&plan.spec, plan.booked.as_deref(), like).await;
        asked.push(planned.map_err(|error| in_call(at, error))?);
    }
    let booked: Vec<_> = plans.iter().filter_map(|plan| plan.booked.clone()).collect();
    let inquiry = Inquiry { question: Question::Booking, asked, booked: &booked, owners: &caller.owners };
    let forecast = Box::pin(management.forecasts.forecast(inquiry, deadline)).await?;

    let mut forecasts = Vec::new();
    for (at, (plan, request)) in plans.iter().zip(requests).enumerate() {
        let (campaign, prediction) = (&forecast.asked[at], &forecast.answer.predictions[at]);
        let tracks = reply::Tracks::of(asker, &plan.spec, campaign, prediction).await;
        forecasts.push(v1::Forecast {
            name: name_of(request).to_owned(),
            gaps: Some(tracks.gaps(&forecast.basis, &lookup)),
            tracks: tracks.best(&lookup, reply::TRACKS_LISTED),
            ..figures(plan, campaign, prediction)
        });
    }
    let longest_ms = forecast.asked.iter().map(|one| one.bidder.end_ms.saturating_sub(one.bidder.start_ms)).max();
    let basis = reply::basis(asker, &forecast.basis, longest_ms.unwrap_or(0));
    Ok(v1::ForecastCampaignsResponse { forecasts, loss: Some(loss(asker, &forecast)), basis: Some(basis) })
}

fn name_of(request: &ForecastCampaignsRequest) -> &str {
    request.spec.as_ref().map_or("", |spec| &spec.name)
}

/// Says in an error which of several campaigns it is about.
fn of_campaign(at: usize, request: &ForecastCampaignsRequest, error: ApiError) -> ApiError {
    let ApiError::Invalid(mut violations) = error else { return error };
    let which = if is_name(name_of(request)) { format!("{:?}", name_of(request)) } else { (at + 1).to_string() };
    violations.iter_mut().for_each(|violation| violation.description += &format!(" (in campaign {which})"));
    ApiError::Invalid(violations)
}

/// The complete, valid settings of a new campaign, or of the one that is `there` after its edit.
fn plan(asker: Asker<'_>, request: &ForecastCampaignsRequest, there: Option<CampaignView>) -> Result<Plan, ApiError> {
    let (admission, now_ms) = (Admission::new(asker.management, asker.caller), asker.management.agreed_ms());
    let given = request.spec.as_ref().ok_or_else(|| ApiError::invalid("spec", "is required"))?;
    if let Some(there) = there {
        let old = there.campaign.spec.as_ref().ok_or(ApiError::Internal)?;
        if old.goal() == Goal::OptIn {
            return Err(ApiError::invalid("spec.name", "carries an opt-in, so forecast its tracks as an opt-in"));
        }
        let record = v1::ImportCampaignsRequest { given: request.given.clone(), ..Default::default() };
        let merged = admission.complete(&given_settings(&record, given, &there, now_ms)?, Some(old));
        check_owner("spec.owner", &merged.owner, asker.caller)?;
        let new = spec::from_wire(&merged, now_ms).map_err(ApiError::Invalid)?;
        validate_update(old, &new, now_ms).map_err(|errors| ApiError::Invalid(spec::violations(errors)))?;
        return Ok(Plan { spec: new, booked: Some(there.campaign), has_goal: true });
    }
    let mut given: CampaignSpec = admission.complete(given, None);
    if given.name.is_empty() {
        given.name = UNNAMED.to_owned();
    }
    if given.owner.is_empty() && !asker.is_bound() {
        given.owner = UNNAMED.to_owned();
    }
    let has_goal = given.budget_micros > 0 || given.goal_plays > 0;
    match (has_goal, given.price_micros) {
        (true, _) => {}
        (false, 0) => given.goal_plays = MICROS_MAX,
        (false, _) => given.budget_micros = MICROS_MAX,
    }
    Ok(Plan { spec: admission.new_spec(&given, now_ms)?, booked: None, has_goal })
}

/// The figures of a campaign's whole flight.
fn figures(plan: &Plan, campaign: &Campaign, prediction: &Prediction) -> v1::Forecast {
    let (delivered_plays, settled_micros) = plan
        .booked
        .as_ref()
        .map_or((0, 0), |booked| (booked.counters.unwrap_or_default().billed, booked.settled_micros));
    let plays = |more: f64| delivered_plays.saturating_add(more.round() as u64);
    let micros = |more: f64| match plan.spec.counts_plays {
        true => 0,
        false => {
            settled_micros.saturating_add((more.round() as u64).saturating_mul(plan.spec.price_micros)).min(MICROS_MAX)
        }
    };
    let more = prediction.supply.unwrap_or_default().up_to(campaign.goal_plays);
    v1::Forecast {
        limit: reply::limit(prediction.limit).into(),
        explanation: reply::explanation(prediction, campaign, more.low >= campaign.goal_plays).to_owned(),
        expected_plays: plays(more.expected),
        low_plays: plays(more.low.floor()),
        high_plays: plays(more.high.ceil()),
        expected_micros: micros(more.expected),
        goal_plays: if plan.has_goal { plays(campaign.goal_plays) } else { 0 },
        deliverable_plays: plays(prediction.deliverable_plays),
        deliverable_micros: micros(prediction.deliverable_plays),
        delivered_plays,
        is_edit: plan.booked.is_some(),
        ..v1::Forecast::default()
    }
}

/// What the booked campaigns lose, as far as the caller may know it.
fn loss(asker: Asker<'_>, forecast: &Forecast) -> v1::ForecastLoss {
    let (mut campaigns, mut others) = (Vec::new(), forecast.answer.bystander_loss);
    for (rival, lost) in forecast.rivals.iter().zip(&forecast.answer.losses) {
        match rival.spec.as_ref().filter(|spec| asker.caller.covers(&spec.owner)) {
            Some(spec) => {
                let plays = lost.round() as u64;
                let micros = spec.money(plays.saturating_mul(spec.price_micros));
                campaigns.push(v1::CampaignLoss { name: spec.name.clone(), owner: spec.owner.clone(), plays, micros });
            }
            None => others += lost,
        }
    }
    let unit = if asker.is_bound() { 10f64.powf(others.max(10.0).log10().floor()) } else { 1.0 };
    let plays = campaigns.iter().map(|loss| loss.plays).sum::<u64>() + ((others / unit).round() * unit) as u64;
    campaigns.retain(|loss| loss.plays > 0);
    campaigns.sort_by(|one, other| other.plays.cmp(&one.plays).then_with(|| one.name.cmp(&other.name)));
    campaigns.truncate(LOSERS_MAX);
    v1::ForecastLoss { plays, campaigns }
}
