//! Keeps the rows that machines have dropped and that somebody still needs. See [`Overflow`].
//!
//! A dropped chunk waits in memory until [`OverflowStore::save`] writes it. Each file has consecutive chunks of one group
//! and never changes. The store may lack any rows, for example after damage, and the host then copies them from another
//! replica. No error of this store stops a node.
//!
//! `format` has the name and the bytes of a file, `files` the folder on a real disk, and `index` what is known about
//! one group.

mod files;
mod format;
mod index;
pub mod ranges;

use std::{collections::BTreeMap, io, ops::Range, sync::Arc};

use andante_machine::{Chunk, GroupId, Overflow};
use parking_lot::Mutex;

pub use self::{
    files::OverflowFiles,
    format::{decode_chunks, encode_chunks},
};
use self::{format::FileInfo, index::Index};
use crate::{OverflowFolder, invalid_data};

/// The usual size of a file. Each read verifies a whole file, and damage loses one.
pub const FILE_BYTES: usize = 1 << 20;
/// A smaller file is written again together with the next chunks, so that a slow stream does not leave many tiny files.
const SMALL_FILE_BYTES: u64 = FILE_BYTES as u64 / 2;
/// The most rows that wait in memory, for all groups together. That much is reached only while files cannot be written.
const PENDING_BYTES_MAX: u64 = 256 << 20;
/// The most unneeded files that one call removes, because saving waits meanwhile.
const REMOVED_AT_ONCE: usize = 1_024;
/// A read begins again if its file has just been replaced.
const READ_TRIES: usize = 3;

/// The rows that a node has of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holdings {
    /// See [`Overflow::needed`].
    pub needed: Range<u64>,
    /// The positions that the node has, as sorted and separate ranges.
    pub held: Vec<Range<u64>>,
    /// The needed positions that the node does not have, apart from expired ones.
    pub lacking: Vec<Range<u64>>,
    /// Whether the node has room for copies of what it lacks.
    pub has_room: bool,
}

/// The disk space of a store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// The size of all files.
    pub bytes: u64,
    /// Beyond this size, the oldest files are removed.
    pub limit_bytes: u64,
    /// Whether the latest file could not be written.
    pub is_failing: bool,
}

#[derive(Default)]
struct State {
    groups: BTreeMap<GroupId, Index>,
    usage: Usage,
    pending_bytes: u64,
    /// The free space that the node needs for its other work.
    reserve_bytes: u64,
}

/// The dropped rows of all groups of one node. A method that says "blocking" is called on blocking threads only.
pub struct OverflowStore {
    folder: Arc<dyn OverflowFolder>,
    /// Held while files are added or removed. It is locked before `state`.
    writing: Mutex<()>,
    /// Never held during IO, because machines lock it after each command.
    state: Mutex<State>,
}

impl OverflowStore {
    /// Lists the files of a folder, without reading them; blocking. See [`OverflowStore::tidy`] for `reserve_bytes`.
    ///
    /// # Errors
    /// The folder cannot be listed.
    pub fn open(folder: Arc<dyn OverflowFolder>, reserve_bytes: u64) -> io::Result<Self> {
        let mut found = Vec::new();
        for (name, bytes) in folder.list()? {
            found.extend(FileInfo::parse(&name, bytes));
        }
        found.sort_by_key(|file| (file.group, file.first, std::cmp::Reverse(file.until)));
        let mut state = State { reserve_bytes, ..State::default() };
        for file in found {
            let index = state.groups.entry(file.group).or_default();
            // A crash can leave a file together with the longer one that was replacing it.
            if index.files.last_key_value().is_some_and(|(_, longer)| longer.until > file.first) {
                folder.remove(&file.name())?;
                continue;
            }
            index.files.insert(file.first, file);
            state.usage.bytes += file.bytes;
        }
        let store = Self { folder, writing: Mutex::new(()), state: Mutex::new(state) };
        store.measure_limit()?;
        Ok(store)
    }

