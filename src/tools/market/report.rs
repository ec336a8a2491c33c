//! How a market went.

use andante_campaign::{
    book::Book,
    explain::{Losses, LostReason},
    traffic::HOUR_MS,
};
use serde::Serialize;

use super::{
    START_MS,
    world::{PAIRS, World},
};

/// Campaigns with as many plays or more hold to their plan by the hour.
const STEADY_PLAYS: u64 = 300;

/// Placements of a pair from which on its shares are no matter of chance.
const SURE_PLACEMENTS: usize = 2_000;

/// The opportunities and the placements of one campaign.
pub(super) struct Tally {
    key: u64,
    /// The values of all opportunities.
    pub(super) seen: Vec<f32>,
    /// The values of those that got a placement.
    pub(super) taken: Vec<f32>,
    /// The time of each placement.
    pub(super) taken_ms: Vec<u64>,
}

impl Tally {
    pub(super) fn new(key: u64) -> Self {
        Self { key, seen: Vec::new(), taken: Vec::new(), taken_ms: Vec::new() }
    }
}

/// The result of a market.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Requests.
    pub requests: u64,
    /// Placements that were billed.
    pub billed: u64,
    /// Most money billed and reserved beyond a campaign's budget: must be 0.
    pub overspend_micros: u64,
    /// Billed over budget of all campaigns: the 5th percentile, the median, and of all together.
    pub utilisation: [f64; 3],
    /// Campaigns by size, the smallest first.
    pub sizes: Vec<SizeClass>,
    /// Of each pair of equal campaigns, the share of placements of the one that got less; the lowest of all pairs that
    /// have enough of them to tell.
    pub equal_share: f64,
    /// Share of the spend of larger campaigns, and of the traffic, until the end of each hour.
    pub hours: Vec<HourShare>,
    /// Most by which the two differ.
    pub hour_gap: f64,
    /// Opportunities lost after pacing had accepted them, by reason.
    pub lost: Vec<Lost>,
}

/// Opportunities lost for one reason.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Lost {
    /// The reason, in words.
    pub reason: &'static str,
    /// How many.
    pub count: u64,
}

/// Campaigns of similar size.
#[derive(Clone, Debug, Serialize)]
pub struct SizeClass {
    /// Plays that the smallest and the largest budget pays for.
    pub plays: [u64; 2],
    /// Campaigns.
    pub campaigns: usize,
    /// Billed over budget: the 5th percentile, the median, and of all together.
    pub utilisation: [f64; 3],
    /// Value of the placements over that of as many of the best opportunities in hindsight, rivals and escrow ignored.
    pub value_ratio: f64,
}

/// Shares until the end of an hour.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct HourShare {
    /// Of the spend.
    pub spend: f64,
    /// Of the traffic.
    pub traffic: f64,
}

impl Report {
    pub(super) fn new(world: &World, book: &Book, tallies: &[Tally], losses: &Losses, traffic: &[u64]) -> Self {
        let states: Vec<_> = tallies.iter().map(|tally| book.campaign(tally.key).expect("campaigns stay")).collect();
        let utilisation = |campaigns: &[usize]| {
            let money = |at: &usize| [states[*at].ledger.settled_micros(), states[*at].ledger.budget_micros()];
            let all = campaigns.iter().map(money);
            let mut shares: Vec<f64> = all.clone().map(|[billed, budget]| billed as f64 / budget as f64).collect();
            shares.sort_by(f64::total_cmp);
            let [billed, budget] = all.fold([0, 0], |sum, of| [sum[0] + of[0], sum[1] + of[1]]);
            [shares[shares.len() / 20], shares[shares.len() / 2], billed as f64 / budget as f64]
        };
        let mut by_size: Vec<usize> = (0..tallies.len()).collect();
        by_size.sort_by_key(|at| world.campaigns[*at].plays);
        let sizes = by_size
            .chunks(tallies.len().div_ceil(10).max(1))
            .map(|class| SizeClass {
                plays: [class[0], class[class.len() - 1]].map(|at| world.campaigns[at].plays),
                campaigns: class.len(),
                utilisation: utilisation(class),
                value_ratio: value_ratio(class.iter().map(|at| &tallies[*at])),
            })
            .collect();

        let pairs =
            (0..PAIRS.min(tallies.len() / 2)).map(|pair| [2 * pair, 2 * pair + 1].map(|at| tallies[at].taken.len()));
        let shares = pairs.filter(|[a, b]| a + b >= SURE_PLACEMENTS).map(|[a, b]| a.min(b) as f64 / (a + b) as f64);

        let hours = hours(world, tallies, traffic);
        let lost = |reason: LostReason| Lost { reason: reason.text(), count: losses[reason] };
        Report {
            requests: traffic.iter().sum(),
            billed: states.iter().map(|state| state.counters.billed).sum(),
            overspend_micros: states
                .iter()
                .map(|state| state.ledger.lowest_budget_micros().saturating_sub(state.ledger.budget_micros()))
                .sum(),
            utilisation: utilisation(&by_size),
            sizes,
            equal_share: shares.fold(0.5, f64::min),
            hour_gap: hours.iter().map(|hour| (hour.spend - hour.traffic).abs()).fold(0.0, f64::max),
            hours,
            lost: LostReason::ALL.map(lost).into_iter().filter(|lost| lost.count > 0).collect(),
        }
    }
}

fn value_ratio<'a>(tallies: impl Iterator<Item = &'a Tally>) -> f64 {
    let sum = |values: &[f32]| values.iter().map(|value| f64::from(*value)).sum::<f64>();
    let (mut taken, mut best) = (0.0, 0.0);
    for tally in tallies {
        let mut seen = tally.seen.clone();
        seen.sort_unstable_by(|a, b| b.total_cmp(a));
        taken += sum(&tally.taken);
        best += sum(&seen[..tally.taken.len()]);
    }
    taken / best
}

fn hours(world: &World, tallies: &[Tally], traffic: &[u64]) -> Vec<HourShare> {
    // Each campaign counts the same, however large.
    let mut spend = vec![0.0; traffic.len()];
    let steady = tallies.iter().zip(&world.campaigns).filter(|(_, plan)| plan.plays >= STEADY_PLAYS);
    for (tally, _) in steady {
        let hour = |taken_ms: &u64| ((taken_ms - START_MS) / HOUR_MS) as usize;
        let each = 1.0 / tally.taken_ms.len().max(1) as f64;
        tally.taken_ms.iter().for_each(|taken_ms| spend[hour(taken_ms).min(traffic.len() - 1)] += each);
    }
    let (all_spend, all_traffic) = (spend.iter().sum::<f64>(), traffic.iter().sum::<u64>() as f64);
    let (mut spent, mut seen) = (0.0, 0.0);
    spend
        .iter()
        .zip(traffic)
        .map(|(spend, traffic)| {
            spent += spend / all_spend;
            seen += *traffic as f64 / all_traffic;
            HourShare { spend: spent, traffic: seen }
        })
        .collect()
}
