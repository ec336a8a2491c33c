//! `andante-chaos replay`: plays one run and reports all of it.

use std::fmt::Write as _;

use super::{
    args,
    failure::{FAILED, Failure},
    output::table,
};
use crate::report::{FaultCount, Report, Violation};

/// Plays one seed or one plan and prints its timeline, faults and verdict. For the nodes' logs run `andante-chaos-sim`
/// with `--logs`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    what: args::RunArgs,
    #[command(flatten)]
    pub(super) common: args::Common,
}

pub(super) async fn run(args: Args) -> anyhow::Result<u8> {
    let mut player = args.common.player()?;
    player.inherits_stderr = true;
    let played = player.play(&args.what.run(true)).await.map_err(Failure::from)?;
    let output = args.common.output();
    output.result(&played.report, |report| text(report, output.with_situations))?;
    Ok(if played.report.violation.is_none() && played.report.missed().is_empty() { 0 } else { FAILED })
}

fn text(report: &Report, with_situations: bool) -> String {
    let mut text = format!("{}\n\n", report.timeline.join("\n"));
    if with_situations {
        let mut situations = table(["situation", "times"]);
        for (situation, times) in &report.markers {
            situations.add_row([situation.clone(), times.to_string()]);
        }
        let _ = writeln!(text, "{}\n", situations.trim_fmt());
    }
    let mut faults = table(["fault", "begun", "with effect"]);
    for (fault, FaultCount { begun, seen }) in &report.faults {
        faults.add_row([fault.clone(), begun.to_string(), seen.to_string()]);
    }
    let plan = &report.plan;
    let _ = writeln!(text, "{}\n\nseed       {}", faults.trim_fmt(), report.seed);
    let _ = writeln!(
        text,
        "cluster    {} nodes, {} shards, {} clients, {} campaigns{}",
        plan.nodes,
        plan.shards,
        plan.load.clients,
        plan.load.campaigns,
        if plan.beyond { "; more is destroyed than it can survive" } else { "" }
    );
    let seconds = |ms: u64| ms as f64 / 1e3;
    let simulated_s = seconds(report.simulated_ms);
    let faults_s = seconds(report.faults_ms);
    let _ = writeln!(text, "simulated  {simulated_s:.1} s, of which {faults_s:.1} s under faults");
    let _ = writeln!(text, "billings   {} acknowledged", report.settles);
    let _ = writeln!(text, "trace      {} ({} events)", report.trace, report.events);
    if let Some(hits) = report.mutant_hits {
        let _ = writeln!(text, "mutant     its line ran {hits} times");
    }
    let missed = report.missed();
    let verdict = match (&report.violation, report.falls_short()) {
        (Some(Violation { oracle, what, at_ms }), _) => {
            format!("broken: {what} ({oracle}, at {:.3} s)", seconds(*at_ms))
        }
        _ if !missed.is_empty() => format!("the run did not produce {}", missed.join(", ")),
        (None, None) => "all held".to_owned(),
        (None, Some(why)) => format!("all held, but the run does not count: {why}"),
    };
    let _ = write!(text, "verdict    {verdict}");
    text
}
