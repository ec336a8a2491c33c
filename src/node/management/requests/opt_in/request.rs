//! Checks a change of a selection, and finds the tracks and the artists that it names.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::{self, OptInTrack, RefusedTrack, SelectionAction, SelectionChange};
use andante_base::work::checkpoint;
use andante_campaign::limits::OPT_IN_TRACKS_MAX;
use andante_campaign::{
    limits::{MARKETS_MAX, SURFACES_MAX},
    proto::{Caller, Track},
    spec::{is_text, wrong_market, wrong_surface, wrong_track},
};
use andante_formats::value::{self, clean};
use andante_rules::{
    register::{self, Allowed, Lookup, NAME_BYTES_MAX, READ_MAX, TrackFilter},
    validate::Violations,
};
use prost::Message as _;
use tokio::time::Instant;
use xxhash_rust::xxh3::Xxh3Default;

use crate::{Management, artists::ArtistSearch, error::ApiError, selection::Change};

/// The artists that a change can name.
const ARTISTS_MAX: usize = 1_000;
/// The refused entries that a response lists, and the letters that it shows of each.
const REFUSED_LISTED: usize = 2_000;
const SHOWN_LETTERS: usize = 64;

/// A change with what was found out about its entries.
#[derive(Debug, Default)]
pub(super) struct Resolved {
    pub(super) change: Change,
    pub(super) refused: Vec<RefusedTrack>,
    pub(super) refused_total: u64,
    pub(super) warnings: Vec<String>,
    /// The names of a removal, each with the ids that it may stand for.
    pub(super) removed: Vec<(String, Vec<String>)>,
}

/// Checks what does not depend on the cluster.
pub(super) fn check(asked: &SelectionChange, tracks: &[OptInTrack]) -> Result<(), ApiError> {
    let mut bad = Violations::default();
    let action = asked.action();
    let mut check = |holds: bool, field: &str, why: &str| bad.check(holds, || field.into(), || why.into());
    check(action != SelectionAction::Unspecified, "action", "must be REPLACE, ADD or REMOVE");
    let names_tracks = !tracks.is_empty() || !asked.artists.is_empty() || asked.all_tracks;
    match action {
        SelectionAction::Replace => {
            check(names_tracks, "tracks", "must not be empty. To end the opt-in, withdraw all tracks");
            check(tracks.is_empty() || asked.track_count.is_some(), "track_count", "is required for a REPLACE");
        }
        SelectionAction::Remove => {
            check(names_tracks, "tracks", "must not be empty");
            check(asked.markets.is_none(), "markets", "can't be changed while tracks are withdrawn");
            check(asked.surfaces.is_none(), "surfaces", "can't be changed while tracks are withdrawn");
        }
        _ => check(names_tracks || asked.markets.is_some() || asked.surfaces.is_some(), "tracks", "must not be empty"),
    }
    let wrong_artist = |artist: &str| {
        (!is_text(&clean(artist), NAME_BYTES_MAX)).then(|| format!("must have 1 to {NAME_BYTES_MAX} bytes each"))
    };
    let [markets, surfaces] =
        [&asked.markets, &asked.surfaces].map(|list| list.as_ref().map_or(&[][..], |list| &list.entries));
    let mut check_list = |field: &str, list: &[String], max: usize, wrong: &dyn Fn(&str) -> Option<String>| {
        check(list.len() <= max, field, &format!("must have at most {max} entries, but has {}", list.len()));
        list.iter().take(max).find_map(|entry| wrong(entry)).inspect(|why| check(false, field, why));
    };
    check_list("artists", &asked.artists, ARTISTS_MAX, &wrong_artist);
    check_list("markets", markets, MARKETS_MAX, &wrong_market);
    check_list("surfaces", surfaces, SURFACES_MAX, &wrong_surface);
    bad.finish().map_err(ApiError::Invalid)
}

/// Finds the tracks of a valid change.
pub(super) struct Resolver<'a> {
    pub(super) management: &'a Management,
    pub(super) caller: &'a Caller,
    pub(super) owner: &'a str,
    pub(super) allowed: Allowed,
    pub(super) deadline: Instant,
}

