//! Starts and supervises the background tasks of a node. Each task has a name, and its failure has one consequence.
//!
//! | kind | if it panics | if it returns |
//! |---|---|---|
//! | [vital](Tasks::vital) | The node stops. | The node stops. |
//! | [finite](Tasks::finite) | The node stops. | Nothing happens. |
//! | [advisory](Tasks::advisory) | It restarts and is counted. | It restarts and is counted. |
//!
//! Any task may return once the node is stopping, and its owner may abort it at any time.

use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{AbortHandle, BoxFuture, abortable},
};
use parking_lot::Mutex;
use tokio::{task::JoinHandle, time::sleep};

use crate::{fatal::Fatal, streak::Streak};

/// The pause before an advisory task restarts. A task that always fails must not fill the log.
const RESTART_AFTER: Duration = Duration::from_secs(5);

/// The supervisor of one node's tasks. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Tasks(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    fatal: Fatal,
    is_stopping: AtomicBool,
    /// The latest vital or advisory task of each name.
    lasting: Mutex<BTreeMap<&'static str, AbortHandle>>,
    restarts: Mutex<BTreeMap<&'static str, u64>>,
    streaks: Mutex<BTreeMap<&'static str, Streak>>,
}

type Work = BoxFuture<'static, ()>;

impl Tasks {
    /// A supervisor that stops its node through `fatal`.
    pub fn new(fatal: Fatal) -> Self {
        Self(Arc::new(Shared { fatal, ..Shared::default() }))
    }

    /// Starts a task without which the node would break a promise.
    pub fn vital(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.spawn(name, self.listed(name, work.boxed()), false)
    }

    /// Starts a task that ends when its work is done, or together with its subject, such as a replica.
    pub fn finite(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.spawn(name, work.boxed(), true)
    }

    /// Starts a task that can begin again at any time. Each start of `work` gets a clone of `state`.
    pub fn advisory<S, W>(&self, name: &'static str, state: S, work: fn(S) -> W) -> JoinHandle<()>
    where
        S: Clone + Send + 'static,
        W: Future<Output = ()> + Send + 'static,
    {
        self.spawn_restarting(name, Box::new(move || work(state.clone()).boxed()))
    }

    /// Tells the supervisor that the node is stopping, so that tasks may return from now on.
    pub fn expect_ends(&self) {
        self.0.is_stopping.store(true, Ordering::Release);
    }

    /// The number of restarts of each advisory task.
    pub fn restarts(&self) -> BTreeMap<&'static str, u64> {
        self.0.restarts.lock().clone()
    }

    /// The advisory tasks that keep restarting, each with the latest cause.
    pub fn restarting(&self) -> Vec<(&'static str, String)> {
        self.0.streaks.lock().iter().filter_map(|(name, streak)| Some((*name, streak.cause()?.to_owned()))).collect()
    }

    /// The names of the vital and advisory tasks.
    pub fn names(&self) -> Vec<&'static str> {
        self.0.lasting.lock().keys().copied().collect()
    }

    /// Makes a vital or advisory task return, so that a test can see the consequence.
    pub fn crash(&self, name: &str) {
        self.0.lasting.lock().get(name).inspect(|task| task.abort());
    }

    fn listed(&self, name: &'static str, work: Work) -> Work {
        let (work, handle) = abortable(work);
        self.0.lasting.lock().insert(name, handle);
        work.map(drop).boxed()
    }

    fn spawn(&self, name: &'static str, work: Work, may_return: bool) -> JoinHandle<()> {
        let tasks = self.clone();
        tokio::spawn(async move {
            if let Some(failure) = tasks.failure_of(work, may_return).await {
                tasks.0.fatal.fail(format_args!("the task {name:?} {failure}. This is a bug in Andante"));
            }
        })
    }

    fn spawn_restarting(&self, name: &'static str, start: Box<dyn Fn() -> Work + Send>) -> JoinHandle<()> {
        let tasks = self.clone();
        tasks.0.restarts.lock().entry(name).or_default();
        let mut work = tasks.listed(name, start());
        tokio::spawn(async move {
            while let Some(failure) = tasks.failure_of(work, false).await {
                tracing::error!(task = name, failure, "an advisory task has failed and will restart");
                *tasks.0.restarts.lock().entry(name).or_default() += 1;
                tasks.0.streaks.lock().entry(name).or_default().add(&failure);
                sleep(RESTART_AFTER).await;
                work = tasks.listed(name, start());
            }
        })
    }

    /// Runs the work, and says how it has failed.
    async fn failure_of(&self, work: Work, may_return: bool) -> Option<String> {
        match AssertUnwindSafe(work).catch_unwind().await {
            Ok(()) if may_return || self.0.is_stopping.load(Ordering::Acquire) || self.0.fatal.is_set() => None,
            Ok(()) => Some("ended unexpectedly".to_owned()),
            Err(panic) => {
                let formatted = panic.downcast_ref::<String>().map(String::as_str);
                let message = formatted.or(panic.downcast_ref::<&str>().copied());
                Some(format!("panicked: {}", message.unwrap_or("no message")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, sync::atomic::AtomicU32};

    use super::*;

    #[tokio::test]
    async fn a_panic_always_stops_the_node_and_a_return_only_if_it_is_unexpected() {
        for (is_vital, is_stopping, panics, expected) in [
            (true, false, true, Some("panicked: broken")),
            (true, true, true, Some("panicked: broken")),
            (false, false, true, Some("panicked: broken")),
            (true, false, false, Some("ended unexpectedly")),
            (true, true, false, None),
            (false, false, false, None),
        ] {
            let fatal = Fatal::default();
            let tasks = Tasks::new(fatal.clone());
            if is_stopping {
                tasks.expect_ends();
            }
            let work = async move { assert!(!panics, "broken") };
            if is_vital { tasks.vital("a", work) } else { tasks.finite("a", work) }.await.unwrap();
            let expected = expected.map(|failure| format!("the task \"a\" {failure}. This is a bug in Andante"));
            assert_eq!(fatal.reason().map(|reason| reason.to_string()), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_advisory_task_restarts_after_a_panic_and_after_a_return() {
        let tasks = Tasks::default();
        let starts = Arc::new(AtomicU32::new(0));
        tasks.advisory("a", starts.clone(), |starts| async move {
            match starts.fetch_add(1, Ordering::Relaxed) {
                0 => panic!("broken"),
                1 => {}
                _ => pending().await,
            }
        });
        tasks.vital("aborted", pending()).abort();
        sleep(10 * RESTART_AFTER).await;
        assert_eq!((starts.load(Ordering::Relaxed), tasks.restarts()["a"]), (3, 2));
        assert!(!tasks.0.fatal.is_set());
    }
}
