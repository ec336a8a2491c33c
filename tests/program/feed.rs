//! `andante feed read`, `run`, `decisions`, `status`, `limit` and `delete`, as people use them.

use std::{fs, io::pipe, os::unix::fs::PermissionsExt as _};

use andante_testkit::cluster::until;
use serde_json::{Value, json};

use crate::common::plays::{CAMPAIGNS, PRICE_MICROS, Plays};

fn sum_micros(rows: &[Value]) -> i64 {
    rows.iter().map(|row| row["amount_micros"].as_i64().expect("an amount")).sum()
}

#[test]
fn a_reader_gets_each_row_until_it_has_been_written_to_the_output() {
    let plays = Plays::start(1, 2);
    let earlier = plays.bill(10).len() as i64;
    assert!(plays.exits(0, "feed status").0.contains("no readers"));
    plays.fails(3, "feed read audit --peek", "audit");
    let (printed, noted) = plays.exits(0, "feed read audit");
    assert!(noted.contains("Created the reader \"audit\""), "{noted}");
    let opening: Vec<Value> = printed.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert!(opening.iter().all(|row| row["kind"] == "opening"), "{printed}");
    assert_eq!(sum_micros(&opening), earlier * PRICE_MICROS as i64);

    let tokens = plays.bill(10);
    plays.reverse(&tokens[..3]);
    let sorted = |mut rows: Vec<Value>| {
        rows.sort_by_key(|row| (row["shard"].as_u64(), row["position"].as_u64()));
        rows
    };
    let peeked = sorted(plays.lines("feed read audit --peek"));
    assert_eq!(
        (peeked.len(), sum_micros(&peeked)),
        (tokens.len() + 3, (tokens.len() as i64 - 3) * PRICE_MICROS as i64)
    );
    assert!(peeked.iter().all(|row| !row.to_string().contains("listener-")), "listeners appear only as hashes");

    let (_, closed) = pipe().expect("a pipe");
    let unread = plays.command("feed read audit --follow").stdout(closed).output().expect("runs");
    assert!(unread.status.success() && unread.stderr.is_empty(), "{unread:?}");
    // This consumer fails after the write to its pipe has succeeded.
    let (mut consumer, written) = pipe().expect("a pipe");
    let mut reader = plays.command("feed read audit").stdout(written).spawn().expect("starts");
    std::io::Read::read_exact(&mut consumer, &mut [0]).expect("gets a byte");
    drop(consumer);
    assert!(reader.wait().expect("ends").success());
    assert_eq!(plays.lines("feed status --json")[0]["readers"][0]["lag_rows"], json!(peeked.len()));
    plays.fails(4, "feed delete audit", &format!("would lose up to {} rows", peeked.len()));

    assert_eq!(sorted(plays.lines("feed read audit")), peeked);
    assert_eq!(plays.exits(0, "feed read audit"), (String::new(), String::new()));

    plays.fails(4, "feed read audit --all-outcomes", "created without --all-outcomes");
    plays.fails(2, "feed read Audit", "1 to 63 lowercase letters");
    plays.fails(2, "feed limit 256", "from 16KiB to 4GiB");
    plays.fails(2, "feed decisions --sample 5", "such as 1%");
    plays.exits(0, "feed limit 1.5GiB");
    let (status, _) = plays.exits(0, "feed status");
    assert!(status.contains("audit") && status.contains("the limit is 1.5 GiB"), "{status}");
    plays.fails(3, "feed delete adit --yes", "Its readers are: audit");
    assert_eq!(plays.lines("feed delete audit --yes --json"), [json!({"deleted": "audit", "lost_rows": 0})]);
}

