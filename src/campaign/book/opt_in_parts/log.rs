//! The log of an opt-in part, which says for a royalty system which track was opted in when, where and by whom.
//!
//! After each change, the book compares the opt-in part with the end of its log and appends the difference. A next month
//! takes effect at its start, however late the renewal comes. A reader adds that entry in the same way, so an outage
//! does not change what an export says. Times never decrease within a log.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;

use super::stops::NO_STOPS;
use crate::{
    book::{
        Book, CampaignState,
        archive::{Records, Section},
        limits::OPT_IN_PART_KEPT_MS,
        record_keys::CHECKED,
    },
    proto::{Caller, ChangeLog, OptInEntry, OptInLog, OptInTargets, State, Stops},
};

/// A time during which a track was opted in.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Span<'a> {
    /// The track.
    pub track: &'a str,
    /// The name of the access token that opted it in, or that chose the targets.
    pub author: &'a str,
    /// The markets and surfaces.
    pub targets: &'a OptInTargets,
    /// The start.
    pub from_ms: u64,
    /// The end, or `u64::MAX` if the track is still opted in.
    pub until_ms: u64,
}

const EVERYWHERE: &OptInTargets = &OptInTargets { markets: Vec::new(), surfaces: Vec::new() };

/// What a log says after some of its entries.
struct Standing<'a> {
    /// The author of each selected track, and since when it has been opted in if nothing stops it.
    tracks: BTreeMap<&'a str, (&'a str, Option<u64>)>,
    barred: BTreeSet<&'a str>,
    stops: &'a Stops,
    targets: &'a OptInTargets,
    state: State,
}

impl<'a> Standing<'a> {
    /// Replays entries, and passes each span that they end to `ended`.
    fn after(entries: &'a [OptInEntry], mut ended: impl FnMut(Span<'a>)) -> Self {
        let (tracks, barred) = Default::default();
        let mut standing = Self { tracks, barred, stops: NO_STOPS, targets: EVERYWHERE, state: State::Active };
        entries.iter().for_each(|entry| standing.apply(entry, &mut ended));
        standing
    }

    fn apply(&mut self, entry: &'a OptInEntry, ended: &mut impl FnMut(Span<'a>)) {
        let named = [&entry.added, &entry.removed, &entry.barred, &entry.unbarred];
        let mut affected: Vec<&str> = named.into_iter().flatten().map(String::as_str).collect();
        if entry.targets.is_some() || entry.state() != State::Unspecified {
            affected.extend(self.tracks.keys());
        }
        if let Some(stops) = &entry.stops {
            affected.extend(self.tracks.keys().filter(|track| stops.has(track) != self.stops.has(track)));
            self.stops = stops;
        }
        for &track in &affected {
            if let Some((author, since_ms)) = self.tracks.get_mut(track)
                && let Some(from_ms) = since_ms.take().filter(|from_ms| *from_ms < entry.at_ms)
            {
                ended(Span { track, author, targets: self.targets, from_ms, until_ms: entry.at_ms });
            }
        }
        for track in &entry.removed {
            self.tracks.remove(track.as_str());
        }
        for track in &entry.unbarred {
            self.barred.remove(track.as_str());
        }
        self.tracks.extend(entry.added.iter().map(|track| (track.as_str(), (entry.author.as_str(), None))));
        self.barred.extend(entry.barred.iter().map(String::as_str));
        if let Some(targets) = &entry.targets {
            self.targets = targets;
            self.tracks.values_mut().for_each(|(author, _)| *author = &entry.author);
        }
        if entry.state() != State::Unspecified {
            self.state = entry.state();
        }
        let is_free = |track: &&str| !self.barred.contains(track) && !self.stops.has(track);
        for track in affected.into_iter().filter(|_| self.state == State::Active).filter(is_free) {
            self.tracks.entry(track).and_modify(|(_, since_ms)| *since_ms = Some(entry.at_ms));
        }
    }

    /// The entry that leads to these sorted tracks and targets.
    fn change_to(&self, tracks: &[String], targets: &OptInTargets) -> OptInEntry {
        let is_removed = |track: &&&str| tracks.binary_search_by(|own| own.as_str().cmp(track)).is_err();
        OptInEntry {
            added: tracks.iter().filter(|track| !self.tracks.contains_key(track.as_str())).cloned().collect(),
            removed: self.tracks.keys().filter(is_removed).map(ToString::to_string).collect(),
            targets: (!tracks.is_empty() && targets != self.targets).then(|| targets.clone()),
            ..OptInEntry::default()
        }
    }
}

