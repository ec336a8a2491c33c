//! The index from tracks to campaigns. It may be stale: cells check everything again.
//!
//! Local replicas feed it as they apply their log. For other shards it follows a replica on another node
//! ([`super::follow`]). The score path reads it without locks.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};

use andante_actor::{
    cell::{Cell, CellSettings, LocalShard},
    shard::CellObserver,
};
use andante_campaign::key_hash::KeyState;
use andante_cluster::{ShardId, directory::MAX_SHARDS, env::queue_capacity};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};

use super::{
    listing,
    shards::{SET_WORDS, ShardSet},
    track_filter::TrackFilter,
};
use crate::peer::v1::{ListedCampaign, WatchCatalogResponse};

/// The campaigns of one track, in the order of their keys.
#[derive(Clone)]
pub enum TrackEntries {
    /// Most tracks have one campaign, which needs no list.
    One(Entry),
    Several(Arc<[Entry]>),
}

impl AsRef<[Entry]> for TrackEntries {
    fn as_ref(&self) -> &[Entry] {
        match self {
            Self::One(entry) => std::slice::from_ref(entry),
            Self::Several(entries) => entries,
        }
    }
}

/// The number of locks for changes of the index. Several shards may be restored at the same time.
const PARTS: usize = 64;
/// Changes that wait for a slow follower. With more it must start again with a snapshot.
const CHANGES_WAITING: usize = 256;
/// Campaigns in one part of a snapshot: about a megabyte if each has the maximum number of tracks.
const PART_CAMPAIGNS: usize = 256;

/// A campaign in the index.
#[derive(Clone)]
pub struct Entry {
    /// Its cell on this node.
    pub cell: Arc<Cell>,
}

impl AsRef<Cell> for Entry {
    #[inline]
    fn as_ref(&self) -> &Cell {
        &self.cell
    }
}

impl Entry {
    /// The campaign's key.
    pub fn key(&self) -> u64 {
        self.cell.key
    }

    /// Its shard.
    pub fn shard(&self) -> ShardId {
        self.cell.shard.id
    }

    /// Its name.
    pub fn name(&self) -> String {
        self.cell.view().settings.name.to_string()
    }
}

/// The index.
pub struct Catalog {
    by_track: papaya::HashMap<u64, TrackEntries, KeyState>,
    /// The keys of `by_track`.
    listed: TrackFilter,
    /// Each lock guards the changes of some tracks. It is taken after a shard's own lock.
    changing: [Mutex<()>; PARTS],
    shards: Box<[PerShard]>,
    /// Shards whose campaigns may be missing.
    stale: [AtomicU64; SET_WORDS],
    campaigns: AtomicUsize,
}

#[derive(Default)]
struct PerShard {
    list: Mutex<List>,
    /// The command being applied changed campaigns or stamps; watchers get the changes when it is done.
    changed: AtomicBool,
    /// The list is current up to this index of the shard's log.
    index: AtomicU64,
    /// The last known index of the shard's log.
    last_index: AtomicU64,
    /// Notified when the local replica can't be followed any more.
    gone: Notify,
    /// A local replica has listed campaigns, and no snapshot has replaced all of them since. They take precedence, so
    /// the list may lack changes that a remote replica has sent.
    has_local_versions: AtomicBool,
    /// The local replica is in sync: others may follow it.
    local_in_sync: AtomicBool,
}

#[derive(Default)]
struct List {
    campaigns: HashMap<u64, Listed, KeyState>,
    watchers: Vec<mpsc::Sender<WatchCatalogResponse>>,
    change: WatchCatalogResponse,
    /// It grows with each change of the local replica's campaigns or stamps.
    version: u64,
}

impl List {
    fn has_local(&self) -> bool {
        self.campaigns.values().any(|listed| listed.is_local)
    }
}

#[derive(Clone)]
struct Listed {
    entry: Entry,
    /// Whether a local replica updates the cell. Otherwise a replica on another node does.
    is_local: bool,
    /// The settings whose tracks are in the index.
    settings: Arc<CellSettings>,
}

/// The parts of a snapshot; each is made when it is sent.
pub(crate) type Parts = Box<dyn Iterator<Item = WatchCatalogResponse> + Send>;

/// The campaigns of a shard, and all later changes.
pub struct Watched {
    pub(crate) snapshot: Parts,
    pub changes: mpsc::Receiver<WatchCatalogResponse>,
}

