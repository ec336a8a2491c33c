//! Keeps an owner's bookings within its credit limit and its quota of campaigns. These are pure functions.
//!
//! A write first *reserves* its increase in the owner's record, and then goes to its shard with the reservation's
//! stamp. A write that fails leaves too much reserved, which is safe. A *count* returns that surplus, together with what
//! was cut or is over:
//!
//! 1. It takes a fence above all stamps so far, and raises every shard to it. A write with an earlier stamp has then
//!    been applied or never will be.
//! 2. It reads what the owner's campaigns can still spend, and then what they have spent. In this order, a play in
//!    between counts twice instead of not at all.
//! 3. It stores the result. The owner has booked that result plus everything that was reserved since step 1.
//!
//! A batch of updates reserves an [`Advance`], which is more than its next write needs. Its further writes draw on that,
//! and use its stamp. To everybody else, the rest of an advance looks like the reservation of a write that has failed.
//!
//! Stamps follow the clock only so that one owner's fence seldom stops another owner's write. A clock matters for the
//! limit in one place, which is the decision that a flight and its late window are over. The caller must therefore
//! pass a time that has not jumped ahead.

use andante_api::v1::OwnerUsage;
use andante_base::records::{OwnerCount, OwnerRecord};
use andante_campaign::proto::{Campaign, Exposure, Spec};
use andante_formats::value::money_text;
use andante_machine::mutant;

use super::{
    open_budget::{is_extended, is_running, open_budget_micros},
    standing::{self, signed_money},
    terms::NO_LIMIT,
};

/// A count is repeated after this time, so that it includes what was booked without a reservation. The operator's
/// campaigns for an owner without a credit limit are booked in that way.
const COUNT_VALID_MS: u64 = 3_600_000;
/// The other forms of an owner's name whose spend counts. No new ones can be stored.
const SPELLINGS_MAX: usize = 8;

/// What an owner has booked, or what a write adds to that.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// The money that counts towards the credit limit. Credit notes can make it negative.
    pub micros: i64,
    /// The campaigns that count towards the quota.
    pub campaigns: u64,
}

/// The creation of a campaign, or an update of the `old` one.
#[derive(Debug, Clone, Copy)]
pub struct Booking<'a> {
    /// The campaign before an update.
    pub old: Option<&'a Campaign>,
    /// The settings after the write.
    pub new: &'a Spec,
    /// The most campaigns that the caller may bring the owner to. 0 means no limit.
    pub quota: u64,
    /// The credit limit in the default terms.
    pub default_limit_micros: Option<i64>,
    /// The old campaign's exposure, as [`open_budget_micros`] takes it. It must be read after the latest count.
    pub exposure: Exposure,
}

/// What is left of a reservation after the write for which it was made.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Advance {
    /// The stamp for every write that it covers.
    pub stamp: u64,
    /// The money that further writes can draw.
    pub micros: u64,
    /// The count and the credit under which it was reserved.
    count: OwnerCount,
    credit_micros: Option<i64>,
}

/// Why nothing was reserved.
#[derive(Debug, PartialEq, Eq)]
pub enum Shortage {
    /// The record has no valid count.
    Uncounted,
    /// The booking exceeds a limit, as this message says.
    Exceeds(String),
}

