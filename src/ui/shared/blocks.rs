//! Says which tracks of a list are blocked.
//!
//! The cluster decides which blocks a caller may know. If it does not answer soon, a list is shown without them.

use std::{collections::BTreeMap, time::Duration};

use andante_api::v1::ListBlockedTracksRequest;
use andante_base::owners;
use andante_client::Client;

/// The longest wait for the blocks.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The owners for which each track is blocked, by the track's id. An empty name stands for all owners.
#[derive(Debug, Default)]
pub struct Blocks(BTreeMap<String, Vec<String>>);

impl Blocks {
    /// Reads the blocks that the caller may know.
    pub async fn read(client: &Client) -> Self {
        let client = client.with_fail_fast(true);
        let listed = Box::pin(client.list_blocked_tracks(ListBlockedTracksRequest { with_owners: true }));
        let mut blocks = Self::default();
        let Ok(Ok(listed)) = tokio::time::timeout(WAIT_MAX, listed).await else { return blocks };
        for block in listed.tracks {
            blocks.0.entry(block.track_id).or_default().push(block.owner);
        }
        blocks
    }

    /// Whether a block keeps this owner from promoting the track.
    pub fn has(&self, owner: &str, track_id: &str) -> bool {
        let Some(blocked_for) = self.0.get(track_id) else { return false };
        blocked_for.iter().any(|name| name.is_empty() || *name == owners::normal(owner))
    }

    /// What a command prints after the track. It is empty unless the track is blocked.
    pub fn mark(&self, owner: &str, track_id: &str) -> &'static str {
        if self.has(owner, track_id) { " (blocked)" } else { "" }
    }
}
