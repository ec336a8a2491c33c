//! Any layout of nodes in three or more zones survives the loss of a zone, also after an outage.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use andante_cluster::{
    NodeId, ShardId,
    directory::Replicas,
    placement::{
        Place, PlanInput, Progress,
        automatic::can_spread,
        check::check,
        membership::{Electorate, Group, Members},
        plan::{Goal, plan},
    },
};
use proptest::prelude::*;

type Zones = BTreeMap<NodeId, String>;

/// Three to nine nodes in three to five zones, in any order of joining.
fn layouts() -> impl Strategy<Value = Zones> {
    let zones = prop::collection::vec(0..5_u8, 0..=6).prop_map(|more| [vec![0, 1, 2], more].concat()).prop_shuffle();
    zones.prop_map(|zones| (1..).zip(zones.iter().map(|zone| format!("zone-{zone}"))).collect())
}

fn survives(zones: &Zones, voters: &[NodeId]) -> bool {
    zones.values().all(|lost| 2 * voters.iter().filter(|node| zones[node] != *lost).count() > voters.len())
}

/// The voters that the directory chooses after these. A second choice must change nothing.
fn elect(zones: &Zones, voters: &[NodeId], gone: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let nodes: BTreeSet<NodeId> = zones.keys().copied().collect();
    let near = Progress { matched: Some(5), last_reply_ago: Some(Duration::ZERO) };
    let electorate =
        Electorate { nodes: nodes.clone(), gone: gone.clone(), zones: zones.clone(), ..Electorate::default() };
    let choose = |voters: BTreeSet<NodeId>| {
        let group = Group {
            leader: *voters.difference(gone).next().expect("a voter is left"),
            learners: nodes.difference(&voters).copied().collect(),
            voter_sets: vec![voters],
            configured_at: 5,
            committed: true,
            last_log: 5,
            progress: nodes.difference(gone).map(|node| (*node, near)).collect(),
        };
        Members::of_directory(&group, &electorate).voters
    };
    let chosen = choose(voters.iter().copied().collect());
    assert_eq!(choose(chosen.clone()), chosen, "the voters keep changing");
    chosen.into_iter().collect()
}

fn reach(observed: &mut PlanInput, goal: Goal) {
    let Ok(steps) = plan(observed, goal) else { return };
    assert_eq!(check(observed, goal, &steps), Ok(()));
    for step in steps {
        observed
            .replicas
            .insert(step.shard, Replicas { nodes: step.to.clone(), target: step.to, ..Replicas::default() });
    }
}

fn place(zone: &str) -> Place {
    Place { zone: zone.into(), ..Place::open() }
}

proptest! {
    #[test]
    fn the_directory_survives_any_zone_before_and_after_an_outage(zones in layouts(), lost in 0..3_u8) {
        let mut voters = vec![1];
        for joined in 2..=zones.len() {
            voters = elect(&zones.clone().into_iter().take(joined).collect(), &voters, &BTreeSet::new());
        }
        prop_assert!(survives(&zones, &voters), "{voters:?}");
        let gone = zones.keys().copied().filter(|node| zones[node] == format!("zone-{lost}")).collect();
        let voters = elect(&zones, &elect(&zones, &voters, &gone), &BTreeSet::new());
        prop_assert!(survives(&zones, &voters), "{voters:?}");
    }

    #[test]
    fn the_shards_survive_any_zone_before_and_after_an_outage(zones in layouts(), lost in 0..3_u8, shards in 1..20_u32) {
        let replicas = (0..shards).map(|shard| (ShardId(shard), Replicas::formed_on(1))).collect();
        let mut observed = PlanInput { replicas, has_standbys: true, ..PlanInput::default() };
        for (node, zone) in &zones {
            observed.nodes.insert(*node, place(zone));
            reach(&mut observed, Goal::Balance);
        }
        let all_survive = |observed: &PlanInput| observed.replicas.values().all(|here| survives(&zones, &here.target));
        prop_assert!(all_survive(&observed) && !can_spread(&observed));

        let gone: Vec<NodeId> = zones.keys().copied().filter(|node| zones[node] == format!("zone-{lost}")).collect();
        observed.nodes.extend(gone.iter().map(|node| (*node, Place { takes: false, leads: false, ..place(&zones[node]) })));
        gone.iter().for_each(|node| reach(&mut observed, Goal::Empty(*node)));
        observed.nodes.extend(gone.iter().map(|node| (*node, place(&zones[node]))));
        prop_assert_eq!(can_spread(&observed), !all_survive(&observed));
        reach(&mut observed, Goal::Spread);
        prop_assert!(all_survive(&observed) && !can_spread(&observed));
    }
}

#[test]
fn five_replicas_in_three_zones_have_at_most_two_in_each() {
    let zones: Zones = (1..).zip(["a", "a", "a", "b", "c", "c"].map(String::from)).collect();
    let here = Replicas { nodes: (1..=5).collect(), target: (1..=5).collect(), ..Replicas::default() };
    let nodes = zones.iter().map(|(node, zone)| (*node, place(zone))).collect();
    let mut observed =
        PlanInput { nodes, replicas: [(ShardId(0), here)].into(), replication_factor: 5, ..PlanInput::default() };
    reach(&mut observed, Goal::Spread);
    assert!(survives(&zones, &observed.replicas[&ShardId(0)].target));
}
