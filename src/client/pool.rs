//! The nodes' addresses and their health: which node gets the next call.
//!
//! Health comes from the calls themselves and, with several addresses, from the nodes' health service. A draining node
//! gets no new calls. A failing node is ejected, with backoff, until it answers again. Of the healthy nodes two are
//! drawn at random, and the less loaded one is used (power of two choices; load is the recent latency times the calls
//! in flight).
//!
//! The calls for a listener's slates instead go to the healthy node with the highest hash of its address and that listener
//! (rendezvous hashing). If a node fails, only its own listeners move. The Python and Java clients use the same rule.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use andante_api::hold_out::listener_hash;
use andante_env::{Clock, Rng};
use parking_lot::{Mutex, RwLock};
use tonic::{Status, metadata::MetadataMap};

use super::{
    channel::Service,
    config::ADDRESSES_MAX,
    home::{Home, OtherCluster},
    retry::{Failure, RETRY},
    throttle::Throttle,
};

/// The configured addresses, and as many that were found behind their names.
pub(super) const SLOTS: usize = 2 * ADDRESSES_MAX;
/// Time constant with which old latencies decay.
const LATENCY_DECAY: Duration = Duration::from_secs(5);
/// Consecutive unanswered calls after which a node that still accepts connections is ejected.
const UNANSWERED_MAX: u32 = 3;
/// The first ejection skips this many of the shortest waits, and lasts up to 40 ms.
const SKIPPED_WAITS: u32 = 3;

/// One node's address.
pub(super) struct Endpoint {
    pub(super) url: String,
    /// Its `host:port`, which decides the listeners that it gets.
    address: String,
    pub(super) service: Service,
    /// Its place among the addresses.
    pub(super) place: usize,
    home: Arc<Home>,
    clock: Arc<dyn Clock>,
    rng: Arc<dyn Rng>,
    in_flight: AtomicU32,
    latency: Mutex<Latency>,
    pub(super) throttle: Mutex<Throttle>,
    /// The node finishes its calls and accepts no new ones.
    draining: AtomicBool,
    /// The watch of the node's health broke, and the node has not reported since that it serves.
    unconfirmed: AtomicBool,
    /// The node has not answered its first health check yet.
    unchecked: AtomicBool,
    /// The node's first health check has neither been answered nor failed.
    pub(super) is_awaited: AtomicBool,
    /// Consecutive failures.
    failures: AtomicU32,
    /// Consecutive calls without an answer.
    unanswered: AtomicU32,
    /// End of the ejection, in microseconds of the monotonic clock; 0: not ejected.
    ejected_until: AtomicU64,
}

#[derive(Default)]
struct Latency {
    micros: f64,
    at_micros: u64,
}

/// A call in flight.
pub(super) struct InFlight {
    pub(super) endpoint: Arc<Endpoint>,
    begun_micros: u64,
    is_load: bool,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.endpoint.in_flight.fetch_sub(self.is_load.into(), Ordering::Relaxed);
    }
}

impl Endpoint {
    pub(super) fn new(
        place: usize,
        url: String,
        address: String,
        service: Service,
        home: Arc<Home>,
        clock: Arc<dyn Clock>,
        rng: Arc<dyn Rng>,
    ) -> Self {
        Self {
            url,
            address,
            service,
            place,
            home,
            clock,
            rng,
            in_flight: AtomicU32::new(0),
            latency: Mutex::default(),
            throttle: Mutex::default(),
            draining: AtomicBool::new(false),
            unconfirmed: AtomicBool::new(false),
            unchecked: AtomicBool::new(false),
            is_awaited: AtomicBool::new(false),
            failures: AtomicU32::new(0),
            unanswered: AtomicU32::new(0),
            ejected_until: AtomicU64::new(0),
        }
    }

