//! The shard's part of the track register. A track lives in the shard that its id hashes to.
//!
//! The archive holds the tracks in *pages*, so that a track costs little more than its text. A page has consecutive ids
//! in their order. It is text with one line for each track, whose fields are separated by tabs.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound::{Excluded, Included, Unbounded},
    sync::Arc,
};

use memchr::{memchr, memrchr};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    book::{
        Book,
        archive::{Archive, Key},
        keys::track_key,
        limits::{REGISTER_PAGE_BYTES, REGISTER_TEXT_BYTES_MAX},
        record_keys::CHECKED,
    },
    proto::{FieldChange, RegisterChange, Reply, RightsNotice, Track, TrackChange, TrackResult},
};

/// The latest changes of rights that a book remembers. No reply, record or digest depends on this number.
const RECENT_MAX: usize = 4_096;
/// Begins the last field of a track that is not eligible. The reason follows.
const INELIGIBLE: &str = "!";

/// A track that borrows its texts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TrackRef<'a> {
    /// The id that rankers send.
    pub id: &'a str,
    /// The title.
    pub title: &'a str,
    /// The artist.
    pub artist: &'a str,
    /// The ISRC in its normal form.
    pub isrc: &'a str,
    /// The rights owner in its normal form.
    pub owner: &'a str,
    /// Why it is not eligible, or `None` if it is eligible.
    pub ineligible: Option<&'a str>,
}

impl<'a> TrackRef<'a> {
    fn read(line: &'a str) -> Self {
        let mut fields = line.split('\t');
        let [id, title, artist, isrc, owner, last] = std::array::from_fn(|_| fields.next().unwrap_or_default());
        Self { id, title, artist, isrc, owner, ineligible: last.strip_prefix(INELIGIBLE) }
    }

    fn to_line(self) -> String {
        let Self { id, title, artist, isrc, owner, ineligible } = self;
        let (mark, reason) = ineligible.map_or(("", ""), |reason| (INELIGIBLE, reason));
        [id, "\t", title, "\t", artist, "\t", isrc, "\t", owner, "\t", mark, reason].concat()
    }

    fn is_valid(self) -> bool {
        let texts = [self.id, self.title, self.artist, self.isrc, self.owner, self.ineligible.unwrap_or_default()];
        let fits = |text: &str| text.len() <= REGISTER_TEXT_BYTES_MAX && text.bytes().all(|byte| byte >= b' ');
        !self.id.is_empty() && texts.into_iter().all(fits)
    }

    /// Copies the texts.
    pub fn to_track(self) -> Track {
        let [id, title, artist, isrc, owner] =
            [self.id, self.title, self.artist, self.isrc, self.owner].map(Into::into);
        Track { id, title, artist, isrc, owner, ineligible: self.ineligible.map(Into::into) }
    }
}

impl Track {
    /// Borrows the texts.
    pub fn borrowed(&self) -> TrackRef<'_> {
        let Self { id, title, artist, isrc, owner, ineligible } = self;
        TrackRef { id, title, artist, isrc, owner, ineligible: ineligible.as_deref() }
    }

    pub(super) fn is_valid(&self) -> bool {
        self.borrowed().is_valid()
    }
}

impl TrackChange {
    /// The track after this change, or `None` if the change removes it.
    pub fn applied_to<'a>(&'a self, before: Option<TrackRef<'a>>) -> Option<TrackRef<'a>> {
        let before = before.unwrap_or_default();
        let is_eligible = self.eligible.unwrap_or(before.ineligible.is_none());
        (!self.removes).then(|| TrackRef {
            id: &self.id,
            title: self.title.as_deref().unwrap_or(before.title),
            artist: self.artist.as_deref().unwrap_or(before.artist),
            isrc: self.isrc.as_deref().unwrap_or(before.isrc),
            owner: self.owner.as_deref().unwrap_or(before.owner),
            ineligible: (!is_eligible).then(|| self.reason.as_deref().or(before.ineligible).unwrap_or_default()),
        })
    }
}

