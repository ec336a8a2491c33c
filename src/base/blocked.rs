//! Three kinds of block: a track for all campaigns, a track for one owner's campaigns, and a suspended owner. The
//! directory holds them, and every node keeps their hashes for the score path.
//!
//! The *pause* stops all owners at once. A cluster starts with it if it may lack writes, after a restore or a recovery. It
//! changes no campaign, so lifting it resumes none that somebody had paused. It goes on for an owner that has booked more
//! than its credit.
//!
//! Each setting `blocked_tracks/N` is an encoded `ListBlockedTracksResponse`. The three kinds of blocks have separate
//! settings, so that owners cannot use up the operator's room.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use andante_api::v1::{BlockedTrack, ListBlockedTracksResponse as Part};
use andante_campaign::{key_hash::KeyState, token::track_key};
use andante_cluster::{
    directory::{Directory, MAX_SETTING_BYTES},
    host::{Host, SettingError},
};
use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{task::AbortHandle, time::Instant};

use crate::{directory_setting, owners, records::Pause};

/// The number of settings over which the tracks are spread. Together they hold about 30,000 tracks with short reasons,
/// and their list fits into one gRPC message.
const PARTS: u64 = 48;
/// The number of further settings for the blocks of owners. They hold about 10,000 blocks.
const OWNER_PARTS: u64 = 12;
/// The setting that has the suspensions from before feature level 6.
const SUSPENSIONS_PART: u64 = PARTS + OWNER_PARTS;
/// The number of further settings for later suspensions. They hold about 18,000 with short reasons.
const LATER_SUSPENSIONS_PARTS: u64 = 20;
const LAST_PART: u64 = SUSPENSIONS_PART + LATER_SUSPENSIONS_PARTS;
/// The start of the names of all those settings.
pub(crate) const SETTING_PREFIX: &str = "blocked_tracks/";
/// The setting with the [`Pause`]. Afterwards it is empty, so that its revision only grows.
pub const PAUSE_SETTING: &str = "pause";
/// The track id of a block that suspends its owner.
pub const SUSPENSION: &str = "";
/// The longest reason, in bytes.
pub const REASON_BYTES_MAX: usize = 200;

/// The hashes of the blocked tracks.
pub type TrackSet = HashSet<u64, KeyState>;

/// The blocks of single owners, and the pause of all owners.
#[derive(Debug, Default)]
pub struct OwnerBlocks {
    /// Whether the cluster is paused.
    is_paused: bool,
    /// The owners that stay paused after the cluster has been resumed.
    paused: HashSet<String>,
    suspended: HashSet<String>,
    /// The owners that have blocked each track, by its hash.
    by_track: HashMap<u64, Vec<String>, KeyState>,
}

impl OwnerBlocks {
    /// Whether the campaigns of this owner may not promote the track with this hash.
    pub fn stops(&self, owner: &str, track: u64) -> bool {
        self.pauses(owner) || self.excludes(owner, track)
    }

    /// Whether the pause after a restore or a recovery still applies to this owner.
    pub fn pauses(&self, owner: &str) -> bool {
        self.is_paused || !self.paused.is_empty() && self.paused.contains(&*owners::normal(owner))
    }

    /// Like [`OwnerBlocks::stops`], but without the pause.
    pub fn excludes(&self, owner: &str, track: u64) -> bool {
        let owner = owners::normal(owner);
        self.suspended.contains(&*owner)
            || self.by_track.get(&track).is_some_and(|all| all.iter().any(|one| *one == *owner))
    }

    /// Whether this owner is suspended.
    pub fn is_suspended(&self, owner: &str) -> bool {
        self.suspended.contains(&*owners::normal(owner))
    }

    /// Whether the track with this hash is blocked for this one owner.
    pub fn has_blocked(&self, owner: &str, track: u64) -> bool {
        self.by_track.get(&track).is_some_and(|all| all.iter().any(|one| *one == *owners::normal(owner)))
    }

    /// Whether this track may be stopped for some owner. If not, scoring need not look up a campaign's owner.
    #[inline]
    pub fn concern(&self, track: u64) -> bool {
        self.is_paused || !self.paused.is_empty() || !self.suspended.is_empty() || self.by_track.contains_key(&track)
    }
}

/// Who is paused after a restore or a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Paused {
    /// The operator has not resumed the cluster yet.
    Cluster,
    /// This owner had booked more than its credit when the cluster was resumed.
    Owner,
}

