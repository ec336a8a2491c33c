//! An owner's catalogue: its tracks by artist, what is opted in, and the tracks that would gain most from promotion.
//!
//! [`view`] is the part that the address asks for, [`listing`] reads that part, and [`change`] opts in or withdraws.

pub(super) mod change;
mod listing;
mod view;

use std::time::Duration;

use andante_api::v1::{GetSelectionRequest, Role, Selection, SuggestTracksRequest, SuggestTracksResponse};
use andante_frontend::forecast::{about, length};
use askama::Template;
use axum::http::StatusCode;
use serde_json::json;

use self::{
    listing::{Listing, Offers},
    view::{Subject, View},
};
use super::{
    difference::{next_month, obstacle},
    require,
    words::{self, counted},
};
use crate::{
    fields::link,
    missing::{Missing, within},
    problem::Problem,
    text,
    visit::{Answer, Section, Visit},
};

/// The number of suggestions and the wait for them, at first and after the visitor has asked for more. The first wait is
/// short, because comparing a large catalogue takes seconds.
const FEW_SUGGESTIONS: (u32, Duration) = (5, Duration::from_secs(2));
const MORE_SUGGESTIONS: (u32, Duration) = (50, Duration::from_secs(30));
const LISTING_WAIT: Duration = Duration::from_secs(30);

#[derive(Template)]
#[template(path = "editing/owner_choice.html")]
struct OwnerChoice {
    /// The owners of the visitor's token, each with its link. Without any, the visitor types a name.
    owners: Vec<(String, String)>,
}

