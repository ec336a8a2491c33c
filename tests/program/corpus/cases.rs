//! The input files of the corpus.

use std::{fs, path::PathBuf};

use crate::common::repository;

/// One input, with the options of the command that reads it.
pub(super) struct Case {
    pub(super) name: String,
    pub(super) options: String,
    pub(super) content: Vec<u8>,
}

/// The path of a file of a suite. A suite is a folder with the cases of one reader.
pub(super) fn path(suite: &str, name: &str) -> PathBuf {
    repository("tests/data/corpus").join(suite).join(name)
}

pub(super) fn text(suite: &str, name: &str) -> String {
    fs::read_to_string(path(suite, name)).unwrap_or_else(|error| panic!("{suite}/{name}: {error}"))
}

/// The lines that are neither empty nor comments.
pub(super) fn entries(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

pub(super) fn read(suite: &str) -> Vec<Case> {
    let mut cases = Vec::new();
    for section in text(suite, "cases.txt").split("\n== ").skip(1) {
        let (heading, body) = section.split_once('\n').unwrap_or((section, ""));
        let (name, options) = heading.split_once(' ').unwrap_or((heading, ""));
        let content = if body.is_empty() {
            let file = if name.contains('/') { repository(name) } else { path(suite, "files").join(name) };
            fs::read(file).unwrap_or_else(|error| panic!("{suite}: {name}: {error}"))
        } else {
            body.as_bytes().to_vec()
        };
        let name = name.rsplit('/').next().expect("a name").to_owned();
        cases.push(Case { name, options: options.to_owned(), content });
    }
    cases
}
