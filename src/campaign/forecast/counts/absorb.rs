//! Adds the counts of a node that leaves the cluster to those of one that stays.

use super::{ForecastCounts, draw};
use crate::{
    forecast::{row::WINDOWS, table::PARTS},
    proto::{CountedSource, CountedWindow},
};

impl ForecastCounts {
    /// Adds the counts of a node that has seen other requests in the same time. The longer history keeps its windows.
    pub fn absorb(&mut self, mut other: Self) {
        if (other.traffic.observed_ms, other.traffic.windows.len())
            > (self.traffic.observed_ms, self.traffic.windows.len())
        {
            std::mem::swap(self, &mut other);
        }
        if other.traffic.windows.len() != WINDOWS {
            return;
        }
        // The windows of two nodes end at different times, so the other's counts are spread evenly over these.
        let lengths_ms: [f64; WINDOWS] = std::array::from_fn(|at| self.traffic.windows[at].observed_ms());
        let whole_ms: f64 = lengths_ms.iter().sum();
        let shares = if whole_ms > 0.0 { lengths_ms.map(|ms| ms / whole_ms) } else { [0.0, 0.0, 1.0] };
        self.absorb_rows(&other, shares);
        self.listeners.iter_mut().zip(&other.listeners).for_each(|(own, other)| own.merge(other));

        let own = &mut self.traffic;
        let other = other.traffic;
        let sum = other.windows.iter().fold(CountedWindow::empty(), |sum, window| sum.joined(window, 1.0));
        for (window, share) in own.windows.iter_mut().zip(shares) {
            window.requests += sum.requests * share;
            window.weight += sum.weight * share;
            window.weight_squares += sum.weight_squares * share;
            window.samples += (sum.samples as f64 * share).round() as u64;
        }
        own.recent_requests += other.recent_requests;
        own.taken_over_ms = own.until_ms.max(other.until_ms);
        for (slot, outcomes) in &other.outcomes {
            own.outcomes.entry(*slot).or_default().add(1.0, outcomes);
        }
        let sketches = [&mut own.listeners, &mut own.candidates, &mut own.tracks];
        for (own, other) in sketches.into_iter().zip([other.listeners, other.candidates, other.tracks]) {
            own.iter_mut().zip(other).for_each(|(own, other)| own.pool(&other));
        }
        for (key, CountedSource { surface, slot, has_slate, has_offers, markets, slates }) in other.sources {
            let new = CountedSource { surface, slot, has_slate, has_offers, ..CountedSource::default() };
            let source = own.sources.entry(key).or_insert(new);
            markets.into_iter().for_each(|(market, weight)| *source.markets.entry(market).or_default() += weight);
            for (seed, slate) in (0..).zip(slates) {
                own.keep(key, slate, seed);
            }
        }
    }

    fn absorb_rows(&mut self, other: &Self, shares: [f64; WINDOWS]) {
        for mut row in (0..PARTS).flat_map(|part| other.table.part(part)).copied() {
            row.catch_up(other.traffic.ageing());
            let weight = row.weight();
            let Some(own) = self.table.enter(row.key, weight, self.traffic.ageing(), || draw(row.key, 0)) else {
                continue;
            };
            own.windows.iter_mut().zip(shares).for_each(|(sum, share)| *sum += weight * share as f32);
            own.bands.iter_mut().zip(row.bands).for_each(|(sum, weight)| *sum += weight);
            for (market, weight) in row.markets.into_iter().zip(row.market_weights).filter(|(_, weight)| *weight > 0.0)
            {
                own.add_market(market, weight, || draw(row.key, market.into()));
            }
        }
    }
}
