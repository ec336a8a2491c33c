//! No task panics, and a process stops only on request, when its disks fail, or when its node is removed. Without this
//! oracle such a failure would stay hidden, because the process starts again within seconds.

use std::panic;

use parking_lot::Mutex;

use super::{Found, Oracle};
use crate::{
    events::NodeEvent,
    world::{World, node::STOPPED},
};

/// Accepted reasons for the end of a process.
const REASONS: &[&str] = &[
    "Input/output error",
    "No space left on device",
    STOPPED,
    "the cluster has forgotten this serve-only node",
    "taken out of the cluster",
    // `liveness` checks that it joins once that is possible.
    "no node admitted this node",
    "the directory did not arrive",
];

/// The first panic. Of the whole process, which plays one run.
static PANIC: Mutex<Option<String>> = Mutex::new(None);

/// Records panics from now on, also those that are caught.
pub fn watch_panics() {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        PANIC.lock().get_or_insert_with(|| info.to_string());
        before(info);
    }));
}

/// Panics and processes that end.
pub(super) struct Endings;

impl Oracle for Endings {
    fn name(&self) -> &'static str {
        "endings"
    }

    fn node_event(&mut self, node: usize, event: &NodeEvent) -> Found {
        match event {
            NodeEvent::Ended(why) if !REASONS.iter().any(|reason| why.contains(reason)) => {
                Err(format!("node-{} ended without a fault that explains it: {why}", node + 1))
            }
            _ => Ok(()),
        }
    }

    fn tick(&mut self, _world: &World) -> Found {
        PANIC.lock().take().map_or(Ok(()), Err)
    }
}
