//! `ForecastCampaigns`: new campaigns and edits, which compete with each other.

use std::{collections::BTreeSet, sync::Arc};

use andante_api::{
    settings,
    v1::{self, CampaignSpec, ForecastCampaignsRequest},
};
use andante_base::work::checkpoint;
use andante_campaign::{
    forecast::{Campaign, Prediction, Question},
    limits::MICROS_MAX,
    proto::{self, Caller, Spec},
    spec::is_name,
};
use andante_macros::boxed;
use andante_rules::register::Lookup;
use tokio::time::{Duration, Instant};

use super::{Asker, reply};
use crate::{
    CampaignView, Forecast, Inquiry, Management,
    error::ApiError,
    requests::{
        admission::{Admission, Draft, Verdict, check_editable},
        import::given_settings,
    },
    shard_client::part_of,
};

/// The campaigns that a reply names as losers.
const LOSERS_MAX: usize = 20;
/// The longest wait for the deliveries of all edited campaigns together.
const DELIVERIES_WAIT: Duration = Duration::from_secs(5);
/// What stands in for a missing name or owner. The forecast does not depend on either.
const UNNAMED: &str = "unnamed";

/// One campaign of a call.
struct Plan {
    spec: Spec,
    booked: Option<Arc<proto::Campaign>>,
    /// Whether the caller has given a budget or a goal.
    has_goal: bool,
    /// Why the caller could not book the campaign as it is.
    refusal: Option<String>,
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
    let mut current = Vec::new();
    let mut edits = BTreeSet::new();
    let in_call =
        |at: usize, error: ApiError| if requests.len() > 1 { of_campaign(at, &requests[at], error) } else { error };
    for (at, request) in requests.iter().enumerate() {
        checkpoint().await;
        let named = if edited(request) { found.next().transpose()? } else { None };
        let there = named.and_then(|named| named.seen_by(caller).campaign);
        if there.is_some() && !edits.insert(name_of(request)) {
            return Err(in_call(at, ApiError::invalid("spec.name", "is listed more than once")));
        }
        current.push(there);
    }

    let lookup = Arc::new(asker.look_up(&track_names(requests, &current)).await?);
    let mut plans = Vec::new();
    let mut asked = Vec::new();
    for (at, (there, request)) in current.into_iter().zip(requests).enumerate() {
        checkpoint().await;
        let plan = Box::pin(plan(asker, request, there, &lookup)).await.map_err(|error| in_call(at, error))?;
        let rights = asker.rights(&lookup, &plan.spec.owner);
        let like = ("like_track_id", request.like_track_id.as_str());
        let planned = rights.planned(&plan.spec, plan.booked.as_deref(), like).await;
        asked.push(planned.map_err(|error| in_call(at, error))?);
        plans.push(plan);
    }
    let booked: Vec<_> = plans.iter().filter_map(|plan| plan.booked.clone()).collect();
    let inquiry = Inquiry { question: Question::Booking, asked, booked: &booked, owners: &caller.owners };
    let mut forecast = Box::pin(management.forecasts.forecast(inquiry, deadline)).await?;
    Box::pin(follow_projections(management, &plans, &mut forecast, deadline)).await;

    let mut forecasts = Vec::new();
    for (at, (plan, request)) in plans.iter().zip(requests).enumerate() {
        let campaign = &forecast.asked[at];
        let prediction = &forecast.answer.predictions[at];
        let tracks = reply::Tracks::of(asker, &plan.spec, campaign, prediction).await;
        let mut gaps = tracks.gaps(&forecast.basis, &lookup);
        gaps.warnings.extend(reply::booking_warnings(campaign, prediction));
        gaps.warnings.extend(plan.refusal.clone());
        forecasts.push(v1::Forecast {
            name: name_of(request).to_owned(),
            gaps: Some(gaps),
            tracks: tracks.best(&lookup, reply::TRACKS_LISTED),
            ..figures(plan, campaign, prediction)
        });
    }
    let longest_ms = forecast.asked.iter().map(|one| one.bidder.end_ms.saturating_sub(one.bidder.start_ms)).max();
    let basis = reply::basis(asker, &forecast.basis, longest_ms.unwrap_or(0));
    Ok(v1::ForecastCampaignsResponse { forecasts, loss: Some(loss(asker, &forecast)), basis: Some(basis) })
}

