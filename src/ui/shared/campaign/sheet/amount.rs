//! Currency signs around the amounts in a table.

/// Signs, each with the currencies that use it.
const SIGNS: [(&str, &[&str]); 20] = [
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
    ("￥", &["JPY", "CNY"]),
    ("円", &["JPY"]),
    ("元", &["CNY", "TWD"]),
    ("₽", &["RUB"]),
    ("₴", &["UAH"]),
    ("₪", &["ILS"]),
    ("฿", &["THB"]),
    ("FT", &["HUF"]),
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

/// The known currency among the words of a text, such as `kr. per stream` or `spend_(sek)`.
pub(super) fn of_unit(text: &str) -> Option<String> {
    text.to_uppercase().split(|c: char| c.is_whitespace() || "_()[]/.,".contains(c)).find_map(currency)
}

/// The currency that a cell's format adds to its number. Spreadsheets offer all currencies, so any three capitals count.
pub(super) fn of_format(unit: &str) -> Option<String> {
    let is_code = unit.len() == 3 && unit.bytes().all(|byte| byte.is_ascii_uppercase());
    of_unit(unit).or_else(|| is_code.then(|| unit.to_owned())).or_else(|| unit.ends_with('$').then(|| "$".to_owned()))
}

/// Whether two signs or codes can mean the same currency.
pub fn may_be_same(one: &str, other: &str) -> bool {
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
