//! Words the sum that gives an owner's free credit.

use andante_api::v1::OwnerUsage;
use andante_formats::value::money_text;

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