/// Lets the forecast of each edit start from the campaign's projection, which also knows what it has delivered. A campaign
/// whose leader does not answer in time keeps its plain forecast.
async fn follow_projections(management: &Management, plans: &[Plan], forecast: &mut Forecast, deadline: Instant) {
    let deadline = part_of(deadline).min(Instant::now() + DELIVERIES_WAIT);
    let edits = plans.iter().enumerate().filter(|(_, plan)| plan.booked.is_some());
    for ((at, plan), before) in edits.zip(&forecast.answer.unedited) {
        let prediction = &mut forecast.answer.predictions[at];
        let Some((before, after)) = before.zip(prediction.supply).filter(|_| Instant::now() < deadline) else {
            continue;
        };
        if let Ok(Some((_, Some(delivery)))) = management.diagnoses.checklist_of_leader(&plan.spec.name, deadline).await
        {
            prediction.correct(delivery.after_edit(before, after), &forecast.asked[at]);
        }
    }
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

/// The ids and ISRCs that the campaigns of a call have before or after their edits.
fn track_names<'a>(requests: &'a [ForecastCampaignsRequest], current: &'a [Option<CampaignView>]) -> Vec<&'a str> {
    let given = requests.iter().flat_map(|request| &request.spec).flat_map(|spec| &spec.track_ids);
    let booked = current.iter().flatten().flat_map(|there| &there.campaign.spec).flat_map(|spec| &spec.tracks);
    requests.iter().map(|request| &request.like_track_id).chain(given).chain(booked).map(String::as_str).collect()
}

/// Prepares a new campaign, or the edit of the one that is `there`.
async fn plan(
    asker: Asker<'_>,
    request: &ForecastCampaignsRequest,
    there: Option<CampaignView>,
    lookup: &Arc<Lookup>,
) -> Result<Plan, ApiError> {
    let admission = Admission::new(asker.management, asker.caller);
    let old = there.as_ref().and_then(|there| there.campaign.spec.as_ref());
    let given = admission
        .complete(request.spec.as_ref().ok_or_else(|| ApiError::invalid("spec", "is required"))?, old, asker.deadline)
        .await?;
    old.map(check_editable).transpose()?;
    let has_goal = there.is_some() || given.budget_micros > 0 || given.goal_plays > 0;
    let given = match &there {
        Some(there) => {
            let record = v1::ImportCampaignsRequest { given: request.given.clone(), ..Default::default() };
            given_settings(&record, &given, there, asker.management.agreed_ms())?
        }
        None => with_placeholders(asker, given, has_goal),
    };
    let booked = there.map(|there| there.campaign);
    let draft = Draft { given: &given, current: booked.as_deref(), base: None, lookup: Some(lookup) };
    let Verdict { spec, admitted, .. } = admission.prepare(draft, asker.deadline).await?.verdict?;
    // A question without a goal is no booking yet.
    Ok(Plan { spec, booked, has_goal, refusal: admitted.err().filter(|_| has_goal).map(refusal) })
}

/// Fills in what a new campaign needs, but its forecast does not.
fn with_placeholders(asker: Asker<'_>, mut given: CampaignSpec, has_goal: bool) -> CampaignSpec {
    if given.name.is_empty() {
        given.name = UNNAMED.to_owned();
    }
    if given.owner.is_empty() && !asker.is_bound() {
        given.owner = UNNAMED.to_owned();
    }
    match (has_goal, given.price_micros) {
        (true, _) => {}
        (false, 0) => given.goal_plays = MICROS_MAX,
        (false, _) => given.budget_micros = MICROS_MAX,
    }
    given
}

/// The warning about an edit that a write would refuse with this error.
fn refusal(error: ApiError) -> String {
    let why = match error {
        ApiError::Invalid(violations) => {
            let described = violations.iter().map(|one| {
                let setting = settings::named(one.field.trim_start_matches("spec."));
                let subject = setting.map_or_else(|| one.field.clone(), |setting| format!("the {}", setting.title()));
                format!("{subject} {}", one.description)
            });
            Vec::from_iter(described).join("; ")
        }
        other => tonic::Status::from(other).message().to_owned(),
    };
    format!("This cannot be booked, because {why}.")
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
    let mut campaigns = Vec::new();
    let mut others = forecast.answer.bystander_loss;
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
