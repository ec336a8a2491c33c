//! The exporter notices what happens to its target, and its markers claim no more than the target has.

use std::{fs, os::unix::fs::symlink, path::Path, time::Duration};

use andante_cluster::env::{Clock as _, SystemClock};
use andante_feed::{ExportEvent, ExportOptions, Exporter, date_of};
use andante_file_store::Target;
use andante_testkit::cluster::{copy_dir, until};
use serde_json::{Value, json};

use crate::common::plays::{CAMPAIGNS, Plays};

const DAY_MS: u64 = 86_400_000;

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) {
    fs::rename(from, to).expect("renames");
}

fn marker(plays: &Plays, name: &str) -> Option<Value> {
    let text = fs::read_to_string(plays.path(&format!("export/_complete/{name}.json"))).ok()?;
    Some(serde_json::from_str(&text).expect("JSON"))
}

fn complete_until_ms(plays: &Plays) -> Option<u64> {
    marker(plays, "latest")?["complete_until_ms"].as_u64()
}

/// Exports once, and returns the number of rows in the new files.
fn export(plays: &Plays) -> usize {
    plays.lines("feed run export --once --json").iter().filter_map(|event| event["rows"].as_u64()).sum::<u64>() as usize
}

/// What can be in the target's place: nothing, an empty mount point, another export, or a copy from a moment ago.
const SUBSTITUTES: [(Option<&str>, &str); 4] = [
    (None, "unmounted, moved or emptied"),
    (Some("empty"), "unmounted, moved or emptied"),
    (Some("other"), "replaced by the export of another reader"),
    (Some("copy"), "an older copy"),
];

/// Moves the target to `volume`, and a substitute into its place.
fn exchange(dir: &Path, substitute: Option<&str>) {
    rename(dir.join("export"), dir.join("volume"));
    substitute.inspect(|name| rename(dir.join(name), dir.join("export")));
}

fn bring_back(dir: &Path, substitute: Option<&str>) {
    substitute.inspect(|name| rename(dir.join("export"), dir.join(name)));
    assert!(!dir.join("export").exists(), "the exporter has created its target anew");
    rename(dir.join("volume"), dir.join("export"));
}

fn with_substitutes() -> Plays {
    let plays = Plays::start(1, 1);
    plays.exits(0, "feed run other --once --reader other");
    fs::create_dir(plays.path("empty")).expect("creates");
    export(&plays);
    plays
}

#[test]
fn a_running_exporter_stops_when_its_target_is_gone_or_replaced() {
    let plays = with_substitutes();
    copy_dir(&plays.path("export"), &plays.path("copy"));
    assert_eq!(plays.bill(CAMPAIGNS).len(), export(&plays));
    for (substitute, why) in SUBSTITUTES {
        // With this interval, the rows and the decisions wait for SIGTERM.
        let marked_ms = complete_until_ms(&plays);
        let mut exporter = plays.spawn("feed run export --every 1d --decisions 100%");
        exporter.until_it_prints("recording", 1);
        until("the first round", || (complete_until_ms(&plays) > marked_ms).then_some(()));
        exchange(plays.cluster.dir(), substitute);
        let billed = plays.bill(CAMPAIGNS).len();
        exporter.signal("TERM");
        assert_eq!(exporter.until_ended().code(), Some(4), "{}", exporter.printed());
        assert!(exporter.printed().contains("Bring"), "{}", exporter.printed());
        if substitute.is_some_and(|name| name != "copy") {
            assert!(!plays.path("export/feed").exists() && !plays.path("export/decisions").exists());
        }
        plays.fails(4, "feed run export --once", if substitute == Some("copy") { why } else { "reader" });
        bring_back(plays.cluster.dir(), substitute);
        assert_eq!(export(&plays), billed, "{substitute:?}");
    }
    assert!(names(&plays.path("empty")).is_empty());

    // A target that cannot be read is only an outage. A link to itself makes every read of the file fail.
    let mut exporter = plays.spawn("feed run export --every 1s");
    exporter.until_it_prints("Exporting to", 1);
    let [id, saved, link] = ["export/_reader/id", "id", "link"].map(|name| plays.path(name));
    fs::copy(&id, &saved).and_then(|_| symlink("id", &link)).expect("prepares the outage");
    rename(link, &id);
    exporter.until_it_prints("will be retried", 1);
    plays.bill(CAMPAIGNS);
    rename(saved, id);
    until("the export", || (plays.reader("parquet").lag_rows == 0).then_some(()));

    // An idle exporter notices that its target is gone too.
    exchange(plays.cluster.dir(), None);
    assert_eq!(exporter.until_ended().code(), Some(4), "{}", exporter.printed());
}

