//! One call while it runs.
//!
//! A *piece* is what a call does between two waits. A long loop calls [`checkpoint`] in each round, which ends the
//! piece when its time is used up. The call's task knows its job, so the job need not be passed down to that loop.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
};

use andante_cluster::NodeId;
use parking_lot::Mutex;
use tokio::{
    sync::OwnedSemaphorePermit,
    task::{coop::consume_budget, yield_now},
    time::{Duration, Instant},
};
use tonic::metadata::MetadataMap;

use super::{
    Permit, Refused, Stalled, Tenant, Workload,
    turns::{Lane, PIECE},
};
use crate::rpc::{Class, Pool};

/// The length of a piece that needs no turn.
const FREE_PIECE: Duration = Duration::from_millis(1);
/// The most checkpoints that a piece passes. This also ends pieces in the simulation, where they take no time.
const STEPS_MAX: u32 = 256;
/// The header that tells another node for whom a read is made.
const ON_BEHALF: &str = "andante-on-behalf";

tokio::task_local! {
    static CURRENT: Arc<Job>;
}

/// A call with its caller and its permit. The permit is free again when the job is dropped.
pub struct Job {
    workload: Arc<Workload>,
    tenant: Mutex<Tenant>,
    /// Whether its pieces take turns while slates wait.
    is_bulk: AtomicBool,
    permit: OnceLock<Permit>,
    lane: OnceLock<Arc<Lane>>,
    piece: Mutex<Piece>,
}

#[derive(Clone, Copy)]
struct Piece {
    begun: Instant,
    has_turn: bool,
    steps: u32,
}

impl Piece {
    fn new(has_turn: bool) -> Self {
        Self { begun: Instant::now(), has_turn, steps: 0 }
    }

    /// Counts a step if there is time for it. The first step always fits, so that each piece makes progress.
    fn step(&mut self) -> bool {
        let length = if self.has_turn { PIECE } else { FREE_PIECE };
        let fits = self.steps == 0 || self.steps < STEPS_MAX && self.begun.elapsed() < length;
        self.steps += u32::from(fits);
        fits
    }
}

impl Job {
    /// A job without a permit yet. `is_bulk` makes it bulk work whatever its pool is.
    pub fn new(workload: Arc<Workload>, tenant: Tenant, is_bulk: bool) -> Arc<Self> {
        let tenant = Mutex::new(tenant);
        let is_bulk = AtomicBool::new(is_bulk);
        let piece = Mutex::new(Piece::new(false));
        Arc::new(Self { workload, tenant, is_bulk, permit: OnceLock::new(), lane: OnceLock::new(), piece })
    }

    /// The job of a call from another node. It has the tenant and the class of that node's own job.
    pub fn of_peer(workload: Arc<Workload>, metadata: &MetadataMap) -> Arc<Self> {
        let parse = |text: &str| {
            let (key, flags) = text.split_once(':')?;
            Some((Tenant { key: key.parse().ok()?, is_operator: flags.contains('o') }, flags.contains('b')))
        };
        let named = metadata.get(ON_BEHALF).and_then(|value| parse(value.to_str().ok()?));
        let (tenant, is_bulk) = named.unwrap_or((Tenant::OPERATOR, false));
        Self::new(workload, tenant, is_bulk)
    }

    /// Names this job in a call to another node. [`Job::of_peer`] reads it there.
    pub fn name_in(&self, metadata: &mut MetadataMap) {
        let Tenant { key, is_operator } = *self.tenant.lock();
        let operator = if is_operator { "o" } else { "" };
        let bulk = if self.is_bulk() { "b" } else { "" };
        metadata.insert(ON_BEHALF, format!("{key}:{operator}{bulk}").parse().expect("it is ASCII"));
    }

    /// The job of the running task, if it has one.
    pub fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    /// Makes this the current job while `work` runs.
    pub fn scope<W: Future>(self: &Arc<Self>, work: W) -> impl Future<Output = W::Output> + use<W> {
        CURRENT.scope(Arc::clone(self), work)
    }

    /// Counts the job toward a separate share for this owner. A portal that serves many owners with one token thus
    /// cannot let one of them crowd out the others. Call it before [`Job::admit`].
    pub fn work_for(&self, owner: &str) {
        let mut tenant = self.tenant.lock();
        *tenant = tenant.for_owner(owner);
    }

    /// Takes the job's permit. See [`Workload::admit`].
    pub async fn admit(&self, pool: Pool, wait_max: Duration) -> Result<(), Refused> {
        let tenant = *self.tenant.lock();
        let permit = self.workload.admit(pool, tenant, wait_max).await?;
        self.permit.get_or_init(|| permit);
        self.is_bulk.fetch_or(pool.class() == Class::Bulk, Relaxed);
        Ok(())
    }

    /// See [`Permit::unless_stalled`].
    pub async fn unless_stalled<T>(&self, progress: impl Future<Output = T>) -> Result<T, Stalled> {
        match self.permit.get() {
            Some(permit) => permit.unless_stalled(progress).await,
            None => Ok(progress.await),
        }
    }

    /// Whether the job's reads from other nodes queue in its tenant's lane. The other jobs share the node's own limit.
    pub fn queues_reads(&self) -> bool {
        self.is_bulk() || !self.tenant.lock().is_operator
    }

