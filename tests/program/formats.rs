//! The program opens the data of every released feature level. For each level, `tests/data/formats` has the data
//! directory that its program left when it was killed at work, and what must be read from it. `make.sh` creates both.

use std::path::Path;

use andante_server::feature::FEATURE_LEVEL;
use andante_testkit::cluster::{Cluster, Setup};
use serde_json::Value;

/// The highest feature level that was released.
const RELEASED_LEVEL: u32 = 3;
const _: () = assert!(FEATURE_LEVEL <= RELEASED_LEVEL + 1, "a released level has no data directory here");

/// Checks that `new` contains everything of `old`. `new` may have fields that later programs added.
fn contains(new: &Value, old: &Value, path: &str) {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            // An explanation describes one moment, and an etag only means something to the program that issued it.
            for (key, old) in old.iter().filter(|(key, _)| !["explanation", "etag"].contains(&key.as_str())) {
                contains(new.get(key).unwrap_or(&Value::Null), old, &format!("{path}.{key}"));
            }
        }
        (Value::Array(new), Value::Array(old)) => {
            assert_eq!(new.len(), old.len(), "{path}");
            new.iter().zip(old).enumerate().for_each(|(i, (new, old))| contains(new, old, &format!("{path}[{i}]")));
        }
        (new, old) => assert_eq!(new, old, "{path}"),
    }
}

#[test]
fn the_data_of_every_released_level_opens_and_can_be_used() {
    (1..=RELEASED_LEVEL).for_each(open_and_use);
}

fn open_and_use(level: u32) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/data/formats/level-{level}"));
    let expected = std::fs::read(file.with_extension("json")).expect("the level's content is described");
    let expected: Value = serde_json::from_slice(&expected).expect("JSON");
    let setup = Setup::new(env!("CARGO_BIN_EXE_andante"), 1, 2).with_args(&["--set", "settings.skew_margin_ms=6000"]);
    let setup = setup.with_args(&["--set", "settings.promoted_share=0.5"]);
    let mut cluster = Cluster::start(Setup { archive: Some(file.with_extension("tar.gz")), ..setup });
    contains(&cluster.json(0, &["campaign", "list"]), &expected["campaigns"], &format!("level {level}"));

    // A token that was outstanding when the old program died bills once. A token that had billed does not bill again.
    let report = |cluster: &Cluster, token: &str, stream_ms: &str| {
        let token = expected[token].as_str().expect("a token");
        cluster.json(0, &["outcome", token, "--kind", "stream", "--stream-ms", stream_ms])["results"][0]["status"]
            .take()
    };
    assert_eq!(report(&cluster, "open_token", "60000"), "BILLED", "level {level}");
    assert_eq!(report(&cluster, "open_token", "60000"), "DUPLICATE", "level {level}");
    assert_eq!(report(&cluster, "settled_token", "60000"), "DUPLICATE", "level {level}");

    // Level 1 has no cluster settings, so the cluster takes them from the node's configuration. From level 2 on the
    // stored settings apply, whatever the configuration says.
    let margin = |cluster: &Cluster| cluster.json(0, &["cluster", "settings"])["skew_margin_ms"].take();
    assert_eq!(margin(&cluster), if level == 1 { 6_000 } else { 5_000 }, "level {level}");
    cluster.until_status("the newest level", |status| status.feature_level == FEATURE_LEVEL);
    cluster.command(0, &["cluster", "settings", "--set", "skew_margin_ms=7000"]);

    // Old allowances follow the rules of the newest level, in which several reports of one play count as one.
    assert_eq!(report(&cluster, "open_token", "10000"), "DUPLICATE", "level {level}");
    assert!(cluster.terminate(0).success());
    // The cluster has taken over the node's promoted share.
    cluster.members[0].args.iter_mut().for_each(|arg| *arg = arg.replace("promoted_share=0.5", "promoted_share=0.9"));
    cluster.restart(0);
    assert_eq!(cluster.json(0, &["cluster", "settings"])["promoted_share"], 0.5, "level {level}");
    assert_eq!(margin(&cluster), 7_000, "level {level}");
}
