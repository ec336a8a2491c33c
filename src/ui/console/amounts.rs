//! The amounts of an account. All of them have the same decimals, so that a reader can add them up.

use andante_api::minor_unit;
use andante_ui_shared::{look, report::signed};

use crate::text::count;

/// Shows amounts in the currency's minor unit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Amounts<'a> {
    currency: &'a str,
    decimals: u32,
}

impl<'a> Amounts<'a> {
    /// A currency without a name has no minor unit. It gets as many decimals as the amounts in `shown` need.
    pub(super) fn new(currency: &'a str, shown: impl IntoIterator<Item = u64>) -> Self {
        Self { currency, decimals: minor_unit::decimals(currency).unwrap_or_else(|| look::decimals(shown) as u32) }
    }

    /// Rounds an amount as a statement does, to a number of minor units.
    pub(super) fn units(self, micros: impl TryInto<i64>) -> i64 {
        minor_unit::rounded(micros.try_into().unwrap_or(i64::MAX), self.decimals)
    }

    /// An amount in micros, such as `1,234.50 EUR`.
    pub(super) fn show(self, micros: impl TryInto<i64>) -> String {
        self.show_units(self.units(micros))
    }

    /// Like [`Amounts::show`], but with further decimals if the amount has them.
    pub(super) fn show_exactly(self, micros: i64) -> String {
        let decimals = (self.decimals..6).find(|decimals| micros % 10_i64.pow(6 - decimals) == 0).unwrap_or(6);
        Self { decimals, ..self }.show(micros)
    }

    /// Like [`Amounts::show`], but rounded down, because the amount can be booked.
    pub(super) fn show_at_most(self, micros: i64) -> String {
        self.show_units(micros.div_euclid(10_i64.pow(6 - self.decimals)))
    }

    /// Like [`Amounts::units`], but rounded up.
    pub(super) fn units_at_least(self, micros: i64) -> i64 {
        -(-micros).div_euclid(10_i64.pow(6 - self.decimals))
    }

    pub(super) fn show_units(self, units: i64) -> String {
        let unit = 10_u64.pow(self.decimals);
        let width = self.decimals as usize;
        let amount = signed(units, |units| match width {
            0 => count(units),
            _ => format!("{}.{:0width$}", count(units / unit), units % unit),
        });
        if self.currency.is_empty() { amount } else { format!("{amount}\u{a0}{}", self.currency) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_have_the_minor_unit_or_else_the_decimals_of_the_finest_one() {
        let shown = |currency| {
            let amounts = Amounts::new(currency, [375_000, 9_820_000]);
            [1_234_655_000, -375_000_i64].map(|micros| amounts.show(micros).replace('\u{a0}', " "))
        };
        assert_eq!(shown("EUR"), ["1,234.66 EUR", "-0.38 EUR"]);
        assert_eq!(shown("JPY"), ["1,235 JPY", "0 JPY"]);
        assert_eq!(shown(""), ["1,234.655", "-0.375"]);
        assert_eq!(Amounts::new("EUR", []).show_at_most(19_999), "0.01\u{a0}EUR");
    }
}