impl Resolver<'_> {
    pub(super) async fn resolve(&self, asked: &SelectionChange, tracks: &[OptInTrack]) -> Result<Resolved, ApiError> {
        let sorted = |list: &v1::OptInList| Vec::from_iter(BTreeSet::from_iter(list.entries.iter().cloned()));
        let change = Change {
            action: asked.action(),
            from_next_month: asked.from_next_month,
            markets: asked.markets.as_ref().map(sorted),
            surfaces: asked.surfaces.as_ref().map(sorted),
            request_hash: request_hash(asked, tracks).await,
            ..Change::default()
        };
        let mut resolved = Resolved { change, ..Resolved::default() };
        let removes = asked.action() == SelectionAction::Remove;
        let mut names = Vec::new();
        for OptInTrack { track, .. } in tracks {
            checkpoint().await;
            names.extend(
                (wrong_track(track).is_none() && (!removes || value::isrc(track).is_some())).then_some(&**track),
            );
        }
        let lookup = match names.is_empty() {
            true => Lookup::default(),
            false => self.management.register.look_up_tracks(&names, self.deadline).await?,
        };
        let replaces = asked.action() == SelectionAction::Replace;
        let padded = if replaces { Box::pin(self.padded_ids(&names)).await? } else { BTreeMap::new() };
        let mut is_unclear = false;
        for (index, entry) in (0..).zip(tracks) {
            checkpoint().await;
            let is_unknown = || wrong_track(&entry.track).is_none() && lookup.named(&entry.track).is_empty();
            let added = match padded.get(&entry.track) {
                Some(id) if is_unknown() => {
                    Err((format!("a spreadsheet may have removed the zeros of the id {id:?}"), false))
                }
                _ => self.add_entry(&mut resolved, &lookup, entry),
            };
            let Err((reason, is_known)) = added else { continue };
            is_unclear |= !is_known;
            resolved.refused_total += 1;
            if resolved.refused.len() < REFUSED_LISTED {
                resolved.refused.push(RefusedTrack {
                    index,
                    track: entry.track.chars().take(SHOWN_LETTERS).collect(),
                    reason,
                });
            }
        }
        if !removes {
            resolved.warnings.extend(lookup.warning(resolved.change.tracks.keys()));
        }
        if is_unclear && resolved.change.action == SelectionAction::Replace {
            resolved.change.action = SelectionAction::Add;
            let why = "no track is removed, because an entry that was left out may have meant one of them. Correct or \
                       delete those entries, and repeat the change";
            resolved.warnings.push(why.to_owned());
        }
        if removes && asked.all_tracks {
            resolved.change.removes_all = true;
        } else if asked.all_tracks {
            self.add_all(&mut resolved.change).await?;
        }
        if !asked.artists.is_empty() {
            Box::pin(self.add_artists(&mut resolved, &asked.artists)).await?;
        }
        Ok(resolved)
    }

    /// The selected ids with leading zeros that these names lack, each under its form without the zeros.
    async fn padded_ids(&self, names: &[&str]) -> Result<BTreeMap<String, String>, ApiError> {
        let Self { management, owner, deadline, .. } = self;
        let mut padded = BTreeMap::new();
        if names.iter().any(|name| name.bytes().all(|byte| byte.is_ascii_digit())) {
            let selection = management.opt_in_parts.selection(owner, management.agreed_ms(), *deadline).await?;
            for id in selection.homes(|id| id.starts_with('0')).await.into_keys() {
                checkpoint().await;
                padded.insert(id.trim_start_matches('0').to_owned(), id.to_owned());
            }
        }
        for name in names.iter().filter(|name| name.starts_with('0')) {
            checkpoint().await;
            padded.remove(name.trim_start_matches('0'));
        }
        Ok(padded)
    }

    /// Adds one entry to the change. An error has the reason, and says whether it is known which track was meant.
    fn add_entry(&self, resolved: &mut Resolved, lookup: &Lookup, entry: &OptInTrack) -> Result<(), (String, bool)> {
        let OptInTrack { track, artist } = entry;
        let change = &mut resolved.change;
        if let Some(why) = wrong_track(track) {
            return Err((if track.is_empty() { "the track is missing".to_owned() } else { why }, false));
        }
        if change.action == SelectionAction::Remove {
            let named = lookup.named(track).into_iter().map(|known| known.id.clone());
            let ids: Vec<String> = named.chain([track.clone()]).collect();
            change.tracks.extend(ids.iter().map(|id| (id.clone(), String::new())));
            resolved.removed.push((track.clone(), ids));
            return Ok(());
        }
        // A cell of a spreadsheet can have several lines.
        let given = clean(artist).split_whitespace().collect::<Vec<_>>().join(" ");
        let mut refusal = Ok(());
        for id in lookup.resolve(track, self.owner, self.allowed, !self.caller.owners.is_empty()) {
            let known = lookup.track(&id).filter(|known| register::is_visible(&self.caller.owners, known.borrowed()));
            let artist = known.map(|known| &known.artist).filter(|artist| !artist.is_empty()).unwrap_or(&given);
            let why = match lookup.forbids(self.allowed, self.owner, &id) {
                Some(restriction) => restriction.why(),
                None if artist.is_empty() || is_text(artist, NAME_BYTES_MAX) => {
                    let named = change.tracks.entry(id).or_default();
                    if named.is_empty() {
                        named.clone_from(artist);
                    }
                    continue;
                }
                None => format!("the artist must have at most {NAME_BYTES_MAX} bytes and no control characters"),
            };
            refusal = Err((why, !lookup.has_register || !lookup.named(track).is_empty()));
            change.kept.insert(id);
        }
        refusal
    }

    /// Adds all eligible tracks that the register has for the owner.
    async fn add_all(&self, change: &mut Change) -> Result<(), ApiError> {
        let owner = self.owner;
        let mut next = Some(String::new());
        let mut has_any = false;
        let filter = TrackFilter { owners: vec![owner.to_owned()], eligible: Some(true), ..TrackFilter::default() };
        while let Some(after) = next {
            let page = self.management.register.list_tracks(&filter, &after, 8 * READ_MAX, self.deadline).await?;
            for Track { id, artist, .. } in page.tracks {
                checkpoint().await;
                has_any = true;
                change.tracks.insert(id, artist);
            }
            check_size(change)?;
            next = page.next;
        }
        let why = || ApiError::invalid("all_tracks", format!("the track register has no eligible track of {owner:?}"));
        has_any.then_some(()).ok_or_else(why)
    }

    /// Adds the owner's tracks by these artists. A removal also names what is selected under their names.
    async fn add_artists(&self, resolved: &mut Resolved, names: &[String]) -> Result<(), ApiError> {
        let Self { management, owner, deadline, .. } = self;
        let change = &mut resolved.change;
        let mut search = ArtistSearch::new(names);
        let removes = change.action == SelectionAction::Remove;
        search.read(&management.register, owner, (!removes).then_some(true), *deadline).await?;
        if removes {
            for opt_in_part in
                management.opt_in_parts.selection(owner, management.agreed_ms(), *deadline).await?.opt_in_parts
            {
                checkpoint().await;
                search.note(&opt_in_part.artist, None);
            }
        }
        let chosen = search.choose().map_err(|why| ApiError::invalid("artists", why))?;
        resolved.warnings.extend(chosen.warnings);
        for (artist, tracks) in chosen.artists {
            for id in tracks {
                checkpoint().await;
                change.tracks.insert(id, artist.clone());
            }
            change.artists.extend(removes.then_some(artist));
        }
        if removes {
            resolved.removed.extend(chosen.unknown.into_iter().map(|(name, _)| (name, Vec::new())));
            return Ok(());
        }
        if let Some((name, remark)) = chosen.unknown.first() {
            let why = format!("the track register has no eligible track of {owner:?} by {name:?}{remark}");
            return Err(ApiError::invalid("artists", why));
        }
        check_size(change)
    }
}

fn check_size(change: &Change) -> Result<(), ApiError> {
    if change.tracks.len() as u64 <= OPT_IN_TRACKS_MAX {
        return Ok(());
    }
    let why = format!("a selection has at most {OPT_IN_TRACKS_MAX} tracks, but the register has more of them");
    Err(ApiError::TooMany(format!("{why}. Choose artists, or list the tracks in a file")))
}

/// Identifies a request with an etag, or is 0.
async fn request_hash(asked: &SelectionChange, tracks: &[OptInTrack]) -> u64 {
    if asked.etag.is_empty() {
        return 0;
    }
    let mut hash = Xxh3Default::new();
    hash.update(&SelectionChange { dry_run: false, ..asked.clone() }.encode_to_vec());
    for track in tracks {
        checkpoint().await;
        hash.update(&track.encode_length_delimited_to_vec());
    }
    hash.digest().max(1)
}
