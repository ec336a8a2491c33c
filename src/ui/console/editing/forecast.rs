//! Forecasts as the forms show them. A forecast that fails only says so, and never stops a change.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{
    CampaignSpec, Forecast, ForecastBasis, ForecastCampaignsRequest, ForecastCampaignsResponse, ForecastLimit,
    ForecastLoss, ForecastOptInResponse, PlannedOptIn,
};
use andante_formats::value::money_text;
use andante_ui_shared::{
    forecast::{TRACKS_MAX, about, basis, is_known, length},
    look::first_of,
};
use askama::Template;

use super::{
    control::Message,
    draft::{Context, Draft},
    tracks,
    words::{self, counted},
};
use crate::{missing::within, problem::Problem, text, visit::Visit};

/// The longest wait for the forecast of one campaign, and for that of a sheet or an opt-in.
const WAIT: Duration = Duration::from_secs(6);
const LONG_WAIT: Duration = Duration::from_secs(20);
/// The offered budget leaves out one in this many of the plays that are likely. The next forecast may be a little lower.
const MARGIN_PARTS: u64 = 5;
/// The losing campaigns that are named.
const LOSERS_SHOWN: usize = 3;

#[derive(Debug, Default, Template)]
#[template(path = "editing/forecast.html")]
pub(super) struct Panel {
    /// The conclusion, and the class of its colour.
    verdict: String,
    tone: &'static str,
    /// The title, the value and the hint of each figure.
    figures: Vec<[String; 3]>,
    /// The value and the title of the button that takes a safe budget or goal. The value is `input=text`.
    offer: Option<(String, String)>,
    notes: Vec<String>,
    warnings: Vec<Message>,
    /// The traffic that the forecast rests on, and what makes it less certain.
    basis: String,
    /// The API's answer about a campaign.
    pub(super) answer: Option<ForecastCampaignsResponse>,
}

impl Panel {
    fn saying(note: &str) -> Self {
        Self { notes: vec![text::sentence(note)], ..Self::default() }
    }

    fn failed(problem: &Problem) -> Self {
        let wording = words::wording();
        let invalid: Vec<String> =
            problem.failure.violations().iter().map(|(path, why)| wording.violation(path, why)).collect();
        match invalid.first() {
            Some(why) => Self::saying(&format!("a forecast needs valid settings. {why}")),
            None => Self::saying(UNAVAILABLE),
        }
    }

    /// Forecasts a form, even an incomplete one.
    pub(super) async fn of_draft(visit: &Visit, draft: &Draft, context: Context<'_>) -> Self {
        let mut request = match draft.sketch(context) {
            Ok(request) => request,
            Err(why) => return Self::saying(&why),
        };
        let spec = request.spec.clone().unwrap_or_default();
        let (like_track_id, like_note) = older_track(visit, &spec.owner, draft.typed.get("like")).await;
        request.like_track_id = like_track_id;
        let mut panel = match within(WAIT, visit.client.forecast_campaigns(Arc::from([request]))).await {
            Ok(answer) if is_blind(answer.basis.as_ref()) => Self::saying(UNAVAILABLE),
            Ok(answer) => Self::of_campaign(answer, &spec, draft.affordable_micros(), &visit.info.currency),
            Err(problem) => Self::failed(&problem),
        };
        if draft.affordable_micros().is_some_and(|micros| micros < spec.budget_micros) {
            panel.warnings.insert(0, Message::new("this budget is more than your credit allows"));
        }
        let gaps = panel.answer.as_ref().and_then(|answer| answer.forecasts.first()?.gaps.clone());
        match like_note {
            Ok(None) => {}
            Ok(Some(older)) => panel.notes.push(match gaps.as_ref().map_or(0, |gaps| gaps.like_track_count) {
                0 => {
                    format!("No track is forecast like {older}. That happens only to a track with too little traffic.")
                }
                count => format!("The forecast treats {} like {older}.", counted(count, "track")),
            }),
            Err(why) => panel.warnings.push(Message::new(&why)),
        }
        let known = &visit.info.surfaces;
        let unseen = gaps.unwrap_or_default().unseen_surfaces;
        for surface in spec.surfaces.iter().filter(|surface| !known.is_empty() && !known.contains(surface)) {
            // An answer that has counted requests knows more surfaces than the list does.
            if !unseen.contains(surface) && panel.figures.is_empty() {
                let why = format!("no campaign has run on a surface called “{surface}”. Check the spelling");
                panel.warnings.push(Message::new(&why));
            }
        }
        panel
    }

