//! Decides which opt-in part gets which track, and which writes lead there.
//!
//! A track stays in its opt-in part, which has its quality and its history, unless a change names it with another artist.
//! It must then leave one opt-in part before it enters the other, so such a change takes two rounds of writes. The tracks of a
//! paused opt-in part never move, because that would end their pause.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem,
};

use andante_api::v1::SelectionAction;
use andante_base::work::checkpoint;
use andante_campaign::{
    limits::{OPT_IN_LOG_BYTES_MAX, OPT_IN_PART_TRACKS_MAX, TRACKS_REMEMBERED},
    opt_in_part_names::opt_in_part_name,
    proto::{Spec, Update},
    version::Version,
};
use xxhash_rust::xxh3::xxh3_128;

use super::{NEXT_MONTH, OptInPart, Selection, THIS_MONTH};

/// A change of a selection, with the ids of its tracks.
#[derive(Debug, Clone, Default)]
pub struct Change {
    /// Whether the tracks replace, join or leave the selection.
    pub action: SelectionAction,
    /// Whether the current month stays as it is.
    pub from_next_month: bool,
    /// The new markets and surfaces, if they change.
    pub markets: Option<Vec<String>>,
    /// The new surfaces, unless they stay as they are.
    pub surfaces: Option<Vec<String>>,
    /// The named tracks, each with its artist or an empty text.
    pub tracks: BTreeMap<String, String>,
    /// The tracks that a replacement leaves as they are, because their entries were refused.
    pub kept: BTreeSet<String>,
    /// The artists whose tracks a removal names too.
    pub artists: BTreeSet<String>,
    /// Whether a removal names all tracks.
    pub removes_all: bool,
    /// Identifies a request that has an etag. It is 0 for any other.
    pub request_hash: u64,
}

/// What limits the opt-in parts of an owner.
#[derive(Debug, Clone, Default)]
pub struct Room {
    /// The artists that can have opt-in parts of their own in one month. The tracks of further artists share opt-in parts.
    pub artists_max: usize,
    /// The tracks that the owner may opt in.
    pub tracks_max: usize,
    /// The settings that the owner's terms give each opt-in part.
    pub terms: Spec,
    /// Names that have turned out to belong to other campaigns.
    pub taken: BTreeSet<String>,
    /// The number for an opt-in part whose usual name is taken. Nobody can have foreseen it.
    pub spare_part: u64,
}

impl Room {
    /// The opt-in parts beyond which no artist gets a new one. An artist needs one for last month's late plays, for this
    /// month or for the next. The rest is for artists with many tracks.
    fn opt_in_parts_max(&self) -> usize {
        3 * self.artists_max + (2 * self.tracks_max / OPT_IN_PART_TRACKS_MAX).max(400)
    }
}

/// How to make a change.
#[derive(Debug)]
pub struct Plan {
    /// The selection with the whole change.
    pub after: Selection,
    /// The writes of this round, in any order.
    pub writes: Vec<Update>,
    /// Whether these writes only release the tracks that move, so that another round must follow.
    pub is_first_half: bool,
    /// The named artists that get no opt-in part of their own.
    pub sharing_artists: usize,
    /// The named tracks that belong to a paused opt-in part.
    pub paused_tracks: usize,
}

