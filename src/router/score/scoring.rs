//! A request in progress, and the bids of this node's cells for it.

use std::sync::Arc;

use andante_actor::{
    auction::{Auction, AuctionRequest, Awarded, Concluded},
    cell::{Cell, ScoreQuery},
};
use andante_api::v1::DecisionReason;
use andante_base::blocked::OwnerBlocks;
use andante_campaign::{guardrails::ListenerHistory, merge::Bid, slate::Organic};
use andante_cluster::ShardId;

use super::{call::SlateCall, candidates::Candidates, coverage::ShardCoverage, runs::Runs};
use crate::topology::{Entry, TrackEntries};

/// What a request asks for.
#[derive(Clone, Copy)]
pub(super) enum Kind<'a> {
    /// A slate that relevances and boosts decide.
    Slate,
    /// A slate that keeps the swaps of a proposal, which a model has built with the scores of this seed.
    Proposal { tracks: &'a [u32], seed: u64 },
    /// The boost of each candidate.
    Scores,
    /// The decisions that a slate would have with this seed.
    Explanation { seed: u64 },
}

impl Kind<'_> {
    /// Whether the request must leave everything as it is.
    pub(super) fn is_dry_run(self) -> bool {
        matches!(self, Self::Scores | Self::Explanation { .. })
    }

    /// Whether a candidate must beat a cutoff. Otherwise the ranker's model judges it.
    pub(super) fn has_cutoff(self) -> bool {
        matches!(self, Self::Slate | Self::Explanation { .. })
    }
}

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
    pub(super) call: &'a SlateCall,
    pub(super) kind: Kind<'a>,
    pub(super) surface: Surface,
    pub(super) history: Option<&'a ListenerHistory>,
}