    /// Begins a call. If it `is_load`, it counts as in flight until the result is dropped.
    pub(super) fn begin(self: &Arc<Self>, is_load: bool) -> InFlight {
        self.in_flight.fetch_add(is_load.into(), Ordering::Relaxed);
        InFlight { endpoint: Arc::clone(self), begun_micros: self.clock.monotonic_micros(), is_load }
    }

    /// Whether the node belonged to another cluster when it answered last.
    pub(super) fn is_strange(&self) -> bool {
        self.home.lacks(self.place)
    }

    /// Looks at the head of an answer.
    ///
    /// # Errors
    /// The node belongs to another cluster: nothing that it answered counts.
    pub(super) fn check_cluster(&self, answer: &MetadataMap) -> Result<(), Status> {
        let was_strange = self.is_strange();
        if self.home.has(self.place, answer) != Some(false) {
            if was_strange && !self.is_strange() {
                tracing::info!(address = %self.url, "the node is back in its cluster and receives calls again");
            }
            return Ok(());
        }
        if !was_strange {
            let why = "it belongs to another cluster than before. Check that its data volume is mounted";
            tracing::warn!(address = %self.url, why, "the client stops calling a node");
        }
        let mut status = Status::unavailable(OtherCluster.to_string());
        status.set_source(Arc::new(OtherCluster));
        Err(status)
    }

    /// Ranks the node below those that are known to serve, until it reports that it does.
    pub(super) fn mark_unchecked(&self) {
        self.unchecked.store(true, Ordering::Relaxed);
        self.is_awaited.store(true, Ordering::Relaxed);
    }

    /// The node accepts calls.
    pub(super) fn mark_serving(&self) {
        self.unchecked.store(false, Ordering::Relaxed);
        self.draining.store(false, Ordering::Relaxed);
        self.unconfirmed.store(false, Ordering::Relaxed);
        self.mark_answering();
    }

    /// Ejects a node whose health watch broke, until it reports that it serves. A node that restarts after a crash
    /// accepts connections before it knows all campaigns, and its replies would lack shards.
    pub(super) fn mark_unconfirmed(&self) {
        self.unconfirmed.store(true, Ordering::Relaxed);
        self.mark_failed();
    }

    /// The node answers, even if it rejects calls.
    fn mark_answering(&self) {
        self.failures.store(0, Ordering::Relaxed);
        self.unanswered.store(0, Ordering::Relaxed);
        self.ejected_until.store(0, Ordering::Relaxed);
    }

    /// The node drains: it gets no new calls until it serves again.
    pub(super) fn mark_draining(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    /// Ejects a failing node. Concurrent failures count once.
    pub(super) fn mark_failed(&self) {
        let now = self.clock.monotonic_micros();
        if self.ejected_until.load(Ordering::Relaxed) > now {
            return;
        }
        let wait = self.probe_wait();
        self.failures.fetch_add(1, Ordering::Relaxed);
        self.ejected_until.store(now + wait.as_micros() as u64, Ordering::Relaxed);
    }

    /// The wait before the node is probed again.
    pub(super) fn probe_wait(&self) -> Duration {
        let failures = self.failures.load(Ordering::Relaxed);
        RETRY.jittered_after(failures.saturating_add(SKIPPED_WAITS), self.rng.u64())
    }

    fn load(&self, now_micros: u64) -> f64 {
        let latency = self.latency.lock();
        // At least a microsecond: without a latency yet, the calls in flight still count.
        (latency.now(now_micros).max(1.0)) * f64::from(self.in_flight.load(Ordering::Relaxed) + 1)
    }

    fn health(&self, now_micros: u64) -> Health {
        if self.draining.load(Ordering::Relaxed) || self.is_strange() {
            Health::Draining
        } else if self.unconfirmed.load(Ordering::Relaxed) || self.ejected_until.load(Ordering::Relaxed) > now_micros {
            Health::Ejected
        } else if self.unchecked.load(Ordering::Relaxed) {
            Health::Unchecked
        } else {
            Health::Ready
        }
    }
}

impl Latency {
    fn weight(&self, now_micros: u64) -> f64 {
        let age = now_micros.saturating_sub(self.at_micros) as f64;
        (-age / LATENCY_DECAY.as_micros() as f64).exp()
    }

