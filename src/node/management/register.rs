//! Reads and writes the track register, which is spread over all shards by the hashes of the ids. Each shard's part of a
//! read is linearizable.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_base::{
    calendar, directory_setting, owners,
    work::{self, Workload, checkpoint},
};
use andante_campaign::{
    day::DAY_MS,
    proto::{RegisterChange, Track, TrackChange, TrackResult, command::Kind},
    token::track_key,
};
use andante_cluster::{ShardId, directory::Directory, host::SettingError};
use andante_formats::value;
use andante_router::{
    peer::v1::{ListTracks, ReadRegister, RegisterPart},
    topology::Topology,
};
use andante_rules::register::{self, ISRC_TRACKS_MAX, Lookup, READ_MAX, TrackFilter};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Duration, Instant};

use super::{
    Read, ReadError, SHARDS_AT_ONCE, WriteError,
    shard_client::{ShardClient, part_of, unavailable},
};

/// The directory has this setting once tracks have been put. Without it, no read needs to ask the shards.
const SETTING: &str = "register";
/// The names that are looked up in one piece, under the lock of the book.
const NAMES_AT_ONCE: usize = 16;
/// The pages that one part of a list reads at most.
const PART_PAGES: usize = 1_024;
/// The changes of one command, and the same while slates wait. Each change may rewrite a page under the book's lock.
const COMMAND_CHANGES: usize = 512;
const YIELDING_COMMAND_CHANGES: usize = 64;
/// The longest wait for titles, warnings and other things without which a call can still be answered.
pub const OPTIONAL_WAIT: Duration = Duration::from_secs(2);

/// Whether a directory says that tracks have been put.
pub(super) fn is_announced(directory: &Directory) -> bool {
    directory.settings.contains_key(SETTING)
}

/// One page of a list of tracks.
#[derive(Debug, Default)]
pub struct TrackPage {
    /// The tracks in the order of their ids.
    pub tracks: Vec<Track>,
    /// The id after which the next page begins, if more may follow.
    pub next: Option<String>,
    /// The number of tracks in the whole register.
    pub registered: u64,
}

/// Reads and writes the track register.
pub struct Register {
    pub(super) topology: Arc<Topology>,
    pub(super) shards: ShardClient,
    pub(super) workload: Arc<Workload>,
}

impl Register {
    /// Whether tracks have ever been put, as far as this node knows. It sends no message.
    pub fn may_have_register(&self) -> bool {
        is_announced(&self.topology.host.directory().borrow())
    }

    /// Like [`Self::may_have_register`], but it also sees tracks that were just added through another node.
    async fn may_have_register_now(&self, deadline: Instant) -> bool {
        let until = part_of(deadline).min(Instant::now() + OPTIONAL_WAIT);
        self.may_have_register()
            || Box::pin(self.topology.host.read_directory(until)).await.is_err()
            || self.may_have_register()
    }

    /// Tells all nodes that the shards may have tracks. It must precede the first write of one.
    pub async fn announce_register(&self, deadline: Instant) -> Result<(), SettingError> {
        if !self.may_have_register() {
            let set = |_: &_| Ok::<_, SettingError>((vec![1], ()));
            Box::pin(directory_setting::change(&self.topology.host, SETTING, deadline, set)).await?;
        }
        Ok(())
    }

