//! The files with the answers of the previous release and with the corrected results.

use std::{fs, path::Path, process::Command};

use super::{
    cases::{entries, path, text},
    comparison::{Answers, Correction, Fits, faults},
    node::program_to_record,
};
use crate::{common::succeed, formats::RELEASED_LEVEL};

/// Compares the answers to a suite's cases with those of the previous release, or records them if that release has given them.
pub(super) fn check(suite: &str, answers: Vec<(String, String)>, fits: Fits) {
    if let Some(program) = program_to_record() {
        return record(suite, &program, &answers);
    }
    let count = answers.len();
    let answers = Answers::from_iter(answers);
    assert_eq!(answers.len(), count, "two cases of {suite} have the same name");
    let version = format!("0.{RELEASED_LEVEL}.0");
    let recorded: Answers = entries(&text(suite, &format!("{version}.txt"))).map(case_and_answer).collect();
    let faults = faults(&answers, &recorded, &corrections(suite), fits);
    assert!(faults.is_empty(), "{suite}: tests/data/corpus/README.md says what to do.\n{}", faults.join("\n"));
}

fn record(suite: &str, program: &Path, answers: &[(String, String)]) {
    let described = succeed(Command::new(program).arg("--version")).expect("the program runs");
    let version = described.split(' ').nth(1).expect("a version");
    let mut lines = format!("# Recorded from {described}. Never edit this file.\n");
    lines.extend(answers.iter().map(|(case, answer)| format!("{case} => {answer}\n")));
    fs::write(path(suite, &format!("{version}.txt")), lines).expect("writes");
}

fn case_and_answer(line: &str) -> (String, String) {
    let (case, answer) = line.split_once(" => ").unwrap_or_else(|| panic!("{line:?} has no answer"));
    (case.to_owned(), answer.to_owned())
}

/// Each paragraph of the list begins with a comment, which is the reason for its entries.
fn corrections(suite: &str) -> Vec<Correction> {
    let mut corrections = Vec::new();
    for paragraph in text(suite, "corrected.txt").split("\n\n") {
        let reason = paragraph.lines().next().and_then(|line| line.strip_prefix('#')).unwrap_or_default();
        for line in entries(paragraph) {
            assert!(!reason.trim().is_empty(), "{suite}/corrected.txt gives no reason for {line:?}");
            let (case, answer) = case_and_answer(line);
            corrections.push(Correction { case, answer });
        }
    }
    corrections
}
