//! Creates, changes, renews and removes *opt-in parts*, the campaigns that carry the opt-in of an owner.
//!
//! An owner's opt-in parts lie in many shards. A change first raises the owner's fence in all of them, and only then reads
//! the opt-in parts. No write of an earlier change can follow that read, so a track never gets into two opt-in parts.
//!
//! An opt-in part lives on from month to month. If its next month differs, its flight ends when that month begins, so it
//! promotes nothing until `CloseExpired` has renewed it. `log` records what it carried when, `stops` interrupts those
//! records, and `changes` describes a change for the change log and the feed.

pub(super) mod changes;
pub mod log;
mod stops;

use std::{collections::BTreeMap, sync::Arc};

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    book::{
        Book, CampaignState, Effect, day::HOUR_MS, limits::*, refusals::refused, request::Asked, safe::check_safe,
        unsaved::Part,
    },
    proto::{
        Author, Caller, Create, Delete, NextMonth, NotCreated, OptInFence, OptInTargets, Refusal, Reply, SetOptInParts,
        Spec, State, Update,
    },
};

pub use crate::book::refusals::NOT_ONE_BY_ONE;

/// The hash by which fences know an owner.
pub fn owner_key(owner: &str) -> u64 {
    xxh3_64(owner.as_bytes())
}

impl Spec {
    /// What an opt-in part has from the next month on, if that differs.
    pub fn next_month(&self) -> Option<&NextMonth> {
        self.opt_in.as_ref()?.next.as_ref()
    }

    /// Its tracks, followed by those that an opt-in part gains with the next month.
    pub fn present_and_coming_tracks(&self) -> impl Iterator<Item = &String> {
        let next = self.next_month().into_iter().flat_map(|next| &next.tracks);
        self.tracks.iter().chain(next.filter(|track| self.tracks.binary_search(track).is_err()))
    }

    /// Its markets and surfaces.
    pub fn opt_in_targets(&self) -> OptInTargets {
        OptInTargets { markets: self.markets.clone(), surfaces: self.surfaces.clone() }
    }

    /// Makes the next month of an opt-in part its present one.
    pub fn renew(&mut self) {
        if let Some(next) = self.opt_in.as_mut().and_then(|opt_in| opt_in.next.take()) {
            let OptInTargets { markets, surfaces } = next.targets.unwrap_or_default();
            (self.tracks, self.markets, self.surfaces) = (next.tracks, markets, surfaces);
        }
    }

    /// Whether these settings of an opt-in part, apart from the flight, are safe for `apply`.
    fn is_opt_in_part(&self) -> bool {
        let is_list = |tracks: &[String]| tracks.len() <= OPT_IN_PART_TRACKS_MAX && tracks.is_sorted_by(|a, b| a < b);
        self.opt_in.as_ref().is_some_and(|opt_in| opt_in.withdrawn.len() <= 2 * OPT_IN_PART_TRACKS_MAX)
            && self.counts_plays
            && is_list(&self.tracks)
            && self.next_month().is_none_or(|next| is_list(&next.tracks))
    }

    /// Sets the flight of an opt-in part that was created at `start_ms`.
    fn set_flight(&mut self, start_ms: u64, now_ms: u64) {
        self.end_ms = match self.next_month() {
            Some(next) => next.from_ms,
            None if self.tracks.is_empty() => now_ms.max(1),
            None => TIME_MAX_MS,
        };
        self.start_ms = start_ms.min(now_ms).min(self.end_ms.saturating_sub(1));
    }
}

impl CampaignState {
    /// Its entry in the index of the opt-in parts that are due to be renewed or deleted.
    pub(super) fn opt_in_part_due(&self) -> Option<(u64, u64)> {
        if self.spec.opt_in.is_none() || !matches!(self.state, State::Active | State::Paused) {
            return None;
        }
        if let Some(next) = self.spec.next_month() {
            return Some((next.from_ms, self.key));
        }
        // Without this opt-in part, its owner could opt the withdrawn tracks in again and so evade the pause.
        if self.state == State::Paused && self.spec.opt_in.as_ref().is_some_and(|opt_in| !opt_in.withdrawn.is_empty()) {
            return None;
        }
        // The extra hour covers the skew margin and retries of the last outcomes.
        let over_ms = (self.spec.end_ms + ALLOWANCE_LIFE_MAX_MS + HOLD_MAX_MS).max(self.late_until_ms()) + HOUR_MS;
        self.spec.tracks.is_empty().then_some((over_ms, self.key))
    }
}