    /// Looks up tracks by their ids. Without names, it only finds out whether there is a register.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn look_up_ids(&self, ids: &[&str], deadline: Instant) -> Result<Lookup, ReadError> {
        self.look_up_as_of(ids, None, deadline).await
    }

    /// Does the same. With a day, it finds the tracks as they were at the end of that day's month, if it is over.
    pub(crate) async fn look_up_as_of(
        &self,
        ids: &[&str],
        day: Option<u32>,
        deadline: Instant,
    ) -> Result<Lookup, ReadError> {
        let mut lookup = Lookup::default();
        if !self.may_have_register_now(deadline).await {
            return Ok(lookup);
        }
        let before_month = day.map_or(0, |day| calendar::month(day).end() + 1);
        let reads = self.reads_of(ids).await.into_iter().map(|read| ReadRegister { before_month, ..read });
        let mut parts = self.read_all(reads.collect(), deadline);
        while let Some(part) = parts.try_next().await? {
            lookup.lacks_former |= part.lacks_former;
            lookup.has_register |= part.registered > 0;
            part.tracks.into_iter().for_each(|track| lookup.add(track));
        }
        let mut counts = self.read_all(self.on_all_shards(&ReadRegister::default()), deadline);
        while !lookup.has_register
            && let Some(part) = counts.try_next().await?
        {
            lookup.has_register = part.registered > 0;
        }
        Ok(lookup)
    }

    /// Looks up tracks by their ids, and by their ISRCs for the names that are no id.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn look_up_tracks(&self, names: &[&str], deadline: Instant) -> Result<Lookup, ReadError> {
        let mut lookup = self.look_up_ids(names, deadline).await?;
        let mut isrcs = BTreeSet::new();
        for names in names.chunks(NAMES_AT_ONCE).filter(|_| lookup.has_register) {
            checkpoint().await;
            isrcs.extend(names.iter().filter(|name| lookup.track(name).is_none()).filter_map(|name| value::isrc(name)));
        }
        // Every shard is asked for every ISRC, and has about its share of the tracks.
        let isrcs = Vec::from_iter(isrcs);
        for isrcs in isrcs.chunks(READ_MAX * self.topology.shards.count().min(SHARDS_AT_ONCE)) {
            let read = ReadRegister { isrcs: isrcs.join(" "), ..ReadRegister::default() };
            let mut parts = self.read_all(self.on_all_shards(&read), deadline);
            while let Some(part) = parts.try_next().await? {
                part.tracks.into_iter().for_each(|track| lookup.add_by_isrc(track));
            }
        }
        Ok(lookup)
    }

    /// The tracks with these ids that a caller who is bound to `owners` may read, for showing their titles and artists.
    /// The result is empty if the register does not answer soon.
    pub async fn titles(&self, ids: &[&str], owners: &[String], deadline: Instant) -> BTreeMap<String, Track> {
        if ids.is_empty() || !self.may_have_register() {
            return BTreeMap::new();
        }
        let wait = OPTIONAL_WAIT * (1 + ids.len() / READ_MAX) as u32;
        let lookup = self.look_up_ids(ids, part_of(deadline).min(Instant::now() + wait)).await.unwrap_or_default();
        let tracks = ids.iter().filter_map(|id| lookup.track(id));
        let tracks = tracks.filter(|track| register::is_visible(owners, track.borrowed()));
        tracks.map(|track| (track.id.clone(), track.clone())).collect()
    }

    /// The first `limit` tracks of an owner in the order of their ids. `eligible` is as in a [`TrackFilter`].
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn tracks_of(
        &self,
        owner: &str,
        eligible: Option<bool>,
        limit: usize,
        deadline: Instant,
    ) -> Result<Vec<Track>, ReadError> {
        let filter = TrackFilter { owners: vec![owner.to_owned()], eligible, ..TrackFilter::default() };
        let mut tracks = Vec::new();
        let mut next = Some(String::new());
        while let Some(after) = next.filter(|_| tracks.len() < limit) {
            if Instant::now() >= deadline {
                return Err(unavailable("the track register could not be read in time".into()));
            }
            let count = (limit - tracks.len()).min(8 * READ_MAX);
            let page = Box::pin(self.list_tracks(&filter, &after, count, deadline)).await?;
            tracks.extend(page.tracks);
            next = page.next;
        }
        Ok(tracks)
    }

    /// Up to `limit` tracks after the id `after`. The page ends early when half of the time is over.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn list_tracks(
        &self,
        filter: &TrackFilter,
        after: &str,
        limit: usize,
        deadline: Instant,
    ) -> Result<TrackPage, ReadError> {
        if !self.may_have_register_now(deadline).await {
            return Ok(TrackPage::default());
        }
        let mut page = TrackPage { next: Some(after.to_owned()), ..TrackPage::default() };
        let until = part_of(deadline);
        while let Some(after) = page.next.take() {
            // Ids spread evenly over the shards, so each is asked for little more than its share.
            let share = ((limit - page.tracks.len()) / self.topology.shards.count()).min(READ_MAX);
            let TrackFilter { owners, artist, eligible, search } = filter.clone();
            let limit_each = (share + share / 2 + NAMES_AT_ONCE).min(READ_MAX) as u32;
            let list = Some(ListTracks { after, limit: limit_each, owners, artist, eligible, search });
            let reads = self.on_all_shards(&ReadRegister { list, ..ReadRegister::default() });
            let parts: Vec<RegisterPart> = self.read_all(reads, deadline).try_collect().await?;
            page.registered = parts.iter().map(|part| part.registered).sum();
            page.next = parts.iter().filter_map(|part| part.until.clone()).min();
            let mut tracks: Vec<Track> = parts.into_iter().flat_map(|part| part.tracks).collect();
            tracks.retain(|track| page.next.as_ref().is_none_or(|until| track.id <= *until));
            tracks.sort_by(|one, other| one.id.cmp(&other.id));
            page.tracks.extend(tracks);
            if page.tracks.len() > limit {
                page.tracks.truncate(limit);
                page.next = page.tracks.last().map(|last| last.id.clone());
            }
            if page.tracks.len() >= limit || Instant::now() >= until {
                break;
            }
        }
        Ok(page)
    }

    /// Applies valid changes, and returns the result of each.
    ///
    /// # Errors
    /// See [`WriteError`]. Repeating all changes is safe.
    pub async fn change_tracks(
        &self,
        changes: Vec<TrackChange>,
        author: &str,
        deadline: Instant,
    ) -> Result<Vec<TrackResult>, WriteError> {
        // A takedown must work while memory or disk space is short.
        let shortage = self.topology.host.shortage();
        let is_allowed = |change: &TrackChange| shortage.is_none() || change.removes || change.eligible == Some(false);
        if changes.iter().any(|change| !change.removes) {
            if let Some(shortage) = shortage.filter(|_| !changes.iter().any(is_allowed)) {
                return Err(WriteError::Full { reason: shortage.to_string() });
            }
            let failed = |error: SettingError| WriteError::Unavailable { reason: error.to_string(), retry_after_ms: 0 };
            self.announce_register(deadline).await.map_err(failed)?;
        }
        let mut results = vec![TrackResult::Full; changes.len()];
        let mut shards: BTreeMap<ShardId, Vec<(usize, TrackChange)>> = BTreeMap::new();
        for (position, change) in changes.into_iter().enumerate().filter(|(_, change)| is_allowed(change)) {
            shards.entry(self.shard_of_track(&change.id)).or_default().push((position, change));
        }
        let writes = shards.into_iter().map(|(shard, changes)| self.change_tracks_of(shard, changes, author, deadline));
        let written: Vec<_> = ShardClient::fan_out(writes, SHARDS_AT_ONCE, |write| write).collect().await;
        let error = written.iter().find_map(|(_, error)| error.clone());
        let is_untouched = |(done, error): &(Vec<_>, _)| done.is_empty() && !matches!(error, Some(WriteError::Unknown));
        match error {
            Some(error) if written.iter().all(is_untouched) => return Err(error),
            Some(_) => return Err(WriteError::Unknown),
            None => written.into_iter().flat_map(|(done, _)| done).for_each(|(at, result)| results[at] = result),
        }
        Ok(results)
    }

    /// Writes the changes of one shard in their order, until one command fails.
    async fn change_tracks_of(
        &self,
        shard: ShardId,
        changes: Vec<(usize, TrackChange)>,
        author: &str,
        deadline: Instant,
    ) -> (Vec<(usize, TrackResult)>, Option<WriteError>) {
        let tracks_max = register::shard_tracks_max(self.topology.shards.count());
        let mut done = Vec::new();
        let mut rest = changes.into_iter();
        while rest.len() > 0 {
            checkpoint().await;
            let count = if work::is_yielding() { YIELDING_COMMAND_CHANGES } else { COMMAND_CHANGES };
            let (positions, changes): (Vec<usize>, _) = rest.by_ref().take(count).unzip();
            let author = Some(author.to_owned());
            let now_ms = self.topology.clock.agreed_ms();
            let month = *calendar::month((now_ms / DAY_MS) as u32).start();
            let command = Kind::Register(RegisterChange { changes, tracks_max, author, now_ms, month });
            // The command is idempotent, and a write with an id is retried while its result is unknown.
            match self.shards.write(shard, command, "tracks", deadline).await {
                Ok(reply) => done.extend(positions.into_iter().zip(reply.track_results())),
                Err(error) => return (done, Some(error)),
            }
        }
        (done, None)
    }

    pub(super) fn shard_of_track(&self, id: &str) -> ShardId {
        self.topology.host.shard_of(track_key(id))
    }

    /// The reads that find the tracks with these ids.
    pub(super) async fn reads_of(&self, ids: &[&str]) -> Vec<ReadRegister> {
        let mut shards: BTreeMap<ShardId, Vec<&str>> = BTreeMap::new();
        for ids in ids.chunks(NAMES_AT_ONCE) {
            checkpoint().await;
            ids.iter().for_each(|id| shards.entry(self.shard_of_track(id)).or_default().push(id));
        }
        let read = |shard: ShardId, ids: &[&str]| {
            let ids = ids.iter().map(|id| (*id).to_owned()).collect();
            ReadRegister { shard: shard.0, ids, ..ReadRegister::default() }
        };
        shards.iter().flat_map(|(shard, ids)| ids.chunks(READ_MAX).map(|ids| read(*shard, ids))).collect()
    }

    fn on_all_shards(&self, read: &ReadRegister) -> Vec<ReadRegister> {
        (0..self.topology.shards.count() as u32).map(|shard| ReadRegister { shard, ..read.clone() }).collect()
    }

    fn read_all(
        &self,
        reads: Vec<ReadRegister>,
        deadline: Instant,
    ) -> stream::BoxStream<'_, Result<RegisterPart, ReadError>> {
        ShardClient::fan_out(reads, SHARDS_AT_ONCE, move |read| self.read_register(read, deadline)).boxed()
    }

    pub(super) async fn read_register(
        &self,
        query: ReadRegister,
        deadline: Instant,
    ) -> Result<RegisterPart, ReadError> {
        let read = Read::Register(query.clone());
        let here = Box::pin(self.register_here(&query));
        self.shards.read_part(query.shard, read, here, |response| response.register, deadline).await
    }

    /// Answers a read from the local replica. It is `None` if the node has no replica.
    pub(super) async fn register_here(&self, query: &ReadRegister) -> Option<RegisterPart> {
        let shard = self.topology.shards.get(ShardId(query.shard))?;
        let mut part = {
            let book = shard.book();
            let changed = query.changed_since.and_then(|stamp| book.rights_changed_since(stamp));
            let tracks_max = register::shard_tracks_max(self.topology.shards.count());
            RegisterPart {
                registered: book.registered_tracks() as u64,
                lacks_former: query.before_month > 0 && book.lacks_tracks_before(query.before_month, tracks_max),
                stamp: book.rights_stamp(),
                knows_changes: changed.is_some(),
                changed: changed.unwrap_or_default(),
                ..RegisterPart::default()
            }
        };
        for ids in query.ids.chunks(NAMES_AT_ONCE) {
            checkpoint().await;
            let book = shard.book();
            part.tracks.extend(ids.iter().filter_map(|id| match query.before_month {
                0 => book.track(id).map(|track| track.to_track()),
                month => book.track_before(id, month),
            }));
        }
        for isrcs in Vec::from_iter(query.isrcs.split_terminator(' ')).chunks(NAMES_AT_ONCE) {
            checkpoint().await;
            let book = shard.book();
            let tracks = isrcs.iter().flat_map(|isrc| book.tracks_with_isrc(isrc).take(ISRC_TRACKS_MAX));
            part.tracks.extend(tracks.map(|track| track.to_track()));
        }
        if let Some(ListTracks { after, limit, owners, artist, eligible, search }) = query.list.clone() {
            let filter = TrackFilter { owners, artist, eligible, search };
            let matches = filter.matcher();
            let limit = limit as usize;
            let owners: Vec<String> = filter.owners.iter().map(|owner| owners::normal(owner).into_owned()).collect();
            let pages: Vec<_> = {
                let book = shard.book();
                let of_owners =
                    (!owners.is_empty()).then(|| book.register_pages_of(&owners, &after, PART_PAGES)).flatten();
                of_owners.unwrap_or_else(|| book.register_pages_from(&after).take(PART_PAGES).collect())
            };
            for (position, page) in pages.iter().enumerate() {
                checkpoint().await;
                let found = page.tracks().filter(|track| *track.id > *after && matches(*track));
                part.tracks.extend(found.map(|track| track.to_track()));
                if part.tracks.len() >= limit || position + 1 == PART_PAGES {
                    part.until = page.tracks().last().map(|last| last.id.to_owned());
                    break;
                }
            }
        }
        self.topology.host.has_replica(shard.id).then_some(part)
    }
}
