//! Books writes against their owners' credit and quota. [`credit`](andante_rules::credit) explains the steps.

use std::collections::BTreeMap;

use andante_base::{
    owners::{self, RecordError},
    records::{OwnerCount, OwnerRecord},
};
use andante_campaign::proto::{Campaign, Exposure, Refusal, Spec};
use andante_cluster::host::SettingError;
use andante_rules::{
    account::Edit as AccountEdit,
    credit::{Booking, Credit as _, Shortage},
};
use futures::{StreamExt as _, stream};
use tokio::{
    sync::MutexGuard,
    time::{Instant, timeout_at},
};

use super::{Admission, record};
use crate::{Management, WriteError, accounts::Target, error::ApiError};

/// The attempts to reserve for one write. A count, a fence and an advance that falls short take one each.
const TRIES: u32 = 8;
/// The owners of an import that are counted or reserved for at once.
const OWNERS_AT_ONCE: usize = 32;
/// Clients may retry after this time if the credit could not be checked.
const RETRY_AFTER_MS: u64 = 200;

/// Why a step before the write has failed.
enum Unreserved {
    Short(Shortage),
    Failed(WriteError),
}

impl From<SettingError> for Unreserved {
    fn from(error: SettingError) -> Self {
        Self::Failed(unchecked(error))
    }
}

impl From<WriteError> for Unreserved {
    fn from(error: WriteError) -> Self {
        Self::Failed(if matches!(error, WriteError::Full { .. }) { error } else { unchecked(error) })
    }
}

impl From<RecordError> for Unreserved {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Setting(error) => error.into(),
            other => Self::Failed(WriteError::Limited { reason: other.to_string() }),
        }
    }
}

impl From<Unreserved> for WriteError {
    fn from(error: Unreserved) -> Self {
        match error {
            Unreserved::Short(Shortage::Exceeds(reason)) => WriteError::Limited { reason },
            Unreserved::Short(Shortage::Uncounted) => unchecked("it has not been counted yet"),
            Unreserved::Failed(error) => error,
        }
    }
}

/// The campaign is surely unchanged, even if the result of a reservation is unknown.
fn unchecked(why: impl std::fmt::Display) -> WriteError {
    let reason = format!("the owner's credit could not be checked: {why}");
    WriteError::Unavailable { reason, retry_after_ms: RETRY_AFTER_MS }
}

impl<'a> Admission<'a> {
    /// The booking of a write, if a credit limit or a quota applies to it.
    pub(in crate::requests) fn booking<'b>(&self, old: Option<&'b Campaign>, new: &'b Spec) -> Option<Booking<'b>> {
        let quota = self.terms(&new.owner).map_or(0, |terms| terms.max_campaigns());
        let booking = Booking {
            old,
            new,
            quota,
            default_limit_micros: self.management.default_limit_micros(),
            exposure: Exposure::default(),
        };
        booking.is_limited(&record(self.management, &new.owner)).then_some(booking)
    }

    /// Reserves what a write books, and then makes the write with the stamp of that reservation.
    pub(in crate::requests) async fn book<T, F: Future<Output = Result<T, WriteError>>>(
        &self,
        booking: Option<Booking<'_>>,
        deadline: Instant,
        write: impl Fn(Option<u64>) -> F,
    ) -> Result<T, WriteError> {
        let Some(mut booking) = booking else { return write(None).await };
        let owner = &*owners::normal(&booking.new.owner);
        let mut turn = None;
        let mut tried_advance = false;
        let mut has_counted = false;
        let mut was_fenced = false;
        for _ in 0..TRIES {
            // The writes that an advance covers need no turn, so they share the log's syncs.
            if turn.is_none() && (tried_advance || !self.batch.has_advance(owner)) {
                turn = Some(self.wait_for_turn(owner, deadline).await?);
            }
            tried_advance = true;
            let now_ms = verified_ms(self.management, deadline).await?;
            let read = Box::pin(self.read_for_update(&mut booking, now_ms, deadline)).await?;
            let stamp = match read.as_ref().and_then(|record| self.batch.draw(&booking, record, now_ms)) {
                Some(stamp) => {
                    turn = None;
                    stamp
                }
                None if turn.is_none() => continue,
                None => {
                    let count = read.and_then(|record| record.count);
                    let reserved = Box::pin(self.reserve(&booking, count, has_counted, now_ms, deadline)).await;
                    match reserved {
                        Err(Unreserved::Short(Shortage::Uncounted)) => {
                            Box::pin(self.recount(owner, deadline)).await?;
                            has_counted = true;
                            continue;
                        }
                        reserved => reserved?,
                    }
                }
            };
            let written = write(Some(stamp)).await;
            if written.is_err() || booking.surplus_micros(now_ms) > 0 {
                self.batch.note_unused(owner, stamp);
            }
            if !matches!(written, Err(WriteError::Refused { refusal: Refusal::Fenced, .. })) {
                if written.is_ok() {
                    self.batch.note_written(owner, booking.increase(now_ms, now_ms).micros.cast_unsigned());
                }
                return written;
            }
            // A new stamp usually passes. Otherwise a count learns how high the fences are.
            has_counted = was_fenced && turn.is_some();
            if has_counted {
                Box::pin(self.recount(owner, deadline)).await?;
            }
            was_fenced = true;
        }
        Err(unchecked("other writes kept interfering"))
    }

