//! Overload: the useful replies of a node that gets three times its highest rate.
//!
//! The driver could not overload a node that has the machine to itself. The node is therefore bound to one core, and
//! stopped for most of each period.

use std::{thread, time::Duration};

use andante_tools::load::CancellationToken;
use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};

use super::{
    Args,
    tenants::{Node, median},
};

/// The actors of more campaigns would use up the node's part of the core by themselves.
const CAMPAIGNS: usize = 100;
const OVERLOAD: f64 = 3.0;
const PERIOD: Duration = Duration::from_millis(20);
/// The time in which a node works off its queue after a round.
const RECOVERY: Duration = Duration::from_secs(1);

/// Confines a process to a part of the time until this is dropped.
struct Confined {
    stop: CancellationToken,
    thread: Option<thread::JoinHandle<()>>,
}

impl Confined {
    fn new(node: &Node, share: f64) -> anyhow::Result<Self> {
        let pid = node.cluster.members[0].pid().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        let pid = pid.context("the node does not run")?;
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let thread = thread::spawn(move || {
            while !stopped.is_cancelled() {
                for (signal, part) in [(Signal::STOP, 1.0 - share), (Signal::CONT, share)] {
                    kill_process(pid, signal).expect("the node runs");
                    thread::sleep(PERIOD.mul_f64(part));
                }
            }
        });
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Confined {
    fn drop(&mut self) {
        self.stop.cancel();
        // A panic of the thread has been printed already.
        let _ = self.thread.take().map(thread::JoinHandle::join);
    }
}

pub(crate) async fn compare(args: &Args) -> anyhow::Result<Vec<String>> {
    anyhow::ensure!(args.core_share > 0.0 && args.core_share <= 1.0, "--core-share must be above 0 and at most 1");
    let mut sides = Vec::new();
    let length = Duration::from_secs(args.seconds.into());
    for program in &args.programs {
        sides.push((Node::start(program, &["taskset", "--cpu-list", "0"], CAMPAIGNS).await?, Vec::new()));
    }
    for round in 1..=args.rounds {
        for ((node, ratios), program) in sides.iter_mut().zip(&args.programs) {
            let confined = Confined::new(node, args.core_share)?;
            let highest = node.highest_rate(args.clients, length).await?;
            let sent = node.send(OVERLOAD * highest, length).await?;
            drop(confined);
            let useful = (sent.latencies.len() - sent.failed) as f64 / length.as_secs_f64();
            println!(
                "round {round}: {}: at most {highest:.0} replies a second, and {useful:.0} useful ones under overload",
                program.display()
            );
            ratios.push(useful / highest);
            tokio::time::sleep(RECOVERY).await;
        }
    }
    let summary = |((_, ratios), program): (&(Node, Vec<f64>), &std::path::PathBuf)| {
        format!(
            "{}, overload on {} of a core:\n  useful replies at three times the highest rate, against that rate: {}",
            program.display(),
            args.core_share,
            median(ratios.iter().copied(), 2)
        )
    };
    Ok(sides.iter().zip(&args.programs).map(summary).collect())
}
