//! The rules of the track register: valid entries, filters, what an ISRC stands for, and which tracks an owner may
//! promote. These are pure functions. `andante-management` reads and writes the register.

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1::{self, TrackFailure, TrackUpdate};
use andante_base::owners;
use andante_campaign::{
    book::TrackRef,
    limits::OWNER_BYTES_MAX,
    proto::{Restriction, RestrictionCause, Track, TrackChange},
    spec::wrong_track,
};
use andante_formats::value::{self, clean, fold};
use xxhash_rust::xxh3::xxh3_128;

/// The tracks that one shard holds. They take about 500 MB on each of its replicas.
const SHARD_TRACKS_MAX: u64 = 2_000_000;
/// A cluster with few shards holds this many all the same.
const FEW_SHARDS_TRACKS_MAX: u64 = 20_000_000;
/// The entries of one call that puts or removes tracks.
pub const CHANGES_MAX: usize = 10_000;
/// The names of one call that gets tracks, and the tracks of one page. The longest tracks then fit into a message.
pub const READ_MAX: usize = 2_000;
/// The tracks that one ISRC stands for. That is more than a campaign can have.
pub const ISRC_TRACKS_MAX: usize = 1_000;
/// Bytes of a title and of an artist. Classical works have long titles and many performers.
pub const NAME_BYTES_MAX: usize = 500;
/// Bytes of the reason why a track is not eligible.
pub const REASON_BYTES_MAX: usize = 200;
/// The tracks that a warning names.
const NAMED_MAX: usize = 5;

/// The tracks that the register of a cluster with this many shards holds, if they spread evenly.
pub fn tracks_max(shards: usize) -> u64 {
    (shards as u64 * SHARD_TRACKS_MAX).max(FEW_SHARDS_TRACKS_MAX)
}

/// The share of [`tracks_max`] that one shard holds.
pub fn shard_tracks_max(shards: usize) -> u64 {
    tracks_max(shards).div_ceil(shards.max(1) as u64)
}

/// The tracks that a campaign may promote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Allowed {
    /// Any track.
    Any,
    /// Any track that the register does not mark as ineligible.
    Eligible,
    /// The same, unless the register names another owner.
    NotOfOthers,
    /// Only tracks that the register lists as eligible and as belonging to the campaign's owner.
    Own,
}

impl Allowed {
    /// What a campaign may promote, given its owner's term `own_tracks_only`. An opt-in
    /// `needs_rights`, because only their holder can agree to a commission. So does the campaign of a restricted label.
    pub fn of(own_tracks_only: bool, needs_rights: bool) -> Self {
        match (own_tracks_only, needs_rights) {
            (true, _) => Self::Own,
            (false, false) => Self::Eligible,
            (false, true) => Self::NotOfOthers,
        }
    }

    /// Says whether and why an owner may not promote the track with this id. `track` is the register's entry, if it has
    /// one. The result has no text from the track of another owner.
    pub fn forbids(self, owner: &str, id: &str, track: Option<&Track>) -> Option<Restriction> {
        let is_own = track.is_some_and(|track| track.owner == owners::normal(owner));
        let (cause, reason) = match (self, track) {
            (Self::Own, None) => (RestrictionCause::Unknown, String::new()),
            (Self::Any, _) | (_, None) => return None,
            (Self::Own, Some(_)) if !is_own => (RestrictionCause::OtherOwner, String::new()),
            (Self::NotOfOthers, Some(track)) if !is_own && !track.owner.is_empty() => {
                (RestrictionCause::OtherOwner, String::new())
            }
            (_, Some(track)) => {
                let reason = track.ineligible.as_ref()?;
                (RestrictionCause::Ineligible, if is_own { reason.clone() } else { String::new() })
            }
        };
        Some(Restriction { track: id.to_owned(), cause: cause.into(), reason, since_ms: 0 })
    }
}

