//! `andante ingest` with a real node. The tests in `src/data/ingest` have the formats and the changes of directories.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{Read as _, Write as _, pipe},
    net::TcpStream,
    path::Path,
    process::Stdio,
};

use andante_api::{json::token_to_text, placement_id};
use andante_testkit::cluster::until;
use rand::{SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use serde_json::{Value, json};

use crate::common::{
    Killed,
    plays::{PRICE_MICROS, Plays},
};

const MAPPING: &str = r#"{"token_field": "promo.token", "kind_field": "event", "length_field": "played",
    "length_unit": "s", "kinds": {"playing": "stream", "ended": "last-stream", "dropped": "not-used"}}"#;

fn row(token: &[u8], event: &str, played_s: f64) -> String {
    json!({"user": "anna", "promo": {"token": token_to_text(token)}, "event": event, "played": played_s}).to_string()
}

fn append(path: &Path, text: &str) {
    File::options().create(true).append(true).open(path).expect("opens").write_all(text.as_bytes()).expect("writes");
}

fn billed(plays: &Plays) -> u64 {
    let list = plays.lines("campaign list --json").remove(0);
    let campaigns = list["campaigns"].as_array().expect("a list").iter();
    campaigns.map(|campaign| campaign["ledger"]["billed"].as_u64().expect("a count")).sum()
}

fn summary(printed: &str) -> Value {
    serde_json::from_str(printed.lines().last().expect("a summary")).expect("JSON")
}

#[test]
fn each_play_bills_once_and_each_bad_row_is_rejected_through_kills_of_the_reader_and_the_node() {
    let mut plays = Plays::start(1, 2);
    let tokens = plays.place(1_200);
    let mut rows = Vec::new();
    for (number, token) in tokens.iter().enumerate() {
        let other = [row(token, "ended", 187.5), row(token, "playing", 12.0), "{\"promo\": null}".to_owned()];
        rows.extend([(row(token, "ended", 187.5), false), (other[number % 3].clone(), false)]);
        if number % 40 == 0 {
            let forged = row(&[&token[..63], &[!token[63]]].concat(), "ended", 187.5);
            let bad = [forged, other[0][..20].to_owned(), row(token, "bought", 1.0), row(token, "ended", -1.0)];
            rows.push((bad[number / 40 % 4].clone(), true));
        }
    }
    rows.shuffle(&mut StdRng::seed_from_u64(1));
    // These follow their plays, and must not overtake them when batches are repeated.
    rows.extend(tokens.iter().map(|token| (row(token, "dropped", 0.0), false)));
    let text: String = rows.iter().map(|(row, _)| format!("{row}\n")).collect();
    let log = plays.path("logs/plays.jsonl");
    let rejects = plays.path("state/rejects.jsonl");
    fs::create_dir(plays.path("logs")).expect("creates");
    fs::write(plays.path("mapping.json"), MAPPING).expect("writes");
    let follow = "ingest logs --state state --mapping mapping.json --every 50ms --complete-after 1h";

    // Each part ends in the middle of a row.
    let parts: Vec<&str> =
        text.as_bytes().chunks(text.len() / 6 + 1).map(|part| str::from_utf8(part).unwrap()).collect();
    for part in &parts[..2] {
        let _reader = plays.spawn(follow);
        let before = billed(&plays);
        append(&log, part);
        until("more billings", || (billed(&plays) > before).then_some(()));
    }
    let mut reader = plays.spawn(&format!("{follow} --metrics 127.0.0.1:0"));
    append(&log, parts[2]);
    reader.until_it_prints("rows were rejected into state/rejects.jsonl", 1);
    plays.fails(4, "ingest logs --state state --once", "another process is using the state");
    let mut second = plays.spawn(follow);
    second.until_it_prints("Standing by", 1);

    plays.cluster.kill(0);
    append(&log, &parts[3..].concat());
    reader.until_it_prints("the cluster does not answer", 1);
    let address =
        reader.printed().split(['/']).find(|word| word.starts_with("127.0.0.1:")).expect("is named").to_owned();
    let mut scrape = TcpStream::connect(address).expect("connects");
    let mut metrics = String::new();
    scrape.write_all(b"GET /metrics HTTP/1.1\r\nhost: reader\r\n\r\n").expect("sends");
    scrape.read_to_string(&mut metrics).expect("answers");
    assert!(metrics.contains("\nandante_ingest_rows_total{result=\"too_late\"} 0\n"), "{metrics}");
    assert!(metrics.contains("\nandante_ingest_waiting_seconds ") && !metrics.contains("_seconds 0.0\n"), "{metrics}");
    drop(reader);
    second.until_it_prints("the cluster does not answer", 1);
    plays.cluster.restart(0);
    let end = format!("\"offset\":{}", text.len());
    until("the end of the log", || {
        fs::read_to_string(plays.path("state/progress.jsonl")).ok()?.contains(&end).then_some(())
    });
    second.terminate();

    assert_eq!(billed(&plays), tokens.len() as u64);
    let rejects = fs::read_to_string(rejects).expect("reads");
    let rejects = rejects.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let lines: BTreeSet<u64> = rejects.map(|reject| reject["line"].as_u64().expect("a line")).collect();
    assert_eq!(lines, (1..).zip(&rows).filter(|(_, (_, is_bad))| *is_bad).map(|(line, _)| line).collect());
    assert_eq!(
        plays.exits(0, "ingest logs --state state --mapping mapping.json --once").0,
        "There were no new rows.\n"
    );
}

