//! How a market went.

use andante_campaign::{explain::Losses, proto::Kind};
use serde::Serialize;

use super::{
    Allocation, DAY_MS, Resilience,
    record::{Balance, Record, Tally},
};

/// Campaigns with as many plays or more hold to their plan by the hour.
const STEADY_PLAYS: u64 = 300;

/// Placements of a pair from which on its shares are no matter of chance.
const SURE_PLACEMENTS: usize = 2_000;

/// A campaign is on plan if it is within this share of its budget, or within this many plays.
const ON_PLAN_SHARE: f64 = 0.1;
const ON_PLAN_PLAYS: f64 = 2.0;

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
    /// The opportunities that were lost, by reason.
    pub lost: Vec<Lost>,
    /// Placements.
    pub placements: u64,
    /// The placements that listeners skipped.
    pub skips: u64,
    /// Like `utilisation`, without the campaigns that mostly promote disliked tracks. It is 0 if no campaign is left.
    pub liked_utilisation: [f64; 3],
    /// The placements that had the old price more than two seconds after an edit.
    pub at_old_price: u64,
    /// The state of the market after an eighth of the flight, and after each of its first three quarters.
    pub progress: Vec<Progress>,
    /// With the option `daily_cap`, the highest share of its cap that a campaign has spent on the placements of one day.
    /// Late plays are left out.
    pub daily_cap_used: Option<f64>,
    /// Listener cost, net gain, and who got the placements.
    pub allocation: Allocation,
    /// The work between the nodes.
    pub exchange: Exchange,
    /// The listener cost as the nodes have measured it.
    pub measured_cost: Option<f64>,
    /// What the opt-ins got, if there are any. Delivery and gain count only the other campaigns.
    pub opt_ins: Option<OptIns>,
    /// What the shocks have done, if there were any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resilience: Option<Resilience>,
}

/// The result of all opt-ins of a market.
#[derive(Clone, Debug, Serialize)]
pub struct OptIns {
    /// The artists that are opted in.
    pub artists: usize,
    /// Their promoted plays.
    pub plays: u64,
    /// Their part of the listener cost.
    pub listener_cost: f64,
}

/// What the cells of an offline market and their leader have done for each other.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Exchange {
    /// The opportunities of all nodes that the actors have learned from.
    pub opportunities: u64,
    /// The steps of the actors.
    pub steps: u64,
    /// The reports of the followers' cells, including those that a call for a token carried.
    pub reports: u64,
    /// The followers' calls for a token of the leader.
    pub calls_for_tokens: u64,
    /// The claims that a node refused.
    pub refused_claims: u64,
}

/// The state of a market at one time of the flight. All figures are shares.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Progress {
    /// The part of the flight that is over.
    pub flight: f64,
    /// The part of the traffic that has come, which is what the plan wants billed.
    pub planned: f64,
    /// The billed part of a budget, as the mean of all campaigns.
    pub billed: f64,
    /// The share of campaigns whose spend differs from the plan by at most a tenth of their budget, or by two plays.
    pub on_plan: f64,
    /// The part of all budgets that the cluster reports as stranded.
    pub stranded_reported: f64,
    /// The part of all budgets that is reserved and will not be billed.
    pub stranded: f64,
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
    /// `balances` are those of all campaigns after the last outcome.
    pub(super) fn new(record: &Record, balances: &[Balance], losses: &Losses) -> Self {
        let Record { world, tallies, .. } = record;
        let utilisation = |campaigns: &[usize]| utilisation(campaigns.iter().map(|at| &balances[*at]));
        let mut by_size: Vec<usize> = (0..tallies.len()).collect();
        by_size.sort_by_key(|at| world.campaigns[*at].plays());
        let sizes = by_size
            .chunks(tallies.len().div_ceil(10).max(1))
            .map(|class| SizeClass {
                plays: [class[0], class[class.len() - 1]].map(|at| world.campaigns[at].plays()),
                campaigns: class.len(),
                utilisation: utilisation(class),
                value_ratio: value_ratio(class.iter().map(|at| &tallies[*at])),
            })
            .collect();
        let liked: Vec<usize> = by_size.iter().copied().filter(|at| !world.campaigns[*at].is_disliked).collect();

        let pairs =
            tallies.as_chunks::<2>().0.iter().take(world.pairs).map(|pair| [0, 1].map(|at| pair[at].placements.len()));
        let shares = pairs.filter(|[a, b]| a + b >= SURE_PLACEMENTS).map(|[a, b]| a.min(b) as f64 / (a + b) as f64);

        let hours = hours(record);
        let placements = || tallies.iter().flat_map(|tally| &tally.placements);
        let at_old_price =
            tallies.iter().zip(&world.campaigns).map(|(tally, plan)| tally.at_old_price(plan.spec.price_micros));
        let lost = losses.each().map(|(reason, count)| Lost { reason: reason.text(), count });
        let allocation = record.hearing.allocation(balances);
        let cost_ratio = allocation.cost_ratio;
        Report {
            requests: record.hours.iter().sum(),
            billed: balances.iter().map(|balance| balance.billed).sum(),
            overspend_micros: balances
                .iter()
                .map(|balance| (balance.settled_micros + balance.open_micros).saturating_sub(balance.budget_micros))
                .sum(),
            utilisation: utilisation(&by_size),
            sizes,
            equal_share: shares.fold(0.5, f64::min),
            hour_gap: hours.iter().map(|hour| (hour.spend - hour.traffic).abs()).fold(0.0, f64::max),
            hours,
            lost: lost.filter(|lost| lost.count > 0).collect(),
            placements: placements().count() as u64,
            skips: placements().filter(|placed| placed.fate.is_some_and(|fate| fate.kind == Kind::Skip)).count() as u64,
            liked_utilisation: utilisation(&liked),
            at_old_price: at_old_price.sum::<usize>() as u64,
            progress: record.samples.iter().map(|(at_ms, balances)| progress(record, *at_ms, balances)).collect(),
            daily_cap_used: world.options.daily_cap.map(|_| daily_cap_used(record)),
            allocation,
            exchange: Exchange::default(),
            measured_cost: None,
            opt_ins: None,
            resilience: world
                .options
                .shocks
                .as_ref()
                .map(|shocks| Resilience::new(shocks, record, balances, cost_ratio)),
        }
    }
}