impl Book {
    /// The keys of the opt-in parts that wait to be renewed or deleted.
    pub fn waiting_opt_in_parts(&self) -> impl Iterator<Item = u64> {
        self.opt_in_parts_due.iter().map(|(_, key)| *key)
    }

    pub(super) fn fence_opt_in(&mut self, fence: &OptInFence) -> Reply {
        let stamp = self.opt_in_fence(fence.owner);
        if fence.stamp <= stamp {
            return Reply { fence: stamp, ..Reply::default() }.overtaken();
        }
        let fences = &mut self.opt_in_fences;
        fences.retain(|other| other.owner != fence.owner);
        fences.insert(fences.partition_point(|other| other.stamp <= fence.stamp), *fence);
        fences.drain(..fences.len().saturating_sub(OPT_IN_FENCES_MAX));
        self.changes.meta = true;
        Reply { fence: fence.stamp, ..Reply::default() }
    }

    /// A fence that was dropped from the list was no higher than the lowest one in it.
    fn opt_in_fence(&self, owner: u64) -> u64 {
        let lowest = self.opt_in_fences.first().filter(|_| self.opt_in_fences.len() >= OPT_IN_FENCES_MAX);
        self.opt_in_fences.iter().find(|fence| fence.owner == owner).or(lowest).map_or(0, |fence| fence.stamp)
    }

    pub(super) fn set_opt_in_parts(&mut self, set: &SetOptInParts) -> Reply {
        let fence = set.fence.unwrap_or_default();
        if fence.stamp < self.opt_in_fence(fence.owner) {
            return Reply::default().overtaken();
        }
        let now_ms = self.time(set.now_ms);
        let apply = |(position, opt_in_part)| {
            let Reply { refusal, detail, .. } =
                self.set_opt_in_part(opt_in_part, fence.owner, set.author.as_ref(), now_ms);
            (refusal != Refusal::Unspecified as i32).then_some(NotCreated { position, refusal, detail })
        };
        Reply { not_created: (0..).zip(&set.opt_in_parts).filter_map(apply).collect(), ..Reply::default() }
    }

    fn set_opt_in_part(&mut self, opt_in_part: &Update, owner: u64, author: Option<&Author>, now_ms: u64) -> Reply {
        let Some(mut spec) =
            opt_in_part.spec.clone().filter(|spec| spec.is_opt_in_part() && owner_key(&spec.owner) == owner)
        else {
            return refused(Refusal::Invalid, "these are not the settings of one of the owner's opt-in parts");
        };
        if spec.next_month().is_some_and(|next| next.from_ms <= now_ms) {
            return refused(Refusal::StaleRevision, "the next month has already begun");
        }
        let name = author.map_or("", |author| &author.name);
        if opt_in_part.expected_incarnation == 0 {
            attribute(&mut spec, None, name);
            spec.set_flight(now_ms, now_ms);
            let caller = Caller { author: author.cloned(), describes: true, ..Caller::default() };
            let create = Create { request_id: String::new(), spec: Some(spec), now_ms };
            return self.create(&create, Asked { id: "", content: None, caller: Some(&caller) });
        }
        let is_expected = |at: &u32| {
            let state = self.state(*at);
            (state.incarnation, state.revision) == (opt_in_part.expected_incarnation, opt_in_part.expected_revision)
                && state.spec.owner == spec.owner
        };
        let Some(at) = self.by_name.get(spec.name.as_str()).copied().filter(is_expected) else {
            return refused(Refusal::StaleRevision, "the opt-in part has changed");
        };
        let old = self.state(at).spec.clone();
        if self.opt_in_log_bytes(at) > OPT_IN_LOG_BYTES_MAX && !only_withdraws(&old, &spec, now_ms) {
            return refused(Refusal::ShardFull, "the tracks of one artist have been changed too often");
        }
        attribute(&mut spec, old.next_month().filter(|next| next.from_ms > now_ms), name);
        spec.set_flight(old.start_ms, now_ms);
        if let Err(field) = check_safe(&spec) {
            return refused(Refusal::Invalid, format!("{field} is invalid"));
        }
        self.replace_opt_in_part(at, spec, author.cloned(), opt_in_part.changes_billable, now_ms)
    }

