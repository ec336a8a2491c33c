//! Rounds amounts to the minor unit of their currency, such as the cent.

/// The codes of ISO 4217 for currencies and funds, with those that were withdrawn lately.
const CODES: &str = "AED AFN ALL AMD ANG AOA ARS AUD AWG AZN BAM BBD BDT BGN BHD BIF BMD BND BOB BOV BRL BSD BTN BWP BYN \
    BZD CAD CDF CHE CHF CHW CLF CLP CNY COP COU CRC CUC CUP CVE CZK DJF DKK DOP DZD EGP ERN ETB EUR FJD FKP GBP GEL GHS \
    GIP GMD GNF GTQ GYD HKD HNL HTG HUF IDR ILS INR IQD IRR ISK JMD JOD JPY KES KGS KHR KMF KPW KRW KWD KYD KZT LAK LBP \
    LKR LRD LSL LYD MAD MDL MGA MKD MMK MNT MOP MRU MUR MVR MWK MXN MXV MYR MZN NAD NGN NIO NOK NPR NZD OMR PAB PEN PGK \
    PHP PKR PLN PYG QAR RON RSD RUB RWF SAR SBD SCR SDG SEK SGD SHP SLE SOS SRD SSP STN SVC SYP SZL THB TJS TMT TND TOP \
    TRY TTD TWD TZS UAH UGX USD USN UYI UYU UYW UZS VED VES VND VUV WST XAF XCD XCG XOF XPF YER ZAR ZMW ZWG ZWL";

/// Whether ISO 4217 has a currency with this code.
pub fn is_known(currency: &str) -> bool {
    CODES.split(' ').any(|code| code == currency)
}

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
    fn only_the_codes_of_the_standard_are_known() {
        assert_eq!(["AED", "JPY", "ZWL", "YEN", ""].map(is_known), [true, true, true, false, false]);
    }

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
