//! The threads of the campaigns' actors.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// A runtime for actors alone, until it is dropped. With many campaigns thousands of actors have something to do at each tick.
/// On the runtime that answers requests each request would wait for all of them.
pub(super) struct Actors(Option<Runtime>);

impl Actors {
    /// Starts its threads.
    ///
    /// # Errors
    /// The operating system has no more threads.
    pub(super) fn start() -> io::Result<Self> {
        Ok(Self(Some(Builder::new_multi_thread().thread_name("actors").enable_all().build()?)))
    }

    pub(super) fn handle(&self) -> Option<Handle> {
        self.0.as_ref().map(|runtime| runtime.handle().clone())
    }
}

impl Drop for Actors {
    fn drop(&mut self) {
        // Async code must not wait for its threads.
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
