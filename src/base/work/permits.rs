//! The permits of one pool, and who may take them.
//!
//! A caller gets another permit only while it holds fewer than are free. One caller therefore gets half of a pool, a
//! second one half of the rest, and so on, without anybody knowing how many callers there will be. The reserve counts
//! as free only for operators. When a permit becomes free, the waiting caller with the fewest permits gets it.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Duration, Instant, timeout},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Refused;
use crate::{
    metrics::{PoolMetrics, ShedReason},
    owners,
    rpc::Pool,
};

/// Operators have this part of a shared pool to themselves, and at least one permit.
const RESERVE_PART: u32 = 8;
/// The most calls of one caller that wait for a permit in a pool.
const WAITING_OF_ONE_MAX: usize = 256;
/// The most calls that wait for a permit in a pool. Operators may exceed it.
const WAITING_MAX: usize = 1_024;
/// A stream has stalled if it has not moved for this time.
const STALL: Duration = Duration::from_secs(10);

/// A caller, as far as shares are concerned. All tokens that are bound to the same owners are one tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tenant {
    pub(super) key: u64,
    pub(super) is_operator: bool,
}

impl Tenant {
    /// The operators, and every caller of a node that needs no tokens.
    pub const OPERATOR: Self = Self { key: 0, is_operator: true };

    /// The holder of an access token. A token without owners that is not an operator's has a share of its own.
    pub fn of_token(name: &str, owners: &[String], is_operator: bool) -> Self {
        let key = match owners {
            [] if is_operator => return Self::OPERATOR,
            [] => xxh3_64_with_seed(name.as_bytes(), 1),
            _ => owners.iter().map(|owner| Self::OPERATOR.for_owner(owner).key).fold(1, u64::wrapping_add),
        };
        Self { key, is_operator: false }
    }

    /// The part of this tenant that works for one owner.
    pub(super) fn for_owner(self, owner: &str) -> Self {
        Self { key: xxh3_64_with_seed(owners::normal(owner).as_bytes(), self.key), ..self }
    }
}

/// How large a pool is and how it behaves.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    size: u32,
    /// The permits that only operators get. It is `None` if the first callers may take all permits.
    reserve: Option<u32>,
    has_queue: bool,
    /// Whether only the reserve is given out while the node is strained.
    is_shed: bool,
    /// How long a stream may stall although nobody needs its permit.
    stall_max: Duration,
}

impl Limits {
    pub(super) fn unshared(size: u32) -> Self {
        Self { size, reserve: None, has_queue: false, is_shed: false, stall_max: Duration::MAX }
    }

    pub(super) fn shared(size: u32) -> Self {
        Self { reserve: Some((size / RESERVE_PART).max(1)), ..Self::unshared(size) }
    }

    pub(super) fn queued(self) -> Self {
        Self { has_queue: true, ..self }
    }

    pub(super) fn shed(self) -> Self {
        Self { is_shed: true, ..self }
    }

    pub(super) fn stalling_at_most(self, stall_max: Duration) -> Self {
        Self { stall_max, ..self }
    }
}

pub(super) struct Permits {
    pool: Pool,
    limits: Limits,
    metrics: PoolMetrics,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    taken: u32,
    held: BTreeMap<Tenant, u32>,
    /// The waiting calls by their tickets. None of them fits.
    waiting: BTreeMap<u64, (Tenant, oneshot::Sender<()>)>,
    next_ticket: u64,
}

impl State {
    fn held_by(&self, tenant: Tenant) -> u32 {
        self.held.get(&tenant).copied().unwrap_or(0)
    }

    fn free_for(&self, tenant: Tenant, limits: &Limits) -> u32 {
        let reserve = limits.reserve.filter(|_| !tenant.is_operator).unwrap_or(0);
        limits.size.saturating_sub(self.taken + reserve)
    }

    fn fits(&self, tenant: Tenant, limits: &Limits) -> bool {
        self.free_for(tenant, limits) > limits.reserve.map_or(0, |_| self.held_by(tenant))
    }

    fn fits_reserve(&self, tenant: Tenant, limits: &Limits) -> bool {
        let of_operators = self.held.iter().filter(|(holder, _)| holder.is_operator).map(|(_, held)| held);
        tenant.is_operator && of_operators.sum::<u32>() < limits.reserve.unwrap_or(0)
    }