fn utilisation<'a>(balances: impl Iterator<Item = &'a Balance> + Clone) -> [f64; 3] {
    let mut shares: Vec<f64> = balances.clone().map(Balance::billed_share).collect();
    if shares.is_empty() {
        return [0.0; 3];
    }
    shares.sort_by(f64::total_cmp);
    let [billed, budget] = balances.fold([0, 0], |sum, of| [sum[0] + of.settled_micros, sum[1] + of.budget_micros]);
    [shares[shares.len() / 20], shares[shares.len() / 2], billed as f64 / budget as f64]
}

fn daily_cap_used(Record { world, tallies, .. }: &Record) -> f64 {
    let mut most = 0.0f64;
    for (tally, plan) in tallies.iter().zip(&world.campaigns) {
        for day in tally.placements.chunk_by(|one, other| one.at_ms / DAY_MS == other.at_ms / DAY_MS) {
            let billed = day.iter().filter(|placement| {
                placement.fate.is_some_and(|fate| fate.kind == Kind::Stream && fate.delay_ms < plan.spec.hold_ms)
            });
            let micros: u64 = billed.map(|placement| placement.price_micros).sum();
            most = most.max(micros as f64 / plan.spec.daily_cap_micros as f64);
        }
    }
    most
}

fn progress(record: &Record, at_ms: u64, balances: &[Balance]) -> Progress {
    let world = record.world;
    let campaigns = balances.len() as f64;
    let planned_of = |start_ms: u64, end_ms: u64| {
        world.week.mass(start_ms, at_ms.clamp(start_ms, end_ms)) / world.week.mass(start_ms, end_ms)
    };
    let on_plan = balances.iter().zip(&world.campaigns).filter(|(balance, plan)| {
        // A difference of exactly the tolerance must not fail by rounding.
        (balance.billed_share() - planned_of(plan.spec.start_ms, plan.spec.end_ms)).abs()
            <= ON_PLAN_SHARE.max(ON_PLAN_PLAYS / plan.plays() as f64) + 1e-9
    });
    let sum = |of: fn(&Balance) -> u64| balances.iter().map(of).sum::<u64>() as f64;
    let billing_micros: u64 = record.tallies.iter().map(|tally| tally.billing_micros(at_ms)).sum();
    let budgets = sum(|balance| balance.budget_micros);
    Progress {
        flight: (at_ms - world.start_ms) as f64 / (world.end_ms - world.start_ms) as f64,
        planned: planned_of(world.start_ms, world.end_ms),
        billed: balances.iter().map(Balance::billed_share).sum::<f64>() / campaigns,
        on_plan: on_plan.count() as f64 / campaigns,
        stranded_reported: sum(|balance| balance.stranded_micros) / budgets,
        stranded: (sum(|balance| balance.open_micros) - billing_micros as f64).max(0.0) / budgets,
    }
}

fn value_ratio<'a>(tallies: impl Iterator<Item = &'a Tally>) -> f64 {
    let mut taken = 0.0;
    let mut best = 0.0;
    for tally in tallies {
        let mut seen = tally.seen.clone();
        seen.sort_unstable_by(|a, b| b.total_cmp(a));
        taken += tally.placements.iter().map(|placement| placement.value).sum::<f64>();
        best += seen.iter().take(tally.placements.len()).map(|value| f64::from(*value)).sum::<f64>();
    }
    if best > 0.0 { taken / best } else { 0.0 }
}

/// The spend of the larger campaigns by the hour. It is empty if none of them has a placement.
fn hours(record: &Record) -> Vec<HourShare> {
    // Each campaign counts the same, however large.
    let mut spend = vec![0.0; record.hours.len()];
    let steady = record.tallies.iter().zip(&record.world.campaigns).filter(|(_, plan)| plan.plays() >= STEADY_PLAYS);
    for (Tally { placements, .. }, _) in steady {
        let all_micros = placements.iter().map(|placement| placement.price_micros).sum::<u64>() as f64;
        for placement in placements {
            spend[record.hour(placement.at_ms)] += placement.price_micros as f64 / all_micros;
        }
    }
    let all_spend = spend.iter().sum::<f64>();
    let all_traffic = record.hours.iter().sum::<u64>() as f64;
    let mut spent = 0.0;
    let mut seen = 0.0;
    let hours = spend.iter().zip(&record.hours).map(|(spend, traffic)| {
        spent += spend / all_spend;
        seen += *traffic as f64 / all_traffic;
        HourShare { spend: spent, traffic: seen }
    });
    if all_spend > 0.0 { hours.collect() } else { Vec::new() }
}
