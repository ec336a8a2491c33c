//! What happened in one run, in a few lines for somebody who is new to the simulation.

use std::collections::BTreeSet;

use crate::{plan::Upgrade, report::Report};

/// The kinds of faults on one line.
const FAULTS_PER_LINE: usize = 5;

pub(super) fn lines(report: &Report) -> Vec<String> {
    let plan = &report.plan;
    let load = &plan.load;
    let serve_only = if plan.serve_only { ", and a serve-only node" } else { "" };
    let set_up = if load.recommended { "with a register and terms" } else { "without a register or terms" };
    let mut lines = vec![
        format!("cluster    {} with {}{serve_only}", counted(plan.nodes, "node"), counted(plan.shards, "shard")),
        format!(
            "load       {} played {}, {set_up}",
            counted(load.clients, "client"),
            counted(load.campaigns, "campaign")
        ),
    ];
    let tasks = [
        (load.restores, "restored a backup"),
        (load.operations, "started shard operations"),
        (plan.upgrade == Some(Upgrade::Rolling), "made a rolling upgrade"),
        (plan.upgrade == Some(Upgrade::Held), "made a held upgrade"),
    ];
    let tasks: Vec<&str> = tasks.into_iter().filter_map(|(is_planned, task)| is_planned.then_some(task)).collect();
    if !tasks.is_empty() {
        lines.push(format!("operator   {}", tasks.join(", ")));
    }
    let effective = report.faults.iter().filter(|(_, count)| count.seen > 0);
    let faults: Vec<String> = effective.map(|(name, count)| format!("{} × {name}", count.seen)).collect();
    for (number, faults) in faults.chunks(FAULTS_PER_LINE).enumerate() {
        lines.push(format!("{:<10} {}", if number == 0 { "faults" } else { "" }, faults.join(", ")));
    }
    if report.violation.is_some() {
        return lines;
    }
    let had_effect = |name: &str| report.faults.get(name).is_some_and(|count| count.seen > 0);
    let scheduled = plan.schedule.iter().map(|injection| injection.fault.as_str());
    let idle: BTreeSet<&str> = scheduled.filter(|name| !had_effect(name)).collect();
    if !idle.is_empty() {
        lines.push(format!("no effect  {}", Vec::from_iter(idle).join(", ")));
    }
    lines.push("money      no budget was exceeded, and no token was issued twice".into());
    if plan.disaster.is_some() {
        lines.push(
            "disaster   the cluster was lost and restored, and only plays of the lost seconds are missing".into(),
        );
    } else if plan.may_lose_data() {
        lines
            .push("disks      the plan may destroy more than the cluster survives, so only some promises apply".into());
    } else {
        lines.push("audit      every acknowledged play is billed once, and all replicas agree".into());
    }
    if plan.accounting.visits > 0 {
        lines.push(format!(
            "accounts   the statements of {} months equal the accountant's own books",
            plan.accounting.visits
        ));
    }
    lines
}

fn counted(count: u32, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
