//! Keeps a node within its file descriptors, and within the time that it has to stop.

use std::{process, thread, time::Duration};

use andante_base::telemetry;
use andante_ui_shared::failure::FATAL;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The descriptors that are kept for files, other nodes and probes. They never take more than half of all.
const RESERVED_DESCRIPTORS: u64 = 2_048;
/// The time that a stopping node has besides the wait for running requests.
const STOP_WITHIN: Duration = Duration::from_secs(40);

/// Raises the limit of open files as far as this many connections need, and returns the number that fits into it.
pub(super) fn connections_max(wanted: u32) -> u32 {
    let Rlimit { current: Some(current), maximum } = getrlimit(Resource::Nofile) else { return wanted };
    let needed = (u64::from(wanted) + RESERVED_DESCRIPTORS).min(maximum.unwrap_or(u64::MAX));
    let is_raised = needed > current && setrlimit(Resource::Nofile, Rlimit { current: Some(needed), maximum }).is_ok();
    let descriptors = if is_raised { needed } else { current };
    let fitting = fitting(wanted, descriptors);
    if fitting < wanted {
        tracing::warn!(
            "the process may open only {descriptors} files, so it accepts {fitting} connections instead of the {wanted} \
             in max_connections. Raise the hard limit of open files"
        );
    }
    fitting
}

fn fitting(wanted: u32, descriptors: u64) -> u32 {
    let free = descriptors - RESERVED_DESCRIPTORS.min(descriptors / 2);
    u32::try_from(free).map_or(wanted, |free| free.min(wanted))
}

/// Ends the process if it has not stopped by itself in time, as happens with a stalled disk. The thread depends on nothing
/// else in the process.
pub(super) fn end_in_time(drain: Duration) {
    let limit = drain + STOP_WITHIN;
    let watch = move || {
        thread::sleep(limit);
        tracing::error!(?limit, "the node has not stopped in time, so it ends at once. Check its disk");
        telemetry::flush();
        process::exit(FATAL.into());
    };
    if let Err(error) = thread::Builder::new().name("stop".into()).spawn(watch) {
        tracing::warn!(%error, "cannot limit the time that the node takes to stop");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_descriptors_for_everything_else() {
        let cases = [(1_024, 256), (1_024, 1_024), (1_024, 3_072), (50_000, 20_000), (50_000, u64::MAX)];
        assert_eq!(cases.map(|(wanted, descriptors)| fitting(wanted, descriptors)), [128, 512, 1_024, 17_952, 50_000]);
    }
}
