//! Estimates the streams that promotion adds, from promoted and held-out listeners.
//!
//! The held-out listeners show how many streams the promoted ones would have played anyway. Their streams are scaled up
//! in one of two ways, and a campaign with both kinds of claims adds up the results:
//!
//! - If a claim states the hold-out share, its stream is weighted by that share (Horvitz and Thompson). This holds
//!   however many placements a listener gets, and when the share changes.
//! - Otherwise the streams are scaled by the ratio of the groups' placements. This needs one constant share, and as many
//!   placements for a held-out listener as for a promoted one.
//!
//! The plays of one listener are not independent. A campaign therefore counts its listeners in 20 buckets, and the
//! variance comes from the differences between the buckets (by the delta method for a ratio). Each campaign is compared
//! with its own hold-outs. A listener has the same bucket in all campaigns, so their deviations can be added up.

mod method;

use std::ops::AddAssign;

pub use self::method::Method;
use crate::{
    guardrails::FrequencyLimit,
    history::{
        SpendHistory,
        buckets::{BUCKETS, Count, MILLION, PLAIN_COUNTS, WEIGHTED_COUNTS},
    },
};

/// The 97.5 % quantile of Student's t-distribution with `BUCKETS - 1` degrees of freedom.
const QUANTILE: f64 = 2.093;
/// The fewest placements in each group for an estimate.
const PLACEMENTS_MIN: f64 = 100.0;
/// The hold-outs must be enough for this many streams at the promoted rate. With fewer streams, the buckets say little
/// about the variance.
const STREAMS_MIN: f64 = 10.0;
/// The placements of one group of listeners.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Group {
    /// The claimed placements.
    pub placements: f64,
    /// Those that became a stream.
    pub streams: f64,
}

/// The sums over some campaigns from which their lift follows.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Lift {
    /// The campaigns that are compared.
    pub campaigns: f64,
    /// The campaigns that lack listeners in one of the groups. Only `waiting` has their placements.
    pub left_out: f64,
    /// The listeners who got the promotion.
    pub promoted: Group,
    /// The listeners who were held out.
    pub held_out: Group,
    /// The promoted and the held-out listeners of the campaigns that are left out.
    pub waiting: [Group; 2],
    /// The money that the promoted placements billed.
    pub micros: f64,
    additional: f64,
    /// The variance that the hold-outs would have if their plays were independent.
    independent_variance: f64,
    /// Each bucket's contribution to the error of `additional`.
    deviations: [f64; BUCKETS],
}

/// The additional streams with their 95 % interval.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Estimate {
    /// The best guess.
    pub additional: f64,
    /// The lower end of the interval.
    pub low: f64,
    /// The upper end of the interval.
    pub high: f64,
}

/// How many more placements each group needs for an estimate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Needed {
    /// Promoted placements.
    pub promoted: u64,
    /// Hold-outs.
    pub held_out: u64,
}

impl SpendHistory {
    /// Whether its lift may be too high, because held-out listeners reached a cap sooner than the others.
    /// `has_listener_cap` says whether the cluster caps the promotions of all campaigns together.
    pub fn may_bias_lift(&self, has_listener_cap: bool) -> bool {
        if self.buckets().is_empty() || self.buckets().caps_alike {
            return false;
        }
        let has_cap = self.campaign.spec.as_ref().is_some_and(|spec| FrequencyLimit::from(spec).is_set());
        let mut changed = self.changes.iter().flat_map(|change| &change.fields);
        has_listener_cap || has_cap || changed.any(|changed| changed.field == "frequency_cap")
    }

    /// The sums from which its lift follows.
    pub fn lift(&self) -> Lift {
        let mut lift = columns(&self.buckets().plain, PLAIN_COUNTS).map(Lift::by_placements).unwrap_or_default();
        if let Some(column) = columns(&self.buckets().weighted, WEIGHTED_COUNTS) {
            lift += Lift::by_share(column);
            (lift.campaigns, lift.left_out, lift.waiting) = (1.0, 0.0, Default::default());
        }
        let is_money = self.campaign.spec.as_ref().is_some_and(|spec| !spec.counts_plays);
        Lift { micros: if is_money { lift.micros } else { 0.0 }, ..lift }
    }
}

/// Reads one count of all buckets, each of which has `width` counts. It is `None` if nothing has been counted.
fn columns(counts: &[u64], width: usize) -> Option<impl Fn(Count) -> [f64; BUCKETS]> {
    let column = move |count: Count| std::array::from_fn(|bucket| counts[bucket * width + count as usize] as f64);
    (counts.len() == BUCKETS * width).then_some(column)
}

impl Group {
    /// The share of streams, after two streams and two other plays are added. A group without streams then still has a
    /// variance (Agresti and Coull).
    fn adjusted_rate(self) -> f64 {
        (self.streams + 2.0) / (self.placements + 4.0)
    }
}

