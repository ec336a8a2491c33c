//! Every on-disk format that was ever released opens. For each feature level there is the data directory that its
//! program left when it was killed at work (`tests/data/formats/make.sh`), and what must be read from it.

use std::path::PathBuf;

use andante_server::feature::FEATURE_LEVEL;
use andante_testkit::cluster::{Cluster, Setup, until};
use serde_json::Value;

/// Each level's archive and what is in it.
fn fixtures() -> Vec<(PathBuf, Value)> {
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/data/formats");
    let files = std::fs::read_dir(&dir).expect("lists").map(|entry| entry.expect("an entry").path());
    let mut archives: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|e| e == "gz")).collect();
    archives.sort();
    let with_contents = archives.into_iter().map(|archive| {
        let described = archive.to_str().expect("text").replace(".tar.gz", ".json");
        let text = std::fs::read_to_string(&described).unwrap_or_else(|e| panic!("{described}: {e}"));
        (archive, serde_json::from_str(&text).expect("JSON"))
    });
    with_contents.collect()
}

/// Checks that `new` contains everything of `old`. `new` may have fields that later programs added.
fn contains(new: &Value, old: &Value, path: &str) {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            // An explanation describes that moment. Only the program that issued an etag reads it.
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
fn data_of_every_released_level_opens_and_goes_on() {
    let fixtures = fixtures();
    assert!(!fixtures.is_empty(), "level 1 was released");
    for (archive, expected) in fixtures {
        let mut setup = Setup::new(env!("CARGO_BIN_EXE_andante"), 1, 2);
        setup.archive = Some(archive.clone());
        setup.args = ["--set", "settings.skew_margin_ms=6000"].map(String::from).to_vec();
        let mut cluster = Cluster::start(setup);
        let json = |args: &[&str]| -> Value { serde_json::from_slice(&cluster.command(0, args).stdout).expect("JSON") };
        contains(&json(&["campaign", "list", "--json"]), &expected["campaigns"], &archive.display().to_string());

        // A token that was outstanding when the old program died bills once. One that had billed does not bill again.
        let token = |name: &str| expected[name].as_str().expect("a token").to_owned();
        let stream = |token: &str| {
            let answer = json(&["outcome", token, "--kind", "stream", "--stream-ms", "60000", "--json"]);
            answer["results"][0]["status"].clone()
        };
        let open = token("open_token");
        assert_eq!(stream(&open), "BILLED");
        assert_eq!(stream(&open), "DUPLICATE");
        assert_eq!(stream(&token("settled_token")), "DUPLICATE");

        // Programs of level 1 have no cluster settings: the cluster takes them from the configuration, and keeps them
        // from now on. From level 2 on the cluster's own settings hold, whatever a node's configuration says.
        let kept = if archive.ends_with("level-1.tar.gz") { 6_000 } else { 5_000 };
        let margin = |cluster: &Cluster| -> Value {
            let read = cluster.command(0, &["cluster", "settings", "--json"]);
            serde_json::from_slice::<Value>(&read.stdout).expect("JSON")["skew_margin_ms"].clone()
        };
        assert_eq!(margin(&cluster), kept);
        let change = ["cluster", "settings", "--set", "skew_margin_ms=7000"];
        until("the level that allows to change them", || {
            cluster.try_command(0, &change).status.success().then_some(())
        });
        assert_eq!(margin(&cluster), 7_000);

        // What the old program left open goes on by the rules of the newest level: reports of one play count as one.
        until("the newest level", || {
            let status = cluster.try_command(0, &["cluster", "status", "--json"]);
            let status: Value = serde_json::from_slice(&status.stdout).unwrap_or_default();
            (status["feature_level"] == FEATURE_LEVEL).then_some(())
        });
        let short = json(&["outcome", &open, "--kind", "stream", "--stream-ms", "10000", "--json"]);
        assert_eq!(short["results"][0]["status"], "DUPLICATE");
        assert!(cluster.terminate(0).success());
        cluster.run(0);
        cluster.until_ready(0);
        assert_eq!(margin(&cluster), 7_000);
        assert!(cluster.terminate(0).success());
    }
}
