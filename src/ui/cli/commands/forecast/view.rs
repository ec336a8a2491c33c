//! Forecasts as tables and sentences.

use andante_api::v1::{
    Forecast, ForecastBasis, ForecastCampaignsResponse, ForecastGaps, ForecastLimit, ForecastLoss,
    ForecastOptInResponse, SuggestTracksResponse, TrackForecast,
};
use andante_ui_shared::{
    forecast::{self, about, is_known},
    look::{self, counted, in_line, money, percent, thousands},
};

/// The table of one campaign or opt-in shows this many of the best tracks. `--json` has more.
const TRACKS_SHOWN: usize = 10;
/// The warnings that are shown for a file.
const WARNINGS_SHOWN: usize = 20;
const LIKE_ADVICE: &str = "Name the older track with --like.";

/// The forecast of a single campaign.
pub(super) fn one(response: &ForecastCampaignsResponse) -> String {
    let mut lines = Vec::new();
    for one in &response.forecasts {
        lines.extend(forecast::expected(one));
        if one.delivered_plays > 0 {
            lines.push(format!("It has already delivered {}.", counted(one.delivered_plays, "play")));
        }
        lines.push(in_line(&one.explanation).into_owned());
        lines.extend(forecast::deliverable(one, money));
        lines.extend(best_tracks(one.limit(), &one.tracks));
        lines.extend(warnings(one.limit(), one.gaps.as_ref()));
    }
    lines.extend(losses(response.loss.as_ref()));
    with_basis(lines, response.basis.as_ref())
}

/// The forecasts of the campaigns on these lines of a file.
pub(super) fn many(response: &ForecastCampaignsResponse, file_lines: &[u64]) -> String {
    let mut table =
        look::table(["campaign", "asks for", "expected plays", "probably", "share", "deliverable", "limited by"]);
    for one in &response.forecasts {
        let Forecast { expected_plays, goal_plays, deliverable_plays, deliverable_micros, .. } = *one;
        let known = |text: String| if is_known(one.limit()) { text } else { "-".to_owned() };
        table.add_row([
            format!("{}{}", in_line(&one.name), if one.is_edit { " (exists)" } else { "" }),
            if goal_plays > 0 { thousands(goal_plays) } else { String::new() },
            known(about(expected_plays, goal_plays)),
            known(forecast::interval(one)),
            known(look::of_plan(expected_plays, goal_plays)),
            known(if deliverable_micros > 0 { money(deliverable_micros) } else { counted(deliverable_plays, "play") }),
            forecast::limit(one.limit()).to_owned(),
        ]);
    }
    look::align_right(&mut table, 1..=5);
    let count = |is: fn(&Forecast) -> bool| response.forecasts.iter().filter(|one| is(one)).count();
    let all = count(|_| true);
    let short = count(forecast::falls_short);
    let unknown = count(|one| !is_known(one.limit()));
    let open = count(|one| is_known(one.limit()) && one.goal_plays == 0);
    let without = if open > 0 { format!(", {open} without a budget") } else { String::new() };
    let summary = format!(
        "{}: {} likely to deliver, {short} likely to fall short, {unknown} with too little traffic to tell{without}.",
        counted(all as u64, "campaign"),
        all - short - unknown - open
    );
    let mut lines = vec![table.to_string(), summary];
    let mut doubts = response.forecasts.iter().zip(file_lines).flat_map(|(one, line)| {
        let placed = move |text: &String| in_line(&format!("warning: line {line}, {}: {text}", one.name)).into_owned();
        forecast::gaps(one.gaps.as_ref()).iter().map(placed)
    });
    lines.extend(doubts.by_ref().take(WARNINGS_SHOWN));
    if let more @ 1.. = doubts.count() {
        lines.push(format!("--json also lists the other {}", counted(more as u64, "warning")));
    }
    lines.extend(losses(response.loss.as_ref()));
    with_basis(lines, response.basis.as_ref())
}

pub(super) fn opt_in(response: &ForecastOptInResponse) -> String {
    let mut lines = vec![format!("The opt-in has {}.", counted(response.track_count, "track"))];
    lines.extend(forecast::of_opt_in(response));
    lines.push(in_line(&response.explanation).into_owned());
    lines.extend(best_tracks(response.limit(), &response.tracks));
    lines.extend(warnings(response.limit(), response.gaps.as_ref()));
    with_basis(lines, response.basis.as_ref())
}

pub(super) fn suggestions(response: &SuggestTracksResponse) -> String {
    let mut lines = Vec::new();
    if !response.tracks.is_empty() {
        let compared = counted(response.compared_tracks, "track");
        let period = forecast::length(response.period_ms);
        lines = vec![tracks(&response.tracks, true), format!("Of {compared}, these would gain the most in {period}.")];
    }
    lines.push(in_line(&response.explanation).into_owned());
    with_basis(lines, response.basis.as_ref())
}

