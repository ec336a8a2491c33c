//! Finds the lowest listener cost at which each campaign could have had the same net gain, in hindsight.
//!
//! This is an assignment problem with one constraint for each campaign. Its Lagrangian gives each campaign a bonus that
//! is added to the worth of its tracks, and each slate then takes its best tracks. The search moves each bonus until the
//! campaign has its gain. Like a node, the optimum does not know which track a listener is more likely to stream.

use std::collections::HashMap;

use super::{
    visit::{Request, Slate},
    world::World,
};

/// The rounds of the search.
const ROUNDS: usize = 40;
/// A campaign's step grows by this factor while it keeps its direction, and shrinks by the second one when it turns.
const STEP_FACTORS: [f64; 2] = [1.2, 0.5];
/// Campaigns with the same track divide its gains in proportion to their bonuses to this power. A higher power is closer
/// to "the highest bonus wins", but two equal campaigns would then take all gains by turns.
const SHARPNESS: i32 = 16;

/// A candidate that is in the organic slate or belongs to a campaign.
#[derive(Clone, Copy)]
struct Entry {
    /// Its relevance as a share of the organic slate's.
    worth: f32,
    stream_chance: f32,
    /// The position of its campaigns in `Sample::groups`.
    group: u32,
}

/// Some slates of a market, with what they have cost and gained.
pub(super) struct Sample {
    /// For each slate, its organic tracks and then its other entries.
    entries: Vec<Entry>,
    lengths: Vec<[usize; 2]>,
    /// The sets of campaigns that have a track in common, and the position of each.
    groups: Vec<Vec<usize>>,
    positions: HashMap<Vec<usize>, u32>,
    /// Each campaign's net gain, in expected streams.
    gains: Vec<f64>,
    cost: f64,
}

impl Sample {
    pub(super) fn new(campaigns: usize) -> Self {
        let (entries, lengths, groups, positions) = Default::default();
        Self { entries, lengths, groups, positions, gains: vec![0.0; campaigns], cost: 0.0 }
    }

    /// Adds a slate that had this cost. `organic` are the positions of the slate without promotion.
    pub(super) fn add(&mut self, world: &World, request: &Request, organic: &[u32], slate: &Slate, cost: f64) {
        let relevance: f64 = organic.iter().map(|at| request.candidates[*at as usize].relevance).sum();
        if relevance <= 0.0 {
            return;
        }
        let others = (0..request.candidates.len() as u32).filter(|at| !organic.contains(at));
        let start = self.entries.len();
        let mut campaigns = Vec::new();
        for (place, at) in organic.iter().copied().chain(others).enumerate() {
            let candidate = request.candidates[at as usize];
            let is_organic = place < organic.len();
            campaigns.clear();
            campaigns.extend(world.owners(request, candidate.track));
            if !is_organic && campaigns.is_empty() {
                continue;
            }
            let streams = f64::from(candidate.stream_chance);
            if is_organic && !slate.tracks.contains(&at) {
                campaigns.iter().for_each(|campaign| self.gains[*campaign] -= streams);
            } else if !is_organic && let Some(payer) = slate.payer(at) {
                self.gains[payer] += streams;
            }
            let worth = (candidate.relevance / relevance) as f32;
            let group = self.group(&campaigns);
            self.entries.push(Entry { worth, stream_chance: candidate.stream_chance, group });
        }
        self.lengths.push([organic.len(), self.entries.len() - start]);
        self.cost += cost;
    }

    fn group(&mut self, campaigns: &[usize]) -> u32 {
        self.positions.get(campaigns).copied().unwrap_or_else(|| {
            let position = self.groups.len() as u32;
            self.groups.push(campaigns.to_vec());
            self.positions.insert(campaigns.to_vec(), position);
            position
        })
    }

    /// The cost of these slates divided by the optimum's. It is `None` if the optimum costs nothing.
    pub(super) fn cost_ratio(&self) -> Option<f64> {
        let first = 0.1 / self.lengths.first()?[0] as f64;
        let mut bonuses = vec![first; self.gains.len()];
        let mut steps = vec![first / 2.0; self.gains.len()];
        for _ in 0..ROUNDS {
            let (_, gains) = self.allocate(&bonuses);
            for (campaign, (bonus, step)) in bonuses.iter_mut().zip(&mut steps).enumerate() {
                let missing = self.gains[campaign] - gains[campaign];
                if missing.abs() < 1e-6 || (missing < 0.0 && *bonus == 0.0) {
                    continue;
                }
                let turns = missing * *step < 0.0;
                *step = (*step * STEP_FACTORS[usize::from(turns)]).abs().min(1.0).copysign(missing);
                // No track is worth more than 1, so a higher bonus buys nothing.
                *bonus = (*bonus + *step).clamp(0.0, 1.0);
            }
        }
        // Equal slates all change at the same bonus, so a gain cannot always be met exactly. Each placement that is still
        // missing would cost its campaign's bonus, and each one too many would save that.
        let (mut cost, gains) = self.allocate(&bonuses);
        for (campaign, chance) in self.mean_chances().into_iter().enumerate().filter(|(_, chance)| *chance > 0.0) {
            cost += bonuses[campaign] * (self.gains[campaign] - gains[campaign]) / chance;
        }
        (self.cost > 0.0 && cost > 0.0).then(|| self.cost / cost)
    }

