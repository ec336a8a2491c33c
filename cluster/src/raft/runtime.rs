//! The runtime of openraft: tokio, with the ticks of all groups aligned, and without openraft's limits on calls.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::LazyLock,
    time::Duration,
};

use openraft::{AsyncRuntime, Instant as _, OptionalSend, impls::TokioRuntime};

use super::config::{ELECTION_MIN, HEARTBEAT, VOTE_WAIT};

/// Time between two ticks of a group, at which it sends heartbeats and detects a silent leader. openraft would tick
/// every heartbeat x 13/64, which is most of the idle cost of many groups. Longer ticks cost less; shorter ones detect
/// a silent leader sooner. A group whose only member is this node has no ticks.
pub(super) const TICK: Duration = Duration::from_millis(300);
/// Number of different moments at which the groups of a node tick. Groups that tick together wake the process once and
/// send their frames in one write; more than one moment keeps these batches short.
const PHASES: u32 = 4;

type TokioInstant = <TokioRuntime as AsyncRuntime>::Instant;

/// Start of the first tick: the same for all groups of the process.
static ORIGIN: LazyLock<TokioInstant> = LazyLock::new(TokioInstant::now);

/// Shorter waits are not ticks: openraft collects flushed log positions for a microsecond.
const NOT_A_TICK: Duration = Duration::from_millis(1);

/// The first tick of a phase at or after `deadline`.
fn aligned(deadline: TokioInstant, now: TokioInstant, phase: u32) -> TokioInstant {
    let first = *ORIGIN + TICK / PHASES * (phase % PHASES);
    if deadline <= now + NOT_A_TICK || deadline < first {
        return deadline;
    }
    let past = ((deadline - first).as_nanos() % TICK.as_nanos()) as u64;
    if past == 0 { deadline } else { deadline + (TICK - Duration::from_nanos(past)) }
}

/// The phase of the current task: groups differ, the ticks of one group do not.
fn phase() -> u32 {
    let mut hasher = DefaultHasher::new();
    tokio::task::try_id().hash(&mut hasher);
    (hasher.finish() % u64::from(PHASES)) as u32
}

/// Tokio, except that [`AsyncRuntime::sleep_until`] ends at a tick. openraft uses it for ticks, and for the microsecond
/// in which it collects flushed log positions.
///
/// openraft also gives up a heartbeat after [`HEARTBEAT`] and a vote after [`ELECTION_MIN`]. With a slow disk or a distant
/// peer, no answer would ever count. [`AsyncRuntime::timeout`] therefore leaves these two limits to the transport.
#[derive(Debug)]
pub struct AlignedTicks(TokioRuntime);

impl AsyncRuntime for AlignedTicks {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(aligned(deadline, TokioInstant::now(), phase()))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(if [HEARTBEAT, ELECTION_MIN].contains(&duration) { VOTE_WAIT } else { duration }, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_extended_by_less_than_a_tick_to_a_moment_of_its_phase() {
        for phase in 0..PHASES {
            let first = *ORIGIN + TICK / PHASES * phase;
            for micros in [0, 1, 74_999, 75_000, 150_001, 299_999, 300_000, 300_001, 3_000_000] {
                let now = *ORIGIN + TICK;
                let deadline = *ORIGIN + 2 * TICK + Duration::from_micros(micros);
                let woken = aligned(deadline, now, phase);
                assert!(woken >= deadline && woken < deadline + TICK, "{micros} us, phase {phase}");
                assert_eq!((woken - first).as_nanos() % TICK.as_nanos(), 0, "{micros} us, phase {phase}");
            }
        }
    }

    #[test]
    fn short_waits_are_not_extended() {
        let now = *ORIGIN + 2 * TICK + Duration::from_micros(17);
        for wait in [Duration::ZERO, Duration::from_micros(1), NOT_A_TICK] {
            assert_eq!(aligned(now + wait, now, 1), now + wait, "{wait:?}");
        }
    }
}
