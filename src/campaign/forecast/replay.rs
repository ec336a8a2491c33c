//! Replays the sampled requests, to see what all bids together do to the cutoffs and to the listener cost.
//!
//! It follows the rules of [`crate::slate`] and [`crate::merge`], but it only needs to know which candidates win.

use std::collections::BTreeMap;

use super::{
    campaign::{Bidder, Market},
    counts::draw,
    grid::{BANDS, Bands, Reach, STEPS, band_of, step},
    supply::{Source, Supply},
};
use crate::{day::DAY_MS, proto::SampledSlate};

/// The candidates of each band and source whose cutoffs are measured.
const PROBES_MAX: usize = 1_000;
/// The reach without competition weighs as much as this many of them.
const ALONE_PRIOR: f32 = 1.0;
/// Boosts vary by this much in both directions, as qualities and ceilings do.
const SPREAD: f32 = 0.15;
/// The campaigns of one track that bid in the replay.
const BIDDERS_MAX: usize = 32;
/// The share that passes a floor among all tracks weighs as much as this many of a campaign's own candidates.
const FLOOR_PRIOR: f32 = 3.0;

/// One campaign's chance to bid for one candidate.
pub(super) struct Bid {
    candidate: u32,
    pub(super) bidder: usize,
    /// The random factor on the boost.
    pub(super) spread: f32,
    /// A random number from 0 to 1.
    pub(super) draw: f32,
    /// Whether it stands for a campaign that will have been booked by then.
    pub(super) is_assumed: bool,
}

/// A sampled request at a moment of the future.
pub(super) struct Slate {
    pub(super) source: usize,
    room: usize,
    /// The summed value of the slate without promotion.
    value: f32,
    /// Its tracks, the least relevant first, each with the campaigns that have it.
    inside: Vec<(f32, Vec<usize>)>,
    /// The values of the other candidates.
    outside: Vec<f32>,
    /// The bids, in the order of their candidates.
    pub(super) bids: Vec<Bid>,
    /// The candidates whose cutoffs are measured, with their bands.
    probes: Vec<(u32, usize)>,
}

/// The sampled requests with the bids of a market.
pub(super) struct Replay {
    pub(super) slates: Vec<Slate>,
    /// For each campaign, its bids in each source by band.
    pub(super) bids: Vec<BTreeMap<usize, Bands>>,
    /// For each campaign, the share of the candidates within its reach that pass its floors.
    pub(super) above_floor: Vec<f64>,
}

fn need(value: f32, cutoff: f32) -> f32 {
    cutoff / value - 1.0
}

fn outside(sampled: &SampledSlate) -> impl Iterator<Item = (u64, f32)> {
    sampled.tracks.iter().copied().zip(sampled.values.iter().copied()).skip(sampled.organic as usize)
}

