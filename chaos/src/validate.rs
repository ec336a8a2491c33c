//! Finds the mistakes in a plan that somebody has edited, before they can look like a broken promise.

use std::{fmt::Display, ops::RangeInclusive};

use andante_campaign::limits::{HOLD_MAX_MS, HOLD_MIN_MS};
use anyhow::{Context as _, ensure};

use crate::{
    faults::{self, Fault, Targets},
    markers,
    plan::{Injection, Load, Plan},
};

/// Checks that a plan can be played as it is written.
///
/// # Errors
/// The error names the first field that is wrong.
pub fn plan(plan: &Plan) -> anyhow::Result<()> {
    within("nodes", plan.nodes, 1..=40)?;
    within("shards", plan.shards, 1..=64)?;
    for (field, (shortest, longest)) in
        [("latency_ms", plan.latency_ms), ("sync_micros", plan.sync_micros), ("blocking_micros", plan.blocking_micros)]
    {
        ensure!(shortest <= longest, "{field} must begin with the shorter time, but is [{shortest}, {longest}]");
    }
    load(&plan.load).context("load")?;
    ensure!(plan.schedule.is_sorted_by_key(|injection| injection.at_ms), "schedule must be in the order of at_ms");
    for (position, scheduled) in plan.schedule.iter().enumerate() {
        injection(plan, scheduled).with_context(|| format!("schedule[{position}]"))?;
    }
    for name in &plan.accounting.faults {
        fault(name).context("accounting.faults")?;
    }
    if let Some(disaster) = plan.disaster {
        within("disaster.shards", disaster.shards, 1..=64)?;
        ensure!(!plan.has_wrong_clocks(), "a plan with a disaster must not have a fault of the clocks");
        ensure!(!plan.has("majority-lost"), "a plan with a disaster must not have majority-lost");
        ensure!(plan.upgrade.is_none(), "a plan with a disaster must not have an upgrade");
        ensure!(!plan.load.restores, "a plan with a disaster must not have load.restores");
    }
    for name in &plan.expects {
        let is_known = markers::ALL.iter().chain(markers::OTHERS).any(|(known, _)| known == name);
        ensure!(is_known, "expects: there is no situation named {name}; --situations lists them");
    }
    Ok(())
}

fn load(load: &Load) -> anyhow::Result<()> {
    ensure!(load.clients > 0, "clients must be at least 1");
    ensure!(load.campaigns > 0, "campaigns must be at least 1");
    within("hold_ms", load.hold_ms, HOLD_MIN_MS..=HOLD_MAX_MS)?;
    let shares = [
        ("proposals", load.proposals),
        ("hot", load.hot),
        ("duplicated", load.duplicated),
        ("not_used", load.not_used),
        ("late", load.late),
        ("lost", load.lost),
        ("offline", load.offline),
        ("reversed", load.reversed),
    ];
    shares.into_iter().try_for_each(|(field, share)| within(field, share, 0.0..=1.0))
}

fn injection(plan: &Plan, injection: &Injection) -> anyhow::Result<()> {
    let Injection { at_ms, on, .. } = injection;
    ensure!(*at_ms < plan.faults_ms, "at_ms must be less than faults_ms, which is {}, but is {at_ms}", plan.faults_ms);
    let count = match fault(&injection.fault)?.targets() {
        Targets::Nodes => plan.nodes,
        Targets::Hosts => plan.hosts(),
        Targets::OwnChoice => return Ok(()),
    };
    ensure!(!on.is_empty(), "on must have at least one position");
    on.iter().try_for_each(|position| within("each position in on", *position, 0..=count - 1))
}

fn fault(name: &str) -> anyhow::Result<&'static dyn Fault> {
    faults::by_name(name).with_context(|| format!("there is no fault named {name}; chaos/README.md lists them"))
}

fn within<T: PartialOrd + Display>(field: &str, value: T, range: RangeInclusive<T>) -> anyhow::Result<()> {
    ensure!(range.contains(&value), "{field} must be from {} to {}, but is {value}", range.start(), range.end());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_drawn_plan_is_valid() {
        for seed in 0..500 {
            plan(&Plan::draw(seed)).unwrap_or_else(|error| panic!("seed {seed}: {error:#}"));
            let short = Plan::with_only(seed, crate::plan::DISASTER).expect("a plan");
            plan(&short).unwrap_or_else(|error| panic!("the disaster of seed {seed}: {error:#}"));
        }
    }

    #[test]
    fn a_mistake_is_named_with_its_field() {
        let crash = Injection { fault: "crash".into(), at_ms: 5, for_ms: 1, on: vec![1], amount: 0 };
        let refuses = |edit: fn(&mut Plan), expected: &str| {
            let mut edited = Plan { nodes: 2, faults_ms: 9, schedule: vec![crash.clone(); 2], ..Plan::draw(1) };
            edit(&mut edited);
            let error = format!("{:#}", plan(&edited).expect_err(expected));
            assert!(error.contains(expected), "{error}");
        };
        refuses(|plan| plan.schedule[1].at_ms = 9, "schedule[1]: at_ms must be less than faults_ms");
        refuses(|plan| plan.schedule[1].at_ms = 4, "in the order of at_ms");
        refuses(|plan| plan.schedule[0].on = vec![2], "on must be from 0 to 1, but is 2");
        refuses(|plan| plan.schedule[0].on.clear(), "at least one position");
        refuses(|plan| plan.schedule[0].fault = "crsh".into(), "no fault named crsh");
        refuses(|plan| plan.load.proposals = 50.0, "load: proposals must be from 0 to 1");
        refuses(|plan| plan.load.hold_ms = 10, "load: hold_ms must be from 10000");
        refuses(|plan| plan.disaster = Some(Default::default()), "disaster.shards must be from 1 to 64");
        refuses(|plan| plan.latency_ms = (5, 1), "latency_ms must begin with the shorter time");
        refuses(|plan| plan.expects = vec!["standby-off".into()], "no situation named standby-off");
    }
}
