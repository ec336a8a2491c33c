//! What the system tells a node, and what systemd is told.

use std::{
    future::pending,
    io::{IsTerminal as _, stderr, stdout},
    process,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use andante_server::node::Node;
use sd_notify::NotifyState;
use tokio::time::{sleep, timeout};

/// Time after which a node counts as started for systemd even if a shard has no leader: it serves the others.
const READY_WITHIN: Duration = Duration::from_secs(10);
/// Interval of looks at whether the node is ready.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The exit code that shells and container runtimes report for a process that SIGTERM has ended.
const TERMINATED: i32 = 128 + 15;

/// Whether the command has begun to wait for signals itself.
static IS_WAITING: AtomicBool = AtomicBool::new(false);

/// Lets SIGTERM end the first process of a container as it ends any other. Linux drops the signals for which that process
/// has no handler, so the runtime would wait for its whole grace period and then kill it.
pub(crate) async fn end_first_process_on_sigterm() {
    #[cfg(unix)]
    if process::id() == 1
        && let Ok(mut terminate) = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())
        && terminate.recv().await.is_some()
        && !IS_WAITING.load(Ordering::Relaxed)
    {
        process::exit(TERMINATED);
    }
}

/// Tells systemd when the node is ready. Never ends.
pub(super) async fn tell_when_ready(node: &Node) {
    let ready = async {
        while node.ready().is_err() {
            sleep(LOOK_EVERY).await;
        }
    };
    let _ = timeout(READY_WITHIN, ready).await;
    tell_systemd(NotifyState::Ready);
    pending().await
}

/// Tells systemd what the node does (`Type=notify`); elsewhere nothing. There is no watchdog: restarting a node that is
/// busy would only bring its work to others.
pub(super) fn tell_systemd(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

/// Waits for what stops a node: SIGTERM, Ctrl-C, or the end of its terminal.
pub(in super::super) async fn stop_signal() -> &'static str {
    tokio::select! {
        signal = signal() => signal,
        signal = hangup() => signal,
    }
}

/// Waits until the terminal is gone in which the node was started. A service gets SIGHUP to read its files again; a
/// node does that by itself or not at all, and goes on.
async fn hangup() -> &'static str {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let has_terminal = stdout().is_terminal() || stderr().is_terminal();
        if let Ok(mut hangups) = signal(SignalKind::hangup()) {
            while hangups.recv().await.is_some() {
                if has_terminal {
                    return "SIGHUP";
                }
                tracing::info!(
                    "SIGHUP changes nothing. Certificates are reloaded automatically, and other configuration changes \
                     need a restart"
                );
            }
        }
    }
    pending().await
}

/// Waits for SIGTERM or Ctrl-C.
pub(in super::super) async fn signal() -> &'static str {
    IS_WAITING.store(true, Ordering::Relaxed);
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        match signal(SignalKind::terminate()) {
            Ok(mut terminate) => tokio::select! {
                _ = terminate.recv() => "SIGTERM",
                _ = tokio::signal::ctrl_c() => "SIGINT",
            },
            Err(error) => {
                tracing::warn!(%error, "cannot install a handler for SIGTERM");
                let _ = tokio::signal::ctrl_c().await;
                "SIGINT"
            }
        }
    }
    #[cfg(not(unix))]
    {
        let _ = tokio::signal::ctrl_c().await;
        "Ctrl-C"
    }
}
