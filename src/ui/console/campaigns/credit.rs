//! The sum that gives an owner's free credit, as the pages Account and Terms show it.

use andante_api::v1::{Owner, OwnerUsage};

use super::{dates, figures::Figure};
use crate::amounts::Amounts;

/// The parts of the sum in their order. Without the usage, only the limit is known.
pub(crate) fn figures(owner: &Owner, usage: Option<OwnerUsage>, currency: &str) -> Vec<Figure> {
    let sum = usage.unwrap_or_default();
    let parts = [owner.limit_micros(), sum.balance_micros(), sum.uninvoiced_micros, sum.free_credit_micros()];
    let amounts = Amounts::new(currency, parts.map(i64::unsigned_abs).into_iter().chain([sum.open_budgets_micros]));
    let limit = owner.limit_micros.map_or("No limit".to_owned(), |micros| amounts.show(micros));
    let mut figures = vec![("Credit limit", limit, String::new())];
    if usage.is_none() {
        return figures;
    }
    let of_balance =
        if sum.balance_micros() < 0 { "in credit" } else { "closed months and adjustments, less payments" };
    let of_plays = match owner.last_closed_day.get(..7) {
        Some(month) => format!("plays after {}", dates::month(month)),
        None => "all plays so far".to_owned(),
    };
    // These two are rounded up together, and the free credit is rounded down, so that the figures add up.
    let both_units = amounts.units_at_least(sum.uninvoiced_micros.saturating_add_unsigned(sum.open_budgets_micros));
    let uninvoiced_units = if sum.open_budgets_micros == 0 { both_units } else { amounts.units(sum.uninvoiced_micros) };
    figures.extend([
        ("Balance", amounts.show(sum.balance_micros()), of_balance.to_owned()),
        ("Not yet invoiced", amounts.show_units(uninvoiced_units), of_plays),
        ("Open budgets", amounts.show_units(both_units - uninvoiced_units), "what campaigns may still bill".to_owned()),
    ]);
    if sum.offset_micros != 0 {
        figures.push(("Offset", amounts.show(sum.offset_micros), "payments and debts outside the limit".to_owned()));
    }
    if let Some(micros) = sum.free_credit_micros {
        figures.push(("Free credit", amounts.show_at_most(micros), "the limit less the other amounts".to_owned()));
    }
    figures
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rounded_figures_add_up_with_their_signs_and_an_unknown_usage_is_not_shown() {
        let owner = Owner { limit_micros: Some(5_000_000), ..Default::default() };
        let values =
            |usage| Vec::from_iter(figures(&owner, usage, "EUR").iter().map(|it| it.1.replace("\u{a0}EUR", "")));
        let usage = OwnerUsage {
            balance_micros: Some(-1_000_000),
            uninvoiced_micros: 12_500,
            open_budgets_micros: 6_987_500,
            free_credit_micros: Some(-1_000_000),
            ..Default::default()
        };
        assert_eq!(values(Some(usage)), ["5.00", "-1.00", "0.01", "6.99", "-1.00"]);
        assert_eq!(values(None), ["5.00"]);
    }
}
