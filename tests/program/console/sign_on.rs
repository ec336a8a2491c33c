//! A person whom a proxy vouches for, in a cluster of several nodes. `tests/console/proxy.py` tests the proxy's side.

use std::fs;

use andante_base::feature::FEATURE_LEVEL;
use andante_testkit::cluster::{Cluster, Setup, until};

use super::{ANDANTE, http::Visitor};

const SECRET: &str = "0123456789abcdef-secret-of-the-proxy";
const GROUPS: &str = "[label]\nroles = ['campaign']\nowners = ['northlight']\n\
                      [auditors]\nroles = ['reader']\nall_owners = true";
const AUTHOR: &str = "user:ann";

#[test]
fn a_person_is_treated_like_a_bound_token_during_and_after_an_upgrade() {
    // The first node holds the level back. The commands use it, because it needs no token.
    let args_of = vec![vec!["--feature-level".to_owned(), "8".to_owned()]];
    let mut cluster = Cluster::start(Setup { args_of, ..Setup::new(ANDANTE, 3, 3) });
    cluster.kill(1);
    for (key, file, text) in
        [("ANDANTE_SIGN_ON_SECRET_FILE", "secret", SECRET), ("ANDANTE_SIGN_ON_GROUPS_FILE", "groups", GROUPS)]
    {
        let path = cluster.dir().join(file);
        fs::write(&path, text).expect("the folder can be written");
        cluster.members[1].env.push((key, path.into()));
    }
    cluster.members[1].env.push(("ANDANTE_AUTH", "on".into()));
    cluster.restart(1);
    let address = cluster.members[1].grpc;
    let unproven = Visitor::plain(address).with("x-forwarded-email", "ann").with("x-forwarded-groups", "label");
    let label = unproven.with("x-andante-proxy-secret", SECRET).with("origin", &format!("http://{address}"));
    let both = label.with("x-forwarded-groups", "label,auditors");
    let run = |cluster: &Cluster, line: &str| cluster.json(0, &line.split(' ').collect::<Vec<_>>());
    let create = |name: &str, owner: &str, budget: &str, price: &str| {
        let form = format!("name={name}&owner={owner}&track=a&end=%2B3d&budget={budget}&price={price}&step=apply");
        both.post("/campaigns/new", &form)
    };
    assert_eq!(unproven.get("/campaigns?format=json").status, 401);
    cluster.until_balanced();
    until("the person's node to answer", || (label.get("/campaigns").status == 200).then_some(()));
    let feed = |cluster: &Cluster, args: &[&str]| {
        let read = until("the feed", || Some(cluster.try_command(0, args)).filter(|read| read.status.success()));
        String::from_utf8(read.stdout).expect("text")
    };
    assert_eq!(feed(&cluster, &["feed", "read", "audit"]), "");
    // These names lie on several shards, so the node forwards some of the changes.
    for number in 0..4 {
        let own = format!("own-{number}");
        let other = format!("hidden-{number}");
        run(&cluster, &format!("campaign create {other} --owner rival --track a --end +3d --budget 9.00 --price 0.02"));
        assert_eq!(create(&own, "northlight", "10.00", "0.02").status, 303);
        let pause = |name: &str| both.post("/campaign/pause", &format!("name={name}")).status;
        assert_eq!([pause(&own), pause(&other)], [303, 404]);
        assert_eq!([&label, &both].map(|person| person.get(&format!("/campaign?name={other}")).status), [404, 200]);
        let changes = run(&cluster, &format!("campaign changes {own}"));
        assert_eq!([&changes["changes"][0]["author"], &changes["changes"][1]["author"]], [AUTHOR, AUTHOR]);
    }
    assert_ne!(create("foreign", "rival", "10.00", "0.02").status, 303);
    assert_eq!(feed(&cluster, &["feed", "read", "audit", "--peek"]).matches(AUTHOR).count(), 8);
    let list = label.get("/campaigns").body;
    assert!(list.contains("own-3") && !list.contains("hidden-3"), "{list}");
    assert_eq!([&label, &both].map(|person| person.get("/cluster").status), [403, 200]);
    assert!(both.get("/operations").body.contains("none of your groups"));

    cluster.kill(0);
    cluster.members[0].args.clear();
    cluster.restart(0);
    cluster.until_status("the newest level", |status| status.feature_level == FEATURE_LEVEL);
    cluster.until_balanced();
    run(&cluster, "owner set-terms northlight --set min-price=0.05");
    run(&cluster, "owner set-terms northlight --set credit-limit=100.00");
    until("the terms to arrive", || both.get("/owner/terms?name=northlight").body.contains("100.00").then_some(()));
    let statuses = [("10.00", "0.02"), ("70.00", "0.05"), ("60.00", "0.05")]
        .map(|(budget, price)| create("new", "northlight", budget, price).status == 303);
    assert_eq!(statuses, [false, false, true], "the terms and the credit apply");
    assert!(!cluster.members[1].logged().contains(SECRET));
}
