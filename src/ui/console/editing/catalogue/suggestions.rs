//! The tracks that would gain most from promotion. Each shows the forecast of the form that its button opens.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};

use andante_api::v1::{SuggestTracksRequest, SuggestTracksResponse};
use andante_ui_shared::forecast::{about, is_known, length};
use axum::http::StatusCode;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{
    listing::Offers,
    view::{Subject, View},
};
use crate::{
    editing::{
        draft::{Context, Draft},
        inputs::context,
    },
    fields::link,
    missing::within,
    problem::Problem,
    text,
    visit::Visit,
};

/// The number of suggestions and the wait for them, at first and after the visitor has asked for more. The first wait is
/// short, because comparing a large catalogue takes seconds.
const FEW: (u32, Duration) = (5, Duration::from_secs(3));
const MORE: (u32, Duration) = (50, Duration::from_secs(30));
const FORECASTS_AT_ONCE: usize = 2;
const ASSUMPTION: &str = "Each figure is the forecast for a new campaign with only that track and an unlimited budget.";

#[derive(Default)]
pub(super) struct Suggestions {
    pub(super) answer: Option<SuggestTracksResponse>,
    pub(super) rows: Vec<Suggestion>,
    /// The time that the plays without promotion cover.
    pub(super) period: String,
    pub(super) note: String,
    /// It is empty if there are no more.
    pub(super) more_link: String,
}

pub(super) struct Suggestion {
    pub(super) title: String,
    pub(super) artist: String,
    pub(super) gain: String,
    pub(super) organic: String,
    pub(super) is_promoted: bool,
    pub(super) actions: Vec<(&'static str, String)>,
}

impl Suggestions {
    pub(super) async fn read(visit: &Visit, view: &View, offers: Offers, blocked: &BTreeSet<String>) -> Self {
        let has_more = !visit.query.get("suggestions").is_empty();
        let (max_tracks, wait) = if has_more { MORE } else { FEW };
        let more_link = link("/catalogue", &[("owner", &view.owner), ("suggestions", "more")]);
        let (answer, gains) = match within(wait, compare(visit, &view.owner, max_tracks)).await {
            Ok(compared) => compared,
            Err(problem) if problem.status == StatusCode::SERVICE_UNAVAILABLE && !has_more => {
                return Self { note: "Comparing the tracks takes a moment.".into(), more_link, ..Self::default() };
            }
            Err(_) => return Self { note: "No suggestions are available at the moment.".into(), ..Self::default() },
        };
        let mut ranked: Vec<_> = answer.tracks.iter().zip(gains).collect();
        ranked.retain(|(track, _)| !blocked.contains(&track.track_id));
        ranked.sort_by_key(|(_, gain)| Reverse(*gain));
        let mut rows = Vec::new();
        for (track, gain) in ranked {
            let title = if track.title.is_empty() { &track.track_id } else { &track.title };
            let mut actions = Vec::new();
            if offers.may_change {
                actions.push(("Book a campaign", view.booking_link(&track.track_id, title)));
            }
            if offers.may_add && !track.is_promoted {
                actions.push(("Opt in", view.change_link(true, Subject::Track(&track.track_id))));
            }
            rows.push(Suggestion {
                title: title.clone(),
                artist: track.artist.clone(),
                gain: gain.map_or("Not known".to_owned(), |plays| format!("+{}", about(plays, 0))),
                organic: about(track.organic_plays, 0),
                is_promoted: track.is_promoted,
                actions,
            });
        }
        let first = if rows.is_empty() { &answer.explanation } else { ASSUMPTION };
        let warnings = answer.basis.iter().flat_map(|basis| &basis.warnings).map(String::as_str);
        Self {
            more_link: if !has_more && answer.tracks.len() == FEW.0 as usize { more_link } else { String::new() },
            rows,
            period: length(answer.period_ms),
            note: [first].into_iter().chain(warnings).map(text::sentence).collect::<Vec<_>>().join(" "),
            answer: Some(answer),
        }
    }
}

/// The best tracks for the flight that a new form suggests, and the plays that the form would expect for each.
async fn compare(
    visit: &Visit,
    owner: &str,
    max_tracks: u32,
) -> Result<(SuggestTracksResponse, Vec<Option<u64>>), Problem> {
    let context = context(visit, owner).await;
    let period_ms = Draft::suggested_flight_ms(context.now_ms);
    let request = SuggestTracksRequest { owner: owner.to_owned(), max_tracks, period_ms, ..Default::default() };
    let answer = visit.client.suggest_tracks(request).await?;
    let forecasts: Vec<_> =
        answer.tracks.iter().map(|it| Box::pin(expected(visit, owner, it.track_id.clone(), context))).collect();
    let gains = stream::iter(forecasts).buffered(FORECASTS_AT_ONCE).try_collect().await?;
    Ok((answer, gains))
}

async fn expected(visit: &Visit, owner: &str, track: String, context: Context<'_>) -> Result<Option<u64>, Problem> {
    let mut draft = Draft::suggested(owner, context);
    draft.set_tracks(vec![track]);
    let Ok(request) = draft.sketch(context) else { return Ok(None) };
    let answer = visit.client.forecast_campaigns(Arc::from([request])).await?;
    Ok(answer.forecasts.first().filter(|forecast| is_known(forecast.limit())).map(|forecast| forecast.expected_plays))
}
