//! Reads the campaigns of several shards in the order of their names. A narrow filter may have to visit a million
//! campaigns, so the scan locks each book only briefly and yields to other tasks.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    sync::Arc,
};

use andante_campaign::book::StoredCampaign;
use tokio::task::yield_now;

use super::ListFilter;
use crate::shard::Shard;

/// Campaigns read from a book at once.
const READ_AT_ONCE: usize = 32;
/// Campaigns looked at before other tasks run: under a millisecond.
const YIELD_EVERY: usize = 256;

pub(super) struct Scan<'a> {
    shards: Vec<&'a Shard>,
    /// What was read of each shard and not looked at yet.
    read: Vec<VecDeque<(Arc<str>, StoredCampaign)>>,
    /// The first of these names, with the shard's position.
    firsts: BinaryHeap<Reverse<(Arc<str>, usize)>>,
    looked_at: usize,
}

impl<'a> Scan<'a> {
    pub(super) fn new(shards: Vec<&'a Shard>, after: &str) -> Self {
        let mut scan =
            Self { read: vec![VecDeque::new(); shards.len()], shards, firsts: BinaryHeap::new(), looked_at: 0 };
        (0..scan.shards.len()).for_each(|at| scan.advance(at, after));
        scan
    }

    /// The next campaign that passes the filter.
    pub(super) async fn next(&mut self, filter: &ListFilter) -> Option<StoredCampaign> {
        loop {
            let Reverse((name, at)) = self.firsts.pop()?;
            let (_, campaign) = self.read[at].pop_front()?;
            self.advance(at, &name);
            self.looked_at += 1;
            if self.looked_at.is_multiple_of(YIELD_EVERY) {
                yield_now().await;
            }
            if passes(filter, &campaign) {
                return Some(campaign);
            }
        }
    }

    fn advance(&mut self, at: usize, after: &str) {
        let read = &mut self.read[at];
        if read.is_empty() {
            let book = self.shards[at].book();
            read.extend(book.campaigns_after(Some(after)).take(READ_AT_ONCE).map(|(name, c)| (name.clone(), c)));
        }
        self.firsts.extend(read.front().map(|(name, _)| Reverse((name.clone(), at))));
    }
}

fn passes(filter: &ListFilter, campaign: &StoredCampaign) -> bool {
    let passes_head = campaign.passes(|state, owner, labels| {
        let has_label = filter.label.as_ref().is_none_or(|(key, value)| {
            labels.get(key).is_some_and(|have| value.as_ref().is_none_or(|want| want == have))
        });
        has_label
            && filter.owner.as_ref().is_none_or(|want| want == owner)
            && andante_campaign::request::admits(&filter.owners, owner)
            && filter.state.is_none_or(|want| want == state)
    });
    passes_head && filter.track.as_ref().is_none_or(|track| campaign.has_track(track))
}