#[test]
fn a_pipe_bills_while_it_is_open_and_mistakes_get_their_exit_codes() {
    let plays = Plays::start(1, 1);
    let tokens = plays.place(3);
    let [first, second, third] = [0, 1, 2].map(|at| token_to_text(&tokens[at]));
    let (input, mut pipe) = pipe().expect("a pipe");
    let reader = plays.command("ingest - --json").stdin(input).stdout(Stdio::piped()).spawn();
    let mut reader = Killed(reader.expect("starts"));
    for (count, line) in (1..)
        .zip([format!("user;token;kind;stream_ms\nanna;{first};stream;187000\n"), format!("ben;{second};2;31000\n")])
    {
        pipe.write_all(line.as_bytes()).expect("writes");
        until("the billing", || (billed(&plays) == count).then_some(()));
    }
    drop(pipe);
    let mut printed = String::new();
    reader.0.stdout.take().expect("is piped").read_to_string(&mut printed).expect("reads");
    assert_eq!(
        (reader.0.wait().expect("ends").code(), &summary(&printed)["billed_micros"]),
        (Some(0), &json!(2 * PRICE_MICROS))
    );
    assert!(!plays.path("andante-rejects.jsonl").exists());

    let id = placement_id::of_token(&tokens[1]).expect("is a token");
    let fraud = format!("token,placement_id,kind\n{first},,STREAM\n,{id},STREAM\n{third},,\n{},,\n", "A".repeat(86));
    fs::write(plays.path("fraud.csv"), fraud).expect("writes");
    let reversed = summary(&plays.exits(8, "ingest fraud.csv --as reversal --reason farm --json").0);
    let results = ["reversed", "released", "refused"].map(|result| reversed["results"][result].clone());
    assert_eq!(json!([results, reversed["credited_micros"]]), json!([[2, 1, 1], 2 * PRICE_MICROS]));
    // The rejects are a log too.
    let again = summary(&plays.exits(8, "ingest andante-rejects.jsonl --reason farm --rejects again.jsonl --json").0);
    assert_eq!(json!([again["rows"], again["results"]["refused"]]), json!([1, 1]));

    fs::write(plays.path("plays.jsonl"), row(&tokens[0], "ended", 187.5)).expect("writes");
    plays.fails(2, "ingest plays.jsonl", "no row has a token in the field `token`");
    plays.fails(2, "ingest fraud.csv --token-field promo", "Its columns are \"token, placement_id, kind\"");
    plays.fails(2, "ingest plays.jsonl --length-field played", "--length-unit");
    plays.fails(2, "ingest fraud.csv --as reversal", "--reason");
    plays.fails(2, "ingest .", "--state");
    plays.fails(1, "ingest nowhere --state state", "nowhere can't be read");
    plays.fails(1, "ingest plays.jsonl --rejects nowhere/rejects.jsonl", "nowhere/rejects.jsonl");
}