impl TrackResult {
    /// What has happened to a track that a change has turned from `before` into `after`.
    pub fn of(before: Option<TrackRef<'_>>, after: Option<TrackRef<'_>>) -> Self {
        match (before, after) {
            _ if before == after => Self::Unchanged,
            (None, _) => Self::Created,
            (_, None) => Self::Removed,
            _ => Self::Updated,
        }
    }
}

/// A page at one moment. Cloning it copies only a reference.
#[derive(Debug, Clone)]
pub struct RegisterPage(Arc<[u8]>);

impl RegisterPage {
    /// Its tracks in the order of their ids.
    pub fn tracks(&self) -> impl Iterator<Item = TrackRef<'_>> {
        lines(&self.0).map(TrackRef::read)
    }
}

/// The indexes of the pages, and the latest changes.
#[derive(Debug, Default)]
pub(super) struct Register {
    /// A hash of all changes of rights so far. Only this field is persisted.
    pub(super) stamp: u64,
    len: usize,
    /// The number of each page by its first id.
    firsts: BTreeMap<Box<str>, u32>,
    /// Finds the pages that contain an ISRC or an owner. Each entry is the hash of that text and a page's number.
    texts: BTreeSet<(u32, u32)>,
    /// The keys of the latest tracks whose rights have changed, each after the stamp from before its change.
    recent: VecDeque<(u64, u64)>,
}

impl Register {
    /// Checks the pages and builds their indexes.
    pub(super) fn load(stamp: u64, archive: &Archive) -> Result<Self, String> {
        let mut ranges = Vec::new();
        let mut texts = Vec::new();
        let mut len = 0;
        for (number, page) in pages(archive) {
            let damaged = || format!("page {number} of the track register is damaged");
            let text = std::str::from_utf8(page).map_err(|_| damaged())?;
            let tracks: Vec<TrackRef<'_>> = text.split_terminator('\n').map(TrackRef::read).collect();
            let is_sound = tracks.iter().all(|track| track.is_valid()) && tracks.is_sorted_by(|a, b| a.id < b.id);
            let (first, last) = tracks.first().zip(tracks.last()).filter(|_| is_sound).ok_or_else(damaged)?;
            ranges.push((first.id, last.id, number));
            texts.extend(text_entries(page, number));
            len += tracks.len();
        }
        ranges.sort_unstable();
        if !ranges.is_sorted_by(|(_, last, _), (first, ..)| last < first) {
            return Err("two pages of the track register overlap".into());
        }
        let firsts = ranges.into_iter().map(|(first, _, number)| (first.into(), number)).collect();
        Ok(Self { stamp, len, firsts, texts: texts.into_iter().collect(), recent: VecDeque::new() })
    }

    /// The page in which this id is or would be, with its first id.
    fn page_of(&self, id: &str) -> Option<(&str, u32)> {
        let at_or_before = self.firsts.range::<str, _>((Unbounded, Included(id))).next_back();
        at_or_before.or_else(|| self.firsts.first_key_value()).map(|(first, number)| (&**first, *number))
    }

    /// The page that begins next after this id, with its first id.
    fn page_after(&self, id: &str) -> Option<(&str, u32)> {
        self.firsts.range::<str, _>((Excluded(id), Unbounded)).next().map(|(first, number)| (&**first, *number))
    }