impl OptInLog {
    /// All times during which a track was opted in, sorted by track and time.
    pub fn spans(&self) -> Vec<Span<'_>> {
        let mut spans = Vec::new();
        let Standing { tracks, targets, .. } = Standing::after(&self.entries, |span| spans.push(span));
        for (track, (author, since_ms)) in tracks {
            spans.extend(since_ms.map(|from_ms| Span { track, author, targets, from_ms, until_ms: u64::MAX }));
        }
        spans.sort_by_key(|span| (span.track, span.from_ms));
        spans
    }

    /// All tracks that it names.
    pub fn tracks(&self) -> BTreeSet<&str> {
        self.entries.iter().flat_map(|entry| &entry.added).map(String::as_str).collect()
    }

    /// Decodes the log in a campaign's records. It is empty unless the campaign is an opt-in part.
    pub(in crate::book) fn of(records: &Records) -> Result<Self, String> {
        let bytes = records.decode::<ChangeLog>(Section::Changes)?.opt_ins;
        Self::decode(&bytes[..]).map_err(|error| format!("its opt-ins can't be decoded: {error}"))
    }

    fn standing(&self) -> Standing<'_> {
        Standing::after(&self.entries, |_| {})
    }

    fn latest_ms(&self) -> u64 {
        self.entries.last().map_or(0, |entry| entry.at_ms)
    }

    /// Appends an entry, unless it changes nothing.
    fn push(&mut self, entry: OptInEntry, author: &str, at_ms: u64) {
        if entry != OptInEntry::default() {
            self.entries.push(OptInEntry { at_ms: at_ms.max(self.latest_ms()), author: author.to_owned(), ..entry });
        }
    }

    /// Enters the opt-in part's next month if that has begun. Returns whether it has.
    pub(in crate::book) fn enter_next_month(&mut self, opt_in_part: &CampaignState, now_ms: u64) -> bool {
        let Some(next) = opt_in_part.spec.next_month().filter(|next| next.from_ms <= now_ms.max(self.latest_ms()))
        else {
            return false;
        };
        let mut entry = self.standing().change_to(&next.tracks, next.targets.as_ref().unwrap_or(EVERYWHERE));
        let mut by_others: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for track in entry.added.extract_if(.., |track| next.other_authors.contains_key(track)) {
            by_others.entry(next.author_of(&track)).or_default().push(track);
        }
        self.push(entry, &next.author, next.from_ms);
        for (author, added) in by_others {
            self.push(OptInEntry { added, ..OptInEntry::default() }, author, next.from_ms);
        }
        true
    }

    /// Appends whatever the opt-in part has that the log lacks.
    fn follow(&mut self, opt_in_part: &CampaignState, author: &str, now_ms: u64) {
        let is_renewed = self.enter_next_month(opt_in_part, now_ms);
        let standing = self.standing();
        let mut entry = match is_renewed {
            true => OptInEntry::default(),
            false => standing.change_to(&opt_in_part.spec.tracks, &opt_in_part.spec.opt_in_targets()),
        };
        let barred: BTreeSet<&str> =
            opt_in_part.restrictions.iter().map(|restriction| restriction.track.as_str()).collect();
        entry.barred = barred.difference(&standing.barred).map(ToString::to_string).collect();
        entry.unbarred = standing.barred.difference(&barred).map(ToString::to_string).collect();
        entry.stops = Some(opt_in_part.stops()).filter(|stops| *stops != standing.stops).cloned();
        if opt_in_part.state != standing.state {
            entry.set_state(opt_in_part.state);
        }
        self.push(entry, author, now_ms);
    }

    /// Forgets the spans that ended before this time. The others keep their starts and their authors.
    fn forget_before(&mut self, horizon_ms: u64) {
        let old = self.entries.partition_point(|entry| entry.at_ms < horizon_ms);
        let Some(last) = self.entries[..old].last().filter(|_| old > 1) else { return };
        let standing = Standing::after(&self.entries[..old], |_| {});
        let mut groups: BTreeMap<(u64, &str), Vec<String>> = BTreeMap::new();
        for (track, (author, since_ms)) in &standing.tracks {
            groups.entry((since_ms.unwrap_or(last.at_ms), author)).or_default().push(track.to_string());
        }
        let first = OptInEntry {
            barred: standing.barred.iter().map(ToString::to_string).collect(),
            targets: Some(standing.targets.clone()),
            state: standing.state.into(),
            stops: Some(standing.stops).filter(|stops| *stops != NO_STOPS).cloned(),
            ..OptInEntry::default()
        };
        let entry = |((at_ms, author), added): ((u64, &str), _)| OptInEntry {
            at_ms,
            author: author.to_owned(),
            added,
            ..OptInEntry::default()
        };
        let folded: Vec<OptInEntry> = [first].into_iter().chain(groups.into_iter().map(entry)).collect();
        self.entries.splice(..old, folded);
    }
}

