//! Scores a request that says where its slate ends, in the same steps as a node's router.

use andante_campaign::{
    listener_cost::{CostMeter, SlateCost},
    merge::Offer,
    slate::{Contest, Organic},
};
use andante_server::cell::{ScoreQuery, SlateBid, SlateTerms, Standing};

use super::{SLOTS, cluster::Cluster, visit::Request, world::World};

/// The result of an auction. Its offers name their campaigns by key.
pub(super) struct Awarded {
    pub(super) contest: Contest,
    pub(super) relevances: Vec<f64>,
    bids: Vec<SlateBid>,
}

impl Awarded {
    /// Lets the cells of one node bid for a request.
    pub(super) fn new(
        world: &World,
        (cluster, node): (&Cluster, usize),
        meter: &mut CostMeter,
        request: &Request,
        query: &ScoreQuery,
    ) -> Self {
        let options = &world.options;
        let relevances: Vec<f64> = request.relevances().collect();
        let organic = Organic::new(world.slate_rule(), &relevances);
        let terms = SlateTerms { cutoff: organic.cutoff(), ceiling: meter.ceiling(options.cost_limit) };
        let cells = |position: u32| {
            let track = request.candidates[position as usize].track as usize;
            world.promoted[track].iter().map(move |campaign| (cluster.cell(node, *campaign), world.track_keys[track]))
        };
        let (mut bids, mut offers) = (Vec::new(), Vec::new());
        for (position, &relevance) in (0..).zip(&relevances) {
            for (cell, track) in cells(position) {
                if organic.contains(position, relevance) {
                    cell.pass_organic(query, track, false);
                } else if let Ok(bid) = cell.bid_for_slate(query, terms, (track, relevance), false) {
                    offers.extend(bid.offer(query, terms, (position, 0), cell.key));
                    bids.push((position, cell, bid));
                }
            }
        }
        let room = if options.slots { organic.length().min(SLOTS as usize) } else { organic.length() };
        let contest = organic.contest(&relevances, &offers, room, |position| {
            cells(position).any(|(cell, track)| {
                (options.protects_rivals || offers.iter().any(|offer| offer.campaign == cell.key))
                    && cell.protects(query, track)
            })
        });
        for (position, cell, bid) in &bids {
            cell.conclude(query, bid, Standing::of(&contest, *position), false);
        }
        Self { contest, relevances, bids: bids.into_iter().map(|(.., bid)| bid).collect() }
    }

    /// What the meter learns from the slate in which these winners are played.
    pub(super) fn cost(&self, played: &[Offer]) -> SlateCost {
        SlateBid::summary(self.bids.iter(), self.contest.cost(&self.relevances, played))
    }
}