    /// Takes what a group's machine reports. Chunks that the store already has are ignored, so entries can be applied
    /// again.
    pub fn follow(&self, group: GroupId, overflow: Overflow) {
        let state = &mut *self.state.lock();
        let index = state.groups.entry(group).or_default();
        index.needed = overflow.needed;
        for chunk in overflow.dropped {
            if index.wants(&chunk) {
                state.pending_bytes += chunk.rows.len() as u64;
                index.pending.insert(chunk.positions.start, chunk);
            }
        }
        while let Some(oldest) = index.pending.first_entry() {
            let is_needed = oldest.get().positions.end > index.needed.start;
            if is_needed && state.pending_bytes <= PENDING_BYTES_MAX {
                break;
            }
            state.pending_bytes -= oldest.remove().rows.len() as u64;
        }
    }

    /// Makes the chunks durable that wait in memory; blocking. Those that cannot be written wait for the next call.
    pub fn save(&self) {
        let _writing = self.writing.lock();
        let mut waiting = Vec::new();
        for (group, index) in &self.state.lock().groups {
            if !index.pending.is_empty() {
                waiting.push((*group, Vec::from_iter(index.pending.values().cloned())));
            }
        }
        for (group, chunks) in waiting {
            if self.write_all(group, &chunks).is_err() {
                return;
            }
        }
    }

    /// Stores chunks from another replica durably; blocking.
    ///
    /// # Errors
    /// The disk's, or `StorageFull` at the limit.
    pub fn add_copies(&self, group: GroupId, mut chunks: Vec<Chunk>) -> io::Result<()> {
        let _writing = self.writing.lock();
        match self.state.lock().groups.get(&group) {
            Some(index) => chunks.retain(|chunk| index.wants(chunk)),
            // The replica was removed during the copy.
            None => return Ok(()),
        }
        self.write_all(group, &chunks)
    }