    fn replace_opt_in_part(
        &mut self,
        at: u32,
        spec: Spec,
        author: Option<Author>,
        changes_billable: bool,
        now_ms: u64,
    ) -> Reply {
        // A next month that has begun must be in the log before the settings forget it.
        self.record_opt_in(at, None, now_ms);
        let caller = Caller {
            author,
            changes: changes::logged(&self.state(at).spec, &spec),
            describes: true,
            ..Caller::default()
        };
        let update = Update {
            spec: Some(spec),
            now_ms,
            recalls: true,
            keeps_plan: true,
            keeps_terms: true,
            changes_billable,
            ..Update::default()
        };
        self.update(&update, Asked { id: "", content: None, caller: Some(&caller) })
    }

    /// Renews the opt-in parts whose next month has begun, and deletes those that have had no tracks for long enough.
    pub(super) fn renew_opt_in_parts(&mut self) {
        let now_ms = self.shard_time_ms;
        let due = self.opt_in_parts_due.iter().take_while(|(due_ms, _)| *due_ms <= now_ms).take(PURGES_PER_COMMAND_MAX);
        for at in due.map(|(_, key)| self.by_key[key]).collect::<Vec<_>>() {
            let old = self.state(at).spec.clone();
            let Some(next) = old.next_month() else {
                let delete = Delete { name: old.name.clone(), now_ms, ..Delete::default() };
                self.delete(&delete, Asked::from(""), false);
                continue;
            };
            let mut spec = (*old).clone();
            spec.renew();
            spec.set_flight(old.start_ms, next.from_ms.min(TIME_MAX_MS));
            let author = Author { name: next.author.clone(), ..Author::default() };
            self.replace_opt_in_part(at, spec, Some(author), false, now_ms);
        }
    }

    /// Moves back the times of an opt-in part that came from a clock that was ahead.
    pub(super) fn move_opt_in_part_back(&mut self, at: u32, now_ms: u64) {
        let old = self.state(at).spec.clone();
        if old.opt_in.is_none() {
            return;
        }
        self.move_opt_in_log_back(at, now_ms);
        let mut spec = (*old).clone();
        spec.set_flight(old.start_ms, now_ms.min(old.end_ms));
        if spec != *old && check_safe(&spec).is_ok() {
            self.change_indexed(at, |state| state.spec = Arc::new(spec));
            self.mark_unsaved(at, Part::Settings);
            let (key, incarnation) = self.state(at).id();
            self.effects.events.push(Effect::Changed { key, incarnation });
        }
    }
}

impl Reply {
    fn overtaken(self) -> Self {
        Self { fence: self.fence, ..refused(Refusal::Fenced, "a later change of the selection has begun") }
    }
}

/// Notes who has chosen the next month's new tracks. Those that were chosen `before` keep their authors.
fn attribute(spec: &mut Spec, before: Option<&NextMonth>, author: &str) {
    let Some(next) = spec.opt_in.as_mut().and_then(|opt_in| opt_in.next.as_mut()) else { return };
    let before = before.filter(|before| before.targets == next.targets);
    next.author = before.map_or(author, |before| &before.author).to_owned();
    next.other_authors = BTreeMap::new();
    for track in next.tracks.iter().filter(|track| spec.tracks.binary_search(track).is_err()) {
        let chosen = before.filter(|before| before.tracks.binary_search(track).is_ok());
        let name = chosen.map_or(author, |before| before.author_of(track));
        if name != next.author {
            next.other_authors.insert(track.clone(), name.to_owned());
        }
    }
}

impl NextMonth {
    fn author_of(&self, track: &str) -> &str {
        self.other_authors.get(track).unwrap_or(&self.author)
    }
}

/// Whether new settings add no track and keep the targets, in this month and the next.
fn only_withdraws(old: &Spec, new: &Spec, now_ms: u64) -> bool {
    let mut old = old.clone();
    let mut new = new.clone();
    if old.next_month().is_some_and(|next| next.from_ms <= now_ms) {
        old.renew();
    }
    (0..2).all(|_| {
        let withdraws = new.tracks.iter().all(|track| old.tracks.binary_search(track).is_ok())
            && (new.tracks.is_empty() || old.opt_in_targets() == new.opt_in_targets());
        old.renew();
        new.renew();
        withdraws
    })
}

/// The entries of one sorted list that another one lacks.
fn only_in<'a>(one: &'a [String], other: &[String]) -> Vec<&'a str> {
    one.iter().filter(|entry| other.binary_search(entry).is_err()).map(String::as_str).collect()
}
