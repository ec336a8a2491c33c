//! Reads the request of `andante score --file`.

use andante_api::v1::BuildSlateRequest;
use andante_files::json::Document;
use andante_ui_shared::json;

pub(super) fn read_request(text: &str) -> Result<BuildSlateRequest, String> {
    let document = Document::new(text);
    let requests = document.values()?;
    match requests[..] {
        [request] => json::record("BuildSlateRequest", request).map(|(request, _)| request),
        [] => Err("the file contains no request".to_owned()),
        [_, second, ..] => {
            Err(format!("line {}: a second request starts here, but the file may have only one", second.line()))
        }
    }
}
