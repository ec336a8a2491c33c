//! A score request in progress, and the bids of this node's cells for it.

use std::sync::Arc;

use andante_actor::{
    auction::Auction,
    cell::{BidContext, ScoreQuery},
};
use andante_api::v1::{self, DecisionReason};
use andante_base::blocked::OwnerBlocks;
use andante_campaign::{guardrails::History, merge::Bid, slate::Organic};
use andante_cluster::ShardId;

use super::{
    call::{ScoreCall, SlateCall},
    candidates::Candidates,
    coverage::ShardCoverage,
    runs::{Run, Runs},
};
use crate::{
    tokens::ClaimOptions,
    topology::{Entry, TrackEntries},
};

/// A request's surface.
#[derive(Clone, Copy)]
pub(super) struct Surface {
    pub(super) hash: u64,
    /// The number that tokens record, or 0.
    pub(super) number: u16,
}

/// A valid request, with what the node has looked up for it.
#[derive(Clone, Copy)]
pub(super) struct Asked<'a> {
    pub(super) call: &'a ScoreCall,
    /// Present if the request is for a finished slate.
    pub(super) slate: Option<&'a SlateCall>,
    pub(super) surface: Surface,
    pub(super) history: Option<&'a History>,
}

/// A request in progress. `L` borrows the catalog's lists, or owns them once other nodes must be asked.
pub(super) struct Scoring<'a, L> {
    /// The request without its candidates.
    pub(super) request: &'a v1::ScoreRequest,
    pub(super) query: ScoreQuery<'a>,
    /// Present if the node finishes the slate, and therefore claims the winners itself.
    pub(super) claims: Option<ClaimOptions>,
    /// Whether the reasons of all decisions are needed, for the caller or for the decision log.
    pub(super) explains: bool,
    pub(super) surface: Surface,
    pub(super) candidates: Candidates<'a>,
    pub(super) organic: Organic,
    pub(super) auction: Auction,
    pub(super) context: BidContext,
    /// The sorted hashes of the tracks that the listener has skipped.
    pub(super) skipped: Vec<u64>,
    /// The cluster's promoted share, and how many more promoted tracks the listener may have.
    pub(super) promoted_share: f64,
    pub(super) listener_room: usize,
    /// The campaigns of each candidate. A repeat or a blocked track has none.
    pub(super) lists: Vec<Option<L>>,
    /// Whether the node has more cells than stay in the processor's caches.
    pub(super) needs_preload: bool,
    /// With `explains`, the position and the campaigns of each blocked candidate.
    pub(super) blocked: Vec<(usize, TrackEntries)>,
    /// The blocks of single owners, if there are any.
    pub(super) owner_blocks: Option<Arc<OwnerBlocks>>,
    pub(super) coverage: ShardCoverage,
    /// With `explains`, the candidate, the campaign and the reason of each bid that a cell did not make.
    pub(super) refusals: Vec<(u32, u64, DecisionReason)>,
}

impl<L: AsRef<[Entry]>> Scoring<'_, L> {
    /// The campaigns of a candidate.
    pub(super) fn entries(&self, candidate: usize) -> &[Entry] {
        self.lists.get(candidate).and_then(Option::as_ref).map_or(&[], AsRef::as_ref)
    }

    /// The campaign behind a bid. The request holds on to what it has found in the catalog, so it always exists.
    pub(super) fn entry(&self, bid: &Bid) -> &Entry {
        &self.entries(bid.candidate as usize)[bid.entry as usize]
    }

    /// Collects the bids of this node's cells in the shards that `is_local` accepts.
    pub(super) fn collect_bids(&mut self, mut is_local: impl FnMut(&mut ShardCoverage, ShardId) -> bool) {
        let query = &self.query;
        let mut runs = Runs::of(&self.lists, self.needs_preload);
        self.auction.reserve(runs.bids());
        while let Some(Run { candidate: i, first_entry, entries }) =
            runs.next(|candidate, cell| self.auction.reads(cell, self.candidates.relevances[candidate]))
        {
            let track = self.candidates.tracks[i];
            let relevance = self.candidates.relevances[i];
            let excluded = self.why_excluded(i);
            let owner_blocks = self.owner_blocks.as_deref().filter(|blocks| blocks.concern(track));
            for (position, entry) in
                (first_entry..).zip(entries).filter(|(_, entry)| is_local(&mut self.coverage, entry.shard()))
            {
                let entered = match excluded {
                    _ if owner_blocks.is_some_and(|blocks| blocks.is_paused) => Err(DecisionReason::NotActive),
                    _ if owner_blocks.is_some_and(|blocks| blocks.stops(&entry.cell.view().settings.owner, track)) => {
                        Err(DecisionReason::TrackBlocked)
                    }
                    Some(DecisionReason::Organic) => Err(entry.cell.pass_organic(query, track)),
                    Some(reason) => Err(reason),
                    None => self.auction.bid(query, &entry.cell, (i as u32, position), (track, relevance)),
                };
                if let Some(reason) = entered.err().filter(|_| self.explains) {
                    self.refusals.push((i as u32, entry.key(), reason));
                }
            }
        }
    }

    /// Why no campaign may promote a candidate in this request.
    #[inline]
    pub(super) fn why_excluded(&self, candidate: usize) -> Option<DecisionReason> {
        if self.listener_room == 0 {
            Some(DecisionReason::ListenerCap)
        } else if self.organic.contains(candidate as u32, self.candidates.relevances[candidate]) {
            Some(DecisionReason::Organic)
        } else {
            self.skipped.binary_search(&self.candidates.tracks[candidate]).ok().map(|_| DecisionReason::Skipped)
        }
    }
}

impl<'a> Scoring<'a, &TrackEntries> {
    /// The reply needs other nodes, so from now on the request owns what it has found in the catalog.
    pub(super) fn into_owned(self) -> Scoring<'a, TrackEntries> {
        let Self {
            request,
            query,
            claims,
            explains,
            surface,
            candidates,
            organic,
            auction,
            context,
            skipped,
            promoted_share,
            listener_room,
            lists,
            needs_preload,
            blocked,
            owner_blocks,
            coverage,
            refusals,
        } = self;
        let lists = lists.into_iter().map(|list| list.cloned()).collect();
        Scoring {
            request,
            query,
            claims,
            explains,
            surface,
            candidates,
            organic,
            auction,
            context,
            skipped,
            promoted_share,
            listener_room,
            lists,
            needs_preload,
            blocked,
            owner_blocks,
            coverage,
            refusals,
        }
    }
}
