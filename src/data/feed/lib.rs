//! Exports the feed and the decision log as Parquet files. `src/docs/reference/feed.md` describes the files.
//!
//! An [`Exporter`] keeps all its state in the cluster and in the target. It repeats these steps for each shard:
//!
//! 1. It reads rows from the reader's acknowledged position, and cuts a batch from them (`batch`).
//! 2. It checks that the target belongs to the reader (`pairing`), and has all rows up to that position (`records`).
//! 3. It reserves the batch in the cluster, under the path of its file (`layout`). The cluster may answer with a batch
//!    that an earlier or a second process has reserved. The exporter then reads that batch instead.
//! 4. It encodes the rows (`schema`, `table`), and stores the file unless it exists. It notes the batch's gaps (`gaps`),
//!    and cancels the rows that a forced recovery has lost (`recovery`).
//! 5. It records the end of the batch in the target, and then acknowledges it.
//!
//! Every process that works on a batch therefore writes the same positions under the same name, and a position is
//! acknowledged only after its file is durable. Once all shards have caught up, the markers move (`marker`), and
//! finished days can be compacted (`compaction`). The decision log cannot be read twice, so its files are simply
//! written as the records arrive (`decisions`).

mod batch;
mod compaction;
mod completeness;
mod day;
mod decisions;
mod error;
mod exporter;
mod files;
mod gaps;
mod layout;
mod marker;
mod merge;
mod pairing;
mod records;
mod recovery;
mod schema;
mod shard;
mod stored_rows;
mod table;

pub use compaction::compact;
pub use error::ExportError;
pub use exporter::{ExportEvent, ExportOptions, Exporter};
pub use gaps::{Gap, gaps};
pub use layout::date_of;
pub use shard::check_kinds;
