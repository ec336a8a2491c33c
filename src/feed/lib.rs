//! Exports the feed and the decision log as Parquet files. `src/docs/data.md` describes the files.
//!
//! An [`Exporter`] keeps no state of its own. It repeats these steps for each shard:
//!
//! 1. It reads rows from the reader's acknowledged position, and cuts a batch from them (`batch`).
//! 2. It reserves the batch in the cluster, under the path of its file (`layout`). The cluster may answer with a batch
//!    that an earlier or a second process has reserved. The exporter then reads that batch instead.
//! 3. It encodes the rows (`schema`, `table`), and stores the file unless it exists.
//! 4. It acknowledges the end of the batch.
//!
//! Every process that works on a batch therefore writes the same positions under the same name, and a position is
//! acknowledged only after its file is durable. A target belongs to one reader (`pairing`). The decision log cannot be
//! read twice, so its files are simply written as the records arrive (`decisions`).

mod batch;
mod decisions;
mod error;
mod exporter;
mod layout;
mod pairing;
mod schema;
mod shard;
mod table;

pub use error::ExportError;
pub use exporter::{ExportEvent, ExportOptions, Exporter};
