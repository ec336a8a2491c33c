//! The tracks that would gain most from promotion. Their figures are for the flight of the form that their buttons open.

use std::{iter::once, time::Duration};

use andante_api::v1::{SuggestTracksRequest, SuggestTracksResponse};
use andante_ui_shared::{
    blocks::Blocks,
    forecast::{about, length},
};
use axum::http::StatusCode;

use super::{
    listing::Offers,
    view::{Subject, View},
};
use crate::{editing::draft::Draft, fields::link, missing::within, text, visit::Visit};

/// The number of suggestions and the wait for them, at first and after the visitor has asked for more. The first wait is
/// short, because comparing a large catalogue takes seconds.
const FEW: (u32, Duration) = (5, Duration::from_secs(3));
const MORE: (u32, Duration) = (50, Duration::from_secs(30));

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
    pub(super) async fn read(visit: &Visit, view: &View, offers: Offers, blocks: &Blocks) -> Self {
        let has_more = !visit.query.get("suggestions").is_empty();
        let (max_tracks, wait) = if has_more { MORE } else { FEW };
        let more_link = link("/catalogue", &[("owner", &view.owner), ("suggestions", "more")]);
        let period_ms = Draft::suggested_flight_ms(visit.info.now_ms);
        let request = SuggestTracksRequest { owner: view.owner.clone(), max_tracks, period_ms, ..Default::default() };
        let answer = match within(wait, visit.client.suggest_tracks(request)).await {
            Ok(answer) => answer,
            Err(problem) if problem.status == StatusCode::SERVICE_UNAVAILABLE && !has_more => {
                return Self { note: "Comparing the tracks takes a moment.".into(), more_link, ..Self::default() };
            }
            Err(_) => return Self { note: "No suggestions are available at the moment.".into(), ..Self::default() },
        };
        let mut rows = Vec::new();
        for track in answer.tracks.iter().filter(|track| !blocks.has(&view.owner, &track.track_id)) {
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
                gain: format!("+{}", about(track.expected_plays, 0)),
                organic: about(track.organic_plays, 0),
                is_promoted: track.is_promoted,
                actions,
            });
        }
        let warnings = answer.basis.iter().flat_map(|basis| &basis.warnings);
        let notes: Vec<String> = once(&answer.explanation).chain(warnings).map(|note| text::sentence(note)).collect();
        Self {
            more_link: if !has_more && answer.tracks.len() == FEW.0 as usize { more_link } else { String::new() },
            rows,
            period: length(answer.period_ms),
            note: notes.join(" "),
            answer: Some(answer),
        }
    }
}