impl Default for Catalog {
    fn default() -> Self {
        Self {
            by_track: papaya::HashMap::default(),
            listed: TrackFilter::default(),
            changing: [const { Mutex::new(()) }; PARTS],
            shards: (0..MAX_SHARDS).map(|_| PerShard::default()).collect(),
            stale: Default::default(),
            campaigns: AtomicUsize::new(0),
        }
    }
}

impl Catalog {
    /// Pins the index for one request.
    pub fn pin(&self) -> CatalogRef<'_> {
        CatalogRef { by_track: self.by_track.pin(), listed: &self.listed }
    }

    /// Campaigns listed.
    pub fn campaigns(&self) -> usize {
        self.campaigns.load(Ordering::Relaxed)
    }

    /// Tracks listed.
    pub fn tracks(&self) -> usize {
        self.by_track.len()
    }

    /// How many log entries it is behind a shard that it follows on another node; `None` if it is stale.
    pub(crate) fn lag_entries(&self, shard: ShardId) -> Option<u64> {
        let per_shard = &self.shards[shard.0 as usize];
        let lag = || {
            let last = per_shard.last_index.load(Ordering::Relaxed);
            last.saturating_sub(per_shard.index.load(Ordering::Relaxed))
        };
        self.is_in_sync(shard).then(lag)
    }

    /// The shards that are not in sync: their campaigns may be missing.
    pub(crate) fn stale_shards(&self) -> ShardSet {
        ShardSet::from_words(std::array::from_fn(|word| self.stale[word].load(Ordering::Acquire)))
    }

    /// Whether it lists all campaigns of a shard.
    pub(crate) fn is_in_sync(&self, shard: ShardId) -> bool {
        self.stale[shard.0 as usize / 64].load(Ordering::Acquire) & (1 << (shard.0 % 64)) == 0
    }

    /// The local replica is in sync: others may follow it, and the campaigns listed by a remote replica are dropped.
    pub(crate) fn set_local_in_sync(&self, shard: ShardId) {
        self.remove_remote(shard, |_| false);
        self.shards[shard.0 as usize].local_in_sync.store(true, Ordering::Release);
        self.set_in_sync(shard);
    }

    /// Whether the local replica may be followed.
    pub(crate) fn is_local_in_sync(&self, shard: ShardId) -> bool {
        self.is_in_sync(shard) && self.shards[shard.0 as usize].local_in_sync.load(Ordering::Acquire)
    }

    /// Records that the catalog lists all campaigns of this shard.
    pub(crate) fn set_in_sync(&self, shard: ShardId) {
        self.stale[shard.0 as usize / 64].fetch_and(!(1 << (shard.0 % 64)), Ordering::AcqRel);
    }

    /// Campaigns of a shard may be missing from now on.
    pub(crate) fn set_stale(&self, shard: ShardId) {
        self.stale[shard.0 as usize / 64].fetch_or(1 << (shard.0 % 64), Ordering::AcqRel);
    }

    /// The local replica can't be followed any more.
    pub(crate) fn set_gone(&self, shard: ShardId) {
        let per_shard = &self.shards[shard.0 as usize];
        per_shard.local_in_sync.store(false, Ordering::Release);
        per_shard.list.lock().watchers.clear();
        per_shard.gone.notify_one();
    }

    /// Whether a local replica lists campaigns of a shard.
    pub(crate) fn lists_local(&self, shard: ShardId) -> bool {
        self.shards[shard.0 as usize].list.lock().has_local()
    }

    /// Whether a local replica has left campaigns behind that only a new snapshot can bring up to date.
    pub(crate) fn needs_snapshot(&self, shard: ShardId) -> bool {
        self.followed_index(shard).is_none() && !self.lists_local(shard)
    }

    /// Resolves when the local replica can't be followed any more.
    pub(crate) async fn gone(&self, shard: ShardId) {
        let per_shard = &self.shards[shard.0 as usize];
        while per_shard.local_in_sync.load(Ordering::Acquire) {
            per_shard.gone.notified().await;
        }
    }

    /// All campaigns of the local replica, and all later changes. The changes end if the follower is too slow or the
    /// replica's state is replaced as a whole.
    pub fn watch(&self, shard: ShardId) -> Watched {
        let per_shard = &self.shards[shard.0 as usize];
        let mut list = per_shard.list.lock();
        // The list is at least as new as this index.
        let index = per_shard.index.load(Ordering::Acquire);
        let version = list.version;
        let local = list.campaigns.values().filter(|listed| listed.is_local);
        let mut local = local.cloned().collect::<Vec<_>>().into_iter();
        let empty = move || WatchCatalogResponse { index, version, snapshot: true, ..Default::default() };
        let parts = std::iter::from_fn(move || {
            let part = local.by_ref().take(PART_CAMPAIGNS);
            let listed: Vec<_> = part.map(|listed| listing::listed(&listed.entry.cell, &listed.settings)).collect();
            (!listed.is_empty()).then(|| WatchCatalogResponse { listed, ..empty() })
        });
        let snapshot = Box::new(parts.chain([WatchCatalogResponse { complete: true, ..empty() }]));
        let (changes, waiting) = mpsc::channel(queue_capacity(CHANGES_WAITING));
        list.watchers.push(changes);
        Watched { snapshot, changes: waiting }
    }

    /// The version of the latest change that the watchers of a local replica were sent.
    pub(crate) fn version(&self, shard: ShardId) -> u64 {
        self.shards[shard.0 as usize].list.lock().version
    }

    /// The settings of a shard's campaigns, in no particular order.
    pub fn settings(&self, shard: ShardId) -> Vec<Arc<CellSettings>> {
        self.shards[shard.0 as usize].list.lock().campaigns.values().map(|listed| listed.settings.clone()).collect()
    }

    /// A campaign's cell on this node.
    pub fn cell(&self, shard: ShardId, campaign: u64) -> Option<Arc<Cell>> {
        let list = self.shards[shard.0 as usize].list.lock();
        list.campaigns.get(&campaign).map(|listed| listed.entry.cell.clone())
    }

    /// Replaces a shard's campaigns by the snapshot of a remote replica. Those listed by a local replica stay.
    pub(crate) async fn replace_remote(&self, local: &Arc<LocalShard>, snapshot: Vec<ListedCampaign>) {
        let replaces_all = !self.lists_local(local.id);
        let keys: HashMap<u64, (), KeyState> = snapshot.iter().map(|campaign| (campaign.key, ())).collect();
        for campaign in snapshot {
            self.put_remote(&mut self.shards[local.id.0 as usize].list.lock(), local, campaign);
            // A large shard takes seconds, so scores and heartbeats must get to run in between.
            tokio::task::coop::consume_budget().await;
        }
        self.remove_remote(local.id, |key| keys.contains_key(&key));
        let per_shard = &self.shards[local.id.0 as usize];
        let list = per_shard.list.lock();
        if replaces_all && !list.has_local() {
            per_shard.has_local_versions.store(false, Ordering::Release);
        }
    }

    /// Applies a change from a remote replica.
    pub(crate) fn change_remote(&self, local: &Arc<LocalShard>, change: WatchCatalogResponse) {
        if change.listed.is_empty() && change.removed.is_empty() {
            return;
        }
        let mut list = self.shards[local.id.0 as usize].list.lock();
        for campaign in change.listed {
            self.put_remote(&mut list, local, campaign);
        }
        for key in change.removed {
            if list.campaigns.get(&key).is_some_and(|listed| !listed.is_local) {
                self.take_out(&mut list, key);
            }
        }
    }

    /// Sets its position in the log of a shard that it follows on another node, and the log's last index.
    pub(crate) fn set_index(&self, shard: ShardId, index: u64, last_index: u64) {
        let per_shard = &self.shards[shard.0 as usize];
        per_shard.index.store(index, Ordering::Release);
        per_shard.last_index.store(last_index.max(index), Ordering::Relaxed);
    }

    /// Its position in the log of a shard that it follows on another node.
    pub(crate) fn index(&self, shard: ShardId) -> u64 {
        self.shards[shard.0 as usize].index.load(Ordering::Acquire)
    }

    /// The log index up to which a remote replica has updated all cells of a shard. It is `None` while some cells may
    /// still have the settings that a local replica gave them.
    pub(crate) fn followed_index(&self, shard: ShardId) -> Option<u64> {
        let has_local_versions = self.shards[shard.0 as usize].has_local_versions.load(Ordering::Acquire);
        (!has_local_versions).then(|| self.index(shard))
    }

    fn put_remote(&self, list: &mut List, local: &Arc<LocalShard>, campaign: ListedCampaign) {
        let key = campaign.key;
        let incarnation = campaign.incarnation;
        let exhausted = campaign.exhausted;
        let view = listing::view(campaign);
        let cell = match list.campaigns.get(&key) {
            Some(Listed { is_local: true, .. }) => return,
            Some(Listed { entry: Entry { cell }, .. }) if cell.incarnation == incarnation => {
                cell.set_settings(view.settings);
                cell.clone()
            }
            _ => Arc::new(Cell::listed(local.clone(), (key, incarnation), view)),
        };
        cell.funds().set_exhausted(exhausted);
        self.put(list, Entry { cell }, false);
    }

    /// Removes the campaigns that a remote replica listed, except those that `keep` accepts.
    fn remove_remote(&self, shard: ShardId, keep: impl Fn(u64) -> bool) {
        let mut list = self.shards[shard.0 as usize].list.lock();
        let remote = list.campaigns.iter().filter(|(key, listed)| !listed.is_local && !keep(**key));
        let gone: Vec<u64> = remote.map(|(key, _)| *key).collect();
        gone.into_iter().for_each(|key| self.take_out(&mut list, key));
    }

    fn put(&self, list: &mut List, entry: Entry, is_local: bool) {
        let settings = entry.cell.view().settings.clone();
        let listed = Listed { entry: entry.clone(), is_local, settings: settings.clone() };
        let before = list.campaigns.insert(entry.key(), listed);
        let tracks = &settings.tracks;
        let mut kept: &[u64] = &[];
        if let Some(before) = &before {
            for track in before.settings.tracks.iter().filter(|track| tracks.binary_search(track).is_err()) {
                self.unlist(*track, &entry);
            }
            if Arc::ptr_eq(&before.entry.cell, &entry.cell) {
                kept = &before.settings.tracks;
            }
        } else {
            self.campaigns.fetch_add(1, Ordering::Relaxed);
        }
        for track in tracks.iter().filter(|track| kept.binary_search(track).is_err()) {
            self.list(*track, &entry);
        }
    }

    fn take_out(&self, list: &mut List, key: u64) {
        if let Some(before) = list.campaigns.remove(&key) {
            before.settings.tracks.iter().for_each(|track| self.unlist(*track, &before.entry));
            self.campaigns.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Locks the list of this track's campaigns against other changes.
    fn changing(&self, track: u64) -> MutexGuard<'_, ()> {
        self.changing[track as usize % PARTS].lock()
    }

    fn list(&self, track: u64, entry: &Entry) {
        let _changing = self.changing(track);
        let map = self.by_track.pin();
        let Err(taken) = map.try_insert(track, TrackEntries::One(entry.clone())) else {
            return self.listed.add(track);
        };
        let others = taken.current.as_ref();
        // Of equal offers the lower key wins, whatever the order of arrival was.
        let (before, after) = match others.binary_search_by_key(&entry.key(), Entry::key) {
            Ok(at) => (&others[..at], &others[at + 1..]),
            Err(at) => others.split_at(at),
        };
        map.insert(track, TrackEntries::Several(before.iter().chain([entry]).chain(after).cloned().collect()));
    }

    fn unlist(&self, track: u64, entry: &Entry) {
        let _changing = self.changing(track);
        let map = self.by_track.pin();
        let Some(entries) = map.get(&track) else { return };
        let entries: Vec<_> = entries.as_ref().iter().filter(|other| other.key() != entry.key()).cloned().collect();
        if entries.is_empty() {
            map.remove(&track);
            self.listed.remove(track);
        } else {
            map.insert(track, TrackEntries::Several(entries.into()));
        }
    }
}

