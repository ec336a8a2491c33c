//! The one sum that gives an owner's free credit.

use andante_api::v1::OwnerUsage;
use andante_base::records::{OwnerCount, OwnerRecord};
use andante_formats::value::money_text;

use crate::credit::Credit as _;

/// Splits what a count has found into the parts of the sum.
pub fn usage(record: &OwnerRecord, count: &OwnerCount, default_limit_micros: Option<i64>) -> OwnerUsage {
    let spend = count.spend.unwrap_or_default();
    let booked_micros = record.usage(count).micros;
    let credit_micros = record.credit_micros(default_limit_micros);
    let invoiced_micros = spend.micros.saturating_sub(spend.uninvoiced_micros);
    OwnerUsage {
        campaigns: count.campaigns,
        booked_micros: if credit_micros.is_some() {
            booked_micros.max(0).cast_unsigned()
        } else {
            count.unspent_micros
        },
        free_credit_micros: credit_micros.map(|credit| credit.saturating_sub(booked_micros)),
        balance_micros: Some(invoiced_micros.saturating_sub(record.paid_micros)),
        uninvoiced_micros: spend.uninvoiced_micros,
        open_budgets_micros: count.unspent_micros,
        offset_micros: record.ignored_paid_micros.saturating_sub(record.ignored_owed_micros),
    }
}

/// The sum as a part of a sentence, such as `its credit limit of 50.00, less a balance of 10.00, …`.
pub fn in_words(limit_micros: i64, usage: &OwnerUsage) -> String {
    let offset = match usage.offset_micros {
        0 => String::new(),
        micros => format!(", an offset of {}", signed_money(micros)),
    };
    format!(
        "its credit limit of {}, less a balance of {}{offset}, {} not yet invoiced and {} in open budgets",
        signed_money(limit_micros),
        signed_money(usage.balance_micros()),
        signed_money(usage.uninvoiced_micros),
        money_text(usage.open_budgets_micros)
    )
}

/// The warning for an owner whose free credit is negative.
pub fn uncovered(owner: &str, free_micros: i64, open_budgets_micros: u64) -> Option<String> {
    if free_micros >= 0 {
        return None;
    }
    let consequence = match open_budgets_micros.min(free_micros.unsigned_abs()) {
        0 => "It can book nothing until it pays".to_owned(),
        micros => format!(
            "Its campaigns keep running, although {} of their budgets is not covered. To stop them, suspend the owner",
            money_text(micros)
        ),
    };
    Some(format!("this leaves the owner {owner:?} with a free credit of {}. {consequence}", signed_money(free_micros)))
}

/// An amount with its sign, such as `-12.50`.
pub fn signed_money(micros: i64) -> String {
    format!("{}{}", if micros < 0 { "-" } else { "" }, money_text(micros.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use andante_base::records::OwnerSpend;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_parts_add_up_to_the_free_credit(amounts in prop::array::uniform7(0..1_000_000i64)) {
            let [limit, paid_micros, ignored_paid_micros, ignored_owed_micros, micros, uninvoiced_micros, open] = amounts;
            let record = OwnerRecord { paid_micros, ignored_paid_micros, ignored_owed_micros, ..Default::default() };
            let spend = Some(OwnerSpend { micros, uninvoiced_micros, ..Default::default() });
            let count = OwnerCount { spend, unspent_micros: open.cast_unsigned(), ..Default::default() };
            let sum = usage(&record, &count, Some(limit));
            let used = sum.balance_micros() + sum.uninvoiced_micros + sum.open_budgets_micros.cast_signed();
            prop_assert_eq!(sum.free_credit_micros, Some(limit - used - sum.offset_micros));
        }
    }
}
