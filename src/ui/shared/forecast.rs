//! Forecasts as sentences. They name no field and no command, so that the console can show them too.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{
    Forecast, ForecastBasis, ForecastCampaignsRequest, ForecastCampaignsResponse, ForecastGaps, ForecastLimit,
    ForecastLoss, ForecastOptInResponse,
};
use andante_client::Client;

use super::look::{counted, percent, thousands};

/// The most campaigns and tracks of one forecast.
pub const CAMPAIGNS_MAX: usize = 1_000;
/// The most tracks of one call.
pub const TRACKS_MAX: usize = 100_000;
/// A campaign that is expected to deliver less than this share of its budget gets a warning.
const SHORT_SHARE: f64 = 0.9;
/// The longest wait for a forecast that only adds warnings to another command.
const ASIDE_WAIT: Duration = Duration::from_secs(5);

/// A forecast for a command that works without one. It is `None` if the cluster refuses it or does not answer soon.
pub async fn aside(client: &Client, campaigns: Vec<ForecastCampaignsRequest>) -> Option<ForecastCampaignsResponse> {
    let client = client.with_fail_fast(true);
    tokio::time::timeout(ASIDE_WAIT, client.forecast_campaigns(Arc::from(campaigns))).await.ok()?.ok()
}

/// Whether the figures of a forecast with this limit mean anything. Otherwise they must not be shown.
pub fn is_known(limit: ForecastLimit) -> bool {
    !matches!(limit, ForecastLimit::TooLittleTraffic | ForecastLimit::Unspecified)
}

/// Whether a campaign is expected to leave a large part of its budget or goal undelivered.
pub fn falls_short(forecast: &Forecast) -> bool {
    is_known(forecast.limit()) && (forecast.expected_plays as f64) < SHORT_SHARE * forecast.goal_plays as f64
}

/// An estimate with three significant digits, such as `12,300`. It is never rounded above `most`, unless that is 0.
pub fn about(count: u64, most: u64) -> String {
    let unit = 10u64.pow(count.checked_ilog10().unwrap_or(0).saturating_sub(2));
    let rounded = count.saturating_add(unit / 2) / unit * unit;
    thousands(if most > 0 && rounded.max(count) >= most { most } else { rounded })
}

/// A number of plays in words, from its text.
fn plays(count: &str) -> String {
    format!("{count} play{}", if count == "1" { "" } else { "s" })
}

/// A length of time in the largest unit of which it has at least two, such as `30 days`.
pub fn length(ms: u64) -> String {
    let units = [("day", 86_400_000), ("hour", 3_600_000), ("minute", 60_000)];
    let (unit, unit_ms) = units.into_iter().find(|(_, unit_ms)| ms >= 2 * unit_ms).unwrap_or(("second", 1_000));
    counted(ms.saturating_add(unit_ms / 2) / unit_ms, unit)
}

/// What a limit is called in a table.
pub fn limit(limit: ForecastLimit) -> &'static str {
    match limit {
        ForecastLimit::Budget => "budget",
        ForecastLimit::TooLittleTraffic | ForecastLimit::Unspecified => "too little traffic to tell",
        ForecastLimit::Traffic => "traffic",
        ForecastLimit::Markets => "markets",
        ForecastLimit::Surfaces => "surfaces",
        ForecastLimit::BoostCap => "boost cap",
        ForecastLimit::RelevanceFloor => "relevance floor",
        ForecastLimit::FrequencyCap => "frequency cap",
        ForecastLimit::DailyCap => "daily cap",
        ForecastLimit::Rivals => "other campaigns",
        ForecastLimit::ListenerCost => "listener cost",
        ForecastLimit::Blocked => "blocked tracks",
        ForecastLimit::NotRunning => "not running",
    }
}

/// The 80 % interval of a campaign, such as `900 to 1,500`.
pub fn interval(forecast: &Forecast) -> String {
    let [low, high] = [forecast.low_plays, forecast.high_plays].map(|count| about(count, forecast.goal_plays));
    if low == high { low } else { format!("{low} to {high}") }
}

/// The expected plays of a campaign with their interval. It is `None` if they are not known.
pub fn expected(forecast: &Forecast) -> Option<String> {
    let Forecast { expected_plays, low_plays, high_plays, goal_plays, .. } = *forecast;
    let goal = plays(&thousands(goal_plays));
    let expected = plays(&about(expected_plays, goal_plays));
    let likely = if low_plays == high_plays { String::new() } else { format!(", probably {}", interval(forecast)) };
    is_known(forecast.limit()).then(|| match goal_plays {
        _ if high_plays == 0 => "Expect no plays.".to_owned(),
        0 => format!("Expect about {expected}{likely}."),
        _ if expected_plays >= goal_plays => format!("Expect all {goal}{likely}."),
        _ => {
            let share = percent::<0>(expected_plays as f64 / goal_plays as f64);
            format!("Expect about {expected}{likely}. That is {share} of the {goal} that it asks for.")
        }
    })
}

