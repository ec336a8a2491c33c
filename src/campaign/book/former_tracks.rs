//! Keeps the former names and owners of registered tracks, so that exports and reports of past months stay the same.
//!
//! A track's first change in a month leaves a record of what it was before. The track at the end of an earlier month is
//! then its earliest later record, or the present track if it has none. A removal also leaves a record in the next month, so
//! that the month of the removal keeps the track.

use std::{collections::BTreeSet, sync::Arc};

use prost::Message as _;

use crate::{
    book::{
        Book, TrackRef,
        archive::{Archive, Key},
        day::DAY_MS,
        keys::track_key,
        limits::OPT_IN_PART_KEPT_MS,
        record_keys::CHECKED,
    },
    proto::{Campaign, FormerTrack, JournalEntry, RegisterChange, Track, journal_entry::Entry},
};

/// A shard keeps one former track for this many tracks that its register has room for.
const TRACKS_PER_FORMER: u64 = 4;
/// A new record removes up to this many expired ones, so that their number falls again after a large change.
const REMOVED_MAX: usize = 2;
/// Adding this many days to the first day of any month gives a day of the next month.
const INTO_NEXT_MONTH: u32 = 31;

/// A day of the month and the track's key of each record.
pub(super) type Months = BTreeSet<(u32, u64)>;

impl Book {
    /// The track with this id as it was before the month that begins on this day. A track that was added later is taken
    /// as it was added.
    pub fn track_before(&self, id: &str, month: u32) -> Option<Track> {
        let key = track_key(id);
        let later = self.archive.range(Key::FormerTrack(key, month)..=Key::FormerTrack(key, u32::MAX));
        let former = later.map(|(_, bytes)| Track::decode(&**bytes).expect(CHECKED)).find(|track| track.id == id);
        former.or_else(|| self.track(id).map(TrackRef::to_track))
    }

    /// Whether [`Book::track_before`] can be wrong for this month, because newer records have taken all the room.
    pub fn lacks_tracks_before(&self, month: u32, tracks_max: u64) -> bool {
        self.is_full_of_former_tracks(tracks_max)
            && self.former_tracks.first().is_some_and(|(first, _)| *first >= month)
    }

    /// Keeps a track that a command has changed, if its names or its owner differ afterwards.
    pub(super) fn keep_former_track(
        &mut self,
        command: &RegisterChange,
        before: Option<&Track>,
        after: Option<&Track>,
    ) {
        let Some(key) = before.or(after).filter(|_| command.month > 0).map(|track| track_key(&track.id)) else {
            return;
        };
        let next_month = command.month.saturating_add(INTO_NEXT_MONTH);
        let Some(before) = before else { return self.remove_former_track(next_month, key) };
        let is_kept =
            self.archive.range(Key::FormerTrack(key, command.month)..=Key::FormerTrack(key, u32::MAX)).count() > 0;
        if !is_kept && after.map(names) != Some(names(before)) {
            self.add_former_track(command.month, before, command.tracks_max);
        }
        if after.is_none() {
            self.add_former_track(next_month, before, command.tracks_max);
        }
    }

    fn remove_former_track(&mut self, month: u32, key: u64) {
        self.former_tracks.remove(&(month, key));
        self.archive.take(Key::FormerTrack(key, month));
    }

    fn add_former_track(&mut self, month: u32, track: &Track, tracks_max: u64) {
        let expired_before = self.shard_time_ms.saturating_sub(OPT_IN_PART_KEPT_MS) / DAY_MS;
        for _ in 0..REMOVED_MAX {
            let is_full = self.is_full_of_former_tracks(tracks_max);
            let oldest = self.former_tracks.first().copied();
            let Some((month, key)) = oldest.filter(|(month, _)| is_full || u64::from(*month) < expired_before) else {
                break;
            };
            self.remove_former_track(month, key);
        }
        self.write_former_track(month, track);
    }

    /// Writes a valid record.
    pub(super) fn write_former_track(&mut self, month: u32, track: &Track) {
        let key = track_key(&track.id);
        self.former_tracks.insert((month, key));
        self.archive.write(Key::FormerTrack(key, month), &track.encode_to_vec());
    }

    pub(super) fn check_former_tracks(&self) -> Result<(), String> {
        let is_same = load(&self.archive)? == self.former_tracks;
        if is_same { Ok(()) } else { Err("the former tracks do not match their index".into()) }
    }

    fn is_full_of_former_tracks(&self, tracks_max: u64) -> bool {
        self.former_tracks.len() as u64 >= tracks_max / TRACKS_PER_FORMER
    }
}

fn names(track: &Track) -> [&str; 4] {
    [&track.title, &track.artist, &track.isrc, &track.owner]
}

impl FormerTrack {
    /// Whether a book may have it under this key.
    pub(super) fn is_valid(&self, key: u64) -> bool {
        self.track.as_ref().is_some_and(|track| track.is_valid() && track_key(&track.id) == key)
    }
}

/// Checks that every record can be decoded, and returns their index.
pub(super) fn load(archive: &Archive) -> Result<Months, String> {
    let checked = |(key, month, bytes): (u64, u32, &Arc<[u8]>)| {
        let former = FormerTrack { month, track: Track::decode(&**bytes).ok() };
        if former.is_valid(key) { Ok((month, key)) } else { Err("a former track is damaged".to_owned()) }
    };
    records(archive).map(checked).collect()
}

/// The records as a backup has them. Each is built when the iterator reaches it.
pub(super) fn to_backup(archive: &Archive) -> impl Iterator<Item = Campaign> + Send + use<> {
    let records: Vec<_> = records(archive).map(|(key, month, bytes)| (key, month, bytes.clone())).collect();
    records.into_iter().map(|(key, month, bytes)| {
        let entry = Entry::FormerTrack(FormerTrack { month, track: Some(Track::decode(&*bytes).expect(CHECKED)) });
        Campaign { key, journal: Some(JournalEntry { entry: Some(entry) }), ..Campaign::default() }
    })
}

fn records(archive: &Archive) -> impl Iterator<Item = (u64, u32, &Arc<[u8]>)> {
    archive.range(Key::FormerTrack(0, 0)..).filter_map(|(key, bytes)| {
        let Key::FormerTrack(key, month) = key else { return None };
        Some((key, month, bytes))
    })
}
