//! Runs the commands of `andante backup` and reads their results.

use std::{path::Path, process::Output};

use andante_testkit::cluster::Cluster;
use serde_json::{Value, json};

use super::andante;

pub(crate) fn run(cluster: &Cluster, args: &[&str]) -> Output {
    andante(cluster, args).output().expect("runs")
}

/// What a successful command prints: a line of JSON for each result.
pub(crate) fn results(cluster: &Cluster, args: &[&str]) -> Vec<Value> {
    let output = run(cluster, &[args, &["--json"]].concat());
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).expect("text");
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// The names of the results.
pub(crate) fn names(results: &[Value]) -> Vec<String> {
    results.iter().map(|result| result["name"].as_str().expect("a name").to_owned()).collect()
}

/// The names of the complete backups in a target.
pub(crate) fn listed(cluster: &Cluster, args: &[&str]) -> Vec<String> {
    let list = results(cluster, &[&["backup", "list"][..], args].concat());
    let mut list = list[0].as_array().expect("a list").clone();
    list.retain(|backup| backup["complete"] == json!(true));
    names(&list)
}

/// The backups that stay with `--keep`: the newest ones, and the first of each day.
pub(crate) fn kept(made: &[String], keep: usize) -> Vec<String> {
    let stays = |i: &usize| *i == 0 || made[i - 1][..8] != made[*i][..8] || i + keep >= made.len();
    (0..made.len()).filter(stays).map(|i| made[i].clone()).collect()
}

pub(crate) fn path(path: &Path) -> &str {
    path.to_str().expect("a name")
}
