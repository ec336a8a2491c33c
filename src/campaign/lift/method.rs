//! The five bits in which a token says how it counts for lift.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::history::buckets::MILLION;

/// The hold-out shares that a token can name, in millionths. Tokens refer to them by position, so the list is fixed for
/// ever.
const SHARES_PPM: [u32; 30] = [
    1, 10, 100, 1_000, 2_000, 5_000, 10_000, 15_000, 20_000, 25_000, 30_000, 40_000, 50_000, 75_000, 100_000, 125_000,
    150_000, 200_000, 250_000, 300_000, 350_000, 400_000, 500_000, 600_000, 700_000, 750_000, 800_000, 900_000,
    950_000, MILLION,
];
/// The bits of the first share.
const FIRST_SHARE: u8 = 2;

/// How a measured token counts for lift. The default is the method of feature level 4, which knows no share and counts
/// a promoted stream only until its allowance closes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Method(u8);

impl Method {
    /// The method of feature level 5 for a claim with this hold-out share, which is 0 if the claim states none.
    ///
    /// A share between two that a token can name becomes one of them. The token's allowance and sequence number decide
    /// which, with such odds that the mean weight of a hold-out is exact.
    pub fn new(hold_out_share: f64, number: u32, sequence: u32) -> Self {
        if hold_out_share <= 0.0 || hold_out_share.is_nan() {
            return Self(1);
        }
        let share_ppm = (hold_out_share * f64::from(MILLION)).clamp(1.0, MILLION.into());
        let above = SHARES_PPM.partition_point(|listed| f64::from(*listed) < share_ppm).max(1);
        // A weight is linear in the reciprocal of its share.
        let [most, least] = [above - 1, above].map(|at| f64::from(SHARES_PPM[at]).recip());
        let draw = xxh3_64_with_seed(&sequence.to_be_bytes(), number.into()) as u32;
        let rounds_down = f64::from(draw) / 2_f64.powi(32) < (share_ppm.recip() - least) / (most - least);
        Self(FIRST_SHARE + above as u8 - u8::from(rounds_down))
    }

    /// Whether the token's stream also counts for lift if it is reported late.
    pub fn measures_late(self) -> bool {
        self.0 > 0
    }

    /// The hold-out share in millionths, or 0 if the claim stated none.
    pub fn hold_out_ppm(self) -> u32 {
        self.0.checked_sub(FIRST_SHARE).map_or(0, |at| SHARES_PPM[usize::from(at)])
    }

    pub(crate) fn to_bits(self) -> u64 {
        self.0.into()
    }

    /// Reads the lowest five bits.
    pub(crate) const fn from_bits(bits: u64) -> Self {
        Self(bits as u8 & 0b1_1111)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bits_of_tokens_keep_their_meaning() {
        let meaning = |bits| (Method::from_bits(bits).measures_late(), Method::from_bits(bits).hold_out_ppm());
        assert_eq!(
            [0, 1, 2, 16, 31].map(meaning),
            [(false, 0), (true, 0), (true, 1), (true, 100_000), (true, MILLION)]
        );
        assert_eq!((0..32).map(|bits| bits * u64::from(meaning(bits).1)).sum::<u64>(), 215_322_432);
        assert_eq!(Method::new(0.0, 1, 0).to_bits(), 1);
    }

    #[test]
    fn a_listed_share_is_exact() {
        for share_ppm in SHARES_PPM {
            let named = |sequence| Method::new(f64::from(share_ppm) / 1e6, 7, sequence).hold_out_ppm();
            assert!((0..1_000).all(|sequence| named(sequence) == share_ppm), "{share_ppm}");
        }
        assert_eq!(Method::new(f64::MIN_POSITIVE, 7, 0).hold_out_ppm(), 1);
    }

    #[test]
    fn any_other_share_has_the_right_weight_on_average() {
        for share in [0.0004, 0.003, 0.06, 0.11, 1.0 / 3.0, 0.45, 0.97] {
            // Small allowances have only low sequence numbers.
            let methods = (0..100_000).map(|token| Method::new(share, 1 + token / 4, token % 4));
            let mean = methods.map(|method| 1e6 / f64::from(method.hold_out_ppm()) - 1.0).sum::<f64>() / 1e5;
            assert!((mean * share / (1.0 - share) - 1.0).abs() < 0.015, "{share}: {mean}");
        }
    }
}
