//! Changes an owner's record, and makes the entry that says so. These are pure functions.
//!
//! An account from an older release can have an *offset*, which consists of payments and debts that its credit ignores.
//! The journal's balance ignores nothing.

use andante_api::{minor_unit, v1::OwnerTerms};
use andante_base::{
    calendar,
    owners::DEFAULTS,
    records::{OwnerRecord, Payment, Suspension},
    words,
};
use andante_campaign::{
    limits::MICROS_MAX,
    proto::{AccountEntry, Adjustment, FieldChange, StatementPart},
};
use andante_machine::mutant;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64;

use super::{level_5::Level5Credit as _, terms};

/// The key of all entries that close, round or reopen a month.
pub const MONTHS_KEY: u64 = 1;
/// The reference of the payment that stands for all those from before the account began.
pub const OPENING_REFERENCE: &str = "opening-balance";

/// Why a request is refused, such as a payment whose reference is already used.
#[derive(Debug, PartialEq, Eq)]
pub struct Invalid {
    /// The name of the field.
    pub field: &'static str,
    /// The rest of a sentence about it.
    pub why: String,
}

/// A change of one account. An entry without a time gets its time and its author when it is written.
#[derive(Debug, Clone, Default)]
pub struct Edit {
    /// The state, which the change updates.
    pub record: OwnerRecord,
    /// The earlier entries with the key that the caller has asked for.
    pub earlier: Vec<AccountEntry>,
    /// The new entries.
    pub entries: Vec<AccountEntry>,
    /// New lines of a month that is being closed.
    pub statement: Option<StatementPart>,
}

/// The key of the entries about the payment with this reference.
pub fn payment_key(reference: &str) -> u64 {
    xxh3_64(reference.as_bytes())
}

/// The entry that stands for an adjustment.
pub fn entry_of(adjustment: Adjustment) -> AccountEntry {
    let Adjustment { id, amount_micros, reason, author, at_ms, .. } = adjustment;
    AccountEntry { id, amount_micros, reason, author, at_ms, is_copy: true, ..entry("adjustment") }
}

fn entry(event: &str) -> AccountEntry {
    AccountEntry { event: event.to_owned(), ..AccountEntry::default() }
}

/// A number among the changes of an entry.
fn figure(entry: &AccountEntry, field: &str) -> i64 {
    let change = entry.changes.iter().find(|change| change.field == field);
    change.and_then(|change| change.after.parse().ok()).unwrap_or(0)
}

/// The entry of each month that is closed now, with the amount of its rounding.
fn closed_months<'a>(entries: impl Iterator<Item = &'a AccountEntry>) -> Vec<(AccountEntry, i64)> {
    let mut months: Vec<(AccountEntry, i64)> = Vec::new();
    for entry in entries {
        let known = months.iter().position(|(closed, _)| closed.id == entry.id);
        match (&*entry.event, known) {
            ("month_closed", _) => months.push((entry.clone(), 0)),
            ("rounding", Some(at)) => months[at].1 += entry.amount_micros,
            ("month_reopened", Some(at)) => drop(months.remove(at)),
            _ => {}
        }
    }
    months
}

/// When an account with these entries began, if it was migrated and has no opening balance. It may then lack earlier
/// payments, because the directory kept only the latest ones.
pub fn lacks_payments_until_ms(entries: &[AccountEntry]) -> Option<u64> {
    if entries.iter().any(|entry| entry.id == OPENING_REFERENCE) {
        return None;
    }
    entries.iter().find(|entry| entry.event == "migrated").map(|entry| entry.at_ms)
}

/// The differences between two records in the values that an operator sets.
fn changes(before: &OwnerRecord, after: &OwnerRecord) -> Vec<FieldChange> {
    let values = |record: &OwnerRecord| {
        let own = OwnerTerms { credit_limit_micros: record.limit_micros, ..record.own_terms().unwrap_or_default() };
        let sums =
            [("ignored_paid_micros", record.ignored_paid_micros), ("ignored_owed_micros", record.ignored_owed_micros)];
        let mut values = terms::texts(&own);
        values.push(("has_own_terms", record.terms.is_some().to_string()));
        values.extend(sums.map(|(field, micros)| (field, micros.to_string())));
        values
    };
    let pairs = values(before).into_iter().zip(values(after)).filter(|(before, after)| before != after);
    pairs
        .map(|((field, before), (_, after))| FieldChange { field: field.into(), before, after, before_hash: 0 })
        .collect()
}

