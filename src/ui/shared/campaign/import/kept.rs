//! Names the campaigns that kept a setting which is newer than the imported file.
//!
//! A node only counts them. They are found by checking the same records twice, with and without the version that they
//! were exported from. A setting that would change only without the version is one that was kept.

use andante_api::{
    MESSAGE_BYTES_MAX,
    v1::{ImportCampaignsRequest, ImportCampaignsResponse},
};
use andante_client::Client;
use prost::Message as _;
use serde::Serialize;

use super::{TOLD_MAX, check};
use crate::campaign::changes;

/// What a record needs in a message beside its own bytes.
const FRAME_BYTES: usize = 8;

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Kept {
    /// The position in the file, from 0.
    pub(super) index: u64,
    pub(super) name: String,
    /// The settings that were kept, by their names in the API.
    fields: Vec<String>,
}

impl Kept {
    pub(super) fn sentence(&self) -> String {
        format!("kept its {}", self.fields.iter().map(|field| changes::title(field)).collect::<Vec<_>>().join(", "))
    }
}

/// The records that say which version they were exported from, each with its position in the file.
pub(super) fn exported(indexes: &[u64], requests: &[ImportCampaignsRequest]) -> Vec<(u64, ImportCampaignsRequest)> {
    let records = indexes.iter().zip(requests).filter(|(_, request)| request.base.is_some());
    records.map(|(index, request)| (*index, request.clone())).collect()
}

/// Finds up to `wanted` campaigns. The import is already done, so a check that fails only ends the search.
pub(super) async fn find(client: &Client, records: &[(u64, ImportCampaignsRequest)], wanted: usize) -> Vec<Kept> {
    let largest = records.iter().map(|(_, request)| request.encoded_len()).max().unwrap_or(0);
    let mut found = Vec::new();
    // An answer lists all changes and failures of that many records.
    for part in records.chunks((MESSAGE_BYTES_MAX / (largest + FRAME_BYTES)).clamp(1, TOLD_MAX)) {
        if found.len() >= wanted {
            break;
        }
        let requests = || part.iter().map(|(_, request)| request.clone());
        let Ok(merged) = check(client, requests().collect()).await else { break };
        if merged.kept_newer > 0 {
            let forced = requests().map(|request| ImportCampaignsRequest { base: None, update: true, ..request });
            let Ok(forced) = check(client, forced.collect()).await else { break };
            found.extend(
                difference(&merged, forced)
                    .filter_map(|kept| Some(Kept { index: part.get(kept.index as usize)?.0, ..kept })),
            );
        }
    }
    found.truncate(wanted);
    found
}

fn difference(merged: &ImportCampaignsResponse, forced: ImportCampaignsResponse) -> impl Iterator<Item = Kept> {
    let accepted = forced.changes.into_iter().filter(|change| merged.failures.iter().all(|f| f.index != change.index));
    accepted.filter_map(|change| {
        let edits = merged.changes.iter().filter(|edit| edit.index == change.index).flat_map(|edit| &edit.changes);
        let fields = change.changes.into_iter().map(|change| change.field);
        let fields: Vec<String> = fields.filter(|field| edits.clone().all(|edit| edit.field != *field)).collect();
        (!fields.is_empty()).then_some(Kept { index: change.index, name: change.name, fields })
    })
}
