//! A `let` binds one value, so that readers need not pair names and values by position. This rule covers tests too.

use std::fs;

use super::{all_rust_files, root};

#[test]
fn no_statement_builds_a_tuple_only_to_take_it_apart() {
    let mut found = Vec::new();
    // The programs for released clients must never change.
    for file in all_rust_files().iter().filter(|file| !file.starts_with(root().join("tests/released_clients"))) {
        let code = fs::read_to_string(file).expect("a source is readable");
        found.extend(tuple_bindings(&code).iter().map(|line| format!("{}:{line}", file.display())));
    }
    assert!(found.is_empty(), "write one `let` for each value:\n{}", found.join("\n"));
}

#[test]
fn tuple_bindings_are_told_from_other_patterns() {
    for (code, lines) in [
        ("let (a, b) = (x, y);", vec![1]),
        ("f();\n    let (a, (b, c)): (u8, _) =\n        (f(x), g());", vec![2]),
        ("let (a, b) = pair();", vec![]),
        ("let (a, b) = (x + y).split();", vec![]),
        ("let (Some(a), Some(b)) = (x, y) else { return };", vec![]),
        ("let (a, b);\nlet pair = (x, y);", vec![]),
    ] {
        assert_eq!(tuple_bindings(code), lines, "{code}");
    }
}

/// The numbers of the lines on which such statements begin, in formatted code.
fn tuple_bindings(code: &str) -> Vec<usize> {
    let mut lines = Vec::new();
    for (at, _) in code.match_indices("let (") {
        let before = code[..at].trim_end_matches(' ');
        let begins_line = before.is_empty() || before.ends_with('\n');
        let Some((pattern, value)) = code[at..].split_once(" =") else { continue };
        let is_tuple = after_parentheses(value.trim_start()).is_some_and(|rest| rest.starts_with(';'));
        if begins_line && is_tuple && !pattern.contains(";\n") {
            lines.push(before.lines().count() + 1);
        }
    }
    lines
}

/// What follows the parentheses with which the code begins.
fn after_parentheses(code: &str) -> Option<&str> {
    let inner = code.strip_prefix('(')?;
    let mut depth = 0;
    for (at, character) in inner.char_indices() {
        match character {
            '(' => depth += 1,
            ')' if depth == 0 => return Some(&inner[at + 1..]),
            ')' => depth -= 1,
            _ => {}
        }
    }
    None
}
