//! Every link of every page leads to a page.

use std::collections::BTreeSet;

use andante_testkit::cluster::until;

use super::{Guarded, Visitor};

/// Links that only sort or filter multiply, so a walk that finds more than this has run into a loop.
const LINKS_MAX: usize = 1_500;

/// Follows all links from the first page on, and returns their targets.
fn walk(visitor: &Visitor) -> BTreeSet<String> {
    let mut seen = BTreeSet::from(["/overview".to_owned()]);
    let mut open = vec![("/overview".to_owned(), String::new())];
    while let Some((target, source)) = open.pop() {
        // A busy machine can make the node refuse a page for a moment.
        let reply = until(&target, || Some(visitor.get(&target)).filter(|reply| ![429, 503].contains(&reply.status)));
        assert!([200, 303].contains(&reply.status), "{source} links to {target}, which gives {}", reply.status);
        let quoted = reply.body.split("href=\"").skip(1).filter_map(|rest| rest.split('"').next());
        for link in quoted.chain([reply.header("location")]).filter(|link| link.starts_with(['/', '?'])) {
            let link = link.replace("&amp;", "&").replace("&#38;", "&");
            let link = link.split('#').next().unwrap_or_default();
            let path = if link.starts_with('?') { target.split('?').next().unwrap_or_default() } else { "" };
            if seen.insert(format!("{path}{link}")) {
                open.push((format!("{path}{link}"), target.clone()));
            }
        }
        assert!(seen.len() < LINKS_MAX, "there are too many links, such as {target}");
    }
    seen
}

#[test]
fn every_link_opens_for_an_operator_and_for_a_label() {
    let node = Guarded::start();
    let label = node.run("owner add northlight --set credit-limit=500");
    node.run("campaign create spring --owner northlight --track a,b --budget 500 --price 0.02 --end +3d");
    node.run("cluster cordon 1");
    let of_operator = walk(&node.log_in(&node.operator));
    for target in ["/shard?id=directory", "/shard?id=1", "/campaign?name=spring", "/operation?id=1"] {
        assert!(of_operator.contains(target), "{target} is not among {of_operator:?}");
    }
    assert!(walk(&node.log_in(label.trim())).contains("/campaign?name=spring"));
}