impl Paused {
    /// Why a campaign promotes nothing, as a part of a sentence.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Cluster => "the whole cluster is paused after a restore or a recovery",
            Self::Owner => {
                "the owner stays paused after a restore or a recovery, because it has booked more than its credit"
            }
        }
    }
}

/// Why a block was not changed.
#[derive(Debug, thiserror::Error)]
pub enum BlockError {
    #[error(
        "the list is full. It holds about 30,000 blocked tracks, 10,000 blocks of owners and 15,000 suspensions. Lift \
         those that no campaign needs"
    )]
    /// The list has reached its limit. Remove a block first.
    Full,
    /// There is no such block, so nothing changed.
    #[error("the track is not blocked")]
    NotBlocked,
    /// A label has tried to change a block of the operator, so nothing changed.
    #[error("the operator has blocked this track, so only the operator can change or lift the block")]
    Locked,
    /// The directory did not confirm the write.
    #[error(transparent)]
    Setting(#[from] SettingError),
}

#[derive(Default)]
struct Known {
    tracks: ArcSwap<TrackSet>,
    /// `None` if no owner has a block and the cluster is not paused.
    of_owners: ArcSwapOption<OwnerBlocks>,
    /// The sum of the revisions of the settings that `tracks` reflects. It grows with every change.
    revisions: Mutex<u64>,
}

/// The blocked tracks, as one node knows them.
pub struct Blocked {
    host: Arc<Host>,
    known: Arc<Known>,
    follower: AbortHandle,
}

impl Drop for Blocked {
    fn drop(&mut self) {
        self.follower.abort();
    }
}

impl Blocked {
    /// Reads the blocked tracks and follows the directory from now on.
    pub fn start(host: Arc<Host>) -> Self {
        let mut directory = host.directory();
        let known = Arc::new(Known::default());
        known.refresh(&directory.borrow_and_update());
        let followed = known.clone();
        let follower = host.tasks().vital("blocked_tracks", async move {
            while directory.changed().await.is_ok() {
                let current = directory.borrow_and_update().clone();
                followed.refresh(&current);
            }
        });
        Self { host, known, follower: follower.abort_handle() }
    }

    /// The hashes of the blocked tracks. Reading them takes no lock.
    #[inline]
    pub fn hashes(&self) -> Guard<Arc<TrackSet>> {
        self.known.tracks.load()
    }

    /// The blocks of single owners, if there are any. Reading them takes no lock.
    #[inline]
    pub fn of_owners(&self) -> Guard<Option<Arc<OwnerBlocks>>> {
        self.known.of_owners.load()
    }

    /// Whether a block of this owner or its suspension stops the track with this hash.
    pub fn stops(&self, owner: &str, track: u64) -> bool {
        self.of_owners().as_ref().is_some_and(|blocks| blocks.excludes(owner, track))
    }

    /// Why the pause after a restore or a recovery stops this owner, if it does.
    pub fn why_paused(&self, owner: &str) -> Option<Paused> {
        let blocks = self.of_owners();
        let blocks = blocks.as_deref()?;
        if blocks.is_paused {
            return Some(Paused::Cluster);
        }
        blocks.pauses(owner).then_some(Paused::Owner)
    }

    /// Changes the pause. This node obeys when the call returns.
    pub async fn change_pause(&self, change: impl Fn(Pause) -> Pause, deadline: Instant) -> Result<(), SettingError> {
        let changed = |directory: &Directory| Ok::<_, SettingError>((change(pause_of(directory)).encode_to_vec(), ()));
        directory_setting::change(&self.host, PAUSE_SETTING, deadline, changed).await?;
        let directory = self.host.directory().borrow().clone();
        self.known.refresh(&directory);
        Ok(())
    }

    /// Whether this owner is suspended.
    pub fn is_suspended(&self, owner: &str) -> bool {
        self.of_owners().as_ref().is_some_and(|blocks| blocks.is_suspended(owner))
    }

    /// The suspension of an owner, if it has one.
    pub fn suspension(&self, owner: &str) -> Option<BlockedTrack> {
        self.is_suspended(owner).then(|| self.find(&owners::normal(owner), SUSPENSION)).flatten()
    }

