//! Reports the events that a batcher still holds when its runtime shuts down, as it does at the end of `main`.

use std::{sync::Arc, thread, time::Duration};

use andante_api::v1::OutcomeEvent;
use parking_lot::Mutex;
use tokio::{runtime::Builder, time::timeout};

use super::{Client, ClientConfig, Deadlines};

/// The longest delay of a program's end.
const EXIT_WAIT: Duration = Duration::from_secs(10);

/// Collects abandoned events, and reports them when it is dropped.
pub(super) struct Leftovers {
    client: Client,
    events: Mutex<Vec<OutcomeEvent>>,
}

/// An event that becomes a leftover if it is dropped before it is taken.
pub(super) struct Pending {
    pub(super) event: OutcomeEvent,
    leftovers: Option<Arc<Leftovers>>,
}

impl Pending {
    pub(super) fn new(event: OutcomeEvent, leftovers: Option<Arc<Leftovers>>) -> Self {
        Self { event, leftovers }
    }

    pub(super) fn take(mut self) -> OutcomeEvent {
        self.leftovers = None;
        std::mem::take(&mut self.event)
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(leftovers) = &self.leftovers {
            leftovers.events.lock().push(std::mem::take(&mut self.event));
        }
    }
}

impl Leftovers {
    pub(super) fn new(client: Client) -> Arc<Self> {
        Arc::new(Self { client, events: Mutex::default() })
    }

    /// Returns how many events have got a final result. The client's connections have ended with their runtime, so this
    /// needs a new runtime and a new client.
    fn report(&self, config: &ClientConfig, events: Vec<OutcomeEvent>) -> Option<usize> {
        let runtime = Builder::new_current_thread().enable_all().build().ok()?;
        let config = ClientConfig { deadlines: Deadlines::each(EXIT_WAIT), fail_fast: true, ..config.clone() };
        let results = runtime.block_on(async {
            let client = Client::new(None, config, Some(Arc::clone(&self.client.shared.head.token))).ok()?;
            let client = Client { headers: Arc::clone(&self.client.headers), ..client };
            timeout(EXIT_WAIT, client.report(events)).await.ok()?.ok()
        });
        runtime.shutdown_background();
        Some(results?.iter().filter(|result| !result.open()).count())
    }
}

impl Drop for Leftovers {
    fn drop(&mut self) {
        let events = std::mem::take(self.events.get_mut());
        let mut lost = events.len();
        if let Some(config) = self.client.shared.config.as_ref().filter(|_| lost > 0) {
            // A runtime cannot start on a thread of another one.
            let reported = thread::scope(|scope| {
                thread::Builder::new().spawn_scoped(scope, || self.report(config, events)).ok()?.join().ok()?
            });
            lost -= reported.unwrap_or(0);
        }
        if lost > 0 {
            tracing::warn!(events = lost, "the runtime shut down, and some outcomes may not have been reported");
        }
    }
}
