//! One file of the archive.
//!
//! The file has the reply about the directory's records, and then the reply of each shard. Each follows its length, which has
//! 4 big-endian bytes. The BLAKE3 hash of all those bytes comes last, so a torn or damaged file is never read as data.

use std::ops::Range;

use andante_api::v1;
use prost::Message;

/// What has changed in a cluster since the previous segment, and how far each log has been read.
#[derive(Debug, Clone, PartialEq)]
pub struct Segment {
    /// The state of the directory. It has the records only if they have changed.
    pub cluster: v1::ReadClusterRecordsResponse,
    /// One part for each shard. That of a shard that has not answered repeats its previous position.
    pub shards: Vec<v1::ReadLogResponse>,
}

/// Why an archive cannot be continued.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Missed {
    /// No replica of this shard has the next entries.
    #[error("shard {0} no longer has the log entries that follow the archive")]
    Entries(u32),
    /// Another cluster answers, or a backup has been restored into this one.
    #[error("the cluster has been restored from a backup")]
    Cluster,
}

impl Segment {
    /// The segment before the first one. Its requests ask where the logs end.
    pub fn start(shards: u32) -> Self {
        let shards = vec![v1::ReadLogResponse::default(); shards as usize];
        Self { cluster: v1::ReadClusterRecordsResponse::default(), shards }
    }

    /// Whether the directory and all shards have answered. Only a backup that begins afterwards can be continued.
    pub fn has_begun(&self) -> bool {
        !self.cluster.cluster_id.is_empty() && self.shards.iter().all(|part| part.last.is_some())
    }

    /// Whether a shard has further commands, so that the next segment is due at once.
    pub fn has_more(&self) -> bool {
        self.shards.iter().any(|part| part.has_more)
    }

    /// The archive up to this segment has every write that was acknowledged before this time.
    pub fn complete_ms(&self) -> u64 {
        self.shards.iter().map(|part| part.complete_ms).fold(self.cluster.complete_ms, u64::min)
    }

    /// The request about the directory for the next segment.
    pub fn cluster_request(&self) -> v1::ReadClusterRecordsRequest {
        v1::ReadClusterRecordsRequest { known_revision: self.cluster.revision }
    }

    /// The request about a shard for the next segment.
    pub fn log_request(&self, shard: u32) -> v1::ReadLogRequest {
        v1::ReadLogRequest { shard, after: self.shards[shard as usize].last }
    }

    /// Builds the next segment from the replies to those requests. `None` stands for a call that has failed.
    ///
    /// # Errors
    /// See [`Missed`].
    pub fn next(
        &self,
        cluster: Option<v1::ReadClusterRecordsResponse>,
        shards: Vec<Option<v1::ReadLogResponse>>,
    ) -> Result<Self, Missed> {
        assert_eq!(shards.len(), self.shards.len(), "every shard is asked");
        let mut next = Self { cluster: self.next_cluster(cluster)?, shards: Vec::new() };
        for (shard, (before, reply)) in (0..).zip(self.shards.iter().zip(shards)) {
            let mut part = reply.unwrap_or_else(|| v1::ReadLogResponse {
                after: before.last,
                last: before.last,
                ..Default::default()
            });
            if part.is_missing {
                return Err(Missed::Entries(shard));
            }
            if part.complete_ms == 0 {
                part.complete_ms = before.complete_ms;
            }
            next.shards.push(part);
        }
        Ok(next)
    }

    fn next_cluster(
        &self,
        reply: Option<v1::ReadClusterRecordsResponse>,
    ) -> Result<v1::ReadClusterRecordsResponse, Missed> {
        let before = &self.cluster;
        let Some(mut next) = reply else {
            return Ok(v1::ReadClusterRecordsResponse { records: None, ..before.clone() });
        };
        let is_known = !before.cluster_id.is_empty();
        if is_known && (next.cluster_id != before.cluster_id || next.incarnation > before.incarnation) {
            return Err(Missed::Cluster);
        }
        // The node that has answered may be behind the previous one.
        next.revision = next.revision.max(before.revision);
        next.incarnation = next.incarnation.max(before.incarnation);
        next.feature_level = next.feature_level.max(before.feature_level);
        if next.complete_ms == 0 {
            next.complete_ms = before.complete_ms;
        }
        Ok(next)
    }

    /// The content of the segment's file.
    pub fn encode(&self) -> Vec<u8> {
        let mut file = Vec::new();
        append(&mut file, &self.cluster);
        for part in &self.shards {
            append(&mut file, part);
        }
        let checksum = blake3::hash(&file);
        file.extend_from_slice(checksum.as_bytes());
        file
    }