    /// The pages that may have this ISRC or this owner.
    fn pages_with<'a>(&'a self, text: &str) -> impl Iterator<Item = u32> + use<'a> {
        self.texts.range((text_hash(text), 0)..=(text_hash(text), u32::MAX)).map(|(_, number)| *number)
    }

    /// Applies one change to the lines of a page.
    fn change(&mut self, lines: &mut Vec<String>, change: &TrackChange, tracks_max: u64) -> TrackResult {
        let found = lines.binary_search_by(|line| id_of(line).cmp(&change.id));
        let before = found.ok().map(|at| TrackRef::read(&lines[at]));
        let after = change.applied_to(before);
        let result = match TrackResult::of(before, after) {
            _ if after.is_some_and(|after| !after.is_valid()) => return TrackResult::Invalid,
            TrackResult::Created if self.len as u64 >= tracks_max => return TrackResult::Full,
            TrackResult::Unchanged => return TrackResult::Unchanged,
            result => result,
        };
        let line = after.map(TrackRef::to_line);
        if before.map(|track| (track.owner, track.ineligible)) != after.map(|track| (track.owner, track.ineligible)) {
            if self.recent.len() >= RECENT_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back((self.stamp, track_key(&change.id)));
            self.stamp = xxh3_64_with_seed(line.as_ref().unwrap_or(&change.id).as_bytes(), self.stamp);
        }
        self.len = self.len + usize::from(after.is_some()) - usize::from(before.is_some());
        let (Ok(at) | Err(at)) = found;
        lines.splice(at..at + usize::from(found.is_ok()), line);
        result
    }

    /// Replaces a page by as many pages as these lines need. Without a page, the register is empty.
    fn rewrite(&mut self, archive: &mut Archive, mut page: Option<u32>, lines: &[String]) {
        if let Some(number) = page {
            let old = archive.take(Key::Register(number)).expect(CHECKED);
            self.firsts.remove(first_id(&old));
            for entry in text_entries(&old, number) {
                self.texts.remove(&entry);
            }
        }
        let total: usize = lines.iter().map(|line| line.len() + 1).sum();
        let share = total.div_ceil(total.div_ceil(REGISTER_PAGE_BYTES).max(1));
        let mut new = String::new();
        for (at, line) in lines.iter().enumerate() {
            new.extend([line, "\n"]);
            if new.len() >= share || at + 1 == lines.len() {
                let unused = || pages(archive).next_back().map_or(0, |(last, _)| last + 1);
                let number = page.take().unwrap_or_else(unused);
                self.firsts.insert(id_of(&new).into(), number);
                self.texts.extend(text_entries(new.as_bytes(), number));
                archive.write(Key::Register(number), new.as_bytes());
                new.clear();
            }
        }
    }
}

impl Book {
    /// The number of tracks in this shard's part of the register.
    pub fn registered_tracks(&self) -> usize {
        self.register.len
    }

