//! The paths of the files in a target.

use std::ops::Range;

use jiff::{Timestamp, civil::Date, tz::Offset};

/// The version of the tables' columns. Adding a column keeps it. Removing or changing one needs a new version.
pub(crate) const SCHEMA_VERSION: u32 = 1;
/// The folder of the feed's files.
pub(crate) const FEED: &str = "feed";
pub(crate) const EXTENSION: &str = ".parquet";

/// The UTC date of a time.
pub(crate) fn date_of(at_ms: u64) -> Date {
    let at = i64::try_from(at_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    Offset::UTC.to_datetime(at.unwrap_or(Timestamp::MAX)).date()
}

/// The path of a file of a table.
pub(crate) fn path(table: &str, date: Date, stem: &str) -> String {
    format!("{table}/v{SCHEMA_VERSION}/date={date}/{stem}{EXTENSION}")
}

/// The path of the file with these positions of the feed. The files of a shard sort by position.
pub(crate) fn feed_path(date: Date, reader_id: &str, shard: u32, positions: &Range<u64>) -> String {
    path(FEED, date, &format!("{reader_id}_{shard:03}_{:016}_{:016}", positions.start, positions.end))
}

/// Whether an exporter could have chosen this path for these positions.
pub(crate) fn is_feed_path(path: &str, reader_id: &str, shard: u32, positions: &Range<u64>) -> bool {
    let date = path.split('/').find_map(|part| part.strip_prefix("date=")?.parse().ok());
    date.is_some_and(|date| path == feed_path(date, reader_id, shard, positions))
}

/// The reader's id in the name of a file of the feed.
pub(crate) fn reader_id_of(file_name: &str) -> Option<&str> {
    file_name.rsplitn(4, '_').nth(3)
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
}