    fn of_campaign(
        answer: ForecastCampaignsResponse,
        spec: &CampaignSpec,
        affordable: Option<u64>,
        currency: &str,
    ) -> Self {
        let forecast = answer.forecasts.first().cloned().unwrap_or_default();
        let (tone, verdict) = verdict(&forecast, if spec.goal_plays > 0 { "goal" } else { "budget" });
        let mut panel = Self { verdict, tone, ..Self::default() };
        panel.warnings = Message::all(&forecast.gaps.clone().unwrap_or_default().warnings);
        panel.basis = basis(answer.basis.as_ref()).join(" ");
        if !matches!(forecast.limit(), ForecastLimit::Budget | ForecastLimit::TooLittleTraffic) {
            panel.notes.push(text::sentence(&forecast.explanation));
        }
        if is_known(forecast.limit()) {
            panel.add_figures(&forecast, spec, affordable, currency);
        }
        panel.notes.extend(loss(&answer.loss.clone().unwrap_or_default()));
        Self { answer: Some(answer), ..panel }
    }

    fn add_figures(&mut self, forecast: &Forecast, spec: &CampaignSpec, affordable: Option<u64>, currency: &str) {
        let price_micros = spec.price_micros;
        let has_goal = spec.goal_plays > 0;
        let mut hint = likely(forecast.low_plays, forecast.high_plays, forecast.goal_plays);
        if forecast.delivered_plays > 0 {
            hint += &format!(", including {} so far", text::count(forecast.delivered_plays));
        }
        let title = if forecast.goal_plays == 0 { "Plays with any budget" } else { "Expected plays" };
        self.figures.push([title.to_owned(), about(forecast.expected_plays, forecast.goal_plays), hint]);
        let (input, noun, amount, unit) = match price_micros {
            0 if has_goal => ("goal-plays", "goal", forecast.deliverable_plays, 1),
            0 => return self.notes.push("Enter a price to see the largest budget that can be delivered.".to_owned()),
            _ => ("budget", "budget", forecast.deliverable_micros, price_micros),
        };
        // A budget must pay for one more play than the campaign has delivered.
        let least = (forecast.delivered_plays + 1).saturating_mul(unit);
        let rounded = |amount| Some(rounded_down(amount)).filter(|rounded| *rounded >= least).unwrap_or(amount);
        let delivered = forecast.delivered_plays.saturating_mul(unit).min(amount);
        let safe = rounded((amount - (amount - delivered) / unit / MARGIN_PARTS * unit).max(least.min(amount)));
        let (amount, hint) = match (affordable, rounded(amount)) {
            (Some(micros), amount) if micros < amount && !has_goal => {
                (micros, format!("that your credit allows. The tracks could deliver {}", text::money(amount, currency)))
            }
            (_, amount) => (amount, "that later bookings will not take away".to_owned()),
        };
        let shown = |amount| if has_goal { counted(amount, "play") } else { text::money(amount, currency) };
        self.figures.push([format!("Largest {noun}"), shown(amount), hint]);
        let safe = safe.min(rounded(amount));
        if safe >= least && safe / unit != forecast.goal_plays {
            let typed = if has_goal { safe.to_string() } else { money_text(safe) };
            self.offer = Some((format!("{input}={typed}"), format!("Use a safe {noun} of {}", shown(safe))));
        }
    }

    /// Forecasts the tracks that a change of a selection adds, or those that it withdraws.
    pub(super) async fn of_opt_in(visit: &Visit, planned: PlannedOptIn, ids: Vec<String>, is_withdrawn: bool) -> Self {
        match within(LONG_WAIT, visit.client.forecast_opt_in(planned, Arc::from(ids))).await {
            Ok(answer) if is_blind(answer.basis.as_ref()) => Self::saying(UNAVAILABLE),
            Ok(answer) => Self::of_selection(answer, is_withdrawn),
            Err(problem) => Self::failed(&problem),
        }
    }

    fn of_selection(answer: ForecastOptInResponse, is_withdrawn: bool) -> Self {
        let mut panel = Self::saying(&answer.explanation);
        if !is_known(answer.limit()) {
            panel.verdict = std::mem::take(&mut panel.notes).concat();
        } else {
            let period = length(answer.period_ms);
            let range = likely(answer.low_plays, answer.high_plays, 0);
            let title = format!("Plays {} in {period}", if is_withdrawn { "given up" } else { "gained" });
            panel.figures.push([title, about(answer.expected_plays, 0), range]);
            let organic = about(answer.organic_plays, 0);
            panel.figures.push([
                "Plays without promotion".to_owned(),
                organic,
                "from the same recommendations".to_owned(),
            ]);
        }
        panel.basis = basis(answer.basis.as_ref()).join(" ");
        if !is_withdrawn {
            panel.warnings = Message::all(&answer.gaps.unwrap_or_default().warnings);
        }
        panel
    }