    fn now(&self, now_micros: u64) -> f64 {
        self.micros * self.weight(now_micros)
    }

    /// A slow answer counts in full, a faster one by a tenth.
    fn add(&mut self, micros: f64, now_micros: u64) {
        let before = self.now(now_micros);
        self.micros = if micros > before { micros } else { before + (micros - before) * 0.1 };
        self.at_micros = now_micros;
    }
}

impl InFlight {
    /// Notes that the call succeeded, without counting its latency.
    pub(super) fn end_unmeasured(&self) {
        self.endpoint.mark_answering();
    }

    /// Notes that the caller gave up sooner than a healthy node has to answer. Only the call's latency counts.
    pub(super) fn end_early(&self) {
        let now = self.endpoint.clock.monotonic_micros();
        self.endpoint.latency.lock().add(now.saturating_sub(self.begun_micros) as f64, now);
    }

    /// Notes the call's result. `timed_out`: there was no answer.
    pub(super) fn end(&self, failure: Option<Failure>, timed_out: bool) {
        let endpoint = &self.endpoint;
        let now = endpoint.clock.monotonic_micros();
        if failure.is_none() || timed_out {
            endpoint.latency.lock().add(now.saturating_sub(self.begun_micros) as f64, now);
        }
        match failure {
            Some(Failure::Unknown(_)) if timed_out => {
                if endpoint.unanswered.fetch_add(1, Ordering::Relaxed) + 1 >= UNANSWERED_MAX {
                    endpoint.mark_failed();
                }
            }
            Some(Failure::NotSent | Failure::Unusable | Failure::Draining | Failure::Unknown(None)) => {
                endpoint.mark_failed();
            }
            None | Some(Failure::Busy(_) | Failure::Full | Failure::Unknown(Some(_)) | Failure::Final) => {
                endpoint.mark_answering();
            }
        }
    }
}

/// Best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Ready,
    Unchecked,
    Ejected,
    /// Or in another cluster.
    Draining,
}

/// All addresses.
pub(super) struct Pool {
    /// It is never empty.
    endpoints: RwLock<Arc<[Arc<Endpoint>]>>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) rng: Arc<dyn Rng>,
}

/// The addresses that a call has tried, one bit each.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tried(u128);

impl Pool {
    pub(super) fn new(endpoints: Vec<Arc<Endpoint>>, clock: Arc<dyn Clock>, rng: Arc<dyn Rng>) -> Self {
        Self { endpoints: RwLock::new(endpoints.into()), clock, rng }
    }

    /// The present addresses.
    pub(super) fn all(&self) -> Arc<[Arc<Endpoint>]> {
        self.endpoints.read().clone()
    }

    /// Adds the endpoint that `make` returns for a free place, if there is one.
    pub(super) fn add(&self, make: impl FnOnce(usize) -> Option<Arc<Endpoint>>) -> Option<Arc<Endpoint>> {
        let mut all = self.endpoints.write();
        let endpoint = make((ADDRESSES_MAX..SLOTS).find(|place| all.iter().all(|taken| taken.place != *place))?)?;
        *all = all.iter().chain([&endpoint]).cloned().collect();
        Some(endpoint)
    }

    /// Removes the endpoint at a place, unless it is the last one. Returns whether it did. Its running calls go on.
    pub(super) fn remove(&self, place: usize) -> bool {
        let mut all = self.endpoints.write();
        let has_others = all.len() > 1;
        if has_others {
            all.iter().filter(|endpoint| endpoint.place == place).for_each(|gone| gone.home.forget(place));
            *all = all.iter().filter(|endpoint| endpoint.place != place).cloned().collect();
        }
        has_others
    }