/// The index, pinned.
pub struct CatalogRef<'a> {
    by_track: papaya::HashMapRef<'a, u64, TrackEntries, KeyState, papaya::LocalGuard<'a>>,
    listed: &'a TrackFilter,
}

impl CatalogRef<'_> {
    /// The campaigns that promote this track; `None`: none.
    pub fn entries(&self, track: u64) -> Option<&TrackEntries> {
        self.by_track.get(&track)
    }

    /// The same for each candidate of a request.
    pub(crate) fn entries_of_each(&self, tracks: &[u64]) -> Vec<Option<&TrackEntries>> {
        // The filter is quick only in a loop of its own.
        let may_be_listed: Vec<bool> = tracks.iter().map(|track| self.listed.may_contain(*track)).collect();
        tracks.iter().zip(may_be_listed).map(|(track, may_be)| may_be.then(|| self.entries(*track))?).collect()
    }
}

impl CellObserver for Catalog {
    fn published(&self, cell: &Arc<Cell>) {
        let per_shard = &self.shards[cell.shard.id.0 as usize];
        let mut list = per_shard.list.lock();
        if let Some(Listed { entry: Entry { cell: before }, is_local: false, .. }) = list.campaigns.get(&cell.key)
            && before.incarnation == cell.incarnation
            && !Arc::ptr_eq(before, cell)
        {
            before.tokens().hand_over_to(cell);
        }
        per_shard.has_local_versions.store(true, Ordering::Release);
        self.put(&mut list, Entry { cell: cell.clone() }, true);
        if !list.watchers.is_empty() {
            let listed = listing::listed(cell, &cell.view().settings);
            list.change.removed.retain(|key| *key != cell.key);
            list.change.listed.push(listed);
        }
        per_shard.changed.store(true, Ordering::Release);
    }

