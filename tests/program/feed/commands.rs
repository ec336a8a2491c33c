//! `andante feed read`, `decisions`, `status`, `limit` and `delete`, as people use them.

use std::io::pipe;

use andante_testkit::cluster::until;
use serde_json::{Value, json};

use super::plays::{PRICE_MICROS, Plays};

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
    let (mut rows, mut decisions) =
        (plays.spawn("feed read kafka --follow"), plays.spawn("feed decisions --sample 100%"));
    rows.until_it_prints("Created the reader", 1);
    decisions.until_it_prints("recording", 1);
    let (billing, decision) = (r#""kind":"billing""#, r#""type":"decision""#);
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