fn best_tracks(limit: ForecastLimit, all: &[TrackForecast]) -> Option<String> {
    (is_known(limit) && !all.is_empty()).then(|| tracks(&all[..all.len().min(TRACKS_SHOWN)], false))
}

/// A table of tracks. It has titles and artists only if the register knows some.
fn tracks(tracks: &[TrackForecast], marks_promoted: bool) -> String {
    let has_titles = tracks.iter().any(|track| !track.title.is_empty() || !track.artist.is_empty());
    let names = if has_titles { 3 } else { 1 };
    let header =
        ["track", "title", "artist"].into_iter().take(names).chain(["added plays", "without promotion", "lift"]);
    let mut table = look::table(header.chain(marks_promoted.then_some("promoted")).collect::<Vec<_>>());
    for track in tracks {
        let texts = [&track.track_id, &track.title, &track.artist].map(|text| in_line(text).into_owned());
        let lift = track.lift.map_or_else(|| "-".to_owned(), percent::<0>);
        let figures = [about(track.expected_plays, 0), about(track.organic_plays, 0), lift];
        let promoted = marks_promoted.then(|| if track.is_promoted { "yes" } else { "no" }.to_owned());
        table.add_row(texts.into_iter().take(names).chain(figures).chain(promoted).collect::<Vec<_>>());
    }
    look::align_right(&mut table, names..names + 3);
    table.to_string()
}

fn warnings(limit: ForecastLimit, gaps: Option<&ForecastGaps>) -> Vec<String> {
    let has_new_tracks = gaps.is_some_and(|gaps| gaps.unseen_track_count > 0 && gaps.like_track_count == 0);
    let advice = (!is_known(limit) && has_new_tracks).then(|| LIKE_ADVICE.to_owned());
    forecast::gaps(gaps).iter().map(|text| format!("warning: {}", in_line(text))).chain(advice).collect()
}

fn losses(loss: Option<&ForecastLoss>) -> Vec<String> {
    let (Some(sentence), Some(loss)) = (forecast::loss(loss), loss) else { return Vec::new() };
    let mut table = look::table(["booked campaign", "owner", "lost plays"]);
    for campaign in &loss.campaigns {
        table.add_row([&*in_line(&campaign.name), &in_line(&campaign.owner), &about(campaign.plays, 0)]);
    }
    look::align_right(&mut table, [2]);
    [sentence].into_iter().chain((!loss.campaigns.is_empty()).then(|| table.to_string())).collect()
}

fn with_basis(mut lines: Vec<String>, basis: Option<&ForecastBasis>) -> String {
    lines.extend(forecast::basis(basis).iter().map(|text| in_line(text).into_owned()));
    lines.retain(|line| !line.is_empty());
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response() -> ForecastCampaignsResponse {
        let track = TrackForecast { track_id: "t1".into(), title: "Sun\n".into(), ..Default::default() };
        let short = Forecast {
            name: "short".into(),
            limit: ForecastLimit::Markets.into(),
            expected_plays: 100,
            low_plays: 80,
            high_plays: 120,
            goal_plays: 1_000,
            deliverable_plays: 80,
            deliverable_micros: 1_600_000,
            tracks: vec![track],
            ..Default::default()
        };
        let gaps = ForecastGaps { unseen_track_count: 1, warnings: vec!["Unseen.".into()], ..Default::default() };
        let unknown = Forecast {
            name: "new".into(),
            limit: ForecastLimit::TooLittleTraffic.into(),
            explanation: "Too little.".into(),
            gaps: Some(gaps),
            ..Default::default()
        };
        ForecastCampaignsResponse { forecasts: vec![short, unknown], ..Default::default() }
    }

    #[test]
    fn a_campaign_without_traffic_shows_no_figure_and_is_told_of_like() {
        let mut response = response();
        let unknown = ForecastCampaignsResponse { forecasts: response.forecasts.split_off(1), ..Default::default() };
        assert_eq!(one(&unknown), format!("Too little.\nwarning: Unseen.\n{LIKE_ADVICE}"));
        let shown = one(&response);
        assert!(shown.starts_with("Expect about 100 plays, probably 80 to 120."), "{shown}");
        assert!(shown.contains("is 1.60, for 80 plays") && shown.contains("Sun\\u000a"), "{shown}");
    }

    #[test]
    fn a_file_gets_a_row_for_each_campaign_and_warnings_with_their_lines() {
        let shown = many(&response(), &[2, 7]);
        let end = "2 campaigns: 0 likely to deliver, 1 likely to fall short, 1 with too little traffic to tell.
warning: line 7, new: Unseen.";
        assert!(shown.ends_with(end) && shown.contains("80 to 120    10 %"), "{shown}");
        assert!(shown.lines().any(|row| row.contains(" new ") && !row.contains('0')), "{shown}");
    }
}
