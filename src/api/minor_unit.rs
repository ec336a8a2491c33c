//! Rounds amounts to the minor unit of their currency, such as the cent.

/// The decimals of a currency's minor unit, by ISO 4217. It is `None` if the currency has no name.
pub fn decimals(currency: &str) -> Option<u32> {
    Some(match currency {
        "" => return None,
        "BIF" | "CLP" | "DJF" | "GNF" | "ISK" | "JPY" | "KMF" | "KRW" | "PYG" | "RWF" | "UGX" | "UYI" | "VND"
        | "VUV" | "XAF" | "XOF" | "XPF" => 0,
        "BHD" | "IQD" | "JOD" | "KWD" | "LYD" | "OMR" | "TND" => 3,
        "CLF" | "UYW" => 4,
        _ => 2,
    })
}

/// An amount in minor units with at most six decimals. Half a unit is rounded away from zero, so that a credit is
/// rounded like the bill that it cancels.
pub fn rounded(micros: i64, decimals: u32) -> i64 {
    let unit_micros = 10_i64.pow(6 - decimals.min(6));
    micros / unit_micros + 2 * (micros % unit_micros) / unit_micros
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_minor_unit_is_rounded_away_from_zero() {
        for (currency, micros, expected) in [
            ("EUR", 19_998, 2),
            ("EUR", 14_999, 1),
            ("EUR", 15_000, 2),
            ("EUR", 25_000, 3),
            ("JPY", 1_499_999, 1),
            ("JPY", 1_500_000, 2),
            ("KWD", 10_500, 11),
            ("EUR", i64::MAX, 922_337_203_685_478),
        ] {
            let decimals = decimals(currency).expect("it has a name");
            assert_eq!([micros, -micros].map(|micros| rounded(micros, decimals)), [expected, -expected], "{micros}");
        }
        assert_eq!(decimals(""), None);
    }
}