#[test]
fn followers_continue_after_their_node_has_restarted() {
    let mut plays = Plays::start(1, 2);
    let mut rows = plays.spawn("feed read kafka --follow");
    let mut decisions = plays.spawn("feed decisions --sample 100%");
    rows.until_it_prints("Created the reader", 1);
    decisions.until_it_prints("recording", 1);
    let billing = r#""kind":"billing""#;
    let decision = r#""type":"decision""#;
    let mut billed = plays.bill(10).len();
    rows.until_it_prints(billing, billed);
    decisions.until_it_prints(r#""reason":"PROMOTED""#, billed);

    plays.cluster.kill(0);
    plays.cluster.restart(0);
    let before = decisions.printed().matches(decision).count();
    until("a decision after the restart", || {
        billed += plays.bill(1).len();
        (decisions.printed().matches(decision).count() > before).then_some(())
    });
    rows.until_it_prints(billing, billed);
    until("the acknowledgement", || (plays.reader("kafka").lag_rows == 0).then_some(()));
    assert_eq!(rows.printed().matches(billing).count(), billed);
    decisions.terminate();

    plays.exits(0, "feed delete kafka --yes");
    assert_eq!(rows.until_ended().code(), Some(3), "{}", rows.printed());
}

#[test]
fn a_target_belongs_to_one_reader_and_a_reader_to_one_target() {
    let plays = Plays::start(1, 1);
    plays.bill(CAMPAIGNS);
    fs::write(plays.path("file"), "").expect("writes");
    plays.fails(1, "feed run file/export --once", "file/export");
    plays.fails(2, "feed run az://music/feed --once", "s3://BUCKET/PREFIX");
    plays.fails(2, "feed run s3:/music/feed --once", "needs two slashes");
    plays.fails(2, "feed run music/feed --once --region eu-north-1", "the target is a directory");
    plays.fails(2, "feed run export --once --decisions 1%", "cannot be used with");
    plays.fails(2, "feed run export --every 0s", "from 1s to 1d");
    assert_eq!(plays.lines("feed status --json")[0]["readers"], json!([]), "a failed start leaves no reader");

    let events = plays.lines("feed run export --once --json");
    assert_eq!(events.iter().map(|event| &event["event"]).collect::<Vec<_>>(), ["created", "wrote"]);
    assert_eq!(plays.lines("feed run export --once --json"), [(); 0].map(Value::from));
    let mut unseen = vec![plays.path("export")];
    while let Some(path) = unseen.pop() {
        match fs::read_dir(&path) {
            Ok(entries) => unseen.extend(entries.map(|entry| entry.expect("is listed").path())),
            Err(_) => assert_eq!(fs::metadata(&path).expect("is there").permissions().mode() & 0o007, 0, "{path:?}"),
        }
    }
    plays.fails(4, "feed run export --once --reader other", "belongs to the reader \"parquet\"");
    plays.fails(4, "feed run export --once --all-outcomes", "created without --all-outcomes");
    plays.fails(4, "feed run elsewhere --once", "pass --adopt");
    plays.exits(0, "feed run elsewhere --once --adopt");

    // The opening rows of another reader take positions, but make no file.
    plays.exits(0, "feed read other");
    assert!(plays.reader("parquet").lag_rows > 0);
    assert_eq!(plays.exits(0, "feed run export --once").0, "");
    assert_eq!(plays.reader("parquet").lag_rows, 0);

    // With this interval, only SIGTERM writes the rows that come after the start.
    let mut exporter = plays.spawn("feed run export --every 1d");
    exporter.until_it_prints("Exporting to", 1);
    plays.bill(CAMPAIGNS);
    exporter.terminate();
    assert_eq!(plays.reader("parquet").lag_rows, 0);

    // The files identify their reader too.
    fs::remove_dir_all(plays.path("export/_reader")).expect("removes");
    plays.fails(4, "feed run export --once --reader other --adopt", "would count twice");
    plays.exits(0, "feed run export --once");
    plays.exits(0, "feed delete parquet --yes");
    plays.fails(4, "feed run export --once", "would count twice");
    plays.fails(4, "feed run elsewhere --once", "would count twice");
}

#[test]
fn feed_read_takes_no_rows_from_an_exporters_reader() {
    let plays = Plays::start(1, 2);
    // The exporter creates `warehouse` and writes no row. `adopted` is created by `feed read` and then taken over.
    plays.exits(0, "feed run first --once --reader warehouse");
    plays.exits(0, "feed read adopted");
    plays.exits(0, "feed run second --once --reader adopted --adopt");
    let billed = plays.bill(CAMPAIGNS).len();
    for name in ["warehouse", "adopted"] {
        plays.fails(4, &format!("feed read {name}"), "belongs to `andante feed run`");
        let rows = plays.lines(&format!("feed read {name} --peek"));
        assert_eq!(rows.iter().filter(|row| row["kind"] == "billing").count(), billed, "{name}: {rows:?}");
    }
}
