//! An owner's *selection*: the tracks that it has opted in, as the campaigns that carry them have them.
//!
//! Nothing here reads a node's state. `plan` decides which opt-in part gets which track, and `difference` compares two
//! selections. The book's module `opt_in_parts` explains how changes and renewals are applied.

mod difference;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use andante_api::v1;
use andante_base::{calendar, work::checkpoint};
use andante_campaign::{
    limits::SKEW_MARGIN_MAX_MS,
    proto::{NextMonth, OptIn, OptInTargets, Restriction, Spec, State},
    version::Version,
};
use andante_router::peer::v1::OptInPartView;
use jiff::tz::TimeZone;
use prost::Message as _;
use xxhash_rust::xxh3::Xxh3Default;

pub use self::{
    difference::difference,
    plan::{Change, Plan, Room, plan},
};

/// The positions of the two months of a selection.
pub const THIS_MONTH: usize = 0;
/// The position of the next month in an opt-in part's months.
pub const NEXT_MONTH: usize = 1;

/// The opt-in parts of one owner at one moment.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// The owner's name in its normal form.
    pub owner: String,
    /// The moment. It is not before the latest change of an opt-in part, even if this node's clock is behind. A track that
    /// moves to another shard would otherwise begin there before it has ended in the old one.
    pub at_ms: u64,
    /// When the next month begins.
    pub next_month_ms: u64,
    /// The opt-in parts in the order of their names. A plan appends its new ones.
    pub opt_in_parts: Vec<OptInPart>,
    /// The names of the opt-in parts that are being deleted.
    leaving: BTreeSet<String>,
    /// Roughly the memory that the records of the present and the former opt-in parts take.
    pub recorded_bytes: u64,
}

/// A campaign that carries tracks of one artist, or tracks that share it for lack of an artist.
#[derive(Debug, Clone, Default)]
pub struct OptInPart {
    /// The name of its campaign.
    pub name: String,
    /// The artist whose tracks it carries.
    pub artist: String,
    /// This month and the next one.
    pub months: [Month; 2],
    /// Whether its campaign is paused.
    pub is_paused: bool,
    /// The tracks that it has had since it was paused. They can get into no other opt-in part.
    paused_tracks: BTreeSet<String>,
    /// Whether some of these leave it next month and are not yet stored as withdrawn. The next plan then stores them.
    may_forget: bool,
    /// The tracks that the register has barred, sorted by track.
    pub restrictions: Vec<Restriction>,
    /// Its version in the book, or [`Version::ANY`] if it does not exist yet.
    version: Version,
    /// The settings that come from the owner's terms.
    terms: Spec,
    /// The hash of the request that last changed it, and its own hash before that.
    changed_by: (u64, u64),
    updated_ms: u64,
    log_bytes: u64,
    known_tracks: u64,
}

/// What an opt-in part has in one month.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Month {
    /// The ids of the opted-in tracks.
    pub tracks: BTreeSet<String>,
    /// The markets and surfaces in which they are promoted.
    pub targets: OptInTargets,
}

/// When the month after this time begins in UTC.
pub(crate) fn next_month_ms(now_ms: u64) -> u64 {
    let today = calendar::day_at(&TimeZone::UTC, now_ms);
    let date = calendar::date(today);
    calendar::start_ms(&TimeZone::UTC, today + u32::from((date.days_in_month() - date.day()).unsigned_abs()) + 1)
}

