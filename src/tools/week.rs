//! The days that the market and the demo play: listeners sleep at night.

use andante_campaign::traffic::{HOURS, Shape};

/// Traffic of a region in each hour of a week, Monday 00:00 first, in per cent of the mean hour: one of 114 regions in
/// avito-tech/bat-autobidding-benchmark (MIT).
const REGION: [[u8; 24]; 7] = [
    [29, 15, 9, 5, 6, 9, 16, 38, 81, 140, 175, 186, 178, 186, 173, 174, 169, 152, 144, 162, 142, 124, 98, 68],
    [37, 23, 11, 8, 8, 10, 27, 51, 111, 171, 220, 223, 227, 220, 215, 215, 209, 181, 185, 137, 120, 97, 81, 54],
    [32, 16, 11, 6, 6, 9, 20, 39, 86, 150, 184, 197, 189, 183, 181, 171, 171, 161, 150, 148, 121, 100, 86, 56],
    [35, 19, 10, 6, 6, 10, 22, 43, 99, 148, 174, 184, 187, 182, 173, 169, 165, 157, 146, 131, 122, 108, 78, 58],
    [31, 16, 9, 7, 5, 9, 21, 43, 88, 146, 170, 174, 176, 166, 168, 169, 154, 148, 145, 132, 112, 99, 76, 50],
    [32, 17, 9, 6, 5, 9, 18, 34, 81, 133, 164, 168, 169, 167, 160, 152, 149, 146, 139, 126, 105, 89, 72, 49],
    [30, 17, 10, 7, 5, 8, 17, 35, 70, 118, 147, 160, 167, 156, 153, 149, 145, 137, 125, 111, 99, 85, 68, 49],
];

/// A real week.
pub(crate) fn real() -> Shape {
    let mut weights = [0.0; HOURS];
    weights.iter_mut().zip(REGION.as_flattened()).for_each(|(weight, hour)| *weight = f64::from(*hour));
    Shape::from_weights(&weights)
}

/// Moments within a week's traffic.
#[derive(Clone, Debug)]
pub(crate) struct Calendar {
    week: Shape,
    start_ms: u64,
    end_ms: u64,
}

impl Calendar {
    /// The traffic from `start_ms` to `end_ms`, UTC milliseconds.
    pub(crate) fn new(week: Shape, start_ms: u64, end_ms: u64) -> Self {
        Calendar { week, start_ms, end_ms }
    }

    /// The moment until which this share of the traffic has come, from 0 to 1.
    pub(crate) fn at_ms(&self, share: f64) -> u64 {
        let wanted = share * self.week.mass(self.start_ms, self.end_ms);
        let mut low = self.start_ms;
        let mut high = self.end_ms;
        while low < high {
            let middle = low + (high - low) / 2;
            if self.week.mass(self.start_ms, middle) < wanted { low = middle + 1 } else { high = middle }
        }
        low
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_campaign::traffic::HOUR_MS;

    #[test]
    fn traffic_follows_the_hours() {
        let day_ms = 24 * HOUR_MS;
        // A Monday.
        let start_ms = 4 * day_ms;
        let calendar = Calendar::new(real(), start_ms, start_ms + day_ms);
        assert_eq!((calendar.at_ms(0.0), calendar.at_ms(1.0)), (start_ms, start_ms + day_ms));
        let before_noon = (0..1_000).filter(|i| calendar.at_ms(f64::from(*i) / 1e3) < start_ms + day_ms / 2).count();
        assert!((250..350).contains(&before_noon), "{before_noon} of 1,000");
    }
}
