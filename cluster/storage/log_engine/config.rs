//! Sizes and times of the log.

use std::time::Duration;

/// Time after which the watermark file is stored again, twice that after a vote: damage to younger batches looks like a
/// torn tail.
pub(super) const WATERMARK_INTERVAL: Duration = Duration::from_secs(1);

/// Sizes of the log's files.
#[derive(Debug, Clone)]
pub struct LogEngineConfig {
    /// A file is closed and the next one begun at this size. Whole files are deleted, so this is also how much garbage
    /// may lie behind one live entry.
    pub target_file_bytes: u64,
    /// Deletion begins when the log is bigger than this, or than an eighth of the disk. Its price: what is still needed
    /// from old files is written again.
    pub purge_threshold_bytes: u64,
}

impl Default for LogEngineConfig {
    fn default() -> Self {
        // Above what 16 shards keep by default (60,000 entries of 250 bytes each): hardly anything is written again.
        Self { target_file_bytes: 32 << 20, purge_threshold_bytes: 256 << 20 }
    }
}