/// A request in progress. `L` is the type of a candidate's list of campaigns. The lists are borrowed from the catalog
/// at first, and are owned once other nodes must be asked.
pub(super) struct Scoring<'a, L> {
    pub(super) call: &'a SlateCall,
    pub(super) kind: Kind<'a>,
    pub(super) query: ScoreQuery<'a>,
    /// A number that no other request has. A retry of a proposal has the seed of its first attempt.
    pub(super) id: u64,
    /// Whether the reasons of all decisions are needed, for the caller or for the decision log.
    pub(super) explains: bool,
    pub(super) surface: Surface,
    pub(super) candidates: Candidates<'a>,
    pub(super) organic: Organic,
    pub(super) auction: Auction,

    /// The sorted hashes of the tracks that the listener has skipped.
    pub(super) skipped: Vec<u64>,
    /// The most winners that the slate may have.
    pub(super) room: usize,
    /// Whether the listener has had the cluster's `listener_cap` of promoted tracks.
    pub(super) is_listener_capped: bool,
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

    /// The catalog entry of the campaign that made a bid. It always exists, because the request keeps its lists of
    /// campaigns.
    pub(super) fn entry(&self, bid: &Bid) -> &Entry {
        &self.entries(bid.candidate as usize)[bid.entry as usize]
    }

    /// Adds the bids of this node's cells to the auction, for the shards that `is_local` accepts. Blocked and excluded
    /// candidates get no bids. If the request needs an explanation, the reason for each missing bid is recorded.
    pub(super) fn collect_bids(&mut self, mut is_local: impl FnMut(&mut ShardCoverage, ShardId) -> bool) {
        let mut runs = Runs::of(&self.lists, self.needs_preload);
        self.auction.reserve(runs.bids());
        while let Some(run) = runs.next(|position, cell| self.auction.reads(cell, self.candidates.relevances[position]))
        {
            let position = run.candidate as u32;
            let candidate = self.candidates.at(run.candidate);
            let excluded = self.why_excluded(run.candidate);
            let owner_blocks = self.owner_blocks.as_deref().filter(|blocks| blocks.concern(candidate.track));
            for (number, entry) in (run.first_entry..).zip(run.entries) {
                if !is_local(&mut self.coverage, entry.shard()) {
                    continue;
                }
                let cell = &*entry.cell;
                let blocked = owner_blocks.and_then(|blocks| why_blocked(blocks, cell, candidate.track));
                let refusal = match blocked.or(excluded) {
                    // Let the cell count a candidate that plays without promotion, so that it can explain a low delivery.
                    Some(DecisionReason::Organic) if self.kind.has_cutoff() => {
                        Some(cell.pass_organic(&self.query, candidate.track))
                    }
                    Some(reason) => Some(reason),
                    None => self.auction.bid(&self.query, cell, position, number, candidate).err(),
                };
                if let Some(reason) = refusal
                    && self.explains
                {
                    self.refusals.push((position, cell.key, reason));
                }
            }
        }
    }

    /// Why no campaign may promote a candidate in this request.
    #[inline]
    pub(super) fn why_excluded(&self, candidate: usize) -> Option<DecisionReason> {
        let position = candidate as u32;
        let relevance = self.candidates.relevances[candidate];
        let is_organic = if self.kind.has_cutoff() {
            self.organic.contains(position, relevance)
        } else {
            self.organic.plays_anyway(position, relevance)
        };
        if self.is_listener_capped {
            Some(DecisionReason::ListenerCap)
        } else if is_organic {
            Some(DecisionReason::Organic)
        } else if self.skipped.binary_search(&self.candidates.tracks[candidate]).is_ok() {
            Some(DecisionReason::Skipped)
        } else if self.organic.is_left_out(position) {
            Some(DecisionReason::NotProposed)
        } else {
            None
        }
    }

    /// Runs `call` with this request in the form that the auction needs. In that form, a campaign is barred from a track
    /// that is blocked for its owner or that the listener has skipped.
    pub(super) fn with_auction_request<T>(&self, call: impl FnOnce(&AuctionRequest) -> T) -> T {
        let is_barred = |position: u32, cell: &Cell| {
            let track = self.candidates.tracks[position as usize];
            if let Some(blocks) = &self.owner_blocks
                && blocks.concern(track)
                && blocks.stops(&cell.view().settings.owner, track)
            {
                return true;
            }
            self.skipped.binary_search(&track).is_ok()
        };
        call(&AuctionRequest {
            is_barred: &is_barred,
            query: &self.query,
            organic: &self.organic,
            tracks: self.candidates.tracks,
            relevances: &self.candidates.relevances,
            room: self.room,
            explains: self.explains,
        })
    }

    /// Picks the winners among the bids so far. It changes nothing, so it can be repeated.
    pub(super) fn contest(&self) -> Awarded {
        self.with_auction_request(|request| self.auction.contest(request, |at| self.entries(at as usize)))
    }

    /// Lets the cells count the final contest, and measures the listener cost of the slate with the `played` winners.
    pub(super) fn conclude(&mut self, awarded: &Awarded, played: &[Bid]) -> Concluded {
        // Move the auction out of `self` for the call, which mutates the auction while it borrows the other fields.
        let mut auction = std::mem::take(&mut self.auction);
        let cells = |position: u32| self.entries(position as usize);
        let concluded = self.with_auction_request(|request| auction.conclude(request, cells, awarded, played));
        self.auction = auction;
        concluded
    }

    /// Lets the cells count the plain auction, and then replaces it by an empty one for the proposal `tracks`.
    ///
    /// A proposed track that may have been boosted enters the slate only with a token. That applies to each track with a
    /// campaign, and to each track for whose hash `may_have_had_score` returns true.
    pub(super) fn turn_to_proposal(&mut self, tracks: &[u32], may_have_had_score: impl Fn(u64) -> bool) {
        let by_relevance = std::mem::take(&mut self.auction);
        let cells = |position: u32| self.entries(position as usize);
        self.auction = self.with_auction_request(|request| by_relevance.conclude_as_expected(request, cells));
        self.refusals.clear();
        let tracks = tracks.iter().map(|position| self.candidates.first_mention(*position)).collect();
        let may_be_boosted = |position: u32| {
            self.lists[position as usize].is_some() || may_have_had_score(self.candidates.tracks[position as usize])
        };
        self.organic.propose(tracks, &self.candidates.relevances, may_be_boosted);
    }
}

/// Why the blocks of single owners keep a campaign from promoting a track.
fn why_blocked(blocks: &OwnerBlocks, cell: &Cell, track: u64) -> Option<DecisionReason> {
    let owner = &cell.view().settings.owner;
    if blocks.pauses(owner) {
        Some(DecisionReason::NotActive)
    } else if blocks.stops(owner, track) {
        Some(DecisionReason::TrackBlocked)
    } else {
        None
    }
}

impl<'a> Scoring<'a, &TrackEntries> {
    /// Clones the lists that the request has borrowed from the catalog, so that the request can wait for other nodes.
    pub(super) fn into_owned(self) -> Scoring<'a, TrackEntries> {
        Scoring {
            lists: self.lists.into_iter().map(|list| list.cloned()).collect(),
            call: self.call,
            kind: self.kind,
            query: self.query,
            id: self.id,
            explains: self.explains,
            surface: self.surface,
            candidates: self.candidates,
            organic: self.organic,
            auction: self.auction,
            skipped: self.skipped,
            room: self.room,
            is_listener_capped: self.is_listener_capped,
            needs_preload: self.needs_preload,
            blocked: self.blocked,
            owner_blocks: self.owner_blocks,
            coverage: self.coverage,
            refusals: self.refusals,
        }
    }
}
