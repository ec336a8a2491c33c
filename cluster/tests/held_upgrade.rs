//! Only an operator ends the hold of an upgrade.

use andante_cluster::{
    directory::OperationKind,
    host::{StartError, withheld_level},
    placement::plan::Goal,
};

use crate::{
    nodes::{Configure, Nodes},
    operations::{operation, run},
    toy::soon,
};

const OLD: Configure = |config| config.feature_level = 4;
const NEW: Configure = |config| config.feature_level = 5;
const HOLDING: Configure = |config| (config.feature_level, config.hold_upgrade) = (5, true);

async fn restart(nodes: &mut Nodes, at: usize, program: Configure) {
    nodes.stop(at).await;
    nodes.configure = program;
    nodes.run(at).await;
}

fn level(nodes: &Nodes) -> u32 {
    nodes.directory().cluster.as_ref().expect("is formed").feature_level
}

#[tokio::test(start_paused = true)]
async fn a_hold_covers_nodes_that_restart_or_join_without_the_option() {
    let mut nodes = Nodes::start_with(1, 1, OLD).await;
    restart(&mut nodes, 0, HOLDING).await;
    nodes.until("the hold is recorded", |nodes| withheld_level(&nodes.directory()) == Some(5)).await;

    restart(&mut nodes, 0, NEW).await;
    nodes.add().await;
    nodes.spread(2).await;
    let is_held = |nodes: &Nodes| nodes.directory().nodes.values().all(|node| node.feature_level == 4);
    nodes.until("both nodes report the old level", is_held).await;
    assert_eq!(level(&nodes), 4);

    // The old program still opens the data of both.
    for program in [OLD, NEW] {
        restart(&mut nodes, 1, program).await;
        restart(&mut nodes, 0, program).await;
    }
    nodes.hosts().next().expect("runs").finalize_upgrade(soon()).await.expect("is accepted");
    nodes.until("the level rises", |nodes| level(nodes) == 5).await;
    assert_eq!(withheld_level(&nodes.directory()), None);
    nodes.stop(1).await;
    nodes.configure = OLD;
    assert!(matches!(nodes.try_run(1).await, Err(StartError::FormatTooNew { found: 5, known: 4 })));
    nodes.shut_down().await;
}

#[tokio::test(start_paused = true)]
async fn a_hold_outlasts_the_last_node_whose_data_is_unmarked() {
    let mut nodes = Nodes::start_with(1, 2, OLD).await;
    nodes.spread(2).await;
    // The first node upgrades its data format before any node holds the upgrade.
    restart(&mut nodes, 0, NEW).await;
    restart(&mut nodes, 1, HOLDING).await;
    nodes.until("the hold is recorded", |nodes| withheld_level(&nodes.directory()) == Some(5)).await;

    let host = nodes.members[0].host.clone().expect("runs");
    let decommission = operation(OperationKind::Decommission, 2);
    run(&host, decommission, Goal::Remove(2)).await;
    // The directory's leader raises the level before it does anything else, such as giving a new node its share.
    nodes.members.pop();
    nodes.configure = NEW;
    nodes.add().await;
    nodes.spread(2).await;
    assert_eq!(level(&nodes), 4);
    nodes.shut_down().await;
}
