//! Threads for work that blocks.

use std::{io, thread};

use tokio::sync::oneshot;

/// Runs work that blocks, off the async threads.
pub trait Blocking: Send + Sync + 'static {
    /// Starts a long-lived worker, which ends when its queue closes.
    fn spawn(&self, name: String, work: Box<dyn FnOnce() + Send>) -> io::Result<()>;

    /// Runs a short blocking task.
    fn run(&self, work: Box<dyn FnOnce() + Send>);

    /// Runs a blocking task that may take longer: others get the processors first.
    fn run_in_background(&self, work: Box<dyn FnOnce() + Send>) {
        self.run(work);
    }
}

impl dyn Blocking {
    /// Runs a short blocking task and waits for its result. `None`: the task panicked, or the runtime is shutting down.
    pub async fn call<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (tx, rx) = oneshot::channel();
        self.run(Box::new(move || drop(tx.send(work()))));
        rx.await.ok()
    }

    /// The same in the background: see [`Blocking::run_in_background`].
    pub async fn call_in_background<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (tx, rx) = oneshot::channel();
        self.run_in_background(Box::new(move || drop(tx.send(work()))));
        rx.await.ok()
    }
}

/// Share of a processor that work in the background gets where others want all of it: about a quarter.
#[cfg(target_os = "linux")]
const BACKGROUND_NICENESS: i32 = 5;

/// Lets other threads have the processors before the calling thread. This works only on Linux, because other systems
/// would lower the priority of the whole process.
pub fn lower_thread_priority() {
    #[cfg(target_os = "linux")]
    let _unchanged = rustix::process::setpriority_process(None, BACKGROUND_NICENESS);
}

/// OS threads and tokio's blocking pool.
#[derive(Debug, Default)]
pub struct OsThreads;

impl Blocking for OsThreads {
    fn spawn(&self, name: String, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        thread::Builder::new().name(name).spawn(work).map(drop)
    }

    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        drop(tokio::task::spawn_blocking(work));
    }

    /// On a thread of its own, because a thread can't raise its priority again.
    fn run_in_background(&self, work: Box<dyn FnOnce() + Send>) {
        let thread = thread::Builder::new().name("background".to_owned()).spawn(move || {
            lower_thread_priority();
            work();
        });
        if let Err(error) = thread {
            tracing::error!(%error, "a thread for work in the background can't be started");
        }
    }
}