    fn removed(&self, cell: &Arc<Cell>) {
        let per_shard = &self.shards[cell.shard.id.0 as usize];
        let mut list = per_shard.list.lock();
        let listed = list.campaigns.get(&cell.key);
        if !listed.is_some_and(|listed| listed.is_local && Arc::ptr_eq(&listed.entry.cell, cell)) {
            return;
        }
        self.take_out(&mut list, cell.key);
        if !list.watchers.is_empty() {
            list.change.listed.retain(|listed| listed.key != cell.key);
            list.change.removed.push(cell.key);
        }
        per_shard.changed.store(true, Ordering::Release);
    }

    fn stamped(&self, shard: ShardId) {
        self.shards[shard.0 as usize].changed.store(true, Ordering::Release);
    }

    fn applied(&self, shard: ShardId, index: u64) {
        let per_shard = &self.shards[shard.0 as usize];
        per_shard.index.store(index, Ordering::Release);
        if !per_shard.changed.swap(false, Ordering::AcqRel) {
            return;
        }
        let mut list = per_shard.list.lock();
        list.version += 1;
        let change = WatchCatalogResponse { index, version: list.version, ..std::mem::take(&mut list.change) };
        list.watchers.retain(|watcher| watcher.try_send(change.clone()).is_ok());
    }

