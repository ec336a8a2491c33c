//! Runtimes for kinds of work that must not queue behind each other.

use std::io;

use andante_cluster::env::lower_thread_priority;
use tokio::runtime::{Builder, Handle, Runtime};

/// With two threads, one large page does not hold up the others.
const CONSOLE_THREADS: usize = 2;

/// A runtime whose threads run until it is dropped.
pub struct Threads {
    runtime: Option<Runtime>,
    /// Starts tasks on these threads.
    pub handle: Handle,
}

impl Threads {
    /// With many campaigns, thousands of actors have something to do at each tick. On the runtime that answers
    /// requests, each request would wait for all of them.
    pub fn for_actors() -> io::Result<Self> {
        Self::start(Builder::new_multi_thread().thread_name("actors"))
    }

    /// In a traffic peak, slates arrive faster than the node can answer them. On the cluster's runtime, Raft's heartbeats
    /// would wait behind them.
    pub fn for_slates() -> io::Result<Self> {
        Self::start(Builder::new_multi_thread().thread_name("slates"))
    }

    /// A page takes as long as dozens of score requests, so these threads also have a lower priority.
    pub fn for_console() -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        Self::start(
            builder.thread_name("console").worker_threads(CONSOLE_THREADS).on_thread_start(lower_thread_priority),
        )
    }

    fn start(builder: &mut Builder) -> io::Result<Self> {
        let runtime = builder.enable_all().build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // Async code must not wait for the threads.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
