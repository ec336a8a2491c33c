//! Credit as feature level 5 keeps it. A cluster needs these rules while older programs share its directory, and once more
//! to move each owner into its account.

use andante_base::{
    records::{OwnerRecord, OwnerSpend, Payment},
    words,
};
use andante_campaign::{
    day::DAY_MS,
    limits::{HISTORY_KEPT_MS, LATE_WINDOW_MAX_MS, MICROS_MAX},
};

use super::{account::Invalid, credit::Credit as _};

/// The money of a day can change for less than this number of days.
const RECENT_DAYS: u32 = (LATE_WINDOW_MAX_MS / DAY_MS) as u32 + 25;
/// The payments of an owner that are recognised when they are repeated.
const PAYMENTS_REMEMBERED: usize = 16;

/// The spend and the payments that an owner's record holds at feature level 5.
pub trait Level5Credit {
    /// The first day for which [`Self::spend`] needs what is owed.
    fn first_recent_day(&self, today: u32) -> u32;

    /// What the owner has spent since it got a credit limit. `owed` has the money of each recent day, in order.
    fn spend(&self, owed: &[(u32, i64)], today: u32) -> OwnerSpend;

    /// Raises the credit limit by a payment. Returns whether the payment had been recorded before.
    fn pay_at_level_5(&mut self, payment: Payment) -> Result<bool, Invalid>;
}

impl Level5Credit for OwnerRecord {
    fn first_recent_day(&self, today: u32) -> u32 {
        self.count.and_then(|count| count.spend).map_or(today.saturating_sub(RECENT_DAYS), |spend| spend.from_day)
    }

    fn spend(&self, owed: &[(u32, i64)], today: u32) -> OwnerSpend {
        let since = |from_day: u32| {
            owed.iter().filter(|(day, _)| *day >= from_day).fold(0_i64, |sum, (_, micros)| sum.saturating_add(*micros))
        };
        let first_day = self.first_recent_day(today);
        let micros = match self.count.and_then(|count| Some((count.at_ms, count.spend?))) {
            None => 0,
            // Histories may have expired since the last count, so all that was booked then counts as spent.
            Some((at_ms @ 1.., _)) if u64::from(today) * DAY_MS > at_ms + HISTORY_KEPT_MS => {
                self.usage(&self.booked()).micros
            }
            Some((_, old)) => old.micros.saturating_add(since(first_day).saturating_sub(old.recent_micros)),
        };
        let from_day = first_day.max(today.saturating_sub(RECENT_DAYS));
        OwnerSpend { micros, from_day, recent_micros: since(from_day), uninvoiced_micros: 0 }
    }

    fn pay_at_level_5(&mut self, payment: Payment) -> Result<bool, Invalid> {
        match self.payments.iter().find(|earlier| earlier.reference == payment.reference) {
            Some(earlier) if *earlier == payment => return Ok(true),
            Some(earlier) => return Err(Invalid::reference_taken(earlier.micros)),
            None => {}
        }
        let no_limit = "has no credit limit. Set one first, such as 0 for payment in advance";
        let limit_micros = self.credit_limit_micros.ok_or(Invalid { field: "owner", why: no_limit.to_owned() })?;
        let most_micros = MICROS_MAX.saturating_sub(limit_micros);
        if !(1..=most_micros).contains(&payment.micros) {
            let why = format!("must be above 0 and at most {}", words::amount(most_micros));
            return Err(Invalid { field: "amount_micros", why });
        }
        self.credit_limit_micros = Some(limit_micros + payment.micros);
        self.payments.push(payment);
        self.payments.drain(..self.payments.len().saturating_sub(PAYMENTS_REMEMBERED));
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_base::records::OwnerCount;

    #[test]
    fn spend_counts_from_the_first_count_and_outlives_the_histories() {
        let mut record = OwnerRecord::default();
        let mut count = |owed: &[(u32, i64)], today: u32| {
            let spend = record.spend(owed, today);
            let at_ms = u64::from(today) * DAY_MS;
            record.count = Some(OwnerCount { at_ms, unspent_micros: 7, spend: Some(spend), ..OwnerCount::default() });
            spend.micros
        };
        assert_eq!(count(&[(999, 50)], 1_000), 0);
        assert_eq!(count(&[(999, 53), (1_001, 10)], 1_001), 13, "a late play counts");
        assert_eq!(count(&[(999, 53), (1_001, 8)], 1_300), 11, "a reversal returns credit");
        assert_eq!(count(&[(1_600, 1)], 1_600), 12);
        assert_eq!(count(&[], 2_200), 19);
    }
}