/// Plans a change.
pub async fn plan(before: &Selection, change: &Change, room: &Room) -> Plan {
    let mut after =
        Selection { opt_in_parts: Vec::new(), leaving: before.leaving.clone(), owner: before.owner.clone(), ..*before };
    let mut by_artist = BTreeMap::<String, Vec<usize>>::new();
    let mut paused = BTreeMap::new();
    for (at, opt_in_part) in before.opt_in_parts.iter().enumerate() {
        checkpoint().await;
        by_artist.entry(opt_in_part.artist.clone()).or_default().push(at);
        after.opt_in_parts.push(OptInPart { terms: room.terms.clone(), ..opt_in_part.clone() });
        let named = opt_in_part.paused_tracks.iter().filter_map(|track| change.tracks.get_key_value(track));
        paused.extend(named.map(|(track, _)| (track.as_str(), at)));
    }
    let used_names =
        before.opt_in_parts.iter().map(|opt_in_part| opt_in_part.name.clone()).chain(before.leaving.clone()).collect();
    let names = Names { used: used_names, next_parts: BTreeMap::new() };
    let mut draft = Draft {
        after,
        by_artist,
        full: BTreeMap::new(),
        names,
        change,
        room,
        paused,
        moved: Vec::new(),
        sharing_artists: 0,
    };
    for month in usize::from(change.from_next_month)..=NEXT_MONTH {
        let homes = draft.remove(month).await;
        if change.action != SelectionAction::Remove {
            draft.add(month, homes).await;
        }
        let targets = before.targets(month);
        for (at, opt_in_part) in draft.after.opt_in_parts.iter_mut().enumerate() {
            let was_empty = before.opt_in_parts.get(at).is_none_or(|old| old.months[month].tracks.is_empty());
            let own = &mut opt_in_part.months[month].targets;
            if was_empty {
                own.clone_from(&targets);
            }
            change.markets.iter().for_each(|markets| own.markets.clone_from(markets));
            change.surfaces.iter().for_each(|surfaces| own.surfaces.clone_from(surfaces));
        }
    }
    let Draft { after, moved, sharing_artists, paused, .. } = draft;
    let mut released: BTreeMap<usize, OptInPart> = BTreeMap::new();
    for (at, month, track) in &moved {
        checkpoint().await;
        released.entry(*at).or_insert_with(|| before.opt_in_parts[*at].clone()).months[*month].tracks.remove(*track);
    }
    let mut writes = Vec::new();
    let is_first_half = !released.is_empty();
    for (at, opt_in_part) in after.opt_in_parts.iter().enumerate() {
        checkpoint().await;
        let new = if is_first_half { released.get(&at) } else { Some(opt_in_part) };
        writes.extend(new.and_then(|new| write(before, before.opt_in_parts.get(at), new, change.request_hash)));
    }
    Plan { after, writes, is_first_half, sharing_artists, paused_tracks: paused.len() }
}

/// The write that turns one opt-in part into the other, unless they are alike.
fn write(selection: &Selection, old: Option<&OptInPart>, new: &OptInPart, request_hash: u64) -> Option<Update> {
    let is_alike = |old: &&OptInPart| old.months.iter().zip(&new.months).all(|(old, new)| old.is_like(new));
    let changed_by = match old.filter(is_alike) {
        Some(old) if old.terms == new.terms && !old.may_forget || old.hash() == 0 => {
            return None;
        }
        Some(old) => old.changed_by,
        None => (request_hash, old.map_or(0, |old| old.hash_without(request_hash))),
    };
    let spec = OptInPart { changed_by, ..new.clone() }.spec(&selection.owner, selection.next_month_ms);
    let Version { incarnation, revision } = new.version;
    Some(Update {
        spec: Some(spec),
        expected_incarnation: incarnation,
        expected_revision: revision,
        changes_billable: old.is_some_and(|old| old.terms.billable != new.terms.billable),
        ..Update::default()
    })
}

/// The position of each named track's opt-in part in one month.
type Homes = BTreeMap<String, usize>;

/// Finds names for new opt-in parts.
struct Names {
    /// The names of the present opt-in parts, and of those that are being deleted.
    used: BTreeSet<String>,
    /// For each artist and first number, the lowest number from there on that may still be free.
    next_parts: BTreeMap<(String, u64), u64>,
}

impl Names {
    /// The artist's first unused name with at least this number.
    fn first_free(&mut self, owner: &str, artist: &str, first: u64) -> String {
        let part = self.next_parts.entry((artist.to_owned(), first)).or_insert(first);
        loop {
            let name = opt_in_part_name(owner, artist, *part);
            if !self.used.contains(&name) {
                return name;
            }
            *part += 1;
        }
    }
}

/// A selection while it is being changed.
struct Draft<'a> {
    after: Selection,
    /// The positions of each artist's opt-in parts.
    by_artist: BTreeMap<String, Vec<usize>>,
    /// How many of each artist's first opt-in parts can take no further track in the month that is being planned. Without
    /// it, every track of a large artist would look at all of them again.
    full: BTreeMap<String, usize>,
    names: Names,
    change: &'a Change,
    room: &'a Room,
    /// For each track that the change names and that a paused opt-in part holds, that opt-in part's index in `after.opt_in_parts`.
    paused: BTreeMap<&'a str, usize>,
    /// The opt-in part, the month and the id of each track that leaves an opt-in part for another one.
    moved: Vec<(usize, usize, &'a str)>,
    sharing_artists: usize,
}

