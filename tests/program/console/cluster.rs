//! The console during an upgrade, and the load that its pages put on the cluster.

use andante_testkit::cluster::{Cluster, Setup, until};
use serde_json::Value;

use super::{ANDANTE, http::Visitor};

#[test]
fn while_the_cluster_waits_for_its_upgrade_the_pages_for_its_operations_work() {
    const WAITS: &str = "serves nothing until every node runs this program";
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1).with_args(&["--feature-level", "7"]));
    let visitor = Visitor::plain(cluster.members[0].grpc);
    for (target, status, shown) in [
        ("/campaigns", 503, WAITS),
        ("/cluster", 200, WAITS),
        ("/cluster", 200, "Shards by node"),
        ("/operations", 200, "Preview the rebalance"),
        ("/operations/preview?kind=rebalance", 200, "Nothing to do"),
    ] {
        // On a slow machine, a part of a page can miss its time limit.
        let reply = until(target, || Some(visitor.get(target)).filter(|reply| reply.body.contains(shown)));
        assert_eq!(reply.status, status, "{target}: {}", reply.body);
        assert!(!reply.body.contains("aria-invalid"), "{target} blames the visitor's input");
    }
}

#[test]
fn pages_that_follow_each_other_share_one_status() {
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    let visitor = Visitor::plain(cluster.members[0].grpc);
    let collected_ms =
        || serde_json::from_str::<Value>(&visitor.get("/cluster?format=json").body).ok()?["collected_ms"].as_u64();
    // The shared status can expire between the two pages, so one pair that agrees is enough.
    until("two pages with the same status", || {
        let first = collected_ms()?;
        // If a new status has a later time, then the second page cannot have the first one's time by chance.
        let has_clock_moved = cluster.members[0].status()?.collected_ms > first;
        (has_clock_moved && collected_ms()? == first).then_some(())
    });
}
