//! The requests of an import, until they are sent: encoded, and those of a large file in a temporary one.

use std::{
    collections::HashSet,
    io::{BufReader, BufWriter, IntoInnerError, Read as _, Seek as _, Write as _},
};

use anyhow::Context as _;
use prost::Message as _;
use tempfile::SpooledTempFile;

use andante_api::v1::ImportCampaignsRequest;

/// Some 50,000 campaigns need no file.
const MEMORY_BYTES_MAX: usize = 16 << 20;
/// Before each request: its position in the import's file and its length, as `u64`. In a message it needs no more.
const HEAD_BYTES: usize = 16;
const NO_FILE: &str = "a large import needs a temporary file. Set TMPDIR to a directory with enough free space";

/// Requests in their order.
pub(super) struct Spool {
    file: BufWriter<SpooledTempFile>,
    count: u64,
}

impl Default for Spool {
    fn default() -> Self {
        Self { file: BufWriter::new(SpooledTempFile::new(MEMORY_BYTES_MAX)), count: 0 }
    }
}

impl Spool {
    /// Adds the request for the campaign at this position of the file.
    pub(super) fn push(&mut self, index: u64, request: &ImportCampaignsRequest) -> anyhow::Result<()> {
        let bytes = request.encode_to_vec();
        self.count += 1;
        let record = [&index.to_le_bytes()[..], &(bytes.len() as u64).to_le_bytes(), &bytes];
        record.into_iter().try_for_each(|part| self.file.write_all(part)).context(NO_FILE)
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The requests, but for those of some positions.
    pub(super) fn read(self, left_out: HashSet<u64>) -> anyhow::Result<Parts> {
        let mut file = self.file.into_inner().map_err(IntoInnerError::into_error).context(NO_FILE)?;
        file.rewind()?;
        Ok(Parts { file: BufReader::new(file), left: self.count, left_out })
    }
}

/// Reads a [`Spool`].
pub(super) struct Parts {
    file: BufReader<SpooledTempFile>,
    left: u64,
    left_out: HashSet<u64>,
}

/// Limits of a part. It has at least one request, however large.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) campaigns: usize,
    pub(super) bytes: usize,
}

/// The requests of one call.
#[derive(Default)]
pub(super) struct Part {
    /// Their positions in the import's file.
    pub(super) indexes: Vec<u64>,
    pub(super) requests: Vec<ImportCampaignsRequest>,
}

impl Parts {
    /// The next requests; none after the last one.
    pub(super) fn next(&mut self, limits: Limits) -> anyhow::Result<Part> {
        let mut part = Part::default();
        let mut part_bytes = 0;
        let mut bytes = Vec::new();
        while self.left > 0 && part.indexes.len() < limits.campaigns {
            let index = self.number()?;
            let length = self.number()? as usize;
            if part_bytes > 0 && part_bytes + HEAD_BYTES + length > limits.bytes {
                self.file.seek_relative(-(HEAD_BYTES as i64))?;
                break;
            }
            self.left -= 1;
            bytes.resize(length, 0);
            self.file.read_exact(&mut bytes)?;
            if !self.left_out.contains(&index) {
                part_bytes += HEAD_BYTES + length;
                part.indexes.push(index);
                part.requests.push(ImportCampaignsRequest::decode(&bytes[..])?);
            }
        }
        Ok(part)
    }

    fn number(&mut self) -> anyhow::Result<u64> {
        let mut bytes = [0; 8];
        self.file.read_exact(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::CampaignSpec;

    fn request(bytes: usize) -> ImportCampaignsRequest {
        let spec = CampaignSpec { name: "c".repeat(bytes), ..Default::default() };
        ImportCampaignsRequest { spec: Some(spec), ..Default::default() }
    }

    #[test]
    fn requests_come_back_in_parts_within_their_limits() {
        let sizes = [1, 2, 3, 4, 500, 500, MEMORY_BYTES_MAX, 5];
        let mut spool = Spool::default();
        (0..).zip(sizes).for_each(|(index, bytes)| spool.push(index, &request(bytes)).expect("is kept"));
        assert!(spool.file.get_ref().is_rolled(), "it has left the memory");
        let mut parts = spool.read(HashSet::from([1])).expect("reads");
        for expected in [&[0, 2, 3][..], &[4], &[5], &[6], &[7], &[]] {
            let part = parts.next(Limits { campaigns: 3, bytes: 1_000 }).expect("reads");
            assert_eq!(part.indexes, expected);
            assert!(part.requests.into_iter().eq(expected.iter().map(|index| request(sizes[*index as usize]))));
        }
    }
}
