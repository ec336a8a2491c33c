//! The lines of the file of rejects.
//!
//! A report that the cluster has refused keeps its fields under the API's names, so the file is itself a log that can be
//! read again.

use andante_api::{json::token_to_text, v1::OutcomeEvent};
use serde::Serialize;

use crate::entry::{Bad, Play};

#[derive(Debug, Serialize)]
pub(crate) struct Reject {
    /// It is missing if the whole file is rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) line: Option<u64>,
    pub(crate) status: String,
    pub(crate) reason: String,
    #[serde(flatten)]
    row: Row,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Row {
    Text { text: String },
    Outcome { token: String, kind: &'static str, stream_ms: u64, last: bool, new_listener: bool },
    Token { token: String, kind: &'static str },
    Id { placement_id: String, kind: &'static str },
    None {},
}

impl Reject {
    pub(crate) fn of_bad_row(line: u64, Bad { field, why, text }: Bad) -> Self {
        let reason = field.map(|field| format!("{field}: {why}")).unwrap_or(why);
        Self { line: Some(line), status: "BAD_ROW".to_owned(), reason, row: Row::Text { text } }
    }

    pub(crate) fn of_bad_file(reason: String) -> Self {
        Self { line: None, status: "BAD_FILE".to_owned(), reason, row: Row::None {} }
    }

    pub(crate) fn of_outcome(line: u64, event: &OutcomeEvent, status: impl Serialize, detail: String) -> Self {
        let OutcomeEvent { stream_ms, last, new_listener, .. } = *event;
        let kind = event.kind().as_str_name().trim_start_matches("OUTCOME_KIND_");
        let row = Row::Outcome { token: token_to_text(&event.token), kind, stream_ms, last, new_listener };
        Self::refused(line, status, detail, row)
    }

    pub(crate) fn of_reversal(line: u64, play: Play, status: impl Serialize, detail: String) -> Self {
        let kind = "REVERSAL";
        let row = match play {
            Play::Token(token) => Row::Token { token: token_to_text(&token), kind },
            Play::Id(placement_id) => Row::Id { placement_id, kind },
        };
        Self::refused(line, status, detail, row)
    }

    fn refused(line: u64, status: impl Serialize, detail: String, row: Row) -> Self {
        let status = serde_json::to_value(status).ok().and_then(|name| Some(name.as_str()?.to_owned()));
        let status = status.expect("a status has a name");
        let reason = if detail.is_empty() { format!("the cluster answered {status}") } else { detail };
        Self { line: Some(line), status, reason, row }
    }

    /// Appends the reject as one line of JSON.
    pub(crate) fn write(&self, file: &str, rejected_ms: u64, to: &mut Vec<u8>) {
        #[derive(Serialize)]
        struct Line<'a> {
            rejected_ms: u64,
            file: &'a str,
            #[serde(flatten)]
            reject: &'a Reject,
        }
        serde_json::to_writer(&mut *to, &Line { rejected_ms, file, reject: self }).expect("a reject is JSON");
        to.push(b'\n');
    }
}
