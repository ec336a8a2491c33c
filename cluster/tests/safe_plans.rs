//! No plan lowers a shard's safety if it could keep it. A search through all choices is the judge.

use std::collections::BTreeMap;

use andante_cluster::{
    NodeId, ShardId,
    directory::Replicas,
    placement::{
        Place, PlanInput,
        fitness::Unfit,
        plan::{Goal, plan},
    },
};
use proptest::{prelude::*, sample::subsequence};

const ZONES: [&str; 4] = ["", "a", "b", "c"];

fn some_layout() -> impl Strategy<Value = PlanInput> {
    let place =
        (0..ZONES.len(), prop::bool::weighted(0.2), prop::bool::weighted(0.9)).prop_map(|(zone, is_slow, takes)| {
            Place { zone: ZONES[zone].into(), unfit: is_slow.then_some(Unfit::SlowDisk), takes, ..Place::open() }
        });
    (prop::collection::vec(place, 5..9), prop_oneof![3 => Just(3), 1 => Just(5)]).prop_flat_map(
        |(places, replication_factor)| {
            let target = subsequence(Vec::from_iter(1..=places.len() as NodeId), replication_factor).prop_shuffle();
            let replicas = target.prop_map(|target| Replicas { nodes: target.clone(), target, ..Replicas::default() });
            prop::collection::vec(replicas, 1..5).prop_map(move |replicas| PlanInput {
                nodes: (1..).zip(places.clone()).collect(),
                replicas: (0..).map(ShardId).zip(replicas).collect(),
                replication_factor,
                ..PlanInput::default()
            })
        },
    )
}

/// Whether a shard survives as many failures and the loss of the same zones after a change. Balancing may give up a zone that
/// another shard needs anyway.
fn is_as_safe(layout: &PlanInput, before: &[NodeId], after: &[NodeId]) -> bool {
    let majority = before.len() / 2 + 1;
    let count = |nodes: &[NodeId], counts: &dyn Fn(&Place) -> bool| {
        nodes.iter().filter(|it| counts(&layout.nodes[*it])).count()
    };
    let failures = |nodes| count(nodes, &|place| place.unfit.is_none()).saturating_sub(majority);
    let survives = |nodes: &[NodeId], zone: &str| count(nodes, &|place| place.zone != zone) >= majority;
    let only_balances = layout.nodes.values().all(|place| !place.is_leaving);
    let is_needed = |zone: &str| {
        !survives(before, zone) || only_balances && layout.replicas.values().any(|it| !survives(&it.target, zone))
    };
    failures(after) >= failures(before) && ZONES[1..].iter().all(|zone| survives(after, zone) || is_needed(zone))
}

fn has_safe_choice(layout: &PlanInput, before: &[NodeId], kept: &[NodeId]) -> bool {
    if kept.len() == before.len() {
        return is_as_safe(layout, before, kept);
    }
    let mut free = layout.nodes.iter().filter(|(node, place)| place.takes && !kept.contains(node));
    free.any(|(node, _)| has_safe_choice(layout, before, &[kept, &[*node]].concat()))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 10_000, ..Default::default() })]

    #[test]
    fn a_plan_keeps_the_safety_that_it_can_keep_and_moves_no_replica_twice(layout in some_layout(), choice in 0..5usize) {
        let (goal, leaving): (Goal, &[NodeId]) = match choice {
            0 => (Goal::Balance, &[]),
            1 => (Goal::Spread, &[]),
            2 => (Goal::Empty(1), &[1]),
            3 => (Goal::Empty(1), &[1, 2]),
            _ => (Goal::Remove(1), &[1, 2]),
        };
        let layout = layout.with_leaving(leaving);
        let has_room = layout.nodes.values().filter(|place| place.takes).count() >= layout.replication();
        let planned = plan(&layout, goal);
        prop_assert!(planned.is_ok() || !has_room, "{planned:?}");
        let Ok(steps) = planned else { return Ok(()) };
        let targets: BTreeMap<_, _> = steps.iter().map(|step| (step.shard, &step.to)).collect();
        for (shard, Replicas { target: before, .. }) in &layout.replicas {
            let after = targets.get(shard).copied().unwrap_or(before);
            let kept = Vec::from_iter(before.iter().copied().filter(|node| !leaving.contains(node)));
            prop_assert!(leaving.iter().all(|node| !after.contains(node)));
            prop_assert!(is_as_safe(&layout, before, after) || !has_safe_choice(&layout, before, &kept), "{steps:?}");
        }
        for step in &steps {
            prop_assert!(step.to.iter().all(|node| step.from.contains(node) || targets[&step.shard].contains(node)));
        }
    }
}