impl Lift {
    /// The sums of one campaign's claims that stated no hold-out share.
    fn by_placements(column: impl Fn(Count) -> [f64; BUCKETS]) -> Self {
        let (promoted, own) = deviations(column(Count::Placements), column(Count::Streams));
        let (held_out, others) = deviations(column(Count::HeldOut), column(Count::HeldOutStreams));
        let Some((own, others)) = own.zip(others) else {
            return Self { left_out: 1.0, waiting: [promoted, held_out], ..Self::default() };
        };
        let scale = promoted.placements / held_out.placements;
        let rate = held_out.adjusted_rate();
        Self {
            campaigns: 1.0,
            promoted,
            held_out,
            micros: column(Count::Micros).iter().sum(),
            additional: promoted.streams - scale * held_out.streams,
            independent_variance: scale * scale * held_out.placements * rate * (1.0 - rate),
            deviations: std::array::from_fn(|bucket| own[bucket] - scale * others[bucket]),
            ..Self::default()
        }
    }

    /// The sums of one campaign's claims that stated their hold-out share. They count even without a hold-out. An
    /// owner's sum would be too low if it had only the campaigns that happened to meet held-out listeners.
    fn by_share(column: impl Fn(Count) -> [f64; BUCKETS]) -> Self {
        let sum = |count: Count| column(count).iter().sum::<f64>();
        let held_out = Group { placements: sum(Count::HeldOut), streams: sum(Count::HeldOutStreams) };
        let streams = column(Count::Streams);
        let anyway = column(Count::HeldOutStreamsWeight);
        let added: [f64; BUCKETS] = std::array::from_fn(|bucket| streams[bucket] - anyway[bucket] / f64::from(MILLION));
        let additional = added.iter().sum::<f64>();
        let buckets = BUCKETS as f64;
        let weight = sum(Count::HeldOutWeight) / f64::from(MILLION) / held_out.placements.max(1.0);
        Self {
            campaigns: 1.0,
            promoted: Group { placements: sum(Count::Placements), streams: sum(Count::Streams) },
            held_out,
            micros: sum(Count::Micros),
            additional,
            independent_variance: weight * (weight + 1.0) * held_out.placements * held_out.adjusted_rate(),
            // The mean comes from the same buckets, which shrinks their deviations.
            deviations: added.map(|added| (added - additional / buckets) / (1.0 - 1.0 / buckets).sqrt()),
            ..Self::default()
        }
    }

    /// The additional streams.
    ///
    /// # Errors
    /// There is not enough data yet.
    pub fn estimate(&self) -> Result<Estimate, Needed> {
        let Self { promoted, held_out, additional, .. } = *self;
        let rate = (promoted.streams + 1.0) / (promoted.placements + 2.0);
        let wanted = [PLACEMENTS_MIN, PLACEMENTS_MIN.max(STREAMS_MIN / rate)];
        if promoted.placements < wanted[0] || held_out.placements < wanted[1] {
            let more = |wanted: f64, group: Group, waiting: Group| {
                let counted = if self.campaigns > 0.0 { group } else { waiting };
                (wanted - counted.placements).max(0.0).ceil() as u64
            };
            let promoted = more(wanted[0], promoted, self.waiting[0]);
            let held_out = more(wanted[1], held_out, self.waiting[1]);
            // Placements that all belong to one listener are not enough, however many they are.
            return Err(Needed { promoted, held_out: held_out.max((promoted == 0).into()) });
        }
        let mut variance: f64 = self.deviations.iter().map(|deviation| deviation * deviation).sum();
        if held_out.streams < STREAMS_MIN {
            variance = variance.max(self.independent_variance);
        }
        let margin = QUANTILE * variance.sqrt();
        Ok(Estimate { additional, low: additional - margin, high: additional + margin })
    }

    fn numbers(&mut self) -> impl Iterator<Item = &mut f64> {
        let Self {
            campaigns,
            left_out,
            promoted,
            held_out,
            waiting,
            micros,
            additional,
            independent_variance,
            deviations,
        } = self;
        let groups = [promoted, held_out].into_iter().chain(waiting);
        let groups = groups.flat_map(|Group { placements, streams }| [placements, streams]);
        [campaigns, left_out, micros, additional, independent_variance].into_iter().chain(groups).chain(deviations)
    }

    /// The sums as a list, which nodes send to each other.
    pub fn to_numbers(mut self) -> Vec<f64> {
        self.numbers().map(|number| *number).collect()
    }

    /// The reverse of [`Lift::to_numbers`].
    pub fn from_numbers(numbers: &[f64]) -> Self {
        let mut lift = Self::default();
        lift.numbers().zip(numbers).for_each(|(own, number)| *own = *number);
        lift
    }
}

impl AddAssign for Lift {
    fn add_assign(&mut self, mut other: Self) {
        self.numbers().zip(other.numbers()).for_each(|(sum, added)| *sum += *added);
    }
}

/// A group's totals, and by how many streams each bucket deviates from the group's rate. There are no deviations unless
/// at least two buckets have placements.
fn deviations(placements: [f64; BUCKETS], streams: [f64; BUCKETS]) -> (Group, Option<[f64; BUCKETS]>) {
    let group = Group { placements: placements.iter().sum(), streams: streams.iter().sum() };
    if placements.iter().filter(|count| **count > 0.0).count() < 2 {
        return (group, None);
    }
    // The rate comes from the same buckets, which shrinks their deviations by this factor.
    let shrunk = (1.0 - placements.iter().map(|count| (count / group.placements).powi(2)).sum::<f64>()).sqrt();
    let rate = group.streams / group.placements;
    (group, Some(std::array::from_fn(|bucket| (streams[bucket] - rate * placements[bucket]) / shrunk)))
}
