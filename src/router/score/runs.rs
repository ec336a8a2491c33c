//! The order in which a request reads the cells of its candidates.
//!
//! Thousands of cells do not fit into a processor's caches, and a campaign often has several of a request's tracks. A
//! request with many bids therefore takes several passes, each over the same fraction of every candidate's campaigns. The
//! lists are sorted by a hash, so a campaign makes its bids in one pass or in neighbouring ones, while its cell is cached.

use std::ops::Range;

use andante_actor::cell::Cell;

use crate::topology::Entry;

/// The cells of up to this many campaigns stay in the caches of a processor.
pub(super) const CACHED_CAMPAIGNS: usize = 500;
/// The shortest average run. With shorter ones, finding the runs would take longer than the cache saves.
const RUN_MIN: usize = 8;

/// A *run* is a consecutive part of one candidate's list of campaigns.
pub(super) struct Run<'a> {
    pub(super) candidate: usize,
    /// The position of the first entry in the candidate's list.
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
    pass: usize,
    next_list: usize,
}

impl<'a> Runs<'a> {
    /// Plans the runs. `all` has the campaigns of each candidate. With `needs_preload`, each pass first loads its cells into
    /// the processor's caches.
    pub(super) fn of<L: AsRef<[Entry]>>(all: &'a [Option<L>], needs_preload: bool) -> Self {
        let mut lists = Vec::with_capacity(all.iter().flatten().count());
        let mut bids = 0;
        for (candidate, list) in all.iter().enumerate() {
            let Some(list) = list else { continue };
            lists.push((candidate, list.as_ref()));
            bids += list.as_ref().len();
        }
        Self { passes: passes(bids, lists.len()), lists, needs_preload, bids, pass: 0, next_list: 0 }
    }

    /// The number of entries in all runs.
    pub(super) fn bids(&self) -> usize {
        self.bids
    }

    /// Returns the next run, or `None` after the last pass. `is_read` says whether the request will read a cell for the
    /// candidate at a position, so that only such cells are preloaded.
    pub(super) fn next(&mut self, is_read: impl Fn(usize, &Cell) -> bool) -> Option<Run<'a>> {
        if self.pass == self.passes || self.lists.is_empty() {
            return None;
        }
        if self.next_list == 0 && self.needs_preload {
            self.preload_pass(is_read);
        }
        let run = self.run(self.next_list);
        self.next_list += 1;
        if self.next_list == self.lists.len() {
            self.pass += 1;
            self.next_list = 0;
        }
        Some(run)
    }

    /// The part of one list that the current pass reads.
    fn run(&self, list: usize) -> Run<'a> {
        let (candidate, entries) = self.lists[list];
        let part = part_of_list(entries.len(), self.pass, self.passes);
        Run { candidate, first_entry: part.start as u32, entries: &entries[part] }
    }

    /// Brings the cells of the current pass into the processor's caches. With several passes, it loads only the longest
    /// run, because the other runs often repeat its cells.
    fn preload_pass(&self, is_read: impl Fn(usize, &Cell) -> bool) {
        let mut lists = 0..self.lists.len();
        if self.passes > 1 {
            let longest = lists.max_by_key(|list| self.run(*list).entries.len()).expect("a pass has a list");
            lists = longest..longest + 1;
        }
        let mut cells = Vec::with_capacity(self.bids.min(CACHED_CAMPAIGNS));
        for list in lists {
            let run = self.run(list);
            for entry in run.entries {
                if cells.len() < CACHED_CAMPAIGNS && is_read(run.candidate, &entry.cell) {
                    cells.push(&*entry.cell);
                }
            }
        }
        Cell::preload(&cells);
    }
}

/// How many passes a request needs for this many `bids` in this many `lists`, so that the cells of a pass stay cached.
fn passes(bids: usize, lists: usize) -> usize {
    let bids_per_pass = CACHED_CAMPAIGNS.max(lists * RUN_MIN);
    bids.div_ceil(bids_per_pass).max(1)
}

/// The positions that one of several passes reads in a list of this length.
fn part_of_list(length: usize, pass: usize, passes: usize) -> Range<usize> {
    // Most requests have one pass, and need no division.
    if passes == 1 {
        return 0..length;
    }
    let start = length * pass / passes;
    let end = length * (pass + 1) / passes;
    start..end
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_passes_read_each_entry_once_and_in_order(lengths in prop::collection::vec(1..3_000usize, 1..20)) {
            let passes = passes(lengths.iter().sum(), lengths.len());
            for length in lengths {
                prop_assert!((0..passes).flat_map(|pass| part_of_list(length, pass, passes)).eq(0..length));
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
