//! What the store knows about the rows of one group.

use std::{collections::BTreeMap, ops::Range};

use andante_machine::Chunk;

use super::{format::FileInfo, ranges};

#[derive(Default)]
pub(super) struct Index {
    /// The files, by their first position. They do not overlap.
    pub(super) files: BTreeMap<u64, FileInfo>,
    /// The chunks that no file has yet, by their first position.
    pub(super) pending: BTreeMap<u64, Chunk>,
    /// What the machine has reported last.
    pub(super) needed: Range<u64>,
    /// The rows before this position have expired. A replica whose clock is behind may still offer them.
    expired_until: u64,
}

impl Index {
    /// The first position that is worth keeping.
    pub(super) fn wanted_from(&self) -> u64 {
        self.needed.start.max(self.expired_until)
    }

    /// Whether a chunk is worth keeping, and not here yet.
    pub(super) fn wants(&self, chunk: &Chunk) -> bool {
        let first = chunk.positions.start;
        let is_here = self.pending.contains_key(&first) || self.file_with(first).is_some();
        !is_here && ranges::overlap(&chunk.positions, &(self.wanted_from()..self.needed.end))
    }

    pub(super) fn file_with(&self, position: u64) -> Option<FileInfo> {
        let (_, file) = self.files.range(..=position).next_back()?;
        (position < file.until).then_some(*file)
    }

    pub(super) fn file_ending_at(&self, position: u64) -> Option<FileInfo> {
        let (_, file) = self.files.range(..position).next_back()?;
        (file.until == position).then_some(*file)
    }

    /// The pending chunks that end after this position.
    pub(super) fn pending_from(&self, position: u64) -> impl Iterator<Item = &Chunk> {
        let start = match self.pending.range(..=position).next_back() {
            Some((first, chunk)) if position < chunk.positions.end => *first,
            _ => position,
        };
        self.pending.range(start..).map(|(_, chunk)| chunk)
    }

    /// The positions of all files and pending chunks.
    pub(super) fn held(&self) -> Vec<Range<u64>> {
        let files = self.files.values().map(|file| file.first..file.until);
        let pending = self.pending.values().map(|chunk| chunk.positions.clone());
        ranges::union(files.chain(pending))
    }

    /// The time of the first file or pending chunk that ends after this position.
    pub(super) fn made_ms(&self, position: u64) -> Option<u64> {
        let next_file = self.files.range(position..).next().map(|(_, file)| *file);
        let in_file = self.file_with(position).or(next_file).map(|file| file.made_ms);
        let in_memory = self.pending_from(position).next().map(|chunk| chunk.made_ms);
        in_file.into_iter().chain(in_memory).min()
    }

    pub(super) fn expire(&mut self, before_ms: u64) {
        for file in self.files.values() {
            if file.dropped_ms >= before_ms {
                break;
            }
            self.expired_until = self.expired_until.max(file.until);
        }
    }

    /// The files whose rows nobody needs, or have expired.
    pub(super) fn unneeded_files(&self) -> impl Iterator<Item = FileInfo> {
        let wanted_from = self.wanted_from();
        self.files.values().copied().take_while(move |file| file.until <= wanted_from)
    }
}
