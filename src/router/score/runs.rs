//! The order in which a request reads the cells of its candidates.
//!
//! Thousands of cells do not fit into a processor's caches, and a campaign often has several of a request's tracks. A
//! request with many bids therefore takes several passes, each over the same fraction of every candidate's campaigns. The
//! lists are sorted by a hash, so a campaign makes its bids in one pass or in neighbouring ones, while its cell is cached.

use std::ops::Range;

use andante_actor::cell::Cell;

use crate::topology::Entry;

/// The cells of so many campaigns stay in the caches of a processor.
pub(super) const CACHED_CAMPAIGNS: usize = 500;
/// The shortest average run. With shorter ones, finding the runs would take longer than the cache saves.
const RUN_MIN: usize = 8;

/// Neighbours among the campaigns of one candidate.
pub(super) struct Run<'a> {
    pub(super) candidate: usize,
    /// The place of the first entry in the candidate's list.
    pub(super) first_entry: u32,
    pub(super) entries: &'a [Entry],
}

/// Runs that contain each campaign of each candidate once.
pub(super) struct Runs<'a> {
    /// The candidates that have campaigns.
    lists: Vec<(usize, &'a [Entry])>,
    needs_preload: bool,
    bids: usize,
    passes: usize,
    /// The pass and the list of the next run.
    next: (usize, usize),
}

impl<'a> Runs<'a> {
    pub(super) fn of<L: AsRef<[Entry]>>(all: &'a [Option<L>], needs_preload: bool) -> Self {
        let mut lists = Vec::with_capacity(all.iter().flatten().count());
        lists.extend(all.iter().enumerate().filter_map(|(candidate, list)| Some((candidate, list.as_ref()?.as_ref()))));
        let bids = lists.iter().map(|(_, list)| list.len()).sum();
        Self { passes: passes(bids, lists.len()), lists, needs_preload, bids, next: (0, 0) }
    }

    /// The number of entries in all runs.
    pub(super) fn bids(&self) -> usize {
        self.bids
    }

    /// With several passes, only the longest run of each is loaded, because the others often repeat its cells.
    fn preload(&self, pass: usize, is_read: impl Fn(usize, &Cell) -> bool) {
        let mut cells = Vec::with_capacity(self.bids.min(CACHED_CAMPAIGNS));
        let mut add = |(candidate, run): (usize, &'a [Entry])| {
            let read = run.iter().map(|entry| &*entry.cell).filter(|cell| is_read(candidate, cell));
            cells.extend(read.take(CACHED_CAMPAIGNS - cells.len()));
        };
        let runs =
            self.lists.iter().map(|(candidate, list)| (*candidate, &list[places(list.len(), pass, self.passes)]));
        if self.passes == 1 {
            runs.for_each(add);
        } else if let Some(longest) = runs.max_by_key(|(_, run)| run.len()) {
            add(longest);
        }
        Cell::preload(&cells);
    }

    /// The next run. `is_read` says whether the request will read a cell for the candidate at a position.
    pub(super) fn next(&mut self, is_read: impl Fn(usize, &Cell) -> bool) -> Option<Run<'a>> {
        let (pass, at) = self.next;
        let (candidate, list) = *self.lists.get(at).filter(|_| pass < self.passes)?;
        if at == 0 && self.needs_preload {
            self.preload(pass, is_read);
        }
        self.next = if at + 1 < self.lists.len() { (pass, at + 1) } else { (pass + 1, 0) };
        let places = places(list.len(), pass, self.passes);
        Some(Run { candidate, first_entry: places.start as u32, entries: &list[places] })
    }
}

fn passes(bids: usize, lists: usize) -> usize {
    bids.div_ceil(CACHED_CAMPAIGNS.max(lists * RUN_MIN)).max(1)
}

/// The places that one of several passes reads in a list of this length.
fn places(length: usize, pass: usize, passes: usize) -> Range<usize> {
    if passes == 1 { 0..length } else { length * pass / passes..length * (pass + 1) / passes }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_passes_read_each_place_once_and_in_order(lengths in prop::collection::vec(1..3_000usize, 1..20)) {
            let passes = passes(lengths.iter().sum(), lengths.len());
            for length in lengths {
                prop_assert!((0..passes).flat_map(|pass| places(length, pass, passes)).eq(0..length));
            }
        }
    }

    #[test]
    fn only_a_request_with_crowded_tracks_takes_several_passes() {
        assert_eq!(
            [(0, 0), (500, 10), (2_000, 1_000), (50_000, 10)].map(|(bids, lists)| passes(bids, lists)),
            [1, 1, 1, 100]
        );
    }
}
