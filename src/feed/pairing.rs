//! Ties a target to one reader.
//!
//! The files of two readers in one target would count spend twice, because each reader begins with opening rows. One
//! reader with two targets would leave each of them with a part of the rows.

use andante_api::v1::{CreateFeedReaderRequest, FeedReader};
use andante_client::Client;
use andante_store::Target;
use async_recursion::async_recursion as boxed;

use crate::{
    ExportError, ExportOptions,
    layout::{EXTENSION, FEED, reader_id_of},
};

/// The file with the reader's name. It is written before the reader is created. If a reader exists and this file does
/// not, the reader therefore belongs to another consumer. The order also means that no reader is created for a target
/// that cannot be written.
const NAME_FILE: &str = "_reader/name";
/// The file with the reader's id, which differs between clusters and between readers of the same name.
const ID_FILE: &str = "_reader/id";

/// The reader of a target.
pub(crate) struct Paired {
    pub(crate) reader: FeedReader,
    pub(crate) is_new: bool,
    pub(crate) currency: String,
}

/// Finds or creates the reader, and checks that the target is new or belongs to it.
#[boxed]
pub(crate) async fn pair(client: &Client, target: &Target, options: &ExportOptions) -> Result<Paired, ExportError> {
    let name = &options.reader;
    // A second exporter may be starting too. It writes the name, creates the reader, and then writes the id. Reading
    // them in the opposite order ensures that its unfinished start does not look like a mismatch.
    let file = target.find_file(FEED, EXTENSION).await?;
    let id_in_file = file.as_deref().and_then(reader_id_of).map(str::to_owned);
    let ids: Vec<String> = id_in_file.into_iter().chain(read(target, ID_FILE).await?).collect();
    let status = client.feed_status().await?;
    let existing = status.readers.into_iter().find(|reader| reader.name == *name);
    let stored_name = read(target, NAME_FILE).await?;

    if let Some(other) = stored_name.as_ref().filter(|stored| *stored != name) {
        return Err(other_name(target, other));
    }
    if ids.iter().any(|id| existing.as_ref().is_none_or(|reader| reader.id != *id)) {
        return Err(other_id(target));
    }
    if let Some(reader) = &existing {
        if stored_name.is_none() && ids.is_empty() && !options.adopt {
            return Err(ExportError::Mismatch(format!(
                "the reader {name:?} exists, but has never been exported to {target}. Rows that it has acknowledged \
                 would be missing there. Choose a new name with --reader, or pass --adopt to continue this reader here"
            )));
        }
        if options.all_outcomes && !reader.all_outcomes {
            return Err(ExportError::Mismatch(format!(
                "the reader {name:?} was created without --all-outcomes. To get them, use a new reader and a new target"
            )));
        }
    }

    if let Some(other) = keep(target, NAME_FILE, name).await? {
        return Err(other_name(target, &other));
    }
    // A listed reader may still lack some shards, if its creation was interrupted. This call completes it.
    let request = CreateFeedReaderRequest {
        name: name.clone(),
        all_outcomes: options.all_outcomes,
        exported: true,
        omits_listeners: options.omits_listeners,
    };
    let response = client.create_feed_reader(&request).await?;
    let (reader, is_new) = (response.reader.unwrap_or_default(), response.created);
    if keep(target, ID_FILE, &reader.id).await?.is_some() {
        return Err(other_id(target));
    }
    Ok(Paired { reader, is_new, currency: status.currency })
}

async fn read(target: &Target, path: &str) -> Result<Option<String>, ExportError> {
    Ok(target.read_text(path).await?.map(|text| text.trim().to_owned()))
}

/// Stores a line in a file unless the file exists. If the file has a different line, that line is returned.
async fn keep(target: &Target, path: &str, line: &str) -> Result<Option<String>, ExportError> {
    if target.create_file(path, format!("{line}\n").into()).await? {
        return Ok(None);
    }
    Ok(read(target, path).await?.filter(|stored| stored != line))
}

fn other_name(target: &Target, name: &str) -> ExportError {
    ExportError::Mismatch(format!(
        "{target} belongs to the reader {name:?}. Pass that name with --reader, or choose an empty target"
    ))
}

fn other_id(target: &Target) -> ExportError {
    ExportError::Mismatch(format!(
        "{target} holds the export of another cluster, or of a reader that has been deleted. A new reader begins with \
         opening rows, so spend would count twice there. Choose an empty target"
    ))
}
