//! A team follows `src/docs/testing.md`. The unit tests of the verdict have each single mistake.

use std::process::Command;

use andante_testkit::skip::or_skip;
use serde_json::Value;

use crate::{common::ANDANTE, python::install};

/// Checks the guide's ranker after these replacements.
fn assert_mistakes(replacements: &[(&str, &str)], seed: u64, expected: &[&str]) {
    let Some(python) = or_skip("own_ranker", install()) else { return };
    let guide = include_str!("../../src/docs/testing.md");
    let ranker = guide.split("```python").nth(1).and_then(|rest| rest.split("```").next()).expect("an example");
    let patient = ranker.replace("length=2", "length=2, deadline_s=30").replace("range(200)", "range(20)");
    let ranker = replacements.iter().fold(patient, |text, (from, to)| text.replace(from, to));
    let check = format!("demo --json --seed {seed} --track nl-01 --");
    let output = Command::new(ANDANTE).args(check.split(' ')).arg(python).args(["-c", &ranker]).output().expect("runs");
    let verdict: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let mistakes = verdict["mistakes"].as_array().unwrap_or_else(|| panic!("{verdict}"));
    assert_eq!(Vec::from_iter(mistakes.iter().map(|mistake| mistake["kind"].clone())), expected, "{verdict}");
    assert_eq!(output.status.code(), Some((!expected.is_empty()).into()));
    assert!(verdict["node_crashes"].as_u64() >= Some(4) && verdict["shard_moves"].as_u64() >= Some(4), "{verdict}");
}

#[test]
fn the_ranker_of_the_guide_passes() {
    assert_mistakes(&[], 1, &[]);
}

#[test]
#[ignore = "repeats the test above with other seeds, and with mistakes"]
fn it_passes_with_any_seed_and_fails_with_mistakes() {
    (2..=10).for_each(|seed| assert_mistakes(&[], seed, &[]));
    assert_mistakes(&[(r#"ADDR"]"#, r#"ADDR"].split(",")[0]"#)], 1, &["one_address"]);
    let released = [
        ("import Client", "import not_used, Client"),
        ("outcomes.send", "client.report([not_used(placement)]); outcomes.send"),
    ];
    assert_mistakes(&released, 1, &["not_used_before_play"]);
}
