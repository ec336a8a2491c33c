//! The listeners' week: what is typical, and what a cluster learns of each market.
//!
//! A [`MarketWeek`] holds what was counted of a market in the past eight weeks. It belongs to the cluster: it outlives
//! campaigns, and new ones start from its shape. Where nothing was counted the typical week stands in, in the market's
//! local time (see [`crate::markets`]).

mod history;
mod learned;

pub use history::{HourCount, KEPT_HOURS, MarketWeek, Writer, eighths};
pub use learned::{Learned, together};

use crate::traffic::HOURS;

/// Listening in each hour of a week in local time, Monday 00:00 first, in per cent of the mean hour.
///
/// Half of it is the mean of 114 regions' traffic, brought to one time of day (avito-tech/bat-autobidding-benchmark,
/// MIT), half are aggregates of 315,510 plays of music. Monday to Thursday are averaged, neighbouring hours smoothed.
const TYPICAL: [[u8; 24]; 7] = [
    [47, 37, 31, 27, 26, 33, 52, 79, 110, 138, 155, 160, 160, 161, 162, 162, 161, 156, 150, 142, 132, 115, 93, 70],
    [50, 37, 31, 27, 26, 33, 52, 79, 110, 138, 155, 160, 160, 161, 162, 162, 161, 156, 150, 142, 132, 115, 93, 70],
    [50, 37, 31, 27, 26, 33, 52, 79, 110, 138, 155, 160, 160, 161, 162, 162, 161, 156, 150, 142, 132, 115, 93, 70],
    [50, 37, 31, 27, 26, 33, 52, 79, 110, 138, 155, 160, 160, 161, 162, 162, 161, 156, 150, 142, 132, 115, 93, 71],
    [54, 43, 36, 33, 31, 35, 51, 75, 103, 132, 152, 158, 155, 154, 159, 164, 164, 156, 143, 129, 115, 100, 82, 65],
    [50, 41, 35, 32, 31, 32, 37, 53, 79, 106, 123, 127, 127, 127, 127, 125, 123, 118, 114, 112, 107, 95, 80, 63],
    [48, 38, 33, 31, 28, 27, 30, 42, 67, 97, 119, 128, 127, 126, 125, 123, 121, 119, 116, 111, 104, 94, 78, 61],
];

/// The typical week for each hour UTC of the week, `east_minutes` east of UTC, relative to the mean hour.
pub(crate) fn typical(east_minutes: i16) -> [f64; HOURS] {
    let local = |hour: i64| {
        let hour = hour.rem_euclid(HOURS as i64) as usize;
        f64::from(TYPICAL[hour / 24][hour % 24]) / 100.0
    };
    let hours = i64::from(east_minutes).div_euclid(60);
    let minutes = i64::from(east_minutes).rem_euclid(60);
    // An hour UTC lies in two local ones if the zone is no whole hour away.
    let second = minutes as f64 / 60.0;
    std::array::from_fn(|utc| {
        let first = utc as i64 + hours;
        local(first) * (1.0 - second) + local(first + 1) * second
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_typical_week_is_that_of_the_local_clock() {
        let mean = typical(0).iter().sum::<f64>() / HOURS as f64;
        assert!((mean - 1.0).abs() < 0.01, "{mean}");
        // Monday 08:00 UTC is 10:00 in Helsinki and 13:30 in Delhi, Monday 02:00 UTC is Sunday 18:00 in Los Angeles.
        assert_eq!(typical(0)[8], 1.10);
        assert_eq!(typical(120)[8], 1.55);
        assert_eq!(typical(330)[8], (1.61 + 1.62) / 2.0);
        assert_eq!(typical(-480)[2], 1.16);
    }
}
