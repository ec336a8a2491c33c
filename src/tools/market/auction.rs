//! The auction of a slate on one node, which lasts until all its tokens are decided.

use std::{collections::BTreeSet, sync::Arc};

use andante_actor::{
    auction::{Auction, AuctionRequest, Awarded, Refused},
    cell::{Candidate, Cell, ScoreQuery},
};
use andante_campaign::{listener_cost::SlateCost, merge::Bid, slate::Organic};

/// The candidates of a request.
pub(super) struct Field {
    pub(super) organic: Organic,
    pub(super) tracks: Vec<u64>,
    pub(super) relevances: Vec<f64>,
    /// The cells of each candidate's campaigns.
    pub(super) cells: Vec<Vec<Arc<Cell>>>,
    /// The most winners.
    pub(super) room: usize,
}

impl Field {
    fn request<'a>(&'a self, query: &'a ScoreQuery) -> AuctionRequest<'a> {
        let Self { organic, tracks, relevances, room, .. } = self;
        let room = *room;
        let is_barred = &|_, _: &Cell| false;
        AuctionRequest { query, organic, tracks, relevances, room, is_barred, explains: false }
    }

    /// Asks the cells for their bids on the candidates that a ranker's model may add.
    fn bid_without_cutoff(&self, auction: &mut Auction, query: &ScoreQuery) {
        for (position, cells) in (0..).zip(&self.cells) {
            let track = self.tracks[position as usize];
            let relevance = self.relevances[position as usize];
            if self.organic.plays_anyway(position, relevance) || self.organic.is_left_out(position) {
                continue;
            }
            for (entry, cell) in (0..).zip(cells) {
                let _why_not = auction.bid(query, cell, position, entry, Candidate { track, relevance });
            }
        }
    }

    /// The scores and the protected candidates, as `GetScores` returns them.
    pub(super) fn scores(&self, auction: &Auction, query: &ScoreQuery) -> (Vec<f64>, Vec<u32>) {
        let query = &ScoreQuery { is_dry_run: true, ..*query };
        let mut auction = auction.without_cutoff();
        self.bid_without_cutoff(&mut auction, query);
        let protected = auction.protected(&self.request(query), |candidate| &self.cells[candidate as usize]);
        (auction.scores(self.tracks.len()), protected)
    }
}

/// An auction with its latest contest.
pub(super) struct SlateAuction {
    field: Field,
    auction: Auction,
    awarded: Awarded,
    /// The winners of that contest that got no token.
    pub(super) refused: Vec<Refused>,
}

impl SlateAuction {
    /// Collects the bids, and holds the first contest.
    pub(super) fn open(mut auction: Auction, mut field: Field, proposal: Option<Vec<u32>>, query: &ScoreQuery) -> Self {
        for (position, cells) in (0..).zip(&field.cells) {
            let track = field.tracks[position as usize];
            let relevance = field.relevances[position as usize];
            for (entry, cell) in (0..).zip(cells) {
                if field.organic.contains(position, relevance) {
                    cell.pass_organic(query, track);
                } else {
                    let _why_not = auction.bid(query, cell, position, entry, Candidate { track, relevance });
                }
            }
        }
        if let Some(proposal) = proposal {
            auction = auction.conclude_as_expected(&field.request(query), |candidate| &field.cells[candidate as usize]);
            field.organic.propose(proposal, &field.relevances, |candidate| !field.cells[candidate as usize].is_empty());
            field.bid_without_cutoff(&mut auction, query);
        }
        let awarded = auction.contest(&field.request(query), |candidate| &field.cells[candidate as usize]);
        Self { field, auction, awarded, refused: Vec::new() }
    }

    pub(super) fn winners(&self) -> &[Bid] {
        &self.awarded.contest.winners
    }

    /// Counts the opportunity of a winner before it asks for its token.
    pub(super) fn count_waiting(&mut self, query: &ScoreQuery, winner: &Bid) {
        let cell = &self.field.cells[winner.candidate as usize][winner.entry as usize];
        self.auction.count_waiting(query, &self.awarded, winner, cell);
    }

    /// Holds the contest again if a winner was refused. Returns the winners that need a token.
    pub(super) fn next_winners(&mut self, query: &ScoreQuery, has_token: impl Fn(&Bid) -> bool) -> Vec<Bid> {
        if self.refused.is_empty() {
            return Vec::new();
        }
        self.auction.exclude(self.refused.drain(..), &has_token);
        self.awarded = self.auction.contest(&self.field.request(query), |at| &self.field.cells[at as usize]);
        self.winners().iter().filter(|winner| !has_token(winner)).copied().collect()
    }

    /// Counts the latest contest, and measures the slate with all its winners.
    pub(super) fn conclude(&mut self, query: &ScoreQuery) -> SlateCost {
        let Self { field, auction, awarded, .. } = self;
        let cells = |candidate: u32| &field.cells[candidate as usize][..];
        auction.conclude(&field.request(query), cells, awarded, &awarded.contest.winners).cost
    }

    /// For each campaign that has won or protected a candidate, the slate if it alone had not been booked. The other
    /// campaigns keep their bids. Returns the sum over those campaigns of the `streams` that their own tracks would lack.
    pub(super) fn gain_against_not_booking(&self, query: &ScoreQuery, protects_rivals: bool, streams: &[f64]) -> f64 {
        let Self { field, auction, awarded, .. } = self;
        let mut campaigns = BTreeSet::new();
        for winner in self.winners() {
            campaigns.insert(winner.campaign);
        }
        for &(candidate, entry) in &awarded.protected {
            campaigns.insert(field.cells[candidate as usize][entry].key);
        }
        let with = self.slate(self.winners());
        let mut gain = 0.0;
        for campaign in campaigns {
            let mut others = Auction::new(&field.organic, auction.context.ceiling, protects_rivals);
            others.paid.extend(auction.paid.iter().filter(|bid| bid.campaign != campaign));
            let is_barred = &|_, cell: &Cell| cell.key == campaign;
            let request = AuctionRequest { is_barred, ..field.request(query) };
            let contest = others.contest(&request, |candidate| &field.cells[candidate as usize]).contest;
            let without = field.organic.arrange(&contest, &field.relevances, &contest.winners);
            for (slate, sign) in [(&with, 1.0), (&without, -1.0)] {
                for &candidate in slate {
                    if field.cells[candidate as usize].iter().any(|cell| cell.key == campaign) {
                        gain += sign * streams[candidate as usize];
                    }
                }
            }
        }
        gain
    }

    /// The positions of the slate's tracks, if these winners are played.
    pub(super) fn slate(&self, played: &[Bid]) -> Vec<u32> {
        self.field.organic.arrange(&self.awarded.contest, &self.field.relevances, played)
    }
}