impl Booking<'_> {
    /// The old campaign with its settings, if it belongs to the same owner.
    fn kept(&self) -> Option<(&Campaign, &Spec)> {
        self.old.and_then(|old| Some((old, old.spec.as_ref()?))).filter(|(_, spec)| spec.owner == self.new.owner)
    }

    /// Whether one of the owner's limits applies to this booking.
    pub fn is_limited(&self, record: &OwnerRecord) -> bool {
        let new = self.new;
        let has_limit = record.credit_micros(self.default_limit_micros).is_some();
        let Some((campaign, old)) = self.kept() else { return has_limit || self.quota > 0 };
        has_limit && (new.budget_micros > old.budget_micros || is_extended(campaign, new))
    }

    /// What the owner's campaign counts with before the write.
    fn before_micros(&self, at_ms: u64) -> Option<u64> {
        self.kept().map(|(campaign, old)| open_budget_micros(campaign, old, self.exposure, at_ms))
    }

    /// What it adds. The latest count may have returned the money of campaigns that were over at `counted_ms`.
    pub fn increase(&self, now_ms: u64, counted_ms: u64) -> Usage {
        let after_micros = match self.old {
            Some(old) => open_budget_micros(old, self.new, self.exposure, now_ms),
            None => self.new.money(self.new.budget_micros),
        };
        let before_micros = self.before_micros(now_ms.max(counted_ms));
        let micros = after_micros.saturating_sub(before_micros.unwrap_or(0)).cast_signed();
        Usage { micros, campaigns: before_micros.is_none().into() }
    }

    /// What it reserves beyond its increase. The tokens of a stopped campaign may expire before a count that is under way
    /// reads them, so their money is reserved a second time.
    pub fn surplus_micros(&self, at_ms: u64) -> u64 {
        let is_stopped = self.old.is_some_and(|old| !is_running(old, at_ms));
        if is_stopped { self.before_micros(at_ms).unwrap_or(0) } else { 0 }
    }

    /// Adds an increase to what is booked, or says which limit that would exceed.
    pub fn add(&self, record: &OwnerRecord, booked: OwnerCount, more: Usage) -> Result<OwnerCount, String> {
        let owner = &record.name;
        let quota = self.quota;
        if more.campaigns > 0 && quota > 0 && booked.campaigns >= quota {
            return Err(format!(
                "the owner {owner:?} has reached its quota of campaigns, which is {quota}. Delete campaigns that are \
                 over, or ask the operator for a higher quota"
            ));
        }
        let usage = owner_usage(record, &booked, self.default_limit_micros);
        match record.limit_in_force(self.default_limit_micros).zip(usage.free_credit_micros) {
            Some((limit_micros, free_micros)) if more.micros > free_micros.max(0) => Err(format!(
                "this books {}, but the owner {owner:?} has a free credit of {}. That is {}. Lower a budget, end a \
                 campaign, or ask the operator for more credit",
                money_text(more.micros.cast_unsigned()),
                signed_money(free_micros),
                standing::in_words(limit_micros, &usage)
            )),
            _ => Ok(with_more(booked, more.micros.cast_unsigned(), more.campaigns)),
        }
    }

    /// The record's count, unless it must be repeated.
    fn valid_count(&self, record: &OwnerRecord, now_ms: u64) -> Option<OwnerCount> {
        let count = record.count?;
        let has_limit = record.credit_micros(self.default_limit_micros).is_some();
        (count.at_ms.abs_diff(now_ms) < COUNT_VALID_MS && count.spend.is_some() == has_limit).then_some(count)
    }

    /// Whether this booking can use an advance. A later count has returned the advance, and a changed credit may not
    /// cover it. An advance has only money, so it serves only the updates of running campaigns.
    pub fn can_use(&self, advance: &Advance, record: &OwnerRecord, now_ms: u64) -> bool {
        let is_running = self.kept().is_some_and(|(old, _)| is_running(old, now_ms.max(advance.count.at_ms)));
        is_running
            && self.valid_count(record, now_ms) == Some(advance.count)
            && record.credit_micros(self.default_limit_micros) == advance.credit_micros
    }

    /// Takes the increase from an advance, and returns whether that covers it.
    pub fn draw(&self, advance: &mut Advance, record: &OwnerRecord, now_ms: u64) -> bool {
        let micros = self.increase(now_ms, advance.count.at_ms).micros.cast_unsigned();
        if !self.can_use(advance, record, now_ms) || micros > advance.micros {
            return false;
        }
        advance.micros -= micros;
        true
    }

    /// Reserves the increase in the owner's record, and returns the stamp for the write.
    pub fn reserve(&self, record: &mut OwnerRecord, now_ms: u64) -> Result<u64, Shortage> {
        Ok(self.reserve_ahead(record, now_ms, None, 0)?.stamp)
    }

    /// Reserves the increase and up to `ahead_micros` more, but never more than half of the credit that would stay free.
    /// `rest` is an earlier advance, which pays for a part of the increase if it can still be used.
    pub fn reserve_ahead(
        &self,
        record: &mut OwnerRecord,
        now_ms: u64,
        rest: Option<Advance>,
        ahead_micros: u64,
    ) -> Result<Advance, Shortage> {
        let count = self.valid_count(record, now_ms).ok_or(Shortage::Uncounted)?;
        let more = self.increase(now_ms, count.at_ms);
        let rest = rest.filter(|rest| self.can_use(rest, record, now_ms));
        let rest_micros = rest.map_or(0, |rest| rest.micros);
        let mut booked = record.booked();
        booked.unspent_micros = booked.unspent_micros.saturating_sub(rest_micros);
        let after = self.add(record, booked, more).map_err(Shortage::Exceeds)?;
        let free_micros = owner_usage(record, &after, self.default_limit_micros).free_credit_micros;
        let ahead_micros = ahead_micros.min(free_micros.unwrap_or(0).max(0).cast_unsigned() / 2);
        let wanted_micros = more.micros.cast_unsigned() + ahead_micros;
        if !(self.old.is_some() && mutant!(RaiseNotReserved)) {
            let micros = wanted_micros.saturating_sub(rest_micros) + self.surplus_micros(now_ms.max(count.at_ms));
            record.reserved_micros = record.reserved_micros.wrapping_add(micros);
        }
        record.reserved_campaigns = record.reserved_campaigns.wrapping_add(more.campaigns);
        record.stamp = record.stamp.max(now_ms);
        Ok(Advance {
            // A count that is under way returns the rest, so it must also fence the writes that use the rest.
            stamp: rest.filter(|rest| rest.micros > 0).map_or(record.stamp, |rest| rest.stamp),
            micros: wanted_micros.max(rest_micros) - more.micros.cast_unsigned(),
            count,
            credit_micros: record.credit_micros(self.default_limit_micros),
        })
    }
}

