//! The tracks that an owner has blocked in all its campaigns and opt-ins.

use andante_api::v1::{BlockTrackRequest, BlockedTrack, ListBlockedTracksRequest, Role, UnblockTrackRequest};
use andante_ui_shared::titles::{self, Titles};
use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse as _, Redirect},
};
use serde_json::json;

use super::{dates, named_owner};
use crate::{
    editing::{require, tracks},
    fields::{Fields, link},
    problem::Problem,
    visit::{Answer, Section, Visit},
};

#[derive(Template)]
#[template(path = "campaigns/blocks.html")]
struct Page {
    name: String,
    action: String,
    may_edit: bool,
    /// Whether the visitor is bound to no owner. Only an owner finds the blocks for all campaigns among its own.
    is_operator: bool,
    blocks: Vec<Block>,
    /// The id and the title of each track of the campaign from which the visitor has come, or of each search result.
    choices: Vec<(String, String)>,
    has_register: bool,
    search: String,
    /// Whether the search may have more results than the choices.
    has_more: bool,
}

struct Block {
    id: String,
    title: String,
    /// When, by whom and why the track was blocked, as far as the visitor may know.
    origin: String,
    may_lift: bool,
}

pub(super) async fn show(visit: Visit) -> Answer {
    let name = named_owner(&visit)?;
    let mut blocked = visit.client.list_blocked_tracks(ListBlockedTracksRequest { with_owners: true }).await?.tracks;
    // A suspension is listed as a block without a track.
    blocked.retain(|block| block.owner == name && !block.track_id.is_empty());
    let mut choices = match visit.query.get("campaign") {
        "" => Vec::new(),
        campaign => Box::pin(visit.campaign(campaign)).await?.spec.unwrap_or_default().track_ids,
    };
    let search = visit.query.get("find").to_owned();
    let mut has_more = false;
    if !search.is_empty() {
        let found;
        (found, has_more) = Box::pin(tracks::find(&visit, &name, &search)).await?;
        choices = found.into_iter().map(|track| track.track_id).collect();
    }
    let has_register = Box::pin(titles::has_register(&visit.client)).await;
    choices.retain(|id| blocked.iter().all(|block| block.track_id != *id));
    let ids: Vec<String> = blocked.iter().map(|block| &block.track_id).chain(&choices).cloned().collect();
    let titles = Box::pin(Titles::read(&visit.client, ids)).await;
    let title = |id: &str| match titles.names(id) {
        ("", _) => id.to_owned(),
        (title, "") => title.to_owned(),
        (title, artist) => format!("{title} by {artist}"),
    };
    let is_operator = visit.info.owners.is_empty();
    let block = |block: &BlockedTrack| {
        let may_lift = is_operator || !block.locked;
        let day = dates::day(block.blocked_ms, "UTC");
        let origin = if !may_lift {
            format!("Blocked on {day} by the music service. Only the service can lift this block.")
        } else if block.author.is_empty() {
            format!("Blocked on {day}: {}", block.reason)
        } else {
            format!("Blocked on {day} by {}: {}", block.author, block.reason)
        };
        Block { id: block.track_id.clone(), title: title(&block.track_id), origin, may_lift }
    };
    let page = Page {
        action: address(&visit, &name),
        may_edit: visit.may(Role::Campaign),
        is_operator,
        blocks: blocked.iter().map(block).collect(),
        choices: choices.iter().map(|id| (id.clone(), title(id))).collect(),
        has_register,
        search,
        has_more,
        name,
    };
    Ok(visit.show(Section::Campaigns, "Blocked tracks", &page, &json!({"tracks": blocked})))
}

fn address(visit: &Visit, owner: &str) -> String {
    link("/owner/blocks", &[("name", owner), ("campaign", visit.query.get("campaign"))])
}

pub(super) async fn send(visit: Visit, form: Fields) -> Answer {
    require(&visit, Role::Campaign)?;
    let name = named_owner(&visit)?;
    match (form.get("unblock"), form.get("track")) {
        ("", track) => {
            let ids = Box::pin(titles::ids_of_isrc(&visit.client, track)).await;
            for track_id in if ids.is_empty() { vec![track.to_owned()] } else { ids } {
                let reason = form.get("reason").to_owned();
                let owner = name.clone();
                let request = BlockTrackRequest { track_id, reason, owner, force: false };
                match visit.client.block_track(request).await.map_err(Problem::from) {
                    Err(problem) if problem.status == StatusCode::NOT_FOUND => {
                        let why = format!(
                            "Nothing was blocked, because your catalogue has no track with the id or ISRC “{track}”. \
                             Search for the track, and choose it."
                        );
                        return Err(Problem::new(StatusCode::BAD_REQUEST, why));
                    }
                    blocked => blocked?,
                };
            }
        }
        (track, _) => {
            let request = UnblockTrackRequest { track_id: track.to_owned(), owner: name.clone() };
            match visit.client.unblock_track(request).await.map_err(Problem::from) {
                // A form that is sent twice finds the block gone.
                Err(problem) if problem.status != StatusCode::NOT_FOUND => return Err(problem),
                _ => {}
            }
        }
    }
    Ok(Redirect::to(&address(&visit, &name)).into_response())
}