    /// Forecasts the first campaigns of a sheet together. The answer has a forecast for each of them.
    pub(super) async fn of_sheet(visit: &Visit, mut campaigns: Vec<ForecastCampaignsRequest>, is_cut: bool) -> Self {
        let count = campaigns.len();
        let mut tracks = 0;
        campaigns.retain(|campaign| {
            tracks += campaign.spec.as_ref().map_or(0, |spec| spec.track_ids.len());
            tracks <= TRACKS_MAX
        });
        let is_cut = is_cut || campaigns.len() < count;
        let answer = match within(LONG_WAIT, visit.client.forecast_campaigns(Arc::from(campaigns))).await {
            Ok(answer) if is_blind(answer.basis.as_ref()) => return Self::saying(UNAVAILABLE),
            Ok(answer) => answer,
            Err(problem) => return Self::failed(&problem),
        };
        let mut panel = Self::default();
        let mut groups = [Vec::new(), Vec::new(), Vec::new()];
        for forecast in &answer.forecasts {
            let group = match forecast.limit() {
                ForecastLimit::Budget => 0,
                ForecastLimit::TooLittleTraffic => 2,
                _ => 1,
            };
            groups[group].push(forecast.name.clone());
        }
        let titles = ["Expected to deliver", "Expected to fall short", "Too little traffic to tell"];
        for (title, names) in titles.into_iter().zip(&groups).filter(|(_, names)| !names.is_empty()) {
            let value = counted(names.len() as u64, "campaign");
            panel.figures.push([title.to_owned(), value, first_of(names, LOSERS_SHOWN)]);
        }
        if is_cut {
            let covered = counted(answer.forecasts.len() as u64, "campaign");
            panel.notes.push(format!("The forecast covers only the first {covered}."));
        }
        panel.notes.extend(loss(&answer.loss.clone().unwrap_or_default()));
        panel.basis = basis(answer.basis.as_ref()).join(" ");
        Self { answer: Some(answer), ..panel }
    }

    /// The forecast of one campaign of a sheet in a few sentences, and whether it has a doubt.
    pub(super) fn of_row(&self, name: &str, currency: &str) -> Option<(String, bool)> {
        let mut forecasts = self.answer.iter().flat_map(|answer| &answer.forecasts);
        let forecast = forecasts.find(|forecast| forecast.name == name)?;
        let plays = counted(forecast.expected_plays, "play");
        let range = likely(forecast.low_plays, forecast.high_plays, forecast.goal_plays);
        let mut parts = match forecast.limit() {
            ForecastLimit::TooLittleTraffic => vec![TOO_LITTLE.to_owned()],
            ForecastLimit::Budget => vec![format!("expected: all {plays}")],
            _ => vec![format!("expected: {plays}, {range}"), forecast.explanation.clone()],
        };
        if forecast.deliverable_micros > 0 && forecast.limit() != ForecastLimit::Budget {
            let largest = text::money(rounded_down(forecast.deliverable_micros), currency);
            parts.push(format!("the largest budget that stays sold is {largest}"));
        }
        parts.extend(forecast.gaps.clone().unwrap_or_default().warnings);
        let has_doubt = forecast.limit() != ForecastLimit::Budget || parts.len() > 1;
        Some((parts.iter().map(|part| text::sentence(part)).collect::<Vec<_>>().join(" "), has_doubt))
    }
}

const UNAVAILABLE: &str = "No forecast is available at the moment. You can go on without one.";
const TOO_LITTLE: &str = "There is too little traffic to tell.";

/// Whether an answer has no counts because nodes are missing. It then says nothing about the traffic of the tracks.
fn is_blind(basis: Option<&ForecastBasis>) -> bool {
    basis.is_some_and(|basis| basis.observed_ms == 0 && !basis.missing_nodes.is_empty())
}

/// The tone and the text of the conclusion about a campaign.
fn verdict(forecast: &Forecast, noun: &str) -> (&'static str, String) {
    match forecast.limit() {
        ForecastLimit::TooLittleTraffic => ("warn", text::sentence(&forecast.explanation)),
        _ if forecast.high_plays == 0 => ("warn", "No plays are expected.".to_owned()),
        _ if forecast.goal_plays == 0 => ("", String::new()),
        _ if forecast.goal_plays <= forecast.deliverable_plays && forecast.limit() == ForecastLimit::Budget => {
            ("ok", format!("This {noun} is likely to be delivered."))
        }
        ForecastLimit::Budget => {
            ("info", format!("This {noun} may be delivered, but later bookings could take a part of it."))
        }
        _ => match u128::from(forecast.expected_plays) * 100 / u128::from(forecast.goal_plays) {
            0 => ("warn", format!("Less than 1\u{a0}% of this {noun} is expected to be delivered.")),
            share => ("warn", format!("Only about {share}\u{a0}% of this {noun} is expected to be delivered.")),
        },
    }
}

