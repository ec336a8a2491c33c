//! The stranded money of a shard. Each actor keeps its part current, so that metrics need not look at campaigns.

use parking_lot::Mutex;

/// The money that a shard's campaigns have reserved and do not expect to bill.
#[derive(Default)]
pub struct Stranded(Mutex<u128>);

impl Stranded {
    /// Replaces a campaign's part of the sum.
    pub fn change(&self, from_micros: u64, to_micros: u64) {
        if from_micros == to_micros {
            return;
        }
        let mut total_micros = self.0.lock();
        *total_micros = *total_micros + u128::from(to_micros) - u128::from(from_micros);
    }

    /// The sum over all campaigns.
    pub fn total_micros(&self) -> u128 {
        *self.0.lock()
    }
}
