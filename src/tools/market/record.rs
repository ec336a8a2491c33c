//! What the callers of a market saw.

use andante_campaign::{forecast::Interval, proto::Kind, traffic::HOUR_MS};

use super::{
    allocation::Hearing,
    visit::Request,
    world::{Fate, World},
};

/// Placements may have the old price for this long after an edit.
const EDIT_MS: u64 = 2_000;

/// A placement that a caller got.
#[derive(Clone, Copy)]
pub(super) struct Placement {
    pub(super) at_ms: u64,
    /// Its relevance, as a multiple of the [`Record::unit`].
    pub(super) value: f64,
    pub(super) price_micros: u64,
    pub(super) fate: Option<Fate>,
}

/// A campaign's money, as the cluster reports it.
#[derive(Clone, Copy, Default)]
pub(super) struct Balance {
    pub(super) budget_micros: u64,
    pub(super) settled_micros: u64,
    pub(super) open_micros: u64,
    pub(super) stranded_micros: u64,
    /// The number of billed placements.
    pub(super) billed: u64,
    /// The late plays that were billed, and those for which no money was left.
    pub(super) billed_late: u64,
    pub(super) unfunded: u64,
}

impl Balance {
    pub(super) fn billed_share(&self) -> f64 {
        self.settled_micros as f64 / self.budget_micros as f64
    }
}

/// The opportunities and the placements of one campaign.
#[derive(Default)]
pub(super) struct Tally {
    /// The values of all opportunities.
    pub(super) seen: Vec<f32>,
    pub(super) placements: Vec<Placement>,
    /// When its price was changed.
    edited_ms: Option<u64>,
}

impl Tally {
    /// The money of the placements that are out at this time and will be streamed.
    pub(super) fn billing_micros(&self, at_ms: u64) -> u64 {
        let will_bill = |placement: &&Placement| {
            let is_pending = |fate: Fate| fate.kind == Kind::Stream && at_ms < placement.at_ms + fate.delay_ms;
            placement.at_ms <= at_ms && placement.fate.is_some_and(is_pending)
        };
        self.placements.iter().filter(will_bill).map(|placement| placement.price_micros).sum()
    }

    /// The placements that had this price although the campaign had been edited in time.
    pub(super) fn at_old_price(&self, price_micros: u64) -> usize {
        let is_late = |placement: &&Placement| self.edited_ms.is_some_and(|at_ms| placement.at_ms > at_ms + EDIT_MS);
        self.placements.iter().filter(is_late).filter(|placement| placement.price_micros == price_micros).count()
    }
}

/// Everything that the report needs, apart from the final balances.
pub(super) struct Record<'a> {
    pub(super) world: &'a World,
    pub(super) tallies: Vec<Tally>,
    /// In a market with shocks, the plays that each campaign was projected to have at its end.
    pub(super) projections: Vec<Interval>,
    /// The requests in each hour.
    pub(super) hours: Vec<u64>,
    /// The balances of all campaigns at some times of the flight.
    pub(super) samples: Vec<(u64, Vec<Balance>)>,
    pub(super) hearing: Hearing<'a>,
}

impl<'a> Record<'a> {
    pub(super) fn new(world: &'a World) -> Self {
        let tallies = world.campaigns.iter().map(|_| Tally::default()).collect();
        let hours = vec![0; ((world.end_ms - world.start_ms) / HOUR_MS) as usize + 1];
        Self { world, tallies, projections: Vec::new(), hours, samples: Vec::new(), hearing: Hearing::new(world) }
    }

    /// The hour of the flight that contains this time.
    pub(super) fn hour(&self, at_ms: u64) -> usize {
        ((at_ms.saturating_sub(self.world.start_ms) / HOUR_MS) as usize).min(self.hours.len() - 1)
    }

    pub(super) fn request(&mut self, at_ms: u64) {
        let hour = self.hour(at_ms);
        self.hours[hour] += 1;
    }

    /// The relevance that has the value 1 in a request, which is its slate's cutoff.
    pub(super) fn unit(&self, request: &Request) -> f64 {
        request.cutoff(self.world.slate_length()).max(f64::MIN_POSITIVE)
    }

    /// Counts the opportunities of a request with their plain values. A track in the slate is none.
    pub(super) fn opportunities(&mut self, request: &Request, unit: f64) {
        let world = self.world;
        for candidate in request.candidates.iter().filter(|candidate| candidate.relevance < unit) {
            world.owners(request, candidate.track).for_each(|at| self.opportunity(at, candidate.relevance / unit));
        }
    }

    fn opportunity(&mut self, campaign: usize, value: f64) {
        self.tallies[campaign].seen.push(value as f32);
    }

    pub(super) fn placement(&mut self, campaign: usize, placement: Placement) {
        self.tallies[campaign].placements.push(placement);
    }

    pub(super) fn edit(&mut self, campaign: usize, at_ms: u64) {
        self.tallies[campaign].edited_ms = Some(at_ms);
    }

    pub(super) fn sample(&mut self, at_ms: u64, balances: Vec<Balance>) {
        self.samples.push((at_ms, balances));
    }
}
