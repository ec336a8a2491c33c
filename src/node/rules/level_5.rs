//! Credit as feature level 5 kept it. A cluster needs these rules to move each owner into its account.

use andante_base::records::{OwnerRecord, OwnerSpend};
use andante_campaign::{
    day::DAY_MS,
    limits::{HISTORY_KEPT_MS, LATE_WINDOW_MAX_MS},
};

use super::credit::Credit as _;

/// The money of a day can change for less than this number of days.
const RECENT_DAYS: u32 = (LATE_WINDOW_MAX_MS / DAY_MS) as u32 + 25;

/// The spend that an owner's record holds at feature level 5.
pub trait Level5Credit {
    /// The first day for which [`Self::spend`] needs what is owed.
    fn first_recent_day(&self, today: u32) -> u32;

    /// What the owner has spent since it got a credit limit. `owed` has the money of each recent day, in order.
    fn spend(&self, owed: &[(u32, i64)], today: u32) -> OwnerSpend;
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