    /// The track with this id.
    pub fn track(&self, id: &str) -> Option<TrackRef<'_>> {
        let (_, number) = self.register.page_of(id)?;
        let line = line_of(self.register_page(number), id)?;
        Some(TrackRef::read(text(line)))
    }

    /// The tracks with this ISRC, in no particular order.
    pub fn tracks_with_isrc<'a>(&'a self, isrc: &'a str) -> impl Iterator<Item = TrackRef<'a>> {
        let lines = self.register.pages_with(isrc).flat_map(|number| lines(self.register_page(number)));
        lines.filter(move |line| line.contains(isrc)).map(TrackRef::read).filter(move |track| track.isrc == isrc)
    }

    /// The pages in the order of their ids, from the one in which this id is or would be.
    pub fn register_pages_from<'a>(&'a self, id: &str) -> impl Iterator<Item = RegisterPage> + use<'a> {
        let first = self.register.page_of(id).map_or("", |(first, _)| first);
        let numbers = self.register.firsts.range::<str, _>((Included(first), Unbounded));
        numbers.map(|(_, number)| RegisterPage(self.register_page(*number).clone()))
    }

    /// Those of the [`Book::register_pages_from`] this id that may have tracks of these owners. It is `None` if their
    /// tracks are spread over more than `pages_max` pages, among which a scan finds them quickly enough.
    pub fn register_pages_of(&self, owners: &[String], id: &str, pages_max: usize) -> Option<Vec<RegisterPage>> {
        let numbers: Vec<u32> =
            owners.iter().flat_map(|owner| self.register.pages_with(owner)).take(pages_max + 1).collect();
        let first = self.register.page_of(id).map_or("", |(first, _)| first);
        let pages = Some(numbers)
            .filter(|numbers| numbers.len() <= pages_max)?
            .into_iter()
            .map(|number| self.register_page(number));
        let by_first: BTreeMap<&str, _> = pages.map(|page| (first_id(page), page)).collect();
        Some(
            by_first
                .range::<str, _>((Included(first), Unbounded))
                .map(|(_, page)| RegisterPage(Arc::clone(page)))
                .collect(),
        )
    }

    /// A number that changes whenever a track is added or removed, or gets another owner or eligibility.
    pub fn rights_stamp(&self) -> u64 {
        self.register.stamp
    }

    /// The keys of the tracks that have changed the [`Book::rights_stamp`] since it had this value. It is `None` if this
    /// replica does not remember that far back.
    pub fn rights_changed_since(&self, stamp: u64) -> Option<Vec<u64>> {
        let Register { recent, stamp: current, .. } = &self.register;
        let from = if stamp == *current { recent.len() } else { recent.iter().position(|(was, _)| *was == stamp)? };
        Some(recent.range(from..).map(|(_, track)| *track).collect())
    }

    pub(super) fn change_register(&mut self, command: &RegisterChange) -> Reply {
        let mut track_results = vec![0; command.changes.len()];
        let mut sorted: Vec<(usize, &TrackChange)> = command.changes.iter().enumerate().collect();
        // The sort is stable, so the changes of one track keep their order.
        sorted.sort_by(|(_, one), (_, other)| one.id.cmp(&other.id));
        let mut rest = &sorted[..];
        while let Some((_, next)) = rest.first() {
            let page = self.register.page_of(&next.id);
            let end = page.and_then(|(first, _)| self.register.page_after(first));
            let count = rest.partition_point(|(_, change)| end.is_none_or(|(end, _)| *change.id < *end));
            let page = page.map(|(_, number)| number);
            let old = page.into_iter().flat_map(|number| lines(self.register_page(number)));
            let mut lines: Vec<String> = old.map(Into::into).collect();
            let mut has_changed = false;
            for (position, change) in &rest[..count] {
                let found = |lines: &[String]| {
                    let at = lines.binary_search_by(|line| id_of(line).cmp(&change.id)).ok();
                    at.filter(|_| command.author.is_some()).map(|at| TrackRef::read(&lines[at]).to_track())
                };
                let before = found(&lines);
                let result = self.register.change(&mut lines, change, command.tracks_max);
                let after = found(&lines);
                self.keep_former_track(command, before.as_ref(), after.as_ref());
                self.feed_changed_rights(command, &change.id, before.map(Rights::of), after.map(Rights::of));
                has_changed |= matches!(result, TrackResult::Created | TrackResult::Updated | TrackResult::Removed);
                track_results[*position] = result.into();
            }
            if has_changed {
                self.register.rewrite(&mut self.archive, page, &lines);
                self.changes.meta = true;
            }
            rest = &rest[count..];
        }
        Reply { track_results, ..Reply::default() }
    }

    /// Adds the valid tracks of a backup. No limit applies, because a restore must lose nothing.
    pub(super) fn restore_tracks(&mut self, tracks: &[Track]) {
        let change = |track: &Track| {
            let Track { id, title, artist, isrc, owner, ineligible } = track.clone();
            let [title, artist, isrc, owner] = [title, artist, isrc, owner].map(Some);
            let eligible = Some(ineligible.is_none());
            TrackChange { id, title, artist, isrc, owner, eligible, reason: ineligible, removes: false }
        };
        self.change_register(&RegisterChange {
            changes: tracks.iter().map(change).collect(),
            tracks_max: u64::MAX,
            ..RegisterChange::default()
        });
    }

    pub(super) fn check_register(&self) -> Result<(), String> {
        let Register { len, firsts, texts, .. } = Register::load(0, &self.archive)?;
        let own = &self.register;
        let is_same = len == own.len && firsts == own.firsts && texts == own.texts;
        if is_same { Ok(()) } else { Err("the indexes of the track register do not match the archive".into()) }
    }

    fn register_page(&self, number: u32) -> &Arc<[u8]> {
        self.archive.get(Key::Register(number)).expect("indexes point at pages")
    }
}