/// Checks an entry of `PutTracks`, and brings its texts into their normal form.
///
/// # Errors
/// The first field that is wrong. The failure has no index yet.
pub fn change(update: TrackUpdate) -> Result<TrackChange, TrackFailure> {
    let wrong = |field: &str, description| TrackFailure { index: 0, field: field.into(), description };
    let text = |field: &str, given: Option<String>, max: usize| {
        let Some(given) = given else { return Ok(None) };
        // A cell of a spreadsheet can have several lines.
        let text = clean(&given).replace("\r\n", " ").replace(['\n', '\r', '\t'], " ");
        match text.len() {
            _ if text.contains(char::is_control) => Err(wrong(field, "must have no control characters".into())),
            bytes if bytes > max => Err(wrong(field, format!("must have at most {max} bytes, but has {bytes}"))),
            _ => Ok(Some(text)),
        }
    };
    if let Some(why) = wrong_track(&update.track_id) {
        return Err(wrong("track_id", why));
    }
    let normal_isrc = |given: String| {
        let why = || wrong("isrc", format!("{given:?} is not an ISRC like SE-ABC-27-00001"));
        if given.is_empty() { Ok(String::new()) } else { value::isrc(&given).ok_or_else(why) }
    };
    let reason = text("ineligible_reason", update.ineligible_reason, REASON_BYTES_MAX)?;
    Ok(TrackChange {
        id: update.track_id,
        title: text("title", update.title, NAME_BYTES_MAX)?,
        artist: text("artist", update.artist, NAME_BYTES_MAX)?,
        isrc: text("isrc", update.isrc, OWNER_BYTES_MAX)?.map(normal_isrc).transpose()?,
        owner: text("owner", update.owner, OWNER_BYTES_MAX)?,
        eligible: update.eligible.or(reason.as_ref().map(String::is_empty)),
        reason,
        removes: false,
    })
}

/// A track as the API shows it.
pub fn to_wire(Track { id, title, artist, isrc, owner, ineligible }: Track) -> v1::Track {
    let eligible = ineligible.is_none();
    let ineligible_reason = ineligible.unwrap_or_default();
    v1::Track { track_id: id, title, artist, isrc, owner, eligible, ineligible_reason }
}

/// Whether a caller who is bound to these owners may read a track. An empty list admits all tracks.
pub fn is_visible(owners: &[String], track: TrackRef<'_>) -> bool {
    owners.is_empty() || !track.owner.is_empty() && owners.iter().any(|owner| owners::normal(owner) == track.owner)
}

/// Which tracks to list.
#[derive(Debug, Clone, Default)]
pub struct TrackFilter {
    /// If this is not empty, only the tracks of these rights owners.
    pub owners: Vec<String>,
    /// If this is not empty, only the tracks of this artist. Case and accents do not matter.
    pub artist: String,
    /// Only the eligible tracks, or only the others.
    pub eligible: Option<bool>,
    /// Only the tracks that have each of these words in their id, title, artist or ISRC.
    pub search: String,
}

impl TrackFilter {
    /// Prepares the test for many tracks.
    pub fn matcher(&self) -> impl Fn(TrackRef<'_>) -> bool + Send + Sync {
        let owners: Vec<String> = self.owners.iter().map(|owner| owners::normal(owner).into_owned()).collect();
        let artist = fold(&clean(&self.artist));
        let isrc = value::isrc(&self.search);
        let search = fold(&self.search);
        let words: Vec<String> = search.split_whitespace().map(Into::into).collect();
        let eligible = self.eligible;
        move |track| {
            let has_words = || {
                let text = fold(&[track.id, track.title, track.artist, track.isrc].join(" "));
                words.iter().all(|word| text.contains(word))
            };
            (owners.is_empty() || !track.owner.is_empty() && owners.iter().any(|owner| owner == track.owner))
                && eligible.is_none_or(|wanted| wanted == track.ineligible.is_none())
                && (artist.is_empty() || fold(track.artist) == artist)
                && (words.is_empty() || isrc.as_deref() == Some(track.isrc) || has_words())
        }
    }
}

/// What the register has for some ids and ISRCs. It includes the tracks of all owners.
#[derive(Debug, Clone, Default)]
pub struct Lookup {
    /// Whether the register has any track.
    pub has_register: bool,
    /// Whether the register has had no room for all the former tracks that were asked for.
    pub lacks_former: bool,
    /// The tracks by a hash of their ids. Comparing the ids themselves would follow a pointer at each step of a search.
    by_id: BTreeMap<u128, Track>,
    /// The ids for each ISRC that was asked for.
    by_isrc: BTreeMap<String, BTreeSet<String>>,
}

impl Lookup {
    /// Whether a caller who is bound to these owners may learn about a track's traffic. An unknown track looks like that of
    /// another owner.
    pub fn shows_traffic(&self, owners: &[String], id: &str) -> bool {
        owners.is_empty()
            || !self.has_register
            || self.track(id).is_some_and(|track| is_visible(owners, track.borrowed()))
    }

    /// Adds a track that was found by its id.
    pub fn add(&mut self, track: Track) {
        self.by_id.insert(xxh3_128(track.id.as_bytes()), track);
    }

