//! Merges what campaigns bid for the candidates of one request and picks the winners. Pure and deterministic.

use std::{cmp::Ordering, iter::successors};

/// A campaign's bid for a candidate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bid {
    /// Position of the candidate in the request.
    pub candidate: u32,
    /// Position of the campaign among the candidate's campaigns. Only the caller reads it.
    pub entry: u32,
    /// Campaign's key.
    pub campaign: u64,
    /// Promotion score, above 0.
    pub score: f64,
    /// What the campaign pays for a delivery, micros; 0: not known.
    pub price_micros: u64,
    /// Decides between equals: another number in each request (see [`chance`]).
    pub chance: u64,
}

/// The chance of a campaign in one request. `seed` differs from request to request.
pub fn chance(seed: u64, campaign: u64) -> u64 {
    // The finaliser of splitmix64: each bit of the input changes half of the output.
    let mut mixed = seed ^ campaign.rotate_left(32);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

impl Bid {
    /// Whether both are the bid of one campaign for one candidate.
    pub fn is_for_same(&self, other: &Bid) -> bool {
        (self.candidate, self.campaign) == (other.candidate, other.campaign)
    }

    /// Who gets a candidate that several campaigns promote: the dearest, then whom chance prefers. Their scores say how
    /// far each is behind its plan: the one that is ahead would get all, and none after that, by turns.
    pub(crate) fn prevails(&self, other: &Bid) -> Ordering {
        let by_chance = self.chance.cmp(&other.chance).then(self.campaign.cmp(&other.campaign));
        other.price_micros.cmp(&self.price_micros).then(by_chance)
    }
}

/// The bid with the highest score per candidate, in the order of the request; `None` where there is no bid.
pub fn best_per_candidate(candidates: usize, bids: &[Bid]) -> Vec<Option<Bid>> {
    let mut best: Vec<Option<Bid>> = vec![None; candidates];
    for bid in bids {
        let Some(best) = best.get_mut(bid.candidate as usize) else { continue };
        if best.is_none_or(|b| b.score.total_cmp(&bid.score).then(bid.prevails(&b)).is_lt()) {
            *best = Some(*bid);
        }
    }
    best
}

/// Picks winners round by round: the caller takes tokens for a round's winners, reports refused takes, and gets the
/// next round, until there are no more winners.
///
/// A track can have thousands of campaigns, so the bids stay in their order. Those of a candidate are sorted only after
/// its best one was refused.
#[derive(Clone, Debug)]
pub struct Selection {
    /// A bid that has won gets a score of 0 here.
    bids: Vec<Bid>,
    /// For each bid, the position of the previous one for the same candidate.
    previous: Vec<Option<u32>>,
    /// The candidates with bids, by their highest score.
    queues: Vec<Queue>,
    /// What the winner of each candidate pays, micros; `None`: it has no winner.
    winners: Vec<Option<u64>>,
    free: usize,
}

/// The bids for one candidate, as positions among all bids.
#[derive(Clone, Debug)]
struct Queue {
    candidate: u32,
    highest_score: f64,
    /// A bid with a lower score comes last.
    weak_below: f64,
    /// Its last bid, from which [`Selection::previous`] leads to the others.
    last: u32,
    /// The bid that wins first, until it has won.
    best: Option<u32>,
    /// The other bids once they are needed, with the next winner at the end.
    others: Option<Vec<u32>>,
}

impl Queue {
    fn order(&self, a: &Bid, b: &Bid) -> Ordering {
        (a.score < self.weak_below).cmp(&(b.score < self.weak_below)).then_with(|| a.prevails(b))
    }

    /// Removes the bid that gets the candidate next.
    fn pop(&mut self, bids: &mut [Bid], previous: &[Option<u32>]) -> Option<Bid> {
        if self.best.is_none() && self.others.is_none() {
            let all = successors(Some(self.last), |at| previous[*at as usize]);
            let mut others: Vec<u32> = all.filter(|at| bids[*at as usize].score > 0.0).collect();
            others.sort_unstable_by(|a, b| self.order(&bids[*b as usize], &bids[*a as usize]));
            self.others = Some(others);
        }
        let next = &mut bids[self.best.take().or_else(|| self.others.as_mut()?.pop())? as usize];
        Some(std::mem::replace(next, Bid { score: 0.0, ..*next }))
    }
}

impl Selection {
    /// The share of a candidate's highest score below which [`Selection::for_ranker`] puts a bid last.
    pub const WEAK_SHARE: f64 = 0.5;

    /// For a request with this number of candidates and at most `max_placements` winners
    /// (see [`super::guardrails::max_placements`]). Bids without a positive score are ignored.
    pub fn new(candidates: usize, bids: Vec<Bid>, max_placements: usize) -> Self {
        Self::ranked(candidates, bids, max_placements, 0.0)
    }

    /// Like [`Selection::new`], for winners that a ranker sees with their own scores. A bid with less than half of its
    /// candidate's highest score comes last. A high price with a useless lift would otherwise block the track.
    pub fn for_ranker(candidates: usize, bids: Vec<Bid>, max_offers: usize) -> Self {
        Self::ranked(candidates, bids, max_offers, Self::WEAK_SHARE)
    }

    fn ranked(candidates: usize, mut bids: Vec<Bid>, max_placements: usize, weak_share: f64) -> Self {
        bids.retain(|o| o.score > 0.0 && (o.candidate as usize) < candidates);
        let mut queues: Vec<Queue> = Vec::with_capacity(bids.len().min(candidates));
        let mut queue_of = vec![None; candidates];
        let mut previous = Vec::with_capacity(bids.len());
        for (at, &Bid { candidate, score, .. }) in (0..).zip(&bids) {
            let entry: u32 = *queue_of[candidate as usize].get_or_insert(queues.len() as u32);
            if let Some(queue) = queues.get_mut(entry as usize) {
                queue.highest_score = queue.highest_score.max(score);
                previous.push(Some(std::mem::replace(&mut queue.last, at)));
            } else {
                queues.push(Queue {
                    candidate,
                    highest_score: score,
                    weak_below: 0.0,
                    last: at,
                    best: None,
                    others: None,
                });
                previous.push(None);
            }
        }
        queues.iter_mut().for_each(|queue| queue.weak_below = weak_share * queue.highest_score);
        for (at, bid) in (0..).zip(&bids) {
            let queue = &mut queues[queue_of[bid.candidate as usize].expect("it has this bid") as usize];
            if queue.best.is_none_or(|best| queue.order(bid, &bids[best as usize]).is_lt()) {
                queue.best = Some(at);
            }
        }
        queues.sort_unstable_by(|a, b| b.highest_score.total_cmp(&a.highest_score).then(a.candidate.cmp(&b.candidate)));
        Selection { bids, previous, queues, winners: vec![None; candidates], free: max_placements.min(candidates) }
    }

    /// The best bids for the free slots, highest first, at most one per candidate. Each counts as a winner unless
    /// refused. Empty: the selection is complete.
    pub fn winners(&mut self) -> Vec<Bid> {
        let mut winners = Vec::with_capacity(self.free.min(self.queues.len()));
        for queue in &mut self.queues {
            if self.free == 0 {
                break;
            }
            let winner = &mut self.winners[queue.candidate as usize];
            if winner.is_none()
                && let Some(bid) = queue.pop(&mut self.bids, &self.previous)
            {
                *winner = Some(bid.price_micros);
                self.free -= 1;
                winners.push(bid);
            }
        }
        winners
    }

    /// A winner's take was refused: its candidate and its slot are free for the next best.
    pub fn refuse(&mut self, bid: &Bid) {
        if self.winners[bid.candidate as usize].take().is_some() {
            self.free += 1;
        }
    }

    /// Whether a loser lost its candidate to a campaign that pays as much or more.
    pub fn is_shared(&self, loser: &Bid) -> bool {
        self.winners[loser.candidate as usize].is_some_and(|price_micros| price_micros >= loser.price_micros)
    }

    /// Whether another campaign has won a loser's candidate.
    pub fn is_taken(&self, loser: &Bid) -> bool {
        self.winners[loser.candidate as usize].is_some()
    }

    /// Bids that are not winners and were not refused: they lost to others or found no slot. They come in the order
    /// in which they were given.
    pub fn losers(&self) -> impl Iterator<Item = &Bid> {
        self.bids.iter().filter(|bid| bid.score > 0.0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Chance prefers higher scores here, so that they decide alone.
    fn bid(candidate: u32, campaign: u64, score: f64) -> Bid {
        Bid { candidate, entry: 0, campaign, score, price_micros: 5, chance: u64::MAX - (score * 1e6) as u64 }
    }

    #[test]
    fn a_shared_candidate_goes_to_the_dearest_campaign_then_by_chance() {
        let dear = Bid { price_micros: 6, ..bid(0, 1, 0.1) };
        let mut selection = Selection::new(1, vec![bid(0, 2, 0.9), dear, bid(0, 3, 0.9)], 1);
        assert_eq!(selection.winners(), vec![dear]);
        assert!(selection.losers().all(|loser| selection.is_shared(loser)));

        let wins = |campaign| {
            let contest = |seed: u64| {
                let bids =
                    [(1, 0.1), (2, 0.9)].map(|(key, score)| Bid { chance: chance(seed, key), ..bid(0, key, score) });
                Selection::new(1, bids.to_vec(), 1).winners()[0].campaign
            };
            (0..10_000).filter(|seed| contest(*seed) == campaign).count()
        };
        assert!((4_800..5_200).contains(&wins(1)), "{} of 10,000", wins(1));
    }

    #[test]
    fn a_shared_candidate_competes_for_slots_with_its_highest_score() {
        let cheap = Bid { price_micros: 4, ..bid(0, 1, 0.9) };
        let bids = vec![cheap, bid(0, 2, 0.2), bid(1, 3, 0.5)];
        let mut selection = Selection::new(2, bids, 1);
        assert_eq!(selection.winners(), vec![bid(0, 2, 0.2)]);
        let shared: Vec<bool> = selection.losers().map(|loser| selection.is_shared(loser)).collect();
        assert_eq!(shared, [true, false], "the other one found no slot");
    }

    #[test]
    fn a_high_price_gets_the_offer_only_with_at_least_half_of_the_highest_score() {
        for (score, winner) in [(0.3, 1), (0.29, 2)] {
            let bids = vec![Bid { price_micros: 6, ..bid(0, 1, score) }, bid(0, 2, 0.6)];
            let mut selection = Selection::for_ranker(1, bids, 1);
            assert_eq!(selection.winners()[0].campaign, winner);
            assert!(selection.is_taken(selection.losers().next().expect("one loses")));
        }
    }

    #[test]
    fn winners_are_the_best_offers_one_per_candidate() {
        let bids = vec![bid(0, 1, 0.5), bid(0, 2, 0.6), bid(1, 1, 0.9), bid(2, 3, 0.1), bid(3, 1, 0.0)];
        let mut selection = Selection::new(4, bids.clone(), 2);
        assert_eq!(selection.winners(), vec![bid(1, 1, 0.9), bid(0, 2, 0.6)]);
        assert_eq!(selection.winners(), vec![]);
        assert_eq!(Vec::from_iter(selection.losers().copied()), [bid(0, 1, 0.5), bid(2, 3, 0.1)]);
        let best = best_per_candidate(5, &bids);
        assert_eq!(best[0], Some(bid(0, 2, 0.6)));
        assert_eq!(best[4], None);
    }

    #[test]
    fn a_refused_take_falls_to_the_next_best_even_for_the_same_candidate() {
        let bids = vec![bid(0, 1, 0.9), bid(0, 2, 0.8), bid(1, 3, 0.7), bid(2, 4, 0.6)];
        let mut selection = Selection::new(3, bids, 2);
        let first = selection.winners();
        assert_eq!(first, vec![bid(0, 1, 0.9), bid(1, 3, 0.7)]);
        selection.refuse(&first[0]);
        assert_eq!(selection.winners(), vec![bid(0, 2, 0.8)]);
        selection.refuse(&bid(0, 2, 0.8));
        assert_eq!(selection.winners(), vec![bid(2, 4, 0.6)]);
        assert_eq!(selection.winners(), vec![]);
        assert_eq!(selection.losers().count(), 0);
    }

    #[test]
    fn full_ties_go_to_the_earlier_candidate_then_to_the_smaller_key() {
        let bids = vec![bid(1, 1, 0.5), bid(0, 9, 0.5), bid(0, 2, 0.5)];
        assert_eq!(Selection::new(2, bids, 2).winners(), vec![bid(0, 2, 0.5), bid(1, 1, 0.5)]);
    }

    #[test]
    fn offers_for_unknown_candidates_are_ignored() {
        let bids = vec![bid(5, 1, 0.5)];
        assert_eq!(best_per_candidate(2, &bids), vec![None, None]);
        assert_eq!(Selection::new(2, bids, 2).winners(), vec![]);
    }

    fn bids() -> impl Strategy<Value = Vec<Bid>> {
        let one = (0u32..8, 0u64..6, 0u8..5).prop_map(|(c, k, s)| bid(c, k, f64::from(s) / 4.0));
        prop::collection::vec(one, 0..40).prop_map(|mut bids| {
            // A campaign makes one bid per candidate.
            bids.sort_by_key(|o| (o.candidate, o.campaign));
            bids.dedup_by_key(|o| (o.candidate, o.campaign));
            bids
        })
    }

    proptest! {
        #[test]
        fn the_offers_of_a_candidate_win_in_their_order_while_takes_are_refused(bids in bids()) {
            let mut rivals: Vec<Bid> = bids.into_iter().filter(|o| o.candidate == 0 && o.score > 0.0).collect();
            let mut selection = Selection::new(1, rivals.clone(), 1);
            rivals.sort_by(Bid::prevails);
            for rival in rivals {
                prop_assert_eq!(selection.winners(), [rival]);
                selection.refuse(&rival);
            }
            prop_assert_eq!(selection.winners(), []);
        }

        #[test]
        fn the_order_of_the_answers_does_not_matter(bids in bids(), slots in 0usize..10, turn in 0usize..40) {
            let mut turned = bids.clone();
            turned.rotate_left(turn.min(bids.len()));
            prop_assert_eq!(best_per_candidate(8, &bids), best_per_candidate(8, &turned));
            prop_assert_eq!(Selection::new(8, bids, slots).winners(), Selection::new(8, turned, slots).winners());
        }

        #[test]
        fn placements_stay_within_the_slots_and_leave_no_better_offer_out(
            bids in bids(), slots in 0usize..10, refusals in prop::collection::vec(any::<bool>(), 40),
        ) {
            let mut selection = Selection::new(8, bids.clone(), slots);
            let (mut placed, mut refused, mut asked): (Vec<Bid>, Vec<Bid>, usize) = Default::default();
            loop {
                let winners = selection.winners();
                if winners.is_empty() {
                    break;
                }
                for winner in winners {
                    if refusals[asked] {
                        selection.refuse(&winner);
                        refused.push(winner);
                    } else {
                        placed.push(winner);
                    }
                    asked += 1;
                }
            }
            prop_assert!(placed.len() <= slots);
            let mut candidates: Vec<u32> = placed.iter().map(|o| o.candidate).collect();
            candidates.sort_unstable();
            candidates.dedup();
            prop_assert_eq!(candidates.len(), placed.len());
            // Each bid was placed, refused, useless, or lost to what was asked for before it.
            for bid in bids.iter().filter(|o| o.score > 0.0 && !placed.contains(o) && !refused.contains(o)) {
                let taken = placed.iter().any(|p| p.candidate == bid.candidate);
                prop_assert!(taken || placed.len() == slots, "{bid:?} was left out");
            }
            prop_assert_eq!(selection.losers().count() + placed.len() + refused.len(),
                bids.iter().filter(|o| o.score > 0.0).count());
        }
    }
}
