//! The load driver, which the tools, the benchmarks and the failover tests share.
//!
//! The caller supplies a *source*: a function that returns the future of one numbered request. That future may do more
//! than one call, for example the request for a slate and the outcomes of its placements. The driver decides when each request
//! starts.
//!
//! - [`closed_loop`] keeps a fixed number of requests in flight. It measures throughput.
//! - [`open_loop`] starts each request at a fixed time, whether or not earlier ones have finished. It measures latency,
//!   because a cluster that stalls cannot slow the load down and so hide the stall.
//!
//! Both loops end early when their `stop` token is cancelled, and then wait for the requests in flight. If a request
//! returns an error, the loop aborts the other requests and returns that error. A source that wants to go on after a
//! failed call counts the failure, for example in [`Slates`], and returns `Ok`.
//!
//! The sources share the ways to get a slate ([`Flow`], [`Lists`]) and the counts of replies ([`Slates`]).

mod flow;
mod slates;

use std::{
    panic::resume_unwind,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    runtime::Handle,
    task::{JoinError, JoinSet, coop::consume_budget, spawn_blocking},
    time::Instant,
};

pub use flow::{Flow, Lists, finish_request, own_slate_request};
pub use slates::{Slates, latency_histogram};
pub use tokio_util::sync::CancellationToken;

/// While the open loop waits for its next request, it checks this often whether it was stopped.
const STOP_CHECK_PERIOD: Duration = Duration::from_millis(50);

/// Runs the requests numbered `0..count` on `workers` tasks. Each worker starts its next request as soon as its
/// previous one has finished. Pass `u64::MAX` as `count` to run until `stop` is cancelled.
///
/// `source` gets the index of the worker and the number of the request.
///
/// # Errors
/// Returns the first error of a request.
pub async fn closed_loop<Request>(
    workers: usize,
    count: u64,
    stop: CancellationToken,
    source: impl Fn(usize, u64) -> Request + Send + Sync + 'static,
) -> anyhow::Result<()>
where
    Request: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let shared = Arc::new((source, AtomicU64::new(0)));
    let mut running = JoinSet::new();
    for worker in 0..workers {
        let shared = shared.clone();
        let stop = stop.clone();
        running.spawn(async move {
            let (source, next) = &*shared;
            while !stop.is_cancelled() {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= count {
                    break;
                }
                source(worker, number).await?;
                // Requests that finish without waiting must not starve the other tasks.
                consume_budget().await;
            }
            Ok(())
        });
    }
    finish(running).await
}

/// Starts one request at each time of `schedule`, which must be in ascending order. A request is skipped if
/// `in_flight_max` requests are still running when it is due. Returns the number of skipped requests.
///
/// `source` gets the request's position in the schedule and the time at which it was due.
///
/// # Errors
/// Returns the first error of a request.
pub async fn open_loop<Request>(
    schedule: impl Iterator<Item = Instant> + Send + 'static,
    in_flight_max: usize,
    stop: CancellationToken,
    source: impl Fn(u64, Instant) -> Request + Send + 'static,
) -> anyhow::Result<u64>
where
    Request: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let runtime = Handle::current();
    let stop = stop.child_token();
    // The thread must also end if the caller drops this future.
    let _stop_on_drop = stop.clone().drop_guard();
    // Tokio's timers have a resolution of one millisecond, which is as long as a score takes. A thread sleeps
    // precisely.
    let starting = spawn_blocking(move || {
        let mut running = JoinSet::new();
        let mut skipped = 0;
        for (number, due) in (0..).zip(schedule) {
            while !stop.is_cancelled() && Instant::now() < due {
                std::thread::sleep(due.duration_since(Instant::now()).min(STOP_CHECK_PERIOD));
            }
            if stop.is_cancelled() {
                break;
            }
            while let Some(joined) = running.try_join_next() {
                result_of(joined)?;
            }
            if running.len() < in_flight_max {
                running.spawn_on(source(number, due), &runtime);
            } else {
                skipped += 1;
            }
        }
        Ok((running, skipped))
    });
    let (running, skipped) = result_of(starting.await)?;
    finish(running).await?;
    Ok(skipped)
}

