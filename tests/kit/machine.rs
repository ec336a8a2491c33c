//! Lets one cluster run without the clusters of other tests beside it.
//!
//! A few promises of the product hold only if an election ends within a fixed time. Four clusters of unoptimised nodes on
//! two cores can delay an election beyond that.

use std::{
    sync::{Condvar, Mutex, PoisonError},
    thread::{self, ThreadId},
    time::Duration,
};

/// The longest wait for other tests. After it, the cluster starts anyway.
const WAIT_MAX: Duration = Duration::from_secs(600);

struct Users {
    /// The thread of each cluster that shares the machine.
    sharing: Vec<ThreadId>,
    /// The thread of the cluster that has the machine to itself, or is waiting for the others to end.
    claimant: Option<ThreadId>,
}

static USERS: Mutex<Users> = Mutex::new(Users { sharing: Vec::new(), claimant: None });
static CHANGED: Condvar = Condvar::new();

/// A cluster's right to run. Dropping it lets waiting clusters start.
#[derive(Debug)]
pub(crate) enum Permit {
    Shared(ThreadId),
    Exclusive,
}

impl Permit {
    /// Waits until no other cluster has claimed the machine. If `alone` is set, it also waits until all others have ended.
    pub(crate) fn acquire(alone: bool) -> Self {
        let this = thread::current().id();
        let users = USERS.lock().unwrap_or_else(PoisonError::into_inner);
        // A test that already runs a cluster may start a second one, because it is the claimant or the claimant waits
        // for it.
        let must_wait =
            |users: &mut Users| users.claimant.is_some_and(|other| other != this) && !users.sharing.contains(&this);
        let (mut users, _) =
            CHANGED.wait_timeout_while(users, WAIT_MAX, must_wait).unwrap_or_else(PoisonError::into_inner);
        if !alone {
            users.sharing.push(this);
            return Self::Shared(this);
        }
        users.claimant = Some(this);
        drop(CHANGED.wait_timeout_while(users, WAIT_MAX, |users| !users.sharing.is_empty()));
        Self::Exclusive
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut users = USERS.lock().unwrap_or_else(PoisonError::into_inner);
        match self {
            Self::Shared(thread) => {
                let at = users.sharing.iter().position(|other| other == thread).expect("a permit is registered");
                users.sharing.swap_remove(at);
            }
            Self::Exclusive => users.claimant = None,
        }
        CHANGED.notify_all();
    }
}