    /// The suspended owners that pass a filter, in no particular order.
    pub fn suspended_owners(&self, passes: impl Fn(&str) -> bool) -> Vec<String> {
        self.of_owners().iter().flat_map(|blocks| &blocks.suspended).filter(|name| passes(name)).cloned().collect()
    }

    /// The block that keeps a track out of this owner's campaigns, if there is one. A block for all campaigns comes first.
    pub fn get(&self, owner: &str, track_id: &str) -> Option<BlockedTrack> {
        let hash = track_key(track_id);
        let for_all = self.hashes().contains(&hash).then(|| self.find("", track_id)).flatten();
        let is_blocked = || self.of_owners().as_ref().is_some_and(|blocks| blocks.by_track.contains_key(&hash));
        for_all.or_else(|| is_blocked().then(|| self.find(&owners::normal(owner), track_id)).flatten())
    }

    fn find(&self, owner: &str, track_id: &str) -> Option<BlockedTrack> {
        let blocks = part(&self.host.directory().borrow().clone(), self.part_of(owner, track_id));
        blocks.into_iter().find(|block| key(block) == (owner, track_id))
    }

    /// Blocks tracks, or replaces their blocks. This node obeys when the call returns, and the others as soon as the
    /// change reaches them. Only a locked block replaces a locked one.
    pub async fn block(&self, tracks: &[BlockedTrack], deadline: Instant) -> Result<(), BlockError> {
        let mut parts: BTreeMap<u64, BTreeMap<(&str, &str), &BlockedTrack>> = BTreeMap::new();
        for track in tracks {
            parts.entry(self.part_of(&track.owner, &track.track_id)).or_default().insert(key(track), track);
        }
        for (number, added) in parts {
            let add = |tracks: &mut Vec<BlockedTrack>| {
                if tracks.iter().any(|old| old.locked && added.get(&key(old)).is_some_and(|new| !new.locked)) {
                    return Err(BlockError::Locked);
                }
                tracks.retain(|track| !added.contains_key(&key(track)));
                tracks.extend(added.values().copied().cloned());
                Ok(())
            };
            self.change(number, add, deadline).await?;
        }
        Ok(())
    }

    /// Removes a block and returns it. The caller must have brought this node's copy of the directory up to date.
    pub async fn unblock(
        &self,
        owner: &str,
        track_id: &str,
        is_operator: bool,
        deadline: Instant,
    ) -> Result<BlockedTrack, BlockError> {
        let remove = |tracks: &mut Vec<BlockedTrack>| match tracks
            .extract_if(.., |track| key(track) == (owner, track_id))
            .last()
        {
            Some(track) if track.locked && !is_operator => Err(BlockError::Locked),
            removed => removed.ok_or(BlockError::NotBlocked),
        };
        self.change(self.part_of(owner, track_id), remove, deadline).await
    }

    /// The number of the setting that has a block, or that would get it.
    fn part_of(&self, owner: &str, track_id: &str) -> u64 {
        let directory = self.host.directory().borrow().clone();
        let is_early = || part(&directory, SUSPENSIONS_PART).iter().any(|block| block.owner == owner);
        match (owner, track_id) {
            ("", _) => track_key(track_id) % PARTS,
            (_, SUSPENSION) if is_early() => SUSPENSIONS_PART,
            (_, SUSPENSION) => SUSPENSIONS_PART + 1 + track_key(owner) % LATER_SUSPENSIONS_PARTS,
            _ => PARTS + track_key(track_id) % OWNER_PARTS,
        }
    }

    async fn change<T>(
        &self,
        number: u64,
        change: impl Fn(&mut Vec<BlockedTrack>) -> Result<T, BlockError>,
        deadline: Instant,
    ) -> Result<T, BlockError> {
        let name = setting(number);
        let changed = directory_setting::change(&self.host, &name, deadline, |directory| {
            let mut tracks = part(directory, number);
            let result = change(&mut tracks)?;
            let value = Part { tracks }.encode_to_vec();
            if value.len() > MAX_SETTING_BYTES { Err(BlockError::Full) } else { Ok((value, result)) }
        });
        let (result, _) = changed.await?;
        let directory = self.host.directory().borrow().clone();
        self.known.refresh(&directory);
        Ok(result)
    }
}

impl Pause {
    /// The pause of all owners, with which a cluster starts at this time.
    pub fn of_all(since_ms: u64) -> Self {
        Self { all: true, since_ms, ..Self::default() }
    }
}