impl Selection {
    /// Builds a selection from what the shards have. An opt-in part whose next month has begun counts as renewed.
    pub(crate) async fn new(owner: &str, views: Vec<OptInPartView>, recorded_bytes: u64, now_ms: u64) -> Self {
        let changed_ms = views.iter().filter_map(|view| Some(view.campaign.as_ref()?.updated_ms)).max().unwrap_or(0);
        // A change that is further ahead comes from a wrong clock.
        let at_ms = changed_ms.clamp(now_ms, now_ms + SKEW_MARGIN_MAX_MS);
        let next_month_ms = next_month_ms(at_ms);
        let mut selection = Self { owner: owner.to_owned(), at_ms, next_month_ms, recorded_bytes, ..Self::default() };
        for OptInPartView { campaign, log_bytes, known_tracks, .. } in views {
            checkpoint().await;
            let Some(mut campaign) = campaign else { continue };
            let Some(mut spec) = campaign.spec.take() else { continue };
            if !matches!(campaign.state(), State::Active | State::Paused) {
                selection.leaving.insert(spec.name);
                continue;
            }
            if spec.next_month().is_some_and(|next| next.from_ms <= at_ms) {
                spec.renew();
            }
            let this = Month { tracks: spec.tracks.drain(..).collect(), targets: spec.opt_in_targets() };
            let OptIn { artist, next, request_hash, before_hash, withdrawn } = spec.opt_in.take().unwrap_or_default();
            let month = |next: NextMonth| Month {
                tracks: next.tracks.into_iter().collect(),
                targets: next.targets.unwrap_or_default(),
            };
            let next = next.map_or_else(|| this.clone(), month);
            let is_paused = campaign.state() == State::Paused;
            let paused_tracks = this.tracks.iter().chain(&next.tracks).chain(&withdrawn).take_while(|_| is_paused);
            let is_kept = |track: &String| next.tracks.contains(track) || withdrawn.binary_search(track).is_ok();
            selection.opt_in_parts.push(OptInPart {
                may_forget: is_paused && !this.tracks.iter().all(is_kept),
                paused_tracks: paused_tracks.cloned().collect(),
                name: spec.name.clone(),
                artist,
                months: [this, next],
                is_paused,
                version: Version::of(&campaign),
                terms: terms_of(&spec),
                changed_by: (request_hash, before_hash),
                updated_ms: campaign.updated_ms,
                restrictions: campaign.restrictions,
                log_bytes,
                known_tracks,
            });
        }
        selection.opt_in_parts.sort_by(|one, other| one.name.cmp(&other.name));
        selection
    }

    /// The etag that the selection would have without the writes of the request with this hash. That request can then be
    /// repeated after it has failed halfway. With 0, it is the present etag.
    pub async fn etag(&self, request_hash: u64) -> String {
        let mut sum = self.next_month_ms;
        for opt_in_part in &self.opt_in_parts {
            checkpoint().await;
            sum = sum.wrapping_add(opt_in_part.hash_without(request_hash));
        }
        format!("{sum:016x}")
    }

    /// The markets and surfaces of a month. An empty month has those of the other one. An empty selection keeps them
    /// while it has opt-in parts, so that a replacement that has failed halfway does not widen them.
    pub(crate) fn targets(&self, month: usize) -> OptInTargets {
        let latest = |month: usize, counts: fn(&Month) -> bool| {
            let opt_in_parts = self.opt_in_parts.iter().filter(|opt_in_part| counts(&opt_in_part.months[month]));
            opt_in_parts
                .max_by_key(|opt_in_part| opt_in_part.updated_ms)
                .map(|opt_in_part| opt_in_part.months[month].targets.clone())
        };
        let is_used = |month: &Month| !month.tracks.is_empty();
        latest(month, is_used)
            .or_else(|| latest(1 - month, is_used))
            .or_else(|| latest(month, |_| true))
            .unwrap_or_default()
    }

    /// Whether some opt-in parts have other targets than the rest, because a change of them was interrupted.
    pub fn has_mixed_targets(&self) -> bool {
        [THIS_MONTH, NEXT_MONTH].into_iter().any(|month| {
            let targets = self.targets(month);
            let mut months = self.opt_in_parts.iter().map(|one| &one.months[month]);
            months.any(|own| !own.tracks.is_empty() && own.targets != targets)
        })
    }

    /// The number of tracks in a month.
    pub fn len(&self, month: usize) -> u64 {
        self.opt_in_parts.iter().map(|opt_in_part| opt_in_part.months[month].tracks.len() as u64).sum()
    }

    /// The known artists that have tracks in a month.
    fn artists(&self, month: usize) -> BTreeSet<&str> {
        let used = self.opt_in_parts.iter().filter(|opt_in_part| !opt_in_part.months[month].tracks.is_empty());
        used.map(|opt_in_part| opt_in_part.artist.as_str()).filter(|artist| !artist.is_empty()).collect()
    }

