//! Progress of long runs where stderr is no terminal and a bar would be invisible.

use std::{
    fmt::Display,
    io::{Write as _, stderr},
    time::Duration,
};

use tokio::time::{Instant, interval_at};

/// Time between two lines.
const PERIOD: Duration = Duration::from_secs(5);

/// Writes the progress to stderr, one line every few seconds, until the task is aborted.
pub(super) async fn write_lines(progress: &impl Display) {
    let mut period = interval_at(Instant::now() + PERIOD, PERIOD);
    loop {
        period.tick().await;
        if writeln!(stderr(), "{progress}").is_err() {
            return;
        }
    }
}