#[test]
fn nothing_is_acknowledged_if_the_target_is_exchanged_right_after_a_file_was_written() {
    let plays = with_substitutes();
    for (substitute, why) in SUBSTITUTES {
        let billed = plays.bill(CAMPAIGNS).len() as u64;
        let dir = plays.cluster.dir().to_owned();
        copy_dir(&dir.join("export"), &dir.join("copy"));
        let notify = Box::new(move |event: ExportEvent<'_>| {
            if matches!(event, ExportEvent::Wrote { .. }) && !dir.join("volume").exists() {
                exchange(&dir, substitute);
            }
        });
        let options = ExportOptions { reader: "parquet".into(), every: Duration::from_secs(1), ..Default::default() };
        let result = plays.runtime.block_on(async {
            let target = Target::Directory(plays.path("export"));
            Exporter::open(plays.client.clone(), target, options, notify).await?.once().await
        });
        if substitute == Some("copy") {
            // This copy lacks only the unfinished batch, so the exporter writes that again.
            assert_eq!(result.expect("exports"), []);
            let files = |root: &str| {
                let days = plays.path(root).join("feed/v1");
                names(&days).iter().flat_map(|day| names(&days.join(day))).collect::<Vec<_>>()
            };
            assert!(files("volume").iter().all(|file| files("export").contains(file)), "{:?}", files("export"));
        } else {
            assert!(result.as_ref().is_err_and(|error| error.to_string().contains(why)), "{result:?}");
            assert_eq!(plays.reader("parquet").lag_rows, billed);
            bring_back(plays.cluster.dir(), substitute);
            export(&plays);
        }
        assert_eq!(plays.reader("parquet").lag_rows, 0);
    }
}

#[test]
fn markers_move_while_shards_are_idle_and_wait_for_gaps_to_be_accepted() {
    let mut plays = Plays::start(1, 2);
    let clock = SystemClock::default();
    let begun_ms = clock.now_ms();
    let day = |ms| date_of(ms).to_string();
    let mut exporter = plays.spawn("feed run export --every 1s");
    let first_ms = until("a marker", || complete_until_ms(&plays));
    assert!((begun_ms..=clock.now_ms()).contains(&(first_ms + 60_000)), "it is a minute behind");
    until("a later marker", || complete_until_ms(&plays).filter(|ms| *ms > first_ms));
    exporter.terminate();
    assert_eq!(marker(&plays, &day(begun_ms - DAY_MS)), None, "the export began later");

    // Let the export look as if it had begun three days ago, with the files of two runs.
    copy_dir(&plays.path("export"), &plays.path("copy"));
    let old_day = day(begun_ms - 3 * DAY_MS);
    let days = plays.path("export/feed/v1");
    let old_folder = days.join(format!("date={old_day}"));
    for _ in 0..2 {
        assert_eq!(plays.bill(CAMPAIGNS).len(), export(&plays));
    }
    fs::write(plays.path("export/_reader/first_day"), &old_day).expect("writes");
    rename(days.join(&names(&days)[0]), &old_folder);

    plays.exits(0, "feed limit 16KiB");
    plays.lose_rows();
    let held_ms = complete_until_ms(&plays);
    for _ in 0..2 {
        plays.fails(9, "feed run export --once --compact", "--accept");
        assert_eq!((complete_until_ms(&plays), marker(&plays, &old_day)), (held_ms, None));
        assert_eq!(plays.reader("parquet").lag_rows, 0);
    }
    let open_gaps = || -> Vec<String> {
        let listed: Value = serde_json::from_str(&plays.exits(9, "feed gaps export --json").0).expect("JSON");
        let gaps = listed["gaps"].as_array().expect("a list");
        gaps.iter().map(|gap| gap["name"].as_str().expect("a name").to_owned()).collect()
    };
    let gaps = open_gaps();
    plays.fails(3, &format!("feed gaps export --accept {},7:1-2", gaps[0]), "no gap \"7:1-2\"");
    plays.fails(4, "feed gaps nowhere", "holds no export");
    plays.fails(4, "feed compact nowhere", "holds no export");
    plays.fails(2, "feed compact export --before yesterday", "such as 2027-03-01");
    plays.exits(0, &format!("feed gaps export --accept {}", gaps.join(",")));

    let mut exporter = plays.spawn("feed run export --compact --every 1s");
    assert_eq!(until("a day's marker", || marker(&plays, &old_day)), json!({"date": old_day, "gaps": gaps}));
    let left = names(&old_folder);
    assert!(left.len() == 1 && left[0].starts_with("merged_"), "the day is compacted first: {left:?}");
    until("the marker of a day without rows", || marker(&plays, &day(begun_ms - 2 * DAY_MS)));
    exporter.terminate();
    assert!(complete_until_ms(&plays) > held_ms && marker(&plays, &day(clock.now_ms())).is_none());

    // An older copy can be continued, but only with gaps for all that it lacks.
    exchange(plays.cluster.dir(), Some("copy"));
    plays.fails(9, "feed run export --once --adopt", "up to");
    let cursors = plays.reader("parquet").cursors;
    assert_eq!(open_gaps(), Vec::from_iter(cursors.iter().map(|at| format!("{}:0-{}", at.shard, at.position))));
}