impl Edit {
    /// Adds an entry if the record differs from what it was `before`.
    fn note(&mut self, event: &str, before: &OwnerRecord) {
        let changes = changes(before, &self.record);
        if before.limit_micros != self.record.limit_micros {
            // Campaigns may have been booked without a reservation while there was no limit.
            self.record.count = None;
        }
        if !changes.is_empty() {
            self.entries.push(AccountEntry { changes, ..entry(event) });
        }
    }

    /// Replaces the own terms, including the credit limit. Removing an owner's terms keeps its limit.
    pub fn set_terms(&mut self, new: Option<OwnerTerms>) {
        let before = self.record.clone();
        self.record.terms = new.map(|terms| OwnerTerms { credit_limit_micros: None, ..terms }.encode_to_vec());
        if new.is_some() || before.name == DEFAULTS {
            self.record.limit_micros = new.and_then(|terms| terms.credit_limit_micros);
        }
        self.note("terms", &before);
    }

    /// Gives a label terms of its own, and a credit limit of 0 unless an operator has chosen one or "none".
    pub fn begin_as_label(&mut self, default_limit_micros: Option<i64>) {
        let mut terms = self.record.own_terms().unwrap_or_default();
        terms.credit_limit_micros = self.record.limit_micros;
        if terms.credit_limit_micros.is_none() && default_limit_micros.is_none() {
            terms.credit_limit_micros = Some(0);
        }
        self.set_terms(Some(terms));
    }

    /// Lets the credit count all payments and all debts.
    pub fn clear_offset(&mut self) {
        let before = self.record.clone();
        self.record.ignored_paid_micros = 0;
        self.record.ignored_owed_micros = 0;
        self.note("terms", &before);
    }

    /// What the payment whose entries are in [`Edit::earlier`] counts as, after all its corrections.
    pub fn paid_micros(&self) -> u64 {
        self.earlier.iter().map(|earlier| earlier.amount_micros).sum::<i64>().unsigned_abs()
    }

    /// Records a payment, or with `corrects` replaces the amount of an earlier one. Returns whether that had been done
    /// before. [`Edit::earlier`] must have the entries with the reference's key.
    ///
    /// # Errors
    /// The amount is out of range, or the reference does not fit an earlier payment.
    pub fn pay(&mut self, reference: &str, micros: u64, corrects: bool) -> Result<bool, Invalid> {
        let key = payment_key(reference);
        if !corrects && !self.earlier.is_empty() && mutant!(PaymentDoubled) {
            self.earlier.clear();
        }
        let first_micros = self.earlier.first().map(|first| first.amount_micros.unsigned_abs());
        let present_micros = self.paid_micros();
        match first_micros {
            None if corrects => {
                return Err(Invalid { field: "reference", why: "belongs to no payment of this owner".into() });
            }
            // A list of payments may be recorded again after one of them has been corrected.
            Some(first_micros) if micros == present_micros || !corrects && micros == first_micros => return Ok(true),
            Some(_) if !corrects => {
                let why = format!("belongs to an earlier payment of {}", words::amount(present_micros));
                return Err(Invalid { field: "reference", why });
            }
            _ => {}
        }
        let most_micros = (MICROS_MAX + present_micros).saturating_add_signed(-self.record.paid_micros);
        if micros > most_micros || micros == 0 && !corrects {
            let why = format!("must be above 0 and at most {}", words::amount(most_micros));
            return Err(Invalid { field: "amount_micros", why });
        }
        let more_micros = micros.cast_signed() - present_micros.cast_signed();
        self.record.paid_micros += more_micros;
        let event = if corrects { "correction" } else { "payment" };
        let [before, after] = [present_micros, micros].map(|micros| micros.to_string());
        let changes = Vec::from_iter(corrects.then(|| FieldChange {
            field: "paid_micros".into(),
            before,
            after,
            before_hash: 0,
        }));
        self.entries.push(AccountEntry {
            id: reference.to_owned(),
            key,
            amount_micros: -more_micros,
            changes,
            ..entry(event)
        });
        Ok(false)
    }

    /// Suspends or reinstates the owner. `was_suspended` is what the directory says.
    pub fn set_suspension(&mut self, new: Suspension, was_suspended: bool) {
        let is_same = match &self.record.suspension {
            Some(old) => old.is_suspended == new.is_suspended && old.reason == new.reason,
            None => !new.is_suspended && !was_suspended,
        };
        if !is_same {
            let Suspension { is_suspended, reason, author, at_ms } = new.clone();
            let event = if is_suspended { "suspended" } else { "reinstated" };
            self.entries.push(AccountEntry { reason, author, at_ms, ..entry(event) });
            self.record.suspension = Some(new);
        }
    }