    fn may_wait(&self, tenant: Tenant) -> bool {
        let own = self.waiting.values().filter(|(waiting, _)| *waiting == tenant).count();
        own < WAITING_OF_ONE_MAX && (self.waiting.len() < WAITING_MAX || tenant == Tenant::OPERATOR)
    }

    fn give(&mut self, tenant: Tenant) {
        self.taken += 1;
        *self.held.entry(tenant).or_default() += 1;
    }

    fn take_back(&mut self, tenant: Tenant, limits: &Limits) {
        self.taken -= 1;
        match self.held_by(tenant) - 1 {
            0 => self.held.remove(&tenant),
            held => self.held.insert(tenant, held),
        };
        loop {
            let fitting = self.waiting.iter().filter(|(_, (tenant, _))| self.fits(*tenant, limits));
            let next = fitting.min_by_key(|(_, (tenant, _))| self.held_by(*tenant)).map(|(ticket, _)| *ticket);
            let Some((tenant, wake)) = next.and_then(|ticket| self.waiting.remove(&ticket)) else { return };
            self.give(tenant);
            // A caller that has just given up returns the permit when it drops its ticket.
            let _ = wake.send(());
        }
    }
}

impl Permits {
    pub(super) fn new(pool: Pool, limits: Limits, metrics: PoolMetrics) -> Arc<Self> {
        Arc::new(Self { pool, limits, metrics, state: Mutex::default() })
    }

    pub(super) fn size(&self) -> u32 {
        self.limits.size
    }

    pub(super) async fn take(
        self: &Arc<Self>,
        tenant: Tenant,
        is_strained: bool,
        wait_max: Duration,
    ) -> Result<Permit, Refused> {
        let (ticket, queued) = self.ask(tenant, is_strained, !wait_max.is_zero())?;
        let permit = Permit { permits: Arc::clone(self), tenant, ticket };
        let Some(given) = queued else {
            self.metrics.wait.observe_micros(0);
            return Ok(permit);
        };
        let begun = Instant::now();
        let is_given = timeout(wait_max, given).await.is_ok();
        self.metrics.wait.observe_micros(begun.elapsed().as_micros() as u64);
        if is_given { Ok(permit) } else { Err(self.refusal(&self.state.lock(), tenant)) }
    }

    /// Returns a ticket, and what to wait for unless the ticket has a permit at once.
    fn ask(
        &self,
        tenant: Tenant,
        is_strained: bool,
        can_wait: bool,
    ) -> Result<(u64, Option<oneshot::Receiver<()>>), Refused> {
        let mut state = self.state.lock();
        let limits = &self.limits;
        if is_strained && limits.is_shed && !state.fits_reserve(tenant, limits) {
            return Err(Refused::Overload(self.pool));
        }
        let ticket = state.next_ticket;
        let queued = if state.fits(tenant, limits) {
            state.give(tenant);
            None
        } else if limits.has_queue && can_wait && state.may_wait(tenant) {
            let (wake, given) = oneshot::channel();
            state.waiting.insert(ticket, (tenant, wake));
            Some(given)
        } else {
            return Err(self.refusal(&state, tenant));
        };
        state.next_ticket += 1;
        self.show(&state);
        Ok((ticket, queued))
    }

    fn refusal(&self, state: &State, tenant: Tenant) -> Refused {
        let is_full = state.free_for(tenant, &self.limits) == 0;
        if is_full { Refused::Full(self.pool) } else { Refused::Share(self.pool) }
    }

    fn show(&self, state: &State) {
        self.metrics.taken.set(state.taken.into());
        self.metrics.waiting.set(i64::try_from(state.waiting.len()).unwrap_or(i64::MAX));
    }
}

/// A permit in a pool. It is free again when this is dropped.
pub struct Permit {
    permits: Arc<Permits>,
    tenant: Tenant,
    ticket: u64,
}

/// A stream has stalled, and must give its permit back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node ended this stream, because the caller had stopped reading or sending")]
pub struct Stalled;

