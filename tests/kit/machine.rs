//! Limits how many processes of nodes the tests of one binary run at once.
//!
//! Most tests only wait, so many of them run in parallel. An unoptimised node needs processor time even when it is idle,
//! and on a full machine its heartbeats come too late.

use std::{
    sync::{Condvar, Mutex, PoisonError},
    thread::{self, ThreadId},
    time::Duration,
};

/// An unoptimised node under the light load of a test takes about a tenth of a core. The rest is for slower machines.
const NODES_PER_CORE: usize = 5;
/// The longest wait for other tests. After it, the cluster starts anyway.
const WAIT_MAX: Duration = Duration::from_secs(1_800);

/// The clusters that run.
static RUNNING: Mutex<Vec<Share>> = Mutex::new(Vec::new());
static ENDED: Condvar = Condvar::new();

/// What one cluster takes of the machine.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Share {
    test: ThreadId,
    nodes: usize,
}

/// A cluster's right to run. Dropping it lets waiting clusters start.
#[derive(Debug)]
pub(crate) struct Permit(Share);

impl Permit {
    /// Waits until the machine has room for this many more nodes.
    ///
    /// A cluster that must be `alone` needs all the room. It holds up no other test while it waits, so it usually runs
    /// after all others.
    pub(crate) fn acquire(nodes: usize, alone: bool) -> Self {
        let room = NODES_PER_CORE * thread::available_parallelism().map_or(1, usize::from);
        let share = Share { test: thread::current().id(), nodes: if alone { room } else { nodes.min(room) } };
        // A test's second cluster never waits, because two such tests could wait for each other.
        let must_wait = |running: &mut Vec<Share>| {
            running.iter().all(|other| other.test != share.test)
                && running.iter().map(|other| other.nodes).sum::<usize>() + share.nodes > room
        };
        let running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut running, _) =
            ENDED.wait_timeout_while(running, WAIT_MAX, must_wait).unwrap_or_else(PoisonError::into_inner);
        running.push(share);
        Self(share)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        let at = running.iter().position(|share| *share == self.0).expect("a permit is registered");
        running.swap_remove(at);
        ENDED.notify_all();
    }
}