#[derive(Template)]
#[template(path = "editing/catalogue.html")]
struct Page {
    view: View,
    /// What the last change has done.
    done: &'static str,
    obstacle: String,
    missing: Vec<String>,
    /// The title, the value and the hint of each figure.
    figures: Vec<[String; 3]>,
    next_month: String,
    /// The title and the link of each button for the whole catalogue.
    actions: Vec<(&'static str, String)>,
    suggestions: Option<Suggestions>,
    listing: Listing,
}

#[derive(Default)]
struct Suggestions {
    rows: Vec<Suggestion>,
    /// The time that the figures cover.
    period: String,
    note: String,
    /// It is empty if there are no more.
    more_link: String,
}

struct Suggestion {
    title: String,
    artist: String,
    gain: String,
    organic: String,
    is_promoted: bool,
    actions: Vec<(&'static str, String)>,
}

pub(super) async fn show(visit: Visit) -> Answer {
    require(&visit, Role::Reader)?;
    let view = View::of(&visit.query, &visit.info.owners);
    if view.owner.is_empty() {
        let owners = visit.info.owners.iter().map(|own| (own.clone(), link("/catalogue", &[("owner", own)])));
        let page = OwnerChoice { owners: owners.collect() };
        return Ok(visit.show(Section::Catalogue, "Catalogue", &page, &json!({"owners": visit.info.owners})));
    }
    let selection = visit.client.get_selection(GetSelectionRequest { owner: view.owner.clone() }).await?;
    let selection = selection.selection.unwrap_or_default();
    let (obstacle, may_change) = (obstacle(&selection), visit.may_change(&view.owner));
    let offers = Offers { may_change, may_add: may_change && obstacle.is_none() };
    let has_more = !visit.query.get("suggestions").is_empty();
    let suggested = async {
        let (max_tracks, wait) = if has_more { MORE_SUGGESTIONS } else { FEW_SUGGESTIONS };
        let request = SuggestTracksRequest { owner: view.owner.clone(), max_tracks, ..Default::default() };
        if view.is_start() { Some(within(wait, visit.client.suggest_tracks(request)).await) } else { None }
    };
    let (listing, suggested) =
        tokio::join!(within(LISTING_WAIT, listing::read(&visit, &view, &selection, offers)), Box::pin(suggested));
    let mut missing = Missing::default();
    let listing = missing.note_unless_refused("the tracks", listing)?.unwrap_or_default();
    let answered = suggested.as_ref().and_then(|answer| answer.as_ref().ok());
    let data = json!({"selection": selection, "rows": listing.to_json(), "suggestions": answered});
    let page = Page {
        done: match visit.query.get("done") {
            "add" => "The tracks were opted in.",
            "withdraw" => "The tracks were withdrawn.",
            _ => "",
        },
        obstacle: obstacle.unwrap_or_default(),
        missing: missing.into_messages(),
        figures: figures(&selection),
        next_month: next_month(&selection),
        actions: actions(&view, &selection, offers, listing.has_register),
        suggestions: suggested.map(|answer| suggestions(&view, answer, offers, has_more)),
        listing,
        view,
    };
    Ok(visit.show(Section::Catalogue, "Catalogue", &page, &data))
}

fn figures(selection: &Selection) -> Vec<[String; 3]> {
    let [this, next] = [&selection.this_month, &selection.next_month].map(|month| month.clone().unwrap_or_default());
    let mut now = format!("by {}", counted(this.artists, "artist"));
    if selection.stopped_tracks > 0 {
        now += &format!(". {} cannot be promoted", counted(selection.stopped_tracks, "track"));
    }
    let later = format!("by {}. It renews each month", counted(next.artists, "artist"));
    let targets = this.targets.unwrap_or_default();
    let markets =
        if targets.markets.is_empty() { "All countries".to_owned() } else { words::markets(&targets.markets) };
    let surfaces = if targets.surfaces.is_empty() { "all surfaces".to_owned() } else { targets.surfaces.join(", ") };
    vec![
        ["Opted in now".to_owned(), counted(this.tracks, "track"), now],
        [format!("From {}", next_month(selection)), counted(next.tracks, "track"), later],
        ["You may opt in".to_owned(), counted(selection.max_tracks, "track"), format!("{markets}, on {surfaces}")],
    ]
}

fn actions(view: &View, selection: &Selection, offers: Offers, has_register: bool) -> Vec<(&'static str, String)> {
    let has_tracks = [&selection.this_month, &selection.next_month].into_iter().flatten().any(|month| month.tracks > 0);
    let all = [
        (offers.may_add && has_register, "Opt in everything", view.change_link(true, Subject::All)),
        (offers.may_change && has_tracks, "Withdraw everything", view.change_link(false, Subject::All)),
        (offers.may_add, "Opt in from a file", link("/opt-ins", &[("owner", &view.owner)])),
    ];
    // Beside one artist or the results of a search, "everything" would be misunderstood.
    let is_whole = view.search.is_empty() && view.artist.is_none();
    all.into_iter().filter(|(is_offered, ..)| *is_offered && is_whole).map(|(_, title, link)| (title, link)).collect()
}

fn suggestions(
    view: &View,
    answer: Result<SuggestTracksResponse, Problem>,
    offers: Offers,
    has_more: bool,
) -> Suggestions {
    let more_link = link("/catalogue", &[("owner", &view.owner), ("suggestions", "more")]);
    let answer = match answer {
        Ok(answer) => answer,
        Err(problem) if problem.status == StatusCode::SERVICE_UNAVAILABLE && !has_more => {
            return Suggestions {
                note: "Comparing the tracks takes a moment.".into(),
                more_link,
                ..Default::default()
            };
        }
        Err(_) => {
            return Suggestions { note: "No suggestions are available at the moment.".into(), ..Default::default() };
        }
    };
    let mut rows = Vec::new();
    for track in &answer.tracks {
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
    let warnings = answer.basis.unwrap_or_default().warnings;
    let notes: Vec<String> =
        [vec![answer.explanation], warnings].concat().iter().map(|one| text::sentence(one)).collect();
    Suggestions {
        more_link: if !has_more && rows.len() == FEW_SUGGESTIONS.0 as usize { more_link } else { String::new() },
        rows,
        period: length(answer.period_ms),
        note: notes.join(" "),
    }
}
