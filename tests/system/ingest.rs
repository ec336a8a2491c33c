//! `andante ingest` with a bucket. The program `moto` plays the storage service, on this machine only.

use andante_api::json::token_to_text;
use andante_testkit::skip::or_skip;

use crate::{
    common::plays::Plays,
    storage::{Storage, install},
};

#[test]
fn a_play_log_is_read_from_a_bucket() {
    let Some(program) = or_skip("a_play_log_is_read_from_a_bucket", install()) else { return };
    let plays = Plays::start(1, 1);
    let storage = Storage::start(&program, plays.cluster.dir());
    let tokens = plays.place(3);
    let run = |bucket: &str| {
        format!("ingest s3://{bucket}/plays --endpoint http://{} --state {bucket} --once --json", storage.address)
    };
    let row = |at: usize| {
        format!("{{\"token\": \"{}\", \"kind\": \"stream\", \"stream_ms\": 187000}}\n", token_to_text(&tokens[at]))
    };
    plays.fails(4, &run("nowhere"), "NoSuchBucket");
    let read = || {
        plays.lines(&run("music")).pop().map(|summary| [summary["rows"].clone(), summary["results"]["billed"].clone()])
    };

    // This object needs two requests.
    let filler = format!("{{\"note\": \"{}\"}}\n", "x".repeat(50_000)).repeat(100);
    storage.put("/music/plays/date%3D2/a%20b.jsonl", &(filler + &row(0)));
    storage.put("/music/plays/date%3D2/_SUCCESS", "done");
    assert_eq!([read(), read()], [Some([101.into(), 1.into()]), Some([0.into(), 0.into()])]);
    storage.put("/music/plays/date%3D2/a%20b.jsonl", &row(1));
    storage.put("/music/plays/date%3D1/late.jsonl", &row(2));
    assert_eq!(read(), Some([2.into(), 2.into()]));
}
