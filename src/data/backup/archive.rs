//! The archive of the logs, which continues a backup up to the last seconds.
//!
//! `apply` is deterministic, so a shard's snapshot and the commands that follow it give the same book as the cluster had.
//! Every few seconds, the scheduler stores the new commands of all shards and the directory's changed records as one
//! [`Segment`]:
//!
//! ```text
//! archive-20270115T080000.123Z-5f3a90c1/0000000000.log
//! archive-20270115T080000.123Z-5f3a90c1/0000000001.log
//! ```
//!
//! An archive has no gaps, and runs on while further backups are made. Each backup names the file from which it needs the
//! archive, and the files before that of the newest backup are removed. Nodes purge their logs without regard to the
//! archive. If that loses entries, a new archive and a new backup begin. The ended archive stays with its last backup.
//!
//! [`Segment`] and [`Replay`] use no files, clocks or threads, so that the simulation can run them.

pub(crate) mod reader;
mod replay;
mod segment;

pub use replay::{Replay, ShardEntries};
pub use segment::{Missed, Segment};

/// The name of an archive's file with this number.
pub(crate) fn file_name(number: u64) -> String {
    format!("{number:010}.log")
}

/// The number of an archive's file, or `None` for any other name.
pub(crate) fn file_number(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".log")?.parse().ok()?;
    (file_name(number) == name).then_some(number)
}