    /// The position of the opt-in part in each month, for each track that `is_wanted`.
    pub async fn homes(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<&str, [Option<usize>; 2]> {
        let mut homes: BTreeMap<&str, [Option<usize>; 2]> = BTreeMap::new();
        for (at, opt_in_part) in self.opt_in_parts.iter().enumerate() {
            for month in [THIS_MONTH, NEXT_MONTH] {
                checkpoint().await;
                for track in opt_in_part.months[month].tracks.iter().filter(|track| is_wanted(track)) {
                    homes.entry(track).or_default()[month].get_or_insert(at);
                }
            }
        }
        homes
    }

    /// The change that keeps the tracks of paused opt-in parts from leaving for other opt-in parts with the next month.
    pub async fn change_after_pause(&self) -> Change {
        let leaves = |[this, next]: [Option<usize>; 2]| {
            this.zip(next)
                .is_some_and(|(this, next)| self.opt_in_parts[this].is_paused && !self.opt_in_parts[next].is_paused)
        };
        let leaving = self.homes(|_| true).await.into_iter().filter(|(_, homes)| leaves(*homes));
        let tracks = leaving.map(|(track, _)| (track.to_owned(), String::new())).collect();
        Change { action: v1::SelectionAction::Add, from_next_month: true, tracks, ..Change::default() }
    }

    /// The selection as the API shows it, without what depends on the caller or on the cluster.
    pub async fn summary(&self) -> v1::Selection {
        let month = |month| {
            let OptInTargets { markets, surfaces } = self.targets(month);
            let tracks = self.len(month);
            let artists = self.artists(month).len() as u64;
            Some(v1::MonthSelection { tracks, artists, targets: Some(v1::OptInTargets { markets, surfaces }) })
        };
        v1::Selection {
            owner: self.owner.clone(),
            etag: self.etag(0).await,
            this_month: month(THIS_MONTH),
            next_month: month(NEXT_MONTH),
            next_month_ms: self.next_month_ms,
            ..v1::Selection::default()
        }
    }
}

impl OptInPart {
    /// A hash of what it carries. An empty opt-in part has 0, because it may be removed at any time.
    fn hash(&self) -> u64 {
        if self.months.iter().all(|month| month.tracks.is_empty()) {
            return 0;
        }
        let mut hash = Xxh3Default::new();
        hash.update(self.name.as_bytes());
        for month in &self.months {
            for track in &month.tracks {
                hash.update(track.as_bytes());
                hash.update(b"\n");
            }
            let targets = (!month.tracks.is_empty()).then_some(&month.targets);
            hash.update(&targets.cloned().unwrap_or_default().encode_length_delimited_to_vec());
        }
        hash.digest()
    }

    fn hash_without(&self, request_hash: u64) -> u64 {
        match self.changed_by {
            (by, before_hash) if by == request_hash && by != 0 => before_hash,
            _ => self.hash(),
        }
    }

    /// Its settings for the book, which sets the flight.
    fn spec(&self, owner: &str, next_month_ms: u64) -> Spec {
        let [this, next] = &self.months;
        let withdrawn = self.paused_tracks.difference(&next.tracks).cloned().collect();
        let next = (!next.is_like(this)).then(|| NextMonth {
            from_ms: next_month_ms,
            tracks: next.tracks.iter().cloned().collect(),
            targets: Some(next.targets.clone()),
            ..NextMonth::default()
        });
        let (request_hash, before_hash) = self.changed_by;
        Spec {
            name: self.name.clone(),
            owner: owner.to_owned(),
            display_name: display_name(&self.artist),
            tracks: this.tracks.iter().cloned().collect(),
            markets: this.targets.markets.clone(),
            surfaces: this.targets.surfaces.clone(),
            opt_in: Some(OptIn { artist: self.artist.clone(), next, request_hash, before_hash, withdrawn }),
            ..self.terms.clone()
        }
    }
}

impl Month {
    /// Whether both promote the same. Targets mean nothing without tracks.
    fn is_like(&self, other: &Self) -> bool {
        self.tracks == other.tracks && (self.tracks.is_empty() || self.targets == other.targets)
    }
}

/// The settings of an opt-in part that its owner's terms decide.
pub fn terms_of(spec: &Spec) -> Spec {
    Spec {
        name: String::new(),
        owner: String::new(),
        display_name: String::new(),
        tracks: Vec::new(),
        markets: Vec::new(),
        surfaces: Vec::new(),
        start_ms: 0,
        end_ms: 0,
        opt_in: None,
        ..spec.clone()
    }
}

/// What reports call an opt-in part. Seventy letters of any script fit into a display name.
fn display_name(artist: &str) -> String {
    if artist.is_empty() { "Opt-in".to_owned() } else { "Opt-in: ".chars().chain(artist.chars().take(70)).collect() }
}
