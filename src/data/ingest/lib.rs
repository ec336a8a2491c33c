//! Reads play logs and reports their rows to a cluster. `src/docs/integrate/play-logs.md` describes what users see.
//!
//! Rows pass three steps, which run at the same time and are joined by bounded queues:
//!
//! 1. A thread finds the files that have new rows (`scan`, `listing`), reads them (`read`), and maps each row to a
//!    report (`mapping`, `entry`). It cuts the reports into batches (`batch`).
//! 2. Several batches are sent at once, until each report has a final status (`send`).
//! 3. In the order of the batches, their rejects are made durable, and then their progress (`commit`, `state`).
//!
//! A kill therefore only repeats rows. That is safe, because the cluster counts a report once.

mod batch;
mod commit;
mod entry;
mod error;
mod listing;
mod mapping;
mod metrics;
mod monitor;
mod read;
mod reject;
mod run;
mod scan;
mod send;
mod state;
mod whole;

pub use entry::{Play, needs_length};
pub use error::IngestError;
pub use mapping::{Mapping, MappingOptions, names_milliseconds};
pub use metrics::METRICS;
pub use monitor::{FileCounts, Monitor, Notice, RunCounts, Tally, Words};
pub use read::parquet_table::ParquetTable;
pub use run::{IngestOptions, Source, ingest};
pub use scan::ScanOptions;
pub use whole::{WholeFileError, read_outcomes, read_reversals};
