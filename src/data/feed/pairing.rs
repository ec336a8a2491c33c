//! Ties a target to one reader.
//!
//! The files of two readers in one target would count spend twice, because each reader begins with opening rows. One
//! reader with two targets would leave each of them with a part of the rows.

use andante_api::v1::{CreateFeedReaderRequest, FeedReader};
use andante_client::Client;
use andante_file_store::Target;
use andante_macros::boxed;

use crate::{
    ExportError, ExportOptions,
    layout::{EXTENSION, FEED, reader_id_of},
};

/// The file with the reader's name. It is written before the reader is created. If a reader exists and this file does
/// not, the reader therefore belongs to another consumer. The order also means that no reader is created for a target
/// that cannot be written.
const NAME_FILE: &str = "_reader/name";
/// The file with the reader's id, which differs between clusters and between readers of the same name.
pub(crate) const ID_FILE: &str = "_reader/id";

/// The reader of a target.
pub(crate) struct Paired {
    pub(crate) reader: FeedReader,
    pub(crate) is_new: bool,
    pub(crate) currency: String,
    /// Whether the target is known to get all rows of the reader. It may lack some if the reader is being adopted, or if
    /// an older exporter has written to it.
    pub(crate) is_whole: bool,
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
        // Creating the reader again in those shards would repeat their opening rows and their positions.
        if !ids.is_empty() && reader.cursors.len() < client.server_info().await?.shards as usize {
            return Err(ExportError::Mismatch(format!(
                "some shards no longer have the reader {name:?}, because a recovery has lost it or its deletion has \
                 begun. {target} cannot be continued. Run `andante feed delete {name}`, and choose an empty target"
            )));
        }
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
    let reader = response.reader.unwrap_or_default();
    let is_new = response.created;
    if keep(target, ID_FILE, &reader.id).await?.is_some() {
        return Err(other_id(target));
    }
    Ok(Paired { reader, is_new, currency: status.currency, is_whole: is_new || file.is_none() && !options.adopt })
}

/// The id of the reader to which a target belongs.
pub(crate) async fn reader_id(target: &Target) -> Result<String, ExportError> {
    read(target, ID_FILE).await?.ok_or_else(|| {
        ExportError::Mismatch(format!(
            "{target} holds no export, because its file {ID_FILE} is missing. Check the name, and that its volume is \
             mounted"
        ))
    })
}

/// Checks that a target still belongs to the reader with this id.
pub(crate) async fn check(target: &Target, id: &str) -> Result<(), ExportError> {
    let what = match read(target, ID_FILE).await? {
        Some(stored) if stored == id => return Ok(()),
        Some(_) => "has been replaced by the export of another reader",
        None => "has been unmounted, moved or emptied",
    };
    Err(ExportError::Mismatch(format!(
        "{target} {what}. Bring it back, and start the command again. The cluster keeps the feed's new rows meanwhile"
    )))
}

pub(crate) async fn read(target: &Target, path: &str) -> Result<Option<String>, ExportError> {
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
