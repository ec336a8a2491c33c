//! Finds the files of a day, and the files that its merged files have replaced.

use std::{collections::BTreeMap, ops::Range};

use andante_file_store::Target;
use jiff::civil::Date;
use parquet::file::{
    FOOTER_SIZE,
    metadata::{FooterTail, ParquetMetaDataReader},
};

use crate::{
    ExportError,
    layout::{FEED, date_in, day_folder, is_exported, merged_name, merged_number, positions_of, table_folder},
    merge::SOURCES_KEY,
};

/// The largest footer that is read. The names of a merged file's sources take at most a tenth of that.
const FOOTER_BYTES_MAX: usize = 16 << 20;

/// The dates for which a table has a folder, in ascending order.
pub(crate) async fn dates(target: &Target, table: &str) -> Result<Vec<Date>, ExportError> {
    Ok(target.folder_names(&table_folder(table)).await?.iter().filter_map(|name| date_in(name)).collect())
}

/// The files of one table and date. Files that somebody else has put there are left out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Day {
    /// The sorted names of the files that exporters have written.
    pub(crate) exported: Vec<String>,
    /// The highest number of a merged file, or 0.
    pub(crate) merged: u16,
}

impl Day {
    pub(crate) async fn list(target: &Target, reader_id: &str, folder: &str) -> Result<Self, ExportError> {
        let mut exported = target.file_names(folder, "").await?;
        let merged = exported.iter().filter_map(|name| merged_number(reader_id, name)).max().unwrap_or(0);
        exported.retain(|name| is_exported(name));
        Ok(Self { exported, merged })
    }
}

/// The names of the files that a merged file replaces. There are none if the file does not exist, or if somebody has
/// rewritten it without its metadata.
pub(crate) async fn sources(target: &Target, path: &str) -> Result<Vec<String>, ExportError> {
    let Some(tail) = target.read_end(path, FOOTER_SIZE as u64).await? else { return Ok(Vec::new()) };
    let length = FooterTail::try_from(&tail[..]).map_err(ExportError::damaged(path))?.metadata_length();
    let end = target.read_end(path, (length.min(FOOTER_BYTES_MAX) + FOOTER_SIZE) as u64).await?;
    let end = end.ok_or_else(|| ExportError::Vanished(path.to_owned()))?;
    let footer = ParquetMetaDataReader::new().parse_and_finish(&end).map_err(ExportError::damaged(path))?;
    let mut entries = footer.file_metadata().key_value_metadata().into_iter().flatten();
    let names = entries.find(|entry| entry.key == SOURCES_KEY).and_then(|entry| entry.value.as_deref());
    Ok(names.unwrap_or_default().split_whitespace().map(str::to_owned).collect())
}

/// Visits each file that exporters have written for the feed, with its shard, its positions and the path at which its
/// rows are now. That is the path of a merged file if the day has been compacted.
pub(crate) async fn visit_feed_files(
    target: &Target,
    reader_id: &str,
    mut visit: impl FnMut(u32, Range<u64>, &str) + Send,
) -> Result<(), ExportError> {
    for date in dates(target, FEED).await? {
        let folder = day_folder(FEED, date);
        let Day { exported, merged } = Day::list(target, reader_id, &folder).await?;
        let mut numbers: BTreeMap<String, Option<u16>> = exported.into_iter().map(|name| (name, None)).collect();
        for number in 1..=merged {
            let sources = sources(target, &format!("{folder}/{}", merged_name(reader_id, number))).await?;
            numbers.extend(sources.into_iter().map(|name| (name, Some(number))));
        }
        for (name, number) in numbers {
            if let Some((shard, positions)) = positions_of(&name) {
                let name = number.map_or(name, |number| merged_name(reader_id, number));
                visit(shard, positions, &format!("{folder}/{name}"));
            }
        }
    }
    Ok(())
}