    /// Its campaigns stay listed, as remote ones, until the snapshot of another replica replaces them.
    fn leaving(&self, shard: ShardId) {
        let per_shard = &self.shards[shard.0 as usize];
        per_shard.list.lock().campaigns.values_mut().for_each(|listed| listed.is_local = false);
        self.set_gone(shard);
    }

    fn restored(&self, shard: ShardId) {
        let per_shard = &self.shards[shard.0 as usize];
        let mut list = per_shard.list.lock();
        list.watchers.clear();
        list.version += 1;
        list.change = WatchCatalogResponse::default();
        per_shard.changed.store(false, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use andante_cluster::Machine as _;
    use prost::Message as _;

    use super::*;
    use andante_actor::{
        cell::track_key,
        shard::{BookMachine, Shard},
    };
    use andante_campaign::proto::{self, Kind, command::Kind as Command};

    const SHARD: ShardId = ShardId(7);

    fn listed(key: u64, tracks: &[u64]) -> ListedCampaign {
        ListedCampaign { key, name: format!("c{key}"), tracks: tracks.to_vec(), ..Default::default() }
    }

    fn local(shard: ShardId) -> Arc<LocalShard> {
        LocalShard::new(shard, 100)
    }

    fn names(catalog: &Catalog, track: u64) -> Vec<String> {
        let catalog = catalog.pin();
        let entries = catalog.entries_of_each(&[track])[0];
        entries.map_or(Vec::new(), |entries| entries.as_ref().iter().map(Entry::name).collect())
    }

    #[tokio::test]
    async fn a_snapshot_of_a_shard_replaces_its_campaigns() {
        let catalog = Catalog::default();
        catalog.replace_remote(&local(SHARD), vec![listed(2, &[10, 11]), listed(1, &[10])]).await;
        catalog.replace_remote(&local(ShardId(8)), vec![listed(3, &[10])]).await;
        assert_eq!(names(&catalog, 10), ["c1", "c2", "c3"]);
        catalog.replace_remote(&local(SHARD), vec![listed(2, &[12])]).await;
        assert_eq!((names(&catalog, 10), names(&catalog, 11)), (vec!["c3".into()], vec![]));
        assert_eq!(names(&catalog, 12), ["c2"]);
        assert_eq!((catalog.campaigns(), catalog.tracks()), (2, 2));
    }

    #[tokio::test]
    async fn changes_add_move_and_remove() {
        let catalog = Catalog::default();
        catalog.replace_remote(&local(SHARD), vec![listed(1, &[10])]).await;
        let change = WatchCatalogResponse {
            listed: vec![listed(1, &[11]), listed(2, &[10, 11])],
            removed: vec![9],
            ..Default::default()
        };
        catalog.change_remote(&local(SHARD), change);
        assert_eq!((names(&catalog, 10), names(&catalog, 11)), (vec!["c2".into()], vec!["c1".into(), "c2".into()]));
        catalog.change_remote(&local(SHARD), WatchCatalogResponse { removed: vec![1, 2], ..Default::default() });
        assert_eq!((catalog.campaigns(), catalog.tracks()), (0, 0));
    }

    #[test]
    fn it_names_the_shards_that_are_stale() {
        let catalog = Catalog::default();
        catalog.set_stale(SHARD);
        catalog.set_stale(ShardId(255));
        assert_eq!(catalog.lag_entries(SHARD), None);
        catalog.set_in_sync(SHARD);
        catalog.set_index(SHARD, 5, 9);
        assert_eq!(catalog.stale_shards().iter().collect::<Vec<_>>(), [ShardId(255)]);
        assert_eq!(catalog.lag_entries(SHARD), Some(4));
    }

    /// Returns a local replica's machine with the campaign "c", which promotes "track".
    fn replica(catalog: &Arc<Catalog>) -> BookMachine {
        let shard = Shard::new(SHARD, 100, catalog.clone());
        let mut machine = BookMachine::new(shard, None);
        let spec = proto::Spec {
            name: "c".into(),
            owner: "label".into(),
            tracks: vec!["track".into()],
            end_ms: 1 << 40,
            budget_micros: 1_000_000,
            price_micros: 1_000,
            billable: Kind::Stream.into(),
            min_stream_ms: 30_000,
            hold_ms: 60_000,
            boost_cap: 1.0,
            expected_billable_share: 1.0,
            ..Default::default()
        };
        let create = proto::Create { request_id: "create".into(), spec: Some(spec), now_ms: 0 };
        let command = proto::Command { kind: Some(Command::Create(create)) };
        machine.apply(1, &command.encode_to_vec().into());
        machine
    }

    #[test]
    fn campaigns_of_a_removed_replica_stay_listed() {
        let catalog = Arc::new(Catalog::default());
        let mut machine = replica(&catalog);
        let is_listed = || names(&catalog, track_key("track")) == ["c"];
        catalog.set_local_in_sync(SHARD);
        assert!(is_listed() && catalog.is_local_in_sync(SHARD));

        machine.restore(&mut std::iter::empty()).expect("nothing can be wrong with nothing");
        assert!(is_listed() && catalog.is_in_sync(SHARD) && !catalog.is_local_in_sync(SHARD));
        assert!(!catalog.lists_local(SHARD));
    }

    #[tokio::test]
    async fn the_cells_of_a_stopped_replica_do_not_count_as_current_until_a_snapshot_replaces_them() {
        let catalog = Arc::new(Catalog::default());
        let mut machine = replica(&catalog);
        let key = catalog.pin().entries(track_key("track")).expect("the track is listed").as_ref()[0].key();
        let state = || (names(&catalog, 10).len(), catalog.followed_index(SHARD), catalog.needs_snapshot(SHARD));

        catalog.replace_remote(&local(SHARD), vec![listed(key, &[10])]).await;
        catalog.set_index(SHARD, 9, 9);
        assert_eq!(state(), (0, None, false), "the replica's version hides the edit");

        machine.restore(&mut std::iter::empty()).expect("nothing can be wrong with nothing");
        catalog.set_index(SHARD, 10, 10);
        assert_eq!(state(), (0, None, true), "its version is still listed after the removal");

        catalog.replace_remote(&local(SHARD), vec![listed(key, &[10])]).await;
        assert_eq!(state(), (1, Some(10), false));
    }
}