/// The directory's pause, which is empty if nobody is paused. A value that cannot be decoded pauses all owners.
pub fn pause_of(directory: &Directory) -> Pause {
    let Some(setting) = directory.settings.get(PAUSE_SETTING) else { return Pause::default() };
    Pause::decode(&*setting.value).unwrap_or_else(|_| Pause::of_all(u64::MAX))
}

/// Whether a directory pauses all owners.
pub fn is_paused(directory: &Directory) -> bool {
    pause_of(directory).all
}

/// All blocks and suspensions in a directory, sorted by track and owner.
pub fn blocked_tracks_of(directory: &Directory) -> Vec<BlockedTrack> {
    let mut tracks: Vec<BlockedTrack> = (0..=LAST_PART).flat_map(|number| part(directory, number)).collect();
    tracks.sort_by(|one, other| (&one.track_id, &one.owner).cmp(&(&other.track_id, &other.owner)));
    tracks
}

/// The suspensions in a directory.
fn suspensions_of(directory: &Directory) -> impl Iterator<Item = BlockedTrack> {
    (SUSPENSIONS_PART..=LAST_PART).flat_map(|number| part(directory, number))
}

/// The tracks that single owners have blocked.
pub fn owner_blocks_of(directory: &Directory) -> impl Iterator<Item = BlockedTrack> {
    (PARTS..SUSPENSIONS_PART).flat_map(|number| part(directory, number))
}

/// Whether only the operator may read the reason and the author of a block.
pub fn is_confidential(block: &BlockedTrack) -> bool {
    block.owner.is_empty() || block.locked
}

/// A block in words.
pub fn describe(block: &BlockedTrack, is_operator: bool) -> String {
    let BlockedTrack { track_id, reason, .. } = block;
    let campaigns = if block.owner.is_empty() { "all campaigns" } else { "this owner's campaigns" };
    let reason = if is_operator || !is_confidential(block) { format!(": {reason:?}") } else { String::new() };
    format!("the track {track_id:?} is blocked in {campaigns}{reason}")
}

impl Known {
    fn refresh(&self, directory: &Directory) {
        let stored = (0..=LAST_PART).filter_map(|number| directory.settings.get(&setting(number)));
        let revisions = stored.chain(directory.settings.get(PAUSE_SETTING)).map(|setting| setting.revision).sum();
        let mut known = self.revisions.lock();
        if revisions > *known {
            *known = revisions;
            let tracks = (0..PARTS).flat_map(|number| part(directory, number));
            self.tracks.store(Arc::new(tracks.map(|track| track_key(&track.track_id)).collect()));
            let suspended = suspensions_of(directory).map(|block| block.owner).collect();
            let pause = pause_of(directory);
            let paused = pause.owners.into_iter().collect();
            let mut blocks = OwnerBlocks { is_paused: pause.all, paused, suspended, ..OwnerBlocks::default() };
            for block in owner_blocks_of(directory) {
                blocks.by_track.entry(track_key(&block.track_id)).or_default().push(block.owner);
            }
            let is_empty = !blocks.is_paused
                && blocks.paused.is_empty()
                && blocks.suspended.is_empty()
                && blocks.by_track.is_empty();
            self.of_owners.store((!is_empty).then(|| Arc::new(blocks)));
        }
    }
}

/// The shares of their room that the blocked tracks, the blocks of owners and the suspensions take. Each is that of the
/// fullest setting.
pub fn fill(directory: &Directory) -> [f64; 3] {
    let bytes = |number| directory.settings.get(&setting(number)).map_or(0, |setting| setting.value.len());
    let first_open = SUSPENSIONS_PART + 1;
    let fullest = [0..PARTS, PARTS..SUSPENSIONS_PART, first_open..LAST_PART + 1].map(|parts| parts.map(bytes).max());
    fullest.map(|bytes| bytes.unwrap_or(0) as f64 / MAX_SETTING_BYTES as f64)
}

/// What distinguishes a block from all others.
fn key(block: &BlockedTrack) -> (&str, &str) {
    (&block.owner, &block.track_id)
}

fn setting(number: u64) -> String {
    format!("{SETTING_PREFIX}{number}")
}

fn part(directory: &Directory, number: u64) -> Vec<BlockedTrack> {
    let stored = directory.settings.get(&setting(number)).map(|setting| Part::decode(&*setting.value));
    stored.and_then(Result::ok).unwrap_or_default().tracks
}