fn likely(low: u64, high: u64, goal: u64) -> String {
    let [low, high] = [low, high].map(|count| about(count, goal));
    match low == high {
        true if goal > 0 && low == about(goal, goal) => "all that are booked".to_owned(),
        true => format!("probably {low}"),
        false => format!("probably {low} to {high}"),
    }
}

/// The number with only its first two digits, because a forecast is not more exact than that.
fn rounded_down(number: u64) -> u64 {
    let unit = 10_u64.pow(number.checked_ilog10().unwrap_or(0).saturating_sub(1));
    number / unit * unit
}

fn loss(loss: &ForecastLoss) -> Option<String> {
    let named = loss.campaigns.iter().map(|one| format!("{} ({})", one.name, text::count(one.plays)));
    let named = first_of(&named.collect::<Vec<_>>(), LOSERS_SHOWN);
    let among = if named.is_empty() { String::new() } else { format!(", among them {named}") };
    let plays = counted(loss.plays, "play");
    (loss.plays > 0).then(|| format!("Campaigns that are already booked would lose about {plays}{among}."))
}

/// Finds the older track that a visitor has named by its id, its ISRC or some words. Returns its id, and its name for
/// people or why there is none.
async fn older_track(visit: &Visit, owner: &str, typed: &str) -> (String, Result<Option<String>, String>) {
    if typed.is_empty() {
        return (String::new(), Ok(None));
    }
    let Some(mut found) = tracks::read(visit, &[typed.to_owned()]).await else {
        return (typed.to_owned(), Ok(Some(typed.to_owned())));
    };
    if found.is_empty() {
        found = tracks::find(visit, owner, typed).await.map(|(found, _)| found).unwrap_or_default();
    }
    match found.first() {
        Some(track) => (track.track_id.clone(), Ok(Some(tracks::named(&track.track_id, &track.title, &track.artist)))),
        None => (String::new(), Err(format!("no older track was found for “{typed}”"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The panel of a campaign that pays 0.02 for a play, and that can safely get 1,234 plays.
    fn panel(limit: ForecastLimit, goal_plays: u64, delivered_plays: u64, affordable: Option<u64>) -> Panel {
        let forecast = Forecast {
            explanation: TOO_LITTLE.to_owned(),
            limit: limit.into(),
            expected_plays: goal_plays.min(1_500),
            high_plays: goal_plays.min(1_800),
            goal_plays,
            deliverable_plays: 1_234,
            deliverable_micros: 24_680_000,
            delivered_plays,
            ..Forecast::default()
        };
        let answer = ForecastCampaignsResponse { forecasts: vec![forecast], ..Default::default() };
        Panel::of_campaign(answer, &CampaignSpec { price_micros: 20_000, ..Default::default() }, affordable, "EUR")
    }

    #[test]
    fn the_verdict_and_the_offered_budget_follow_the_forecast() {
        for (limit, goal, delivered, verdict, offer) in [
            (ForecastLimit::Traffic, 250_000_000, 0, "Less than 1", Some("budget=19.00")),
            (ForecastLimit::Traffic, 3_000, 0, "Only about 50", Some("budget=19.00")),
            (ForecastLimit::Budget, 1_400, 0, "This budget may be", Some("budget=19.00")),
            (ForecastLimit::Budget, 1_200, 0, "This budget is likely", Some("budget=19.00")),
            (ForecastLimit::Budget, 950, 0, "This budget is likely", None),
            (ForecastLimit::Traffic, 3_000, 1_210, "Only about", Some("budget=24.60")),
            (ForecastLimit::NotRunning, 3_000, 1_234, "Only about", None),
            (ForecastLimit::TooLittleTraffic, 3_000, 0, "There is too little", None),
        ] {
            let panel = panel(limit, goal, delivered, None);
            assert!(panel.verdict.starts_with(verdict), "{goal}: {}", panel.verdict);
            assert_eq!(panel.offer.as_ref().map(|offer| offer.0.as_str()), offer, "{goal} {delivered}");
            assert_eq!(panel.figures.is_empty(), limit == ForecastLimit::TooLittleTraffic);
        }
        assert_eq!(panel(ForecastLimit::Traffic, 3_000, 0, Some(9_500_000)).offer.unwrap().0, "budget=9.50");
    }
}