    /// Consecutive chunks of about `max_bytes`, beginning with the one that has this position; blocking. The result is
    /// empty if the store lacks that position. A damaged file is removed, so that its rows are copied again.
    ///
    /// # Errors
    /// The disk's. The rows may still be there.
    pub fn read(&self, group: GroupId, position: u64, max_bytes: usize) -> io::Result<Vec<Chunk>> {
        for _ in 0..READ_TRIES {
            let file = {
                let state = self.state.lock();
                let Some(index) = state.groups.get(&group) else { return Ok(Vec::new()) };
                match index.file_with(position) {
                    Some(file) => file,
                    None => return Ok(run_from(index.pending_from(position), position, max_bytes)),
                }
            };
            match self.read_file(file) {
                Ok(chunks) => return Ok(run_from(&chunks, position, max_bytes)),
                Err(error) if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::NotFound) => {
                    let _writing = self.writing.lock();
                    if self.remove(file) {
                        tracing::error!(file = file.name(), %error, "a file of dropped rows is damaged and was removed");
                    }
                }
                Err(error) => return Err(io::Error::new(error.kind(), format!("{}: {error}", file.name()))),
            }
        }
        Err(io::Error::other("the files kept changing during the read"))
    }

    /// See [`Overflow::needed`].
    pub fn needed(&self, group: GroupId) -> Range<u64> {
        self.state.lock().groups.get(&group).map(|index| index.needed.clone()).unwrap_or_default()
    }

    /// The rows that this node has of a group.
    pub fn holdings(&self, group: GroupId) -> Holdings {
        let state = self.state.lock();
        // Copies stop short of the limit. Otherwise they would bring back the files that the limit has just removed.
        let has_room = state.usage.bytes < state.usage.limit_bytes / 10 * 9;
        let Some(index) = state.groups.get(&group) else { return Holdings { has_room, ..Holdings::default() } };
        let held = index.held();
        let lacking = ranges::without(index.wanted_from()..index.needed.end, &held);
        Holdings { needed: index.needed.clone(), held, lacking, has_room }
    }

    /// When the first row was made that this node has from this position on. The time may be that of an earlier row in
    /// the same file.
    pub fn made_ms(&self, group: GroupId, position: u64) -> Option<u64> {
        self.state.lock().groups.get(&group)?.made_ms(position)
    }

    /// The disk space, with the limit as of the latest write or [`OverflowStore::tidy`].
    pub fn usage(&self) -> Usage {
        self.state.lock().usage
    }

    /// Gives up the rows that were dropped before this time. [`OverflowStore::tidy`] then removes their files.
    pub fn expire(&self, before_ms: u64) {
        for index in self.state.lock().groups.values_mut() {
            index.expire(before_ms);
        }
    }

    /// Removes the files that are no longer needed, and the oldest ones beyond the limit; blocking.
    ///
    /// The limit is half of the space that would be free without the files, after `reserve_bytes` are set aside. The
    /// files therefore give way as the node's other data grows.
    ///
    /// # Errors
    /// The free space is unknown.
    pub fn tidy(&self, reserve_bytes: u64) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut unneeded = Vec::new();
        {
            let mut state = self.state.lock();
            state.reserve_bytes = reserve_bytes;
            // Without needed rows no write follows that could end the failure.
            state.usage.is_failing &= state.groups.values().any(|index| !index.needed.is_empty());
            for index in state.groups.values() {
                unneeded.extend(index.unneeded_files().take(REMOVED_AT_ONCE - unneeded.len()));
            }
        }
        for file in unneeded {
            self.remove(file);
        }
        self.make_room(0).map(drop)
    }

    /// Removes the rows at these positions, which must not be served again; blocking.
    pub fn discard(&self, group: GroupId, void: &Range<u64>) {
        let _writing = self.writing.lock();
        let mut files = Vec::new();
        {
            let state = &mut *self.state.lock();
            let Some(index) = state.groups.get_mut(&group) else { return };
            for (_, chunk) in index.pending.extract_if(.., |_, chunk| ranges::overlap(&chunk.positions, void)) {
                state.pending_bytes -= chunk.rows.len() as u64;
            }
            files.extend(index.files.values().filter(|file| ranges::overlap(&(file.first..file.until), void)));
        }
        if files.is_empty() {
            return;
        }
        for file in files {
            self.shorten(file, void.start);
        }
        // After a crash, the machine might no longer know that these positions are void.
        if let Err(error) = self.folder.sync_removals() {
            tracing::warn!(%group, %error, "the removal of dropped rows could not be synced");
        }
    }

    /// Removes all rows of the groups that `is_gone` selects; blocking.
    pub fn remove_groups(&self, is_gone: impl Fn(GroupId) -> bool) {
        let mut gone = Vec::from_iter(self.state.lock().groups.keys().copied());
        gone.retain(|group| is_gone(*group));
        for group in gone {
            // From now on the group wants no copies.
            self.follow(group, Overflow { dropped: Vec::new(), needed: u64::MAX..u64::MAX });
            self.discard(group, &(0..u64::MAX));
            self.state.lock().groups.remove(&group);
        }
    }

    /// Replaces a file by one with only its rows before a position.
    fn shorten(&self, file: FileInfo, until: u64) {
        let mut kept = Vec::new();
        if file.first < until {
            // Rows that cannot be read or written again are copied from another replica.
            kept = self.read_file(file).unwrap_or_default();
            kept.retain(|chunk| chunk.positions.end <= until);
        }
        if !kept.is_empty()
            && let Err(error) = self.publish(file.group, &kept)
        {
            tracing::warn!(file = file.name(), %error, "a file of dropped rows could not be shortened");
        }
        self.remove(file);
    }

    /// Writes sorted chunks into as many files as they need.
    fn write_all(&self, group: GroupId, mut chunks: &[Chunk]) -> io::Result<()> {
        while let Some(first) = chunks.first() {
            let run = run_from(chunks, first.positions.start, FILE_BYTES);
            chunks = &chunks[run.len()..];
            let written = self.write_run(group, run);
            let was_failing = std::mem::replace(&mut self.state.lock().usage.is_failing, written.is_err());
            if let Err(error) = &written
                && !was_failing
            {
                tracing::warn!(%group, %error, "dropped rows cannot be written to the disk");
            }
            written?;
        }
        Ok(())
    }

    /// Writes consecutive chunks into one file.
    fn write_run(&self, group: GroupId, mut run: Vec<Chunk>) -> io::Result<()> {
        let run_bytes = run.iter().map(|chunk| chunk.rows.len() as u64).sum();
        if !self.make_room(run_bytes)? {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk has too little free space"));
        }
        let first = run[0].positions.start;
        let before = self.state.lock().groups.get(&group).and_then(|index| index.file_ending_at(first));
        if let Some(small) = before.filter(|file| file.bytes < SMALL_FILE_BYTES)
            && let Ok(earlier) = self.read_file(small)
        {
            run.splice(0..0, earlier);
        }
        self.publish(group, &run)
    }

    /// Writes a file. It replaces the one that begins at the same position.
    fn publish(&self, group: GroupId, chunks: &[Chunk]) -> io::Result<()> {
        let content = encode_chunks(group, chunks);
        let file = FileInfo::of(group, chunks, content.len() as u64);
        self.folder.publish(&file.name(), &content)?;
        let replaced = {
            let state = &mut *self.state.lock();
            let index = state.groups.entry(group).or_default();
            for (_, chunk) in index.pending.extract_if(file.first..file.until, |_, _| true) {
                state.pending_bytes -= chunk.rows.len() as u64;
            }
            let replaced = index.files.insert(file.first, file);
            state.usage.bytes += file.bytes;
            state.usage.bytes -= replaced.map_or(0, |replaced| replaced.bytes);
            replaced
        };
        if let Some(replaced) = replaced.filter(|replaced| replaced.name() != file.name()) {
            self.unlink(replaced);
        }
        Ok(())
    }

    fn read_file(&self, file: FileInfo) -> io::Result<Vec<Chunk>> {
        let content = self.folder.read(&file.name())?;
        let chunks = decode_chunks(file.group, &content)?;
        if chunks.is_empty() || FileInfo::of(file.group, &chunks, file.bytes) != file {
            return Err(invalid_data("the content does not belong to this name"));
        }
        Ok(chunks)
    }

    /// Removes the oldest files until this much more fits within the limit. Returns whether it fits.
    fn make_room(&self, bytes: u64) -> io::Result<bool> {
        let limit_bytes = self.measure_limit()?;
        loop {
            let oldest = {
                let state = self.state.lock();
                if state.usage.bytes + bytes <= limit_bytes {
                    return Ok(true);
                }
                let first_files = state.groups.values().filter_map(|index| index.files.values().next());
                first_files.min_by_key(|file| file.dropped_ms).copied()
            };
            let Some(oldest) = oldest else { return Ok(false) };
            self.remove(oldest);
        }
    }

    fn measure_limit(&self) -> io::Result<u64> {
        let free_bytes = self.folder.free_bytes()?;
        let mut state = self.state.lock();
        let room_bytes = free_bytes.saturating_add(state.usage.bytes).saturating_sub(state.reserve_bytes);
        state.usage.limit_bytes = room_bytes / 2;
        Ok(state.usage.limit_bytes)
    }

    /// Removes a file. Returns false if it had already been removed or replaced.
    fn remove(&self, file: FileInfo) -> bool {
        {
            let state = &mut *self.state.lock();
            let Some(index) = state.groups.get_mut(&file.group) else { return false };
            if index.files.get(&file.first) != Some(&file) {
                return false;
            }
            index.files.remove(&file.first);
            state.usage.bytes -= file.bytes;
        }
        self.unlink(file);
        true
    }

    fn unlink(&self, file: FileInfo) {
        if let Err(error) = self.folder.remove(&file.name()) {
            tracing::warn!(file = file.name(), %error, "a file of dropped rows could not be removed");
        }
    }
}

/// The consecutive chunks from the one with this position on, until they have `max_bytes`. The chunks are sorted.
fn run_from<'a>(chunks: impl IntoIterator<Item = &'a Chunk>, position: u64, max_bytes: usize) -> Vec<Chunk> {
    let mut run = Vec::new();
    let mut next = position;
    let mut bytes = 0;
    for chunk in chunks {
        if chunk.positions.end <= next {
            continue;
        }
        if chunk.positions.start > next {
            break;
        }
        run.push(chunk.clone());
        next = chunk.positions.end;
        bytes += chunk.rows.len();
        if bytes >= max_bytes {
            break;
        }
    }
    run
}
