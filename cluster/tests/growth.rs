//! A growing cluster: replicas and leaders move to their places by themselves as nodes join and stop.

use std::collections::BTreeMap;

use andante_cluster::NodeId;
use tokio::sync::watch;

use crate::nodes::Nodes;
use crate::toy::shards;

fn is_level(count: &BTreeMap<NodeId, usize>) -> bool {
    count.values().max() <= count.values().min().map(|fewest| fewest + 1).as_ref()
}

#[tokio::test(start_paused = true)]
async fn a_cluster_grows_from_one_node_to_five_without_interruption() {
    let mut nodes = Nodes::start(8, 1).await;
    nodes.led_as_preferred().await;
    let (stop, stopped) = watch::channel(false);
    let writer = nodes.write_on(stopped);
    assert_eq!(nodes.add_ones().await, [1; 8]);
    nodes.add().await;
    nodes.spread(2).await;
    nodes.directory_becomes(&[1], &[2]).await;
    assert_eq!(nodes.add_ones().await, [3; 8]);
    nodes.add().await;
    nodes.spread(3).await;
    nodes.directory_becomes(&[1, 2, 3], &[]).await;
    nodes.led_as_preferred().await;
    assert!(is_level(&nodes.led()), "{:?}", nodes.led());
    nodes.add().await;
    nodes.add().await;
    nodes.spread(3).await;
    nodes.directory_becomes(&[1, 2, 3, 4, 5], &[]).await;
    nodes.led_as_preferred().await;
    assert!(is_level(&nodes.led()), "{:?}", nodes.led());
    assert_eq!(nodes.add_ones().await, [8; 8], "nothing was lost or applied twice");
    stop.send_replace(true);
    assert!(writer.await.expect("no write failed") > 0);
    let mut replicas: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in nodes.directory().replicas.values().flat_map(|here| here.nodes.clone()) {
        *replicas.entry(node).or_default() += 1;
    }
    assert!(replicas.len() == 5 && is_level(&replicas), "{replicas:?}");
    for host in nodes.hosts() {
        let here = shards(host).filter(|shard| host.has_replica(*shard)).count();
        assert_eq!(Some(&here), replicas.get(&host.identity().node_id), "replicas that moved away were removed");
    }
    nodes.shut_down().await;
}

#[tokio::test(start_paused = true)]
async fn leaderships_return_to_a_restarted_node_and_no_replica_moves() {
    let mut nodes = Nodes::start(9, 3).await;
    nodes.spread(3).await;
    nodes.led_as_preferred().await;
    let before = nodes.directory();
    nodes.stop(2).await;
    nodes
        .until("the others lead everything", |nodes| nodes.led().values().sum::<usize>() == 9 && nodes.led().len() == 2)
        .await;
    nodes.add_ones().await;
    nodes.run(2).await;
    let back = nodes.led_as_preferred().await;
    assert!(is_level(&nodes.led()), "{:?} after {back:?}", nodes.led());
    assert_eq!(nodes.directory().replicas, before.replicas, "a restart moves no replica");
    nodes.shut_down().await;
}
