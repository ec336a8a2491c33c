//! The hashes of a stopped node's state, by recovery and by an independent replay of its log.

use std::collections::BTreeMap;

use andante_testkit::cluster::{Cluster, copy_dir};
use serde_json::Value;

/// The hashes of a stopped node's shards. Checks that recovery and replay agree on each of them.
pub(super) fn stored(node: &Cluster) -> Vec<String> {
    // The command changes the stores when it opens them. It gets a copy, so the original stays as the crash left it.
    let copy = node.dir().join("copy");
    copy_dir(&node.members[0].data_dir, &copy);
    let shards = node.json(0, &["debug", "digest", "--data-dir", copy.to_str().expect("text")]);
    let digest = |shard: &Value| {
        assert_eq!(shard["replayed"]["digest"], shard["recovered"]["digest"], "recovery differs from the log: {shard}");
        shard["recovered"]["digest"].as_str().expect("a digest").to_owned()
    };
    shards.as_array().expect("a list of shards").iter().map(digest).collect()
}

/// The hashes that the node logged when it last stopped gracefully.
pub(super) fn logged(node: &Cluster) -> Vec<String> {
    let log = node.members[0].logged();
    let digest = |line: &str| {
        let fields = serde_json::from_str::<Value>(line).ok()?["fields"].take();
        Some((fields["shard"].as_u64()?, fields["digest"].as_str()?.to_owned()))
    };
    log.lines().filter_map(digest).collect::<BTreeMap<_, _>>().into_values().collect()
}
