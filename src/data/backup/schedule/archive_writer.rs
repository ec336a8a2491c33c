//! Reads the cluster's logs every few seconds, and stores them in a target.

use std::time::Duration;

use andante_client::{CallError, Client};
use andante_file_store::Target;
use futures::{StreamExt as _, stream};

use crate::{
    ArchiveLink, BackupError, TargetError,
    archive::{Missed, Segment},
    names::archive_name,
    store::archives,
};

/// The time between two segments. With the time for reading and storing one, a restore lacks less than ten seconds.
pub(crate) const SEGMENT_EVERY: Duration = Duration::from_secs(3);
/// How long a segment waits for a shard. A shard without a leader must not hold up the others.
const READ_WITHIN: Duration = Duration::from_millis(2_500);
/// How many shards are read at once.
const SHARDS_AT_ONCE: usize = 32;

/// An archive that is being written.
pub(crate) struct ArchiveWriter {
    /// Its folder, and the number of its next file.
    link: ArchiveLink,
    /// The latest segment that is stored, or that was read before the archive had begun.
    latest: Segment,
    /// Whether a segment is stored.
    is_stored: bool,
}

/// The result of one round.
pub(crate) enum Round {
    /// Every call was answered.
    Whole,
    /// This call has failed, so a part of the archive stays behind. What the other calls have returned is stored.
    Partial(CallError),
    /// The archive has ended.
    Missed(Missed),
}

impl ArchiveWriter {
    /// Begins a new archive. Its folder appears with its first segment.
    pub(crate) fn start(cluster_id: &str, shards: u32, now_ms: u64) -> Self {
        let link = ArchiveLink { folder: archive_name(now_ms, cluster_id), first_file: 0 };
        Self { link, latest: Segment::start(shards), is_stored: false }
    }

    /// Continues the archive of a backup after its last whole file. Returns `None` if it has none that the backup can use.
    pub(crate) async fn resume(target: &Target, backup: &ArchiveLink) -> Result<Option<Self>, TargetError> {
        let mut numbers = archives::numbers(target, &backup.folder).await?;
        // Only the last file can be torn, so at most two are read.
        for is_last in [true, false] {
            let Some(number) = numbers.pop().filter(|number| number + 1 >= backup.first_file) else { break };
            match Segment::decode(&archives::read(target, &backup.folder, number).await?) {
                Ok(latest) => {
                    let link = ArchiveLink { folder: backup.folder.clone(), first_file: number + 1 };
                    return Ok(Some(Self { link, latest, is_stored: true }));
                }
                Err(_) if is_last => archives::remove(target, &backup.folder, &[number]).await?,
                Err(_) => {}
            }
        }
        Ok(None)
    }

    /// The place from which a backup that begins now needs the archive, and the time up to which the archive is complete.
    /// It is `None` until the archive has begun.
    pub(crate) fn progress(&self) -> Option<(ArchiveLink, u64)> {
        self.is_stored.then(|| (self.link.clone(), self.latest.complete_ms()))
    }

    /// Whether the next round is due at once.
    pub(crate) fn has_more(&self) -> bool {
        self.latest.has_more()
    }

    /// Reads and stores the next segment.
    ///
    /// # Errors
    /// The segment may or may not be stored, so the writer must be resumed from the target.
    pub(crate) async fn round(&mut self, client: &Client, target: &Target) -> Result<Round, TargetError> {
        let cluster_request = self.latest.cluster_request();
        let requests: Vec<_> =
            (0..self.latest.shards.len() as u32).map(|shard| self.latest.log_request(shard)).collect();
        let logs = stream::iter(requests).map(|request| async move { client.read_log(&request, READ_WITHIN).await });
        let (cluster, logs) = tokio::join!(
            client.read_cluster_records(&cluster_request, READ_WITHIN),
            logs.buffered(SHARDS_AT_ONCE).collect::<Vec<_>>()
        );
        let mut failure = None;
        let cluster = cluster.map_err(|error| failure = Some(error)).ok();
        let logs: Vec<_> = logs.into_iter().map(|log| log.map_err(|error| failure = Some(error)).ok()).collect();
        let has_answer = cluster.is_some() || logs.iter().any(Option::is_some);
        let segment = match self.latest.next(cluster, logs) {
            Ok(segment) => segment,
            Err(missed) => return Ok(Round::Missed(missed)),
        };
        if has_answer && segment.has_begun() {
            let file = segment.encode();
            if file.len() as u64 >= archives::FILE_BYTES_MAX {
                return Err(BackupError::Damaged(vec!["a segment of the archive is too large".into()]).into());
            }
            archives::put(target, &self.link.folder, self.link.first_file, file).await?;
            self.link.first_file += 1;
            self.is_stored = true;
        }
        self.latest = segment;
        Ok(failure.map_or(Round::Whole, Round::Partial))
    }
}