    async fn wait_for_turn(&self, owner: &str, deadline: Instant) -> Result<MutexGuard<'a, ()>, WriteError> {
        let turn = timeout_at(deadline, self.management.bookings[owners::part_of(owner)].lock()).await;
        turn.map_err(|_| unchecked("too many other writes are waiting"))
    }

    /// For an update, reads the owner's record, and then the exposure of the campaign into the booking.
    async fn read_for_update(
        &self,
        booking: &mut Booking<'_>,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<Option<OwnerRecord>, WriteError> {
        if booking.old.is_none() {
            return Ok(None);
        }
        let owner = owners::normal(&booking.new.owner);
        let record = self.management.current_record(&owner, deadline).await.map_err(unchecked)?;
        let at_ms = record.count.map_or(now_ms, |count| count.at_ms.max(now_ms));
        booking.exposure = self.management.exposure(booking.new, at_ms, deadline).await.map_err(unchecked)?;
        Ok(Some(record))
    }

    /// Reserves a booking in its owner's account, and returns the stamp. `count` was the latest one when the exposure was read.
    /// A shortage counts as [`Shortage::Uncounted`] unless the caller or its batch has counted the owner.
    async fn reserve(
        &self,
        booking: &Booking<'_>,
        count: Option<OwnerCount>,
        has_counted: bool,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<u64, Unreserved> {
        let owner = &*owners::normal(&booking.new.owner);
        let has_surplus = booking.surplus_micros(now_ms) > 0;
        let ahead_micros = if booking.old.is_some() { self.batch.ahead_micros(owner) } else { 0 };
        let rest = self.batch.take_advance(owner);
        let reserve = |edit: &mut AccountEdit| {
            let record = &mut edit.record;
            // A later count may lack tokens that the exposure still has.
            if has_surplus && record.count != count {
                return Err(Unreserved::Short(Shortage::Uncounted));
            }
            if let Some(rest) = rest.filter(|rest| rest.micros > 0 && !booking.can_use(rest, record, now_ms)) {
                self.batch.note_unused(owner, rest.stamp);
            }
            let before_micros = record.reserved_micros;
            match booking.reserve_ahead(record, now_ms, rest, ahead_micros) {
                Ok(advance) => Ok((advance, before_micros, record.reserved_micros)),
                Err(_) if !has_counted && !self.batch.is_counted(record) => Err(Unreserved::Short(Shortage::Uncounted)),
                Err(shortage) => Err(Unreserved::Short(shortage)),
            }
        };
        match self.management.change_account(Target::of(owner), deadline, &reserve).await {
            Ok((advance, before_micros, after_micros)) => {
                self.batch.note_reserved(owner, before_micros, after_micros);
                self.batch.put_advance(owner, Some(advance));
                Ok(advance.stamp)
            }
            Err(error) => {
                // A reservation with an unknown result only adds to the rest.
                self.batch.put_advance(owner, rest);
                Err(error)
            }
        }
    }

    async fn recount(&self, owner: &str, deadline: Instant) -> Result<(), WriteError> {
        let count = recount(self.management, owner, deadline).await?;
        self.batch.note_count(owner, &count);
        Ok(())
    }

    /// Reserves new campaigns in their order, with one write for each owner. Returns the stamp of each campaign that fits.
    /// [`Admission::book`] finds out why another one has none.
    pub(in crate::requests) async fn reserve_many(
        &self,
        bookings: &[Booking<'_>],
        deadline: Instant,
    ) -> Vec<Option<u64>> {
        let mut by_owner: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (position, booking) in bookings.iter().enumerate() {
            by_owner.entry(owners::normal(&booking.new.owner).into_owned()).or_default().push(position);
        }
        // A count fences the reservations of all owners, so the counts come first.
        let mut counts = Vec::new();
        let mut reservations = Vec::new();
        for (owner, positions) in &by_owner {
            counts.push(Box::pin(self.count_unless_all_fit(owner, bookings, positions, deadline)));
            reservations.push(Box::pin(self.reserve_those_that_fit(owner, bookings, positions, deadline)));
        }
        stream::iter(counts).buffer_unordered(OWNERS_AT_ONCE).count().await;
        let mut stamps = vec![None; bookings.len()];
        let mut reserved = stream::iter(reservations).buffer_unordered(OWNERS_AT_ONCE);
        while let Some(fitting) = reserved.next().await {
            for (position, stamp) in fitting.unwrap_or_default() {
                stamps[position] = Some(stamp);
            }
        }
        stamps
    }

    async fn count_unless_all_fit(
        &self,
        owner: &str,
        bookings: &[Booking<'_>],
        positions: &[usize],
        deadline: Instant,
    ) -> Result<(), WriteError> {
        let now_ms = verified_ms(self.management, deadline).await?;
        let mut trial = self.management.current_record(owner, deadline).await.map_err(unchecked)?;
        let is_counted = self.batch.is_counted(&trial);
        if is_counted || positions.iter().all(|position| bookings[*position].reserve(&mut trial, now_ms).is_ok()) {
            return Ok(());
        }
        self.recount(owner, deadline).await
    }

    /// Returns the position and the stamp of each booking that was reserved.
    async fn reserve_those_that_fit(
        &self,
        owner: &str,
        bookings: &[Booking<'_>],
        positions: &[usize],
        deadline: Instant,
    ) -> Result<Vec<(usize, u64)>, WriteError> {
        let now_ms = verified_ms(self.management, deadline).await?;
        let reserve = |edit: &mut AccountEdit| {
            let before_micros = edit.record.reserved_micros;
            let mut fitting = Vec::new();
            for &position in positions {
                if let Ok(stamp) = bookings[position].reserve(&mut edit.record, now_ms) {
                    fitting.push((position, stamp));
                }
            }
            Ok::<_, Unreserved>((fitting, before_micros, edit.record.reserved_micros))
        };
        let (fitting, before_micros, after_micros) =
            self.management.change_account(Target::of(owner), deadline, &reserve).await?;
        self.batch.note_reserved(owner, before_micros, after_micros);
        Ok(fitting)
    }

    /// Notes that a campaign for which [`Admission::reserve_many`] has returned this stamp was not created.
    pub(in crate::requests) fn note_unused(&self, spec: &Spec, stamp: u64) {
        self.batch.note_unused(&owners::normal(&spec.owner), stamp);
    }

    /// Tells whether a booking would fit after those that this call has foreseen before. It changes nothing.
    pub(in crate::requests) async fn foresee(
        &self,
        booking: Option<Booking<'_>>,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let Some(mut booking) = booking else { return Ok(()) };
        let record = record(self.management, &booking.new.owner);
        let now_ms = verified_ms(self.management, deadline).await?;
        let mut foreseen = self.foreseen.lock().await;
        let booked = match foreseen.get(&record.name) {
            Some(booked) => *booked,
            None => Box::pin(count(self.management, &record.name, deadline)).await?.1,
        };
        if booking.old.is_some() {
            booking.exposure = Box::pin(self.management.exposure(booking.new, now_ms, deadline)).await?;
        }
        let after = booking.add(&record, booked, booking.increase(now_ms, now_ms));
        foreseen.insert(record.name, *after.as_ref().unwrap_or(&booked));
        after.map(drop).map_err(|reason| WriteError::Limited { reason }.into())
    }
}

/// The time by which credit returns.
async fn verified_ms(management: &Management, deadline: Instant) -> Result<u64, WriteError> {
    management.verified_ms(deadline).await.map_err(unchecked)
}

/// An owner's record and what it has booked in the shards, without the writes that are under way.
pub(in crate::requests) async fn count(
    management: &Management,
    owner: &str,
    deadline: Instant,
) -> Result<(OwnerRecord, OwnerCount), ApiError> {
    let count = OwnerCount { at_ms: verified_ms(management, deadline).await?, ..OwnerCount::default() };
    // This node's copy may lack a form of the name that a count has found.
    let record = management.current_record(owner, deadline).await?;
    let (count, _) = management.count(&record, count, true, deadline).await?;
    Ok((record, count))
}

/// Counts what an owner has booked, and frees the rest of its reservations.
pub(in crate::requests) async fn recount(
    management: &Management,
    owner: &str,
    deadline: Instant,
) -> Result<OwnerCount, WriteError> {
    let now_ms = verified_ms(management, deadline).await?;
    let begin = |edit: &mut AccountEdit| Ok::<_, Unreserved>((edit.record.begin_count(now_ms), edit.record.clone()));
    let (count, record) = management.change_account(Target::of(owner), deadline, &begin).await?;
    let shard_fence = management.raise_fences(count.fence, deadline).await.map_err(unchecked)?;
    let has_limit = record.credit_micros(management.default_limit_micros()).is_some();
    let (count, spellings) = management.count(&record, count, has_limit, deadline).await.map_err(unchecked)?;
    let finish = |edit: &mut AccountEdit| {
        // A count that began in the directory has only the debts since the owner got a limit.
        if edit.record.credit_limit_micros.is_some() == record.credit_limit_micros.is_some() {
            edit.record.finish_count(count, shard_fence);
        }
        spellings.iter().for_each(|spelling| edit.record.add_spelling(spelling));
        Ok::<_, Unreserved>(())
    };
    management.change_account(Target::of(owner), deadline, &finish).await?;
    Ok(count)
}