    /// Whether a node is known to accept calls.
    pub(super) fn has_ready(&self) -> bool {
        let now = self.clock.monotonic_micros();
        self.all().iter().any(|endpoint| endpoint.health(now) == Health::Ready)
    }

    /// Whether this call has tried every address.
    pub(super) fn is_exhausted(&self, tried: Tried) -> bool {
        self.all().iter().all(|endpoint| tried.has(endpoint))
    }

    /// The node for the next attempt. Every address is tried once before any is tried again.
    pub(super) fn pick(&self, tried: &mut Tried, listener_id: Option<&str>) -> Arc<Endpoint> {
        let now = self.clock.monotonic_micros();
        let endpoints = self.endpoints.read();
        if endpoints.iter().all(|endpoint| tried.has(endpoint)) {
            tried.0 = 0;
        }
        let health = |i: usize| endpoints[i].health(now);
        let left = || (0..endpoints.len()).filter(|i| !tried.has(&endpoints[*i]));
        let best = left().map(health).min().unwrap_or(Health::Draining);
        let choice: Vec<usize> = left().filter(|i| health(*i) == best).collect();
        let picked = match (choice.as_slice(), best, listener_id) {
            ([], ..) => 0,
            ([only], ..) => *only,
            // The one whose ejection ends first.
            (several, Health::Ejected, _) => several
                .iter()
                .copied()
                .min_by_key(|i| endpoints[*i].ejected_until.load(Ordering::Relaxed))
                .unwrap_or(several[0]),
            (several, _, Some(listener_id)) => several
                .iter()
                .copied()
                .max_by_key(|i| listener_hash(&endpoints[*i].address, listener_id))
                .unwrap_or(several[0]),
            (several, _, None) => {
                let (first, second) = two_of(several.len(), self.rng.u64());
                let first = several[first];
                let second = several[second];
                if endpoints[second].load(now) < endpoints[first].load(now) { second } else { first }
            }
        };
        tried.0 |= 1 << endpoints[picked].place;
        endpoints[picked].clone()
    }

    /// Whether a healthy address is left that this call has not tried.
    pub(super) fn has_another(&self, tried: Tried) -> bool {
        let now = self.clock.monotonic_micros();
        self.all().iter().any(|endpoint| !tried.has(endpoint) && endpoint.health(now) <= Health::Unchecked)
    }

    /// All addresses as text.
    pub(super) fn urls(&self) -> String {
        self.all().iter().map(|e| e.url.as_str()).collect::<Vec<_>>().join(", ")
    }
}

impl Tried {
    fn has(self, endpoint: &Endpoint) -> bool {
        self.0 & 1 << endpoint.place != 0
    }
}

/// Two different random positions below `count` (at least 2).
fn two_of(count: usize, random: u64) -> (usize, usize) {
    let count = count as u64;
    let high = random >> 32;
    let low = random & u64::from(u32::MAX);
    let first = high % count;
    let second = (first + 1 + low % (count - 1)) % count;
    (first as usize, second as usize)
}

#[cfg(test)]
mod tests {
    use andante_env::{Network, SystemRng, TcpNetwork};

    use super::*;
    use crate::{
        channel::{self, Head},
        config::Address,
    };

    /// A clock that the test sets, in microseconds.
    #[derive(Default)]
    struct ManualClock(AtomicU64);