    /// Adds a track that was found by its ISRC.
    pub fn add_by_isrc(&mut self, track: Track) {
        self.by_isrc.entry(track.isrc.clone()).or_default().insert(track.id.clone());
        self.add(track);
    }

    /// The track with this id. It may belong to any owner.
    pub fn track(&self, id: &str) -> Option<&Track> {
        self.by_id.get(&xxh3_128(id.as_bytes())).filter(|track| track.id == id)
    }

    /// The track with this id, or else the tracks with this ISRC. They may belong to any owner.
    pub fn named(&self, name: &str) -> Vec<&Track> {
        if let Some(track) = self.track(name) {
            return vec![track];
        }
        let ids = value::isrc(name).and_then(|isrc| self.by_isrc.get(&isrc));
        ids.into_iter().flatten().take(ISRC_TRACKS_MAX).filter_map(|id| self.track(id)).collect()
    }

    /// The ids that a name stands for in a campaign of this owner. An unknown name stays as it is.
    ///
    /// An ISRC stands for the owner's tracks that have it, without the forbidden ones if that leaves any. If the
    /// owner has none, it stands for all of them, unless the caller is bound to owners and so must not learn their ids.
    pub fn resolve(&self, name: &str, owner: &str, allowed: Allowed, is_bound: bool) -> Vec<String> {
        let all = self.named(name);
        let normal = owners::normal(owner);
        let ids = |keeps: &dyn Fn(&Track) -> bool| -> Vec<String> {
            all.iter().filter(|track| keeps(track)).map(|track| track.id.clone()).collect()
        };
        let choices = [
            ids(&|track| track.owner == normal && allowed.forbids(owner, &track.id, Some(track)).is_none()),
            ids(&|track| track.owner == normal),
            ids(&|_| !is_bound),
        ];
        choices.into_iter().find(|ids| !ids.is_empty()).unwrap_or_else(|| vec![name.to_owned()])
    }

    /// Says whether and why an owner may not promote a result of [`Lookup::resolve`].
    pub fn forbids(&self, allowed: Allowed, owner: &str, id: &str) -> Option<Restriction> {
        allowed.forbids(owner, id, self.named(id).first().copied())
    }

    /// The warning about those of these ids that the register lacks.
    pub fn warning<'a>(&self, ids: impl IntoIterator<Item = &'a String>) -> Option<String> {
        let unknown: Vec<&String> =
            ids.into_iter().filter(|id| self.has_register && self.track(id).is_none()).collect();
        let named = unknown.iter().take(NAMED_MAX).map(|id| format!("{id:?}")).collect::<Vec<_>>().join(", ");
        let more =
            if unknown.len() > NAMED_MAX { format!(" and {} more", unknown.len() - NAMED_MAX) } else { "".into() };
        match unknown.len() {
            0 => None,
            1 => Some(format!("the track register has no track with the id {named}, so it may never be a candidate")),
            _ => Some(format!("the track register lacks the ids {named}{more}, so they may never be candidates")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sixty_four_shards_hold_a_hundred_million_tracks_and_few_shards_hold_twenty_million() {
        assert_eq!([1, 3, 10, 16, 64].map(tracks_max), [20, 20, 20, 32, 128].map(|millions| millions * 1_000_000));
        assert_eq!([1, 3, 16, 64].map(shard_tracks_max), [20_000_000, 6_666_667, 2_000_000, 2_000_000]);
    }

    #[test]
    fn an_ineligible_track_is_always_forbidden_and_an_opt_in_needs_the_rights() {
        let track = |owner: &str, reason: Option<&str>| {
            Some(Track { owner: owner.into(), ineligible: reason.map(Into::into), ..Track::default() })
        };
        let foreign = "the owner does not hold its rights";
        let unknown = "not in the track register";
        for (track, expected) in [
            (None, ["", "", unknown]),
            (track("north", None), ["", "", ""]),
            (track("", None), ["", "", foreign]),
            (track("south", None), ["", foreign, foreign]),
            (track("north", Some("sample")), ["not eligible: sample"; 3]),
            (track("south", Some("secret")), ["not eligible", foreign, foreign]),
        ] {
            let why = |(own_tracks_only, is_opt_in)| {
                let restriction = Allowed::of(own_tracks_only, is_opt_in).forbids("north", "id", track.as_ref());
                restriction.map(|restriction| restriction.why()).unwrap_or_default()
            };
            let kinds = [(false, false), (false, true), (true, false)];
            assert_eq!(kinds.map(why), expected, "{track:?}");
        }
    }
}