impl Permit {
    /// Waits for the caller to read or send the next part of a stream.
    ///
    /// # Errors
    /// The stream has stalled while its caller could not get another permit, or it has stalled for longer than its pool
    /// allows. A slow caller is thus left alone as long as there is room.
    pub async fn unless_stalled<T>(&self, progress: impl Future<Output = T>) -> Result<T, Stalled> {
        let Permits { limits, metrics, state, .. } = &*self.permits;
        let begun = Instant::now();
        let mut progress = pin!(progress);
        loop {
            if let Ok(done) = timeout(STALL, &mut progress).await {
                return Ok(done);
            }
            if begun.elapsed() >= limits.stall_max || !state.lock().fits(self.tenant, limits) {
                metrics.shed(ShedReason::Stalled);
                return Err(Stalled);
            }
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.permits.state.lock();
        if state.waiting.remove(&self.ticket).is_none() {
            state.take_back(self.tenant, &self.permits.limits);
        }
        self.permits.show(&state);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::poll;

    use super::*;
    use crate::{metrics::Metrics, work::tests::owner};

    const LONG: Duration = Duration::from_secs(3_600);

    fn permits(limits: Limits) -> Arc<Permits> {
        Permits::new(Pool::Reports, limits, Metrics::new().work.of(Pool::Reports).clone())
    }

    async fn take_all(permits: &Arc<Permits>, tenant: Tenant) -> Vec<Permit> {
        let mut taken = Vec::new();
        while let Ok(permit) = permits.take(tenant, false, Duration::ZERO).await {
            taken.push(permit);
        }
        taken
    }

    #[test]
    fn tokens_of_the_same_owners_have_one_share() {
        let of =
            |name, owners: &[&str]| Tenant::of_token(name, &Vec::from_iter(owners.iter().map(|o| (*o).into())), false);
        assert_eq!(of("first", &["north", "south"]), of("second", &["south", " north"]));
        assert_ne!(of("first", &["north"]), of("first", &["south"]));
        assert_ne!(of("first", &[]), of("second", &[]));
        assert_ne!(of("north", &[]), of("north", &["north"]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_free_permit_goes_to_the_waiting_caller_with_the_fewest() {
        let permits = permits(Limits::shared(8).queued());
        let mut north = take_all(&permits, owner("north")).await;
        assert_eq!(permits.take(owner("north"), false, LONG).await.err(), Some(Refused::Share(Pool::Reports)));
        let others = [take_all(&permits, owner("east")).await, take_all(&permits, owner("west")).await];
        assert_eq!([north.len(), others[0].len(), others[1].len()], [4, 2, 1]);
        assert_eq!(permits.take(owner("south"), false, LONG).await.err(), Some(Refused::Full(Pool::Reports)));

        let mut earlier = Box::pin(permits.take(owner("west"), false, LONG));
        let mut later = Box::pin(permits.take(owner("south"), false, LONG));
        assert!(poll!(&mut earlier).is_pending() && poll!(&mut later).is_pending());
        assert_eq!(permits.metrics.waiting.get(), 2);
        north.pop();
        assert!(poll!(&mut earlier).is_pending());
        let south = later.await.expect("it has no permit yet");

        // The waiting call gets a permit, but is cancelled before it runs again.
        drop((north, others, south));
        drop(earlier);
        assert_eq!((permits.metrics.taken.get(), permits.metrics.waiting.get()), (0, 0));
        assert!(permits.state.lock().held.is_empty());
    }

    #[tokio::test]
    async fn one_caller_cannot_fill_the_queue() {
        let permits = permits(Limits::shared(3).queued());
        let _held = [take_all(&permits, owner("north")).await, take_all(&permits, owner("east")).await];
        let queued = std::iter::from_fn(|| permits.ask(owner("north"), false, true).ok());
        assert_eq!(queued.count(), WAITING_OF_ONE_MAX);
        assert!(permits.ask(owner("south"), false, true).is_ok_and(|(_, queued)| queued.is_some()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_stream_ends_soon_if_permits_are_short_and_otherwise_at_its_limit() {
        let permits = permits(Limits::shared(8).stalling_at_most(LONG));
        let mut north = take_all(&permits, owner("north")).await;
        for limit in [STALL, LONG] {
            let permit = north.pop().expect("a permit");
            let begun = Instant::now();
            assert_eq!(permit.unless_stalled(tokio::time::sleep(STALL / 2)).await, Ok(()));
            assert_eq!(permit.unless_stalled(pending::<()>()).await, Err(Stalled));
            assert_eq!(begun.elapsed(), STALL / 2 + limit);
        }
    }
}
