//! An owner's catalogue: its tracks by artist, what is opted in, and the tracks that would gain most from promotion.
//!
//! [`view`] is the part that the address asks for, [`listing`] reads that part, and [`change`] opts in or withdraws.
//! [`suggestions`] finds the tracks that would gain most.

pub(super) mod change;
mod listing;
mod suggestions;
mod view;

use std::time::Duration;

use andante_api::v1::{GetSelectionRequest, Role, Selection};
use andante_ui_shared::blocks::Blocks;
use askama::Template;
use serde_json::json;

use self::{
    listing::{Listing, Offers},
    suggestions::Suggestions,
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
    visit::{Answer, Section, Visit},
};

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
    let obstacle = obstacle(&selection);
    let may_change = visit.may_change(&view.owner);
    let offers = Offers { may_change, may_add: may_change && obstacle.is_none() };
    let blocks = Box::pin(Blocks::read(&visit.client)).await;
    let suggested =
        async { if view.is_start() { Some(Suggestions::read(&visit, &view, offers, &blocks).await) } else { None } };
    let listed = listing::read(&visit, &view, &selection, offers, &blocks);
    let (listing, suggested) = tokio::join!(within(LISTING_WAIT, listed), Box::pin(suggested));
    let mut missing = Missing::default();
    let listing = missing.note_unless_refused("the tracks", listing)?.unwrap_or_default();
    let answered = suggested.as_ref().and_then(|suggested| suggested.answer.as_ref());
    let data = json!({"selection": selection, "rows": listing.to_json(), "suggestions": answered});
    let page = Page {
        done: match visit.query.get("done") {
            "add" => "The tracks were opted in.",
            "withdraw" => "The tracks were withdrawn.",
            "add-later" => "The tracks will be opted in from next month.",
            "withdraw-later" => "The tracks will be withdrawn when this month ends.",
            _ => "",
        },
        obstacle: obstacle.unwrap_or_default(),
        missing: missing.into_messages(),
        figures: figures(&selection),
        next_month: next_month(&selection),
        actions: actions(&view, &selection, offers, listing.has_register),
        suggestions: suggested,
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
        (true, "Blocked tracks", link("/owner/blocks", &[("name", &view.owner)])),
    ];
    // Beside one artist or the results of a search, "everything" would be misunderstood.
    let is_whole = view.search.is_empty() && view.artist.is_none();
    all.into_iter().filter(|(is_offered, ..)| *is_offered && is_whole).map(|(_, title, link)| (title, link)).collect()
}
