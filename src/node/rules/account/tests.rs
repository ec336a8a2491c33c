use andante_base::records::{OwnerCount, OwnerSpend};
use andante_campaign::day::DAY_MS;
use proptest::prelude::*;

use super::*;
use crate::credit::Credit as _;

/// An account as a shard would keep it.
#[derive(Default)]
struct Kept {
    record: OwnerRecord,
    journal: Vec<AccountEntry>,
}

impl Kept {
    fn change<T>(&mut self, key: u64, change: impl FnOnce(&mut Edit) -> T) -> T {
        let earlier = self.journal.iter().filter(|entry| entry.key == key).cloned().collect();
        let mut edit =
            Edit { record: OwnerRecord { name: "north".into(), ..self.record.clone() }, earlier, ..Edit::default() };
        let result = change(&mut edit);
        self.record = edit.record;
        self.journal.extend(edit.entries);
        result
    }

    fn pay(&mut self, reference: &str, micros: u64, corrects: bool) -> Result<bool, &'static str> {
        self.change(payment_key(reference), |edit| edit.pay(reference, micros, corrects))
            .map_err(|invalid| invalid.field)
    }

    fn set_limit(&mut self, micros: i64) {
        self.change(0, |edit| {
            edit.set_terms(Some(OwnerTerms { credit_limit_micros: Some(micros), ..Default::default() }))
        });
    }

    fn free(&self, owed_micros: i64) -> Option<i64> {
        let count =
            OwnerCount { spend: Some(OwnerSpend { micros: owed_micros, ..Default::default() }), ..Default::default() };
        Some(self.record.credit_micros(None)? - self.record.usage(&count).micros)
    }

    fn balance(&self) -> i64 {
        self.journal.iter().map(|entry| entry.amount_micros).sum()
    }
}

#[test]
fn a_limit_among_the_terms_keeps_payments_and_counts_earlier_debts() {
    let mut account = Kept::default();
    assert_eq!((account.pay("a", 12_000, false), account.free(12_000)), (Ok(false), None));
    account.set_limit(5_000);
    assert_eq!([12_000, 22_000, -100].map(|owed| account.free(owed)), [5_000, -5_000, 17_100].map(Some));
    account.set_limit(8_000);
    account.change(0, |edit| edit.set_terms(None));
    assert_eq!(account.free(12_000), Some(8_000));
}

#[test]
fn without_its_offset_the_credit_counts_all_payments_and_debts() {
    let mut account = Kept::default();
    account.set_limit(8_000);
    assert_eq!(account.pay("a", 700, false), Ok(false));
    account.record.ignored_paid_micros = 700;
    account.record.ignored_owed_micros = 10_000;
    assert_eq!(account.free(10_400), Some(7_600));
    account.change(0, Edit::clear_offset);
    assert_eq!((account.free(10_400), account.balance()), (Some(-1_700), -700));
    assert_eq!(account.journal.last().map(|entry| entry.changes.len()), Some(2));
}

#[test]
fn a_payment_counts_once_and_can_be_corrected() {
    let mut account = Kept::default();
    for (reference, micros, corrects, expected, paid_micros) in [
        ("a", 0, false, Err("amount_micros"), 0),
        ("a", u64::MAX, false, Err("amount_micros"), 0),
        ("a", 100, true, Err("reference"), 0),
        ("a", 100, false, Ok(false), 100),
        ("a", 100, false, Ok(true), 100),
        ("a", 10, false, Err("reference"), 100),
        ("a", 10, true, Ok(false), 10),
        ("a", 10, true, Ok(true), 10),
        ("a", 100, false, Ok(true), 10),
        ("a", 0, true, Ok(false), 0),
        ("a", 100, true, Ok(false), 100),
    ] {
        assert_eq!(account.pay(reference, micros, corrects), expected, "{micros}, {corrects}");
        assert_eq!((account.record.paid_micros, account.balance()), (paid_micros, -paid_micros));
    }
}

