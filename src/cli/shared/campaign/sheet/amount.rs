//! Currency signs around the amounts in a table.

/// Signs, each with the currencies that use it.
const SIGNS: [(&str, &[&str]); 12] = [
    ("€", &["EUR"]),
    ("£", &["GBP", "EGP"]),
    ("$", &["USD", "CAD", "AUD", "NZD", "SGD", "HKD", "TWD", "MXN", "ARS", "CLP", "COP"]),
    ("US$", &["USD"]),
    ("R$", &["BRL"]),
    ("¥", &["JPY", "CNY"]),
    ("₹", &["INR"]),
    ("₩", &["KRW"]),
    ("₺", &["TRY"]),
    ("KR", &["SEK", "NOK", "DKK", "ISK"]),
    ("ZŁ", &["PLN"]),
    ("KČ", &["CZK"]),
];
/// Further codes that are recognised. Any three letters would also accept units such as `CPM` or `mio`.
const CODES: [&str; 12] = ["CHF", "ZAR", "HUF", "RON", "ILS", "AED", "SAR", "IDR", "PHP", "THB", "NGN", "MYR"];

/// Splits a cell into its number and its currency, such as `€5,000` or `5 000 kr.`.
pub(super) fn split(cell: &str) -> (&str, Option<String>) {
    let first = cell.find(|c: char| c.is_ascii_digit() || matches!(c, '-' | '+' | '−')).unwrap_or(0);
    let end = cell.rfind(|c: char| c.is_ascii_digit()).map_or(cell.len(), |last| last + 1).max(first);
    let sign = match (cell[..first].trim(), cell[end..].trim()) {
        (sign, "") | ("", sign) => sign.to_uppercase(),
        _ => String::new(),
    };
    // In `$.50`, the point belongs to the number.
    let sign = if sign == "KR." { "KR" } else { &sign };
    currency(sign).map_or((cell, None), |sign| (&cell[first..end], Some(sign)))
}

/// The text in capitals, if it is the sign or the code of a currency.
pub(super) fn currency(text: &str) -> Option<String> {
    let is_known = CODES.contains(&text) || SIGNS.iter().any(|(sign, codes)| *sign == text || codes.contains(&text));
    is_known.then(|| text.to_owned())
}

/// Whether two signs or codes can mean the same currency.
pub(crate) fn may_be_same(one: &str, other: &str) -> bool {
    let codes = |text| SIGNS.iter().find(|(sign, _)| *sign == text).map_or(vec![text], |(_, codes)| codes.to_vec());
    codes(one).iter().any(|code| codes(other).contains(code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_currencies_are_taken_off_a_number() {
        for (cell, number, sign) in [
            ("€5,000", "5,000", Some("€")),
            ("5 000,00 kr.", "5 000,00", Some("KR")),
            ("usd 0.015", "0.015", Some("USD")),
            ("$-5", "-5", Some("$")),
            ("$.50", "$.50", None),
            ("5 mio", "5 mio", None),
            ("$5k", "$5k", None),
            ("(€5)", "(€5)", None),
        ] {
            assert_eq!(split(cell), (number, sign.map(str::to_owned)), "{cell}");
        }
        assert!(may_be_same("$", "CAD") && may_be_same("US$", "$") && !may_be_same("€", "USD"));
    }
}
