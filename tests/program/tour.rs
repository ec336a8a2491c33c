//! What a newcomer reads first is true: the tour works as printed, and the guide's tables are complete.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use andante_campaign::explain::LostReason;
use andante_testkit::ports::Ports;

use crate::pages::repository;

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");
const TOUR: &str = include_str!("../../src/docs/start/tour.md");
const CAMPAIGNS: &str = include_str!("../../src/docs/sell/campaigns.md");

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

#[test]
fn the_tour_bills_one_stream_once_across_a_failover_and_prints_what_its_page_shows() {
    /// Ends the shell's nodes with it, and bounds the tour's loops.
    const GUARDS: &str = r#"exec 2>&1
        trap 'kill -9 $FIRST $SECOND $THIRD 2> /dev/null' EXIT
        sleep() { [ $((slept += 1)) -lt 300 ] || exit 1; command sleep "$@"; }
        "#;
    // Other ports keep the tour away from a node that the developer is running.
    let ports = Ports::reserve();
    let address = |offset| ports.address(offset).to_string();
    let moved = |text: String, offset| text.replace(&format!("127.0.0.1:{}", 7400 + offset), &address(offset));
    let script = format!(r#"{GUARDS}{} [ ! -e "$DIR" ]"#, (0..Ports::COUNT).fold(blocks(TOUR, "sh"), moved));
    let programs = Path::new(ANDANTE).parent().expect("a folder").display();
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap_or_default());
    let folder = tempfile::tempdir().expect("a folder");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).current_dir(&folder).stdin(Stdio::null()).env_clear().env("PATH", path);
    let variables = [("ANDANTE_ADDR", 0), ("ANDANTE_GRPC", 0), ("ANDANTE_HTTP", 1), ("ANDANTE_PEER", 2)];
    let output = shell.envs(variables.map(|(name, offset)| (name, address(offset)))).output().expect("a shell");
    let transcript = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{transcript}");

    let shown = blocks(TOUR, "text");
    assert!(shown.contains("BILLED\n") && shown.contains("DUPLICATE\n"), "{shown}");
    let mut printed = transcript.lines();
    for line in shown.lines() {
        assert!(printed.any(|printed| printed == line), "the page shows\n{line}\nbut the tour printed\n{transcript}");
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
    let files = ["src/node/management/reports/checks.rs", "src/node/management/reports/checks/opt_in.rs"];
    let code = files.map(|file| fs::read_to_string(repository(file)).expect("reads")).concat();
    let words: Vec<&str> = code.split(|c: char| !c.is_alphanumeric()).collect();
    // These need no remedy, or the checklist reads them from the campaign instead of its diagnosis.
    let others = [
        AwaitsOutcomes,
        AwaitsMissingReports,
        AwaitsFirstReport,
        CatchingUp,
        NoPlacements,
        NoBillings,
        NotStarted,
        Ended,
        BudgetExhausted,
    ];
    for reason in LostReason::ALL.into_iter().filter(|reason| !others.contains(reason)) {
        assert!(words.contains(&format!("{reason:?}").as_str()), "the checklist lacks {reason:?}");
    }
}
