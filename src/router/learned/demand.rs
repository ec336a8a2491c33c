//! How many requests for placements come from each market.

use std::sync::atomic::{AtomicU32, Ordering};

use andante_campaign::markets::is_market;

const LETTERS: usize = 26;

/// Requests for placements that clients sent to this node, by market. Counting is one atomic addition.
pub struct Demand {
    /// By the two letters of the market.
    requests: [AtomicU32; LETTERS * LETTERS],
}

impl Default for Demand {
    fn default() -> Self {
        Self { requests: [const { AtomicU32::new(0) }; LETTERS * LETTERS] }
    }
}

impl Demand {
    /// Counts a request.
    #[inline]
    pub(crate) fn count(&self, market: &str) {
        let letter = |byte: u8| usize::from(byte.wrapping_sub(b'A'));
        if let [first, second] = *market.as_bytes()
            && letter(first) < LETTERS
            && letter(second) < LETTERS
        {
            self.requests[letter(first) * LETTERS + letter(second)].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The requests of each market since the last call, if it has some. Codes that are no market's are left out.
    pub fn take(&self) -> Vec<(String, u32)> {
        let letter = |number: usize| char::from(b'A' + number as u8);
        let taken = self.requests.iter().map(|requests| requests.swap(0, Ordering::Relaxed)).enumerate();
        taken
            .filter(|(_, requests)| *requests > 0)
            .map(|(at, requests)| (String::from_iter([letter(at / LETTERS), letter(at % LETTERS)]), requests))
            .filter(|(market, _)| is_market(market))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_once_for_markets_that_exist() {
        let demand = Demand::default();
        for market in ["SE", "DE", "SE", "ZZ", "AD", "ZW", "se", "S", "SWE", ""] {
            demand.count(market);
        }
        let counted = [("AD", 1), ("DE", 1), ("SE", 2), ("ZW", 1)];
        assert_eq!(demand.take(), counted.map(|(market, requests): (&str, u32)| (market.to_owned(), requests)));
        assert!(demand.take().is_empty());
    }
}