    /// Reads a file.
    ///
    /// # Errors
    /// The file is torn or damaged.
    pub fn decode(file: &[u8]) -> Result<Self, String> {
        let layout = Layout::of(file)?;
        let mut shards = Vec::new();
        for range in layout.shards {
            shards.push(decode(&file[range])?);
        }
        Ok(Self { cluster: decode(&file[layout.cluster])?, shards })
    }
}

/// Where the messages lie in a segment's file.
pub(super) struct Layout {
    pub(super) cluster: Range<usize>,
    pub(super) shards: Vec<Range<usize>>,
}

impl Layout {
    /// Also verifies the checksum.
    pub(super) fn of(file: &[u8]) -> Result<Self, String> {
        let torn = || "the file is incomplete or has been changed".to_owned();
        let (body, checksum) = file.split_last_chunk::<{ blake3::OUT_LEN }>().ok_or_else(torn)?;
        if blake3::hash(body) != *checksum {
            return Err(torn());
        }
        let mut ranges = Vec::new();
        let mut start = 0;
        while start < body.len() {
            let length = body[start..].first_chunk().ok_or_else(torn)?;
            let range = start + length.len()..start + length.len() + u32::from_be_bytes(*length) as usize;
            start = range.end;
            ranges.push(range);
        }
        if start != body.len() || ranges.is_empty() {
            return Err(torn());
        }
        Ok(Self { cluster: ranges.remove(0), shards: ranges })
    }
}

fn append(file: &mut Vec<u8>, message: &impl Message) {
    let length = u32::try_from(message.encoded_len()).expect("a reply is far smaller than 4 GiB");
    file.extend_from_slice(&length.to_be_bytes());
    message.encode(file).expect("a vector grows");
}

pub(super) fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, String> {
    M::decode(bytes).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(incarnation: u64, revision: u64, complete_ms: u64) -> Option<v1::ReadClusterRecordsResponse> {
        let cluster_id = "ab".into();
        Some(v1::ReadClusterRecordsResponse { cluster_id, incarnation, revision, complete_ms, ..Default::default() })
    }

    fn log(index: u64, complete_ms: u64) -> Option<v1::ReadLogResponse> {
        let commands = vec![v1::LogCommand { index, command: vec![7; 5] }];
        let last = Some(v1::LogPosition { index, term: 1, node_id: 1 });
        Some(v1::ReadLogResponse { commands, last, complete_ms, ..Default::default() })
    }

    #[test]
    fn an_archive_is_complete_only_as_far_as_its_slowest_part() {
        let partial = Segment::start(2).next(cluster(1, 5, 100), vec![log(3, 100), None]).expect("continues");
        assert!(!partial.has_begun());
        let first = partial.next(None, vec![None, log(9, 200)]).expect("continues");
        assert_eq!((first.has_begun(), first.complete_ms()), (true, 100));
        assert_eq!(first.log_request(0).after.map(|after| after.index), Some(3));

        let stale_directory = first.next(cluster(1, 4, 0), vec![log(4, 300), log(10, 300)]).expect("continues");
        assert_eq!((stale_directory.complete_ms(), stale_directory.cluster_request().known_revision), (100, 5));
        let behind = stale_directory.next(cluster(1, 6, 400), vec![log(5, 400), log(11, 0)]).expect("continues");
        assert_eq!(behind.complete_ms(), 300);
    }

    #[test]
    fn purged_entries_and_a_restore_end_an_archive() {
        let first = Segment::start(1).next(cluster(1, 5, 100), vec![log(3, 100)]).expect("continues");
        let missing = Some(v1::ReadLogResponse { is_missing: true, ..Default::default() });
        assert_eq!(first.next(cluster(1, 5, 200), vec![missing]), Err(Missed::Entries(0)));
        assert_eq!(first.next(cluster(2, 5, 200), vec![log(4, 200)]), Err(Missed::Cluster));
    }

    #[test]
    fn no_cut_and_no_changed_byte_of_a_file_goes_unnoticed() {
        let segment = Segment::start(2).next(cluster(1, 5, 100), vec![log(3, 100), None]).expect("continues");
        let file = segment.encode();
        assert_eq!(Segment::decode(&file), Ok(segment));
        for at in 0..file.len() {
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert!(Segment::decode(&file[..at]).is_err() && Segment::decode(&changed).is_err(), "{at}");
        }
    }
}