    /// The mean chance of a stream for each campaign's tracks.
    fn mean_chances(&self) -> Vec<f64> {
        let add = |sum: &mut [f64; 2], [chances, count]: [f64; 2]| *sum = [sum[0] + chances, sum[1] + count];
        let mut of_groups = vec![[0.0; 2]; self.groups.len()];
        let mut of_campaigns = vec![[0.0; 2]; self.gains.len()];
        self.entries.iter().for_each(|of| add(&mut of_groups[of.group as usize], [of.stream_chance.into(), 1.0]));
        for (group, sum) in self.groups.iter().zip(of_groups) {
            group.iter().for_each(|campaign| add(&mut of_campaigns[*campaign], sum));
        }
        of_campaigns.into_iter().map(|[chances, count]| chances / count.max(1.0)).collect()
    }

    /// The summed cost and the campaigns' net gains if every slate takes its best tracks with these bonuses.
    fn allocate(&self, bonuses: &[f64]) -> (f64, Vec<f64>) {
        // All campaigns of a track lose if it is displaced, but only one gains if it enters.
        let of = |group: &Vec<usize>| {
            group.iter().fold((0.0, 0.0f64), |(sum, most), at| (sum + bonuses[*at], most.max(bonuses[*at])))
        };
        let (to_stay, to_enter): (Vec<f64>, Vec<f64>) = self.groups.iter().map(of).unzip();
        let mut lost = vec![0.0; self.groups.len()];
        let mut gained = vec![0.0; self.groups.len()];
        let mut cost = 0.0;
        let mut rest = &self.entries[..];
        let mut leaving = Vec::new();
        let mut entering = Vec::new();
        for &[organic, all] in &self.lengths {
            let valued = |entry: &Entry, by: &[f64]| (f64::from(entry.worth) + by[entry.group as usize], *entry);
            leaving.clear();
            leaving.extend(rest[..organic].iter().map(|entry| valued(entry, &to_stay)));
            let lowest = leaving.iter().map(|(value, _)| *value).fold(f64::INFINITY, f64::min);
            entering.clear();
            entering.extend(rest[organic..all].iter().map(|entry| valued(entry, &to_enter)).filter(|of| of.0 > lowest));
            rest = &rest[all..];
            if entering.is_empty() {
                continue;
            }
            leaving.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
            entering.sort_unstable_by(|a, b| b.0.total_cmp(&a.0));
            for ((_, new), (_, old)) in entering.iter().zip(&leaving).take_while(|(new, old)| new.0 > old.0) {
                cost += f64::from(old.worth - new.worth);
                gained[new.group as usize] += f64::from(new.stream_chance);
                lost[old.group as usize] += f64::from(old.stream_chance);
            }
        }
        let mut gains = vec![0.0; bonuses.len()];
        for (at, group) in self.groups.iter().enumerate() {
            let weight = |campaign: &usize| (bonuses[*campaign] / to_enter[at]).powi(SHARPNESS);
            let weights: f64 = group.iter().map(weight).sum();
            for campaign in group {
                let share = if gained[at] > 0.0 { weight(campaign) / weights } else { 0.0 };
                gains[*campaign] += share * gained[at] - lost[at];
            }
        }
        (cost, gains)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Slates of one track. Each has the campaigns of that track, and another candidate with its worth and campaigns.
    fn ratio(slates: &[(&[usize], f32, &[usize])], gains: &[f64], cost: f64) -> f64 {
        let mut sample = Sample { gains: gains.to_vec(), cost, ..Sample::new(0) };
        for &(organic, worth, other) in slates {
            for (worth, campaigns) in [(1.0, organic), (worth, other)] {
                let group = sample.group(campaigns);
                sample.entries.push(Entry { worth, stream_chance: 1.0, group });
            }
            sample.lengths.push([1, 2]);
        }
        sample.cost_ratio().expect("the gains cost something")
    }

    #[test]
    fn the_optimum_takes_the_cheapest_slates_and_counts_what_rivals_lose() {
        // Two plays cost at least 0.1 + 0.2.
        let alone: [(&[usize], f32, &[usize]); 3] = [(&[], 0.5, &[0]), (&[], 0.9, &[0]), (&[], 0.8, &[0])];
        assert!((ratio(&alone, &[2.0], 0.6) - 2.0).abs() < 1e-5);
        // The cheapest slate would take a play from campaign 1, unless that campaign may lose one.
        let rivals: [(&[usize], f32, &[usize]); 2] = [(&[1], 0.9, &[0]), (&[], 0.6, &[0])];
        assert!((ratio(&rivals, &[1.0, 0.0], 0.4) - 1.0).abs() < 1e-5);
        assert!((ratio(&rivals, &[1.0, -1.0], 0.4) - 4.0).abs() < 1e-5);
        // A play of a shared track counts for only one of its campaigns.
        let shared = alone.map(|(organic, worth, _)| (organic, worth, &[0, 1][..]));
        assert!((ratio(&shared, &[1.0, 1.0], 0.3) - 1.0).abs() < 1e-5);
    }
}