/// An endless schedule for [`open_loop`] with evenly spaced times, beginning at `start`. The rate must be positive.
pub fn at_rate(start: Instant, rate_per_s: f64) -> impl Iterator<Item = Instant> + Clone + Send {
    (0_u64..).map(move |number| start + Duration::from_secs_f64(number as f64 / rate_per_s))
}

/// Waits for all tasks, or until the first one fails.
async fn finish(mut running: JoinSet<anyhow::Result<()>>) -> anyhow::Result<()> {
    while let Some(joined) = running.join_next().await {
        result_of(joined)?;
    }
    Ok(())
}

/// The result of a task. A panic continues in the caller, so that an assertion in a source fails its test.
fn result_of<T>(joined: Result<anyhow::Result<T>, JoinError>) -> anyhow::Result<T> {
    match joined {
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        joined => joined?,
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, iter::repeat_n};

    use anyhow::bail;
    use parking_lot::Mutex;
    use tokio::sync::Barrier;

    use super::*;

    #[tokio::test]
    async fn a_closed_loop_runs_each_request_once_with_all_its_workers_in_flight() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let together = Arc::new(Barrier::new(4));
        let record = seen.clone();
        let source = move |worker, number| {
            record.lock().push((number, worker));
            let together = together.clone();
            async move {
                together.wait().await;
                Ok(())
            }
        };
        closed_loop(4, 100, CancellationToken::new(), source).await.unwrap();
        let seen = seen.lock();
        assert!(seen.iter().map(|(number, _)| *number).eq(0..100));
        assert!((0..4).all(|worker| seen.iter().filter(|(_, by)| *by == worker).count() == 25));
    }

    #[tokio::test]
    async fn a_stopped_loop_starts_no_request_and_finishes_those_in_flight() {
        for is_open in [false, true] {
            let stop = CancellationToken::new();
            let finished = Arc::new(AtomicU64::new(0));
            let stopper = stop.clone();
            let counter = finished.clone();
            let request = move |number| {
                if number == 9 {
                    stopper.cancel();
                }
                let counter = counter.clone();
                async move {
                    tokio::task::yield_now().await;
                    counter.fetch_add(1, Ordering::Relaxed);
                    Ok(())
                }
            };
            if is_open {
                open_loop(at_rate(Instant::now(), 1e6), 100, stop, move |number, _| request(number)).await.unwrap();
            } else {
                closed_loop(3, u64::MAX, stop, move |_, number| request(number)).await.unwrap();
            }
            assert_eq!(finished.load(Ordering::Relaxed), 10, "open: {is_open}");
        }
    }

    #[tokio::test]
    async fn an_open_loop_does_not_wait_for_answers_and_skips_requests_beyond_its_limit() {
        // The requests finish only after the driver has taken the whole schedule.
        let answered = CancellationToken::new();
        let at_end = answered.clone();
        let end = std::iter::from_fn(move || {
            at_end.cancel();
            None
        });
        let source = move |_, due| {
            assert!(Instant::now() >= due);
            let answered = answered.clone();
            async move {
                answered.cancelled().await;
                Ok(())
            }
        };
        let schedule = at_rate(Instant::now(), 1_000.0).take(10).chain(end);
        assert_eq!(open_loop(schedule, 3, CancellationToken::new(), source).await.unwrap(), 7);
    }

    #[tokio::test]
    async fn an_error_ends_a_loop_whose_other_requests_never_finish() {
        async fn request(number: u64) -> anyhow::Result<()> {
            if number == 2 {
                bail!("request 2 failed");
            }
            pending().await
        }
        let stop = CancellationToken::new();
        let closed = closed_loop(3, u64::MAX, stop.clone(), |_, number| request(number)).await;
        assert_eq!(closed.unwrap_err().to_string(), "request 2 failed");
        let open = open_loop(repeat_n(Instant::now(), 5), 5, stop, |number, _| request(number)).await;
        assert_eq!(open.unwrap_err().to_string(), "request 2 failed");
    }
}
