//! Slates from the command line, for tests that need a placement.

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::Value;

static LISTENERS: AtomicU64 = AtomicU64::new(0);

/// The command for a listener's slate, which this track just misses. Promoting it stays within the default limits.
pub(crate) fn command_for(listener: &str, track: &str) -> String {
    let candidates = format!("u1:1,u2:1,u3:1,u4:1,u5:1,{track}:0.999");
    format!("score --listener {listener} --market SE --candidate {candidates} --slate-length 5")
}

/// The same for a new listener, who has reached no frequency cap.
pub(crate) fn command(track: &str) -> String {
    command_for(&format!("listener-{}", LISTENERS.fetch_add(1, Ordering::Relaxed)), track)
}

/// The token of the first placement in the command's JSON.
pub(crate) fn token(slate: &Value) -> Option<String> {
    slate["tracks"].as_array()?.iter().find_map(|track| track["placement"]["token"].as_str()).map(str::to_owned)
}