/// The owner of a registered track, and why it is not eligible.
#[derive(Default, PartialEq)]
struct Rights {
    owner: String,
    ineligible: Option<String>,
}

impl Rights {
    fn of(Track { owner, ineligible, .. }: Track) -> Self {
        Self { owner, ineligible }
    }
}

impl Book {
    /// A new eligible track gets no row, because the import of a catalogue would flood the feed.
    fn feed_changed_rights(
        &mut self,
        command: &RegisterChange,
        id: &str,
        before: Option<Rights>,
        after: Option<Rights>,
    ) {
        let what = match (&before, &after) {
            (None, Some(Rights { ineligible: Some(_), .. })) => "created",
            (Some(_), None) => "removed",
            (Some(before), Some(after)) if before != after => "updated",
            _ => return,
        };
        let [before, after] = [before, after].map(Option::unwrap_or_default);
        let eligible = |rights: &Rights| rights.ineligible.is_none().to_string();
        let values =
            [("owner", before.owner.clone(), after.owner.clone()), ("eligible", eligible(&before), eligible(&after))];
        let changed = values.into_iter().filter(|(_, before, after)| before != after);
        let changes =
            changed.map(|(field, before, after)| FieldChange { field: field.into(), before, after, before_hash: 0 });
        let notice = RightsNotice {
            track_id: id.to_owned(),
            owner: after.owner,
            what: what.to_owned(),
            author: command.author.clone().unwrap_or_default(),
            reason: after.ineligible.unwrap_or_default(),
            now_ms: command.now_ms,
        };
        self.feed_rights(&notice, changes.collect());
    }
}

fn pages(archive: &Archive) -> impl DoubleEndedIterator<Item = (u32, &Arc<[u8]>)> {
    let records = archive.range(Key::Register(0)..=Key::Register(u32::MAX));
    records.filter_map(|(key, page)| if let Key::Register(number) = key { Some((number, page)) } else { None })
}

fn text(page: &[u8]) -> &str {
    std::str::from_utf8(page).expect(CHECKED)
}

fn lines(page: &[u8]) -> impl Iterator<Item = &str> {
    text(page).split_terminator('\n')
}

/// Finds the line of a track by bisecting the bytes of its page, so that it reads only a few of the other lines.
fn line_of<'a>(page: &'a [u8], id: &str) -> Option<&'a [u8]> {
    let mut rest = page;
    while !rest.is_empty() {
        let start = memrchr(b'\n', &rest[..rest.len() / 2]).map_or(0, |end| end + 1);
        let end = memchr(b'\n', &rest[start..]).map_or(rest.len(), |length| start + length);
        let line = &rest[start..end];
        let found = &line[..memchr(b'\t', line).unwrap_or(line.len())];
        match found.cmp(id.as_bytes()) {
            Ordering::Less => rest = rest.get(end + 1..)?,
            Ordering::Greater => rest = &rest[..start],
            Ordering::Equal => return Some(line),
        }
    }
    None
}

/// The id with which a line or a page begins.
fn id_of(text: &str) -> &str {
    text.split_once('\t').map_or(text, |(id, _)| id)
}

/// The id with which a page begins. It does not read the rest of the page.
fn first_id(page: &[u8]) -> &str {
    text(page.split(|byte| *byte == b'\t').next().unwrap_or_default())
}

fn text_entries(page: &[u8], number: u32) -> impl Iterator<Item = (u32, u32)> {
    let texts = lines(page).map(TrackRef::read).flat_map(|track| [track.isrc, track.owner]);
    texts.filter(|text| !text.is_empty()).map(move |text| (text_hash(text), number))
}

fn text_hash(text: &str) -> u32 {
    xxh3_64(text.as_bytes()) as u32
}
