//! Reads the request of `andante score --file`.

use andante_api::v1::{BuildSlateRequest, Candidate, PromotionHistory};
use andante_files::json::Document;
use andante_ui_shared::json;
use serde::Deserialize;

/// The fields of a file. The compiler checks that they are those of the API's message.
#[derive(Deserialize)]
#[serde(remote = "BuildSlateRequest", default = "BuildSlateRequest::default", deny_unknown_fields)]
struct Fields {
    request_id: String,
    listener_id: String,
    surface: String,
    market: String,
    candidates: Vec<Candidate>,
    slate_length: u32,
    organic_depth: u32,
    model: String,
    promoted_recently: u32,
    track_ids: Vec<String>,
    relevances: Vec<f64>,
    skipped_track_ids: Vec<String>,
    arm: u32,
    hold_out_share: f64,
    hold_out_salt: String,
    hold_out: Option<bool>,
    history: Option<PromotionHistory>,
    own_slate: bool,
    pinned_track_ids: Vec<String>,
}

#[derive(Deserialize)]
#[serde(transparent)]
struct Request(#[serde(with = "Fields")] BuildSlateRequest);

pub(super) fn read_request(text: &str) -> Result<BuildSlateRequest, String> {
    let document = Document::new(text);
    let requests = document.values()?;
    match requests[..] {
        [request] => json::record("BuildSlateRequest", request).map(|(Request(request), _)| request),
        [] => Err("the file contains no request".to_owned()),
        [_, second, ..] => {
            Err(format!("line {}: a second request starts here, but the file may have only one", second.line()))
        }
    }
}
