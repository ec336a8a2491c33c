//! The tracks that no campaign may promote. The directory holds them, and every node keeps their hashes for the score
//! path.
//!
//! The setting `blocked_tracks/N` is an encoded `ListBlockedTracksResponse` with the tracks whose hash modulo 48 is N.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use andante_api::v1::{BlockedTrack, ListBlockedTracksResponse as Part};
use andante_campaign::{key_hash::KeyState, token::track_key};
use andante_cluster::{
    directory::{Directory, MAX_SETTING_BYTES},
    host::{Host, SettingError},
};
use arc_swap::{ArcSwap, Guard};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{task::AbortHandle, time::Instant};

use crate::directory_setting;

/// The number of settings over which the tracks are spread. Together they hold about 30,000 tracks with short reasons,
/// and their list fits into one gRPC message.
const PARTS: u64 = 48;
/// The longest reason, in bytes.
pub(crate) const REASON_BYTES_MAX: usize = 200;

/// The hashes of the blocked tracks.
pub(crate) type TrackSet = HashSet<u64, KeyState>;

/// Why a block was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BlockError {
    #[error("the list of blocked tracks is full. It holds about 30,000 tracks. Unblock tracks that no campaign has")]
    Full,
    #[error("the track is not blocked")]
    NotBlocked,
    #[error(transparent)]
    Setting(#[from] SettingError),
}

#[derive(Default)]
struct Known {
    tracks: ArcSwap<TrackSet>,
    /// The sum of the revisions of the settings that `tracks` reflects. It grows with every change.
    revisions: Mutex<u64>,
}

/// The blocked tracks, as one node knows them.
pub(crate) struct Blocked {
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
    pub(crate) fn start(host: Arc<Host>) -> Self {
        let (mut directory, known) = (host.directory(), Arc::new(Known::default()));
        known.refresh(&directory.borrow_and_update());
        let followed = known.clone();
        let follower = tokio::spawn(async move {
            while directory.changed().await.is_ok() {
                let current = directory.borrow_and_update().clone();
                followed.refresh(&current);
            }
        });
        Self { host, known, follower: follower.abort_handle() }
    }

    /// The hashes of the blocked tracks. Reading them takes no lock.
    #[inline]
    pub(crate) fn hashes(&self) -> Guard<Arc<TrackSet>> {
        self.known.tracks.load()
    }

    /// The block of a track, if it has one.
    pub(crate) fn get(&self, track_id: &str) -> Option<BlockedTrack> {
        let hash = Some(track_key(track_id)).filter(|hash| self.hashes().contains(hash))?;
        part(&self.host.directory().borrow(), hash % PARTS).into_iter().find(|track| track.track_id == track_id)
    }

    /// Blocks tracks, or replaces their blocks. This node obeys when the call returns, and the others as soon as the
    /// change reaches them.
    pub(crate) async fn block(&self, tracks: &[BlockedTrack], deadline: Instant) -> Result<(), BlockError> {
        let mut parts: BTreeMap<u64, BTreeMap<&str, &BlockedTrack>> = BTreeMap::new();
        for track in tracks {
            parts.entry(track_key(&track.track_id) % PARTS).or_default().insert(&track.track_id, track);
        }
        for (number, added) in parts {
            let add = |tracks: &mut Vec<BlockedTrack>| {
                tracks.retain(|track| !added.contains_key(track.track_id.as_str()));
                tracks.extend(added.values().copied().cloned());
                Ok(())
            };
            self.change(number, add, deadline).await?;
        }
        Ok(())
    }

    /// Removes the block of a track and returns it.
    pub(crate) async fn unblock(&self, track_id: &str, deadline: Instant) -> Result<BlockedTrack, BlockError> {
        // This node may not have learned of a recent block yet.
        self.host.read_directory(deadline).await.map_err(SettingError::from)?;
        let remove = |tracks: &mut Vec<BlockedTrack>| {
            tracks.extract_if(.., |track| track.track_id == track_id).last().ok_or(BlockError::NotBlocked)
        };
        self.change(track_key(track_id) % PARTS, remove, deadline).await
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

/// All blocked tracks in a directory, sorted by id.
pub fn blocked_tracks_of(directory: &Directory) -> Vec<BlockedTrack> {
    let mut tracks: Vec<BlockedTrack> = (0..PARTS).flat_map(|number| part(directory, number)).collect();
    tracks.sort_by(|one, other| one.track_id.cmp(&other.track_id));
    tracks
}

impl Known {
    fn refresh(&self, directory: &Directory) {
        let stored = (0..PARTS).filter_map(|number| directory.settings.get(&setting(number)));
        let revisions = stored.map(|setting| setting.revision).sum();
        let mut known = self.revisions.lock();
        if revisions > *known {
            *known = revisions;
            let tracks = (0..PARTS).flat_map(|number| part(directory, number));
            self.tracks.store(Arc::new(tracks.map(|track| track_key(&track.track_id)).collect()));
        }
    }
}

fn setting(number: u64) -> String {
    format!("blocked_tracks/{number}")
}

fn part(directory: &Directory, number: u64) -> Vec<BlockedTrack> {
    let stored = directory.settings.get(&setting(number)).map(|setting| Part::decode(&*setting.value));
    stored.and_then(Result::ok).unwrap_or_default().tracks
}
