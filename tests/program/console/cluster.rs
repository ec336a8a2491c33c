//! The console during an upgrade, and the load that its pages put on the cluster.

use andante_testkit::cluster::{Cluster, Setup, until};
use serde_json::Value;

use super::{ANDANTE, http::Visitor};

const UPGRADE_FIRST: &str = "The upgrade of the cluster has to finish first.";

#[test]
fn during_an_upgrade_each_page_works_or_names_what_has_to_wait() {
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1).with_args(&["--feature-level", "3"]));
    let visitor = Visitor::plain(cluster.members[0].grpc);
    let form = "name=spring&owner=northlight&track=a&end=%2B3d&budget=500.00&price=0.02";
    let refused = visitor.post("/campaigns/new", &format!("{form}&late-window=7d&step=apply"));
    assert!(refused.body.contains(">Late window needs feature level 4."), "{refused:?}");
    assert!(visitor.post("/campaigns/new", form).body.contains("Create the campaign"));
    assert_eq!(visitor.post("/campaigns/new", &format!("{form}&step=apply")).status, 303);

    // Each page has its status, a text that it still shows, and the number of its notices about the upgrade.
    for (target, status, shown, notices) in [
        ("/overview", 200, "/campaign?name=spring", 1),
        ("/campaigns", 200, "sorted by name until the upgrade", 0),
        ("/campaigns?order=name", 200, "/campaign?name=spring", 0),
        ("/campaigns?search=spring", 501, "Clear the filters", 1),
        ("/campaign?name=spring", 200, "the charts, the results, the lift and the change log could not be read", 1),
        ("/campaign/edit?name=spring", 200, "500.00", 0),
        ("/owners", 200, "The spend by owner could not be read", 1),
        ("/owner?name=northlight", 200, "/campaign?name=spring", 1),
        ("/owner/statements?name=northlight", 200, "The statement could not be read", 1),
        ("/owner/statement?name=northlight", 501, r#"href="/cluster""#, 1),
        ("/cluster", 200, "Shards by node", 1),
        ("/operations", 200, "Preview the rebalance", 0),
        ("/operations/preview?kind=rebalance", 200, "Nothing to do", 0),
    ] {
        // On a slow machine, a part of a page can miss its time limit.
        let is_late = |body: &str| body.contains("did not answer within") || body.contains("Shard 0 did not answer");
        let reply = until(target, || Some(visitor.get(target)).filter(|reply| !is_late(&reply.body)));
        let found = (reply.status, reply.body.contains(shown), reply.body.matches(UPGRADE_FIRST).count());
        assert_eq!(found, (status, true, notices), "{target}: {}", reply.body);
        assert!(!reply.body.contains("aria-invalid"), "{target} blames the visitor's input");
    }
    let trial = visitor.post("/try", "listener=l&market=SE&candidate=a%3A0.9");
    assert!(trial.body.contains("Campaigns want to promote"), "{trial:?}");
    let sheet = "name,owner,tracks,end,budget,price\nsummer,northlight,b,+3d,900.00,0.02";
    let dry_run = visitor.upload("/campaigns/upload", sheet);
    assert!(dry_run.body.contains("Would be created"), "{dry_run:?}");
    assert_eq!(visitor.post("/campaign/pause", "name=spring").status, 303);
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