    impl Clock for ManualClock {
        fn now_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed) / 1_000
        }

        fn monotonic_micros(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    fn pool(count: usize) -> (Pool, Arc<ManualClock>) {
        let manual = Arc::new(ManualClock::default());
        let clock: Arc<dyn Clock> = manual.clone();
        let rng: Arc<dyn Rng> = Arc::new(SystemRng);
        let network: Arc<dyn Network> = Arc::new(TcpNetwork);
        let address = Address { host: "127.0.0.1".into(), port: 1, tls: false };
        let channel = channel::open(&network, &address, None, None).unwrap();
        let home = Arc::new(Home::new(count));
        let endpoint = |i| {
            let service = Service::new(channel.clone(), Head { token: Arc::default(), home: home.clone() });
            let url = format!("node-{i}");
            let address = format!("10.0.0.{i}:7400");
            Arc::new(Endpoint::new(i, url, address, service, home.clone(), clock.clone(), rng.clone()))
        };
        (Pool::new((0..count).map(endpoint).collect(), clock.clone(), rng.clone()), manual)
    }

    fn endpoints(pool: &Pool) -> &'static [Arc<Endpoint>] {
        pool.all().to_vec().leak()
    }

    fn picks(pool: &Pool) -> Vec<String> {
        let mut seen: Vec<_> = (0..200).map(|_| pool.pick(&mut Tried::default(), None).url.clone()).collect();
        seen.sort();
        seen.dedup();
        seen
    }

    #[tokio::test]
    async fn a_node_whose_health_watch_broke_gets_calls_only_once_it_serves_or_no_other_is_left() {
        let (pool, clock) = pool(2);
        endpoints(&pool)[0].mark_unconfirmed();
        clock.0.store(60_000_000, Ordering::Relaxed);
        assert_eq!(picks(&pool), ["node-1"]);
        endpoints(&pool)[1].mark_draining();
        assert_eq!(picks(&pool), ["node-0"]);
        endpoints(&pool).iter().for_each(|endpoint| endpoint.mark_serving());
        assert_eq!(picks(&pool), ["node-0", "node-1"]);
    }

    #[tokio::test]
    async fn every_healthy_node_gets_calls_and_a_draining_one_none() {
        let (pool, _) = pool(3);
        assert_eq!(picks(&pool), ["node-0", "node-1", "node-2"]);
        endpoints(&pool)[1].mark_draining();
        assert_eq!(picks(&pool), ["node-0", "node-2"]);
        endpoints(&pool)[1].mark_serving();
        assert_eq!(picks(&pool).len(), 3);
    }

    #[tokio::test]
    async fn a_node_of_another_cluster_gets_no_calls_until_it_is_back() {
        let (pool, _) = pool(3);
        let answer = |cluster: &str| {
            let mut answer = MetadataMap::new();
            answer.insert("andante-cluster", cluster.repeat(32).parse().unwrap());
            answer
        };
        assert!(endpoints(&pool).iter().all(|endpoint| endpoint.check_cluster(&answer("a")).is_ok()));
        let refused = endpoints(&pool)[1].check_cluster(&answer("b")).unwrap_err();
        assert_eq!(Failure::of(&refused), Failure::Unusable);
        assert_eq!(picks(&pool), ["node-0", "node-2"]);
        endpoints(&pool)[1].check_cluster(&answer("a")).unwrap();
        assert_eq!(picks(&pool).len(), 3);
    }

    #[tokio::test]
    async fn a_failed_node_is_ejected_longer_each_time_and_comes_back() {
        let (pool, clock) = pool(2);
        let mut before = 0;
        for _ in 0..3 {
            let now = clock.monotonic_micros();
            endpoints(&pool)[0].mark_failed();
            endpoints(&pool)[0].mark_failed();
            let until = endpoints(&pool)[0].ejected_until.load(Ordering::Relaxed);
            assert!(until - now >= before, "{until} {before}");
            before = until - now;
            assert_eq!(picks(&pool), ["node-1"]);
            clock.0.store(until, Ordering::Relaxed);
            assert_eq!(picks(&pool), ["node-0", "node-1"]);
        }
        endpoints(&pool)[0].mark_failed();
        endpoints(&pool)[0].mark_serving();
        assert_eq!(picks(&pool).len(), 2, "the health service ends an ejection");
    }

    #[tokio::test]
    async fn without_a_healthy_node_the_one_that_failed_first_is_tried() {
        let (pool, clock) = pool(3);
        endpoints(&pool)[2].mark_draining();
        endpoints(&pool)[1].mark_failed();
        clock.0.fetch_add(10_000, Ordering::Relaxed);
        endpoints(&pool)[0].mark_failed();
        let mut tried = Tried::default();
        let order: Vec<_> = (0..4).map(|_| pool.pick(&mut tried, None).url.clone()).collect();
        assert_eq!(order[2], "node-2", "a draining node comes last: {order:?}");
        assert_eq!(order.iter().take(3).collect::<std::collections::BTreeSet<_>>().len(), 3, "{order:?}");
        assert_ne!(order[3], "node-2", "then it starts again: {order:?}");
        assert!(!pool.has_another(Tried::default()));
    }

    #[tokio::test]
    async fn a_slow_or_busy_node_gets_less() {
        let (pool, clock) = pool(2);
        let call = endpoints(&pool)[0].begin(true);
        clock.0.fetch_add(50_000, Ordering::Relaxed);
        call.end(None, false);
        drop(call);
        assert_eq!(picks(&pool), ["node-1"], "50 ms are more than no latency");
        clock.0.fetch_add(120_000_000, Ordering::Relaxed);
        assert_eq!(picks(&pool).len(), 2, "but they decay");
        let _busy: Vec<_> = (0..3).map(|_| endpoints(&pool)[1].begin(true)).collect();
        assert_eq!(picks(&pool), ["node-0"]);
    }

    #[tokio::test]
    async fn a_node_without_answers_is_ejected_after_some_calls() {
        let (pool, _) = pool(2);
        for calls in 1..=UNANSWERED_MAX {
            assert_eq!(endpoints(&pool)[0].health(0), Health::Ready, "before call {calls}");
            endpoints(&pool)[0].begin(true).end(Some(Failure::Unknown(None)), true);
        }
        assert_eq!(endpoints(&pool)[0].health(0), Health::Ejected);
    }

    fn slots_of_listeners(pool: &Pool) -> Vec<usize> {
        let place = |listener| pool.pick(&mut Tried::default(), Some(&format!("listener-{listener}"))).place;
        (0..600).map(place).collect()
    }

    #[tokio::test]
    async fn listeners_spread_evenly_and_only_those_of_a_failed_node_move() {
        let (pool, _) = pool(6);
        let before = slots_of_listeners(&pool);
        for place in 0..6 {
            let listeners = before.iter().filter(|chosen| **chosen == place).count();
            assert!((70..=130).contains(&listeners), "node {place} has {listeners} of 600 listeners");
        }
        let _busy: Vec<_> = (0..50).map(|_| endpoints(&pool)[2].begin(true)).collect();
        assert_eq!(slots_of_listeners(&pool), before, "load moves nobody");

        endpoints(&pool)[2].mark_failed();
        for (old, new) in before.iter().zip(slots_of_listeners(&pool)) {
            assert_eq!(*old != new, *old == 2, "from node {old} to node {new}");
        }
        endpoints(&pool)[2].mark_serving();
        assert_eq!(slots_of_listeners(&pool), before);
    }

    #[tokio::test]
    async fn a_listener_tries_the_nodes_in_the_order_of_the_hash_that_all_languages_share() {
        let (pool, _) = pool(6);
        let mut tried = Tried::default();
        let order: Vec<_> = (0..6).map(|_| pool.pick(&mut tried, Some("anna")).place).collect();
        // Python's hashlib gives this order.
        assert_eq!(order, [2, 4, 5, 1, 3, 0]);
    }

    #[test]
    fn two_different_ones_are_drawn_and_each_can_be() {
        let mut seen = std::collections::BTreeSet::new();
        for random in (0..10_000u64).map(|i| i.wrapping_mul(0x9e37_79b9_7f4a_7c15)) {
            let (first, second) = two_of(3, random);
            assert!(first != second && first < 3 && second < 3);
            seen.insert((first, second));
        }
        assert_eq!(seen.len(), 6);
    }
}
