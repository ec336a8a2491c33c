//! Keeps large selections while callers page through them.
//!
//! A page needs the whole selection, because its tracks are sorted across all opt-in parts. Reading it again for each page
//! would make a list of a million tracks take a hundred times as long as one of 100,000.

use std::{
    collections::VecDeque,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use andante_base::work::checkpoint;
use parking_lot::Mutex;
use tokio::{
    sync::OnceCell,
    time::{Duration, Instant},
};

use crate::selection::{NEXT_MONTH, Selection, THIS_MONTH};

/// Selections with up to this many tracks are read again for each page.
const SMALL_TRACKS_MAX: u64 = 100_000;
/// The selections that a node keeps. One with a million tracks takes about 300 MB.
const KEPT_MAX: usize = 2;
/// A page is at most this old.
const KEPT_FOR: Duration = Duration::from_secs(30);

/// A track with the position of its opt-in part in each month.
type Home = (String, [Option<usize>; 2]);

/// A selection whose tracks are sorted when a page first needs them.
pub struct Listing {
    /// The selection.
    pub selection: Selection,
    tracks: OnceCell<Vec<Home>>,
}

impl Listing {
    pub(super) fn new(selection: Selection) -> Self {
        Self { selection, tracks: OnceCell::new() }
    }

    /// The tracks after a bound, in the order of their ids.
    pub(super) async fn tracks_after(&self, after: Bound<&str>) -> &[Home] {
        let sort = async || {
            let mut tracks = Vec::new();
            for (track, homes) in self.selection.homes(|_| true).await {
                checkpoint().await;
                tracks.push((track.to_owned(), homes));
            }
            tracks
        };
        let tracks = self.tracks.get_or_init(sort).await;
        let later = (after, Bound::<&str>::Unbounded);
        let first = tracks.partition_point(|(track, _)| !RangeBounds::<str>::contains(&later, track.as_str()));
        &tracks[first..]
    }
}

/// The listings that were read last, each with the time of its read.
#[derive(Default)]
pub(crate) struct Paged(Mutex<VecDeque<(Instant, Arc<Listing>)>>);

impl Paged {
    pub(super) fn get(&self, owner: &str) -> Option<Arc<Listing>> {
        let kept = self.0.lock();
        let found = kept.iter().find(|(read, listing)| listing.selection.owner == owner && read.elapsed() < KEPT_FOR);
        found.map(|(_, listing)| listing.clone())
    }

    /// Replaces the owner's earlier listing.
    pub(super) fn keep(&self, listing: &Arc<Listing>) {
        let selection = &listing.selection;
        let mut kept = self.0.lock();
        kept.retain(|(_, other)| other.selection.owner != selection.owner);
        if selection.len(THIS_MONTH).max(selection.len(NEXT_MONTH)) > SMALL_TRACKS_MAX {
            kept.truncate(KEPT_MAX - 1);
            kept.push_front((Instant::now(), listing.clone()));
        }
    }

    /// Frees the memory of the selections that are too old to be used.
    pub(super) fn forget_old(&self) {
        self.0.lock().retain(|(read, _)| read.elapsed() < KEPT_FOR);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::selection::OptInPart;

    fn selection(owner: &str, tracks: u64) -> Arc<Listing> {
        let mut selection = Selection::default();
        selection.owner = owner.into();
        selection.opt_in_parts.push(OptInPart::default());
        selection.opt_in_parts[0].months[NEXT_MONTH].tracks = (0..tracks).map(|track| track.to_string()).collect();
        Arc::new(Listing::new(selection))
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_selection_is_kept_for_its_owner_until_it_is_old_or_was_read_again() {
        let paged = Paged::default();
        let large = selection("north", SMALL_TRACKS_MAX + 1);
        let last = large.tracks_after(Bound::Excluded("99998")).await;
        assert_eq!(last, [("99999".to_owned(), [None, Some(0)])]);
        paged.keep(&large);
        assert!(paged.get("north").is_some() && paged.get("south").is_none());
        paged.keep(&selection("north", 1));
        assert!(paged.get("north").is_none());
        paged.keep(&large);
        tokio::time::advance(KEPT_FOR).await;
        assert!(paged.get("north").is_none());
        paged.forget_old();
        assert_eq!(Arc::strong_count(&large), 1);
    }
}