impl<'a> Draft<'a> {
    /// Removes the tracks that a month loses, and returns where the named tracks that stay are.
    async fn remove(&mut self, month: usize) -> Homes {
        let change = self.change;
        let mut homes = Homes::new();
        let mut seen: BTreeSet<u128> = BTreeSet::new();
        for (at, opt_in_part) in self.after.opt_in_parts.iter_mut().enumerate() {
            checkpoint().await;
            let is_named = change.removes_all || change.artists.contains(&opt_in_part.artist);
            opt_in_part.months[month].tracks.retain(|track| {
                let stays = match change.action {
                    SelectionAction::Remove => !is_named && !change.tracks.contains_key(track),
                    SelectionAction::Replace => change.tracks.contains_key(track) || change.kept.contains(track),
                    SelectionAction::Add | SelectionAction::Unspecified => true,
                };
                // A backup reads its shards at different moments, so it can have a moving track twice.
                if !stays || !seen.insert(xxh3_128(track.as_bytes())) {
                    return false;
                }
                if change.tracks.contains_key(track) {
                    homes.insert(track.clone(), at);
                }
                true
            });
        }
        homes
    }

    /// Puts each named track into an opt-in part of its artist.
    async fn add(&mut self, month: usize, homes: Homes) {
        self.full.clear();
        let mut other_month: BTreeMap<&'a str, usize> = BTreeMap::new();
        for (at, opt_in_part) in self.after.opt_in_parts.iter().enumerate() {
            checkpoint().await;
            let named =
                opt_in_part.months[1 - month].tracks.iter().filter_map(|id| self.change.tracks.get_key_value(id));
            other_month.extend(named.map(|(track, _)| (track.as_str(), at)));
        }
        let mut by_artist: BTreeMap<String, Vec<&'a str>> = BTreeMap::new();
        for (track, artist) in &self.change.tracks {
            checkpoint().await;
            if let Some(&to) = self.paused.get(track.as_str()) {
                let home = homes.get(track).copied();
                let months = &self.after.opt_in_parts[to].months;
                // The list of withdrawn tracks can be from an earlier pause, so it takes no track from another opt-in part.
                let belongs = home.is_none() || months[THIS_MONTH].tracks.contains(track);
                if belongs && months[month].tracks.len() < OPT_IN_PART_TRACKS_MAX {
                    self.put(track, month, home, to);
                }
                continue;
            }
            let known = homes.get(track).or(other_month.get(track.as_str())).filter(|_| artist.is_empty());
            let artist = known.map_or(artist, |at| &self.after.opt_in_parts[*at].artist);
            by_artist.entry(artist.clone()).or_default().push(track);
        }
        let mut admitted: BTreeSet<String> = self.after.artists(month).into_iter().map(str::to_owned).collect();
        // The artists with the most tracks get opt-in parts first.
        let mut groups = Vec::from_iter(by_artist);
        groups.sort_by_key(|(_, tracks)| Reverse(tracks.len()));
        let mut sharing = 0;
        for (mut artist, tracks) in groups {
            let has_opt_in_part = self.by_artist.contains_key(&artist) || !self.is_crowded();
            if !artist.is_empty() && admitted.len() < self.room.artists_max && has_opt_in_part {
                admitted.insert(artist.clone());
            } else if !admitted.contains(&artist) {
                sharing += usize::from(!mem::take(&mut artist).is_empty());
            }
            for track in tracks {
                checkpoint().await;
                let home = homes.get(track).copied();
                if home.is_some_and(|at| self.after.opt_in_parts[at].artist == artist) {
                    continue;
                }
                let to = self.opt_in_part_for(&artist, month, other_month.get(track).copied(), home);
                self.put(track, month, home, to);
            }
        }
        self.sharing_artists = self.sharing_artists.max(sharing);
    }