fn with_more(count: OwnerCount, micros: u64, campaigns: u64) -> OwnerCount {
    OwnerCount {
        unspent_micros: count.unspent_micros.saturating_add(micros),
        campaigns: count.campaigns.saturating_add(campaigns),
        ..count
    }
}

/// Splits what a count has found into the parts of the one sum that gives an owner's free credit.
pub fn owner_usage(record: &OwnerRecord, count: &OwnerCount, default_limit_micros: Option<i64>) -> OwnerUsage {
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

/// The credit that an owner's record holds.
pub trait Credit {
    /// The credit limit. `None` means no limit. Below feature level 6, it includes the payments.
    fn limit_in_force(&self, default_limit_micros: Option<i64>) -> Option<i64>;

    /// The most that the owner may have booked, which is its credit limit plus its payments. `None` means no limit.
    fn credit_micros(&self, default_limit_micros: Option<i64>) -> Option<i64>;

    /// What a count has found.
    fn usage(&self, count: &OwnerCount) -> Usage;

    /// The latest count with all later reservations. It is an upper bound on what the owner has booked.
    fn booked(&self) -> OwnerCount;

    /// Begins a count, and returns it with its fence but without campaigns.
    fn begin_count(&mut self, now_ms: u64) -> OwnerCount;

    /// Stores a count, unless a later one was faster. `shard_fence` is the highest fence that a shard has reported.
    fn finish_count(&mut self, count: OwnerCount, shard_fence: u64);

    /// Remembers another form of the name, so that its spend still counts after its campaigns are deleted.
    fn add_spelling(&mut self, name: &str);
}

impl Credit for OwnerRecord {
    fn limit_in_force(&self, default_limit_micros: Option<i64>) -> Option<i64> {
        let limit_micros = self.limit_micros.or(default_limit_micros).filter(|limit| *limit != NO_LIMIT);
        self.credit_limit_micros.map(u64::cast_signed).or(limit_micros)
    }

    fn credit_micros(&self, default_limit_micros: Option<i64>) -> Option<i64> {
        Some(self.limit_in_force(default_limit_micros)?.saturating_add(self.paid_micros - self.ignored_paid_micros))
    }

    fn usage(&self, count: &OwnerCount) -> Usage {
        let owed_micros = count.spend.map_or(0, |spend| spend.micros.saturating_sub(self.ignored_owed_micros));
        Usage { micros: owed_micros.saturating_add_unsigned(count.unspent_micros), campaigns: count.campaigns }
    }

    fn booked(&self) -> OwnerCount {
        let count = self.count.unwrap_or_default();
        let micros = self.reserved_micros.wrapping_sub(count.reserved_micros);
        with_more(count, micros, self.reserved_campaigns.wrapping_sub(count.reserved_campaigns))
    }

    fn begin_count(&mut self, now_ms: u64) -> OwnerCount {
        let fence = self.stamp.max(now_ms);
        self.stamp = fence + 1;
        let reserved_micros = self.reserved_micros;
        let reserved_campaigns = self.reserved_campaigns;
        OwnerCount { fence, at_ms: now_ms, reserved_micros, reserved_campaigns, ..OwnerCount::default() }
    }

    fn finish_count(&mut self, count: OwnerCount, shard_fence: u64) {
        self.stamp = self.stamp.max(shard_fence + 1);
        if self.count.is_none_or(|stored| stored.fence < count.fence) {
            self.count = Some(count);
        }
    }

    fn add_spelling(&mut self, name: &str) {
        let is_new = name != self.name && self.spellings.iter().all(|known| known != name);
        if is_new && self.spellings.len() < SPELLINGS_MAX {
            self.spellings.push(name.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use andante_campaign::{day::DAY_MS, proto::State};
    use proptest::prelude::*;

    use super::*;
    use andante_base::records::OwnerSpend;

    const NOW_MS: u64 = 20_000 * DAY_MS;

    fn spec(budget_micros: u64, end_ms: u64) -> Spec {
        Spec { owner: "north".into(), budget_micros, end_ms, ..Spec::default() }
    }

    fn campaign(spec: Spec, state: State) -> Campaign {
        let spec = Some(spec);
        let state = state.into();
        Campaign {
            spec,
            state,
            settled_micros: 30,
            open_micros: 5,
            next_allowance: 2,
            updated_ms: NOW_MS,
            ..Default::default()
        }
    }

    /// Finishes a count that has found this much unspent money.
    fn finish(record: &mut OwnerRecord, count: OwnerCount, unspent_micros: u64) {
        record.finish_count(OwnerCount { unspent_micros, spend: Some(OwnerSpend::default()), ..count }, count.fence);
    }

    #[test]
    fn a_count_returns_only_what_was_reserved_before_its_fence() {
        let mut record = OwnerRecord { credit_limit_micros: Some(100), ..OwnerRecord::default() };
        let reserve = |record: &mut OwnerRecord, micros| {
            Booking {
                old: None,
                new: &spec(micros, NOW_MS + 1),
                quota: 0,
                default_limit_micros: None,
                exposure: Exposure::default(),
            }
            .reserve(record, NOW_MS)
        };
        assert_eq!(reserve(&mut record, 1), Err(Shortage::Uncounted));
        let first = record.begin_count(NOW_MS);
        finish(&mut record, first, 0);
        let lost = reserve(&mut record, 60).expect("fits");
        let slow = record.begin_count(NOW_MS);
        let count = record.begin_count(NOW_MS);
        let later = reserve(&mut record, 40).expect("fits");
        assert!(first.fence < lost && lost <= slow.fence && count.fence < later);
        assert!(matches!(reserve(&mut record, 1), Err(Shortage::Exceeds(_))));
        finish(&mut record, count, 0);
        finish(&mut record, slow, 99);
        assert_eq!(record.booked().unspent_micros, 40);
    }

    #[test]
    fn an_advance_covers_exactly_the_credit_and_ends_with_a_count_or_a_new_limit() {
        let old = campaign(spec(100, NOW_MS + DAY_MS), State::Active);
        let new = spec(130, NOW_MS + DAY_MS);
        let exposure = Exposure::default();
        let raise = Booking { old: Some(&old), new: &new, quota: 0, default_limit_micros: None, exposure };
        let mut record = OwnerRecord { limit_micros: Some(3_000), ..OwnerRecord::default() };
        let count = record.begin_count(NOW_MS);
        finish(&mut record, count, 0);
        let mut advance = raise.reserve_ahead(&mut record, NOW_MS, None, u64::MAX).expect("fits");

        let lowered = OwnerRecord { limit_micros: Some(2_999), ..record.clone() };
        let mut counted = record.clone();
        let count = counted.begin_count(NOW_MS);
        finish(&mut counted, count, 30);
        assert!(!raise.draw(&mut advance, &lowered, NOW_MS) && !raise.draw(&mut advance, &counted, NOW_MS));

        let mut raises = 1;
        let mut reservations = 1;
        loop {
            if !raise.draw(&mut advance, &record, NOW_MS) {
                let Ok(next) = raise.reserve_ahead(&mut record, NOW_MS, Some(advance), u64::MAX) else { break };
                (advance, reservations) = (next, reservations + 1);
            }
            raises += 1;
            assert_eq!(record.booked().unspent_micros, 30 * raises + advance.micros);
        }
        assert_eq!((raises, reservations), (100, 7));
    }

    #[test]
    fn an_extension_needs_no_credit_for_tokens_that_are_counted_but_reserves_them_again() {
        let old = campaign(spec(100, NOW_MS), State::Active);
        let new = spec(100, NOW_MS + DAY_MS);
        let exposure = Exposure { billable_micros: 50, held_back_micros: 0 };
        for (limit_micros, expected) in [(69, None), (70, Some(120))] {
            let mut record = OwnerRecord::default();
            let count = record.begin_count(NOW_MS);
            finish(&mut record, count, 50);
            let booking =
                Booking { old: Some(&old), new: &new, quota: 0, default_limit_micros: Some(limit_micros), exposure };
            assert_eq!(booking.reserve(&mut record, NOW_MS).ok().map(|_| record.booked().unspent_micros), expected);
        }
    }

    #[test]
    fn an_extension_books_the_money_again_that_a_count_has_returned() {
        let old = campaign(spec(100, NOW_MS + 1), State::Active);
        let new = spec(110, NOW_MS + DAY_MS);
        let increase = |new, counted_ms| {
            Booking { old: Some(&old), new, quota: 0, default_limit_micros: None, exposure: Exposure::default() }
                .increase(NOW_MS, counted_ms)
        };
        assert_eq!([NOW_MS, NOW_MS + 1].map(|counted_ms| increase(&new, counted_ms).micros), [10, 80]);
        assert_eq!(increase(&Spec { owner: "south".into(), ..new.clone() }, 0), Usage { micros: 80, campaigns: 1 });
    }

    proptest! {
        #[test]
        fn the_parts_add_up_to_the_free_credit(amounts in prop::array::uniform7(0..1_000_000i64)) {
            let [limit, paid_micros, ignored_paid_micros, ignored_owed_micros, micros, uninvoiced_micros, open] = amounts;
            let record = OwnerRecord { paid_micros, ignored_paid_micros, ignored_owed_micros, ..Default::default() };
            let spend = Some(OwnerSpend { micros, uninvoiced_micros, ..Default::default() });
            let count = OwnerCount { spend, unspent_micros: open.cast_unsigned(), ..Default::default() };
            let sum = owner_usage(&record, &count, Some(limit));
            let used = sum.balance_micros() + sum.uninvoiced_micros + sum.open_budgets_micros.cast_signed();
            prop_assert_eq!(sum.free_credit_micros, Some(limit - used - sum.offset_micros));
        }
    }
}