impl Replay {
    pub(super) fn new(market: &Market, sources: &[Source], supplies: &[Supply]) -> Self {
        let bidders = market.bidders();
        let campaigns = market.campaigns.len();
        let mut holders: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
        for (number, bidder) in bidders.iter().enumerate() {
            let uses_like =
                supplies.get(number).is_some_and(|supply| supply.samples.iter().any(|(_, is_like)| *is_like));
            let like = market.campaigns.get(number).and_then(|campaign| campaign.like).filter(|_| uses_like);
            bidder.tracks.iter().copied().chain(like).for_each(|track| holders.entry(track).or_default().push(number));
        }
        let mut replay = Self { slates: Vec::new(), bids: vec![BTreeMap::new(); campaigns], above_floor: Vec::new() };
        // The candidates within each campaign's reach, and those of them that pass its floors.
        let mut floors = vec![[0.0f32; 2]; campaigns];
        // The source, the need, the value, the typical relevance and the weight of each probe.
        let mut probed: Vec<(usize, f32, f32, f64, usize)> = Vec::new();
        for (number, source) in sources.iter().enumerate() {
            let band = |sampled: &SampledSlate, value: f32| band_of(step(need(value, sampled.cutoff)));
            let mut counts = [0usize; BANDS];
            let mut seen = [0usize; BANDS];
            for sampled in &source.counted.slates {
                outside(sampled).for_each(|(_, value)| counts[band(sampled, value)] += 1);
            }
            for sampled in &source.counted.slates {
                let seed = replay.slates.len() as u64;
                let flight = bidders[replay.slates.len() % market.asked];
                let length_ms = flight.end_ms.saturating_sub(flight.start_ms);
                let at_ms = flight.start_ms + (f64::from(draw(seed, 0)) * length_ms as f64) as u64;
                let takes_part = |number: &usize| {
                    let bidder = bidders[*number];
                    // Today's campaigns stand in for those that will be booked when they have ended.
                    let lasts = at_ms < bidder.end_ms || *number >= campaigns && at_ms > market.now_ms + DAY_MS;
                    let is_targeted = bidder.has_surface(source.surface) && bidder.has_market(sampled.market as u16);
                    bidder.start_ms <= at_ms && lasts && is_targeted
                };
                let holders_of = |track: u64| holders.get(&track).into_iter().flatten().copied().filter(takes_part);
                let mut slate = Slate::new(number, sampled, |track| holders_of(track).collect());
                for (candidate, (track, value)) in (0..).zip(outside(sampled)) {
                    let needed = need(value, sampled.cutoff);
                    let band = band(sampled, value);
                    slate.outside.push(value);
                    seen[band] += 1;
                    if seen[band].is_multiple_of(counts[band].div_ceil(PROBES_MAX)) {
                        slate.probes.push((candidate, band));
                        probed.push((
                            number,
                            needed,
                            value,
                            sampled.typical_relevance,
                            counts[band].div_ceil(PROBES_MAX),
                        ));
                    }
                    for bidder in holders_of(track).take(BIDDERS_MAX) {
                        let is_admitted = bidders[bidder].admits(value, sampled.typical_relevance);
                        let is_in_reach = f64::from(needed) < bidders[bidder].boost_cap;
                        if bidder < campaigns && is_in_reach {
                            floors[bidder][0] += 1.0;
                            floors[bidder][1] += f32::from(is_admitted);
                        }
                        if bidder < campaigns && is_admitted {
                            replay.bids[bidder].entry(number).or_default()[band] += 1.0;
                        }
                        if !(is_admitted && is_in_reach) {
                            continue;
                        }
                        let spread = 1.0 + SPREAD * (2.0 * draw(seed, track) - 1.0);
                        let is_assumed = at_ms >= bidders[bidder].end_ms;
                        slate.bids.push(Bid { candidate, bidder, spread, draw: draw(!seed, track), is_assumed });
                    }
                }
                replay.slates.push(slate);
            }
        }
        let above_floor = |(bidder, [all, passed]): (&&Bidder, [f32; 2])| {
            if bidder.relevance_floor <= 0.0 && bidder.relative_floor <= 0.0 {
                return 1.0;
            }
            let mut all_probes = f32::MIN_POSITIVE;
            let mut passed_probes = 0.0f32;
            for &(source, needed, value, typical_relevance, stride) in &probed {
                let is_in_reach = f64::from(needed) < bidder.boost_cap;
                if is_in_reach && bidder.has_surface(sources[source].surface) {
                    all_probes += stride as f32;
                    passed_probes += if bidder.admits(value, typical_relevance) { stride as f32 } else { 0.0 };
                }
            }
            let usual = if all_probes >= 1.0 { passed_probes / all_probes } else { 1.0 };
            // The usual share says nothing about tracks that are sampled often.
            let prior = FLOOR_PRIOR * FLOOR_PRIOR / (FLOOR_PRIOR + all);
            f64::from((passed + prior * usual) / (all + prior))
        };
        replay.above_floor = bidders.iter().zip(floors).map(above_floor).collect();
        replay
    }
}