impl Book {
    /// Brings the log of an opt-in part up to date. Other campaigns have none.
    pub(in crate::book) fn record_opt_in(&mut self, at: u32, caller: Option<&Caller>, now_ms: u64) {
        let opt_in_part = self.state(at).clone();
        if opt_in_part.spec.opt_in.is_none() {
            return;
        }
        let author = caller.and_then(|caller| caller.author.as_ref()).map_or("", |author| &author.name);
        let horizon_ms = self.shard_time_ms.saturating_sub(OPT_IN_PART_KEPT_MS);
        let kept = self.change_opt_in_log(at, |log| {
            log.follow(&opt_in_part, author, now_ms);
            let has_old = log.entries.first().is_some_and(|first| first.at_ms < horizon_ms);
            log.forget_before(horizon_ms);
            has_old.then(|| log.tracks().into_iter().map(str::to_owned).collect::<BTreeSet<_>>())
        });
        if let Some(kept) = kept {
            self.forget_former_tracks(opt_in_part.id(), |track| kept.contains(track));
        }
    }

    pub(super) fn move_opt_in_log_back(&mut self, at: u32, now_ms: u64) {
        self.change_opt_in_log(at, |log| {
            log.entries.iter_mut().for_each(|entry| entry.at_ms = entry.at_ms.min(now_ms))
        });
        self.record_opt_in(at, None, now_ms);
    }

    pub(super) fn opt_in_log_bytes(&self, at: u32) -> usize {
        self.archive.records(self.state(at).id()).decode::<ChangeLog>(Section::Changes).expect(CHECKED).opt_ins.len()
    }

    fn change_opt_in_log<T>(&mut self, at: u32, change: impl FnOnce(&mut OptInLog) -> T) -> T {
        let id = self.state(at).id();
        let record: ChangeLog = self.archive.records(id).decode(Section::Changes).expect(CHECKED);
        let mut log = OptInLog::decode(&record.opt_ins[..]).expect(CHECKED);
        let result = change(&mut log);
        let opt_ins = log.encode_to_vec();
        if opt_ins != record.opt_ins {
            self.archive.put(id, Section::Changes, &ChangeLog { opt_ins, ..record });
        }
        result
    }
}
