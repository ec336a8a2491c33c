//! The stranded money of a shard. Each actor keeps its part current, so that metrics need not look at campaigns.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// The money that a shard's campaigns have reserved and do not expect to bill.
#[derive(Default)]
pub struct Stranded(Mutex<Amounts>);

#[derive(Default)]
struct Amounts {
    total_micros: u128,
    /// Each amount above 0, with its campaign.
    campaigns: BTreeSet<(u64, u64)>,
}

impl Stranded {
    /// Replaces a campaign's part of the sum.
    pub fn change(&self, campaign: u64, from_micros: u64, to_micros: u64) {
        if from_micros == to_micros {
            return;
        }
        let mut amounts = self.0.lock();
        amounts.total_micros = amounts.total_micros + u128::from(to_micros) - u128::from(from_micros);
        amounts.campaigns.remove(&(from_micros, campaign));
        if to_micros > 0 {
            amounts.campaigns.insert((to_micros, campaign));
        }
    }

    /// The sum over all campaigns.
    pub fn total_micros(&self) -> u128 {
        self.0.lock().total_micros
    }

    /// The amounts and keys of the campaigns with the most stranded money, largest first.
    pub fn most(&self, count: usize) -> Vec<(u64, u64)> {
        self.0.lock().campaigns.iter().rev().take(count).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_campaign_counts_with_its_latest_amount() {
        let stranded = Stranded::default();
        for (campaign, from_micros, to_micros) in [(1, 0, 50), (2, 0, 30), (3, 0, 90), (1, 50, 20), (3, 90, 0)] {
            stranded.change(campaign, from_micros, to_micros);
        }
        assert_eq!((stranded.total_micros(), stranded.most(5)), (50, vec![(30, 2), (20, 1)]));
    }
}
