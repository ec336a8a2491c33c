//! What the writes of one import or one bulk update know about their owners' credit. They share it, so that the node neither
//! reserves nor counts again for each of them.

use std::{collections::BTreeMap, sync::Arc};

use andante_base::records::{OwnerCount, OwnerRecord};
use andante_rules::credit::{Advance, Booking};
use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

/// How long calls with the same id share a batch. A refusal rests on a count that is at most this old.
const SHARED_FOR: Duration = Duration::from_secs(30);
/// The batches that a node shares at once. Further calls each get their own.
const SHARED_MAX: usize = 256;
/// Each reservation adds an *advance* for later writes, which is this multiple of what the batch has booked so far. The
/// first write therefore reserves only its own increase.
const AHEAD_FACTOR: u64 = 8;

/// The batches that span several calls, with their starts, by their ids.
#[derive(Default)]
pub(crate) struct Batches(Mutex<BTreeMap<String, (Instant, Arc<Batch>)>>);

impl Batches {
    /// The batch with this id. An empty id gets a new one.
    pub(crate) fn get(&self, id: &str) -> Arc<Batch> {
        if id.is_empty() {
            return Arc::default();
        }
        let mut shared = self.0.lock();
        shared.retain(|_, (start, _)| start.elapsed() < SHARED_FOR);
        if shared.len() >= SHARED_MAX && !shared.contains_key(id) {
            return Arc::default();
        }
        shared.entry(id.to_owned()).or_insert_with(|| (Instant::now(), Arc::default())).1.clone()
    }
}

/// The credit of each owner for whom a batch has booked.
#[derive(Default)]
pub(crate) struct Batch(Mutex<BTreeMap<String, Credit>>);

#[derive(Default)]
struct Credit {
    advance: Option<Advance>,
    /// The sum of the increases that were written.
    booked_micros: u64,
    /// The batch's latest count of the owner. It is `None` once some reserved money has stayed unused, because a new count
    /// would then find more free credit.
    counted: Option<Counted>,
}

/// The batch's latest count.
#[derive(Clone, Copy)]
struct Counted {
    fence: u64,
    /// The account's sum of reservations, if only this batch has reserved since the count began.
    reserved_micros: u64,
}

impl Batch {
    fn with<T>(&self, owner: &str, change: impl FnOnce(&mut Credit) -> T) -> T {
        change(self.0.lock().entry(owner.to_owned()).or_default())
    }

    pub(crate) fn has_advance(&self, owner: &str) -> bool {
        self.with(owner, |credit| credit.advance.is_some_and(|advance| advance.micros > 0))
    }

    /// Takes a booking from the advance if that covers it, and returns the stamp for the write.
    pub(crate) fn draw(&self, booking: &Booking<'_>, record: &OwnerRecord, now_ms: u64) -> Option<u64> {
        self.with(&record.name, |credit| {
            let advance = credit.advance.as_mut().filter(|advance| advance.micros > 0)?;
            booking.draw(advance, record, now_ms).then_some(advance.stamp)
        })
    }

    /// Removes the advance, so that no write draws on it while a new reservation includes it.
    pub(crate) fn take_advance(&self, owner: &str) -> Option<Advance> {
        self.with(owner, |credit| credit.advance.take())
    }

    pub(crate) fn put_advance(&self, owner: &str, advance: Option<Advance>) {
        self.with(owner, |credit| credit.advance = advance);
    }

    /// The money that the next reservation should add for later writes.
    pub(crate) fn ahead_micros(&self, owner: &str) -> u64 {
        self.with(owner, |credit| credit.booked_micros.saturating_mul(AHEAD_FACTOR))
    }

    pub(crate) fn note_written(&self, owner: &str, micros: u64) {
        self.with(owner, |credit| credit.booked_micros = credit.booked_micros.saturating_add(micros));
    }

    /// Whether a shortage in this record is real. That is so if the batch has counted the owner, and if every reservation
    /// since then is its own and was used. A new count would then find the same.
    pub(crate) fn is_counted(&self, record: &OwnerRecord) -> bool {
        let counted = self.with(&record.name, |credit| credit.counted);
        counted.is_some_and(|counted| counted.reserved_micros == record.reserved_micros)
    }

    pub(crate) fn note_count(&self, owner: &str, count: &OwnerCount) {
        let counted = Counted { fence: count.fence, reserved_micros: count.reserved_micros };
        self.with(owner, |credit| (credit.counted, credit.advance) = (Some(counted), None));
    }

    /// Notes that the batch has raised the account's sum of reservations.
    pub(crate) fn note_reserved(&self, owner: &str, before_micros: u64, after_micros: u64) {
        self.with(owner, |credit| {
            if let Some(counted) = &mut credit.counted
                && counted.reserved_micros == before_micros
            {
                counted.reserved_micros = after_micros;
            }
        });
    }

    /// Notes that some money which was reserved with this stamp will never be booked. Only a later count returns it.
    pub(crate) fn note_unused(&self, owner: &str, stamp: u64) {
        self.with(owner, |credit| {
            credit.advance.take_if(|advance| advance.stamp == stamp);
            credit.counted.take_if(|counted| counted.fence < stamp);
        });
    }
}