/// How the candidates of one slate have fared. It is reused from slate to slate.
#[derive(Default)]
pub(super) struct Played {
    /// For each candidate, the round in which it has won, counted from 1, or 0.
    rounds: Vec<u8>,
    /// The last round, and the cutoffs in it of the candidates that stay out and of those that enter.
    round: u8,
    cutoffs: [f32; 2],
    /// The listener cost of each round.
    pub(super) costs: [f32; 2],
    /// The tracks that no round must spare, and those of them that each round has displaced.
    pub(super) exposed: u32,
    pub(super) displaced: [u32; 2],
    /// The strength and the position of each winning bid.
    pub(super) winners: Vec<(f32, usize)>,
    hurdles: Vec<(f32, bool)>,
    /// The paid campaigns that stay out, because they would displace a track of their own.
    withdrawn: Vec<usize>,
}

impl Slate {
    fn new(source: usize, sampled: &SampledSlate, holders: impl Fn(u64) -> Vec<usize>) -> Self {
        let room = sampled.room as usize;
        let length = sampled.length as usize;
        let named = sampled.tracks.iter().zip(&sampled.values).take(sampled.organic as usize);
        let unnamed = length.saturating_sub(named.len());
        let mut inside: Vec<(f32, Vec<usize>)> = vec![(sampled.cutoff, Vec::new()); unnamed];
        inside.extend(named.rev().map(|(track, value)| (*value, holders(*track))));
        let value = inside.iter().map(|(value, _)| value).sum::<f32>() * (length as f32 / inside.len().max(1) as f32);
        Self { source, room, value, inside, outside: Vec::new(), bids: Vec::new(), probes: Vec::new() }
    }

    /// The same request if this share of its tracks had campaigns. Bidder 0 has those in the slate, and bidder 1 the others.
    pub(super) fn with_campaigns_for(&self, share: f32, seed: u64) -> Self {
        let mut inside = Vec::new();
        for (position, (value, _)) in (0..).zip(&self.inside) {
            let holders = if draw(!seed, position) < share { vec![0] } else { Vec::new() };
            inside.push((*value, holders));
        }
        let mut bids = Vec::new();
        for candidate in 0..self.outside.len() as u32 {
            if draw(seed, candidate.into()) < share {
                bids.push(Bid { candidate, bidder: 1, spread: 1.0, draw: 0.0, is_assumed: false });
            }
        }
        Self { inside, bids, outside: self.outside.clone(), probes: Vec::new(), ..*self }
    }

    /// Plays the round of the paid campaigns, and with two `rounds` also that of the opt-ins. `protects` returns the first
    /// round in which a bidder's tracks are spared, and `boost` returns a bid's round and its boost.
    pub(super) fn play(
        &self,
        rounds: u8,
        protects: impl Fn(usize) -> u8,
        boost: impl Fn(&Bid) -> (u8, f32),
        played: &mut Played,
    ) {
        played.withdrawn.clear();
        // Each turn removes a campaign.
        loop {
            self.contest(rounds, &protects, &boost, played);
            let winners = played.winners.iter().map(|(_, at)| &self.bids[*at]);
            let paid = winners.take_while(|bid| played.rounds[bid.candidate as usize] == 1);
            let exposed = self.inside.iter().filter(|(_, holders)| holders.iter().all(|holder| protects(*holder) > 1));
            let mut losers = exposed.take(paid.clone().count()).flat_map(|(_, holders)| holders);
            let Some(own) = losers.find(|loser| paid.clone().any(|bid| bid.bidder == **loser)) else { return };
            played.withdrawn.push(*own);
        }
    }

