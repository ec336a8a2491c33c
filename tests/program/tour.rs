//! What a newcomer reads first is true: the README's tour works as printed, and the guide's tables are complete.

use std::{
    fs,
    net::{Ipv4Addr, TcpListener},
    path::Path,
    process::{Command, Stdio},
};

use andante_campaign::explain::LostReason;
use serde_json::Value;

use crate::pages::repository;

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");
const README: &str = include_str!("../../README.md");
const CAMPAIGNS: &str = include_str!("../../src/docs/campaigns.md");

/// Returns the text under a second-level heading.
fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("\n## {heading}\n")).unwrap_or_else(|| panic!("no section {heading:?}"));
    rest.split_once("\n## ").map_or(rest, |(section, _)| section)
}

/// Joins the code blocks of one language, in order.
fn blocks(text: &str, language: &str) -> String {
    let fenced = text.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Returns whether a line matches a pattern in which `…` stands for any text.
fn matches(pattern: &str, line: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('…') else { return pattern == line };
    let Some(rest) = line.strip_prefix(start) else { return false };
    (0..=rest.len()).filter_map(|skipped| rest.get(skipped..)).any(|rest| matches(pattern, rest))
}

/// Returns no variables if the default ports are free. Otherwise the variables move the tour to other ports, so that
/// it never creates its campaign on a node that the developer is running.
fn avoid_a_running_node() -> Vec<(&'static str, String)> {
    let listen = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    if (7400..=7402).all(|port| listen(port).is_ok()) {
        return Vec::new();
    }
    let listeners = [0; 3].map(|any| listen(any).expect("a free port"));
    let [grpc, http, peer] = listeners.map(|listener| listener.local_addr().expect("an address").to_string());
    vec![("ANDANTE_ADDR", grpc.clone()), ("ANDANTE_GRPC", grpc), ("ANDANTE_HTTP", http), ("ANDANTE_PEER", peer)]
}

#[test]
fn the_tour_bills_one_stream_once_and_prints_what_the_readme_shows() {
    let tour = section(README, "A tour");
    // The added line makes the shell fail if the tour has left its node or its data behind.
    let script = blocks(tour, "sh") + r#"! kill -0 "$NODE" 2> /dev/null && [ ! -e "$DIR" ]"#;
    let programs = Path::new(ANDANTE).parent().expect("a folder").display();
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap_or_default());
    let folder = tempfile::tempdir().expect("a folder");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).current_dir(&folder).stdin(Stdio::null());
    let output = shell.env_clear().env("PATH", path).envs(avoid_a_running_node()).output().expect("a shell");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let transcript = format!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{transcript}");

    assert!(stdout.lines().any(|line| line.starts_with("Expect ")), "expected a forecast:\n{transcript}");

    let printed: Vec<&str> = stdout.lines().filter(|line| line.starts_with('{')).collect();
    let replies: Vec<Value> = printed.iter().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let [score, claim, first, second, read] = &replies[..] else { panic!("expected five replies:\n{transcript}") };
    let [offer] = &score["offers"].as_array().expect("a list")[..] else { panic!("expected one offer:\n{transcript}") };
    assert_eq!(offer["score"], 1.0, "{transcript}");
    assert_eq!(claim["results"][0]["placement"]["track_id"], "nl-01", "{transcript}");
    assert_eq!(first["results"][0]["status"], "BILLED", "{transcript}");
    assert_eq!(second["results"][0]["status"], "DUPLICATE", "{transcript}");
    assert_eq!(read["campaign"]["ledger"]["billed"], 1, "{transcript}");
    assert_eq!(read["campaign"]["ledger"]["settled_micros"], read["campaign"]["spec"]["price_micros"], "{transcript}");

    // The README wraps a long reply by indenting its later lines. The replies that it shows contain no spaces.
    let shown = blocks(tour, "text").replace("\n ", "").replace(' ', "");
    assert_eq!(shown.lines().count(), printed.len(), "the README shows every reply");
    for (pattern, line) in shown.lines().zip(printed) {
        assert!(matches(pattern, line), "the README shows\n{pattern}\nbut the tour printed\n{line}");
    }
}

#[test]
fn the_guide_describes_exactly_the_settings_that_campaign_create_takes() {
    /// These flags say how the command runs. They are not settings of the campaign.
    const OTHER_FLAGS: [&str; 10] =
        ["file", "request-id", "addr", "token", "token-file", "ca", "json", "timeout", "help", "version"];
    /// Returns the names of the long flags in a text, sorted and without repeats.
    fn flags(text: &str) -> Vec<&str> {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        let names = words.filter_map(|word| word.strip_prefix("--"));
        let mut names: Vec<&str> = names.filter(|name| name.starts_with(char::is_alphabetic)).collect();
        names.retain(|name| !OTHER_FLAGS.contains(name));
        names.sort_unstable();
        names.dedup();
        names
    }

    let help = Command::new(ANDANTE).args(["campaign", "create", "--help"]).output().expect("it runs");
    let help = String::from_utf8(help.stdout).expect("text");
    let taken = flags(&help);
    assert!(taken.contains(&"budget"), "{help}");
    assert_eq!(flags(section(CAMPAIGNS, "Settings")), taken);
}

/// The guide leaves the remedies to `campaign explain`, where every condition comes with its advice.
#[test]
fn the_checklist_has_a_condition_for_every_reason_why_placements_are_lost() {
    use LostReason::*;
    let files = fs::read_dir(repository("src/management/checklist")).expect("lists");
    let code: String = files.filter_map(|file| fs::read_to_string(file.ok()?.path()).ok()).collect();
    let words: Vec<&str> = code.split(|c: char| !c.is_alphanumeric()).collect();
    // These need no remedy, or the checklist reads them from the campaign instead of its diagnosis.
    let others = [AwaitsOutcomes, CatchingUp, NotStarted, Ended, BudgetExhausted];
    for reason in LostReason::ALL.into_iter().filter(|reason| !others.contains(reason)) {
        assert!(words.contains(&format!("{reason:?}").as_str()), "the checklist lacks {reason:?}");
    }
}