/// The largest budget or goal that later bookings will not take away, if it is known and above 0. `money` writes an amount in micros.
pub fn deliverable(forecast: &Forecast, money: impl Fn(u64) -> String) -> Option<String> {
    let count = plays(&thousands(forecast.deliverable_plays));
    (is_known(forecast.limit()) && forecast.deliverable_plays > 0).then(|| match forecast.deliverable_micros {
        0 => format!("The largest goal that stays sold is {count}."),
        micros => format!("The largest budget that stays sold is {}, for {count}.", money(micros)),
    })
}

/// What booked campaigns would lose, if anything.
pub fn loss(loss: Option<&ForecastLoss>) -> Option<String> {
    let lost = loss.map(|loss| loss.plays).filter(|lost| *lost > 0)?;
    Some(format!("Booked campaigns would lose about {}.", plays(&about(lost, 0))))
}

/// The expected plays of an opt-in with their interval and their lift. It is `None` if they are not known.
pub fn of_opt_in(forecast: &ForecastOptInResponse) -> Option<String> {
    let [expected, low, high, organic] =
        [forecast.expected_plays, forecast.low_plays, forecast.high_plays, forecast.organic_plays]
            .map(|count| about(count, 0));
    let lift = forecast.lift.map_or_else(String::new, |lift| {
        format!(" That is {} on top of the {} that the tracks get anyway.", percent::<0>(lift), plays(&organic))
    });
    let period = length(forecast.period_ms);
    is_known(forecast.limit()).then(|| match forecast.high_plays {
        0 => "Expect no additional plays.".to_owned(),
        _ => format!("Expect promotion to add about {} in {period}, probably {low} to {high}.{lift}", plays(&expected)),
    })
}

/// The probable mistakes in a plan, such as a track that no request has had.
pub fn gaps(gaps: Option<&ForecastGaps>) -> &[String] {
    gaps.map_or(&[], |gaps| &gaps.warnings)
}

/// What somebody should know before booking a campaign: its probable mistakes, and a budget that it cannot deliver.
pub fn doubts(forecast: &Forecast, money: impl Fn(u64) -> String) -> Vec<String> {
    let mut doubts = gaps(forecast.gaps.as_ref()).to_vec();
    if falls_short(forecast) && forecast.limit() != ForecastLimit::NotRunning {
        let sentences = [expected(forecast), Some(forecast.explanation.clone()), deliverable(forecast, money)];
        doubts.push(sentences.into_iter().flatten().collect::<Vec<_>>().join(" "));
    }
    doubts
}

/// What a forecast rests on, and what makes it less certain.
pub fn basis(basis: Option<&ForecastBasis>) -> Vec<String> {
    let Some(ForecastBasis { observed_ms, warnings, .. }) = basis else { return Vec::new() };
    let observed = (*observed_ms > 0).then(|| format!("This rests on {} of traffic.", length(*observed_ms)));
    observed.into_iter().chain(warnings.iter().cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::look::money;

    fn forecast(limit: ForecastLimit, [low_plays, expected_plays, high_plays, goal_plays]: [u64; 4]) -> Forecast {
        Forecast { limit: limit.into(), low_plays, expected_plays, high_plays, goal_plays, ..Default::default() }
    }

    #[test]
    fn an_estimate_has_three_digits_and_never_exceeds_its_goal() {
        for (count, most, expected) in [
            (0, 0, "0"),
            (999, 0, "999"),
            (12_349, 0, "12,300"),
            (12_350, 0, "12,400"),
            (12_351, 12_360, "12,360"),
            (12_349, 12_349, "12,349"),
        ] {
            assert_eq!(about(count, most), expected);
        }
    }

    #[test]
    fn unknown_plays_are_never_worded_as_none() {
        use ForecastLimit::*;
        let short =
            "Expect about 1,230 plays, probably 900 to 1,500. That is 25 % of the 5,000 plays that it asks for.";
        for (limit, figures, sentence) in [
            (TooLittleTraffic, [0, 0, 0, 50], None),
            (Blocked, [0, 0, 0, 50], Some("Expect no plays.")),
            (Budget, [50, 50, 50, 50], Some("Expect all 50 plays.")),
            (Budget, [45, 50, 50, 50], Some("Expect all 50 plays, probably 45 to 50.")),
            (Traffic, [0, 1, 3, 0], Some("Expect about 1 play, probably 0 to 3.")),
            (Traffic, [900, 1_234, 1_500, 5_000], Some(short)),
        ] {
            assert_eq!(expected(&forecast(limit, figures)).as_deref(), sentence);
        }
    }

    #[test]
    fn a_mistyped_surface_and_a_budget_that_is_too_large_are_doubts() {
        let gaps = Some(ForecastGaps { warnings: vec!["No request came from raido.".into()], ..Default::default() });
        let unknown = Forecast { gaps, ..forecast(ForecastLimit::TooLittleTraffic, [0, 0, 0, 250]) };
        assert_eq!(doubts(&unknown, money), ["No request came from raido."]);
        assert!(doubts(&forecast(ForecastLimit::Traffic, [80, 95, 100, 100]), money).is_empty());
        let short = forecast(ForecastLimit::Traffic, [8, 10, 12, 100]);
        let short = Forecast { deliverable_plays: 8, deliverable_micros: 160_000, ..short };
        assert!(doubts(&short, money)[0].ends_with("that stays sold is 0.16, for 8 plays."));
    }
}