    /// Plays the rounds without the campaigns that have withdrawn.
    fn contest(
        &self,
        rounds: u8,
        protects: impl Fn(usize) -> u8,
        boost: impl Fn(&Bid) -> (u8, f32),
        played: &mut Played,
    ) {
        played.rounds.clear();
        played.rounds.resize(self.outside.len(), 0);
        played.winners.clear();
        played.hurdles.clear();
        played.costs = [0.0; 2];
        for (value, holders) in &self.inside {
            match holders.iter().map(|bidder| protects(*bidder)).min() {
                Some(1) => {}
                first => played.hurdles.push((*value, first == Some(2))),
            }
        }
        played.exposed = played.hurdles.iter().filter(|(_, is_spared)| !is_spared).count() as u32;
        played.displaced = [0; 2];
        let mut last_in = f32::INFINITY;
        for round in 1..=rounds {
            let earlier = played.winners.len();
            if round == 2 {
                played.hurdles.drain(..earlier);
                played.hurdles.retain(|(value, is_spared)| !is_spared && *value < last_in);
            }
            played.hurdles.truncate(if round < rounds { usize::MAX } else { self.room - earlier });
            let lowest = played.hurdles.first().map_or(f32::INFINITY, |(value, _)| *value);
            for (at, bid) in self.bids.iter().enumerate().filter(|(_, bid)| played.rounds[bid.candidate as usize] == 0)
            {
                let (its_round, boost) = boost(bid);
                let strength = self.outside[bid.candidate as usize] * (1.0 + boost);
                if its_round != round || boost <= 0.0 || strength <= lowest || played.withdrawn.contains(&bid.bidder) {
                    continue;
                }
                match played.winners[earlier..].last_mut() {
                    Some(last) if self.bids[last.1].candidate == bid.candidate => {
                        *last = if strength > last.0 { (strength, at) } else { *last };
                    }
                    _ => played.winners.push((strength, at)),
                }
            }
            played.winners[earlier..]
                .sort_unstable_by(|one, other| other.0.total_cmp(&one.0).then(one.1.cmp(&other.1)));
            let hurdles = &played.hurdles[..played.hurdles.len().min(self.room - earlier)];
            let contenders = &played.winners[earlier..];
            let entering = contenders.iter().zip(hurdles).take_while(|(bid, hurdle)| bid.0 > hurdle.0).count();
            let mut best_out = contenders.get(entering).map_or(0.0, |bid| bid.0);
            let mut lost = 0.0f32;
            last_in = f32::INFINITY;
            for (&(strength, at), &(hurdle, is_spared)) in contenders.iter().zip(hurdles).take(entering) {
                let candidate = self.bids[at].candidate as usize;
                played.rounds[candidate] = round;
                played.displaced[usize::from(round) - 1] += u32::from(!is_spared);
                lost += hurdle - self.outside[candidate];
                (last_in, best_out) = (strength, best_out.max(hurdle));
            }
            played.cutoffs = [last_in.min(hurdles.get(entering).map_or(f32::INFINITY, |hurdle| hurdle.0)), best_out];
            played.costs[usize::from(round) - 1] = if self.value > 0.0 { lost / self.value } else { 0.0 };
            played.winners.truncate(earlier + entering);
            played.round = round;
        }
    }

    /// The boost that a candidate needed in the last round, after all other bids.
    fn needed(&self, candidate: u32, played: &Played) -> f32 {
        let cutoff = match played.rounds[candidate as usize] {
            0 => played.cutoffs[0],
            round if round == played.round => played.cutoffs[1],
            _ => f32::INFINITY,
        };
        need(self.outside[candidate as usize], cutoff)
    }

    /// The boost that a bid needed.
    pub(super) fn needed_by(&self, bid: &Bid, played: &Played) -> f32 {
        if played.withdrawn.contains(&bid.bidder) { f32::INFINITY } else { self.needed(bid.candidate, played) }
    }

    /// Counts the boosts that its probes needed.
    pub(super) fn probe(&self, played: &Played, needs: &mut Needs) {
        self.probes.iter().for_each(|&(candidate, band)| needs.0[band][step(self.needed(candidate, played))] += 1.0);
    }
}

/// For each band, the probes by the step of the boost that they needed. The last entry has those beyond all boosts.
#[derive(Clone)]
pub(super) struct Needs([[f32; STEPS + 1]; BANDS]);

impl Needs {
    pub(super) const NONE: Self = Self([[0.0; STEPS + 1]; BANDS]);

    pub(super) fn reach(&self, alone: &Reach) -> Reach {
        Reach(std::array::from_fn(|band| {
            let all = self.0[band].iter().sum::<f32>();
            let mut below = 0.0f32;
            let prior = ALONE_PRIOR * ALONE_PRIOR / (ALONE_PRIOR + all);
            std::array::from_fn(|step| {
                let share = (below + prior * alone.0[band][step]) / (all + prior);
                below += self.0[band][step];
                share
            })
        }))
    }
}

#[cfg(test)]
mod tests;