#[test]
fn a_month_closes_once_and_reopening_takes_back_only_the_later_months() {
    let mut account = Kept::default();
    let [march, april] = [20_878, 20_909];
    let note = Adjustment { amount_micros: -5, ..Adjustment::default() };
    for _ in 0..2 {
        account.change(0, |edit| edit.close_month(march, 35, std::slice::from_ref(&note)));
        account.change(0, |edit| edit.close_month(april, 7, &[]));
    }
    let ids: Vec<&str> = account.journal.iter().map(|entry| &*entry.id).collect();
    assert_eq!((&ids[..], account.balance(), account.record.closed_micros), (&["", "2027-03", "2027-04"][..], 42, 42));
    for _ in 0..2 {
        account.change(MONTHS_KEY, |edit| edit.reopen_months(april));
        assert_eq!((account.balance(), account.record.closed_micros, account.record.closed_until_day), (35, 35, april));
    }
}

#[test]
fn each_closed_month_is_rounded_once_and_reopening_takes_its_rounding_back() {
    let mut account = Kept::default();
    let [march, april] = [20_878, 20_909];
    account.change(0, |edit| edit.close_month(march, 62_500, &[]));
    for _ in 0..2 {
        account.change(MONTHS_KEY, |edit| {
            edit.close_month(april, -15_000, &[]);
            edit.round_months(2);
        });
        let amounts: Vec<i64> = account.journal.iter().map(|entry| entry.amount_micros).collect();
        assert_eq!((amounts, account.record.closed_micros), (vec![62_500, -15_000, -2_500, -5_000], 40_000));
    }
    account.change(MONTHS_KEY, |edit| edit.reopen_months(april));
    account.change(MONTHS_KEY, |edit| edit.round_months(2));
    assert_eq!((account.balance(), account.record.closed_micros), (60_000, 60_000));
}

#[test]
fn only_a_migrated_account_without_an_opening_balance_lacks_payments() {
    let mut account = Kept::default();
    account.change(0, |edit| edit.close_month(20_878, 1, &[]));
    account.journal[0].at_ms = 21_000 * DAY_MS;
    assert_eq!(lacks_payments_until_ms(&account.journal), None, "a month that closed late proves nothing");

    let mut account = Kept::default();
    account.change(0, |edit| edit.migrate(&OwnerRecord { credit_limit_micros: Some(5), ..Default::default() }, &[], 0));
    account.journal[0].at_ms = 7;
    assert_eq!(lacks_payments_until_ms(&account.journal), Some(7));
    assert_eq!(account.pay(OPENING_REFERENCE, 1, false), Ok(false));
    assert_eq!(lacks_payments_until_ms(&account.journal), None);
}

proptest! {
    #[test]
    fn the_migration_keeps_the_free_credit_and_the_references(
        limit in 0..10_000u64,
        payments in prop::collection::vec(1..2_000u64, 0..=16),
        owed in prop::collection::vec(-50..900i64, 3),
    ) {
        let mut old = OwnerRecord { credit_limit_micros: Some(limit), ..OwnerRecord::default() };
        for (number, micros) in payments.iter().enumerate() {
            old.payments.push(Payment { reference: payment_key(&number.to_string()), micros: *micros });
        }
        let days: Vec<(u32, i64)> = [700, 995, 1_003].into_iter().zip(owed.iter().copied()).collect();
        let spend = Some(old.spend(&days[..2], 1_000));
        old.count = Some(OwnerCount { at_ms: 1_000 * DAY_MS, spend, ..OwnerCount::default() });
        let mut account = Kept::default();
        account.change(0, |edit| edit.migrate(&old, &days, 1_003));
        prop_assert_eq!(account.free(owed.iter().sum()), Some(limit.cast_signed() - owed[2]));
        for (number, micros) in payments.iter().enumerate() {
            prop_assert_eq!(account.pay(&number.to_string(), *micros, false), Ok(true));
        }
    }
}