    /// Waits until the job's tenant may have one more read in flight to this node.
    pub async fn read_permit(&self, node: NodeId) -> OwnedSemaphorePermit {
        self.lane().reads(node).acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Runs `work` piece by piece. Its task must keep polling the result, because it may hold the turn.
    pub async fn run<W: Future + ?Sized>(self: &Arc<Self>, mut work: Pin<&mut W>) -> W::Output {
        let Workload { load, turns, metrics, .. } = &*self.workload;
        loop {
            let mut turn = None;
            if self.is_bulk() && load.slates_wait() {
                let asked = Instant::now();
                turn = Some(turns.take(self.lane()).await);
                metrics.work.turn_wait.observe_micros(asked.elapsed().as_micros() as u64);
            }
            *self.piece.lock() = Piece::new(turn.is_some());
            let polled = poll_fn(|cx| Poll::Ready(CURRENT.sync_scope(Arc::clone(self), || work.as_mut().poll(cx))));
            let polled = polled.await;
            if let Some(turn) = turn {
                let begun = self.piece.lock().begun;
                let spent = begun.elapsed();
                metrics.work.piece.observe_micros(spent.as_micros() as u64);
                turn.end(begun, spent);
            }
            match polled {
                Poll::Ready(output) => return output,
                // The work has the task's waker, so the task runs again when there is more to do.
                Poll::Pending => futures::pending!(),
            }
        }
    }

    fn is_bulk(&self) -> bool {
        self.is_bulk.load(Relaxed)
    }

    fn lane(&self) -> &Lane {
        self.lane.get_or_init(|| self.workload.turns.lane(*self.tenant.lock()))
    }
}

/// Lets other work run if the current piece is used up. A single call that gets this far, such as a booking that has to
/// count its owner's campaigns, is bulk work from then on.
pub async fn checkpoint() {
    let step = |job: &Arc<Job>| {
        let fits = job.piece.lock().step();
        if !fits {
            job.is_bulk.store(true, Relaxed);
        }
        fits
    };
    loop {
        match CURRENT.try_with(step) {
            Ok(true) => return,
            Ok(false) => yield_now().await,
            Err(_) => return consume_budget().await,
        }
    }
}

/// Whether the current piece had to wait for its turn. It should then also make small batches for other tasks.
pub fn is_yielding() -> bool {
    CURRENT.try_with(|job| job.piece.lock().has_turn).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::work::{
        load::State,
        tests::{owner, workload},
    };

    /// Runs a call that fills this many pieces. Returns the turns that all calls have taken meanwhile.
    async fn work(job: Arc<Job>, pieces: u32) -> u64 {
        let turns = || job.workload.metrics.work.turn_wait.count();
        let turns_before = turns();
        let steps = async {
            for _ in 0..pieces * STEPS_MAX {
                checkpoint().await;
            }
        };
        job.run(pin!(steps)).await;
        turns() - turns_before
    }

    fn bulk(workload: &Arc<Workload>, name: &str) -> Arc<Job> {
        Job::new(Arc::clone(workload), owner(name), true)
    }

    fn let_slates_wait(workload: &Workload) {
        workload.load.set(State { slates_wait: true, ..State::default() });
    }

    #[tokio::test(start_paused = true)]
    async fn bulk_work_takes_turns_only_while_slates_wait() {
        let workload = workload();
        workload.note_score();
        assert_eq!(work(bulk(&workload, "north"), 100).await, 0);
        let_slates_wait(&workload);
        assert_eq!(work(bulk(&workload, "north"), 100).await, 100);
    }

    #[tokio::test(start_paused = true)]
    async fn owners_alternate_however_many_calls_each_has() {
        let workload = workload();
        let_slates_wait(&workload);
        let pausing = workload.turns.lane(owner("east"));
        workload.turns.take(&pausing).await.end(Instant::now(), PIECE);
        let noisy: Vec<_> = (0..20).map(|_| tokio::spawn(work(bulk(&workload, "north"), 1))).collect();
        yield_now().await;
        let turns = work(bulk(&workload, "south"), 1).await;
        assert!(turns <= 2, "{turns}");
        futures::future::try_join_all(noisy).await.expect("all calls end");
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_call_never_waits_for_the_turn_unless_it_is_long() {
        let workload = workload();
        let_slates_wait(&workload);
        let single = || Job::new(Arc::clone(&workload), owner("north"), false);
        assert_eq!(work(single(), 1).await, 0);
        assert_eq!(work(single(), 11).await, 10);
    }

    #[tokio::test]
    async fn another_node_learns_the_tenant_and_the_class_of_a_read() {
        let workload = workload();
        for (tenant, is_bulk) in [(owner("north"), true), (owner("south"), false), (Tenant::OPERATOR, true)] {
            let mut metadata = MetadataMap::new();
            Job::new(Arc::clone(&workload), tenant, is_bulk).name_in(&mut metadata);
            let there = Job::of_peer(Arc::clone(&workload), &metadata);
            assert_eq!((*there.tenant.lock(), there.is_bulk()), (tenant, is_bulk));
        }
        assert_eq!(*Job::of_peer(workload, &MetadataMap::new()).tenant.lock(), Tenant::OPERATOR);
    }
}
