//! The paths of the files in a target.

use std::ops::Range;

use jiff::{Timestamp, civil::Date, tz::Offset};

/// The version of the tables' columns. Adding a column keeps it. Removing or changing one needs a new version.
pub(crate) const SCHEMA_VERSION: u32 = 1;
/// The folder of the feed's files.
pub(crate) const FEED: &str = "feed";
pub(crate) const EXTENSION: &str = ".parquet";
/// The start of the name of a merged file. It sorts after all other names. A listing of a bucket that misses a file
/// because a compaction has just removed it therefore still reaches the merged file that has its rows.
const MERGED: &str = "merged_";

/// The UTC date of a time.
pub fn date_of(at_ms: u64) -> Date {
    let at = i64::try_from(at_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    Offset::UTC.to_datetime(at.unwrap_or(Timestamp::MAX)).date()
}

/// The folder with the days of a table.
pub(crate) fn table_folder(table: &str) -> String {
    format!("{table}/v{SCHEMA_VERSION}")
}

/// The folder with the files of one day.
pub(crate) fn day_folder(table: &str, date: Date) -> String {
    format!("{}/date={date}", table_folder(table))
}

/// The date in the path of a file or a folder.
pub(crate) fn date_in(path: &str) -> Option<Date> {
    path.split('/').find_map(|part| part.strip_prefix("date=")?.parse().ok())
}

/// The path of a file of a table.
pub(crate) fn path(table: &str, date: Date, stem: &str) -> String {
    format!("{}/{stem}{EXTENSION}", day_folder(table, date))
}

/// The path of the file with these positions of the feed. The files of a shard sort by position.
pub(crate) fn feed_path(date: Date, reader_id: &str, shard: u32, positions: &Range<u64>) -> String {
    path(FEED, date, &format!("{reader_id}_{shard:03}_{:016}_{:016}", positions.start, positions.end))
}

/// Whether an exporter could have chosen this path for these positions.
pub(crate) fn is_feed_path(path: &str, reader_id: &str, shard: u32, positions: &Range<u64>) -> bool {
    date_in(path).is_some_and(|date| path == feed_path(date, reader_id, shard, positions))
}

/// The reader's id in the name of a file of the feed.
pub(crate) fn reader_id_of(file_name: &str) -> Option<&str> {
    match file_name.strip_prefix(MERGED) {
        Some(rest) => Some(rest.split_once('_')?.0),
        None => file_name.rsplitn(4, '_').nth(3),
    }
}

/// The shard and the positions in the name of a file that an exporter has written for the feed.
pub(crate) fn positions_of(file_name: &str) -> Option<(u32, Range<u64>)> {
    let mut parts = file_name.strip_suffix(EXTENSION)?.split('_').skip(1);
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?..parts.next()?.parse().ok()?))
}

/// Whether an exporter has written a file of this name, for any table.
pub(crate) fn is_exported(file_name: &str) -> bool {
    let is_ours = |stem: &str| stem.contains('_') && stem.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'_');
    file_name.strip_suffix(EXTENSION).is_some_and(is_ours)
}

/// The name of a day's merged file. The numbers begin at 1.
pub(crate) fn merged_name(reader_id: &str, number: u16) -> String {
    format!("{MERGED}{reader_id}_{number:05}{EXTENSION}")
}

/// The number in the name of a merged file.
pub(crate) fn merged_number(reader_id: &str, file_name: &str) -> Option<u16> {
    let number = file_name.strip_suffix(EXTENSION)?.rsplit_once('_')?.1.parse().ok()?;
    (file_name == merged_name(reader_id, number)).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_names_its_date_reader_shard_and_positions() {
        let path = feed_path(date_of(86_399_999), "5f3a", 7, &(40..52));
        assert_eq!(path, "feed/v1/date=1970-01-01/5f3a_007_0000000000000040_0000000000000052.parquet");
        assert_eq!(path.rsplit('/').next().and_then(reader_id_of), Some("5f3a"));
        assert!(is_feed_path(&path, "5f3a", 7, &(40..52)));
        assert!(!is_feed_path(&path, "5f3a", 7, &(40..53)));
        for foreign in ["", "offset-40", &format!("../{path}")] {
            assert!(!is_feed_path(foreign, "5f3a", 7, &(40..52)), "{foreign}");
        }
    }

    #[test]
    fn only_our_own_names_are_recognised_and_merged_files_sort_last() {
        let feed = "ffff_007_40_52.parquet";
        let log = "1805011200000_9c41.parquet";
        let merged = merged_name("ffff", 12);
        assert_eq!((positions_of(feed), positions_of(log)), (Some((7, 40..52)), None));
        assert_eq!((merged_number("ffff", &merged), reader_id_of(&merged)), (Some(12), Some("ffff")));
        assert!([feed, log].iter().all(|name| is_exported(name) && **name < *merged));
        for foreign in ["data_0.parquet", "ffff_007_40_52.parquet.bak", "1.parquet", "merged_5f3a_00001.parquet"] {
            assert!(!is_exported(foreign) && merged_number("ffff", foreign).is_none(), "{foreign}");
        }
    }
}