    /// Closes the month that begins on this day, unless it is closed. `due_micros` includes the month's `adjustments`.
    pub fn close_month(&mut self, day: u32, due_micros: i64, adjustments: &[Adjustment]) {
        if day < self.record.closed_until_day {
            return;
        }
        let adjusted_micros: i64 = adjustments.iter().map(|adjustment| adjustment.amount_micros).sum();
        let id = calendar::date(day).strftime("%Y-%m").to_string();
        let figures = [("first_day", i64::from(day)), ("due_micros", due_micros)];
        let change = |(field, value): (&str, i64)| FieldChange {
            field: field.into(),
            after: value.to_string(),
            ..FieldChange::default()
        };
        self.entries.extend(adjustments.iter().cloned().map(entry_of));
        self.entries.push(AccountEntry {
            id,
            key: MONTHS_KEY,
            amount_micros: due_micros.saturating_sub(adjusted_micros),
            changes: figures.map(change).into(),
            ..entry("month_closed")
        });
        self.record.closed_micros = self.record.closed_micros.saturating_add(due_micros);
        self.record.closed_until_day = calendar::month(day).end() + 1;
    }

    /// Books the difference between each closed month and its invoice, which has this many decimals.
    /// [`Edit::earlier`] must have the entries with the [`MONTHS_KEY`].
    pub fn round_months(&mut self, decimals: u32) {
        for (closed, booked_micros) in closed_months(self.earlier.iter().chain(&self.entries)) {
            let due_micros = figure(&closed, "due_micros");
            let invoiced_micros = minor_unit::rounded(due_micros, decimals).saturating_mul(10_i64.pow(6 - decimals));
            let amount_micros = invoiced_micros - due_micros - booked_micros;
            if amount_micros != 0 {
                self.record.closed_micros = self.record.closed_micros.saturating_add(amount_micros);
                self.record.count = None;
                self.entries.push(AccountEntry { id: closed.id, key: MONTHS_KEY, amount_micros, ..entry("rounding") });
            }
        }
        self.record.rounded_until_day = self.record.closed_until_day;
    }

    /// Takes back the closing of the months from this day on. Only a clock that was ahead can have closed them.
    /// [`Edit::earlier`] must have the entries with the [`MONTHS_KEY`].
    pub fn reopen_months(&mut self, from_day: u32) {
        for (closed, rounding_micros) in closed_months(self.earlier.iter()) {
            if figure(&closed, "first_day") >= i64::from(from_day) {
                self.record.closed_micros -= figure(&closed, "due_micros") + rounding_micros;
                let amount_micros = -closed.amount_micros - rounding_micros;
                self.entries.push(AccountEntry {
                    id: closed.id,
                    key: MONTHS_KEY,
                    amount_micros,
                    ..entry("month_reopened")
                });
            }
        }
        self.record.closed_until_day = self.record.closed_until_day.min(from_day);
        self.record.rounded_until_day = self.record.rounded_until_day.min(from_day);
    }

    /// Begins an account with an owner's record from the directory, so that its free credit stays the same. `owed` has the
    /// money of each day that the histories know.
    pub fn migrate(&mut self, old: &OwnerRecord, owed: &[(u32, i64)], today: u32) {
        let before = self.record.clone();
        let paid_micros: u64 = old.payments.iter().map(|payment| payment.micros).sum();
        let record = &mut self.record;
        record.terms.clone_from(&old.terms);
        record.limit_micros = old.limit_micros;
        record.paid_micros = paid_micros.cast_signed();
        if let Some(limit_micros) = old.credit_limit_micros {
            // A limit below the payments has replaced them.
            let included_micros = if paid_micros <= limit_micros { paid_micros } else { 0 };
            let owed_micros: i64 = owed.iter().map(|(_, micros)| micros).sum();
            record.limit_micros = Some((limit_micros - included_micros).cast_signed());
            record.ignored_paid_micros = (paid_micros - included_micros).cast_signed();
            record.ignored_owed_micros = owed_micros.saturating_sub(old.spend(owed, today).micros);
        }
        self.note("migrated", &before);
        for &Payment { reference: key, micros } in &old.payments {
            // Only the hash of its reference is known, so nobody must repeat it under its id.
            self.entries.push(AccountEntry { key, amount_micros: -micros.cast_signed(), ..entry("migrated_payment") });
        }
    }
}

#[cfg(test)]
mod tests;
