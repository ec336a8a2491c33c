//! Which events are read from play logs. The feed shows what has reached the node.

use std::collections::BTreeMap;

use andante_testkit::cluster::until;

use super::{
    cases::{self, Case},
    node::{Node, items, string},
    records::check,
};

/// A log has the placeholders `<1>` to `<4>` for its tokens.
const TOKENS_PER_CASE: usize = 4;
/// The tracks that are placed in one slate.
const SLATE_LENGTH: usize = 20;
const READ_FEED: &str = "feed read corpus --all-outcomes";

/// Returns a token for each of the tracks `t0`, `t1` and so on. The track of a feed row thus identifies its token.
fn place(node: &Node, count: usize) -> Vec<String> {
    let tracks = Vec::from_iter((0..count).map(|number| format!("t{number}")));
    let create = "campaign create plays --owner north --end +2h --budget 1000000.00 --price 0.02";
    node.run(&format!("{create} --track {}", tracks.join(",")));
    let mut tokens = BTreeMap::new();
    until("a placement of each track", || {
        let missing = tracks.iter().filter(|track| !tokens.contains_key(*track)).take(SLATE_LENGTH);
        let mut candidates = Vec::from_iter((0..SLATE_LENGTH).map(|rank| format!("unpromoted-{rank}:1")));
        candidates.extend(missing.map(|track| format!("{track}:0.999")));
        let score = format!("score --listener anna --market SE --build-slate --slate-length {SLATE_LENGTH}");
        let reply = node.run(&format!("{score} --candidate {}", candidates.join(",")));
        for track in items(&reply.result()["tracks"]) {
            if let Some(token) = track["placement"]["token"].as_str() {
                tokens.insert(string(&track["track_id"]).to_owned(), token.to_owned());
            }
        }
        (tokens.len() == count).then_some(())
    });
    tracks.iter().map(|track| tokens[track].clone()).collect()
}

/// Works on bytes, because not every log is in UTF-8.
fn with_tokens(content: &[u8], tokens: &[String]) -> Vec<u8> {
    let mut filled = Vec::new();
    for byte in content {
        filled.push(*byte);
        if let [.., b'<', digit @ b'1'..=b'4', b'>'] = filled[..] {
            filled.truncate(filled.len() - 3);
            filled.extend(tokens[usize::from(digit - b'1')].bytes());
        }
    }
    filled
}

/// Returns the exit code and the number of rows with each result.
fn ingest(node: &Node, arguments: &str) -> String {
    let reply = node.attempt(&format!("ingest {arguments}"));
    let results = reply.result()["results"].as_object().into_iter().flatten();
    let occurring = results.filter(|(_, count)| **count != 0);
    let mut counts = Vec::from_iter(occurring.map(|(result, count)| format!(" {result}={count}")));
    counts.sort();
    format!("exit {}{}", reply.code, counts.concat())
}

/// Reads a single file once, or a folder after each of its files has been written.
fn runs(node: &Node, case: &Case, tokens: &[String]) -> Vec<String> {
    let Case { name, options, content } = case;
    let content = with_tokens(content, tokens);
    if !content.starts_with(b"-- ") {
        node.write(name, &content);
        return vec![ingest(node, &format!("{name} {options}"))];
    }
    let mut runs = Vec::new();
    for section in String::from_utf8(content).expect("text").split("-- ").skip(1) {
        let (file, text) = section.split_once('\n').expect("a name");
        node.write(&format!("{name}/{file}"), text.as_bytes());
        runs.push(ingest(node, &format!("{name} --once --state {name}-state --complete-after 0s {options}")));
    }
    runs
}

#[test]
fn logs_give_the_released_events() {
    let cases = cases::read("logs");
    let node = Node::start();
    let tokens = place(&node, cases.len() * TOKENS_PER_CASE);
    // The first call creates the reader.
    node.run(READ_FEED);
    let mut parts = Vec::new();
    for (case, tokens) in cases.iter().zip(tokens.chunks(TOKENS_PER_CASE)) {
        parts.push(runs(&node, case, tokens));
    }
    let mut events = Vec::new();
    for row in node.run(READ_FEED).values {
        if let Some(number) = string(&row["track_id"]).strip_prefix('t') {
            let number: usize = number.parse().expect("a number");
            events.push((number, format!("{} {} {}", string(&row["kind"]), string(&row["event"]), row["stream_ms"])));
        }
    }
    events.sort();
    for (number, event) in events {
        parts[number / TOKENS_PER_CASE].push(format!("<{}> {event}", number % TOKENS_PER_CASE + 1));
    }
    let answers = cases.into_iter().zip(parts).map(|(case, parts)| (case.name, parts.join(" | ")));
    check("logs", answers.collect(), str::eq);
}