    /// Puts a track into an opt-in part. `home` has had it in this month so far.
    fn put(&mut self, track: &'a str, month: usize, home: Option<usize>, to: usize) {
        if let Some(from) = home.filter(|from| *from != to) {
            self.after.opt_in_parts[from].months[month].tracks.remove(track);
            self.moved.push((from, month, track));
            self.full.remove(&self.after.opt_in_parts[from].artist);
        }
        let opt_in_part = &mut self.after.opt_in_parts[to];
        opt_in_part.months[month].tracks.insert(track.to_owned());
        opt_in_part.paused_tracks.extend(opt_in_part.is_paused.then(|| track.to_owned()));
    }

    fn is_crowded(&self) -> bool {
        self.after.opt_in_parts.len() + self.after.leaving.len() >= self.room.opt_in_parts_max()
    }

    /// Finds or adds an opt-in part for a track. `preferred` has the track in the other month, and `home` in this one.
    fn opt_in_part_for(&mut self, artist: &str, month: usize, preferred: Option<usize>, home: Option<usize>) -> usize {
        let opt_in_parts = &self.after.opt_in_parts;
        let is_crowded = self.is_crowded();
        let has_room = |at: &usize| {
            let OptInPart { months, paused_tracks, .. } = &opt_in_parts[*at];
            months[month].tracks.len().max(paused_tracks.len()) < OPT_IN_PART_TRACKS_MAX
        };
        if let Some(at) = preferred.filter(|at| opt_in_parts[*at].artist == artist).filter(has_room) {
            return at;
        }
        // A history has rows for only so many tracks, and a long log makes each change slow.
        let is_fresh = |at: &usize| {
            let OptInPart { known_tracks, log_bytes, .. } = opt_in_parts[*at];
            is_crowded || known_tracks < TRACKS_REMEMBERED as u64 && log_bytes < OPT_IN_LOG_BYTES_MAX as u64 / 2
        };
        let own = self.by_artist.get(artist).map_or(&[][..], Vec::as_slice);
        let known_full = self.full.get(artist).copied().unwrap_or(0);
        let full = known_full + own[known_full..].iter().take_while(|at| !(has_room(at) && is_fresh(at))).count();
        let found = own.get(full).copied();
        if full > known_full {
            self.full.insert(artist.to_owned(), full);
        }
        let at = match found {
            Some(at) => at,
            None if is_crowded && !artist.is_empty() => {
                let shared = home.filter(|at| opt_in_parts[*at].artist.is_empty());
                return shared.unwrap_or_else(|| self.opt_in_part_for("", month, preferred, home));
            }
            None => self.add_opt_in_part(artist),
        };
        self.after.opt_in_parts[at].known_tracks += 1;
        at
    }

    fn add_opt_in_part(&mut self, artist: &str) -> usize {
        let Selection { owner, opt_in_parts, .. } = &mut self.after;
        let mut name = self.names.first_free(owner, artist, 0);
        if self.room.taken.contains(&name) {
            name = self.names.first_free(owner, artist, self.room.spare_part);
        }
        self.names.used.insert(name.clone());
        let at = opt_in_parts.len();
        self.by_artist.entry(artist.to_owned()).or_default().push(at);
        let terms = self.room.terms.clone();
        opt_in_parts.push(OptInPart {
            name,
            artist: artist.to_owned(),
            terms,
            updated_ms: u64::MAX,
            ..OptInPart::default()
        });
        if at + 1 + self.after.leaving.len() == self.room.opt_in_parts_max() {
            // From now on, opt-in parts with a long history take tracks again.
            self.full.clear();
        }
        at
    }
}

impl Plan {
    /// The months in which the change promotes something that was not promoted before, or under another artist.
    pub fn widened_months(&self, before: &Selection) -> Vec<usize> {
        let widens = |month: &usize| {
            self.after.opt_in_parts.iter().enumerate().any(|(at, new)| {
                let new = &new.months[*month];
                let old = before.opt_in_parts.get(at).map(|old| &old.months[*month]);
                !new.tracks.is_empty()
                    && old.is_none_or(|old| old.targets != new.targets || !new.tracks.is_subset(&old.tracks))
            })
        };
        [THIS_MONTH, NEXT_MONTH].into_iter().filter(widens).collect()
    }
}
